//! What clients and load balancers see of a node that is cut off.

use roster_net::http::plaintext_client_builder;
use serde_json::json;
use tokio::time::timeout;

use super::{DEADLINE, FakeSdk, Node, Watch};

/// Whether a node, which must be ready, tells load balancers to prefer other nodes.
pub async fn is_degraded(node: &Node) -> bool {
    let client = plaintext_client_builder().build().expect("a client");
    let url = format!("http://{}/v3/console/health/readiness", node.address);
    let response = client.get(url).send().await.expect("answered");
    assert_eq!(response.status(), 200);
    response.headers().contains_key("x-envoy-degraded")
}

/// Whether the node still answers the health checks of a client.
pub async fn is_connected(client: &FakeSdk) -> bool {
    let answer = client.call("HealthCheckRequest", json!({})).await;
    answer.is_ok_and(|answer| answer["resultCode"] == 200)
}

/// Waits until the node ends a watch. Watchers are moved after all providers.
pub async fn wait_for_end(mut watch: Watch) {
    let end = async { while watch.next().await.is_some() {} };
    timeout(DEADLINE, end).await.expect("the watch ends");
}
