//! `GET /roster/v1/explain`: what happened to instances, and why.
//!
//! Each node has its own flight recorder. So the node that is asked also asks the others, and makes one story of all answers.

use std::{collections::BTreeMap, sync::Arc};

use axum::{Json, http::StatusCode};
use compact_str::CompactString;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    api::http::{Api, ApiError, bad_request, context::Context},
    auth::{Authorized, Principal},
    engine::{
        acl::OperationId,
        registry::{ServiceView, address},
    },
    model::{Address, Millis, NodeId, ServiceKey},
    ops::{
        explain::{Asked, Moment, Place, Shown, Story, Witness, answer},
        recorder::{EventFilter, FoundEvents},
    },
};

/// The most events that a node finds, and the most that a response has.
pub(crate) const MOST_EVENTS: usize = 1_000;
/// By default, events of this time until now are told.
const DAY: Millis = 24 * 3_600_000;

/// What the flight recorder of one node has.
pub(crate) struct Recorded {
    pub(crate) node: NodeId,
    /// Main address of the node.
    pub(crate) address: CompactString,
    pub(crate) found: FoundEvents,
}

/// An instance that is registered now.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Registered<'a> {
    namespace: &'a str,
    group: &'a str,
    service: &'a str,
    ip: &'a str,
    port: u16,
    cluster_name: &'a str,
    healthy: bool,
    enabled: bool,
    weight: f64,
}

impl<'a> From<(&'a Place, &'a Shown)> for Registered<'a> {
    fn from(((service, address), shown): (&'a Place, &'a Shown)) -> Self {
        let (ServiceKey { namespace, group, name }, Address { ip, port, cluster }) = (&**service, address);
        let Shown { healthy, enabled, weight, .. } = *shown;
        let (port, cluster_name, service) = (*port, cluster.as_str(), name.as_str());
        Self { namespace, group, service, ip, port, cluster_name, healthy, enabled, weight }
    }
}

/// Something that happened.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Told<'a> {
    /// Milliseconds since 1970.
    at: Millis,
    #[serde(skip_serializing_if = "Option::is_none")]
    namespace: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    group: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ip: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    port: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_name: Option<&'a str>,
    event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<&'static str>,
    /// For people.
    text: String,
    /// Main addresses of the nodes that noted it.
    nodes: Vec<&'a str>,
    /// When all subscribers had acknowledged the new list.
    #[serde(skip_serializing_if = "Option::is_none")]
    acknowledged: Option<Millis>,
}

impl<'a> Told<'a> {
    fn new(story: &Story, moment: &'a Moment) -> Self {
        let (service, address) = (moment.service.as_deref(), moment.address.as_ref());
        Self {
            at: moment.clock(),
            namespace: service.map(|service| service.namespace.as_str()),
            group: service.map(|service| service.group.as_str()),
            service: service.map(|service| service.name.as_str()),
            ip: address.map(|address| address.ip.as_str()),
            port: address.map(|address| address.port),
            cluster_name: address.map(|address| address.cluster.as_str()),
            event: moment.kind.name(),
            cause: moment.kind.cause().map(|cause| cause.origin().0.name()),
            text: story.tell(moment),
            nodes: moment.seen.iter().map(|(node, _)| node.as_str()).collect(),
            acknowledged: moment.acknowledged(),
        }
    }
}

