//! Leases and takeover of publications when members join, leave or die.

use std::sync::Arc;

use roster_model::{Attributes, Cause, Millis, PublicationId, PublicationState, Tick, Version, limits};
use roster_wire::peer::Phase;

use crate::{
    distro::{
        Distro, Tombstone,
        record::{Location, PublicationRecord, RecordNo},
    },
    membership::{Cluster, Members, Transition},
    registry::Registry,
};

/// How long each SDK may take to notice that its node is gone, to reconnect and to register again, in milliseconds with room to
/// spare.
const LEASE_BY_AGENT: [(&str, Millis); 4] = [
    ("Nacos-Java-Client", 15_000),
    ("Nacos-Go-Client", 15_000),
    ("Nacos-CSharp-Client", 15_000),
    ("Nacos-Rust-Client", 20_000),
];

/// The lease of Python clients, which register again every 30 s, and of unknown ones.
pub(crate) const LONGEST_LEASE_MILLIS: Millis = 35_000;

/// The remaining time of a tombstone when no journal has the publication any more.
pub(super) const OLD_GRAVE: Millis = limits::TOMBSTONE_MILLIS - 2 * LONGEST_LEASE_MILLIS;

/// No node and no journal has a removed publication any more when all members have heard each other for so long since.
const SETTLED_MILLIS: Millis = 2 * LONGEST_LEASE_MILLIS + 2 * limits::VERIFY_MILLIS;

/// How long the publications of a client stay after their owner is gone.
pub(crate) fn lease(client: &Attributes) -> Millis {
    let of = |(agent, lease): (&str, Millis)| client.agent.starts_with(agent).then_some(lease);
    LEASE_BY_AGENT.into_iter().find_map(of).unwrap_or(LONGEST_LEASE_MILLIS)
}

/// What is left of the lease of a state. All of it, if it has not begun.
pub(super) fn remaining_lease(state: &PublicationState) -> Millis {
    lease(&state.attributes).min(state.lease.unwrap_or(Millis::MAX))
}

/// The lease of a publication without a living owner.
#[derive(Debug, Default)]
pub(super) struct Lease {
    /// By how much it was extended, because the client may be at a member that this node does not hear.
    extended: Millis,
}

/// What the caller of [`Distro::expire`] must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaseAction {
    /// Remove a copy from the registry. Its lease is over.
    Gone(PublicationId),
    /// Expect the heartbeats of a publication, which this node owns now.
    TakenOver(Location),
}

impl Distro {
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
                    self.ended.insert(life, Tick(now.0.saturating_sub(LONGEST_LEASE_MILLIS)));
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
            self.settle(now, number, cluster, |distro, record| {
                let (_, client) = record.location.filter(|_| distro.orphans.get(number).is_none())?;
                let lease = lease(registry.client(client).attributes());
                #[cfg(feature = "failpoints")]
                let lease = if crate::failpoints::Bug::ForgetLease.is_planted() { 0 } else { lease };
                let ended = distro.ended.get(&record.owner()).copied().unwrap_or(now);
                Some(now.max(ended + lease))
            });
        }
        self.unsettled = next;
        if next.is_none() {
            let records = &self.records;
            self.ended.retain(|life, _| records.holdings(*life).is_some());
            self.served.retain(|life, _| records.holdings(*life).is_some());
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
        let end = now + remaining_lease(state);
        if self.orphans.due(number).is_some_and(|due| due < end) {
            self.orphans.remove(number);
            self.orphans.add(number, Lease::default(), end);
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
            let Some((number, Lease { extended })) = self.orphans.pop_due(now) else { break };
            let record = self.records.get(number);
            let owner = record.owner();
            // Its owner may be back, and not settled yet.
            let Some(location) = record.location.filter(|_| !members.cluster().is_alive(owner)) else { continue };
            let lease = lease(registry.client(location.1).attributes());
            if extended < lease && members.may_have_successor(now, owner, lease) {
                let extended = extended + limits::REPAIR_MILLIS;
                self.orphans.add(number, Lease { extended }, now + limits::REPAIR_MILLIS);
            } else if may_go(location) {
                self.counts.leases_over += 1;
                due.push(LeaseAction::Gone(self.end_lease(now, number, Cause::LeaseOver(owner.node).into(), members)));
            } else {
                self.orphans.add(number, Lease { extended }, now + limits::SELF_PRESERVATION_RETRY_MILLIS);
            }
        }
        self.forget_some(now, members);
        due
    }

    /// When the oldest tombstone may be forgotten: early if the cluster stays whole.
    pub(super) fn next_forgotten(&self) -> Option<Tick> {
        let latest = self.tombstones.next_due()?;
        let buried = Tick(latest.0 - limits::TOMBSTONE_MILLIS);
        Some(latest.min(buried.max(self.troubled) + SETTLED_MILLIS))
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
