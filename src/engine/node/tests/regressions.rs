//! Rules that the simulator once found missing, each in the shortest scenario that needs it.

use roster_model::{ClientId, NodeId, Now, PublicationId, PublicationState, Tick, limits};
use roster_wire::peer::{Heartbeat, Message, Phase};

use crate::node::{
    Beat, Input, Membership, Node, NodeError, Output, Reply, Write, WriteOperation,
    tests::merge::{OWNER, REPLICA, THIRD, deliver, replicated, state_at},
    tests::nodes::{ConnectError, EPOCH, LEASE, Nodes, SETTINGS, address, key, one},
};

fn node(nodes: &mut Nodes, index: usize) -> &mut Node {
    nodes.nodes[index].as_mut().expect("runs")
}

fn is_sync(message: &Message) -> bool {
    matches!(message, Message::Sync { .. })
}

/// Delivers a heartbeat of `THIRD` to `OWNER`, after `change` has edited it.
fn deliver_heartbeat(nodes: &mut Nodes, change: impl FnOnce(&mut Heartbeat)) {
    let now = nodes.now();
    let members = &mut node(nodes, THIRD).members;
    members.hurry_heartbeats(now.tick);
    let (_, mut message) = members.due_heartbeats_and_acks(now, now.wall, 0).remove(0);
    let Message::Heartbeat(heartbeat) = &mut message else {
        panic!("a heartbeat")
    };
    change(heartbeat);
    nodes.handle(
        OWNER,
        Input::Peer {
            address: address(THIRD),
            from: nodes.cluster(THIRD).this,
            message,
        },
    );
}

/// Restarts `OWNER` with a publication that only its journal has, after `change` has edited that
/// journal.
fn restarted_with_journal(change: impl FnOnce(&mut Nodes)) -> Nodes {
    let mut nodes = Nodes::start(3);
    nodes.publish(OWNER, "client", "s", 80);
    nodes.save_journal(OWNER);
    nodes.kill(OWNER);
    nodes.pass(500);
    change(&mut nodes);
    nodes.run(OWNER);
    nodes.pass(3_000);
    nodes
}

#[test]
fn a_delayed_write_has_the_version_of_its_arrival() {
    let mut nodes = Nodes::start(3);
    let now = nodes.tick;
    let received = node(&mut nodes, OWNER).steady_time(now);
    nodes.pass(1_000);
    let client = ClientId::address("10.0.0.1", 80);
    let write = Write {
        client: client.clone(),
        service: key("s"),
        what: WriteOperation::Register(one(80)),
        by: None,
    };
    nodes.handle(
        OWNER,
        Input::Forwarded {
            valid: received..received + 3_000,
            write,
        },
    );
    assert_eq!(
        state_at(&mut nodes, OWNER, client)
            .expect("is published")
            .version
            .time,
        received
    );
}

/// Its caller has long given up, and may have deregistered the instance at another node.
#[test]
fn a_write_that_waited_too_long_is_rejected() {
    let mut nodes = Nodes::start(3);
    let now = nodes.tick;
    let received = node(&mut nodes, OWNER).steady_time(now);
    nodes.pass(4_000);
    let client = ClientId::address("10.0.0.1", 80);
    let write = Write {
        client,
        service: key("s"),
        what: WriteOperation::Register(one(80)),
        by: None,
    };
    let now = nodes.now();
    let reply = node(&mut nodes, OWNER).handle(
        now,
        Input::Forwarded {
            valid: received..received + 3_000,
            write,
        },
    );
    assert!(matches!(reply, Err(NodeError::Late)));
    assert_eq!(nodes.counts("s"), [0; 3]);
}

#[test]
fn a_delayed_heartbeat_does_not_make_a_serving_member_load_again() {
    let mut nodes = Nodes::start(3);
    deliver_heartbeat(&mut nodes, |heartbeat| heartbeat.phase = Phase::Loading);
    assert!(
        nodes
            .cluster(OWNER)
            .peers
            .iter()
            .all(|peer| peer.phase == Phase::Serving)
    );
}

