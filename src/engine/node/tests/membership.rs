//! A node and its clients while members are added and removed.

use roster_model::{
    Attributes, ClientId, CloseReason, NodeId, PublicationId, PublicationState, Published, limits,
};
use roster_wire::peer::{Heartbeat, MemberState, Message, Phase};

use super::*;
use crate::{
    membership::ALONE_MILLIS,
    node::tests::nodes::{Nodes, address, key, member_list, one},
};

fn list(members: &[usize]) -> Input {
    member_list(members, &[])
}

/// Polls only the node with this index for `millis`, and drops its messages. Returns whether it
/// finished loading.
fn pass_alone(nodes: &mut Nodes, index: usize, millis: Millis) -> bool {
    let mut loaded = false;
    for _ in 0..millis / 10 {
        let (now, mut out) = (nodes.now(), Vec::new());
        nodes.nodes[index]
            .as_mut()
            .expect("runs")
            .poll(now, &mut out);
        loaded |= out.iter().any(|output| matches!(output, Output::Loaded));
        nodes.tick = nodes.tick + 10;
    }
    loaded
}

#[test]
fn a_node_keeps_serving_while_it_sends_all_publications_to_a_new_member() {
    let mut nodes = Nodes::start(2);
    nodes.set_members(&[0]);
    nodes.kill(1);
    nodes.kill(0);
    nodes.run(0);
    nodes.publish(0, "a", "s", 1);
    nodes.register_beating(2..5);
    nodes.pass(2_000);
    assert_eq!(nodes.cluster(0).phase, Phase::Serving);
    nodes.set_members(&[0, 1]);
    nodes.run(1);
    assert_eq!(
        (nodes.cluster(0).phase, nodes.cluster(1).phase),
        (Phase::Serving, Phase::Loading)
    );
    nodes.pass(500);
    assert_eq!(
        (nodes.cluster(1).phase, nodes.counts("s")),
        (Phase::Serving, vec![4, 4])
    );
    nodes.publish(1, "b", "s", 9);
    nodes.pass(100);
    assert_eq!(nodes.counts("s"), [5, 5]);
}

#[test]
fn the_clients_of_a_member_that_is_removed_stay_for_their_lease_and_no_longer() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "a", "s", 1);
    nodes.publish(1, "b", "s", 2);
    nodes.register_beating(3..30);
    nodes.pass(1_000);
    nodes.set_members(&[1, 2]);
    assert_eq!(nodes.cluster(1).peers.len(), 1);
    // The HTTP clients send heartbeats to their new owners, because they would otherwise expire.
    for _ in 0..7 {
        nodes.pass(4_900);
        for port in 3..30 {
            let client = ClientId::address("10.0.0.1", port);
            let node = nodes.cluster(1).responsible(&client);
            assert_ne!(node, NodeId(1), "is no member");
            nodes.handle(
                node.0 as usize - 1,
                Input::write(client, key("s"), WriteOperation::Beat(None)),
            );
        }
    }
    assert_eq!([nodes.count(1, "s"), nodes.count(2, "s")], [29, 29]);
    nodes.pass(2_000);
    assert_eq!([nodes.count(1, "s"), nodes.count(2, "s")], [28, 28]);
    assert_eq!(nodes.owned(1).len() + nodes.owned(2).len(), 28);
    assert_eq!(nodes.stats(1).distro.pending, 0, "nothing is kept for it");
}

#[test]
fn messages_of_a_removed_member_are_ignored() {
    let mut nodes = Nodes::start(2);
    nodes.publish(1, "b", "s", 1);
    nodes.pass(1_000);
    let (from, state) = (nodes.cluster(1).this, nodes.owned(1).remove(0));
    nodes.set_peers(0, &[]);
    let id = PublicationId {
        client: "c".into(),
        ..state.id
    };
    let state = Arc::new(PublicationState { id, ..state });
    let heartbeat = Heartbeat {
        time: 0,
        steady: SteadyTime(0),
        wall: 0,
        phase: Phase::Serving,
        missed: Vec::new(),
        receiver_state: MemberState::Up,
        lacks: Vec::new(),
        known: Vec::new(),
        status_digest: 0,
        stale_for: 0,
        peer_count: 0,
        registration_wait: 0,
        health: None,
    };
    for message in [
        Message::Sync {
            number: 9,
            states: vec![state],
        },
        Message::Heartbeat(heartbeat),
    ] {
        nodes.handle(
            0,
            Input::Peer {
                address: address(1),
                from,
                message,
            },
        );
    }
    nodes.handle(
        0,
        Input::Linked {
            address: address(1),
            peer: from,
        },
    );
    nodes.handle(
        0,
        Input::Unlinked {
            address: address(1),
            vacant: false,
        },
    );
    assert!(nodes.cluster(0).peers.is_empty());
    assert_eq!(nodes.count(0, "s"), 1, "what it had sent before");
}

