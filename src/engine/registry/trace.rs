//! Collects events of the registry for the flight recorder.
//!
//! An entry shares what the registry had, so that noting it takes a few steps under the node's lock. Whoever takes the entries has
//! them described as [`Event`]s outside of it.

use std::{collections::BTreeMap, sync::Arc};

use compact_str::CompactString;

use crate::{
    engine::registry::{Publisher, Registry, ServiceNo, SharedPublisher, address},
    model::{
        Address, Cause, CommittedChange, CommittedKey, CommittedValue, Event, EventKind, HealthStatus, HybridTime,
        Instance, InstanceDiff, Override, ServiceKey, limits,
    },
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
    Listed(bool),
    /// Something rare, with the instance that it is about.
    Described(Box<(Option<Address>, EventKind)>),
}

impl TraceKind {
    fn of(address: Option<Address>, kind: EventKind) -> Self {
        Self::Described(Box::new((address, kind)))
    }
}

/// A committed change that is about to be applied, and its instance as lists show it until then.
pub(super) struct CommitTrace {
    at: HybridTime,
    service: Arc<ServiceKey>,
    address: Option<Address>,
    kind: EventKind,
    before: Option<Instance>,
}

/// The entries since the last call of [`Registry::take_trace`].
#[derive(Debug, Default)]
pub(super) struct Trace {
    /// Whether somebody takes them.
    is_on: bool,
    /// Why the registry changes now.
    pub(super) cause: Cause,
    entries: Vec<TraceEntry>,
    /// The number of entries and of instances in them.
    weight: usize,
    /// Entries for which there was no room.
    lost: u64,
}

impl Trace {
    fn add(&mut self, at: HybridTime, service: &Arc<ServiceKey>, weight: usize, what: impl FnOnce() -> TraceKind) {
        if !self.is_on {
            return;
        }
        if self.weight >= limits::TRACE {
            self.lost += 1;
            return;
        }
        self.weight += 1 + weight;
        self.entries.push(TraceEntry { at, service: service.clone(), what: what() });
    }

    /// A client publishes `now` instead of `before`.
    pub(super) fn published(
        &mut self,
        at: HybridTime,
        service: &Arc<ServiceKey>,
        before: Option<&SharedPublisher>,
        now: Option<&SharedPublisher>,
    ) {
        // Another site records its own instances.
        if !self.is_on
            || self.cause == Cause::Loaded
            || before.or(now).is_some_and(|one| one.client.id.site().is_some())
        {
            return;
        }
        let weight = [before, now].into_iter().flatten().map(|publisher| publisher.instances().len()).sum();
        let cause = self.cause.clone();
        self.add(at, service, weight, || TraceKind::Published { before: before.cloned(), now: now.cloned(), cause });
    }

    /// The health of an instance changed, because a health check found something out.
    pub(super) fn health_changed(
        &mut self,
        at: HybridTime,
        service: &Arc<ServiceKey>,
        address: &Address,
        status: &HealthStatus,
    ) {
        self.add(at, service, 0, || {
            let HealthStatus { healthy, reason, since, by } = status.clone();
            TraceKind::of(Some(address.clone()), EventKind::Checked { healthy, reason, since, by })
        });
    }

    /// A registration gets what was set on its address before.
    pub(super) fn inherited(&mut self, at: HybridTime, service: &Arc<ServiceKey>, address: Address, value: &Override) {
        self.add(at, service, 0, || TraceKind::of(Some(address), EventKind::Inherited(value.clone())));
    }

    /// The callers of a service get this site from now on, or their own.
    pub(super) fn failover(&mut self, at: HybridTime, service: &Arc<ServiceKey>, site: Option<&str>) {
        if self.cause != Cause::Loaded {
            self.add(at, service, 0, || TraceKind::of(None, EventKind::Failover(site.map(Into::into))));
        }
    }

    /// Lists of services show a service from now on, or not any more.
    pub(super) fn listed(&mut self, at: HybridTime, service: &Arc<ServiceKey>, listed: bool) {
        if self.cause != Cause::Loaded {
            self.add(at, service, 0, || TraceKind::Listed(listed));
        }
    }
}

