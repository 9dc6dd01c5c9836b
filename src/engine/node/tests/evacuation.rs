//! The rate of an evacuation, and how long it keeps instances. `tests/sim/evacuation.rs` has the
//! scenarios with clients that move.

use roster_model::{Attributes, ClientId, CloseReason};

use super::{nodes::*, *};
use crate::membership::ALONE_MILLIS;

fn cut_off(nodes: &mut Nodes) {
    for other in 1..nodes.nodes.len() {
        nodes.cut(0, other);
    }
}

/// Lets each client that is asked to move return at once. Returns the seconds of the requests.
fn return_for(nodes: &mut Nodes, millis: Millis) -> Vec<u64> {
    let start = nodes.tick;
    let mut seconds = Vec::new();
    while nodes.tick < start + millis {
        nodes.pass(10);
        for (at, client) in std::mem::take(&mut nodes.moves) {
            seconds.push(at.since(start) / 1_000);
            let next = format!("returned{}", seconds.len());
            nodes.handle(
                0,
                Input::Connect(next.as_str().into(), Attributes::default()),
            );
            nodes.handle(0, Input::Disconnect(client, CloseReason::Moved));
        }
    }
    seconds
}

#[test]
fn thousands_of_providers_are_asked_in_time_and_before_the_watchers() {
    let mut nodes = Nodes::start(3);
    nodes.unchecked = true;
    for number in 0..3_000 {
        let service = format!("s{}", number % 100);
        nodes.publish(0, &format!("{number}-provider"), &service, number + 1);
        let watcher = format!("{number}-watcher");
        nodes.handle(0, Input::Watching(watcher.as_str().into()));
    }
    cut_off(&mut nodes);
    nodes.pass(16_500);

    assert_eq!(nodes.moves.len(), 6_000);
    for (_, client) in &nodes.moves[..3_000] {
        assert!(client.as_str().ends_with("provider"), "{client}");
    }
    for window in nodes.moves.windows(101) {
        assert!(window[100].0.since(window[0].0) >= 100);
    }
}

#[test]
fn a_client_that_keeps_returning_is_asked_less_often() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "provider", "s", 1);
    cut_off(&mut nodes);

    let seconds = return_for(&mut nodes, 700_000);
    // The first long pause is the 35 s in which an unknown SDK must have registered again.
    assert_eq!(seconds, [9, 10, 11, 12, 13, 14, 15, 50, 110, 350, 650]);
}

#[test]
fn fast_retries_end_when_most_clients_return() {
    let mut nodes = Nodes::start(3);
    nodes.unchecked = true;
    for number in 0..500 {
        nodes.publish(0, &format!("provider{number}"), "s", number + 1);
    }
    cut_off(&mut nodes);

    let moves = return_for(&mut nodes, 24_000).len();
    assert!((500..1_000).contains(&moves), "{moves}");
}

#[test]
fn a_cut_extends_a_lease_by_three_minutes_whatever_its_cause() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "moves", "s", 1);
    nodes.publish(0, "freezes", "s", 2);
    nodes.publish(1, "loses-its-node", "s", 3);
    nodes.pass(1_000);
    nodes.kill(1);
    nodes.pass(5_000);
    nodes.kill(2);
    nodes.pass(10_000);
    nodes.handle(0, Input::Disconnect("moves".into(), CloseReason::Moved));
    nodes.handle(0, Input::Disconnect("freezes".into(), CloseReason::Silent));

    // The first lease began 13 s before the others.
    nodes.pass(LEASE + ALONE_MILLIS - 15_000);
    assert_eq!(nodes.count(0, "s"), 3);
    nodes.pass(14_000);
    assert_eq!(nodes.count(0, "s"), 2);
    nodes.pass(2_000);
    assert_eq!(nodes.count(0, "s"), 0);
}

#[test]
fn a_cut_gives_http_clients_a_whole_lease_after_an_earlier_fault() {
    let mut nodes = Nodes::start(3);
    nodes.register_beating(1..20);
    nodes.pass(1_000);
    nodes.cut(1, 0);
    nodes.cut(1, 2);
    nodes.pass(30_000);

    cut_off(&mut nodes);
    nodes.pass(60_000);
    assert_eq!(nodes.count(0, "s"), 19);
    nodes.pass(ALONE_MILLIS + 60_000);
    assert_eq!(nodes.count(0, "s"), 0);
}

