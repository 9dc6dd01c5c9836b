//! The requests of Hyperf 3.1 (PHP) with its gRPC drivers, according to the sources of its packages
//! `hyperf/nacos` and `hyperf/service-governance-nacos`.

use serde_json::{Value, json};

use crate::support::{EmbeddedNode, Node, Session, encoded, parsed};

/// Its class `ConfigQueryResponse` assigns each of these members to a typed property, and throws if
/// one is missing.
#[tokio::test]
async fn a_config_has_all_members_that_hyperf_reads() {
    let node = EmbeddedNode::start().await;
    node.ok("POST", "/nacos/v1/cs/configs?dataId=a&group=g&content=x")
        .await;

    let session = Session::connect(&node).await;
    let query = json!({"tenant": "", "group": "g", "dataId": "a"}).to_string();
    let answer = session.client.call("ConfigQueryRequest", query).await;
    let config = answer.expect("answered").body;

    assert_eq!(config["encryptedDataKey"], "");
    for member in ["content", "contentType", "md5"] {
        assert!(config[member].is_string(), "{member}: {config}");
    }
    assert!(config["lastModified"].is_u64() && config["beta"].is_boolean());
    node.stop().await;
}

/// Sends a heartbeat over HTTP. Returns the code of the answer.
async fn beat(node: &Node, described: &str) -> Value {
    let query = encoded(&[
        ("serviceName", "orders"),
        ("ip", "10.0.0.1"),
        ("port", "9501"),
        ("beat", described),
    ]);
    let target = format!("/nacos/v1/ns/instance/beat?{query}");
    parsed(&node.ok("PUT", &target).await)["code"].take()
}

/// Its `NacosGrpcDriver` registers over gRPC. It then sends one full heartbeat over HTTP that has
/// only the address, and after that light ones.
#[tokio::test]
async fn heartbeats_over_http_keep_what_was_registered_over_grpc() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;
    let metadata = json!({"protocol": "jsonrpc-http"});
    let instance = json!({"ip": "10.0.0.1", "port": 9501, "weight": 10, "metadata": metadata});
    let registered = session.client.register("orders", instance).await;
    assert_eq!(registered["errorCode"], 0);

    let full = r#"{"ip":"10.0.0.1","port":9501,"serviceName":"DEFAULT_GROUP@@orders"}"#;
    for described in [full, ""] {
        assert_eq!(beat(&node, described).await, 10_200, "{described}");

        let list = "/nacos/v1/ns/instance/list?serviceName=orders";
        let host = &node.get(list).await["hosts"][0];
        assert_eq!(host["metadata"], metadata);
        assert_eq!(host["weight"], 10.0);
    }

    // The instance ends with its connection. This code makes Hyperf register it again.
    drop(session);
    node.until(|node| node.stats().size.instances == 0).await;
    assert_eq!(beat(&node, "").await, 20_404);
    node.stop().await;
}
