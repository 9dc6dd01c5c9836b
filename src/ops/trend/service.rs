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

use crate::{Ops, OpsError, recorder::EventFilter, trend::STEPS};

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
    /// What this address adds to the numbers of all and of healthy instances: 0 or 1 each.
    fn counts(&self) -> (usize, usize) {
        (
            usize::from(!self.clients.is_empty()),
            usize::from(!self.clients.is_empty() && !self.is_unhealthy),
        )
    }

    /// Rewinds the state to before an event. `is_renewal` says that a registration only repeated an
    /// existing one, so undoing it removes nothing.
    fn undo(&mut self, kind: &EventKind, is_renewal: bool) {
        match kind {
            EventKind::Registered { client, .. } if !is_renewal => {
                drop(self.clients.remove(client))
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
                self.is_unhealthy = *healthy
            }
            _ => {}
        }
    }
}

/// The current clients and health of each address of a service, from which the trend is computed
/// backwards. Instances of linked sites are not counted as clients.
fn states(view: Option<&ServiceView>) -> BTreeMap<Address, AddressState> {
    let mut all = BTreeMap::<Address, AddressState>::new();
    let publishers = view.iter().flat_map(|view| view.publications.values());
    for publisher in publishers.filter(|publisher| publisher.client.id.site().is_none()) {
        for instance in publisher.instances() {
            let state = all.entry(address(instance)).or_default();
            state.clients.insert(publisher.client.id.clone());
            state.is_unhealthy = true;
        }
    }
    for (instance, _) in view.into_iter().flat_map(ServiceView::healthy) {
        all.entry(address(instance)).or_default().is_unhealthy = false;
    }
    all
}

/// Undoes the events, starting from the current `states`, to find the instance counts at `begins`
/// and after each change. Returns them with the oldest first.
fn counts(
    mut states: BTreeMap<Address, AddressState>,
    events: &[Event],
    begins: Millis,
) -> Vec<InstanceCount> {
    let mut registered = BTreeSet::new();
    let renewals = events.iter().map(|event| match &event.kind {
        EventKind::Registered { client, .. } => !registered.insert((&event.address, client)),
        EventKind::Ended { client, .. } => registered.remove(&(&event.address, client)),
        _ => false,
    });
    let renewals: Vec<bool> = renewals.collect();
    let (mut instances, mut healthy) = states
        .values()
        .map(AddressState::counts)
        .fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1));
    let mut all = Vec::new();
    for (event, is_renewal) in events.iter().zip(renewals).rev() {
        let Some(address) = &event.address else {
            continue;
        };
        let state = states.entry(address.clone()).or_default();
        let after = state.counts();
        state.undo(&event.kind, is_renewal);
        let before = state.counts();
        if before != after {
            all.push(InstanceCount {
                at: wall_time(event).max(begins),
                instances,
                healthy,
            });
            instances = instances + before.0 - after.0;
            healthy = healthy + before.1 - after.1;
        }
    }
    all.push(InstanceCount {
        at: begins,
        instances,
        healthy,
    });
    all.reverse();
    all
}

/// The wall time of an event, in milliseconds since 1970.
fn wall_time(event: &Event) -> Millis {
    event.at.millis().saturating_sub(event.ahead)
}

/// Downsamples the counts for a graph. Keeps the very first, and of each `step` milliseconds the
/// last and the one with the fewest healthy instances, so that a short outage stays visible.
fn thinned(all: &[InstanceCount], step: Millis) -> Vec<InstanceCount> {
    let steps = all
        .get(1..)
        .unwrap_or_default()
        .chunk_by(|a, b| a.at / step == b.at / step);
    let kept = steps
        .flat_map(|step| [step.iter().min_by_key(|one| one.healthy), step.last()])
        .flatten();
    let mut kept: Vec<InstanceCount> = all.first().into_iter().chain(kept).copied().collect();
    kept.dedup();
    // The clock may have been set back.
    kept.sort_by_key(|one| one.at);
    kept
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
        let _turn = self.scans.turn(principal.party()).await;
        let view = self.service(service)?.map(|(_, view)| view);
        let time = runtime.time();
        let now = runtime.clock().now().wall;
        let since = time.saturating_sub(within);
        let filter = EventFilter {
            service: Some(ServiceKey::clone(service)),
            since,
            limit: MAX_EVENTS,
            ..Default::default()
        };
        let mut found = self.local_events(filter).await?;
        let known = found
            .events
            .first()
            .filter(|_| found.is_cut)
            .map_or(found.begins.max(since), |first| first.at.millis());
        let begins = now.saturating_sub(time.saturating_sub(known));
        // Later events are not in the view.
        found
            .events
            .retain(|event| view.as_ref().is_none_or(|view| event.at <= view.revision));
        let computed = tokio::task::spawn_blocking(move || {
            let mut counts = thinned(
                &counts(states(view.as_ref()), &found.events, begins),
                ((now - begins) / STEPS).max(1),
            );
            counts.extend(counts.last().map(|last| InstanceCount {
                at: now.max(last.at),
                ..*last
            }));
            let by_people = found
                .events
                .iter()
                .rev()
                .filter(|event| event.kind.requester().is_some());
            let marks = by_people.filter_map(|event| {
                let text = describe_operation(language, &event.kind)?;
                let address = event.address.as_ref();
                Some((
                    wall_time(event),
                    address.map_or_else(
                        || text.clone(),
                        |one| format!("{}: {text}", one.host_port()),
                    ),
                ))
            });
            let mut marks: Vec<_> = marks.take(MAX_MARKS).collect();
            marks.reverse();
            ServiceTrend { counts, marks }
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
        let all = counts(now.into(), &events, 0);
        let numbers = |all: &[InstanceCount]| {
            all.iter()
                .map(|one| (one.at, one.instances, one.healthy))
                .collect::<Vec<_>>()
        };
        assert_eq!(numbers(&all), [(0, 1, 1), (1, 2, 2), (3, 2, 1), (4, 1, 1)]);
        assert_eq!(
            numbers(&thinned(&all, 10)),
            [(0, 1, 1), (3, 2, 1), (4, 1, 1)],
            "the worst and the last"
        );
    }
}
