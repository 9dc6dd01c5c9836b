//! The log and the vote, as openraft uses them.
//!
//! Promises:
//! - An appended entry can be read at once. It is acknowledged when it is durable.
//! - A vote is durable when `save_vote` returns.
//! - The log never has a gap.
//!
//! Purging only records up to which entry the log is purged. The entries themselves are deleted in the background, a few at a
//! time, because deleting many at once would delay raft.

use std::{
    collections::VecDeque,
    fmt::Debug,
    io,
    ops::{Bound, ControlFlow, RangeBounds},
    path::Path,
    sync::{Arc, Weak},
};

use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;

use crate::raft::{
    codec::encode_vote,
    store::{
        StoreError,
        disk::{Disk, Tree, barrier},
        log_meta::{COMMITTED, LogMeta, PURGED, VOTE, encode_entry_id, encode_witness},
        record, runs,
    },
    types::{Entry, LogId, TypeConfig, Vote},
};

/// The newest entries are also kept in memory, up to this number and size, because they are read soon: to replicate and to
/// apply them.
const CACHED: usize = 4_096;
const CACHED_BYTES: usize = 1 << 20;
/// The witness file is updated after this many entries. If the disk loses fewer entries than that, nobody notices.
const WITNESS_INTERVAL: u64 = 1_024;
/// Approximate size of one read for a follower.
const READ_BYTES: usize = 1 << 20;

/// The log. Clones share it.
#[derive(Clone)]
pub struct LogStore {
    inner: Arc<LogInner>,
}

struct LogInner {
    disk: Arc<dyn Disk>,
    tail: Mutex<Tail>,
    durable: watch::Sender<DurableRange>,
}

/// The vote, the bounds of the log, and its newest entries.
struct Tail {
    meta: LogMeta,
    /// The last entries with their sizes, without a gap.
    entries: VecDeque<(usize, Entry)>,
    bytes: usize,
    /// The end of the log when the witness file was last updated.
    witnessed: u64,
    /// Number of truncations so far. If it changes while a reader reads, it reads again.
    truncations: u64,
}

/// Which part of the log is durable.
struct DurableRange {
    /// The index after the last durable entry.
    end: u64,
    /// Number of truncations when `end` was set. A barrier that began before the last truncation does not count.
    truncations: u64,
    failed: Option<StoreError>,
}

impl Tail {
    fn push(&mut self, bytes: usize, entry: Entry) {
        let first = self.meta.entries.map_or(entry.log_id.index, |(first, _)| first);
        self.meta.entries = Some((first, entry.log_id));
        self.bytes += bytes;
        self.entries.push_back((bytes, entry));
        while self.entries.len() > CACHED || self.bytes > CACHED_BYTES {
            self.pop_front();
        }
    }

    fn pop_front(&mut self) {
        if let Some((bytes, _)) = self.entries.pop_front() {
            self.bytes -= bytes;
        }
    }

    /// Removes the entries from index `end` on. `last` is the entry before it.
    fn truncate(&mut self, end: u64, last: Option<LogId>) {
        self.truncations += 1;
        while self.entries.back().is_some_and(|(_, entry)| entry.log_id.index >= end) {
            let cut = self.entries.pop_back();
            self.bytes -= cut.map_or(0, |(bytes, _)| bytes);
        }
        self.meta.entries = match (self.meta.entries, last) {
            (Some((first, _)), Some(last)) if first < end => Some((first, last)),
            _ => None,
        };
    }

    fn purge(&mut self, upto: LogId) {
        while self.entries.front().is_some_and(|(_, entry)| entry.log_id.index <= upto.index) {
            self.pop_front();
        }
        self.meta.purged = Some(upto);
        self.meta.entries = self
            .meta
            .entries
            .filter(|(_, last)| last.index > upto.index)
            .map(|(first, last)| (first.max(upto.index + 1), last));
    }

    /// The entries from `from` on, if all of them are in memory.
    fn read(&self, from: u64, to: u64, most: usize) -> Option<Vec<Entry>> {
        let first = self.entries.front().map(|(_, entry)| entry.log_id.index).filter(|first| *first <= from)?;
        let skipped = usize::try_from(from - first).expect("the entries are in memory");
        let mut taken = 0;
        let within = |(bytes, entry): &&(usize, Entry)| {
            let fits = entry.log_id.index < to && (taken == 0 || taken + bytes <= most);
            taken += bytes;
            fits
        };
        Some(self.entries.iter().skip(skipped).take_while(within).map(|(_, entry)| entry.clone()).collect())
    }
}

