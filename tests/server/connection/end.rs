//! The ways in which a connection ends, and what becomes of the client's instances.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use serde_json::json;
use tokio::time::{Duration, Instant, sleep};
use tonic::Code;

use super::{count, wait_for_push};
use crate::support::{
    DEADLINE, EmbeddedNode, Message, Node, SETUP, Session, acknowledge, instance, named, skip_time,
};

async fn publisher(node: &Node, observer: &Session, service: &str) -> Session {
    let publisher = Session::connect(node).await;
    publisher.client.register(service, instance(1)).await;
    observer.client.subscribe(service, "").await;
    wait_for_push(observer, service, 1).await;
    publisher
}

#[tokio::test]
async fn the_instances_of_a_killed_client_are_removed() {
    let node = EmbeddedNode::start().await;
    let observer = Session::connect(&node).await;
    drop(publisher(&node, &observer, "dies").await);
    wait_for_push(&observer, "dies", 0).await;
    node.stop().await;
}

#[tokio::test]
async fn the_end_of_the_stream_removes_a_client_whose_transport_is_open() {
    let node = EmbeddedNode::start().await;
    let observer = Session::connect(&node).await;
    let mut leaving = publisher(&node, &observer, "leaves").await;
    leaving.stream.half_close();
    wait_for_push(&observer, "leaves", 0).await;
    node.stop().await;
}

#[tokio::test]
async fn only_clients_that_do_not_answer_probes_are_disconnected() {
    let node = EmbeddedNode::start_with(|settings| {
        settings.reconnect_lease = Some("java=100ms,other=100ms".parse().expect("leases"));
        settings.unstable_connection_scan = Some("20ms".parse().expect("a span"));
        settings.keepalive_interval = Some("50ms".parse().expect("a span"));
        settings.unstable_connection_detection_timeout = Some("1s".parse().expect("a span"));
    })
    .await;
    let observer = Session::connect(&node).await;
    let is_mute = Arc::new(AtomicBool::new(false));
    let ack = {
        let is_mute = is_mute.clone();
        move |message: &Message| acknowledge(message).filter(|_| !is_mute.load(Relaxed))
    };
    let Session { client, stream } = Session::open_acking(&node, ack).await.set_up(SETUP).await;
    client.register("mute", instance(1)).await;
    observer.client.subscribe("mute", "").await;
    wait_for_push(&observer, "mute", 1).await;

    is_mute.store(true, Relaxed);
    wait_for_push(&observer, "mute", 0).await;
    assert_eq!(stream.wait_end().await, Some(Code::Unavailable));
    let probes = observer.stream.wait(|all| {
        let probes = all
            .iter()
            .filter(|message| message.kind == "ClientDetectionRequest")
            .count();
        (probes > 3).then_some(())
    });
    assert!(probes.await.is_some(), "the observer gets several probes");
    assert_eq!(
        count(&observer.client, "mute").await,
        0,
        "the observer is still connected"
    );
    node.stop().await;
}

#[tokio::test]
async fn an_operator_can_send_a_client_to_another_node() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;
    let id = session.client.id().await;

    let path = format!(
        "/nacos/v2/core/loader/reloadClient?connectionId={id}&redirectAddress=10.1.1.1:8848"
    );
    assert_eq!(node.http("GET", &path).await, (200, "success".to_owned()));
    let path = format!("/nacos/v3/admin/core/loader/reloadClient?connectionId={id}");
    let (status, body) = node.http("POST", &path).await;
    assert_eq!(status, 200, "{body}");
    assert!(body.contains(r#""code":0"#), "{body}");

    let resets = session.stream.wait(|all| {
        let resets: Vec<_> = all
            .iter()
            .filter(|message| message.kind == "ConnectResetRequest")
            .cloned()
            .collect();
        (resets.len() == 2).then_some(resets)
    });
    let resets = resets.await.expect("both messages arrive");
    let target = |n: usize| {
        (
            resets[n].body["serverIp"].clone(),
            resets[n].body["serverPort"].clone(),
        )
    };
    assert_eq!(target(0), (json!("10.1.1.1"), json!("8848")));
    assert_ne!(target(1).0, json!("10.1.1.1"), "anywhere");
    node.ok(
        "GET",
        "/nacos/v2/core/loader/reloadClient?connectionId=none",
    )
    .await;
    node.stop().await;
}

/// Java 2.5.1 lost its registration for good after an answer that came 21 ms before it closed.
#[tokio::test]
async fn a_client_that_is_asked_to_move_gets_no_registration_confirmed_for_a_second() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;
    let id = session.client.id().await;

    let before_reset = Instant::now();
    let path = format!("/nacos/v2/core/loader/reloadClient?connectionId={id}");
    node.ok("GET", &path).await;

    // This client stays, so it is served in the end.
    session.client.register("stays", instance(1)).await;
    assert!(before_reset.elapsed() > Duration::from_millis(990));
    session.client.subscribe("stays", "").await;
    wait_for_push(&session, "stays", 1).await;
    node.stop().await;
}

