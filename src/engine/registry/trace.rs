//! Collects events of the registry for the flight recorder.
//!
//! An entry only holds pointers to the registry's data, so recording it under the node's lock is
//! cheap. The caller that takes the entries turns them into [`Event`]s after it has released the
//! lock.

use std::{collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use roster_model::{
    Address, Cause, CommittedChange, CommittedKey, CommittedValue, Event, EventKind, HybridTime,
    Instance, InstanceDiff, Millis, Requester, ServiceKey, known_name, limits,
};

use crate::registry::{
    ClientNo, Publisher, Registry, ServiceNo, SharedPublisher, address, commit::ServiceCommit,
    service::instances_of, view::InstanceAddress,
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
    used_capacity: usize,
    /// Entries for which there was no room.
    lost: u64,
}

impl Trace {
    /// Appends an entry that refers to `instance_count` instances. If the trace is full, counts the
    /// entry as lost instead. Does nothing while tracing is off.
    fn add(
        &mut self,
        at: HybridTime,
        service: &Arc<ServiceKey>,
        instance_count: usize,
        what: TraceKind,
    ) {
        if self.used_capacity >= limits::TRACE {
            self.lost += 1;
        } else if self.is_on {
            self.used_capacity += 1 + instance_count;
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
        if !self.trace.is_recording() {
            return;
        }
        if let Some(publisher) = before.or(now)
            && publisher.client.id.site().is_some()
        {
            return;
        }

        let before = before.cloned();
        let now = now.cloned();
        let instance_count =
            instances_of(before.as_deref()).len() + instances_of(now.as_deref()).len();
        let cause = self.trace.cause.clone();
        let kind = TraceKind::Published { before, now, cause };
        self.trace
            .add(self.revision, self.key, instance_count, kind);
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
        self.trace.used_capacity = 0;
        std::mem::take(&mut self.trace.lost)
    }

    /// Records for the flight recorder that a publication stays for `lease` milliseconds, and will
    /// then end for `cause`. Starts no lease itself. Skipped if the publication is gone, or the
    /// trace is half full.
    pub(crate) fn trace_lease_start(
        &mut self,
        (service, client): (ServiceNo, ClientNo),
        lease: Millis,
        cause: Cause,
    ) {
        // A failed node may leave more leases than the trace has room for. Leases get only half of
        // the room, so that they do not displace the changes of lists.
        if self.trace.used_capacity >= limits::TRACE / 2 {
            return;
        }
        let Some(publisher) = self.publisher(service, client) else {
            return;
        };

        let at = self.next_revision();
        let instance_count = publisher.instances().len();
        self.trace.add(
            at,
            &self.services[service.slot()].key,
            instance_count,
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
        if is_instance || !self.trace.is_recording() {
            return self.apply_change(change);
        }
        let Some(service) = change.service().cloned() else {
            return self.apply_change(change);
        };

        // Only a committed cause names an operator. A deregistration also ends an override, but
        // its requester did not set anything.
        let by = if let Cause::Committed(by) = &self.trace.cause {
            by.as_deref().cloned()
        } else {
            None
        };
        let (address, mut kind) = operator_event(&change, by);

        // The event of an override also says how the instance has changed for readers.
        let at = self.next_revision();
        let before = self.shown_at(&service, address);
        let address = address.cloned();
        self.apply_change(change);
        if let EventKind::Set { changes, .. } = &mut kind
            && let Some(before) = before
            && let Some(after) = self.shown_at(&service, address.as_ref())
        {
            *changes = difference(&before, &after);
        }

        self.trace.event(at, &Arc::new(service), address, kind);
    }

    /// The instance at an address as readers see it, with overrides and probe results applied.
    /// `None` if there is none, or `address` is `None`.
    fn shown_at(&self, service: &ServiceKey, address: Option<&Address>) -> Option<Instance> {
        let view = self.service(self.find(service)?).lock();
        let (_, instance) = view.instance(address?)?;
        Some(instance)
    }
}

/// The event for a setting that an operator has changed, with the address of its instance if it has
/// one. The caller fills in the effect of an override.
fn operator_event(
    change: &CommittedChange,
    by: Option<Requester>,
) -> (Option<&Address>, EventKind) {
    use CommittedChange::{Gone, Put};

    let changes = InstanceDiff::default();
    match change {
        Put(CommittedValue::Override { address, value, .. }) => {
            let value = Some(value.clone());
            (Some(address), EventKind::Set { value, changes, by })
        }
        Gone(CommittedKey::Override(_, address)) => {
            let value = None;
            (Some(address), EventKind::Set { value, changes, by })
        }
        Put(CommittedValue::Drained { address, at, .. }) => {
            (Some(address), EventKind::Drained { at: Some(*at), by })
        }
        Gone(CommittedKey::Drained(_, address)) => {
            (Some(address), EventKind::Drained { at: None, by })
        }
        _ => (None, EventKind::Configured(by)),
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
            });
        };

        match what {
            TraceKind::Published { before, now, cause } => {
                if let Some(now) = &now {
                    describe_published(before.as_deref(), now, &cause, &mut emit);
                }
                if let Some(before) = &before {
                    describe_ended(before, now.as_deref(), &cause, &mut emit);
                }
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
            TraceKind::Described(event) => {
                let (address, kind) = *event;
                emit(address, kind);
            }
        }
    }
}

/// Emits an event for each instance of the publication `new` that is new, has changed, or has
/// another health than in the client's publication `old`.
fn describe_published(
    old: Option<&Publisher>,
    new: &Publisher,
    cause: &Cause,
    emit: &mut dyn FnMut(Option<Address>, EventKind),
) {
    let client = &new.client.id;
    let published = new.publication.published;
    // After a restart of the client all instances count as new, see `Registry::register`.
    let old = old.filter(|old| !new.publication.is_restart_of(&old.publication));
    let mut old_instances = InstanceFinder::new(old);

    for (position, instance) in new.instances().iter().enumerate() {
        let Some(old_instance) = old_instances.find(position, instance) else {
            let registered = EventKind::Registered {
                client: client.clone(),
                agent: new.client.attributes().agent.clone(),
                published,
                cause: cause.clone(),
            };
            emit(Some(address(instance)), registered);
            continue;
        };

        let changes = difference(old_instance, instance);
        if changes != InstanceDiff::default() {
            let changed = EventKind::Changed {
                client: client.clone(),
                published,
                changes,
                cause: cause.clone(),
            };
            emit(Some(address(instance)), changed);
        }

        if old_instance.healthy != instance.healthy {
            let health = EventKind::Health {
                client: client.clone(),
                healthy: instance.healthy,
                cause: cause.clone(),
            };
            emit(Some(address(instance)), health);
        }
    }
}

/// Emits an event for each instance of the publication `old` that is not in the client's
/// publication `new`.
fn describe_ended(
    old: &Publisher,
    new: Option<&Publisher>,
    cause: &Cause,
    emit: &mut dyn FnMut(Option<Address>, EventKind),
) {
    // If the client still publishes something, it has registered that instead.
    let cause = if new.is_some() {
        &Cause::Instead
    } else {
        cause
    };
    let client_app = known_name(&old.client.attributes().app).unwrap_or_default();
    let mut new_instances = InstanceFinder::new(new);

    for (position, instance) in old.instances().iter().enumerate() {
        if new_instances.find(position, instance).is_none() {
            let ended = EventKind::Ended {
                client: old.client.id.clone(),
                published: old.publication.published,
                cause: cause.clone(),
                zone: instance.zone().into(),
                app: instance.application().unwrap_or_default().into(),
                client_app: client_app.into(),
                healthy: instance.healthy,
            };
            emit(Some(address(instance)), ended);
        }
    }
}

/// Finds the instances of one publication by their address.
struct InstanceFinder<'a> {
    instances: &'a [Instance],
    /// Empty until a search needs it.
    index: BTreeMap<InstanceAddress<'a>, &'a Instance>,
}

