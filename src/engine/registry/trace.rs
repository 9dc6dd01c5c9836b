//! Collects events of the registry for the flight recorder.
//!
//! An entry only holds pointers to the registry's data, so recording it under the node's lock is
//! cheap. The caller that takes the entries turns them into [`Event`]s after it has released the
//! lock.

use std::{cell::LazyCell, collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use roster_model::{
    Address, Cause, CommittedChange, CommittedKey, CommittedValue, Event, EventKind, HybridTime,
    Instance, InstanceDiff, Millis, ServiceKey, limits,
};

use crate::registry::{
    ClientNo, Publisher, Registry, ServiceNo, SharedPublisher, address, commit::ServiceCommit,
};

/// Something that happened to a service.
#[derive(Clone, Debug)]
pub struct TraceEntry {
    at: HybridTime,
    service: Arc<ServiceKey>,
    what: TraceKind,
}

#[derive(Clone, Debug)]
enum TraceKind {
    /// A client publishes `now` instead of `before`.
    Published {
        before: Option<SharedPublisher>,
        now: Option<SharedPublisher>,
        cause: Cause,
    },
    /// A publication got a lease.
    Held {
        publisher: SharedPublisher,
        lease: Millis,
        cause: Cause,
    },
    /// A rare event that is built right away, with the address of its instance, if it is about an
    /// instance.
    Described(Box<(Option<Address>, EventKind)>),
}

/// The entries since the last call of [`Registry::take_trace`].
#[derive(Debug, Default)]
pub(super) struct Trace {
    /// Whether a flight recorder takes the entries. If not, nothing is recorded.
    is_on: bool,
    /// Why the registry changes now.
    pub(super) cause: Cause,
    entries: Vec<TraceEntry>,
    /// The number of entries plus the instances in them. It is limited by [`limits::TRACE`].
    weight: usize,
    /// Entries for which there was no room.
    lost: u64,
}

impl Trace {
    /// Appends an entry that refers to `weight` instances. If the trace is full, counts the entry
    /// as lost instead. Does nothing while tracing is off.
    fn add(&mut self, at: HybridTime, service: &Arc<ServiceKey>, weight: usize, what: TraceKind) {
        if self.weight >= limits::TRACE {
            self.lost += 1;
        } else if self.is_on {
            self.weight += 1 + weight;
            self.entries.push(TraceEntry {
                at,
                service: service.clone(),
                what,
            });
        }
    }

    /// Records for the flight recorder an event of a service, or of its instance at `address`. Does
    /// nothing while tracing is off, and counts the event as lost if the trace is full.
    pub(super) fn event(
        &mut self,
        at: HybridTime,
        key: &Arc<ServiceKey>,
        address: Option<Address>,
        kind: EventKind,
    ) {
        self.add(at, key, 0, TraceKind::Described(Box::new((address, kind))));
    }

    /// Whether the current change is recorded. Data that a starting node loads is not, because
    /// those changes happened earlier.
    fn is_recording(&self) -> bool {
        self.is_on && self.cause != Cause::Loaded
    }
}

impl ServiceCommit<'_> {
    /// Records that a client publishes `now` instead of `before`. Instances of linked sites are
    /// skipped, because each site records its own.
    pub(super) fn trace_publisher(
        &mut self,
        before: Option<&SharedPublisher>,
        now: Option<&SharedPublisher>,
    ) {
        if self.trace.is_recording()
            && before
                .or(now)
                .is_none_or(|one| one.client.id.site().is_none())
        {
            let weight = [before, now]
                .into_iter()
                .flatten()
                .map(|publisher| publisher.instances().len())
                .sum();
            let before = before.cloned();
            let now = now.cloned();
            let cause = self.trace.cause.clone();
            self.trace.add(
                self.revision,
                self.key,
                weight,
                TraceKind::Published { before, now, cause },
            );
        }
    }

    /// Records an event of this commit for the flight recorder, unless tracing is off or the change
    /// only loads existing data. `address` is `None` if the event is about the whole service.
    pub(super) fn trace_event(&mut self, address: Option<Address>, kind: EventKind) {
        if self.trace.is_recording() {
            self.trace.event(self.revision, self.key, address, kind);
        }
    }
}

