//! The Nacos naming API over HTTP. It has three versions, v1, v2 and v3, which share one set of operations.
//!
//! `operation.rs` describes an operation, and each file with a `ROUTES` table lists paths with their operations. An operation
//! reads its parameters through `call.rs` and returns a result or an error. `answer.rs` and `error.rs` write these in the form
//! of each API version. A registration becomes the same input of the node as one over gRPC, for the client `ip:port`.

mod accounts;
mod answer;
mod audited;
mod beat;
mod call;
mod catalog;
mod client;
mod config;
mod core_ops;
mod error;
mod guard;
mod instance;
mod instance_update;
mod json_body;
mod legacy_lists;
mod loader;
mod members;
mod metadata;
mod namespace;
mod naming_ops;
pub(crate) mod openapi;
pub(crate) mod operation;
mod operator;
mod other_nodes;
mod page;
mod prometheus;
mod search;
mod server_state;
mod service;
mod service_cluster;
mod subscribers;
mod switches;
mod udp_subscription;

use std::sync::Arc;

use axum::{
    Json, Router,
    extract::{Request, State},
    http::{Method, StatusCode, Uri},
    response::{IntoResponse, Response},
    routing::on,
};
use serde_json::json;

use crate::{
    api::http::{Api, ContextPath, HttpSettings, context::Context, count, in_time, params::BodyFormat},
    engine::acl::OperationId,
    model::CONSISTENCY,
};
use answer::Answer;
pub(crate) use audited::AuditedChange;
use call::Call;
use error::NacosError;
pub(crate) use guard::refusal;
use operation::{Route, Step};
pub use operator::service as operator_service;
pub(crate) use other_nodes::{OnNode, OtherNodes};

/// A version of the Nacos API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Generation {
    /// Responses are plain text or JSON without a wrapper.
    V1,
    /// JSON responses are wrapped in an object with `code`, `message` and `data`.
    V2,
    /// Like v2, but some responses have other members.
    V3,
}

/// The routes of all operations, by file.
const AREAS: [&[Route]; 19] = [
    instance::ROUTES,
    beat::ROUTES,
    instance_update::ROUTES,
    service::ROUTES,
    service_cluster::ROUTES,
    switches::ROUTES,
    naming_ops::ROUTES,
    namespace::ROUTES,
    members::ROUTES,
    loader::ROUTES,
    core_ops::ROUTES,
    server_state::ROUTES,
    accounts::ROUTES,
    catalog::ROUTES,
    subscribers::ROUTES,
    client::ROUTES,
    legacy_lists::ROUTES,
    prometheus::ROUTES,
    config::ROUTES,
];

/// The routes of all operations.
fn routes() -> impl Iterator<Item = &'static Route> {
    AREAS.into_iter().flatten()
}

impl Generation {
    /// The name in metrics.
    fn name(self) -> &'static str {
        match self {
            Generation::V1 => "v1",
            Generation::V2 => "v2",
            Generation::V3 => "v3",
        }
    }
}

/// The path prefixes of a route. Nacos serves its console on another port without a context path, so console paths are also
/// served at the root.
fn prefixes<'a>(route: &Route, context: &'a ContextPath) -> Vec<&'a str> {
    if route.is_of_console() { context.and_root().collect() } else { vec![context.prefix()] }
}

