//! The metrics for Prometheus and for dashboards: Roster's own, and those with the names of Nacos.

use std::collections::{BTreeMap, BTreeSet};

use roster_test_support::metric;
use serde_json::json;

use crate::support::{EmbeddedNode, Session, instance, named};

/// One line of the text format.
#[derive(Debug)]
struct Sample {
    name: String,
    labels: BTreeMap<String, String>,
    value: f64,
}

/// All samples of a page. Panics if Prometheus would reject the page: a series is repeated, a
/// series has no type, or the samples of a metric are not together.
fn samples(page: &str) -> Vec<Sample> {
    let (mut series, mut metrics, mut kind) = (BTreeSet::new(), BTreeSet::new(), ("", ""));
    let mut all = Vec::new();
    for line in page.lines().filter(|line| !line.is_empty()) {
        if let Some(of) = line.strip_prefix("# TYPE ") {
            kind = of.split_once(' ').expect("a name and a type");
            assert!(metrics.insert(kind.0), "{} begins twice", kind.0);
            continue;
        } else if line.starts_with("# HELP ") {
            continue;
        }
        let (id, value) = line.rsplit_once(' ').expect("a series and its value");
        assert!(series.insert(id), "{id} is there twice");
        let (name, labels) = id.split_once('{').unwrap_or((id, "}"));
        let suffixes = match kind.1 {
            "summary" => &["_count", "_sum", ""][..],
            "histogram" => &["_count", "_sum", "_bucket"],
            _ => &[""],
        };
        assert!(
            suffixes
                .iter()
                .any(|suffix| format!("{}{suffix}", kind.0) == name),
            "{id} is no {kind:?}"
        );
        let labels = labels
            .strip_suffix('}')
            .expect("a closing brace")
            .split_terminator("\",");
        let label = |pair: &str| {
            pair.split_once("=\"")
                .map(|(name, value)| (name.into(), value.trim_matches('"').into()))
        };
        let labels = labels
            .map(|pair| label(pair).expect("a label and its value"))
            .collect();
        all.push(Sample {
            name: name.into(),
            labels,
            value: value.parse().expect("a number"),
        });
    }
    all
}

/// The value of a dashboard panel: the sum of all samples with this name and these labels. `None`
/// if there are none.
fn panel(all: &[Sample], name: &str, labels: &[(&str, &str)]) -> Option<f64> {
    let matches = |sample: &&Sample| {
        let has = |(label, text): &(&str, &str)| {
            sample
                .labels
                .get(*label)
                .is_some_and(|value| value.contains(text))
        };
        sample.name == name && labels.iter().all(has)
    };
    all.iter()
        .filter(matches)
        .map(|sample| sample.value)
        .reduce(|a, b| a + b)
}

/// Uses a node like clients and operators do, over both protocols.
async fn use_all(node: &EmbeddedNode) -> Session {
    let session = Session::connect(node).await;
    session.client.subscribe("made", "").await;
    session.client.register("made", instance(1)).await;
    for (method, path, status) in [
        (
            "POST",
            "/nacos/v1/ns/instance?serviceName=other&ip=10.0.0.1&port=80",
            200,
        ),
        // This works as soon as there is a Raft leader.
        (
            "POST",
            "/nacos/v1/ns/instance?serviceName=kept&ip=10.0.0.1&port=80&ephemeral=false",
            200,
        ),
        ("GET", "/nacos/v1/ns/instance/list?serviceName=other", 200),
        ("GET", "/nacos/v1/ns/instance/list?serviceName=other", 200),
        ("GET", "/nacos/v1/ns/instance/list", 400),
        ("GET", "/nacos/v2/ns/instance/statuses/a%23b", 200),
        ("BREW", "/nacos/v1/ns/instance", 405),
        ("GET", "/whatever/somebody/asks", 404),
    ] {
        assert_eq!(node.http(method, path).await.0, status, "{method} {path}");
    }
    let pushed = |node: &EmbeddedNode| {
        let stats = node.stats();
        stats.pushes.acked > 0
            && stats.pending_pushes == 0
            && stats.pushes.acked == stats.pushes.sent
    };
    node.until(pushed).await;
    let body = named(
        "made",
        json!({"type": "deregisterInstance", "instance": instance(1)}),
    );
    session
        .client
        .call("InstanceRequest", body)
        .await
        .expect("deregisters");
    node.until(|node| node.stats().pushes.empty > 0 && pushed(node))
        .await;
    session
}

