//! The server on the cluster port: receives the streams of the other members, and the writes that
//! they forward.

use std::{
    collections::BTreeMap,
    fmt::Display,
    io,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{Stream, future::BoxFuture};
use parking_lot::Mutex;
use prost::Message as _;
use roster_engine::node::{Input, NodeError, Reply};
use roster_model::{Incarnation, NodeId, PublicationId, SteadyTime};
use roster_net::grpc::peer_server::{Peer, PeerServer};
use roster_wire::{peer::decode, proto::peer as proto};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    time::{MissedTickBehavior, interval, timeout},
};
use tokio_stream::StreamExt;
use tokio_util::sync::CancellationToken;
use tonic::{
    Request, Response, Status, Streaming,
    service::{Interceptor, Routes, interceptor::InterceptedService},
    transport::{Server, server::TcpIncoming},
};

use crate::peer::{
    HandshakeError, KEEPALIVE, MESSAGE_BYTES, PING_TIMEOUT, Peers, STREAM_WINDOW, TRANSPORT_WINDOW,
    authenticate,
    forward::{decode_write, encode_answer},
    handshake::RemoteNode,
    link::feed_node,
    logged_once::LoggedOnce,
    outgoing::trace_message,
};

/// The maximum number of calls at the same time on one connection: the stream and forwarded writes.
const CALLS: u32 = 1_024;
/// A member is alive if so many bytes of an unfinished message arrive in this interval. Pings alone
/// are fewer.
const PROGRESS_BYTES: usize = 512;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(500);
/// How long open calls may take to end when this node stops.
const LINGER: Duration = Duration::from_secs(1);

/// Serves the cluster port until `stop` completes, and then gives open calls a second to end. Every
/// connection must pass the handshake. Streams and forwarded writes are only for members, but the
/// services in `others`, such as Raft, are also open to nodes that want to join.
pub fn serve(
    peers: Arc<Peers>,
    listener: TcpListener,
    others: Routes,
    stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), tonic::transport::Error>> {
    // The server's own `nodelay` setting applies only to listeners that the server creates.
    let accepted = TcpIncoming::from(listener).with_nodelay(Some(true));
    let with_address = |socket: TcpStream| {
        let from = socket.peer_addr().ok();
        (socket, from)
    };
    Box::pin(serve_on(
        peers,
        accepted.map(move |socket| socket.map(with_address)),
        others,
        stop,
    ))
}

/// Serves the cluster port as `serve` does, but on a stream of accepted connections with their
/// remote addresses, so that the simulation can supply its own network.
pub(crate) async fn serve_on<S>(
    peers: Arc<Peers>,
    accepted: impl Stream<Item = io::Result<(S, Option<SocketAddr>)>>,
    others: Routes,
    stop: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let authenticated = authenticate(peers.clone(), accepted);
    let stopped = CancellationToken::new();
    let gate = MemberGate(peers.clone());
    let calls = PeerService {
        peers,
        stopped: stopped.clone(),
        streams: IncomingStreams::default(),
        illegible: LoggedOnce::default(),
    };
    let service = PeerServer::new(calls).max_decoding_message_size(MESSAGE_BYTES);

    let serving = Server::builder()
        .http2_keepalive_interval(Some(KEEPALIVE))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(TRANSPORT_WINDOW)
        .max_concurrent_streams(CALLS)
        .add_routes(others.add_service(InterceptedService::new(service, gate)))
        .serve_with_incoming_shutdown(authenticated, stopped.clone().cancelled_owned());
    tokio::pin!(serving);

    tokio::select! {
        ended = &mut serving => ended,
        () = stop => {
            stopped.cancel();
            timeout(LINGER, serving).await.unwrap_or(Ok(()))
        }
    }
}

/// Accepts only calls of members. Checks that before the body of a call is read.
#[derive(Clone)]
struct MemberGate(Arc<Peers>);

impl Interceptor for MemberGate {
    /// Rejects a gRPC call, and logs that, unless the calling node is a current member.
    fn call(&mut self, request: Request<()>) -> Result<Request<()>, Status> {
        self.0.check_member(caller(&request)).map_err(|rejection| {
            self.0.log_rejection(None, &rejection);
            rejection.status()
        })?;
        Ok(request)
    }
}

/// The gRPC status for a request of another node that cannot be decoded.
pub fn invalid_message(error: impl Display) -> Status {
    Status::invalid_argument(error.to_string())
}

/// Implements the gRPC service.
struct PeerService {
    peers: Arc<Peers>,
    stopped: CancellationToken,
    streams: IncomingStreams,
    /// Messages that could not be decoded.
    illegible: LoggedOnce,
}

#[tonic::async_trait]
impl Peer for PeerService {
    /// Lets a caller find out whether this node accepts it as a member. [`MemberGate`] has already
    /// made that check.
    async fn authorize(
        &self,
        _: Request<proto::AuthorizeRequest>,
    ) -> Result<Response<proto::AuthorizeAnswer>, Status> {
        Ok(Response::new(proto::AuthorizeAnswer {}))
    }

