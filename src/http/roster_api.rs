//! Roster's own API below `/roster/v1`, which the command line uses, and the metrics page.
//!
//! An instance that is registered here needs no heartbeats and no connection. It stays until it is deregistered.

use std::sync::Arc;

use axum::{
    Extension, Json,
    body::Bytes,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    auth::Guest,
    http::{Api, ApiError, bad_request, caller::Caller, checks, params::Params},
    model::{
        CONSISTENCY, ClientId, ClusterFilter, MetadataOperation, Param, PersistentOperation, Proposal, Published,
        ServiceKey, check_param, check_port,
    },
    node::{Input, NodeError, Reply, Stats, WriteOperation},
    raft::{self, GroupError},
    registry::Selection,
    wire::{self, InstanceOperation, Request, RequestError, RequestType, ServiceInfo},
};

impl From<GroupError> for ApiError {
    fn from(failure: GroupError) -> Self {
        match failure {
            GroupError::Rejected(rejection) => rejection.into(),
            GroupError::Unavailable(_) | GroupError::Busy => Self(StatusCode::SERVICE_UNAVAILABLE, failure.to_string()),
            GroupError::Unknown(_) => Self(StatusCode::GATEWAY_TIMEOUT, failure.to_string()),
        }
    }
}

impl From<NodeError> for ApiError {
    fn from(rejection: NodeError) -> Self {
        let status = match rejection {
            NodeError::Recovering | NodeError::Late => StatusCode::SERVICE_UNAVAILABLE,
            NodeError::Registry(_) | NodeError::TooLong(_) => StatusCode::CONFLICT,
        };
        Self(status, rejection.to_string())
    }
}

impl From<RequestError> for ApiError {
    fn from(refusal: RequestError) -> Self {
        ApiError(StatusCode::BAD_REQUEST, refusal.message.unwrap_or_default().into_owned())
    }
}

/// One service in the list of services.
#[derive(Serialize)]
struct Service {
    namespace: String,
    group: String,
    name: String,
    instances: usize,
    subscribers: usize,
}

pub(super) fn service(params: &Params) -> Result<ServiceKey, ApiError> {
    let key = ServiceKey::new(params.text("namespace"), params.text("group"), params.required("service")?);
    let key = key.map_err(bad_request)?;
    if key.name.trim().is_empty() {
        return Err(bad_request("Param 'service' is blank"));
    }
    Ok(key)
}

fn json_text(body: impl Into<axum::body::Body>) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], body.into()).into_response()
}

/// `GET /roster/v1/services?namespace=`: lists all services of a namespace.
pub(super) async fn services(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let namespace = ServiceKey::new(params.text("namespace"), "", "").map_err(bad_request)?;
    let all = api.reader().complete()?.services(Some(&namespace.namespace));
    let shown = all.filter_map(|service| {
        let (view, ServiceKey { namespace, group, name }) = (service.view(), ServiceKey::clone(&service.key));
        view.listed.then(|| Service {
            namespace: namespace.into(),
            group: group.into(),
            name: name.into(),
            instances: view.instances,
            subscribers: view.subscribers.len(),
        })
    });
    let all: Vec<Service> = shown.collect();
    Ok(Json(all).into_response())
}

/// `GET /roster/v1/instances?service=&group=&namespace=&clusters=&healthyOnly=&consistency=`: lists the instances of a service,
/// as clients see them. If health checks changed the health of an instance, it has the reason.
pub(super) async fn instances(State(api): State<Arc<Api>>, params: Params) -> Result<Response, ApiError> {
    let service = service(&params)?;
    let clusters = params.text("clusters");
    clusters.split(',').try_for_each(|name| check_param(Param::Cluster, name)).map_err(bad_request)?;
    let healthy_only = flag(&params, "healthyOnly", false)?;
    api.catch_up(params.text(CONSISTENCY).parse().map_err(bad_request)?).await?;
    let selection = Selection { filter: ClusterFilter::parse(clusters), healthy_only, ..Selection::default() };
    let now = api.connections.runtime().clock().now();
    let list = api.reader().query(now, &service, selection, usize::MAX)?;
    let shown = ServiceInfo { service: &service, clusters, list: &list }.to_json();
    Ok(json_text(match api.reader().service(&service)? {
        Some((_, view)) => checks::explain(shown, &view)?,
        None => shown,
    }))
}

pub(super) fn flag(params: &Params, name: &str, default: bool) -> Result<bool, ApiError> {
    match params.text(name) {
        "" => Ok(default),
        "false" => Ok(false),
        "true" => Ok(true),
        other => Err(bad_request(format!("{name} must be true or false, not '{other}'"))),
    }
}

