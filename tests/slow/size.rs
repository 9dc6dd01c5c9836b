//! Measures a cluster with 100,000 instances: its cost while nothing changes, the start of a node,
//! and the time until subscribers on other nodes get a change.

use std::{process::Stdio, time::Duration};

use roster_process::{ChildProcess, ProcessStats};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::support::{
    Cluster, DEADLINE, MACHINE, Node, NodeProcess, TIMEOUT_FACTOR, call, eventually, metric,
    roster, until,
};

const CONNECTIONS: usize = 100;
const INSTANCES_EACH: usize = 1_000;
/// Each client registers ten instances of each service.
const SERVICES: usize = 100;
const INSTANCES: usize = CONNECTIONS * INSTANCES_EACH;
/// For how long the idle cluster is measured.
const IDLE_TIME: Duration = Duration::from_secs(30);
/// How many bytes per second an idle node may send to each other node.
const IDLE_BYTES: f64 = 5_000.0;
/// How long a restarted node may take to load everything from the others.
const READY: Duration = Duration::from_secs(2);
/// Upper limit for the slowest of 100 changes, in microseconds.
const CONVERGENCE: u64 = 15_000;

/// Starts clients that register all instances through these nodes, and keep them.
fn hold(nodes: &[NodeProcess]) -> ChildProcess {
    let addresses: Vec<&str> = nodes.iter().map(|node| node.address.as_str()).collect();
    let [connections, each, services] =
        [CONNECTIONS, INSTANCES_EACH, SERVICES].map(|count| count.to_string());
    let mut command = roster();
    command.args([
        "bench",
        "hold",
        "--servers",
        &addresses.join(","),
        "--connections",
        &connections,
    ]);
    command.args(["--instances-per-connection", &each, "--services", &services]);
    command.args(["--duration", "1h", "--json"]);
    ChildProcess(command.stdout(Stdio::null()).spawn().expect("starts"))
}

async fn holds_all(node: &Node) -> bool {
    call(&node.address, "GET", "/metrics", "")
        .await
        .is_ok_and(|(_, page)| metric(&page, "roster_instances", "") as usize == INSTANCES)
}

/// Whether this node and all others have the same data, and have compared it since.
async fn agrees(node: &Node) -> bool {
    let Some(cluster) = node.cluster().await else {
        return false;
    };
    let is_recent = |millis: &Value| millis.as_u64().is_some_and(|millis| millis < 6_000);
    let members = cluster["peers"].as_array().expect("members");
    members.iter().all(|member| {
        member["pendingChanges"] == 0
            && is_recent(&member["outboundSyncAgeMillis"])
            && is_recent(&member["inboundSyncAgeMillis"])
    })
}

async fn measure_idle(cluster: &Cluster) {
    let sent = async |node: &NodeProcess| {
        metric(
            &node.metrics().await,
            "roster_peer_bytes_total",
            "direction=\"sent\"",
        )
    };
    let stats = |node: &NodeProcess| ProcessStats::take(node.pid()).expect("a process");
    let mut before = Vec::new();
    for node in &cluster.nodes {
        before.push((sent(node).await, stats(node), Instant::now()));
    }
    sleep(IDLE_TIME).await;
    for (node, (bytes, busy, began)) in cluster.nodes.iter().zip(before) {
        let seconds = began.elapsed().as_secs_f64();
        let to_each = (sent(node).await - bytes) / seconds / 2.0;
        let busy = stats(node).cpu_since(&busy).as_secs_f64() / seconds * 1_000.0;
        eprintln!(
            "idle, {} sends {to_each:.0} bytes a second to each other and uses {busy:.1} ms CPU a \
             second",
            node.address
        );
        assert!(to_each < IDLE_BYTES, "{to_each} bytes a second");
    }
}

/// Restarts a node, and checks that it rejects queries until it is ready. Returns how long that
/// took.
async fn measure_start(node: &mut NodeProcess) -> Duration {
    node.stop().await;
    let began = Instant::now();
    node.start_again();
    let mut rejected = 0;
    while !node.is_ready().await {
        let list = call(
            &node.address,
            "GET",
            "/nacos/v1/ns/service/list?pageNo=1&pageSize=1",
            "",
        )
        .await;
        match list {
            Ok((503, _)) => rejected += 1,
            Ok((200, _)) => assert!(
                node.is_ready().await,
                "the node returned a list before it was ready"
            ),
            Ok((status, body)) => panic!("{status}: {body}"),
            Err(_) => {}
        }
        assert!(began.elapsed() < DEADLINE, "ready");
    }
    let took = began.elapsed();
    eprintln!(
        "a node with {INSTANCES} instances on the others was ready after {took:.2?} ({rejected} \
         queries were rejected)"
    );
    took
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a minute, and alone; run by make verify-all"]
async fn an_idle_cluster_with_100_000_instances_costs_little_and_a_restarted_node_loads_them_quickly()
 {
    let _alone = MACHINE.write().await;
    let mut cluster = Cluster::start().await;
    let began = Instant::now();
    let _bench = hold(&cluster.nodes[..2]);
    for node in &cluster.nodes {
        until(
            "the node has all instances",
            DEADLINE * TIMEOUT_FACTOR,
            async || holds_all(node).await.then_some(()),
        )
        .await;
    }
    eprintln!(
        "{INSTANCES} instances were on all nodes after {:.1?}",
        began.elapsed()
    );
    for node in &cluster.nodes {
        eventually("the nodes have the same data", async || agrees(node).await).await;
    }
    measure_idle(&cluster).await;
    let took = measure_start(&mut cluster.nodes[2]).await;
    assert!(
        holds_all(&cluster.nodes[2]).await,
        "a ready node has all instances"
    );
    // A ready node accepts clients.
    cluster.nodes[2].connect("Nacos-Rust-Client:0.8.3").await;
    assert!(took < READY * TIMEOUT_FACTOR, "ready after {took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "alone; run by make verify-all"]
async fn a_change_reaches_subscribers_of_other_nodes_quickly() {
    let _alone = MACHINE.write().await;
    let cluster = Cluster::start().await;
    let mut command = roster();
    command.args([
        "bench",
        "convergence",
        "--json",
        "--servers",
        &cluster.addresses(),
    ]);
    let output = tokio::task::spawn_blocking(move || command.output())
        .await
        .expect("runs")
        .expect("runs");
    let report: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let run = &report["runs"][0];
    eprintln!(
        "convergence in microseconds: {}, of {} pushes",
        run["latency_us"], run["ops"]
    );
    assert!(output.status.success(), "{run}");
    let p99 = run["latency_us"]["p99"].as_u64().expect("a number");
    assert!(p99 < CONVERGENCE * u64::from(TIMEOUT_FACTOR), "{p99} µs");
}