impl Registry {
    /// Starts collecting events for the flight recorder. The caller must fetch them with
    /// [`Registry::take_trace`].
    pub(crate) fn enable_trace(&mut self) {
        self.trace.is_on = true;
    }

    /// Sets the cause that the flight recorder shows for all following changes, until the next
    /// call.
    pub(crate) fn set_cause(&mut self, cause: Cause) {
        self.trace.cause = cause;
    }

    /// The cause of the current changes, as last set by [`Registry::set_cause`].
    pub(crate) fn cause(&self) -> &Cause {
        &self.trace.cause
    }

    /// Whether events wait for the flight recorder to fetch them with [`Registry::take_trace`].
    pub(crate) fn has_trace(&self) -> bool {
        !self.trace.entries.is_empty()
    }

    /// Moves the events that were collected for the flight recorder into `entries`, which must be
    /// empty. Returns how many were lost since the last call because the trace was full.
    pub(crate) fn take_trace(&mut self, entries: &mut Vec<TraceEntry>) -> u64 {
        debug_assert!(
            entries.is_empty(),
            "whoever takes the trace has used the last one"
        );
        std::mem::swap(&mut self.trace.entries, entries);
        self.trace.weight = 0;
        std::mem::take(&mut self.trace.lost)
    }

    /// Records for the flight recorder that a publication stays for `lease` milliseconds, and will
    /// then end for `cause`. Starts no lease itself. Skipped if the publication is gone, or the
    /// trace is half full.
    pub(crate) fn trace_hold(
        &mut self,
        (service, client): (ServiceNo, ClientNo),
        lease: Millis,
        cause: Cause,
    ) {
        // A failed node may leave more leases than the trace has room for. Leases get only half of
        // the room, so that they do not displace the changes of lists.
        let Some(publisher) = self
            .publisher(service, client)
            .filter(|_| self.trace.weight < limits::TRACE / 2)
        else {
            return;
        };
        let at = self.next_revision();
        let weight = publisher.instances().len();
        self.trace.add(
            at,
            &self.services[service.slot()].key,
            weight,
            TraceKind::Held {
                publisher,
                lease,
                cause,
            },
        );
    }

    /// Records for the flight recorder that the list of a service was pushed or acknowledged.
    pub(crate) fn trace_push(&mut self, service: ServiceNo, event: EventKind) {
        let at = self.next_revision();
        self.trace
            .event(at, &self.services[service.slot()].key, None, event);
    }

    /// Applies a committed change, and records what an operator set on the service or its
    /// instances. Persistent instances are not recorded here, but when they are published.
    pub(super) fn apply_traced(&mut self, change: CommittedChange) {
        use CommittedChange::{Gone, Put};
        let is_instance = matches!(
            change,
            Put(CommittedValue::Instance { .. }) | Gone(CommittedKey::Instance(..))
        );
        let Some(service) = change
            .service()
            .filter(|_| !is_instance && self.trace.is_recording())
            .cloned()
        else {
            return self.apply_change(change);
        };
        // A deregistration also ends an override, but its requester did not set anything.
        let by = if let Cause::Committed(by) = &self.trace.cause {
            by.as_deref().cloned()
        } else {
            None
        };
        let changes = InstanceDiff::default();
        let (address, mut kind) = match &change {
            Put(CommittedValue::Override { address, value, .. }) => (
                Some(address),
                EventKind::Set {
                    value: Some(value.clone()),
                    changes,
                    by,
                },
            ),
            Gone(CommittedKey::Override(_, address)) => (
                Some(address),
                EventKind::Set {
                    value: None,
                    changes,
                    by,
                },
            ),
            Put(CommittedValue::Drained { address, at, .. }) => {
                (Some(address), EventKind::Drained { at: Some(*at), by })
            }
            Gone(CommittedKey::Drained(_, address)) => {
                (Some(address), EventKind::Drained { at: None, by })
            }
            _ => (None, EventKind::Configured(by)),
        };
        let at = self.next_revision();
        let before = self.shown_at(&service, address);
        let address = address.cloned();
        self.apply_change(change);
        if let EventKind::Set { changes, .. } = &mut kind
            && let Some((before, now)) = before.zip(self.shown_at(&service, address.as_ref()))
        {
            *changes = difference(&before, &now);
        }
        self.trace.event(at, &Arc::new(service), address, kind);
    }

