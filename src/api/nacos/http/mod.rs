//! The Nacos naming API over HTTP. It has three versions, v1, v2 and v3, which share one set of
//! operations.
//!
//! `operation.rs` describes an operation, and each file with a `ROUTES` table lists paths with
//! their operations. An operation reads its parameters through `call.rs` and returns a result or an
//! error. `answer.rs` and `error.rs` write these in the form of each API version. A registration
//! becomes the same input of the node as one over gRPC, for the client `ip:port`.

mod accounts;
mod answer;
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
mod operation;
mod page;
mod prelude;
mod prometheus;
mod server_state;
mod service;
mod service_cluster;
mod subscribers;
mod switches;
mod udp_subscription;

use std::sync::Arc;

use answer::NacosAnswer;
use axum::{
    body::Bytes,
    http::{Method, Request, StatusCode, Uri},
    response::{IntoResponse, Response},
};
use call::NacosCall;
use error::NacosError;
pub(crate) use error::enveloped;
pub(crate) use guard::refusal;
use operation::NextStep;
pub(crate) use operation::Operation;
use roster_engine::acl::OperationId;
use roster_model::{CONSISTENCY, ContextPath};
use serde_json::json;

use crate::http::{
    Api, HttpSettings,
    caller::CallerHeaders,
    context::Context,
    json_response,
    params::Params,
    route::{Route, RouteHandler, param},
};

/// A version of the Nacos API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ApiVersion {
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
pub(crate) fn routes() -> impl Iterator<Item = &'static Route> {
    AREAS.into_iter().flatten()
}

impl ApiVersion {
    /// The name in metrics.
    pub(crate) fn name(self) -> &'static str {
        match self {
            ApiVersion::V1 => "v1",
            ApiVersion::V2 => "v2",
            ApiVersion::V3 => "v3",
        }
    }
}

/// The path prefixes of a route. Nacos serves its console on another port without a context path,
/// so console paths are also served at the root.
pub(crate) fn prefixes<'a>(route: &Route, context: &'a ContextPath) -> Vec<&'a str> {
    let console = [
        "/v1/console/",
        "/v2/console/",
        "/v3/console/",
        "/v1/auth/",
        "/v3/auth/",
    ];
    if console.iter().any(|start| route.path.starts_with(start)) {
        context.and_root().collect()
    } else {
        vec![context.prefix()]
    }
}

/// Whether a route is served. Only those of Prometheus service discovery can be switched off.
pub(crate) fn is_enabled(route: &Route, settings: &HttpSettings) -> bool {
    settings.prometheus_discovery || !route.path.starts_with(prometheus::ROOT)
}

/// Runs a Nacos operation to its end, and converts its result or its error to the HTTP response of
/// this API version. A denied request gets the same refusal in all versions, unless it is a login.
pub(crate) async fn respond(
    context: &Context,
    route: &Route,
    version: ApiVersion,
    operation: &Operation,
) -> Response {
    match perform(NacosCall::new(context, route, version), operation).await {
        Ok(answer) => answer.render(version),
        Err(NacosError::Forbidden(why)) if context.operation != OperationId::Login => {
            context.refusal(why)
        }
        Err(fault) => fault.render(version),
    }
}

/// Runs a read operation with the rights of the node, in the newest API version that has it, and
/// returns its JSON. The audit trail records states with it. `None` if the operation fails or does
/// not answer with JSON at once.
pub(crate) fn read_as_node(api: &Arc<Api>, id: OperationId, params: Params) -> Option<Bytes> {
    let in_version = |wanted| {
        routes().find_map(|route| match route.handler {
            RouteHandler::Nacos(version, operation) if version == wanted && operation.id == id => {
                Some((route, version, operation))
            }
            _ => None,
        })
    };
    let (route, version, operation) = [ApiVersion::V3, ApiVersion::V2, ApiVersion::V1]
        .into_iter()
        .find_map(in_version)?;
    let head = Request::new(()).into_parts().0;
    let context = Context::new(
        api.clone(),
        id,
        head,
        CallerHeaders::default(),
        params,
        api.authorizer.node(),
    );
    match (operation.run)(&NacosCall::new(&context, route, version)) {
        Ok(NextStep::Answer(NacosAnswer::Data(body) | NacosAnswer::Bare(body))) => Some(body),
        _ => None,
    }
}

