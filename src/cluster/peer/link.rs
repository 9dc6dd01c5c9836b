//! The stream to one member: connects, keeps the stream, and reconnects when it ends.

use std::{
    error::Error,
    io, iter,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use compact_str::CompactString;
use parking_lot::Mutex;
use roster_engine::node::Input;
use roster_model::{Incarnation, NodeId};
use roster_net::{grpc::peer_client::PeerClient, is_refused};
use roster_runtime::metrics::Gauge;
use thiserror::Error;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{
    Status,
    transport::{Channel, Endpoint},
};
use tower::BoxError;

use crate::peer::{
    Core, HANDSHAKE_TIMEOUT, HandshakeError, KEEPALIVE, PING_TIMEOUT, STREAM_WINDOW,
    TRANSPORT_WINDOW,
    handshake::RemoteNode,
    logged_once::LoggedOnce,
    metrics::PeerMetrics,
    outgoing::{Queue, queue},
};

/// How long opening a TCP connection may take. After this time the node also stops waiting for a
/// stream that is not open yet.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Pause before the first retry. It doubles up to the longest, and starts anew after a stream that
/// lasted.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const LONGEST_PAUSE: Duration = Duration::from_secs(2);
/// A stream has lasted if it ends more than this long after dialling began.
const LASTING_STREAM_AGE: Duration = CONNECT_TIMEOUT.saturating_add(LONGEST_PAUSE);

/// A gRPC client of a member.
pub(super) type PeerChannelClient = PeerClient<Channel>;

/// Why there is no stream to a member. The texts follow the word "member" in the log.
#[derive(Debug, Error)]
pub(super) enum LinkError {
    /// No connection could be opened. `vacant` is true if the member does not listen there.
    #[error("cannot be reached: {text}")]
    Unreachable { text: String, vacant: bool },
    #[error("does not answer in time")]
    Silent,
    /// The member answered with an error.
    #[error("says: {0}")]
    Said(String),
    /// The member rejects the handshake of this node.
    #[error("rejects this node: {0}")]
    Rejects(String),
    /// This node refuses to talk to the member.
    #[error("is rejected: {0}")]
    Rejected(HandshakeError),
    #[error("is the same node as {0}")]
    SameNode(CompactString),
    #[error("belongs to another cluster")]
    OtherGroup,
    #[error("is too slow: too many messages wait for it")]
    TooSlow,
    #[error("ended the stream")]
    Ended,
}

impl From<BoxError> for LinkError {
    /// Classifies why dialling a member failed: the member rejected the handshake, this node
    /// rejected it, or the member is unreachable.
    fn from(error: BoxError) -> Self {
        match error.downcast_ref::<HandshakeError>() {
            Some(HandshakeError::RejectedByPeer(why)) => Self::Rejects(why.clone()),
            Some(HandshakeError::Ended(_)) | None => {
                // The text of a transport error says nothing. The reason is the last error of the
                // chain.
                let causes = iter::successors(Some(&*error as &(dyn Error + 'static)), |&error| {
                    error.source()
                });
                let text = causes.last().map(ToString::to_string).unwrap_or_default();
                Self::Unreachable {
                    text,
                    vacant: is_refused(&*error),
                }
            }
            Some(rejection) => Self::Rejected(rejection.clone()),
        }
    }
}

impl From<Status> for LinkError {
    fn from(status: Status) -> Self {
        Self::Said(status.message().to_owned())
    }
}

/// A member, and the stream to it if there is one.
pub(super) struct PeerLink {
    /// Main address of the member.
    pub(super) address: CompactString,
    /// Where to dial if there is no override.
    pub(super) endpoint: Endpoint,
    /// The node that last answered there.
    last_peer: Mutex<Option<Incarnation>>,
    /// The node that last answered there and advertised `address`, if any.
    owner: Mutex<Option<NodeId>>,
    up: Mutex<Option<OpenStream>>,
    /// Notified when the member connects to this node. Then it is up and can be dialled at once.
    redial: Notify,
    logged_errors: LoggedOnce,
    /// Why the last handshake failed, if one side rejected the other.
    pub(super) rejection: Mutex<Option<String>>,
    /// Whether the node there belongs to another Raft group.
    pub(super) is_foreign: AtomicBool,
    /// The metric of this link: 1 if it is up, 0 if it is down, and NaN if the member was removed.
    connected: Gauge,
    metrics: PeerMetrics,
}

/// An open stream.
struct OpenStream {
    peer: Incarnation,
    queue: Queue,
    client: PeerChannelClient,
}

/// Marks the link as down when dropped, so also when its task is aborted.
struct DownOnDrop<'a>(&'a PeerLink);

impl Drop for DownOnDrop<'_> {
    fn drop(&mut self) {
        self.0.up.lock().take();
        self.0.connected.set(0.0);
    }
}

