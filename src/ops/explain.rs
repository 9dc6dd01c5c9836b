//! Answers `roster explain`. Each node has its own flight recorder, so this reads the events of all
//! nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use compact_str::CompactString;
use roster_auth::{Authorized, Principal};
use roster_engine::{
    acl::OperationId,
    node::{Input, Reply},
    registry::{ServiceView, address},
    timeline::{ExplainScope, InstanceKey, InstanceState, NodeEvents, Timeline, answer},
};
use roster_model::{
    Address, ClientId, EventKind, Language, Millis, NodeId, Origin, PublicationId, ServiceKey,
};
use roster_wire::{
    peer::{decode_node, encode_service},
    proto::operator::{ExplainAnswer, ExplainRequest},
    raft::decode,
};

use crate::{
    Ops, OpsError,
    recorder::{EventFilter, FoundEvents},
};

/// Limit for the events of one node, and for the instances in a response.
pub const MAX_EVENTS: usize = 1_000;

/// What to explain. Without a service and an IP, that is all instances and nodes.
pub struct ExplainQuery {
    /// Only this service, with the proof that the caller may read it.
    pub service: Option<Authorized<ServiceKey>>,
    /// Only instances with this IP address or host name.
    pub ip: Option<String>,
    /// Only instances with this port.
    pub port: Option<u16>,
    /// How far to look back, in milliseconds.
    pub within: Millis,
    /// Limit for the events of each node.
    pub limit: usize,
    /// The language of the sentences.
    pub language: Language,
}

/// What happened to instances, and which of them are registered. Times are milliseconds since 1970.
pub struct ExplainReport {
    /// The summary, in sentences.
    pub answer: Vec<String>,
    /// The matching instances that are registered now.
    pub instances: BTreeMap<InstanceKey, InstanceState>,
    /// The merged events of all nodes that answered.
    pub timeline: Timeline,
    /// From then on, all nodes that responded have events.
    pub begins: Millis,
    /// The time of the report, in milliseconds since 1970.
    pub now: Millis,
    /// Whether a node has more events than the limit.
    pub is_cut: bool,
    /// The main addresses of the nodes that did not answer.
    pub silent: Vec<CompactString>,
    /// The main addresses of the nodes that are down.
    pub down: Vec<CompactString>,
}

/// Decodes another node's answer into the id of that node and its events. None if the answer names
/// no node.
fn decode_events(
    ExplainAnswer {
        events,
        begins,
        cut,
        node,
    }: ExplainAnswer,
) -> Option<(NodeId, FoundEvents)> {
    // Events that this version does not know are left out.
    let events = events
        .iter()
        .filter_map(|event| decode(event).ok())
        .collect();
    Some((
        decode_node(node?),
        FoundEvents {
            events,
            begins,
            is_cut: cut,
        },
    ))
}

impl Ops {
    /// Answers `roster explain`: merges the recorded events of all nodes, and for a service or an
    /// IP adds the current instances and a summary. Services that the principal may not read are
    /// left out. Fails if this node's flight recorder is off.
    pub async fn explain(
        self: &Arc<Self>,
        principal: &Principal,
        ExplainQuery {
            service,
            ip,
            port,
            within,
            limit,
            language,
        }: ExplainQuery,
    ) -> Result<ExplainReport, OpsError> {
        let is_about_all = service.is_none() && ip.is_none();
        let time = self.connections.runtime().time();
        let now = self.connections.runtime().clock().now().wall;
        // After a restart the time of events is ahead of the clock for a while.
        let ahead = time.saturating_sub(now);
        let since = time.saturating_sub(within);
        let service = service.map(Authorized::into_inner);
        let limit = limit.min(MAX_EVENTS);
        let request = ExplainRequest {
            service: service.as_ref().map(encode_service),
            ip: ip.clone(),
            port: port.map(Into::into),
            since,
            most: limit as u64,
        };
        let filter = EventFilter {
            service,
            ip,
            port,
            since,
            limit,
        };
        let others = self.other_nodes();
        let local = async {
            let _turn = self.scans.turn(principal.party()).await;
            self.local_events(filter.clone()).await
        };
        let remote = others.gather(
            request,
            |mut node, request| async move { node.explain(request).await },
            decode_events,
        );
        let (own, mut all) = tokio::join!(local, remote);
        let cluster = self.cluster();
        all.push((cluster.address.clone(), (cluster.this.node, own?)));
        let silent = others.silent(&|peer| all.iter().any(|(node, _)| node == peer));
        let mut begins = since;
        let mut is_cut = false;
        let mut sources = Vec::new();
        for (address, (node, found)) in all {
            begins = begins.max(found.begins);
            is_cut |= found.is_cut;
            sources.push(NodeEvents {
                node,
                address,
                events: found.events,
            });
        }
        let names = cluster
            .peers
            .iter()
            .filter_map(|peer| Some((peer.id()?, peer.address.clone())));
        let mut timeline = Timeline::new(sources, names);
        let begins = begins.saturating_sub(ahead);
        timeline.language = language;
        timeline.retain(|service| principal.may_read(service));
        // `is_cut` must not reveal that services which the principal may not read have events at
        // this address.
        is_cut &= filter.ip.is_none()
            || timeline
                .moments
                .iter()
                .any(|moment| moment.service.is_some());
        let mut instances = BTreeMap::new();
        let mut sentences = Vec::new();
        if !is_about_all {
            timeline.begin_with_services();
            instances = self
                .registered_instances(principal, &filter, &self.still_leased(&timeline), ahead)
                .await?;
            let asked = ExplainScope {
                service: filter.service,
                ip: filter.ip.map(Into::into),
                port,
                begins,
            };
            sentences = answer(&asked, &timeline, &instances);
        }
        Ok(ExplainReport {
            answer: sentences,
            instances,
            timeline,
            begins,
            now,
            is_cut,
            silent,
            down: others.down(),
        })
    }

