//! Losses of instances: which services they hit, whom that hurts, and what they have in common.
//! `tracker.rs` defines a loss.

mod tracker;
#[cfg(test)]
mod tracker_test;

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use metrics::gauge;
use roster_auth::{Authorized, Principal};
use roster_engine::timeline::{Timeline, span};
use roster_model::{Cause, Language, Millis, NodeId, ServiceKey, phrase};
use roster_runtime::metrics::names;
pub use tracker::Departure;
pub(crate) use tracker::{Loss, LossTracker, MISSED};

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
    reserve: Option<CompactString>,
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

/// The sort key of an incident: greater is worse. It compares the outages of subscribed services,
/// then whether anybody subscribes, then the lost fractions of instances, then the number of
/// subscribers.
fn severity(services: &[ServiceLoss]) -> impl Ord + use<> {
    let subscribed = || {
        services
            .iter()
            .filter(|one| one.dependencies.subscribers > 0)
    };
    let shares: usize = services
        .iter()
        .map(|ServiceLoss { loss, .. }| 1_000 * loss.lost / (loss.lost + loss.left))
        .sum();
    let subscribers: u64 = subscribed().map(|one| one.dependencies.subscribers).sum();
    let outages = subscribed().filter(|one| one.loss.is_outage).count();
    (
        outages,
        subscribers > 0,
        shares,
        subscribers,
        Reverse(services[0].loss.service.clone()),
    )
}