/// The page that dashboards for Nacos read.
const ACTUATOR: &str = "/nacos/actuator/prometheus";

#[tokio::test]
async fn dashboards_for_nacos_show_the_values_of_a_node() {
    let node = EmbeddedNode::start().await;
    let _session = use_all(&node).await;
    let page = node.ok("GET", ACTUATOR).await;
    let all = samples(&page);

    let monitor = |name| panel(&all, "nacos_monitor", &[("name", name)]);
    for (name, value) in [
        ("configCount", 0.0),
        ("serviceCount", 3.0),
        ("ipCount", 2.0),
        ("subscriberCount", 1.0),
        ("longConnection", 1.0),
        ("failedPush", 0.0),
        ("pushPendingTaskCount", 0.0),
        ("leaderStatus", 1.0),
    ] {
        assert_eq!(monitor(name), Some(value), "{name}");
    }
    assert!(monitor("totalPush") >= Some(2.0), "{page}");
    assert!(monitor("emptyPush") >= Some(1.0), "{page}");
    assert!(monitor("avgPushCost") >= Some(0.0), "{page}");
    assert!(monitor("maxPushCost") >= monitor("avgPushCost"), "{page}");

    assert!(panel(&all, "system_cpu_usage", &[]).is_some());
    assert!(panel(&all, "system_load_average_1m", &[]).is_some());
    node.stop().await;
}

#[tokio::test]
async fn dashboards_for_nacos_show_requests_by_route_and_result() {
    let node = EmbeddedNode::start().await;
    let _session = use_all(&node).await;
    let page = node.ok("GET", ACTUATOR).await;
    let all = samples(&page);

    let count = |labels: &[_]| panel(&all, "http_server_requests_seconds_count", labels);
    let list = ("uri", "/ns/instance/list");
    let get = ("method", "GET");
    let succeeded = [
        list,
        ("status", "200"),
        ("outcome", "SUCCESS"),
        ("exception", "None"),
    ];
    let rejected = [list, ("status", "400"), ("outcome", "CLIENT_ERROR")];
    assert_eq!(count(&[list, get]), Some(3.0));
    assert_eq!(count(&succeeded), Some(2.0));
    assert_eq!(count(&rejected), Some(1.0));
    for statistic in ["sum", "max"] {
        let name = format!("http_server_requests_seconds_{statistic}");
        assert!(panel(&all, &name, &[list, get]) > Some(0.0), "{page}");
    }

    // The label has the path of the route, because callers must not create series.
    let route = ("uri", "/v2/ns/instance/statuses/{key}");
    assert_eq!(count(&[route]), Some(1.0));
    assert_eq!(count(&[("uri", "UNKNOWN")]), Some(2.0));
    assert!(!page.contains("whatever") && !page.contains("BREW"));

    let writes = [("requestClass", "InstanceRequest"), ("success", "true")];
    let grpc_count = panel(&all, "grpc_server_requests_seconds_count", &writes);
    assert_eq!(grpc_count, Some(2.0));
    assert!(panel(&all, "grpc_server_requests_seconds_sum", &[]) > Some(0.0));
    node.stop().await;
}

