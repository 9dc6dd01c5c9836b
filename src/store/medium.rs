//! Opens the store each time raft starts.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use roster_platform::{
    durable,
    files::{disk_space, sync},
};

use crate::{
    Store, StoreError,
    encryption::KeyRing,
    format6, rewrite,
    salvage::{DATABASE_FILE, UNOPENED_COPY},
};

/// The place where a node's store is kept.
pub trait Medium: Send + Sync {
    /// Opens the store, or creates an empty one. May block on the disk.
    fn open(&self) -> Result<Store, StoreError>;

    /// Deletes the store. It must be closed.
    fn clear(&self) -> Result<(), StoreError>;
}

/// A store in a directory.
pub struct OnDisk {
    /// The directory of the store.
    pub dir: PathBuf,
    /// The keys that may decrypt the store. The primary one encrypts it.
    pub keys: KeyRing,
}

impl OnDisk {
    /// Opens or creates the store, and changes neither its key nor its format.
    /// First copies sled's file if the disk has
    /// room, because sled overwrites data behind a damaged place. If opening fails, the copy stays
    /// for `roster cluster recover`; otherwise it is deleted.
    pub fn open_without_rewrite(&self) -> Result<Store, StoreError> {
        // A missing key must fail before any file is changed.
        if let Ok(Some(id)) = rewrite::stored_key(&self.dir) {
            self.keys.find(id, &self.dir)?;
        }
        // A crash may have interrupted an earlier rewrite. Complete or discard that one.
        rewrite::finish(&self.dir)?;

        // sled overwrites what follows a damaged place while it opens its file. So `salvage.rs`
        // needs a copy from before. An existing copy is from an earlier attempt, and may have data
        // that sled has overwritten since. A new store has no file to copy.
        let copy = self.dir.join(UNOPENED_COPY);
        if !copy.exists()
            && let Err(error) = copy_if_room(&self.dir.join(DATABASE_FILE), &copy)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "opening the database without a copy of it");
        }

        let opened = Store::open(&self.dir, &self.keys);
        // The copy is kept only if the store cannot be opened. Errors are ignored, because there
        // may be no copy.
        let _ = if opened.is_ok() {
            fs::remove_file(&copy)
        } else {
            sync(&copy)
        };
        opened
    }
}

impl Medium for OnDisk {
    /// Opens or creates the store. If it has an old format, first migrates it. If it lacks the
    /// primary key, first rewrites it with that key. If that fails, the store keeps its key, so that
    /// the node keeps its vote.
    fn open(&self) -> Result<Store, StoreError> {
        let store = self.open_without_rewrite()?;
        if format6::is_used_in(&self.dir)? {
            format6::migrate(store, &self.dir, &self.keys)?;
            return self.open_without_rewrite();
        }

        let stored = rewrite::stored_key(&self.dir)?;
        let Some(key) = self
            .keys
            .primary_id()
            .filter(|primary| Some(*primary) != stored)
        else {
            return Ok(store);
        };
        tracing::info!(%key, "encrypting the store with a new key");
        match rewrite::rewrite(store, &self.dir, &self.keys) {
            Ok(()) => tracing::info!(
                %key,
                "the store is encrypted with the new key, and the old one is deleted"
            ),
            Err(error @ StoreError::Stuck { .. }) => return Err(error),
            Err(error) => tracing::error!(
                %error,
                "cannot encrypt the store with the new key; keep the old key in the key file, \
                 free enough disk space for a copy of the store, and restart the node"
            ),
        }
        self.open_without_rewrite()
    }

    fn clear(&self) -> Result<(), StoreError> {
        fs::remove_dir_all(&self.dir).map_err(|cause| StoreError::io(&self.dir, cause))
    }
}

/// Copies a file through a temporary name. Fails unless the disk has room for twice its size, so
/// that the copy cannot fill the disk.
fn copy_if_room(from: &Path, to: &Path) -> io::Result<()> {
    let bytes = from.metadata()?.len();
    if disk_space(from).is_some_and(|disk| disk.free < 2 * bytes) {
        return Err(io::ErrorKind::StorageFull.into());
    }
    fs::copy(from, durable::beside(to))?;
    fs::rename(durable::beside(to), to)
}
