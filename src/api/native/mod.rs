//! Roster's own API below `/roster/v1`. `routes.rs` lists its operations, from which the router and the description are
//! made.
//!
//! A POST has its parameters in a JSON object, and other requests have them in the query. Each has one spelling. A
//! request with a parameter that its operation does not have is refused, so nothing is ignored in silence.

mod auth;
mod cluster_admin;
mod cluster_status;
mod configs;
mod diagnostics;
mod drain;
mod insight;
mod naming;
mod origins;
mod overrides;
mod probes;
mod routes;
mod search;
mod service_instances;
pub(crate) mod watch_grpc;
mod watch_sse;

use std::collections::BTreeSet;

use axum::http::StatusCode;
use roster_auth::Authorized;
use roster_model::{ConfigKey, Language, ServiceKey};
use roster_wire::peer::Phase;
pub(super) use routes::ROUTES;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::http::{
    Api, ApiError, STARTING, bad_request,
    context::Context,
    route::{Method, Route},
};

/// Fails with status 503 while the node is loading the instances of the others, unless the route is marked
/// `while_loading`.
pub(super) fn refuse_while_loading(api: &Api, route: &Route) -> Result<(), ApiError> {
    if !route.while_loading && api.cluster().phase == Phase::Loading {
        return Err(ApiError(StatusCode::SERVICE_UNAVAILABLE, STARTING.to_owned()));
    }
    Ok(())
}

/// Refuses parameters that are unknown, in the wrong place, or repeated.
pub(super) fn check_names(context: &Context, route: &Route) -> Result<(), ApiError> {
    let body = context.members()?.into_iter().flat_map(Map::keys);
    let in_query = context.params.names().filter(|name| *name != "accessToken").map(|name| (name, false));
    let has_body = route.method == Method::Post;
    let mut seen = BTreeSet::new();
    for (name, is_in_body) in in_query.chain(body.map(|name| (name.as_str(), true))) {
        if !route.params.iter().any(|param| param.name == name) {
            let known: Vec<&str> = route.params.iter().map(|param| param.name).collect();
            return Err(bad_request(format!("unknown parameter `{name}`; this operation has [{}]", known.join(", "))));
        } else if is_in_body != has_body {
            let place = if has_body { "JSON body" } else { "query" };
            return Err(bad_request(format!("the parameter `{name}` belongs in the {place}")));
        } else if !seen.insert(name) {
            return Err(bad_request(format!("the parameter `{name}` is given twice")));
        }
    }
    Ok(())
}

impl Context {
    /// The members of the JSON body. `None` without a body, and an error if it is no JSON object.
    fn members(&self) -> Result<Option<&Map<String, Value>>, ApiError> {
        let body = self.params.json().map_err(bad_request)?;
        body.map(|body| body.as_object().ok_or_else(|| bad_request("the body must be a JSON object"))).transpose()
    }

    /// Decodes the JSON body. No body is like an empty object.
    pub(super) fn body<T: DeserializeOwned>(&self) -> Result<T, ApiError> {
        T::deserialize(self.members()?.unwrap_or(&Map::new())).map_err(bad_request)
    }

    /// The parameters `namespace`, `group` and the one called `name`, from the JSON body or else the query. The first
    /// two may be empty. Fails if the third is blank.
    fn names(&self, name: &str) -> Result<[&str; 3], ApiError> {
        let text = |name| match self.members()?.and_then(|body| body.get(name)) {
            Some(value) => value.as_str().ok_or_else(|| bad_request(format!("{name} must be a string"))),
            None => Ok(self.params.text(name)),
        };
        let names = [text("namespace")?, text("group")?, text(name)?];
        if names[2].trim().is_empty() { Err(bad_request(format!("Param '{name}' is blank"))) } else { Ok(names) }
    }

    /// Parses the service in `namespace`, `group` and `service`, and checks the sender's permission for it. The service
    /// need not exist.
    pub(super) fn service(&self) -> Result<Authorized<ServiceKey>, ApiError> {
        let [namespace, group, name] = self.names("service")?;
        Ok(self.authorize(ServiceKey::new(namespace, group, name).map_err(bad_request)?)?)
    }

    /// Parses the key in `namespace`, `group` and `dataId`, and checks the sender's permission for it. The config need
    /// not exist.
    pub(super) fn config(&self) -> Result<Authorized<ConfigKey>, ApiError> {
        let [namespace, group, name] = self.names("dataId")?;
        Ok(self.authorize(ConfigKey::new(namespace, group, name).map_err(bad_request)?)?)
    }

    /// The language for explanations in the response, from the header `Accept-Language`.
    pub(super) fn language(&self) -> Language {
        Language::accepted(self.header("Accept-Language"))
    }
}
