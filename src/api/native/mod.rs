//! Roster's own API below `/roster/v1`. `routes.rs` lists its operations, from which the router and the description are made.
//!
//! A POST has its parameters in a JSON object, and other requests have them in the query. Each has one spelling. A request with a
//! parameter that its operation does not have is refused, so nothing is ignored in silence.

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

/// Refuses most routes while the lists of the node are incomplete.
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
    let (has_body, mut seen) = (route.method == Method::Post, BTreeSet::new());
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
