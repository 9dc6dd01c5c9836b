//! Writes work wherever a quorum can be reached: with firewalls between the nodes, a starved leader,
//! and slow disks. The simulator of the Raft group has more cases, and checks the times.

use std::{
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use futures_util::{StreamExt, stream};
use roster_chaos::shim::{self, ShimFault};
use roster_harness::proxy::LinkCondition;
use rustix::process::{Pid, Signal, kill_process};

use crate::{
    health::wait_for_state,
    support::{
        Cluster, Launch, MACHINE, NodeProcess, eventually, group, has_config, leader, publish,
        publish_with_retries, random_text, run_cluster,
    },
};

/// The links of three nodes, as the node that dials and the one that is dialled.
const LINKS: [(usize, usize); 6] = [(0, 1), (1, 0), (0, 2), (2, 0), (1, 2), (2, 1)];

/// Blocks these links of a new cluster, in which node 0 stands for the leader. Checks that each node
/// with a two-way link takes writes and gets those of the others, and that all do after the repair.
/// `meanwhile` gets the nodes before that repair.
async fn check_matrix(blocked: &[(usize, usize)], meanwhile: impl AsyncFnOnce([&NodeProcess; 3])) {
    let (cluster, links) = Cluster::start_linked().await;
    let first = leader(&cluster.nodes).await;
    let index = |node: usize| (first + node) % 3;
    let nodes = [0, 1, 2].map(|node| &cluster.nodes[index(node)]);

    let ways: Vec<_> = blocked
        .iter()
        .map(|(a, b)| (index(*a), index(*b)))
        .collect();
    let firewall = LinkCondition {
        blocked: true,
        ..LinkCondition::default()
    };
    links.set(&ways, firewall);

    let is_two_way = |a, b| a != b && !blocked.contains(&(a, b)) && !blocked.contains(&(b, a));
    let connected = (0..3).filter(|&a| (0..3).any(|b| is_two_way(a, b)));
    let connected: Vec<_> = connected.map(|node| nodes[node]).collect();
    check_writes(&connected, "blocked").await;
    meanwhile(nodes).await;

    links.set(&ways, LinkCondition::default());
    check_writes(&nodes, "repaired").await;
    cluster.wait_until_whole().await;
}

/// Writes through each of the nodes, and waits until all of them have that.
async fn check_writes(nodes: &[&NodeProcess], step: &str) {
    for (number, writer) in nodes.iter().enumerate() {
        let content = format!("{step}-{number}");
        publish_with_retries(writer, "app", &content).await;
        for reader in nodes {
            has_config(reader, "app", &content).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_others_elect_if_a_firewall_blocks_the_port_of_the_leader() {
    check_matrix(&[(1, 0), (2, 0)], async |_| {}).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_without_a_link_to_the_leader_is_current_but_no_durable_copy() {
    check_matrix(&[(0, 1), (1, 0)], async |[_, follower, third]| {
        wait_for_state(third, follower, "read-replica").await;
        assert!(follower.is_ready().await);
        run_cluster(&["ok-to-stop", "--timeout", "0s", "--server", &third.address])
            .expect_err("the leader would be alone");
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "two minutes; run by make verify-all"]
async fn writes_work_at_each_node_with_a_two_way_link_in_all_matrices() {
    let _shared = MACHINE.read().await;

    // Two matrices are the same if they differ only in which follower is which.
    let mirror = |node: usize| [0, 2, 1][node];
    let mut matrices: Vec<Vec<(usize, usize)>> = Vec::new();
    for bits in 0..64 {
        let blocked = (0..).zip(LINKS).filter(|(bit, _)| bits >> bit & 1 == 1);
        let blocked: Vec<_> = blocked.map(|(_, link)| link).collect();
        let is_mirror = |other: &Vec<_>| {
            let is_in_other = |(a, b): &(usize, usize)| other.contains(&(mirror(*a), mirror(*b)));
            other.len() == blocked.len() && blocked.iter().all(is_in_other)
        };
        if !matrices.iter().any(is_mirror) {
            matrices.push(blocked);
        }
    }
    assert_eq!(matrices.len(), 36);

    let check = async |blocked: &Vec<_>| {
        println!("begins: {blocked:?}");
        check_matrix(blocked, async |_| {}).await;
        println!("passed: {blocked:?}");
    };
    stream::iter(&matrices).for_each_concurrent(3, check).await;
}

/// The probes wait behind the config, while the links between the followers are free.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a quiet machine; run by make verify-all"]
async fn a_large_config_on_narrow_links_deposes_nobody() {
    let _alone = MACHINE.write().await;
    let (cluster, links) = Cluster::start_linked().await;
    let leader = &cluster.nodes[leader(&cluster.nodes).await];
    publish_with_retries(leader, "app", "small").await;
    let term = group(leader).await.expect("answers")["term"].clone();

    let narrow = LinkCondition {
        rate: Some(100_000),
        ..LinkCondition::default()
    };
    links.set(&LINKS, narrow);
    let content = random_text(1_000_000);
    publish(leader, "app", &content).await;

    for node in &cluster.nodes {
        has_config(node, "app", &content).await;
        assert_eq!(group(node).await.expect("answers")["term"], term);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_starved_leader_is_replaced_and_says_what_it_lacks() {
    let cluster = Cluster::start().await;
    let index = leader(&cluster.nodes).await;
    let (starved, other) = (&cluster.nodes[index], &cluster.nodes[(index + 1) % 3]);

    // A thread of its own, so that the checks below cannot delay it.
    let (end, ended) = mpsc::sync_channel::<()>(0);
    let pid = Pid::from_raw(starved.pid() as i32).expect("a process");
    let starving = thread::spawn(move || {
        let goes_on_after = |signal, millis| {
            kill_process(pid, signal).expect("the node runs");
            let waited = ended.recv_timeout(Duration::from_millis(millis));
            waited == Err(RecvTimeoutError::Timeout)
        };
        while goes_on_after(Signal::STOP, 1_200) && goes_on_after(Signal::CONT, 100) {}
        kill_process(pid, Signal::CONT).expect("the node runs");
    });

    eventually("another node leads", async || {
        let raft = group(other).await.unwrap_or_default();
        raft["leader"].is_string() && raft["leader"] != starved.address
    })
    .await;
    wait_for_state(other, starved, "starved").await;
    publish_with_retries(other, "app", "starved").await;

    drop(end);
    starving.join().expect("did not panic");
    wait_for_state(other, starved, "healthy").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn writes_do_not_wait_for_the_witness_file_on_a_slow_disk() {
    let dir = tempfile::tempdir().expect("a directory");
    let library = shim::install(dir.path()).expect("a library");
    let node = &NodeProcess::start(Launch {
        preloaded: Some(library),
        ..Launch::single(dir.path().join("data"))
    });
    publish_with_retries(node, "app", "fast").await;

    // With the two syncs of that file and one more before them, a write would exceed its timeout.
    node.start_fault(ShimFault::SlowSync(800));
    for number in 0..16 {
        let (status, body) = publish(node, "app", &number.to_string()).await;
        assert_eq!(status, 200, "write {number}: {body}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn nodes_whose_syncs_are_all_slow_elect_after_the_leader_has_stopped() {
    let dir = tempfile::tempdir().expect("a directory");
    let library = shim::install(dir.path()).expect("a library");
    let mut cluster = Cluster::launch_with(&[&[], &[], &[]], Some(&library));
    cluster.wait_until_whole().await;
    let index = leader(&cluster.nodes).await;
    publish_with_retries(&cluster.nodes[index], "app", "fast").await;

    for node in &cluster.nodes {
        node.start_fault(ShimFault::SlowSync(350));
    }
    cluster.nodes[index].stop().await;

    publish_with_retries(&cluster.nodes[(index + 1) % 3], "app", "slow").await;
}
