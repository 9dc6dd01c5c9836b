//! Nodes join and leave while clients write.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{
    Cluster, DEADLINE, Node, Ports, all_show, call_within, eventually, group, leader, put_done,
    same_state, until, voters,
};

async fn wait_for_voters(nodes: &[&Node], count: usize) {
    for node in nodes {
        let what = format!("{} sees {count} voters", node.address);
        eventually(&what, async || voters(node).await == Some(count)).await;
    }
}

/// Registers one instance after the other until `stop` is set, and returns their number. Panics if
/// one fails.
async fn write(address: String, stop: Arc<AtomicBool>) -> u16 {
    let mut port = 0;
    while !stop.load(Relaxed) {
        port += 1;
        let target = format!(
            "/nacos/v2/ns/instance?serviceName=ledger&ip=10.0.0.9&port={port}&ephemeral=false"
        );
        let (status, body) = call_within(DEADLINE, &address, "POST", &target, "")
            .await
            .expect("answered");
        assert_eq!(status, 200, "{port}: {body}");
    }
    port
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_write_fails_while_a_node_joins_and_the_leader_leaves() {
    // The log is so short that the new node needs a snapshot.
    let often: &[&str] = &["--snapshot-entries", "50", "--write-deadline", "10s"];
    let cluster = Cluster::launch(&[often, often, often]);
    cluster.wait_until_whole().await;
    let led = leader(&cluster.nodes).await;
    let writer = (led + 1) % 3;
    for port in 60_000..60_200 {
        put_done(&cluster.nodes[writer], "old", port, 1).await;
    }
    let stop = Arc::new(AtomicBool::new(false));
    let writing = tokio::spawn(write(cluster.nodes[writer].address.clone(), stop.clone()));
    let data = tempfile::tempdir().expect("a directory");
    let fourth = Node::start_in(data.path().join("fourth"), Some(&cluster.addresses()));
    fourth.wait_until_ready().await;
    let mut all = cluster.all();
    all.push(&fourth);
    wait_for_voters(&all, 4).await;
    until("all nodes are connected", DEADLINE, async || {
        let members = fourth.cluster().await?["members"].as_array()?.clone();
        (members.len() == 3 && members.iter().all(|member| member["linked"] == true)).then_some(())
    })
    .await;
    let gone = &cluster.nodes[led];
    let target = format!("/roster/v1/cluster/members?address={}", gone.address);
    gone.ok("DELETE", &target, "").await;
    let stay: Vec<&Node> = all
        .into_iter()
        .filter(|node| node.address != gone.address)
        .collect();
    wait_for_voters(&stay, 3).await;
    eventually("the removed node stops", async || {
        gone.cluster().await.is_none()
    })
    .await;
    stop.store(true, Relaxed);
    let written = writing.await.expect("no write failed");
    all_show(&stay, "ledger", &(1..=written).collect(), DEADLINE).await;
    all_show(&stay, "old", &(60_000..60_200).collect::<Ports>(), DEADLINE).await;
    same_state(&stay, DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_nodes_join_a_single_one_and_the_leader_is_changed_on_request() {
    let data = tempfile::tempdir().expect("a directory");
    let first = Node::start_in(data.path().join("first"), None);
    first.wait_until_ready().await;
    let alone = std::slice::from_ref(&first);
    leader(alone).await;
    put_done(&first, "ledger", 1, 1).await;
    let second = Node::start_in(data.path().join("second"), Some(&first.address));
    let third = Node::start_in(data.path().join("third"), Some(&first.address));
    let all = [&first, &second, &third];
    wait_for_voters(&all, 3).await;
    all_show(&all, "ledger", &Ports::from([1]), DEADLINE).await;
    let body = json!({"address": second.address}).to_string();
    let answer = third.ok("POST", "/roster/v1/cluster/leader", &body).await;
    let id = serde_json::from_str::<Value>(&answer).expect("JSON")["id"].as_u64();
    until(
        "the chosen node is the leader",
        Duration::from_secs(5),
        async || {
            let raft = group(&second).await?;
            (raft["role"] == "leader" && raft["id"].as_u64() == id).then_some(())
        },
    )
    .await;
    put_done(&third, "ledger", 2, 1).await;
    all_show(&all, "ledger", &Ports::from([1, 2]), DEADLINE).await;
}

/// Starts a node and one that joins it. Then the first leaves, so that the second is alone.
async fn leave_the_second_alone() -> (Node, TempDir) {
    let data = tempfile::tempdir().expect("a directory");
    let first = Node::start_in(data.path().join("first"), None);
    first.wait_until_ready().await;
    let second = Node::start_in(data.path().join("second"), Some(&first.address));
    wait_for_voters(&[&first, &second], 2).await;
    put_done(&first, "ledger", 1, 1).await;
    let target = format!("/roster/v1/cluster/members?address={}", first.address);
    first.ok("DELETE", &target, "").await;
    wait_for_voters(&[&second], 1).await;
    (second, data)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joined_node_that_is_left_alone_leads_after_each_restart() {
    let (mut node, _data) = leave_the_second_alone().await;
    for port in 2..6 {
        node.stop().await;
        if port == 4 {
            // Until now it was started as a node that joins. It is a member, so that makes no
            // difference.
            node.launch
                .more
                .retain(|flag| flag != "--join" && !flag.contains("127.0.0.1"));
            node.launch.more.retain(|flag| flag != "--advertise");
        }
        node.start_again();
        node.wait_until_ready().await;
        put_done(&node, "ledger", port, 1).await;
        all_show(&[&node], "ledger", &(1..=port).collect(), DEADLINE).await;
    }
}