impl<'a> InstanceFinder<'a> {
    fn new(publisher: Option<&'a Publisher>) -> Self {
        Self {
            instances: instances_of(publisher),
            index: BTreeMap::new(),
        }
    }

    /// The instance with the address of `other`. Tries `position` first, because most batches keep
    /// their order.
    fn find(&mut self, position: usize, other: &'a Instance) -> Option<&'a Instance> {
        if let Some(instance) = self.instances.get(position)
            && instance.address() == other.address()
        {
            return Some(instance);
        }

        if self.index.is_empty() {
            for instance in self.instances {
                self.index.insert(instance.address(), instance);
            }
        }
        self.index.get(&other.address()).copied()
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
        test_support::newest_publication,
    };

    /// The events when a replica of the ports 1 and 2 is changed, each with its port.
    fn events_of(change: impl FnOnce(&mut Publication)) -> Vec<(u16, EventKind)> {
        let mut registry = Registry::new(NodeSettings::DEFAULT.registry);
        let mut publication = newest_publication(Published::Batch([1, 2].map(instance).into()));
        registry.replicate(&"a".into(), &key("s"), publication.clone());
        registry.enable_trace();
        change(&mut publication);
        registry.replicate(&"a".into(), &key("s"), publication);
        let mut events = Vec::new();
        for entry in registry.trace.entries {
            entry.describe(|event| {
                events.push((event.address.expect("of an instance").port, event.kind));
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