fn is_incomplete(nodes: &Nodes, service: &str) -> bool {
    let reader = nodes.nodes[0].as_ref().expect("runs").reader();
    let service = reader.views().find(&key(service)).expect("is listed");
    service.view().is_incomplete
}

#[test]
fn no_service_is_incomplete_15_minutes_into_a_cut() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "stays", "s", 9);
    nodes.publish(1, "lost", "s", 1);
    nodes.pass(1_000);

    cut_off(&mut nodes);
    nodes.pass(14 * 60_000);
    assert!(is_incomplete(&nodes, "s"));
    nodes.pass(2 * 60_000);
    assert!(!is_incomplete(&nodes, "s"));
}

#[test]
fn a_service_is_incomplete_only_if_an_instance_has_timed_out_in_the_current_cut() {
    let mut nodes = Nodes::start(3);
    for (port, service) in [(1, "moved"), (2, "lost"), (3, "deregistered")] {
        nodes.publish(0, "stays", service, 9);
        nodes.publish(usize::from(port < 3), service, service, port);
    }
    nodes.pass(1_000);

    cut_off(&mut nodes);
    nodes.pass(3_000);
    nodes.publish(0, "successor", "moved", 1);
    let deregister = WriteOperation::Deregister;
    nodes.handle(
        0,
        Input::write("deregistered".into(), key("deregistered"), deregister),
    );
    nodes.pass(ALONE_MILLIS + 5_000);
    let services = ["moved", "lost", "deregistered"];
    assert_eq!(
        services.map(|service| is_incomplete(&nodes, service)),
        [false, true, false]
    );

    // The service stays, although its last instance leaves in an orderly way.
    let deregister = WriteOperation::Deregister;
    nodes.handle(0, Input::write("stays".into(), key("lost"), deregister));
    nodes.pass(2 * SETTINGS.registry.empty_service_retention);
    assert!(is_incomplete(&nodes, "lost"));

    nodes.mend();
    nodes.pass(5_000);
    assert!(!is_incomplete(&nodes, "lost"));
}

#[test]
fn heartbeats_that_keep_coming_are_redirected_less_often() {
    let mut nodes = Nodes::start(3);
    nodes.register_beating(1..2);
    nodes.pass(1_000);
    cut_off(&mut nodes);

    let mut redirected = Vec::new();
    for number in 0..20 {
        let client = ClientId::address("10.0.0.1", 1);
        let service = key("s");
        let beat = Input::write(client.clone(), service.clone(), WriteOperation::Beat(None));
        nodes.handle(0, beat);
        if let Reply::TryAnotherNode = nodes.handle(0, Input::BeatServed { client, service }) {
            redirected.push(number);
        }
        nodes.pass(5_000);
    }
    assert_eq!(redirected, [2, 4, 8, 16]);
}

/// Subscribes over UDP at node 0, and changes the service every 10 s for a minute. The client
/// acknowledges each push. Returns whether the last change was pushed.
fn still_pushes_over_udp(nodes: &mut Nodes, keeps_polling: bool) -> bool {
    let poll = polling::poll(([10, 0, 0, 1], 55_000).into(), "s");
    for port in 1..=6 {
        if port == 1 || keeps_polling {
            nodes.handle(0, Input::Poll(poll.clone()));
        }
        nodes.pushed = Some(Vec::new());
        nodes.publish(0, &format!("provider{port}"), "s", port);
        nodes.pass(10_000);
    }
    nodes
        .pushed
        .take()
        .is_some_and(|clients| !clients.is_empty())
}

#[test]
fn a_node_that_is_cut_off_pushes_over_udp_only_to_clients_that_still_poll_it() {
    for (is_cut_off, keeps_polling, pushes) in [
        (true, false, false),
        (true, true, true),
        (false, false, true),
    ] {
        let mut nodes = Nodes::start(3);
        if is_cut_off {
            cut_off(&mut nodes);
        }
        assert_eq!(
            still_pushes_over_udp(&mut nodes, keeps_polling),
            pushes,
            "cut off: {is_cut_off}, keeps polling: {keeps_polling}"
        );
    }
}

