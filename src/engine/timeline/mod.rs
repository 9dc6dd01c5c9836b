//! For `roster explain`: merges the recorded events of all nodes into one timeline, and describes
//! it in plain sentences. Start at [`Timeline::new`].
//!
//! Most events are recorded by several nodes. They are the same if they have the same identity,
//! such as the time of a registration, which is the same on all nodes. The node of the client knows
//! best why something happened.

mod acks;
mod answer;
mod end;
mod operator;
mod sentence;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

pub use acks::AckState;
use acks::AckWaits;
pub use answer::{Clue, ExplainScope, InstanceState, answer};
use compact_str::CompactString;
pub use end::{InstanceEnd, InstanceEndReason, InstanceKey};
pub use operator::describe_operation;
use roster_model::{
    Address, Cause, ClientId, Event, EventKind, Fingerprint, HybridTime, Language, Millis, NodeId,
    ServiceKey,
};
pub use sentence::{span, time};

/// The same setting or state, recorded by two nodes within this time, is one event. Registrations
/// are identified exactly.
const SAME_EVENT_MILLIS: Millis = 15_000;

/// The events that one node recorded.
#[derive(Clone, Debug)]
pub struct NodeEvents {
    /// The node.
    pub node: NodeId,
    /// Its main address.
    pub address: CompactString,
    /// The events, in any order.
    pub events: Vec<Event>,
}

/// An event, merged from all nodes that recorded it.
#[derive(Clone, Debug, PartialEq)]
pub struct TimelineEvent {
    /// When the first node recorded it.
    pub at: HybridTime,
    /// How far that was ahead of the clock of that node, in milliseconds.
    ahead: Millis,
    /// None if it is about nodes.
    pub service: Option<Arc<ServiceKey>>,
    /// None if it is about the whole service, or about nodes.
    pub address: Option<Address>,
    /// What happened, as the node says that knows it best.
    pub kind: EventKind,
    /// The node of the client, if it is known.
    pub home: Option<CompactString>,
    /// The nodes that recorded it, and when.
    pub seen: Vec<(CompactString, HybridTime)>,
    /// When the last subscriber acknowledged the new list, and how many subscribers there were.
    pub ack_state: Option<AckState>,
    /// The client whose registration of the same address is hidden from now on, or shown again.
    pub other: Option<ClientId>,
}

/// The merged events, the oldest first.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Timeline {
    /// The language of the sentences.
    pub language: Language,
    /// What happened.
    pub moments: Vec<TimelineEvent>,
    /// How each instance ended that may be missing.
    ends: BTreeMap<InstanceKey, InstanceEnd>,
    /// The main addresses of nodes.
    names: BTreeMap<NodeId, CompactString>,
}

impl Timeline {
    /// Merges the events that the nodes recorded into one timeline for `roster explain`. An event
    /// that several nodes recorded appears once. Also works out when subscribers acknowledged each
    /// change, and how each instance ended. `names` has the addresses of nodes that recorded
    /// nothing.
    pub fn new(
        sources: Vec<NodeEvents>,
        names: impl IntoIterator<Item = (NodeId, CompactString)>,
    ) -> Self {
        let mut timeline = Self::default();
        timeline.names.extend(names);
        timeline.merge(sources);
        timeline.follow_registrations();
        timeline
    }

    /// Adds the events of all nodes in the order of their times.
    fn merge(&mut self, sources: Vec<NodeEvents>) {
        let mut events = Vec::new();
        for source in sources {
            self.names.insert(source.node, source.address.clone());
            for event in source.events {
                events.push((source.address.clone(), event));
            }
        }
        // Events from a clock that was behind go last, so that another node's record sets the time.
        events.sort_by_key(|(_, event)| (is_before_its_cause(event), event.at));

        // Pushes and acks are not shown by themselves, but with the changes that they are about.
        let mut by_identity = BTreeMap::new();
        let mut acks = AckWaits::default();
        for (node, event) in events {
            let is_about_pushes = acks.consume_push_event(&node, &event);
            if !is_about_pushes {
                self.add(node, event, &mut by_identity);
            }
        }
        for moment in &mut self.moments {
            moment.ack_state = acks.ack_state(moment);
        }
    }

