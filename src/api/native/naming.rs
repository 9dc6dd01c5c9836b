//! Roster's own API below `/roster/v1`, which the command line uses, and the metrics page.
//!
//! An instance that is registered here needs no heartbeats and no connection. It stays until it is deregistered.

use std::{collections::BTreeMap, sync::Arc};

use axum::{
    Json,
    extract::State,
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    api::{
        http::{Api, ApiError, bad_request, context::Context, params::Params, reads::AllServices},
        native::probes,
    },
    cluster::{raft, raft::GroupError},
    engine::{
        node::{Input, NodeError, Reply, Stats, WriteOperation},
        registry::Selection,
    },
    model::{
        CONSISTENCY, ClientId, ClusterFilter, Instance, InstanceId, Metadata, MetadataOperation, Param,
        PersistentOperation, Proposal, Published, ServiceKey, check_param, check_port, limits,
    },
    wire::ServiceInfo,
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

/// One service in the list of services.
#[derive(Serialize)]
struct Service {
    namespace: String,
    group: String,
    name: String,
    instances: usize,
    subscribers: usize,
}

fn json_text(body: impl Into<axum::body::Body>) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], body.into()).into_response()
}

/// `GET /roster/v1/services?namespace=`: lists all services of a namespace.
pub(crate) async fn services(context: &Context) -> Result<Response, ApiError> {
    let Context { api, params, .. } = context;
    let namespace = ServiceKey::new(params.text("namespace"), "", "").map_err(bad_request)?;
    let namespace = context.authorize(AllServices(Some(namespace.namespace)))?;
    let shown = api.services(&namespace)?.filter_map(|service| {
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
pub(crate) async fn instances(context: &Context) -> Result<Response, ApiError> {
    let Context { api, params, .. } = context;
    let service = context.service()?;
    let clusters = params.text("clusters");
    clusters.split(',').try_for_each(|name| check_param(Param::Cluster, name)).map_err(bad_request)?;
    let healthy_only = flag(params, "healthyOnly", false)?;
    api.catch_up(params.text(CONSISTENCY).parse().map_err(bad_request)?).await?;
    let selection = Selection { filter: ClusterFilter::parse(clusters), healthy_only, ..Selection::default() };
    let list = api.query(&service, None, selection)?;
    let shown = ServiceInfo { service: &service, clusters, list: &list }.to_json();
    Ok(json_text(match api.service(&service)? {
        Some((_, view)) => probes::explain(shown, &view)?,
        None => shown,
    }))
}

pub(crate) fn flag(params: &Params, name: &str, default: bool) -> Result<bool, ApiError> {
    match params.text(name) {
        "" => Ok(default),
        "false" => Ok(false),
        "true" => Ok(true),
        other => Err(bad_request(format!("{name} must be true or false, not '{other}'"))),
    }
}

#[derive(Deserialize)]
struct Registration {
    ip: CompactString,
    port: u16,
    #[serde(default)]
    cluster: CompactString,
    weight: Option<f64>,
    healthy: Option<bool>,
    enabled: Option<bool>,
    ephemeral: Option<bool>,
    #[serde(default)]
    metadata: BTreeMap<CompactString, CompactString>,
}

/// `POST /roster/v1/instances`: registers an instance.
pub(crate) async fn register(context: &Context) -> Result<Json<Value>, ApiError> {
    let service = context.service()?.into_inner();
    let Registration { ip, port, cluster, weight, healthy, enabled, ephemeral, metadata } = context.body()?;
    if ip.trim().is_empty() {
        return Err(bad_request("Param 'ip' is blank"));
    }
    check_param(Param::Ip, &ip).map_err(bad_request)?;
    let (weight, healthy, enabled) = (weight.unwrap_or(1.0), healthy != Some(false), enabled != Some(false));
    if !limits::WEIGHTS.contains(&weight) {
        return Err(bad_request(format!("weight must be between 0 and {}", limits::WEIGHTS.end())));
    }
    let metadata = Metadata::from_iter(metadata);
    metadata.check_length(context.api.connections.settings().metadata).map_err(bad_request)?;
    let (cluster, id) = (probes::cluster_name(&cluster)?, InstanceId::generated(&metadata).map_err(bad_request)?);
    let instance = Box::new(Instance { ip, port, cluster, weight, healthy, enabled, metadata, id });
    instance.check_legal().map_err(bad_request)?;
    if ephemeral != Some(false) {
        let client = ClientId::address(&instance.ip, instance.port);
        context.write(Input::write(client, service, WriteOperation::Register(Published::One(*instance)))).await?;
    } else {
        context.propose(Proposal::Instance(PersistentOperation::Register { service, instance })).await?;
    }
    Ok(Json(json!({"registered": true})))
}

/// `DELETE /roster/v1/instances?service=&group=&namespace=&ip=&port=&ephemeral=`: deregisters an instance that was registered
/// with this API, or any persistent instance. The instances of connected clients cannot be deregistered here.
pub(crate) async fn deregister(context: &Context) -> Result<Json<Value>, ApiError> {
    let Context { params, .. } = context;
    let service = context.service()?.into_inner();
    let ip = params.required("ip")?;
    check_param(Param::Ip, ip).map_err(bad_request)?;
    let port = params.required("port")?.parse().map_err(|_| bad_request("port is not a number"))?;
    let port = check_port(port).map_err(bad_request)?;
    let reply = if flag(params, "ephemeral", true)? {
        let by = context.principal.requester();
        context.write(Input::deregister(ClientId::address(ip, port), service, by)).await?
    } else {
        context.propose(Proposal::Instance(PersistentOperation::Deregister { service, ip: ip.into(), port })).await?
    };
    Ok(Json(json!({"deregistered": matches!(reply, Reply::Deregistered(true))})))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Protection {
    threshold: Option<f64>,
}

/// `POST /roster/v1/services/protection`: sets the protection threshold of a service, or removes it if the threshold is null.
pub(crate) async fn protect(context: &Context) -> Result<Json<Value>, ApiError> {
    let asked: Protection = context.body()?;
    let service = context.service()?.into_inner();
    if asked.threshold.is_some_and(|threshold| !(0.0..=1.0).contains(&threshold)) {
        return Err(bad_request("threshold must be between 0 and 1"));
    }
    let operation = MetadataOperation::Protect { service, threshold: asked.threshold };
    context.propose(Proposal::Metadata(operation)).await?;
    Ok(Json(json!({"protected": asked.threshold.is_some()})))
}

/// `GET /metrics`, for Prometheus.
pub(crate) async fn metrics(State(api): State<Arc<Api>>) -> Response {
    prometheus_text(own_metrics(&api, &api.connections.runtime().stats(), &api.group.status()))
}

/// `GET /actuator/prometheus`: the same metrics, and those of a Nacos server.
pub(crate) async fn metrics_as_nacos(State(api): State<Arc<Api>>) -> Response {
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
