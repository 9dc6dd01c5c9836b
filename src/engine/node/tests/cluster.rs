//! Replication, restarts and failures in a small cluster whose messages arrive without delay.

use roster_model::{ClientId, CloseReason, Published, limits};
use roster_wire::peer::{MemberState, Message, Phase};

use super::nodes::{LEASE, Nodes, address, key, one};
use super::*;

#[test]
fn registrations_and_removals_reach_all_nodes() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "a", "s", 1);
    nodes.pass(60);
    assert_eq!(nodes.counts("s"), [1, 1, 1]);
    nodes.publish(2, "b", "s", 2);
    nodes.pass(60);
    assert_eq!(nodes.counts("s"), [2, 2, 2]);
    nodes.handle(
        0,
        Input::Disconnect("a".into(), CloseReason::TransportEnded),
    );
    nodes.pass(60);
    assert_eq!(nodes.counts("s"), [1, 1, 1]);
}

#[test]
fn only_clients_that_have_not_moved_count_as_lost_with_their_node() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "moves", "s", 1);
    nodes.publish(0, "stays", "s", 2);
    nodes.pass(1_000);

    nodes.kill(0);
    nodes.pass(5_000);
    nodes.publish(1, "moved", "s", 1);
    nodes.pass(3 * LEASE);

    for node in [1, 2] {
        let distro = nodes.stats(node).distro;
        assert_eq!((distro.orphans, distro.leases_expired), (0, 1));
        assert_eq!(nodes.count(node, "s"), 1);
    }
}

#[test]
fn the_clients_of_a_dead_node_stay_for_their_lease_and_no_longer() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "a", "s", 1);
    nodes.pass(1_000);
    nodes.kill(0);
    nodes.pass(35_000);
    assert_eq!(nodes.counts("s"), [1, 1]);
    nodes.pass(5_000);
    assert_eq!(nodes.counts("s"), [0, 0]);
}

#[test]
fn a_restarted_node_loads_all_publications_before_it_serves() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "a", "s", 1);
    nodes.publish(1, "b", "s", 2);
    nodes.pass(1_000);
    nodes.kill(0);
    nodes.pass(500);
    nodes.run(0);
    assert_eq!(
        nodes.nodes[0].as_ref().expect("runs").cluster().phase,
        Phase::Loading
    );
    nodes.pass(200);
    assert_eq!(
        nodes.nodes[0].as_ref().expect("runs").cluster().phase,
        Phase::Serving
    );
    assert_eq!(
        nodes.counts("s"),
        [2, 2, 2],
        "those of its earlier incarnation too"
    );
    nodes.pass(40_000);
    assert_eq!(nodes.counts("s"), [1, 1, 1]);
}

#[test]
fn an_http_client_gets_a_new_owner_when_its_node_dies() {
    let mut nodes = Nodes::start(3);
    for port in 0..30 {
        let client = ClientId::address("10.0.0.1", port);
        let responsible = nodes.nodes[0]
            .as_ref()
            .expect("runs")
            .cluster()
            .responsible(&client)
            .0 as usize
            - 1;
        nodes.handle(
            responsible,
            Input::write(client, key("s"), WriteOperation::Register(one(port))),
        );
    }
    nodes.pass(100);
    assert_eq!(nodes.counts("s"), [30, 30, 30]);
    nodes.kill(0);
    nodes.pass(60_000);
    assert_eq!(nodes.counts("s"), [30, 30]);
    assert_eq!(nodes.owned(1).len() + nodes.owned(2).len(), 30);
    nodes.run(0);
    nodes.pass(10_000);
    assert!(
        !nodes.owned(0).is_empty(),
        "it takes back what it is responsible for"
    );
    assert_eq!(
        (0..3).map(|index| nodes.owned(index).len()).sum::<usize>(),
        30
    );
    assert_eq!(nodes.counts("s"), [30, 30, 30]);
    let claimed = nodes.sum(|counts| counts.claimed);
    nodes.pass(60_000);
    assert_eq!(
        nodes.sum(|counts| counts.claimed),
        claimed,
        "and nobody takes any back again"
    );
}

