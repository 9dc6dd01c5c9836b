//! Losses of instances: which services they hit, whom that hurts, and what they have in common.
//! `tracker.rs` defines a loss.

#[cfg(test)]
mod tests;
mod tracker;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use compact_str::CompactString;
use futures_util::future::BoxFuture;
use metrics::gauge;
use roster_auth::{Authorized, Principal};
use roster_engine::{
    registry::Views,
    timeline::{Timeline, span},
};
use roster_model::{Cause, Language, Millis, NodeId, ServiceKey, phrase};
use roster_runtime::metrics::names;
pub use tracker::Departure;
pub(crate) use tracker::{Absence, Loss, LossTracker, MISSING_MILLIS};

use crate::{Ops, OpsError, dependencies::Dependencies};

/// The most services whose callers are looked up for a report.
const MAX_SERVICES: usize = 1_000;
/// The instances of a process or a machine that dies depart within this time.
const BURST: Millis = 2_000;
/// Losses that are further apart have no common cause. Heartbeats and leases end within this time.
const SAME_INCIDENT: Millis = 60_000;

/// What the lost instances of several services have in common. The widest cause comes first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CommonCause {
    /// Their clients were connected to this node, and did not come to another one.
    Node(NodeId),
    /// They ran in this zone, and the services have no healthy instance left there.
    Zone(CompactString),
    /// They had this IP address.
    Host(CompactString),
}

/// A loss, and who calls its service.
pub struct ServiceLoss {
    /// What the service has lost.
    pub loss: Loss,
    /// The callers that the loss may affect.
    pub dependencies: Dependencies,
    /// The standby site to which the service's callers have failed over, if any.
    standby_site: Option<CompactString>,
    /// The candidates for a common cause, each with the number of lost instances that it explains.
    causes: Vec<(CommonCause, usize)>,
}

/// The loss of one service, or losses with a common cause. The worst comes first.
pub struct LossGroup {
    /// What the losses have in common, if anything.
    pub cause: Option<CommonCause>,
    /// The services that lost instances.
    pub services: Vec<ServiceLoss>,
}

/// All incidents, the worst first.
pub struct LossReport {
    /// The losses, grouped by their cause.
    pub incidents: Vec<LossGroup>,
    /// Nodes whose subscribers are unknown.
    pub silent: Vec<CompactString>,
    /// The hybrid time at which the report was made, in milliseconds. The ages of losses are
    /// measured from it.
    now: Millis,
    /// Has the language and the names of nodes.
    names: Timeline,
}

impl ServiceLoss {
    /// The host on which the last lost instances of this service ran, if they all ran on one.
    fn host(&self) -> Option<&CommonCause> {
        self.causes
            .iter()
            .map(|(cause, _)| cause)
            .find(|cause| matches!(cause, CommonCause::Host(_)))
    }
}

/// The sort key of an incident: greater is worse. The fields are compared in their order.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct IncidentSeverity {
    /// The number of subscribed services without a callable instance.
    outages: usize,
    has_subscribers: bool,
    /// The sum of the lost fractions of all services, in thousandths.
    lost_permille: usize,
    subscribers: u64,
    /// Breaks ties by name.
    first_service: Reverse<Arc<ServiceKey>>,
}

/// How bad the losses of these services are together.
fn severity(services: &[ServiceLoss]) -> IncidentSeverity {
    let mut severity = IncidentSeverity {
        first_service: Reverse(services[0].loss.service.clone()),
        ..IncidentSeverity::default()
    };
    for ServiceLoss {
        loss, dependencies, ..
    } in services
    {
        severity.lost_permille += 1_000 * loss.lost / (loss.lost + loss.left);
        if dependencies.subscribers > 0 {
            severity.has_subscribers = true;
            severity.subscribers += dependencies.subscribers;
            severity.outages += usize::from(loss.is_outage);
        }
    }
    severity
}

/// Finds the node, zone and host that the lost instances of a service share, each with the number
/// of instances that it explains.
fn causes(tracker: &LossTracker, loss: &Loss) -> Vec<(CommonCause, usize)> {
    let mut causes = Vec::new();
    causes.extend(shared_cause(tracker, loss, failed_node));
    if let Some(zone) = tracker.dead_zone(&loss.service) {
        causes.push((CommonCause::Zone(zone.clone()), loss.lost));
    }
    causes.extend(shared_cause(tracker, loss, |departure| {
        Some(CommonCause::Host(departure.address.ip.clone()))
    }));
    causes
}

/// The node whose failure ended an instance, if that is why it departed.
fn failed_node(departure: &Departure) -> Option<CommonCause> {
    match departure.cause.as_ref()?.original() {
        Cause::LeaseOver(node) => Some(CommonCause::Node(*node)),
        _ => None,
    }
}

