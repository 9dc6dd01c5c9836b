//! The replication progress of one member: what it lacks, and what is in flight (like etcd's
//! `Progress`).
//!
//! These are Distro's delayed sync tasks: a change schedules a task for its record, and later
//! changes merge into that task.

use std::collections::{BTreeMap, BTreeSet};

use roster_model::{HybridTime, Incarnation, Millis, NodeId, Tick, limits};
use roster_wire::peer::MemberGossip;

use crate::task::DelayedTasks;

/// The number of a publication's record in `distro`. It is reused when the record is forgotten.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordNo(pub u32);

/// The state of the stream to a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum StreamState {
    /// The first attempt to open the stream has not ended yet.
    #[default]
    Untried,
    Open,
    /// Nobody listens at the member's address.
    Rejected,
    /// It broke, or nobody answers. The member may be alive.
    Failed,
}

/// States in one message that is not acknowledged yet.
#[derive(Debug)]
struct InFlightSync {
    /// When to send them again.
    due: Tick,
    records: Vec<RecordNo>,
    /// The size of the message for flow control: instances, or KiB if the instances are large.
    size_units: usize,
}

/// A pass over all records that finds those a member may lack, and schedules sync tasks for them in
/// batches.
#[derive(Clone, Copy, Debug)]
pub struct Scan {
    /// Older versions are left out, unless their publications are detached.
    pub since: HybridTime,
    /// The first record of the next batch.
    pub next: RecordNo,
}

/// What is still to be sent to one member. Sync tasks are kept while the member is unreachable.
/// Memory stays bounded, because each publication has at most one task.
#[derive(Debug, Default)]
pub struct Progress {
    /// How long changes are merged after a message with states, in milliseconds.
    window: Millis,
    /// The incarnation of the member that this progress is about. None before the first stream to
    /// it.
    incarnation: Option<Incarnation>,
    pub(crate) link: StreamState,
    /// The delayed sync tasks: records whose newest state the member lacks, each due when it may be
    /// sent.
    tasks: DelayedTasks<RecordNo, ()>,
    /// The running scans, by the owner whose records they relay. The key None is the initial sync
    /// of a new incarnation, which gets all records that no reachable member sends itself.
    pub scans: BTreeMap<Option<NodeId>, Scan>,
    /// Unacknowledged messages, by their numbers.
    in_flight: BTreeMap<u64, InFlightSync>,
    last_number: u64,
    last_sent: Option<Tick>,
    /// Timeouts since the last acknowledgement.
    failures: u32,
    paused_until: Tick,
    /// When the next digest is due.
    pub next_digest: Tick,
    /// The number of the last digest.
    pub last_digest: u64,
    /// Buckets of the last digest that differ at the member. Their contents are sent next.
    pub differ: BTreeSet<u8>,
    /// When the next heartbeat is due.
    pub next_heartbeat: Tick,
    /// Whether the member knows that this node leaves.
    pub knows_leaving: bool,
    /// When a digest of this node last matched the replicas at the member.
    pub verified: Option<Tick>,
    /// The third members that this member cannot reach, and whose publications it wants this node
    /// to relay.
    pub relay_requests: Vec<MemberGossip>,
}

impl Progress {
    /// The progress of a member that has received nothing. Message numbers begin above `number`, so
    /// that a late acknowledgement from before cannot match a new message.
    pub(crate) fn new(window: Millis, number: u64) -> Self {
        Self {
            window,
            last_number: number,
            last_digest: number,
            ..Self::default()
        }
    }

    /// The highest number given to a sync message or digest for the member. A later `Progress` for
    /// the member continues above it, so that a late answer cannot match a new message.
    pub(crate) fn highest_number(&self) -> u64 {
        self.last_number.max(self.last_digest)
    }

    /// Whether a stream to the member is open.
    pub(crate) fn is_linked(&self) -> bool {
        self.link == StreamState::Open
    }

