//! xDS: gRPC clients find services with `xds:///orders`, and Envoy gets all of them on one stream.
//!
//! The services are read-only views of the registry, without the node's lock. A stream has no
//! queue: it knows which names may have changed, and reads their newest state when the client takes
//! the next response. What the serving policy forbids is withheld, so the client keeps what it has.
//!
//! - `name.rs`: the names of services.
//! - `resource.rs`: what is sent.
//! - `subscription.rs`: the subscribed names, and when a response is due.
//! - `stream.rs`: the loop of a stream.
//! - `memory.rs`: what a stream is charged.
//! - `sotw.rs` and `delta.rs`: the two variants of the protocol.

mod client;
mod delta;
mod memory;
mod name;
mod resource;
mod sotw;
mod stream;
mod subscription;

use std::{collections::BTreeMap, sync::Arc};

use axum::body::Body;
use bytes::Bytes;
use hyper::body::Incoming;
use parking_lot::Mutex;
pub use resource::{ResourceType, assignment, cluster, listener};
use roster_auth::Authorizer;
use roster_engine::node::NodeError;
use roster_model::{HybridTime, ServiceKey, limits};
use roster_net::grpc::aggregated_discovery_service_server::{
    AggregatedDiscoveryService, AggregatedDiscoveryServiceServer,
};
use roster_ops::watch::StreamGuard;
use roster_runtime::{
    connection::{Connection, Connections},
    metrics::names,
};
use roster_wire::proto::xds::{
    DeltaDiscoveryRequest, DeltaDiscoveryResponse, DiscoveryRequest, DiscoveryResponse,
};
pub use subscription::{TooManyNamesError, XdsSubscription};
use tonic::{Request, Response, Status, Streaming, async_trait};

use crate::{
    nacos::grpc::status,
    watcher,
    xds::{
        client::XdsClient,
        delta::DeltaState,
        memory::StreamMemory,
        sotw::SotwState,
        stream::{ResponseStream, respond},
    },
};

/// The path of the methods.
const AGGREGATED: &str = "/envoy.service.discovery.v3.AggregatedDiscoveryService/";
/// The same methods for clients that ask for endpoints only.
const ENDPOINTS: &str = "/envoy.service.endpoint.v3.EndpointDiscoveryService/";

/// Maps the path of an xDS method to the one at which [`Xds::service`] serves it. So the methods
/// for endpoints only (EDS) are served by the aggregated service (ADS). `None` if `path` is no xDS
/// method that Roster serves.
pub(crate) fn served_path(path: &str) -> Option<&'static str> {
    let method = path
        .strip_prefix(AGGREGATED)
        .or_else(|| path.strip_prefix(ENDPOINTS))?;
    match method {
        "StreamAggregatedResources" | "StreamEndpoints" => {
            Some("/envoy.service.discovery.v3.AggregatedDiscoveryService/StreamAggregatedResources")
        }
        "DeltaAggregatedResources" | "DeltaEndpoints" => {
            Some("/envoy.service.discovery.v3.AggregatedDiscoveryService/DeltaAggregatedResources")
        }
        _ => None,
    }
}

/// Prepares a call for [`Xds::service`], so that its requests count against the memory budget.
pub(crate) fn with_budget(mut request: hyper::Request<Incoming>) -> hyper::Request<Body> {
    let memory = StreamMemory::default();
    request.extensions_mut().insert(memory.clone());
    request.map(|body| memory.count_requests(body))
}

/// The services as all streams see them.
struct ResourceSource {
    connections: Arc<Connections>,
    authorizer: Arc<Authorizer>,
    /// The encoded endpoints of each service, with its revision.
    encoded: Mutex<BTreeMap<ServiceKey, (HybridTime, Bytes)>>,
}

impl ResourceSource {
    /// The listed services of all namespaces, without a permission check. Fails while this node
    /// does not have all data.
    fn services(&self) -> Result<impl Iterator<Item = ServiceKey>, NodeError> {
        let views = self.connections.runtime().reader().registered()?;
        let listed = views.services(None).filter(|service| service.view().listed);
        Ok(listed.map(|service| ServiceKey::clone(&service.key)))
    }

    /// Whether a service exists and lists of services show it.
    fn is_listed(&self, service: &ServiceKey) -> bool {
        let found = self.connections.runtime().reader().service(service);
        found.is_ok_and(|found| found.is_some_and(|(_, view)| view.listed))
    }