impl Registry {
    /// From now on [`Registry::take_trace`] returns what happens.
    pub(crate) fn enable_trace(&mut self) {
        self.trace.is_on = true;
    }

    /// Later changes happen for this reason.
    pub(crate) fn set_cause(&mut self, cause: Cause) {
        self.trace.cause = cause;
    }

    /// Why the last change happened.
    pub fn cause(&self) -> &Cause {
        &self.trace.cause
    }

    /// Whether anything happened since the last call of [`Registry::take_trace`].
    pub fn has_trace(&self) -> bool {
        !self.trace.entries.is_empty()
    }

    /// Puts what happened since the last call into `entries`, which must be empty. Returns how many entries were lost since then.
    pub fn take_trace(&mut self, entries: &mut Vec<TraceEntry>) -> u64 {
        debug_assert!(entries.is_empty(), "whoever takes the trace has used the last one");
        std::mem::swap(&mut self.trace.entries, entries);
        self.trace.weight = 0;
        std::mem::take(&mut self.trace.lost)
    }

    /// Notes that the list of a service was pushed or acknowledged.
    pub(crate) fn trace_push(&mut self, service: ServiceNo, event: EventKind) {
        let at = self.next_revision();
        let service = &self.services[service.slot()].key;
        self.trace.add(at, service, 0, || TraceKind::of(None, event));
    }

    /// Begins to note what somebody sets on a service. Instances are noted when they are published.
    pub(super) fn begin_trace(&mut self, change: &CommittedChange) -> Option<CommitTrace> {
        use CommittedChange::{Gone, Put};
        let service = change.service().filter(|_| self.trace.is_on && self.trace.cause != Cause::Loaded)?;
        // A deregistration also ends an override, but its requester did not set anything.
        let by = if let Cause::Committed(by) = &self.trace.cause { by.as_deref().cloned() } else { None };
        let changes = InstanceDiff::default();
        let (address, kind) = match change {
            Put(CommittedValue::Instance { .. }) | Gone(CommittedKey::Instance(..)) => return None,
            Put(CommittedValue::Override { address, value, .. }) => {
                (Some(address), EventKind::Set { value: Some(value.clone()), changes, by })
            }
            Gone(CommittedKey::Override(_, address)) => (Some(address), EventKind::Set { value: None, changes, by }),
            Put(CommittedValue::Drained { address, at, .. }) => {
                (Some(address), EventKind::Drained { at: Some(*at), by })
            }
            Gone(CommittedKey::Drained(_, address)) => (Some(address), EventKind::Drained { at: None, by }),
            _ => (None, EventKind::Configured(by)),
        };
        let (at, before) = (self.next_revision(), self.shown_at(service, address));
        Some(CommitTrace { at, service: Arc::new(service.clone()), address: address.cloned(), kind, before })
    }

    /// Notes a change that was applied, with its effect.
    pub(super) fn end_trace(&mut self, CommitTrace { at, service, address, mut kind, before }: CommitTrace) {
        if let EventKind::Set { changes: effect, .. } = &mut kind
            && let Some((before, now)) = before.zip(self.shown_at(&service, address.as_ref()))
        {
            *effect = changes(&before, &now);
        }
        self.trace.add(at, &service, 0, || TraceKind::of(address, kind));
    }

    fn shown_at(&self, service: &ServiceKey, address: Option<&Address>) -> Option<Instance> {
        Some(self.service(self.find(service)?).lock().instance(address?)?.1)
    }
}

impl TraceEntry {
    /// Describes what happened to each instance.
    pub fn describe(self, mut add: impl FnMut(Event)) {
        let Self { at, service, what } = self;
        let mut of = |address, kind| add(Event { at, ahead: 0, service: Some(service.clone()), address, kind });
        match what {
            TraceKind::Published { before, now, cause } => {
                compare(before.as_deref(), now.as_deref(), &cause, |instance, kind| of(Some(address(instance)), kind));
            }
            TraceKind::Listed(listed) => of(None, EventKind::Listed(listed)),
            TraceKind::Described(event) => of(event.0, event.1),
        }
    }
}

