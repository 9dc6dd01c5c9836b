//! `roster bench` against a small server that was written for it. Correct responses count as successes, and each kind of mistake
//! is counted as such.

#![expect(clippy::unwrap_used, reason = "in a test a panic is the report")]

mod small_http;
mod small_server;

use std::process::Stdio;

use serde_json::Value;
use small_server::{Mistake, SmallServer};

/// Returns whether the command succeeded, and the first run of its report.
async fn bench(mistake: Mistake, arguments: &[&str]) -> (bool, Value) {
    let server = SmallServer::start(mistake).await;
    run(arguments, ["--server", &server.main_address()]).await
}

/// The same against a cluster. One server plays all nodes, so they always agree.
async fn bench_cluster(mistake: Mistake, nodes: usize, arguments: &[&str]) -> (bool, Value) {
    let server = SmallServer::start(mistake).await;
    let servers = vec![server.main_address(); nodes].join(",");
    run(arguments, ["--servers", &servers]).await
}

async fn run(arguments: &[&str], target: [&str; 2]) -> (bool, Value) {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_roster"));
    command.arg("bench").args(arguments).arg("--json").args(target);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    let errors = String::from_utf8_lossy(&output.stderr).into_owned();
    let report: Value = serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}{errors}"));
    (output.status.success(), report["runs"][0].clone())
}

fn failures(run: &Value) -> (u64, u64, u64) {
    let count = |name: &str| run[name].as_u64().unwrap();
    (count("errors"), count("wrong"), count("lost"))
}

const PUSH: &[&str] = &["push", "--subscribers", "5", "--instances", "3", "--rounds", "4", "--pause", "20ms"];
const CHURN: &[&str] = &["churn", "--connections", "6", "--services", "8", "--duration", "400ms", "--pause", "1ms"];
const STORM: &[&str] = &["storm", "--clients", "20", "--services", "4", "--subscribers", "40", "--settle", "100ms"];

const SMALL_HTTP: &[&str] = &["--connections", "3", "--instances", "20", "--services", "7", "--count", "100"];
/// Forty instances send heartbeats. There are as many services.
const HELD: &[&str] = &[
    "beat",
    "--hold",
    "--connections",
    "3",
    "--instances",
    "20",
    "--interval",
    "200ms",
    "--duration",
    "400ms",
    "--settle",
    "1ms",
    "--services",
];

