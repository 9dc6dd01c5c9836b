//! The directory of snapshots. Each file is named by the last log entry that it contains.
//!
//! Promises:
//! - A snapshot is durable before it is reported.
//! - A snapshot can be sent to the end even if its file is deleted meanwhile.
//! - There are at most two snapshots. A snapshot that is being received has no name, so a crash leaves nothing of it.

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use roster_engine::state_machine::State;
use roster_platform::files::FileCursor;
use roster_runtime::durable;

use crate::raft::{
    applied::AppliedState,
    blocking::off_thread,
    store::{StoreError, files, snapshot_file},
    types::{LogId, SnapshotMeta},
};

const KEPT: usize = 2;
const SUFFIX: &str = ".snapshot";
const RECEIVING: &str = "receiving";
/// The maximum number of bytes of a snapshot from another node, so that an endless one cannot fill the disk.
const LONGEST: u64 = 4 << 30;

/// An open snapshot file. It stays readable even when the file is deleted.
#[derive(Clone, Debug)]
pub struct SnapshotData {
    file: Arc<File>,
    size: u64,
}

impl SnapshotData {
    fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let size = file.metadata()?.len();
        Ok(Self { file: Arc::new(file), size })
    }

    /// Its size in bytes.
    pub(crate) fn size(&self) -> u64 {
        self.size
    }

    /// Reads up to `max_bytes` bytes from an offset on. Empty at the end. May block on the disk.
    pub(crate) fn read_at(&self, offset: u64, max_bytes: usize) -> io::Result<Bytes> {
        let left = usize::try_from(self.size.saturating_sub(offset)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; left.min(max_bytes)];
        FileCursor::new(&self.file, offset).read_exact(&mut bytes)?;
        Ok(bytes.into())
    }

    /// Whether its checksum is right. May block on the disk.
    pub(crate) fn is_intact(&self) -> bool {
        snapshot_file::is_intact(FileCursor::new(&self.file, 0), self.size).unwrap_or(false)
    }

    /// Decodes and verifies the whole snapshot, which blocks on the disk. Fails if it is damaged, or this release
    /// cannot read it. `name` is its name in error messages.
    pub(crate) fn load(&self, name: &str) -> Result<(State, SnapshotMeta), StoreError> {
        snapshot_file::read(name, FileCursor::new(&self.file, 0), self.size)
    }
}

/// A snapshot that is being received from another node.
#[derive(Debug)]
pub struct IncomingSnapshot {
    file: File,
    size: u64,
}

impl IncomingSnapshot {
    /// Appends bytes. Fails if the snapshot becomes too long. May block on the disk.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.size += bytes.len() as u64;
        if self.size > LONGEST {
            let what = format!("the snapshot has more than {LONGEST} bytes");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, what));
        }
        self.file.write_all(bytes)
    }

    /// Ends the reception, and returns the file for reading. Does not check that the snapshot is complete and intact.
    pub fn finish(self) -> SnapshotData {
        SnapshotData { file: Arc::new(self.file), size: self.size }
    }
}

/// The directory. Clones share it.
#[derive(Clone)]
pub struct Snapshots {
    inner: Arc<SnapshotsInner>,
}

struct SnapshotsInner {
    dir: PathBuf,
    /// Locked only briefly, because the thread of raft needs it.
    newest: Mutex<Option<(SnapshotMeta, SnapshotData)>>,
    /// Held while a snapshot is written, so that there is only one at a time.
    writing: Arc<tokio::sync::Mutex<()>>,
    received: AtomicU64,
}