/// The cause of the last departure of a loss, with the number of instances that it explains. `None`
/// if another departure speaks against that cause.
///
/// For example, one instance crashed ten minutes ago, and now a host dies with three more. The host
/// explains three instances if the service has healthy ones left. It does not explain a total loss,
/// which needed the earlier crash too.
fn shared_cause(
    tracker: &LossTracker,
    loss: &Loss,
    cause_of: fn(&Departure) -> Option<CommonCause>,
) -> Option<(CommonCause, usize)> {
    let last = tracker
        .lost(&loss.service)
        .max_by_key(|departure| departure.at)?;
    let cause = cause_of(last)?;

    let mut explained = loss.lost;
    for departure in tracker.lost(&loss.service) {
        if cause_of(departure).as_ref() == Some(&cause) {
            continue;
        }

        // This departure does not share the cause. That rules the cause out, unless the departure
        // came before the last burst and the service still has healthy instances.
        let is_total_loss = loss.left == 0;
        let is_in_last_burst = departure.at + BURST >= loss.at;
        if is_total_loss || is_in_last_burst {
            return None;
        }
        explained -= 1;
    }
    Some((cause, explained))
}

/// Whether the failure of a zone explains these losses, which share that zone. True if they were
/// not all on one host, and at least one of the services still has healthy instances in another
/// zone.
fn is_zone_failure(services: &[&ServiceLoss]) -> bool {
    let host = services[0].host();
    (host.is_none() || services.iter().any(|service| service.host() != host))
        && services.iter().any(|service| service.loss.left > 0)
}

/// A loss that may belong to an incident. Candidates are sorted by time.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct IncidentCandidate {
    at: Millis,
    /// The position of the loss in the list of all losses.
    index: usize,
}

/// For each cause, the losses that it may explain, the oldest first. A loss can be a candidate for
/// its node, its zone and its host at once.
fn candidates_by_cause(losses: &[ServiceLoss]) -> BTreeMap<CommonCause, Vec<IncidentCandidate>> {
    let mut by_cause = BTreeMap::<CommonCause, Vec<IncidentCandidate>>::new();
    for (index, service) in losses.iter().enumerate() {
        let at = service.loss.at;
        for (cause, _) in &service.causes {
            let candidates = by_cause.entry(cause.clone()).or_default();
            candidates.push(IncidentCandidate { at, index });
        }
    }

    for candidates in by_cause.values_mut() {
        candidates.sort_unstable();
    }
    by_cause
}

/// Groups losses that have a common cause and happened at about the same time. Each other loss is a
/// group of its own. The worst group comes first.
fn incidents(losses: Vec<ServiceLoss>) -> Vec<LossGroup> {
    let by_cause = candidates_by_cause(&losses);

    // Each loss joins one group only, and leaves `None` in its place in `ungrouped`. The widest
    // causes choose first: nodes, then zones, then hosts.
    let mut ungrouped: Vec<_> = losses.into_iter().map(Some).collect();
    let mut incidents = Vec::new();
    for (cause, mut candidates) in by_cause {
        candidates.retain(|candidate| ungrouped[candidate.index].is_some());
        for close_in_time in candidates.chunk_by(|one, next| next.at - one.at <= SAME_INCIDENT) {
            incidents.extend(take_group(&cause, close_in_time, &mut ungrouped));
        }
    }

    for service in ungrouped.into_iter().flatten() {
        incidents.push(LossGroup {
            cause: None,
            services: vec![service],
        });
    }
    incidents.sort_by_cached_key(|incident| Reverse(severity(&incident.services)));
    incidents
}

/// Moves the `candidates` from `ungrouped` into one group, the worst loss first. `None` if there is
/// only one, or if `cause` does not explain them.
fn take_group(
    cause: &CommonCause,
    candidates: &[IncidentCandidate],
    ungrouped: &mut [Option<ServiceLoss>],
) -> Option<LossGroup> {
    if candidates.len() < 2 {
        return None;
    }

    // Unrelated losses often share a zone, so a zone needs more evidence than a node or a host.
    if let CommonCause::Zone(_) = cause {
        let services: Vec<_> = candidates
            .iter()
            .filter_map(|candidate| ungrouped[candidate.index].as_ref())
            .collect();
        if !is_zone_failure(&services) {
            return None;
        }
    }

    let mut services: Vec<_> = candidates
        .iter()
        .filter_map(|candidate| ungrouped[candidate.index].take())
        .collect();
    services.sort_by_cached_key(|service| Reverse(severity(std::slice::from_ref(service))));
    Some(LossGroup {
        cause: Some(cause.clone()),
        services,
    })
}

