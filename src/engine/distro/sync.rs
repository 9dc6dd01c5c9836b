//! Builds the sync messages for a member: batches of publication states, followed by a digest.

use std::{collections::BTreeMap, sync::Arc};

use roster_model::{
    Cause, HybridTime, Incarnation, NodeId, PublicationId, PublicationState, Tick, Version, limits,
};
use roster_wire::peer::{Digest, Message};

use crate::{
    distro::{Distro, digest, progress::Progress, record::RecordNo},
    membership::{Member, Members},
    registry::Registry,
};

impl Distro {
    /// Appends the messages that are due to `out`, each with its receiver. A member gets at most
    /// one batch of states, one of bucket contents, and one digest.
    ///
    /// Digests are skipped unless `may_send_digest` is true. `time` must return a time later than
    /// all versions so far.
    ///
    /// Also schedules the states of messages again whose acknowledgement is overdue.
    pub(crate) fn poll(
        &mut self,
        now: Tick,
        registry: &Registry,
        members: &mut Members,
        may_send_digest: bool,
        mut time: impl FnMut() -> HybridTime,
        out: &mut Vec<(NodeId, Message)>,
    ) {
        // The scan without an owner is the initial sync. It leaves out the records that reachable
        // owners send themselves.
        let has_initial_sync = members
            .all
            .iter()
            .any(|member| member.progress.scans.contains_key(&None));
        let reachable = if has_initial_sync {
            members.direct_senders()
        } else {
            Vec::new()
        };

        // States made for one member are sent to the others as well.
        let mut built = BTreeMap::new();
        for member in &mut members.all {
            let mut direct_senders = reachable.clone();
            direct_senders.retain(|owner| !member.needs_relay_of(owner.node));

            let progress = &mut member.progress;
            if progress.resend_if_timed_out(now) {
                self.counts.timeouts += 1;
            }
            let Some(to) = progress.receiver() else {
                continue;
            };
            if !progress.may_send(now) {
                continue;
            }

            // The digest comes last, because it includes the states before it.
            self.scan_batch(now, progress, &direct_senders);
            if let Some(states) = self.next_states(now, progress, registry, &mut built) {
                out.push((to, states));
            }
            if !progress.differ.is_empty() {
                out.push((to, self.next_contents(progress, time())));
            }
            if let Some(digest) = self.next_digest(now, progress, may_send_digest) {
                out.push((to, digest));
            }
        }
    }

    /// Continues one scan by a batch of records, and schedules sync tasks for those that the member
    /// may lack. The initial sync leaves out the publications of `reachable` owners, which send
    /// them themselves.
    fn scan_batch(&self, now: Tick, progress: &mut Progress, reachable: &[Incarnation]) {
        let Some((owner, mut scan)) = progress.next_scan() else {
            return;
        };

        let (batch, next) = self.records.batch_from(scan.next);
        for number in batch {
            let record = self.records.get(number);
            let is_lacked = match owner {
                // A relay for an owner that the member cannot reach.
                Some(owner) => {
                    // Detaching keeps the version, so an old version may have a new lease. This
                    // node has already sent the leases of its own clients.
                    let is_held = record.owner().is_detached()
                        && record.location.is_some()
                        && owner != self.this.node;
                    let is_recent = record.version().heard >= scan.since;
                    record.owner().node == owner && (is_recent || is_held)
                }
                // The initial sync.
                None if record.location.is_some() => !reachable.contains(&record.owner()),
                None => self.may_be_in_journal(now, number),
            };
            if is_lacked {
                progress.schedule_at_once(now, number);
            }
        }

        if let Some(next) = next {
            scan.next = next;
            progress.scans.insert(owner, scan);
        }
    }

    /// Whether a publication was removed so recently that the journal of a starting member may
    /// still hold it. Then the member needs the tombstone.
    fn may_be_in_journal(&self, now: Tick, number: RecordNo) -> bool {
        let Some(due) = self.tombstones.due(number) else {
            return false;
        };
        let removed_at = Tick(due.0 - limits::TOMBSTONE_MILLIS);
        now < removed_at + self.journal_horizon
    }

    /// Builds one message from the due sync tasks of a member. None if none is due. `built` caches
    /// the states, so that each is built once for all members.
    fn next_states(
        &mut self,
        now: Tick,
        progress: &mut Progress,
        registry: &Registry,
        built: &mut BTreeMap<RecordNo, Arc<PublicationState>>,
    ) -> Option<Message> {
        let mut records = Vec::new();
        let mut states = Vec::new();
        let mut size_units = 0;

        // A removal needs room for its successor.
        while states.len() + 1 < limits::SYNC_STATES && size_units < limits::SYNC_INSTANCES {
            let Some(number) = progress.pop_due_record(now) else {
                break;
            };
            // A task that was scheduled again after a timeout may name a record that was forgotten
            // meanwhile.
            if self.records.try_get(number).is_none() {
                continue;
            }

            // The successor goes first, so that the instance is never missing at the receiver.
            for number in [self.successor(number), Some(number)].into_iter().flatten() {
                let state = built
                    .entry(number)
                    .or_insert_with(|| self.build_state(now, number, registry))
                    .clone();
                if let Some(publication) = &state.publication {
                    size_units += publication.content.size_units();
                }
                states.push(state);
            }
            records.push(number);
        }
        if states.is_empty() {
            return None;
        }

        self.counts.sent += states.len() as u64;
        let message_number = progress.record_in_flight(now, records, size_units);
        Some(Message::Sync {
            number: message_number,
            states,
        })
    }

