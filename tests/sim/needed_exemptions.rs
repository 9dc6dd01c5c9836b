//! A control for each exemption: a plan in which correct nodes pass with the exemption, and fail
//! without it. An exemption without a control does not compile. One that is no longer needed fails
//! its test, and should be deleted.

use roster_engine_test_support::few_or_all;

use crate::{
    client::Kind::{self, Go, Java, Node, Python, Rust},
    controls::START,
    event::{MILLI, Micros, SECOND},
    exemption::Exemption,
    origins::Following,
    plan::{Act, DAY_MILLIS, Fault, Plan, SETTLES, Theme},
    scenarios::short_plan,
    script::{FAULTS_FROM, act, fault},
    world::World,
};

/// How many seeds a control may try. They choose the delays of messages, and the first node of each
/// client.
const TIMINGS: u64 = 32;

/// For how long after [`START`] slow links stay slow.
const SLOW_FOR: Micros = 60 * SECOND;

/// Declares the control of each exemption, and a test for it.
macro_rules! controls {
    ($($exemption:ident => $scene:ident,)*) => {
        fn control(exemption: Exemption, seed: u64) -> Plan {
            match exemption {
                $(Exemption::$exemption => $scene(seed).plan,)*
            }
        }

        mod is_needed_for {
            $(
                #[test]
                fn $scene() {
                    super::assert_needed(super::Exemption::$exemption);
                }
            )*
        }
    };
}

controls! {
    LostMessages => a_network_that_loses_messages,
    OwnerUnreachable => a_deregistration_behind_a_cut,
    ClockJumped => a_move_just_after_a_jump_of_the_clock,
    LeaseRanOut => a_provider_that_stays_behind_a_cut,
    LoneReset => the_reset_of_a_single_provider,
    ConnectedTwice => a_provider_that_connects_twice_after_a_reset,
    LateOutageReport => a_failed_proxy_and_slow_links,
    SingleNodePaused => the_pause_of_a_single_node,
    NodeRestarted => a_restart_of_all_nodes_but_the_owner,
    NotYetStored => a_crash_just_after_a_registration,
    DiskLost => the_loss_of_the_only_disk,
    HttpClientUnsettled => heartbeats_on_the_other_side_of_a_cut,
    ImportReturned => imports_on_both_sides_of_a_cut,
    ImportDuringFault => the_loss_of_all_imports,
    LeaseExtended => a_member_that_falls_silent_during_a_lease,
    MemberRecentlyLost => a_restart_of_a_member_before_a_lease,
    StreamRecentlyLost => a_one_way_cut_before_a_lease,
    LeaseBeganLate => a_pause_during_a_lease,
    NoQuorum => a_provider_that_dies_with_most_nodes,
    CutOff => a_provider_that_has_crossed_a_cut,
    HeartbeatLease => heartbeats_that_end_during_a_pause,
    HeartbeatLeaseAlone => heartbeats_that_end_with_most_nodes,
    HttpTakeover => a_takeover_after_the_last_heartbeat,
    PredecessorUnknown => a_deregistration_just_after_a_crash,
    TwinConnections => a_crash_with_two_connections_of_a_provider,
    SuspicionLimit => the_freeze_of_the_only_provider,
    SuspicionDamped => a_provider_that_keeps_freezing,
    SilentTogether => providers_that_freeze_together,
    ConcurrentWrites => writes_over_http_at_several_nodes,
    SteadyClockSplit => a_registration_at_a_node_that_started_alone,
    SharedAddress => two_providers_of_one_address,
    ForgottenRemoval => a_forgotten_removal,
    ClockNotReceived => a_subscriber_that_crosses_a_cut,
    ClockOutOfReach => a_clock_that_is_days_ahead,
    ClockForgotten => the_loss_of_a_disk_while_the_other_node_is_down,
    SubscriberOvertook => a_subscriber_that_is_faster_than_the_links,
    SubscriberMute => a_subscriber_that_never_acknowledges,
    EmptyListWithheld => a_subscriber_that_is_cut_off_from_its_provider,
    ProberUnsettled => a_removed_member_that_still_probes,
    ProbesRescheduled => a_restart_of_the_only_prober,
    MemberNeverReturns => a_member_that_stays_down,
}