/// The losses that the principal may read, with their causes but not yet with their callers. Those
/// whose callers matter most come first.
fn readable_losses(
    tracker: &LossTracker,
    views: &Views,
    principal: &Principal,
) -> Vec<ServiceLoss> {
    let mut losses: Vec<Loss> = tracker
        .losses()
        .filter(|loss| principal.may_read(&loss.service))
        .collect();

    // The most important first. Subscribers at other nodes are not known yet.
    losses.sort_by_cached_key(|loss| {
        let subscribed_first = Reverse(loss.is_subscribed(views));
        let expired_last = loss.is_expired;
        let newest_first = Reverse(loss.at);
        (subscribed_first, expired_last, newest_first)
    });

    losses
        .into_iter()
        .map(|loss| ServiceLoss {
            causes: causes(tracker, &loss),
            loss,
            dependencies: Dependencies::default(),
            standby_site: None,
        })
        .collect()
}

impl LossReport {
    /// Describes an incident for operators, in the language of the report: what was lost, when and
    /// where, who calls the services, and whether the callers have failed over to a standby site.
    pub fn describe(&self, LossGroup { cause, services }: &LossGroup) -> String {
        let language = self.names.language;
        let newest = services.iter().map(|service| service.loss.at).max();
        let age = self.now.saturating_sub(newest.unwrap_or_default());
        let ago = span(language, age.max(1_000));

        let what = match cause {
            Some(cause) => self.describe_common_loss(cause, services, &ago),
            None => describe_single_loss(language, &services[0].loss, &ago),
        };
        let hurt = describe_callers(language, services);

        let mut standby_sites = BTreeSet::new();
        for service in services {
            standby_sites.extend(service.standby_site.as_deref());
        }
        if standby_sites.is_empty() {
            return phrase!(language, "loss-and-effect", what, hurt);
        }
        let sites = Vec::from_iter(standby_sites).join(", ");
        phrase!(language, "loss-with-failover", what, hurt, sites)
    }

    /// A phrase that says how many instances several services lost to one cause, and where.
    fn describe_common_loss(
        &self,
        cause: &CommonCause,
        services: &[ServiceLoss],
        ago: &str,
    ) -> String {
        let language = self.names.language;
        let place = match cause {
            CommonCause::Host(host) => phrase!(language, "host", host),
            CommonCause::Zone(zone) => phrase!(language, "zone", zone),
            CommonCause::Node(node) => {
                let node = self.names.name(*node);
                phrase!(language, "node", node)
            }
        };

        let count = services.len();
        let mut lost = 0;
        for (candidate, explained) in services.iter().flat_map(|service| &service.causes) {
            if candidate == cause {
                lost += explained;
            }
        }
        phrase!(
            language,
            "services-lost-instances-ago",
            count,
            lost,
            ago,
            place
        )
    }

    /// When a loss happened by the wall clock, in milliseconds since 1970. Losses are timed by the
    /// hybrid clock, which may be ahead, so this subtracts the age of the loss from `wall`, the
    /// current time of the wall clock.
    pub fn clock(&self, loss: &Loss, wall: Millis) -> Millis {
        wall.saturating_sub(self.now.saturating_sub(loss.at))
    }
}

/// A phrase that says how many of its instances one service lost.
fn describe_single_loss(language: Language, loss: &Loss, ago: &str) -> String {
    let name = &loss.service.name;
    let lost = loss.lost;
    let had = lost + loss.left;
    if had == 1 {
        phrase!(language, "lost-only-instance-ago", name, ago)
    } else {
        phrase!(language, "lost-instances-ago", name, lost, had, ago)
    }
}

/// A phrase that says who is affected by these losses, such as "3 services call it".
fn describe_callers(language: Language, services: &[ServiceLoss]) -> String {
    let mut calling_services = BTreeSet::new();
    let mut subscribers = 0;
    for ServiceLoss { dependencies, .. } in services {
        subscribers += dependencies.subscribers;
        for caller in &dependencies.callers {
            calling_services.extend(caller.service.as_ref());
        }
    }
    let callers = calling_services.len();

    let it = if services.len() == 1 {
        phrase!(language, "it")
    } else {
        phrase!(language, "them")
    };
    match (callers, subscribers) {
        (0, 0) => phrase!(language, "nobody-subscribes", it),
        (0, 1) => phrase!(language, "one-client-subscribes", it),
        (0, _) => phrase!(language, "clients-subscribe", subscribers, it),
        (1, _) => phrase!(language, "one-service-calls", it),
        _ => phrase!(language, "services-call", callers, it),
    }
}

