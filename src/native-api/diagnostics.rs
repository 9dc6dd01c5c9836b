//! Doctor, explain, and the searches for clients and subscribers. Responses name the nodes that did
//! not respond.

use futures_util::future::try_join;
use roster_api::http::{ApiResult, bad_request, context::Context};
use roster_engine::{
    acl::AccessTarget,
    timeline::{Timeline, TimelineEvent},
};
use roster_model::{Cause, ClientId, EventKind, Language, Millis, ResourceKind};
use roster_ops::{
    clients::MAX_CLIENTS,
    configs::changes::ConfigChange,
    doctor::Diagnosis,
    explain::{ExplainQuery, MAX_EVENTS},
    subscribers::{MAX_LISTED, MAX_PAGED},
};
use roster_schema::{
    ClientSearchParams, ClientSearchResult, DoctorFinding, DoctorParams, DoctorReport,
    ExplainParams, ExplainResponse, FoundClient, RecordedEvent, RegisteredInstance, ReplacedValues,
    ServiceSubscriber, Severity, SubscriberList, SubscriberListParams, split_list,
};

use crate::{
    paging::{decode_cursor, encode_cursor},
    resolve,
};

/// By default, `explain` covers this time until now.
const DAY: Millis = 24 * 3_600_000;

/// `explain` lists at most this many instances, the same limit as for events.
const MAX_INSTANCES: usize = MAX_EVENTS;

/// `GET /roster/v1/doctor?local=&includeHistory=`: what is wrong with the cluster, or with `local`
/// only with this node, and what to do. With `includeHistory`, also looks at the events of the last
/// hour.
pub(crate) async fn doctor(context: &Context, params: DoctorParams) -> ApiResult<DoctorReport> {
    for target in AccessTarget::everything() {
        context.authorize(target)?;
    }

    let with_recent_events = params.include_history.parse_or(true)?;
    let only_this_node = params.local.parse_or(false)?;
    let Diagnosis { findings, nodes } = context
        .api
        .diagnose(context.language(), only_this_node, with_recent_events)
        .await?;

    let is_admin = context.principal.is_admin();
    let findings = findings
        .into_iter()
        .map(|(finding, found_by)| DoctorFinding {
            severity: if finding.serious {
                Severity::Critical
            } else {
                Severity::Warning
            },
            kind: finding.kind,
            message: match finding.redacted_problem {
                Some(redacted) if !is_admin => redacted,
                _ => finding.problem,
            },
            advice: finding.advice,
            nodes: found_by,
        });
    Ok(DoctorReport {
        health: context.api.health(),
        findings: findings.collect(),
        nodes,
    })
}

/// `GET /roster/v1/explain?namespace=&group=&service=&ip=&port=&withinMillis=&limit=`: what
/// happened to the matching instances and why, from the flight recorders of all nodes.
pub(crate) async fn explain(
    context: &Context,
    params: ExplainParams,
) -> ApiResult<ExplainResponse> {
    let service = if params.service.service.is_empty() {
        resolve::namespace_or_all(context, &params.service.namespace).await?;
        None
    } else {
        Some(resolve::known_service(context, &params.service).await?)
    };
    let namespace = match params.only_namespace.non_empty() {
        Some(wanted) if service.is_none() => resolve::namespace_or_all(context, wanted).await?,
        _ => None,
    };
    let query = ExplainQuery {
        namespace: namespace.map(String::from),
        service,
        ip: params.ip.non_empty().map(str::to_owned),
        port: params.port.parse()?,
        within: params.within_millis.parse()?.unwrap_or(DAY),
        limit: params.limit.parse()?.unwrap_or(MAX_EVENTS),
        language: context.language(),
    };
    let explanation = context.api.explain(&context.principal, query).await?;

    let mut instances = Vec::new();
    for ((service, address), instance) in explanation.instances.iter().take(MAX_INSTANCES) {
        instances.push(RegisteredInstance {
            namespace: service.namespace.clone(),
            group: service.group.clone(),
            service: service.name.clone(),
            ip: address.ip.clone(),
            port: address.port,
            cluster: address.cluster.clone(),
            healthy: instance.healthy,
            not_checked: instance.not_checked,
            enabled: instance.enabled,
            in_maintenance: instance.maintenance.is_some(),
            origin: instance.origin.clone(),
            weight: instance.weight,
        });
    }

    let mut events = Vec::new();
    for moment in &explanation.timeline.moments {
        events.push(recorded_event(&explanation.timeline, moment));
    }
    for change in &explanation.config_changes {
        let position = events.partition_point(|event| event.at < change.by.at);
        events.insert(position, config_event(change, context.language()));
    }

    Ok(ExplainResponse {
        more_instances: explanation.instances.len() - instances.len(),
        instances,
        events,
        answer: explanation.answer,
        has_problem: explanation.has_problem,
        history_starts_at: explanation.begins,
        generated_at: explanation.now,
        truncated: explanation.is_cut,
        filtered_by_permissions: explanation.is_filtered,
        unresponsive_nodes: explanation.silent,
        down_nodes: explanation.down,
    })
}

