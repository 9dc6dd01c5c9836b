//! When the leadership moves, and when it must stay. All times are simulated.

use std::time::Duration;

use roster_engine_test_support::few_or_all;

use super::{
    cluster::{COARSE_TICK, Cluster, FINE_TICK},
    faults::is_whole,
    machine::address,
    non_voters::{add_non_voter, bootstrapped, started},
    requests::{Answer, Request},
    sockets::Block,
};
use crate::raft::MemberChange;

const ALL: [usize; 3] = [0, 1, 2];
const BOUND: Duration = Duration::from_secs(30);
/// A write that may wait over 15 s for the leader, while the node's later writes wait behind it.
const LARGE_WRITE: Request = Request::Publish(1_000_000);

/// Three voters that have each taken a write. Returns them with the leader and a follower.
pub(super) fn serving() -> (Cluster, usize, usize) {
    after_first_writes(started())
}

fn after_first_writes(mut cluster: Cluster) -> (Cluster, usize, usize) {
    for node in ALL {
        write(&mut cluster, node, 1);
    }

    let leader = cluster.leader().expect("was elected");
    (cluster, leader, (leader + 1) % 3)
}

/// Writes a version through `node`, again until that succeeds. Returns how long it took.
pub(super) fn write(cluster: &mut Cluster, node: usize, version: u64) -> Duration {
    let began = cluster.sim.elapsed();
    loop {
        let answer = cluster.ask(node, Request::Put(1, version));
        let took = cluster.sim.elapsed() - began;
        if answer == Some(Answer::Done) {
            return took;
        }
        assert!(took < BOUND, "{answer:?}; {:#?}", cluster.seen);
    }
}

/// Writes through `node` for 8 s, whatever the answers. Returns the number of new terms.
fn elections_under_writes(cluster: &mut Cluster, node: usize) -> u64 {
    let before = cluster.term();
    let end = cluster.sim.elapsed() + Duration::from_secs(8);

    let mut version = 100;
    while cluster.sim.elapsed() < end {
        version += 1;
        cluster.ask(node, Request::Put(1, version));
        cluster.pass(Duration::from_millis(300));
    }
    cluster.term() - before
}

fn slow_down(cluster: &Cluster, node: usize, millis: u64) {
    cluster.machines[node]
        .lock()
        .disk
        .slow_down(Duration::from_millis(millis));
}

#[test]
fn a_killed_leader_is_replaced_before_any_timeout_whichever_follower_notices() {
    for distance in 1..=few_or_all(1, 2) {
        // Coarse ticks would delay each message, and so lengthen the pause.
        let cluster = bootstrapped(Cluster::with_tick(1, 3, FINE_TICK));
        let (mut cluster, leader, _) = after_first_writes(cluster);
        let follower = (leader + distance) % 3;
        let term = cluster.seen[follower].term;

        cluster.kill(leader);
        cluster.refuse_connections(leader);
        let pause = write(&mut cluster, follower, 2);

        assert!(pause < Duration::from_millis(360), "{pause:?}");
        assert_eq!(cluster.seen[follower].term, term + 1);
    }
}

/// A partition of the simulated network refuses new connections, as a firewall may.
#[test]
fn a_leader_that_rejects_only_one_follower_stays() {
    for distance in 1..=few_or_all(1, 2) {
        let (mut cluster, leader, _) = serving();
        let follower = (leader + distance) % 3;

        cluster.part(&[leader], &[follower]);
        let disconnected = cluster.machines[follower].lock().with_group(|group| {
            for pool in [&group.node.clients, &*group.node.control] {
                pool.retain(|_| false);
            }
        });
        disconnected.expect("the node runs");

        assert_eq!(elections_under_writes(&mut cluster, follower), 0);
    }
}

#[test]
fn a_leader_whose_disk_hangs_is_deposed_and_votes_again_when_it_returns() {
    let (mut cluster, leader, follower) = serving();

    let hang = cluster.machines[leader].lock().disk.hang();
    let pause = write(&mut cluster, follower, 2) + write(&mut cluster, leader, 3);
    assert!(pause < Duration::from_secs(10), "{pause:?}");
    assert_eq!(elections_under_writes(&mut cluster, leader), 0);

    drop(hang);
    cluster.until("it follows", BOUND, |cluster| is_whole(cluster, &ALL));
    let successor = cluster.leader().expect("was elected");
    cluster.kill(successor);
    write(&mut cluster, leader, 4);
}

