//! Old machines, copied directories and recovered groups meet a running cluster.

use std::fs;

use roster_chaos::copy_directory;
use roster_process::free_ports;

use crate::{
    non_voters::{start_non_voter, wait_for_role},
    support::*,
};

async fn cluster_with_config() -> Cluster {
    let cluster = Cluster::start_with(LONG_WRITE_TIMEOUT).await;
    publish_with_retries(&cluster.nodes[0], "app", "first").await;
    same_state(&cluster.all(), DEADLINE).await;
    cluster
}

fn empty(node: &mut NodeProcess) {
    node.kill();
    fs::remove_dir_all(&node.launch.data).expect("is there");
}

fn recover(node: &mut NodeProcess) {
    node.kill();
    run_cluster(&[
        "recover",
        "--data",
        path(&node.launch.data),
        "--advertise",
        &node.address,
    ])
    .expect("recovers");
    node.start_again();
}

/// Waits until the metric on which the alerts rest shows a problem of this kind.
async fn has_problem(node: &Node, kind: &str) {
    let line = format!("roster_raft_problem{{kind=\"{kind}\"}} 1");
    eventually(&format!("{} reports {kind}", node.address), async || {
        let metrics = call(&node.address, "GET", "/metrics", "").await;
        metrics.is_ok_and(|(_, text)| text.contains(&line))
    })
    .await;
}

async fn waits_because(node: &Node, words: &str) {
    eventually(words, async || {
        group(node)
            .await
            .is_some_and(|raft| raft["message"].to_string().contains(words))
    })
    .await;
}

async fn assert_rejects(node: &Node, kind: &str) {
    has_problem(node, kind).await;
    eventually("it is out of service", async || {
        !node.is_ready().await && config(node, "app").await.0 == 503
    })
    .await;
}

async fn assert_undisturbed(node: &NodeProcess) {
    node.wait_until_ready().await;
    assert!(!node.log().contains("does not serve"));
}