/// The router for all operations. Each request is counted.
pub(crate) fn router(api: &Api) -> Router<Arc<Api>> {
    let HttpSettings { prometheus_discovery, context, .. } = &api.settings;
    let is_served = |route: &&Route| *prometheus_discovery || !route.path.starts_with(prometheus::ROOT);
    routes().filter(is_served).fold(Router::new(), |router, route| {
        let counter = api.metrics.http(route.operation.id.name(), route.generation.name(), route.path);
        let timeout = api.settings.timeout.max(route.timeout);
        let handler = move |State(api): State<Arc<Api>>, request: Request| {
            let counter = counter.clone();
            async move {
                match refusal(&api, &request) {
                    Some(refused) => refused,
                    None => {
                        let method = request.method().clone();
                        count(&counter, &method, in_time(timeout, answer(api, request, route))).await
                    }
                }
            }
        };
        // Full paths are faster than a nested router, which splits and joins the path of each request.
        prefixes(route, context).into_iter().fold(router, |router, prefix| {
            let path = format!("{prefix}{}", route.path);
            // The v3 API does not accept a slash at the end.
            let router = match route.generation {
                Generation::V3 => router,
                _ => router.route(&format!("{path}/"), on(route.method.filter(), handler.clone())),
            };
            router.route(&path, on(route.method.filter(), handler.clone()))
        })
    })
}

async fn answer(api: Arc<Api>, request: Request, route: &Route) -> Response {
    let format = BodyFormat::of(request.headers());
    let context = match Context::open(api, route.operation.id, request, format).await {
        Ok(context) => context,
        Err(refusal) => return refusal,
    };
    let response = match perform(&context, route).await {
        Ok(answer) => answer.render(route.generation),
        Err(NacosError::Forbidden(why)) if context.operation != OperationId::Login => context.refusal(&why),
        Err(fault) => fault.render(route.generation),
    };
    context.close(response).await
}

async fn perform(context: &Context, route: &Route) -> Result<Answer, NacosError> {
    let Context { api, params, principal, .. } = context;
    let call = Call::new(context, route);
    if route.operation.params.iter().any(|param| param.name == CONSISTENCY) {
        api.catch_up(params.text(CONSISTENCY).parse()?).await?;
    }
    // A page can have thousands of entries. If many callers ask for such pages at once, other requests get their turn in between.
    let turn = match route.operation.is_paged() {
        true => Some(Box::pin(api.pages.turn(principal.party())).await),
        false => None,
    };
    let step = (route.operation.run)(&call)?;
    drop(turn);
    match step {
        Step::Answer(answer) => Ok(answer),
        Step::Write(input, then) => then(Box::pin(context.write(*input)).await?),
        Step::Propose(proposal, then) => then(Box::pin(context.propose(*proposal)).await?),
        Step::Wait(answer) => answer.await,
    }
}

/// The response for an unknown path.
pub(crate) fn unknown(api: &Api, method: &Method, uri: &Uri) -> Response {
    if is_v1(api, uri) {
        no_such_api(method, uri)
    } else {
        error_object(StatusCode::NOT_FOUND, uri, "No message available")
    }
}

/// HTTP methods for which the v1 API has its own error.
const KNOWN: [Method; 7] =
    [Method::GET, Method::POST, Method::PUT, Method::PATCH, Method::DELETE, Method::HEAD, Method::OPTIONS];

/// The response for a known path with a wrong method.
pub(crate) fn unknown_method(api: &Api, method: &Method, uri: &Uri) -> Response {
    if is_v1(api, uri) && KNOWN.contains(method) {
        return no_such_api(method, uri);
    }
    if *method == Method::OPTIONS {
        return StatusCode::OK.into_response();
    }
    error_object(StatusCode::METHOD_NOT_ALLOWED, uri, &format!("Method '{method}' is not supported."))
}

/// Whether the path belongs to the v1 naming API, which has its own errors.
fn is_v1(api: &Api, uri: &Uri) -> bool {
    api.settings.context.strip(uri.path()).is_some_and(|path| path.starts_with("/v1/ns"))
}

fn no_such_api(method: &Method, uri: &Uri) -> Response {
    error_object(StatusCode::NOT_IMPLEMENTED, uri, &format!("no such api:{method}:{}", uri.path()))
}

pub(crate) fn error_object(status: StatusCode, uri: &Uri, message: &str) -> Response {
    let error = status.canonical_reason().unwrap_or_default();
    let body = json!({"status": status.as_u16(), "error": error, "message": message, "path": uri.path()});
    (status, Json(body)).into_response()
}
