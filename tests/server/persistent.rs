//! Persistent instances, as far as there are no recordings: pushes after changes over all
//! protocols, services of both kinds, and strong reads.

use serde_json::{Value, json};

use self::Health::{Healthy, Unhealthy};
use crate::support::{
    EmbeddedNode, HttpRequest, Node, Outcome, RawClient, Session, instance, named, payload,
};

fn request(operation: &str, service: &str, port: u16) -> String {
    named(
        service,
        json!({"type": operation, "instance": instance(port)}),
    )
}

fn code(answer: &Outcome) -> (&str, i64, &str) {
    let answer = answer.as_ref().expect("an answer");
    let message = answer.body["message"].as_str().unwrap_or_default();
    (
        &answer.kind,
        answer.body["errorCode"].as_i64().expect("a code"),
        message,
    )
}

async fn register(client: &RawClient, service: &str, port: u16) {
    let answer = client
        .call(
            "PersistentInstanceRequest",
            request("registerInstance", service, port),
        )
        .await;
    assert_eq!(code(&answer), ("InstanceResponse", 0, ""));
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Health {
    Healthy,
    Unhealthy,
}

/// The port and the health of an instance in a list. `None` unless it is persistent.
fn persistent_instance(host: &Value) -> Option<(u64, Health)> {
    if host["ephemeral"] != false {
        return None;
    }
    let is_healthy = host["healthy"].as_bool()?;
    let health = if is_healthy { Healthy } else { Unhealthy };
    Some((host["port"].as_u64()?, health))
}

/// Waits until a subscriber has exactly the persistent instances with these ports.
async fn shown(session: &Session, expected: &[(u64, Health)]) {
    let pushed = session.stream.wait(|messages| {
        let last = messages
            .iter()
            .rfind(|message| message.kind == "NotifySubscriberRequest")?;
        let hosts = last.body["serviceInfo"]["hosts"].as_array()?;
        let instances: Option<Vec<_>> = hosts.iter().map(persistent_instance).collect();
        (instances? == expected).then_some(())
    });
    assert!(
        pushed.await.is_some(),
        "never pushed {expected:?}, but {:?}",
        session.stream.received()
    );
}

/// Changes the service `store` with the v1 API. An instance has the IP of those over gRPC.
async fn change(node: &Node, method: &str, resource: &str, query: &str) {
    let path = format!("/nacos/v1/ns/{resource}?serviceName=store&ip=10.7.7.7&{query}");
    assert_eq!(node.ok(method, &path).await, "ok", "{method} {path}");
}

#[tokio::test]
async fn subscribers_get_changes_over_all_protocols() {
    let node = EmbeddedNode::start().await;
    let (publisher, watcher) = (Session::connect(&node).await, Session::connect(&node).await);
    watcher.client.subscribe("store", "").await;

    register(&publisher.client, "store", 1).await;
    shown(&watcher, &[(1, Healthy)]).await;
    change(&node, "POST", "instance", "port=2&ephemeral=false").await;
    shown(&watcher, &[(1, Healthy), (2, Healthy)]).await;

    // The health can only be set in a cluster without a checker.
    let no_checker = "clusterName=DEFAULT&checkPort=80&useInstancePort4Check=true&\
                      healthChecker=%7B%22type%22%3A%22NONE%22%7D";
    change(&node, "PUT", "cluster", no_checker).await;
    change(&node, "PUT", "health", "port=1&healthy=false").await;
    shown(&watcher, &[(1, Unhealthy), (2, Healthy)]).await;
    change(&node, "PUT", "instance", "port=2&enabled=false").await;
    shown(&watcher, &[(1, Unhealthy)]).await;

    // The instance does not belong to the connection, so any client may deregister it.
    drop(publisher);
    change(&node, "PUT", "health", "port=1&healthy=true").await;
    shown(&watcher, &[(1, Healthy)]).await;

    change(&node, "DELETE", "instance", "port=2&ephemeral=false").await;
    let removal = request("deregisterInstance", "store", 1);
    let answer = watcher.client.call("PersistentInstanceRequest", removal);
    assert_eq!(code(&answer.await), ("InstanceResponse", 0, ""));
    shown(&watcher, &[]).await;
    node.stop().await;
}

#[tokio::test]
async fn a_service_has_either_ephemeral_or_persistent_instances() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;
    register(&session.client, "kept", 1).await;
    let rejected = "errCode: 400, errMsg: Current service DEFAULT_GROUP@@kept is persistent \
                   service, can't register ephemeral instance. ";
    let answer = session
        .client
        .call("InstanceRequest", request("registerInstance", "kept", 2))
        .await;
    assert_eq!(code(&answer), ("ErrorResponse", 400, rejected));
    let (status, body) = node
        .http(
            "POST",
            "/nacos/v1/ns/instance?serviceName=kept&ip=10.7.7.7&port=2",
        )
        .await;
    assert_eq!((status, body.as_str()), (400, rejected));

    session
        .client
        .call("InstanceRequest", request("registerInstance", "passing", 1))
        .await
        .expect("registers");
    let rejected = "errCode: 400, errMsg: Current service DEFAULT_GROUP@@passing is ephemeral \
                   service, can't register persistent instance. ";
    let answer = session
        .client
        .call(
            "PersistentInstanceRequest",
            request("registerInstance", "passing", 2),
        )
        .await;
    assert_eq!(code(&answer), ("ErrorResponse", 400, rejected));
    let path = "/nacos/v1/ns/instance?serviceName=passing&ip=10.7.7.7&port=2&ephemeral=false";
    let (status, body) = node.http("POST", path).await;
    assert_eq!((status, body.as_str()), (400, rejected));
    node.stop().await;
}

