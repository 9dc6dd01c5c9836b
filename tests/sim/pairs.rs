//! All ordered pairs of faults and routine operations, on the same node and on different ones.
//!
//! A safeguard against one fault must do no harm during a second one, or during routine work:
//!
//! - No node drops a living provider, whatever its lease is (see [`Theme::Pair`]).
//! - Routine operations alone cause no evacuation.
//! - An override survives a config refresh of its instance.
//!
//! The seed selects the pair, and samples the gap, the durations and the SDKs. The simulator of the
//! Raft group has the pairs that involve persistent data.

use roster_engine_test_support::{Chance, few_or_all};
use roster_model::{Address, CommittedChange, CommittedValue, Override};
use strum::VariantArray;

use crate::{
    client::Kind,
    client_ip,
    event::{MILLI, Micros, SECOND},
    number,
    plan::{Act, Deed, Fault, Plan, SETTLES, Theme},
    run::{self, Outcome},
    scenarios::short_plan,
    script::{FAULTS_FROM, act, fault, one_way},
    service,
    world::World,
};

const HOSTS: usize = 3;
const PROVIDERS: usize = 8;
/// By then each provider has registered.
const START: Micros = 31 * SECOND;
/// The client whose instance has an override, and its service.
const REFRESHING: usize = 0;
const OVERRIDDEN: u8 = 1;
/// How long a restart keeps a node down, and the time between two restarts of a rollout.
const DOWNTIME: Micros = 4 * SECOND;
const ROLLOUT_INTERVAL: Micros = 12 * SECOND;
/// The time between the deregistration and the registration of a config refresh.
const REFRESH: Micros = 200 * MILLI;
/// How long all nodes are cut off before their clients have been moved several times.
const ALL_EVACUATE: Micros = 20 * SECOND;

/// The number of seeds that cover all pairs once.
const PAIRS: u64 = (2 * Step::VARIANTS.len() * Step::VARIANTS.len()) as u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray)]
enum Step {
    Crash,
    LostDisk,
    Pause,
    Isolation,
    OneWayCut,
    BrokenLink,
    ProxyRestart,
    // Routine operations
    Restart,
    RollingRestart,
    Rebalancing,
    ConfigRefresh,
}

impl Step {
    fn is_routine(self) -> bool {
        matches!(
            self,
            Self::Restart | Self::RollingRestart | Self::Rebalancing | Self::ConfigRefresh
        )
    }

    /// Whether the step takes a running node away from another one.
    fn separates(self) -> bool {
        matches!(
            self,
            Self::Pause | Self::Isolation | Self::OneWayCut | Self::BrokenLink
        )
    }

    /// Adds the step to a plan, and returns when it ends.
    fn schedule(self, plan: &mut Plan, host: usize, at: Micros, lasts: Micros) -> Micros {
        let next = (host + 1) % HOSTS;
        match self {
            Self::Crash => fault(plan, at, lasts, Fault::Crash { host }),
            Self::LostDisk => fault(plan, at, lasts, Fault::Wipe { host }),
            Self::Pause => fault(plan, at, lasts, Fault::Pause { host }),
            Self::Isolation => fault(plan, at, lasts, Fault::Split { set: 1 << host }),
            Self::OneWayCut => one_way(plan, at, lasts, host),
            Self::BrokenLink => {
                for (from, to) in [(host, next), (next, host)] {
                    fault(plan, at, lasts, Fault::Cut { from, to });
                }
            }
            Self::ProxyRestart => fault(plan, at, 0, Fault::ProxyRestart),
            Self::Restart => fault(plan, at, DOWNTIME, Fault::Stop { host }),
            Self::RollingRestart => {
                for turn in 0..HOSTS {
                    let at = at + turn as u64 * ROLLOUT_INTERVAL;
                    Self::Restart.schedule(plan, (host + turn) % HOSTS, at, lasts);
                }
                return at + HOSTS as u64 * ROLLOUT_INTERVAL;
            }
            Self::Rebalancing => {
                for client in 0..plan.clients.len() {
                    if matches!(plan.clients[client], Kind::Java | Kind::Go) {
                        act(plan, at, client, Act::Move);
                    }
                }
            }
            Self::ConfigRefresh => {
                let service = OVERRIDDEN;
                act(plan, at, REFRESHING, Act::Withdraw { service });
                act(plan, at + REFRESH, REFRESHING, publish(service));
            }
        }
        at + lasts.max(DOWNTIME)
    }
}

