//! The Nacos gRPC services. They translate requests into inputs of the node, and its replies into
//! responses.
//!
//! An error of a request is a normal response with an error code, as Nacos clients expect, and not
//! a gRPC error. `wire` decides which requests are valid, and the node decides what they do.

pub(crate) mod authorization;
mod codec;
mod configs;
mod fuzzy_watch;
mod request;
mod request_budget;
#[cfg(test)]
mod request_test;
mod status;
mod stream;

use std::sync::Arc;

use axum::body::Body;
use hyper::{Request, Response, Uri, body::Incoming};
use roster_auth::Authorizer;
use roster_cluster::raft::Consensus;
use roster_model::limits;
use roster_net::grpc::{
    aggregated_discovery_service_server::AggregatedDiscoveryServiceServer,
    bi_request_stream_server::BiRequestStreamServer, service_watch_server::ServiceWatchServer,
};
use roster_ops::watch::Watches;
use roster_runtime::{
    connection::{Connection, Connections, Outbound, OutboundBody},
    metrics::Metrics,
};
use tonic::codec::CompressionEncoding;
use tower::Service;

use self::request::UnaryResponse;
use crate::{native::watch_grpc::ServiceWatch, xds::Xds};

/// All gRPC services.
pub struct Grpc {
    connections: Arc<Connections>,
    authorizer: Arc<Authorizer>,
    unary: request::UnaryService,
    stream: BiRequestStreamServer<stream::BiStreamService>,
    discovery: AggregatedDiscoveryServiceServer<Xds>,
    watch: ServiceWatchServer<ServiceWatch>,
}

impl Grpc {
    /// Creates the services.
    pub fn new(
        connections: Arc<Connections>,
        metrics: Arc<Metrics>,
        group: Arc<dyn Consensus>,
        authorizer: Arc<Authorizer>,
        watches: Watches,
    ) -> Self {
        let watch = ServiceWatchServer::new(ServiceWatch { watches })
            .max_decoding_message_size(limits::STREAM_MESSAGE_BYTES);
        let discovery = Xds::service(connections.clone(), group.clone(), authorizer.clone());
        let streams = stream::BiStreamService {
            connections: connections.clone(),
        };
        let unary = request::UnaryService {
            connections: connections.clone(),
            metrics,
            group,
            authorizer: authorizer.clone(),
        };
        Self {
            connections,
            authorizer,
            unary,
            stream: BiRequestStreamServer::new(streams)
                .accept_compressed(CompressionEncoding::Gzip)
                .max_decoding_message_size(limits::STREAM_MESSAGE_BYTES),
            discovery,
            watch,
        }
    }

    /// Whether the `Content-Type` of a request is that of gRPC. The server uses this to tell gRPC
    /// calls from requests of the HTTP API.
    pub fn is_grpc<B>(request: &Request<B>) -> bool {
        let content_type = request.headers().get(hyper::header::CONTENT_TYPE);
        content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
    }

    /// Answers one gRPC call that came on `connection`: a unary Nacos request, or a call that opens
    /// a stream for pushes, xDS or a watch. This is the entrance to all gRPC services.
    pub async fn call(
        &self,
        mut request: Request<Incoming>,
        connection: &Arc<Connection>,
    ) -> Response<Body> {
        if request.uri().path() == "/Request/request" {
            return self.call_unary(request, connection).await;
        }
        request.extensions_mut().insert(connection.clone());
        // tonic does not pass the URI on to its handlers.
        if let Some(dialed) = request.uri().authority().cloned() {
            request.extensions_mut().insert(dialed);
        }
        Box::pin(self.open_stream(request)).await
    }

    /// Routes a streaming call by its path: to xDS, to a watch of services, or to the Nacos stream
    /// for pushes.
    async fn open_stream(&self, mut request: Request<Incoming>) -> Response<Body> {
        if let Some(path) = crate::xds::served_path(request.uri().path()) {
            *request.uri_mut() = Uri::from_static(path);
            return infallible(self.discovery.clone().call(request).await).map(Body::new);
        }
        if request
            .uri()
            .path()
            .starts_with("/roster.watch.v1.ServiceWatch/")
        {
            // Before the message is read.
            match authorization::watcher(&self.authorizer, request.headers(), request.extensions())
                .await
            {
                Ok(principal) => request.extensions_mut().insert(principal),
                Err(refusal) => return refusal.into_http(),
            };
            return infallible(self.watch.clone().call(request).await).map(Body::new);
        }
        let compression = codec::accepted_compression(request.headers());
        request.extensions_mut().insert(compression);
        let mut response = match request.uri().path() {
            "/BiRequestStream/requestBiStream" => {
                infallible(self.stream.clone().call(request).await)
            }
            other => status::method_not_found(other).into_http(),
        };
        let Some(outbound) = response.extensions_mut().remove::<Arc<Outbound>>() else {
            return response.map(Body::new);
        };
        codec::announce_compression(response.headers_mut(), compression);
        response.map(|_| Body::new(OutboundBody::new(outbound)))
    }

    /// Reads and answers a unary Nacos call. The memory that is reserved for the response is
    /// released only when the response has been sent.
    async fn call_unary(
        &self,
        request: Request<Incoming>,
        connection: &Arc<Connection>,
    ) -> Response<Body> {
        let (head, body) = request.into_parts();
        let Ok((message, reservation)) = self.read_message(body, connection).await else {
            return status::unreadable().into_http();
        };
        let payload = match codec::decode(&head.headers, &message) {
            Ok(payload) => payload,
            Err(status) => return status.into_http(),
        };
        let compression = codec::accepted_compression(&head.headers);
        let over_budget = reservation.as_ref().err().copied();
        match self
            .unary
            .request(&payload, connection, compression, over_budget)
            .await
        {
            Ok(UnaryResponse {
                kind,
                body,
                reservation,
                party,
            }) => {
                let mut response = reservation.hold(codec::response(kind, &body, compression));
                response.extensions_mut().insert(party);
                response
            }
            Err(status) => status.into_http(),
        }
    }
}

/// Unwraps the result of a generated tonic server, whose error type has no values. Never panics.
fn infallible<T>(result: Result<T, std::convert::Infallible>) -> T {
    result.unwrap_or_else(|never| match never {})
}
