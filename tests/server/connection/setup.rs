//! The start of a connection, and the limit for the number of connections.

use std::time::Duration;

use serde_json::json;
use tonic::Code;

use crate::support::{EmbeddedNode, RawClient, SETUP, Session, instance, skip_time};

#[tokio::test]
async fn a_request_that_arrives_before_the_setup_waits_for_it() {
    let node = EmbeddedNode::start_with(|settings| {
        settings.unstable_setup_hold = Some("1m".parse().expect("a span"));
    })
    .await;
    let client = RawClient::open(node.grpc_port()).await;
    let (answer, stream) = tokio::join!(client.register("raced", instance(1)), async {
        let stream = client.stream().await;
        stream.send("ConnectionSetupRequest", SETUP);
        stream
    });
    assert_eq!(answer["resultCode"], 200, "{answer}");
    drop(stream);
    node.stop().await;
}

#[tokio::test]
async fn a_request_without_a_setup_is_rejected_after_a_while() {
    let node = EmbeddedNode::start_with(|settings| {
        settings.unstable_setup_hold = Some("30ms".parse().expect("a span"));
    })
    .await;
    let client = RawClient::open(node.grpc_port()).await;
    let answer = client.register("early", instance(1)).await;
    assert_eq!(
        (&answer["resultCode"], &answer["errorCode"]),
        (&json!(500), &json!(301))
    );
    assert_eq!(node.stats().size.services, 0, "nothing was changed");
    node.stop().await;
}

#[tokio::test]
async fn a_connection_without_a_setup_is_closed() {
    let node = EmbeddedNode::start_with(|settings| {
        settings.unstable_setup_deadline = Some("20s".parse().expect("a span"));
    })
    .await;
    let Session { client, stream } = Session::open(&node).await;

    skip_time(Duration::from_secs(20)).await;
    assert!(stream.wait_end().await.is_some(), "closed");
    client
        .call("ServerCheckRequest", "{}")
        .await
        .expect_err("there is no transport any more");
    node.stop().await;
}

#[tokio::test]
async fn a_full_node_refuses_new_connections_until_one_ends() {
    for per_ip in [false, true] {
        let node = EmbeddedNode::start_with(|settings| {
            let limit = if per_ip {
                &mut settings.max_connections_per_ip
            } else {
                &mut settings.max_connections
            };
            *limit = Some(2);
        })
        .await;
        let mut held = vec![Session::connect(&node).await, Session::connect(&node).await];
        let Session {
            client: _rejected,
            stream,
        } = Session::open(&node).await;
        stream.send("ConnectionSetupRequest", SETUP);
        assert_eq!(
            stream.wait_end().await,
            Some(Code::Ok),
            "the stream ends without an error, as with Nacos"
        );
        assert_eq!(stream.count(), 0, "no ack");
        held.pop();
        node.until(|node| node.server().connections().len() == 1)
            .await;
        held.push(Session::connect(&node).await);
        node.stop().await;
    }
}
