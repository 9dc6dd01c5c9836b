//! Doctor, explain, and the searches for clients and subscribers. Responses name the nodes that did not respond.

use roster_engine::timeline::{Timeline, TimelineEvent};
use roster_model::{ClientId, EventKind, Millis};
use roster_ops::{
    clients::{ClientMatch, MAX_CLIENTS},
    doctor::{Diagnosis, Finding},
    explain::{ExplainQuery, MAX_EVENTS},
    subscribers::PushStatus,
};
use roster_wire::proto::operator::ServiceReader;
use serde_json::{Map, Value, json};

use crate::http::{ApiResult, bad_request, context::Context, json_response};

/// By default, `explain` covers this time until now.
const DAY: Millis = 24 * 3_600_000;

/// `GET /roster/v1/doctor?here=&recorded=`: what is wrong with the cluster, or with `here` only with this node, and
/// what to do.
pub(crate) async fn doctor(context: &Context) -> ApiResult {
    let recorded = context.params.flag("recorded", true)?;
    let here = context.params.flag("here", false)?;
    let Diagnosis { findings, nodes } = context.api.diagnose(context.language(), here, recorded).await?;
    let findings = findings.iter().map(|(Finding { serious, kind, problem, advice }, nodes)| {
        json!({"serious": serious, "kind": kind, "problem": problem, "advice": advice, "nodes": nodes})
    });
    Ok(json_response(&json!({"findings": findings.collect::<Value>(), "nodes": nodes})))
}

/// `GET /roster/v1/explain?namespace=&group=&service=&ip=&port=&within=&limit=`: what happened to the matching
/// instances and why, from the flight recorders of all nodes.
pub(crate) async fn explain(context: &Context) -> ApiResult {
    let Context { api, params, principal, .. } = context;
    let text = |name| Some(params.text(name)).filter(|text| !text.is_empty());
    let query = ExplainQuery {
        service: text("service").map(|_| context.service()).transpose()?,
        ip: text("ip").map(str::to_owned),
        port: params.number("port")?,
        within: params.number("within")?.unwrap_or(DAY),
        limit: params.number("limit")?.unwrap_or(MAX_EVENTS),
        language: context.language(),
    };
    let found = api.explain(principal, query).await?;
    let instances = found.instances.iter().take(MAX_EVENTS).map(|((service, address), instance)| {
        json!({
            "namespace": service.namespace,
            "group": service.group,
            "service": service.name,
            "ip": address.ip,
            "port": address.port,
            "clusterName": address.cluster,
            "healthy": instance.healthy,
            "enabled": instance.enabled,
            "origin": instance.origin,
            "weight": instance.weight,
        })
    });
    Ok(json_response(&json!({
        "answer": found.answer,
        "instances": instances.collect::<Value>(),
        "events": found.timeline.moments.iter().map(|moment| event(&found.timeline, moment)).collect::<Value>(),
        "begins": found.begins,
        "now": found.now,
        "cut": found.is_cut,
        "silentNodes": found.silent,
        "downNodes": found.down,
    })))
}

/// The values of `weight`, `enabled` or `drained` before an operator's override or drain, as JSON, so that the console
/// can offer an undo. `None` for other events.
fn before(kind: &EventKind) -> Option<Value> {
    let mut values = Map::new();
    match kind {
        EventKind::Set { changes, by: Some(_), .. } => {
            if let Some((before, _)) = changes.weight {
                values.insert("weight".into(), before.into());
            }
            if let Some(now) = changes.enabled {
                values.insert("enabled".into(), (!now).into());
            }
        }
        EventKind::Drained { at: Some(_), .. } => {
            values.insert("drained".into(), false.into());
        }
        _ => {}
    }
    (!values.is_empty()).then(|| values.into())
}

/// An event of the timeline as JSON, with a sentence that describes it. Members without a value are left out.
fn event(timeline: &Timeline, moment: &TimelineEvent) -> Value {
    let service = moment.service.as_deref();
    let address = moment.address.as_ref();
    let mut event = json!({
        "at": moment.clock(),
        "namespace": service.map(|service| service.namespace.as_str()),
        "group": service.map(|service| service.group.as_str()),
        "service": service.map(|service| service.name.as_str()),
        "ip": address.map(|address| address.ip.as_str()),
        "port": address.map(|address| address.port),
        "clusterName": address.map(|address| address.cluster.as_str()),
        "event": moment.kind.name(),
        "cause": moment.kind.cause().map(|cause| cause.origin().0.name()),
        "text": timeline.describe(moment),
        "nodes": moment.seen.iter().map(|(node, _)| node.as_str()).collect::<Value>(),
        "acknowledged": moment.acknowledged(),
        "user": moment.kind.requester().and_then(|by| by.user.as_deref()),
        "before": before(&moment.kind),
    });
    if let Some(members) = event.as_object_mut() {
        members.retain(|_, value| !value.is_null());
    }
    event
}

/// `GET /roster/v1/clients?text=&ip=`: finds subscribing clients on all nodes by address or application.
pub(crate) async fn clients(context: &Context) -> ApiResult {
    let Context { api, params, principal, .. } = context;
    let text = params.text("text").to_owned();
    let ip = params.text("ip").to_owned();
    if text.trim().is_empty() && ip.is_empty() {
        return Err(bad_request("name an IP address, or a part of the name of an application"));
    }
    let found = api.find_clients(principal, text, ip).await?;
    let clients = found.entries.iter().map(|(node, ClientMatch { client, agent, app, services, count })| {
        json!({"node": node, "client": client, "agent": agent, "app": app, "services": services, "count": count})
    });
    let is_cut = found.entries.len() >= MAX_CLIENTS;
    Ok(json_response(&json!({"clients": clients.collect::<Value>(), "cut": is_cut, "silentNodes": found.silent})))
}

/// `GET /roster/v1/services/subscribers?namespace=&group=&service=`: the subscribers of a service on all nodes, and
/// which of them lack its newest list.
pub(crate) async fn subscribers(context: &Context) -> ApiResult {
    let PushStatus { listed, count, late } = context.api.push_status(&context.service()?).await?;
    let subscribers = listed.entries.iter().map(|(node, ServiceReader { client, agent, app, clusters, late })| {
        // Nobody knows which list a client has that polls.
        let polls = ClientId::from(client.as_str()).is_address();
        json!({"node": node, "polls": polls, "client": client, "agent": agent, "app": app, "clusters": clusters, "late": late})
    });
    let subscribers: Value = subscribers.collect();
    Ok(json_response(&json!({"count": count, "late": late, "subscribers": subscribers, "silentNodes": listed.silent})))
}
