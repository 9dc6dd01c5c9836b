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

fn restart(
    cluster: &mut Cluster,
    node: usize,
    newest: ClusterVersion,
    max: Option<ClusterVersion>,
) {
    cluster.crash(node, false, false);
    cluster.machines[node].lock().versions = (newest, max);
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
            let groups = cluster
                .machines
                .iter()
                .filter_map(|machine| machine.lock().group.upgrade());
            let ready = groups
                .filter(|group| group.recovery.is_finished())
                .filter_map(|group| group.running().ok());
            ready
                .inspect(|running| assert_eq!(running.shared.version(), OLD))
                .count()
                == size
        });
    }
}

#[test]
fn members_with_only_the_start_of_the_log_restart_and_get_their_first_raise() {
    // One member allows no supported version, so the first raise has to wait.
    let mut cluster = Cluster::new(1, 3);
    cluster.machines[2].lock().versions.1 = Some(ClusterVersion(ClusterVersion::OLDEST.0 - 1));
    cluster.until("all follow one leader", BOUND, |cluster| {
        is_whole(cluster, &[0, 1, 2])
    });
    let transfer = MemberChange::Transfer(Some(address("n1").into()));
    assert_eq!(
        cluster.ask(0, Request::Members(transfer)),
        Some(Answer::Done)
    );
    cluster.pass(Duration::from_secs(6));
    assert_eq!(cluster.ask(0, Request::Make(1)), Some(Answer::Done));
    assert!(all_have(&cluster, ClusterVersion::FIRST));

    for node in [1, 2] {
        check_version(&cluster.machines[node].lock().dir(), OLD).expect("is not too old");
        restart(&mut cluster, node, OLD, None);
    }
    cluster.until("it is raised", BOUND, |cluster| all_have(cluster, OLD));
}

#[test]
fn the_version_is_raised_only_when_all_members_understand_and_allow_it() {
    let mut cluster = started();
    restart(&mut cluster, 0, NEW, None);
    restart(&mut cluster, 1, NEW, None);
    assert_stays(&mut cluster, "one member has the old binary");
    restart(&mut cluster, 2, NEW, Some(OLD));
    assert_stays(&mut cluster, "the operator holds it back");
    cluster.crash(2, false, false);
    assert_stays(&mut cluster, "one member is down");
    cluster.start(2);
    restart(&mut cluster, 2, NEW, None);
    let are_refused = |cluster: &Cluster| {
        cluster
            .machines
            .iter()
            .all(|machine| check_version(&machine.lock().dir(), OLD).is_err())
    };
    cluster.until("it is raised", BOUND, |cluster| {
        all_have(cluster, NEW) && are_refused(cluster)
    });
    assert_eq!(cluster.ask(2, Request::Make(1)), Some(Answer::Done));
}

#[test]
fn an_old_binary_takes_no_part_after_the_raise() {
    let mut cluster = started();
    (0..3).for_each(|node| restart(&mut cluster, node, NEW, None));
    cluster.until("it is raised", BOUND, |cluster| all_have(cluster, NEW));

    let joiner = cluster.add(vec![address("n1")], false);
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
        cluster.machines[node]
            .lock()
            .group
            .upgrade()
            .is_some_and(|group| group.too_old.initialized())
    };
    assert!(must_stop(&cluster, joiner) && !must_stop(&cluster, 2));

    // A server would not even start. This is what happens if the node was killed before it noted
    // the version.
    cluster.crash(2, false, false);
    cluster.machines[2].lock().versions = (OLD, None);
    cluster.start(2);
    cluster.until("it leaves raft", BOUND, |cluster| {
        cluster.seen[2].part == "broken" && must_stop(cluster, 2)
    });
}