/// Finds the node, zone and host that the lost instances of a service share, each with the number
/// of instances that it explains. While the service has healthy instances, only the last burst of
/// departures must share a node or host.
fn causes(tracker: &LossTracker, loss: &Loss) -> Vec<(CommonCause, usize)> {
    let shared = |of: fn(&Departure) -> Option<CommonCause>| {
        let last = of(tracker.lost(&loss.service).max_by_key(|one| one.at)?)?;
        let other: Vec<_> = tracker
            .lost(&loss.service)
            .filter(|one| of(one).as_ref() != Some(&last))
            .collect();
        other
            .iter()
            .all(|one| loss.left > 0 && one.at + BURST < loss.at)
            .then_some((last, loss.lost - other.len()))
    };
    let node = shared(|one| match one.cause.as_ref()?.origin().0 {
        Cause::LeaseOver(node) => Some(CommonCause::Node(*node)),
        _ => None,
    });
    let zone = tracker
        .dead_zone(&loss.service)
        .map(|zone| (CommonCause::Zone(zone.clone()), loss.lost));
    [
        node,
        zone,
        shared(|one| Some(CommonCause::Host(one.address.ip.clone()))),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// Whether the failure of a zone explains these losses, which share that zone. True if they were
/// not all on one host, and at least one of the services still has healthy instances in another
/// zone.
fn is_zone_failure(services: &[&ServiceLoss]) -> bool {
    let host = services[0].host();
    (host.is_none() || services.iter().any(|one| one.host() != host))
        && services.iter().any(|one| one.loss.left > 0)
}

/// Groups losses that have a common cause and happened at about the same time. Each other loss is a
/// group of its own. The worst group comes first.
fn incidents(all: Vec<ServiceLoss>) -> Vec<LossGroup> {
    let mut by_cause = BTreeMap::<CommonCause, Vec<(Millis, usize)>>::new();
    for (place, one) in all.iter().enumerate() {
        for (cause, _) in &one.causes {
            by_cause
                .entry(cause.clone())
                .or_default()
                .push((one.loss.at, place));
        }
    }
    let mut single: Vec<_> = all.into_iter().map(Some).collect();
    let mut incidents = Vec::new();
    for (cause, mut members) in by_cause {
        members.retain(|(_, place)| single[*place].is_some());
        members.sort_unstable();
        for together in members
            .chunk_by(|a, b| b.0 - a.0 <= SAME_INCIDENT)
            .filter(|together| together.len() > 1)
        {
            let services: Vec<_> = together
                .iter()
                .filter_map(|(_, place)| single[*place].as_ref())
                .collect();
            if !matches!(cause, CommonCause::Zone(_)) || is_zone_failure(&services) {
                let mut services: Vec<_> = together
                    .iter()
                    .filter_map(|(_, place)| single[*place].take())
                    .collect();
                services.sort_by_cached_key(|one| Reverse(severity(std::slice::from_ref(one))));
                incidents.push(LossGroup {
                    cause: Some(cause.clone()),
                    services,
                });
            }
        }
    }
    incidents.extend(single.into_iter().flatten().map(|one| LossGroup {
        cause: None,
        services: vec![one],
    }));
    incidents.sort_by_cached_key(|one| Reverse(severity(&one.services)));
    incidents
}

impl LossReport {
    /// Describes an incident for operators, in the language of the report: what was lost, when and
    /// where, who calls the services, and whether the callers have failed over to a standby site.
    pub fn describe(&self, LossGroup { cause, services }: &LossGroup) -> String {
        let language = self.names.language;
        let first = &services[0].loss;
        let count = services.len();
        let at = services
            .iter()
            .map(|one| one.loss.at)
            .max()
            .unwrap_or_default();
        let explained = services
            .iter()
            .flat_map(|one| &one.causes)
            .filter(|(of, _)| Some(of) == cause.as_ref());
        let lost = if cause.is_some() {
            explained.map(|(_, count)| count).sum()
        } else {
            first.lost
        };
        let ago = span(language, self.now.saturating_sub(at).max(1_000));
        let had = first.lost + first.left;
        let name = &first.service.name;
        let place = cause.as_ref().map(|cause| match cause {
            CommonCause::Host(host) => phrase!(language, "host", host),
            CommonCause::Zone(zone) => phrase!(language, "zone", zone),
            CommonCause::Node(node) => {
                let node = self.names.name(*node);
                phrase!(language, "node", node)
            }
        });
        let what = match place {
            Some(place) => phrase!(
                language,
                "services-lost-instances-ago",
                count,
                lost,
                ago,
                place
            ),
            None if had == 1 => {
                phrase!(language, "lost-only-instance-ago", name, ago)
            }
            None => phrase!(language, "lost-instances-ago", name, lost, had, ago),
        };
        let hurt = describe_callers(language, services);
        let sites: std::collections::BTreeSet<_> = services
            .iter()
            .filter_map(|one| one.reserve.as_deref())
            .collect();
        match Vec::from_iter(sites).join(", ").as_str() {
            "" => phrase!(language, "loss-and-effect", what, hurt),
            sites => phrase!(language, "loss-with-failover", what, hurt, sites),
        }
    }

    /// When a loss happened by the wall clock, in milliseconds since 1970. Losses are timed by the
    /// hybrid clock, which may be ahead, so this subtracts the age of the loss from `wall`, the
    /// current time of the wall clock.
    pub fn clock(&self, loss: &Loss, wall: Millis) -> Millis {
        wall.saturating_sub(self.now.saturating_sub(loss.at))
    }
}

/// A phrase that says who is affected by these losses, such as "3 services call it".
fn describe_callers(language: Language, services: &[ServiceLoss]) -> String {
    let callers = services
        .iter()
        .flat_map(|one| &one.dependencies.callers)
        .filter_map(|one| one.service.as_ref());
    let callers = callers.collect::<std::collections::BTreeSet<_>>().len();
    let subscribers: u64 = services
        .iter()
        .map(|one| one.dependencies.subscribers)
        .sum();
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

impl Ops {
    /// Reports which of the services that the principal may read have lost instances, grouped by
    /// cause and with their callers on all nodes. Old losses count only while the service has
    /// subscribers. Fails if the flight recorder is off.
    pub async fn losses(
        self: &Arc<Self>,
        principal: &Principal,
        language: Language,
    ) -> Result<LossReport, OpsError> {
        let views = self.unfiltered()?;
        let reserve = |loss: &Loss| {
            views
                .find(&loss.service)?
                .view()
                .standby_site()
                .map(CompactString::from)
        };
        let recorder = self.recorder.as_ref().ok_or(OpsError::RecorderOff)?;
        let reader = principal.clone();
        let found = recorder.with_losses(move |tracker, views| {
            let mut all: Vec<Loss> = tracker
                .losses()
                .filter(|loss| reader.may_read(&loss.service))
                .collect();
            // Subscribers at other nodes are not known yet.
            all.sort_by_cached_key(|loss| {
                (!loss.is_subscribed(views), loss.is_old, Reverse(loss.at))
            });
            all.into_iter()
                .map(|loss| (causes(tracker, &loss), loss))
                .collect::<Vec<_>>()
        });
        let all = found.await?;
        let keys = all
            .iter()
            .take(MAX_SERVICES)
            .map(|(_, loss)| ServiceKey::clone(&loss.service))
            .collect();
        let (dependencies, silent) = self.gather_dependencies(principal, keys, false).await?;
        let all = all.into_iter().zip(
            dependencies
                .into_iter()
                .chain(std::iter::repeat_with(Dependencies::default)),
        );
        let all = all.map(|((causes, loss), dependencies)| ServiceLoss {
            reserve: reserve(&loss),
            loss,
            dependencies,
            causes,
        });
        let incidents = incidents(
            all.filter(|one| !one.loss.is_old || one.dependencies.subscribers > 0)
                .collect(),
        );
        Ok(LossReport {
            incidents,
            silent,
            now: self.connections.runtime().time(),
            names: self.node_names(language),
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
        let (Some(recorder), service) = (&self.recorder, ServiceKey::clone(service)) else {
            return Ok(Vec::new());
        };
        let lost = recorder
            .with_losses(move |tracker, _| tracker.lost(&service).cloned().collect::<Vec<_>>())
            .await?;
        let runtime = self.connections.runtime();
        let names = self.node_names(language);
        let ahead = runtime.time().saturating_sub(runtime.clock().now().wall);
        let explained = lost.into_iter().filter_map(|mut one| {
            let why = names.describe_end(one.cause.as_ref()?);
            one.at = one.at.saturating_sub(ahead);
            Some((one, why))
        });
        Ok(explained.collect())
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
        let counted = recorder.with_losses(|tracker, views| {
            let mut counts = [[0_u32; 2]; 2];
            for loss in tracker.current(views) {
                counts[usize::from(loss.is_outage)][usize::from(loss.is_subscribed(views))] += 1;
            }
            counts
        });
        for (lost, counts) in ["some", "all"]
            .into_iter()
            .zip(counted.await.unwrap_or_default())
        {
            for (subscribed, count) in ["false", "true"].into_iter().zip(counts) {
                gauge!(names::LOSSES, "lost" => lost, "subscribed" => subscribed).set(count);
            }
        }
    }
}
