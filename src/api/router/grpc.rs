//! Routes gRPC calls by their path: to the Nacos services, to xDS, or to Roster's own watch.

use std::sync::Arc;

use axum::body::Body;
use hyper::{Request, Response, Uri, body::Incoming};
use roster_auth::Authorizer;
use roster_model::limits;
use roster_net::grpc::{
    aggregated_discovery_service_server::AggregatedDiscoveryServiceServer,
    service_watch_server::ServiceWatchServer,
};
use roster_ops::{Ops, watch::Watches};
use roster_runtime::connection::{BudgetError, Connection};
use tonic::Status;
use tower::Service;

use crate::{
    nacos::grpc::{NacosGrpc, status},
    watch_grpc::ServiceWatch,
    watcher,
    xds::{self, Xds},
};

/// The beginning of the paths of Roster's own watch.
const WATCH_SERVICE: &str = "/roster.watch.v1.ServiceWatch/";

/// All gRPC services.
pub struct Grpc {
    authorizer: Arc<Authorizer>,
    nacos: NacosGrpc,
    discovery: AggregatedDiscoveryServiceServer<Xds>,
    watch: ServiceWatchServer<ServiceWatch>,
}

impl Grpc {
    /// Creates the services. They share `watches` with the HTTP API.
    pub fn new(ops: &Ops, watches: Watches) -> Self {
        Self {
            authorizer: ops.authorizer.clone(),
            nacos: NacosGrpc::new(ops),
            discovery: Xds::service(ops.connections.clone(), ops.authorizer.clone()),
            watch: ServiceWatchServer::new(ServiceWatch { watches })
                .max_decoding_message_size(limits::STREAM_MESSAGE_BYTES),
        }
    }

    /// Whether the `Content-Type` of a request is that of gRPC. The server uses this to tell gRPC
    /// calls from requests of the HTTP API.
    pub fn is_grpc<B>(request: &Request<B>) -> bool {
        let content_type = request.headers().get(hyper::header::CONTENT_TYPE);
        content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"))
    }

    /// Whether a gRPC call is a Nacos request, which has one response.
    pub fn is_unary<B>(request: &Request<B>) -> bool {
        request.uri().path() == "/Request/request"
    }

    /// Whether a gRPC call opens the Nacos stream for pushes.
    pub fn is_push_stream<B>(request: &Request<B>) -> bool {
        request.uri().path() == "/BiRequestStream/requestBiStream"
    }

    /// The response to a call for which its caller has no memory left.
    pub fn out_of_memory(error: BudgetError) -> Response<Body> {
        Status::resource_exhausted(error.to_string()).into_http()
    }

    /// Answers one gRPC call that came on `connection`: a unary Nacos request, or a call that opens
    /// a stream for pushes, xDS or a watch. This is the entrance to all gRPC services.
    pub async fn call(
        &self,
        mut request: Request<Incoming>,
        connection: &Arc<Connection>,
    ) -> Response<Body> {
        if Self::is_unary(&request) {
            return self.nacos.call_unary(request, connection).await;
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
        if let Some(path) = xds::served_path(request.uri().path()) {
            *request.uri_mut() = Uri::from_static(path);
            let Ok(response) = self.discovery.clone().call(xds::with_budget(request)).await;
            return response.map(Body::new);
        }
        if request.uri().path().starts_with(WATCH_SERVICE) {
            return self.open_watch(request).await;
        }
        if !Self::is_push_stream(&request) {
            return status::method_not_found(request.uri().path()).into_http();
        }
        self.nacos.open_stream(request).await
    }

    /// Opens a watch of services. The caller is authorized before its message is read.
    async fn open_watch(&self, mut request: Request<Incoming>) -> Response<Body> {
        match watcher::authorize(&self.authorizer, request.headers(), request.extensions()).await {
            Ok(principal) => request.extensions_mut().insert(principal),
            Err(rejection) => return rejection.into_http(),
        };

        let Ok(response) = self.watch.clone().call(request).await;
        response.map(Body::new)
    }
}
