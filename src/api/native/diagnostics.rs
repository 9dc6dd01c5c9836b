//! Doctor, explain, and the searches for clients and subscribers. Responses name the nodes that did
//! not respond.

use roster_engine::timeline::{Timeline, TimelineEvent};
use roster_model::{ClientId, EventKind, Millis};
use roster_ops::{
    clients::{ClientMatch, MAX_CLIENTS},
    doctor::{Diagnosis, Finding},
    explain::{ExplainQuery, MAX_EVENTS},
    subscribers::PushStatus,
};
use roster_schema::{
    ClientSearchResult, DoctorFinding, DoctorReport, ExplainResponse, FoundClient, RecordedEvent,
    RegisteredInstance, ReplacedValues, ServiceSubscriber, SubscriberList,
};
use roster_wire::proto::operator::ServiceReader;

use crate::http::{ApiResult, bad_request, context::Context};

/// By default, `explain` covers this time until now.
const DAY: Millis = 24 * 3_600_000;

/// `GET /roster/v1/doctor?here=&recorded=`: what is wrong with the cluster, or with `here` only
/// with this node, and what to do.
pub(crate) async fn doctor(context: &Context) -> ApiResult<DoctorReport> {
    let recorded = context.params.flag("recorded", true)?;
    let here = context.params.flag("here", false)?;
    let Diagnosis { findings, nodes } = context
        .api
        .diagnose(context.language(), here, recorded)
        .await?;
    let finding = |(
        Finding {
            serious,
            kind,
            problem,
            advice,
        },
        nodes,
    )| DoctorFinding {
        serious,
        kind,
        problem,
        advice,
        nodes,
    };
    Ok(DoctorReport {
        findings: findings.into_iter().map(finding).collect(),
        nodes,
    })
}

/// `GET /roster/v1/explain?namespace=&group=&service=&ip=&port=&within=&limit=`: what happened to
/// the matching instances and why, from the flight recorders of all nodes.
pub(crate) async fn explain(context: &Context) -> ApiResult<ExplainResponse> {
    let Context {
        api,
        params,
        principal,
        ..
    } = context;
    let text = |name| Some(params.text(name)).filter(|text| !text.is_empty());
    let query = ExplainQuery {
        service: text("service")
            .map(|_| context.service_in_query())
            .transpose()?,
        ip: text("ip").map(str::to_owned),
        port: params.number("port")?,
        within: params.number("within")?.unwrap_or(DAY),
        limit: params.number("limit")?.unwrap_or(MAX_EVENTS),
        language: context.language(),
    };
    let found = api.explain(principal, query).await?;
    let instances =
        found
            .instances
            .iter()
            .take(MAX_EVENTS)
            .map(|((service, address), instance)| RegisteredInstance {
                namespace: service.namespace.clone(),
                group: service.group.clone(),
                service: service.name.clone(),
                ip: address.ip.clone(),
                port: address.port,
                cluster_name: address.cluster.clone(),
                healthy: instance.healthy,
                enabled: instance.enabled,
                origin: instance.origin.clone(),
                weight: instance.weight,
            });
    Ok(ExplainResponse {
        instances: instances.collect(),
        events: found
            .timeline
            .moments
            .iter()
            .map(|moment| event(&found.timeline, moment))
            .collect(),
        answer: found.answer,
        begins: found.begins,
        now: found.now,
        cut: found.is_cut,
        silent_nodes: found.silent,
        down_nodes: found.down,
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
fn event(timeline: &Timeline, moment: &TimelineEvent) -> RecordedEvent {
    let service = moment.service.as_deref();
    let address = moment.address.as_ref();
    RecordedEvent {
        at: moment.clock(),
        namespace: service.map(|service| service.namespace.clone()),
        group: service.map(|service| service.group.clone()),
        service: service.map(|service| service.name.clone()),
        ip: address.map(|address| address.ip.clone()),
        port: address.map(|address| address.port),
        cluster_name: address.map(|address| address.cluster.clone()),
        event: moment.kind.name().into(),
        cause: moment
            .kind
            .cause()
            .map(|cause| cause.origin().0.name().into()),
        text: timeline.describe(moment),
        nodes: moment.seen.iter().map(|(node, _)| node.clone()).collect(),
        acknowledged: moment.acknowledged(),
        user: moment.kind.requester().and_then(|by| by.user.clone()),
        before: replaced_values(&moment.kind),
    }
}

/// `GET /roster/v1/clients?text=&ip=`: finds subscribing clients on all nodes by address or
/// application.
pub(crate) async fn clients(context: &Context) -> ApiResult<ClientSearchResult> {
    let Context {
        api,
        params,
        principal,
        ..
    } = context;
    let text = params.text("text").to_owned();
    let ip = params.text("ip").to_owned();
    if text.trim().is_empty() && ip.is_empty() {
        return Err(bad_request(
            "name an IP address, or a part of the name of an application",
        ));
    }
    let found = api.find_clients(principal, text, ip).await?;
    let cut = found.entries.len() >= MAX_CLIENTS;
    let clients = found.entries.into_iter().map(
        |(
            node,
            ClientMatch {
                client,
                agent,
                app,
                services,
                count,
            },
        )| {
            FoundClient {
                node,
                client,
                agent,
                app,
                services: services.iter().map(Into::into).collect(),
                count,
            }
        },
    );
    Ok(ClientSearchResult {
        clients: clients.collect(),
        cut,
        silent_nodes: found.silent,
    })
}

/// `GET /roster/v1/services/subscribers?namespace=&group=&service=`: the subscribers of a service
/// on all nodes, and which of them lack its newest list.
pub(crate) async fn subscribers(context: &Context) -> ApiResult<SubscriberList> {
    let PushStatus {
        listed,
        count,
        late,
    } = context
        .api
        .push_status(&context.service_in_query()?)
        .await?;
    let subscribers = listed.entries.into_iter().map(
        |(
            node,
            ServiceReader {
                client,
                agent,
                app,
                clusters,
                late,
            },
        )| {
            let polls = ClientId::from(client.as_str()).is_address();
            ServiceSubscriber {
                node,
                client,
                agent,
                app,
                clusters,
                polls,
                late,
            }
        },
    );
    Ok(SubscriberList {
        count,
        late,
        subscribers: subscribers.collect(),
        silent_nodes: listed.silent,
    })
}
