//! The directory of snapshots. Each file is named by the last log entry that it contains.
//!
//! Promises:
//! - A snapshot is durable before it is reported.
//! - A snapshot can be sent to the end even if its file is deleted meanwhile.
//! - There are at most two snapshots. A snapshot that is being received has no name, so a crash
//!   leaves nothing of it.
//! - In an encrypted store each file is encrypted, also while it is received. Other nodes get the
//!   decrypted content, so they need not have this node's key.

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
use roster_model::DataTooOld;
use roster_platform::{durable, files::FileCursor};

use crate::{
    StoreError,
    blocking::off_thread,
    encryption::{EncryptionKey, FileCipher, FileEncryptor, KeyId, KeyRing},
    files, snapshot_file,
    state::applied::AppliedState,
    types::{LogId, SnapshotMeta},
};

const KEPT: usize = 2;
const SUFFIX: &str = ".snapshot";
const RECEIVING: &str = "receiving";
/// The maximum number of bytes of a snapshot from another node, so that an endless one cannot fill
/// the disk.
const LONGEST: u64 = 4 << 30;
const READ_BYTES: usize = 1 << 16;

/// An open snapshot file. It stays readable even when the file is deleted.
#[derive(Clone, Debug)]
pub struct SnapshotData {
    file: Arc<File>,
    /// `None` if the file is not encrypted.
    cipher: Option<Arc<FileCipher>>,
    size: u64,
}

impl SnapshotData {
    /// Takes a file that is encrypted with `key`, or not at all for `None`.
    fn new(file: File, key: Option<&EncryptionKey>) -> io::Result<Self> {
        let cipher = key
            .map(|key| FileCipher::new(&file, key))
            .transpose()?
            .map(Arc::new);
        let size = cipher
            .as_ref()
            .map_or(file.metadata()?.len(), |cipher| cipher.size);
        Ok(Self {
            file: Arc::new(file),
            cipher,
            size,
        })
    }

    fn open(path: &Path, key: Option<&EncryptionKey>) -> Result<Self, StoreError> {
        durable::retry_open(|| File::open(path))
            .and_then(|file| Self::new(file, key))
            .map_err(|cause| match cause.kind() {
                io::ErrorKind::InvalidData => StoreError::Snapshot {
                    from: path.display().to_string(),
                    what: cause.to_string(),
                },
                _ => StoreError::io(path, cause),
            })
    }

    /// The size of its content in bytes.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Reads some of the content from an offset on, at most `max_bytes`. Empty at the end. May
    /// block on the disk.
    pub fn read_at(&self, offset: u64, max_bytes: usize) -> io::Result<Bytes> {
        let length = usize::try_from(self.size.saturating_sub(offset))
            .unwrap_or(usize::MAX)
            .min(max_bytes);
        let mut bytes;
        if let Some(cipher) = self.cipher.as_ref().filter(|_| length > 0) {
            bytes = cipher.read_at(&self.file, offset)?;
            bytes.truncate(length);
        } else {
            bytes = vec![0; length];
            FileCursor::new(&self.file, offset).read_exact(&mut bytes)?;
        }
        Ok(bytes.into())
    }

    fn reader(&self) -> SnapshotReader<'_> {
        SnapshotReader {
            data: self,
            offset: 0,
            unread: Bytes::new(),
        }
    }

    /// Whether its checksum is right. May block on the disk.
    pub fn is_intact(&self) -> bool {
        snapshot_file::is_intact(self.reader(), self.size).unwrap_or(false)
    }

    /// Decodes and verifies the whole snapshot, which blocks on the disk. Fails if it is damaged,
    /// or this release cannot read it. `name` is its name in error messages. Values that `previous`
    /// has too share their memory with it.
    pub fn load(&self, name: &str, previous: &State) -> Result<(State, SnapshotMeta), StoreError> {
        snapshot_file::read(name, self.reader(), self.size, previous)
    }
}

/// Reads the content of a snapshot from its beginning, independent of other readers.
struct SnapshotReader<'a> {
    data: &'a SnapshotData,
    /// Where `unread` ends.
    offset: u64,
    unread: Bytes,
}

