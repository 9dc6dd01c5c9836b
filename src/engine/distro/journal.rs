//! Selects the publications that this node persists, to restore them after a restart.
//!
//! The file on disk is numbered like the records here. Whoever writes it asks for what changed since it asked last.

use std::collections::BTreeSet;

use roster_model::{Incarnation, Millis, PublicationState, Tick, limits};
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
    /// When they were read.
    pub at: JournalTime,
    /// A lease in them is its end by [`JournalTime::leases`].
    pub entries: Vec<JournalEntry>,
    /// Whether to ask again at once.
    pub more: bool,
}

/// The records that may differ from the journal: those with a mark, and all from `rest` on.
#[derive(Debug, Default)]
pub(super) struct DirtyRecords {
    marks: BTreeSet<RecordNo>,
    rest: RecordNo,
    /// Where this pass over the records has come to. A record that changes behind it waits for the next pass, so each pass
    /// ends, however fast records change.
    next: RecordNo,
    /// Replicas that are persisted only while they are new, due when they no longer are.
    copies: DelayedTasks<RecordNo, ()>,
}

fn next(number: RecordNo) -> RecordNo {
    RecordNo(number.0 + 1)
}

impl DirtyRecords {
    /// A record changed, or is gone.
    pub(super) fn mark(&mut self, number: RecordNo) {
        if number < self.rest {
            self.marks.insert(number);
        }
    }

    /// The next record of this pass; none at its end. `end`: behind all records.
    fn pop(&mut self, end: RecordNo) -> Option<RecordNo> {
        let marked = self.marks.range(self.next..).next().copied();
        let number = marked.or_else(|| (self.rest < end).then_some(self.rest));
        match marked {
            Some(number) => {
                self.marks.remove(&number);
            }
            None => self.rest = number.map_or(self.rest, next),
        }
        self.next = number.map(next).unwrap_or_default();
        number
    }
}

impl Distro {
    /// The next batch of changes since the last call. With `all` it restarts from the first record.
    ///
    /// The journal has this node's own publications and those without an owner. For [`limits::JOURNAL_OF_ALL_MILLIS`] it also
    /// has new replicas: they may just have changed their owner, so that no other journal has them.
    pub(crate) fn journal_batch(
        &mut self,
        (now, at): (Tick, Millis),
        all: bool,
        members: &Members,
        registry: &Registry,
    ) -> JournalBatch {
        if all {
            self.records.dirty = DirtyRecords::default();
        }
        let dirty = &mut self.records.dirty;
        for _ in 0..limits::JOURNAL_BATCH {
            let Some((number, ())) = dirty.copies.pop_due(now) else { break };
            dirty.mark(number);
        }
        let time = JournalTime { hybrid: at, steady: members.clock.at(now), leases: self.orphans.elapsed(now) };
        let (mut entries, mut instances) = (Vec::new(), 0);
        while entries.len() < limits::JOURNAL_BATCH && instances < limits::SYNC_INSTANCES {
            let end = self.records.end();
            let Some(number) = self.records.dirty.pop(end) else {
                let more = self.records.dirty.copies.next_due().is_some_and(|due| due <= now);
                return JournalBatch { at: time, entries, more };
            };
            let state = self.is_persisted(number, (now, at), members.cluster()).then(|| {
                let state = self.read(now, number, registry);
                PublicationState { lease: state.lease.map(|left| time.leases + left), ..state }
            });
            let publication = state.as_ref().and_then(|state| state.publication.as_ref());
            instances += publication.map_or(0, |publication| publication.content.weight());
            entries.push((number.0, state));
        }
        JournalBatch { at: time, entries, more: true }
    }

    fn is_persisted(&mut self, number: RecordNo, (now, at): (Tick, Millis), cluster: &Cluster) -> bool {
        let Some(record) = self.records.try_get(number).filter(|record| record.location.is_some()) else {
            return false;
        };
        let (owner, new_until) = (record.owner(), record.version().heard.millis() + limits::JOURNAL_OF_ALL_MILLIS);
        if self.persists(owner, cluster) {
            return true;
        }
        if new_until >= at {
            self.records.dirty.copies.add(number, (), now + (new_until - at + 1));
        }
        new_until >= at
    }

    /// Whether this node keeps what a life of a node owns. Orphans too: this life may be short, and the disk of another owner
    /// may be gone with it.
    fn persists(&self, owner: Incarnation, cluster: &Cluster) -> bool {
        owner.node == self.this.node || !cluster.is_alive(owner)
    }
}