#[test]
fn a_large_write_blocks_no_others_after_a_stalled_leader_was_deposed() {
    let (mut cluster, leader, _) = serving();

    // A write is repeated only within its deadline, which is as long as a deposition takes. So the
    // large one comes when the stall has begun.
    let _hang = cluster.machines[leader].lock().disk.hang();
    let _first = cluster.send(leader, Request::Make(1)).expect("runs");
    cluster.pass(Duration::from_secs(1));
    let mut large = cluster.send(leader, LARGE_WRITE).expect("runs");
    let pause = write(&mut cluster, leader, 2);

    assert!(pause < Duration::from_secs(10), "{pause:?}");
    // It may follow the small one, and then needs three transfers: to the new leader, to a
    // follower, and back to this read replica.
    cluster.pass(Duration::from_secs(3));
    assert_eq!(large.try_recv(), Ok(Answer::Done));
}

#[test]
fn a_large_write_blocks_no_others_after_the_leader_of_a_read_replica_was_replaced() {
    let (mut cluster, leader, _) = serving();
    let replica = add_non_voter(&mut cluster);
    cluster.pass(Duration::from_secs(5));
    write(&mut cluster, replica, 2);
    cluster.machines[replica].lock().disk.fill();
    write(&mut cluster, replica, 3);
    assert_eq!(cluster.seen[replica].part, "broken");

    let _hang = cluster.machines[leader].lock().disk.hang();
    let _large = cluster.send(replica, LARGE_WRITE).expect("runs");
    let pause = write(&mut cluster, replica, 4);

    assert!(pause < Duration::from_secs(10), "{pause:?}");
}

#[test]
fn a_large_write_goes_on_when_its_node_becomes_a_read_replica_of_the_same_leader() {
    let (mut cluster, leader, follower) = serving();
    let applied = cluster.seen[leader].applied;

    let _hang = cluster.machines[follower].lock().disk.hang();
    slow_down(&cluster, (follower + 1) % 3, 4_000);

    assert_eq!(cluster.ask(follower, LARGE_WRITE), Some(Answer::Done));
    cluster.pass(Duration::from_secs(10));
    assert_eq!(
        cluster.seen[leader].applied,
        applied + 1,
        "it was sent once"
    );
}

#[test]
fn a_stalled_leader_is_deposed_without_waiting_for_a_silent_voter() {
    let mut cluster = Cluster::new(1, 5);
    cluster.until("all follow one leader", BOUND, |cluster| {
        is_whole(cluster, &[0, 1, 2, 3, 4])
    });
    let leader = cluster.leader().expect("was elected");
    write(&mut cluster, leader, 1);

    let silent = (leader + 1) % 5;
    cluster.each_pair(&[silent], &cluster.others(silent), |a, b| {
        cluster.sim.hold(a, b);
    });
    let _hang = cluster.machines[leader].lock().disk.hang();
    let pause = write(&mut cluster, leader, 2);

    assert!(pause < Duration::from_secs(4), "{pause:?}");
}

#[test]
fn an_idle_leader_whose_disk_hangs_is_deposed() {
    let (mut cluster, leader, _) = serving();
    cluster.pass(Duration::from_secs(3));

    let _hang = cluster.machines[leader].lock().disk.hang();
    cluster.until("another member leads", Duration::from_secs(10), |cluster| {
        cluster.leader().is_some_and(|now| now != leader)
    });
}

