//! Leases and takeover of publications when members join, leave or die.

use std::sync::Arc;

use roster_model::{
    Attributes, Cause, CloseReason, Incarnation, Millis, PublicationId, PublicationState, Tick, Version, limits,
};
use roster_wire::peer::Phase;

use crate::{
    distro::{
        Distro, Tombstone,
        record::{Location, PublicationRecord, RecordNo},
    },
    membership::{Cluster, Members, Transition},
    registry::Registry,
};

/// The lease of a publication without a living owner.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// By how much it was extended, because the client may be at a member that this node does not hear.
    extended: Millis,
    /// Why the connection of its client ended. None if its node was lost.
    pub(super) closed: Option<CloseReason>,
}

impl Lease {
    pub(super) fn new(closed: Option<CloseReason>) -> Self {
        Self { extended: 0, closed }
    }

    /// Why the publication ends with this lease.
    pub(super) fn cause(&self, owner: Incarnation) -> Cause {
        self.closed.map_or(Cause::LeaseOver(owner.node), Cause::ReconnectLeaseOver)
    }
}

/// What the caller of [`Distro::expire`] must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaseAction {
    /// Remove a copy from the registry. Its lease is over.
    Gone(PublicationId, Cause),
    /// Expect the heartbeats of a publication, which this node owns now.
    TakenOver(Location),
}

impl Distro {
    /// How long the publications of a client stay after their owner is gone.
    pub(crate) fn node_lease(&self, client: &Attributes) -> Millis {
        self.leases.node.of(client.sdk())
    }

    /// What is left of the lease of a state. All of it, if it has not begun.
    pub(super) fn remaining_lease(&self, state: &PublicationState) -> Millis {
        self.node_lease(&state.attributes).min(state.lease.unwrap_or(Millis::MAX))
    }

    /// For how long after its removal a publication may still be restored from a journal: a lease, its extension, and the delays.
    pub(super) fn journal_horizon(&self) -> Millis {
        2 * self.leases.node.longest() + 2 * limits::VERIFY_MILLIS
    }

    /// Follows what happened to members. Looks at some publications of other nodes now, and at the rest with the next calls of
    /// [`Distro::expire`]. Returns the cluster as it was, if it changed.
    pub(crate) fn follow(&mut self, now: Tick, registry: &Registry, members: &mut Members) -> Option<Arc<Cluster>> {
        for transition in std::mem::take(&mut members.transitions) {
            match transition {
                Transition::Returned(life) => {
                    self.ended.remove(&life);
                }
                // One that ended before has done so for longer.
                Transition::Confirmed(life) | Transition::Leaving(life) | Transition::Replaced(life) => {
                    self.ended.entry(life).or_insert(now);
                }
                // All leases are over.
                Transition::GivenUp(life) => {
                    self.ended.insert(life, Tick(now.0.saturating_sub(self.leases.node.longest())));
                }
            }
        }
        let before = members.publish()?;
        self.troubled = now;
        if !before.owns_alike(members.cluster()) {
            self.unsettled = Some(RecordNo::default());
            self.settle_some(now, members.cluster(), registry);
        }
        members.hurry_heartbeats(now);
        Some(before)
    }

    fn settle_some(&mut self, now: Tick, cluster: &Cluster, registry: &Registry) {
        let Some(from) = self.unsettled else { return };
        let (some, next) = self.records.stretch(from);
        for number in some {
            let had_lease = self.orphans.get(number).is_some();
            self.settle(now, number, cluster, |distro, record| {
                let (_, client) = record.location.filter(|_| distro.orphans.get(number).is_none())?;
                let lease = distro.node_lease(registry.client(client).attributes());
                #[cfg(feature = "failpoints")]
                let lease = if crate::failpoints::Bug::ForgetLease.is_planted() { 0 } else { lease };
                let ended = distro.ended.get(&record.owner()).copied().unwrap_or(now);
                Some(now.max(ended + lease))
            });
            if !had_lease {
                self.note_lease(now, number);
            }
        }
        self.unsettled = next;
        if next.is_none() {
            let records = &self.records;
            self.ended.retain(|life, _| records.holdings(*life).is_some());
            self.served.retain(|life, _| records.holdings(*life).is_some());
        }
    }