    /// Drops the events and instance ends of the services that `matches` rejects. Events about
    /// nodes stay.
    pub fn retain(&mut self, matches: impl Fn(&ServiceKey) -> bool) {
        self.ends.retain(|(service, _), _| matches(service));
        self.moments.retain(|moment| {
            moment
                .service
                .as_ref()
                .is_none_or(|service| matches(service))
        });
    }

    /// Drops the events about nodes that precede the first event about a service or an instance, so
    /// that an explanation of instances begins with them. If there is no such event, drops all
    /// events.
    pub fn drop_leading_node_events(&mut self) {
        let first = self
            .moments
            .iter()
            .find(|moment| moment.service.is_some())
            .map(|moment| moment.at);
        self.moments
            .retain(|moment| first.is_some_and(|first| moment.at >= first));
    }

    /// Adds an event that `node` recorded, or merges it with the same event from another node and
    /// keeps the better known cause. `by_identity` has the index of the last event of each
    /// identity.
    fn add(&mut self, node: CompactString, event: Event, by_identity: &mut BTreeMap<u64, usize>) {
        let identity = identity_hash(&event);
        let home = home(&event.kind, &node, &self.names);

        if let Some(identity) = identity
            && let Some(index) = by_identity.get(&identity)
        {
            let moment = &mut self.moments[*index];
            let is_near = event.at.millis().abs_diff(moment.at.millis()) <= SAME_EVENT_MILLIS;
            let is_other_node = moment.seen.iter().all(|(other, _)| *other != node);
            if is_other_node && (has_unique_identity(&event.kind) || is_near) {
                if certainty(&event.kind) > certainty(&moment.kind) {
                    moment.home = home.or(moment.home.take());
                    moment.kind = event.kind;
                }
                moment.seen.push((node, event.at));
                return;
            }
        }

        if let Some(identity) = identity {
            by_identity.insert(identity, self.moments.len());
        }
        self.moments.push(TimelineEvent {
            at: event.at,
            ahead: event.ahead,
            service: event.service,
            address: event.address,
            kind: event.kind,
            home,
            seen: vec![(node, event.at)],
            ack_state: None,
            other: None,
        });
    }
}

impl TimelineEvent {
    /// When the event happened by the wall clock of the first node that recorded it, in
    /// milliseconds since 1970. Show this time to people, because the hybrid time `at` may be
    /// ahead.
    pub fn clock(&self) -> Millis {
        self.at.millis().saturating_sub(self.ahead)
    }

    /// When the last subscriber acknowledged the new list, in milliseconds since 1970. `None` if
    /// there was no push, or an ack is outstanding or was missed.
    pub fn acknowledged(&self) -> Option<Millis> {
        let AckState::Done { at, missed: 0, .. } = self.ack_state? else {
            return None;
        };
        Some(at.millis().saturating_sub(self.ahead))
    }
}

/// Whether an event is dated more than [`SAME_EVENT_MILLIS`] before the registration that it is
/// about. The recording node's clock was behind then, so the event's time must not decide the
/// order.
fn is_before_its_cause(event: &Event) -> bool {
    let (EventKind::Registered { published, .. }
    | EventKind::Changed { published, .. }
    | EventKind::Ended { published, .. }) = &event.kind
    else {
        return false;
    };
    event.at.millis() + SAME_EVENT_MILLIS < published.millis()
}

