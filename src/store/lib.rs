//! The data of a member on disk: the log, the vote, the applied state and its snapshots. The only
//! crate that uses sled. It knows nothing of the network or of the Raft group.
//!
//! Follow one entry. openraft appends it to the [`LogStore`], which packs it into a run (`runs.rs`),
//! splits that into parts with checksums (`record.rs`), and queues them (`backlog.rs`). A thread
//! (`flush.rs`) writes them to sled and syncs its file (`database.rs`).
//! Once the entry is committed, `state/state_machine.rs` applies
//! it with `engine/state_machine/`. Later a snapshot covers it (`snapshots.rs`), and it is purged.
//!
//! Promises:
//! - What was acknowledged survives a power cut.
//! - After one failed sync nothing is acknowledged any more.
//! - A store that lost data is never taken for a new one. Opening it fails with an error that says
//!   what to do.
//!
//! The directory contains:
//! - `format`: the version of the store, and the id of its key if it is encrypted. All of a store
//!   has one key.
//! - `db/`: the database, with the log, the vote and the newest changes of the applied state.
//! - `db-unopened`: a copy of the database's file while the store opens. It stays if the store is
//!   damaged.
//! - `snapshots/`: the whole applied state at some log entry.
//! - `witness`: a second copy of the vote and of the id of the last log entry. If the database has
//!   less, it lost data.

mod applied;
mod backlog;
pub mod blocking;
pub mod codec;
mod database;
mod disk;
mod encrypted_disk;
pub mod encryption;
mod error;
mod files;
mod flush;
mod format6;
mod log;
mod log_meta;
mod log_sizes;
mod medium;
pub mod memory;
mod record;
mod rewrite;
mod runs;
mod salvage;
mod snapshot_file;
mod snapshots;
pub mod state;
mod sync_latency;
#[cfg(test)]
mod tests;
pub mod types;

use std::{path::Path, sync::Arc, time::Duration};

use bytes::Bytes;

pub use self::{
    error::{DAMAGE_ADVICE, StoreError},
    log::{LogStore, SavedVote},
    log_meta::LogMeta,
    medium::{Medium, OnDisk},
    rewrite::{stored_copies, stored_key},
    salvage::{SalvagedState, salvage},
    snapshot_file::{read as decode_snapshot, write as encode_snapshot},
    snapshots::{IncomingSnapshot, SnapshotData, Snapshots, read_snapshot, snapshot_key},
    sync_latency::SyncLatency,
};
use crate::{
    applied::AppliedStore,
    disk::{Disk, Tree},
    encrypted_disk::EncryptedDisk,
    encryption::{EncryptionKey, KeyRing},
    format6::Format6Disk,
    state::{
        applied::{AppliedState, DecodedEntry, Effects, SharedAppliedState},
        state_machine::{ChangeListener, StateMachine},
    },
    sync_latency::TimedDisk,
};

/// An open store. To open it again, first drop this, the log and the state machine.
pub struct Store {
    disk: Arc<dyn Disk>,
    log: LogStore,
    snapshots: Snapshots,
    applied: Arc<AppliedStore>,
    shared: Arc<SharedAppliedState>,
}

impl Store {
    /// Opens the store in a directory, with the one of `keys` that it names, if any. If the
    /// directory is missing or empty, creates a store with the primary key. Blocks while it reads
    /// all data, which may take a second.
    pub fn open(dir: &Path, keys: &KeyRing) -> Result<Self, StoreError> {
        Self::open_within(dir, keys, database::OPEN_TIMEOUT)
    }

    /// Like [`Store::open`], but gives up if the database makes no progress for `timeout`.
    fn open_within(dir: &Path, keys: &KeyRing, timeout: Duration) -> Result<Self, StoreError> {
        database::create_if_missing(dir, keys.primary_id(), timeout)?;
        let format = database::read_format(dir)?;
        let key = match format.key {
            Some(id) => Some(keys.find(id, dir)?.clone()),
            None => None,
        };

        let database = database::Database::open(dir, timeout)?;
        let snapshots = dir.join(database::SNAPSHOTS_NAME);
        let loaded = match key {
            Some(key) => {
                let disk = EncryptedDisk {
                    inner: database,
                    key: key.clone(),
                };
                Self::load_in_format(format.number, disk, &snapshots, Some(key))
            }
            None => Self::load_in_format(format.number, database, &snapshots, None),
        };

        loaded.map_err(|error| match error {
            // A damaged snapshot in the node's own store means that the store is damaged.
            StoreError::Snapshot { from, what } => {
                StoreError::damaged(dir, format!("the snapshot {from}: {what}"))
            }
            error => error,
        })
    }