fn assert_needed(exemption: Exemption) {
    for seed in 1..=TIMINGS {
        let plan = control(exemption, seed);
        let mut strict = World::new(&plan);
        strict.denied_exemption = Some(exemption);
        strict.run();
        if strict.failure.is_none() {
            continue;
        }

        // The two runs differ only in the exemption, so its denial has caused the failure.
        let mut lenient = World::new(&plan);
        lenient.run_until(few_or_all(strict.now, plan.ends_at));
        assert_eq!(lenient.failure, None, "{plan}");
        return;
    }
    panic!("the control passes without {exemption:?}");
}

/// A plan in the making, in which all clients are providers. Times count from [`START`].
struct Scene {
    plan: Plan,
    /// The host to which client 0 connects.
    host: usize,
}

fn publish(service: u8) -> Act {
    Act::Publish {
        service,
        ports: vec![80],
        shared: false,
    }
}

impl Scene {
    fn new(seed: u64, hosts: usize, clients: &[Kind]) -> Self {
        let mut plan = short_plan(seed, hosts, clients);
        plan.theme = Theme::Storm;
        for client in 0..clients.len() {
            act(&mut plan, FAULTS_FROM, client, publish(0));
        }

        // A trial run shows the host. A client over HTTP has none, so the hosts take turns.
        let mut trial = World::new(&plan);
        trial.run_until(FAULTS_FROM);
        let host = trial.clients[0].host().unwrap_or(seed as usize % hosts);
        Self { plan, host }
    }

    /// The host that is so many places after that of client 0.
    fn host(&self, places: usize) -> usize {
        (self.host + places) % self.plan.skews.len()
    }

    fn act(mut self, at: Micros, client: usize, what: Act) -> Self {
        act(&mut self.plan, START + at, client, what);
        self.lasting(at)
    }

    fn fault(mut self, at: Micros, lasts: Micros, what: Fault) -> Self {
        fault(&mut self.plan, START + at, lasts, what);
        self.lasting(at + lasts)
    }

    /// Lets the run go on until the cluster has settled after the time `at`.
    fn lasting(mut self, at: Micros) -> Self {
        self.plan.heal_at = self.plan.heal_at.max(START + at);
        self.plan.ends_at = self.plan.heal_at + SETTLES;
        self
    }

    fn crash(self, at: Micros, lasts: Micros, places: usize) -> Self {
        let host = self.host(places);
        self.fault(at, lasts, Fault::Crash { host })
    }

    fn pause(self, at: Micros, lasts: Micros, places: usize) -> Self {
        let host = self.host(places);
        self.fault(at, lasts, Fault::Pause { host })
    }

    /// Cuts the host of client 0 off, from the start.
    fn split(self, lasts: Micros) -> Self {
        let set = 1 << self.host;
        self.fault(0, lasts, Fault::Split { set })
    }

    /// Sets the clock of the host of client 0 ahead by a minute.
    fn jump(self, at: Micros) -> Self {
        let host = self.host;
        self.fault(at, 0, Fault::Jump { host, by: 60_000 })
    }

    /// Delays the messages of the host of client 0 from the beginning, too little to be a fault.
    fn slow_links(mut self) -> Self {
        for places in 1..self.plan.skews.len() {
            let (a, b, by) = (self.host, self.host(places), 900 * MILLI);
            fault(
                &mut self.plan,
                0,
                START + SLOW_FOR,
                Fault::Slow { a, b, by },
            );
        }
        self.lasting(SLOW_FOR)
    }