/// A hash by which the records of one event on different nodes are matched; `None` if only one node
/// records it.
fn identity_hash(event: &Event) -> Option<u64> {
    let mut hash = Fingerprint::default();
    if let Some(service) = &event.service {
        hash.service(service);
    }
    if let Some(Address { ip, port, cluster }) = &event.address {
        hash.text(ip);
        hash.text(cluster);
        hash.number(u64::from(*port));
    }

    // `kind` is an arbitrary tag that keeps the hashes of different kinds of events apart. A text
    // and a number tell the events of one kind apart.
    let (kind, text, number) = match &event.kind {
        EventKind::Registered {
            client, published, ..
        } => (1, client.as_str(), published.0),
        EventKind::Changed {
            client, published, ..
        } => (2, client.as_str(), published.0),
        // The other nodes may end the lease of a registration before its client ends it. These are
        // two events, so they get different tags.
        EventKind::Ended {
            client,
            published,
            cause,
            ..
        } => match cause.original() {
            Cause::LeaseOver(_) | Cause::Replaced | Cause::AddressReused => {
                (12, client.as_str(), published.0)
            }
            _ if cause.is_of_predecessor() => (16, client.as_str(), published.0),
            _ => (3, client.as_str(), published.0),
        },
        EventKind::Health {
            client, healthy, ..
        } => (4, client.as_str(), u64::from(*healthy)),
        EventKind::Checked { since, .. } => (5, "", since.0),
        EventKind::Drained { at: Some(at), .. } => (6, "", at.0),
        EventKind::Set { value, .. } => {
            // Zero stands for a removed override, so the times begin at one.
            let set_at = value.as_ref().map_or(0, |value| value.at.next().0);
            (7, "", set_at)
        }
        EventKind::Drained { at: None, .. } => (8, "", 0),
        EventKind::Maintenance(maintenance) => (20, "", maintenance.at.0),
        EventKind::MaintenanceEnded(_) => (21, "", 0),
        EventKind::Listed(listed) => (9, "", u64::from(*listed)),
        EventKind::Configured(_) => (10, "", 0),
        EventKind::Member(address, change) => (11, address.as_str(), *change as u64),
        EventKind::Failover(site) => (13, site.as_deref().unwrap_or_default(), 0),
        EventKind::StandbyAdded(site) => (15, site.as_str(), 0),
        EventKind::Held { client, .. } => (14, client.as_str(), 0),
        EventKind::Inherited(_)
        | EventKind::Pushed { .. }
        | EventKind::Acknowledged { .. }
        | EventKind::Started
        | EventKind::Stopping
        | EventKind::Lost(_) => {
            return None;
        }
    };

    hash.text(text);
    hash.number(kind);
    hash.number(number);
    Some(hash.finish())
}

/// Whether an equal [`identity_hash`] proves that two records are of the same event. Other kinds
/// can repeat with the same hash, so their records must also be close in time.
fn has_unique_identity(kind: &EventKind) -> bool {
    matches!(
        kind,
        EventKind::Registered { .. }
            | EventKind::Changed { .. }
            | EventKind::Ended { .. }
            | EventKind::Checked { .. }
            | EventKind::Drained { at: Some(_), .. }
    )
}

/// Ranks how well a node's record explains an event. The record with the highest rank is shown: the
/// node where the event happened outranks those that only received it.
fn certainty(kind: &EventKind) -> u8 {
    match kind.cause() {
        Some(cause) if !cause.is_replicated() => 4,
        Some(cause)
            if matches!(
                cause.original(),
                Cause::Unknown | Cause::SuccessorEnded(None)
            ) =>
        {
            1
        }
        Some(Cause::Reported(_, Some(_))) => 3,
        Some(
            Cause::LeaseOver(_)
            | Cause::ReconnectLeaseOver(_)
            | Cause::Replaced
            | Cause::SuccessorEnded(_)
            | Cause::AddressReused
            | Cause::Committed(_),
        ) => 2,
        _ => 0,
    }
}

/// The address of the client's node, as far as the cause of an event that `node` recorded reveals
/// it.
fn home(
    kind: &EventKind,
    node: &CompactString,
    names: &BTreeMap<NodeId, CompactString>,
) -> Option<CompactString> {
    match kind.cause()? {
        Cause::Reported(home, _) | Cause::LeaseOver(home) => names.get(home).cloned(),
        cause if cause.is_replicated() => None,
        _ => Some(node.clone()),
    }
}
