//! The flight recorder knows how a connection ended, and when the subscribers knew.

use serde_json::Value;
use tokio::net::TcpStream;

use super::wait_for_push;
use crate::support::{DEADLINE, EmbeddedNode, Node, RawClient, SETUP, Session, instance, until};

/// The last event of this kind, and when all subscribers had acknowledged it.
async fn last(node: &Node, service: &str, event: &str) -> (Value, u64) {
    until("the event is acknowledged", DEADLINE, async || {
        let timeline = node
            .get(&format!("/roster/v1/explain?service={service}"))
            .await;
        let found = timeline["events"]
            .as_array()
            .expect("events")
            .iter()
            .rfind(|one| one["event"] == event)?;
        Some((found.clone(), found["acknowledgedAt"].as_u64()?))
    })
    .await
}

#[tokio::test]
async fn a_client_that_leaves_is_told_from_one_that_breaks_off() {
    let node = EmbeddedNode::start().await;
    let observer = Session::connect(&node).await;
    for (service, leaves, cause) in [
        ("leaves", true, "stream-ended"),
        ("breaks", false, "transport-broke"),
    ] {
        observer.client.subscribe(service, "").await;
        // The client cannot say anything more when the task between it and the node ends.
        let (near, mut far) = tokio::io::duplex(64 * 1024);
        let mut socket = TcpStream::connect(("127.0.0.1", node.grpc_port()))
            .await
            .expect("connects");
        let passing =
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut far, &mut socket).await });
        let client = RawClient::over(near).await.expect("connects");
        let mut publisher = Session {
            stream: client.stream().await,
            client,
        }
        .set_up(SETUP)
        .await;
        publisher.client.register(service, instance(1)).await;
        wait_for_push(&observer, service, 1).await;
        let (registered, _) = last(&node, service, "registered").await;
        if leaves {
            publisher.stream.half_close();
        } else {
            passing.abort();
        }
        wait_for_push(&observer, service, 0).await;
        let (ended, acknowledged) = last(&node, service, "ended").await;
        assert_eq!(ended["cause"], cause, "{ended}");
        let at = |event: &Value| event["at"].as_u64().expect("a time");
        assert!(
            at(&registered) <= at(&ended) && at(&ended) <= acknowledged,
            "{registered} {ended}"
        );
    }
    node.stop().await;
}