impl Read for SnapshotReader<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        if self.unread.is_empty() {
            self.unread = self.data.read_at(self.offset, READ_BYTES)?;
            self.offset += self.unread.len() as u64;
        }
        let length = bytes.len().min(self.unread.len());
        bytes[..length].copy_from_slice(&self.unread.split_to(length));
        Ok(length)
    }
}

/// A snapshot that is being received from another node.
#[derive(Debug)]
pub struct IncomingSnapshot {
    file: FileEncryptor<File>,
    key: Option<EncryptionKey>,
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

    /// Ends the reception, and returns the file for reading. Does not check that the snapshot is
    /// complete and intact. May block on the disk.
    pub fn finish(self) -> io::Result<SnapshotData> {
        SnapshotData::new(self.file.finish()?, self.key.as_ref())
    }
}

/// The directory. Clones share it.
#[derive(Clone)]
pub struct Snapshots {
    inner: Arc<SnapshotsInner>,
}

struct SnapshotsInner {
    dir: PathBuf,
    /// The key of all files. `None` if they are not encrypted.
    key: Option<EncryptionKey>,
    /// Locked only briefly, because the thread of raft needs it.
    newest: Mutex<Option<(SnapshotMeta, SnapshotData)>>,
    /// Held while a snapshot is written, so that there is only one at a time.
    writing: Arc<tokio::sync::Mutex<()>>,
    received: AtomicU64,
}

impl Snapshots {
    /// Opens or creates the directory, deletes unfinished files, and loads the newest snapshot. The
    /// state is empty if there is none. A damaged newest snapshot is an error; older ones are not
    /// tried.
    pub(crate) fn open(
        dir: &Path,
        key: Option<EncryptionKey>,
    ) -> Result<(Self, AppliedState), StoreError> {
        let failed = |cause| StoreError::io(dir, cause);
        fs::create_dir_all(dir).map_err(failed)?;
        remove_unfinished(dir).map_err(failed)?;

        let mut newest = None;
        let mut applied = AppliedState::default();
        if let Some(name) = names(dir).map_err(failed)?.last() {
            let path = dir.join(name);
            let data = SnapshotData::open(&path, key.as_ref())?;
            let (state, meta) = data.load(&path.display().to_string(), &applied.state)?;
            newest = Some((meta.clone(), data));
            applied = AppliedState { state, meta };
        }

        let inner = Arc::new(SnapshotsInner {
            dir: dir.to_owned(),
            key,
            newest: Mutex::new(newest),
            writing: Arc::default(),
            received: AtomicU64::new(0),
        });
        Ok((Self { inner }, applied))
    }

    /// The newest snapshot.
    pub fn newest(&self) -> Option<(SnapshotMeta, SnapshotData)> {
        self.inner.newest.lock().clone()
    }

    /// Writes a snapshot of `state` on another thread, unless an existing snapshot is at least as
    /// new, and deletes all but the two newest. Returns the newest snapshot, which is durable and
    /// may be newer than `meta`.
    pub async fn write(
        &self,
        state: State,
        meta: SnapshotMeta,
    ) -> io::Result<(SnapshotMeta, SnapshotData)> {
        let snapshots = self.clone();
        let permit = self.inner.writing.clone().lock_owned().await;
        let written = off_thread(move || {
            // Keep the lock until the file is written, even if the caller is gone.
            let _permit = permit;
            snapshots.write_blocking(&state, &meta)
        });
        Ok(written.await??)
    }

    /// The blocking part of [`Snapshots::write`]: writes the file unless a snapshot is as new, and
    /// deletes old snapshots.
    fn write_blocking(
        &self,
        state: &State,
        meta: &SnapshotMeta,
    ) -> Result<(SnapshotMeta, SnapshotData), StoreError> {
        if let Some((newest, data)) = self.newest()
            && newest.last_log_id >= meta.last_log_id
        {
            return Ok((newest, data));
        }

        let dir = &self.inner.dir;
        let data = self.write_file(meta, |file| snapshot_file::write(file, state, meta))?;
        *self.inner.newest.lock() = Some((meta.clone(), data.clone()));

        let names = names(dir).map_err(|cause| StoreError::io(dir, cause))?;
        for old in names.iter().rev().skip(KEPT) {
            // A transfer of this snapshot to another node goes on, because it has the file open.
            // If deleting fails, the next snapshot tries again.
            let _ = fs::remove_file(dir.join(old));
        }
        Ok((meta.clone(), data))
    }