/// Runs an operation's handler, and then the steps that it returns: authorizes and performs a write
/// or a proposal, or awaits slow work. A strong read first catches up with the Raft leader.
async fn perform(call: NacosCall<'_>, operation: &Operation) -> Result<NacosAnswer, NacosError> {
    let NacosCall {
        api,
        context,
        params,
        principal,
        ..
    } = call;
    if operation
        .params
        .iter()
        .any(|param| param.name == CONSISTENCY)
    {
        api.catch_up(
            params
                .text(CONSISTENCY)
                .parse()
                .map_err(NacosError::validation)?,
        )
        .await?;
    }
    // A page can have thousands of entries. If many callers ask for such pages at once, other
    // requests get their turn in between.
    let turn = if operation.is_paged() {
        Some(Box::pin(api.pages.turn(principal.party())).await)
    } else {
        None
    };
    let mut step = (operation.run)(&call)?;
    drop(turn);
    loop {
        match step {
            NextStep::Answer(answer) => return Ok(answer),
            NextStep::Write(input, then) => {
                let write = Box::pin(api.write(context.authorize(*input)?));
                return then(write.await?);
            }
            NextStep::Propose(proposal, then) => {
                let propose = Box::pin(context.propose(context.authorize(*proposal)?));
                return then(propose.await?);
            }
            NextStep::Wait(next) => step = next.await?,
        }
    }
}

/// The response for an unknown path: status 501 in the v1 naming API, and 404 elsewhere.
pub(crate) fn unknown(api: &Api, method: &Method, uri: &Uri) -> Response {
    if is_v1(api, uri) {
        no_such_api(method, uri)
    } else {
        error_object(StatusCode::NOT_FOUND, uri, "No message available")
    }
}

/// HTTP methods for which the v1 API has its own error.
const KNOWN: [Method; 7] = [
    Method::GET,
    Method::POST,
    Method::PUT,
    Method::PATCH,
    Method::DELETE,
    Method::HEAD,
    Method::OPTIONS,
];

/// The response for a known path with a wrong method. The v1 naming API answers the usual methods
/// with status 501. Otherwise the status is 405, or 200 for `OPTIONS`.
pub(crate) fn unknown_method(api: &Api, method: &Method, uri: &Uri) -> Response {
    if is_v1(api, uri) && KNOWN.contains(method) {
        return no_such_api(method, uri);
    }
    if *method == Method::OPTIONS {
        return StatusCode::OK.into_response();
    }
    error_object(
        StatusCode::METHOD_NOT_ALLOWED,
        uri,
        &format!("Method '{method}' is not supported."),
    )
}

/// Whether the path belongs to the v1 naming API, which has its own errors.
fn is_v1(api: &Api, uri: &Uri) -> bool {
    api.settings
        .context
        .strip(uri.path())
        .is_some_and(|path| path.starts_with("/v1/ns"))
}

/// The response of the v1 naming API, with status 501, to an unknown path or method.
fn no_such_api(method: &Method, uri: &Uri) -> Response {
    error_object(
        StatusCode::NOT_IMPLEMENTED,
        uri,
        &format!("no such api:{method}:{}", uri.path()),
    )
}

/// An error response in the default JSON form of Spring Boot, which Nacos sends outside of its
/// handlers.
pub(crate) fn error_object(status: StatusCode, uri: &Uri, message: &str) -> Response {
    let error = status.canonical_reason().unwrap_or_default();
    let body =
        json!({"status": status.as_u16(), "error": error, "message": message, "path": uri.path()});
    (status, json_response(&body)).into_response()
}
