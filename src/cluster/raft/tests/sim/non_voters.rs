//! Non-voters join, keep their suffrage through faults, and are promoted and demoted.

use std::time::Duration;

use roster_engine::serving::Fence;
use roster_model::{ClusterVersion, Suffrage};

use super::{
    cluster::Cluster,
    faults::is_whole,
    machine::{NON_VOTER_TIMEOUT, address},
    requests::{Answer, Request},
    sockets::Block,
};
use crate::raft::MemberChange;

const BOUND: Duration = Duration::from_secs(30);
const VOTERS: [usize; 3] = [0, 1, 2];

pub(super) fn started() -> Cluster {
    bootstrapped(Cluster::new(1, VOTERS.len()))
}

/// Waits until the three voters follow one leader, and have the newest version.
pub(super) fn bootstrapped(mut cluster: Cluster) -> Cluster {
    let version = ClusterVersion::NEWEST;
    cluster.until("all follow one leader", BOUND, |cluster| {
        is_whole(cluster, &VOTERS) && cluster.seen.iter().all(|seen| seen.version == version)
    });
    cluster
}

pub(super) fn add_non_voter(cluster: &mut Cluster) -> usize {
    let node = cluster.join(VOTERS.map(|voter| address(&cluster.name(voter))).into());
    cluster.machines[node].lock().suffrage = Suffrage::NonVoter;
    node
}

/// Waits until `node` serves as a non-voter, and then checks for a while that nobody gives it a
/// vote.
pub(super) fn assert_is_non_voter(cluster: &mut Cluster, node: usize, voters: usize) {
    cluster.until("it serves as a non-voter", BOUND, |cluster| {
        cluster.holds_at(node, |group| {
            group
                .node
                .running()
                .is_ok_and(|running| running.facts().has_joined() && !running.facts().is_voter())
                && group.node.runtime.policy().persistent.is_served()
        })
    });
    cluster.pass(Duration::from_secs(3));
    assert_eq!(
        (cluster.seen[node].votes, cluster.seen[node].voters),
        (false, voters)
    );
}

fn change(cluster: &mut Cluster, at: usize, change: MemberChange) -> Answer {
    cluster
        .ask(at, Request::Members(change))
        .expect("the node runs")
}

fn set_suffrage(cluster: &mut Cluster, node: usize, suffrage: Suffrage) -> Answer {
    let address = address(&cluster.name(node)).to_string();
    change(cluster, 0, MemberChange::SetSuffrage(address, suffrage))
}

fn assert_rejected(answer: &Answer, words: &str) {
    assert!(
        matches!(answer, Answer::NotDone(why) if why.contains(words)),
        "{answer:?}"
    );
}

#[test]
fn a_non_voter_gets_no_vote_after_a_restart_or_from_another_leader() {
    let mut cluster = started();
    let node = add_non_voter(&mut cluster);
    assert_is_non_voter(&mut cluster, node, 3);
    assert_eq!(cluster.ask(node, Request::Make(1)), Some(Answer::Done));
    let own = address(&cluster.name(node)).to_string();
    assert_rejected(
        &change(&mut cluster, 0, MemberChange::Transfer(Some(own.clone()))),
        "promote it first",
    );

    let leader = cluster.leader().expect("was elected");
    cluster.kill(leader);
    cluster.kill(node);
    // The group remembers the suffrage, whatever the settings say now.
    cluster.machines[node].lock().suffrage = Suffrage::Voter;
    cluster.start(node);
    assert_is_non_voter(&mut cluster, node, 3);
    assert_eq!(
        change(&mut cluster, node, MemberChange::Join(own)),
        Answer::Done
    );
    assert_is_non_voter(&mut cluster, node, 3);
}