/// Whether a registration is for an ephemeral instance, which is the default. Over gRPC the type of the request says this.
fn is_ephemeral(body: &[u8]) -> Result<bool, ApiError> {
    let body: Value = serde_json::from_slice(body).map_err(bad_request)?;
    match &body["instance"]["ephemeral"] {
        Value::Null => Ok(true),
        Value::Bool(ephemeral) => Ok(*ephemeral),
        other => Err(bad_request(format!("ephemeral must be true or false, not '{other}'"))),
    }
}

/// `POST /roster/v1/instances` with the JSON of a Nacos `InstanceRequest` of type `registerInstance`: registers an instance. It
/// is persistent if the instance contains `"ephemeral": false`.
pub(super) async fn register(State(api): State<Arc<Api>>, body: Bytes) -> Result<Json<Value>, ApiError> {
    let request = wire::decode(RequestType::Instance, &body)?;
    request.check_metadata(api.connections.settings().metadata)?;
    let Request::Instance(service, InstanceOperation::Register(instance)) = request else {
        return Err(bad_request("the type must be registerInstance; use DELETE to deregister"));
    };
    if instance.ip.trim().is_empty() {
        return Err(bad_request("Param 'ip' is blank"));
    }
    if is_ephemeral(&body)? {
        let client = ClientId::address(&instance.ip, instance.port);
        api.write(Input::write(client, service, WriteOperation::Register(Published::One(*instance)))).await?;
    } else {
        api.propose(Proposal::Instance(PersistentOperation::Register { service, instance })).await?;
    }
    Ok(Json(json!({"registered": true})))
}

/// `DELETE /roster/v1/instances?service=&group=&namespace=&ip=&port=&ephemeral=`: deregisters an instance that was registered
/// with this API, or any persistent instance. The instances of connected clients cannot be deregistered here.
pub(super) async fn deregister(
    State(api): State<Arc<Api>>,
    caller: Caller,
    guest: Option<Extension<Guest>>,
    params: Params,
) -> Result<Json<Value>, ApiError> {
    let service = service(&params)?;
    let ip = params.required("ip")?;
    check_param(Param::Ip, ip).map_err(bad_request)?;
    let port = params.required("port")?.parse().map_err(|_| bad_request("port is not a number"))?;
    let port = check_port(port).map_err(bad_request)?;
    let reply = if flag(&params, "ephemeral", true)? {
        let user = guest.and_then(|Extension(guest)| guest.user);
        let by = caller.requester(user);
        api.write(Input::deregister(ClientId::address(ip, port), service, by)).await?
    } else {
        api.propose(Proposal::Instance(PersistentOperation::Deregister { service, ip: ip.into(), port })).await?
    };
    Ok(Json(json!({"deregistered": matches!(reply, Reply::Deregistered(true))})))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct Protection {
    service: String,
    #[serde(default)]
    group: String,
    #[serde(default)]
    namespace: String,
    threshold: Option<f64>,
}

/// `POST /roster/v1/services/protection`: sets the protection threshold of a service, or removes it if the threshold is null.
pub(super) async fn protect(State(api): State<Arc<Api>>, body: Bytes) -> Result<Json<Value>, ApiError> {
    let asked: Protection = serde_json::from_slice(&body).map_err(bad_request)?;
    let service = ServiceKey::new(&asked.namespace, &asked.group, &asked.service).map_err(bad_request)?;
    if service.name.trim().is_empty() {
        return Err(bad_request("Param 'service' is blank"));
    }
    if asked.threshold.is_some_and(|threshold| !(0.0..=1.0).contains(&threshold)) {
        return Err(bad_request("threshold must be between 0 and 1"));
    }
    let operation = MetadataOperation::Protect { service, threshold: asked.threshold };
    api.propose(Proposal::Metadata(operation)).await?;
    Ok(Json(json!({"protected": asked.threshold.is_some()})))
}

/// `GET /metrics`, for Prometheus.
pub(super) async fn metrics(State(api): State<Arc<Api>>) -> Response {
    prometheus_text(own_metrics(&api, &api.connections.runtime().stats(), &api.group.status()))
}

/// `GET /actuator/prometheus`: the same metrics, and those of a Nacos server.
pub(super) async fn metrics_as_nacos(State(api): State<Arc<Api>>) -> Response {
    let (stats, group) = (api.connections.runtime().stats(), api.group.status());
    let leads = group.member.as_ref().is_some_and(|member| member.role == "leader");
    let as_nacos = api.metrics.render_as_nacos(&stats, api.connections.len(), leads);
    prometheus_text(own_metrics(&api, &stats, &group) + &as_nacos)
}

fn own_metrics(api: &Api, stats: &Stats, group: &raft::Status) -> String {
    raft::publish_metrics(group);
    api.metrics.render(stats, &api.cluster(), api.connections.len())
}

fn prometheus_text(text: String) -> Response {
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text).into_response()
}
