//! The HTTP API: the Nacos API (`nacos/`), Roster's own API (`roster_api.rs`, `cluster_*.rs`), probes and metrics.
//!
//! Handlers only translate requests and responses. The main port and the gRPC port both serve the whole API.

mod access;
mod admission;
mod browser;
mod caller;
mod checks;
mod clients;
mod cluster_admin;
mod cluster_status;
mod context_path;
mod cors;
mod doctor;
mod document_names;
mod documents;
mod drain;
mod explain;
mod nacos;
mod pages;
mod params;
mod process;
mod roster_api;
mod search;
mod service_instances;
mod service_readers;
mod watch;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{
    Json, Router,
    body::Bytes,
    extract::{DefaultBodyLimit, Request, State},
    http::{Method, StatusCode, Uri},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{MethodRouter, delete, get, post},
};
use compact_str::CompactString;
use serde_json::json;
use tokio::sync::Semaphore;

pub use browser::{BrowserRules, is_from_own_page};
pub use caller::{PeerAddress, SESSION_COOKIE, session_token};
pub use context_path::{ContextPath, ContextPathError};
pub use cors::{Origin, OriginError, cors};
pub use nacos::operator_service;
pub use process::Process;

use crate::{
    access::OperationId,
    auth::Door,
    connection::{BudgetError, Connections},
    http::search::SearchIndex,
    member::Cluster,
    metrics::{HttpCounter, Metrics, UNKNOWN},
    model::{Consistency, Proposal, Switches, limits},
    node::{Input, NodeError, Reader, Reply},
    peer::{FORWARD_DEADLINE, Forwarded, Peers},
    raft::{Agreement, GroupError, OPERATION_TIMEOUT},
    watch::Watches,
    wire::peer::Phase,
};

/// Largest body of an HTTP request, in bytes. A batch of thousands of instances fits.
pub const BODY_BYTES: usize = 1024 * 1024;
/// Timeout for operations on the cluster. It is longer than [`OPERATION_TIMEOUT`], so that the caller gets the error of the
/// operation.
pub const OPERATION: Duration = OPERATION_TIMEOUT.saturating_add(Duration::from_secs(5));
/// Path prefix of the operations on the cluster.
const OPERATIONS: &str = "/roster/v1/cluster/";
/// Metrics label for paths that do not belong to a version of the Nacos API.
const NO_GENERATION: &str = "none";

/// The error while the node is loading, in the words of Nacos.
const STARTING: &str = "server is STARTING now, please try again later!";

/// Whether requests to `path` may take as long as [`OPERATION`].
pub fn is_operation(path: &str) -> bool {
    path.starts_with(OPERATIONS)
}

/// Whether the response to `path` may take any time, as long as the client reads it.
pub fn is_streamed(path: &str) -> bool {
    is_operation(path) || path == watch::PATH
}

/// Path of the request that drains an instance.
const DRAIN: &str = "/roster/v1/instances/drain";

/// The longest time that a request to `path` may take, if it may wait for something.
pub fn waiting_time(path: &str) -> Option<Duration> {
    let polls_documents = path.trim_end_matches('/').ends_with("/v1/cs/configs/listener");
    if polls_documents { Some(LONG_POLL) } else { (path == DRAIN).then_some(drain::LONGEST + OPERATION_TIMEOUT) }
}

/// The longest time that a client waits for a change of a document, and a little more.
const LONG_POLL: Duration = Duration::from_secs(35);

/// Settings of the HTTP API.
#[derive(Clone, Debug)]
pub struct HttpSettings {
    /// Whether the instances are served as Prometheus targets.
    pub prometheus_discovery: bool,
    /// Path prefix of the Nacos API.
    pub context: ContextPath,
    /// Which web pages may use the node.
    pub browsers: BrowserRules,
}

/// The parts of the node that the handlers use.
pub struct Api {
    connections: Arc<Connections>,
    metrics: Arc<Metrics>,
    peers: Arc<Peers>,
    process: Process,
    group: Arc<dyn Agreement>,
    settings: HttpSettings,
    door: Arc<Door>,
    watches: Watches,
    search: SearchIndex,
    /// For one page of a list at a time.
    pages: Semaphore,
    /// The OpenAPI description, created by the first request for it.
    description: OnceLock<Bytes>,
}

impl Api {
    /// Creates the API of a node.
    pub fn new(
        connections: Arc<Connections>,
        metrics: Arc<Metrics>,
        peers: Arc<Peers>,
        group: Arc<dyn Agreement>,
        process: Process,
        settings: HttpSettings,
        door: Arc<Door>,
    ) -> Arc<Self> {
        Arc::new(Self {
            watches: Watches::new(connections.clone(), group.clone(), door.clone()),
            search: SearchIndex::default(),
            connections,
            metrics,
            peers,
            process,
            group,
            settings,
            door,
            pages: Semaphore::new(1),
            description: OnceLock::new(),
        })
    }