    /// A store in memory. Only its snapshots are in a directory.
    pub(crate) fn in_memory(
        disk: &memory::MemoryDisk,
        snapshots: &Path,
    ) -> Result<Self, StoreError> {
        Self::load_from(disk.open(), snapshots, None)
    }

    fn load_in_format(
        format: u8,
        disk: impl Disk,
        snapshot_dir: &Path,
        key: Option<EncryptionKey>,
    ) -> Result<Self, StoreError> {
        match format {
            format6::FORMAT => Self::load_from(Format6Disk(disk), snapshot_dir, key),
            _ => Self::load_from(disk, snapshot_dir, key),
        }
    }

    /// Loads the store from an open disk: checks the log, and rebuilds the applied state from the
    /// newest snapshot, the stored changes and the committed entries.
    fn load_from(
        disk: impl Disk,
        snapshot_dir: &Path,
        key: Option<EncryptionKey>,
    ) -> Result<Self, StoreError> {
        let latency = SyncLatency::default();
        let disk: Arc<dyn Disk> = Arc::new(TimedDisk {
            inner: disk,
            latency: latency.clone(),
        });

        let (meta, sizes) = log_meta::load(&*disk)?;
        let (snapshots, mut state) = Snapshots::open(snapshot_dir, key)?;
        let applied_store = AppliedStore::new(disk.clone());
        applied_store.load(&mut state)?;
        log_meta::check_witness(&*disk, &meta, state.meta.last_log_id)?;

        let log = LogStore::new(disk.clone(), latency, meta, sizes);
        // Purged entries are deleted in batches, and the node may have stopped before the last one.
        while log.delete_some_purged()? {}
        replay_committed(&log, &applied_store, &mut state)?;

        let shared = Arc::new(SharedAppliedState::new(state));
        Ok(Self {
            disk,
            log,
            snapshots,
            applied: Arc::new(applied_store),
            shared,
        })
    }

    /// The log, as openraft uses it.
    pub fn log(&self) -> LogStore {
        self.log.clone()
    }

    /// Creates the state machine through which openraft applies committed entries to this store.
    /// `listener` gets all applied changes. There must be only one state machine at a time.
    pub fn state_machine(&self, listener: Arc<dyn ChangeListener>) -> StateMachine {
        let log = self.log.clone();
        let applied = self.applied.clone();
        StateMachine {
            log,
            applied,
            snapshots: self.snapshots(),
            shared: self.shared(),
            listener,
        }
    }

    /// The applied state in memory.
    pub fn shared(&self) -> Arc<SharedAppliedState> {
        self.shared.clone()
    }

    /// A shared handle for reading, writing and receiving the snapshots of this store.
    pub fn snapshots(&self) -> Snapshots {
        self.snapshots.clone()
    }

    /// Stores a small value under a name. Durable when this returns.
    pub async fn put_value(&self, name: &str, value: Bytes) -> Result<(), StoreError> {
        record::write(&*self.disk, Tree::Meta, [(value_key(name), Some(value))])?;
        disk::barrier(&*self.disk).await
    }

    /// Reads the value that `put_value` has stored under `name`. `None` if there is none.
    pub fn value(&self, name: &str) -> Result<Option<Bytes>, StoreError> {
        record::read(&*self.disk, Tree::Meta, &value_key(name))
    }
}

/// Applies the committed log entries that the stored state lacks.
fn replay_committed(
    log: &LogStore,
    applied: &AppliedStore,
    state: &mut AppliedState,
) -> Result<(), StoreError> {
    loop {
        let entries = log.committed_after(state.meta.last_log_id)?;
        if entries.is_empty() {
            return Ok(());
        }
        for entry in entries {
            let entry =
                DecodedEntry::decode(entry).map_err(|error| StoreError::io(log.dir(), error))?;
            let mut effects = Effects::default();
            state.apply(entry, &mut effects);
            applied.add(effects.pairs, state.meta.clone())?;
        }
    }
}

/// The database key for a value of [`Store::put_value`]. Its prefix keeps it apart from the keys of
/// the log.
fn value_key(name: &str) -> Vec<u8> {
    [b"kept/", name.as_bytes()].concat()
}
