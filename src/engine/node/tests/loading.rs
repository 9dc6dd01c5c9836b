//! The data with which a starting node begins to serve if it cannot reach all members.

use roster_model::{CloseReason, ServiceKey, limits};
use roster_wire::peer::{MemberState, Message, Phase};

use super::*;
use crate::{
    membership::ALONE_MILLIS,
    node::tests::nodes::{
        ConnectError::{Refused, TimedOut},
        LEASE, Nodes, SETTINGS, address,
    },
};

/// Three nodes, with gRPC clients at two of them and with HTTP clients. Also returns the number of
/// instances.
fn served() -> (Nodes, usize) {
    let mut nodes = Nodes::start(3);
    for index in 1..3 {
        nodes.publish(index, &format!("c{index}"), "s", index as u16);
    }
    nodes.register_beating(10..40);
    // Wait until the publications no longer count as recent changes.
    nodes.pass(12_000);
    (nodes, 32)
}

/// Restarts node 0, and cuts it off from `others`.
fn start_without(nodes: &mut Nodes, others: &[usize]) {
    nodes.kill(0);
    nodes.pass(1_000);
    nodes.run(0);
    others.iter().for_each(|other| nodes.cut(0, *other));
}

/// Advances time until node 0 serves. Returns how long that took.
fn until_served(nodes: &mut Nodes) -> Millis {
    let began = nodes.tick;
    while nodes.cluster(0).phase == Phase::Loading {
        assert!(nodes.tick.since(began) < 60_000, "it never serves");
        nodes.pass(10);
    }
    nodes.tick.since(began)
}

/// Sends a heartbeat for each HTTP client that the node `at` owns.
fn beat(nodes: &mut Nodes, at: usize) {
    for state in nodes
        .owned(at)
        .into_iter()
        .filter(|state| state.id.client.is_address())
    {
        let service = ServiceKey::clone(&state.id.service);
        nodes.handle(
            at,
            Input::write(state.id.client, service, WriteOperation::Beat(None)),
        );
    }
}

#[test]
fn a_starting_node_loads_an_unreachable_member_through_a_relay() {
    let (mut nodes, all) = served();
    start_without(&mut nodes, &[1]);
    let took = until_served(&mut nodes);
    assert!(took < 2_000, "{took}");
    assert_eq!(nodes.count(0, "s"), all);
    assert_eq!(nodes.cluster(0).peers[0].state, MemberState::Suspect);

    // The clients of node 1 stay listed, and node 2 relays their changes.
    nodes.publish(1, "later", "s", 90);
    for _ in 0..12 {
        (0..3).for_each(|index| beat(&mut nodes, index));
        nodes.pass(5_000);
        assert_eq!(nodes.counts("s"), [all + 1; 3]);
    }
    nodes.handle(
        1,
        Input::Disconnect("later".into(), CloseReason::TransportEnded),
    );
    nodes.pass(100);
    assert_eq!(nodes.counts("s"), [all; 3]);

    nodes.mend();
    for _ in 0..4 {
        (0..3).for_each(|index| beat(&mut nodes, index));
        nodes.pass(5_000);
        assert_eq!(nodes.counts("s"), [all; 3]);
    }
    assert_eq!(nodes.cluster(0).peers[0].state, MemberState::Up);
    assert_eq!(
        (0..3).map(|index| nodes.owned(index).len()).sum::<usize>(),
        all,
        "each has one owner"
    );
}

#[test]
fn changes_of_an_unreachable_member_are_relayed_before_its_incarnation_is_known() {
    let (mut nodes, all) = served();
    // Drop the heartbeats in which node 2 reports the incarnation of node 1.
    nodes.lost =
        |message| matches!(message, Message::Heartbeat(heartbeat) if !heartbeat.known.is_empty());
    start_without(&mut nodes, &[1]);
    nodes.pass(1_000);
    nodes.publish(1, "later", "s", 90);
    nodes.pass(100);
    assert_eq!(
        (nodes.cluster(0).phase, nodes.count(0, "s")),
        (Phase::Loading, all + 1)
    );
}

