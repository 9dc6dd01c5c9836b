//! A node in the process of the test, and clients that can send anything.

mod certificates;
mod http;
mod node;
mod raw;
#[path = "../../support/service_watch.rs"]
mod service_watch;
mod stream;
mod transport;
mod udp;

pub use certificates::Certificates;
pub use http::{HttpAnswer, HttpRequest};
pub use node::Node;
pub use raw::{Outcome, RawClient, payload};
pub use service_watch::Watch;
pub use stream::{BiStream, Message, acknowledge};
pub use udp::{Datagram, JAVA, Subscriber, member_order};

/// How long anything may take. Only failing tests wait that long.
pub const DEADLINE: std::time::Duration = std::time::Duration::from_secs(10);

/// The set-up of an unknown SDK.
pub const SETUP: &str =
    r#"{"clientVersion":"Raw-Client:v1","labels":{"source":"sdk","module":"naming"},"abilityTable":{}}"#;

/// A client with a connection that is set up.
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
        Self::set_up(RawClient::open(node.grpc_port()).await, setup).await
    }

    /// Sets up a connection, and waits for the ack.
    pub async fn set_up(client: RawClient, setup: &str) -> Self {
        let stream = client.stream().await;
        stream.send("ConnectionSetupRequest", setup);
        let acked =
            stream.wait(|messages| messages.iter().any(|message| message.kind == "SetupAckRequest").then_some(()));
        acked.await.expect("the set-up is acknowledged");
        Self { client, stream }
    }
}
