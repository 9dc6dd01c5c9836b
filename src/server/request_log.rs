//! What the debug log says about each request, over HTTP or gRPC.

use axum::body::Body;
use hyper::{Request, Response, body::Incoming};
use roster_runtime::{Quoted, connection::Connection};
use tokio::time::Instant;
use tonic::Status;
use tracing::{Level, Span};

/// The span around a request. It names the connection itself, because a connection that is older
/// than a change of the log level has no span.
pub(super) fn span(request: &Request<Incoming>, connection: &Connection) -> Span {
    tracing::debug_span!(
        parent: None,
        "request",
        connection = %connection.id(),
        method = %Quoted(request.method()),
        path = %Quoted(&without_params(request.uri().path())),
    )
}

/// Cuts a path where parameters begin, as after a mistyped `?`. They may have a token.
fn without_params(path: &str) -> &str {
    path.split([';', '&', '=']).next().unwrap_or_default()
}

/// Logs that a request has arrived, and returns the time. `None` if requests are not logged.
pub(super) fn received() -> Option<Instant> {
    tracing::trace!("request received");
    tracing::enabled!(Level::DEBUG).then(Instant::now)
}

/// Logs the outcome of a request. Only a rejected gRPC call has its status in the headers.
pub(super) fn answered(response: &Response<Body>, received: Instant) {
    let grpc_status = response.headers().get(Status::GRPC_STATUS);
    tracing::debug!(
        status = response.status().as_u16(),
        grpc_status = grpc_status.and_then(|status| status.to_str().ok()),
        elapsed = ?received.elapsed(),
        "request answered"
    );
}
