//! Draining an instance of a single node: who is waited for.

use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::{
    support::{DEADLINE, EmbeddedNode, HttpRequest, Node, Session, Subscriber, parsed},
    xds::Stream,
};

const ORDERS: &str = "public~DEFAULT_GROUP~orders";

async fn register(session: &Session) {
    let instance = json!({"ip": "10.0.0.1", "port": 80});
    let body = json!({"serviceName": "orders", "type": "registerInstance", "instance": instance});
    session
        .client
        .call("InstanceRequest", body.to_string())
        .await
        .expect("registers");
}

/// A node with one instance, and its publisher.
async fn start() -> (EmbeddedNode, Session) {
    let node = EmbeddedNode::start().await;
    let publisher = Session::connect(&node).await;
    register(&publisher).await;
    (node, publisher)
}

/// Drains the instance, and waits this long for its subscribers. Even with 0, the node waits almost
/// a second for their acks.
async fn drain(node: &Node, seconds: u64) -> Value {
    ask(node, json!({"timeoutMillis": seconds * 1_000})).await
}

/// Shows the instance again.
async fn undo_drain(node: &Node, seconds: u64) -> Value {
    ask(
        node,
        json!({"timeoutMillis": seconds * 1_000, "undo": true}),
    )
    .await
}

/// Sends a drain request for the instance, with these further members.
async fn ask(node: &Node, mut body: Value) -> Value {
    body["service"] = "orders".into();
    body["ip"] = "10.0.0.1".into();
    body["port"] = 80.into();

    let request = HttpRequest::new("POST", "/roster/v1/instances/drain").json(&body);
    let answer = request.to(node).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    parsed(&answer.text())
}

async fn count(node: &Node) -> usize {
    let list = node.get("/roster/v1/instances?service=orders").await;
    list["instances"].as_array().expect("a list").len()
}