#[test]
fn a_saturated_node_asks_only_providers_and_only_once() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "provider", "s", 1);
    nodes.handle(0, Input::Watching("watcher".into()));
    nodes.handle(0, Input::QueueDelay(1_000));
    cut_off(&mut nodes);
    assert_eq!(return_for(&mut nodes, 60_000).len(), 1);

    nodes.handle(0, Input::QueueDelay(0));
    nodes.pass(1_100);
    assert_eq!(nodes.moves.len(), 2);
}

#[test]
fn only_clients_that_move_reliably_are_asked() {
    for (agent, is_asked) in [
        ("Nacos-Java-Client:v2.5.1", true),
        ("Nacos-Python-Client:v3.2.0", true),
        ("Nacos-CSharp-Client:v1.3.10", true),
        ("Nacos-Python-Client:v3.0.4", false),
        ("Nacos-Rust-Client:0.8.3", false),
    ] {
        let mut nodes = Nodes::start(3);
        let connect = |id: &str| Input::Connect(id.into(), Attributes::new(agent, ""));
        nodes.handle(0, connect("provider"));
        nodes.publish(0, "provider", "s", 1);
        nodes.handle(0, connect("consumer"));
        cut_off(&mut nodes);
        nodes.pass(12_000);
        nodes.handle(0, connect("newcomer"));
        nodes.pass(4_000);

        assert_eq!(nodes.moves.len(), if is_asked { 3 } else { 0 }, "{agent}");
    }
}

#[test]
fn a_provider_that_ends_without_being_asked_is_removed_at_once() {
    let mut nodes = Nodes::start(3);
    let rust = Attributes::new("Nacos-Rust-Client:0.8.3", "");
    nodes.handle(0, Input::Connect("rust".into(), rust));
    nodes.publish(0, "rust", "s", 1);
    cut_off(&mut nodes);
    nodes.pass(20_000);
    assert_eq!(nodes.count(0, "s"), 1);

    let end = Input::Disconnect("rust".into(), CloseReason::TransportBroke);
    nodes.handle(0, end);
    nodes.pass(100);
    assert_eq!(nodes.count(0, "s"), 0);
}

/// A node that has been cut off for longer than two leases, and whose provider has not returned.
fn alone_with_absent_provider() -> Nodes {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "provider", "s", 1);
    nodes.pass(1_000);
    cut_off(&mut nodes);
    nodes.pass(10_000);

    nodes.handle(0, Input::Disconnect("provider".into(), CloseReason::Moved));
    nodes.pass(3 * LEASE);
    assert_eq!(nodes.counts("s"), [1, 0, 0]);
    nodes
}

/// The client may have been moved again at the last moment, and need a whole lease to register.
#[test]
fn members_that_restart_keep_an_evacuated_provider_for_a_node_down_lease() {
    let mut nodes = alone_with_absent_provider();
    nodes.kill(1);
    nodes.kill(2);
    nodes.mend();
    nodes.run(1);
    nodes.run(2);

    nodes.pass(LEASE - 1_000);
    assert_eq!(nodes.counts("s"), [1, 1, 1]);
    nodes.pass(4_000);
    assert_eq!(nodes.counts("s"), [0, 0, 0]);
}

#[test]
fn the_end_of_a_cut_does_not_bring_an_expired_provider_back_to_the_other_side() {
    let mut nodes = alone_with_absent_provider();
    nodes.mend();

    nodes.pass(LEASE - 1_000);
    assert_eq!(nodes.counts("s"), [1, 0, 0]);
    nodes.pass(4_000);
    assert_eq!(nodes.counts("s"), [0, 0, 0]);
}

#[test]
fn a_provider_that_has_returned_leaves_no_extended_lease_behind() {
    let mut nodes = alone_with_absent_provider();
    assert_eq!(nodes.stats(0).distro.orphans, 1);

    nodes.publish(0, "returned", "s", 1);
    nodes.pass(2_000);
    assert_eq!(nodes.stats(0).distro.orphans, 0);
}