    /// Lets client 0 get a list from its node, and then subscribe at the next one.
    fn subscribe_and_move(self, at: Micros) -> Self {
        self.act(at, 0, Act::Subscribe { service: 0 })
            .act(at + 20 * MILLI, 0, Act::Move)
    }

    fn with(mut self, change: impl FnOnce(&mut Plan, usize)) -> Self {
        change(&mut self.plan, self.host);
        self
    }
}

/// Few removals are lost often enough to be late, so many providers come and go.
fn a_network_that_loses_messages(seed: u64) -> Scene {
    let mut scene = Scene::new(seed, 5, &[Go; 8]).with(|plan, _| plan.wild = true);
    for turn in 0..80 {
        let (at, client) = (turn * 700 * MILLI, turn as usize % 8);
        scene = scene
            .act(at, client, Act::Quit)
            .act(at + SECOND, client, Act::Begin)
            .act(at + 2 * SECOND, client, publish(0));
    }
    scene.slow_links()
}

fn a_deregistration_behind_a_cut(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Rust])
        .split(30 * SECOND)
        .act(SECOND, 0, Act::Withdraw { service: 0 })
}

fn a_move_just_after_a_jump_of_the_clock(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Go])
        .slow_links()
        .jump(0)
        .subscribe_and_move(MILLI)
}

fn a_provider_that_stays_behind_a_cut(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Rust]).split(60 * SECOND)
}

fn the_reset_of_a_single_provider(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Python]).fault(0, 0, Fault::ProxyRestart)
}

/// The reset removes the instance, so the next registration has no predecessor.
fn a_provider_that_connects_twice_after_a_reset(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Python])
        .act(0, 0, Act::ConnectTwice)
        .fault(0, 0, Fault::ProxyRestart)
}

fn a_failed_proxy_and_slow_links(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Python; 2])
        .slow_links()
        .fault(0, 0, Fault::ProxyRestart)
}

fn the_pause_of_a_single_node(seed: u64) -> Scene {
    Scene::new(seed, 1, &[Python]).pause(0, 20 * SECOND, 0)
}

/// By then, the other nodes no longer have the replica in their journals.
fn a_restart_of_all_nodes_but_the_owner(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Python])
        .crash(10 * SECOND, 40 * SECOND, 0)
        .crash(10 * SECOND, SECOND, 1)
        .crash(10 * SECOND, SECOND, 2)
}

/// The second provider loses its instance in a reset, and registers again 27.3 s later.
fn a_crash_just_after_a_registration(seed: u64) -> Scene {
    Scene::new(seed, 1, &[Python; 2])
        .act(0, 0, Act::Quit)
        .fault(SECOND, 0, Fault::ProxyRestart)
        .crash(28 * SECOND, SECOND, 0)
}

fn the_loss_of_the_only_disk(seed: u64) -> Scene {
    Scene::new(seed, 1, &[Python]).fault(0, SECOND, Fault::Wipe { host: 0 })
}

fn heartbeats_on_the_other_side_of_a_cut(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Node]).split(220 * SECOND)
}

fn imports_on_both_sides_of_a_cut(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Java])
        .with(|plan, _| plan.origins = Some(Following::Correctly))
        .split(60 * SECOND)
}

fn the_loss_of_all_imports(seed: u64) -> Scene {
    Scene::new(seed, 1, &[Java])
        .with(|plan, _| plan.origins = Some(Following::Correctly))
        .fault(0, SECOND, Fault::Wipe { host: 0 })
}

fn a_member_that_falls_silent_during_a_lease(seed: u64) -> Scene {
    Scene::new(seed, 5, &[Go])
        .crash(0, 60 * SECOND, 0)
        .act(0, 0, Act::Die)
        .pause(18 * SECOND, 42 * SECOND, 1)
}

/// The member is back before the lease of 10 s begins, but its loss counts for 32 s.
fn a_restart_of_a_member_before_a_lease(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Java])
        .crash(0, SECOND, 1)
        .act(12 * SECOND, 0, Act::Move)
        .act(12 * SECOND, 0, Act::Die)
}

