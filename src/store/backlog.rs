//! The writes that the database does not have yet.
//!
//! Only the thread that syncs the database writes to it, because `database.rs` must control what
//! happens between two syncs. Until then a write waits here, where readers find it. So a writer
//! does not wait for a slow disk either.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use parking_lot::{Condvar, Mutex};

use crate::{
    StoreError,
    disk::{DiskWrite, Tree},
    error::FirstError,
    record::PART,
};

/// About so many bytes are written between two syncs. Readers of the database wait meanwhile.
const GROUP_BYTES: usize = 1 << 20;
/// Above this, Raft waits for its syncs before it appends more.
const CONGESTED_BYTES: usize = 32 << 20;
/// Above this, writers block. Only those that request no syncs get so far, such as a copy of the
/// store.
const MAX_BYTES: usize = 64 << 20;
/// How often a blocked writer checks whether the store has failed.
const FAILURE_CHECK_PERIOD: Duration = Duration::from_millis(100);

/// Changes that must reach the disk atomically.
pub(crate) struct QueuedWrite {
    pub(crate) tree: Tree,
    pub(crate) changes: Vec<DiskWrite>,
    /// The size of the keys and values. A deletion counts as a whole part, because the database
    /// has to read what it deletes.
    pub(crate) bytes: usize,
}

#[derive(Default)]
pub(crate) struct Backlog {
    queue: Mutex<Queue>,
    shrunk: Condvar,
}

#[derive(Default)]
struct Queue {
    /// The oldest first.
    writes: VecDeque<Arc<QueuedWrite>>,
    bytes: usize,
    /// Whether a writer was told to request a sync that has not begun yet.
    is_sync_requested: bool,
}

impl Backlog {
    /// Queues a write, and blocks while the backlog is full. Returns whether the caller must
    /// request a sync, because a whole group is waiting. Fails if the store is `broken`.
    pub(crate) fn push(
        &self,
        tree: Tree,
        changes: Vec<DiskWrite>,
        broken: &FirstError,
    ) -> Result<bool, StoreError> {
        let size = |(key, value): &DiskWrite| key.len() + value.as_ref().map_or(PART, Vec::len);
        let bytes = changes.iter().map(size).sum();

        let mut queue = self.queue.lock();
        broken.check()?;
        while queue.bytes > MAX_BYTES {
            self.shrunk.wait_for(&mut queue, FAILURE_CHECK_PERIOD);
            broken.check()?;
        }

        queue.bytes += bytes;
        queue.writes.push_back(Arc::new(QueuedWrite {
            tree,
            changes,
            bytes,
        }));

        let needs_sync = queue.bytes >= GROUP_BYTES && !queue.is_sync_requested;
        queue.is_sync_requested |= needs_sync;
        Ok(needs_sync)
    }

    /// Whether the disk is so far behind that writers should wait for it.
    pub(crate) fn is_congested(&self) -> bool {
        self.queue.lock().bytes > CONGESTED_BYTES
    }

    /// The queued writes of a tree, the oldest first. Call this before reading the database: a
    /// write leaves the backlog only when the database has it.
    pub(crate) fn writes_of(&self, tree: Tree) -> Vec<Arc<QueuedWrite>> {
        let queue = self.queue.lock();
        let writes = queue.writes.iter().filter(|write| write.tree == tree);
        writes.cloned().collect()
    }

    /// Passes the writes that are queued now to `persist`, in order and in groups. Calls it at least
    /// once, so that an idle disk is probed too. Only one thread may call this.
    pub(crate) fn drain(
        &self,
        mut persist: impl FnMut(&[Arc<QueuedWrite>]) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let mut remaining = {
            let mut queue = self.queue.lock();
            queue.is_sync_requested = false;
            queue.writes.len()
        };

        loop {
            let group = self.next_group(remaining);
            persist(&group)?;

            {
                let mut queue = self.queue.lock();
                queue.writes.drain(..group.len());
                queue.bytes -= group.iter().map(|write| write.bytes).sum::<usize>();
            }
            self.shrunk.notify_all();

            remaining -= group.len();
            if remaining == 0 {
                return Ok(());
            }
        }
    }

    /// The oldest writes until they reach [`GROUP_BYTES`], but at most `max_writes`.
    fn next_group(&self, max_writes: usize) -> Vec<Arc<QueuedWrite>> {
        let mut group = Vec::new();
        let mut bytes = 0;
        for write in self.queue.lock().writes.iter().take(max_writes) {
            if bytes >= GROUP_BYTES {
                break;
            }
            bytes += write.bytes;
            group.push(write.clone());
        }
        group
    }
}

#[cfg(test)]
mod tests {
    use std::{io, path::Path, thread};

    use super::*;

    fn push(backlog: &Backlog, bytes: usize, broken: &FirstError) -> Result<bool, StoreError> {
        backlog.push(Tree::Log, vec![(Vec::new(), Some(vec![0; bytes]))], broken)
    }

    #[test]
    fn a_sync_is_requested_once_and_takes_only_earlier_writes() {
        let (backlog, broken) = (Backlog::default(), FirstError::default());
        let requests = [(); 3].map(|()| push(&backlog, GROUP_BYTES / 2, &broken).unwrap());
        assert_eq!(requests, [false, true, false]);

        let mut groups = Vec::new();
        let persist = |group: &[Arc<QueuedWrite>]| {
            groups.push(group.len());
            push(&backlog, 1, &broken).map(drop)
        };
        backlog.drain(persist).unwrap();

        assert_eq!(groups, [2, 1]);
        assert_eq!(backlog.writes_of(Tree::Log).len(), 2);
    }

    #[test]
    fn a_full_backlog_takes_nothing_more_and_its_writer_learns_of_a_failure() {
        let (backlog, broken) = (Backlog::default(), FirstError::default());
        push(&backlog, MAX_BYTES + 1, &broken).unwrap();
        assert!(backlog.is_congested());

        thread::scope(|scope| {
            let writer = scope.spawn(|| push(&backlog, 1, &broken));
            let dir = Path::new("store");
            let full = |_: &[_]| Err(StoreError::io(dir, io::ErrorKind::StorageFull.into()));
            assert!(broken.guard(dir, || backlog.drain(full)).is_err());
            assert!(matches!(writer.join().unwrap(), Err(StoreError::Broken(_))));
        });
        assert_eq!(backlog.writes_of(Tree::Log).len(), 1);
    }
}