/// Finds out what happened to each instance when a client publishes `now` instead of `before`.
fn compare(
    before: Option<&Publisher>,
    now: Option<&Publisher>,
    cause: &Cause,
    mut add: impl FnMut(&Instance, EventKind),
) {
    let [old, new] = [before, now].map(|publisher| publisher.map_or(&[][..], Publisher::instances));
    let counterparts = Counterparts::new(old, new);
    if let Some(Publisher { client, publication }) = now {
        let published = publication.published;
        // Somebody who registers the same again has started again, see `Registry::register`.
        let is_restart = old == new && before.is_some_and(|before| before.publication.published != published);
        for (place, instance) in new.iter().enumerate() {
            let (client_id, cause) = (client.id.clone(), cause.clone());
            let Some(known) = counterparts.find(old, place, instance).filter(|_| !is_restart) else {
                let agent = client.attributes().agent.clone();
                add(instance, EventKind::Registered { client: client_id, agent, published, cause });
                continue;
            };
            let changes = changes(known, instance);
            if changes != InstanceDiff::default() {
                add(
                    instance,
                    EventKind::Changed { client: client_id.clone(), published, changes, cause: cause.clone() },
                );
            }
            if known.healthy != instance.healthy {
                add(instance, EventKind::Health { client: client_id, healthy: instance.healthy, cause });
            }
        }
    }
    if let Some(Publisher { client, publication }) = before {
        let back = Counterparts::new(new, old);
        let cause = if now.is_some() { &Cause::Instead } else { cause };
        for (place, instance) in old.iter().enumerate() {
            if back.find(new, place, instance).is_none() {
                let (client, published) = (client.id.clone(), publication.published);
                add(
                    instance,
                    EventKind::Ended {
                        client,
                        published,
                        cause: cause.clone(),
                        zone: instance.zone().into(),
                        healthy: instance.healthy,
                    },
                );
            }
        }
    }
}

/// Finds the instance with the same address in another publication. Most are at the same place.
struct Counterparts<'a>(Option<BTreeMap<(&'a str, u16, &'a str), usize>>);

impl<'a> Counterparts<'a> {
    /// To find instances of `of` among `all`.
    fn new(all: &'a [Instance], of: &[Instance]) -> Self {
        let is_alike = all.is_empty() || all.iter().map(Instance::address).eq(of.iter().map(Instance::address));
        Self((!is_alike).then(|| all.iter().enumerate().map(|(place, one)| (one.address(), place)).collect()))
    }

    fn find<'b>(&self, all: &'b [Instance], place: usize, instance: &Instance) -> Option<&'b Instance> {
        match &self.0 {
            None => all.get(place),
            Some(places) => places.get(&instance.address()).map(|place| &all[*place]),
        }
    }
}

fn changes(before: &Instance, now: &Instance) -> InstanceDiff {
    InstanceDiff {
        weight: (before.weight != now.weight).then_some((before.weight, now.weight)),
        enabled: (before.enabled != now.enabled).then_some(now.enabled),
        metadata: if before.metadata == now.metadata { Vec::new() } else { changed_keys(before, now) },
    }
}

/// The keys of labels that were added, changed or removed. Both instances have their labels in the order of the keys.
fn changed_keys(before: &Instance, now: &Instance) -> Vec<CompactString> {
    let (mut old, mut new, mut keys) = (before.metadata.iter().peekable(), now.metadata.iter().peekable(), Vec::new());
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
    use super::*;

    #[test]
    fn changed_labels_are_found() {
        let with = |labels: &[(&str, &str)]| Instance {
            metadata: labels.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect(),
            ..Instance::default()
        };
        let before = with(&[("removed", "1"), ("same", "1"), ("changed", "1")]);
        let now = with(&[("same", "1"), ("changed", "2"), ("added", "1")]);
        assert_eq!(changes(&before, &now).metadata, ["added", "changed", "removed"]);
        assert_eq!(changes(&before, &before), InstanceDiff::default());
    }
}