fn a_one_way_cut_before_a_lease(seed: u64) -> Scene {
    let scene = Scene::new(seed, 3, &[Java]);
    let (from, to) = (scene.host(1), scene.host(2));
    scene
        .fault(0, 10 * SECOND, Fault::Cut { from, to })
        .act(21 * SECOND, 0, Act::Move)
        .act(21 * SECOND, 0, Act::Die)
}

fn a_pause_during_a_lease(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Go])
        .crash(0, 80 * SECOND, 0)
        .act(0, 0, Act::Die)
        .pause(5 * SECOND, 45 * SECOND, 1)
}

fn a_provider_that_dies_with_most_nodes(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Go])
        .crash(0, 60 * SECOND, 0)
        .crash(0, 60 * SECOND, 1)
        .act(0, 0, Act::Die)
}

fn a_provider_that_has_crossed_a_cut(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Go]).split(60 * SECOND)
}

fn heartbeats_that_end_during_a_pause(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Node])
        .pause(0, 60 * SECOND, 0)
        .act(0, 0, Act::Die)
}

fn heartbeats_that_end_with_most_nodes(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Node])
        .crash(0, 260 * SECOND, 0)
        .crash(0, 260 * SECOND, 1)
        .act(0, 0, Act::Die)
}

fn a_takeover_after_the_last_heartbeat(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Node])
        .act(0, 0, Act::Die)
        .crash(8 * SECOND, 40 * SECOND, 0)
}

fn a_deregistration_just_after_a_crash(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Go]).crash(0, 40 * SECOND, 0).act(
        700 * MILLI,
        0,
        Act::Withdraw { service: 0 },
    )
}

/// The provider loses its connection unnoticed, and goes round the nodes until it is back.
fn a_crash_with_two_connections_of_a_provider(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Go])
        .act(0, 0, Act::Blip)
        .act(10 * SECOND, 0, Act::Move)
        .act(12 * SECOND, 0, Act::Move)
        .crash(15 * SECOND, 40 * SECOND, 0)
        .act(28 * SECOND, 0, Act::Withdraw { service: 0 })
}

fn the_freeze_of_the_only_provider(seed: u64) -> Scene {
    Scene::new(seed, 1, &[Java]).act(0, 0, Act::Freeze(18 * SECOND))
}

fn a_provider_that_keeps_freezing(seed: u64) -> Scene {
    (0..4).fold(Scene::new(seed, 1, &[Java; 2]), |scene, turn| {
        scene.act(turn * 20 * SECOND, 0, Act::Freeze(18 * SECOND))
    })
}

fn providers_that_freeze_together(seed: u64) -> Scene {
    (0..3).fold(Scene::new(seed, 1, &[Java; 6]), |scene, client| {
        scene.act(0, client, Act::Freeze(18 * SECOND))
    })
}

/// The steady clock of a node with a new disk follows the others with the delay of its links.
fn writes_over_http_at_several_nodes(seed: u64) -> Scene {
    let scene = Scene::new(seed, 3, &[Node]).slow_links();
    let host = scene.host;
    scene
        .fault(0, SECOND, Fault::Wipe { host })
        .fault(15 * SECOND, 4 * SECOND, Fault::Split { set: 1 << host })
        .act(18 * SECOND, 0, Act::Roam(true))
        .act(18_700 * MILLI, 0, publish(0))
        .act(18_800 * MILLI, 0, publish(0))
        .act(18_900 * MILLI, 0, publish(0))
}