    /// Reads a member's stream and passes its messages to the engine, until the stream ends or is
    /// replaced, the member is removed, or this node stops. While a long message arrives, reports
    /// that the member is alive.
    async fn link(
        &self,
        request: Request<Streaming<proto::Frame>>,
    ) -> Result<Response<proto::LinkEnd>, Status> {
        let caller = caller(&request).clone();
        let stream = self
            .streams
            .begin(caller.incarnation)
            .map_err(|rejection| rejection.status())?;
        self.peers
            .redial_if_down(&caller.address, caller.incarnation);
        tracing::debug!(peer = %caller.address, "a member opened its link to this node");

        let mut member_changes = self.peers.changes();
        // Forces a first check: the caller may have been removed since `MemberGate` accepted it.
        member_changes.mark_changed();
        let mut frames = request.into_inner();
        let mut progress_checks = interval(PROGRESS_INTERVAL);
        progress_checks.set_missed_tick_behavior(MissedTickBehavior::Delay);

        loop {
            let frame = tokio::select! {
                biased;
                () = self.stopped.cancelled() => {
                    return Err(Status::unavailable("this node is stopping"));
                }
                () = stream.close_signal.cancelled() => {
                    return Err(Status::aborted("the same node has opened a newer stream"));
                }
                _ = member_changes.changed() => {
                    self.peers.check_member(&caller).map_err(|rejection| rejection.status())?;
                    continue;
                }
                frame = frames.message() => frame?,
                _ = progress_checks.tick() => {
                    self.report_progress(&caller);
                    continue;
                }
            };

            let Some(frame) = frame else {
                tracing::debug!(peer = %caller.address, "a member closed its link to this node");
                return Ok(Response::new(proto::LinkEnd {}));
            };
            // `received` counts the bytes of an unfinished frame for `report_progress`. This frame
            // is complete, so the count starts again.
            caller.received.store(0, Relaxed);
            self.receive(&caller, frame);
        }
    }

    /// Applies a write that another node has forwarded, and answers with its result and the
    /// client's current publication.
    async fn forward(
        &self,
        request: Request<proto::ForwardRequest>,
    ) -> Result<Response<proto::ForwardAnswer>, Status> {
        let request = request.into_inner();
        let valid = SteadyTime(request.received)..SteadyTime(request.expires);
        let write = decode_write(request).map_err(invalid_message)?;
        let core = &self.peers.core;
        let id = PublicationId {
            client: write.client.clone(),
            service: Arc::new(write.service.clone()),
        };

        let result = core.handle(Input::Forwarded { valid, write });
        if matches!(result, Err(NodeError::Late)) {
            return Err(Status::deadline_exceeded(
                "this write arrived too late: its caller has given up",
            ));
        }

        let state = match core.handle(Input::State(id)) {
            Ok(Reply::State(state)) => state,
            _ => None,
        };
        let answer = encode_answer(result, state.as_deref());
        answer
            .map(Response::new)
            .ok_or_else(|| Status::internal("the node gave a reply that no write can have"))
    }
}

impl PeerService {
    /// Tells the engine that a member is alive, if enough of a long message has arrived from it
    /// since the last check. Its heartbeats wait behind that message.
    fn report_progress(&self, caller: &RemoteNode) {
        if caller.received.swap(0, Relaxed) >= PROGRESS_BYTES {
            let input = Input::Receiving {
                address: caller.address.clone(),
                from: caller.incarnation,
            };
            feed_node(&*self.peers.core, input);
        }
    }

    /// Decodes a member's message and passes it to the engine. A message that cannot be decoded is
    /// logged and dropped.
    fn receive(&self, caller: &RemoteNode, frame: proto::Frame) {
        let peer = caller.address.as_str();
        let metrics = &self.peers.metrics;
        metrics.received.count(frame.encoded_len());

        let message = match decode(frame) {
            Ok(message) => message,
            Err(illegal) => {
                metrics.count_dropped("malformed");
                let problem = format!("{} {illegal}", caller.incarnation.node);
                if self.illegible.is_new(&problem) {
                    tracing::warn!(%peer, %illegal, "cannot decode a message of a member");
                }
                return;
            }
        };
        trace_message("received", peer, &message);

        let input = Input::Peer {
            address: caller.address.clone(),
            from: caller.incarnation,
            message,
        };
        if let Err(rejection) = self.peers.core.handle(input) {
            tracing::error!(%peer, %rejection, "the node rejected a message of a member");
        }
    }
}

/// The node that sent a gRPC request, as the handshake of its connection has identified it. Panics
/// if the request did not come over such a connection.
pub(crate) fn caller<T>(request: &Request<T>) -> &RemoteNode {
    request
        .extensions()
        .get()
        .expect("a connection is served after its handshake")
}

/// The newest stream of each node.
#[derive(Default)]
struct IncomingStreams(Mutex<BTreeMap<NodeId, NewestStream>>);

struct NewestStream {
    incarnation: Incarnation,
    close_signal: CancellationToken,
    /// Counts the streams of this node, as long as there is one.
    number: u64,
}

/// A stream that is being read. Dropping it unregisters it.
struct IncomingGuard<'a> {
    streams: &'a IncomingStreams,
    node: NodeId,
    number: u64,
    close_signal: CancellationToken,
}

impl IncomingStreams {
    /// Registers a new stream, and ends the older stream of the same node. Fails if a newer
    /// incarnation of that node is connected.
    fn begin(&self, incarnation: Incarnation) -> Result<IncomingGuard<'_>, HandshakeError> {
        let mut streams = self.0.lock();
        // By the number, the guard of a replaced stream knows not to unregister its successor.
        let mut number = 0;
        if let Some(previous) = streams.get(&incarnation.node) {
            if previous.incarnation.since > incarnation.since {
                return Err(HandshakeError::Outlived(incarnation.node));
            }
            previous.close_signal.cancel();
            number = previous.number + 1;
        }

        let close_signal = CancellationToken::new();
        let newest = NewestStream {
            incarnation,
            close_signal: close_signal.clone(),
            number,
        };
        streams.insert(incarnation.node, newest);

        Ok(IncomingGuard {
            streams: self,
            node: incarnation.node,
            number,
            close_signal,
        })
    }
}

impl Drop for IncomingGuard<'_> {
    fn drop(&mut self) {
        let mut streams = self.streams.0.lock();
        if streams
            .get(&self.node)
            .is_some_and(|newest| newest.number == self.number)
        {
            streams.remove(&self.node);
        }
    }
}
