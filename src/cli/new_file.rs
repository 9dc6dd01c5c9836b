//! Writes a file under a temporary name, and gives it its final name only when it is complete and
//! on disk.

use std::{
    fs::{self, TryLockError},
    io::ErrorKind,
    path::{Path, PathBuf},
};

use anyhow::{Context, bail};
use roster_platform::{
    durable,
    files::{PRIVATE, close_to_others, create_with_mode},
};
use tokio::io::AsyncWriteExt;

/// Who may read a new file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileAccess {
    /// Only the user who runs the command.
    Owner,
    /// Everybody, unless the umask forbids it.
    All,
}

/// A file that is being written under a temporary name. Dropping it before [`NewFile::finish`]
/// deletes it.
pub(super) struct NewFile {
    path: PathBuf,
    temporary_path: PathBuf,
    file: tokio::fs::File,
}

impl NewFile {
    /// Begins a file that `finish` will put at `path`. Creates a temporary file beside it, or
    /// overwrites one that a killed process left. Fails if `path` exists, or if another process is
    /// writing the temporary file.
    pub(super) fn create(path: &Path, readers: FileAccess) -> anyhow::Result<Self> {
        reject_existing(path)?;
        let temporary_path = durable::beside(path);
        let failed = || format!("cannot write {}", temporary_path.display());

        // An existing temporary file stays as it is until the lock shows that nobody writes it.
        let mode = match readers {
            FileAccess::Owner => PRIVATE,
            FileAccess::All => 0o644,
        };
        let file = create_with_mode(mode)
            .truncate(false)
            .open(&temporary_path)
            .with_context(failed)?;
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => {
                bail!("another process is writing {}", temporary_path.display())
            }
            // Some file systems do not support locks.
            Ok(()) | Err(TryLockError::Error(_)) => {}
        }

        // A file that a killed process has left has its old mode and content.
        if readers == FileAccess::Owner {
            close_to_others(&temporary_path).with_context(failed)?;
        }
        file.set_len(0).with_context(failed)?;

        Ok(Self {
            path: path.to_owned(),
            file: tokio::fs::File::from_std(file),
            temporary_path,
        })
    }

    /// Appends `bytes` to the temporary file. Nothing appears under the final name before `finish`.
    pub(super) async fn write(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.file
            .write_all(bytes)
            .await
            .with_context(|| format!("cannot write {}", self.temporary_path.display()))
    }

    /// Syncs the file, and gives it its final name. Fails if a file with that name exists by now.
    /// After success the file survives a power cut.
    pub(super) async fn finish(mut self) -> anyhow::Result<()> {
        let failed = || format!("cannot write {}", self.path.display());
        // `sync_all` does not report that the last write has failed.
        self.file.flush().await.with_context(failed)?;
        self.file.sync_all().await.with_context(failed)?;
        // A hard link never replaces an existing file. A rename would.
        match fs::hard_link(&self.temporary_path, &self.path) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::AlreadyExists => reject_existing(&self.path)?,
            // Some file systems do not support hard links.
            Err(_) => {
                reject_existing(&self.path)?;
                fs::rename(&self.temporary_path, &self.path).with_context(failed)?;
            }
        }
        durable::sync_parent(&self.path).with_context(failed)
    }
}

impl Drop for NewFile {
    fn drop(&mut self) {
        // After a rename there is no temporary file, so this fails.
        let _ = fs::remove_file(&self.temporary_path);
    }
}

/// Fails if anything is at `path`, so that no file of the user is overwritten.
fn reject_existing(path: &Path) -> anyhow::Result<()> {
    // `exists` would miss a dangling symbolic link.
    if path.symlink_metadata().is_ok() {
        bail!("{} already exists; choose another name", path.display());
    }
    Ok(())
}
