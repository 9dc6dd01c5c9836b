//! Memory limits for requests and responses in progress. Requests beyond them fail with an error
//! that SDKs pass to the program.

use serde_json::{Value, json};

use crate::support::{
    DEADLINE, EmbeddedNode, HttpRequest, RawClient, Session, auth, eventually, payload, until,
};

const MIB: usize = 1024 * 1024;

async fn start(connection: usize, node: usize) -> EmbeddedNode {
    EmbeddedNode::start_with(|settings| {
        settings.unstable_request_connection_bytes =
            Some(connection.to_string().parse().expect("a size"));
        settings.max_inflight_bytes = Some(node.to_string().parse().expect("a size"));
    })
    .await
}

/// A registration with more than `bytes` bytes.
fn registration(service: &str, bytes: usize) -> String {
    json!({"namespace": "", "serviceName": service, "groupName": "", "type": "registerInstance",
        "instance": {"ip": "10.0.0.1", "port": 1}, "pad": "x".repeat(bytes)})
    .to_string()
}

/// Repeats a call until the result is this one, because the node may notice earlier requests late.
async fn answered_with(client: &RawClient, kind: &str, body: &str, result: i64) -> Value {
    until("the call has the expected result", DEADLINE, async || {
        let answer = client.call(kind, body).await.expect("an answer");
        assert_ne!(
            answer.kind, "ErrorResponse",
            "SDKs repeat a request at once after an ErrorResponse"
        );
        Some(answer.body).filter(|body| body["resultCode"] == result)
    })
    .await
}

/// Lets `holder` send most of a long request, until `long` of `other` is rejected. If `long` takes
/// the memory first, tries again.
async fn block(
    holder: &RawClient,
    other: &RawClient,
    long: &str,
) -> (Vec<impl Sized + use<>>, Value) {
    let mut stuck = Vec::new();
    for _ in 0..100 {
        stuck.push(holder.start_call(
            &payload("InstanceRequest", registration("stuck", MIB)),
            MIB * 5 / 8,
        ));
        for _ in 0..3 {
            let answer = other
                .call("InstanceRequest", long)
                .await
                .expect("an answer");
            assert_eq!(answer.kind, "InstanceResponse");
            if answer.body["errorCode"] == 503 {
                return (stuck, answer.body);
            }
        }
    }
    panic!("never rejected")
}

#[tokio::test]
async fn bytes_that_are_only_announced_cost_nothing() {
    let node = start(MIB, MIB).await;
    let session = Session::connect(&node).await;
    let _stuck = session.client.start_call(
        &payload("InstanceRequest", registration("stuck", MIB)),
        1_000,
    );
    for _ in 0..5 {
        let answer = session
            .client
            .call("InstanceRequest", registration("s", MIB / 2))
            .await
            .expect("an answer");
        assert_eq!(answer.body["errorCode"], 0);
    }
    node.stop().await;
}

#[tokio::test]
async fn callers_without_a_login_take_no_memory_from_users() {
    let node = EmbeddedNode::start_with(|raw| {
        (raw.auth, raw.admin_password, raw.max_inflight_bytes) = (
            "on".parse().ok(),
            "an admin".parse().ok(),
            "16MiB".parse().ok(),
        );
    })
    .await;
    let token = auth::log_in(&node, "nacos", "an admin").await;
    let (stranger, user, long) = (
        Session::connect(&node).await,
        Session::connect(&node).await,
        registration("s", MIB / 2),
    );
    let _stuck = block(&stranger.client, &stranger.client, &long).await;
    let request = auth::signed("InstanceRequest", &long, &token);
    assert_eq!(
        user.client.unary(request).await.expect("an answer").body["errorCode"],
        0
    );
    let config = json!({"dataId": "a", "content": "x".repeat(100_000)});
    assert_eq!(
        auth::ask(
            &node,
            "POST",
            "/roster/v1/configs/content",
            &token,
            Some(&config)
        )
        .await
        .0,
        200
    );
    auth::done(&node, "GET", "/roster/v1/configs/content?dataId=a", &token).await;
    node.stop().await;
}

#[tokio::test]
async fn requests_of_one_connection_have_a_memory_limit() {
    let node = start(MIB, 64 * MIB).await;
    let (session, other) = (Session::connect(&node).await, Session::connect(&node).await);
    let long = registration("s", MIB / 2);
    let (stuck, rejected) = block(&session.client, &session.client, &long).await;
    assert_eq!(rejected["errorCode"], 503);
    assert!(rejected["message"].as_str().is_some_and(|message| {
        message.contains("this connection has reached its limit of 1048576 bytes")
    }));
    answered_with(
        &session.client,
        "InstanceRequest",
        &registration("short", 10),
        200,
    )
    .await;
    answered_with(&other.client, "InstanceRequest", &long, 200).await;
    drop(stuck);
    answered_with(&session.client, "InstanceRequest", &long, 200).await;
    node.stop().await;
}