#[test]
fn a_demoted_leader_stays_a_non_voter_with_an_emptied_disk_until_it_is_promoted() {
    let mut cluster = started();
    let node = cluster.leader().expect("was elected");
    assert_eq!(
        set_suffrage(&mut cluster, node, Suffrage::NonVoter),
        Answer::Done
    );
    assert_is_non_voter(&mut cluster, node, 2);

    let before = cluster.seen[node].id;
    cluster.cut_power(node);
    cluster.machines[node].lock().wipe();
    cluster.start(node);
    assert_is_non_voter(&mut cluster, node, 2);
    assert_ne!(cluster.seen[node].id, before);
    assert_eq!(cluster.seen[node].members.len(), 3);

    assert_eq!(
        set_suffrage(&mut cluster, node, Suffrage::Voter),
        Answer::Done
    );
    cluster.until("it votes", BOUND, |cluster| is_whole(cluster, &VOTERS));
}

#[test]
fn a_dead_non_voter_costs_no_quorum_and_is_not_promoted() {
    let mut cluster = started();
    let node = add_non_voter(&mut cluster);
    assert_is_non_voter(&mut cluster, node, 3);
    cluster.kill(node);
    assert_rejected(
        &set_suffrage(&mut cluster, node, Suffrage::Voter),
        "start it before",
    );
    let leader = cluster.leader().expect("was elected");
    cluster.kill((leader + 1) % VOTERS.len());
    assert_eq!(cluster.ask(leader, Request::Make(1)), Some(Answer::Done));
}

/// Returns a leader whose followers have been dead for longer than its lease, and the request to
/// promote a non-voter.
fn leader_without_lease() -> (Cluster, usize, Request) {
    let mut cluster = started();
    let node = add_non_voter(&mut cluster);
    assert_is_non_voter(&mut cluster, node, 3);
    let leader = cluster.leader().expect("was elected");
    for follower in VOTERS.into_iter().filter(|voter| *voter != leader) {
        cluster.kill(follower);
    }
    cluster.pass(Duration::from_secs(3));

    let address = address(&cluster.name(node)).to_string();
    let promote = MemberChange::SetSuffrage(address, Suffrage::Voter);
    (cluster, leader, Request::Members(promote))
}

#[test]
fn a_change_of_the_members_waits_until_the_leader_has_renewed_its_lease() {
    let (mut cluster, leader, promote) = leader_without_lease();
    let mut answered = cluster.send(leader, promote).expect("the node runs");
    cluster.pass(Duration::from_millis(500));
    for follower in VOTERS.into_iter().filter(|voter| *voter != leader) {
        cluster.start(follower);
    }

    cluster.pass(Duration::from_secs(10));
    assert_eq!(answered.try_recv(), Ok(Answer::Done));
    assert_eq!(cluster.seen[leader].voters, 4);
}

#[test]
fn a_change_of_the_members_waits_for_the_successor_of_a_dead_leader() {
    let mut cluster = started();
    let node = add_non_voter(&mut cluster);
    assert_is_non_voter(&mut cluster, node, 3);
    let leader = cluster.leader().expect("was elected");
    let address = address(&cluster.name(node)).to_string();
    let promote = MemberChange::SetSuffrage(address, Suffrage::Voter);

    // Only the process is dead, so its machine refuses connections.
    cluster.kill(leader);
    cluster.block(node, leader, Some(Block::Reset));
    cluster.machines[node]
        .lock()
        .with_group(|group| group.node.clients.retain(|_| false));

    let answer = cluster.ask(node, Request::Members(promote));
    assert_eq!(answer, Some(Answer::Done));
}

#[test]
fn a_change_of_the_members_fails_if_the_quorum_stays_away() {
    let (mut cluster, leader, promote) = leader_without_lease();
    let answer = cluster.ask(leader, promote).expect("the node runs");
    assert_rejected(&answer, "no leader has a quorum");
    assert_eq!(cluster.seen[leader].voters, 3);
}

#[test]
fn an_empty_non_voter_at_the_address_of_a_dead_voter_gets_no_vote() {
    let mut cluster = started();
    let node = add_non_voter(&mut cluster);
    assert_is_non_voter(&mut cluster, node, 3);
    assert_eq!(
        set_suffrage(&mut cluster, node, Suffrage::Voter),
        Answer::Done
    );
    let all = [0, 1, 2, node];
    cluster.until("it votes", BOUND, |cluster| is_whole(cluster, &all));

    let before = cluster.seen[node].id;
    cluster.cut_power(node);
    cluster.machines[node].lock().wipe();
    cluster.start(node);
    assert_is_non_voter(&mut cluster, node, 3);
    assert_ne!(cluster.seen[node].id, before);
}