    /// The member's node id, to address messages to it. `None` while no stream to the member is
    /// open.
    pub(crate) fn receiver(&self) -> Option<NodeId> {
        self.incarnation
            .filter(|_| self.is_linked())
            .map(|incarnation| incarnation.node)
    }

    /// Handles a newly opened stream: unacknowledged states are sent again, and a new incarnation
    /// gets an initial sync.
    pub(crate) fn stream_opened(&mut self, now: Tick, incarnation: Incarnation) {
        if self.incarnation != Some(incarnation) {
            *self = Self {
                incarnation: Some(incarnation),
                ..Self::new(self.window, self.highest_number())
            };
            self.start_scan(None, HybridTime::default());
        }
        self.link = StreamState::Open;
        self.reschedule_in_flight(now);
        self.failures = 0;
        self.paused_until = Tick::default();
        self.next_digest = now;
        self.next_heartbeat = now;
    }

    /// Handles a stream that ended or could not be opened. Unacknowledged states are scheduled
    /// again. `rejected` means that nobody listens at the address.
    pub(crate) fn stream_closed(&mut self, now: Tick, rejected: bool) {
        self.link = if rejected {
            StreamState::Rejected
        } else {
            StreamState::Failed
        };
        self.reschedule_in_flight(now);
    }

    /// Schedules a sync task for a record. It is due at once, or at the end of the window after the
    /// last message, so that rapid changes merge. Does nothing before the first stream, because the
    /// initial sync covers all records.
    pub(crate) fn schedule_sync(&mut self, now: Tick, record: RecordNo) {
        if self.incarnation.is_some() {
            let due = self
                .last_sent
                .map_or(now, |sent| now.max(sent + self.window));
            self.tasks.add(record, (), due);
        }
    }

    /// Cancels the sync task of a record.
    pub(crate) fn cancel_sync(&mut self, record: RecordNo) {
        self.tasks.remove(record);
    }

    /// Whether a record may still have to be sent to the member: it has a sync task, or any scan is
    /// running. Messages in flight do not count.
    pub(crate) fn may_lack(&self, record: RecordNo) -> bool {
        self.tasks.get(record).is_some() || !self.scans.is_empty()
    }

    /// How many records wait to be sent or acknowledged.
    pub(crate) fn behind(&self) -> usize {
        self.tasks.len()
            + self
                .in_flight
                .values()
                .map(|flight| flight.records.len())
                .sum::<usize>()
    }

    /// Starts or restarts a scan that relays to the member the records of `owner` that changed at
    /// `since` or later. The member may lack them, because it does not hear from `owner`, or
    /// `owner` was removed. A restart keeps the earlier `since`. An `owner` of `None` starts the
    /// initial sync. Does nothing before the first stream to the member.
    pub(crate) fn start_scan(&mut self, owner: Option<NodeId>, since: HybridTime) {
        if self.incarnation.is_some() {
            let since = self
                .scans
                .get(&owner)
                .map_or(since, |scan| scan.since.min(since));
            self.scans.insert(
                owner,
                Scan {
                    since,
                    next: RecordNo::default(),
                },
            );
        }
    }

    /// Removes and returns a running scan with its key. The caller puts it back unless it finishes.
    /// `None` if there is none, or while a whole message of sync tasks is waiting, so that scans go
    /// no faster than the stream.
    pub(crate) fn next_scan(&mut self) -> Option<(Option<NodeId>, Scan)> {
        if self.tasks.len() < limits::SYNC_STATES {
            self.scans.pop_first()
        } else {
            None
        }
    }

    /// Schedules a sync task that does not wait for the window. Scans use this, because they have
    /// nothing to merge.
    pub(crate) fn schedule_at_once(&mut self, now: Tick, record: RecordNo) {
        self.tasks.add(record, (), now);
    }