    /// The instance at an address as readers see it, with overrides and probe results applied.
    /// `None` if there is none, or `address` is `None`.
    fn shown_at(&self, service: &ServiceKey, address: Option<&Address>) -> Option<Instance> {
        Some(
            self.service(self.find(service)?)
                .lock()
                .instance(address?)?
                .1,
        )
    }
}

impl TraceEntry {
    /// Turns the entry into events for the flight recorder, and passes each to `add`. One entry may
    /// affect many instances.
    pub fn describe(self, mut add: impl FnMut(Event)) {
        let Self { at, service, what } = self;
        let mut emit = |address, kind| {
            add(Event {
                at,
                ahead: 0,
                service: Some(service.clone()),
                address,
                kind,
            })
        };
        match what {
            TraceKind::Published { before, now, cause } => {
                compare(
                    before.as_deref(),
                    now.as_deref(),
                    &cause,
                    |instance, kind| {
                        emit(Some(address(instance)), kind);
                    },
                );
            }
            TraceKind::Held {
                publisher,
                lease,
                cause,
            } => {
                let held = EventKind::Held {
                    client: publisher.client.id.clone(),
                    lease,
                    cause,
                };
                for instance in publisher.instances() {
                    emit(Some(address(instance)), held.clone());
                }
            }
            TraceKind::Described(event) => emit(event.0, event.1),
        }
    }
}

/// Calls `add` with an event for each instance that was registered, changed or ended, or whose
/// health changed, when a client's publication went from `before` to `now`. `None` stands for no
/// publication.
fn compare(
    before: Option<&Publisher>,
    now: Option<&Publisher>,
    cause: &Cause,
    mut add: impl FnMut(&Instance, EventKind),
) {
    let [old, new] = [before, now].map(|publisher| publisher.map_or(&[][..], Publisher::instances));
    let in_old = by_address(old);
    let in_new = by_address(new);
    if let Some(Publisher {
        client,
        publication,
    }) = now
    {
        let published = publication.published;
        // Somebody who registers the same again has started again, see `Registry::register`.
        let is_restart =
            before.is_some_and(|before| publication.is_restart_of(&before.publication));
        for (place, instance) in new.iter().enumerate() {
            let client_id = client.id.clone();
            let cause = cause.clone();
            let Some(known) = in_old(place, instance).filter(|_| !is_restart) else {
                let agent = client.attributes().agent.clone();
                add(
                    instance,
                    EventKind::Registered {
                        client: client_id,
                        agent,
                        published,
                        cause,
                    },
                );
                continue;
            };
            let changes = difference(known, instance);
            if changes != InstanceDiff::default() {
                add(
                    instance,
                    EventKind::Changed {
                        client: client_id.clone(),
                        published,
                        changes,
                        cause: cause.clone(),
                    },
                );
            }
            if known.healthy != instance.healthy {
                add(
                    instance,
                    EventKind::Health {
                        client: client_id,
                        healthy: instance.healthy,
                        cause,
                    },
                );
            }
        }
    }
    if let Some(Publisher {
        client,
        publication,
    }) = before
    {
        let cause = if now.is_some() {
            &Cause::Instead
        } else {
            cause
        };
        for (_, instance) in old
            .iter()
            .enumerate()
            .filter(|(place, instance)| in_new(*place, instance).is_none())
        {
            let client = client.id.clone();
            let published = publication.published;
            let zone = instance.zone().into();
            let ended = EventKind::Ended {
                client,
                published,
                cause: cause.clone(),
                zone,
                healthy: instance.healthy,
            };
            add(instance, ended);
        }
    }
}