#[test]
fn the_clients_of_a_leaving_node_stay_for_their_lease() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "a", "s", 1);
    nodes.handle(0, Input::Leave);
    nodes.pass(100);
    nodes.handle(
        0,
        Input::Disconnect("a".into(), CloseReason::TransportEnded),
    );
    nodes.pass(1_000);
    assert_eq!(nodes.counts("s"), [1, 1, 1]);
    nodes.kill(0);
    nodes.pass(33_000);
    assert_eq!(nodes.counts("s"), [1, 1]);
    nodes.pass(2_000);
    assert_eq!(nodes.counts("s"), [0, 0]);
}

#[test]
fn an_idle_cluster_sends_only_heartbeats_and_digests() {
    let mut nodes = Nodes::start(3);
    for client in 0..200 {
        nodes.publish(client % 3, &format!("c{client}"), "s", client as u16);
    }
    nodes.pass(10_000);
    let before = nodes.said;
    nodes.pass(10_000);
    // On each of the six streams: a heartbeat every 500 ms, and a digest and its answer every 5 s.
    assert!(
        nodes.said - before <= 6 * (20 + 4) + 12,
        "{}",
        nodes.said - before
    );
    let cluster = nodes.nodes[0].as_ref().expect("runs").cluster().clone();
    assert!(
        cluster
            .peers
            .iter()
            .all(|peer| peer.state == MemberState::Up)
    );
}

#[test]
fn members_that_agree_find_no_difference_however_much_changes() {
    let mut nodes = Nodes::start(3);
    for step in 0..350u16 {
        let (index, client) = (usize::from(step % 3), format!("c{}", step % 90));
        if step % 7 == 6 {
            nodes.handle(
                index,
                Input::Disconnect(client.as_str().into(), CloseReason::TransportEnded),
            );
        } else {
            nodes.publish(index, &client, "s", step);
        }
        nodes.pass(20);
    }
    assert_eq!(
        nodes.sum(|counts| counts.differences + counts.stale + counts.timeouts),
        0
    );
    assert!(nodes.sum(|counts| counts.sent) > 0);
}

#[test]
fn anti_entropy_repairs_damaged_replicas_in_one_round() {
    let mut nodes = Nodes::start(3);
    for client in 0..60 {
        nodes.publish(client % 3, &format!("c{client}"), "s", client as u16);
    }
    nodes.pass(6_000);
    // Damage node 0: remove some of its replicas without the knowledge of their owner.
    let owner = nodes.nodes[1].as_ref().expect("runs").cluster().this;
    let removed = |state| {
        Arc::new(roster_model::PublicationState {
            publication: None,
            ..state
        })
    };
    let states = nodes.owned(1).into_iter().take(8).map(removed).collect();
    nodes.handle(
        0,
        Input::Peer {
            address: address(1),
            from: owner,
            message: Message::Sync { number: 0, states },
        },
    );
    nodes.pass(10);
    let left = nodes.count(0, "s");
    assert!((41..60).contains(&left), "{left}");
    nodes.pass(limits::VERIFY_MILLIS + 1_500);
    assert_eq!(nodes.counts("s"), [60, 60, 60]);
    let differences = nodes.sum(|counts| counts.differences);
    assert_eq!(differences, 1);
    nodes.pass(30_000);
    assert_eq!(nodes.sum(|counts| counts.differences), differences);
    assert_eq!(nodes.sum(|counts| counts.repaired_nothing), 0);
}

#[test]
fn lost_states_are_resent() {
    let mut nodes = Nodes::start(3);
    nodes.lost = |message| matches!(message, Message::Sync { .. });
    nodes.publish(0, "a", "s", 1);
    nodes.pass(3_500);
    assert_eq!(nodes.counts("s"), [1, 0, 0]);
    nodes.lost = |message| matches!(message, Message::SyncTaken { .. });
    nodes.pass(5_000);
    assert_eq!(nodes.counts("s"), [1, 1, 1]);
    nodes.lost = |_| false;
    nodes.pass(35_000);
    assert!(nodes.sum(|counts| counts.timeouts) > 0);
    assert_eq!(nodes.sum(|counts| counts.pending as u64), 0);
}

