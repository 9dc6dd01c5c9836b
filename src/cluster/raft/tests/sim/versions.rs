//! Upgrades to a later release. Its nodes pretend to understand one more cluster version.

use std::time::Duration;

use roster_model::ClusterVersion;

use super::{
    cluster::Cluster,
    faults::is_whole,
    machine::address,
    requests::{Answer, Request},
};
use crate::raft::{MemberChange, check_version};

const OLD: ClusterVersion = ClusterVersion::NEWEST;
const NEW: ClusterVersion = ClusterVersion(OLD.0 + 1);
const BOUND: Duration = Duration::from_secs(30);

fn started() -> Cluster {
    let mut cluster = Cluster::new(1, 3);
    cluster.until("all follow one leader", BOUND, |cluster| {
        is_whole(cluster, &[0, 1, 2]) && all_have(cluster, OLD)
    });
    cluster
}

fn all_have(cluster: &Cluster, version: ClusterVersion) -> bool {
    cluster.seen.iter().all(|seen| seen.version == version)
}

fn restart(cluster: &mut Cluster, node: usize, newest: ClusterVersion) {
    cluster.kill(node);
    cluster.machines[node].lock().newest_version = newest;
    cluster.start(node);
    cluster.until("it is back", BOUND, |cluster| is_whole(cluster, &[0, 1, 2]));
}

/// Lets an upgraded node lead for some time, and checks that it does not raise the version.
fn assert_stays(cluster: &mut Cluster, why: &str) {
    let transfer = MemberChange::Transfer(Some(address("n1").into()));
    assert_eq!(
        cluster.ask(0, Request::Members(transfer)),
        Some(Answer::Done)
    );
    cluster.pass(Duration::from_secs(6));
    assert_eq!(cluster.seen[0].version, OLD, "{why}");
    assert!(
        cluster
            .machines
            .iter()
            .all(|machine| check_version(&machine.lock().dir(), OLD).is_ok()),
        "{why}"
    );
}

#[test]
fn a_new_cluster_has_its_version_before_a_node_is_ready() {
    for (seed, size) in [(1, 1), (2, 3), (3, 5)] {
        Cluster::new(seed, size).until("all are ready", BOUND, |cluster| {
            let ready = (0..size).filter(|node| {
                cluster.holds_at(*node, |group| {
                    let Ok(running) = group.node.running() else {
                        return false;
                    };
                    let serves = group.node.runtime.policy().persistent.is_served();
                    assert!(!serves || running.shared.version() == OLD);
                    serves
                })
            });
            ready.count() == size
        });
    }
}

#[test]
fn members_with_only_the_start_of_the_log_restart_and_get_their_first_raise() {
    // One member dies as soon as the group is founded, so the first raise has to wait.
    let mut cluster = Cluster::new(1, 3);
    cluster.until("the group is founded", BOUND, |cluster| {
        cluster.seen.iter().any(|seen| !seen.members.is_empty())
    });
    cluster.kill(2);
    cluster.pass(Duration::from_secs(6));
    assert_eq!(cluster.ask(0, Request::Make(1)), Some(Answer::Done));
    assert_eq!(cluster.seen[0].version, ClusterVersion::FIRST);

    cluster.kill(1);
    for node in [1, 2] {
        check_version(&cluster.machines[node].lock().dir(), OLD).expect("is not too old");
        cluster.start(node);
    }
    cluster.until("it is raised", BOUND, |cluster| all_have(cluster, OLD));
}

fn finish(cluster: &mut Cluster, node: usize) -> Option<Answer> {
    cluster.ask(node, Request::Members(MemberChange::FinishUpgrade))
}

/// Checks that `node` refuses to finish the upgrade, because of the third member.
fn assert_rejects(cluster: &mut Cluster, node: usize, reason: &str) {
    let reason = format!("{} {reason}", address("n3"));
    let answer = finish(cluster, node);
    assert!(
        matches!(&answer, Some(Answer::NotDone(why)) if why.contains(&reason)),
        "{answer:?}"
    );
    assert_stays(cluster, &reason);
}

#[test]
fn the_version_is_raised_only_on_request_and_when_all_members_understand_it() {
    let mut cluster = started();
    restart(&mut cluster, 0, NEW);
    restart(&mut cluster, 1, NEW);
    for node in 0..3 {
        assert_rejects(&mut cluster, node, "runs an older release");
    }

    restart(&mut cluster, 2, NEW);
    assert_stays(&mut cluster, "nobody has finished the upgrade");
    restart(&mut cluster, 1, OLD);
    restart(&mut cluster, 1, NEW);

    cluster.kill(2);
    assert_rejects(&mut cluster, 0, "does not answer");
    cluster.start(2);
    restart(&mut cluster, 2, NEW);
    assert_stays(&mut cluster, "a rejected request is not remembered");

    // A follower passes the request on, and it may be repeated.
    for node in [1, 0] {
        assert_eq!(finish(&mut cluster, node), Some(Answer::Done));
    }
    let are_rejected = |cluster: &Cluster| {
        cluster
            .machines
            .iter()
            .all(|machine| check_version(&machine.lock().dir(), OLD).is_err())
    };
    cluster.until("it is raised", BOUND, |cluster| {
        all_have(cluster, NEW) && are_rejected(cluster)
    });
    assert_eq!(cluster.ask(2, Request::Make(1)), Some(Answer::Done));
}

#[test]
fn an_old_binary_takes_no_part_after_the_raise() {
    let mut cluster = started();
    (0..3).for_each(|node| restart(&mut cluster, node, NEW));
    assert_eq!(finish(&mut cluster, 0), Some(Answer::Done));
    cluster.until("it is raised", BOUND, |cluster| all_have(cluster, NEW));

    let joiner = cluster.join(vec![address("n1")]);
    cluster.pass(Duration::from_secs(1));
    let answer = cluster.ask(
        0,
        Request::Members(MemberChange::Join(address(&cluster.name(joiner)).into())),
    );
    assert!(
        matches!(&answer, Some(Answer::NotDone(why)) if why.contains("Use a newer release")),
        "{answer:?}"
    );

    let must_stop = |cluster: &Cluster, node: usize| {
        cluster.holds_at(node, |group| {
            let exit = group.node.exit.get();
            matches!(exit, Some(crate::raft::GroupExit::BinaryTooOld(_)))
        })
    };
    assert!(must_stop(&cluster, joiner) && !must_stop(&cluster, 2));

    // A server would not even start. This is what happens if the node was killed before it noted
    // the version.
    cluster.kill(2);
    cluster.machines[2].lock().newest_version = OLD;
    cluster.start(2);
    cluster.until("it leaves raft", BOUND, |cluster| {
        cluster.seen[2].part == "broken" && must_stop(cluster, 2)
    });
}
