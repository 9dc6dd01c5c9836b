//! What `GET /roster/v1/explain` tells, and to whom.

use serde_json::Value;

use crate::support::{
    EmbeddedNode,
    auth::{self, ask},
    parsed,
};

const INSTANCE: &str = "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.5&port=80";
const HERE: &str = "/roster/v1/explain?ip=10.0.0.5";

#[tokio::test]
async fn users_learn_only_of_services_that_they_may_read() {
    let (node, admin) = auth::start_as_recorded("an admin").await;
    let ann = auth::user(&node, &admin, "ann", "public:*:naming/orders", "r").await;
    let bob = auth::user(&node, &admin, "bob", "public:*:naming/bills", "r").await;
    for method in ["POST", "DELETE"] {
        let (status, body) = ask(&node, method, INSTANCE, &admin, None).await;
        assert_eq!(status, 200, "{body}");
    }
    let (_, told) = ask(&node, "GET", HERE, &ann, None).await;
    let told = parsed(&told);
    let answer = told["answer"][0].as_str().expect("a sentence");
    assert!(
        answer.contains("It was deregistered over HTTP by nacos from 127.0.0.1."),
        "{answer}"
    );
    let (status, told) = ask(&node, "GET", HERE, &bob, None).await;
    assert_eq!(
        (status, &parsed(&told)["events"]),
        (200, &Value::Array(Vec::new())),
        "{told}"
    );
    assert!(!told.contains("orders"), "{told}");
    let (status, _) = ask(
        &node,
        "GET",
        "/roster/v1/explain?service=orders",
        &bob,
        None,
    )
    .await;
    assert_eq!(status, 403);
    assert_eq!(node.http("GET", HERE).await.0, 401, "without a login");
    let lately = async |login| {
        parsed(&ask(&node, "GET", "/roster/v1/explain", login, None).await.1)["events"].take()
    };
    let words = |events: &Value| {
        events
            .as_array()
            .expect("a list")
            .iter()
            .map(|it| it["event"].clone())
            .collect::<Vec<_>>()
    };
    assert_eq!(
        words(&lately(&bob).await),
        ["started"],
        "only what happened to nodes"
    );
    assert!(words(&lately(&ann).await).ends_with(&["registered".into(), "ended".into()]));
    node.stop().await;
}

#[tokio::test]
async fn wrong_questions_are_rejected_and_an_unknown_instance_is_none() {
    let node = EmbeddedNode::start().await;
    for query in [
        "port=x",
        "limit=x",
        "ip=10.0.0.5&port=x",
        "ip=10.0.0.5&withinMillis=yesterday",
    ] {
        assert_eq!(
            node.http("GET", &format!("/roster/v1/explain?{query}"))
                .await
                .0,
            400,
            "{query}"
        );
    }
    let told = node.get(HERE).await["answer"][0]
        .as_str()
        .expect("a sentence")
        .to_owned();
    assert!(
        told.starts_with("No instance on 10.0.0.5 is registered, nor has been since "),
        "{told}"
    );
    node.stop().await;

    let off = EmbeddedNode::start_with(|settings| {
        settings.max_recorder_bytes = Some("0".parse().expect("a size"));
    })
    .await;
    let (status, body) = off.http("GET", HERE).await;
    assert!(
        status == 404 && body.contains("max_recorder_bytes"),
        "{status} {body}"
    );
    off.stop().await;
}
