//! Lists are compressed for the calls that announce gzip, and for no others.
//!
//! The client of tonic rejects a compressed message unless it has announced gzip, as the Go and
//! Rust SDKs do.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_util::io::InspectReader;

use crate::support::{EmbeddedNode, Message, Node, RawClient, SETUP, Session, named};

/// Registers 500 instances, of which the one at port 250 has this `version`. Their list is several
/// segments long.
async fn publish(publisher: &Session, version: u32) {
    let instance = |port: u32| {
        let version = if port == 250 { version } else { 0 };
        let metadata =
            json!({"pod": format!("orders-{:x}", port * 7_919), "version": version.to_string()});
        json!({"ip": "10.0.0.1", "port": port, "metadata": metadata})
    };
    let all: Vec<Value> = (1..=500).map(instance).collect();
    let body = named(
        "orders",
        json!({"type": "batchRegisterInstance", "instances": all}),
    );
    let answer = publisher
        .client
        .call("BatchInstanceRequest", body)
        .await
        .expect("an answer");
    assert_eq!(answer.body["resultCode"], 200, "{}", answer.body);
}

/// A session that counts the bytes on its socket.
struct CountedSession {
    session: Session,
    received: Arc<AtomicUsize>,
}

impl CountedSession {
    /// Connects with a stream that announces gzip, or not.
    async fn connect(node: &Node, accepts_gzip: bool) -> Self {
        let received = Arc::new(AtomicUsize::new(0));
        let counter = received.clone();
        let socket = TcpStream::connect(("127.0.0.1", node.grpc_port()))
            .await
            .expect("the node accepts");
        let socket = InspectReader::new(socket, move |bytes: &[u8]| {
            counter.fetch_add(bytes.len(), Relaxed);
        });
        let mut client = RawClient::over(socket)
            .await
            .expect("the node speaks HTTP/2");
        client.accepts_gzip = accepts_gzip;
        Self {
            session: Session {
                stream: client.stream().await,
                client,
            }
            .set_up(SETUP)
            .await,
            received,
        }
    }

    /// Whether fewer bytes have arrived since the last call than a seventh of the plain `hosts`.
    /// Panics unless that is so, or all their bytes have arrived.
    fn was_compressed(&self, hosts: &Value) -> bool {
        let received = self.received.swap(0, Relaxed);
        let plain = hosts.to_string().len();
        assert!(
            received < plain / 7 || received > plain,
            "{received} bytes for a list of {plain}"
        );
        received < plain
    }

    /// Waits for a push in which the instance at port 250 has this `version`, and returns its
    /// hosts.
    async fn pushed(&self, version: u32) -> Value {
        let has_version =
            |hosts: &&Value| hosts[249]["metadata"]["version"] == version.to_string().as_str();
        let find = |all: &[Message]| {
            all.iter()
                .map(|push| &push.body["serviceInfo"]["hosts"])
                .find(has_version)
                .cloned()
        };
        self.session
            .stream
            .wait(find)
            .await
            .expect("the change is pushed")
    }
}

#[tokio::test]
async fn each_call_decides_for_itself() {
    let node = EmbeddedNode::start().await;
    let publisher = Session::connect(&node).await;
    publish(&publisher, 1).await;
    let mut reader = CountedSession::connect(&node, false).await;
    let mut lists = Vec::new();
    for (kind, fields) in [
        ("ServiceQueryRequest", json!({})),
        (
            "SubscribeServiceRequest",
            json!({"subscribe": false, "clusters": ""}),
        ),
    ] {
        for accepts_gzip in [false, true, false, true] {
            reader.session.client.accepts_gzip = accepts_gzip;
            let answer = reader
                .session
                .client
                .call(kind, named("orders", fields.clone()))
                .await
                .expect("readable");
            let hosts = answer.body["serviceInfo"]["hosts"].clone();
            assert_eq!(reader.was_compressed(&hosts), accepts_gzip, "{kind}");
            lists.push(hosts);
        }
    }
    assert!(
        lists[0].as_array().is_some_and(|hosts| hosts.len() == 500)
            && lists.iter().all(|one| *one == lists[0])
    );
}

#[tokio::test]
async fn pushes_follow_the_header_of_their_stream_and_not_that_of_the_subscription() {
    let node = EmbeddedNode::start().await;
    let publisher = Session::connect(&node).await;
    publish(&publisher, 1).await;
    let mut subscribers = Vec::new();
    for stream_accepts_gzip in [false, true] {
        let mut subscriber = CountedSession::connect(&node, stream_accepts_gzip).await;
        subscriber.session.client.accepts_gzip = !stream_accepts_gzip;
        subscriber.session.client.subscribe("orders", "").await;
        subscriber.pushed(1).await;
        subscriber.received.store(0, Relaxed);
        subscribers.push(subscriber);
    }
    for version in 2..5 {
        publish(&publisher, version).await;
        let plain = subscribers[0].pushed(version).await;
        assert!(subscribers[1].pushed(version).await == plain);
        assert!(!subscribers[0].was_compressed(&plain) && subscribers[1].was_compressed(&plain));
    }
}
