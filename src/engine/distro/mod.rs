//! Replicates ephemeral instances to all nodes (Nacos `DistroProtocol` with
//! `DistroClientDataProcessor`).
//!
//! A publication is what one client publishes for one service. It has a version, and an owner,
//! which is the only node that changes it. This module keeps a record with that metadata for each
//! publication. The instances stay in the registry, and are read when they are sent.
//! `docs/design/distro.md` specifies the protocol: read it first.
//!
//! An older state never replaces a newer one. Publications of a dead node stay until their lease
//! ends. Anti-entropy compares digests with the owner every few seconds, and resends only what
//! differs. Work on all publications is done in batches, so each call is bounded.
//!
//! `progress.rs` has the delayed sync tasks for each member, and `responsible_node.rs` hashes HTTP
//! clients to their owners. `sync.rs` builds the messages, and `verify.rs` is anti-entropy.
//! `ownership.rs` starts leases and takeovers, `lease.rs` computes when a lease ends, and
//! `handover.rs` has the rules for clients that move. `journal.rs` selects what is persisted.
//! `silence.rs` carries the silence of an HTTP client from one owner to the next.

mod digest;
mod handover;
mod journal;
mod lease;
mod ownership;
pub(crate) mod progress;
mod record;
pub(crate) mod responsible_node;
mod silence;
mod sync;
#[cfg(test)]
mod tests;
mod verify;

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

pub(crate) use handover::ClientHold;
use handover::DetachingClient;
pub use journal::JournalBatch;
pub(crate) use lease::LeaseCause;
use lease::{Lease, LeaseTime};
pub use lease::{LeaseSettings, SdkLeases};
pub(crate) use ownership::LeaseAction;
use record::{Location, RecordNo, RecordTable};
use roster_model::{
    Cause, ClientId, Incarnation, Millis, PublicationId, PublicationState, SteadyTime, Tick,
    Version, limits,
};

use crate::{membership::Members, registry::Registry, task::DelayedTasks};

/// The gauges and counters of Distro, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DistroCounts {
    /// Publications, and tombstones.
    pub records: usize,
    /// Publications without a living owner.
    pub orphans: usize,
    /// Publications that are gone and remembered.
    pub tombstones: usize,
    /// Unsent or unacknowledged changes, summed over all members.
    pub pending: usize,
    /// States sent.
    pub sent: u64,
    /// Received states that were applied.
    pub taken: u64,
    /// Received states that were older than the local ones.
    pub stale: u64,
    /// Messages with states that were not acknowledged in time.
    pub timeouts: u64,
    /// Digests that showed a difference.
    pub differences: u64,
    /// Publications sent or removed because digests differed.
    pub repaired: u64,
    /// Digests that differed although the contents did not.
    pub repaired_nothing: u64,
    /// Publications whose lease ran out before their client had registered them again.
    pub leases_expired: u64,
    /// Publications of HTTP clients that this node took over from other nodes.
    pub claimed: u64,
}

/// How a received state compares with the local one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StateComparison {
    /// The state is about a client of this node, which no other node can know better.
    Ours,
    /// The state has the local version, and does not replace the local state.
    Known,
    /// The local state is newer.
    Older,
    /// The received state is newer.
    Newer,
}

/// The memory of a removed publication. It keeps a delayed older state from bringing the
/// publication back.
#[derive(Debug)]
struct Tombstone {
    /// Why it ended. None if nobody said that.
    cause: Option<Cause>,
    /// The client whose publication took over its addresses.
    successor: Option<ClientId>,
}

impl From<Cause> for Tombstone {
    fn from(cause: Cause) -> Self {
        Self {
            cause: Some(cause),
            successor: None,
        }
    }
}

/// The versions and owners of all publications.
#[derive(Debug)]
pub(crate) struct Distro {
    this: Incarnation,
    pub(crate) leases: LeaseSettings,
    /// The leases that began since the node last took them for the flight recorder, each with its
    /// length and its cause.
    pub(crate) begun_leases: Vec<(Location, Millis, Cause)>,
    records: RecordTable,
    /// Publications without a living owner, due at the end of their lease.
    orphans: DelayedTasks<RecordNo, Lease>,
    /// Removed publications, each due at the latest time to forget it.
    tombstones: DelayedTasks<RecordNo, Tombstone>,
    /// Replicas of HTTP clients, each due when this node must check whether to take it over.
    takeovers: DelayedTasks<RecordNo, ()>,
    /// Publications of HTTP clients whose heartbeats are missing, each with the length that its
    /// silence had at the due time. The start would not do, as it may be before this node's start.
    silences: DelayedTasks<RecordNo, Millis>,
    /// Disconnected clients whose publications are still to be detached.
    detaching: VecDeque<DetachingClient>,
    /// For each peer incarnation, when it last reported that it accepts clients.
    served: BTreeMap<Incarnation, SteadyTime>,
    /// For each dead or leaving incarnation, when this node learned of its end. Leases count from
    /// that time.
    ended: BTreeMap<Incarnation, Tick>,
    /// The cursor of the scan over all records that follows a change of the members. None if no
    /// scan runs.
    reconcile_from: Option<RecordNo>,