/// The values before an operator's override or drain, so that the console can offer an undo. `None`
/// for other events.
fn replaced_values(kind: &EventKind) -> Option<ReplacedValues> {
    let values = match kind {
        EventKind::Set {
            changes,
            by: Some(_),
            ..
        } => ReplacedValues {
            weight: changes.weight.map(|(before, _)| before),
            enabled: changes.enabled.map(|now| !now),
            drained: None,
        },
        EventKind::Drained { at: Some(_), .. } => ReplacedValues {
            drained: Some(false),
            ..ReplacedValues::default()
        },
        _ => return None,
    };
    (values != ReplacedValues::default()).then_some(values)
}

/// An event of the timeline, with a sentence that describes it.
fn recorded_event(timeline: &Timeline, moment: &TimelineEvent) -> RecordedEvent {
    let service = moment.service.as_deref();
    let address = moment.address.as_ref();
    let cause = moment.kind.cause().map(|cause| cause.original().name());
    // The OpenAPI description must list each name.
    debug_assert!(EventKind::NAMES.contains(&moment.kind.name()));
    debug_assert!(cause.is_none_or(|cause| Cause::names().any(|name| name == cause)));

    RecordedEvent {
        at: moment.clock(),
        namespace: service.map(|service| service.namespace.clone()),
        group: service.map(|service| service.group.clone()),
        service: service.map(|service| service.name.clone()),
        ip: address.map(|address| address.ip.clone()),
        port: address.map(|address| address.port),
        cluster: address.map(|address| address.cluster.clone()),
        event: moment.kind.name().into(),
        cause: cause.map(Into::into),
        message: timeline.describe(moment),
        nodes: moment.seen.iter().map(|(node, _)| node.clone()).collect(),
        acknowledged_at: moment.acknowledged(),
        user: moment.kind.requester().and_then(|by| by.user.clone()),
        old_values: replaced_values(&moment.kind),
        config: None,
    }
}

/// A change of a config as an event of the timeline.
fn config_event(change: &ConfigChange, language: Language) -> RecordedEvent {
    let kind = if change.is_removal {
        RecordedEvent::CONFIG_REMOVED
    } else {
        RecordedEvent::CONFIG_PUBLISHED
    };
    RecordedEvent {
        at: change.by.at,
        event: kind.into(),
        message: change.describe(language),
        user: Some(change.by.user.clone()).filter(|user| !user.is_empty()),
        config: Some(change.config.clone()),
        ..RecordedEvent::default()
    }
}

/// `GET /roster/v1/clients?query=&ip=`: finds subscribing clients on all nodes by address or
/// application.
pub(crate) async fn clients(
    context: &Context,
    params: ClientSearchParams,
) -> ApiResult<ClientSearchResult> {
    let text = params.query.to_string();
    let ip = params.ip.to_string();
    if text.trim().is_empty() && ip.is_empty() {
        return Err(bad_request(
            "name an IP address, or a part of the name of an application",
        ));
    }

    let (api, principal) = (&context.api, &context.principal);
    let hosts = (!ip.is_empty()).then(|| ip.clone()).into_iter().collect();
    let (mut matches, listened) = try_join(
        api.find_clients(principal, text, ip),
        api.configs().of_hosts(principal, hosts),
    )
    .await?;
    for node in listened.unresponsive_nodes {
        if !matches.silent.contains(&node) {
            matches.silent.push(node);
        }
    }

    let mut clients = Vec::new();
    for (node, entry) in matches.entries {
        clients.push(FoundClient {
            node,
            client: entry.client,
            agent: entry.agent,
            app: entry.app,
            services: entry.services.iter().map(Into::into).collect(),
            count: entry.count,
        });
    }

    Ok(ClientSearchResult {
        filtered_by_permissions: context
            .principal
            .has_filtered_view(ResourceKind::Services, None),
        truncated: clients.len() >= MAX_CLIENTS,
        clients,
        configs: listened.configs,
        configs_truncated: listened.is_truncated,
        unresponsive_nodes: matches.silent,
        down_nodes: matches.down,
    })
}

/// `GET /roster/v1/services/subscribers?namespace=&group=&service=`: the subscribers of a service
/// on all nodes, and which of them lack its newest list.
pub(crate) async fn subscribers(
    context: &Context,
    params: SubscriberListParams,
) -> ApiResult<SubscriberList> {
    let start: usize = decode_cursor(&params.after)?.unwrap_or(0);
    let limit = params.limit.parse_positive_or(MAX_LISTED)?.min(MAX_LISTED);
    let end = start.saturating_add(limit);
    let service = resolve::known_service(context, &params.service).await?;
    let status = context.api.push_status_page(&service, start..end).await?;

    let mut subscribers = Vec::new();
    for (node, reader) in status.listed.entries {
        subscribers.push(ServiceSubscriber {
            node,
            // Only clients over HTTP are known by their address.
            polls: ClientId::from(reader.client.as_str()).is_address(),
            client: reader.client,
            agent: reader.agent,
            app: reader.app,
            clusters: split_list(&reader.clusters),
            lag_millis: reader.late,
        });
    }

    Ok(SubscriberList {
        next: (end < MAX_PAGED && (end as u64) < status.count).then(|| encode_cursor(&end)),
        count: status.count,
        lagging_count: status.late,
        subscribers,
        unresponsive_nodes: status.listed.silent,
        down_nodes: status.listed.down,
    })
}
