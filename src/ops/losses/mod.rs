//! Losses of instances: which services they hit, whom that hurts, and what they have in common.
//! `tracker.rs` defines a loss, `report.rs` describes an incident, and `series.rs` has the metric.

mod access;
mod reasons;
mod report;
mod series;
#[cfg(test)]
mod tests;
mod tracker;

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use futures_util::future::BoxFuture;
use roster_auth::{Authorized, Principal};
use roster_engine::{registry::Views, timeline::Timeline};
use roster_model::{Cause, Language, Millis, NodeId, ResourceKind, ServiceKey};
use roster_schema::{IncidentList, Severity};
pub(crate) use series::LossSeries;
pub use tracker::Departure;
pub(crate) use tracker::{Absence, Loss, LossTracker, MISSING_MILLIS};

use crate::{
    Ops, OpsError,
    blocking::run_blocking,
    dependencies::Dependencies,
    losses::{reasons::EndReason, report::IncidentReporter},
};

/// The most services whose callers are looked up for a report.
const MAX_SERVICES: usize = 1_000;
/// The instances of a process or a machine that dies depart within this time.
pub(crate) const BURST: Millis = 2_000;
/// Losses that are further apart have no common cause. Heartbeats and leases end within this time.
const SAME_INCIDENT: Millis = 60_000;

/// What the lost instances of several services have in common. The widest cause comes first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CommonCause {
    /// Their clients were connected to this node, and did not come to another one.
    Node(NodeId),
    /// Something outside their applications ended them, such as a change of permissions.
    Trigger(EndReason),
    /// They ran in this zone, and the services have no healthy instance left there.
    Zone(CompactString),
    /// They had this IP address.
    Host(CompactString),
    /// They ended in a way in which an application also ends on its own, such as by a crash.
    Symptom(EndReason),
    /// They belonged to the application with this namespace and name.
    Application(CompactString, CompactString),
}

/// A loss, and who calls its service.
struct ServiceLoss {
    /// What the service has lost.
    loss: Loss,
    /// The callers that the loss may affect.
    dependencies: Dependencies,
    /// The standby site to which the service's callers have failed over, if any.
    standby_site: Option<CompactString>,
    /// The candidates for a common cause, each with the number of lost instances that it explains.
    causes: Vec<(CommonCause, usize)>,
    /// The lost instances.
    departures: Vec<Departure>,
    /// The application in the metadata of the last lost instance. Empty if there is none.
    app: CompactString,
}

/// The loss of one service, or losses with a common cause. The worst comes first.
struct LossGroup {
    /// What the losses have in common, if anything.
    cause: Option<CommonCause>,
    /// The services that lost instances.
    services: Vec<ServiceLoss>,
}

impl ServiceLoss {
    /// A loss with its causes, but not yet with its callers.
    fn new(tracker: &LossTracker, loss: Loss) -> Self {
        let departures: Vec<Departure> = tracker.lost(&loss.service).cloned().collect();
        let last = departures.iter().max_by_key(|departure| departure.at);
        let app = match last {
            Some(last) => last.app.clone(),
            None => tracker.withdrawn_application(&loss.service),
        };
        let mut entry = Self {
            causes: causes(tracker, &loss),
            loss,
            dependencies: Dependencies::default(),
            standby_site: None,
            departures,
            app,
        };

        let (namespace, name) = entry.application();
        let application = CommonCause::Application(namespace.into(), name.into());
        entry.causes.push((application, entry.loss.lost));
        entry
    }

    /// The namespace and the name of the application. Dubbo also registers a service with the name
    /// of the application, and that one lacks the metadata.
    fn application(&self) -> (&str, &str) {
        let service = &self.loss.service;
        let name = if self.app.is_empty() {
            &service.name
        } else {
            &self.app
        };
        (&service.namespace, name)
    }

    /// Whether somebody calls the service, or did so before the loss.
    fn has_callers(&self) -> bool {
        let dependencies = &self.dependencies;
        dependencies.consumers > 0
            || dependencies.former_callers > 0
            || dependencies.has_other_readers
    }

