//! Dials the cluster ports of other nodes.
//!
//! A connection begins with the handshake, so no call needs to identify its caller. If a connection
//! ends, the next call opens a new one.

use compact_str::CompactString;
use futures_util::{TryFutureExt, future::BoxFuture};
use hyper::Uri;
use hyper_util::{
    client::legacy::connect::{HttpConnector, dns::Name},
    rt::TokioIo,
};
use roster_net::channel::Connector;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
};
use tonic::transport::Channel;
use tower::{BoxError, Service, ServiceExt, service_fn};

use crate::peer::{
    AddressError, Peers,
    congestion::CongestionControlled,
    handshake::{NodeCredentials, RemoteNode},
    link::{CONNECT_TIMEOUT, check_destination},
    resolver::Resolver,
    tls::PeerStream,
};

/// An authenticated connection that this node has opened.
type Connection<S> = TokioIo<CongestionControlled<PeerStream<S>>>;

/// Calls other nodes. They need not be members: a node that wants to join calls too.
pub trait PeerDialer: Send + Sync + 'static {
    /// A channel to the cluster port of the node with this main address. It connects when it is
    /// first used.
    fn channel(&self, address: &str) -> Result<Channel, AddressError>;
}

/// Opens sockets to cluster ports. The simulation has its own.
pub(crate) trait PeerConnector: Clone + Send + Sync + 'static {
    type Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    fn open(&self, target: Uri) -> BoxFuture<'static, Result<Self::Socket, BoxError>>;
}

impl<C, S> PeerConnector for C
where
    C: Service<Uri, Response = TokioIo<S>, Error: Into<BoxError>, Future: Send>,
    C: Clone + Send + Sync + 'static,
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    type Socket = S;

    fn open(&self, target: Uri) -> BoxFuture<'static, Result<S, BoxError>> {
        let opening = self.clone().oneshot(target);
        Box::pin(opening.map_ok(TokioIo::into_inner).map_err(Into::into))
    }
}

impl PeerDialer for Peers {
    fn channel(&self, address: &str) -> Result<Channel, AddressError> {
        self.channel_over(tcp(&self.resolver), address)
    }
}

impl Peers {
    /// Creates a gRPC channel to the cluster port of the node with the main address `address`. The
    /// channel connects on first use through `connector`, which the simulation replaces, and does
    /// the handshake. Fails for an illegal address.
    pub(crate) fn channel_over(
        &self,
        connector: impl PeerConnector,
        address: &str,
    ) -> Result<Channel, AddressError> {
        let credentials = self.credentials.clone();
        let links = self.changes();
        let dialled = CompactString::from(address);
        let authenticating = Connector::new(move |target| {
            let credentials = credentials.clone();
            let connector = connector.clone();
            let links = links.borrow().clone();
            let dialled = dialled.clone();
            async move {
                let (socket, answering) = connect(&credentials, connector, target).await?;
                check_destination(&links, &dialled, &answering)?;
                Ok::<_, BoxError>(socket)
            }
        });

        Ok(authenticating.connect_lazy(&self.endpoint(address)?))
    }
}

/// A TCP connector for the cluster port, with `TCP_NODELAY` and a connect timeout.
pub(super) fn tcp(resolver: &Resolver) -> impl PeerConnector<Socket = TcpStream> + use<> {
    let resolver = resolver.clone();
    let resolve = service_fn(move |host: Name| {
        let resolver = resolver.clone();
        async move { resolver.resolve(host.as_str()).await.map(Vec::into_iter) }
    });

    let mut connector = HttpConnector::new_with_resolver(resolve);
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    connector
}

/// Opens a connection and does the handshake, trying each authentication method on a new
/// connection. Returns the connection and the node that answers. If all methods fail, the error is
/// that of the first.
pub(super) async fn connect<C: PeerConnector>(
    credentials: &NodeCredentials,
    connector: C,
    target: Uri,
) -> Result<(Connection<C::Socket>, RemoteNode), BoxError> {
    let mut first_error = None;
    for method in credentials.methods() {
        let socket = connector.open(target.clone()).await?;
        match credentials.as_caller(method, socket).await {
            Ok((socket, node)) => {
                return Ok((TokioIo::new(CongestionControlled::new(socket)), node));
            }
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    Err(first_error.expect("there is at least one method").into())
}