#[test]
fn a_follower_whose_disk_hangs_stays_current_and_stores_everything_later() {
    let (mut cluster, leader, follower) = serving();

    let hang = cluster.machines[follower].lock().disk.hang();
    // Enough entries for a snapshot, which must have the state of the store.
    for version in 2..100 {
        assert_eq!(
            cluster.ask(follower, Request::Put(1, version)),
            Some(Answer::Done)
        );
    }
    assert_eq!(cluster.ask(leader, Request::Make(7)), Some(Answer::Done));
    assert_eq!(
        cluster.ask(follower, Request::Read(1)),
        Some(Answer::Seen(Some(99)))
    );
    assert_eq!(
        cluster.ask(follower, Request::Count(7)),
        Some(Answer::Seen(Some(1)))
    );

    drop(hang);
    cluster.until("it no longer reads ahead", BOUND, |cluster| {
        cluster.holds_at(follower, |group| !group.router.is_read_replica())
    });
    let shown = cluster.seen[follower].applied;
    for node in ALL {
        cluster.kill(node);
    }
    cluster.start(follower);
    cluster.until("it has all on its own disk", BOUND, |cluster| {
        cluster.seen[follower].applied == shown
    });
}

#[test]
fn a_member_whose_disk_has_failed_forwards_writes() {
    let (mut cluster, leader, _) = serving();

    cluster.machines[leader].lock().disk.fill();
    write(&mut cluster, leader, 2);

    assert_eq!(cluster.seen[leader].part, "broken");
    assert_eq!(cluster.ask(leader, Request::Make(7)), Some(Answer::Done));
    assert_eq!(
        cluster.ask(leader, Request::Count(7)),
        Some(Answer::Seen(Some(1)))
    );
}

#[test]
fn disks_that_are_all_slow_cause_no_election() {
    let (mut cluster, leader, _) = serving();

    for millis in few_or_all(vec![1_500], vec![400, 1_500, 3_000]) {
        for node in ALL {
            slow_down(&cluster, node, millis);
        }
        assert_eq!(
            elections_under_writes(&mut cluster, leader),
            0,
            "{millis} ms"
        );
    }
}

#[test]
fn writes_succeed_if_each_commit_takes_longer_than_the_first_retry_timeout() {
    let (mut cluster, leader, follower) = serving();
    for node in ALL {
        slow_down(&cluster, node, 1_100);
    }

    write(&mut cluster, leader, 2);
    write(&mut cluster, follower, 3);
}

#[test]
fn a_leader_behind_a_firewall_is_deposed_although_the_last_sync_was_slow() {
    let (mut cluster, leader, follower) = serving();
    for node in ALL {
        slow_down(&cluster, node, 400);
    }
    write(&mut cluster, follower, 2);
    cluster.pass(Duration::from_secs(1));

    for node in ALL {
        slow_down(&cluster, node, 0);
    }
    for node in cluster.others(leader) {
        cluster.block(node, leader, Some(Block::Drop));
    }

    let took = write(&mut cluster, follower, 3);
    assert!(took < Duration::from_secs(10), "{took:?}");
}

#[test]
fn a_leader_behind_a_firewall_is_deposed_while_all_disks_are_slow() {
    let (mut cluster, leader, follower) = serving();
    for node in ALL {
        slow_down(&cluster, node, 400);
    }
    write(&mut cluster, follower, 2);
    cluster.pass(Duration::from_secs(1));

    let term = cluster.term();
    for node in cluster.others(leader) {
        cluster.block(node, leader, Some(Block::Drop));
    }

    write(&mut cluster, follower, 3);
    assert!(cluster.term() > term);
}

#[test]
fn a_leader_with_the_only_slow_disk_is_deposed_once() {
    let (mut cluster, leader, follower) = serving();

    slow_down(&cluster, leader, 3_000);
    assert_eq!(elections_under_writes(&mut cluster, follower), 1);
}

#[test]
fn a_stalled_leader_stays_if_no_successor_could_be_elected() {
    let (mut cluster, leader, follower) = serving();
    cluster.kill(follower);

    let hang = cluster.machines[leader].lock().disk.hang();
    assert_eq!(elections_under_writes(&mut cluster, leader), 0);

    drop(hang);
    write(&mut cluster, leader, 2);
}