    /// The last time at which the members changed or could not all reach each other. Tombstones are
    /// kept longer after that.
    last_disruption: Tick,
    /// For how many milliseconds the tombstone of a removed publication is needed.
    ///
    /// A node that restarts may restore the publication from its journal, and only the tombstone
    /// proves that this copy is outdated. The copy lives until its lease ends. Two rounds of
    /// digests are added for the nodes to notice the difference.
    journal_horizon: Millis,
    /// Whether this node serves and is cut off.
    is_cut_off: bool,
    /// The last time at which this node was evacuating because of a cut.
    last_evacuating: Option<LeaseTime>,
    counts: DistroCounts,
}

/// Builds the id of the publication at a location of the registry. The id shares its names with the
/// registry instead of copying them, which saves a third of the memory of a replica.
fn shared_id((service, client): Location, registry: &Registry) -> PublicationId {
    PublicationId {
        client: registry.client(client).id.clone(),
        service: registry.service(service).key.clone(),
    }
}

impl Distro {
    /// The empty state of the incarnation `this`.
    pub(crate) fn new(this: Incarnation, leases: LeaseSettings) -> Self {
        Self {
            this,
            leases,
            begun_leases: Vec::new(),
            records: RecordTable::default(),
            orphans: DelayedTasks::default(),
            tombstones: DelayedTasks::default(),
            takeovers: DelayedTasks::default(),
            silences: DelayedTasks::default(),
            detaching: VecDeque::new(),
            served: BTreeMap::new(),
            ended: BTreeMap::new(),
            reconcile_from: None,

            last_disruption: Tick::default(),
            journal_horizon: leases.longest_stay() + 2 * limits::VERIFY_MILLIS,
            is_cut_off: false,
            last_evacuating: None,
            counts: DistroCounts::default(),
        }
    }

    /// The current gauges and counters, for metrics.
    pub(crate) fn counts(&self, members: &Members) -> DistroCounts {
        DistroCounts {
            records: self.records.len(),
            orphans: self.orphans.len(),
            tombstones: self.tombstones.len(),
            pending: members
                .all
                .iter()
                .map(|member| member.progress.behind())
                .sum(),
            ..self.counts
        }
    }

    /// The number of publications that this incarnation does not own, including those without a
    /// living owner.
    pub(crate) fn replica_count(&self) -> usize {
        self.records.living() - self.owned_by(self.this)
    }

    /// How many publications an incarnation owns.
    pub(crate) fn owned_by(&self, incarnation: Incarnation) -> usize {
        self.records
            .totals(incarnation)
            .map_or(0, |totals| totals.count)
    }

    /// Records a write by a local client: this node becomes the owner, and a sync task is scheduled
    /// for each member. `next` computes the new version from the previous one.
    ///
    /// Cancels the lease, tombstone or pending takeover of the publication, if it has one.
    pub(crate) fn record_write(
        &mut self,
        now: Tick,
        location: Location,
        registry: &Registry,
        members: &mut Members,
        next: impl FnOnce(Version) -> Version,
    ) {
        let id = shared_id(location, registry);
        let previous = self
            .version(&id)
            .unwrap_or(Version::initial(self.this.node));
        let version = next(previous);
        let number = self
            .records
            .put(&id, Some(location), version, self.this, None);

        self.orphans.remove(number);
        self.tombstones.remove(number);
        self.takeovers.remove(number);
        members.schedule_sync(now, number);
    }

    /// Records that a local client no longer publishes for a service, and schedules the tombstone
    /// for all members. `next` computes the new version from the previous one.
    pub(crate) fn record_removal(
        &mut self,
        now: Tick,
        location: Location,
        members: &mut Members,
        cause: &Cause,
        next: impl FnOnce(Version) -> Version,
    ) {
        let Some(number) = self.records.at(location) else {
            return;
        };
        let record = self.records.get(number);
        let id = record.id.clone();
        let version = next(record.version());
        self.replace_with_tombstone(now, &id, version, cause, members);
    }

    /// Replaces whatever is known of a publication with a tombstone of this node, and schedules
    /// that for all members.
    pub(crate) fn replace_with_tombstone(
        &mut self,
        now: Tick,
        id: &PublicationId,
        version: Version,
        cause: &Cause,
        members: &mut Members,
    ) {
        self.add_tombstone(now, id, version, self.this, cause.clone().into(), members);
    }

