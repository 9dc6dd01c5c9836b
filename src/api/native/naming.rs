//! Lists services, and lists, registers and deregisters instances.
//!
//! An instance that is registered here needs no heartbeats and no connection. It stays until it is deregistered.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_engine::{
    node::{Input, Reply, WriteOperation},
    registry::Selection,
};
use roster_model::{
    CONSISTENCY, ClientId, ClusterFilter, DEFAULT_NAMESPACE, Instance, InstanceId, Metadata, MetadataOperation,
    ParamName, PersistentOperation, Proposal, Published, ServiceKey, check_param, check_port, limits,
};
use roster_ops::reads::AllServices;
use roster_wire::ServiceInfo;
use serde::Deserialize;
use serde_json::json;

use crate::{
    http::{ApiResult, bad_request, context::Context, json_bytes, json_response},
    native::probes,
};

/// `GET /roster/v1/services?namespace=`: lists all services of a namespace.
pub(crate) async fn services(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    let namespace = ServiceKey::new(params.text("namespace"), "", "").map_err(bad_request)?;
    let namespace = context.authorize(AllServices(Some(namespace.namespace)))?;
    let shown = api.services(&namespace)?.filter_map(|service| {
        let view = service.view();
        let ServiceKey { namespace, group, name } = &*service.key;
        let instances = view.local_instances();
        let subscribers = view.subscribers.len();
        view.listed.then(|| json!({"namespace": namespace, "group": group, "name": name, "instances": instances, "subscribers": subscribers}))
    });
    Ok(json_response(&shown.collect()))
}

/// `GET /roster/v1/namespaces`: lists the namespaces in which the user may read something, the default one first.
pub(crate) async fn namespaces(context: &Context) -> ApiResult {
    let mut all = Vec::from_iter(context.api.visible_namespaces(&context.principal)?);
    all.sort_by_key(|(id, _)| id != DEFAULT_NAMESPACE);
    let shown = all.iter().map(|(id, created)| {
        let (name, description) = created.as_ref().map_or((id, &None), |one| (&one.name, &one.description));
        json!({"id": id, "name": name, "description": description, "created": created.is_some()})
    });
    Ok(json_response(&shown.collect()))
}

/// `GET /roster/v1/instances?service=&group=&namespace=&clusters=&healthyOnly=&consistency=`: lists the instances of a
/// service, as clients see them. An instance with a health status from probes also has `healthReason` and
/// `healthSince`.
pub(crate) async fn instances(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    let service = context.service()?;
    let clusters = params.text("clusters");
    clusters.split(',').try_for_each(|name| check_param(ParamName::Cluster, name)).map_err(bad_request)?;
    let healthy_only = params.flag("healthyOnly", false)?;
    api.catch_up(params.text(CONSISTENCY).parse().map_err(bad_request)?).await?;
    let selection = Selection { filter: ClusterFilter::parse(clusters), healthy_only, ..Selection::default() };
    let list = api.query(&service, None, selection)?;
    let shown = ServiceInfo { service: &service, clusters, list: &list }.to_json();
    Ok(json_bytes(match api.service(&service)? {
        Some((_, view)) => probes::explain(shown, &view)?,
        None => shown,
    }))
}

#[derive(Deserialize)]
struct RegistrationBody {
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

/// `POST /roster/v1/instances`: registers an instance that needs no heartbeats, and stays until it is deregistered.
/// With `ephemeral: false` it is stored through Raft.
pub(crate) async fn register(context: &Context) -> ApiResult {
    let service = context.service()?;
    let RegistrationBody { ip, port, cluster, weight, healthy, enabled, ephemeral, metadata } = context.body()?;
    if ip.trim().is_empty() {
        return Err(bad_request("Param 'ip' is blank"));
    }
    check_param(ParamName::Ip, &ip).map_err(bad_request)?;
    let weight = weight.unwrap_or(1.0);
    let healthy = healthy != Some(false);
    let enabled = enabled != Some(false);
    if !limits::WEIGHTS.contains(&weight) {
        return Err(bad_request(format!("weight must be between 0 and {}", limits::WEIGHTS.end())));
    }
    let metadata = Metadata::from_iter(metadata);
    metadata.check_length(context.api.connections.settings().metadata).map_err(bad_request)?;
    let cluster = probes::cluster_name(&cluster)?;
    let id = InstanceId::generated(&metadata).map_err(bad_request)?;
    let instance = Box::new(Instance { ip, port, cluster, weight, healthy, enabled, metadata, id });
    instance.check_legal().map_err(bad_request)?;
    if ephemeral != Some(false) {
        let client = ClientId::address(&instance.ip, instance.port);
        let register = WriteOperation::Register(Published::One(*instance));
        context.api.write(service.map(|service| Input::write(client, service, register))).await?;
    } else {
        let register = |service| Proposal::Instance(PersistentOperation::Register { service, instance });
        context.propose(service.map(register)).await?;
    }
    Ok(json_response(&json!({"registered": true})))
}

/// `DELETE /roster/v1/instances?service=&group=&namespace=&ip=&port=&ephemeral=`: deregisters an instance that was
/// registered with this API, or any persistent instance. The instances of connected clients cannot be deregistered
/// here.
pub(crate) async fn deregister(context: &Context) -> ApiResult {
    let params = &context.params;
    let service = context.service()?;
    let ip = params.required("ip")?;
    check_param(ParamName::Ip, ip).map_err(bad_request)?;
    let port = params.required("port")?.parse().map_err(|_| bad_request("port must be a number"))?;
    let port = check_port(port).map_err(bad_request)?;
    let reply = if params.flag("ephemeral", true)? {
        let by = context.principal.requester();
        context.api.write(service.map(|service| Input::deregister(ClientId::address(ip, port), service, by))).await?
    } else {
        let deregister = |service| Proposal::Instance(PersistentOperation::Deregister { service, ip: ip.into(), port });
        context.propose(service.map(deregister)).await?
    };
    Ok(json_response(&json!({"deregistered": matches!(reply, Reply::Deregistered(true))})))
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ProtectionBody {
    threshold: Option<f64>,
}

/// `POST /roster/v1/services/protection`: sets the protection threshold of a service, or removes it if the threshold is
/// null.
pub(crate) async fn protect(context: &Context) -> ApiResult {
    let service = context.service()?;
    let ProtectionBody { threshold } = context.body()?;
    if threshold.is_some_and(|threshold| !(0.0..=1.0).contains(&threshold)) {
        return Err(bad_request("threshold must be between 0 and 1"));
    }
    context
        .propose(service.map(|service| Proposal::Metadata(MetadataOperation::Protect { service, threshold })))
        .await?;
    Ok(json_response(&json!({"protected": threshold.is_some()})))
}