    /// The watches of services, over all protocols.
    pub fn watches(&self) -> &Watches {
        &self.watches
    }

    /// For reads that do not need the node's lock.
    fn reader(&self) -> &Reader {
        self.connections.runtime().reader()
    }

    /// The current switches.
    fn switches(&self) -> Arc<Switches> {
        self.reader().switches()
    }

    /// The members of the cluster.
    fn cluster(&self) -> Arc<Cluster> {
        self.connections.runtime().cluster()
    }

    /// Whether the node can take clients: it runs, has loaded, and has caught up with the Raft group.
    fn is_ready(&self) -> bool {
        self.process.is_running() && self.cluster().phase == Phase::Serving && self.group.is_recovered()
    }

    /// Main addresses of all members, sorted.
    fn addresses(&self) -> Vec<CompactString> {
        let cluster = self.cluster();
        let peers = cluster.peers.iter().map(|peer| &peer.address);
        let mut all: Vec<CompactString> = peers.chain([&cluster.address]).cloned().collect();
        all.sort_unstable();
        all
    }

    /// Sets the log level. Does nothing if this process does not control its log, as in tests.
    fn set_log_level(&self, logger: &str, level: &str) {
        if let Some(log) = &self.process.log {
            log.set(logger, level);
        }
    }

    /// Changes what a client publishes. The node that is responsible for the client does this, and this node waits for the
    /// result. If that node cannot be reached in time, this node makes the change itself and becomes the owner of the client.
    /// The newer state wins later.
    async fn write(&self, input: Input) -> Result<Reply, NodeError> {
        let runtime = self.connections.runtime();
        let write = match input {
            Input::Write(write) if write.client.is_address() => write,
            other => return runtime.handle(other),
        };
        let Some(to) = runtime.cluster().forward_to(&write.client) else {
            return runtime.handle(Input::Write(write));
        };
        let began = runtime.clock().tick();
        match self.peers.forward(to, &write, FORWARD_DEADLINE).await {
            Ok(Forwarded { result, state }) => {
                // A registration that lost against an earlier one is done again here, or the caller would not read it.
                let is_lost = state.is_some_and(|state| runtime.handle(Input::Learn(Arc::new(state))).is_err());
                if !(is_lost && write.what.is_registration()) {
                    return result;
                }
            }
            Err(error) => tracing::debug!(client = %write.client, %error, "not forwarded"),
        }
        let expires = runtime.steady_time(began + limits::CLIENT_TIMEOUT_MILLIS);
        runtime.handle(Input::Forwarded { expires, write })
    }

    /// Proposes a change to the Raft group and waits until it is applied.
    async fn propose(&self, proposal: Proposal) -> Result<Reply, GroupError> {
        self.group.propose(proposal).await
    }

    /// Waits until this node may answer a read with the requested consistency.
    async fn catch_up(&self, consistency: Consistency) -> Result<(), GroupError> {
        match consistency {
            Consistency::Local => Ok(()),
            Consistency::Strong => self.group.catch_up().await,
        }
    }
}