impl LogStore {
    pub(super) fn new(disk: Arc<dyn Disk>, meta: LogMeta) -> Self {
        let (durable, _) = watch::channel(DurableRange { end: meta.end(), truncations: 0, failed: None });
        let tail = Tail { witnessed: meta.end(), meta, entries: VecDeque::new(), bytes: 0, truncations: 0 };
        Self { inner: Arc::new(LogInner { disk, tail: Mutex::new(tail), durable }) }
    }

    /// Whether this node has ever voted or appended an entry.
    pub(crate) fn has_data(&self) -> bool {
        let tail = self.inner.tail.lock();
        tail.meta.vote.is_some() || tail.meta.last().is_some()
    }

    /// Returns when the entry with this index is durable on this node. Returns at once if the log does not reach that far.
    pub(crate) async fn durable(&self, index: u64) -> Result<(), StoreError> {
        let end = self.inner.tail.lock().meta.end().min(index + 1);
        let mut watched = self.inner.durable.subscribe();
        let reached = watched.wait_for(|durable| durable.failed.is_some() || durable.end >= end).await;
        reached.expect("`inner` holds the sender").failed.clone().map_or(Ok(()), Err)
    }

    /// Starts a barrier for the entries before `end`.
    async fn flush(&self, end: u64, done: impl FnOnce(Result<(), StoreError>) + Send + 'static) {
        let (inner, truncations) = (self.inner.clone(), self.inner.tail.lock().truncations);
        let flushed = move |result: Result<(), StoreError>| {
            inner.durable.send_modify(|durable| {
                if let Err(error) = &result {
                    durable.failed = Some(error.clone());
                } else if durable.truncations == truncations {
                    durable.end = durable.end.max(end);
                }
            });
            done(result);
        };
        #[cfg(feature = "failpoints")]
        if roster_engine::failpoints::Bug::SkipSync.is_planted() {
            return flushed(Ok(()));
        }
        self.inner.disk.barrier(Box::new(flushed)).await;
    }

    fn set(&self, key: &[u8], value: bytes::Bytes) -> Result<(), StoreError> {
        record::write(&*self.inner.disk, Tree::Meta, [(key.to_vec(), Some(value))])
    }

    /// Reads the entries from `from` up to `to`, or fewer if they exceed `most` bytes.
    fn read(&self, from: u64, to: u64, most: usize) -> Result<Vec<Entry>, StoreError> {
        loop {
            let (from, to, truncations) = {
                let tail = self.inner.tail.lock();
                let first = tail.meta.entries.map_or(u64::MAX, |(first, _)| first);
                let (from, to) = (from.max(first), to.min(tail.meta.end()));
                if from >= to {
                    return Ok(Vec::new());
                }
                if let Some(entries) = tail.read(from, to, most) {
                    return Ok(entries);
                }
                (from, to, tail.truncations)
            };
            let read = self.read_disk(from, to, most);
            let tail = self.inner.tail.lock();
            // If the log was truncated or purged meanwhile, this may be a mix of old and new entries. Then read again.
            let gone = tail.meta.purged.is_some_and(|purged| purged.index >= from);
            if tail.truncations == truncations && !gone {
                return read;
            }
        }
    }

    fn read_disk(&self, from: u64, to: u64, most: usize) -> Result<Vec<Entry>, StoreError> {
        let (mut entries, mut taken) = (Vec::new(), 0);
        runs::for_each(&*self.inner.disk, from, to, &mut |bytes, entry| {
            taken += bytes;
            if taken > most && !entries.is_empty() {
                return ControlFlow::Break(());
            }
            entries.push(entry);
            ControlFlow::Continue(())
        })?;
        let end = from + entries.len() as u64;
        if end < to && taken <= most {
            return Err(StoreError::damaged(self.dir(), format!("entry {end} of the log is missing")));
        }
        Ok(entries)
    }

    /// The entries after `last` that are certainly committed.
    pub(super) fn committed_after(&self, last: Option<LogId>) -> Result<Vec<Entry>, StoreError> {
        let (committed, purged) = {
            let meta = &self.inner.tail.lock().meta;
            (meta.committed, meta.purged)
        };
        if let Some(purged) = purged.filter(|purged| Some(*purged) > last) {
            let last = last.map_or("nothing".to_owned(), |last| last.to_string());
            let what = format!("the applied state ends with {last}, but the log is purged up to {purged}");
            return Err(StoreError::damaged(self.dir(), what));
        }
        let Some(committed) = committed.filter(|committed| Some(*committed) > last) else { return Ok(Vec::new()) };
        self.read(last.map_or(0, |last| last.index + 1), committed.index + 1, usize::MAX)
    }

