//! A node that is cut off asks its clients to try another node.

use roster_harness::proxy::LinkCondition;
use roster_net::http::plaintext_client_builder;
use serde_json::json;

use crate::support::{
    Cluster, DEADLINE, Node, Ports, SHORT_SUSPECT_TIMEOUT, Watch,
    evacuation::{is_connected, is_degraded, wait_for_end},
    eventually, same_state,
};

const CSHARP: &str = "Nacos-CSharp-Client:v1.3.10";
const JAVA: &str = "Nacos-Java-Client:v2.5.1";
const PYTHON: &str = "Nacos-Python-Client:v3.2.0";
const RUST: &str = "Nacos-Rust-Client:0.8.3";

/// Sends a full heartbeat for port 3, and returns the status.
async fn beat(node: &Node, agent: &str) -> u16 {
    let client = plaintext_client_builder().build().expect("a client");
    let url = format!(
        "http://{}/nacos/v1/ns/instance/beat?serviceName=DEFAULT_GROUP@@orders&beat={}",
        node.address,
        json!({"ip": "10.0.0.1", "port": 3})
    );
    let response = client.put(url).header("user-agent", agent).send().await;
    response.expect("answered").status().as_u16()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_client_that_moves_reliably_is_sent_away_and_served_if_it_returns() {
    let (cluster, links) = Cluster::start_linked_with(SHORT_SUSPECT_TIMEOUT).await;
    same_state(&cluster.all(), DEADLINE).await;
    let node = &cluster.nodes[0];
    let java = node.connect(JAVA).await;
    java.register("orders", 1).await;
    let python = node.connect(PYTHON).await;
    python.register("orders", 2).await;
    let csharp = node.connect(CSHARP).await;
    csharp.register("users", 1).await;
    let rust = node.connect(RUST).await;
    rust.register("users", 2).await;
    let watch = Watch::open(node.launch.port, "", "").await;

    let around = [(0, 1), (1, 0), (0, 2), (2, 0)];
    links.set(
        &around,
        LinkCondition {
            cut: true,
            ..LinkCondition::default()
        },
    );
    wait_for_end(watch).await;
    eventually("Java is asked to move", async || java.is_redirected()).await;
    assert!(is_connected(&java).await);
    assert!(!is_connected(&python).await);
    assert!(!is_connected(&csharp).await && !csharp.is_redirected());
    assert!(is_connected(&rust).await && !rust.is_redirected());
    assert!(is_degraded(node).await);
    drop(java);

    assert_eq!(beat(node, "curl/8.0").await, 200);
    assert_eq!(beat(node, "Nacos-Python-Client:v2.0.11").await, 503);
    assert_eq!(beat(node, "Nacos-Python-Client:v2.0.11").await, 200);
    let returned = node.connect(JAVA).await;
    assert_eq!(returned.subscribe("orders").await, Ports::from([1, 2, 3]));

    links.set(&around, LinkCondition::default());
    eventually("the node is preferred again", async || {
        !is_degraded(node).await
    })
    .await;
}
