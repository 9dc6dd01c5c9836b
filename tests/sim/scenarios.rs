//! Short plans that once broke a promise. The first four are windows of failed runs of
//! `roster chaos`, with hosts counted from 0.

use roster_engine::node::NodeSettings;
use roster_engine_test_support::is_thorough;

use crate::{
    client::Kind,
    deliberate_bug::DeliberateBug,
    event::{MILLI, Micros, SECOND},
    number,
    plan::{Act, Fault, Plan, SETTLES, Theme},
    run,
    script::{FAULTS_FROM, act, fault, one_way},
};

const CUT: Micros = 8 * SECOND;

/// Milliseconds after the first fault.
fn at(millis: u64) -> Micros {
    FAULTS_FROM + millis * MILLI
}

/// A plan whose clients have begun, and whose faults end after 12 s.
pub fn short_plan(seed: u64, hosts: usize, clients: &[Kind]) -> Plan {
    let mut plan = Plan {
        seed,
        theme: Theme::Handover,
        skews: vec![0; hosts],
        voters: hosts,
        clients: clients.to_vec(),
        services: 1,
        wild: false,
        origins: None,
        actions: Vec::new(),
        heal_at: at(12_000),
        ends_at: at(12_000) + SETTLES,
        is_sampled: !is_thorough(),
    };
    (0..clients.len()).for_each(|client| act(&mut plan, at(0) - 3 * SECOND, client, Act::Begin));
    plan
}

fn check(hosts: usize, clients: &[Kind], write: impl Fn(&mut Plan)) {
    let failure = |seed| {
        let mut plan = short_plan(seed, hosts, clients);
        write(&mut plan);
        run::run(&plan)
            .failure
            .map(|failure| format!("timing {seed}: {failure}\n"))
    };
    // The seeds choose the delays of messages, and the first node of each client.
    let failures: String = (1..=number("SIM_TIMINGS", 8)).filter_map(failure).collect();
    assert!(failures.is_empty(), "{failures}");
}

/// Checks faults while six clients keep changing their instances.
fn check_busy(hosts: usize, kind: Kind, faults: impl Fn(&mut Plan)) {
    check(hosts, &[kind; 6], |plan| {
        for client in 0..plan.clients.len() {
            act(
                plan,
                at(0) - 3 * SECOND,
                client,
                Act::Publish {
                    service: 0,
                    ports: vec![80],
                    shared: false,
                },
            );
            act(plan, at(0) - SECOND, client, Act::KeepUpdating);
        }
        faults(plan);
    });
}

/// The restarted node said that the old registrations were replaced, and the node with the new ones
/// was dead.
#[test]
fn a_returning_node_hears_of_a_replacement_from_a_third_node() {
    check_busy(3, Kind::Eager, |plan| {
        fault(plan, at(0), CUT, Fault::Split { set: 1 << 2 });
        fault(plan, at(2_700), SECOND, Fault::Crash { host: 0 });
        fault(plan, at(7_800), SECOND, Fault::Crash { host: 1 });
    });
}

/// The hybrid clock of the paused node was behind, so the clients that moved to it looked older.
#[test]
fn clients_move_to_a_node_whose_clock_stood_still() {
    check_busy(3, Kind::Eager, |plan| {
        // The hybrid clock is ahead of all wall clocks, so it cannot pass its ceiling during the
        // pause.
        fault(
            plan,
            7 * SECOND,
            0,
            Fault::Jump {
                host: 0,
                by: 300_000,
            },
        );
        fault(
            plan,
            at(0) - 6_400 * MILLI,
            8 * SECOND,
            Fault::Pause { host: 2 },
        );
        one_way(plan, at(0), CUT, 2);
        (0..2).for_each(|host| fault(plan, at(5_200), 500 * MILLI, Fault::Crash { host }));
    });
}

/// The paused node found its connections closed, and said so before the new registrations arrived.
#[test]
fn a_paused_node_finds_that_its_clients_have_moved() {
    check_busy(5, Kind::Eager, |plan| {
        one_way(plan, at(0), CUT, 0);
        fault(plan, at(600), 6 * SECOND, Fault::Pause { host: 3 });
    });
}

/// A restart moved the hybrid clocks of all nodes ahead, except that of the one that was cut off.
#[test]
fn clients_move_to_a_node_that_missed_a_jump_of_the_clock() {
    check_busy(5, Kind::Eager, |plan| {
        fault(plan, at(0), CUT, Fault::Split { set: 1 << 1 });
        fault(plan, at(100), SECOND, Fault::Crash { host: 2 });
        fault(plan, at(5_600), SECOND, Fault::Crash { host: 0 });
    });
}

