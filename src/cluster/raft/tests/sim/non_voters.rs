//! Non-voters join, keep their suffrage through faults, and are promoted and demoted.

use std::time::Duration;

use roster_model::{ClusterVersion, Suffrage};

use super::{
    cluster::Cluster,
    faults::is_whole,
    machine::address,
    requests::{Answer, Request},
};
use crate::raft::MemberChange;

const BOUND: Duration = Duration::from_secs(30);
const VOTERS: [usize; 3] = [0, 1, 2];

pub(super) fn started() -> Cluster {
    let mut cluster = Cluster::new(1, VOTERS.len());
    let version = ClusterVersion::NEWEST;
    cluster.until("all follow one leader", BOUND, |cluster| {
        is_whole(cluster, &VOTERS) && cluster.seen.iter().all(|seen| seen.version == version)
    });
    cluster
}

fn add_non_voter(cluster: &mut Cluster) -> usize {
    let node = cluster.add(
        VOTERS.map(|voter| address(&cluster.name(voter))).into(),
        false,
    );
    cluster.machines[node].lock().suffrage = Suffrage::NonVoter;
    node
}

/// Waits until `node` serves as a non-voter, and then checks for a while that nobody gives it a
/// vote.
fn assert_is_non_voter(cluster: &mut Cluster, node: usize, voters: usize) {
    cluster.until("it serves as a non-voter", BOUND, |cluster| {
        let Some(group) = cluster.machines[node].lock().group.upgrade() else {
            return false;
        };
        group
            .running()
            .is_ok_and(|running| running.has_joined() && !running.is_voter())
            && group.recovery.is_finished()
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

fn assert_refused(answer: &Answer, words: &str) {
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
    assert_refused(
        &change(&mut cluster, 0, MemberChange::Transfer(Some(own.clone()))),
        "promote it first",
    );

    let leader = cluster.leader().expect("was elected");
    cluster.crash(leader, false, false);
    cluster.crash(node, false, false);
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
    cluster.crash(node, true, false);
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
    cluster.crash(node, false, false);
    assert_refused(
        &set_suffrage(&mut cluster, node, Suffrage::Voter),
        "start it before",
    );
    let leader = cluster.leader().expect("was elected");
    cluster.crash((leader + 1) % VOTERS.len(), false, false);
    assert_eq!(cluster.ask(leader, Request::Make(1)), Some(Answer::Done));
}

#[test]
fn a_promoted_node_keeps_its_vote_with_an_emptied_disk_although_its_setting_is_unchanged() {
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
    cluster.crash(node, true, false);
    cluster.machines[node].lock().wipe();
    cluster.start(node);
    cluster.until("it votes again", BOUND, |cluster| {
        cluster.seen[node].id != before && is_whole(cluster, &all)
    });
}