#[tokio::test]
async fn operators_see_the_owner_and_the_kind_of_an_instance() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;
    register(&session.client, "store", 1).await;

    let clients = node.get("/nacos/v2/ns/client/list").await;
    assert!(
        clients["data"]
            .as_array()
            .is_some_and(|all| all.contains(&json!("10.7.7.7:1#false"))),
        "{clients}"
    );
    let client = node
        .get("/nacos/v2/ns/client?clientId=10.7.7.7:1%23false")
        .await;
    assert_eq!(
        (&client["data"]["ephemeral"], &client["data"]["clientIp"]),
        (&json!(false), &json!("10.7.7.7"))
    );
    for (ephemeral, count) in [("true", 0), ("false", 1)] {
        let path = format!(
            "/nacos/v2/ns/client/service/publisher/list?serviceName=store&ephemeral={ephemeral}"
        );
        assert_eq!(
            node.get(&path).await["data"].as_array().map(Vec::len),
            Some(count),
            "{ephemeral}"
        );
    }
    let numbers = node
        .get("/nacos/v3/admin/ns/ops/metrics?onlyStatus=false")
        .await;
    let numbers = ["persistentIpPortClientCount", "ephemeralIpPortClientCount"]
        .map(|name| &numbers["data"][name]);
    assert_eq!(numbers, [1, 0]);
    let services = node.get("/roster/v1/services").await["services"].take();
    assert_eq!(
        (
            services[0]["service"].as_str(),
            services[0]["instanceCount"].as_u64()
        ),
        (Some("store"), Some(1))
    );
    node.stop().await;
}

#[tokio::test]
async fn a_generated_instance_id_does_not_change() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;
    let mut body: Value =
        serde_json::from_str(&request("registerInstance", "store", 1)).expect("JSON");
    body["instance"]["metadata"] = json!({"preserved.instance.id.generator": "snowflake"});
    session
        .client
        .call("PersistentInstanceRequest", body.to_string())
        .await
        .expect("registers");
    let path = "/nacos/v1/ns/instance?serviceName=store&ip=10.7.7.7&port=1";
    let id = |text: &str| serde_json::from_str::<Value>(text).expect("JSON")["instanceId"].clone();
    let first = id(&node.http("GET", path).await.1);
    let made = first
        .as_str()
        .and_then(|id| id.split_once('#'))
        .expect("an id in parts");
    assert!(
        made.0.parse::<u128>().is_ok() && made.1 == "DEFAULT#DEFAULT_GROUP@@store",
        "{first}"
    );
    assert_eq!(id(&node.http("GET", path).await.1), first);
    node.stop().await;
}

#[tokio::test]
async fn rosters_own_api_registers_both_kinds() {
    let node = EmbeddedNode::start().await;
    let post = async |ephemeral: Value| {
        let body = json!({"service": "store", "ip": "10.7.7.7", "port": 1, "ephemeral": ephemeral});
        // Without a `Content-Type`.
        let request = HttpRequest {
            body: Some(body.to_string().into_bytes()),
            ..HttpRequest::new("POST", "/roster/v1/instances")
        };
        request.to(&node).await.status
    };
    assert_eq!(post(json!("no")).await, 400);
    assert_eq!(post(json!(false)).await, 200);
    assert_eq!(
        post(json!(true)).await,
        409,
        "an instance of the other kind is rejected"
    );
    let (_, list) = node
        .http(
            "GET",
            "/roster/v1/instances?service=store&consistency=strong",
        )
        .await;
    assert!(list.contains(r#""ephemeral":false"#), "{list}");
    let at = "/roster/v1/instances?service=store&ip=10.7.7.7&port=1";
    for (kind, status, text) in [
        ("", 409, "service-is-persistent"),
        ("&ephemeral=false", 200, r#"{"deregistered":true}"#),
        ("&ephemeral=false", 404, "-not-found"),
    ] {
        let answer = node.http("DELETE", &format!("{at}{kind}")).await;
        assert!(answer.0 == status && answer.1.contains(text), "{answer:?}");
    }
    node.stop().await;
}

#[tokio::test]
async fn reads_can_be_strong() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;
    register(&session.client, "store", 1).await;
    for path in [
        "/nacos/v1/ns/instance/list?serviceName=store",
        "/nacos/v2/ns/instance?serviceName=store&ip=10.7.7.7&port=1",
        "/nacos/v3/client/ns/instance/list?serviceName=store",
        "/nacos/v3/admin/ns/instance/list?serviceName=store",
        "/roster/v1/instances?service=store",
    ] {
        for (consistency, status) in [
            ("", 200),
            ("&consistency=strong", 200),
            ("&consistency=srtong", 400),
        ] {
            let answer = node.http("GET", &format!("{path}{consistency}")).await;
            assert_eq!(answer.0, status, "{path}{consistency}: {}", answer.1);
        }
    }
    for (kind, asked) in [
        ("ServiceQueryRequest", ""),
        ("SubscribeServiceRequest", "strong"),
    ] {
        let mut read = payload(
            kind,
            named("store", json!({"subscribe": true, "clusters": ""})),
        );
        let metadata = read.metadata.as_mut().expect("metadata");
        metadata
            .headers
            .insert("consistency".to_owned(), asked.to_owned());
        let answer = session.client.unary(read.clone()).await.expect("an answer");
        assert_eq!(
            answer.body["serviceInfo"]["hosts"][0]["port"], 1,
            "{answer:?}"
        );
        read.metadata
            .as_mut()
            .expect("metadata")
            .headers
            .insert("consistency".to_owned(), "srtong".to_owned());
        assert_eq!(code(&session.client.unary(read).await).1, 400);
    }
    node.stop().await;
}