#[test]
fn a_member_that_is_added_again_in_the_same_incarnation_has_its_clients_back() {
    for away in [1_000, 20_000, 60_000, ALONE_MILLIS + 30_000] {
        let mut nodes = Nodes::start(3);
        nodes.publish(0, "a", "s", 1);
        nodes.publish(1, "b", "s", 2);
        nodes.register_beating(3..9);
        nodes.pass(6_000);
        // The members learn of the removal one after the other. The removed node does not, and
        // continues to serve.
        nodes.set_peers(1, &[2]);
        nodes.pass(100);
        nodes.set_peers(2, &[1]);
        nodes.publish(0, "c", "s", 10);
        nodes.handle(
            1,
            Input::Disconnect("b".into(), CloseReason::TransportEnded),
        );
        nodes.publish(1, "d", "s", 11);
        nodes.pass(away);
        nodes.set_peers(1, &[0, 2]);
        nodes.set_peers(2, &[1, 0]);
        nodes.pass(limits::VERIFY_MILLIS + 3_000);
        let counts = nodes.counts("s");
        assert!(
            counts
                .iter()
                .all(|count| *count == counts[0] && *count >= 3),
            "{away}: {counts:?}"
        );
        assert_eq!(nodes.sum(|counts| counts.orphans as u64), 0, "{away}");
    }
}

#[test]
fn an_ack_from_before_the_removal_of_a_member_does_not_count_after_its_return() {
    let mut nodes = Nodes::start(2);
    nodes.publish(0, "a", "s", 1);
    nodes.pass(6_000);
    let from = nodes.cluster(1).this;
    nodes.set_members(&[0]);
    nodes.lost = |message| matches!(message, Message::Sync { .. });
    nodes.set_members(&[0, 1]);
    nodes.pass(100);
    let behind = |nodes: &Nodes| {
        nodes.nodes[0]
            .as_ref()
            .expect("runs")
            .member_details(nodes.tick)[0]
            .behind
    };
    assert_eq!(behind(&nodes), 1);
    for number in [1, 2] {
        nodes.handle(
            0,
            Input::Peer {
                address: address(1),
                from,
                message: Message::SyncTaken { number },
            },
        );
        assert_eq!(
            behind(&nodes),
            1,
            "the client was synced under number 1 before, and there was a digest"
        );
    }
    nodes.lost = |_| false;
    nodes.pass(limits::SYNC_ACK_MILLIS + 1_000);
    assert_eq!(behind(&nodes), 0);
}

#[test]
fn the_same_list_again_changes_nothing() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "a", "s", 1);
    nodes.pass(1_000);
    let before = nodes.nodes[1].as_ref().expect("runs").cluster().clone();
    for members in [&[0, 2][..], &[2, 0], &[2, 0, 1, 0]] {
        nodes.handle(1, list(members));
        assert!(
            Arc::ptr_eq(nodes.nodes[1].as_ref().expect("runs").cluster(), &before),
            "{members:?}"
        );
    }
    assert_eq!(nodes.stats(1).distro.orphans, 0);
}

#[test]
fn removing_a_member_does_not_mix_up_the_later_ones_in_the_list() {
    let mut nodes = Nodes::start(4);
    (0..4).for_each(|index| nodes.publish(index, &format!("c{index}"), "s", index as u16 + 1));
    nodes.pass(1_000);
    nodes.set_members(&[0, 2, 3]);
    nodes.publish(3, "d", "s", 9);
    nodes.kill(2);
    nodes.pass(8_000);
    let cluster = nodes.cluster(0);
    let states: Vec<_> = cluster
        .peers
        .iter()
        .map(|peer| (peer.listed_address.as_str(), peer.state))
        .collect();
    assert_eq!(
        states,
        [("n2:8848", MemberState::Down), ("n3:8848", MemberState::Up)]
    );
    nodes.pass(40_000);
    assert_eq!(
        [nodes.count(0, "s"), nodes.count(3, "s")],
        [3, 3],
        "of the first and the last"
    );
    nodes.set_members(&[0, 3, 1]);
    nodes.pass(8_000);
    assert_eq!(
        [
            nodes.count(0, "s"),
            nodes.count(1, "s"),
            nodes.count(3, "s")
        ],
        [4, 4, 4]
    );
}

