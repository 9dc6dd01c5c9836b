//! The log or the files of a node block. The node goes on, counts what it drops, and shows the gaps
//! when it can write again.

use std::{path::Path, process::Stdio, sync::mpsc::sync_channel};

use futures_util::future::join_all;
use roster_chaos::shim::{self, ShimFault};
use roster_process::{ChildProcess, NodeLauncher, free_ports};
use rustix::process::Signal;
use serde_json::Value;

use crate::support::{
    Cluster, DEADLINE, LONG_WRITE_TIMEOUT, Node, call, call_within, eventually, has_config, leader,
    metric, publish_with_retries, random_text, roster, run_at, send_lines, until,
};

/// A request that logs one line, which contains [`LOGGED_TEXT`].
const LOGGING_REQUEST: &str = "/nacos/v1/ns/operator/log?logName=naming-main&logLevel=INFO";
const LOGGED_TEXT: &str = "log level set";
const AUDIT_TRAIL: &str = "/roster/v1/access/audit?limit=1000";

/// Sends a request that must be answered, even if it first waits for a stalled writer.
async fn ask(address: &str, method: &str, target: &str, body: &str) -> (u16, String) {
    call_within(DEADLINE, address, method, target, body)
        .await
        .unwrap_or_else(|error| panic!("{method} {target} is not answered: {error}"))
}

/// How many entries for this output a node has dropped.
async fn dropped(address: &str, output: &str) -> u64 {
    let (_, page) = ask(address, "GET", "/metrics", "").await;
    metric(&page, "roster_dropped_entries_total", output) as u64
}

/// A node whose log is a pipe that nobody reads.
struct UnreadNode {
    child: ChildProcess,
    address: String,
}

impl UnreadNode {
    async fn start(data: &Path, log_format: &str) -> Self {
        let port = free_ports(1).expect("a free port")[0];
        let mut launcher = NodeLauncher::new(roster(), port, data);
        launcher
            .command
            .args(["--log-format", log_format])
            .stderr(Stdio::piped());
        let child = launcher.start().expect("starts");

        let address = format!("127.0.0.1:{port}");
        eventually("the node is ready", async || {
            let answer = call(&address, "GET", "/nacos/v3/admin/core/state/readiness", "").await;
            answer.is_ok_and(|(status, _)| status == 200)
        })
        .await;
        Self { child, address }
    }

    /// Makes the node log until it drops lines. Returns the number of requests.
    async fn overflow_log(&self) -> u64 {
        let mut requests = 0;
        while dropped(&self.address, "log").await == 0 {
            assert!(requests < 50_000, "the queue has no bound");
            for _ in 0..100 {
                assert_eq!(ask(&self.address, "PUT", LOGGING_REQUEST, "").await.0, 200);
                requests += 1;
            }
        }
        requests
    }
}

#[tokio::test]
async fn a_log_that_nobody_reads_blocks_no_request_and_shows_its_gap() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = UnreadNode::start(dir.path(), "json").await;
    let requests = node.overflow_log().await;

    let (sender, lines) = sync_channel(1_000);
    send_lines(node.child.0.stderr.take().expect("piped"), sender);
    let mut logged = 0;
    let gap: Value = loop {
        let line = lines.recv_timeout(DEADLINE).expect("a line about the gap");
        if line.contains("lines are missing here") {
            break serde_json::from_str(&line).expect("JSON");
        }
        logged += u64::from(line.contains(LOGGED_TEXT));
    };

    // The node may have dropped other lines too.
    let missing = gap["fields"]["missing"].as_u64().expect("a number");
    assert!(logged + missing >= requests, "{logged} lines, and {gap}");
    assert!(missing <= dropped(&node.address, "log").await, "{gap}");
}

#[tokio::test]
async fn a_node_stops_although_nobody_reads_its_log() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = UnreadNode::start(dir.path(), "text").await;
    node.overflow_log().await;

    node.child.signal(Signal::TERM).expect("a process");

    let status = until("the node stops", DEADLINE, async || {
        node.child.0.try_wait().expect("a process")
    })
    .await;
    assert!(status.success(), "{status}");
}