#[tokio::test]
async fn a_drained_instance_returns_when_it_is_registered_again_or_shown_again() {
    let (node, publisher) = start().await;

    assert_eq!(drain(&node, 5).await["drained"], true);
    assert_eq!(count(&node).await, 0);
    register(&publisher).await;
    assert_eq!(count(&node).await, 1);

    drain(&node, 5).await;
    assert_eq!(undo_drain(&node, 5).await["drained"], false);
    assert_eq!(count(&node).await, 1);

    drop(publisher);
    node.until(|node| node.server().connections().is_empty())
        .await;
    assert_eq!(
        drain(&node, 5).await["instanceCount"],
        0,
        "nothing to wait for"
    );

    let drains = "/roster/v1/access/audit?operation=drainInstance";
    let trail = node.ok("GET", drains).await;
    assert!(
        trail.contains(r#""enabled":false"#),
        "the audit log shows what changed: {trail}"
    );
    node.stop().await;
}

#[tokio::test]
async fn a_registration_during_the_grace_period_is_drained_with_a_new_grace_period() {
    let (node, publisher) = start().await;
    let body = json!({"graceMillis": 2_000});
    let again = async {
        while count(&node).await > 0 {}
        loop {
            let registered = Instant::now();
            register(&publisher).await;
            // A registration in the same millisecond as the drain stays hidden.
            if count(&node).await > 0 {
                return registered;
            }
        }
    };
    let (result, registered) = tokio::join!(ask(&node, body), timeout(DEADLINE, again));
    assert!(
        registered.expect("in time").elapsed().as_millis() >= 2_000,
        "{result}"
    );
    assert_eq!(
        (&result["drained"], count(&node).await),
        (&json!(true), 0),
        "{result}"
    );
    node.stop().await;
}

#[tokio::test]
async fn a_subscriber_without_an_ack_is_named() {
    let (node, _publisher) = start().await;
    let Session {
        client,
        stream: _open,
    } = Session::quiet(&node).await;
    let subscribe = json!({"serviceName": "orders", "subscribe": true}).to_string();
    client
        .call("SubscribeServiceRequest", subscribe)
        .await
        .expect("subscribes");

    let result = drain(&node, 0).await;
    let named = (
        &result["drained"],
        &result["waitingCount"],
        &result["waiting"][0]["agent"],
    );
    assert_eq!(
        named,
        (&json!(false), &json!(1), &json!("quiet:v1")),
        "{result}"
    );
    assert_eq!(result["waiting"][0]["client"], client.id().await.as_str());
    node.stop().await;
}

async fn subscribe(node: &Node, agent: &str, clusters: &str) -> Session {
    let session = Session::of_sdk(node, agent).await;
    let request = json!({"serviceName": "orders", "subscribe": true, "clusters": clusters});
    let response = session
        .client
        .call("SubscribeServiceRequest", request.to_string());
    response.await.expect("subscribes");
    session
}

#[tokio::test]
async fn the_last_instance_is_not_drained_while_a_subscriber_ignores_empty_lists() {
    let (node, _publisher) = start().await;
    let _go = subscribe(&node, "Nacos-Go-Client:v2.3.5", "DEFAULT").await;
    node.instance("POST", "orders", 81, "&clusterName=east")
        .await;

    let result = drain(&node, 0).await;
    assert_eq!(result["drained"], false, "{result}");
    assert_eq!(result["waitingCount"], 1, "{result}");
    assert_eq!(result["waiting"][0]["ignoresEmptyList"], true, "{result}");

    let (result, ()) = tokio::join!(drain(&node, 20), node.instance("POST", "orders", 82, ""));
    assert_eq!(result["drained"], true, "{result}");
    node.stop().await;
}

#[tokio::test]
async fn the_last_instance_is_drained_if_its_subscribers_follow_empty_lists() {
    let (node, _publisher) = start().await;
    let _java = subscribe(&node, "Nacos-Java-Client:v2.5.1", "").await;
    let _elsewhere = subscribe(&node, "Nacos-Go-Client:v2.3.5", "east").await;
    assert_eq!(drain(&node, 20).await["drained"], true);
    node.stop().await;
}

#[tokio::test]
async fn a_drain_of_the_last_instance_waits_anew_when_its_replacement_has_come() {
    let (node, _publisher) = start().await;
    assert_eq!(drain(&node, 20).await["drained"], true);
    // This reader gets an empty list. If it ignores that, it keeps the instance until it polls.
    node.ok("GET", "/nacos/v1/ns/instance/list?serviceName=orders")
        .await;
    node.instance("POST", "orders", 81, "").await;

    assert_ne!(drain(&node, 0).await["cacheRemainingMillis"], 0);
    node.stop().await;
}

#[tokio::test]
async fn a_waiting_drain_of_the_last_instance_can_be_undone() {
    let (node, _publisher) = start().await;
    let _go = subscribe(&node, "Nacos-Go-Client:v2.3.5", "").await;
    let undo = async {
        while count(&node).await > 0 {}
        undo_drain(&node, 0).await
    };

    let (result, _) = tokio::join!(drain(&node, 1), undo);
    assert_eq!(result["drained"], false, "{result}");
    assert_eq!(count(&node).await, 1);
    node.stop().await;
}

#[tokio::test]
async fn the_go_sdk_gets_one_more_second_to_poll() {
    let (node, _publisher) = start().await;
    let began = Instant::now();
    let list = "/nacos/v1/ns/instance/list?serviceName=orders";
    let agent = ("User-Agent", "Nacos-Go-Client:v1.0.1");
    Subscriber::new().await.poll(&node, list, agent).await;

    let result = drain(&node, 0).await;
    let left = result["cacheRemainingMillis"].as_u64().expect("a number");
    assert!(
        began.elapsed().as_millis() + u128::from(left) > 10_990,
        "{result}"
    );
    node.stop().await;
}

#[tokio::test]
async fn who_read_the_list_over_http_may_use_it_for_a_while() {
    let (node, _publisher) = start().await;
    node.http("GET", "/nacos/v1/ns/instance/list?serviceName=orders")
        .await;

    let result = drain(&node, 0).await;
    let left = result["cacheRemainingMillis"].as_u64().expect("a number");
    assert!(
        result["drained"] == false && (1..10_000).contains(&left) && result["waitingCount"] == 0,
        "{result}"
    );
    node.stop().await;
}

#[tokio::test]
async fn an_xds_client_is_waited_for_until_it_accepts_the_new_endpoints() {
    let (node, _publisher) = start().await;
    let mut stream = Stream::open(&node, None).await.expect("opens");
    assert_eq!(stream.find(ORDERS).await, [80]);

    let result = drain(&node, 0).await;
    let named = (&result["drained"], &result["waiting"][0]["agent"]);
    assert_eq!(
        named,
        (&json!(false), &json!("xDS")),
        "it reads nothing: {result}"
    );

    let (result, ports) = tokio::join!(drain(&node, 5), stream.ports(&[ORDERS]));
    assert_eq!(
        (&result["drained"], ports),
        (&json!(true), Vec::new()),
        "{result}"
    );
    node.stop().await;
}
