//! The ways in which a connection ends. Each of them removes the client's instances at once.

use serde_json::json;
use tonic::Code;

use super::{count, wait_for_push};
use crate::support::{DEADLINE, Node, SETUP, Session, instance};

async fn publisher(node: &Node, observer: &Session, service: &str) -> Session {
    let publisher = Session::connect(node).await;
    publisher.client.register(service, instance(1)).await;
    observer.client.subscribe(service, "").await;
    wait_for_push(observer, service, 1).await;
    publisher
}

#[tokio::test]
async fn the_instances_of_a_killed_client_are_removed() {
    let node = Node::start().await;
    let observer = Session::connect(&node).await;
    drop(publisher(&node, &observer, "dies").await);
    wait_for_push(&observer, "dies", 0).await;
    node.stop().await;
}

#[tokio::test]
async fn the_end_of_the_stream_removes_a_client_whose_transport_is_open() {
    let node = Node::start().await;
    let observer = Session::connect(&node).await;
    let mut leaving = publisher(&node, &observer, "leaves").await;
    leaving.stream.half_close();
    wait_for_push(&observer, "leaves", 0).await;
    node.stop().await;
}

#[tokio::test]
async fn only_clients_that_do_not_answer_probes_are_disconnected() {
    let node = Node::start_with(|settings| {
        settings.connection_scan = Some("20ms".parse().expect("a span"));
        settings.connection_idle = Some("50ms".parse().expect("a span"));
        settings.connection_detection_timeout = Some("400ms".parse().expect("a span"));
    })
    .await;
    let observer = Session::connect(&node).await;
    let Session { client, stream } = Session::open_acking(&node, |_| None).await.set_up(SETUP).await;
    client.register("mute", instance(1)).await;
    observer.client.subscribe("mute", "").await;
    wait_for_push(&observer, "mute", 1).await;
    wait_for_push(&observer, "mute", 0).await;
    assert_eq!(stream.wait_end().await, Some(Code::Unavailable));
    let probes = observer.stream.wait(|all| {
        let probes = all.iter().filter(|message| message.kind == "ClientDetectionRequest").count();
        (probes > 3).then_some(())
    });
    assert!(probes.await.is_some(), "the observer gets several probes");
    assert_eq!(count(&observer.client, "mute").await, 0, "the observer is still connected");
    node.stop().await;
}

#[tokio::test]
async fn an_operator_can_send_a_client_to_another_node() {
    let node = Node::start().await;
    let session = Session::connect(&node).await;
    let id = session.client.id().await;

    let path = format!("/nacos/v2/core/loader/reloadClient?connectionId={id}&redirectAddress=10.1.1.1:8848");
    assert_eq!(node.http("GET", &path).await, (200, "success".to_owned()));
    let path = format!("/nacos/v3/admin/core/loader/reloadClient?connectionId={id}");
    let (status, body) = node.http("POST", &path).await;
    assert_eq!((status, body.contains(r#""code":0"#)), (200, true), "{body}");

    let resets = session.stream.wait(|all| {
        let resets: Vec<_> = all.iter().filter(|message| message.kind == "ConnectResetRequest").cloned().collect();
        (resets.len() == 2).then_some(resets)
    });
    let resets = resets.await.expect("both messages arrive");
    let target = |n: usize| (resets[n].body["serverIp"].clone(), resets[n].body["serverPort"].clone());
    assert_eq!(target(0), (json!("10.1.1.1"), json!("8848")));
    assert_ne!(target(1).0, json!("10.1.1.1"), "anywhere");
    node.ok("GET", "/nacos/v2/core/loader/reloadClient?connectionId=none").await;
    node.stop().await;
}

#[tokio::test]
async fn a_stopping_node_ends_streams_with_an_error_so_that_sdks_reconnect() {
    let node = Node::start().await;
    let java = Session::connect(&node).await;
    let csharp = Session::of_sdk(&node, "Nacos-CSharp-Client:v1").await;
    let stopped = tokio::time::timeout(DEADLINE, node.stop());
    let (java, csharp, stopped) = tokio::join!(java.stream.wait_end(), csharp.stream.wait_end(), stopped);
    assert_eq!((java, csharp), (Some(Code::Unavailable), Some(Code::Ok)));
    stopped.expect("in time");
}
