//! `roster bench` against real nodes, and the cost guard.

#![expect(clippy::unwrap_used, reason = "in a test a panic is the report")]

mod cost;

use std::process::Command;

use roster_bench::TemporaryCluster;
use roster_net::http::plaintext_client_builder;
use roster_process::ClusterSize;
use serde_json::Value;

const ROSTER: &str = env!("CARGO_BIN_EXE_roster");

/// Runs `roster bench` with these arguments, which are separated by spaces, and some more. Returns
/// whether it succeeded, and the runs of its report.
async fn run(arguments: &str, more: &[&str]) -> (bool, Value) {
    let mut command = Command::new(ROSTER);
    command
        .args(["bench", "--json"])
        .args(arguments.split(' '))
        .args(more);
    let output = tokio::task::spawn_blocking(move || command.output())
        .await
        .unwrap()
        .unwrap();
    let [text, errors] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    let report: Value =
        serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}{errors}"));
    (output.status.success(), report["runs"].clone())
}

/// Starts a cluster, and waits until all its nodes are ready.
fn start(nodes: usize) -> TemporaryCluster {
    let cluster = TemporaryCluster::start(
        ROSTER.as_ref(),
        ClusterSize::voters(nodes),
        &std::env::temp_dir(),
        &[],
    )
    .unwrap();
    for address in cluster.addresses() {
        let health = Command::new(ROSTER)
            .args([
                "health",
                "--ready",
                "--wait",
                "--timeout",
                "60s",
                "--server",
                &address,
            ])
            .output()
            .unwrap();
        assert!(health.status.success(), "{health:?}");
    }
    cluster
}

/// Runs a workload against all nodes of a cluster. Returns whether the command succeeded, and the
/// first run of its report.
async fn bench(cluster: &TemporaryCluster, arguments: &str) -> (bool, Value) {
    let (success, runs) = run(arguments, &["--servers", &cluster.addresses().join(",")]).await;
    (success, runs[0].clone())
}

/// Runs a workload that starts its own nodes, and returns its two runs.
async fn with_own_nodes(arguments: &str, more: &[&str]) -> [Value; 2] {
    let (success, runs) = run(arguments, more).await;
    assert!(success && runs.as_array().unwrap().len() == 2, "{runs}");
    [runs[0].clone(), runs[1].clone()]
}

fn failures(run: &Value) -> (u64, u64, u64) {
    let count = |name: &str| run[name].as_u64().unwrap();
    (count("errors"), count("wrong"), count("lost"))
}

const PUSH: &str = "push --subscribers 5 --instances 3 --rounds 4 --pause 20ms";

const SMALL_HTTP: &str = "--connections 3 --instances 20 --services 7 --count 100";
/// Twenty instances send two heartbeats each.
const HELD: &str =
    "beat --hold --connections 3 --instances 20 --interval 200ms --duration 400ms --settle 1ms";

