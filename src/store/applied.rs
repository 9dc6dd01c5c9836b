//! The applied state on disk: the newest snapshot, and *steps* with the changes since then.
//!
//! A step contains the changed pairs of several log entries, the id of the last one, and the
//! members at that point. It is compressed. Changes are collected in memory until a step is worth
//! writing. Callers never wait for that: after a crash the missing entries are applied again from
//! the log. The log is deleted only up to a snapshot, and a snapshot makes the steps before it
//! unnecessary.
//!
//! A step of large values, such as configs, is left out: the same database has these values in the
//! log, and a start takes them from there.

use std::{ops::ControlFlow, sync::Arc};

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use roster_engine::state_machine::Pair;
use roster_wire::{
    compress::{compress, decompress},
    peer::MessageError,
    proto::raft as proto,
    raft::DecodeError,
};

use crate::{
    StoreError,
    codec::{decode_log_id, decode_meta, encode_log_id, encode_meta},
    disk::{self, Disk, Tree},
    record, runs,
    state::applied::{AppliedState, DecodedEntry, Effects},
    types::{LogId, SnapshotMeta},
};

/// First byte of the keys of steps in `Tree::State`. The index of the step's last log entry
/// follows.
const STEP: u8 = 2;
/// The maximum number of database values that are deleted at once.
const DELETED_AT_ONCE: usize = 1_024;
/// A step is written once it has this many changed pairs, or this many bytes.
const STEP_PAIRS: usize = 1_024;
const STEP_BYTES: usize = 1 << 18;
/// A step is left out if its pairs have more bytes than this on average.
const LARGE_PAIR_BYTES: usize = 256;

pub(crate) struct AppliedStore {
    disk: Arc<dyn Disk>,
    /// Locked while a step is written, so that steps are written in order.
    unwritten: Mutex<PendingWrites>,
}

/// The changes since the last step.
#[derive(Default)]
struct PendingWrites {
    /// The last log entry of the previous step or snapshot.
    after: Option<LogId>,
    changes: Vec<proto::Change>,
    bytes: usize,
    meta: Option<SnapshotMeta>,
}

/// The database key of the stored batch of changes (step) that ends with the log entry `index`.
/// Keys sort by index.
fn step_key(index: u64) -> Vec<u8> {
    [&[STEP][..], &index.to_be_bytes()].concat()
}

impl AppliedStore {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Self {
        Self {
            disk,
            unwritten: Mutex::default(),
        }
    }

