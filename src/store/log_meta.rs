//! The vote and the bounds of the log, and the witness that shows whether the database lost some of
//! it.

use std::{ops::ControlFlow, path::Path};

use bytes::Bytes;
use prost::Message;
use roster_wire::proto::raft as proto;

use crate::{
    StoreError,
    codec::{decode_log_id, decode_vote, encode_log_id, encode_vote},
    disk::{Disk, Tree},
    log_sizes::LogSizes,
    record, runs,
    types::{LogId, Vote},
};

pub(crate) const VOTE: &[u8] = b"vote";
pub(crate) const COMMITTED: &[u8] = b"committed";
pub(crate) const PURGED: &[u8] = b"purged";

/// The vote and the bounds of the log.
#[derive(Clone, Debug, Default)]
pub struct LogMeta {
    /// `None` if this node has never voted.
    pub vote: Option<Vote>,
    /// The last entry that this node knows to be committed.
    pub committed: Option<LogId>,
    /// The last purged entry.
    pub(crate) purged: Option<LogId>,
    /// The index of the first entry, and the id of the last one.
    pub(crate) entries: Option<(u64, LogId)>,
}

impl LogMeta {
    /// The id of the last log entry, or of the last purged entry if the log is empty. `None` if
    /// there never was an entry.
    pub fn last(&self) -> Option<LogId> {
        self.entries.map(|(_, last)| last).or(self.purged)
    }

    /// Whether this node knows that the entry with this index is committed.
    pub fn is_committed(&self, index: u64) -> bool {
        self.committed.is_some_and(|last| last.index >= index)
    }

    /// The index after the last entry.
    pub(crate) fn end(&self) -> u64 {
        self.last().map_or(0, |last| last.index + 1)
    }
}

pub(crate) fn encode_entry_id(id: &LogId) -> Bytes {
    encode_log_id(id).encode_to_vec().into()
}

/// Reads the log id that is stored under a metadata key such as `COMMITTED` or `PURGED`. `None` if
/// none is stored.
fn read_entry_id(disk: &dyn Disk, key: &[u8]) -> Result<Option<LogId>, StoreError> {
    let Some(bytes) = record::read(disk, Tree::Meta, key)? else {
        return Ok(None);
    };
    let id = proto::LogId::decode(bytes).map_err(|error| StoreError::damaged(disk.dir(), error))?;
    Ok(Some(decode_log_id(id)))
}

/// Reads the stored vote. `None` if this node has never voted.
fn read_vote(disk: &dyn Disk) -> Result<Option<Vote>, StoreError> {
    let Some(bytes) = record::read(disk, Tree::Meta, VOTE)? else {
        return Ok(None);
    };
    let dir = disk.dir();
    let ballot = proto::Ballot::decode(bytes).map_err(|error| StoreError::damaged(dir, error))?;
    let vote = decode_vote(Some(ballot)).map_err(|error| StoreError::damaged(dir, error))?;
    Ok(Some(vote))
}

/// Reads the vote, the bounds of the log and the size of each entry. Decodes all entries for that,
/// so that damage is found at the start and not later.
pub(crate) fn load(disk: &dyn Disk) -> Result<(LogMeta, LogSizes), StoreError> {
    let vote = read_vote(disk)?;
    let committed = read_entry_id(disk, COMMITTED)?;
    let purged = read_entry_id(disk, PURGED)?;

    let from = purged.map_or(0, |purged| purged.index + 1);
    let mut first_index = None;
    let mut last_id = None;
    let mut sizes = LogSizes::default();
    runs::for_each(disk, from, u64::MAX, &mut |bytes, entry| {
        sizes.push(bytes);
        first_index.get_or_insert(entry.log_id.index);
        last_id = Some(entry.log_id);
        ControlFlow::Continue(())
    })?;

    let meta = LogMeta {
        vote,
        committed,
        purged,
        entries: first_index.zip(last_id),
    };
    Ok((meta, sizes))
}

/// The content of the witness file: what the database had made durable when the file was written.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Witness {
    pub(crate) vote: Option<Vote>,
    /// The last log entry. Before the log is truncated, the witness is set back.
    pub(crate) last: Option<LogId>,
}

impl From<&LogMeta> for Witness {
    fn from(meta: &LogMeta) -> Self {
        Self {
            vote: meta.vote,
            last: meta.last(),
        }
    }
}

impl Witness {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![record::FORMAT];
        bytes.extend(
            self.vote
                .as_ref()
                .map(encode_vote)
                .unwrap_or_default()
                .encode_length_delimited_to_vec(),
        );
        if let Some(last) = &self.last {
            bytes.extend(encode_log_id(last).encode_length_delimited_to_vec());
        }
        bytes
    }

    /// Decodes the witness of the store in `dir`. That of a new store is empty.
    pub(crate) fn decode(dir: &Path, bytes: &[u8]) -> Result<Self, StoreError> {
        let Some((format, mut rest)) = bytes.split_first() else {
            return Ok(Self::default());
        };
        if *format != record::FORMAT {
            return Err(StoreError::format(dir, *format));
        }

        let unreadable =
            |error: prost::DecodeError| StoreError::damaged(dir, format!("the witness: {error}"));
        let mut witness = Self::default();

        // An empty ballot stands for no vote, and an empty log has no last entry.
        let ballot = proto::Ballot::decode_length_delimited(&mut rest).map_err(unreadable)?;
        if ballot != proto::Ballot::default() {
            witness.vote = decode_vote(Some(ballot)).ok();
        }
        if !rest.is_empty() {
            let last = proto::LogId::decode_length_delimited(rest).map_err(unreadable)?;
            witness.last = Some(decode_log_id(last));
        }
        Ok(witness)
    }
}

/// Detects lost data: fails as damaged if the database has an older vote or a shorter log than the
/// witness file has recorded. The log counts as reaching at least to `applied`, the last applied
/// entry.
pub(crate) fn check_witness(
    disk: &dyn Disk,
    meta: &LogMeta,
    applied: Option<LogId>,
) -> Result<(), StoreError> {
    let witness = Witness::decode(disk.dir(), &disk.read_witness()?)?;

    if let Some(witnessed) = witness.vote {
        let is_vote_kept = meta.vote.is_some_and(|stored| stored >= witnessed);
        if !is_vote_kept {
            let stored = meta.vote.map_or("none".to_owned(), |vote| vote.to_string());
            let what =
                format!("this node voted {witnessed}, but the database has the vote {stored}");
            return Err(StoreError::damaged(disk.dir(), what));
        }
    }

    // After a snapshot, the applied state may reach further than the log. `None` means no entry,
    // and is less than any log id.
    let reached = applied.max(meta.last());
    // A snapshot can also replace uncommitted entries that have a higher term than its last one.
    if let Some(last) = witness.last
        && applied.is_none_or(|applied| applied.index < last.index)
        && reached < Some(last)
    {
        let now = reached.map_or("nothing".to_owned(), |id| format!("entry {}", id.index));
        let what = format!(
            "the log reached entry {}, but now it ends with {now}",
            last.index
        );
        return Err(StoreError::damaged(disk.dir(), what));
    }
    Ok(())
}