    /// The available instances of a service as encoded xDS endpoints, cached for all streams until
    /// the service changes. Empty if the service does not exist. `None` if the serving policy does
    /// not let a stream have the service now.
    fn endpoints(&self, service: &ServiceKey) -> Option<Bytes> {
        let reader = self.connections.runtime().reader();
        let found = reader.service(service).ok()?;
        let Some((_, view)) = found.filter(|(_, view)| view.listed) else {
            // The client may have the endpoints from a node that this one does not reach.
            reader.policy().check_empty_list(None).ok()?;
            return Some(Bytes::new());
        };
        if !reader.policy().may_stream(&view) {
            return None;
        }

        if let Some((revision, endpoints)) = self.encoded.lock().get(service)
            && *revision == view.revision
        {
            return Some(endpoints.clone());
        }
        let endpoints = resource::endpoints(view.available().iter().map(|instance| &**instance));
        let mut encoded = self.encoded.lock();
        if encoded.len() >= limits::XDS_ENCODED {
            encoded.clear();
        }
        encoded.insert(service.clone(), (view.revision, endpoints.clone()));
        Some(endpoints)
    }
}

/// Serves xDS on the gRPC port.
pub(crate) struct Xds {
    source: Arc<ResourceSource>,
}

impl Xds {
    /// Creates the gRPC server for xDS, which answers the paths that [`served_path`] returns.
    pub(crate) fn service(
        connections: Arc<Connections>,
        authorizer: Arc<Authorizer>,
    ) -> AggregatedDiscoveryServiceServer<Self> {
        let source = Arc::new(ResourceSource {
            connections,
            authorizer,
            encoded: Mutex::default(),
        });
        AggregatedDiscoveryServiceServer::new(Self { source })
    }

    /// Admits a new xDS stream: waits a moment if this node is still getting its data, authorizes
    /// the client, and counts the stream until the guard is dropped. After a
    /// rejection, clients go on with the endpoints that they have, and try again.
    async fn authorize<T>(&self, request: &Request<T>) -> Result<(XdsClient, StreamGuard), Status> {
        let extensions = request.extensions();
        let (Some(connection), Some(memory)) = (
            extensions.get::<Arc<Connection>>(),
            extensions.get::<StreamMemory>(),
        ) else {
            return Err(Status::internal("no connection"));
        };

        let runtime = self.source.connections.runtime();
        runtime.wait_for_data().await;
        let policy = runtime.policy();
        if let Err(error) = policy.check_new_client().and(policy.ephemeral.check()) {
            return Err(status::not_serving(&error));
        }

        let principal = watcher::authorize(
            &self.source.authorizer,
            request.metadata().as_ref(),
            request.extensions(),
        )
        .await?;
        memory.charge_to(connection, principal.quota_key());
        let guard = StreamGuard::new(names::XDS_STREAMS, runtime);

        // An xDS client sends no Nacos set-up. This keeps its connection from being closed for it.
        connection.set_discovery();
        self.source
            .connections
            .register_watcher(connection, principal.session());
        // Tracks which revision of each service the client has, so that drains can wait for it.
        let reader = self
            .source
            .connections
            .discovery_readers()
            .begin(connection.id().as_str());
        let client = XdsClient::new(self.source.clone(), principal, reader, memory.clone());
        Ok((client, guard))
    }
}

#[async_trait]
impl AggregatedDiscoveryService for Xds {
    type StreamAggregatedResourcesStream = ResponseStream<DiscoveryResponse>;
    type DeltaAggregatedResourcesStream = ResponseStream<DeltaDiscoveryResponse>;

    /// Opens an xDS stream in the "state of the world" variant, once the node has loaded and the
    /// client is authorized.
    async fn stream_aggregated_resources(
        &self,
        request: Request<Streaming<DiscoveryRequest>>,
    ) -> Result<Response<Self::StreamAggregatedResourcesStream>, Status> {
        let (client, open) = self.authorize(&request).await?;
        Ok(Response::new(respond(
            SotwState::new(client),
            request.into_inner(),
            open,
        )))
    }

    /// Opens an xDS stream in the "delta" variant, once the node has loaded and the client is
    /// authorized.
    async fn delta_aggregated_resources(
        &self,
        request: Request<Streaming<DeltaDiscoveryRequest>>,
    ) -> Result<Response<Self::DeltaAggregatedResourcesStream>, Status> {
        let (client, open) = self.authorize(&request).await?;
        Ok(Response::new(respond(
            DeltaState(client),
            request.into_inner(),
            open,
        )))
    }
}
