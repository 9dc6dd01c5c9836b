//! Pushes over UDP with real sockets: subscriptions, lists and acks. Repeated pushes and the end of
//! subscriptions take seconds, so they are tested in simulated time: `src/engine/push/tests/udp.rs`,
//! `src/engine/node/tests/polling.rs`.

use std::io::{Write, stderr};

use serde_json::json;

use crate::support::{Datagram, EmbeddedNode, JAVA, Node, Session, Subscriber};

const LIST: &str = "/nacos/v1/ns/instance/list?serviceName=s&clientIP=127.0.0.1&udpPort=UDP_PORT";

/// Polls like a Java client, receives the first push and acknowledges it.
async fn subscribed(node: &Node) -> (Subscriber, Datagram) {
    let subscriber = Subscriber::new().await;
    assert_eq!(subscriber.poll(node, LIST, JAVA).await.0, 200);
    let first = subscriber.receive().await;
    subscriber.acknowledge(&first).await;
    (subscriber, first)
}

#[tokio::test]
async fn a_poll_subscribes_to_pushes_that_all_come_from_one_socket() {
    let node = EmbeddedNode::start().await;
    let (subscriber, first) = subscribed(&node).await;
    assert!(first.ports().is_empty());
    assert!(!first.compressed);
    node.until(|node| node.stats().pushes.acked == 1).await;

    node.instance("POST", "s", 1, "").await;
    let second = subscriber.receive().await;
    assert_eq!((second.ports(), second.from), (vec![1], first.from));
    subscriber.acknowledge_with(&second, &second.token).await;
    node.until(|node| node.stats().pushes.acked == 2).await;
    node.stop().await;
}

#[tokio::test]
async fn a_long_datagram_is_compressed() {
    let node = EmbeddedNode::start().await;
    for port in 1..=6 {
        node.instance("POST", "s", port, "").await;
    }

    let (_, push) = subscribed(&node).await;
    assert_eq!(push.ports(), [1, 2, 3, 4, 5, 6]);
    assert!(push.compressed);
    assert!(push.text.len() > 1_024);
    node.stop().await;
}

#[tokio::test]
async fn only_suitable_clients_with_a_valid_address_are_subscribed() {
    let node = EmbeddedNode::start().await;
    let subscriber = Subscriber::new().await;
    for agent in [
        "curl/8.0",
        "Nacos-Python-Client:v9.0.0",
        "Nacos-Java-Client:v0.0.9",
        "nacos-sdk-rust:v1.0.0",
        "",
    ] {
        assert_eq!(
            subscriber.poll(&node, LIST, ("User-Agent", agent)).await.0,
            200,
            "{agent}"
        );
    }
    let nowhere =
        ["host.example", "0.0.0.0", "224.0.0.1", "a%20b"].map(|ip| LIST.replace("127.0.0.1", ip));
    let never = ["0", "-1", "65536", ""].map(|port| LIST.replace("UDP_PORT", port));
    let newest = "/nacos/v3/client/ns/instance/list?serviceName=s&ip=127.0.0.1&port=UDP_PORT&\
                  clientIP=127.0.0.1";
    for target in nowhere.into_iter().chain(never).chain([newest.to_owned()]) {
        assert_eq!(
            subscriber.poll(&node, &target, JAVA).await.0,
            200,
            "{target}"
        );
    }
    for target in [
        LIST.to_owned(),
        LIST.replace("/v1/", "/v2/").replace("udpPort", "port"),
    ] {
        let target = target.replace("UDP_PORT", "abc");
        assert_eq!(
            subscriber.poll(&node, &target, JAVA).await.0,
            400,
            "{target}"
        );
    }
    assert_eq!(node.stats().size.subscribers, 0);
    node.stop().await;
}

#[tokio::test]
async fn polls_of_all_api_versions_subscribe() {
    let node = EmbeddedNode::start().await;
    let spellings = [
        (
            LIST.to_owned(),
            ("Client-Version", "Nacos-C-Client:v1.0.21"),
        ),
        (LIST.replace("&clientIP=127.0.0.1", ""), JAVA),
        (
            LIST.replace("/v1/", "/v2/")
                .replace("clientIP", "ip")
                .replace("udpPort", "port"),
            JAVA,
        ),
        (
            LIST.replace("/v1/", "/v2/")
                .replace("&clientIP=127.0.0.1", "")
                .replace("udpPort", "port"),
            JAVA,
        ),
    ];
    for (target, agent) in spellings {
        let subscriber = Subscriber::new().await;
        assert_eq!(
            subscriber.poll(&node, &target, agent).await.0,
            200,
            "{target}"
        );
        let push = subscriber.receive().await;
        subscriber.acknowledge(&push).await;
    }
    node.until(|node| node.stats().pushes.acked == 4).await;
    node.stop().await;
}