pub(super) fn wait_for_members(cluster: &mut Cluster, count: usize) -> Duration {
    cluster.until("the leader has so many members", 3 * BOUND, |cluster| {
        cluster
            .leader()
            .is_some_and(|leader| cluster.seen[leader].members.len() == count)
    })
}

#[test]
fn a_non_voter_is_evicted_only_if_no_member_reaches_it_and_returns_without_a_restart() {
    let mut cluster = started();
    let node = add_non_voter(&mut cluster);
    assert_is_non_voter(&mut cluster, node, 3);
    let id = cluster.seen[node].id;

    let leader = cluster.leader().expect("was elected");
    let last = cluster.seen[leader].last;
    cluster.part(&[node], &[leader]);
    cluster.pass(2 * NON_VOTER_TIMEOUT);
    assert_eq!(cluster.seen[leader].last, last, "the followers reach it");

    cluster.part(&[node], &VOTERS);
    wait_for_members(&mut cluster, 3);
    cluster.pass(Duration::from_secs(1));
    cluster.mend(&[node], &VOTERS);
    wait_for_members(&mut cluster, 4);
    cluster.until("it has caught up", BOUND, |cluster| {
        cluster.seen[node].applied == cluster.seen[leader].last
    });
    assert_is_non_voter(&mut cluster, node, 3);
    assert_eq!(cluster.seen[node].id, id);
}

#[test]
fn a_new_leader_evicts_no_voter_and_an_operator_makes_an_eviction_final() {
    let mut cluster = started();
    let node = add_non_voter(&mut cluster);
    assert_is_non_voter(&mut cluster, node, 3);
    let dead_voter = cluster.leader().expect("was elected");
    cluster.kill(node);
    cluster.kill(dead_voter);

    assert!(wait_for_members(&mut cluster, 3) > NON_VOTER_TIMEOUT / 2);
    cluster.pass(NON_VOTER_TIMEOUT);
    let leader = cluster.leader().expect("was elected");
    assert_eq!(cluster.seen[leader].voters, 3);

    cluster.expect_fence(node, Fence::Removed);
    let removal = MemberChange::Remove(address(&cluster.name(node)).to_string());
    assert_eq!(change(&mut cluster, leader, removal), Answer::Done);
    cluster.start(node);
    cluster.until("it stays out", BOUND, |cluster| {
        cluster.seen[node].part == "removed"
    });
}

#[test]
fn a_dead_non_voter_holds_back_an_upgrade_only_until_it_is_evicted() {
    let next = ClusterVersion(ClusterVersion::NEWEST.0 + 1);
    let mut cluster = Cluster::new(1, 1);
    let node = cluster.join(vec![address("n1")]);
    cluster.machines[node].lock().suffrage = Suffrage::NonVoter;
    assert_is_non_voter(&mut cluster, node, 1);

    cluster.kill(node);
    cluster.kill(0);
    cluster.machines[0].lock().newest_version = next;
    cluster.start(0);
    cluster.until("the voter takes requests", BOUND, |cluster| {
        cluster.machines[0].lock().requests.is_some()
    });
    let answer = change(&mut cluster, 0, MemberChange::FinishUpgrade);
    assert_rejected(&answer, "does not answer");

    cluster.pass(2 * NON_VOTER_TIMEOUT);
    wait_for_members(&mut cluster, 1);
    assert_eq!(
        cluster.seen[0].version,
        ClusterVersion::NEWEST,
        "an eviction finishes no upgrade"
    );

    assert_eq!(
        change(&mut cluster, 0, MemberChange::FinishUpgrade),
        Answer::Done
    );
    cluster.until("it is raised", BOUND, |cluster| {
        cluster.seen[0].version == next
    });
}