    /// Decides how a received state relates to the local one. `from_owner` is false if a third node
    /// relayed the state, or if it comes from the journal. Changes nothing.
    pub(crate) fn compare_state(
        &self,
        state: &PublicationState,
        from_owner: bool,
        registry: &Registry,
    ) -> StateComparison {
        let client = &state.id.client;
        let Some(number) = self.records.find(&state.id) else {
            if state.owner == self.this
                || (!client.is_address() && self.has_connection(client, registry))
            {
                return StateComparison::Ours;
            }
            return StateComparison::Newer;
        };
        let record = self.records.get(number);

        // No other node knows better what this incarnation wrote, or what its gRPC clients publish.
        let is_own_write = state.owner == self.this && !record.owner().is_detached();
        let is_published_here = record.owner() == self.this && record.location.is_some();
        if is_own_write || (is_published_here && !client.is_address()) {
            return StateComparison::Ours;
        }

        match state.version.cmp(&record.version()) {
            std::cmp::Ordering::Less => StateComparison::Older,
            std::cmp::Ordering::Greater => StateComparison::Newer,
            std::cmp::Ordering::Equal => self.compare_same_version(number, state, from_owner),
        }
    }

    /// Orders two states with the same version (exceptions 4 to 6 of the merge rule).
    ///
    /// Only clients cause new versions. So within one version a publication is first owned, then
    /// perhaps detached, and finally removed at the end of its lease.
    fn compare_same_version(
        &self,
        number: RecordNo,
        state: &PublicationState,
        from_owner: bool,
    ) -> StateComparison {
        let record = self.records.get(number);
        let is_owned = !record.owner().is_detached();

        // The owner corrects a damaged copy, or returns after the lease.
        let is_corrected =
            is_owned && from_owner && record.hash() != Some(digest::fingerprint(state));
        // The owner has lost the client's connection.
        let is_detached = is_owned && record.location.is_some() && state.owner.is_detached();
        // That a lease ran out elsewhere is not enough: that node may have lost the owner much
        // earlier than this one.
        let is_replaced = state.is_replaced() && self.orphans.get(number).is_some();
        if is_corrected || is_detached || is_replaced {
            return StateComparison::Newer;
        }

        // The sender still waits for a client that this node has seen move.
        let is_leased = state.publication.is_some() && state.lease.is_some();
        if is_leased && self.end_cause(&state.id).is_some_and(Cause::is_replacement) {
            return StateComparison::Older;
        }
        StateComparison::Known
    }

    /// Whether a client that publishes something is connected to this node. All its publications
    /// have one owner then, so it is enough to look at one.
    fn has_connection(&self, client: &ClientId, registry: &Registry) -> bool {
        let one = registry
            .client_no(client)
            .and_then(|client| Some((registry.next_published(client, None)?, client)));
        one.is_some_and(|location| self.owns(location))
    }

    /// The version of a publication or of its tombstone. `None` if this node has neither.
    pub(crate) fn version(&self, id: &PublicationId) -> Option<Version> {
        self.records
            .find(id)
            .map(|number| self.records.get(number).version())
    }

    /// The owner of a publication. `None` if it is unknown or removed.
    pub(crate) fn owner(&self, id: &PublicationId) -> Option<Incarnation> {
        let record = self.records.get(self.records.find(id)?);
        record.location?;
        Some(record.owner())
    }

    /// Whether this node owns a publication.
    pub(crate) fn owns(&self, location: Location) -> bool {
        self.records
            .at(location)
            .is_some_and(|number| self.records.get(number).owner() == self.this)
    }

    /// Records a state from another node or the journal that the registry has just applied, and
    /// starts its lease or takeover if it needs one. `location` is its place in the registry, or
    /// None if the state is a removal.
    ///
    /// Cancels this node's pending sync tasks for the publication, because its owner sends the
    /// newer state itself.
    pub(crate) fn record_replica(
        &mut self,
        now: Tick,
        state: &PublicationState,
        location: Option<Location>,
        registry: &Registry,
        members: &mut Members,
    ) {
        self.counts.taken += 1;
        // A state without a location in the registry is a removal.
        let Some(location) = location else {
            let tombstone = Tombstone {
                cause: state.ended.clone(),
                successor: state.successor.clone(),
            };
            self.add_tombstone(
                now,
                &state.id,
                state.version,
                state.owner,
                tombstone,
                members,
            );
            if let Some(number) = self.records.find(&state.id) {
                members.cancel_sync(number);
            }
            return;
        };

        let number = self.records.put(
            &shared_id(location, registry),
            Some(location),
            state.version,
            state.owner,
            Some(digest::fingerprint(state)),
        );
        self.tombstones.remove(number);

        self.adopt_silence(now, number, state);
        self.reconcile_received(now, number, state, members);

        // A change that was still waiting to be sent from here is superseded.
        members.cancel_sync(number);
    }