#[tokio::test(flavor = "multi_thread")]
async fn every_workload_succeeds_against_a_node() {
    let node = start(1);
    for workload in [
        "register --connections 2 --in-flight 2 --count 100",
        "register --new-services --connections 2 --in-flight 2 --count 100",
        "query --instances 30 --connections 2 --count 10 --no-gzip",
        "query --instances 7 --connections 2 --in-flight 2 --count 100",
        "hold --connections 5 --duration 100ms --settle 10ms",
        "hold --connections 4 --instances-per-connection 6 --services 4 --duration 100ms --settle \
         10ms",
        &format!("http-register {SMALL_HTTP}"),
        &format!("http-register --same {SMALL_HTTP}"),
        "http-query --instances 7 --connections 3 --count 100",
        &format!("beat {SMALL_HTTP}"),
        &format!("beat --full {SMALL_HTTP}"),
        &format!("{HELD} --services 7"),
        &format!("{PUSH} --wait 20s"),
    ] {
        let (success, run) = bench(&node, workload).await;
        assert_eq!(failures(&run), (0, 0, 0), "{workload:?}: {run}");
        assert!(success, "{workload:?}: {run}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fleet_has_right_lists_after_each_phase() {
    let (_, runs) = run(
        "fleet --clients 60 --services 8 --subscriptions 3 --rest 10ms --leases 10ms --non-voters \
         1",
        &[],
    )
    .await;
    let run = &runs[0];
    // A busy machine may cause suspicions and elections, which count as wrong.
    assert!(
        run["lost"] == 0 && !run["notes"].to_string().contains("vanished"),
        "{run}"
    );
    for phase in ["cold_start", "rolling_update", "kill"] {
        let figure = |name: &str| run[format!("{phase}_{name}")].as_f64().unwrap();
        assert!(
            figure("plain_bytes") > 100_000.0 && figure("lock_seconds") > 0.0,
            "{phase}: {run}"
        );
        assert!(
            (1.0..figure("plain_bytes") / 2.0).contains(&figure("wire_bytes")),
            "{phase}: {run}"
        );
        assert!(figure("generator_max_delay_us") >= 0.0, "{phase}: {run}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scale_starts_its_own_nodes_and_compares_two_binaries() {
    let small = "--connections 3 --instances-per-connection 20 --services 10 --queries 50";
    let (short, binary) = (
        format!("scale --duration 1500ms --settle 10ms {small}"),
        ROSTER,
    );
    let [run, _] = with_own_nodes(&short, &["--binary", binary, "--against", binary]).await;
    assert_eq!(failures(&run), (0, 0, 0), "{run}");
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
    let (_, run) = bench(&start(1), PUSH).await;
    assert_eq!(run["pushes_expected"], 20);
    assert_eq!(run["ops"], 20);
    assert!(run["latency_us"]["p50"].is_u64());
}

const CONVERGENCE: &str = "convergence --subscribers 2 --rounds 4 --pause 20ms";

#[tokio::test(flavor = "multi_thread")]
async fn convergence_is_measured_at_the_subscribers_of_the_other_nodes() {
    let (success, run) = bench(&start(3), &format!("{CONVERGENCE} --wait 20s")).await;
    assert!(success, "{run}");
    assert_eq!(
        (&run["pushes_expected"], &run["ops"]),
        (&16.into(), &16.into()),
        "{run}"
    );
    assert!(
        run["latency_us"]["p99"].is_u64() && run["from_request_p99_us"].is_u64(),
        "{run}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_pushes_are_counted_as_lost() {
    let node = start(1);
    let url = format!(
        "http://{}/nacos/v1/ns/operator/switches?entry=pushEnabled&value=false",
        node.addresses()[0]
    );
    plaintext_client_builder()
        .build()
        .unwrap()
        .put(url)
        .send()
        .await
        .unwrap()
        .error_for_status()
        .unwrap();
    let (success, run) = bench(&node, &format!("{PUSH} --wait 500ms")).await;
    assert!(!success && failures(&run).2 > 0, "{run}");
}

#[tokio::test(flavor = "multi_thread")]
async fn beat_hold_sends_one_heartbeat_for_each_instance_and_interval() {
    let (_, run) = bench(&start(1), &format!("{HELD} --services 7")).await;
    assert_eq!(run["ops"], 40, "{run}");
    assert_eq!(run["instances"], 20, "{run}");
}

#[tokio::test(flavor = "multi_thread")]
async fn persist_starts_its_own_nodes() {
    let runs = with_own_nodes(
        "persist --writers 1,8 --count 400 --snapshot-entries 20",
        &[],
    )
    .await;
    for (run, writers) in runs.iter().zip([1, 8]) {
        assert_eq!(
            (failures(run), &run["writers"]),
            ((0, 0, 0), &writers.into()),
            "{run}"
        );
        for figure in [
            "ops",
            "snapshots",
            "fdatasync_p50_us",
            "node3_rss_bytes_after",
        ] {
            assert!(run[figure].as_u64().unwrap() > 0, "{figure}: {run}");
        }
        assert!(run["p50_to_fdatasync"].as_f64().unwrap() > 0.0, "{run}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn persist_compares_two_binaries() {
    let runs = with_own_nodes("persist --rounds 1 --percent 1", &["--against", ROSTER]).await;
    for run in runs {
        for figure in [
            "single_writer_at_leader_p50_us",
            "small_state_cpu_per_write_us",
            "configs_cpu_per_write_us",
            "large_state_bytes_per_write",
            "large_state_restart_us",
        ] {
            assert!(run[figure].as_f64().unwrap() > 0.0, "{figure}: {run}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn configs_compares_two_binaries() {
    let runs = with_own_nodes("configs --rounds 1 --percent 1", &["--against", ROSTER]).await;
    for run in runs {
        for figure in [
            "cpu_per_listener_20kb_us",
            "cpu_per_listener_200kb_us",
            "slow_readers_peak_rss_bytes",
            "catch_up_us",
            "apply_us",
        ] {
            assert!(run[figure].as_f64().unwrap() > 0.0, "{figure}: {run}");
        }
        assert_eq!(run["slow_readers_failed"], 0.0, "{run}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn workloads_use_all_nodes_of_a_cluster() {
    let cluster = start(3);
    for workload in [
        "register --connections 4 --count 50",
        "query --connections 4 --count 50",
        "http-query --connections 4 --count 50",
        PUSH,
    ] {
        let (success, run) = bench(&cluster, workload).await;
        assert!(success, "{workload:?}: {run}");
        assert_eq!(
            run["server"].as_str().unwrap().split(',').count(),
            3,
            "one run against all: {run}"
        );
    }
}