    /// Stores which third members this member cannot reach. For each that is new, starts a scan
    /// that relays its publications.
    pub(crate) fn set_relay_requests(&mut self, now: Tick, relay_requests: Vec<MemberGossip>) {
        let before = std::mem::replace(&mut self.relay_requests, relay_requests);
        for index in 0..self.relay_requests.len() {
            let request = &mut self.relay_requests[index];
            if let Some(known) = before.iter().find(|known| {
                (&known.address, known.incarnation) == (&request.address, request.incarnation)
            }) {
                request.is_relayed = known.is_relayed;
                continue;
            }
            if let Some(incarnation) = request.incarnation {
                self.start_scan(Some(incarnation.node), HybridTime::default());
            }
            // A loading member waits for the heartbeat that confirms the relay. That heartbeat
            // follows the digest, which follows the states.
            self.next_digest = now;
            self.next_heartbeat = self.next_heartbeat.min(now);
        }
    }

    /// Whether the member has asked this node to relay the publications of `node`.
    pub(crate) fn requests_relay_of(&self, node: NodeId) -> bool {
        self.relay_requests.iter().any(|request| {
            request
                .incarnation
                .is_some_and(|incarnation| incarnation.node == node)
        })
    }

    /// Records that all publications to be relayed have been sent, and brings forward the heartbeat
    /// that confirms this.
    pub(crate) fn complete_relays(&mut self, now: Tick) {
        for request in self
            .relay_requests
            .iter_mut()
            .filter(|request| !request.is_relayed)
        {
            request.is_relayed = true;
            self.next_heartbeat = self.next_heartbeat.min(now);
        }
    }

    /// Schedules all unacknowledged states again, because they may be lost. Relays then count as
    /// incomplete again.
    fn reschedule_in_flight(&mut self, now: Tick) {
        for request in &mut self.relay_requests {
            request.is_relayed = false;
        }
        for flight in std::mem::take(&mut self.in_flight).into_values() {
            for record in flight.records {
                self.schedule_sync(now, record);
            }
        }
    }

    /// Handles the acknowledgement of a message: frees its room, ends the backoff, and extends the
    /// timeouts of later messages.
    pub(crate) fn acknowledged(&mut self, now: Tick, number: u64) {
        if self.in_flight.remove(&number).is_some() {
            // The stream makes progress, and the later messages have waited behind this one.
            for (_, later) in self.in_flight.range_mut(number..) {
                later.due = later.due.max(now + limits::SYNC_ACK_MILLIS);
            }
            self.failures = 0;
            self.paused_until = Tick::default();
        }
    }

    /// Handles the member's answer to digest `number`. If no buckets `differ`, the member counts as
    /// verified. Otherwise their contents are sent next, and the next digest comes sooner. Answers
    /// to older digests are ignored.
    pub(crate) fn compared(&mut self, now: Tick, number: u64, differ: &[u8]) {
        if number != self.last_digest {
            return;
        }
        self.differ = differ.iter().copied().collect();
        if differ.is_empty() {
            self.verified = Some(now);
        } else {
            self.next_digest = self.next_digest.min(now + limits::REPAIR_MILLIS);
        }
    }

    /// When the oldest unacknowledged sync message times out. Only that message matters, because
    /// later ones cannot arrive before it. `None` if nothing is in flight.
    fn ack_due(&self) -> Option<Tick> {
        self.in_flight.values().next().map(|flight| flight.due)
    }

    /// If the oldest message was not acknowledged in time, schedules all unacknowledged states
    /// again, backs off exponentially, and returns true.
    pub(crate) fn resend_if_timed_out(&mut self, now: Tick) -> bool {
        if self.ack_due().is_none_or(|due| due > now) {
            return false;
        }
        self.reschedule_in_flight(now);
        let pause = limits::SYNC_RETRY_MILLIS << self.failures.min(8);
        self.paused_until = now + pause.min(limits::SYNC_RETRY_MAX_MILLIS);
        self.failures += 1;
        true
    }

    /// The total size of all unacknowledged messages, in instances (or KiB for large ones), for
    /// flow control.
    fn weight_in_flight(&self) -> usize {
        self.in_flight
            .values()
            .map(|flight| flight.size_units)
            .sum()
    }

