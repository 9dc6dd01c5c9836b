//! Shows and replaces the health check of a cluster of a service.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_model::{
    ClusterMetadata, DEFAULT_CLUSTER, HealthChecker, MASK, MetadataOperation, ParamName,
    ProbeTiming, Proposal, Secret, SecretRecipients, check_param,
};
use roster_ops::plan::Change;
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
/// its default, unless `keepSecrets` keeps it.
pub(crate) async fn change(
    context: &Context,
    request: HealthCheckRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let service = resolve::service(context, &request.service).await?;
    let cluster = cluster_name(request.cluster.as_deref().unwrap_or_default())?;
    let (mut checker, timing) = parse_checker(&request.checker)?;
    let is_admin = context.principal.is_admin();

    // The only recipients that the request may name, if it keeps a secret of somebody else.
    let mut fixed_recipients = None;
    if request.keep_secrets {
        context.api.group.catch_up().await?;
        let Some((_, view)) = context.api.service(&service)? else {
            return Err(ApiError::invalid(ErrorCode::SecretsNotKept));
        };
        let stored = view.settings(&cluster);
        let keeps_secret = keep_omitted(&mut checker, &request.checker, &stored.checker)?;
        if keeps_secret && !is_admin {
            if redirects(&request, &stored) {
                return Err(ApiError::invalid(ErrorCode::SecretsNotKept));
            }
            let current = view.secret_recipients(&cluster);
            let entries = current.iter().flat_map(|current| current.entries());
            fixed_recipients = Some(Vec::from_iter(entries.cloned()));
        }
    }

    let mut secret_recipients = match &request.secret_recipients {
        Some(_) if !checker.has_secrets() => {
            return Err(bad_request(
                "this check has no secrets, so it cannot have recipients for them",
            ));
        }
        Some(entries) => Some(SecretRecipients::parse(entries).map_err(bad_request)?),
        None => None,
    };
    if let Some(fixed) = fixed_recipients
        && let Some(named) = secret_recipients.take()
        && !named.entries().eq(&fixed)
    {
        return Err(ApiError::invalid(ErrorCode::SecretsNotKept));
    }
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
    let mut change = Change::from(vec![proposal]);
    if !is_admin {
        change.blind_secrets = sent_secrets(&request.checker);
    }
    Ok(Prepared::proposing(context, change, CHANGED))
}

/// The secrets in a request, named as in a plan.
fn sent_secrets(sent: &HealthCheckSettings) -> Vec<&'static str> {
    let has_query = sent.path.as_ref().is_some_and(|path| path.contains('?'));
    let has_headers = sent.headers.as_ref().is_some_and(|all| !all.is_empty());
    let has_password = sent.password.as_ref().is_some_and(|text| !text.is_empty());
    [
        ("pathQuery", has_query),
        ("headers", has_headers),
        ("password", has_password),
    ]
    .into_iter()
    .filter_map(|(name, is_sent)| is_sent.then_some(name))
    .collect()
}

/// Gives `new` the `stored` texts that were not `sent`, and returns whether one of them is a
/// secret. Fails if the types differ.
fn keep_omitted(
    new: &mut HealthChecker,
    sent: &HealthCheckSettings,
    stored: &HealthChecker,
) -> ApiResult<bool> {
    use HealthChecker::{Http, Mysql, Tcp};
    match (new, stored) {
        (
            Http { path, headers, .. },
            Http {
                path: old_path,
                headers: old_headers,
                expected_response_code,
            },
        ) => {
            let keep = |new: &mut Secret, old: &Secret, is_sent: bool| {
                if is_sent {
                    return Secret::default();
                }
                new.clone_from(old);
                old.clone()
            };
            let kept = Http {
                path: keep(path, old_path, sent.path.is_some()),
                headers: keep(headers, old_headers, sent.headers.is_some()),
                expected_response_code: *expected_response_code,
            };
            Ok(kept.has_secrets())
        }
        (
            Mysql {
                user,
                password,
                command,
            },
            Mysql {
                user: old_user,
                password: old_password,
                command: old_command,
            },
        ) => {
            *user = sent_or_stored(sent.user.as_ref(), old_user.as_ref());
            *command = sent_or_stored(sent.query.as_ref(), old_command.as_ref());
            let kept_password = password.take().or_else(|| old_password.clone());
            *password = kept_password.filter(|password| !password.reveal().is_empty());
            Ok(sent.password.is_none() && password.is_some())
        }
        (Tcp, Tcp) | (HealthChecker::None, HealthChecker::None) => Ok(false),
        _ => Err(ApiError::invalid(ErrorCode::SecretsNotKept)),
    }
}

/// The text that was `sent`, or else the `stored` one. `None` if that is empty.
fn sent_or_stored(
    sent: Option<&CompactString>,
    stored: Option<&CompactString>,
) -> Option<CompactString> {
    sent.or(stored).filter(|text| !text.is_empty()).cloned()
}

/// Whether a request changes the port of a check or what it sends, either of which could disclose a
/// kept secret. Even a header can, such as `Host`. Hidden values are not compared, because the
/// answer would confirm a guess.
fn redirects(request: &HealthCheckRequest, stored: &ClusterMetadata) -> bool {
    let sent = &request.checker;
    let sends_something_else = match &stored.checker {
        HealthChecker::Http { path, headers, .. } => {
            let is_other_path =
                |new: &CompactString| new.contains('?') || new.as_str() != path.reveal();
            let are_other_headers = |new: &BTreeMap<CompactString, CompactString>| {
                !new.is_empty() || !headers.reveal().is_empty()
            };
            sent.path.as_ref().is_some_and(is_other_path)
                || sent.headers.as_ref().is_some_and(are_other_headers)
        }
        HealthChecker::Mysql { user, command, .. } => {
            let differs = |new: Option<&str>, old: Option<&str>| {
                new.is_some_and(|new| new != old.unwrap_or_default())
            };
            differs(sent.user.as_deref(), user.as_deref())
                || differs(sent.query.as_deref(), command.as_deref())
        }
        HealthChecker::Tcp | HealthChecker::None => false,
    };
    sends_something_else || request.port != (!stored.use_instance_port).then_some(stored.check_port)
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