/// The other member may have accepted a write that it could not forward.
#[test]
fn http_clients_register_again_after_a_member_dies_or_returns() {
    for dies in [true, false] {
        let mut nodes = Nodes::start(3);
        nodes.register_beating(80..81);
        let client = ClientId::address("10.0.0.1", 80);
        let owner = (0..3)
            .find(|index| nodes.count(*index, "s") == 1)
            .expect("one has it");
        let beat = Input::write(client, key("s"), WriteOperation::Beat(None));
        assert!(matches!(
            nodes.handle(owner, beat.clone()),
            Reply::Beat(Beat::Alive { .. })
        ));
        if dies {
            nodes.kill((owner + 1) % 3);
        } else {
            nodes.cut(owner, (owner + 1) % 3);
        }
        nodes.pass(4_000);
        nodes.mend();
        nodes.pass(2_000);
        assert!(
            matches!(nodes.handle(owner, beat), Reply::Beat(Beat::Unknown)),
            "dies: {dies}"
        );
    }
}

#[test]
fn a_connection_outranks_earlier_ones_after_the_steady_clock_was_replaced() {
    let (mut nodes, own) = replicated();
    deliver_heartbeat(&mut nodes, |heartbeat| {
        heartbeat.steady = heartbeat.steady + 100_000;
    });
    let id = PublicationId {
        client: "earlier".into(),
        ..own.id.clone()
    };
    let mut earlier = PublicationState {
        id,
        owner: nodes.cluster(THIRD).this,
        ..own
    };
    earlier.version.node = earlier.owner.node;
    let publication = earlier.publication.as_mut().expect("is published");
    let rank = publication.rank + 50_000;
    publication.rank = rank;
    deliver(&mut nodes, THIRD, OWNER, earlier);
    let own = state_at(&mut nodes, OWNER, "client".into()).and_then(|state| state.publication);
    assert!(own.is_some_and(|own| own.rank > rank));
}

#[test]
fn a_journal_renews_a_lease_that_began_during_a_partition() {
    let (mut nodes, _) = replicated();
    nodes.cut(OWNER, REPLICA);
    nodes.cut(OWNER, THIRD);
    nodes.pass(LEASE - 5_000);
    nodes.save_journal(OWNER);
    nodes.kill(OWNER);
    nodes.mend();
    nodes.run(OWNER);
    nodes.pass(15_000);
    assert_eq!(nodes.counts("s"), [1; 3]);
}

#[test]
fn a_serving_node_asks_others_for_a_member_that_it_has_never_reached() {
    let mut nodes = Nodes::start(3);
    nodes.set_peers(0, &[1]);
    nodes.set_peers(0, &[1, 2]);
    nodes.cut(0, 2);
    nodes.pass(2_000);
    assert!(nodes.cluster(0).peer(nodes.cluster(2).this.node).is_some());
}

#[test]
fn a_clock_that_waited_at_its_ceiling_asks_for_one_that_is_high_enough() {
    let stored = EPOCH + 3_600_000;
    let mut node = Node::new(
        SETTINGS,
        Membership::alone(NodeId(1), address(0)),
        Now {
            tick: Tick(0),
            wall: EPOCH,
        },
        stored,
    );
    let resumed = Now {
        tick: Tick(60_000),
        wall: EPOCH + 60_000,
    };
    node.handle(resumed, Input::CeilingStored(stored + 10_000))
        .expect("never rejected");
    assert!(matches!(node.outputs[..], [Output::Ceiling(wanted)] if wanted > stored + 59_000));
}

#[test]
fn the_node_of_a_successor_ends_longer_leases_elsewhere() {
    for arrives_after_deregistration in [false, true] {
        let (mut nodes, _) = replicated();
        nodes.kill(OWNER);
        nodes.pass(4_000);
        node(&mut nodes, THIRD).distro.postpone_leases(LEASE);
        nodes.publish(REPLICA, "successor", "s", 80);
        nodes.pass(LEASE - 4_000);
        if arrives_after_deregistration {
            nodes.lost = is_sync;
        }
        nodes.pass(3_000);
        nodes.handle(
            REPLICA,
            Input::write("successor".into(), key("s"), WriteOperation::Deregister),
        );
        nodes.lost = |_| false;
        nodes.pass(8_000);
        assert_eq!(
            nodes.counts("s"),
            [0; 2],
            "late: {arrives_after_deregistration}"
        );
    }
}

