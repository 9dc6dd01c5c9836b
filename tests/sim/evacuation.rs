//! A node that is cut off sends its clients to the others, and does no harm if there are none.

use std::ops::Range;

use roster_engine_test_support::few_or_all;

use crate::{
    client::{Kind, Route},
    controls::one_provider,
    deliberate_bug::DeliberateBug,
    event::{Micros, SECOND},
    number,
    plan::{Act, Fault, Plan, SETTLES},
    scenarios::short_plan,
    script::{FAULTS_FROM, act, fault, one_way},
    world::World,
};

const START: Micros = 31 * SECOND;
/// Longer than each lease, and shorter than a node without a quorum keeps instances.
const LONG: Micros = 100 * SECOND;

/// One or two providers of each SDK that is evacuated, and one more that begins only if a test says
/// so.
fn providers(seed: u64, hosts: usize, lasts: Micros) -> Plan {
    let mut kinds = Kind::SDKS.repeat(few_or_all(1, 2));
    kinds.retain(|kind| kind.is_evacuated());
    let mut plan = short_plan(seed, hosts, &kinds);
    for client in 0..plan.clients.len() {
        publish(&mut plan, FAULTS_FROM, client);
    }
    plan.clients.push(Kind::Java);
    plan.heal_at = START + lasts;
    plan.ends_at = plan.heal_at + SETTLES;
    plan
}

fn publish(plan: &mut Plan, at: Micros, client: usize) {
    let publish = Act::Publish {
        service: 0,
        ports: vec![80],
        shared: false,
    };
    act(plan, at, client, publish);
}

fn seeds() -> Range<u64> {
    1..1 + number("SIM_TIMINGS", 1)
}

/// Runs the rest of a plan. Returns whether `hosts` have listed all living providers as healthy
/// from the time `from` on. No exemption counts here.
fn lists_all(world: &mut World, hosts: Range<usize>, from: Micros) -> bool {
    for at in (from..world.plan.ends_at).step_by(SECOND as usize / 4) {
        world.run_until(at);
        assert_eq!(world.failure, None, "{}", world.plan);

        let living = world.clients.iter().filter(|client| client.alive).count();
        for host in hosts.clone() {
            let view = world.hosts[host].view(0);
            if view.iter().filter(|entry| entry.healthy).count() < living {
                println!("{}\nhost {host} at {at} µs: {view:?}", world.plan);
                return false;
            }
        }
    }
    true
}

/// Asserts that `witnesses` never miss a provider. Returns how often clients were asked to move.
#[track_caller]
fn check(
    hosts: usize,
    witnesses: Range<usize>,
    lasts: Micros,
    route: Route,
    faults: impl Fn(&mut Plan),
) -> usize {
    let mut moves = 0;
    for seed in seeds() {
        let mut plan = providers(seed, hosts, lasts);
        faults(&mut plan);
        let mut world = World::new(&plan);
        for client in &mut world.clients {
            client.route = route;
        }
        assert!(lists_all(&mut world, witnesses.clone(), START));
        moves += world.oracle.move_requests;
    }
    moves
}

fn split(set: u32, lasts: Micros) -> impl Fn(&mut Plan) {
    move |plan| fault(plan, START, lasts, Fault::Split { set })
}

#[test]
fn the_quorum_misses_no_provider_however_long_the_cut_lasts() {
    let lasts = 400 * SECOND;
    assert!(check(3, 1..3, lasts, Route::NextNode, split(1, lasts)) > 0);
}

#[test]
fn providers_are_missing_without_the_evacuation() {
    let mut plan = providers(1, 3, LONG);
    split(1, LONG)(&mut plan);
    let mut world = World::new(&plan).with_bug(DeliberateBug::KeepsItsClients);
    assert!(!lists_all(&mut world, 1..3, START));
}

#[test]
fn a_rust_provider_stays_at_its_node_and_is_missing_elsewhere_until_the_cut_ends() {
    let (mut plan, host) = one_provider(Kind::Rust);
    split(1 << host, 60 * SECOND)(&mut plan);
    let mut world = World::new(&plan);

    for (seconds, elsewhere) in [(41, 1), (45, 0), (59, 0), (68, 1)] {
        world.run_until(START + seconds * SECOND);
        assert_eq!(world.failure, None);
        assert_eq!(world.clients[0].host(), Some(host));

        let listed = [host, (host + 1) % 3].map(|host| world.hosts[host].view(0).len());
        assert_eq!(listed, [1, elsewhere], "after {seconds} s");
    }
}

