//! The HTTP API: the Nacos API (`nacos/`), Roster's own API (`native/`), probes and metrics.
//!
//! Handlers write through `context.rs` and read through `reads.rs`. The main port and the gRPC port both serve the whole API.

pub(crate) mod browser;
pub(crate) mod caller;
pub(crate) mod context;
pub(crate) mod context_path;
pub(crate) mod cors;
pub(crate) mod pages;
pub(crate) mod params;
pub(crate) mod process;
pub(crate) mod reads;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::{
    Json, Router,
    body::Bytes,
    extract::{Request, State},
    http::{Method, StatusCode, Uri},
    middleware::{self, Next},
    response::{IntoResponse, Response},
    routing::{MethodRouter, get},
};
use compact_str::CompactString;
use serde_json::json;

pub use super::nacos::http::operator_service;
pub use browser::{BrowserRules, is_from_own_page};
pub use caller::{ClientAddress, SESSION_COOKIE, session_token};
pub use context_path::{ContextPath, ContextPathError};
pub use cors::{Origin, OriginError, cors};
pub use process::Process;

use crate::{
    api::native::search::SearchIndex,
    auth::{AuthError, Authorized, Authorizer, PasswordError, Principal},
    cluster::{
        peer::{FORWARD_DEADLINE, Forwarded, Peers},
        raft::{Consensus, GroupError, OPERATION_TIMEOUT},
    },
    engine::{
        acl::{Need, OperationId},
        membership::Cluster,
        node::{Input, NodeError, Reply},
    },
    model::{Consistency, limits},
    ops::watch::Watches,
    runtime::{
        connection::{BudgetError, Connections, FairQueue},
        metrics::{HttpCounter, Metrics, UNKNOWN},
    },
    wire::peer::Phase,
};

/// Largest body of an HTTP request, in bytes. A batch of thousands of instances fits.
pub const BODY_BYTES: usize = 1024 * 1024;
/// Timeout for operations on the cluster. It is longer than [`OPERATION_TIMEOUT`], so that the caller gets the error of the
/// operation.
pub const OPERATION: Duration = OPERATION_TIMEOUT.saturating_add(Duration::from_secs(5));
/// Metrics label for paths that do not belong to a version of the Nacos API.
pub(super) const NO_GENERATION: &str = "none";

/// The error while the node is loading, in the words of Nacos.
pub(super) const STARTING: &str = "server is STARTING now, please try again later!";

/// Settings of the HTTP API.
#[derive(Clone, Debug)]
pub struct HttpSettings {
    /// Whether the instances are served as Prometheus targets.
    pub prometheus_discovery: bool,
    /// Path prefix of the Nacos API.
    pub context: ContextPath,
    /// Which web pages may use the node.
    pub browsers: BrowserRules,
    /// Timeout of a request, with its body. Some routes have a longer one.
    pub timeout: Duration,
}

/// The parts of the node that the handlers use.
pub struct Api {
    pub(super) connections: Arc<Connections>,
    pub(super) metrics: Arc<Metrics>,
    pub(super) peers: Arc<Peers>,
    pub(super) process: Process,
    pub(super) group: Arc<dyn Consensus>,
    pub(super) settings: HttpSettings,
    pub(super) authorizer: Arc<Authorizer>,
    pub(super) watches: Watches,
    pub(super) search: SearchIndex,
    /// For one page of a list at a time.
    pub(super) pages: FairQueue,
    /// For one scan of all events or all clients at a time.
    pub(super) scans: FairQueue,
    /// The OpenAPI description, created by the first request for it.
    pub(super) description: OnceLock<Bytes>,
}

impl Api {
    /// Creates the API of a node.
    pub fn new(
        connections: Arc<Connections>,
        metrics: Arc<Metrics>,
        peers: Arc<Peers>,
        group: Arc<dyn Consensus>,
        process: Process,
        settings: HttpSettings,
        authorizer: Arc<Authorizer>,
    ) -> Arc<Self> {
        Arc::new(Self {
            watches: Watches::new(connections.clone(), group.clone(), authorizer.clone()),
            search: SearchIndex::default(),
            connections,
            metrics,
            peers,
            process,
            group,
            settings,
            authorizer,
            pages: FairQueue::default(),
            scans: FairQueue::default(),
            description: OnceLock::new(),
        })
    }

    /// The watches of services, over all protocols.
    pub fn watches(&self) -> &Watches {
        &self.watches
    }

    /// The members of the cluster.
    pub(super) fn cluster(&self) -> Arc<Cluster> {
        self.connections.runtime().cluster()
    }

    /// Whether the node can take clients: it runs, has loaded, has caught up with the Raft group, and has an admin.
    pub(super) fn is_ready(&self) -> bool {
        self.process.is_running()
            && self.cluster().phase == Phase::Serving
            && self.group.is_recovered()
            && self.authorizer.is_ready()
    }

