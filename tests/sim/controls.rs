//! Tests of the checkers: each deadline fails if nodes miss it by a few seconds, and an exemption
//! does not cover a case that is only similar to its own.

use crate::{
    client::Kind,
    deliberate_bug::DeliberateBug,
    event::{MILLI, Micros, SECOND},
    exemption::Exemption,
    plan::{Act, Fault, Plan, SETTLES},
    run,
    scenarios::short_plan,
    script::{FAULTS_FROM, act, fault},
    world::World,
};

/// When the first fault begins. Python registers again at 30 s, and then not before 60 s.
pub const START: Micros = 31 * SECOND;
const LONG: Micros = 60 * SECOND;

/// A plan with three hosts and one provider, and the host to which the provider connects.
pub fn one_provider(kind: Kind) -> (Plan, usize) {
    one_provider_among(3, kind)
}

/// The same for any number of hosts.
pub fn one_provider_among(hosts: usize, kind: Kind) -> (Plan, usize) {
    let mut plan = short_plan(1, hosts, &[kind]);
    let publish = Act::Publish {
        service: 0,
        ports: vec![80],
        shared: false,
    };
    act(&mut plan, FAULTS_FROM, 0, publish);

    // A trial run shows the host. It is too short for the final checks, so its verdict is ignored.
    plan.ends_at = FAULTS_FROM;
    let mut world = World::new(&plan);
    world.run();
    let host = world.clients[0].host().expect("it is connected");

    plan.heal_at = START + LONG;
    plan.ends_at = plan.heal_at + SETTLES;
    (plan, host)
}

/// Asserts that correct nodes pass, and that nodes with the bug violate `property`.
#[track_caller]
fn assert_found(plan: &Plan, bug: DeliberateBug, property: &str) {
    assert_eq!(run::run(plan).failure, None);
    let failure = run::run_with(plan, bug)
        .failure
        .expect("the bug must be found");
    assert!(failure.starts_with(property), "{failure}");
}

/// Asserts that correct nodes pass, and need this exemption for that.
#[track_caller]
fn assert_exempt(plan: &Plan, exemption: Exemption) {
    let outcome = run::run(plan);
    assert_eq!(outcome.failure, None);
    assert!(
        outcome.exemptions.contains_key(&exemption),
        "{:?}",
        outcome.exemptions
    );
}

#[test]
fn a_reconnect_lease_that_is_too_long_fails() {
    let (mut plan, _) = one_provider(Kind::Java);
    act(&mut plan, START, 0, Act::Die);
    assert_found(&plan, DeliberateBug::LongReconnectLease, "ghosts");
}

#[test]
fn a_suspicion_that_is_early_late_or_endless_fails() {
    let mut plan = short_plan(1, 3, &[Kind::Java; 2]);
    for client in 0..2 {
        let publish = Act::Publish {
            service: 0,
            ports: vec![80],
            shared: false,
        };
        act(&mut plan, FAULTS_FROM, client, publish);
    }
    act(&mut plan, START, 0, Act::Freeze(18 * SECOND));

    for bug in [
        DeliberateBug::SuspectsEarly,
        DeliberateBug::SuspectsLate,
        DeliberateBug::KeepsSuspicions,
    ] {
        assert_found(&plan, bug, "suspected");
    }
}

#[test]
fn a_node_down_lease_that_is_too_long_fails() {
    let (plan, host) = one_provider(Kind::Java);
    for loss in [Fault::Crash { host }, Fault::Pause { host }] {
        let mut plan = plan.clone();
        fault(&mut plan, START, LONG, loss);
        act(&mut plan, START, 0, Act::Die);
        assert_found(&plan, DeliberateBug::LongNodeLease, "ghosts");
    }
}

#[test]
fn a_lease_for_a_single_killed_provider_fails() {
    let (mut plan, _) = one_provider(Kind::Java);
    fault(&mut plan, START, 0, Fault::ProxyRestart);
    act(&mut plan, START, 0, Act::Die);
    assert_found(&plan, DeliberateBug::HoldsLoneResets, "ghosts");
}

/// A provider leaves a paused node, which keeps its session. Then only its new connection is reset.
fn reset_after_move(kind: Kind) -> Plan {
    let (mut plan, host) = one_provider(kind);
    fault(&mut plan, START, LONG, Fault::Pause { host });
    act(&mut plan, START + 100 * MILLI, 0, Act::Move);
    fault(&mut plan, START + 14 * SECOND, 0, Fault::ProxyRestart);
    plan
}

/// Rust has registered again by then, so the reset looks like its death.
#[test]
fn a_lone_reset_after_a_move_exempts_a_gap() {
    assert_exempt(&reset_after_move(Kind::Rust), Exemption::LoneReset);
}

/// Python has not registered again, so its instance still has the lease of the first connection.
#[test]
fn the_reset_of_a_connection_that_published_nothing_exempts_no_gap() {
    let plan = reset_after_move(Kind::Python);
    assert_found(&plan, DeliberateBug::ShortLease, "nothing-vanishes");
}

#[test]
fn an_empty_list_that_is_withheld_after_a_deregistration_fails() {
    // Rust stays at a node that is cut off.
    let (mut plan, host) = one_provider(Kind::Rust);
    plan.heal_at = START + 80 * SECOND;
    plan.ends_at = plan.heal_at + SETTLES;
    act(&mut plan, FAULTS_FROM, 0, Act::Subscribe { service: 0 });
    fault(
        &mut plan,
        START,
        80 * SECOND,
        Fault::Split { set: 1 << host },
    );
    act(
        &mut plan,
        START + 5 * SECOND,
        0,
        Act::Withdraw { service: 0 },
    );

    assert_found(&plan, DeliberateBug::WithholdsEmptyLists, "pushed");
}
