//! The vote and the bounds of the log, and the witness that shows whether the database lost some of it.

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;
use roster_wire::proto::raft as proto;

use crate::raft::{
    codec::{decode_log_id, decode_vote, encode_log_id, encode_vote},
    store::{
        StoreError,
        disk::{Disk, Tree},
        record, runs,
    },
    types::{LogId, Vote},
};

pub(super) const VOTE: &[u8] = b"vote";
pub(super) const COMMITTED: &[u8] = b"committed";
pub(super) const PURGED: &[u8] = b"purged";

/// The vote and the bounds of the log.
#[derive(Clone, Debug, Default)]
pub(super) struct LogMeta {
    pub(super) vote: Option<Vote>,
    pub(super) committed: Option<LogId>,
    /// The last purged entry.
    pub(super) purged: Option<LogId>,
    /// The index of the first entry, and the id of the last one.
    pub(super) entries: Option<(u64, LogId)>,
}

impl LogMeta {
    /// The last entry, purged or not.
    pub(super) fn last(&self) -> Option<LogId> {
        self.entries.map(|(_, last)| last).or(self.purged)
    }

    /// The index after the last entry.
    pub(super) fn end(&self) -> u64 {
        self.last().map_or(0, |last| last.index + 1)
    }
}

pub(super) fn encode_entry_id(id: &LogId) -> Bytes {
    encode_log_id(id).encode_to_vec().into()
}

fn read_entry_id(disk: &dyn Disk, key: &[u8]) -> Result<Option<LogId>, StoreError> {
    let Some(bytes) = record::read(disk, Tree::Meta, key)? else { return Ok(None) };
    let id = proto::LogId::decode(bytes).map_err(|error| StoreError::damaged(disk.dir(), error))?;
    Ok(Some(decode_log_id(id)))
}

/// Reads the vote and the whole log. So a damaged entry is found now and not later.
pub(super) fn load(disk: &dyn Disk) -> Result<LogMeta, StoreError> {
    let damaged = |what: String| StoreError::damaged(disk.dir(), what);
    let vote = match record::read(disk, Tree::Meta, VOTE)? {
        Some(bytes) => {
            let ballot = proto::Ballot::decode(bytes).map_err(|error| damaged(error.to_string()))?;
            Some(decode_vote(Some(ballot)).map_err(|error| damaged(error.to_string()))?)
        }
        None => None,
    };
    let (committed, purged) = (read_entry_id(disk, COMMITTED)?, read_entry_id(disk, PURGED)?);
    let from = purged.map_or(0, |purged| purged.index + 1);
    let mut entries: Option<(u64, LogId)> = None;
    runs::for_each(disk, from, u64::MAX, &mut |_, entry| {
        entries = Some((entries.map_or(entry.log_id.index, |(first, _)| first), entry.log_id));
        ControlFlow::Continue(())
    })?;
    Ok(LogMeta { vote, committed, purged, entries })
}

/// The content of the witness file: the vote, and the last log entry that can never be truncated.
pub(super) fn encode_witness(meta: &LogMeta) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.push(record::FORMAT);
    let vote = meta.vote.as_ref().map(encode_vote).unwrap_or_default();
    bytes.extend(vote.encode_length_delimited_to_vec());
    // An entry that is not committed may be truncated, so its absence would prove nothing.
    let certain = meta.committed.filter(|committed| committed.index < meta.end()).max(meta.purged);
    bytes.extend(certain.map(|id| encode_log_id(&id).encode_length_delimited_to_vec()).unwrap_or_default());
    bytes
}

/// Fails if the store has less than the witness file says. `applied` is the last applied log entry.
pub(super) fn check_witness(disk: &dyn Disk, meta: &LogMeta, applied: Option<LogId>) -> Result<(), StoreError> {
    let witness = disk.witnessed()?;
    let Some((format, mut rest)) = witness.split_first() else { return Ok(()) };
    if *format != record::FORMAT {
        return Err(StoreError::format(disk.dir(), *format));
    }
    let unreadable = |error: prost::DecodeError| StoreError::damaged(disk.dir(), format!("the witness: {error}"));
    let ballot = proto::Ballot::decode_length_delimited(&mut rest).map_err(unreadable)?;
    let voted = decode_vote(Some(ballot)).map_err(|error| StoreError::damaged(disk.dir(), error))?;
    if ballot != proto::Ballot::default()
        && meta.vote.is_none_or(|vote| vote.partial_cmp(&voted).is_none_or(|order| order.is_lt()))
    {
        let now = meta.vote.map_or("none".to_owned(), |vote| vote.to_string());
        let what = format!("this node voted {voted}, but the database has the vote {now}");
        return Err(StoreError::damaged(disk.dir(), what));
    }
    if !rest.is_empty() {
        let certain = decode_log_id(proto::LogId::decode_length_delimited(&mut rest).map_err(unreadable)?);
        let reached = applied.max(meta.last());
        if reached < Some(certain) {
            let now = reached.map_or("nothing".to_owned(), |id| id.to_string());
            let what = format!("the log reached entry {certain}, but now it ends with {now}");
            return Err(StoreError::damaged(disk.dir(), what));
        }
    }
    Ok(())
}
