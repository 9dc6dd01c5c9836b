//! Selects the publications that this node persists, to restore them after a restart.
//!
//! An entry of the journal file has the number of its record here. The writer of the file regularly
//! asks for the records that changed since its last call.

use std::collections::BTreeSet;

use roster_model::{Cause, Incarnation, Millis, Tick, limits};
use roster_wire::peer::{JournalEntry, JournalTime};

use crate::{
    distro::{Distro, record::RecordNo},
    membership::{Cluster, Members},
    registry::Registry,
    task::DelayedTasks,
};

/// A batch of changes to the journal.
#[derive(Clone, Debug)]
pub struct JournalBatch {
    /// The times of the node's clocks when the batch was made.
    pub at: JournalTime,
    /// Record numbers with their states. None deletes the entry. Here the `lease` of a state is not
    /// a duration, but its end on the clock [`JournalTime::leases`], so that it need not be
    /// rewritten as time passes.
    pub entries: Vec<JournalEntry>,
    /// Whether more changes wait, so that the writer should ask again at once.
    pub more: bool,
}

/// The records that may differ from the journal: those in `flagged`, and all from the number `rest`
/// on, which were never written.
#[derive(Debug, Default)]
pub(super) struct DirtyRecords {
    flagged: BTreeSet<RecordNo>,
    rest: RecordNo,
    /// The cursor of the current pass. A record that changes behind the cursor waits for the next
    /// pass. So each pass ends, however fast records change.
    next: RecordNo,
    /// Replicas that are persisted only while they are new, due when they no longer are.
    recent_replicas: DelayedTasks<RecordNo, ()>,
}

fn next(number: RecordNo) -> RecordNo {
    RecordNo(number.0 + 1)
}

impl DirtyRecords {
    /// Flags a record that changed or was removed, so that the next pass writes it.
    pub(super) fn mark(&mut self, number: RecordNo) {
        if number < self.rest {
            self.flagged.insert(number);
        }
    }

    /// Takes the next dirty record of this pass. None ends the pass. `end` is greater than all
    /// record numbers.
    fn pop(&mut self, end: RecordNo) -> Option<RecordNo> {
        let number = if let Some(&flagged) = self.flagged.range(self.next..).next() {
            self.flagged.remove(&flagged);
            flagged
        } else if self.rest < end {
            let unwritten = self.rest;
            self.rest = next(unwritten);
            unwritten
        } else {
            self.next = RecordNo::default();
            return None;
        };

        self.next = next(number);
        Some(number)
    }
}

impl Distro {
    /// Takes the next batch of changed records for the journal on disk: each with its state, or
    /// with `None` to delete its entry. With `all` it restarts from the first record. `at` is
    /// hybrid time.
    ///
    /// The journal has this node's own publications and those without an owner. For
    /// [`limits::JOURNAL_OF_ALL_MILLIS`] it also has new replicas: they may just have changed their
    /// owner, so that no other journal has them.
    pub(crate) fn journal_batch(
        &mut self,
        now: Tick,
        at: Millis,
        all: bool,
        members: &Members,
        registry: &Registry,
    ) -> JournalBatch {
        if all {
            // In the initial state all records count as never written, and thus as dirty.
            self.records.dirty = DirtyRecords::default();
        }

        self.mark_aged_replicas(now);

        let time = JournalTime {
            hybrid: at,
            steady: members.clock.at(now),
            leases: self.orphans.elapsed(now),
        };
        let mut entries = Vec::new();
        let mut size_units = 0;
        let mut more = true;
        while entries.len() < limits::JOURNAL_BATCH && size_units < limits::SYNC_INSTANCES {
            let end = self.records.end();
            let Some(number) = self.records.dirty.pop(end) else {
                // No record is dirty, but more replicas may have aged than one batch could mark.
                let next_expiry = self.records.dirty.recent_replicas.next_due();
                more = next_expiry.is_some_and(|due| due <= now);
                break;
            };
            if !self.belongs_in_journal(number, now, at, members.cluster()) {
                // An entry without a state removes the record from the journal.
                entries.push((number.0, None));
                continue;
            }

            // The journal has the end of a lease, not the time that is left.
            let mut state = self.publication_state(now, number, registry);
            state.lease = state.lease.map(|left| time.leases + left);
            // A silence is not stored: the client may be heard again before the next write.
            state
                .ended
                .take_if(|cause| matches!(cause, Cause::Silence(_)));
            if let Some(publication) = &state.publication {
                size_units += publication.content.size_units();
            }
            entries.push((number.0, Some(state)));
        }

        JournalBatch {
            at: time,
            entries,
            more,
        }
    }

    /// Marks a batch of the replicas that are no longer new as dirty, so they leave the journal.
    fn mark_aged_replicas(&mut self, now: Tick) {
        let dirty = &mut self.records.dirty;
        for _ in 0..limits::JOURNAL_BATCH {
            let Some((number, ())) = dirty.recent_replicas.pop_due(now) else {
                break;
            };
            dirty.mark(number);
        }
    }

    /// Whether a record belongs in the journal now. If it does only because it is a recent replica,
    /// this also schedules its removal. `at` is hybrid time.
    fn belongs_in_journal(
        &mut self,
        number: RecordNo,
        now: Tick,
        at: Millis,
        cluster: &Cluster,
    ) -> bool {
        let Some(record) = self.records.try_get(number) else {
            return false;
        };
        if record.location.is_none() {
            return false;
        }
        if self.persists(record.owner(), cluster) {
            return true;
        }

        let new_until = record.version().heard.millis() + limits::JOURNAL_OF_ALL_MILLIS;
        if at > new_until {
            return false;
        }
        let expiry = now + (new_until - at + 1);
        self.records.dirty.recent_replicas.add(number, (), expiry);
        true
    }

    /// Whether this node journals the publications of `owner`: its own, and those of dead
    /// incarnations, whose disks may be lost.
    fn persists(&self, owner: Incarnation, cluster: &Cluster) -> bool {
        owner.node == self.this.node || !cluster.is_alive(owner)
    }
}