#[test]
fn a_single_node_lists_its_journal_at_once_until_the_leases_end() {
    let mut nodes = Nodes::start(1);
    nodes.publish(0, "a", "s", 1);
    nodes.publish(0, "b", "s", 2);
    nodes.save_journal(0);
    nodes.kill(0);
    nodes.run(0);
    assert_eq!(nodes.counts("s"), [2]);
    nodes.publish(0, "a-again", "s", 1);
    assert_eq!(nodes.counts("s"), [2], "the newer hides the older");
    nodes.pass(LEASE + 1_000);
    assert_eq!(nodes.counts("s"), [1]);
}

#[test]
fn journals_restore_all_publications_after_a_restart_of_all_nodes() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "a", "s", 1);
    nodes.publish(1, "b", "s", 2);
    nodes.register_beating(3..9);
    nodes.pass(1_000);
    (0..3).for_each(|index| nodes.save_journal(index));
    (0..3).for_each(|index| nodes.kill(index));
    nodes.pass(5_000);
    (0..3).for_each(|index| nodes.run(index));
    nodes.pass(1_000);
    assert_eq!(nodes.counts("s"), [8, 8, 8]);
    nodes.pass(LEASE + 5_000);
    assert_eq!(nodes.counts("s"), [0, 0, 0], "nobody came back");
}

#[test]
fn a_publication_is_in_some_journal_during_a_takeover() {
    let mut nodes = Nodes::start(3);
    let client = ClientId::address("10.0.0.1", 3);
    let after = nodes.nodes[0]
        .as_ref()
        .expect("runs")
        .cluster()
        .responsible(&client)
        .0 as usize
        - 1;
    let before = (after + 1) % 3;
    nodes.handle(
        before,
        Input::write(client, key("s"), WriteOperation::Register(one(3))),
    );
    nodes.save_journal(before);
    nodes.pass(1_000);
    assert_eq!(
        (nodes.owned(before).len(), nodes.owned(after).len()),
        (0, 1)
    );
    // The new owner has not saved it in its journal yet.
    nodes.save_journal(before);
    (0..3).for_each(|index| nodes.kill(index));
    (0..3).for_each(|index| nodes.run(index));
    nodes.pass(1_000);
    assert_eq!(nodes.counts("s"), [1, 1, 1]);
}

#[test]
fn a_journal_does_not_restore_leases_that_ended_while_others_served() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "a", "s", 1);
    nodes.pass(1_000);
    nodes.save_journal(0);
    nodes.kill(0);
    nodes.pass(60_000);
    assert_eq!(nodes.counts("s"), [0, 0]);
    nodes.run(0);
    nodes.pass(10_000);
    assert_eq!(nodes.counts("s"), [0, 0, 0]);
}

#[test]
fn the_first_node_to_start_restores_its_journal_and_replicates_it() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "a", "s", 1);
    nodes.pass(1_000);
    nodes.save_journal(0);
    (0..3).for_each(|index| nodes.kill(index));
    nodes.run(0);
    for other in [1, 2] {
        nodes.handle(
            0,
            Input::Unlinked {
                address: address(other),
                vacant: true,
            },
        );
    }
    for phase in [Phase::Loading, Phase::Serving] {
        nodes.pass(limits::TOGETHER_MILLIS - 100);
        assert_eq!(
            nodes.nodes[0].as_ref().expect("runs").cluster().phase,
            phase,
            "the others may be about to start"
        );
    }
    assert_eq!(nodes.counts("s"), [1]);
    nodes.run(1);
    nodes.pass(1_000);
    assert_eq!(
        nodes.counts("s"),
        [1, 1],
        "and whoever comes later hears of it"
    );
    nodes.pass(LEASE);
    assert_eq!(nodes.counts("s"), [0, 0]);
}

#[test]
fn a_leaving_node_waits_for_the_acks_of_its_members() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "a", "s", 1);
    let left = |nodes: &mut Nodes| {
        let now = nodes.now();
        let mut out = Vec::new();
        nodes.nodes[0].as_mut().expect("runs").poll(now, &mut out);
        out.iter().any(|output| matches!(output, Output::Left))
    };
    nodes.handle(0, Input::Leave);
    assert!(!left(&mut nodes), "nobody was told");
    let mut alone = Nodes::start(1);
    alone.handle(0, Input::Leave);
    assert!(left(&mut alone), "there is nobody to tell");
}