#[test]
fn the_majority_is_counted_among_the_current_members() {
    let mut nodes = Nodes::start(3);
    nodes.publish(1, "b", "s", 1);
    nodes.publish(2, "c", "s", 2);
    nodes.pass(1_000);
    nodes.kill(1);
    nodes.links[0][2] = true;
    nodes.kill(2);
    nodes.pass(10_000);
    let states = |nodes: &Nodes| {
        nodes
            .cluster(0)
            .peers
            .iter()
            .map(|peer| peer.state)
            .collect::<Vec<_>>()
    };
    assert_eq!(
        states(&nodes),
        [MemberState::Suspect; 2],
        "one of three is no majority"
    );
    nodes.set_peers(0, &[2]);
    assert_eq!(states(&nodes), [MemberState::Suspect], "nor is one of two");
    nodes.set_peers(0, &[]);
    nodes.pass(40_000);
    assert_eq!(nodes.count(0, "s"), 0, "their leases are over");
    nodes.set_members(&[0, 1, 2]);
    nodes.run(1);
    nodes.run(2);
    nodes.pass(2_000);
    assert_eq!(states(&nodes), [MemberState::Up; 2]);
    nodes.kill(2);
    nodes.pass(5_000);
    assert_eq!(
        states(&nodes),
        [MemberState::Up, MemberState::Down],
        "two of three are one"
    );
}

#[test]
fn the_removal_of_a_member_can_be_what_confirms_a_death() {
    let mut nodes = Nodes::start(4);
    nodes.pass(1_000);
    nodes.kill(2);
    nodes.kill(3);
    nodes.pass(5_000);
    let state = |nodes: &Nodes| {
        nodes
            .cluster(0)
            .peers
            .iter()
            .find(|peer| peer.listed_address == address(2))
            .map(|one| one.state)
    };
    assert_eq!(state(&nodes), Some(MemberState::Suspect), "two of four");
    nodes.set_peers(0, &[1, 2]);
    assert_eq!(state(&nodes), Some(MemberState::Down), "two of three");
}

#[test]
fn a_loading_node_waits_for_the_current_members() {
    let mut nodes = Nodes::start(3);
    nodes.publish(1, "b", "s", 1);
    nodes.pass(1_000);
    nodes.kill(0);
    nodes.kill(2);
    nodes.set_peers(0, &[1]);
    nodes.set_peers(1, &[0]);
    nodes.lost = |message| matches!(message, Message::Digest(_));
    nodes.run(0);
    nodes.pass(5_000);
    assert_eq!(
        nodes.cluster(0).phase,
        Phase::Loading,
        "it was told, and does not know that this is all"
    );
    nodes.set_peers(0, &[1, 2]);
    nodes.pass(1_000);
    nodes.handle(
        0,
        Input::Unlinked {
            address: address(2),
            vacant: true,
        },
    );
    nodes.lost = |_| false;
    nodes.pass(limits::VERIFY_MILLIS);
    assert_eq!(
        (nodes.cluster(0).phase, nodes.count(0, "s")),
        (Phase::Serving, 1),
        "who is not there is not waited for"
    );
}

#[test]
fn loading_ends_when_all_awaited_members_are_removed() {
    let mut nodes = Nodes::start(3);
    (0..3).for_each(|index| nodes.kill(index));
    nodes.run(0);
    assert!(!pass_alone(&mut nodes, 0, 5_000));
    nodes.set_peers(0, &[2]);
    assert!(!pass_alone(&mut nodes, 0, 5_000), "one is left");
    nodes.set_peers(0, &[]);
    assert!(pass_alone(&mut nodes, 0, 10), "at once");
    nodes.set_peers(0, &[1, 2]);
    assert!(!pass_alone(&mut nodes, 0, 60_000), "it does not load again");
    assert_eq!(nodes.cluster(0).phase, Phase::Serving);
}

