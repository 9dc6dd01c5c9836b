//! The replication progress of one member: what it lacks, and what is in flight (like etcd's `Progress`).
//!
//! These are Distro's delayed sync tasks: a change schedules a task for its record, and later changes merge into that task.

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
    /// No try to open it has ended yet.
    #[default]
    Untried,
    Open,
    /// Nobody listens at the member's address.
    Refused,
    /// It broke, or nobody answers. The member may be alive.
    Failed,
}

/// States in one message that is not acknowledged yet.
#[derive(Debug)]
struct InFlightSync {
    /// When to send them again.
    due: Tick,
    records: Vec<RecordNo>,
    /// Their instances, or KiB of them.
    weight: usize,
}

/// A look at all records for one member. Those that it lacks become marks, some at a time.
#[derive(Clone, Copy, Debug)]
pub struct Scan {
    /// Older versions are left out.
    pub since: HybridTime,
    /// Where to go on.
    pub next: RecordNo,
}

/// What one member has and lacks. Marks are kept while it cannot be reached: at most one for each publication.
#[derive(Debug, Default)]
pub struct Progress {
    /// How long changes are merged after a message with states, in milliseconds.
    window: Millis,
    /// The life of the member that knows what was sent. None before the first stream to it.
    life: Option<Incarnation>,
    pub(crate) link: StreamState,
    /// Records that the member lacks the newest state of, due when that may be sent.
    marks: DelayedTasks<RecordNo, ()>,
    /// Records that are still to be looked at: those that a node owns, or for None all that no reachable member owns.
    pub scans: BTreeMap<Option<NodeId>, Scan>,
    flights: BTreeMap<u64, InFlightSync>,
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
    /// When the member last found that it has all that this node owns.
    pub verified: Option<Tick>,
    /// The members that it does not reach while it loads, and whether it was told all that is known here of their clients.
    pub lacks: Vec<MemberGossip>,
}

impl Progress {
    /// Of a member that knows nothing. The numbers of messages to it begin above `number`.
    pub(crate) fn new(window: Millis, number: u64) -> Self {
        Self { window, last_number: number, last_digest: number, ..Self::default() }
    }

    /// The highest number that a message to the member had.
    pub(crate) fn highest_number(&self) -> u64 {
        self.last_number.max(self.last_digest)
    }

    /// Whether a stream to the member is open.
    pub(crate) fn is_linked(&self) -> bool {
        self.link == StreamState::Open
    }

    /// The node that messages go to. None without a stream.
    pub(crate) fn receiver(&self) -> Option<NodeId> {
        self.life.filter(|_| self.is_linked()).map(|life| life.node)
    }

    /// A stream to the member is open. A new life of it knows nothing yet.
    pub(crate) fn linked(&mut self, now: Tick, life: Incarnation) {
        if self.life != Some(life) {
            *self = Self { life: Some(life), ..Self::new(self.window, self.highest_number()) };
            self.scan(None, HybridTime::default());
        }
        self.link = StreamState::Open;
        self.mark_flights(now);
        (self.failures, self.paused_until, self.next_digest, self.next_heartbeat) = (0, Tick::default(), now, now);
    }

    /// The stream to the member ended or could not be opened.
    pub(crate) fn unlinked(&mut self, now: Tick, refused: bool) {
        self.link = if refused { StreamState::Refused } else { StreamState::Failed };
        self.mark_flights(now);
    }

    /// A publication changed. It is sent at once, or when the window is over if something was sent lately.
    pub(crate) fn mark(&mut self, now: Tick, record: RecordNo) {
        if self.life.is_some() {
            let due = self.last_sent.map_or(now, |sent| now.max(sent + self.window));
            self.marks.add(record, (), due);
        }
    }

    /// A record need not be sent any more.
    pub(crate) fn forget(&mut self, record: RecordNo) {
        self.marks.remove(record);
    }

    /// Whether the member may lack the newest state of a record.
    pub(crate) fn is_marked(&self, record: RecordNo) -> bool {
        self.marks.get(record).is_some() || !self.scans.is_empty()
    }

    /// How many publications the member lacks the newest state of.
    pub(crate) fn behind(&self) -> usize {
        self.marks.len() + self.flights.values().map(|flight| flight.records.len()).sum::<usize>()
    }

    /// Begins a look at all records that `owner` owns and changed `since` then. None is for all records that no reachable
    /// member owns.
    pub(crate) fn scan(&mut self, owner: Option<NodeId>, since: HybridTime) {
        if self.life.is_some() {
            let since = self.scans.get(&owner).map_or(since, |scan| scan.since.min(since));
            self.scans.insert(owner, Scan { since, next: RecordNo::default() });
        }
    }

    /// Takes the next scan, unless its marks would not fit into one message.
    pub(crate) fn next_scan(&mut self) -> Option<(Option<NodeId>, Scan)> {
        if self.marks.len() < limits::SYNC_STATES { self.scans.pop_first() } else { None }
    }

    /// A scan found a record that the member lacks.
    pub(crate) fn mark_at_once(&mut self, now: Tick, record: RecordNo) {
        self.marks.add(record, (), now);
    }

    /// The member lacks these others while it loads. It is sent all that is known of the clients of each that is new.
    pub(crate) fn set_lacks(&mut self, now: Tick, lacks: Vec<MemberGossip>) {
        let before = std::mem::replace(&mut self.lacks, lacks);
        for index in 0..self.lacks.len() {
            let lack = &mut self.lacks[index];
            if let Some(known) = before.iter().find(|known| (&known.address, known.life) == (&lack.address, lack.life))
            {
                lack.told = known.told;
                continue;
            }
            if let Some(life) = lack.life {
                self.scan(Some(life.node), HybridTime::default());
            }
            // The member waits for both: states leave before a digest, and the heartbeat says that they left.
            (self.next_digest, self.next_heartbeat) = (now, self.next_heartbeat.min(now));
        }
    }