#[test]
fn a_starting_node_loads_the_leased_publications_of_a_dead_member() {
    for (away, error) in [
        (0, TimedOut),
        (500, Refused),
        (1_500, Refused),
        (10_000, TimedOut),
    ] {
        let (mut nodes, _) = served();
        nodes.kill(0);
        nodes.kill(1);
        nodes.pass(away);
        nodes.run(0);
        nodes.miss(0, 1, error);
        let took = until_served(&mut nodes);
        assert!(took < 2_000, "{took}");
        assert_eq!(
            nodes.count(0, "s"),
            nodes.count(2, "s"),
            "dead for {away} ms"
        );
        assert_eq!(nodes.count(0, "s"), 32);
        nodes.pass(LEASE + 10_000);
        assert_eq!(
            nodes.cluster(0).peers[0].state,
            MemberState::Down,
            "and its death is confirmed"
        );
        let counts = nodes.counts("s");
        assert!(
            counts[0] == counts[1] && counts[0] < 32,
            "{counts:?} when all leases are over"
        );
    }
}

#[test]
fn a_starting_node_loads_the_publications_of_a_member_that_nobody_reaches() {
    let (mut nodes, all) = served();
    nodes.cut(1, 2);
    start_without(&mut nodes, &[1]);
    until_served(&mut nodes);
    assert_eq!(nodes.count(0, "s"), all);
    nodes.pass(10_000);
    assert_eq!(
        nodes.cluster(0).peers[0].state,
        MemberState::Down,
        "most miss it"
    );
    nodes.pass(LEASE);
    assert!(
        nodes.count(0, "s") < all,
        "and its clients are on their lease"
    );
}

#[test]
fn a_member_known_only_by_gossip_is_alive_for_as_long_as_its_witness_says_so() {
    let (mut nodes, _) = served();
    start_without(&mut nodes, &[1]);
    until_served(&mut nodes);
    assert!(
        nodes
            .owned(1)
            .iter()
            .any(|state| state.id.client == "c1".into())
    );
    nodes.pass(ALONE_MILLIS + 10_000);
    assert_eq!(nodes.cluster(0).peers[0].state, MemberState::Suspect);

    nodes.kill(2);
    nodes.pass(ALONE_MILLIS - 5_000);
    assert_eq!(nodes.cluster(0).peers[0].state, MemberState::Suspect);
    // Wait until `ALONE_MILLIS` is over.
    nodes.pass(12_000);
    assert_eq!(nodes.cluster(0).peers[0].state, MemberState::Down);
}

#[test]
#[ignore = "slow; the gate runs it"]
fn slow_a_relay_is_reported_complete_only_after_all_its_states() {
    let mut nodes = Nodes::start(3);
    nodes.unchecked = true;
    // More states than may be in flight at once.
    let many = limits::SYNCS_IN_FLIGHT * limits::SYNC_STATES + 500;
    for client in 0..many {
        nodes.publish(1, &format!("c{client}"), "s", client as u16);
    }
    nodes.pass(12_000);
    assert_eq!(nodes.count(2, "s"), many);
    start_without(&mut nodes, &[1]);
    until_served(&mut nodes);
    assert_eq!(nodes.count(0, "s"), many);
}

#[test]
fn a_relay_is_repeated_after_its_stream_ends() {
    let (mut nodes, all) = served();
    nodes.lost = |message| matches!(message, Message::Sync { .. });
    start_without(&mut nodes, &[1]);
    nodes.pass(100);
    // The messages in flight are lost with the stream.
    nodes.links[2][0] = false;
    nodes.miss(2, 0, TimedOut);
    nodes.lost = |_| false;
    until_served(&mut nodes);
    assert_eq!(nodes.count(0, "s"), all);
}

