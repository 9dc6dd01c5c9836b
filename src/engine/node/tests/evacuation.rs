//! The pace of an evacuation, and how long it keeps instances. `tests/sim/evacuation.rs` has the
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
    assert_eq!(seconds, [9, 10, 11, 12, 13, 14, 15, 30, 90, 330, 630]);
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
fn the_instance_of_a_client_that_has_left_stays_for_three_more_minutes() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "moves", "s", 1);
    nodes.publish(0, "freezes", "s", 2);
    cut_off(&mut nodes);
    nodes.pass(10_000);
    nodes.handle(0, Input::Disconnect("moves".into(), CloseReason::Moved));
    nodes.handle(0, Input::Disconnect("freezes".into(), CloseReason::Silent));

    nodes.pass(2 * LEASE);
    assert_eq!(nodes.count(0, "s"), 1);
    nodes.pass(ALONE_MILLIS - LEASE - 1_000);
    assert_eq!(nodes.count(0, "s"), 1);
    nodes.pass(2_000);
    assert_eq!(nodes.count(0, "s"), 0);
}

#[test]
fn a_node_that_could_not_serve_returning_clients_moves_none() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "provider", "s", 1);
    nodes.handle(0, Input::Recovering(true));
    cut_off(&mut nodes);
    nodes.pass(20_000);
    assert!(nodes.moves.is_empty());

    nodes.handle(0, Input::Recovering(false));
    nodes.pass(100);
    assert_eq!(nodes.moves.len(), 1);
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
fn a_rust_client_that_waits_for_two_silent_machines_stays_listed_and_is_then_left_alone() {
    let mut nodes = Nodes::start(3);
    let rust = Attributes::new("Nacos-Rust-Client:0.8.3", "");
    nodes.handle(0, Input::Connect("first".into(), rust.clone()));
    nodes.publish(0, "first", "s", 1);
    cut_off(&mut nodes);
    nodes.pass(10_000);
    nodes.handle(0, Input::Disconnect("first".into(), CloseReason::Moved));

    nodes.pass(900_000);
    assert_eq!(nodes.count(0, "s"), 1);
    nodes.handle(0, Input::Connect("second".into(), rust));
    nodes.pass(2_800_000);
    assert_eq!(nodes.moves.len(), 1);
    assert_eq!(nodes.count(0, "s"), 0, "it has not registered again");
}

/// A node that has been alone for two minutes, and whose Rust client has not returned.
fn alone_with_absent_rust_client() -> Nodes {
    let mut nodes = Nodes::start(3);
    let rust = Attributes::new("Nacos-Rust-Client:0.8.3", "");
    nodes.handle(0, Input::Connect("rust".into(), rust));
    nodes.publish(0, "rust", "s", 1);
    cut_off(&mut nodes);
    nodes.pass(10_000);
    nodes.handle(0, Input::Disconnect("rust".into(), CloseReason::Moved));
    nodes.pass(110_000);
    nodes
}

#[test]
fn a_rust_client_gets_time_to_notice_that_the_machines_are_back() {
    let mut nodes = alone_with_absent_rust_client();
    nodes.kill(1);
    nodes.kill(2);
    nodes.mend();
    nodes.run(1);
    nodes.run(2);

    nodes.pass(90_000);
    assert_eq!(nodes.counts("s"), [1, 1, 1]);
    nodes.pass(20_000);
    assert_eq!(nodes.counts("s"), [0, 0, 0]);
}

#[test]
fn a_rust_client_gets_no_such_time_if_the_machines_have_been_running() {
    let mut nodes = alone_with_absent_rust_client();
    nodes.mend();
    // Only the node that was cut off waits, for the reconnect lease of 25 s.
    nodes.pass(20_000);
    assert_eq!(nodes.counts("s"), [1, 0, 0]);
    nodes.pass(10_000);
    assert_eq!(nodes.counts("s"), [0, 0, 0]);
}

/// Python 3.2.0 registers again only every 30 s, so it may be sent away many times before it does.
#[test]
fn each_move_of_a_returning_client_renews_its_lease_and_not_that_of_another_program() {
    let python = |app: &str| Attributes {
        app: app.into(),
        ..Attributes::new("Nacos-Python-Client:v3.2.0", "")
    };
    let lease = SETTINGS.leases.node.of(roster_model::Sdk::Python);

    for do_members_restart in [true, false] {
        let mut nodes = Nodes::start(3);
        for (port, app) in [(1, "returns"), (2, "dies")] {
            nodes.handle(0, Input::Connect(app.into(), python(app)));
            nodes.publish(0, app, app, port);
        }
        cut_off(&mut nodes);
        nodes.pass(10_000);
        for (_, client) in std::mem::take(&mut nodes.moves) {
            nodes.handle(0, Input::Disconnect(client, CloseReason::Moved));
        }

        // The first leases are over when one client is moved again, just before the cut ends.
        nodes.pass(2 * lease);
        nodes.handle(0, Input::Connect("again".into(), python("returns")));
        nodes.pass(1_100);
        assert_eq!(nodes.moves.len(), 1);
        nodes.handle(0, Input::Disconnect("again".into(), CloseReason::Moved));
        if do_members_restart {
            nodes.kill(1);
            nodes.kill(2);
            nodes.mend();
            nodes.run(1);
            nodes.run(2);
        } else {
            nodes.mend();
        }

        // Another cut-off node could have moved the second program, so this one waits for 40 s.
        for millis in [10_000, 28_000] {
            nodes.pass(millis);
            assert_eq!(nodes.counts("dies"), [1, 0, 0]);
        }
        nodes.pass(7_000);
        assert_eq!(nodes.counts("dies"), [0, 0, 0]);

        nodes.pass(lease - 47_000);
        assert_eq!(nodes.counts("returns"), [1, 1, 1]);
        nodes.pass(5_000);
        assert_eq!(nodes.counts("returns"), [0, 0, 0]);
    }
}