/// Nobody but the cut-off node knows the new registrations when the old connections end.
#[test]
fn clients_move_from_a_paused_node_to_one_that_is_cut_off() {
    check_busy(3, Kind::Eager, |plan| {
        fault(plan, at(0), CUT, Fault::Split { set: 1 << 1 });
        fault(plan, at(600), 6 * SECOND, Fault::Pause { host: 0 });
    });
}

#[test]
fn http_clients_write_on_both_sides_of_a_cut() {
    check_busy(3, Kind::Node, |plan| {
        (0..plan.clients.len()).for_each(|client| act(plan, at(0), client, Act::Roam(true)));
        fault(plan, at(0), CUT, Fault::Split { set: 1 << 1 });
        fault(
            plan,
            at(100),
            0,
            Fault::Jump {
                host: 0,
                by: 60_000,
            },
        );
    });
}

/// Checks faults that last for `seconds`, with six providers over HTTP of which three die at once.
fn check_dead_http_providers(seconds: u64, faults: impl Fn(&mut Plan)) {
    check(3, &[Kind::Node; 6], |plan| {
        for client in 0..plan.clients.len() {
            let publish = Act::Publish {
                service: 0,
                ports: vec![80],
                shared: false,
            };
            act(plan, at(0) - 3 * SECOND, client, publish);
        }
        (0..3).for_each(|client| act(plan, at(20_000), client, Act::Die));

        plan.heal_at = at(20_000 + seconds * 1_000);
        plan.ends_at = plan.heal_at + SETTLES;
        faults(plan);
    });
}

/// Each takeover restarted the timeouts, so the dead providers stayed until the faults ended.
#[test]
fn dead_http_providers_leave_while_one_node_after_the_other_crashes() {
    check_dead_http_providers(200, |plan| {
        for round in 0..20 {
            let host = round as usize % 3;
            fault(
                plan,
                at(20_000 + round * 10_000),
                5 * SECOND,
                Fault::Crash { host },
            );
        }
    });
}

/// The node took the providers over after 3 minutes, and then still gave them the heartbeat lease.
#[test]
fn dead_http_providers_leave_a_node_that_is_cut_off() {
    check_dead_http_providers(260, |plan| {
        fault(plan, at(20_000), 260 * SECOND, Fault::Split { set: 1 });
    });
}

#[test]
fn dead_http_providers_leave_the_last_survivor() {
    check_dead_http_providers(260, |plan| {
        (1..3).for_each(|host| fault(plan, at(20_000), 260 * SECOND, Fault::Crash { host }));
    });
}

/// The second client was taken for the first one, which had lost its node.
#[test]
fn one_of_two_clients_with_the_same_address_deregisters() {
    check(3, &[Kind::Python, Kind::Go], |plan| {
        act(
            plan,
            at(0) - 3 * SECOND,
            0,
            Act::Publish {
                service: 0,
                ports: vec![80],
                shared: true,
            },
        );
        act(
            plan,
            at(0) - SECOND,
            1,
            Act::Publish {
                service: 0,
                ports: vec![80],
                shared: true,
            },
        );
        fault(
            plan,
            at(0),
            10 * SECOND,
            Fault::Crash {
                host: plan.seed as usize % 3,
            },
        );
        act(plan, at(6_000), 1, Act::Withdraw { service: 0 });
    });
}

/// Without the relay, the node waits for `startup_sync_timeout` and then serves incomplete lists. A
/// shorter cut hides that.
#[test]
fn a_node_that_restarts_during_a_long_cut_gets_the_instances_from_a_third_node() {
    let cut_for = |lasts: Micros| {
        let mut plan = short_plan(1, 3, &[Kind::Java; 6]);
        for client in 0..plan.clients.len() {
            act(
                &mut plan,
                at(0) - 3 * SECOND,
                client,
                Act::Publish {
                    service: 0,
                    ports: vec![80],
                    shared: false,
                },
            );
        }
        fault(&mut plan, at(20_000), 2 * SECOND, Fault::Crash { host: 0 });
        fault(&mut plan, at(21_000), lasts, Fault::Cut { from: 0, to: 1 });
        fault(&mut plan, at(21_000), lasts, Fault::Cut { from: 1, to: 0 });
        plan.heal_at = at(21_000) + lasts;
        plan.ends_at = plan.heal_at + SETTLES;
        plan
    };
    let limit = NodeSettings::DEFAULT.startup_sync_timeout * MILLI;
    let (short, long) = (cut_for(limit - 10 * SECOND), cut_for(limit + 10 * SECOND));
    assert_eq!(run::run(&long).failure, None);
    assert_eq!(
        run::run_with(&short, DeliberateBug::TellsOfNobody).failure,
        None
    );
    let failure = run::run_with(&long, DeliberateBug::TellsOfNobody).failure;
    assert!(
        failure
            .as_ref()
            .is_some_and(|failure| failure.contains("another could tell")),
        "{failure:?}"
    );
}