    /// Reads the matching events from this node's flight recorder. Fails if that is off.
    pub(crate) async fn local_events(&self, filter: EventFilter) -> Result<FoundEvents, OpsError> {
        let events = self
            .recorder
            .as_ref()
            .ok_or(OpsError::RecorderOff)?
            .read(filter)
            .await;
        events.map_err(|error| OpsError::Read("the files of the flight recorder", error))
    }

    /// The publications that got a lease in the timeline, and still have it. The engine must be
    /// asked, because a lease ends without an event if the lost node returns.
    fn still_leased(&self, timeline: &Timeline) -> BTreeSet<PublicationId> {
        let holds = timeline
            .moments
            .iter()
            .filter_map(|moment| match &moment.kind {
                EventKind::Held { client, .. } => Some(PublicationId {
                    client: client.clone(),
                    service: moment.service.clone()?,
                }),
                _ => None,
            });
        let mut held: BTreeSet<_> = holds.collect();
        held.retain(|id| {
            let reply = self.connections.runtime().handle(Input::State(id.clone()));
            matches!(reply, Ok(Reply::State(Some(state))) if state.lease.is_some())
        });
        held
    }

    /// The current state of the registered instances that match the filter and that the principal
    /// may read. `held` has the publications under a lease, and `ahead` is the lead of the hybrid
    /// clock over the wall clock.
    async fn registered_instances(
        self: &Arc<Self>,
        principal: &Principal,
        filter: &EventFilter,
        held: &BTreeSet<PublicationId>,
        ahead: Millis,
    ) -> Result<BTreeMap<InstanceKey, InstanceState>, OpsError> {
        self.unfiltered()?;
        let services = match (&filter.service, &filter.ip) {
            (Some(service), _) => vec![Arc::new(service.clone())],
            (None, ip) => {
                let start = format!("{}:", ip.as_deref().unwrap_or_default());
                self.with_index(principal, true, move |search, _| search.all(&start))
                    .await?
            }
        };
        let mut all = BTreeMap::new();
        let origins = self.bridges.origins();
        for key in services
            .iter()
            .filter_map(|key| principal.filter(OperationId::Explain, &**key))
        {
            if let Some((service, view)) = self.service(&key)? {
                let is_held = |client: &ClientId| {
                    held.contains(&PublicationId {
                        client: client.clone(),
                        service: service.key.clone(),
                    })
                };
                all.extend(
                    instance_states(&view, &origins, filter, &is_held, ahead)
                        .map(|(address, shown)| ((service.key.clone(), address), shown)),
                );
            }
        }
        Ok(all)
    }
}

/// The current state of each instance of one service that matches the filter's IP and port.
/// Registration times are converted to wall time by subtracting `ahead`, the lead of the hybrid
/// clock.
fn instance_states<'a>(
    view: &'a ServiceView,
    origins: &'a [Origin],
    filter: &EventFilter,
    is_held: &'a dyn Fn(&ClientId) -> bool,
    ahead: Millis,
) -> impl Iterator<Item = (Address, InstanceState)> + 'a {
    let mut since = BTreeMap::new();
    for publisher in view.publications.values() {
        for instance in publisher.instances() {
            let is_there = filter.ip.as_ref().is_none_or(|ip| instance.ip == *ip);
            if is_there && filter.port.is_none_or(|port| instance.port == port) {
                let newest = since
                    .entry(address(instance))
                    .or_insert(publisher.publication.published);
                *newest = publisher.publication.published.max(*newest);
            }
        }
    }
    since.into_iter().filter_map(move |(address, since)| {
        let (client, instance) = view.instance(&address)?;
        let since = (since.millis() > 0).then(|| since.millis().saturating_sub(ahead));
        let shown = InstanceState {
            since,
            healthy: instance.healthy,
            is_held: is_held(&client),
            enabled: instance.enabled,
            weight: instance.weight,
            origin: client.origin().map(Into::into),
            stale_since: origins
                .iter()
                .find(|origin| client.origin() == Some(&origin.name))
                .and_then(|origin| origin.stale_since),
            reserve: view
                .standby_site()
                .filter(|_| instance.enabled && !view.serves(&instance))
                .map(Into::into),
        };
        Some((address, shown))
    })
}
