//! Leases and takeover of publications when members join, leave or die.

use std::sync::Arc;

use roster_model::{
    Attributes, Cause, Millis, PublicationId, PublicationState, Tick, Version, limits,
};
use roster_wire::peer::Phase;

use crate::{
    distro::{
        Distro, Tombstone,
        lease::{Lease, LeaseCause, LeaseExtensions, LeaseTime},
        record::{Location, PublicationRecord, RecordNo},
    },
    membership::{Cluster, Members, Transition},
    registry::Registry,
};

/// What the caller of [`Distro::expire`] must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum LeaseAction {
    /// Remove this replica from the registry, because its lease has ended.
    Gone(PublicationId, Cause),
    /// Expect the heartbeats of a publication, which this node owns now.
    TakenOver(Location),
}

impl Distro {
    /// The milliseconds for which the publications of a client stay after its node is gone. It
    /// depends on the client's SDK, because SDKs need different times to reconnect.
    pub(crate) fn node_down_lease(&self, client: &Attributes) -> Millis {
        self.leases.node.of(client.sdk())
    }

    /// The milliseconds for which a received state may stay without an owner: the rest of its
    /// lease, or a whole lease if that has not begun. Never more than this node would give.
    pub(super) fn remaining_lease(&self, state: &PublicationState) -> Millis {
        let whole = self.node_down_lease(&state.attributes);
        state.lease.map_or(whole, |rest| rest.min(whole))
    }

    /// The milliseconds that another node must still keep a publication. `None` without a lease.
    ///
    /// It includes the extension by an evacuation. A member that restarts at the end of the cut
    /// needs that, because the client may have been moved again just then.
    pub(super) fn lease_to_send(
        &self,
        now: Tick,
        number: RecordNo,
        registry: &Registry,
    ) -> Option<Millis> {
        let lease = *self.orphans.get(number)?;
        let record = self.records.get(number);
        let location @ (_, client) = record.location?;

        let extensions = LeaseExtensions {
            member_missed_until: None,
            evacuated_until: self
                .last_evacuating
                .filter(|until| self.awaits_client(now, *until, location, registry)),
        };
        let sdk = registry.client(client).attributes().sdk();
        let end = self.leases.lease_end(lease, sdk, extensions);

        // A lease that was extended for another reason runs at least until its next check.
        let until_check = self.orphans.due(number)?.since(now);
        Some(end.since(self.lease_time(now)).max(until_check))
    }

    /// Converts a time to the clock of leases.
    pub(super) fn lease_time(&self, at: Tick) -> LeaseTime {
        LeaseTime(self.orphans.elapsed(at))
    }

    /// Gives a publication a lease that ends at `end`, in place of the one that it may have.
    pub(super) fn start_lease(&mut self, number: RecordNo, cause: LeaseCause, end: Tick) {
        let base_end = self.lease_time(end);
        // Remove the timer first, because `add` would keep its earlier due time.
        self.orphans.remove(number);
        self.orphans.add(number, Lease { cause, base_end }, end);
    }

    /// Records whether this node is cut off, and evacuates because of that. Clients may then be at
    /// members that it does not reach, or on their way back, so all leases are extended.
    pub(crate) fn note_cut(&mut self, now: Tick, is_cut_off: bool, is_evacuating: bool) {
        self.is_cut_off = is_cut_off;
        if is_cut_off && is_evacuating {
            self.last_evacuating = Some(self.lease_time(now));
        }
    }

    /// Applies changes of the members: records which incarnations have ended, publishes the new
    /// cluster view, and begins a scan that gives the affected replicas a lease or a new owner.
    /// [`Distro::expire`] continues the scan. Returns the previous view if the view changed.
    ///
    /// A changed view also makes the node heartbeats due early, and delays the early expiry of
    /// tombstones.
    pub(crate) fn apply_transitions(
        &mut self,
        now: Tick,
        registry: &Registry,
        members: &mut Members,
    ) -> Option<Arc<Cluster>> {
        for transition in std::mem::take(&mut members.transitions) {
            match transition {
                Transition::Returned(incarnation) => {
                    self.ended.remove(&incarnation);
                }
                // Keep the earliest end time, because leases count from it.
                Transition::Confirmed(incarnation)
                | Transition::Leaving(incarnation)
                | Transition::Replaced(incarnation) => {
                    self.ended.entry(incarnation).or_insert(now);
                }
                // The member has been silent for longer than any lease. Date its end back, so that
                // no lease is left.
                Transition::GivenUp(incarnation) => {
                    let one_lease_ago = Tick(now.0.saturating_sub(self.leases.node.longest()));
                    self.ended.insert(incarnation, one_lease_ago);
                }
            }
        }

        let before = members.update_cluster_view()?;
        self.last_disruption = now;
        if !before.has_same_owners(members.cluster()) {
            // Restart the scan of all records for leases and takeovers. Later polls continue it.
            self.reconcile_from = Some(RecordNo::default());
            self.reconcile_batch(now, members.cluster(), registry);
        }
        members.hurry_heartbeats(now);
        Some(before)
    }