#[test]
fn no_change_of_the_members_counts_on_a_stalled_voter() {
    let (mut cluster, leader, stalled) = serving();
    let _hang = cluster.machines[stalled].lock().disk.hang();
    write(&mut cluster, leader, 2);
    cluster.pass(Duration::from_secs(3));

    let healthy = address(&cluster.name((stalled + 1) % 3)).to_string();
    let stalled = address(&cluster.name(stalled)).to_string();
    for change in [
        MemberChange::Remove(healthy),
        MemberChange::Transfer(Some(stalled.clone())),
    ] {
        let answer = cluster.ask(leader, Request::Members(change));
        assert!(
            matches!(&answer, Some(Answer::NotDone(why)) if why.contains(&stalled)),
            "{answer:?}"
        );
    }
    assert_eq!(cluster.ask(leader, Request::Put(1, 3)), Some(Answer::Done));
}

/// A vote costs three syncs on a real disk, and one here. So the slowest case stands for syncs of a
/// second.
#[test]
fn nodes_with_slow_disks_elect_after_a_stop_and_after_a_kill() {
    for millis in few_or_all(vec![1_200], vec![10, 100, 400, 750, 1_200, 2_000, 3_000]) {
        for is_stopped in [true, false] {
            let cluster = bootstrapped(Cluster::with_tick(millis, 3, COARSE_TICK));
            let (mut cluster, leader, follower) = after_first_writes(cluster);
            for node in ALL {
                slow_down(&cluster, node, millis);
            }
            let (term, last) = (cluster.term(), cluster.seen[leader].last);

            if is_stopped {
                // A node that stops waits so long for its successor.
                let _transfer =
                    cluster.send(leader, Request::Members(transfer_to(&cluster, follower)));
                cluster.pass(Duration::from_secs(2));
            }
            cluster.kill(leader);
            cluster.refuse_connections(leader);

            let what = format!("a new leader commits with syncs of {millis} ms");
            cluster.until(&what, 2 * BOUND, |cluster| {
                let leader = cluster.leader();
                leader.is_some_and(|leader| cluster.seen[leader].applied > last)
            });
            assert!(cluster.term() - term <= 4, "{what}: {:#?}", cluster.seen);
        }
    }
}

fn transfer_to(cluster: &Cluster, node: usize) -> MemberChange {
    MemberChange::Transfer(Some(address(&cluster.name(node)).into()))
}

#[test]
fn a_transfer_waits_for_a_slow_election() {
    let (mut cluster, leader, follower) = serving();
    let transfer = Request::Members(transfer_to(&cluster, follower));
    let mut answered = cluster.send(leader, transfer).expect("the node runs");
    cluster.until("the election has begun", BOUND, |cluster| {
        cluster.seen[leader].leader.is_none()
    });

    // The former leader learns the result only after its request to take over has timed out.
    cluster.each_pair(&[leader], &ALL, |a, b| cluster.sim.hold(a, b));
    cluster.pass(Duration::from_secs(3));
    cluster.each_pair(&[leader], &ALL, |a, b| cluster.sim.release(a, b));

    cluster.pass(Duration::from_secs(10));
    assert_eq!(answered.try_recv(), Ok(Answer::Done));
}

/// Lets `nodes` run for only 0.1 s of each 1.3 s, as far as the other nodes can tell.
fn starve(cluster: &mut Cluster, nodes: &[usize], periods: usize) {
    for _ in 0..periods {
        cluster.each_pair(nodes, &ALL, |a, b| cluster.sim.hold(a, b));
        cluster.pass(Duration::from_millis(1_200));
        cluster.each_pair(nodes, &ALL, |a, b| cluster.sim.release(a, b));
        cluster.pass(Duration::from_millis(100));
    }
}

#[test]
fn a_starved_leader_is_deposed_once() {
    let (mut cluster, leader, _) = serving();
    let term = cluster.term();

    starve(&mut cluster, &[leader], 6);
    assert!(cluster.leader().is_some_and(|now| now != leader));

    starve(&mut cluster, &[leader], 12);
    assert_eq!(cluster.term(), term + 1);
}

#[test]
fn the_leader_stays_if_a_follower_or_all_nodes_are_starved() {
    let (mut cluster, _, follower) = serving();
    let term = cluster.term();

    starve(&mut cluster, &[follower], 10);
    starve(&mut cluster, &ALL, 10);
    assert_eq!(cluster.term(), term);
}