impl Snapshots {
    /// Opens or creates the directory, deletes unfinished files, and loads the newest snapshot. The state is empty if
    /// there is none. A damaged newest snapshot is an error; older ones are not tried.
    pub(super) fn open(dir: &Path) -> Result<(Self, AppliedState), StoreError> {
        let failed = |cause| StoreError::io(dir, cause);
        fs::create_dir_all(dir).map_err(failed)?;
        for entry in fs::read_dir(dir).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            // An earlier process ended while it wrote this file.
            if name.ends_with(durable::UNFINISHED) || name.starts_with(RECEIVING) {
                fs::remove_file(&path).map_err(failed)?;
            }
        }
        let mut newest = None;
        let mut applied = AppliedState::default();
        if let Some(name) = names(dir).map_err(failed)?.last() {
            let data = SnapshotData::open(&dir.join(name)).map_err(failed)?;
            let (state, meta) = data.load(&dir.join(name).display().to_string())?;
            newest = Some((meta.clone(), data));
            applied = AppliedState { state, meta };
        }
        let newest = Mutex::new(newest);
        let writing = Arc::default();
        let received = AtomicU64::new(0);
        let inner = SnapshotsInner { dir: dir.to_owned(), newest, writing, received };
        Ok((Self { inner: Arc::new(inner) }, applied))
    }

    /// The newest snapshot.
    pub(crate) fn newest(&self) -> Option<(SnapshotMeta, SnapshotData)> {
        self.inner.newest.lock().clone()
    }

    /// Writes a snapshot of `state` on another thread, unless an existing snapshot is at least as new, and deletes all
    /// but the two newest. Returns the newest snapshot, which is durable and may be newer than `meta`.
    pub(crate) async fn write(&self, state: State, meta: SnapshotMeta) -> io::Result<(SnapshotMeta, SnapshotData)> {
        let snapshots = self.clone();
        let turn = self.inner.writing.clone().lock_owned().await;
        let written = off_thread(move || {
            // Keep the lock until the file is written, even if the caller is gone.
            let _turn = turn;
            snapshots.write_now(&state, &meta)
        });
        Ok(written.await??)
    }

    /// The blocking part of [`Snapshots::write`]: writes the file unless a snapshot is as new, and deletes old
    /// snapshots.
    fn write_now(&self, state: &State, meta: &SnapshotMeta) -> Result<(SnapshotMeta, SnapshotData), StoreError> {
        if let Some(known) = self.newest().filter(|(known, _)| known.last_log_id >= meta.last_log_id) {
            return Ok(known);
        }
        let dir = &self.inner.dir;
        let name = name(meta.last_log_id);
        files::replace(dir, &name, |file| snapshot_file::write(file, state, meta))?;
        let path = dir.join(&name);
        let data = SnapshotData::open(&path).map_err(|cause| StoreError::io(&path, cause))?;
        *self.inner.newest.lock() = Some((meta.clone(), data.clone()));
        let names = names(dir).map_err(|cause| StoreError::io(dir, cause))?;
        for old in names.iter().rev().skip(KEPT) {
            // Whoever sends it has it open. If deleting fails, the next snapshot tries again.
            let _ = fs::remove_file(dir.join(old));
        }
        Ok((meta.clone(), data))
    }

    /// Creates a temporary file for a snapshot from another node. It is unlinked at once, so a crash leaves nothing
    /// behind. May block on the disk.
    pub fn receive(&self) -> Result<IncomingSnapshot, StoreError> {
        let number = self.inner.received.fetch_add(1, Ordering::Relaxed);
        let path = self.inner.dir.join(format!("{RECEIVING}-{number}"));
        let open = || {
            let file = File::options().read(true).write(true).create_new(true).open(&path)?;
            fs::remove_file(&path)?;
            Ok(file)
        };
        let file = open().map_err(|cause| StoreError::io(&path, cause))?;
        Ok(IncomingSnapshot { file, size: 0 })
    }
}

/// The file name of the snapshot that ends with the entry `last`. Names sort by log index.
fn name(last: Option<LogId>) -> String {
    let (index, term, node) = last.map_or((0, 0, 0), |last| (last.index, last.leader_id.term, last.leader_id.node_id));
    format!("{index:016x}-{term:016x}-{node:016x}{SUFFIX}")
}

/// The names of all snapshots in a directory, the oldest first.
pub(super) fn names(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.ends_with(SUFFIX) {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}

/// Reads and verifies a snapshot or backup file, which blocks on the disk. Returns its state, and its last log entry
/// with the members. Fails if the file is damaged, or this release cannot read it.
pub fn read_snapshot(path: &Path) -> Result<(State, SnapshotMeta), StoreError> {
    let data = SnapshotData::open(path).map_err(|cause| StoreError::io(path, cause))?;
    data.load(&path.display().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_that_is_too_long_is_refused() {
        let mut receiving = IncomingSnapshot { file: tempfile::tempfile().expect("a file"), size: LONGEST - 3 };
        receiving.write(b"abc").expect("the longest");
        let error = receiving.write(b"d").expect_err("is too long");
        assert_eq!(
            (error.kind(), receiving.file.metadata().expect("is there").len()),
            (io::ErrorKind::FileTooLarge, 3)
        );
    }
}