#[test]
fn a_cut_off_node_does_not_serve_before_the_startup_sync_timeout() {
    let (mut nodes, _) = served();
    start_without(&mut nodes, &[1, 2]);
    for _ in 0..10 {
        (1..3).for_each(|index| beat(&mut nodes, index));
        nodes.pass((SETTINGS.startup_sync_timeout - 100) / 10);
    }
    assert_eq!(nodes.cluster(0).phase, Phase::Loading);
    let (mut cut_off, _) = served();
    start_without(&mut cut_off, &[1, 2]);
    let took = until_served(&mut cut_off);
    assert!(
        took.abs_diff(SETTINGS.startup_sync_timeout) <= 20,
        "and then it does, after {took}"
    );

    nodes.mend();
    nodes.pass(100);
    let counts = nodes.counts("s");
    assert_eq!(
        (nodes.cluster(0).phase, counts[0]),
        (Phase::Serving, counts[1])
    );
    assert!(counts[0] > 2, "{counts:?}");
}

#[test]
fn a_starting_node_waits_for_silent_members_unless_they_refuse_connections() {
    for (errors, phase) in [
        ([Refused, Refused], Phase::Serving),
        ([Refused, TimedOut], Phase::Loading),
    ] {
        let (mut nodes, _) = served();
        (0..3).for_each(|index| nodes.kill(index));
        nodes.run(0);
        nodes.miss(0, 1, errors[0]);
        nodes.miss(0, 2, errors[1]);
        nodes.pass(limits::TOGETHER_MILLIS + 100);
        assert_eq!(nodes.cluster(0).phase, phase, "{errors:?}");
        nodes.miss(0, 2, Refused);
        nodes.pass(20);
        assert_eq!(
            nodes.cluster(0).phase,
            Phase::Serving,
            "nobody is there now"
        );
    }
}

#[test]
fn two_starting_nodes_serve_soon_if_the_third_refuses_connections() {
    for error in [Refused, TimedOut] {
        let (mut nodes, _) = served();
        (0..3).for_each(|index| nodes.save_journal(index));
        let kept = nodes.kept[0].1.len() + nodes.kept[1].1.len();
        (0..3).for_each(|index| nodes.kill(index));
        nodes.run(0);
        nodes.run(1);
        nodes.miss(0, 2, error);
        nodes.miss(1, 2, error);
        let took = until_served(&mut nodes);
        let soon = limits::TOGETHER_MILLIS..limits::TOGETHER_MILLIS + 500;
        assert_eq!(soon.contains(&took), error == Refused, "{took}");
        assert_eq!(nodes.counts("s"), [kept; 2]);
    }
}

#[test]
fn a_member_that_becomes_reachable_needs_no_relay() {
    let (mut nodes, all) = served();
    nodes.lost = |message| matches!(message, Message::Sync { .. });
    start_without(&mut nodes, &[1]);
    nodes.pass(2_000);
    assert_eq!(nodes.cluster(0).phase, Phase::Loading);
    nodes.lost = |_| false;
    nodes.mend();
    until_served(&mut nodes);
    assert_eq!(nodes.counts("s"), [all; 3]);
    assert!(
        nodes.nodes[0]
            .as_ref()
            .expect("runs")
            .members
            .relay_requests()
            .is_empty()
    );
    nodes.miss(0, 1, TimedOut);
    assert!(
        nodes.nodes[0]
            .as_ref()
            .expect("runs")
            .members
            .relay_requests()
            .is_empty(),
        "{} was there",
        address(1)
    );
}

#[test]
fn a_pause_does_not_count_towards_the_startup_sync_timeout() {
    let (mut nodes, _) = served();
    start_without(&mut nodes, &[1, 2]);
    nodes.pass(5_000);
    nodes.tick = nodes.tick + SETTINGS.startup_sync_timeout;
    let took = until_served(&mut nodes);
    assert!(
        took.abs_diff(SETTINGS.startup_sync_timeout - 5_000) <= limits::MIN_PAUSE_MILLIS,
        "{took}"
    );
}

/// Reading a large Raft store may take longer than `startup_sync_timeout`.
#[test]
fn the_limit_of_loading_counts_from_when_the_node_begins_to_dial() {
    let (mut nodes, _) = served();
    start_without(&mut nodes, &[1, 2]);
    nodes.handle(0, Input::Dialing(false));
    nodes.pass(2 * SETTINGS.startup_sync_timeout);
    assert_eq!(nodes.cluster(0).phase, Phase::Loading);
    nodes.handle(0, Input::Dialing(true));
    assert!(until_served(&mut nodes) >= SETTINGS.startup_sync_timeout);
}