/// The next host serves alone after 55 s. The provider passes through it, and changes its instance
/// at the third host before the cut ends.
fn a_registration_at_a_node_that_started_alone(seed: u64) -> Scene {
    let scene = Scene::new(seed, 3, &[Rust]);
    let set = 1 << scene.host(1);
    scene
        .fault(0, 95 * SECOND, Fault::Split { set })
        .crash(0, SECOND, 1)
        .act(60 * SECOND, 0, Act::Move)
        .act(75 * SECOND, 0, Act::Move)
        .act(90 * SECOND, 0, publish(0))
}

fn two_providers_of_one_address(seed: u64) -> Scene {
    let shared = Act::Publish {
        service: 0,
        ports: vec![80],
        shared: true,
    };
    Scene::new(seed, 1, &[Java; 2])
        .act(0, 0, shared.clone())
        .act(SECOND, 1, shared.clone())
        .act(2 * SECOND, 1, shared)
}

/// A node returns when the owner has forgotten the removal, but a third node that got it late has
/// not.
fn a_forgotten_removal(seed: u64) -> Scene {
    let scene = Scene::new(seed, 3, &[Rust]);
    // Without the cut, the removal would wait in the socket of the paused node.
    let set = 1 << scene.host(1);
    scene
        .fault(0, 605 * SECOND, Fault::Split { set })
        .pause(0, 610 * SECOND, 1)
        .pause(0, 40 * SECOND, 2)
        .act(SECOND, 0, Act::Withdraw { service: 0 })
}

fn a_subscriber_that_crosses_a_cut(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Rust])
        .split(40 * SECOND)
        .jump(SECOND)
        .subscribe_and_move(15 * SECOND)
}

fn a_clock_that_is_days_ahead(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Go])
        .with(|plan, host| plan.skews[host] = 3 * DAY_MILLIS as i64)
        .subscribe_and_move(0)
}

/// The node has followed the faster clock of the other one, whose disk still has that time.
fn the_loss_of_a_disk_while_the_other_node_is_down(seed: u64) -> Scene {
    let scene = Scene::new(seed, 2, &[Python]);
    let (host, other) = (scene.host, scene.host(1));
    scene
        .with(|plan, _| plan.skews[other] = 600_000)
        .act(0, 0, Act::Subscribe { service: 0 })
        .crash(SECOND, 120 * SECOND, 1)
        .fault(SECOND, (1 + seed) * SECOND, Fault::Wipe { host })
}

fn a_subscriber_that_is_faster_than_the_links(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Go])
        .with(|plan, host| plan.skews[host] = 60_000)
        .slow_links()
        .subscribe_and_move(0)
}

fn a_subscriber_that_never_acknowledges(seed: u64) -> Scene {
    Scene::new(seed, 1, &[Java; 2])
        .with(|plan, _| plan.services = 3)
        .act(0, 0, Act::Mute(true))
        .act(0, 0, Act::Subscribe { service: 0 })
        .act(SECOND, 1, publish(1))
        .act(100 * SECOND, 1, publish(2))
}

/// The instance times out at the subscriber's node after 3 minutes.
fn a_subscriber_that_is_cut_off_from_its_provider(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Rust; 2])
        .with(|plan, _| {
            plan.services = 2;
            act(plan, FAULTS_FROM, 1, publish(1));
            act(plan, FAULTS_FROM, 0, Act::Subscribe { service: 1 });
        })
        .split(280 * SECOND)
}

fn a_removed_member_that_still_probes(seed: u64) -> Scene {
    let scene = Scene::new(seed, 3, &[Java]).split(30 * SECOND);
    let (host, notified) = (scene.host(1), false);
    scene.fault(2 * SECOND, 12 * SECOND, Fault::Away { host, notified })
}

fn a_restart_of_the_only_prober(seed: u64) -> Scene {
    Scene::new(seed, 1, &[Java]).crash(seed * 300 * MILLI, 100 * MILLI, 0)
}

fn a_member_that_stays_down(seed: u64) -> Scene {
    Scene::new(seed, 3, &[Java]).with(|plan, host| {
        fault(plan, START, plan.ends_at, Fault::Crash { host });
    })
}