/// `GET /roster/v1/explain?namespace=&group=&service=&ip=&port=&within=&limit=`: tells what happened to instances within some
/// milliseconds until now, and which of them are registered. `limit` is the most events of each node. Without a service and an IP it
/// tells what happened to all instances and nodes.
pub(crate) async fn explain(context: &Context) -> Result<Json<Value>, ApiError> {
    let Context { api, params, .. } = context;
    let text = |name| Some(params.text(name)).filter(|text| !text.is_empty());
    let number = |name: &str| format!("{name} must be a number");
    let service = text("service").map(|_| context.service()).transpose()?.map(Authorized::into_inner);
    let ip = text("ip").map(str::to_owned);
    let port = text("port").map(str::parse).transpose().map_err(|_| bad_request(number("port")))?;
    let within: Millis = text("within").map_or(Ok(DAY), str::parse).map_err(|_| bad_request(number("within")))?;
    let most = text("limit").map_or(Ok(MOST_EVENTS), str::parse).map_err(|_| bad_request(number("limit")))?;
    let is_about_all = service.is_none() && ip.is_none();
    let time = api.connections.runtime().time();
    let now_wall = api.connections.runtime().clock().now().wall;
    // After a restart the time of events is ahead of the clock for a while.
    let ahead = time.saturating_sub(now_wall);
    let since = time.saturating_sub(within);
    let filter = EventFilter { service, ip, port, since, most: most.min(MOST_EVENTS) };
    let own = api.in_turn(&context.principal, api.recorded(filter.clone()));
    let others = api.other_nodes();
    let (own, mut all) = tokio::join!(own, others.explain(&filter));
    all.push(own?);
    let silent = others.silent(|peer| all.iter().any(|recorded| recorded.address == *peer));
    let down = others.down();
    // From then on all nodes have events that respond.
    let begins =
        all.iter().map(|recorded| recorded.found.begins).max().unwrap_or_default().max(since).saturating_sub(ahead);
    let is_cut = all.iter().any(|recorded| recorded.found.is_cut);
    let witnesses =
        all.into_iter().map(|Recorded { node, address, found }| Witness { node, address, events: found.events });
    let cluster = api.cluster();
    let names = cluster.peers.iter().filter_map(|peer| Some((peer.id()?, peer.address.clone())));
    let mut story = Story::new(witnesses.collect(), names);
    story.language = context.language();
    story.retain(|service| context.principal.may_read(service));
    // Otherwise it would tell whether foreign services have events at an address.
    let is_cut = is_cut && (filter.ip.is_none() || story.moments.iter().any(|moment| moment.service.is_some()));
    if !is_about_all {
        story.begin_with_services();
    }
    let now = if is_about_all { BTreeMap::new() } else { api.registered(&context.principal, &filter, ahead).await? };
    let EventFilter { service, ip, port, .. } = filter;
    let asked = Asked { service, ip: ip.map(Into::into), port, begins };
    let events: Vec<Told<'_>> = story.moments.iter().map(|moment| Told::new(&story, moment)).collect();
    Ok(Json(json!({
        "answer": if is_about_all { Vec::new() } else { answer(&asked, &story, &now) },
        "instances": now.iter().take(MOST_EVENTS).map(Registered::from).collect::<Vec<_>>(),
        "events": events,
        "begins": begins,
        "now": now_wall,
        "cut": is_cut,
        "silentNodes": silent,
        "downNodes": down,
    })))
}

impl Api {
    /// What the flight recorder of this node has.
    pub(crate) async fn recorded(&self, filter: EventFilter) -> Result<Recorded, ApiError> {
        let off = "the flight recorder of this node is off; turn it on with the setting recorder_bytes";
        let recorder = self.process.recorder.as_ref().ok_or_else(|| ApiError::not_found(off.to_owned()))?;
        let failed = |error| {
            ApiError(
                StatusCode::INTERNAL_SERVER_ERROR,
                format!("cannot read the files of the flight recorder: {error}"),
            )
        };
        let found = recorder.read(filter).await.map_err(failed)?;
        let cluster = self.cluster();
        Ok(Recorded { node: cluster.this.node, address: cluster.address.clone(), found })
    }

    /// The instances that are registered now.
    async fn registered(
        self: &Arc<Self>,
        principal: &Principal,
        filter: &EventFilter,
        ahead: Millis,
    ) -> Result<BTreeMap<Place, Shown>, ApiError> {
        self.unfiltered()?;
        let services = match (&filter.service, &filter.ip) {
            (Some(service), _) => vec![Arc::new(service.clone())],
            (None, ip) => {
                let start = format!("{}:", ip.as_deref().unwrap_or_default());
                self.search.search(self, principal, true, move |search, _| search.all(&start)).await?
            }
        };
        let mut all = BTreeMap::new();
        for key in services.iter().filter_map(|key| principal.filter(OperationId::Explain, &**key)) {
            if let Some((service, view)) = self.service(&key)? {
                all.extend(shown(&view, filter, ahead).map(|(address, shown)| ((service.key.clone(), address), shown)));
            }
        }
        Ok(all)
    }
}

fn shown<'a>(
    view: &'a ServiceView,
    filter: &EventFilter,
    ahead: Millis,
) -> impl Iterator<Item = (Address, Shown)> + 'a {
    let mut since = BTreeMap::new();
    for publisher in view.publications.values() {
        for instance in publisher.instances() {
            let is_there = filter.ip.as_ref().is_none_or(|ip| instance.ip == *ip);
            if is_there && filter.port.is_none_or(|port| instance.port == port) {
                let newest = since.entry(address(instance)).or_insert(publisher.publication.published);
                *newest = publisher.publication.published.max(*newest);
            }
        }
    }
    since.into_iter().filter_map(move |(address, since)| {
        let (_, instance) = view.instance(&address)?;
        let since = (since.millis() > 0).then(|| since.millis().saturating_sub(ahead));
        let shown = Shown { since, healthy: instance.healthy, enabled: instance.enabled, weight: instance.weight };
        Some((address, shown))
    })
}
