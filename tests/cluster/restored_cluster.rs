//! A restored or recovered cluster sends no empty list until its clients have had time to register
//! again.

use std::path::Path;

use serde_json::json;

use crate::support::{
    DEADLINE, Launch, Node, NodeProcess, Ports, all_show, client, eventually, path, put_done,
    register, run_backup, run_cluster, subscribe,
};

const LIST: &str = "/nacos/v1/ns/instance/list?serviceName=";
const SHORT_LEASES: &str = "java=1s,go=1s,python=1s,rust=1s,csharp=1s,other=1s";

/// The status of a query for a service that has no instances.
async fn status_of_empty_list(node: &Node) -> u16 {
    node.http("GET", &format!("{LIST}unknown")).await.0
}

/// Kills a node, and replaces its data by a backup in `dir`.
fn kill_and_restore(node: &mut NodeProcess, dir: &Path) {
    let file = dir.join("backup");
    run_backup(&["create", path(&file), "--server", &node.address]).expect("copies");
    node.kill();

    node.launch.data = dir.join("restored");
    let data = path(&node.launch.data);
    let place = ["--data", data, "--advertise", &node.address];
    run_backup(&[&["restore", path(&file)], &place[..]].concat()).expect("restores");
}

async fn restart(node: &mut NodeProcess, more: &[&str]) {
    node.kill();
    node.launch.more = more.iter().map(ToString::to_string).collect();
    node.start_again();
    node.wait_until_ready().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_node_and_the_nodes_that_join_it_send_no_empty_list() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = NodeProcess::start_single(dir.path().join("old"), &[]).await;
    put_done(&node, "ledger", 1, 1).await;
    assert_eq!(status_of_empty_list(&node).await, 200, "a new cluster");

    kill_and_restore(&mut node, dir.path());
    node.start_again();
    node.wait_until_ready().await;
    let joined = NodeProcess::start(Launch::joining(dir.path().join("joined"), &node.address));
    joined.wait_until_ready().await;

    for node in [&node, &joined] {
        for target in [
            &format!("{LIST}orders"),
            &format!("{LIST}orders&udpPort=1&clientIP=127.0.0.1"),
            "/roster/v1/instances?service=orders",
            "/roster/v1/watch",
            "/nacos/prometheus",
        ] {
            assert_eq!(node.http("GET", target).await.0, 503, "{target}");
        }

        let sdk = node.connect("Nacos-Java-Client:v2.5.1").await;
        let body = |subscribe| json!({"serviceName": "orders", "subscribe": subscribe});
        for kind in ["ServiceQueryRequest", "SubscribeServiceRequest"] {
            let answer = sdk.call(kind, body(true)).await.expect("answered");
            assert_eq!(answer["errorCode"], 503, "{answer}");
        }
        let answer = sdk.call("SubscribeServiceRequest", body(false)).await;
        assert_eq!(answer.expect("answered")["resultCode"], 200);

        // All instances of a persistent service are known, so its empty lists are true.
        let list = node.get(&format!("{LIST}ledger&clusters=other")).await;
        assert_eq!(list["hosts"], json!([]));
    }

    // The providers of a service that seems to be empty may be about to return.
    let service = "/nacos/v2/ns/service?serviceName=orders";
    node.ok(
        "POST",
        &format!("{service}&ephemeral=true&protectThreshold=0.5"),
    )
    .await;
    for target in [service, "/roster/v1/services?service=orders"] {
        assert_eq!(node.http("DELETE", target).await.0, 503, "{target}");
    }
    let findings = node.get("/roster/v1/doctor").await.to_string();
    assert!(findings.contains("awaiting-registrations"), "{findings}");

    let provider = joined.connect("Nacos-Java-Client:v2.5.1").await;
    provider.register("orders", 1).await;
    all_show(&[&node, &joined], "orders", &Ports::from([1]), DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovered_node_waits_for_one_lease_and_not_after_later_restarts() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = NodeProcess::start_single(dir.path().join("data"), &[]).await;
    node.kill();
    let data = node.launch.data.clone();
    run_cluster(&[
        "recover",
        "--data",
        path(&data),
        "--advertise",
        &node.address,
    ])
    .expect("works");

    // A restart during the wait does not end it.
    for _ in 0..2 {
        restart(&mut node, &[]).await;
        assert_eq!(status_of_empty_list(&node).await, 503);
    }

    let leases = [
        "--node-down-lease",
        SHORT_LEASES,
        "--reconnect-lease",
        SHORT_LEASES,
    ];
    restart(&mut node, &leases).await;
    eventually("the wait is over", async || {
        status_of_empty_list(&node).await == 200 && !data.join("raft/restored").exists()
    })
    .await;

    restart(&mut node, &[]).await;
    assert_eq!(status_of_empty_list(&node).await, 200);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_rust_sdk_keeps_its_list_until_a_provider_registers_again() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = NodeProcess::start_single(dir.path().join("old"), &[]).await;
    let provider = node.connect("Nacos-Java-Client:v2.5.1").await;
    provider.register("orders", 1).await;
    let consumer = client(&node.address).await;
    let listener = subscribe(&consumer, "orders").await;
    listener.wait_for(&Ports::from([1]), DEADLINE).await;

    kill_and_restore(&mut node, dir.path());
    node.start_again();
    node.wait_until_ready().await;
    eventually("the SDK has subscribed again", async || {
        let target = "/nacos/v1/ns/service/subscribers?serviceName=orders";
        node.try_get(target)
            .await
            .is_some_and(|answer| answer["count"] == 1)
    })
    .await;

    register(&client(&node.address).await, "orders", 2).await;
    listener.wait_for(&Ports::from([2]), DEADLINE).await;
    let lists = listener.lists();
    assert!(!lists.contains(&Ports::new()), "{lists:?}");
}