#[tokio::test]
async fn datagrams_that_are_no_acks_are_ignored() {
    let node = EmbeddedNode::start().await;
    let subscriber = Subscriber::new().await;
    subscriber.poll(&node, LIST, JAVA).await;
    let push = subscriber.receive().await;
    let other =
        json!({"type": "push-ack", "lastRefTime": push.token.as_u64().expect("a number") + 1})
            .to_string();
    let long = format!("{:4000}", other);
    for bytes in [
        &b""[..],
        b"\x1f\x8b",
        b"{\"type\":\"push-ack\"}",
        b"null",
        &[0xff; 2_000],
        other.as_bytes(),
        long.as_bytes(),
    ] {
        subscriber.send(&push, bytes).await;
    }
    assert_eq!(node.stats().pushes.acked, 0);
    subscriber.acknowledge(&push).await;
    node.until(|node| node.stats().pushes.acked == 1).await;
    node.stop().await;
}

#[tokio::test]
async fn a_list_that_is_too_large_for_a_datagram_does_not_delay_others() {
    let node = EmbeddedNode::start().await;
    let session = Session::connect(&node).await;
    let noise = |seed: u64| -> String {
        let mut rng = fastrand::Rng::with_seed(seed);
        (0..900).map(|_| rng.char('!'..='z')).collect()
    };
    let instances: Vec<_> = (1..=200)
        .map(|port| json!({"ip": "10.0.0.1", "port": port, "metadata": {"k": noise(port)}}))
        .collect();
    let request = json!({"namespace": "public", "serviceName": "long", "groupName": "DEFAULT_GROUP",
        "type": "batchRegisterInstance", "instances": instances});
    session
        .client
        .call("BatchInstanceRequest", request.to_string())
        .await
        .expect("registers");
    let subscriber = Subscriber::new().await;
    for service in ["long", "s"] {
        subscriber
            .poll(
                &node,
                &LIST.replace("serviceName=s", &format!("serviceName={service}")),
                JAVA,
            )
            .await;
    }
    let push = subscriber.receive().await;
    assert_eq!(push.list()["name"], "DEFAULT_GROUP@@s");
    let (_, page) = node.http("GET", "/metrics").await;
    assert!(
        page.contains(r#"roster_udp_pushes_total{result="oversized"}"#),
        "{page}"
    );
    node.stop().await;
}

#[tokio::test]
async fn a_node_on_all_ipv6_addresses_serves_both_families() {
    if tokio::net::UdpSocket::bind("[::1]:0").await.is_err() {
        writeln!(stderr(), "\nskipped: this machine has no IPv6").ok();
        return;
    }
    let node = EmbeddedNode::start_with(|settings| {
        settings.host = "::".parse().ok();
        crate::support::auth::auth_on(settings);
    })
    .await;

    for port in [node.http_port(), node.grpc_port(), node.grpc_port() + 1] {
        let connecting = tokio::net::TcpStream::connect(("::1", port));
        connecting.await.expect("listens");
    }

    // Gray releases and selectors compare this address with others.
    let session = crate::support::Session::connect(&node).await;
    assert_eq!(session.client.id().await.host_port().0, "127.0.0.1");
    node.stop().await;
}

#[tokio::test]
async fn one_socket_reaches_ipv4_and_ipv6_clients() {
    if tokio::net::UdpSocket::bind("[::1]:0").await.is_err() {
        // Unlike `eprintln!`, this is not captured, so `.ci/run` sees it.
        writeln!(stderr(), "\nskipped: this machine has no IPv6").ok();
        return;
    }
    let node = EmbeddedNode::start_with(|settings| {
        settings.host = Some([0, 0, 0, 0].into());
        settings.auth = "off".parse().ok();
    })
    .await;
    for ip in ["127.0.0.1", "::1"] {
        let subscriber = Subscriber::at(ip).await;
        let before = node.stats().pushes.acked;
        assert_eq!(
            subscriber
                .poll(&node, &LIST.replace("127.0.0.1", ip), JAVA)
                .await
                .0,
            200
        );
        let push = subscriber.receive().await;
        subscriber.acknowledge(&push).await;
        node.until(|node| node.stats().pushes.acked == before + 1)
            .await;
    }
    node.stop().await;
}