    /// Creates the file of the snapshot `meta` durably, with the content that `write` writes.
    fn write_file(
        &self,
        meta: &SnapshotMeta,
        write: impl FnOnce(&mut FileEncryptor<&mut File>) -> io::Result<()>,
    ) -> Result<SnapshotData, StoreError> {
        let SnapshotsInner { dir, key, .. } = &*self.inner;
        let name = name(meta.last_log_id);
        files::replace(dir, &name, |file| {
            let mut file = FileEncryptor::new(file, key.as_ref())?;
            write(&mut file)?;
            file.finish().map(drop)
        })?;
        SnapshotData::open(&dir.join(name), key.as_ref())
    }

    /// Copies the newest snapshot of another store, if it has one. It counts here after the next
    /// opening.
    pub(crate) fn copy_newest_of(&self, other: &Self) -> Result<(), StoreError> {
        let Some((meta, data)) = other.newest() else {
            return Ok(());
        };
        self.write_file(&meta, |file| io::copy(&mut data.reader(), file).map(drop))
            .map(drop)
    }

    /// Creates a temporary file for a snapshot from another node. It is unlinked at once, so a
    /// crash leaves nothing behind. May block on the disk.
    pub fn receive(&self) -> Result<IncomingSnapshot, StoreError> {
        let number = self.inner.received.fetch_add(1, Ordering::Relaxed);
        let path = self.inner.dir.join(format!("{RECEIVING}-{number}"));
        let open = || {
            let file = File::options()
                .read(true)
                .write(true)
                .create_new(true)
                .open(&path)?;
            fs::remove_file(&path)?;
            FileEncryptor::new(file, self.inner.key.as_ref())
        };
        let file = durable::retry_open(open).map_err(|cause| StoreError::io(&path, cause))?;
        Ok(IncomingSnapshot {
            file,
            key: self.inner.key.clone(),
            size: 0,
        })
    }
}

/// Deletes the files that an earlier process was still writing when it ended.
fn remove_unfinished(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if name.ends_with(durable::UNFINISHED) || name.starts_with(RECEIVING) {
            fs::remove_file(&path)?;
        }
    }
    Ok(())
}

/// The file name of the snapshot that ends with the entry `last`. Names sort by log index.
fn name(last: Option<LogId>) -> String {
    let (index, term, node) = last.map_or((0, 0, 0), |last| {
        (last.index, last.leader_id.term, last.leader_id.node_id)
    });
    format!("{index:016x}-{term:016x}-{node:016x}{SUFFIX}")
}

/// The names of all snapshots in a directory, the oldest first.
pub(crate) fn names(dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in durable::retry_open(|| fs::read_dir(dir))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        if name.ends_with(SUFFIX) {
            names.push(name);
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// The key that a snapshot or backup file names. `None` if it is not encrypted.
pub fn snapshot_key(path: &Path) -> Result<Option<KeyId>, StoreError> {
    File::open(path)
        .and_then(|file| FileCipher::key_of(&file))
        .map_err(|cause| StoreError::io(path, cause))
}

/// Reads and verifies a snapshot or backup file, which blocks on the disk. Returns its state, and
/// its last log entry with the members. Fails if the file is damaged, if `keys` lacks its key, or
/// if this release cannot read it.
pub fn read_snapshot(path: &Path, keys: &KeyRing) -> Result<(State, SnapshotMeta), StoreError> {
    let (state, meta) = read_file(path, keys)?;
    DataTooOld::check(state.version())
        .map_err(|error| StoreError::TooOld(path.to_owned(), error))?;
    Ok((state, meta))
}

/// Like [`read_snapshot`], but accepts an old cluster version, which later log entries may raise.
pub(crate) fn read_file(path: &Path, keys: &KeyRing) -> Result<(State, SnapshotMeta), StoreError> {
    let key = snapshot_key(path)?
        .map(|id| keys.find(id, path))
        .transpose()?;
    SnapshotData::open(path, key)?.load(&path.display().to_string(), &State::default())
}