#[tokio::test]
async fn a_stopping_node_ends_streams_with_an_error_so_that_sdks_reconnect() {
    let node = EmbeddedNode::start().await;
    let java = Session::connect(&node).await;
    let csharp = Session::of_sdk(&node, "Nacos-CSharp-Client:v1").await;
    let stopped = tokio::time::timeout(DEADLINE, node.stop());
    let (java, csharp, stopped) =
        tokio::join!(java.stream.wait_end(), csharp.stream.wait_end(), stopped);
    assert_eq!((java, csharp), (Some(Code::Unavailable), Some(Code::Ok)));
    stopped.expect("in time");
}

#[tokio::test]
async fn a_moved_client_keeps_its_instance_until_it_deregisters_over_its_next_connection() {
    let node = EmbeddedNode::start_with(|settings| {
        settings.node_down_lease = Some("other=4m".parse().expect("a lease"));
        settings.reconnect_lease = settings.node_down_lease.clone();
    })
    .await;
    let observer = Session::connect(&node).await;
    let moved = publisher(&node, &observer, "moves").await;
    node.ok(
        "GET",
        &format!(
            "/nacos/v2/core/loader/reloadClient?connectionId={}",
            moved.client.id().await
        ),
    )
    .await;
    drop(moved);
    let answer = wait_for_text(
        &node,
        "/roster/v1/explain?service=moves",
        "of moves is held since",
    )
    .await;
    assert!(
        answer.contains("asked to move to another node. It stays listed"),
        "{answer}"
    );
    assert_eq!(count(&observer.client, "moves").await, 1);

    let next = Session::connect(&node).await;
    let body = named(
        "moves",
        json!({"type": "deregisterInstance", "instance": instance(1)}),
    );
    next.client
        .call("InstanceRequest", body)
        .await
        .expect("answered");
    assert_eq!(count(&observer.client, "moves").await, 0);
    node.stop().await;
}

#[tokio::test]
async fn doctor_names_a_client_that_never_acknowledges_a_push() {
    let node = EmbeddedNode::start_with(|settings| {
        settings.unstable_push_ack_timeout = Some("5s".parse().expect("a span"));
    })
    .await;
    node.server().ready().await;
    let (polite, quiet) = (Session::connect(&node).await, Session::quiet(&node).await);
    let _provider = publisher(&node, &polite, "orders").await;
    node.until(|node| node.stats().pushes.acked > 0).await;
    quiet.client.subscribe("orders", "").await;
    wait_for_push(&quiet, "orders", 1).await;

    // A client has this long for its first ack.
    skip_time(Duration::from_secs(10)).await;

    let finding = "quiet:v1) has never acknowledged a push";
    let findings = wait_for_text(&node, "/roster/v1/doctor", finding).await;
    assert_eq!(findings.matches("pushes-ignored").count(), 1, "{findings}");
    node.stop().await;
}

/// Asks until the response contains `text`, and returns it.
async fn wait_for_text(node: &Node, path: &str, text: &str) -> String {
    let began = Instant::now();
    loop {
        let (_, body) = node.http("GET", path).await;
        if body.contains(text) {
            return body;
        }
        assert!(began.elapsed() < DEADLINE, "{body}");
        sleep(Duration::from_millis(20)).await;
    }
}
