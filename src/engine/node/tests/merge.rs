//! The seven exceptions to "the newer version wins", in the order of `docs/design/distro.md`.

use std::sync::Arc;

use roster_model::{
    Cause, ClientId, CloseReason, PublicationId, PublicationState, Published, Version, limits,
};
use roster_wire::peer::Message;

use crate::node::{
    Input, Reply, WriteOperation,
    tests::nodes::{LEASE, Nodes, SETTINGS, address, key},
};

pub(super) const OWNER: usize = 0;
pub(super) const REPLICA: usize = 1;
pub(super) const THIRD: usize = 2;

/// The state that a node has of what `client` publishes.
pub(super) fn state_at(
    nodes: &mut Nodes,
    index: usize,
    client: ClientId,
) -> Option<PublicationState> {
    let id = PublicationId {
        client,
        service: Arc::new(key("s")),
    };
    let Reply::State(state) = nodes.handle(index, Input::State(id)) else {
        panic!("a state")
    };
    state.map(Arc::unwrap_or_clone)
}

/// Three nodes that list one instance of a gRPC client of `OWNER`, and the state of that
/// publication.
pub(super) fn replicated() -> (Nodes, PublicationState) {
    let mut nodes = Nodes::start(3);
    nodes.publish(OWNER, "client", "s", 80);
    nodes.pass(1_000);
    let state = state_at(&mut nodes, OWNER, "client".into()).expect("is published");
    (nodes, state)
}

pub(super) fn deliver(nodes: &mut Nodes, from: usize, to: usize, state: PublicationState) {
    let message = Message::Sync {
        number: 0,
        states: vec![Arc::new(state)],
    };
    nodes.handle(
        to,
        Input::Peer {
            address: address(from),
            from: nodes.cluster(from).this,
            message,
        },
    );
}

/// The removal of a publication, with the same version.
fn removal(state: &PublicationState, cause: Cause) -> PublicationState {
    PublicationState {
        publication: None,
        ended: Some(cause),
        ..state.clone()
    }
}

/// The removal that a node makes when it gets no heartbeats. Its version is just above that of
/// `state`.
fn expiry_at(nodes: &Nodes, index: usize, state: &PublicationState) -> PublicationState {
    let owner = nodes.cluster(index).this;
    PublicationState {
        owner,
        version: state.version.after_timeout(owner.node),
        ..removal(state, Cause::Silence(30_000))
    }
}

#[test]
fn the_node_of_a_connection_ignores_newer_states_of_it() {
    let (mut nodes, state) = replicated();
    let newer = expiry_at(&nodes, THIRD, &state);
    deliver(&mut nodes, THIRD, OWNER, newer.clone());
    deliver(&mut nodes, OWNER, REPLICA, newer);
    assert_eq!(nodes.counts("s"), [1, 0, 1]);
}

/// Three nodes that list one instance of an HTTP client, its state, and the index of its owner.
fn beating() -> (Nodes, PublicationState, usize) {
    let mut nodes = Nodes::start(3);
    nodes.register_beating(80..81);
    nodes.pass(2_000);
    let client = ClientId::address("10.0.0.1", 80);
    let state = state_at(&mut nodes, 0, client).expect("is replicated");
    let owner = nodes.index_of(state.owner.node);
    (nodes, state, owner)
}

#[test]
fn a_replica_leaves_the_expiry_by_another_node_to_the_owner() {
    let (mut nodes, state, owner) = beating();
    let (other, replica) = ((owner + 1) % 3, (owner + 2) % 3);
    let expiry = expiry_at(&nodes, other, &state);

    deliver(&mut nodes, other, replica, expiry.clone());
    assert_eq!(nodes.count(replica, "s"), 1);

    // The owner has no later heartbeat.
    deliver(&mut nodes, other, owner, expiry);
    nodes.pass(200);
    assert_eq!(nodes.count(replica, "s"), 0);
}

#[test]
fn a_later_heartbeat_wins_over_a_newer_expiry() {
    let (mut nodes, state, owner) = beating();
    beat(&mut nodes, owner, &state);

    let other = (owner + 1) % 3;
    let expiry = expiry_at(&nodes, other, &state);
    deliver(&mut nodes, other, owner, expiry.clone());
    assert_eq!(nodes.count(owner, "s"), 1);
    nodes.pass(200);
    assert!(
        state_at(&mut nodes, other, state.id.client)
            .is_some_and(|known| known.version > expiry.version)
    );
}

