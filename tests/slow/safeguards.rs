//! A safeguard does no harm during a second fault, or during routine work. The simulators try all
//! pairs of them (`tests/sim/pairs.rs`); these are the cases that once caused outages.

use std::{io::ErrorKind, net::Ipv4Addr, time::Duration};

use roster_harness::proxy::LinkCondition;
use roster_process::free_ports;
use serde_json::json;
use tokio::{net::TcpStream, time::Instant};

use crate::{
    health::wait_for_state,
    support::{
        Cluster, DEADLINE, LONG_WRITE_TIMEOUT, Launch, Node, NodeProcess, Ports, all_show, config,
        doctor, evacuation::is_connected, eventually, group, has_config, leader, publish,
        publish_with_retries, random_text, throughout,
    },
};

const JAVA: &str = "Nacos-Java-Client:v2.5.1";
const PYTHON: &str = "Nacos-Python-Client:v3.2.0";
const OVER_HTTP: &str = "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.1&port=81";
/// A node that starts does not wait long for the instances of silent members.
const QUICK_START: &[&str] = &["--startup-sync-timeout", "2s"];
/// As in [`LONG_WRITE_TIMEOUT`].
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// The size of each config of an import.
const LARGE_BYTES: usize = 100_000;
/// The bytes per second of a link that needs half a minute for an import.
const LINK_RATE: u32 = 200_000;

const FIREWALL: LinkCondition = LinkCondition {
    cut: false,
    blocked: true,
    delay: Duration::ZERO,
    loss: 0,
    rate: None,
};

/// The links on which the other two nodes dial `node`.
fn links_to(node: usize) -> [(usize, usize); 2] {
    [1, 2].map(|distance| ((node + distance) % 3, node))
}

fn limited_to(bytes_per_second: u32) -> LinkCondition {
    LinkCondition {
        rate: Some(bytes_per_second),
        ..LinkCondition::default()
    }
}