#[test]
fn a_cut_that_heals_during_the_moves_leaves_no_gap() {
    for seconds in few_or_all(vec![14], vec![10, 14, 45]) {
        let lasts = seconds * SECOND;
        check(3, 0..3, lasts, Route::NextNode, split(1, lasts));
    }
}

#[test]
fn clients_get_past_a_balancer_that_sends_some_back() {
    check(3, 1..3, LONG, Route::BackOnce, split(1, LONG));
}

#[test]
fn clients_leave_a_minority_of_two() {
    check(5, 2..5, LONG, Route::NextNode, split(0b11, LONG));
}

#[test]
fn clients_leave_a_node_that_nobody_hears() {
    check(3, 1..3, LONG, Route::NextNode, |plan| {
        one_way(plan, START, LONG, 0);
    });
}

#[test]
fn clients_leave_a_node_that_is_paused_during_the_cut() {
    check(3, 1..3, LONG, Route::NextNode, |plan| {
        split(1, LONG)(plan);
        fault(
            plan,
            START + 4 * SECOND,
            4 * SECOND,
            Fault::Pause { host: 0 },
        );
    });
}

#[test]
fn a_client_that_arrives_during_the_cut_reaches_the_quorum() {
    // One of the three hosts is the one that the client tries first.
    for host in 0..3 {
        let mut plan = providers(1, 3, LONG);
        split(1 << host, LONG)(&mut plan);
        let newcomer = plan.clients.len() - 1;
        act(&mut plan, START + 40 * SECOND, newcomer, Act::Begin);
        publish(&mut plan, START + 40 * SECOND, newcomer);

        let witness = (host + 1) % 3;
        let mut world = World::new(&plan);
        assert!(lists_all(
            &mut world,
            witness..witness + 1,
            START + 47 * SECOND
        ));
    }
}

#[test]
fn the_last_survivor_loses_nothing() {
    let lasts = 400 * SECOND;
    check(3, 0..1, lasts, Route::NextNode, |plan| {
        for host in 1..3 {
            fault(plan, START, lasts, Fault::Crash { host });
        }
    });
}

#[test]
fn three_nodes_that_are_cut_from_each_other_lose_nothing() {
    // Any node may drop a provider over HTTP after the heartbeat lease, whether it moves or not.
    let lasts = 170 * SECOND;
    let routes = [Route::NextNode, Route::SameNode];
    for &route in few_or_all(&routes[..1], &routes) {
        check(3, 0..3, lasts, route, |plan| {
            for kind in plan.clients.iter_mut().filter(|kind| kind.beats()) {
                *kind = Kind::Java;
            }
            split(1, lasts)(plan);
            split(2, lasts)(plan);
        });
    }
}

#[test]
fn a_cut_of_five_seconds_moves_nobody() {
    let lasts = 5 * SECOND;
    assert_eq!(check(3, 0..3, lasts, Route::NextNode, split(1, lasts)), 0);
}

#[test]
fn nobody_moves_unless_the_others_could_have_a_quorum() {
    let lasts = 40 * SECOND;
    assert_eq!(check(2, 0..2, lasts, Route::NextNode, split(1, lasts)), 0);

    let one_link = |plan: &mut Plan| {
        fault(plan, START, lasts, Fault::Cut { from: 0, to: 1 });
        fault(plan, START, lasts, Fault::Cut { from: 1, to: 0 });
    };
    assert_eq!(check(3, 0..3, lasts, Route::NextNode, one_link), 0);

    let pause = |plan: &mut Plan| fault(plan, START, lasts, Fault::Pause { host: 0 });
    assert_eq!(check(3, 1..3, lasts, Route::NextNode, pause), 0);
}

#[test]
fn many_nodes_without_a_quorum_do_not_keep_passing_clients_around() {
    let mut plan = providers(1, 9, LONG);
    plan.voters = 3;
    plan.clients.fill(Kind::Java);
    for host in 0..2 {
        fault(&mut plan, START, LONG, Fault::Crash { host });
    }

    let mut world = World::new(&plan);
    assert!(lists_all(&mut world, 2..9, START));
    let moves = world.oracle.move_requests;
    // One move every 3 s would make 30 for each client.
    assert!(moves < 15 * plan.clients.len(), "{moves}");
}