fn publish(service: u8) -> Act {
    Act::Publish {
        service,
        ports: vec![80],
        shared: false,
    }
}

/// Two steps, and the plan with them.
struct Pair {
    steps: [Step; 2],
    plan: Plan,
    /// When a quorum forms again after all nodes were evacuating, while one may still be cut off.
    /// Clients that are waiting at that node, or have just been moved, may miss their leases.
    partial_recovery: Option<Micros>,
}

impl Pair {
    /// Draws the gap and the durations for the pair of a seed.
    fn new(seed: u64) -> Self {
        let count = Step::VARIANTS.len();
        let index = (seed % PAIRS) as usize;
        let steps = [index / 2 / count, index / 2 % count].map(|step| Step::VARIANTS[step]);

        let mut chance = Chance::new(seed, 20);
        let mut kinds = vec![Kind::Java];
        kinds.extend((1..PROVIDERS).map(|_| Kind::SDKS[chance.index(Kind::SDKS.len())]));

        let first_host = chance.index(HOSTS);
        let distance = index % 2 * (1 + chance.index(HOSTS - 1));
        let hosts = [first_host, (first_host + distance) % HOSTS];

        // Short times matter as much as long ones, so the order of magnitude is drawn first.
        let mut draw = |limits: &[u64]| {
            let limit = limits[chance.index(limits.len())];
            chance.below(limit * SECOND)
        };
        let gap = draw(&[2, 12, 60]);
        let durations = [(); 2].map(|()| SECOND + draw(&[12, 100]));
        Self::with(seed, &kinds, steps, hosts, gap, durations)
    }

    fn with(
        seed: u64,
        kinds: &[Kind],
        steps: [Step; 2],
        hosts: [usize; 2],
        gap: Micros,
        durations: [Micros; 2],
    ) -> Self {
        let mut plan = short_plan(seed, HOSTS, kinds);
        plan.theme = Theme::Pair;
        plan.services = 2;
        for client in 0..kinds.len() {
            act(&mut plan, FAULTS_FROM, client, publish(0));
        }
        act(&mut plan, FAULTS_FROM, REFRESHING, publish(OVERRIDDEN));

        let first_end = steps[0].schedule(&mut plan, hosts[0], START, durations[0]);
        let second_end = steps[1].schedule(&mut plan, hosts[1], START + gap, durations[1]);
        plan.heal_at = first_end.max(second_end);
        plan.ends_at = plan.heal_at + SETTLES;

        let recovery = first_end.min(second_end);
        let splits_all = hosts[0] != hosts[1] || steps.contains(&Step::BrokenLink);
        let partial_recovery = (splits_all
            && steps.iter().all(|step| step.separates())
            && recovery > START + gap + ALL_EVACUATE)
            .then_some(recovery);
        Self {
            steps,
            plan,
            partial_recovery,
        }
    }

    fn world(&self) -> World {
        let mut world = World::new(&self.plan);
        let mut chance = Chance::new(self.plan.seed, 21);
        for client in &mut world.clients {
            client.phase = chance.below(30 * SECOND);
            client.reconnect_delay = 3 * SECOND * chance.below(2);
            client.connects_twice =
                matches!(client.kind, Kind::Java | Kind::Python) && chance.percent(30);
        }

        let value = Override {
            enabled: Some(true),
            ..Override::default()
        };
        let address = Address {
            ip: client_ip(REFRESHING).into(),
            port: 80,
            cluster: "DEFAULT".into(),
        };
        world.committed = vec![CommittedChange::Put(CommittedValue::Override {
            service: service(OVERRIDDEN),
            address,
            value,
        })];
        world
    }

    fn run(&self, world: World) -> Outcome {
        run::drive(&self.plan, world, |world| {
            while world.failure.is_none() && world.now + SECOND <= self.plan.ends_at {
                world.run_until(world.now + SECOND);
                self.check_override(world);

                let has_recovered = self.partial_recovery.is_some_and(|at| world.now > at);
                if has_recovered && world.plan.theme == Theme::Pair {
                    world.plan.theme = Theme::Cuts;
                    world.properties.forget_what_was_shown();
                }
            }

            let is_routine = self.steps.iter().all(|step| step.is_routine());
            if is_routine && !world.oracle.evacuators.is_empty() {
                world.fail("routine", "a node has evacuated its clients");
            }
        })
    }