#[test]
fn all_changes_during_a_long_pause_are_relayed_if_their_owner_dies() {
    let mut nodes = Nodes::start(3);
    let paused = nodes.nodes[THIRD].take();
    nodes.pass(1_000);
    nodes.publish(OWNER, "client", "s", 80);
    nodes.pass(2 * limits::RECENT_MILLIS);
    nodes.nodes[THIRD] = paused;
    nodes.kill(OWNER);
    nodes.pass(6_000);
    assert_eq!(nodes.count(THIRD, "s"), 1);
}

#[test]
fn a_restarted_relay_passes_on_the_changes_from_its_downtime() {
    let mut nodes = Nodes::start(3);
    nodes.cut(0, 1);
    nodes.pass(5_000);
    nodes.kill(2);
    nodes.publish(0, "client", "s", 80);
    nodes.pass(2 * limits::RECENT_MILLIS);
    nodes.run(2);
    nodes.pass(3_000);
    assert_eq!(nodes.count(1, "s"), 1);
}

#[test]
fn a_jump_of_the_hybrid_clock_does_not_count_as_downtime() {
    let mut nodes = restarted_with_journal(|nodes| nodes.kept[OWNER].0.hybrid -= 10 * LEASE);
    assert_eq!(nodes.counts("s"), [1; 3]);
}

/// Watchers notice only a change of `published`.
#[test]
fn a_corrected_rank_from_the_journal_makes_a_later_publication() {
    let mut stored = None;
    let mut nodes = restarted_with_journal(|nodes| {
        let publication = nodes.kept[OWNER].1[0]
            .publication
            .as_mut()
            .expect("is published");
        publication.rank = publication.rank + 3_600_000;
        stored = Some(publication.published);
    });
    let restored = state_at(&mut nodes, OWNER, "client".into()).and_then(|state| state.publication);
    assert!(restored.map(|publication| publication.published) > stored);
}

#[test]
fn a_newer_state_does_not_shorten_a_lease() {
    let (mut nodes, state) = replicated();
    nodes.kill(OWNER);
    nodes.pass(4_000);
    let newer = PublicationState {
        version: state.version.after_timeout(state.owner.node),
        lease: Some(1_000),
        ..state
    };
    deliver(&mut nodes, THIRD, REPLICA, newer);
    nodes.pass(5_000);
    assert_eq!(nodes.count(REPLICA, "s"), 1);
}

#[test]
fn leases_do_not_run_while_no_node_serves() {
    let (mut nodes, _) = replicated();
    nodes.save_journal(OWNER);
    for index in 0..3 {
        nodes.kill(index);
    }
    nodes.run(OWNER);
    nodes.miss(OWNER, REPLICA, ConnectError::TimedOut);
    nodes.miss(OWNER, THIRD, ConnectError::TimedOut);
    nodes.pass(SETTINGS.startup_sync_timeout + 1_000);
    assert_eq!(nodes.count(OWNER, "s"), 1);
}

/// The subscriber may come from the silent member, whose clock may be ahead. It then ignores the
/// first list.
#[test]
fn a_list_is_pushed_again_if_a_member_was_silent_at_the_subscription() {
    let pushes = |mut nodes: Nodes| {
        nodes.pass(3_000);
        nodes.publish(0, "client", "s", 80);
        nodes.handle(
            0,
            Input::Subscribe {
                client: "client".into(),
                service: key("s"),
                clusters: "".into(),
                app: "".into(),
                compression: Default::default(),
            },
        );
        for _ in 0..120 {
            nodes.pass(1_000);
            nodes.handle(
                0,
                Input::Acked {
                    client: "client".into(),
                    push: None,
                    success: true,
                },
            );
            nodes.mend();
        }
        nodes.stats(0).pushes.sent
    };

    let mut partitioned = Nodes::start(3);
    partitioned.cut(0, 1);

    assert!(pushes(partitioned) > pushes(Nodes::start(3)));
}