    /// The digest of this node's publications, if one is due and all states before it have been
    /// sent. Also schedules the next digest, and marks requested relays as complete. If
    /// `may_send_digest` is false, a due digest is only rescheduled.
    fn next_digest(
        &mut self,
        now: Tick,
        progress: &mut Progress,
        may_send_digest: bool,
    ) -> Option<Message> {
        let is_due =
            progress.may_send(now) && progress.next_digest <= now && progress.is_caught_up();
        if !is_due {
            return None;
        }
        progress.next_digest = now + limits::VERIFY_MILLIS;
        if !may_send_digest {
            return None;
        }

        progress.complete_relays(now);
        progress.last_digest += 1;
        Some(Message::Digest(Digest {
            number: progress.last_digest,
            buckets: self.records.buckets(self.this).into(),
        }))
    }

    /// Schedules the local state of a publication for a member that has just sent an older one, and
    /// counts that one as stale.
    pub(crate) fn send_correction(&mut self, now: Tick, member: &mut Member, id: &PublicationId) {
        self.counts.stale += 1;
        self.send_state(now, member, id);
    }

    /// Schedules a publication or its tombstone to be sent to a member, whoever owns it. Does
    /// nothing for an unknown id.
    pub(crate) fn send_state(&self, now: Tick, member: &mut Member, id: &PublicationId) {
        if let Some(number) = self.records.find(id) {
            member.progress.schedule_sync(now, number);
        }
    }

    /// Answers a repair request: schedules the `wanted` publications for the member `from`. Each
    /// comes with the member's version, or `None` if the member lacks it. If only the member still
    /// has a publication, a new tombstone is sent to all members.
    pub(crate) fn send_requested(
        &mut self,
        now: Tick,
        members: &mut Members,
        from: NodeId,
        wanted: Vec<(PublicationId, Option<Version>)>,
    ) {
        for (id, theirs) in wanted {
            if let Some(number) = self.records.find(&id) {
                if let Some(member) = members.get_mut(from) {
                    member.progress.schedule_sync(now, number);
                }
            } else if let Some(theirs) = theirs {
                // The tombstone was forgotten. The new version is just above the member's, so any
                // real later write still wins.
                let version = theirs.after_timeout(self.this.node);
                self.add_tombstone(now, &id, version, self.this, Cause::Unknown.into(), members);
            }
        }
    }

    /// Builds the state of a record for sending, and enters its hash into the digest if that is
    /// still to do.
    pub(super) fn build_state(
        &mut self,
        now: Tick,
        number: RecordNo,
        registry: &Registry,
    ) -> Arc<PublicationState> {
        let state = self.publication_state(now, number, registry);
        if self.records.get(number).hash().is_none() {
            self.records.set_hash(number, digest::fingerprint(&state));
        }
        Arc::new(state)
    }

    /// Assembles the state of a record from its metadata here and its instances in the registry.
    /// Changes nothing.
    pub(super) fn publication_state(
        &self,
        now: Tick,
        number: RecordNo,
        registry: &Registry,
    ) -> PublicationState {
        let record = self.records.get(number);
        let (attributes, publication) = match record.location {
            Some((service, client)) => {
                let attributes = registry.client(client).attributes().clone();
                let publisher = registry.publisher(service, client);
                (
                    attributes,
                    publisher.map(|publisher| publisher.publication.clone()),
                )
            }
            // A tombstone has neither attributes nor a publication.
            None => Default::default(),
        };

        let ended = if let Some(tombstone) = self.tombstones.get(number) {
            tombstone.cause.clone()
        } else if let Some(lease) = self.orphans.get(number) {
            // The receiver needs this cause when the lease ends there.
            lease.cause.close_reason().map(Cause::ReconnectLeaseOver)
        } else {
            self.silence(now, number).map(Cause::Silence)
        };

        PublicationState {
            id: record.id.clone(),
            version: record.version(),
            owner: record.owner(),
            lease: self.lease_to_send(now, number, registry),
            attributes,
            publication,
            ended,
            successor: self
                .successor(number)
                .map(|successor| self.records.get(successor).id.client.clone()),
        }
    }
}