    /// Its name in error messages.
    pub(super) fn dir(&self) -> &Path {
        self.inner.disk.dir()
    }

    /// Deletes some purged entries. Returns whether there were any.
    pub(super) fn delete_some_purged(&self) -> Result<bool, StoreError> {
        let end = self.inner.tail.lock().meta.purged.map_or(0, |purged| purged.index + 1);
        runs::purge(&*self.inner.disk, end)
    }
}

/// Deletes purged entries in the background as long as the log is open.
async fn delete_purged(inner: Weak<LogInner>) {
    // First wait until the purge record is durable: without it the deleted entries would look like a loss. Do not hold `inner`
    // meanwhile, because that would keep the database open.
    let Some(durable) = inner.upgrade().map(|inner| barrier(&*inner.disk)) else { return };
    let mut more = durable.await.is_ok();
    while more {
        let Some(inner) = inner.upgrade() else { return };
        // If this fails the store is broken, and the next write reports it.
        more = LogStore { inner }.delete_some_purged().unwrap_or(false);
        tokio::task::yield_now().await;
    }
}

fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(from) => from + 1,
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(to) => to + 1,
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (from, to) = bounds(&range);
        Ok(self.read(from, to, usize::MAX)?)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.inner.tail.lock().meta.vote)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        Ok(self.read(start, end, READ_BYTES)?)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let tail = self.inner.tail.lock();
        Ok(LogState { last_purged_log_id: tail.meta.purged, last_log_id: tail.meta.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.set(VOTE, encode_vote(vote).encode_to_vec().into())?;
        let meta = LogMeta { vote: Some(*vote), ..self.inner.tail.lock().meta.clone() };
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let disk = self.inner.disk.clone();
        // The witness must not be newer than what the barrier makes durable.
        let witness = encode_witness(&meta);
        self.flush(meta.end(), move |result| {
            // The group may have been shut down.
            let _ = sender.send(result.and_then(|()| disk.witness(&witness)));
        })
        .await;
        let kept = receiver.await.unwrap_or_else(|_| Err(StoreError::no_flusher()));
        kept?;
        self.inner.tail.lock().meta.vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some(id) = committed {
            self.set(COMMITTED, encode_entry_id(&id))?;
        }
        self.inner.tail.lock().meta.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.inner.tail.lock().meta.committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        let bytes = runs::append(&*self.inner.disk, &entries)?;
        let (end, witness) = {
            let mut tail = self.inner.tail.lock();
            bytes.into_iter().zip(entries).for_each(|(bytes, entry)| tail.push(bytes, entry));
            let end = tail.meta.end();
            let due = end.abs_diff(tail.witnessed) >= WITNESS_INTERVAL;
            if due {
                tail.witnessed = end;
            }
            (end, due.then(|| (self.inner.disk.clone(), encode_witness(&tail.meta))))
        };
        self.flush(end, move |result| {
            let result = result.and_then(|()| witness.map_or(Ok(()), |(disk, witness)| disk.witness(&witness)));
            callback.io_completed(result.map_err(io::Error::from));
        })
        .await;
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let end = last_log_id.map_or(0, |last| last.index + 1);
        let (known, first) = {
            let tail = self.inner.tail.lock();
            (tail.meta.end(), tail.meta.entries.map_or(u64::MAX, |(first, _)| first))
        };
        if end >= known {
            return Ok(());
        }
        {
            // Tell readers before any entry is deleted.
            let mut tail = self.inner.tail.lock();
            tail.truncate(end, last_log_id);
            let truncations = tail.truncations;
            self.inner.durable.send_modify(|durable| {
                durable.end = durable.end.min(end);
                durable.truncations = truncations;
            });
        }
        runs::truncate(&*self.inner.disk, end.max(first), known)?;
        // Barriers that are under way no longer count, so the rest of the log needs a new one.
        self.flush(end, |_| ()).await;
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.set(PURGED, encode_entry_id(&log_id))?;
        let meta = {
            let mut tail = self.inner.tail.lock();
            tail.purge(log_id);
            tail.meta.clone()
        };
        let (disk, witness) = (self.inner.disk.clone(), encode_witness(&meta));
        self.flush(meta.end(), move |result| {
            // If this fails the store is broken, and the next write reports it.
            let _ = result.and_then(|()| disk.witness(&witness));
        })
        .await;
        tokio::spawn(delete_purged(Arc::downgrade(&self.inner)));
        Ok(())
    }
}
