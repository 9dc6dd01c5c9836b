//! Shows and replaces the health check of a cluster of a service.

use compact_str::CompactString;
use roster_model::{
    ClusterMetadata, DEFAULT_CLUSTER, HealthChecker, MetadataOperation, ParamName, Proposal,
    check_param,
};
use roster_runtime::probe::parse_header;
use roster_schema::{
    CHANGED, ChangeResponse, ClusterHealthCheck, ErrorCode, HealthCheckRequest, HealthCheckSettings,
};
use roster_wire::{CheckerJson, decode_checker};
use serde_json::{Map, Value};

use crate::{
    http::{ApiError, ApiResult, bad_request, context::Context},
    native::transcode,
};

/// Validates the name of a service's cluster. An empty name means the default cluster.
pub(crate) fn cluster_name(given: &str) -> Result<CompactString, ApiError> {
    let name = if given.is_empty() {
        DEFAULT_CLUSTER
    } else {
        given
    };
    check_param(ParamName::Cluster, name)?;
    Ok(name.into())
}

/// `GET /roster/v1/services/check?service=&group=&namespace=&cluster=`: shows the health check of
/// one cluster of a service. The MySQL password is never shown, and other secrets only to admins.
pub(crate) async fn show(context: &Context) -> ApiResult<ClusterHealthCheck> {
    let Context { api, params, .. } = context;
    let service = context.service_in_query()?;
    let cluster = cluster_name(params.text("cluster"))?;
    let found = api.service(&service)?.filter(|(_, view)| view.listed);
    let Some((_, view)) = found else {
        return Err(ApiError::not_found(ErrorCode::ServiceNotFound).with("service", service));
    };
    let ClusterMetadata {
        checker,
        check_port,
        use_instance_port,
        pace,
        ..
    } = view.settings(&cluster);
    let shown =
        transcode(&CheckerJson::new(&checker, pace).with_secrets(context.principal.is_admin()));
    let port = (!use_instance_port).then_some(check_port);
    Ok(ClusterHealthCheck {
        cluster,
        checker: HealthCheckSettings { pwd: None, ..shown },
        port,
    })
}

/// `POST /roster/v1/services/check`: replaces the health check of a cluster. What is left out gets
/// its default.
pub(crate) async fn change(
    context: &Context,
    asked: HealthCheckRequest,
) -> ApiResult<ChangeResponse> {
    let service = context.service(&asked.service)?;
    let cluster = cluster_name(asked.cluster.as_deref().unwrap_or_default())?;
    let given: Map<String, Value> = transcode(&asked.checker);
    let (checker, pace) =
        decode_checker(&Value::from(given.clone()).to_string()).map_err(bad_request)?;
    let used: Map<String, Value> = transcode(&CheckerJson::new(&checker, pace));
    if let Some(name) = given.keys().find(|name| !used.contains_key(*name)) {
        return Err(bad_request(format!(
            "a checker of this type has no member `{name}`"
        )));
    }
    if let HealthChecker::Http { headers, .. } = &checker
        && let Some(wrong) = headers
            .split('|')
            .find(|header| !header.is_empty() && parse_header(header).is_none())
    {
        return Err(bad_request(format!(
            "'{wrong}' is no header; write NAME:VALUE, and | between two of them"
        )));
    }
    let port = asked.port;
    let metadata = ClusterMetadata {
        checker,
        pace,
        check_port: port.unwrap_or(ClusterMetadata::default().check_port),
        use_instance_port: port.is_none(),
        ..ClusterMetadata::default()
    };
    let change = |service| {
        Proposal::Metadata(MetadataOperation::HealthCheck {
            service,
            cluster,
            metadata,
        })
    };
    context.propose(service.map(change)).await?;
    Ok(CHANGED)
}