    /// Whether the unacknowledged messages are below the limits of number and size, so that another
    /// may be sent.
    fn has_room(&self) -> bool {
        self.in_flight.len() < limits::SYNCS_IN_FLIGHT
            && self.weight_in_flight() < limits::SYNC_WEIGHT_IN_FLIGHT
    }

    /// Whether states may be sent now: the stream is open, no backoff is running, and flow control
    /// has room.
    pub(crate) fn may_send(&self, now: Tick) -> bool {
        self.is_linked() && self.paused_until <= now && self.has_room()
    }

    /// Whether no sync task or scan is left. Sent messages may still be unacknowledged.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.tasks.is_empty() && self.scans.is_empty()
    }

    /// Whether the member has acknowledged all states and the notice that this node leaves. Then
    /// this node may stop.
    pub(crate) fn has_acknowledged_leave(&self) -> bool {
        self.knows_leaving && self.is_caught_up() && self.in_flight.is_empty()
    }

    /// Takes the next record whose sync task is due. When a digest is due, all tasks are taken
    /// early: the digest already includes their changes, so it must follow them.
    pub(crate) fn pop_due_record(&mut self, now: Tick) -> Option<RecordNo> {
        let until = if self.next_digest <= now {
            Tick(u64::MAX)
        } else {
            now
        };
        self.tasks.pop_due(until).map(|(record, ())| record)
    }

    /// Records a message with these records as in flight, and returns its number. More
    /// `size_units` give it a longer timeout.
    pub(crate) fn record_in_flight(
        &mut self,
        now: Tick,
        records: Vec<RecordNo>,
        size_units: usize,
    ) -> u64 {
        // The time for the bytes doubles with each timeout, so a message of any size gets over a
        // link of any speed.
        let transfer_seconds = (size_units / limits::SYNC_WEIGHT_PER_SECOND) as u64;
        let backoff_factor: u64 = 1 << self.failures.min(8);
        let due = now + limits::SYNC_ACK_MILLIS + transfer_seconds * backoff_factor * 1_000;

        self.last_number += 1;
        self.last_sent = Some(now);
        self.in_flight.insert(
            self.last_number,
            InFlightSync {
                due,
                records,
                size_units,
            },
        );
        self.last_number
    }

    /// The earliest time for a timeout, a heartbeat, a sync task or a digest of this member.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        let timeout = self.ack_due();
        if !self.is_linked() {
            return timeout;
        }

        let mut due = self.next_heartbeat;
        if self.has_room() {
            due = due.min(self.next_send().max(self.paused_until));
        }
        Some(timeout.unwrap_or(due).min(due))
    }

    /// When there is something to send, apart from heartbeats and regardless of flow control.
    fn next_send(&self) -> Tick {
        if !self.scans.is_empty() || !self.differ.is_empty() {
            return Tick(0);
        }
        match self.tasks.next_due() {
            Some(next_task) => next_task.min(self.next_digest),
            None => self.next_digest,
        }
    }

    /// Extends the timeouts of the messages in flight by the length of a pause of this node, `by`
    /// milliseconds, and makes a heartbeat due at once.
    pub(crate) fn resume_after_pause(&mut self, now: Tick, by: Millis) {
        for flight in self.in_flight.values_mut() {
            flight.due = flight.due + by;
        }
        // An overdue heartbeat would look like another pause.
        self.next_heartbeat = now;
    }

    /// Panics if the task queue is inconsistent, or if messages are in flight beyond the limit or
    /// without a stream.
    pub(crate) fn assert_invariants(&self) {
        self.tasks.assert_invariants();
        assert!(
            self.in_flight.len() <= limits::SYNCS_IN_FLIGHT,
            "no more in flight than allowed"
        );
        assert!(
            self.is_linked() || self.in_flight.is_empty(),
            "nothing is in flight without a stream"
        );
    }
}
