//! Roster's own API below `/roster/v1`. `routes.rs` lists its operations, from which the router and the description are made.
//!
//! A POST has its parameters in a JSON object, and other requests have them in the query. Each has one spelling. A request with a
//! parameter that its operation does not have is refused, so nothing is ignored in silence.

pub(crate) mod auth;
pub(crate) mod clients;
pub(crate) mod cluster_admin;
pub(crate) mod cluster_status;
pub(crate) mod configs;
pub(crate) mod doctor;
pub(crate) mod drain;
pub(crate) mod explain;
pub(crate) mod naming;
pub(crate) mod probes;
mod routes;
pub(crate) mod search;
pub(crate) mod service_instances;
pub(crate) mod service_readers;
pub(crate) mod watch_grpc;
pub(crate) mod watch_sse;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use axum::{
    Router,
    extract::{Request, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::on,
};
use futures_util::future::BoxFuture;
pub(super) use routes::ROUTES;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::{
    api::{
        http::{
            Api, ApiError, NO_GENERATION, STARTING, bad_request, context::Context, count, in_time, params::BodyFormat,
            status_of,
        },
        nacos::http::operation::{Method, Param},
    },
    auth::{AuthError, Authorized},
    engine::acl::OperationId,
    model::{ConfigKey, Language, ServiceKey},
    wire::peer::Phase,
};

/// An operation at its path.
pub(super) struct Route {
    pub(super) method: Method,
    pub(super) path: &'static str,
    pub(super) operation: OperationId,
    pub(super) params: &'static [Param],
    /// The media type of the response.
    pub(super) content_type: &'static str,
    /// How long it may take, if that is longer than the usual timeout.
    timeout: Duration,
    /// Whether it is served while the lists of the node are incomplete.
    while_loading: bool,
    handler: for<'a> fn(&'a Context) -> BoxFuture<'a, Response>,
}

/// The router for all operations. Each request is counted.
pub(super) fn router(api: &Api) -> Router<Arc<Api>> {
    ROUTES.iter().fold(Router::new(), |router, route| {
        let counter = api.metrics.http("native", NO_GENERATION, route.path);
        let timeout = api.settings.timeout.max(route.timeout);
        let handler = move |State(api): State<Arc<Api>>, request: Request| async move {
            count(&counter, &request.method().clone(), in_time(timeout, route.answer(api, request))).await
        };
        router.route(route.path, on(route.method.filter(), handler))
    })
}

impl Route {
    async fn answer(&self, api: Arc<Api>, request: Request) -> Response {
        if !self.while_loading && api.cluster().phase == Phase::Loading {
            return ApiError(StatusCode::SERVICE_UNAVAILABLE, STARTING.to_owned()).into_response();
        }
        let context = match Context::open(api, self.operation, request, Some(BodyFormat::Json)).await {
            Ok(context) => context,
            Err(refusal) => return refusal,
        };
        let response = match self.check_names(&context) {
            Ok(()) => (self.handler)(&context).await,
            Err(error) => error.into_response(),
        };
        context.close(response).await
    }

    fn check_names(&self, context: &Context) -> Result<(), ApiError> {
        let body = context.members()?.into_iter().flat_map(Map::keys);
        let in_query = context.params.names().filter(|name| *name != "accessToken").map(|name| (name, false));
        let (has_body, mut seen) = (self.method == Method::Post, BTreeSet::new());
        for (name, is_in_body) in in_query.chain(body.map(|name| (name.as_str(), true))) {
            if !self.params.iter().any(|param| param.name == name) {
                let known: Vec<&str> = self.params.iter().map(|param| param.name).collect();
                return Err(bad_request(format!(
                    "unknown parameter `{name}`; this operation has [{}]",
                    known.join(", ")
                )));
            } else if is_in_body != has_body {
                let place = if has_body { "JSON body" } else { "query" };
                return Err(bad_request(format!("the parameter `{name}` belongs in the {place}")));
            } else if !seen.insert(name) {
                return Err(bad_request(format!("the parameter `{name}` is given twice")));
            }
        }
        Ok(())
    }
}

impl Context {
    fn members(&self) -> Result<Option<&Map<String, Value>>, ApiError> {
        let body = self.params.json().map_err(bad_request)?;
        body.map(|body| body.as_object().ok_or_else(|| bad_request("the body must be a JSON object"))).transpose()
    }

    /// Decodes the JSON body. No body is like an empty object.
    pub(super) fn body<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        T::deserialize(self.members()?.unwrap_or(&Map::new())).map_err(bad_request)
    }

    /// Namespace, group and one more name, from the body or the query.
    fn names(&self, name: &str) -> Result<[&str; 3], ApiError> {
        let text = |name| match self.members()?.and_then(|body| body.get(name)) {
            Some(value) => value.as_str().ok_or_else(|| bad_request(format!("{name} must be a string"))),
            None => Ok(self.params.text(name)),
        };
        let names = [text("namespace")?, text("group")?, text(name)?];
        if names[2].trim().is_empty() { Err(bad_request(format!("Param '{name}' is blank"))) } else { Ok(names) }
    }

    /// The service that the request is for.
    pub(super) fn service(&self) -> Result<Authorized<ServiceKey>, ApiError> {
        let [namespace, group, name] = self.names("service")?;
        Ok(self.authorize(ServiceKey::new(namespace, group, name).map_err(bad_request)?)?)
    }

    /// The config that the request is for.
    pub(super) fn config(&self) -> Result<Authorized<ConfigKey>, ApiError> {
        let [namespace, group, name] = self.names("dataId")?;
        Ok(self.authorize(ConfigKey::new(namespace, group, name).map_err(bad_request)?)?)
    }

    /// The language for sentences.
    pub(super) fn language(&self) -> Language {
        Language::accepted(self.header("Accept-Language"))
    }
}

impl From<AuthError> for ApiError {
    fn from(why: AuthError) -> Self {
        match why {
            AuthError::Group(failure) => failure.into(),
            AuthError::Node(rejection) => rejection.into(),
            why => Self(status_of(&why), why.to_string()),
        }
    }
}