/// Starts three nodes that have their logs in this folder of their data directories. Faults hit all
/// files in it.
async fn start_cluster(dir: &Path, folder: &str) -> Cluster {
    let shim = shim::install(dir).expect("a library");
    let mut cluster = Cluster::launch_with(&[LONG_WRITE_TIMEOUT; 3], Some(&shim));
    cluster.wait_until_whole().await;

    for node in &mut cluster.nodes {
        node.kill();
        node.limit_faults_to(folder);
        node.move_log_to(folder);
        node.start_again();
    }
    cluster.wait_until_whole().await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn a_leader_whose_disk_and_log_hang_is_replaced_and_takes_writes() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = start_cluster(dir.path(), "raft").await;
    let frozen = &cluster.nodes[leader(&cluster.nodes).await];

    frozen.start_fault(ShimFault::Freeze);

    for node in &cluster.nodes {
        let content = random_text(8);
        publish_with_retries(node, "while-frozen", &content).await;
        has_config(frozen, "while-frozen", &content).await;
    }

    // The lines from that time were kept.
    let logged = frozen.log().len();
    frozen.start_fault(ShimFault::Nothing);
    eventually("the log goes on", async || frozen.log().len() > logged).await;
    assert_eq!(dropped(&frozen.address, "log").await, 0);
}

/// Creates services with large audit entries, until the node drops some. Returns their number.
async fn overflow_audit_trail(node: &Node) -> u64 {
    let body = format!("metadata=pad%3D{}", "x".repeat(15_000));
    let mut requests = 0;
    while dropped(&node.address, "audit").await < 3 {
        assert!(requests < 1_000, "the queue has no bound");
        // Several at once, because each change takes a while to reach a node whose disk hangs.
        let batch = requests..requests + 8;
        requests = batch.end;
        let creations = batch.map(async |number| {
            let target = format!("/nacos/v1/ns/service?serviceName=s{number}&protectThreshold=0");
            ask(&node.address, "POST", &target, &body).await
        });
        join_all(creations).await;
    }
    requests
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn a_node_with_a_frozen_volume_answers_and_shows_the_gap_in_its_audit_trail() {
    let dir = tempfile::tempdir().expect("a directory");
    let cluster = start_cluster(dir.path(), "").await;
    let frozen = &cluster.nodes[(leader(&cluster.nodes).await + 1) % 3];
    let address = &frozen.address;

    frozen.start_fault(ShimFault::Freeze);

    // This list has the lost instances, so it needs the flight recorder, which has a new event.
    let register = "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.1&port=80";
    assert_eq!(ask(address, "POST", register, "").await.0, 200);
    eventually("the instance is listed", async || {
        let list = "/roster/v1/services/instances?service=orders";
        ask(address, "GET", list, "").await.1.contains("10.0.0.1")
    })
    .await;

    let requests = overflow_audit_trail(frozen).await;
    publish_with_retries(frozen, "while-frozen", "1").await;
    let (status, error) = ask(address, "GET", AUDIT_TRAIL, "").await;
    assert_eq!(status, 500, "{error}");
    assert!(error.contains("disk of this node hangs"), "{error}");

    frozen.start_fault(ShimFault::Nothing);

    let report = until("the trail can be read", DEADLINE, async || {
        let (status, body) = ask(address, "GET", AUDIT_TRAIL, "").await;
        (status == 200).then(|| serde_json::from_str::<Value>(&body).expect("JSON"))
    })
    .await;
    let missing = dropped(address, "audit").await;
    assert_eq!(count_requests(&report, "gap"), missing);
    assert!(count_requests(&report, "createService") + missing > requests);

    let printed = run_at(frozen, "audit --service unknown");
    let summary = format!("entries that could not be written: {missing}");
    assert!(printed.contains(&summary), "{printed}");
}

/// For how many requests the entries with this operation stand. Replicated records do not count.
fn count_requests(report: &Value, operation: &str) -> u64 {
    let entries = report["changes"].as_array().expect("entries");
    entries
        .iter()
        .filter(|entry| entry["operation"] == operation && entry["partial"] == false)
        .map(|entry| entry["count"].as_u64().expect("a number"))
        .sum()
}
