//! Losses of instances: which services they hit, whom that hurts, and what they have in common. `tracker.rs` defines a loss.

mod tracker;
#[cfg(test)]
mod tracker_test;

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use metrics::gauge;
pub(crate) use tracker::{Departure, Loss, LossTracker, MISSED};

use crate::{
    auth::{Authorized, Principal},
    model::{Cause, Language, Millis, NodeId, ServiceKey, phrase},
    ops::{
        Ops, OpsError,
        dependencies::Dependencies,
        explain::{Timeline, span},
    },
    runtime::metrics::names,
};

/// The most services in a report.
const MAX_SERVICES: usize = 200;
/// Losses that are further apart have no common cause. Heartbeats and leases end within this time.
const SAME_INCIDENT: Millis = 60_000;

/// What the lost instances of several services have in common. The widest cause comes first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CommonCause {
    /// Their clients were connected to this node, and did not come to another one.
    Node(NodeId),
    /// They ran in this zone, and the services have no healthy instance left there.
    Zone(CompactString),
    /// They had this IP address.
    Host(CompactString),
}

/// A loss, and who calls its service.
pub(crate) struct ServiceLoss {
    pub(crate) loss: Loss,
    pub(crate) dependencies: Dependencies,
    causes: Vec<CommonCause>,
}

/// The loss of one service, or losses with a common cause. The worst comes first.
pub(crate) struct Incident {
    pub(crate) cause: Option<CommonCause>,
    pub(crate) services: Vec<ServiceLoss>,
}

/// All incidents, the worst first.
pub(crate) struct LossReport {
    pub(crate) incidents: Vec<Incident>,
    /// Services with losses that did not fit in.
    pub(crate) more: usize,
    /// Nodes whose subscribers are unknown.
    pub(crate) silent: Vec<CompactString>,
    /// The hybrid time, in milliseconds.
    now: Millis,
    /// Has the language and the names of nodes.
    names: Timeline,
}

impl Loss {
    /// The greater the worse: a service with subscribers, a greater share, more instances.
    fn severity(&self, is_subscribed: bool) -> impl Ord + use<> {
        (is_subscribed && self.left == 0, 1_000 * self.lost / (self.lost + self.left), is_subscribed, self.lost)
    }
}

impl ServiceLoss {
    fn severity(&self) -> impl Ord + use<> {
        let Dependencies { subscribers, callers, .. } = &self.dependencies;
        let (is_outage, share) = (*subscribers > 0 && self.loss.left == 0, self.loss.severity(*subscribers > 0));
        (*subscribers > 0, is_outage, share, callers.len(), *subscribers, Reverse(self.loss.service.clone()))
    }
}

/// What all lost instances of a service have in common.
fn causes(tracker: &LossTracker, service: &ServiceKey) -> Vec<CommonCause> {
    let shared = |of: fn(&Departure) -> Option<CommonCause>| {
        let mut all = tracker.lost(service).map(of);
        all.next().flatten().filter(|first| all.all(|other| other.as_ref() == Some(first)))
    };
    let node = shared(|one| match one.cause.as_ref()?.origin().0 {
        Cause::LeaseOver(node) => Some(CommonCause::Node(*node)),
        _ => None,
    });
    let host = shared(|one| Some(CommonCause::Host(one.address.ip.clone())));
    [node, tracker.dead_zone(service).cloned().map(CommonCause::Zone), host].into_iter().flatten().collect()
}