    /// Sets the timers of a replica that has just arrived. If its owner is dead, it gets the lease
    /// that `state` has left.
    fn reconcile_received(
        &mut self,
        now: Tick,
        number: RecordNo,
        state: &PublicationState,
        members: &Members,
    ) {
        // Later news of a client never shorten its lease.
        let sent_end = now + self.remaining_lease(state);
        let current_end = self.orphans.due(number).unwrap_or(now);
        self.orphans.remove(number);

        let cause = LeaseCause::of_replica(state.owner, state.ended.as_ref());
        let lease = (cause, sent_end.max(current_end));
        self.reconcile(now, number, members.cluster(), |_, _| Some(lease));
    }

    /// The state of a publication as it is sent to other nodes. Also enters its hash into the
    /// digest, if that is still to do. `None` if there is neither a publication nor a tombstone.
    pub(crate) fn state(
        &mut self,
        now: Tick,
        id: &PublicationId,
        registry: &Registry,
    ) -> Option<Arc<PublicationState>> {
        let number = self.records.find(id)?;
        Some(self.build_state(now, number, registry))
    }

    /// Why a publication ended, as far as this node knows and remembers it.
    pub(crate) fn end_cause(&self, id: &PublicationId) -> Option<&Cause> {
        self.tombstones.get(self.records.find(id)?)?.cause.as_ref()
    }

    /// Replaces the record of a publication with a tombstone, and cancels its lease and takeover.
    /// If `owner` is this incarnation, schedules the tombstone for all members. Does not change the
    /// registry.
    ///
    /// A node without other members forgets the record instead. Beyond [`limits::TOMBSTONES`], the
    /// oldest tombstone is dropped.
    fn add_tombstone(
        &mut self,
        now: Tick,
        id: &PublicationId,
        version: Version,
        owner: Incarnation,
        tombstone: Tombstone,
        members: &mut Members,
    ) {
        let number = self.records.put(id, None, version, owner, None);
        self.orphans.remove(number);
        self.takeovers.remove(number);
        self.silences.remove(number);
        if members.is_alone() {
            // There is no member to tell of the removal.
            self.forget(number, members);
            return;
        }

        // Remove the timer first, because `add` would keep its earlier due time.
        self.tombstones.remove(number);
        self.tombstones
            .add(number, tombstone, now + limits::TOMBSTONE_MILLIS);
        if owner == self.this {
            members.schedule_sync(now, number);
        }

        // Beyond the limit the oldest tombstone goes, even if it is not due yet.
        if self.tombstones.len() > limits::TOMBSTONES
            && let Some((oldest, _)) = self.tombstones.pop_earliest()
        {
            self.forget(oldest, members);
        }
    }

    /// Deletes a record with its timers and sync tasks, so that its number can be reused.
    fn forget(&mut self, number: RecordNo, members: &mut Members) {
        self.orphans.remove(number);
        self.tombstones.remove(number);
        self.takeovers.remove(number);
        members.cancel_sync(number);
        self.records.remove(number);
    }

    /// When [`Distro::expire`] must run next: at the earliest end of a lease or tombstone, or the
    /// earliest takeover. At once while a scan of the records or the detaching of a client is
    /// unfinished.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        if self.reconcile_from.is_some() || !self.detaching.is_empty() {
            return Some(Tick(0));
        }

        let tasks = [
            self.orphans.next_due(),
            self.next_tombstone_expiry(),
            self.takeovers.next_due(),
        ];
        tasks.into_iter().flatten().min()
    }

    /// Panics if records, tombstones and timers disagree with each other or with the registry.
    pub(crate) fn assert_invariants(&self, registry: &Registry) {
        self.records.assert_invariants();

        for (number, record) in self.records.all() {
            let has_tombstone = self.tombstones.get(number).is_some();
            assert_eq!(
                has_tombstone,
                record.location.is_none(),
                "{} has either a tombstone or a location",
                record.id
            );

            let Some((service, client)) = record.location else {
                continue;
            };
            assert_eq!(
                registry.client(client).id,
                record.id.client,
                "a record leads to its client"
            );
            assert_eq!(
                *registry.service(service).key,
                *record.id.service,
                "a record leads to its service"
            );
            assert!(
                registry.publisher(service, client).is_some(),
                "{} is published",
                record.id
            );

            if let Some(hash) = record.hash() {
                let state = self.publication_state(Tick(0), number, registry);
                assert_eq!(
                    digest::fingerprint(&state),
                    hash,
                    "{} is what its hash says",
                    record.id
                );
            }
        }

        self.orphans.assert_invariants();
        self.tombstones.assert_invariants();
        self.takeovers.assert_invariants();
        self.silences.assert_invariants();
    }
}