    /// Notes the lease of a publication for the flight recorder, if it has one.
    pub(super) fn note_lease(&mut self, now: Tick, number: RecordNo) {
        let record = self.records.get(number);
        if let Some((location, lease)) = record.location.zip(self.orphans.get(number))
            && let Some(end) = self.orphans.due(number).filter(|end| *end > now)
        {
            self.begun_leases.push((location, end.since(now), lease.cause(record.owner())));
        }
    }

    /// Plans what happens to a copy. If its client is known by its address, another node takes it over. If not, and its owner
    /// is not alive, it stays until the end of its `lease`: none if that is known.
    pub(super) fn settle(
        &mut self,
        now: Tick,
        number: RecordNo,
        cluster: &Cluster,
        lease: impl FnOnce(&Self, &PublicationRecord) -> Option<Tick>,
    ) {
        let record = self.records.get(number);
        if record.owner() == self.this || record.location.is_none() {
            return;
        }
        // Whether this node keeps it on disk depends on whether its owner lives.
        self.records.dirty.mark(number);
        let record = self.records.get(number);
        let is_alive = cluster.is_alive(record.owner());
        if record.id.client.is_address() {
            let is_ours = cluster.responsible(&record.id.client) == self.this.node;
            self.reviews.remove(number);
            if is_ours || !is_alive {
                self.reviews.add(number, (), if is_ours { now } else { now + limits::TAKE_OVER_MILLIS });
            }
        } else if is_alive {
            self.orphans.remove(number);
        } else if let Some(end) = lease(self, record) {
            self.orphans.add(number, Lease::default(), end);
        }
    }

    /// Extends the lease of a known state to the one that its owner's node restored from its journal. Only that node knows until
    /// when the client was connected. The others may have begun the lease earlier, when they had lost the node for a while.
    pub(crate) fn renew_lease(&mut self, now: Tick, state: &PublicationState) {
        let Some(number) = self.records.find(&state.id) else { return };
        let end = now + self.remaining_lease(state);
        if self.orphans.due(number).is_some_and(|due| due < end) {
            let closed = self.orphans.remove(number).and_then(|lease| lease.closed);
            self.orphans.add(number, Lease::new(closed), end);
            self.records.dirty.mark(number);
        }
    }

    /// The version stays. Nothing older brings the publication back, but its owner may return and say that it lives.
    pub(super) fn end_lease(
        &mut self,
        now: Tick,
        number: RecordNo,
        tombstone: Tombstone,
        members: &mut Members,
    ) -> PublicationId {
        let record = self.records.get(number);
        let (id, version, owner) = (record.id.clone(), record.version(), record.owner());
        self.add_tombstone(now, &id, (version, owner, tombstone), members);
        id
    }

    /// This node was asked to change a publication, or heard its client, and owns it from now on. Returns whether another node
    /// owned it before.
    pub(crate) fn claim(
        &mut self,
        now: Tick,
        location: Location,
        (registry, members): (&Registry, &mut Members),
        next: impl FnOnce(Version) -> Version,
    ) -> bool {
        let is_news = self.records.at(location).is_some_and(|number| self.records.get(number).owner() != self.this);
        if is_news {
            self.changed(now, location, (registry, members), next);
            self.counts.claimed += 1;
        }
        is_news
    }

    /// Does what is due; bounded, call it again at [`Distro::next_due`]. `may_go` says whether a publication may be removed
    /// now. If not, it is asked again later.
    pub(crate) fn expire(
        &mut self,
        now: Tick,
        (registry, members): (&Registry, &mut Members),
        mut may_go: impl FnMut(Location) -> bool,
        mut next: impl FnMut(Version) -> Version,
    ) -> Vec<LeaseAction> {
        self.looked = now;
        self.settle_some(now, members.cluster(), registry);
        self.detach_some(now, registry, members);
        let mut due = Vec::new();
        for _ in 0..limits::EXPIRED_PER_POLL {
            let Some((number, ())) = self.reviews.pop_due(now) else { break };
            due.extend(self.review(now, number, (registry, members), &mut next));
        }
        for _ in 0..limits::EXPIRED_PER_POLL {
            let Some((number, mut lease)) = self.orphans.pop_due(now) else { break };
            let record = self.records.get(number);
            let owner = record.owner();
            // Its owner may be back, and not settled yet.
            let Some(location) = record.location.filter(|_| !members.cluster().is_alive(owner)) else { continue };
            let leases = if lease.closed.is_some() { &self.leases.reconnect } else { &self.leases.node };
            let length = leases.of(registry.client(location.1).attributes().sdk());
            if lease.extended < length && members.may_have_successor(now, owner, length) {
                lease.extended += limits::REPAIR_MILLIS;
                self.orphans.add(number, lease, now + limits::REPAIR_MILLIS);
            } else if may_go(location) {
                self.counts.leases_over += 1;
                let cause = lease.cause(owner);
                due.push(LeaseAction::Gone(self.end_lease(now, number, cause.clone().into(), members), cause));
            } else {
                self.orphans.add(number, lease, now + limits::SELF_PRESERVATION_RETRY_MILLIS);
            }
        }
        self.forget_some(now, members);
        due
    }