async fn publish_large(node: &Node, number: usize) {
    publish_with_retries(node, &format!("large-{number}"), &random_text(LARGE_BYTES)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_far_behind_takes_no_service_away_from_the_only_other_one() {
    let (mut cluster, links) = Cluster::start_linked_with(QUICK_START).await;
    let [ahead, other, behind] = &mut cluster.nodes[..] else {
        unreachable!("there are three nodes")
    };
    behind.stop().await;
    for number in 0..20 {
        publish_large(ahead, number).await;
    }
    publish_with_retries(ahead, "app", "new").await;
    // A restart may forget the last commit index, but not the one before.
    publish_with_retries(ahead, "other", "newer").await;
    other.kill();
    ahead.stop().await;

    ahead.start_again();
    has_config(ahead, "app", "new").await;
    ahead.wait_until_ready().await;
    ahead.ok("POST", OVER_HTTP).await;
    links.set(&links_to(2), limited_to(20_000));
    behind.start_again();
    eventually("the node that is ahead leads", async || {
        group(ahead)
            .await
            .is_some_and(|raft| raft["role"] == "leader")
    })
    .await;

    throughout("it serves", async || {
        config(ahead, "app").await.0 == 200 && ahead.ports("orders").await.is_some()
    })
    .await;
    links.set(&links_to(2), LinkCondition::default());
    has_config(behind, "app", "new").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_sdk_that_closes_its_first_new_connection_keeps_its_instance() {
    let mut cluster = Cluster::start().await;
    let ports = Ports::from([80]);
    let lost = cluster.nodes[0].connect(PYTHON).await;
    lost.register("orders", 80).await;
    all_show(&cluster.all(), "orders", &ports, DEADLINE).await;
    cluster.nodes[0].stop().await;
    let [_, first, second] = &cluster.nodes[..] else {
        unreachable!("there are three nodes")
    };

    // The SDK registers again, opens another connection, and closes the first one.
    let closed = first.connect(PYTHON).await;
    closed.register("orders", 80).await;
    let kept = second.connect(PYTHON).await;
    let _transport = closed.end_stream();
    eventually("the node has noticed", async || {
        first.connections().await == 0
    })
    .await;
    throughout("the instance is listed", async || {
        first.ports("orders").await == Some(ports.clone())
            && second.ports("orders").await == Some(ports.clone())
    })
    .await;

    // A deregistration still ends all leases.
    kept.register("orders", 80).await;
    kept.deregister("orders", 80).await;
    all_show(&[first, second], "orders", &Ports::new(), DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_restarts_behind_a_firewall_is_not_ready_until_the_leader_reaches_it() {
    let (mut cluster, links) = Cluster::start_linked_with(QUICK_START).await;
    let node = (leader(&cluster.nodes).await + 1) % 3;
    publish_with_retries(&cluster.nodes[node], "app", "text").await;

    let restarted = &mut cluster.nodes[node];
    restarted.stop().await;
    links.set(&links_to(node), FIREWALL);
    restarted.start_again();
    has_config(restarted, "app", "text").await;
    eventually("it serves", async || {
        restarted.http("POST", OVER_HTTP).await.0 == 200
    })
    .await;

    throughout("it is not ready", async || !restarted.is_ready().await).await;
    links.set(&links_to(node), LinkCondition::default());
    cluster.wait_until_whole().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_catches_up_with_an_import_stays_ready_and_takes_writes() {
    let (cluster, links) = Cluster::start_linked_with(LONG_WRITE_TIMEOUT).await;
    let index = leader(&cluster.nodes).await;
    let (leader, far) = (&cluster.nodes[index], &cluster.nodes[(index + 1) % 3]);
    let provider = far.connect(JAVA).await;
    provider.register("orders", 80).await;

    // The import outruns the link, however slow this machine is.
    let (narrow, began) = (links_to((index + 1) % 3), Instant::now());
    links.set(&narrow, limited_to(LINK_RATE));
    for number in 1..=60 {
        publish_large(leader, number).await;
        let import_rate = (number * LARGE_BYTES) as f64 / began.elapsed().as_secs_f64();
        links.set(&narrow, limited_to(LINK_RATE.min(import_rate as u32 / 2)));
    }
    links.set(&narrow, limited_to(LINK_RATE));
    wait_for_state(far, far, "catching-up").await;

    let stays_ready = throughout("it is ready", async || {
        is_connected(&provider).await && far.is_ready().await
    });
    // The write must outlast its timeout. The wait after that is limited, and a slow machine does not
    // reach the rate of the link, so the rest of the import may then come faster.
    let widens = async {
        tokio::time::sleep(WRITE_TIMEOUT + Duration::from_secs(1)).await;
        links.set(&narrow, LinkCondition::default());
    };
    let ((), (), (status, body)) = tokio::join!(stays_ready, widens, publish(far, "app", "text"));
    assert_eq!(status, 200, "{body}");
    assert!(!provider.is_redirected());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_override_survives_a_config_refresh_over_grpc_and_http() {
    let cluster = Cluster::start_with(LONG_WRITE_TIMEOUT).await;
    let node = &cluster.nodes[0];
    let provider = node.connect(JAVA).await;
    provider.register("orders", 80).await;
    node.ok("POST", OVER_HTTP).await;
    all_show(&cluster.all(), "orders", &[80, 81].into(), DEADLINE).await;
    for port in [80, 81] {
        let target = format!("/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.1&port={port}");
        node.ok_with("PUT", &target, "weight=7").await;
    }

    provider.deregister("orders", 80).await;
    provider.register("orders", 80).await;
    node.ok("DELETE", OVER_HTTP).await;
    cluster.nodes[1].ok("POST", OVER_HTTP).await;

    let has_weight = async |node: &NodeProcess, weight: f64| {
        let instances = node.instances("orders").await.unwrap_or_default();
        [0, 1]
            .iter()
            .all(|index| instances[index]["weight"] == weight)
    };
    for node in &cluster.nodes {
        eventually("the overrides apply", async || has_weight(node, 7.0).await).await;
    }
    throughout("the overrides apply", async || has_weight(node, 7.0).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_data_closes_its_dns_and_grpc_ports_until_it_has_joined() {
    let data = tempfile::tempdir().expect("a directory");
    let mut member = NodeProcess::start_single(data.path().join("member"), &[]).await;
    member.stop().await;

    let dns_port = free_ports(1).expect("a free port")[0];
    let mut launch = Launch::joining(data.path().join("empty"), &member.address);
    launch
        .more
        .extend(["--dns-port".to_owned(), dns_port.to_string()]);
    let empty = NodeProcess::start(launch);
    eventually("the main port answers", async || {
        empty.cluster().await.is_some()
    })
    .await;

    let connect = async |port| TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await;
    for port in [dns_port, empty.launch.port + 1_000] {
        let is_refused = |error: std::io::Error| error.kind() == ErrorKind::ConnectionRefused;
        eventually("the port is closed", async || {
            connect(port).await.is_err_and(is_refused)
        })
        .await;
    }

    member.start_again();
    empty.wait_until_ready().await;
    for port in [dns_port, empty.launch.port + 1_000] {
        eventually("the port is open", async || connect(port).await.is_ok()).await;
    }
    empty.connect(JAVA).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_cut_off_gives_prometheus_an_error_instead_of_fewer_targets() {
    let (cluster, links) = Cluster::start_linked().await;
    let node = &cluster.nodes[0];
    let provider = node.connect("Nacos-Rust-Client:0.8.3").await;
    provider.register("stock", 80).await;

    let cut = LinkCondition {
        cut: true,
        ..LinkCondition::default()
    };
    let ways = [(0, 1), (0, 2), (1, 0), (2, 0)];
    links.set(&ways, cut);
    wait_for_state(node, node, "cut-off").await;
    node.ok("GET", "/nacos/prometheus").await;

    // This provider may be sending its heartbeats to the other side.
    let timeouts = json!({
        "preserved.heart.beat.interval": "200",
        "preserved.heart.beat.timeout": "500",
        "preserved.ip.delete.timeout": "1000",
    });
    let instance = format!("serviceName=orders&ip=10.0.0.1&port=81&metadata={timeouts}");
    node.ok_with("POST", "/nacos/v1/ns/instance", &instance)
        .await;
    eventually("Prometheus gets an error", async || {
        is_connected(&provider).await && node.http("GET", "/nacos/prometheus").await.0 == 503
    })
    .await;
    node.ok("GET", "/nacos/prometheus/namespaceId/public/service/stock")
        .await;

    links.set(&ways, LinkCondition::default());
    eventually("Prometheus gets its targets", async || {
        node.try_get("/nacos/prometheus").await.is_some()
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leader_behind_a_firewall_knows_that_the_others_have_a_quorum() {
    let (cluster, links) = Cluster::start_linked().await;
    let index = leader(&cluster.nodes).await;
    let deposed = &cluster.nodes[index];

    links.set(&links_to(index), FIREWALL);
    wait_for_state(deposed, deposed, "cut-off").await;
    eventually("it knows the new leader", async || {
        let health = &deposed.cluster().await.unwrap_or_default()["health"];
        health["verdict"] == "degraded" && health["leader"].is_string()
    })
    .await;

    publish_with_retries(deposed, "app", "text").await;
    let (_, findings) = doctor(deposed).await;
    assert!(!findings.to_string().contains("recover"), "{findings:#}");
    assert!(
        findings[0]["advice"].to_string().contains("cluster port"),
        "{findings:#}"
    );
}