impl PeerLink {
    pub(super) fn new(address: CompactString, endpoint: Endpoint, metrics: PeerMetrics) -> Self {
        let connected = metrics.connected(&address);
        let last_peer = Mutex::default();
        let up = Mutex::default();
        Self {
            address,
            endpoint,
            last_peer,
            owner: Mutex::default(),
            up,
            redial: Notify::new(),
            logged_errors: LoggedOnce::default(),
            rejection: Mutex::default(),
            is_foreign: AtomicBool::new(false),
            connected,
            metrics,
        }
    }

    /// Sets the metric of this link to NaN, which says that the member was removed. Does not close
    /// the stream.
    pub(super) fn report_removed(&self) {
        self.connected.set(f64::NAN);
    }

    /// The incarnation of the node to which this link last had a stream, even if that has ended.
    /// `None` before the first stream.
    pub(super) fn known(&self) -> Option<Incarnation> {
        *self.last_peer.lock()
    }

    /// Whether this is the link to the node with this address or this id.
    pub(super) fn is_to(&self, address: &str, node: NodeId) -> bool {
        self.address == address || self.known().is_some_and(|known| known.node == node)
    }

    /// The incarnation of the node at the other end of the stream. `None` while no stream is open.
    pub(super) fn peer(&self) -> Option<Incarnation> {
        self.up.lock().as_ref().map(|up| up.peer)
    }

    /// A gRPC client on this link's connection. `None` unless the stream is open and leads to the
    /// node `to`.
    pub(super) fn client(&self, to: NodeId) -> Option<PeerChannelClient> {
        self.up
            .lock()
            .as_ref()
            .filter(|up| up.peer.node == to)
            .map(|up| up.client.clone())
    }

    /// Calls `act` with the queue of outgoing messages. Returns `None` unless the stream is open
    /// and leads to the node `to`.
    pub(super) fn with_queue<T>(&self, to: NodeId, act: impl FnOnce(&Queue) -> T) -> Option<T> {
        self.up
            .lock()
            .as_ref()
            .filter(|up| up.peer.node == to)
            .map(|up| act(&up.queue))
    }

    /// Tells this link that its member has connected to this node, and so is up. If the link waits
    /// before its next attempt to dial, it dials at once.
    pub(super) fn redial_if_down(&self) {
        if self.peer().is_none() {
            self.redial.notify_waiters();
        }
    }

