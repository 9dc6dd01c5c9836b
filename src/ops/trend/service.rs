//! The numbers of all and of healthy instances of a service. They are computed backwards from the
//! service as it is now, with the events of this node. So a registration pays nothing for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use roster_auth::{Authorized, Principal};
use roster_engine::{
    registry::{ServiceView, address},
    timeline::describe_operation,
};
use roster_model::{Address, ClientId, Event, EventKind, Language, Millis, ServiceKey};

use crate::{Ops, OpsError, blocking::run_blocking, recorder::EventFilter, trend::STEPS};

/// The most events that are read. With more, the trend begins later.
const MAX_EVENTS: usize = 100_000;
/// Limit for the changes by people that a graph marks. The newest are kept.
const MAX_MARKS: usize = 50;

/// The numbers of a service from a time on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InstanceCount {
    pub at: Millis,
    pub instances: usize,
    pub healthy: usize,
}

/// A service over time, the oldest first. Times are milliseconds since 1970.
pub struct ServiceTrend {
    /// The numbers of instances over time, the oldest first.
    pub counts: Vec<InstanceCount>,
    /// Changes by people: when, and what.
    pub marks: Vec<(Millis, String)>,
}

/// An address at the time that the computation has reached.
#[derive(Default)]
struct AddressState {
    clients: BTreeSet<ClientId>,
    is_unhealthy: bool,
}

impl AddressState {
    fn is_registered(&self) -> bool {
        !self.clients.is_empty()
    }

    fn is_healthy(&self) -> bool {
        self.is_registered() && !self.is_unhealthy
    }

    /// Rewinds the state to before an event. `is_renewal` says that a registration only repeated an
    /// existing one, so undoing it removes nothing.
    fn undo(&mut self, kind: &EventKind, is_renewal: bool) {
        match kind {
            EventKind::Registered { client, .. } if !is_renewal => {
                self.clients.remove(client);
            }
            EventKind::Ended {
                client, healthy, ..
            } => {
                if self.clients.is_empty() {
                    self.is_unhealthy = !healthy;
                }
                self.clients.insert(client.clone());
            }
            EventKind::Health { healthy, .. } | EventKind::Checked { healthy, .. } => {
                self.is_unhealthy = *healthy;
            }
            _ => {}
        }
    }
}

/// The current clients and health of each address of a service, from which the trend is computed
/// backwards. Instances of linked sites are not counted as clients.
fn states(view: Option<&ServiceView>) -> BTreeMap<Address, AddressState> {
    let mut states = BTreeMap::<Address, AddressState>::new();
    let publishers = view.iter().flat_map(|view| view.publications.values());
    for publisher in publishers.filter(|publisher| publisher.client.id.site().is_none()) {
        for instance in publisher.instances() {
            let state = states.entry(address(instance)).or_default();
            state.clients.insert(publisher.client.id.clone());
            state.is_unhealthy = true;
        }
    }
    for (instance, _) in view.into_iter().flat_map(ServiceView::healthy) {
        states.entry(address(instance)).or_default().is_unhealthy = false;
    }
    states
}

/// For each event, whether it is a registration that only repeats an existing one.
fn find_renewals(events: &[Event]) -> Vec<bool> {
    let mut registered = BTreeSet::new();
    let mut renewals = vec![false; events.len()];
    for (event, is_renewal) in events.iter().zip(&mut renewals) {
        match &event.kind {
            EventKind::Registered { client, .. } => {
                *is_renewal = !registered.insert((&event.address, client));
            }
            EventKind::Ended { client, .. } => {
                registered.remove(&(&event.address, client));
            }
            _ => {}
        }
    }
    renewals
}

/// Undoes the events, starting from the current `states`, to find the instance counts at `begins`
/// and after each change. Returns them with the oldest first.
fn counts(
    mut states: BTreeMap<Address, AddressState>,
    events: &[Event],
    begins: Millis,
) -> Vec<InstanceCount> {
    let mut instances = states
        .values()
        .filter(|state| state.is_registered())
        .count();
    let mut healthy = states.values().filter(|state| state.is_healthy()).count();

    let mut counts = Vec::new();
    for (event, is_renewal) in events.iter().zip(find_renewals(events)).rev() {
        let Some(address) = &event.address else {
            continue;
        };
        let after_event = InstanceCount {
            at: wall_time(event).max(begins),
            instances,
            healthy,
        };

        // Take the address out of the totals, and count it again as it was before the event.
        let state = states.entry(address.clone()).or_default();
        instances -= usize::from(state.is_registered());
        healthy -= usize::from(state.is_healthy());
        state.undo(&event.kind, is_renewal);
        instances += usize::from(state.is_registered());
        healthy += usize::from(state.is_healthy());

        if instances != after_event.instances || healthy != after_event.healthy {
            counts.push(after_event);
        }
    }

    counts.push(InstanceCount {
        at: begins,
        instances,
        healthy,
    });
    counts.reverse();
    counts
}

/// The wall time of an event, in milliseconds since 1970.
fn wall_time(event: &Event) -> Millis {
    event.at.millis().saturating_sub(event.ahead)
}

