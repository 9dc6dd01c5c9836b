//! Clients that move to another node.
//!
//! A client that reconnects is a new client with new publications. They are the *successors* of the old ones, and hide them in
//! lists. News of both come from different nodes, in any order. The invariant: **no node removes a publication because its
//! client moved, unless it has the successor.**
//!
//! - A removal names the successor that its sender knows, and is sent behind the state of that successor, in the same message.
//! - A node that cannot know whether the client moved removes nothing. It *detaches* the publication, which gets a lease.

use std::{collections::BTreeMap, iter};

use roster_model::{Cause, ClientId, CloseReason, Incarnation, PublicationId, SteadyTime, Tick, limits};

use crate::{
    distro::{Distro, Tombstone, ownership::Lease, record::RecordNo},
    membership::Members,
    registry::{Publisher, Registry, ServiceNo},
};

/// Why and for how long the publications of a client stay after its connection has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientHold {
    /// The earliest time at which the client may have connected elsewhere.
    pub(crate) since: SteadyTime,
    /// The end of the lease.
    pub(crate) until: Tick,
    /// Why the connection ended. None if this node was paused.
    pub(crate) closed: Option<CloseReason>,
}

/// A client whose publications this node gives up.
#[derive(Debug)]
pub(super) struct DetachingClient {
    client: ClientId,
    /// The last service that is done.
    after: Option<ServiceNo>,
    hold: ClientHold,
}

impl Distro {
    /// A life of another node says that it serves at this time.
    pub(crate) fn serves(&mut self, life: Incarnation, at: SteadyTime) {
        let served = self.served.entry(life).or_insert(at);
        *served = at.max(*served);
    }

    /// Gives up the publications of a client whose connection has ended. They get a lease, as if this node had died.
    pub(crate) fn detach(&mut self, client: ClientId, hold: ClientHold) {
        self.detaching.push_back(DetachingClient { client, after: None, hold });
    }

    pub(super) fn detach_some(&mut self, now: Tick, registry: &Registry, members: &mut Members) {
        for _ in 0..limits::EXPIRED_PER_POLL {
            let Some(DetachingClient { client, after, hold }) = self.detaching.front_mut() else { return };
            let client = registry.client_no(client);
            *after = client.and_then(|client| registry.next_published(client, *after));
            let Some(number) = after.zip(client).and_then(|location| self.records.at(location)) else {
                self.detaching.pop_front();
                continue;
            };
            let record = self.records.get(number);
            let (hold, owner) = (*hold, Incarnation::detached(self.this.node, hold.since));
            self.records.put(&record.id.clone(), record.location, record.version(), owner, record.hash());
            self.orphans.add(number, Lease::new(hold.closed), hold.until.max(now));
            self.note_lease(now, number);
            // After a pause that was longer than the lease, the others may have forgotten it, and must not list it again. This node
            // keeps it only until it has caught up with them.
            if hold.until > now || hold.closed.is_some() {
                members.mark(now, number);
            }
        }
    }

    /// The record of what a publisher publishes or published.
    fn record_of(&self, service: ServiceNo, publisher: &Publisher, registry: &Registry) -> Option<RecordNo> {
        let service = registry.service(service).key.clone();
        self.records.find(&PublicationId { client: publisher.client.id.clone(), service })
    }

    /// If `ended` was removed while a publication of the same program hid it, that one is its successor.
    ///
    /// The node of the successor tells all others. Their leases may last longer, and it could not end them later, when its client
    /// deregisters.
    pub(crate) fn name_successor(
        &mut self,
        now: Tick,
        (service, ended): (ServiceNo, &Publisher),
        registry: &Registry,
        members: &mut Members,
    ) {
        let Some(number) = self.record_of(service, ended, registry) else { return };
        let Some(Tombstone { successor: successor @ None, .. }) = self.tombstones.get_mut(number) else { return };
        let others = registry.overlapping(service, &ended.client.id, ended.instances());
        let same = others.iter().filter(|other| other.client.attributes() == ended.client.attributes());
        let shown = same.max_by_key(|other| other.order()).filter(|other| other.order() > ended.order());
        *successor = shown.map(|other| other.client.id.clone());
        if self.successor(number).is_some_and(|successor| self.records.get(successor).owner() == self.this) {
            // A member may get this only when the successor has ended too.
            let cause = self.tombstones.get_mut(number).and_then(|tombstone| tombstone.cause.as_mut());
            cause.filter(|cause| cause.is_lease_over()).into_iter().for_each(|cause| *cause = Cause::Replaced);
            members.mark(now, number);
        }
    }

    /// The living successor of a removed publication. The client may have moved several times.
    pub(super) fn successor(&self, number: RecordNo) -> Option<RecordNo> {
        let next = |number: &RecordNo| {
            let client = self.tombstones.get(*number)?.successor.clone()?;
            self.records.find(&PublicationId { client, service: self.records.get(*number).id.service.clone() })
        };
        let mut successors = iter::successors(next(&number), next).take(limits::SUCCESSORS);
        successors.find(|number| self.records.get(*number).location.is_some())
    }

    /// A client of this node has ended or repeated a publication. Ends the leases of what it published before it moved, so that
    /// this is not shown again. Returns what the caller must remove from the registry.
    pub(crate) fn end_replaced(
        &mut self,
        now: Tick,
        (service, ended): (ServiceNo, &Publisher),
        registry: &Registry,
        members: &mut Members,
    ) -> Vec<PublicationId> {
        let mut replaced = Vec::new();
        for number in self.predecessors((service, ended), registry, members) {
            let tombstone = Tombstone { cause: Some(Cause::Replaced), successor: Some(ended.client.id.clone()) };
            members.mark(now, number);
            replaced.push(self.end_lease(now, number, tombstone, members));
        }
        replaced
    }

    /// The publications without a living owner that share an address with `own`, unless something shows that they are of another client.
    fn predecessors(
        &self,
        (service, own): (ServiceNo, &Publisher),
        registry: &Registry,
        members: &Members,
    ) -> Vec<RecordNo> {
        if self.orphans.is_empty() && members.out_of_touch().next().is_none() {
            return Vec::new();
        }
        let connected = members.clock.at(own.client.since) + limits::STEADY_SKEW_MILLIS;
        // None if a node had several. A client has one connection at a time, so not all of them are its own.
        let mut by_owner: BTreeMap<Incarnation, Option<RecordNo>> = BTreeMap::new();
        for other in registry.overlapping(service, &own.client.id, own.instances()) {
            let Some(number) = self.record_of(service, &other, registry) else { continue };
            let owner = self.records.get(number).owner();
            let is_orphan = self.orphans.get(number).is_some() && !members.cluster().is_alive(owner);
            // Without a majority the death of the owner is not confirmed. If it returns, it corrects this.
            let is_lost =
                is_orphan || (!other.client.id.is_address() && members.out_of_touch().any(|life| life == owner));
            let served = owner.detached_since().or_else(|| self.served.get(&owner).copied());
            let were_both_connected = served.is_some_and(|served| served > connected);
            let is_same_client = other.client.attributes() == own.client.attributes() && !were_both_connected;
            if is_lost && is_same_client && other.order() < own.order() {
                by_owner.entry(owner).and_modify(|one| *one = None).or_insert(Some(number));
            }
        }
        by_owner.into_values().flatten().collect()
    }
}
