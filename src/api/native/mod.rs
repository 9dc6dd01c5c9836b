//! Roster's own API below `/roster/v1`. `routes.rs` lists its operations, from which the router and
//! the description are made. The bodies of requests and responses are the types of `roster_schema`.
//!
//! A POST has its parameters in a JSON object, and other requests have them in the query. Each has
//! one spelling. A request with a parameter that its operation does not have is refused, so nothing
//! is ignored in silence.

mod accounts;
mod auth;
mod cluster_admin;
mod cluster_status;
mod config_copies;
mod configs;
mod diagnostics;
mod drain;
mod insight;
mod namespaces;
mod naming;
mod openapi;
mod origins;
mod overrides;
mod probes;
mod routes;
mod search;
mod service_instances;
pub(crate) mod watch_grpc;
mod watch_sse;

use std::{
    collections::{BTreeMap, BTreeSet},
    marker::PhantomData,
    sync::LazyLock,
};

use axum::{body::Bytes, response::Response};
use roster_auth::Authorized;
use roster_model::{ConfigKey, ParamError, ServiceKey};
use roster_schema::{ConfigReference, ErrorCode, ServiceReference};
use roster_wire::peer::Phase;
pub(super) use routes::ROUTES;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Map, Value};

use crate::http::{
    Api, ApiError, ApiResult, STARTING, bad_request,
    context::Context,
    json_bytes, json_response,
    route::{Method, Route},
};

/// What a handler returns. The OpenAPI description gets the schema from the same type.
trait ResponseBody {
    fn schema(generator: &mut SchemaGenerator) -> Schema;
    fn into_response(self) -> Response;
}

impl<T: Serialize + JsonSchema> ResponseBody for T {
    fn schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<T>()
    }

    fn into_response(self) -> Response {
        json_response(&self)
    }
}

/// The JSON of a `T` that is encoded already, because it is cached or too large to encode on a
/// worker.
pub(crate) struct EncodedJson<T>(Bytes, PhantomData<T>);

impl<T: Serialize> EncodedJson<T> {
    fn of(value: &T) -> Self {
        Self(
            serde_json::to_vec(value)
                .expect("the keys of all maps are strings")
                .into(),
            PhantomData,
        )
    }
}

impl<T: JsonSchema> ResponseBody for EncodedJson<T> {
    fn schema(generator: &mut SchemaGenerator) -> Schema {
        generator.subschema_for::<T>()
    }

    fn into_response(self) -> Response {
        json_bytes(self.0)
    }
}

/// A response that no schema describes: a stream of events, a file, or the OpenAPI description
/// itself.
pub(crate) struct RawResponse(pub(crate) Response);

impl ResponseBody for RawResponse {
    fn schema(_: &mut SchemaGenerator) -> Schema {
        Schema::default()
    }

    fn into_response(self) -> Response {
        self.0
    }
}

/// Converts a small value to another type with the same JSON. Roster's own API has some values in
/// the form of Nacos.
fn transcode<T: DeserializeOwned>(value: &impl Serialize) -> T {
    serde_json::to_value(value)
        .and_then(T::deserialize)
        .expect("both types describe the same JSON")
}

/// Fails with status 503 while the node is loading the instances of the others, unless the route is
/// marked `while_loading`.
pub(super) fn refuse_while_loading(api: &Api, route: &Route) -> ApiResult<()> {
    if !route.while_loading && api.cluster().phase == Phase::Loading {
        return Err(ApiError::unavailable(STARTING));
    }
    Ok(())
}

/// The names of the members of each JSON body, by the path of its operation.
static BODY_MEMBERS: LazyLock<BTreeMap<&str, Vec<String>>> = LazyLock::new(|| {
    let members = |route: &Route| {
        let schema = route.request_schema()?;
        Some((
            route.path,
            schema
                .get("properties")?
                .as_object()?
                .keys()
                .cloned()
                .collect(),
        ))
    };
    ROUTES.iter().filter_map(members).collect()
});