/// All routes of the HTTP API. Each request is counted in the metrics.
pub fn router(api: Arc<Api>) -> Router {
    let metrics = &api.metrics;
    let context = &api.settings.context;
    let on = |id, served| admission::guarded(&api, id, served);
    let instances = on(OperationId::ListInstances, get(roster_api::instances))
        .merge(on(OperationId::RegisterInstance, post(roster_api::register)))
        .merge(on(OperationId::DeregisterInstance, delete(roster_api::deregister)));
    let members = on(OperationId::JoinCluster, post(cluster_admin::join))
        .merge(on(OperationId::RemoveNode, delete(cluster_admin::remove)));
    let document = on(OperationId::GetDocument, get(documents::get))
        .merge(on(OperationId::PublishDocument, post(documents::publish)))
        .merge(on(OperationId::RemoveDocument, delete(documents::remove)));
    let check =
        on(OperationId::GetHealthCheck, get(checks::show)).merge(on(OperationId::SetHealthCheck, post(checks::change)));
    let lists = [
        ("/roster/v1/services", on(OperationId::ListServices, get(roster_api::services))),
        ("/roster/v1/services/search", on(OperationId::SearchServices, get(search::search))),
        ("/roster/v1/services/protection", on(OperationId::ProtectService, post(roster_api::protect))),
        ("/roster/v1/services/check", check),
        ("/roster/v1/services/instances", on(OperationId::ListCatalogInstances, get(service_instances::list))),
        ("/roster/v1/services/subscribers", on(OperationId::ListSubscribingClients, get(service_readers::list))),
        ("/roster/v1/instances", instances),
        (watch::PATH, on(OperationId::WatchServices, get(watch::watch))),
        ("/roster/v1/explain", on(OperationId::Explain, get(explain::explain))),
        ("/roster/v1/clients", on(OperationId::FindClients, get(clients::find))),
        (DRAIN, on(OperationId::DrainInstance, post(drain::drain))),
        ("/roster/v1/documents", on(OperationId::ListDocuments, get(documents::list))),
        ("/roster/v1/documents/text", document),
        ("/roster/v1/documents/versions", on(OperationId::ListDocumentVersions, get(documents::history))),
        ("/roster/v1/documents/restore", on(OperationId::RestoreDocument, post(documents::restore))),
    ]
    .map(|(path, served)| (path, served.route_layer(middleware::from_fn_with_state(api.clone(), loaded))));
    let operators = [
        ("/roster/v1/cluster", on(OperationId::GetCluster, get(cluster_status::show))),
        ("/roster/v1/cluster/members", members),
        ("/roster/v1/cluster/leader", on(OperationId::TransferLeadership, post(cluster_admin::transfer))),
        ("/roster/v1/cluster/snapshot", on(OperationId::WriteSnapshot, post(cluster_admin::snapshot))),
        ("/roster/v1/cluster/backup", on(OperationId::DownloadBackup, get(cluster_admin::backup))),
        ("/roster/v1/doctor", on(OperationId::Examine, get(doctor::examine))),
        ("/roster/v1/access/refusals", on(OperationId::ListRefusals, get(access::refusals))),
        ("/roster/v1/access/audit", on(OperationId::ListChanges, get(access::changes))),
        ("/roster/v1/access/key", on(OperationId::ChangeTokenKey, post(access::change_key))),
        ("/roster/v1/openapi.json", on(OperationId::GetDescription, get(nacos::openapi::serve))),
    ];
    let native = beside(metrics, "native", "", lists.into_iter().chain(operators));
    let native = native.layer(DefaultBodyLimit::max(BODY_BYTES));
    let numbers =
        beside(metrics, "metrics", "", [("/metrics", on(OperationId::GetMetricsPage, get(roster_api::metrics)))]);
    let nobody = |answer: fn(&Api, &Method, &Uri) -> Response| {
        let counter = metrics.http("unknown", NO_GENERATION, UNKNOWN);
        move |State(api): State<Arc<Api>>, request: Request| async move {
            match nacos::refusal(&api, &request) {
                Some(refused) => refused,
                None => {
                    let answer = answer(&api, request.method(), request.uri());
                    count(&counter, request.method(), std::future::ready(answer)).await
                }
            }
        }
    };
    let mut router = nacos::router(&api).merge(native).merge(numbers);
    for prefix in context.and_root() {
        router = router.merge(beside(metrics, "page", prefix, pages::routes()));
    }
    router.fallback(nobody(nacos::unknown)).method_not_allowed_fallback(nobody(nacos::unknown_method)).with_state(api)
}

/// Routes below `prefix` that are not in the table of Nacos operations. Their requests are counted as `kind`.
fn beside(
    metrics: &Metrics,
    kind: &'static str,
    prefix: &str,
    routes: impl IntoIterator<Item = (&'static str, MethodRouter<Arc<Api>>)>,
) -> Router<Arc<Api>> {
    routes.into_iter().fold(Router::new(), |router, (path, served)| {
        let counter = metrics.http(kind, NO_GENERATION, path);
        let counted = middleware::from_fn_with_state(counter, counted);
        router.merge(Router::new().route(&format!("{prefix}{path}"), served).route_layer(counted))
    })
}

/// Refuses requests while the node is loading, because its lists are incomplete.
async fn loaded(State(api): State<Arc<Api>>, request: Request, next: Next) -> Response {
    match api.cluster().phase {
        Phase::Loading => ApiError(StatusCode::SERVICE_UNAVAILABLE, STARTING.to_owned()).into_response(),
        Phase::Serving | Phase::Leaving => next.run(request).await,
    }
}

/// Counts a request to a route that is not in the table of Nacos operations.
async fn counted(State(counter): State<HttpCounter>, request: Request, next: Next) -> Response {
    let method = request.method().clone();
    count(&counter, &method, next.run(request)).await
}

async fn count(counter: &HttpCounter, method: &Method, answer: impl Future<Output = Response>) -> Response {
    let counting = counter.begin(method.as_str());
    let response = answer.await;
    counting.answered(response.status().as_u16());
    response
}

/// An error of Roster's own API: the status, and a message for people.
struct ApiError(StatusCode, String);

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        (self.0, Json(json!({"code": self.0.as_u16(), "message": self.1}))).into_response()
    }
}

/// The response when a memory limit is reached. The client can try another node or try again.
pub fn overloaded(full: BudgetError) -> Response {
    ApiError(StatusCode::SERVICE_UNAVAILABLE, full.to_string()).into_response()
}

impl ApiError {
    fn not_found(what: String) -> Self {
        Self(StatusCode::NOT_FOUND, what)
    }
}

fn bad_request(fault: impl std::fmt::Display) -> ApiError {
    ApiError(StatusCode::BAD_REQUEST, fault.to_string())
}
