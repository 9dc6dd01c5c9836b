//! Clients that move to another node.
//!
//! A client that reconnects is a new client with new publications. They are the *successors* of the
//! old ones, and hide them in lists. News of both come from different nodes, in any order. The
//! invariant: **no node removes a publication because its client moved, unless it has the
//! successor.**
//!
//! - A removal names the successor that its sender knows, and is sent behind the state of that
//!   successor, in the same message.
//! - A node that cannot know whether the client moved removes nothing. It *detaches* the
//!   publication, which gets a lease.

use std::collections::BTreeMap;

use roster_model::{
    Cause, ClientId, CloseReason, Incarnation, PublicationId, SteadyTime, Tick, limits,
};

use crate::{
    distro::{
        Distro, Tombstone,
        lease::LeaseCause,
        record::{Location, RecordNo},
    },
    membership::{Contact, Members},
    registry::{Publisher, Registry, ServiceNo},
};

/// Why and for how long the publications of a client stay after its connection has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientHold {
    /// The earliest time at which the client may have connected elsewhere.
    pub(crate) since: SteadyTime,
    /// The end of the lease.
    pub(crate) until: Tick,
    /// Why the connection ended.
    pub(crate) cause: LeaseCause,
}

/// A disconnected client whose publications are being detached, one batch in each poll.
#[derive(Debug)]
pub(super) struct DetachingClient {
    client: ClientId,
    /// The last service whose publication is detached. None before the first.
    after: Option<ServiceNo>,
    hold: ClientHold,
}

impl DetachingClient {
    /// Advances to the client's next publication. `None` after the last one.
    fn next_publication(&mut self, registry: &Registry) -> Option<Location> {
        let client = registry.client_no(&self.client)?;
        let service = registry.next_published(client, self.after)?;
        self.after = Some(service);
        Some((service, client))
    }
}

impl Distro {
    /// Records that a peer incarnation still accepted clients at the time `at`. A client that had
    /// connected to this node before then did not come here because that peer failed. So it is
    /// never taken for the successor of a client of that peer.
    pub(crate) fn record_serving(&mut self, incarnation: Incarnation, at: SteadyTime) {
        let served = self.served.entry(incarnation).or_insert(at);
        *served = at.max(*served);
    }

    /// Schedules the detaching of all publications of a disconnected client. They lose their owner
    /// and get a lease, as if this node had died, so that they stay listed while the client
    /// reconnects.
    pub(crate) fn detach(&mut self, client: ClientId, hold: ClientHold) {
        self.detaching.push_back(DetachingClient {
            client,
            after: None,
            hold,
        });
    }

    /// Detaches the next batch of the publications that [`Self::detach`] has scheduled, and tells
    /// the members.
    pub(super) fn detach_batch(&mut self, now: Tick, registry: &Registry, members: &mut Members) {
        for _ in 0..limits::EXPIRED_PER_POLL {
            let Some(detaching) = self.detaching.front_mut() else {
                return;
            };
            let hold = detaching.hold;
            let location = detaching.next_publication(registry);
            let Some(number) = location.and_then(|location| self.records.at(location)) else {
                // This client has nothing more to detach.
                self.detaching.pop_front();
                continue;
            };

            // Only the owner changes. The version stays, because the client has written nothing.
            let record = self.records.get(number);
            let owner = Incarnation::detached(self.this.node, hold.since);
            self.records.put(
                &record.id.clone(),
                record.location,
                record.version(),
                owner,
                record.hash(),
            );
            self.start_lease(number, hold.cause, hold.until.max(now));
            self.queue_lease_for_trace(now, number);

            // After a pause that was longer than the lease, the others may have forgotten it, and
            // must not list it again. This node keeps it only until it has caught up with them.
            let expired_during_pause = hold.cause == LeaseCause::NodePaused && hold.until <= now;
            if !expired_during_pause {
                members.schedule_sync(now, number);
            }
        }
    }

