//! A node in the process of the test, and clients that can send anything.
//!
//! The test programs `server` and `slow` both include this module.

#![allow(dead_code, unused_imports, reason = "each program uses only a part")]

pub mod auth;
mod certificates;
pub mod dns;
mod http;
mod issuer;
mod node;
pub mod openapi;
mod raw;
mod stream;
mod transport;
mod udp;
pub mod xds;
pub mod zip;

use std::time::Duration;

pub use certificates::Certificates;
pub use http::{HttpAnswer, HttpConnection, HttpRequest, read_head};
pub use issuer::Issuer;
pub use node::Node;
pub use raw::{Outcome, RawClient, payload};
pub use roster_test_support::{DEADLINE, Watch, eventually, until};
use roster_wire::proto::Payload;
use serde_json::{Value, json};
pub use stream::{BiStream, Message, acknowledge};
use tempfile::TempDir;
pub use udp::{Datagram, JAVA, Subscriber, member_order};

/// The set-up of an unknown SDK.
pub const SETUP: &str = r#"{"clientVersion":"Raw-Client:v1","labels":{"source":"sdk","module":"naming"},"abilityTable":{}}"#;

/// The type of the endpoints of a service in xDS.
pub const ENDPOINTS: &str = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment";

/// Moves the clock of a test and its node forward, so that their timers fire without a wait.
///
/// The test must have a single-threaded runtime. Raft has a thread of its own, whose clock stays
/// behind, so write no persistent data afterwards.
pub async fn skip_time(span: Duration) {
    tokio::time::pause();
    tokio::time::advance(span).await;
    tokio::time::resume();
}

/// A directory for the data of a node, in memory if the system offers that. On a disk, a node
/// spends most of its start in `fsync`.
pub fn data_directory() -> TempDir {
    let directory = tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir());
    directory.expect("a directory for the node")
}

pub fn parsed(body: &str) -> Value {
    serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {body}"))
}

/// Encodes parameters for a form or a query.
pub fn encoded(pairs: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(pairs)
        .finish()
}

/// The body of a gRPC request for a service in the default namespace and group.
pub fn named(service: &str, mut request: Value) -> String {
    request["namespace"] = "public".into();
    request["serviceName"] = service.into();
    request["groupName"] = "DEFAULT_GROUP".into();
    request.to_string()
}

pub fn instance(port: u16) -> Value {
    json!({"ip": "10.7.7.7", "port": port})
}

/// A client with a connection and its stream.
pub struct Session {
    pub client: RawClient,
    /// The stream with pushes.
    pub stream: BiStream,
}

impl Session {
    /// Connects like an unknown SDK, and waits for the ack of the setup.
    pub async fn connect(node: &Node) -> Self {
        Self::connect_as(node, SETUP).await
    }

    /// Connects with this setup, and waits for its ack. The setup must contain `abilityTable`.
    pub async fn connect_as(node: &Node, setup: &str) -> Self {
        Self::open(node).await.set_up(setup).await
    }

    /// Connects like the SDK with this name and version.
    pub async fn of_sdk(node: &Node, version: &str) -> Self {
        Self::connect_as(node, &SETUP.replace("Raw-Client:v1", version)).await
    }

    /// Connects as `quiet:v1`, a client that acknowledges no list.
    pub async fn quiet(node: &Node) -> Self {
        let ack = |message: &Message| {
            acknowledge(message).filter(|_| message.kind != "NotifySubscriberRequest")
        };
        Self::open_acking(node, ack)
            .await
            .set_up(&SETUP.replace("Raw-Client", "quiet"))
            .await
    }

    /// Opens a connection and its stream, without a setup.
    pub async fn open(node: &Node) -> Self {
        Self::open_acking(node, acknowledge).await
    }

    /// The same, where `ack` creates the answer to each message.
    pub async fn open_acking(
        node: &Node,
        ack: impl Fn(&Message) -> Option<Payload> + Send + 'static,
    ) -> Self {
        let client = RawClient::open(node.grpc_port()).await;
        Self {
            stream: client.stream_acking(ack).await,
            client,
        }
    }

    /// Sends a setup, and waits for its ack.
    pub async fn set_up(self, setup: &str) -> Self {
        let stream = &self.stream;
        stream.send("ConnectionSetupRequest", setup);
        let acked = stream.wait(|messages| {
            messages
                .iter()
                .any(|message| message.kind == "SetupAckRequest")
                .then_some(())
        });
        acked.await.expect("the set-up is acknowledged");
        self
    }
}

/// The program that Cargo built for these tests.
pub fn roster() -> std::process::Command {
    roster_test_support::roster_command(env!("CARGO_BIN_EXE_roster"))
}