#[test]
fn a_leaving_node_also_informs_members_that_were_added_meanwhile() {
    let mut nodes = Nodes::start(3);
    nodes.set_members(&[0, 1]);
    nodes.publish(0, "a", "s", 1);
    nodes.pass(1_000);
    nodes.lost = |message| matches!(message, Message::LeaveTaken);
    nodes.handle(0, Input::Leave);
    nodes.pass(600);
    nodes.lost = |_| false;
    nodes.set_members(&[0, 1, 2]);
    nodes.pass(1_500);
    for index in [1, 2] {
        let left = nodes
            .cluster(index)
            .peers
            .iter()
            .find(|peer| peer.listed_address == address(0))
            .map(|peer| peer.phase);
        assert_eq!(
            (left, nodes.count(index, "s")),
            (Some(Phase::Leaving), 1),
            "at {index}"
        );
    }
}

#[test]
fn a_lease_that_begins_after_a_pause_is_not_extended_by_the_pause() {
    for leaves in [false, true] {
        let mut nodes = Nodes::start(3);
        nodes.publish(1, "b", "s", 1);
        nodes.pass(1_000);
        let from = nodes.cluster(1).this;
        nodes.kill(1);
        nodes.tick = nodes.tick + 60_000;
        if leaves {
            // This heartbeat waited in the socket during the pause.
            let (phase, receiver_state) = (Phase::Leaving, MemberState::Up);
            let heartbeat = Heartbeat {
                time: 0,
                steady: SteadyTime(0),
                wall: 0,
                phase,
                missed: Vec::new(),
                receiver_state,
                lacks: Vec::new(),
                known: Vec::new(),
                status_digest: 0,
                stale_for: 0,
                peer_count: 0,
                registration_wait: 0,
                health: None,
            };
            nodes.handle(
                0,
                Input::Peer {
                    address: address(1),
                    from,
                    message: Message::Heartbeat(heartbeat),
                },
            );
        } else {
            nodes.set_peers(0, &[2]);
        }
        nodes.pass(34_000);
        assert_eq!(nodes.count(0, "s"), 1, "leaves: {leaves}");
        nodes.pass(2_000);
        assert_eq!(nodes.count(0, "s"), 0, "leaves: {leaves}");
    }
}

#[test]
fn a_returning_member_does_not_restore_publications_removed_in_its_absence() {
    let mut nodes = Nodes::start(2);
    for port in 1..20 {
        let client = ClientId::address("10.0.0.1", port);
        nodes.handle(
            0,
            Input::write(client, key("s"), WriteOperation::Register(one(port))),
        );
    }
    nodes.pass(1_000);
    assert_eq!(nodes.counts("s"), [19, 19]);
    nodes.set_peers(0, &[]);
    for port in 1..20 {
        nodes.handle(
            0,
            Input::write(
                ClientId::address("10.0.0.1", port),
                key("s"),
                WriteOperation::Deregister,
            ),
        );
    }
    nodes.pass(1_000);
    nodes.set_peers(0, &[1]);
    nodes.pass(10_000);
    assert_eq!(nodes.counts("s"), [0, 0]);
}

#[test]
fn membership_follows_the_listed_address_and_not_the_announced_one() {
    let mut nodes = Nodes::start(2);
    nodes.set_peers(0, &[]);
    let peer = nodes.cluster(1).this;
    nodes.handle(
        0,
        Input::Linked {
            address: "elsewhere:8848".into(),
            peer,
        },
    );
    assert!(nodes.cluster(0).peers.is_empty());
    nodes.set_peers(0, &[1]);
    // The member announces an address that differs from its entry in the member list.
    nodes.handle(
        0,
        Input::Linked {
            address: address(1),
            peer,
        },
    );
    let message = Message::SyncTaken { number: 1 };
    nodes.handle(
        0,
        Input::Peer {
            address: "elsewhere:8848".into(),
            from: peer,
            message,
        },
    );
    assert_eq!(nodes.cluster(0).peers[0].address, "elsewhere:8848");
    nodes.handle(0, list(&[1]));
    assert_eq!(
        nodes.cluster(0).peers[0].incarnation,
        Some(peer),
        "it is the same one"
    );
    nodes.handle(0, Input::Connect("x".into(), Attributes::default()));
    let Published::One(instance) = one(1) else {
        panic!("one")
    };
    nodes.handle(
        0,
        Input::write(
            "x".into(),
            key("s"),
            WriteOperation::Register(Published::One(instance)),
        ),
    );
    nodes.set_peers(0, &[]);
    assert!(
        nodes.cluster(0).peers.is_empty(),
        "removed under the address it was listed under"
    );
}