#[tokio::test]
async fn requests_of_all_connections_have_a_memory_limit() {
    let node = start(8 * MIB, 8 * MIB).await;
    let (session, other) = (Session::connect(&node).await, Session::connect(&node).await);
    let long = registration("s", MIB / 2);
    let (stuck, rejected) = block(&session.client, &other.client, &long).await;
    assert!(
        rejected["message"]
            .as_str()
            .is_some_and(|message| message.contains("share of the node's 8388608 bytes"))
    );
    let form = format!(
        "serviceName=s&ip=10.0.0.1&port=80&pad={}",
        "x".repeat(MIB / 2)
    );
    let request = HttpRequest::new("POST", "/nacos/v1/ns/instance").form(&form);
    let rejected = request.to(&node).await;
    assert_eq!(rejected.status, 503);
    assert!(String::from_utf8_lossy(&rejected.body).contains("share of the node's 8388608 bytes"));
    // The connection ends in the middle of a request.
    drop(session);
    answered_with(&other.client, "InstanceRequest", &long, 200).await;
    drop(stuck);
    assert_eq!(request.to(&node).await.status, 200);
    node.stop().await;
}

#[tokio::test]
async fn unread_responses_count_for_the_memory_limit() {
    let node = start(MIB, 64 * MIB).await;
    let session = Session::connect(&node).await;
    let instance = |port: u16| json!({"ip": "10.0.0.1", "port": port, "metadata": {"text": "x".repeat(60_000)}});
    let all: Vec<Value> = (0..10).map(instance).collect();
    let name = json!({"namespace": "", "serviceName": "s", "groupName": ""});
    let mut batch = name.clone();
    batch["type"] = "batchRegisterInstance".into();
    batch["instances"] = all.into();
    answered_with(
        &session.client,
        "BatchInstanceRequest",
        &batch.to_string(),
        200,
    )
    .await;
    let query = name.to_string();
    let stuck = session
        .client
        .start_call(&payload("ServiceQueryRequest", query.clone()), usize::MAX);
    answered_with(&session.client, "ServiceQueryRequest", &query, 500).await;
    drop(stuck);
    answered_with(&session.client, "ServiceQueryRequest", &query, 200).await;
    node.stop().await;
}

#[tokio::test]
async fn a_short_body_counts_with_the_memory_of_its_parsed_json() {
    let node = start(8 * MIB, 8 * MIB).await;
    let (holder, other) = (Session::connect(&node).await, Session::connect(&node).await);
    let stuck = block(&holder.client, &other.client, &registration("s", MIB / 2)).await;

    // The two have about the same length, and are no valid plans.
    let text = json!({"steps": "x".repeat(4_000)});
    let objects = json!({"steps": vec![json!({"a": 0}); 550]});
    let status = async |body: &Value| auth::post_json(&node, "/roster/v1/plans", "", body).await;
    assert_eq!((status(&text).await, status(&objects).await), (400, 503));

    let batch = json!({"instances": vec![json!({}); 4_000]}).to_string();
    let error_code = async || {
        let answer = other.client.call("BatchInstanceRequest", &batch).await;
        answer.expect("an answer").body["errorCode"].clone()
    };
    assert_eq!(error_code().await, 503);

    drop((stuck, holder));
    eventually("the body is parsed", async || status(&objects).await == 400).await;
    assert_ne!(error_code().await, 503);
    node.stop().await;
}

#[tokio::test]
async fn a_body_that_is_not_small_needs_a_permission() {
    let node = EmbeddedNode::start_with(auth::auth_on).await;
    let admin = auth::log_in(&node, "nacos", auth::ADMIN).await;
    let reader = auth::user(&node, &admin, "reader", "public:*:*", "r").await;
    let writer = auth::user(&node, &admin, "writer", "public:*:*", "rw").await;
    let plan = async |token: &str, bytes: usize| {
        let input = json!({"dataId": "a", "content": "x".repeat(bytes)});
        let step = json!({"method": "POST", "path": "/roster/v1/configs/content", "input": input});
        auth::post_json(&node, "/roster/v1/plans", token, &json!({"steps": [step]})).await
    };

    assert_eq!(
        plan(&reader, 1_000).await,
        200,
        "the plan has the rejection"
    );
    assert_eq!(plan(&reader, 100_000).await, 403);
    assert_eq!(plan(&writer, 100_000).await, 200);
    node.stop().await;
}