/// The number of services with a loss, for each series of the gauge.
#[derive(Default)]
struct LossCounts {
    partial_unsubscribed: u32,
    partial_subscribed: u32,
    outage_unsubscribed: u32,
    outage_subscribed: u32,
}

/// Counts the current losses, by whether they are outages and whether they have subscribers.
fn count_losses(tracker: &LossTracker, views: &Views) -> LossCounts {
    let mut counts = LossCounts::default();
    for loss in tracker.current(views) {
        match (loss.is_outage, loss.is_subscribed(views)) {
            (false, false) => counts.partial_unsubscribed += 1,
            (false, true) => counts.partial_subscribed += 1,
            (true, false) => counts.outage_unsubscribed += 1,
            (true, true) => counts.outage_subscribed += 1,
        }
    }
    counts
}

impl Ops {
    /// Reports which of the services that the principal may read have lost instances, grouped by
    /// cause and with their callers on all nodes. Old losses count only while the service has
    /// subscribers. Fails if the flight recorder is off.
    pub fn losses<'a>(
        self: &'a Arc<Self>,
        principal: &'a Principal,
        language: Language,
    ) -> BoxFuture<'a, Result<LossReport, OpsError>> {
        Box::pin(async move {
            let views = self.unfiltered_views()?;
            let recorder = self.recorder.as_ref().ok_or(OpsError::RecorderOff)?;
            let reader = principal.clone();
            let mut losses = recorder
                .with_losses(move |tracker, views| readable_losses(tracker, views, &reader))
                .await?;

            // Ask all nodes who calls the most important of these services.
            let keys = losses
                .iter()
                .take(MAX_SERVICES)
                .map(|entry| ServiceKey::clone(&entry.loss.service))
                .collect();
            let with_callees = false;
            let (dependencies, silent) = self
                .gather_dependencies(principal, keys, with_callees)
                .await?;
            for (entry, dependencies) in losses.iter_mut().zip(dependencies) {
                entry.dependencies = dependencies;
            }

            // An old loss matters only while a client at some node still waits for the service.
            losses.retain(|entry| !entry.loss.is_expired || entry.dependencies.subscribers > 0);

            for entry in &mut losses {
                if let Some(service) = views.find(&entry.loss.service) {
                    entry.standby_site = service.view().standby_site().map(CompactString::from);
                }
            }

            Ok(LossReport {
                incidents: incidents(losses),
                silent,
                now: self.connections.runtime().time(),
                names: self.node_names(language),
            })
        })
    }

    /// The lost instances of a service that have ended, each with the reason in words. Those that
    /// are merely unhealthy are left out. Times are milliseconds since 1970. Empty if the flight
    /// recorder is off.
    pub async fn lost_instances(
        &self,
        service: &Authorized<ServiceKey>,
        language: Language,
    ) -> Result<Vec<(Departure, String)>, OpsError> {
        let Some(recorder) = &self.recorder else {
            return Ok(Vec::new());
        };
        let service = ServiceKey::clone(service);
        let lost = recorder
            .with_losses(move |tracker, _| tracker.lost(&service).cloned().collect::<Vec<_>>())
            .await?;

        // Departures are timed by the hybrid clock, which may be ahead of the wall clock.
        let runtime = self.connections.runtime();
        let ahead = runtime.time().saturating_sub(runtime.clock().now().wall);

        let names = self.node_names(language);
        let mut explained = Vec::new();
        for mut departure in lost {
            if let Some(cause) = &departure.cause {
                let why = names.describe_end(cause);
                departure.at = departure.at.saturating_sub(ahead);
                explained.push((departure, why));
            }
        }
        Ok(explained)
    }

    /// An empty timeline that knows the nodes' addresses and the language, which it needs to put
    /// causes into words.
    fn node_names(&self, language: Language) -> Timeline {
        let cluster = self.cluster();
        let peers = cluster
            .peers
            .iter()
            .filter_map(|peer| Some((peer.id()?, peer.address.clone())));
        let mut names = Timeline::new(
            Vec::new(),
            peers.chain([(cluster.this.node, cluster.address.clone())]),
        );
        names.language = language;
        names
    }

    /// Updates the gauges that count the services with losses. Does nothing if the flight recorder
    /// is off.
    pub(crate) async fn publish_losses(&self) {
        let Some(recorder) = &self.recorder else {
            return;
        };

        let counts = recorder.with_losses(count_losses).await.unwrap_or_default();
        for (lost, subscribed, count) in [
            ("some", "false", counts.partial_unsubscribed),
            ("some", "true", counts.partial_subscribed),
            ("all", "false", counts.outage_unsubscribed),
            ("all", "true", counts.outage_subscribed),
        ] {
            gauge!(names::LOSSES, "lost" => lost, "subscribed" => subscribed).set(count);
        }
    }
}