    /// Fails if a node has ended the override, although no fault has interrupted the refresh.
    fn check_override(&self, world: &mut World) {
        let has_ended = world.hosts.iter().position(|host| {
            let process = host.process.as_ref();
            process.is_some_and(|process| !process.node.ended_overrides().is_empty())
        });
        let Some(host) = has_ended else { return };

        let publishing = &world.clients[REFRESHING].publishes[&OVERRIDDEN];
        let connections = world.oracle.connections.values();
        let lost_connections = connections
            .filter(|connection| connection.client == REFRESHING)
            .filter_map(|connection| connection.ended.or(connection.orphaned));
        let faults = self.plan.actions.iter();
        let faults = faults.filter(|action| matches!(action.deed, Deed::Fault { .. }));

        let withdrawn = publishing.withdrawn.unwrap_or(0);
        let is_interrupted = lost_connections
            .chain(faults.map(|action| action.at))
            .any(|at| at.abs_diff(withdrawn) <= 2 * REFRESH);
        if !is_interrupted {
            world.fail("override", format!("host {host} has ended the override"));
        }
    }
}

/// Runs the seeds, and prints the plans of the first that fail.
fn sweep(seeds: impl Fn(u64) -> u64 + Sync, count: u64) {
    let outcomes = run::for_each_seed(0..count, |index| {
        let pair = Pair::new(seeds(index));
        let failure = pair.run(pair.world()).failure?;
        Some(format!("{:?}: {failure}\n{}", pair.steps, pair.plan))
    });

    let failures: Vec<_> = outcomes.into_values().flatten().collect();
    assert!(
        failures.is_empty(),
        "{} of {count} runs fail. Print the events of one with\n\
         SIM_SEED=17 cargo test -p roster-sim pairs::replay -- --ignored --nocapture\n\n{}",
        failures.len(),
        failures.join("\n\n")
    );
}

#[test]
fn some_pairs() {
    sweep(|index| 1 + 41 * index, few_or_all(1, 6));
}

/// A restarted node ends a lease of an isolated node, which had seen its client move.
#[test]
fn a_node_prefers_the_cause_that_it_observed_to_an_expired_lease() {
    sweep(|_| 161, 1);
}

#[test]
#[ignore = "run by make verify-all. SAMPLES and FROM select the runs"]
fn all_pairs() {
    let from = number("FROM", 0);
    sweep(|index| from + index, PAIRS * number("SAMPLES", 8));
}

#[test]
#[ignore = "repeats the seed in SIM_SEED"]
fn replay() {
    let pair = Pair::new(number("SIM_SEED", 0));
    let outcome = pair.run(pair.world().traced());

    println!("{}\n{}", pair.plan, outcome.trace.join("\n"));
    assert_eq!(outcome.failure, None);
}

/// The survivor evacuates the Python providers that come to it, although their leases are running.
#[test]
fn a_second_fault_during_a_lease_drops_no_provider() {
    let (gap, durations) = (5 * SECOND, [100 * SECOND; 2]);
    for second in [Step::Crash, Step::BrokenLink] {
        let steps = [Step::Crash, second];
        let pair = Pair::with(1, &[Kind::Python; 6], steps, [0, 1], gap, durations);

        // The machines are off, so the SDK is seldom connected when its redo task runs.
        let mut world = pair.world();
        for client in &mut world.clients {
            client.reconnect_delay = 4 * SECOND;
        }
        assert_eq!(pair.run(world).failure, None, "{second:?}");
    }
}

#[test]
fn an_sdk_that_connects_twice_in_a_rolling_restart_stays_listed() {
    let steps = [Step::RollingRestart, Step::ConfigRefresh];
    let kinds = [Kind::Java, Kind::Python, Kind::Python, Kind::Python];
    let pair = Pair::with(1, &kinds, steps, [0, 0], 0, [0; 2]);

    let mut world = pair.world();
    for client in &mut world.clients {
        client.connects_twice = true;
    }
    assert_eq!(pair.run(world).failure, None);
}