/// Regression: the node that took over the client panicked when it looked up the instance for the
/// heartbeat timer.
#[test]
fn taking_over_a_heartbeat_publication_without_instances_does_not_panic() {
    let mut nodes = Nodes::start(3);
    nodes.register_beating(1..2);
    nodes.pass(1_000);
    let owner = (0..3)
        .find(|index| !nodes.owned(*index).is_empty())
        .expect("one owns it");
    let mut state = nodes.owned(owner).remove(0);
    state.version = state.version.after_timeout(state.version.node);
    state.publication.as_mut().expect("published").content = Published::Batch([].into());
    let (to, from) = ((owner + 1) % 3, nodes.cluster(owner).this);
    let message = Message::Sync {
        number: 9,
        states: vec![Arc::new(state)],
    };
    nodes.handle(
        to,
        Input::Peer {
            address: address(owner),
            from,
            message,
        },
    );
    nodes.kill(owner);
    nodes.kill((owner + 2) % 3);
    nodes.pass(200_000);
    assert_eq!(nodes.count(to, "s"), 0);
}

#[test]
fn acks_wait_until_there_is_a_stream_to_the_sender() {
    let mut nodes = Nodes::start(2);
    nodes.handle(
        1,
        Input::Unlinked {
            address: address(0),
            vacant: false,
        },
    );
    nodes.publish(0, "1_10.0.0.1_1", "orders", 1);
    nodes.pass(1_000);
    let behind = |nodes: &Nodes| {
        let details = nodes.nodes[0]
            .as_ref()
            .expect("runs")
            .member_details(nodes.tick);
        details[0].behind
    };
    assert_eq!(behind(&nodes), 1, "it was told, and cannot say so");
    nodes.links[1][0] = false;
    nodes.pass(20);
    assert_eq!(behind(&nodes), 0);
}

#[test]
fn nodes_that_restart_together_merge_all_journals_before_they_serve() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "a", "s", 1);
    nodes.publish(1, "b", "s", 2);
    nodes.pass(1_000);
    (0..3).for_each(|index| nodes.save_journal(index));
    (0..3).for_each(|index| nodes.kill(index));
    nodes.pass(1_000);
    for index in 0..3 {
        nodes.run(index);
        // The first two are up; the last takes a moment longer, and they wait for it.
        nodes.pass(if index == 1 { 100 } else { 0 });
    }
    for _ in 0..500 {
        nodes.pass(10);
        for index in 0..3 {
            if nodes.nodes[index].as_ref().expect("runs").cluster().phase == Phase::Serving {
                assert_eq!(nodes.count(index, "s"), 2, "node {index} serves");
            }
        }
    }
}

/// The restarted node must save the ownerless publications of its former clients. The other nodes
/// saved their journals while those had an owner, and so left them out.
#[test]
fn clients_of_a_node_whose_disk_was_emptied_outlive_a_restart_of_all() {
    let mut nodes = Nodes::start(3);
    nodes.publish(2, "c", "s", 9);
    nodes.register_beating(10..40);
    nodes.pass(12_000);
    (0..3).for_each(|index| nodes.save_journal(index));
    nodes.kill(2);
    nodes.wipe_disk(2);
    nodes.run(2);
    while nodes.cluster(2).phase == Phase::Loading {
        nodes.pass(10);
    }
    assert_eq!(nodes.counts("s"), [31; 3]);
    // It saves its journal as soon as it serves, before any other node saves again.
    nodes.save_journal(2);
    (0..3).for_each(|index| nodes.kill(index));
    (0..3).for_each(|index| nodes.run(index));
    nodes.pass(1_000);
    assert_eq!(nodes.counts("s"), [31; 3]);
}