#[tokio::test]
async fn both_pages_have_rosters_own_metrics_but_only_one_those_of_nacos() {
    let node = EmbeddedNode::start().await;
    let _session = use_all(&node).await;

    let for_nacos = samples(&node.ok("GET", ACTUATOR).await);
    assert!(panel(&for_nacos, "roster_connections", &[]).is_some());

    let own = samples(&node.ok("GET", "/metrics").await);
    assert!(panel(&own, "roster_connections", &[]).is_some());
    for Sample { name, .. } in own {
        assert!(
            name.starts_with("roster_") || name.starts_with("process_"),
            "{name}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn the_durations_of_requests_are_histograms_by_type_or_operation() {
    let node = EmbeddedNode::start().await;
    let _session = use_all(&node).await;
    node.ok("GET", "/roster/v1/cluster").await;
    let page = node.ok("GET", "/metrics").await;
    let all = samples(&page);

    let grpc = "roster_grpc_request_duration_seconds";
    let http = "roster_http_request_duration_seconds";
    for (name, labels, count) in [
        (grpc, vec![("type", "SubscribeServiceRequest")], 1.0),
        (grpc, vec![("type", "InstanceRequest")], 2.0),
        (
            http,
            vec![("operation", "listInstances"), ("api", "v1")],
            3.0,
        ),
        (http, vec![("operation", "unknown"), ("api", "none")], 2.0),
    ] {
        let count_name = format!("{name}_count");
        assert_eq!(panel(&all, &count_name, &labels), Some(count), "{page}");

        let unbounded = [labels.as_slice(), &[("le", "+Inf")]].concat();
        let bucket_name = format!("{name}_bucket");
        assert_eq!(panel(&all, &bucket_name, &unbounded), Some(count), "{page}");
    }

    let native = [("operation", "getCluster"), ("api", "native")];
    assert!(panel(&all, &format!("{http}_sum"), &native) > Some(0.0));
    assert!(panel(&all, &format!("{grpc}_sum"), &[]) > Some(0.0));
    node.stop().await;
}

#[tokio::test]
async fn a_node_reports_its_release_its_lock_time_and_its_sent_pushes() {
    let node = EmbeddedNode::start().await;
    let _session = use_all(&node).await;
    let page = node.ok("GET", "/metrics").await;
    let all = samples(&page);

    let release = [("version", env!("CARGO_PKG_VERSION"))];
    assert_eq!(panel(&all, "roster_build_info", &release), Some(1.0));

    assert!(page.contains("# TYPE roster_lock_held_seconds_total counter\n"));
    assert!(panel(&all, "roster_lock_held_seconds_total", &[]) > Some(0.0));

    // Otherwise the sum over all results would count a push twice.
    assert_eq!(
        panel(&all, "roster_pushes_total", &[("result", "sent")]),
        None
    );
    assert!(panel(&all, "roster_pushes_sent_total", &[]).is_some());
    node.stop().await;
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
async fn the_standard_process_metrics_have_their_units() {
    let node = EmbeddedNode::start().await;
    let page = node.http("GET", "/metrics").await.1;
    assert!(page.contains("# TYPE process_cpu_seconds_total counter\n"));
    let all = samples(&page);
    let value = |name: &str| panel(&all, name, &[]).expect(name);

    // The node runs in the process of the tests, which started before it. The kernel rounds that
    // time to a second.
    let age = value("roster_start_time_seconds") - value("process_start_time_seconds");
    assert!((-2.0..86_400.0).contains(&age), "{age}");

    let virtual_memory = value("process_virtual_memory_bytes");
    assert!((4e6..virtual_memory).contains(&value("process_resident_memory_bytes")));
    assert!(virtual_memory <= value("process_virtual_memory_max_bytes"));
    assert!((3.0..value("process_max_fds")).contains(&value("process_open_fds")));
    assert!(value("process_threads") >= 2.0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_in_one_process_do_not_share_metrics() {
    let (busy, idle) = tokio::join!(EmbeddedNode::start(), EmbeddedNode::start());
    let session = Session::connect(&busy).await;
    let answered = session.client.call("ServerCheckRequest", "{}").await;
    answered.expect("is answered");

    // A scrape sets gauges before it renders them, so concurrent scrapes would mix up the nodes.
    let scrape = async |node: &EmbeddedNode, connections: usize| {
        for _ in 0..50 {
            assert_eq!(node.connections().await, connections);
        }
    };
    tokio::join!(scrape(&busy, 1), scrape(&idle, 0));

    let requests = |page: String| metric(&page, "roster_grpc_requests_total", "");
    assert!(requests(busy.metrics().await) >= 1.0);
    assert_eq!(requests(idle.metrics().await), 0.0);
    tokio::join!(busy.stop(), idle.stop());
}
