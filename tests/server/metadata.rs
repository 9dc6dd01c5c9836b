//! Metadata of many kilobytes, as Dubbo creates it for interfaces with many methods, in all
//! requests and responses.

use serde_json::{Value, json};

use crate::support::{EmbeddedNode, HttpRequest, Node, Session, encoded};

const DEFAULT_LIMIT: usize = 64 * 1024;

/// Metadata of `bytes` bytes.
fn metadata(bytes: usize) -> Value {
    json!({ "methods": "sayHello,".repeat(bytes)[..bytes - "methods".len()] })
}

fn request(service: &str, port: u16, metadata: &Value) -> Value {
    json!({"namespace": "", "serviceName": service, "groupName": "", "type": "registerInstance",
        "instance": {"ip": "10.0.0.1", "port": port, "metadata": metadata}})
}

const INSTANCE: &str = "/nacos/v1/ns/instance";

/// The parameters of a registration over HTTP.
fn parameters(service: &str, metadata: &Value) -> String {
    encoded(&[
        ("serviceName", service),
        ("ip", "10.0.0.1"),
        ("port", "80"),
        ("metadata", &metadata.to_string()),
    ])
}

/// Registers an instance over HTTP, with the parameters in a form. Returns the status.
async fn post(node: &Node, service: &str, metadata: &Value) -> u16 {
    let request = HttpRequest::new("POST", INSTANCE).form(&parameters(service, metadata));
    request.to(node).await.status
}

/// Adds metadata to all instances of a service. Returns the status.
async fn label(node: &Node, service: &str, labels: &Value) -> u16 {
    let pairs = [("serviceName", service), ("metadata", &labels.to_string())];
    HttpRequest::new("PUT", "/nacos/v1/ns/instance/metadata/batch")
        .form(&encoded(&pairs))
        .to(node)
        .await
        .status
}

/// The metadata of the only instance of a service.
async fn shown(node: &Node, service: &str) -> Value {
    node.get(&format!("/nacos/v1/ns/instance/list?serviceName={service}"))
        .await["hosts"][0]["metadata"]
        .take()
}

#[tokio::test]
async fn all_registrations_accept_long_metadata() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;
    let (most, more) = (metadata(DEFAULT_LIMIT), metadata(DEFAULT_LIMIT + 1));

    for (kind, service) in [
        ("InstanceRequest", "grpc"),
        ("PersistentInstanceRequest", "persistent"),
    ] {
        let rejected = session
            .client
            .call(kind, request(service, 80, &more).to_string())
            .await
            .expect("an answer");
        assert_eq!(
            (&rejected.body["resultCode"], &rejected.body["errorCode"]),
            (&500.into(), &400.into())
        );
        let message = rejected.body["message"].as_str().expect("a message");
        assert!(
            message.contains("'Metadata' is illegal, the param length should not exceed 65536"),
            "{message}"
        );

        let taken = session
            .client
            .call(kind, request(service, 80, &most).to_string())
            .await
            .expect("an answer");
        assert_eq!(taken.body["resultCode"], 200, "{}", taken.body);
        assert_eq!(shown(&node, service).await, most);
    }

    assert_eq!(post(&node, "form", &more).await, 400);
    assert_eq!(post(&node, "form", &most).await, 200);
    assert_eq!(shown(&node, "form").await, most);

    // All headers together may have the same length as metadata.
    let half = metadata(DEFAULT_LIMIT / 2);
    let target = format!("{INSTANCE}?{}", parameters("query", &half));
    node.ok("POST", &target).await;
    assert_eq!(shown(&node, "query").await, half);

    let beat = json!({"ip": "10.0.0.2", "port": 80, "metadata": half}).to_string();
    let beat: String = form_urlencoded::byte_serialize(beat.as_bytes()).collect();
    let (status, _) = node
        .http(
            "PUT",
            &format!("/nacos/v1/ns/instance/beat?serviceName=g%40%40beat&beat={beat}"),
        )
        .await;
    assert_eq!(status, 200);
    assert_eq!(shown(&node, "g%40%40beat").await, half);
    node.stop().await;
}

#[tokio::test]
async fn the_limit_for_metadata_can_be_set() {
    let node = EmbeddedNode::start_with(|settings| {
        settings.max_metadata_bytes = Some("100".parse().expect("a size"));
    })
    .await;
    assert_eq!(post(&node, "s", &metadata(101)).await, 400);
    assert_eq!(post(&node, "s", &metadata(100)).await, 200);
    node.stop().await;
}

/// Two requests within the limit must not create an instance that is too large for clients.
#[tokio::test]
async fn metadata_from_several_requests_has_one_limit() {
    let node = EmbeddedNode::start().await;
    let long = "x".repeat(40 * 1024);
    assert_eq!(post(&node, "one", &json!({})).await, 200);
    assert_eq!(label(&node, "one", &json!({ "a": long })).await, 200);
    assert_eq!(label(&node, "one", &json!({ "b": long })).await, 400);
    assert_eq!(
        label(&node, "one", &json!({ "a": long, "c": "short" })).await,
        200,
        "replaces the same metadata"
    );
    assert_eq!(
        shown(&node, "one").await,
        json!({ "a": long, "c": "short" })
    );
    node.stop().await;
}

/// The metadata of all instances is one entry in the Raft log, and a long entry would delay all
/// other writes.
#[tokio::test]
async fn the_metadata_in_one_request_is_limited() {
    let node = EmbeddedNode::start().await;
    for port in 1..=30 {
        node.instance("POST", "many", port, "").await;
    }
    assert_eq!(
        label(&node, "many", &json!({ "a": "x".repeat(40 * 1024) })).await,
        400
    );
    assert_eq!(shown(&node, "many").await, json!({}));
    assert_eq!(
        label(&node, "many", &json!({ "a": "x".repeat(30 * 1024) })).await,
        200
    );
    node.stop().await;
}