    /// Whether the member lacks a node.
    pub(crate) fn lacks_node(&self, node: NodeId) -> bool {
        self.lacks.iter().any(|lack| lack.life.is_some_and(|life| life.node == node))
    }

    /// All that the member lacks is on its way, which the next heartbeat may say.
    pub(crate) fn all_sent(&mut self, now: Tick) {
        for lack in self.lacks.iter_mut().filter(|lack| !lack.told) {
            lack.told = true;
            self.next_heartbeat = self.next_heartbeat.min(now);
        }
    }

    /// What is not acknowledged may not have arrived, nor what was said after it.
    fn mark_flights(&mut self, now: Tick) {
        self.lacks.iter_mut().for_each(|lack| lack.told = false);
        for flight in std::mem::take(&mut self.flights).into_values() {
            flight.records.into_iter().for_each(|record| self.mark(now, record));
        }
    }

    /// The member acknowledged the message with this number.
    pub(crate) fn acknowledged(&mut self, now: Tick, number: u64) {
        if self.flights.remove(&number).is_some() {
            // The stream makes progress, and the later messages have waited behind this one.
            for (_, later) in self.flights.range_mut(number..) {
                later.due = later.due.max(now + limits::SYNC_ACK_MILLIS);
            }
            (self.failures, self.paused_until) = (0, Tick::default());
        }
    }

    /// The member compared a digest with its copies. What is in the buckets that differ is sent next.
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

    /// When the oldest message must be acknowledged. The others cannot arrive before it.
    fn ack_due(&self) -> Option<Tick> {
        self.flights.values().next().map(|flight| flight.due)
    }

    /// If a message was not acknowledged in time, marks all again, pauses, and returns true.
    pub(crate) fn time_out(&mut self, now: Tick) -> bool {
        if self.ack_due().is_none_or(|due| due > now) {
            return false;
        }
        self.mark_flights(now);
        let pause = limits::SYNC_RETRY_MILLIS << self.failures.min(8);
        self.paused_until = now + pause.min(limits::SYNC_RETRY_MAX_MILLIS);
        self.failures += 1;
        true
    }

    fn weight_in_flight(&self) -> usize {
        self.flights.values().map(|flight| flight.weight).sum()
    }

    /// Whether another message may be in flight.
    fn has_room(&self) -> bool {
        self.flights.len() < limits::SYNCS_IN_FLIGHT && self.weight_in_flight() < limits::SYNC_WEIGHT_IN_FLIGHT
    }

    /// Whether states may be sent now.
    pub(crate) fn is_open(&self, now: Tick) -> bool {
        self.is_linked() && self.paused_until <= now && self.has_room()
    }

    /// Whether everything that the member lacks was sent.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.marks.is_empty() && self.scans.is_empty()
    }

    /// Whether the member has everything, and knows that this node leaves.
    pub(crate) fn lets_go(&self) -> bool {
        self.knows_leaving && self.is_caught_up() && self.flights.is_empty()
    }

    /// Takes the next record to send. What still waits for its window goes along when a digest is due, which must follow it.
    pub(crate) fn next(&mut self, now: Tick) -> Option<RecordNo> {
        let until = if self.next_digest <= now { Tick(u64::MAX) } else { now };
        self.marks.pop_due(until).map(|(record, ())| record)
    }

    /// These records are sent in one message. `weight` counts their instances, or KiB of them. Returns the number of the message.
    pub(crate) fn send(&mut self, now: Tick, records: Vec<RecordNo>, weight: usize) -> u64 {
        // The time for the bytes doubles with each timeout, so a message of any size gets over a link of any speed.
        let seconds = ((weight / limits::SYNC_WEIGHT_PER_SECOND) as u64) << self.failures.min(8);
        let due = now + limits::SYNC_ACK_MILLIS + seconds * 1_000;
        self.last_number += 1;
        self.last_sent = Some(now);
        self.flights.insert(self.last_number, InFlightSync { due, records, weight });
        self.last_number
    }

    /// When there is something to do.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        let timeout = self.ack_due();
        let heartbeat = self.is_linked().then_some(self.next_heartbeat);
        let sending = (self.is_linked() && self.has_room()).then(|| {
            let waits = !self.scans.is_empty() || !self.differ.is_empty();
            let due = if waits { Tick::default() } else { self.next_digest };
            self.marks.next_due().map_or(due, |marks| marks.min(due)).max(self.paused_until)
        });
        [timeout, heartbeat, sending].into_iter().flatten().min()
    }

    /// This node did not run for `by` milliseconds. Its messages get that time back.
    pub(crate) fn overslept(&mut self, now: Tick, by: Millis) {
        self.flights.values_mut().for_each(|flight| flight.due = flight.due + by);
        // Not as late as it was, or a second look before the next heartbeat would give back the same time again.
        self.next_heartbeat = now;
    }

    /// Panics when the marks contradict themselves.
    pub(crate) fn assert_invariants(&self) {
        self.marks.assert_invariants();
        assert!(self.flights.len() <= limits::SYNCS_IN_FLIGHT, "no more in flight than allowed");
        assert!(self.is_linked() || self.flights.is_empty(), "nothing is in flight without a stream");
    }
}
