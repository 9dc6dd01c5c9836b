//! A node that returns from a cut never expires a provider for heartbeats that went to others.
//!
//! The provider first reaches the node that is cut off, which so gets the newest version, and then
//! leaves it. The length of the cut sweeps across each heartbeat timeout of that node.

use crate::{
    client::Kind,
    controls::START,
    event::{MILLI, Micros, SECOND},
    forwarding::address_id,
    plan::{Act, Fault, Plan, SETTLES},
    run,
    scenarios::short_plan,
    script::{FAULTS_FROM, act, fault},
    world::World,
};

/// When the provider turns to the node that is cut off. The others have noticed the cut by then.
const ARRIVES: Micros = START + 9 * SECOND;
/// When it turns to the other nodes for good, after one heartbeat.
const LEAVES: Micros = ARRIVES + 5 * SECOND;
const HEARTBEAT_LEASE: Micros = 65 * SECOND;
/// When a node without a quorum takes over all providers, counted from `LEAVES`.
const TAKEOVER: Micros = START + 182 * SECOND - LEAVES;
/// The health timeout, the delete timeout, the lease, the bound of two leases, the takeover, and
/// the lease after it.
const TIMEOUTS: [Micros; 6] = [
    15 * SECOND,
    30 * SECOND,
    HEARTBEAT_LEASE,
    2 * HEARTBEAT_LEASE,
    TAKEOVER,
    TAKEOVER + HEARTBEAT_LEASE,
];
/// For how long after the return the lists are checked, and how often.
const WATCHED: Micros = 20 * SECOND;
const CHECK_INTERVAL: Micros = 5 * MILLI;

#[derive(Clone, Copy, Debug)]
struct Case {
    seed: u64,
    /// When the cut ends.
    returns_at: Micros,
    /// Whether the node that is cut off is responsible for the provider.
    is_responsible: bool,
    /// Whether the provider changes its instance at that node.
    writes: bool,
    /// Whether the owner among the other nodes is cut off as the first node returns.
    loses_owner: bool,
}

impl Case {
    /// The seed selects the variant, and the end of the cut: from 12 s before `timeout` after the
    /// provider has left, to 6 s after it.
    fn new(seed: u64, timeout: Micros) -> Self {
        let offset = seed / 8 * 1_100 * MILLI % (18 * SECOND);
        Self {
            seed,
            returns_at: LEAVES + timeout - 12 * SECOND + offset,
            is_responsible: seed & 1 != 0,
            writes: seed & 2 != 0,
            loses_owner: seed & 4 != 0,
        }
    }

    /// The plan without its faults.
    fn base_plan(self) -> Plan {
        let hosts = if self.loses_owner { 5 } else { 3 };
        let mut plan = short_plan(self.seed, hosts, &[Kind::Node]);
        act(&mut plan, FAULTS_FROM, 0, publish());
        if self.writes {
            act(&mut plan, ARRIVES + MILLI, 0, publish());
        }
        plan.heal_at = self.returns_at + WATCHED;
        plan.ends_at = plan.heal_at + SETTLES;
        plan
    }

    /// Runs the case, and returns its failure.
    fn run(self) -> Option<String> {
        // Trial runs show which hosts are responsible before and during the cut.
        let mut plan = self.base_plan();
        let hosts = plan.skews.len();
        let first = responsible_at(&plan, START, 0);
        let away = (first + usize::from(!self.is_responsible)) % hosts;
        let lasts = self.returns_at - START;
        fault(&mut plan, START, lasts, Fault::Split { set: 1 << away });

        let mut witnesses: Vec<usize> = (0..hosts).filter(|host| *host != away).collect();
        if self.loses_owner {
            let owner = responsible_at(&plan, ARRIVES, witnesses[0]);
            let cut = Fault::Split { set: 1 << owner };
            fault(&mut plan, self.returns_at, WATCHED, cut);
            witnesses.retain(|host| *host != owner);
        }

        let outcome = run::drive(&plan, World::new(&plan), |world| {
            for (at, server) in [
                (START, witnesses[0]),
                (ARRIVES, away),
                (LEAVES, witnesses[0]),
            ] {
                world.run_until(at);
                world.clients[0].turn_to(server);
            }

            // The node that returns may have expired the provider during the cut. Otherwise it must
            // keep the provider once it can send to the others.
            for at in (self.returns_at..plan.heal_at).step_by(CHECK_INTERVAL as usize) {
                world.run_until(at);
                let is_linked = |to: &usize| world.network.link(away, *to).is_open();
                if !witnesses.contains(&away)
                    && witnesses.iter().any(is_linked)
                    && lists(world, away)
                {
                    witnesses.push(away);
                }
                if let Some(host) = witnesses.iter().find(|host| !lists(world, **host)) {
                    world.fail("discoverable", format!("host {host} lacks the provider"));
                }
            }
            if !lists(world, away) {
                world.fail("discoverable", "the provider is not back at the node");
            }
        });
        Some(format!("{self:?}: {}", outcome.failure?))
    }
}

fn publish() -> Act {
    Act::Publish {
        service: 0,
        ports: vec![80],
        shared: false,
    }
}

/// The host that is responsible for the provider at a time, as `host` sees it.
fn responsible_at(plan: &Plan, at: Micros, host: usize) -> usize {
    let mut world = World::new(plan);
    world.run_until(at);

    let cluster = |host: usize| {
        let process = world.hosts[host].process.as_ref();
        process.expect("the node runs").node.cluster()
    };
    let node = cluster(host).responsible(&address_id(0));
    (0..world.hosts.len())
        .find(|host| cluster(*host).this.node == node)
        .expect("one host is responsible")
}

/// Whether a host lists the provider as healthy.
fn lists(world: &World, host: usize) -> bool {
    world.hosts[host].view(0).iter().any(|entry| entry.healthy)
}

/// The provider only sends heartbeats, and the owner that has received them is lost.
#[test]
fn a_node_that_returns_just_before_the_end_of_the_lease_restarts_it() {
    assert_eq!(Case::new(60, HEARTBEAT_LEASE).run(), None);
}

/// The expiry has the later write, with the owner of the other side and without it.
#[test]
fn a_node_that_returns_after_the_end_of_the_lease_does_not_spread_its_expiry() {
    for seed in [114, 119] {
        assert_eq!(Case::new(seed, HEARTBEAT_LEASE).run(), None);
    }
}

#[test]
#[ignore = "run by make verify-all"]
fn a_node_that_returns_at_any_time_expires_no_provider() {
    // The long cuts take most of the time, so they end at only every third moment.
    let mut cases = Vec::new();
    for timeout in TIMEOUTS {
        let step = if timeout > HEARTBEAT_LEASE { 3 } else { 1 };
        let seeds = (0..8 * 17).filter(|seed| seed / 8 % step == 0);
        cases.extend(seeds.map(|seed| Case::new(seed, timeout)));
    }
    let outcomes = run::for_each_seed(0..cases.len() as u64, |index| cases[index as usize].run());

    let failures: Vec<String> = outcomes.into_values().flatten().collect();
    assert!(failures.is_empty(), "{failures:#?}");
}