    /// The record or tombstone of a publisher's publication for `service`. `None` if Distro has
    /// neither.
    fn record_of(
        &self,
        service: ServiceNo,
        publisher: &Publisher,
        registry: &Registry,
    ) -> Option<RecordNo> {
        let service = registry.service(service).key.clone();
        self.records.find(&PublicationId {
            client: publisher.client.id.clone(),
            service,
        })
    }

    /// Records in the tombstone of `ended` which publication succeeds it: the one of the same
    /// program that hid it in lists.
    ///
    /// If this node owns the successor, it sends the tombstone to all members. Their leases of
    /// `ended` may last longer, and the old instance would reappear there when the client
    /// deregisters.
    pub(crate) fn name_successor(
        &mut self,
        now: Tick,
        service: ServiceNo,
        ended: &Publisher,
        registry: &Registry,
        members: &mut Members,
    ) {
        let Some(number) = self.record_of(service, ended, registry) else {
            return;
        };
        let Some(tombstone) = self.tombstones.get_mut(number) else {
            return;
        };
        if tombstone.successor.is_some() {
            return;
        }

        tombstone.successor = Self::find_successor(service, ended, registry);

        if let Some(successor) = self.successor(number)
            && self.records.get(successor).owner() == self.this
        {
            // The successor may have ended too by the time the tombstone is sent. The cause still
            // shows that the client moved.
            if let Some(tombstone) = self.tombstones.get_mut(number)
                && let Some(cause) = &mut tombstone.cause
                && cause.is_lease_over()
            {
                *cause = Cause::Replaced;
            }
            members.schedule_sync(now, number);
        }
    }

    /// The newest client of the same program that published one of the instances of `ended` after it.
    pub(crate) fn find_successor(
        service: ServiceNo,
        ended: &Publisher,
        registry: &Registry,
    ) -> Option<ClientId> {
        let others = registry.overlapping(service, &ended.client.id, ended.instances());
        let newest = others
            .iter()
            .filter(|other| ended.is_predecessor_of(other))
            .max_by_key(|other| other.order())?;
        Some(newest.client.id.clone())
    }

    /// Whether the application of `own` has published one of its instances over a connection that
    /// it has lost, or whose node is unreachable.
    ///
    /// A connection that the client closed itself does not count. Otherwise an application that
    /// restarts quickly would get one lease after the other.
    pub(crate) fn has_lost_predecessor(
        &self,
        service: ServiceNo,
        own: &Publisher,
        registry: &Registry,
        members: &Members,
    ) -> bool {
        let is_lost = |number: RecordNo| match self.orphans.get(number) {
            Some(lease) => lease.cause != LeaseCause::Closed(CloseReason::StreamEnded),
            None => members.is_out_of_contact(self.records.get(number).owner()),
        };

        let others = registry.overlapping(service, &own.client.id, own.instances());
        others.iter().any(|other| {
            let record = self.records.at((service, other.client.number));
            other.client.attributes() == own.client.attributes() && record.is_some_and(is_lost)
        })
    }

    /// The publication that replaced a removed one when its client reconnected. Follows the chain
    /// of tombstones, because the client may have moved several times. `None` if no existing
    /// publication is found within [`limits::SUCCESSORS`] steps.
    pub(super) fn successor(&self, mut number: RecordNo) -> Option<RecordNo> {
        for _ in 0..limits::SUCCESSORS {
            let client = self.tombstones.get(number)?.successor.clone()?;
            let service = self.records.get(number).id.service.clone();
            number = self.records.find(&PublicationId { client, service })?;
            if self.records.get(number).location.is_some() {
                return Some(number);
            }
        }
        None
    }

