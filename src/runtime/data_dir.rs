//! The data directory of a node.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use roster_model::NodeId;
use roster_platform::{
    durable,
    files::{close_to_others, set_private_umask},
};
use thiserror::Error;

use crate::{
    journal::PublicationsFile,
    node_id::{self, NodeIdFileError},
};

/// What a node has in its directory, without extensions. Other files may belong to somebody else.
const OWN_FILES: [&str; 8] = [
    "admin-password",
    "audit",
    "clock",
    "events",
    "lock",
    "node-id",
    "publications",
    "raft",
];

/// Why a data directory cannot be used.
#[derive(Debug, Error)]
pub enum DataDirError {
    /// It cannot be created or written.
    #[error("cannot write the data directory {path}: {cause}")]
    Unwritable {
        /// The directory.
        path: PathBuf,
        /// The error of the system.
        cause: io::Error,
    },
    /// Another process uses it.
    #[error(
        "the data directory {path} is in use by another process; give each node its own with \
         --data"
    )]
    InUse {
        /// The directory.
        path: PathBuf,
    },
}

/// A data directory. It is locked, so that no other process can use it while this value exists.
#[derive(Debug)]
pub struct DataDir {
    pub(super) path: PathBuf,
    pub(super) entries: PublicationsFile,
    _lock: LockedFile,
}

/// A file that is unlocked when dropped. Closing it is not enough: a child process that another
/// thread is starting shares the lock until it executes its program.
#[derive(Debug)]
struct LockedFile(File);

impl Drop for LockedFile {
    fn drop(&mut self) {
        // If this fails, closing the file still releases the lock.
        let _ = self.0.unlock();
    }
}

impl DataDir {
    /// Creates the directory if necessary, and locks it. Fails if another process has the lock.
    /// Removes the permissions of other accounts from the directory and the node's files, because
    /// they contain the key for tokens.
    ///
    /// Also sets the umask of the whole process, because the database creates its files by itself.
    pub fn open(path: &Path) -> Result<Self, DataDirError> {
        let unwritable = |cause| DataDirError::Unwritable {
            path: path.to_owned(),
            cause,
        };

        // Hide the data from other accounts: first all future files, then those that exist. Files
        // that are not Roster's keep their permissions.
        set_private_umask();
        fs::create_dir_all(path).map_err(unwritable)?;
        let is_own_file = |entry: &Path| {
            OWN_FILES
                .iter()
                .any(|name| entry.file_prefix() == Some(name.as_ref()))
        };
        close_tree_to_others(path, &is_own_file);

        let lock = File::create(path.join("lock")).map_err(unwritable)?;
        match lock.try_lock() {
            Ok(()) => Ok(Self {
                path: path.to_owned(),
                entries: PublicationsFile::new(path),
                _lock: LockedFile(lock),
            }),
            Err(fs::TryLockError::WouldBlock) => Err(DataDirError::InUse {
                path: path.to_owned(),
            }),
            Err(fs::TryLockError::Error(cause)) => Err(unwritable(cause)),
        }
    }

    /// The directory of the Raft group.
    pub fn raft(&self) -> PathBuf {
        Self::raft_in(&self.path)
    }

    /// The directory of the Raft group in the data directory `path`, which may be closed or in use.
    pub fn raft_in(path: &Path) -> PathBuf {
        path.join("raft")
    }

    /// The directory of the flight recorder.
    pub fn events(&self) -> PathBuf {
        self.path.join("events")
    }

    /// Deletes the file with the node's id and the journal of ephemeral instances, so that the node
    /// starts as a new node. A node whose directory was rolled back needs this, because the other
    /// members ignore a node whose directory is older than a start that they have seen.
    pub fn forget_node(&self) -> io::Result<()> {
        durable::remove(&self.entries.path)?;
        self.forget_node_id()
    }

    /// Deletes the file with the node's id, so that the next start draws a new one.
    pub fn forget_node_id(&self) -> io::Result<()> {
        durable::remove(&self.path.join(node_id::NAME))
    }

    /// Reads the id of the node from its file. If there is no such file, as at the first start,
    /// creates a random id and stores it. Fails if the file is damaged.
    pub fn node_id(&self) -> Result<NodeId, NodeIdFileError> {
        node_id::load_or_create_id(&self.path)
    }
}

/// Removes the permissions of other accounts from `path`, from its entries that `is_wanted`
/// selects, and from everything below those. Skips symbolic links, and leaves the mode of shared
/// directories such as `/tmp` (sticky bit). Failures are only logged.
fn close_tree_to_others(path: &Path, is_wanted: &dyn Fn(&Path) -> bool) {
    // No reason not to start: the root of a volume often belongs to another account.
    if let Err(error) = close_to_others(path) {
        tracing::warn!(path = %path.display(), %error, "cannot close this to other accounts");
    }
    let entries = fs::read_dir(path)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    for entry in entries.filter(|entry| is_wanted(entry) && !entry.is_symlink()) {
        close_tree_to_others(&entry, &|_| true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_ends_although_a_copy_of_its_descriptor_is_open() {
        let dir = tempfile::tempdir().expect("a directory");
        let DataDir { _lock: lock, .. } = DataDir::open(dir.path()).expect("is free");
        let _inherited = lock.0.try_clone().expect("a descriptor");
        drop(lock);
        DataDir::open(dir.path()).expect("is free again");
    }

    #[test]
    fn only_one_process_can_use_a_directory() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("a/b");
        let held = DataDir::open(&path).expect("opens");
        assert!(matches!(
            DataDir::open(&path),
            Err(DataDirError::InUse { .. })
        ));
        drop(held);
        DataDir::open(&path).expect("free again");
    }

    #[test]
    fn a_file_in_the_way_is_an_error_that_names_it() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let error = DataDir::open(file.path()).expect_err("no directory");
        assert!(
            error
                .to_string()
                .contains(&file.path().display().to_string()),
            "{error}"
        );
    }
}
