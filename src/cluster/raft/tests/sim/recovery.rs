//! What a node serves after a start if it finds no leader: nothing if it never had the data of its
//! cluster, and otherwise what it has stored.

use std::time::Duration;

use roster_engine::serving::DataState;

use super::{
    cluster::Cluster,
    failover::serving,
    faults::{JOINED, is_whole},
    machine::address,
    non_voters::{add_non_voter, assert_is_non_voter, started, wait_for_members},
    requests::{Answer, Request},
};
use crate::raft::MemberChange;

const VOTERS: [usize; 3] = [0, 1, 2];
const BOUND: Duration = Duration::from_secs(30);
const SERVICE: u64 = 1;

/// Three voters that all show [`SERVICE`].
fn with_service() -> Cluster {
    let mut cluster = started();
    assert_eq!(cluster.ask(0, Request::Make(SERVICE)), Some(Answer::Done));

    let index = cluster.applied_state(0).index();
    cluster.until("all have it", BOUND, |cluster| {
        cluster
            .seen
            .iter()
            .all(|seen| seen.serves && seen.applied >= index)
    });
    cluster
}

/// Starts a stopped node so that it reaches no other, and waits until it serves stale data.
fn start_cut_off(cluster: &mut Cluster, node: usize) {
    cluster.part(&[node], &cluster.others(node));
    cluster.start_process(node);

    cluster.until("it serves", BOUND, |cluster| cluster.seen[node].serves);
    assert_eq!(cluster.seen[node].data, Some(DataState::Stale));
}

fn assert_knows_service(cluster: &mut Cluster, node: usize) {
    let answer = cluster.ask(node, Request::Count(SERVICE));
    assert_eq!(answer, Some(Answer::Seen(Some(1))));
}

fn wait_for_data(cluster: &mut Cluster, node: usize, data: DataState) {
    cluster.until(&format!("its data is {data:?}"), BOUND, |cluster| {
        cluster.seen[node].data == Some(data)
    });
}

#[test]
fn an_emptied_node_that_reaches_no_peer_never_serves() {
    // The first node is the one that would found a new group.
    let (mut cluster, node) = (with_service(), 0);
    for voter in VOTERS {
        cluster.kill(voter);
    }
    cluster.refuse_connections(1);
    cluster.machines[node].lock().wipe();
    cluster.start(node);

    wait_for_data(&mut cluster, node, DataState::Missing);
    cluster.throughout("it waits", Duration::from_secs(180), |cluster| {
        cluster.seen[node].data == Some(DataState::Missing) && !cluster.seen[node].serves
    });

    cluster.start(1);
    cluster.start(2);
    wait_for_data(&mut cluster, node, DataState::Current);
    assert_knows_service(&mut cluster, node);
}

#[test]
fn a_voter_without_a_leader_serves_stale_data_until_it_finds_one() {
    let (mut cluster, node) = (with_service(), 1);
    cluster.kill(node);

    start_cut_off(&mut cluster, node);
    assert_knows_service(&mut cluster, node);

    cluster.mend(&[node], &VOTERS);
    wait_for_data(&mut cluster, node, DataState::Current);
}

#[test]
fn an_evicted_non_voter_without_a_leader_serves_stale_data() {
    let mut cluster = with_service();
    let node = add_non_voter(&mut cluster);
    assert_is_non_voter(&mut cluster, node, 3);
    cluster.kill(node);
    wait_for_members(&mut cluster, 3);

    // It knows nothing of its eviction.
    start_cut_off(&mut cluster, node);
    assert_knows_service(&mut cluster, node);

    // It has stopped on its way back, after a snapshot in which it is no member.
    cluster.kill(node);
    let snapshot = cluster.applied_state(0);
    assert_eq!(snapshot.meta.last_membership.nodes().count(), 3);
    cluster.machines[node].lock().write_snapshot(snapshot);
    start_cut_off(&mut cluster, node);
    assert_knows_service(&mut cluster, node);
}

