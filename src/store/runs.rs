//! Log entries on disk: entries that are appended together are stored in *runs*, one record for
//! each run.
//!
//! Writing a record costs the database about the same whatever its length, so a run is much cheaper
//! than its entries one by one. The key of a run is the index of its first entry. After a crash a
//! run is there completely or not at all.
//!
//! The entries of a run repeat the names of their fields and services, so a run is compressed.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use roster_wire::{
    compress::{compress, decompress},
    proto::raft as proto,
};

use crate::{
    StoreError,
    codec::{decode_entry, encode_entry},
    disk::{Disk, DiskWrite, Tree},
    record,
    types::Entry,
};

/// The maximum number of entries in a run. So the run that contains an entry begins at most this
/// far before it.
const RUN_ENTRIES: u64 = 32;
/// The maximum number of runs that are deleted at once. Deleting many would delay raft.
const DELETED_AT_ONCE: usize = 64;
/// The maximum number of bytes that an entry takes in a run besides itself, for its tag and its
/// length.
const OVERHEAD: usize = 4;

/// The key of a stored run, and its entries.
type KeyedRun = (Vec<u8>, Vec<proto::Entry>);

/// A run that is being filled.
struct EntryRun {
    first: u64,
    bytes: usize,
    entries: Vec<proto::Entry>,
}

impl EntryRun {
    fn begin(first: u64) -> Self {
        Self {
            first,
            bytes: 0,
            entries: Vec::new(),
        }
    }

    /// Whether an entry of `bytes` bytes still fits into this run. An empty run takes an entry of
    /// any size.
    fn has_room(&self, bytes: usize) -> bool {
        self.entries.is_empty()
            || (self.entries.len() < RUN_ENTRIES as usize && self.bytes + bytes <= record::PART)
    }

    /// The database writes that store this run as one record.
    fn changes(self) -> Vec<DiskWrite> {
        record::new_records([(key(self.first), encode_entries(self.entries))])
    }
}

/// The record of a run. It is never longer than without compression, so several entries stay within
/// one part. The first entry is not compressed, because `salvage.rs` recognizes a run by it.
fn encode_entries(mut entries: Vec<proto::Entry>) -> Bytes {
    let mut rest = proto::Run {
        entries: entries.split_off(1),
        compressed: Bytes::new(),
    };
    let mut run = proto::Run {
        entries,
        compressed: Bytes::new(),
    };

    if !rest.entries.is_empty() {
        let compressed = compress(&rest.encode_to_vec());
        if compressed.len() + OVERHEAD < rest.encoded_len() {
            run.compressed = compressed.into();
        } else {
            run.entries.append(&mut rest.entries);
        }
    }
    run.encode_to_vec().into()
}

/// Reverses [`encode_entries`]. `None` if the record is no run.
pub(crate) fn decode_entries(record: Bytes) -> Option<Vec<proto::Entry>> {
    let mut run = proto::Run::decode(record).ok()?;
    if !run.compressed.is_empty() {
        let rest = Bytes::from(decompress(&run.compressed, record::PART)?);
        run.entries.extend(proto::Run::decode(rest).ok()?.entries);
    }
    Some(run.entries)
}

/// The key of the run whose first entry has this log index. It is big endian, so that keys sort by
/// index.
fn key(index: u64) -> Vec<u8> {
    index.to_be_bytes().to_vec()
}

/// Writes entries to the log on disk without a sync, packed into runs of several entries. Returns
/// the size of each entry in bytes. Each run is a write of its own, because large batches are slow;
/// so a crash may keep only the first runs.
pub(crate) fn append(disk: &dyn Disk, entries: &[Entry]) -> Result<Vec<usize>, StoreError> {
    let Some(first) = entries.first() else {
        return Ok(Vec::new());
    };
    let mut run = EntryRun::begin(first.log_id.index);
    let mut sizes = Vec::with_capacity(entries.len());
    for entry in entries {
        let encoded = encode_entry(entry);
        let bytes = encoded.encoded_len() + OVERHEAD;
        if !run.has_room(bytes) {
            let full = std::mem::replace(&mut run, EntryRun::begin(entry.log_id.index));
            disk.write(Tree::Log, full.changes())?;
        }
        run.bytes += bytes;
        run.entries.push(encoded);
        sizes.push(bytes);
    }
    disk.write(Tree::Log, run.changes())?;
    Ok(sizes)
}

