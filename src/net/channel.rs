//! Opens gRPC channels over any kind of socket.
//!
//! tonic compiles its whole HTTP/2 client again for each crate and type of connector. So all
//! channels are opened here, with the one type [`Connector`].

use std::{future::ready, io};

use futures_util::future::BoxFuture;
use hyper::{Uri, rt};
use tonic::transport::{Channel, Endpoint, Error};
use tower::{BoxError, service_fn, util::BoxService};

/// An open connection that can carry HTTP/2, such as a TCP or TLS stream in a `TokioIo`.
pub trait Socket: rt::Read + rt::Write + Send + Unpin + 'static {}

impl<S: rt::Read + rt::Write + Send + Unpin + 'static> Socket for S {}

/// Provides the socket of a channel: at first, and again whenever the connection has ended.
pub struct Connector(BoxService<Uri, Box<dyn Socket>, BoxError>);

impl Connector {
    /// A connector that calls `dial` with the URI of the endpoint for each connection.
    pub fn new<F, S, E>(mut dial: impl FnMut(Uri) -> F + Send + 'static) -> Self
    where
        F: Future<Output = Result<S, E>> + Send + 'static,
        S: Socket,
        E: Into<BoxError>,
    {
        Self(BoxService::new(service_fn(move |uri| {
            let dialing = dial(uri);
            async move {
                let socket: Box<dyn Socket> = Box::new(dialing.await.map_err(Into::into)?);
                Ok(socket)
            }
        })))
    }

    /// A connector that has only `socket`. Its channel never reconnects, so all responses come
    /// from the same process.
    pub fn once(socket: impl Socket) -> Self {
        let mut unused = Some(socket);
        Self::new(move |_| {
            let ended = io::Error::new(io::ErrorKind::NotConnected, "the connection has ended");
            ready(unused.take().ok_or(ended))
        })
    }

    /// Opens a channel now. Fails if there is no socket, or if the HTTP/2 handshake fails.
    pub fn connect(self, endpoint: Endpoint) -> BoxFuture<'static, Result<Channel, Error>> {
        Box::pin(async move { endpoint.connect_with_connector(self.0).await })
    }

    /// Creates a channel that connects when it is first used.
    pub fn connect_lazy(self, endpoint: &Endpoint) -> Channel {
        endpoint.connect_with_connector_lazy(self.0)
    }
}