#[test]
fn the_journal_saves_only_changes_and_a_heartbeat_is_not_a_change() {
    let mut nodes = Nodes::start(1);
    nodes.register_beating(1..300);
    let written = |nodes: &mut Nodes| {
        let Reply::JournalBatch(some) = nodes.handle(0, Input::ReadJournal { all: false }) else {
            panic!("entries")
        };
        some.entries.len()
    };
    assert_eq!(
        [
            written(&mut nodes),
            written(&mut nodes),
            written(&mut nodes)
        ],
        [limits::JOURNAL_BATCH, 43, 0]
    );
    let client = ClientId::address("10.0.0.1", 7);
    nodes.handle(
        0,
        Input::write(client.clone(), key("s"), WriteOperation::Beat(None)),
    );
    assert_eq!(written(&mut nodes), 0);
    nodes.handle(
        0,
        Input::write(client, key("s"), WriteOperation::Deregister),
    );
    assert_eq!(written(&mut nodes), 1);
}

#[test]
fn a_version_from_the_far_future_does_not_advance_other_timestamps() {
    let mut nodes = Nodes::start(2);
    let (client, ahead) = (
        ClientId::address("10.0.0.1", 1),
        HybridTime::at(nodes.now().wall + 100_000_000_000),
    );
    let register = |port| {
        Input::write(
            client.clone(),
            key("s"),
            WriteOperation::Register(one(port)),
        )
    };
    nodes.handle(0, register(1));
    let mut state = nodes.owned(0).remove(0);
    state.version.heard = ahead;
    nodes.handle(1, Input::Learn(state.into()));
    nodes.handle(1, register(2));
    nodes.publish(1, "other", "t", 1);
    let reader = nodes.nodes[1].as_ref().expect("runs").reader();
    let (_, view) = reader.service(&key("t")).expect("serves").expect("exists");
    assert!(
        view.revision < ahead
            && view
                .publications
                .values()
                .all(|one| one.publication.published < ahead)
    );
}

/// Returns the only node that hears a client. The others took the client over, and removed it with
/// a newer version.
fn cut_off_with_a_client() -> (Nodes, usize) {
    let mut nodes = Nodes::start(3);
    nodes.register_beating(1..2);
    nodes.pass(1_000);
    let owner = (0..3)
        .find(|index| !nodes.owned(*index).is_empty())
        .expect("one owns it");
    (1..3).for_each(|other| nodes.cut(owner, (owner + other) % 3));
    for _ in 0..16 {
        nodes.pass(5_000);
        nodes.handle(
            owner,
            Input::write(
                ClientId::address("10.0.0.1", 1),
                key("s"),
                WriteOperation::Beat(None),
            ),
        );
    }
    assert_eq!(nodes.counts("s").iter().sum::<usize>(), 1);
    (nodes, owner)
}

#[test]
fn a_heartbeat_from_before_a_long_pause_brings_nothing_back() {
    let (mut nodes, _) = cut_off_with_a_client();
    nodes.tick = nodes.tick + 120_000;
    nodes.mend();
    nodes.pass(7_000);
    assert_eq!(nodes.counts("s"), [0, 0, 0]);
}

#[test]
fn a_node_that_heard_a_client_during_a_cut_keeps_it_afterwards() {
    let (mut nodes, owner) = cut_off_with_a_client();
    nodes.mend();
    for _ in 0..700 {
        nodes.pass(10);
        assert_eq!(nodes.count(owner, "s"), 1);
    }
    assert_eq!(nodes.counts("s"), [1, 1, 1]);
}

#[test]
fn a_removal_is_forgotten_early_only_if_all_members_hear_each_other() {
    let mut nodes = Nodes::start(3);
    nodes.publish(0, "a", "s", 1);
    nodes.pass(1_000);
    nodes.cut(0, 2);
    nodes.handle(
        0,
        Input::Disconnect("a".into(), CloseReason::TransportEnded),
    );
    let tombstones = |nodes: &Nodes| nodes.sum(|counts| counts.tombstones as u64);
    nodes.pass(140_000);
    nodes.mend();
    nodes.pass(110_000);
    assert_eq!(tombstones(&nodes), 3);
    nodes.pass(30_000);
    assert_eq!(tombstones(&nodes), 0);
}