/// Visits the entries from index `from` up to `before`, with their sizes. Fails if one is missing
/// between two others.
pub(crate) fn for_each(
    disk: &dyn Disk,
    from: u64,
    before: u64,
    visit: &mut dyn FnMut(usize, Entry) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    // The first entry may be in the middle of a run.
    let first = match run_containing(disk, from)? {
        Some((run_key, _)) => run_key,
        None => key(from),
    };
    let end = key(before);

    let mut next = from;
    for_each_run(disk, &first, &end, |run| {
        for (bytes, entry) in run {
            let index = entry.log_id.index;
            if index < from {
                continue;
            }
            if index != next {
                let what = format!("entry {next} of the log is missing, there is entry {index}");
                return Err(StoreError::damaged(disk.dir(), what));
            }

            next += 1;
            if index >= before || visit(bytes, entry).is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    })
}

/// Visits the decoded runs with the keys `first..end`, until `visit` breaks or fails.
fn for_each_run(
    disk: &dyn Disk,
    first: &[u8],
    end: &[u8],
    mut visit: impl FnMut(Vec<(usize, Entry)>) -> Result<ControlFlow<()>, StoreError>,
) -> Result<(), StoreError> {
    // The callback of a scan cannot return an error, so it leaves it here.
    let mut result = Ok(());
    record::for_each(disk, Tree::Log, first, Some(end), &mut |run_key, value| {
        let visited = decode_run(disk, run_key, value).and_then(&mut visit);
        visited.unwrap_or_else(|error| {
            result = Err(error);
            ControlFlow::Break(())
        })
    })?;
    result
}

/// Deletes the log entries from index `from` on, without a sync, and shortens the run that contains
/// `from`. `known` is the index after the last entry. Deletes from the end, so that a crash never
/// leaves a gap.
pub(crate) fn truncate(disk: &dyn Disk, from: u64, known: u64) -> Result<(), StoreError> {
    let mut to = known;
    while to > from {
        let some = to.saturating_sub(DELETED_AT_ONCE as u64).max(from);
        record::remove(disk, Tree::Log, &key(some), Some(&key(to)), usize::MAX)?;
        to = some;
    }
    let Some((run_key, mut entries)) = run_containing(disk, from)? else {
        return Ok(());
    };
    entries.truncate(usize::try_from(from - index_of(disk, &run_key)?).expect("runs are short"));
    record::write(disk, Tree::Log, [(run_key, Some(encode_entries(entries)))])
}

/// Deletes up to about [`DELETED_AT_ONCE`] records whose entries are all below index `before`.
/// Returns true if it deleted any; call it again until false to delete all.
pub(crate) fn purge(disk: &dyn Disk, before: u64) -> Result<bool, StoreError> {
    let end = run_containing(disk, before)?.map_or_else(|| key(before), |(run_key, _)| run_key);
    record::remove(disk, Tree::Log, &key(0), Some(&end), DELETED_AT_ONCE)
}

/// The run that contains the entry with this index, if it begins before that entry. Does not read
/// purged runs, because some of their parts may be deleted already.
fn run_containing(disk: &dyn Disk, index: u64) -> Result<Option<KeyedRun>, StoreError> {
    let Some(before) = index.checked_sub(1) else {
        return Ok(None);
    };
    let earliest = key(index.saturating_sub(RUN_ENTRIES - 1));
    let Some(run_key) = record::last_key(disk, Tree::Log, &earliest, &key(before))? else {
        return Ok(None);
    };
    // A record with several parts is a single long entry, so it cannot contain a later one.
    let Some(value) = record::read_short(disk, Tree::Log, &run_key)? else {
        return Ok(None);
    };
    let entries = decode_entries(value)
        .ok_or_else(|| StoreError::damaged(disk.dir(), "a record of the log is no run"))?;
    let end = index_of(disk, &run_key)? + entries.len() as u64;
    Ok((index < end).then_some((run_key, entries)))
}

/// Decodes the record with the key `run_key` into its log entries, each with its size in bytes.
/// Fails as damaged unless their indexes count up from the index in the key.
fn decode_run(
    disk: &dyn Disk,
    run_key: &[u8],
    value: Bytes,
) -> Result<Vec<(usize, Entry)>, StoreError> {
    let first = index_of(disk, run_key)?;
    let damaged =
        |what: String| StoreError::damaged(disk.dir(), format!("entry {first} of the log: {what}"));
    let run = decode_entries(value).ok_or_else(|| damaged("its record is no run".into()))?;

    let mut entries = Vec::with_capacity(run.len());
    for (offset, entry) in run.into_iter().enumerate() {
        let bytes = entry.encoded_len() + OVERHEAD;
        let entry = decode_entry(entry).map_err(|error| damaged(error.to_string()))?;
        let index = entry.log_id.index;
        if index.checked_sub(first) != Some(offset as u64) {
            let what = format!("the entry {offset} after it has the index {index}");
            return Err(damaged(what));
        }
        entries.push((bytes, entry));
    }
    Ok(entries)
}

/// Decodes the key of a run into the log index of its first entry.
fn index_of(disk: &dyn Disk, run_key: &[u8]) -> Result<u64, StoreError> {
    let index = run_key.try_into().map(u64::from_be_bytes);
    index.map_err(|_| StoreError::damaged(disk.dir(), "a key in the log is not an index"))
}