    /// When the oldest tombstone may be forgotten: early if the cluster stays whole.
    pub(super) fn next_forgotten(&self) -> Option<Tick> {
        let latest = self.tombstones.next_due()?;
        let buried = Tick(latest.0 - limits::TOMBSTONE_MILLIS);
        Some(latest.min(buried.max(self.troubled) + self.journal_horizon()))
    }

    fn forget_some(&mut self, now: Tick, members: &mut Members) {
        if !members.is_whole() {
            self.troubled = now;
        }
        for _ in 0..limits::EXPIRED_PER_POLL {
            let due = self.next_forgotten().filter(|due| *due <= now);
            let Some((number, tombstone)) = due.and_then(|_| self.tombstones.pop_due(Tick(u64::MAX))) else { break };
            if members.all.iter().any(|member| member.progress.is_marked(number)) {
                self.tombstones.add(number, tombstone, now + limits::TOMBSTONE_MILLIS);
            } else {
                self.forget(number, members);
            }
        }
    }

    /// Takes over a copy whose client is known by its address, if this node is responsible for it.
    fn review(
        &mut self,
        now: Tick,
        number: RecordNo,
        (registry, members): (&Registry, &mut Members),
        next: &mut impl FnMut(Version) -> Version,
    ) -> Option<LeaseAction> {
        let record = self.records.get(number);
        let (location, owner, id) = (record.location?, record.owner(), record.id.clone());
        if owner == self.this {
            return None;
        }
        let cluster = members.cluster().clone();
        let (responsible, is_alive) = (cluster.responsible(&id.client), cluster.is_alive(owner));
        if responsible != self.this.node {
            if !is_alive {
                // The node that must take it over may not have it.
                members.get_mut(responsible)?.progress.mark(now, number);
                self.reviews.add(number, (), now + limits::TAKE_OVER_MILLIS);
            }
            return None;
        }
        // Take clients from a live owner only after a full sync with it: either side may be stale.
        let is_synced = members.get_mut(owner.node).is_some_and(|member| member.has_all.is_some());
        if cluster.phase != Phase::Serving || (is_alive && !is_synced) {
            self.reviews.add(number, (), now + limits::REPAIR_MILLIS);
            return None;
        }
        self.claim(now, location, (registry, members), next);
        Some(LeaseAction::TakenOver(location))
    }

    /// When a node of a cluster runs again at the latest. It must notice a pause, whatever happened to its streams meanwhile.
    pub(crate) fn next_look(&self, members: &Members) -> Option<Tick> {
        let has_others = members.phase == Phase::Serving && !members.all.is_empty();
        let own = has_others.then_some(self.looked + limits::OVERSLEPT_MILLIS / 2);
        members.next_heartbeat().into_iter().chain(own).min()
    }

    /// By how much this node is late for what it does at set times: then it did not run. A node that looks all the time, but
    /// does not keep up, did run.
    pub(crate) fn late_by(&self, now: Tick, members: &Members) -> Millis {
        let due = self.next_look(members).into_iter().chain(self.orphans.next_due()).min();
        due.map_or(0, |due| now.since(due.max(self.looked)))
    }

    /// This node did not run for `by` milliseconds. Leases get that time back.
    pub(crate) fn overslept(&mut self, now: Tick, by: Millis) {
        self.looked = now;
        self.orphans.postpone(by);
        self.ended.values_mut().for_each(|since| *since = *since + by);
    }
}