/// Downsamples the counts for a graph. Keeps the very first, and of each `step` milliseconds the
/// last and the one with the fewest healthy instances, so that a short outage stays visible.
fn thinned(counts: &[InstanceCount], step: Millis) -> Vec<InstanceCount> {
    let steps = counts
        .get(1..)
        .unwrap_or_default()
        .chunk_by(|a, b| a.at / step == b.at / step);
    let kept = steps
        .flat_map(|step| [step.iter().min_by_key(|count| count.healthy), step.last()])
        .flatten();
    let mut kept: Vec<InstanceCount> = counts.first().into_iter().chain(kept).copied().collect();
    kept.dedup();
    // The clock may have been set back.
    kept.sort_by_key(|count| count.at);
    kept
}

/// The points of the graph from `begins` until `now`, for a service that is now as in `view`.
fn graph_points(
    view: Option<&ServiceView>,
    events: &[Event],
    begins: Millis,
    now: Millis,
) -> Vec<InstanceCount> {
    let step = ((now - begins) / STEPS).max(1);
    let mut points = thinned(&counts(states(view), events, begins), step);

    // The last count lasts until now.
    if let Some(&last) = points.last() {
        points.push(InstanceCount {
            at: now.max(last.at),
            ..last
        });
    }
    points
}

/// The time and the description of the newest [`MAX_MARKS`] changes by people, the oldest first.
fn describe_manual_changes(language: Language, events: &[Event]) -> Vec<(Millis, String)> {
    let mut changes = Vec::new();
    for event in events.iter().rev() {
        if event.kind.requester().is_some()
            && let Some(operation) = describe_operation(language, &event.kind)
        {
            let text = match &event.address {
                Some(address) => format!("{}: {operation}", address.host_port()),
                None => operation,
            };
            changes.push((wall_time(event), text));
        }
        if changes.len() == MAX_MARKS {
            break;
        }
    }

    changes.reverse();
    changes
}

impl Ops {
    /// The instance counts of a service, and the changes that people made to it, over the last
    /// `within` milliseconds or as far back as this node's flight recorder reaches. Fails if the
    /// recorder is off. `principal` only serves to queue callers fairly.
    pub async fn service_trend(
        self: &Arc<Self>,
        principal: &Principal,
        service: &Authorized<ServiceKey>,
        within: Millis,
        language: Language,
    ) -> Result<ServiceTrend, OpsError> {
        let runtime = self.connections.runtime();
        let _permit = self.scan_queue.acquire(principal.quota_key()).await;
        let view = self.service(service)?.map(|(_, view)| view);
        let hybrid_now = runtime.time();
        let now = runtime.clock().now().wall;

        let since = hybrid_now.saturating_sub(within);
        let filter = EventFilter {
            service: Some(ServiceKey::clone(service)),
            since,
            limit: MAX_EVENTS,
            ..Default::default()
        };
        let recorded = self.local_events(filter).await?;
        let mut events = recorded.events;

        // The trend begins where the events are complete. If the limit cut off the older events,
        // that is at the first one that is left.
        let complete_since = match events.first() {
            Some(first) if recorded.is_cut => first.at.millis(),
            _ => recorded.begins.max(since),
        };
        // Events have hybrid times and the graph has wall times, but an age is the same in both.
        let age = hybrid_now.saturating_sub(complete_since);
        let begins = now.saturating_sub(age);

        // `graph_points` works backwards from the view by undoing events. Events after the view
        // are not part of it, so they must not be undone.
        if let Some(view) = &view {
            events.retain(|event| event.at <= view.revision);
        }

        let computed = run_blocking(move || ServiceTrend {
            counts: graph_points(view.as_ref(), &events, begins, now),
            marks: describe_manual_changes(language, &events),
        });
        computed.await.map_err(|_| OpsError::Search)
    }
}

#[cfg(test)]
mod tests {
    use roster_model::{Cause, HybridTime};

    use super::*;

    fn at(port: u16) -> Address {
        Address {
            ip: "10.0.0.1".into(),
            port,
            cluster: "DEFAULT".into(),
        }
    }

    #[test]
    fn the_past_follows_from_the_present_and_the_events() {
        let (client, published) = (ClientId::from("a"), HybridTime::default());
        let registered = |client: &str| EventKind::Registered {
            client: client.into(),
            agent: "".into(),
            published,
            cause: Cause::Client,
        };
        let ended = |cause, healthy| EventKind::Ended {
            client: client.clone(),
            published,
            cause,
            zone: "".into(),
            app: "".into(),
            client_app: "".into(),
            healthy,
        };

        let events = [
            (2, registered("a")),
            (2, registered("a")),
            (
                1,
                EventKind::Health {
                    client: client.clone(),
                    healthy: false,
                    cause: Cause::Silence(1),
                },
            ),
            (1, ended(Cause::Silence(2), false)),
            // Its client moves.
            (2, registered("b")),
            (2, ended(Cause::Replaced, true)),
        ];
        let event = |(time, (port, kind))| Event {
            at: HybridTime::at(time),
            ahead: 0,
            service: None,
            address: Some(at(port)),
            kind,
        };
        let events: Vec<Event> = (1..).zip(events).map(event).collect();

        let now = [(
            at(2),
            AddressState {
                clients: ["b".into()].into(),
                is_unhealthy: false,
            },
        )];
        let trend = counts(now.into(), &events, 0);

        let numbers = |trend: &[InstanceCount]| {
            trend
                .iter()
                .map(|count| (count.at, count.instances, count.healthy))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            numbers(&trend),
            [(0, 1, 1), (1, 2, 2), (3, 2, 1), (4, 1, 1)]
        );
        assert_eq!(
            numbers(&thinned(&trend, 10)),
            [(0, 1, 1), (3, 2, 1), (4, 1, 1)],
            "the worst and the last"
        );
    }
}
