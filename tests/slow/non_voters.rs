//! Non-voters join and serve, cost no quorum when they die, and get or lose a vote only on request.

use std::{fs, path::Path};

use roster_process::free_ports;
use tempfile::TempDir;

use crate::support::{
    Cluster, DEADLINE, LONG_WRITE_TIMEOUT, Launch, Node, NodeProcess, Ports, WriteOutcome,
    all_show, eventually, group, leader, put, put_done, read, roster, run_at, run_command,
    same_state, voters,
};

pub fn start_non_voter(cluster: &Cluster, data: &Path) -> NodeProcess {
    let port = free_ports(1).expect("a free port")[0];
    let (members, address) = (cluster.addresses(), format!("127.0.0.1:{port}"));
    let more = ["--join", &members, "--non-voter", "--advertise", &address];
    let more = more
        .iter()
        .chain(LONG_WRITE_TIMEOUT)
        .map(|argument| (*argument).to_owned())
        .collect();
    NodeProcess::start(Launch {
        port,
        data: data.join(port.to_string()),
        more,
        ..Launch::default()
    })
}

/// Three voters, and `count` non-voters that all nodes see as up. The directory has the data of the
/// non-voters.
async fn start(count: usize) -> (Cluster, Vec<NodeProcess>, TempDir) {
    let cluster = Cluster::start_with(LONG_WRITE_TIMEOUT).await;
    let data = tempfile::tempdir().expect("a directory");
    let mut non_voters = Vec::new();
    for _ in 0..count {
        let node = start_non_voter(&cluster, data.path());
        wait_for_role(&node, "non-voter").await;
        non_voters.push(node);
    }
    for node in cluster.nodes.iter().chain(&non_voters) {
        eventually("all members are up", async || {
            members_in(node, "up").await == Some(2 + count)
        })
        .await;
    }
    (cluster, non_voters, data)
}

/// How many other members a node sees in this state. Members that are still loading do not count.
async fn members_in(node: &Node, state: &str) -> Option<usize> {
    let cluster = node.cluster().await?;
    let members = cluster["peers"].as_array()?.iter();
    Some(
        members
            .filter(|member| member["state"] == state && member["phase"] == "serving")
            .count(),
    )
}

pub async fn wait_for_role(node: &Node, role: &str) {
    let what = format!("{} is a {role}", node.address);
    eventually(&what, async || {
        group(node).await.is_some_and(|raft| raft["role"] == role)
    })
    .await;
    node.wait_until_ready().await;
}

/// Runs `roster cluster` with these arguments against a node.
async fn cluster_command(at: &Node, arguments: &[&str]) -> Result<String, String> {
    let mut command = roster();
    command
        .arg("cluster")
        .args(arguments)
        .args(["--server", &at.address]);
    tokio::task::spawn_blocking(move || run_command(&mut command))
        .await
        .expect("runs")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_non_voter_serves_like_a_voter_and_stays_a_non_voter() {
    let (cluster, mut non_voters, _data) = start(1).await;
    let (voter, mut node) = (&cluster.nodes[0], non_voters.remove(0));
    put_done(&node, "ledger", 1, 7).await;
    put_done(voter, "ledger", 2, 8).await;
    assert_eq!(read(&voter.address, "ledger", 1).await, Ok(Some(7)));
    assert_eq!(read(&node.address, "ledger", 2).await, Ok(Some(8)));
    node.ok(
        "POST",
        "/nacos/v1/ns/instance?serviceName=web&ip=127.0.0.9&port=80",
    )
    .await;
    all_show(&[voter, &node], "web", &Ports::from([80]), DEADLINE).await;
    eventually("the address server names it", async || {
        let list = voter.ok("GET", "/serverlist").await;
        list.lines().any(|line| line == node.address)
    })
    .await;
    let status = run_at(voter, "status");
    assert!(
        status
            .lines()
            .any(|line| line.contains(&node.address) && line.contains("non-voter")),
        "{status}"
    );

    // The cluster remembers the suffrage of the address, so the setting is no longer needed.
    node.launch.more.retain(|flag| flag != "--non-voter");
    for is_emptied in [false, true] {
        let before = group(&node).await.expect("answers")["memberId"].clone();
        node.kill();
        if is_emptied {
            fs::remove_dir_all(&node.launch.data).expect("is removed");
        }
        cluster_command(voter, &["transfer-leader"])
            .await
            .expect("another voter leads");
        node.start_again();
        wait_for_role(&node, "non-voter").await;
        put_done(&node, "ledger", 3, 1).await;
        assert_eq!(
            group(&node).await.expect("answers")["memberId"] != before,
            is_emptied
        );
        assert_eq!(voters(&node).await, Some(3));
    }
    same_state(&[voter, &node], DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_voters_go_on_without_the_third_and_without_all_non_voters() {
    let (mut cluster, mut non_voters, _data) = start(2).await;
    let led = leader(&cluster.nodes).await;
    for node in non_voters.iter_mut().chain([&mut cluster.nodes[led]]) {
        node.kill();
    }
    let survivor = &cluster.nodes[(led + 1) % 3];
    eventually("a write succeeds", async || {
        put(&survivor.address, "ledger", 1, 1).await == WriteOutcome::Done
    })
    .await;
    // Without a majority this would take three minutes.
    eventually("the dead nodes are down", async || {
        members_in(survivor, "down").await == Some(3)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_non_voter_is_promoted_and_the_leader_is_demoted() {
    let (cluster, non_voters, _data) = start(1).await;
    let node = &non_voters[0];
    let rejected = cluster_command(node, &["transfer-leader", &node.address])
        .await
        .expect_err("it cannot lead");
    assert!(rejected.contains("promote it first"), "{rejected}");

    cluster_command(node, &["promote", &node.address])
        .await
        .expect("is promoted");
    eventually("four nodes vote", async || voters(node).await == Some(4)).await;
    let demoted = &cluster.nodes[leader(&cluster.nodes).await];
    cluster_command(node, &["demote", &demoted.address])
        .await
        .expect("is demoted");
    wait_for_role(demoted, "non-voter").await;
    put_done(demoted, "ledger", 1, 1).await;
    assert_eq!(voters(demoted).await, Some(3));
    cluster_command(node, &["transfer-leader", &node.address])
        .await
        .expect("it may lead now");
    wait_for_role(node, "leader").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_non_voter_leaves_no_metric_series() {
    let (cluster, non_voters, _data) = start(1).await;
    let voter = &cluster.nodes[0];
    let count_links = async || {
        voter
            .metrics()
            .await
            .matches("roster_peer_connected{")
            .count()
    };
    eventually("each link has a series", async || count_links().await == 3).await;

    cluster_command(voter, &["remove", &non_voters[0].address])
        .await
        .expect("is removed");

    eventually("its series is gone", async || count_links().await == 2).await;
}
