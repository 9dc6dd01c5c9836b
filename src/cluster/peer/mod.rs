//! Streams between the nodes of a cluster. Each node opens one to each other member, and sends its
//! messages on it.
//!
//! This module connects the members, checks who calls, and queues messages. The node
//! (`engine/node/`) decides what is sent, and repeats what was not acknowledged.
//!
//! Promises:
//! - The messages of a stream arrive in order. If one is lost, the stream ends.
//! - The node gets `Input::Linked` before the first message is sent to a member, and
//!   `Input::Unlinked` after the stream ended. It gets no `Unlinked` for a member that was removed.
//! - A new connection for one member is closed if it reaches another, as after a stale DNS answer.
//! - Messages that wait for a slow member take a bounded amount of memory.
//! - A node with another cluster name, protocol version or secret is rejected, with the reason. The
//!   secret is never sent.
//! - All connections use TLS. With certificates, nodes without a certificate for nodes are
//!   rejected.

mod authentication;
mod calls;
mod congestion;
mod forward;
mod handshake;
mod link;
mod logged_once;
mod metrics;
mod outgoing;
mod peers;
mod resolver;
mod service;
mod tls;

use std::{collections::BTreeMap, fmt, sync::Arc, time::Duration};

pub use authentication::{Authenticated, authenticate};
#[cfg(test)]
pub(crate) use calls::PeerConnector;
pub use calls::PeerDialer;
use compact_str::CompactString;
pub use forward::{ForwardError, ForwardedReply};
pub(crate) use handshake::HandshakeError;
pub use handshake::RemoteNode;
pub use peers::{AddressError, Peers};
use roster_engine::{
    membership::Cluster,
    node::{Input, NodeError, Reply},
};
use roster_model::SteadyTime;
use roster_runtime::{Runtime, metrics::Meter};
pub(crate) use service::caller;
#[cfg(test)]
pub(crate) use service::serve_on;
pub use service::{invalid_message, serve};
pub use tls::PeerTls;

/// The maximum number of bytes of a message between nodes.
pub const MESSAGE_BYTES: usize = 64 * 1024 * 1024;

/// How often a silent connection gets a ping.
const KEEPALIVE: Duration = Duration::from_secs(2);
/// A connection is dead if no byte has arrived for this long.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(6);
/// The timeout of a ping must not end a connection: on a slow link the ping waits behind other
/// bytes.
const PING_TIMEOUT: Duration = Duration::from_secs(3_600);
/// How long a new connection may take until it can be used. That is five round trips.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// HTTP/2's flow-control windows of a stream and of a connection, in bytes. They only bound the
/// receiver's memory. The bytes in flight follow the link (`congestion.rs`).
const STREAM_WINDOW: u32 = congestion::MAX_WINDOW as u32;
const TRANSPORT_WINDOW: u32 = 2 * STREAM_WINDOW;

/// The settings for connections between nodes.
#[derive(Clone, Debug, Default)]
pub struct PeerSettings {
    /// Name of the cluster. Nodes with another name are rejected.
    pub cluster: CompactString,
    /// The secret of the cluster. Nodes with another secret are rejected.
    pub secret: PeerSecret,
    /// The certificate of this node and the CA of the cluster.
    pub tls: Option<Arc<PeerTls>>,
    /// While the secret changes: the one that some nodes still have.
    pub previous_secret: Option<PeerSecret>,
    /// While certificates are introduced: nodes without one are accepted if they know the secret.
    pub is_tls_optional: bool,
    /// Other machines can connect, but there is neither a secret nor a certificate. Then all nodes
    /// are rejected.
    pub unprotected: bool,
    /// Main addresses (`host:port`) of the members at the start. [`Peers::set_members`] changes
    /// them.
    pub members: Vec<CompactString>,
    /// Distance between the main port and the cluster port of each node.
    pub offset: u16,
    /// How long this node waits for another one to answer a forwarded write or a query.
    pub request_timeout: Duration,
    /// Where nodes are dialled instead of at their own addresses, for example through a proxy. Maps
    /// a main address or a node id to `host:port`. Only tests set this.
    pub routes: BTreeMap<String, String>,
}

/// The secret of the cluster. Empty if there is none. Its debug output hides it.
#[derive(Clone, Default)]
pub struct PeerSecret(Box<str>);

impl From<&str> for PeerSecret {
    fn from(secret: &str) -> Self {
        Self(secret.into())
    }
}

impl fmt::Debug for PeerSecret {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(if self.0.is_empty() { "none" } else { "***" })
    }
}

/// The node as this module uses it. Tests put a recorder in between.
pub trait Core: Send + Sync + 'static {
    /// Passes an input to the engine of this node, and returns the engine's reply or rejection.
    fn handle(&self, input: Input) -> Result<Reply, NodeError>;
    /// The members, as the node sees them.
    fn cluster(&self) -> Arc<Cluster>;
    /// The current time of the steady clock: a monotonic clock whose start all nodes share.
    fn steady_time(&self) -> SteadyTime;
    /// The metrics of the node.
    fn meter(&self) -> Meter;
}

impl Core for Runtime {
    fn handle(&self, input: Input) -> Result<Reply, NodeError> {
        Runtime::handle(self, input)
    }

    fn cluster(&self) -> Arc<Cluster> {
        Runtime::cluster(self)
    }

    fn steady_time(&self) -> SteadyTime {
        Runtime::steady_time(self, self.clock().tick())
    }

    fn meter(&self) -> Meter {
        Runtime::meter(self).clone()
    }
}