    fn severity(&self) -> Severity {
        if !self.loss.is_outage {
            Severity::Warning
        } else if self.has_callers() || !self.loss.is_orderly {
            Severity::Critical
        } else if self.dependencies.is_complete {
            Severity::Info
        } else {
            Severity::Warning
        }
    }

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
    /// False for a deregistration that hurts nobody.
    is_harmful: bool,
    /// The number of subscribed services without an available instance.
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
        is_harmful: services
            .iter()
            .any(|service| service.severity() > Severity::Info),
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

/// Finds the node, reason, zone and host that the lost instances of a service share, each with the
/// number of instances that it explains.
fn causes(tracker: &LossTracker, loss: &Loss) -> Vec<(CommonCause, usize)> {
    let mut causes = Vec::new();
    causes.extend(shared_cause(tracker, loss, failed_node));
    causes.extend(shared_cause(tracker, loss, reasons::end_reason));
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
/// its node, its reason, its zone, its host and its application at once.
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
    // causes choose first, in the order of `CommonCause`.
    let mut ungrouped: Vec<_> = losses.into_iter().map(Some).collect();
    let mut incidents = Vec::new();
    for (cause, mut candidates) in by_cause {
        candidates.retain(|candidate| ungrouped[candidate.index].is_some());
        let longest_gap = match cause {
            CommonCause::Symptom(_) => reasons::SAME_SYMPTOM,
            _ => SAME_INCIDENT,
        };
        for close_in_time in candidates.chunk_by(|one, next| next.at - one.at <= longest_gap) {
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

    let services: Vec<_> = candidates
        .iter()
        .filter_map(|candidate| ungrouped[candidate.index].as_ref())
        .collect();
    let is_explained = match cause {
        CommonCause::Node(_) | CommonCause::Host(_) => true,
        CommonCause::Trigger(_) => reasons::count_applications(&services) > 1,
        CommonCause::Symptom(_) => {
            reasons::count_applications(&services) >= reasons::MIN_APPLICATIONS_WITH_SYMPTOM
        }
        // Unrelated losses often share a zone, so a zone needs more evidence than a node or a host.
        CommonCause::Zone(_) => is_zone_failure(&services),
        // Services of different groups may have the same name by chance.
        CommonCause::Application(..) => services.iter().any(|service| !service.app.is_empty()),
    };
    if !is_explained {
        return None;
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
        .map(|loss| ServiceLoss::new(tracker, loss))
        .collect()
}

/// The reports of services that have lost instances.
#[derive(Clone, Copy)]
pub struct Losses<'a> {
    pub(crate) ops: &'a Arc<Ops>,
}

impl Ops {
    /// The reports of services that have lost instances.
    pub fn losses(self: &Arc<Self>) -> Losses<'_> {
        Losses { ops: self }
    }
}

impl<'a> Losses<'a> {
    /// Reports which of the services that the principal may read have lost instances, grouped by
    /// cause and with their callers on all nodes. Old losses count only while the service has
    /// subscribers. With a `namespace`, the other losses are only counted. Fails if the flight
    /// recorder is off.
    pub fn report(
        self,
        principal: &'a Principal,
        namespace: Option<&'a str>,
        language: Language,
    ) -> BoxFuture<'a, Result<IncidentList, OpsError>> {
        Box::pin(async move {
            let views = self.ops.unfiltered_views()?;
            let recorder = self.ops.recorder.as_ref().ok_or(OpsError::RecorderOff)?;
            let reader = principal.clone();
            let mut losses = recorder
                .with_losses(move |tracker, views| readable_losses(tracker, views, &reader))
                .await?;

            let is_wanted = |entry: &ServiceLoss| {
                namespace.is_none_or(|wanted| entry.loss.service.namespace == wanted)
            };
            losses.sort_by_key(|entry| !is_wanted(entry));

            // Ask all nodes who calls the most important of these services.
            let keys = losses
                .iter()
                .take(MAX_SERVICES)
                .map(|entry| ServiceKey::clone(&entry.loss.service))
                .collect();
            let with_callees = false;
            let times = losses
                .iter()
                .flat_map(|entry| &entry.departures)
                .map(|departure| departure.wall)
                .collect();
            let (dependencies, evidence) = tokio::join!(
                self.ops.gather_dependencies(principal, keys, with_callees),
                self.ops.configs().change_evidence(principal, times),
            );
            let (dependencies, missing) = dependencies?;
            for (entry, dependencies) in losses.iter_mut().zip(dependencies) {
                entry.dependencies = dependencies;
            }

            // An old loss matters only while a client at some node still waits for the service.
            losses.retain(|entry| !entry.loss.is_expired || entry.dependencies.subscribers > 0);
            // Disabled instances are no loss unless somebody calls their service.
            losses.retain(|entry| entry.loss.lost > 0 || entry.has_callers());
            let in_other_namespaces = losses
                .iter()
                .filter(|entry| !is_wanted(entry) && entry.severity() > Severity::Info)
                .count();
            losses.retain(is_wanted);

            for entry in &mut losses {
                if let Some(service) = views.find(&entry.loss.service) {
                    entry.standby_site = service.view().standby_site().map(CompactString::from);
                }
            }

            let reporter = IncidentReporter {
                now: self.ops.connections.runtime().clock().now().wall,
                names: self.node_names(language),
                evidence,
            };
            let is_filtered = principal.has_filtered_view(ResourceKind::Services, namespace);
            let report = run_blocking(move || IncidentList {
                incidents: incidents(losses)
                    .iter()
                    .map(|group| reporter.report(group))
                    .collect(),
                filtered_by_permissions: is_filtered,
                unresponsive_nodes: missing.silent,
                down_nodes: missing.down,
                in_other_namespaces,
            });
            report.await.map_err(|_| OpsError::Search)
        })
    }

    /// The lost instances of a service that have ended, each with the reason in words. Those that
    /// are merely unhealthy are left out. Empty if the flight recorder is off.
    pub async fn lost_instances(
        self,
        service: &Authorized<ServiceKey>,
        language: Language,
    ) -> Result<Vec<(Departure, String)>, OpsError> {
        let Some(recorder) = &self.ops.recorder else {
            return Ok(Vec::new());
        };
        let service = ServiceKey::clone(service);
        let lost = recorder
            .with_losses(move |tracker, _| tracker.lost(&service).cloned().collect::<Vec<_>>())
            .await?;

        let names = self.node_names(language);
        let mut explained = Vec::new();
        for departure in lost {
            if departure.cause.is_some()
                && let Some(why) = departure.describe(&names)
            {
                explained.push((departure, why));
            }
        }
        Ok(explained)
    }

    /// An empty timeline that knows the nodes' addresses and the language, which it needs to put
    /// causes into words.
    fn node_names(self, language: Language) -> Timeline {
        let cluster = self.ops.cluster();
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
}