    /// Keeps a stream to the member open: dials, reports each success and failure to the engine,
    /// and retries with backoff. Never returns. If the future is dropped, the engine is not told
    /// that the stream ended. `failed` is notified of each failure.
    pub(super) async fn run<D, F>(&self, core: &dyn Core, failed: &Notify, dial: D)
    where
        D: Fn() -> F,
        F: Future<Output = Result<(Incarnation, PeerChannelClient), LinkError>>,
    {
        self.connected.set(0.0);
        let mut pause = FIRST_PAUSE;
        loop {
            let began = Instant::now();
            tracing::debug!("dialling a member");
            let (error, has_lasted) = match self.wait_for_dial(core, dial()).await {
                Ok((peer, client)) => {
                    let error = self.run_stream(core, peer, client).await;
                    (error, began.elapsed() > LASTING_STREAM_AGE)
                }
                Err(error) => (error, false),
            };
            failed.notify_one();
            self.report_failure(core, &error);

            // After a stream that has lasted, this is a new outage: its errors are logged again.
            if has_lasted {
                self.logged_errors.forget();
                pause = FIRST_PAUSE;
            }
            tracing::debug!(%error, ?pause, "the link is down");

            // Retry at once if the member connects to this node.
            let _ = timeout(pause, self.redial.notified()).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    /// Waits until `dialing` has opened a connection. After `CONNECT_TIMEOUT`, tells the engine
    /// not to wait for the member, but gives up only after the longer `HANDSHAKE_TIMEOUT`.
    async fn wait_for_dial<T>(
        &self,
        core: &dyn Core,
        dialing: impl Future<Output = Result<T, LinkError>>,
    ) -> Result<T, LinkError> {
        let mut dialing = pin!(timeout(HANDSHAKE_TIMEOUT, dialing));
        let dialed = match timeout(CONNECT_TIMEOUT, &mut dialing).await {
            Ok(dialed) => dialed,
            Err(_) => {
                // The member may be paused, or the link slow. A new attempt would be just as slow,
                // so this one goes on.
                let unlinked = Input::Unlinked {
                    address: self.address.clone(),
                    // Only a refused connection would show that nobody is at the address.
                    vacant: false,
                };
                feed_node(core, unlinked);
                dialing.await
            }
        };
        dialed.unwrap_or(Err(LinkError::Silent))
    }

    /// Reports why there is no stream to `roster doctor`, to the engine, and to the log.
    fn report_failure(&self, core: &dyn Core, error: &LinkError) {
        *self.rejection.lock() = match error {
            LinkError::Rejected(_) | LinkError::Rejects(_) => Some(error.to_string()),
            _ => None,
        };

        let address = self.address.clone();
        let vacant = self.is_foreign.load(Relaxed)
            || matches!(error, LinkError::Unreachable { vacant: true, .. });
        feed_node(core, Input::Unlinked { address, vacant });

        if self.logged_errors.is_new(&error.to_string()) {
            tracing::warn!(peer = %self.address, "member {error}");
        }
    }

    /// Marks the link as up, tells the engine, and sends queued messages to the member until the
    /// stream ends. Returns why it ended.
    async fn run_stream(
        &self,
        core: &dyn Core,
        peer: Incarnation,
        mut client: PeerChannelClient,
    ) -> LinkError {
        // The queue cancels this token when it is full.
        let queue_full = CancellationToken::new();
        let (queue, outgoing) = queue(&self.address, self.metrics.clone(), queue_full.clone());
        *self.last_peer.lock() = Some(peer);
        *self.rejection.lock() = None;

        // Store the queue before `Input::Linked`, because the engine may answer it with messages.
        *self.up.lock() = Some(OpenStream {
            peer,
            queue,
            client: client.clone(),
        });
        let _down = DownOnDrop(self);

        self.connected.set(1.0);
        let address = self.address.clone();
        feed_node(core, Input::Linked { address, peer });
        tracing::info!(peer = %self.address, id = %peer.node, "connected to a member");

        tokio::select! {
            () = queue_full.cancelled() => LinkError::TooSlow,
            ended = client.link(outgoing) => match ended {
                Ok(_) => LinkError::Ended,
                Err(status) => status.into(),
            }
        }
    }
}

/// Checks that a connection to the main address `dialled` has reached the intended node.
///
/// A host name can resolve to a former IP address of a member, which another node has taken over.
/// A connection to that node would stay open, and the member would never be dialled again. The
/// error is `ConnectionRefused`, as if nothing listened there.
///
/// An address can also be an alias, such as a load balancer that a joining node uses as its seed.
/// So a node that advertises another address is only rejected if that is the address of another
/// link, or if a different node has advertised `dialled`.
pub(super) fn check_destination(
    links: &[Arc<PeerLink>],
    dialled: &str,
    answering: &RemoteNode,
) -> io::Result<()> {
    let link_to = |address: &str| links.iter().find(|link| link.address == address);
    let Some(link) = link_to(dialled) else {
        return Ok(());
    };

    let (id, advertised) = (answering.incarnation.node, &answering.address);
    let mut owner = link.owner.lock();
    if advertised == dialled {
        *owner = Some(id);
    } else if link_to(advertised).is_some() || owner.is_some_and(|owner| owner != id) {
        let reason = format!("its address leads to the node {advertised}");
        return Err(io::Error::new(io::ErrorKind::ConnectionRefused, reason));
    }
    Ok(())
}

/// Passes news about members or links to the engine. The engine never rejects these, so an error is
/// only logged.
pub(super) fn feed_node(core: &dyn Core, input: Input) {
    if let Err(rejection) = core.handle(input) {
        tracing::error!(%rejection, "the node rejected information about its members");
    }
}

/// Builds the gRPC endpoint for `host:port`, with the keepalive and flow control of cluster
/// traffic. Does not connect.
pub(super) fn endpoint(target: &str) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(format!("http://{target}"))?
        .connect_timeout(HANDSHAKE_TIMEOUT)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(PING_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(TRANSPORT_WINDOW))
}