    /// Continues the scan after a change of the members by one batch of records. At its end,
    /// forgets incarnations that own nothing.
    fn reconcile_batch(&mut self, now: Tick, cluster: &Cluster, registry: &Registry) {
        let Some(from) = self.reconcile_from else {
            return;
        };

        let (batch, next) = self.records.batch_from(from);
        for number in batch {
            if self.orphans.get(number).is_some() {
                // A lease that is running keeps its end.
                self.reconcile(now, number, cluster, |_, _| None);
            } else {
                self.reconcile(now, number, cluster, |distro, record| {
                    let end = distro.node_down_lease_end(now, record, registry)?;
                    let cause = match LeaseCause::of_replica(record.owner(), None) {
                        LeaseCause::NodeLost if end <= now => LeaseCause::NodeGivenUp,
                        cause => cause,
                    };
                    Some((cause, end))
                });
                self.queue_lease_for_trace(now, number);
            }
        }

        self.reconcile_from = next;
        if next.is_none() {
            // The scan is complete. Forget the incarnations that own no records any more.
            let records = &self.records;
            self.ended
                .retain(|incarnation, _| records.totals(*incarnation).is_some());
            self.served
                .retain(|incarnation, _| records.totals(*incarnation).is_some());
        }
    }

    /// When the lease of a dead owner's publication ends. It counts from when this node learned of
    /// the death. `None` for a tombstone.
    fn node_down_lease_end(
        &self,
        now: Tick,
        record: &PublicationRecord,
        registry: &Registry,
    ) -> Option<Tick> {
        let (_, client) = record.location?;
        let lease = self.node_down_lease(registry.client(client).attributes());
        #[cfg(feature = "failpoints")]
        let lease = if crate::failpoints::Bug::ForgetLease.is_planted() {
            0
        } else {
            lease
        };

        let ended = self.ended.get(&record.owner()).copied().unwrap_or(now);
        Some(now.max(ended + lease))
    }

    /// Appends the lease of a publication to `begun_leases`, for the flight recorder. Does nothing
    /// if it has no lease, or the lease is already over.
    pub(super) fn queue_lease_for_trace(&mut self, now: Tick, number: RecordNo) {
        let record = self.records.get(number);
        if let Some((location, lease)) = record.location.zip(self.orphans.get(number))
            && let Some(end) = self.orphans.due(number).filter(|end| *end > now)
        {
            self.begun_leases
                .push((location, end.since(now), lease.cause.expiry(record.owner())));
        }
    }

    /// Sets the timers of a replica to match the current members.
    ///
    /// A replica of an HTTP client is checked for a takeover. A replica of a gRPC client gets a
    /// lease if its owner is dead, and loses the lease if the owner is back. `lease` returns the
    /// cause and the end of the new lease, or None to keep the current one.
    ///
    /// Also marks the replica for the journal, because whether it is saved depends on whether its
    /// owner is alive.
    pub(super) fn reconcile(
        &mut self,
        now: Tick,
        number: RecordNo,
        cluster: &Cluster,
        lease: impl FnOnce(&Self, &PublicationRecord) -> Option<(LeaseCause, Tick)>,
    ) {
        let record = self.records.get(number);
        let is_tombstone = record.location.is_none();
        if record.owner() == self.this || is_tombstone {
            return;
        }
        self.records.dirty.mark(number);

        let record = self.records.get(number);
        let is_alive = cluster.is_alive(record.owner());
        let is_http = record.id.client.is_address();
        if is_http {
            // A check that is already scheduled may be based on former members, so decide anew.
            self.takeovers.remove(number);
            if cluster.responsible(&record.id.client) == self.this.node {
                self.takeovers.add(number, (), now);
            } else if !is_alive {
                // Check later that the responsible node has taken the client over.
                self.takeovers
                    .add(number, (), now + limits::TAKE_OVER_MILLIS);
            }
        } else if is_alive {
            self.orphans.remove(number);
        } else if let Some((cause, end)) = lease(self, record) {
            self.start_lease(number, cause, end);
        }
    }

    /// Extends the lease of a known state to the one that its owner's node restored from its
    /// journal. Only that node knows until when the client was connected. The others may have begun
    /// the lease earlier, when they had lost the node for a while.
    pub(crate) fn renew_lease(&mut self, now: Tick, state: &PublicationState) {
        let Some(number) = self.records.find(&state.id) else {
            return;
        };
        let end = now + self.remaining_lease(state);
        if let Some(lease) = self.orphans.get(number)
            && self.orphans.due(number).is_some_and(|due| due < end)
        {
            self.start_lease(number, lease.cause, end);
            self.records.dirty.mark(number);
        }
    }