#[tokio::test(flavor = "multi_thread")]
async fn every_workload_succeeds_against_a_correct_server() {
    let small = ["--connections", "2", "--in-flight", "2", "--count", "100"];
    let workloads = [
        [&["register"], &small[..]].concat(),
        [&["query", "--instances", "7"], &small[..]].concat(),
        vec!["hold", "--connections", "5", "--duration", "100ms", "--settle", "10ms"],
        vec![
            "hold",
            "--connections",
            "4",
            "--instances-per-connection",
            "6",
            "--services",
            "4",
            "--duration",
            "100ms",
            "--settle",
            "10ms",
        ],
        [&["http-register"], SMALL_HTTP].concat(),
        [&["http-register", "--same"], SMALL_HTTP].concat(),
        vec!["http-query", "--instances", "7", "--connections", "3", "--count", "100"],
        [&["beat"], SMALL_HTTP].concat(),
        [&["beat", "--full"], SMALL_HTTP].concat(),
        [HELD, &["7"]].concat(),
        PUSH.to_vec(),
        CHURN.to_vec(),
        STORM.to_vec(),
    ];
    for mut workload in workloads {
        if [PUSH, CHURN, STORM].iter().any(|pushes| workload.starts_with(pushes)) {
            workload.extend(["--wait", "20s"]);
        }
        let (success, run) = bench(Mistake::None, &workload).await;
        assert_eq!(failures(&run), (0, 0, 0), "{workload:?}: {run}");
        assert!(success, "{workload:?}: {run}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scale_starts_its_own_nodes_and_compares_two_binaries() {
    let small = ["--connections", "3", "--instances-per-connection", "20", "--services", "10", "--queries", "50"];
    let binary = env!("CARGO_BIN_EXE_roster");
    let short = ["scale", "--duration", "1500ms", "--settle", "10ms", "--binary", binary];
    let (success, run) = run(&[&short[..], &small].concat(), ["--against", binary]).await;
    assert!(success && failures(&run) == (0, 0, 0), "{run}");
    for figure in [
        "idle_rss_bytes",
        "load_slowest_registration_us",
        "rss_bytes_per_instance",
        "change_cpu_percent",
        "change_disk_bytes_per_second",
        "change_slowest_query_us",
        "loss_slowest_query_us",
    ] {
        assert!(run[figure].is_number(), "{figure}: {run}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn each_push_is_measured_once_for_each_subscriber() {
    let (_, run) = bench(Mistake::None, PUSH).await;
    assert_eq!(run["pushes_expected"], 20);
    assert_eq!(run["ops"], 20);
    assert!(run["latency_us"]["p50"].is_u64());
}

const CONVERGENCE: &[&str] = &["convergence", "--subscribers", "2", "--rounds", "4", "--pause", "20ms"];

#[tokio::test(flavor = "multi_thread")]
async fn convergence_is_measured_at_the_subscribers_of_the_other_nodes() {
    let (success, run) = bench_cluster(Mistake::None, 3, &[CONVERGENCE, &["--wait", "20s"]].concat()).await;
    assert!(success, "{run}");
    assert_eq!((&run["pushes_expected"], &run["ops"]), (&16.into(), &16.into()), "{run}");
    assert!(run["latency_us"]["p99"].is_u64() && run["from_request_p99_us"].is_u64(), "{run}");
    let (success, run) = bench_cluster(Mistake::DropPushes, 3, &[CONVERGENCE, &["--wait", "500ms"]].concat()).await;
    assert!(!success && failures(&run).2 > 0, "{run}");
}

#[tokio::test(flavor = "multi_thread")]
async fn workloads_use_all_nodes_of_a_cluster() {
    for workload in [
        &["register", "--connections", "4", "--count", "50"][..],
        &["query", "--connections", "4", "--count", "50"],
        &["http-query", "--connections", "4", "--count", "50"],
        PUSH,
        CHURN,
    ] {
        let (success, run) = bench_cluster(Mistake::None, 2, workload).await;
        assert!(success, "{workload:?}: {run}");
        assert_eq!(run["server"].as_str().unwrap().split(',').count(), 2, "one run against both: {run}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_pushes_are_counted_as_lost() {
    for workload in [PUSH, CHURN, STORM] {
        // The pushes never arrive, however long the command waits.
        let workload = [workload, &["--wait", "500ms"]].concat();
        let (success, run) = bench(Mistake::DropPushes, &workload).await;
        let (errors, wrong, lost) = failures(&run);
        assert!(!success && lost > 0, "{workload:?}: {run}");
        assert_eq!((errors, wrong), (0, 0), "{workload:?}: {run}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_with_missing_instances_are_counted_as_wrong() {
    let (success, run) = bench(Mistake::HideHostSometimes, &["query", "--count", "100"]).await;
    let (errors, wrong, lost) = failures(&run);
    assert!(!success && wrong > 0, "{run}");
    assert_eq!((errors, lost), (0, 0), "{run}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_mistake_over_http_is_counted_as_such() {
    for (mistake, workload) in [
        (Mistake::HideHostSometimes, &["http-query", "--connections", "2", "--count", "100"][..]),
        (Mistake::ForgetSometimes, &["beat", "--connections", "2", "--instances", "10", "--count", "100"]),
        (Mistake::ForgetSometimes, &[HELD, &["7"]].concat()),
    ] {
        let (success, run) = bench(mistake, workload).await;
        let (errors, wrong, lost) = failures(&run);
        assert!(!success && wrong > 0, "{workload:?}: {run}");
        assert_eq!((errors, lost), (0, 0), "{workload:?}: {run}");
    }
    let (success, run) = bench(Mistake::RefuseSometimes, &[&["http-register"], SMALL_HTTP].concat()).await;
    let (errors, wrong, lost) = failures(&run);
    assert!(!success && errors > 0, "{run}");
    assert_eq!((wrong, lost), (0, 0), "{run}");
}

#[tokio::test(flavor = "multi_thread")]
async fn beat_hold_sends_one_heartbeat_for_each_instance_and_interval() {
    let (_, run) = bench(Mistake::None, &[HELD, &["7"]].concat()).await;
    assert_eq!(run["ops"], 40, "{run}");
    assert_eq!(run["instances"], 20, "{run}");
}

#[tokio::test(flavor = "multi_thread")]
async fn instances_that_are_missing_after_a_hold_are_counted_as_lost() {
    // More than twenty services, because every twentieth query returns a wrong list.
    let workload = [HELD, &["20"]].concat();
    let (success, run) = bench(Mistake::HideHostSometimes, &workload).await;
    let (errors, wrong, lost) = failures(&run);
    assert!(!success && lost > 0, "{run}");
    assert_eq!((errors, wrong), (0, 0), "{run}");
}

#[tokio::test(flavor = "multi_thread")]
async fn refused_requests_are_counted_as_errors() {
    let (success, run) = bench(Mistake::RefuseSometimes, &["register", "--count", "200"]).await;
    let (errors, wrong, lost) = failures(&run);
    assert!(!success && errors > 0, "{run}");
    assert_eq!((wrong, lost), (0, 0), "{run}");
    // Each of the 32 workers also sends a request before the measured ones, which may be refused.
    assert!((200..=232).contains(&(run["ops"].as_u64().unwrap() + errors)), "{run}");
}

/// Runs a workload that starts its own nodes. Returns its report.
async fn with_own_nodes(arguments: &[&str]) -> Value {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_roster"));
    command.args(["bench", "--json"]).args(arguments);
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{errors}{}", String::from_utf8_lossy(&output.stdout));
    serde_json::from_slice(&output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn persist_starts_its_own_nodes() {
    let report = with_own_nodes(&["persist", "--writers", "1,8", "--duration", "1s", "--snapshot-entries", "20"]).await;
    assert_eq!(report["runs"].as_array().unwrap().len(), 2, "{report}");
    for (run, writers) in report["runs"].as_array().unwrap().iter().zip([1, 8]) {
        assert_eq!((failures(run), &run["writers"]), ((0, 0, 0), &writers.into()), "{run}");
        for figure in ["ops", "snapshots", "fdatasync_p50_us", "node3_rss_bytes_after"] {
            assert!(run[figure].as_u64().unwrap() > 0, "{figure}: {run}");
        }
        assert!(run["p50_to_fdatasync"].as_f64().unwrap() > 0.0, "{run}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nacos_and_xds_clients_get_all_changes() {
    let report = with_own_nodes(&["xds", "--clients", "20", "--rounds", "3", "--settle", "100ms"]).await;
    let runs = report["runs"].as_array().unwrap();
    assert_eq!(runs.len(), 2, "{report}");
    for run in runs {
        assert_eq!((failures(run), &run["ops"]), ((0, 0, 0), &60.into()), "{run}");
        assert!(run["latency_us"]["p50"].as_u64().unwrap() > 0, "{run}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn checks_are_compared_with_a_loop_that_only_connects() {
    let report = with_own_nodes(&["probe", "--instances", "50", "--duration", "6s", "--settle", "10ms"]).await;
    let runs = report["runs"].as_array().expect("runs");
    assert_eq!(runs.len(), 2, "{report}");
    for run in runs {
        assert!(run["ops"].as_u64() > Some(0) && run["cpu_us_per_probe"].is_number(), "{report}");
    }
}