    /// Brings `applied`, the state of the newest snapshot, up to date with the batches of changes
    /// (steps) stored since. Deletes the steps that the snapshot contains. Fails if a step is
    /// damaged, or neither a step nor the log has the entries before it.
    pub(crate) fn load(&self, applied: &mut AppliedState) -> Result<(), StoreError> {
        self.delete_up_to(applied.meta.last_log_id)?;
        let disk = &*self.disk;
        let mut failed = None;
        record::for_each(disk, Tree::State, &step_key(0), None, &mut |_, step| {
            failed = apply_step(disk, applied, &step).err();
            if failed.is_some() {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })?;
        self.unwritten.lock().after = applied.meta.last_log_id;
        match failed {
            None => Ok(()),
            Some(StepError::Log(error)) => Err(error),
            Some(error) => Err(StoreError::damaged(disk.dir(), error)),
        }
    }

    /// Buffers the changed pairs of the log entries up to the one in `meta`. Writes the buffer to
    /// the database, without a sync, once it is full. What a crash loses is applied again from the
    /// log.
    pub(crate) fn add(&self, pairs: Vec<Pair>, meta: SnapshotMeta) -> Result<(), StoreError> {
        let mut unwritten = self.unwritten.lock();
        for (key, value) in pairs {
            unwritten.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            unwritten.changes.push(proto::Change { key, value });
        }
        unwritten.meta = Some(meta);
        if unwritten.changes.len() < STEP_PAIRS && unwritten.bytes < STEP_BYTES {
            return Ok(());
        }
        self.write(&mut unwritten)
    }

    /// Writes the collected changes to the database as one compressed step, without a sync.
    fn write(&self, unwritten: &mut PendingWrites) -> Result<(), StoreError> {
        let PendingWrites {
            after,
            changes,
            bytes,
            meta,
        } = std::mem::take(unwritten);
        // Without `meta` or its log id, no entry was applied since the last step.
        let Some(meta) = meta else { return Ok(()) };
        let Some(last) = meta.last_log_id else {
            return Ok(());
        };
        // The next step begins where this one ends, so that loading notices a missing step.
        unwritten.after = Some(last);
        if bytes > changes.len() * LARGE_PAIR_BYTES {
            return Ok(());
        }

        let step = proto::Step {
            after: after.as_ref().map(encode_log_id),
            meta: Some(encode_meta(&meta)),
            changes,
        }
        .encode_to_vec();
        let records = record::new_records([(step_key(last.index), compress(&step).into())]);
        self.disk.write(Tree::State, records)
    }

    /// Syncs the database, and returns when all earlier writes to it are durable, including those
    /// of the log. Changes that are still buffered in memory are not written.
    pub(crate) async fn sync_disk(&self) -> Result<(), StoreError> {
        disk::barrier(&*self.disk).await
    }

    /// Discards the buffered changes, and the stored ones up to log entry `last`, because a
    /// snapshot of the leader that ends there replaces the whole state.
    pub(crate) fn replace(&self, last: Option<LogId>) -> Result<(), StoreError> {
        *self.unwritten.lock() = PendingWrites {
            after: last,
            ..PendingWrites::default()
        };
        self.delete_up_to(last)
    }

    /// Deletes the stored batches of changes up to and including log entry `upto`, which a snapshot
    /// now covers. Does nothing for `None`. May block on the disk.
    pub(crate) fn delete_up_to(&self, upto: Option<LogId>) -> Result<(), StoreError> {
        let Some(upto) = upto else { return Ok(()) };
        while record::remove(
            &*self.disk,
            Tree::State,
            &step_key(0),
            Some(&step_key(upto.index + 1)),
            DELETED_AT_ONCE,
        )? {}
        Ok(())
    }
}

/// What is wrong with a stored step.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error("stored changes cannot be decompressed")]
    Compression,
    #[error(transparent)]
    Encoding(#[from] prost::DecodeError),
    #[error(transparent)]
    Metadata(#[from] MessageError),
    #[error(transparent)]
    Change(#[from] DecodeError),
    #[error(transparent)]
    Log(#[from] StoreError),
    #[error(
        "the applied state ends with entry {}, but the next stored changes begin after entry {after}",
        last.map_or("nothing".to_owned(), |last| last.to_string())
    )]
    Gap { last: Option<LogId>, after: LogId },
}

/// Decodes a stored batch of changes, and applies it to `applied`. It may overlap with what is
/// applied already. Fails if it is damaged, or if the log cannot fill a gap before it.
fn apply_step(
    disk: &dyn Disk,
    applied: &mut AppliedState,
    compressed: &[u8],
) -> Result<(), StepError> {
    // No limit: the checksum was right, and one batch of entries can make a step of any length.
    let encoded = decompress(compressed, usize::MAX).ok_or(StepError::Compression)?;
    let step = proto::Step::decode(Bytes::from(encoded))?;
    let meta = decode_meta(step.meta)?;

    // Earlier steps may have been left out. `None`, the empty state, is less than any log id.
    if let Some(after) = step.after.map(decode_log_id)
        && Some(after) > applied.meta.last_log_id
    {
        replay_log(disk, applied, after)?;
    }

    for change in step.changes {
        applied
            .state
            .restore(&change.key, change.value.as_deref())?;
    }
    applied.meta = meta;
    Ok(())
}

/// Applies the log entries up to and including `after`, for which there is no step.
fn replay_log(disk: &dyn Disk, applied: &mut AppliedState, after: LogId) -> Result<(), StepError> {
    let from = applied.meta.last_log_id.map_or(0, |last| last.index + 1);
    let mut result = Ok(());
    runs::for_each(
        disk,
        from,
        after.index + 1,
        &mut |_, entry| match DecodedEntry::decode(entry) {
            Ok(entry) => {
                applied.apply(entry, &mut Effects::default());
                ControlFlow::Continue(())
            }
            Err(error) => {
                result = Err(StoreError::io(disk.dir(), error));
                ControlFlow::Break(())
            }
        },
    )?;
    result?;

    let last = applied.meta.last_log_id;
    if last != Some(after) {
        return Err(StepError::Gap { last, after });
    }
    Ok(())
}