/// Refuses parameters that are unknown, in the wrong place, or repeated.
pub(super) fn check_names(context: &Context, route: &Route) -> ApiResult<()> {
    let has_body = route.method == Method::Post;
    let members = BODY_MEMBERS
        .get(route.path)
        .filter(|_| has_body)
        .into_iter()
        .flatten();
    let known = members
        .map(String::as_str)
        .chain(route.params.iter().map(|param| param.name));
    let body = context.members()?.into_iter().flat_map(Map::keys);
    let in_query = context
        .params
        .names()
        .filter(|name| *name != "accessToken")
        .map(|name| (name, false));
    let mut seen = BTreeSet::new();
    for (name, is_in_body) in in_query.chain(body.map(|name| (name.as_str(), true))) {
        if !known.clone().any(|one| one == name) {
            let known = known.collect::<Vec<_>>().join(", ");
            return Err(ApiError::invalid(ErrorCode::UnknownParameter)
                .with("name", name)
                .with("known", known));
        } else if is_in_body != has_body {
            let place = if has_body { "JSON body" } else { "query" };
            return Err(bad_request(format!(
                "the parameter `{name}` belongs in the {place}"
            )));
        } else if !seen.insert(name) {
            return Err(bad_request(format!(
                "the parameter `{name}` is given twice"
            )));
        }
    }
    Ok(())
}

/// Returns `value`, or the error that the parameter `name` is blank.
fn not_blank<'a>(name: &'static str, value: &'a str) -> ApiResult<&'a str> {
    if value.trim().is_empty() {
        Err(ParamError::Blank(name).into())
    } else {
        Ok(value)
    }
}

impl Context {
    /// The members of the JSON body. `None` without a body, and an error if it is no JSON object.
    fn members(&self) -> ApiResult<Option<&Map<String, Value>>> {
        let body = self.params.json().map_err(bad_request)?;
        body.map(|body| {
            body.as_object()
                .ok_or_else(|| bad_request("the body must be a JSON object"))
        })
        .transpose()
    }

    /// Decodes the JSON body. No body is like an empty object.
    fn body<T: DeserializeOwned>(&self) -> ApiResult<T> {
        T::deserialize(self.members()?.unwrap_or(&Map::new())).map_err(bad_request)
    }

    /// Validates the names of a service, and checks the sender's permission for it. The service
    /// need not exist.
    fn service(
        &self,
        ServiceReference {
            namespace,
            group,
            service,
        }: &ServiceReference,
    ) -> ApiResult<Authorized<ServiceKey>> {
        Ok(self.authorize(ServiceKey::new(
            namespace,
            group,
            not_blank("service", service)?,
        )?)?)
    }

    /// Like [`Context::service`], for the parameters `namespace`, `group` and `service` in the
    /// query.
    fn service_in_query(&self) -> ApiResult<Authorized<ServiceKey>> {
        let [namespace, group, service] =
            ["namespace", "group", "service"].map(|name| self.params.text(name).into());
        self.service(&ServiceReference {
            namespace,
            group,
            service,
        })
    }

    /// Validates the names of a config, and checks the sender's permission for it. The config need
    /// not exist.
    fn config(&self, names: &ConfigReference) -> ApiResult<Authorized<ConfigKey>> {
        Ok(self.authorize(config_key(names)?)?)
    }

    /// Like [`Context::config`], for the parameters `namespace`, `group` and `dataId` in the query.
    fn config_in_query(&self) -> ApiResult<Authorized<ConfigKey>> {
        let [namespace, group, data_id] =
            ["namespace", "group", "dataId"].map(|name| self.params.text(name).into());
        self.config(&ConfigReference {
            namespace,
            group,
            data_id,
        })
    }
}

/// Validates the names of a config.
fn config_key(
    ConfigReference {
        namespace,
        group,
        data_id,
    }: &ConfigReference,
) -> ApiResult<ConfigKey> {
    Ok(ConfigKey::new(
        namespace,
        group,
        not_blank("dataId", data_id)?,
    )?)
}
