//! Shows and replaces the health check of a cluster of a service.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_model::{
    ClusterMetadata, DEFAULT_CLUSTER, HealthChecker, MASK, MetadataOperation, ParamName,
    ProbeTiming, Proposal, SecretRecipients, check_param,
};
use roster_runtime::probe::parse_header;
use roster_schema::{
    CHANGED, ChangeResponse, ClusterHealthCheck, ErrorCode, HealthCheckParams, HealthCheckRequest,
    HealthCheckSettings, HealthCheckType,
};

use crate::{plans::Prepared, resolve};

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
    let view = match context.api.service(&service)? {
        Some((_, view)) if view.listed => view,
        _ => {
            return Err(ApiError::not_found(ErrorCode::ServiceNotFound)
                .with("service", service.full_name()));
        }
    };

    let settings = view.settings(&cluster);
    let recipients = view.secret_recipients(&cluster);
    let checker = describe_checker(
        &settings.checker,
        settings.timing,
        context.principal.is_admin(),
    );
    let port = if settings.use_instance_port {
        None
    } else {
        Some(settings.check_port)
    };
    Ok(ClusterHealthCheck {
        cluster,
        checker,
        port,
        secret_recipients: recipients.map(|recipients| recipients.entries().cloned().collect()),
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
    let (checker, timing) = parse_checker(&request.checker)?;
    let secret_recipients = match &request.secret_recipients {
        Some(_) if !checker.has_secrets() => {
            return Err(bad_request(
                "this check has no secrets, so it cannot have recipients for them",
            ));
        }
        Some(entries) => Some(SecretRecipients::parse(entries).map_err(bad_request)?),
        None => None,
    };
    resolve::cluster(context, &service, &cluster)?;

    // Ephemeral instances are never probed, so the check would have no effect.
    if resolve::is_strict(context)
        && let Some((_, view)) = context.api.service(&service)?
        && view.ephemeral
        && !view.is_kind_open()
    {
        return Err(
            ApiError::conflict(ErrorCode::ServiceIsEphemeral).with("service", service.full_name())
        );
    }

    let defaults = ClusterMetadata::default();
    let metadata = ClusterMetadata {
        checker,
        timing,
        secret_recipients,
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

/// A health check as the API shows it. Its query and the values of its headers are masked unless
/// `is_admin`. Not even admins get the password back.
fn describe_checker(
    checker: &HealthChecker,
    timing: ProbeTiming,
    is_admin: bool,
) -> HealthCheckSettings {
    let mut settings = HealthCheckSettings {
        interval_millis: timing.interval,
        timeout_millis: timing.timeout,
        failure_threshold: timing.failures,
        success_threshold: timing.recoveries,
        ..HealthCheckSettings::default()
    };

    match checker {
        HealthChecker::None => settings.kind = HealthCheckType::None,
        HealthChecker::Tcp => settings.kind = HealthCheckType::Tcp,
        HealthChecker::Http {
            path,
            headers,
            expected_response_code,
        } => {
            settings.kind = HealthCheckType::Http;
            settings.path = Some(path.shown_as_url(is_admin));
            settings.headers = Some(split_headers(headers.reveal(), is_admin));
            settings.expected_response_code = Some(*expected_response_code);
        }
        HealthChecker::Mysql { user, command, .. } => {
            settings.kind = HealthCheckType::Mysql;
            settings.user.clone_from(user);
            settings.query.clone_from(command);
        }
    }
    settings
}

/// The stored headers that probes send, by name. Their values are masked unless `shows_values`.
fn split_headers(stored: &str, shows_values: bool) -> BTreeMap<CompactString, CompactString> {
    let mut headers = BTreeMap::new();
    for header in stored.split('|') {
        if parse_header(header).is_some()
            && let Some((name, value)) = header.split_once(':')
        {
            let value = if shows_values { value.trim() } else { MASK };
            headers.insert(name.trim().into(), value.into());
        }
    }
    headers
}

/// Validates headers, and joins them as they are stored: `NAME:VALUE`, with `|` between two.
fn join_headers(
    headers: Option<&BTreeMap<CompactString, CompactString>>,
) -> ApiResult<CompactString> {
    let mut joined = Vec::new();
    for (name, value) in headers.into_iter().flatten() {
        reject_mask(value == MASK)?;
        let header = format!("{name}:{value}");
        if name.contains(':') || header.contains('|') || parse_header(&header).is_none() {
            return Err(bad_request(format!(
                "the header '{name}' has a character that is not allowed, such as | or a line break"
            )));
        }
        joined.push(header);
    }
    Ok(joined.join("|").into())
}

/// Rejects a masked secret, which a caller may send back with the settings that it has read.
fn reject_mask(is_masked: bool) -> ApiResult<()> {
    if is_masked {
        return Err(bad_request(format!(
            "{MASK} stands for a hidden value; send the value itself"
        )));
    }
    Ok(())
}

/// Validates a health check. It must not have members that its type would ignore.
fn parse_checker(settings: &HealthCheckSettings) -> ApiResult<(HealthChecker, ProbeTiming)> {
    use HealthCheckType::{Http, Mysql};
    for (name, kind, is_set) in [
        ("path", Http, settings.path.is_some()),
        ("headers", Http, settings.headers.is_some()),
        (
            "expectedResponseCode",
            Http,
            settings.expected_response_code.is_some(),
        ),
        ("user", Mysql, settings.user.is_some()),
        ("password", Mysql, settings.password.is_some()),
        ("query", Mysql, settings.query.is_some()),
    ] {
        if is_set && kind != settings.kind {
            return Err(bad_request(format!(
                "a checker of this type has no member `{name}`"
            )));
        }
    }

    let checker = match settings.kind {
        HealthCheckType::None => HealthChecker::None,
        HealthCheckType::Tcp => HealthChecker::Tcp,
        Http => {
            let path = settings.path.clone().unwrap_or_default();
            let headers = join_headers(settings.headers.as_ref())?;
            let status = settings.expected_response_code.unwrap_or(200);
            HealthChecker::http(path, headers, status).map_err(bad_request)?
        }
        Mysql => HealthChecker::Mysql {
            user: settings.user.clone(),
            password: settings.password.clone().map(Into::into),
            command: settings.query.clone(),
        },
    };

    reject_mask(checker.is_masked())?;

    let timing = ProbeTiming {
        interval: settings.interval_millis,
        timeout: settings.timeout_millis,
        failures: settings.failure_threshold,
        recoveries: settings.success_threshold,
    };
    timing.check_legal().map_err(bad_request)?;
    Ok((checker, timing))
}
