//! One HTTP/2 connection. The channel of tonic would reconnect by itself, but for a node each
//! connection is a client.

use std::task::{Context, Poll};

use hyper::{Request, Response, body::Incoming, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::JoinSet,
};
use tonic::body::Body;
use tower::Service;

/// Sends requests over the connection. Clones share it.
#[derive(Clone)]
pub(super) struct Transport {
    send: http2::SendRequest<Body>,
}

/// Begins HTTP/2 over an open connection. Dropping the task closes the socket without a message, as
/// if the client had died.
pub(super) async fn over(
    socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
) -> hyper::Result<(Transport, JoinSet<hyper::Result<()>>)> {
    let mut builder = http2::Builder::new(TokioExecutor::new());
    // The default of most gRPC clients. The node soon notices a client that does not read.
    builder
        .timer(TokioTimer::new())
        .initial_stream_window_size(64 * 1024);
    let (send, connection) = builder.handshake(TokioIo::new(socket)).await?;
    Ok((Transport { send }, JoinSet::from_iter([connection])))
}

impl Service<Request<Body>> for Transport {
    type Response = Response<Incoming>;
    type Error = hyper::Error;
    type Future =
        std::pin::Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.send.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.send.send_request(request))
    }
}
