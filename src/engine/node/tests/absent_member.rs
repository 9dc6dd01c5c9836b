//! A member that stays away costs the others a bounded number of pushes and tombstones.

use roster_model::{Attributes, ClientId, CloseReason, Millis, limits};

use super::{
    Input,
    nodes::{Nodes, key},
};
use crate::membership::ALONE_MILLIS;

/// Longer than a tombstone is kept while all members reach each other.
const SHORT_RETENTION: Millis = 140_000;

fn subscribe(nodes: &mut Nodes, client: &str) {
    nodes.pushed.get_or_insert_default();
    nodes.handle(0, Input::Connect(client.into(), Attributes::default()));
    nodes.handle(
        0,
        Input::Subscribe {
            client: client.into(),
            service: key("idle"),
            clusters: "".into(),
            app: "".into(),
            compression: Default::default(),
        },
    );
}

fn pushes(nodes: &Nodes, client: &str) -> usize {
    nodes
        .pushed
        .iter()
        .flatten()
        .filter(|pushed| **pushed == ClientId::from(client))
        .count()
}

/// Closes a connection to the first node, and returns how many tombstones the first two nodes have
/// a while later.
fn tombstones_after_disconnect(nodes: &mut Nodes, client: &str) -> [usize; 2] {
    nodes.handle(
        0,
        Input::Disconnect(client.into(), CloseReason::TransportEnded),
    );
    nodes.pass(SHORT_RETENTION);
    [0, 1].map(|index| nodes.stats(index).distro.tombstones)
}

#[test]
fn only_subscriptions_from_soon_after_the_loss_are_refreshed_more_than_once() {
    let mut nodes = Nodes::start(3);
    subscribe(&mut nodes, "before");
    nodes.kill(2);
    nodes.pass(5_000);
    subscribe(&mut nodes, "soon");
    nodes.pass(ALONE_MILLIS);
    subscribe(&mut nodes, "late");
    nodes.pass(300_000);
    let first = pushes(&nodes, "before");
    assert_eq!(
        [
            pushes(&nodes, "soon") - first,
            pushes(&nodes, "late") - first
        ],
        [4, 1]
    );
}

/// In a rolling restart of a large cluster, some member is always away.
#[test]
fn a_refresh_is_not_repeated_for_a_member_that_was_lost_after_the_subscription() {
    let mut nodes = Nodes::start(3);
    subscribe(&mut nodes, "before");
    nodes.kill(2);
    nodes.pass(5_000);
    subscribe(&mut nodes, "during");
    nodes.run(2);
    nodes.pass(10_000);
    nodes.kill(1);
    nodes.pass(100_000);
    assert_eq!(pushes(&nodes, "during") - pushes(&nodes, "before"), 1);
}

#[test]
fn a_member_that_is_long_gone_holds_no_tombstones_and_is_repaired_when_it_returns() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "early", "s", 1);
    nodes.publish(0, "late", "s", 2);
    nodes.pass(1_000);
    let paused = nodes.nodes[2].take();
    nodes.kill(2);
    assert_eq!(
        tombstones_after_disconnect(&mut nodes, "early"),
        [1, 1],
        "the member may return soon"
    );
    nodes.pass(limits::TOMBSTONE_MILLIS);
    assert_eq!(tombstones_after_disconnect(&mut nodes, "late"), [0, 0]);
    nodes.nodes[2] = paused;
    nodes.pass(1_000);
    assert_eq!(nodes.counts("s"), [0, 0, 0]);
}

#[test]
fn a_member_that_another_one_hears_still_holds_tombstones() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "a", "s", 1);
    nodes.cut(0, 2);
    nodes.pass(limits::TOMBSTONE_MILLIS + SHORT_RETENTION);
    assert_eq!(tombstones_after_disconnect(&mut nodes, "a"), [1, 1]);
}

#[test]
fn the_removal_of_an_http_client_is_kept_for_a_member_that_is_long_gone() {
    let mut nodes = Nodes::start(3);
    nodes.register_beating(1..10);
    nodes.pass(1_000);
    nodes.kill(2);
    nodes.pass(2 * limits::TOMBSTONE_MILLIS);
    assert_eq!(
        (
            nodes.count(0, "s"),
            nodes.stats(0).distro.tombstones + nodes.stats(1).distro.tombstones
        ),
        (0, 9)
    );
}
