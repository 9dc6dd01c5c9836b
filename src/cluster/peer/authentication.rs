//! Accepts connections on the cluster port: only nodes that know the secret of the cluster, and
//! have a certificate if that is needed, get to the gRPC services.

use std::{
    future::ready,
    io::{self, IoSlice},
    net::SocketAddr,
    pin::Pin,
    sync::{Arc, atomic::Ordering::Relaxed},
    task::{Context, Poll},
};

use futures_util::{Stream, StreamExt};
use roster_runtime::{FairLimit, OpenFileShares, Source};
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::timeout,
};
use tonic::transport::server::Connected;

use crate::peer::{
    HANDSHAKE_TIMEOUT, HandshakeError, Peers, congestion::CongestionControlled,
    handshake::RemoteNode, tls::PeerStream,
};

/// A connection to a node that has passed the handshake.
pub struct Authenticated<S> {
    socket: CongestionControlled<PeerStream<S>>,
    caller: RemoteNode,
}

/// Turns the connections accepted on the cluster port into those whose callers have passed the
/// handshake. The others are closed. Handshakes run concurrently; if there are too many, a new
/// handshake ends another one.
pub fn authenticate<S>(
    peers: Arc<Peers>,
    accepted: impl Stream<Item = io::Result<(S, Option<SocketAddr>)>>,
) -> impl Stream<Item = io::Result<Authenticated<S>>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let max_handshakes = OpenFileShares::of_process().handshakes;
    let limit = Arc::new(FairLimit::new(max_handshakes));
    let handshakes = accepted.map(move |accepted| {
        let peers = peers.clone();
        let limit = limit.clone();
        async move {
            let (socket, from) = match accepted {
                Ok(connection) => connection,
                Err(error) => return Some(Err(error)),
            };

            // A handshake that fails, or is ended to make room, yields no connection.
            let handshake = peers.authenticate(socket, from);
            let authenticated = limit.run(source(from), handshake).await.flatten()?;
            Some(Ok(authenticated))
        }
    });

    // One more than the limit, so that a new handshake can start and evict a running one.
    handshakes
        .buffer_unordered(max_handshakes + 1)
        .filter_map(ready)
}

/// The key under which a caller counts against the limits for handshakes and log messages, derived
/// from its IP address. All callers with an unknown address share one key.
fn source(address: Option<SocketAddr>) -> Source {
    address
        .map(|address| address.ip().into())
        .unwrap_or_default()
}

impl Peers {
    /// Does the handshake on one accepted socket. Returns `None` if it fails or times out, and logs
    /// why a caller is rejected.
    async fn authenticate<S>(&self, socket: S, from: Option<SocketAddr>) -> Option<Authenticated<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        match timeout(HANDSHAKE_TIMEOUT, self.credentials.as_listener(socket))
            .await
            .ok()?
        {
            Ok((socket, caller)) => Some(Authenticated {
                socket: CongestionControlled::new(socket),
                caller,
            }),
            // For example a probe that only opens a connection.
            Err(HandshakeError::Ended(_)) => None,
            Err(rejection) => {
                self.log_rejection(from, &rejection);
                None
            }
        }
    }

    /// Logs why another node is rejected, once an hour for each reason.
    pub(super) fn log_rejection(&self, from: Option<SocketAddr>, rejection: &HandshakeError) {
        if self.rejections.allows(source(from), rejection.to_string()) {
            tracing::warn!(?from, error = %rejection, "rejected a node on the cluster port");
        }
    }
}

/// Each call on the connection has its caller as an extension.
impl<S> Connected for Authenticated<S> {
    type ConnectInfo = RemoteNode;

    fn connect_info(&self) -> RemoteNode {
        self.caller.clone()
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Authenticated<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = bytes.filled().len();
        let result = Pin::new(&mut self.socket).poll_read(context, bytes);
        self.caller
            .received
            .fetch_add(bytes.filled().len() - before, Relaxed);
        result
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Authenticated<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