/// Puts losses together that have a common cause and happened at about the same time.
fn incidents(all: Vec<ServiceLoss>) -> Vec<Incident> {
    let mut by_cause = BTreeMap::<CommonCause, Vec<(Millis, usize)>>::new();
    for (place, one) in all.iter().enumerate() {
        one.causes.iter().for_each(|cause| by_cause.entry(cause.clone()).or_default().push((one.loss.at, place)));
    }
    let (mut single, mut incidents): (Vec<_>, Vec<_>) = (all.into_iter().map(Some).collect(), Vec::new());
    for (cause, mut members) in by_cause {
        members.retain(|(_, place)| single[*place].is_some());
        members.sort_unstable();
        for together in members.chunk_by(|a, b| b.0 - a.0 <= SAME_INCIDENT).filter(|together| together.len() > 1) {
            let host =
                |place: usize| single[place].as_ref()?.causes.last().filter(|it| matches!(it, CommonCause::Host(_)));
            let first = host(together[0].1);
            let is_one_host = first.is_some() && together.iter().all(|(_, place)| host(*place) == first);
            if !(is_one_host && matches!(cause, CommonCause::Zone(_))) {
                let services = together.iter().filter_map(|(_, place)| single[*place].take()).collect();
                incidents.push(Incident { cause: Some(cause.clone()), services });
            }
        }
    }
    incidents.extend(single.into_iter().flatten().map(|one| Incident { cause: None, services: vec![one] }));
    incidents.iter_mut().for_each(|one| one.services.sort_by_cached_key(|one| Reverse(one.severity())));
    incidents.sort_by_cached_key(|one| Reverse(one.services[0].severity()));
    incidents
}

impl LossReport {
    /// An incident in one sentence.
    pub(crate) fn describe(&self, Incident { cause, services }: &Incident) -> String {
        let (language, first, count) = (self.names.language, &services[0].loss, services.len());
        let at = services.iter().map(|one| one.loss.at).max().unwrap_or_default();
        let (ago, lost) =
            (span(language, self.now.saturating_sub(at).max(1_000)), services.iter().map(|one| one.loss.lost));
        let (lost, had, name) = (lost.sum::<usize>(), first.lost + first.left, &first.service.name);
        let place = cause.as_ref().map(|cause| match cause {
            CommonCause::Host(host) => phrase!(language, "on the host {host}", "在主机 {host} 上"),
            CommonCause::Zone(zone) => phrase!(language, "in the zone {zone}", "在可用区 {zone} 中"),
            CommonCause::Node(node) => {
                let node = self.names.name(*node);
                phrase!(language, "with the node {node}", "随节点 {node} ")
            }
        });
        let what = match place {
            Some(place) => phrase!(
                language,
                "{count} services lost {lost} instances {place} {ago} ago",
                "{count} 个服务于 {ago}前{place}丢失了 {lost} 个实例"
            ),
            None if had == 1 => {
                phrase!(language, "{name} lost its only instance {ago} ago", "{name} 于 {ago}前丢失了唯一的实例")
            }
            None => phrase!(
                language,
                "{name} lost {lost} of {had} instances {ago} ago",
                "{name} 于 {ago}前丢失了 {had} 个实例中的 {lost} 个"
            ),
        };
        let hurt = hurt(language, services);
        phrase!(language, "{what}; {hurt}", "{what}；{hurt}")
    }

    /// When a loss happened, in milliseconds since 1970. `wall` is the time of the clock now.
    pub(crate) fn clock(&self, loss: &Loss, wall: Millis) -> Millis {
        wall.saturating_sub(self.now.saturating_sub(loss.at))
    }
}

/// Who calls these services.
fn hurt(language: Language, services: &[ServiceLoss]) -> String {
    let callers = services.iter().flat_map(|one| &one.dependencies.callers).filter_map(|one| one.service.as_ref());
    let callers = callers.collect::<std::collections::BTreeSet<_>>().len();
    let subscribers: u64 = services.iter().map(|one| one.dependencies.subscribers).sum();
    let it = if services.len() == 1 { phrase!(language, "it", "它") } else { phrase!(language, "them", "它们") };
    match (callers, subscribers) {
        (0, 0) => phrase!(language, "nobody subscribes to {it}", "没有客户端订阅{it}"),
        (0, 1) => phrase!(language, "1 client subscribes to {it}", "1 个客户端订阅{it}"),
        (0, _) => phrase!(language, "{subscribers} clients subscribe to {it}", "{subscribers} 个客户端订阅{it}"),
        (1, _) => phrase!(language, "1 service calls {it}", "1 个服务调用{it}"),
        _ => phrase!(language, "{callers} services call {it}", "{callers} 个服务调用{it}"),
    }
}