    /// Ends the leases of what a local client published over earlier connections, because it has
    /// now removed or overwritten the same addresses (`ended`). Otherwise the old instances would
    /// reappear. Returns the publications that the caller must remove from the registry.
    ///
    /// Their tombstones have `cause`, name the client as the successor, and are scheduled for all
    /// members.
    pub(crate) fn end_replaced(
        &mut self,
        now: Tick,
        service: ServiceNo,
        ended: &Publisher,
        cause: &Cause,
        registry: &Registry,
        members: &mut Members,
    ) -> Vec<PublicationId> {
        let mut replaced = Vec::new();
        for number in self.predecessors(service, ended, registry, members) {
            let tombstone = Tombstone {
                cause: Some(cause.clone()),
                successor: Some(ended.client.id.clone()),
            };
            members.schedule_sync(now, number);
            replaced.push(self.end_lease(now, number, tombstone, members));
        }
        replaced
    }

    /// The cause with which the lease of a publication will end. `None` if it has no lease.
    pub(crate) fn lease_cause(&self, location: Location) -> Option<Cause> {
        let number = self.records.at(location)?;
        let lease = self.orphans.get(number)?;
        Some(lease.cause.expiry(self.records.get(number).owner()))
    }

    /// Ends the lease of a publication whose address another program has taken, and tells all
    /// members. Returns what the caller must remove from the registry, or `None` if the publication
    /// has a living owner.
    pub(crate) fn end_reused(
        &mut self,
        now: Tick,
        location: Location,
        members: &mut Members,
    ) -> Option<PublicationId> {
        let number = self.records.at(location)?;
        if members.cluster().is_alive(self.records.get(number).owner()) {
            return None;
        }
        members.schedule_sync(now, number);
        Some(self.end_lease(now, number, Cause::AddressReused.into(), members))
    }

    /// The publications that the client of `own` probably made over earlier connections: they are
    /// older, share an address and the client attributes with `own`, and their owner is dead or
    /// unreachable. An owner with several candidates contributes none.
    fn predecessors(
        &self,
        service: ServiceNo,
        own: &Publisher,
        registry: &Registry,
        members: &Members,
    ) -> Vec<RecordNo> {
        // Usually no publication has lost its owner.
        if self.orphans.is_empty() && members.are_all_current() {
            return Vec::new();
        }

        // The latest possible time, because the steady clocks of the nodes differ a little.
        let own_connected_at = members.clock.at(own.client.since) + limits::STEADY_SKEW_MILLIS;
        // The candidate of each former owner. None if it had several: a client has one connection
        // at a time, so some of them belong to another process, and it is unknown which.
        let mut by_owner: BTreeMap<Incarnation, Option<RecordNo>> = BTreeMap::new();
        for other in registry.overlapping(service, &own.client.id, own.instances()) {
            let Some(number) = self.record_of(service, &other, registry) else {
                continue;
            };
            let owner = self.records.get(number).owner();
            if !self.has_lost_owner(number, owner, &other.client.id, members) {
                continue;
            }

            // Two connections that were open at the same time belong to different processes.
            let other_served_at = owner
                .detached_since()
                .or_else(|| self.served.get(&owner).copied());
            let were_both_connected = other_served_at.is_some_and(|at| at > own_connected_at);
            let is_same_client =
                other.client.attributes() == own.client.attributes() && !were_both_connected;
            let is_earlier_connection = is_same_client && other.order() < own.order();
            if is_earlier_connection {
                by_owner
                    .entry(owner)
                    .and_modify(|candidate| *candidate = None)
                    .or_insert(Some(number));
            }
        }

        by_owner.into_values().flatten().collect()
    }

    /// Whether the `owner` of a record of `client` is dead or, for a gRPC client, unreachable.
    fn has_lost_owner(
        &self,
        number: RecordNo,
        owner: Incarnation,
        client: &ClientId,
        members: &Members,
    ) -> bool {
        let is_orphan = self.orphans.get(number).is_some() && !members.cluster().is_alive(owner);
        // Without a majority the death of the owner is not confirmed. If it returns, it
        // corrects this.
        let is_unreachable = !client.is_address()
            && members
                .contact(owner)
                .is_some_and(|contact| contact != Contact::Current);
        is_orphan || is_unreachable
    }
}
