//! Opens the store each time raft starts.

use std::{fs, path::PathBuf};

use crate::raft::store::{Store, StoreError};

/// The place where a node's store is kept.
pub(crate) trait Medium: Send + Sync {
    /// Opens the store, or creates an empty one. May block on the disk.
    fn open(&self) -> Result<Store, StoreError>;

    /// Deletes the store. It must be closed.
    fn clear(&self) -> Result<(), StoreError>;
}

/// A store in a directory.
pub(crate) struct OnDisk(pub(crate) PathBuf);

impl Medium for OnDisk {
    fn open(&self) -> Result<Store, StoreError> {
        Store::open(&self.0)
    }

    fn clear(&self) -> Result<(), StoreError> {
        fs::remove_dir_all(&self.0).map_err(|cause| StoreError::io(&self.0, cause))
    }
}