/// The expiry by a node that has had a write of its own before it.
fn expiry_after_write(nodes: &Nodes, index: usize, state: &PublicationState) -> PublicationState {
    let expiry = expiry_at(nodes, index, state);
    PublicationState {
        version: Version {
            time: state.version.time + 1,
            ..expiry.version
        },
        ..expiry
    }
}

fn beat(nodes: &mut Nodes, index: usize, state: &PublicationState) {
    let client = state.id.client.clone();
    nodes.handle(
        index,
        Input::write(client, key("s"), WriteOperation::Beat(None)),
    );
}

#[test]
fn a_later_heartbeat_wins_over_the_expiry_of_a_later_write() {
    let (mut nodes, state, owner) = beating();
    let other = (owner + 1) % 3;
    let expiry = expiry_after_write(&nodes, other, &state);
    let version_at = |nodes: &mut Nodes, index| {
        let known = state_at(nodes, index, state.id.client.clone());
        known.expect("is published").version
    };

    nodes.cut(owner, other);
    nodes.pass(3_000);
    nodes.mend();
    nodes.pass(1_000);
    beat(&mut nodes, owner, &state);
    deliver(&mut nodes, other, owner, expiry.clone());
    assert_eq!(nodes.count(owner, "s"), 1);
    assert!(
        version_at(&mut nodes, owner) < expiry.version,
        "content that may be stale does not spread"
    );

    nodes.register_beating(80..81);
    deliver(&mut nodes, other, owner, expiry.clone());
    nodes.pass(200);
    assert_eq!(nodes.counts("s"), [1, 1, 1]);
    assert!(version_at(&mut nodes, other) > expiry.version);
}

#[test]
fn the_answer_to_a_forwarded_heartbeat_spreads_no_expiry() {
    let (mut nodes, state, owner) = beating();
    let expiry = expiry_after_write(&nodes, (owner + 1) % 3, &state);

    beat(&mut nodes, owner, &state);
    nodes.handle(owner, Input::Learn(Arc::new(expiry)));
    assert_eq!(nodes.count(owner, "s"), 1);
}

#[test]
fn a_deregistration_reaches_the_nodes_that_have_ignored_an_expiry() {
    let (mut nodes, state, owner) = beating();
    let other = (owner + 1) % 3;
    let expiry = expiry_at(&nodes, owner, &state);
    deliver(&mut nodes, owner, other, expiry);
    assert_eq!((nodes.count(owner, "s"), nodes.count(other, "s")), (1, 0));

    let client = state.id.client;
    nodes.handle(
        other,
        Input::write(client, key("s"), WriteOperation::Deregister),
    );
    nodes.pass(200);
    assert_eq!(nodes.counts("s"), [0, 0, 0]);
}

/// An instance with its own timeouts has no lease, so it is unhealthy before it is removed.
#[test]
fn another_node_cannot_make_an_instance_unhealthy_that_beats_at_its_owner() {
    let (mut nodes, state, owner) = beating();
    let (other, replica) = ((owner + 1) % 3, (owner + 2) % 3);
    let mut publication = state.publication.clone().expect("is published");
    let Published::One(instance) = &mut publication.content else {
        panic!("one instance")
    };
    instance.healthy = false;
    let unhealthy = PublicationState {
        publication: Some(publication),
        ..expiry_after_write(&nodes, other, &state)
    };

    beat(&mut nodes, owner, &state);
    for index in [replica, owner] {
        deliver(&mut nodes, other, index, unhealthy.clone());
        let known = state_at(&mut nodes, index, state.id.client.clone());
        assert_eq!(known.expect("is known").publication, state.publication);
    }
}

#[test]
fn an_expiry_from_a_member_that_has_just_returned_waits_for_one_lease() {
    let (mut nodes, state, owner) = beating();
    let (other, replica) = ((owner + 1) % 3, (owner + 2) % 3);
    let expiry = expiry_after_write(&nodes, other, &state);

    nodes.cut(other, owner);
    nodes.cut(other, replica);
    nodes.pass(4_000);
    nodes.mend();
    nodes.pass(500);
    nodes.cut(owner, other);
    nodes.cut(owner, replica);
    // Neither node learns of the other's takeover or expiry, except from this test.
    nodes.lost = |message| matches!(message, Message::Sync { .. });
    nodes.pass(4_000);

    deliver(&mut nodes, other, replica, expiry.clone());
    assert_eq!(nodes.count(replica, "s"), 1);

    nodes.pass(SETTINGS.leases.heartbeat - 4_000);
    assert_eq!(nodes.count(replica, "s"), 1);
    deliver(&mut nodes, other, replica, expiry);
    assert_eq!(nodes.count(replica, "s"), 0);
}

