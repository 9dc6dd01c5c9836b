//! Nodes join and leave a cluster.

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{
    DEADLINE, Launch, NodeProcess, Ports, all_show, eventually, group, leader, put_done, until,
    voters, wait_for_voters,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_nodes_join_a_single_one_and_the_leader_is_changed_on_request() {
    let data = tempfile::tempdir().expect("a directory");
    let first = NodeProcess::start_in(data.path().join("first"), None);
    first.wait_until_ready().await;
    let alone = std::slice::from_ref(&first);
    leader(alone).await;
    put_done(&first, "ledger", 1, 1).await;
    let second = NodeProcess::start_in(data.path().join("second"), Some(&first.address));
    let third = NodeProcess::start_in(data.path().join("third"), Some(&first.address));
    let all = [&first, &second, &third];
    wait_for_voters(&all, 3).await;
    all_show(&all, "ledger", &Ports::from([1]), DEADLINE).await;
    let body = json!({"address": second.address}).to_string();
    let answer = third
        .ok_with("POST", "/roster/v1/cluster/leader", &body)
        .await;
    let id = serde_json::from_str::<Value>(&answer).expect("JSON")["memberId"].as_u64();
    until("the chosen node is the leader", DEADLINE, async || {
        let raft = group(&second).await?;
        (raft["role"] == "leader" && raft["memberId"].as_u64() == id).then_some(())
    })
    .await;
    put_done(&third, "ledger", 2, 1).await;
    all_show(&all, "ledger", &Ports::from([1, 2]), DEADLINE).await;
}

/// Starts a node and one that joins it. Then the first leaves, so that the second is alone.
async fn leave_the_second_alone() -> (NodeProcess, TempDir) {
    let data = tempfile::tempdir().expect("a directory");
    let first = NodeProcess::start_in(data.path().join("first"), None);
    first.wait_until_ready().await;
    let second = NodeProcess::start_in(data.path().join("second"), Some(&first.address));
    wait_for_voters(&[&first, &second], 2).await;
    put_done(&first, "ledger", 1, 1).await;
    let target = format!("/roster/v1/cluster/members?address={}", first.address);
    first.ok("DELETE", &target).await;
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_non_voter_has_all_data_and_costs_no_quorum() {
    let data = tempfile::tempdir().expect("a directory");
    let voter = NodeProcess::start_single(data.path().join("voter"), &[]).await;
    put_done(&voter, "ledger", 1, 1).await;

    let mut launch = Launch::joining(data.path().join("non-voter"), &voter.address);
    launch.more.push("--non-voter".to_owned());
    let mut non_voter = NodeProcess::start(launch);
    eventually("the node is a non-voter", async || {
        group(&non_voter)
            .await
            .is_some_and(|raft| raft["role"] == "non-voter")
    })
    .await;
    all_show(&[&non_voter], "ledger", &Ports::from([1]), DEADLINE).await;

    non_voter.kill();
    put_done(&voter, "ledger", 2, 1).await;
    assert_eq!(voters(&voter).await, Some(1));
}