impl Ops {
    /// The losses of the services that the principal may read.
    pub(crate) async fn losses(
        self: &Arc<Self>,
        principal: &Principal,
        language: Language,
    ) -> Result<LossReport, OpsError> {
        self.unfiltered()?;
        let (recorder, reader) = (self.recorder.as_ref().ok_or(OpsError::RecorderOff)?, principal.clone());
        let found = recorder.with_losses(move |tracker, views| {
            let mut all: Vec<Loss> = tracker.losses().filter(|loss| reader.may_read(&loss.service)).collect();
            all.sort_by_cached_key(|loss| {
                let is_subscribed = loss.is_subscribed(views);
                Reverse((is_subscribed || !loss.is_old, loss.severity(is_subscribed)))
            });
            let more = all.split_off(all.len().min(MAX_SERVICES)).iter().filter(|loss| !loss.is_old).count();
            (all.into_iter().map(|loss| (causes(tracker, &loss.service), loss)).collect::<Vec<_>>(), more)
        });
        let (all, more) = found.await?;
        let keys = all.iter().map(|(_, loss)| ServiceKey::clone(&loss.service)).collect();
        let (dependencies, silent) = self.gather_dependencies(principal, keys, false).await?;
        let all = all.into_iter().zip(dependencies).map(|((causes, loss), dependencies)| ServiceLoss {
            loss,
            dependencies,
            causes,
        });
        let incidents = incidents(all.filter(|one| !one.loss.is_old || one.dependencies.subscribers > 0).collect());
        Ok(LossReport {
            incidents,
            more,
            silent,
            now: self.connections.runtime().time(),
            names: self.node_names(language),
        })
    }

    /// The instances that a service lost, each with the reason. Their times are milliseconds since 1970.
    pub(crate) async fn lost_instances(
        &self,
        service: &Authorized<ServiceKey>,
        language: Language,
    ) -> Result<Vec<(Departure, String)>, OpsError> {
        let (Some(recorder), service) = (&self.recorder, ServiceKey::clone(service)) else { return Ok(Vec::new()) };
        let lost = recorder.with_losses(move |tracker, _| tracker.lost(&service).cloned().collect::<Vec<_>>()).await?;
        let (runtime, names) = (self.connections.runtime(), self.node_names(language));
        let ahead = runtime.time().saturating_sub(runtime.clock().now().wall);
        let explained = lost.into_iter().filter_map(|mut one| {
            let why = names.describe_end(one.cause.as_ref()?);
            one.at = one.at.saturating_sub(ahead);
            Some((one, why))
        });
        Ok(explained.collect())
    }

    /// A timeline without events, to describe causes.
    fn node_names(&self, language: Language) -> Timeline {
        let cluster = self.cluster();
        let peers = cluster.peers.iter().filter_map(|peer| Some((peer.id()?, peer.address.clone())));
        let mut names = Timeline::new(Vec::new(), peers.chain([(cluster.this.node, cluster.address.clone())]));
        names.language = language;
        names
    }

    /// Sets the metric of the services with losses.
    pub(crate) async fn publish_losses(&self) {
        let Some(recorder) = &self.recorder else { return };
        let counted = recorder.with_losses(|tracker, views| {
            let mut counts = [[0_u32; 2]; 2];
            for loss in tracker.current(views) {
                counts[usize::from(loss.left == 0)][usize::from(loss.is_subscribed(views))] += 1;
            }
            counts
        });
        for (lost, counts) in ["some", "all"].into_iter().zip(counted.await.unwrap_or_default()) {
            for (subscribed, count) in ["false", "true"].into_iter().zip(counts) {
                gauge!(names::LOSSES, "lost" => lost, "subscribed" => subscribed).set(count);
            }
        }
    }
}