/// The commit index is written without a sync, so such a voter may not know that any entry of its
/// log is committed.
#[test]
fn a_founder_that_loses_power_as_soon_as_it_serves_serves_again_without_a_leader() {
    for (node, sync_millis) in [(0, 10), (1, 10), (0, 300), (1, 300)] {
        let mut cluster = Cluster::new(1, VOTERS.len());
        let disk = cluster.machines[node].lock().disk.clone();
        disk.slow_down(Duration::from_millis(sync_millis));
        cluster.until("it serves", BOUND, |cluster| {
            cluster.seen.get(node).is_some_and(|seen| seen.serves)
        });

        for voter in VOTERS {
            cluster.kill(voter);
        }
        cluster.machines[node].lock().disk = disk.after_power_cut();

        start_cut_off(&mut cluster, node);
    }
}

/// The only node that has the last change in reach has it in memory, because its store has failed.
#[test]
fn a_node_that_starts_without_a_leader_first_copies_from_a_member_that_is_ahead() {
    let mut cluster = with_service();
    let replica = add_non_voter(&mut cluster);
    assert_is_non_voter(&mut cluster, replica, 3);
    cluster.machines[replica].lock().disk.fill();

    let node = (cluster.leader().expect("was elected") + 1) % 3;
    cluster.kill(node);
    cluster.until("the store has failed", BOUND, |cluster| {
        cluster.seen[replica].part == "broken"
    });
    let answer = cluster.ask(replica, Request::Make(SERVICE + 1));
    assert_eq!(answer, Some(Answer::Done));
    let index = cluster.seen[replica].shown;

    for voter in VOTERS {
        cluster.kill(voter);
    }
    cluster.start(node);
    cluster.until("it serves", BOUND, |cluster| cluster.seen[node].serves);

    assert!(cluster.seen[node].shown >= index, "{:#?}", cluster.seen);
    let answer = cluster.ask(node, Request::Count(SERVICE + 1));
    assert_eq!(answer, Some(Answer::Seen(Some(1))));
}

/// A leader calls a new member before the entry that adds it is committed.
#[test]
fn a_node_joins_although_the_entry_that_added_it_is_lost_with_its_leader() {
    for has_data in [false, true] {
        let (mut cluster, leader, _) = serving();
        let followers = cluster.others(leader);
        let before = cluster.seen[leader].last;
        for node in &followers {
            let disk = &cluster.machines[*node].lock().disk;
            disk.slow_down(Duration::from_millis(200));
        }

        // The followers get the entry from which the member id is made, and nothing after it.
        let joiner = cluster.join(["n1", "n2", "n3"].map(address).to_vec());
        cluster.until("the followers have the entry", JOINED, |cluster| {
            followers
                .iter()
                .all(|node| cluster.seen[*node].last > before)
        });
        cluster.part_one_way(&[leader], &followers);
        cluster.until("the leader has called it", JOINED, |cluster| {
            let seen = &cluster.seen[joiner];
            seen.part == "member" && (seen.last > 0) == has_data
        });
        cluster.kill(leader);
        cluster.refuse_connections(leader);

        let term = cluster.term();
        cluster.until("the next leader does not know it", JOINED, |cluster| {
            let next = cluster.leader().map(|node| &cluster.seen[node]);
            next.is_some_and(|next| next.term > term && next.members.len() == 3)
        });
        cluster.start(leader);
        cluster.until("it votes", JOINED, |cluster| {
            is_whole(cluster, &[0, 1, 2, 3])
        });
    }
}

/// To the node, this looks as if the entry that added it was lost. Only the leader's log can tell.
#[test]
fn a_node_that_is_removed_before_it_has_applied_its_addition_stays_out() {
    let (mut cluster, leader, _) = serving();
    for node in cluster.others(leader) {
        let disk = &cluster.machines[node].lock().disk;
        disk.slow_down(Duration::from_secs(1));
    }

    // The entry that adds it arrives before the followers have stored it.
    let joiner = add_non_voter(&mut cluster);
    cluster.until("it has entries", JOINED, |cluster| {
        cluster.seen.get(joiner).is_some_and(|seen| seen.last > 0)
    });
    cluster.part(&[joiner], &VOTERS);

    cluster.until("the followers list it", JOINED, |cluster| {
        VOTERS
            .iter()
            .all(|node| cluster.seen[*node].members.len() == 4)
    });
    let removal = MemberChange::Remove(address(&cluster.name(joiner)).into());
    let answer = cluster.ask(leader, Request::Members(removal));
    assert_eq!(answer, Some(Answer::Done));

    cluster.mend(&[joiner], &VOTERS);
    cluster.throughout("it stays out", JOINED, |cluster| {
        cluster.seen[leader].members.len() == 3
    });
}
