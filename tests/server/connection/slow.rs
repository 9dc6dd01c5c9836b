//! Clients that reject or ignore pushes, or do not read their stream.

use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::{Value, json};

use super::wait_for_push;
use crate::support::{
    EmbeddedNode, Message, RawClient, SETUP, Session, acknowledge, instance, named, payload,
};

/// Checks that a push is repeated until the client acknowledges it. `answer` is the client's answer
/// to the first two attempts. Returns the number of attempts.
async fn push_until_acknowledged(
    ack_timeout: &str,
    answer: fn(&Message) -> Option<roster_wire::proto::Payload>,
) -> usize {
    let node = EmbeddedNode::start_with(|settings| {
        settings.unstable_push_retry = Some("20ms".parse().expect("a span"));
        settings.unstable_push_retry_max = Some("40ms".parse().expect("a span"));
        settings.unstable_push_ack_timeout = Some(ack_timeout.parse().expect("a span"));
    })
    .await;
    let rejected = AtomicUsize::new(0);
    let ack = move |message: &Message| {
        let push = message.kind == "NotifySubscriberRequest";
        if push && rejected.fetch_add(1, Ordering::Relaxed) < 2 {
            answer(message)
        } else {
            acknowledge(message)
        }
    };
    let session = Session::open_acking(&node, ack).await.set_up(SETUP).await;
    session.client.subscribe("stubborn", "").await;
    let pushes = |all: &[Message]| {
        all.iter()
            .filter(|it| it.kind == "NotifySubscriberRequest")
            .count()
    };
    session
        .stream
        .wait(|all| (pushes(all) >= 3).then_some(()))
        .await
        .expect("two retries");
    node.until(|node| node.stats().pushes.acked > 0).await;
    let attempts = pushes(&session.stream.received());

    let ids: Vec<Value> = session
        .stream
        .received()
        .iter()
        .map(|push| push.body["requestId"].clone())
        .collect();
    assert_eq!(
        ids.len(),
        ids.iter()
            .map(Value::to_string)
            .collect::<std::collections::BTreeSet<_>>()
            .len()
    );
    node.stop().await;
    attempts
}

#[tokio::test]
async fn a_rejected_push_is_repeated() {
    let attempts = push_until_acknowledged("10m", |push| {
        let body = json!({"resultCode": 500, "errorCode": 500, "requestId": push.body["requestId"], "success": false});
        Some(payload("NotifySubscriberResponse", body.to_string()))
    })
    .await;
    assert_eq!(attempts, 3, "no further retries");
}

#[tokio::test]
async fn a_push_without_an_ack_is_repeated() {
    // On a slow machine the ack of the third attempt may be late too, so there may be more.
    push_until_acknowledged("100ms", |_| None).await;
}

#[tokio::test]
async fn a_client_that_does_not_read_is_disconnected_without_an_effect_on_others() {
    let node = EmbeddedNode::start_with(|settings| {
        settings.unstable_push_connection_bytes = Some("64KiB".parse().expect("a size"));
        // If there is no ack, the next change is pushed after this time.
        settings.unstable_push_ack_timeout = Some("50ms".parse().expect("a span"));
    })
    .await;
    let stuck = RawClient::open(node.grpc_port()).await;
    let unread = stuck
        .unread_stream(payload("ConnectionSetupRequest", SETUP))
        .await;
    let publisher = Session::connect(&node).await;
    let observer = Session::connect(&node).await;
    // Each list has a few KiB. The transport buffers some tens of KiB before the node has to store
    // anything.
    let services: Vec<String> = (0..64).map(|n| format!("wide{n}")).collect();
    for service in &services {
        stuck.subscribe(service, "").await;
    }
    for service in &services {
        let wide =
            |port| json!({"ip": "10.7.7.7", "port": port, "metadata": {"text": "x".repeat(1_000)}});
        let all: Vec<Value> = (1..5).map(wide).collect();
        let body = named(
            service,
            json!({"type": "batchRegisterInstance", "instances": all}),
        );
        publisher
            .client
            .call("BatchInstanceRequest", body)
            .await
            .expect("answered");
    }
    node.until(|node| node.server().connections().len() == 2)
        .await;
    let last = services.last().expect("many");
    observer.client.subscribe(last, "").await;
    wait_for_push(&observer, last, 4).await;
    publisher.client.register(last, instance(9)).await;
    wait_for_push(&observer, last, 1).await;
    drop(unread);
    node.stop().await;
}