/// Starts empty nodes, and the last one only when the others have heard of a node with data. So a
/// slow machine cannot make them found a group before there is any contact.
async fn start_in_contact(nodes: &mut [NodeProcess]) {
    let (last, others) = nodes.split_last_mut().expect("nodes");
    others.iter_mut().for_each(NodeProcess::start_again);
    waits_because(&others[0], "has data of this cluster").await;
    last.start_again();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn old_machines_that_start_empty_do_not_stop_the_cluster_that_has_moved() {
    let mut old = cluster_with_config().await;
    let dir = tempfile::tempdir().expect("a directory");
    let mut moved = Vec::new();
    for name in ["a", "b", "c"] {
        let node = NodeProcess::start_in(dir.path().join(name), Some(&old.addresses()));
        eventually("it votes", async || {
            voters(&node).await == Some(4 + moved.len())
        })
        .await;
        moved.push(node);
    }
    for node in &mut old.nodes {
        eventually("the old machine is removed", async || {
            let _ = run_cluster(&["remove", &node.address, "--server", &moved[0].address]);
            node.has_ended().is_some()
        })
        .await;
        empty(node);
    }

    start_in_contact(&mut old.nodes).await;
    for node in &old.nodes {
        waits_because(node, "has data of this cluster").await;
        eventually("it is not ready", async || !node.is_ready().await).await;
    }
    publish_with_retries(&moved[0], "app", "second").await;

    // Without any contact they do found a cluster. It yields as soon as the real one is back.
    moved
        .iter_mut()
        .chain(&mut old.nodes)
        .for_each(NodeProcess::kill);
    old.nodes.iter_mut().for_each(NodeProcess::start_again);
    leader(&old.nodes).await;
    moved.iter_mut().for_each(NodeProcess::start_again);
    for node in &old.nodes {
        assert_rejects(node, "separate-cluster").await;
    }
    for node in &moved {
        has_problem(node, "foreign-nodes").await;
        has_config(node, "app", "second").await;
        assert_undisturbed(node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_voters_join_a_recovered_non_voter() {
    let mut cluster = cluster_with_config().await;
    let dir = tempfile::tempdir().expect("a directory");
    let mut survivor = start_non_voter(&cluster, dir.path());
    wait_for_role(&survivor, "non-voter").await;
    has_config(&survivor, "app", "first").await;

    cluster.nodes.iter_mut().for_each(empty);
    recover(&mut survivor);
    start_in_contact(&mut cluster.nodes).await;

    for node in &cluster.nodes {
        has_config(node, "app", "first").await;
    }
    eventually("all vote", async || voters(&survivor).await == Some(4)).await;
    assert_undisturbed(&survivor).await;
    let invitations = survivor.launch.data.join("raft/former-members");
    eventually("the invitations end", async || !invitations.exists()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_old_node_yields_to_the_recovered_group_while_it_has_no_quorum() {
    let mut cluster = cluster_with_config().await;
    cluster.nodes.iter_mut().for_each(NodeProcess::kill);
    let [recovered, second, third] = &mut cluster.nodes[..] else {
        unreachable!()
    };
    recover(recovered);
    publish_with_retries(recovered, "app", "recovered").await;

    second.start_again();
    assert_rejects(second, "separate-cluster").await;
    has_problem(recovered, "foreign-nodes").await;

    // Now both groups have a quorum and data.
    third.start_again();
    has_problem(second, "foreign-nodes").await;
    has_config(second, "app", "first").await;

    third.kill();
    assert_rejects(second, "separate-cluster").await;
    has_config(recovered, "app", "recovered").await;
    assert_undisturbed(recovered).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_copied_directory_nor_its_recovery_disturbs_the_cluster() {
    let mut cluster = cluster_with_config().await;
    let original = &mut cluster.nodes[2];
    let data = original.launch.data.with_file_name("copy");
    original.kill();
    copy_directory(&original.launch.data, &data).expect("copies");
    original.start_again();
    cluster.wait_until_whole().await;
    let provider = cluster.nodes[2].connect("provider").await;
    provider.register("orders", 1).await;

    let mut copy = NodeProcess::start_in(data, Some(&cluster.addresses()));
    assert_rejects(&copy, "wrong-address").await;
    provider.register("later", 2).await;
    all_show(&cluster.all(), "later", &Ports::from([2]), DEADLINE).await;

    recover(&mut copy);
    publish_with_retries(&copy, "app", "rehearsed").await;
    for node in cluster.nodes.iter().chain([&copy]) {
        has_problem(node, "foreign-nodes").await;
    }
    all_show(&cluster.all(), "orders", &Ports::from([1]), DEADLINE).await;
    for node in &cluster.nodes {
        has_config(node, "app", "first").await;
        assert_undisturbed(node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_has_had_only_ephemeral_instances_does_not_yield() {
    let dir = tempfile::tempdir().expect("a directory");
    let [mut used, mut stray] =
        ["used", "stray"].map(|name| NodeProcess::start_in(dir.path().join(name), None));
    used.wait_until_ready().await;
    let provider = used.connect("provider").await;
    provider.register("orders", 1).await;
    publish_with_retries(&stray, "app", "stray").await;

    let marker = used.launch.data.join("raft/in-use");
    eventually("the use is recorded", async || marker.exists()).await;
    drop(provider);
    all_show(&[&used], "orders", &Ports::new(), DEADLINE).await;
    used.stop().await;
    used.start_again();

    stray.kill();
    stray.launch.more = ["--join", &used.address, "--advertise", &stray.address]
        .map(String::from)
        .into();
    stray.start_again();
    for node in [&used, &stray] {
        has_problem(node, "foreign-nodes").await;
        assert_undisturbed(node).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_non_voter_joins_again_after_its_eviction_and_at_a_new_address() {
    let mut cluster = Cluster::start_with(&["--non-voter-timeout", "2s"]).await;
    let voter = &cluster.nodes[0];
    let is_member = async |address: &str| {
        let members = &group(voter).await.expect("answers")["members"];
        members.to_string().contains(address)
            || voter.ok("GET", "/serverlist").await.contains(address)
    };
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = start_non_voter(&cluster, dir.path());
    wait_for_role(&node, "non-voter").await;
    let id = group(&node).await.expect("answers")["memberId"].clone();

    node.kill();
    eventually("it is evicted", async || !is_member(&node.address).await).await;
    publish_with_retries(voter, "app", "first").await;
    node.start_again();
    has_config(&node, "app", "first").await;
    assert_eq!(group(&node).await.expect("answers")["memberId"], id);
    node.wait_until_ready().await;
    let provider = node.connect("provider").await;
    provider.register("orders", 1).await;
    all_show(&cluster.all(), "orders", &Ports::from([1]), DEADLINE).await;

    node.kill();
    publish_with_retries(voter, "app", "second").await;
    let mut launch = node.launch.clone();
    launch.port = free_ports(1).expect("a free port")[0];
    let advertised = launch.more.iter_mut().find(|flag| **flag == node.address);
    *advertised.expect("an address") = format!("127.0.0.1:{}", launch.port);
    let mut moved = NodeProcess::start(launch);
    // The node starts twice.
    until("it has the current config", 2 * DEADLINE, async || {
        let (_, content) = config(&moved, "app").await;
        assert_ne!(content, "first");
        (content == "second").then_some(())
    })
    .await;
    wait_for_role(&moved, "non-voter").await;
    assert!(moved.launch.data.join("raft.quarantine/1/raft").exists());
    eventually("the old address is gone", async || {
        !is_member(&node.address).await
    })
    .await;

    // It gets the address of a voter that is down, and must not replace that voter.
    moved.kill();
    cluster.nodes[2].kill();
    let mut launch = moved.launch.clone();
    launch.port = cluster.nodes[2].launch.port;
    let advertised = launch.more.iter_mut().find(|flag| **flag == moved.address);
    advertised
        .expect("an address")
        .clone_from(&cluster.nodes[2].address);
    let misplaced = NodeProcess::start(launch);
    eventually("its last address is evicted", async || {
        group(&cluster.nodes[0])
            .await
            .is_some_and(|raft| !raft["members"].to_string().contains(&moved.address))
    })
    .await;
    assert_rejects(&misplaced, "wrong-address").await;
    assert_eq!(voters(&cluster.nodes[0]).await, Some(3));
}