    /// Main addresses of all members, sorted.
    pub(super) fn addresses(&self) -> Vec<CompactString> {
        let cluster = self.cluster();
        let peers = cluster.peers.iter().map(|peer| &peer.address);
        let mut all: Vec<CompactString> = peers.chain([&cluster.address]).cloned().collect();
        all.sort_unstable();
        all
    }

    /// Sets the log level. Does nothing if this process does not control its log, as in tests.
    pub(super) fn set_log_level(&self, logger: &str, level: &str) {
        if let Some(log) = &self.process.log {
            log.set(logger, level);
        }
    }

    /// Changes what a client publishes. The node that is responsible for the client does this, and this node waits for the
    /// result. If that node cannot be reached in time, this node makes the change itself and becomes the owner of the client.
    /// The newer state wins later.
    pub(super) async fn write(&self, input: Authorized<Input>) -> Result<Reply, NodeError> {
        let runtime = self.connections.runtime();
        let write = match input.into_inner() {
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

    /// Runs a scan when it is the turn of the sender.
    pub(super) async fn in_turn<T>(&self, principal: &Principal, scan: impl Future<Output = T>) -> T {
        let _turn = self.scans.turn(principal.party()).await;
        scan.await
    }

    /// Waits until this node may answer a read with the requested consistency.
    pub(super) async fn catch_up(&self, consistency: Consistency) -> Result<(), GroupError> {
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
    let numbers = beside(
        metrics,
        "metrics",
        "",
        [("/metrics", OperationId::GetMetricsPage, get(crate::api::native::naming::metrics))],
    );
    let nobody = |answer: fn(&Api, &Method, &Uri) -> Response| {
        let counter = metrics.http("unknown", NO_GENERATION, UNKNOWN);
        move |State(api): State<Arc<Api>>, request: Request| async move {
            match crate::api::nacos::http::refusal(&api, &request) {
                Some(refused) => refused,
                None => {
                    let answer = answer(&api, request.method(), request.uri());
                    count(&counter, request.method(), std::future::ready(answer)).await
                }
            }
        }
    };
    let mut router = crate::api::nacos::http::router(&api).merge(crate::api::native::router(&api)).merge(numbers);
    for prefix in context.and_root() {
        router = router.merge(beside(metrics, "page", prefix, pages::routes()));
    }
    router
        .fallback(nobody(crate::api::nacos::http::unknown))
        .method_not_allowed_fallback(nobody(crate::api::nacos::http::unknown_method))
        .with_state(api)
}

/// Routes below `prefix` that need no login and read no parameters. Their requests are counted as `kind`.
pub(super) fn beside(
    metrics: &Metrics,
    kind: &'static str,
    prefix: &str,
    routes: impl IntoIterator<Item = (&'static str, OperationId, MethodRouter<Arc<Api>>)>,
) -> Router<Arc<Api>> {
    routes.into_iter().fold(Router::new(), |router, (path, operation, served)| {
        assert_eq!(operation.need(), Need::Nothing, "{path} checks no permission");
        let counter = metrics.http(kind, NO_GENERATION, path);
        let counted = middleware::from_fn_with_state(counter, counted);
        router.merge(Router::new().route(&format!("{prefix}{path}"), served).route_layer(counted))
    })
}

/// The response, or status 408 if it takes longer than `limit`.
pub async fn in_time(limit: Duration, answer: impl Future<Output = Response>) -> Response {
    let late = "the request took too long; if it changes something, the change may still happen";
    tokio::time::timeout(limit, answer).await.unwrap_or_else(|_| (StatusCode::REQUEST_TIMEOUT, late).into_response())
}

/// The status of a refusal.
pub(super) fn status_of(why: &AuthError) -> StatusCode {
    match why {
        AuthError::Password(PasswordError::Length | PasswordError::Short) => StatusCode::BAD_REQUEST,
        AuthError::Password(_) | AuthError::Group(_) | AuthError::Node(_) => StatusCode::SERVICE_UNAVAILABLE,
        AuthError::NoLogin | AuthError::Token(_) | AuthError::Denied(_) => StatusCode::FORBIDDEN,
    }
}

/// Counts a request to a route that is not in the table of Nacos operations.
pub(super) async fn counted(State(counter): State<HttpCounter>, request: Request, next: Next) -> Response {
    let method = request.method().clone();
    count(&counter, &method, next.run(request)).await
}

pub(super) async fn count(counter: &HttpCounter, method: &Method, answer: impl Future<Output = Response>) -> Response {
    let counting = counter.begin(method.as_str());
    let response = answer.await;
    counting.answered(response.status().as_u16());
    response
}

/// An error of Roster's own API: the status, and a message for people.
pub(super) struct ApiError(pub(super) StatusCode, pub(super) String);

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
    pub(super) fn not_found(what: String) -> Self {
        Self(StatusCode::NOT_FOUND, what)
    }
}

pub(super) fn bad_request(fault: impl std::fmt::Display) -> ApiError {
    ApiError(StatusCode::BAD_REQUEST, fault.to_string())
}