    /// Replaces an ownerless publication with a tombstone of the same version, and returns its id.
    /// The version is kept so that the owner can restore the publication if it was only
    /// unreachable.
    pub(super) fn end_lease(
        &mut self,
        now: Tick,
        number: RecordNo,
        tombstone: Tombstone,
        members: &mut Members,
    ) -> PublicationId {
        let record = self.records.get(number);
        let id = record.id.clone();
        let version = record.version();
        let owner = record.owner();
        self.add_tombstone(now, &id, version, owner, tombstone, members);
        id
    }

    /// Makes this node the owner of a publication of an HTTP client, with a version from `next`,
    /// and schedules it for all members. Returns false, and does nothing, if the publication is
    /// unknown or this incarnation already owns it.
    pub(crate) fn claim(
        &mut self,
        now: Tick,
        location: Location,
        registry: &Registry,
        members: &mut Members,
        next: impl FnOnce(Version) -> Version,
    ) -> bool {
        let is_takeover = self
            .records
            .at(location)
            .is_some_and(|number| self.records.get(number).owner() != self.this);
        if is_takeover {
            self.record_write(now, location, registry, members, next);
            self.counts.claimed += 1;
        }
        is_takeover
    }

    /// Does one batch of each kind of timed work: takeovers, detaching, the ends of leases, and
    /// forgetting tombstones. Returns what the caller must do in the registry. Call it again at
    /// [`Distro::next_due`].
    ///
    /// `next` computes the version of a publication that is taken over.
    pub(crate) fn expire(
        &mut self,
        now: Tick,
        registry: &Registry,
        members: &mut Members,
        mut next: impl FnMut(Version) -> Version,
    ) -> Vec<LeaseAction> {
        self.reconcile_batch(now, members.cluster(), registry);
        self.detach_batch(now, registry, members);

        let mut actions = Vec::new();
        for _ in 0..limits::EXPIRED_PER_POLL {
            let Some((number, ())) = self.takeovers.pop_due(now) else {
                break;
            };
            actions.extend(self.try_takeover(now, number, registry, members, &mut next));
        }

        self.end_due_leases(now, registry, members, &mut actions);
        self.forget_expired(now, members);
        actions
    }

    /// Ends or extends one batch of the leases that are due, and appends the removals to `actions`.
    fn end_due_leases(
        &mut self,
        now: Tick,
        registry: &Registry,
        members: &mut Members,
        actions: &mut Vec<LeaseAction>,
    ) {
        // The caller removes each instance under the lock, and one batch can have very many.
        let mut removed_instances = 0;
        for _ in 0..limits::EXPIRED_PER_POLL {
            if removed_instances >= limits::SYNC_INSTANCES {
                break;
            }
            let Some((number, lease)) = self.orphans.pop_due(now) else {
                break;
            };

            let record = self.records.get(number);
            let owner = record.owner();
            let Some((service, client)) = record.location else {
                continue;
            };
            // The owner may have returned, and the scan may not have reached this record yet.
            if members.cluster().is_alive(owner) {
                continue;
            }

            let sdk = registry.client(client).attributes().sdk();
            let is_member_missed = members.may_have_successor(now, owner, self.leases.node.of(sdk));
            let lease_now = self.lease_time(now);
            let extensions = LeaseExtensions {
                member_missed_until: is_member_missed.then(|| lease_now + limits::REPAIR_MILLIS),
                evacuated_until: (self.is_cut_off.then_some(lease_now))
                    .or(self.last_evacuating)
                    .filter(|until| self.awaits_client(now, *until, (service, client), registry)),
            };

            // An extension can end at any time, so an extended lease is checked again soon.
            let left = self
                .leases
                .lease_end(lease, sdk, extensions)
                .since(lease_now);
            if left > 0 {
                let next_check = now + left.min(limits::REPAIR_MILLIS);
                self.orphans.add(number, lease, next_check);
                continue;
            }

            if let Some(publisher) = registry.publisher(service, client) {
                removed_instances += publisher.instances().len();
                // The old publication of a client that has moved expires too, but nothing is lost.
                let has_moved = Self::find_successor(service, &publisher, registry).is_some();
                self.counts.leases_expired += u64::from(!has_moved);
            }
            let cause = lease.cause.expiry(owner);
            let id = self.end_lease(now, number, cause.clone().into(), members);
            actions.push(LeaseAction::Gone(id, cause));
        }
    }

