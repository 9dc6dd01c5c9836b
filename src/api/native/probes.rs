//! Health checks in Roster's own API, which the command line uses: the check of a cluster, and why instances are
//! unhealthy.

use axum::body::Bytes;
use compact_str::CompactString;
use roster_engine::registry::ServiceView;
use roster_model::{
    Address, ClusterMetadata, DEFAULT_CLUSTER, HealthChecker, MetadataOperation, ParamName, Proposal, check_param,
    check_port,
};
use roster_runtime::probe::parse_header;
use roster_wire as wire;
use roster_wire::CheckerJson;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::http::{ApiError, ApiResult, bad_request, context::Context, json_response};

/// A change of the check of a cluster.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct HealthCheckBody {
    cluster: Option<CompactString>,
    /// As `healthChecker` in the API of Nacos.
    checker: Value,
    /// The port to check. Without it, that of the instance.
    port: Option<i64>,
}

/// Validates the name of a service's cluster. An empty name means the default cluster.
pub(crate) fn cluster_name(given: &str) -> Result<CompactString, ApiError> {
    let name = if given.is_empty() { DEFAULT_CLUSTER } else { given };
    check_param(ParamName::Cluster, name).map_err(bad_request)?;
    Ok(name.into())
}

/// `GET /roster/v1/services/check?service=&group=&namespace=&cluster=`: shows the health check of one cluster of a
/// service. The MySQL password is never shown, and other secrets only to admins.
pub(crate) async fn show(context: &Context) -> ApiResult {
    let Context { api, params, .. } = context;
    let service = context.service()?;
    let cluster = cluster_name(params.text("cluster"))?;
    let found = api.service(&service)?.filter(|(_, view)| view.listed);
    let Some((_, view)) = found else { return Err(ApiError::not_found(format!("there is no service {service}"))) };
    let ClusterMetadata { checker, check_port, use_instance_port, pace, .. } = view.settings(&cluster);
    let mut shown = json!(CheckerJson::new(&checker, pace).with_secrets(context.principal.is_admin()));
    if let Some(checker) = shown.as_object_mut() {
        checker.remove("pwd");
    }
    let port = (!use_instance_port).then_some(check_port);
    Ok(json_response(&json!({"cluster": cluster, "checker": shown, "port": port})))
}

/// `POST /roster/v1/services/check`: replaces the health check of a cluster. What is left out gets its default.
pub(crate) async fn change(context: &Context) -> ApiResult {
    let service = context.service()?;
    let asked: HealthCheckBody = context.body()?;
    let cluster = cluster_name(asked.cluster.as_deref().unwrap_or_default())?;
    let known = ["TCP", "HTTP", "MYSQL", "NONE"];
    if !asked.checker["type"].as_str().is_some_and(|kind| known.contains(&kind)) {
        return Err(bad_request(format!("the type of the checker must be one of {}", known.join(", "))));
    }
    let (checker, pace) = wire::decode_checker(&asked.checker.to_string()).map_err(bad_request)?;
    let used = json!(CheckerJson::new(&checker, pace));
    let mut given = asked.checker.as_object().into_iter().flatten();
    if let Some((name, _)) = given.find(|(name, value)| !value.is_null() && used.get(name).is_none()) {
        return Err(bad_request(format!("a checker of this type has no member `{name}`")));
    }
    if let HealthChecker::Http { headers, .. } = &checker
        && let Some(wrong) = headers.split('|').find(|header| !header.is_empty() && parse_header(header).is_none())
    {
        return Err(bad_request(format!("'{wrong}' is no header; write NAME:VALUE, and | between two of them")));
    }
    let port = asked.port.map(check_port).transpose().map_err(bad_request)?;
    let metadata = ClusterMetadata {
        checker,
        pace,
        check_port: port.unwrap_or(ClusterMetadata::default().check_port),
        use_instance_port: port.is_none(),
        ..ClusterMetadata::default()
    };
    let change = |service| Proposal::Metadata(MetadataOperation::HealthCheck { service, cluster, metadata });
    context.propose(service.map(change)).await?;
    Ok(json_response(&json!({"changed": true})))
}

/// Adds `healthReason` and `healthSince` to each instance in the JSON `list` that has a health status from probes.
pub(crate) fn explain(list: Bytes, view: &ServiceView) -> Result<Bytes, ApiError> {
    if !view.has_statuses() {
        return Ok(list);
    }
    let mut list: Value = serde_json::from_slice(&list).map_err(bad_request)?;
    for host in list["hosts"].as_array_mut().into_iter().flatten() {
        let ip = host["ip"].as_str().unwrap_or_default();
        let cluster = host["clusterName"].as_str().unwrap_or_default();
        let port = host["port"].as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or_default();
        if let Some(status) = view.status_at(&Address { ip: ip.into(), port, cluster: cluster.into() }) {
            let reason = json!(status.reason);
            let since = json!(status.since.millis());
            host["healthReason"] = reason;
            host["healthSince"] = since;
        }
    }
    Ok(list.to_string().into())
}
