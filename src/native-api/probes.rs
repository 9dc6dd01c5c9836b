//! Shows and replaces the health check of a cluster of a service.

use compact_str::CompactString;
use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_model::{
    ClusterMetadata, DEFAULT_CLUSTER, HealthChecker, MetadataOperation, ParamName, ProbePace,
    Proposal, check_param,
};
use roster_runtime::probe::parse_header;
use roster_schema::{
    CHANGED, ChangeResponse, ClusterHealthCheck, ErrorCode, HealthCheckParams, HealthCheckRequest,
    HealthCheckSettings,
};
use roster_wire::{CheckerJson, decode_checker};
use serde_json::{Map, Value};

use crate::{plans::Prepared, resolve, transcode};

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
pub(crate) async fn show(
    context: &Context,
    params: HealthCheckParams,
) -> ApiResult<ClusterHealthCheck> {
    let service = resolve::service(context, &params.service).await?;
    let cluster = cluster_name(&params.cluster)?;
    resolve::cluster(context, &service, &cluster)?;
    let settings = match context.api.service(&service)? {
        Some((_, view)) if view.listed => view.settings(&cluster),
        _ => return Err(ApiError::not_found(ErrorCode::ServiceNotFound).with("service", service)),
    };

    // Roster's API shows a checker with the same JSON members as the Nacos API.
    let nacos_form = CheckerJson::new(&settings.checker, settings.pace)
        .with_secrets(context.principal.is_admin());
    let mut checker: HealthCheckSettings = transcode(&nacos_form);
    // Not even admins get the password back.
    checker.pwd = None;

    let port = if settings.use_instance_port {
        None
    } else {
        Some(settings.check_port)
    };
    Ok(ClusterHealthCheck {
        cluster,
        checker,
        port,
    })
}

/// `POST /roster/v1/services/check`: replaces the health check of a cluster. What is left out gets
/// its default.
pub(crate) async fn change(
    context: &Context,
    request: HealthCheckRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let service = resolve::service(context, &request.service).await?;
    let cluster = cluster_name(request.cluster.as_deref().unwrap_or_default())?;
    let (checker, pace) = parse_checker(&request.checker)?;
    resolve::cluster(context, &service, &cluster)?;

    // Ephemeral instances are never probed, so the check would have no effect.
    if resolve::is_strict(context)
        && let Some((_, view)) = context.api.service(&service)?
        && view.ephemeral
    {
        return Err(ApiError::conflict(ErrorCode::ServiceIsEphemeral).with("service", service));
    }

    let defaults = ClusterMetadata::default();
    let metadata = ClusterMetadata {
        checker,
        pace,
        check_port: request.port.unwrap_or(defaults.check_port),
        use_instance_port: request.port.is_none(),
        ..defaults
    };

    let proposal = Proposal::Metadata(MetadataOperation::HealthCheck {
        service: service.into_inner(),
        cluster,
        metadata,
    });
    Ok(Prepared::proposing(context, vec![proposal], CHANGED))
}

/// Parses a health check with the decoder of the Nacos API, but refuses what that would ignore.
fn parse_checker(settings: &HealthCheckSettings) -> ApiResult<(HealthChecker, ProbePace)> {
    let sent_members: Map<String, Value> = transcode(settings);
    let json = Value::from(sent_members.clone()).to_string();
    let (checker, pace) = decode_checker(&json).map_err(bad_request)?;

    // The decoder ignores the members of other types, such as `path` in a TCP check. To find them,
    // encode the checker again and see which members are missing.
    let used_members: Map<String, Value> = transcode(&CheckerJson::new(&checker, pace));
    if let Some(name) = sent_members
        .keys()
        .find(|name| !used_members.contains_key(*name))
    {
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

    Ok((checker, pace))
}