#[test]
fn a_relayed_state_does_not_undo_a_forgotten_removal() {
    let (mut nodes, state) = replicated();
    nodes.handle(
        OWNER,
        Input::write("client".into(), key("s"), WriteOperation::Deregister),
    );
    nodes.pass(limits::TOMBSTONE_MILLIS + 2 * limits::VERIFY_MILLIS);
    assert_eq!(
        state_at(&mut nodes, REPLICA, "client".into()),
        None,
        "the tombstone is forgotten"
    );
    deliver(&mut nodes, THIRD, REPLICA, state);
    assert_eq!(nodes.count(REPLICA, "s"), 0);
}

#[test]
fn only_the_owner_restores_a_publication_after_its_lease() {
    let (mut nodes, state) = replicated();
    nodes.cut(OWNER, REPLICA);
    nodes.cut(OWNER, THIRD);
    nodes.pass(LEASE + 5_000);
    deliver(&mut nodes, THIRD, REPLICA, state.clone());
    assert_eq!(nodes.count(REPLICA, "s"), 0);
    deliver(&mut nodes, OWNER, REPLICA, state);
    assert_eq!(nodes.count(REPLICA, "s"), 1);
}

#[test]
fn a_detached_state_starts_the_lease_on_all_nodes() {
    let (mut nodes, state) = replicated();
    nodes.handle(
        OWNER,
        Input::Disconnect("client".into(), CloseReason::ProxyOutage),
    );
    nodes.pass(200);
    let replica = state_at(&mut nodes, REPLICA, "client".into()).expect("is held");
    assert_eq!(replica.version, state.version);
    assert!(replica.lease.is_some());
}

#[test]
fn a_replacement_ends_a_lease_early_and_an_expiry_elsewhere_does_not() {
    let (mut nodes, state) = replicated();
    nodes.handle(
        OWNER,
        Input::Disconnect("client".into(), CloseReason::ProxyOutage),
    );
    nodes.pass(200);
    deliver(
        &mut nodes,
        THIRD,
        REPLICA,
        removal(&state, Cause::LeaseOver(state.owner.node)),
    );
    assert_eq!(nodes.count(REPLICA, "s"), 1);
    deliver(&mut nodes, THIRD, REPLICA, removal(&state, Cause::Replaced));
    assert_eq!(nodes.counts("s"), [1, 0, 1]);

    let held = state_at(&mut nodes, OWNER, "client".into()).expect("is held");
    deliver(&mut nodes, OWNER, REPLICA, held);
    nodes.pass(200);
    assert_eq!(
        nodes.count(OWNER, "s"),
        0,
        "a node that still holds the publication is corrected"
    );
}

#[test]
fn a_replacement_counts_as_soon_as_the_owner_is_silent() {
    let (mut nodes, state) = replicated();
    deliver(&mut nodes, THIRD, REPLICA, removal(&state, Cause::Replaced));
    assert_eq!(nodes.count(REPLICA, "s"), 1, "the owner would have said so");
    nodes.cut(OWNER, REPLICA);
    nodes.pass(3_000);
    assert_eq!(
        nodes.stats(REPLICA).distro.orphans,
        0,
        "no majority confirms a failure"
    );
    deliver(&mut nodes, THIRD, REPLICA, removal(&state, Cause::Replaced));
    assert_eq!(nodes.count(REPLICA, "s"), 0);
}

#[test]
fn the_node_of_the_owner_renews_a_lease() {
    let (mut nodes, state) = replicated();
    nodes.kill(OWNER);
    nodes.run(OWNER);
    nodes.pass(LEASE / 2);
    let restored = PublicationState {
        lease: Some(LEASE),
        ..state
    };
    deliver(&mut nodes, OWNER, REPLICA, restored.clone());
    deliver(&mut nodes, REPLICA, THIRD, restored);
    nodes.pass(LEASE - 1_000);
    assert_eq!(
        [REPLICA, THIRD].map(|index| nodes.count(index, "s")),
        [1, 0]
    );
}