    /// Whether a cut that lasted `until` then can still extend the lease of a publication. It
    /// cannot if the publication has a successor, because its client has then been found.
    fn awaits_client(
        &self,
        now: Tick,
        until: LeaseTime,
        (service, client): Location,
        registry: &Registry,
    ) -> bool {
        // An old cut extends nothing, so it is not worth a search for the successor.
        self.lease_time(now).since(until) < self.leases.node.longest()
            && registry
                .publisher(service, client)
                .is_some_and(|publisher| {
                    Self::find_successor(service, &publisher, registry).is_none()
                })
    }

    /// When the oldest tombstone may be forgotten. That is earlier while all members reach each
    /// other, because then only a journal can still hold the publication.
    pub(super) fn next_tombstone_expiry(&self) -> Option<Tick> {
        let latest = self.tombstones.next_due()?;
        let removed_at = Tick(latest.0 - limits::TOMBSTONE_MILLIS);
        Some(latest.min(removed_at.max(self.last_disruption) + self.journal_horizon))
    }

    /// Forgets a batch of expired tombstones. A tombstone that a member may still lack is kept.
    fn forget_expired(&mut self, now: Tick, members: &mut Members) {
        // Tombstones expire early only after all members have reached each other for a while.
        if !members.is_fully_connected(now) {
            self.last_disruption = now;
        }

        for _ in 0..limits::EXPIRED_PER_POLL {
            let has_expired = self.next_tombstone_expiry().is_some_and(|due| due <= now);
            if !has_expired {
                break;
            }
            // The oldest tombstone may expire before its timer is due.
            let Some((number, tombstone)) = self.tombstones.pop_earliest() else {
                break;
            };

            if self.is_tombstone_needed(now, number, members) {
                self.tombstones
                    .add(number, tombstone, now + limits::TOMBSTONE_MILLIS);
            } else {
                self.forget(number, members);
            }
        }
    }

    /// Whether a tombstone must stay for a member that may not have received it.
    ///
    /// A member that is long gone keeps only the tombstones of HTTP clients from expiring. That
    /// member may have owned such a client, and would publish the client again after a pause. Of a
    /// gRPC client, the member has only a replica, which anti-entropy removes.
    fn is_tombstone_needed(&self, now: Tick, number: RecordNo, members: &Members) -> bool {
        let is_http = self.records.get(number).id.client.is_address();
        members.all.iter().any(|member| {
            member.progress.may_lack(number) && (is_http || !member.is_long_gone(now))
        })
    }

    /// Takes over a replica of an HTTP client if this node is responsible for the client. If
    /// another node is responsible and the owner is dead, sends the replica to that node. Returns
    /// an action only after a takeover.
    ///
    /// Tries again later while this node does not serve, has not synced with a living owner, or
    /// waits for the other node.
    fn try_takeover(
        &mut self,
        now: Tick,
        number: RecordNo,
        registry: &Registry,
        members: &mut Members,
        next: &mut impl FnMut(Version) -> Version,
    ) -> Option<LeaseAction> {
        let record = self.records.get(number);
        let location = record.location?;
        let owner = record.owner();
        let id = record.id.clone();
        if owner == self.this {
            return None;
        }

        let cluster = members.cluster().clone();
        let responsible = cluster.responsible(&id.client);
        let is_alive = cluster.is_alive(owner);
        if responsible != self.this.node {
            if !is_alive {
                // The responsible node may lack the publication that it must take over.
                members
                    .get_mut(responsible)?
                    .progress
                    .schedule_sync(now, number);
                self.takeovers
                    .add(number, (), now + limits::TAKE_OVER_MILLIS);
            }
            return None;
        }

        // Take clients from a live owner only after a full sync with it: either side may be stale.
        let is_synced = members
            .get_mut(owner.node)
            .is_some_and(|member| member.replicas_verified.is_some());
        // A node that hears the others but is not heard gets no heartbeats forwarded. It would
        // expire the instance, and spread that removal after the cut.
        let stays_with_owner = is_alive && (!is_synced || cluster.is_cut_off());
        if cluster.phase != Phase::Serving || stays_with_owner {
            self.takeovers.add(number, (), now + limits::REPAIR_MILLIS);
            return None;
        }

        self.claim(now, location, registry, members, next);
        Some(LeaseAction::TakenOver(location))
    }

    /// When the earliest lease ends. None if no publication has a lease.
    pub(crate) fn next_lease_end(&self) -> Option<Tick> {
        self.orphans.next_due()
    }

    /// Moves the ends of all leases by `by` milliseconds. Time in which this node was paused, or in
    /// which no node served, must not count against clients.
    pub(crate) fn postpone_leases(&mut self, by: Millis) {
        self.orphans.postpone(by);
        self.discount_silences(by);
        for since in self.ended.values_mut() {
            *since = *since + by;
        }
    }
}