/// Returns a function that finds the instance in `all` with the same address as a given instance.
/// It tries the given position first, and builds an index only if that fails, because most batches
/// keep their order.
fn by_address<'a>(all: &'a [Instance]) -> impl Fn(usize, &'a Instance) -> Option<&'a Instance> {
    let index = LazyCell::new(|| {
        all.iter()
            .map(|one| (one.address(), one))
            .collect::<BTreeMap<_, _>>()
    });
    move |place, other| {
        all.get(place)
            .filter(|one| one.address() == other.address())
            .or_else(|| index.get(&other.address()).copied())
    }
}

/// How the weight, the `enabled` flag and the labels of an instance changed. Health has its own
/// event.
fn difference(before: &Instance, now: &Instance) -> InstanceDiff {
    InstanceDiff {
        weight: (before.weight != now.weight).then_some((before.weight, now.weight)),
        enabled: (before.enabled != now.enabled).then_some(now.enabled),
        metadata: if before.metadata == now.metadata {
            Vec::new()
        } else {
            changed_keys(before, now)
        },
    }
}

/// The keys of labels that were added, changed or removed. Both instances have their labels in the
/// order of the keys.
fn changed_keys(before: &Instance, now: &Instance) -> Vec<CompactString> {
    let mut old = before.metadata.iter().peekable();
    let mut new = now.metadata.iter().peekable();
    let mut keys = Vec::new();
    loop {
        let key = match (old.peek(), new.peek()) {
            (None, None) => return keys,
            (Some((key, _)), None) | (None, Some((key, _))) => *key,
            (Some((old, _)), Some((new, _))) => *old.min(new),
        };
        let [before, now] = [&mut old, &mut new].map(|labels| labels.next_if(|(of, _)| *of == key));
        if before != now {
            keys.push(key.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use roster_model::{Publication, Published};

    use super::*;
    use crate::{
        node::NodeSettings,
        registry::tests::{instance, key},
    };

    /// The events when a replica of the ports 1 and 2 is changed, each with its port.
    fn events_of(change: impl FnOnce(&mut Publication)) -> Vec<(u16, EventKind)> {
        let mut registry = Registry::new(NodeSettings::DEFAULT.registry);
        let mut publication = Publication::newest(Published::Batch([1, 2].map(instance).into()));
        registry.replicate(&"a".into(), &key("s"), publication.clone());
        registry.enable_trace();
        change(&mut publication);
        registry.replicate(&"a".into(), &key("s"), publication);
        let mut events = Vec::new();
        for entry in registry.trace.entries {
            entry.describe(|event| {
                events.push((event.address.expect("of an instance").port, event.kind))
            });
        }
        events
    }

    #[test]
    fn a_new_rank_is_no_registration() {
        assert_eq!(events_of(|one| one.rerank(one.rank.next())), []);
        let again = events_of(|one| one.published = one.published.next());
        assert!(matches!(
            again[..],
            [
                (1, EventKind::Registered { .. }),
                (2, EventKind::Registered { .. })
            ]
        ));
    }

    #[test]
    fn an_instance_is_found_at_another_place_of_its_batch() {
        let events = events_of(|one| one.content = Published::Batch([2, 3].map(instance).into()));
        assert!(
            matches!(
                events[..],
                [
                    (3, EventKind::Registered { .. }),
                    (1, EventKind::Ended { .. })
                ]
            ),
            "{events:?}"
        );
    }

    #[test]
    fn changed_labels_are_found() {
        let with = |labels: &[(&str, &str)]| Instance {
            metadata: labels
                .iter()
                .map(|(key, value)| ((*key).into(), (*value).into()))
                .collect(),
            ..Instance::default()
        };
        let before = with(&[("removed", "1"), ("same", "1"), ("changed", "1")]);
        let now = with(&[("same", "1"), ("changed", "2"), ("added", "1")]);
        assert_eq!(
            difference(&before, &now).metadata,
            ["added", "changed", "removed"]
        );
        assert_eq!(difference(&before, &before), InstanceDiff::default());
    }
}
