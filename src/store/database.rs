//! A [`Disk`] in the database sled. No other file uses sled.
//!
//! sled does not keep the promises of [`Disk`] by itself:
//! - Its flush does not sync the file, the directory, or values that are longer than a segment. So
//!   each barrier also syncs the file, opening syncs the rest, and `record.rs` splits long values.
//! - It answers damage with a panic, an endless loop or an empty database. Here each of these
//!   becomes an error.
//!
//! A new store is created in a directory beside the final one and renamed at the end. So an
//! unfinished one has never been used.

use std::{
    fs, io,
    ops::ControlFlow,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
        mpsc,
    },
    thread,
    time::Duration,
};

use futures_util::future::BoxFuture;
use roster_platform::durable;

use crate::{
    StoreError,
    disk::{BarrierCallback, Disk, DiskWrite, ScanCallback, Tree},
    encryption::KeyId,
    error::{FirstError, contain_panic},
    files,
    flush::Flusher,
    record::FORMAT,
};

/// Size of sled's cache in bytes. Its default is 1 GiB. Little is read from it: the state and the
/// newest entries are in memory.
const CACHE: u64 = 1 << 20;
/// How long opening may take. A million log entries take less than a second, but a damaged file can
/// keep sled in a loop.
pub(crate) const OPEN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long one read may take while the database is opened, and how often that is checked.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const PROGRESS_PERIOD: Duration = Duration::from_millis(100);
/// How often opening is tried while another process has the database open, and the pause between.
/// It may be about to exit.
const TRIES: u32 = 200;
const BETWEEN_TRIES: Duration = Duration::from_millis(10);
const FORMAT_NAME: &str = "format";
const WITNESS_NAME: &str = "witness";
const DATABASE_NAME: &str = "db";
/// The directory of snapshots.
pub(crate) const SNAPSHOTS_NAME: &str = "snapshots";

pub(crate) struct Database {
    dir: PathBuf,
    trees: [sled::Tree; 3],
    broken: FirstError,
    flusher: Flusher,
}

impl Database {
    /// Opens the database of the store in a directory. Fails if it is damaged, and with `Stuck` if
    /// sled makes no progress for `timeout`. Blocks while it reads the whole database.
    pub(crate) fn open(dir: &Path, timeout: Duration) -> Result<Self, StoreError> {
        let path = dir.join(DATABASE_NAME);
        for name in ["db", "conf"] {
            if !path.join(name).is_file() {
                return Err(StoreError::damaged(
                    dir,
                    format!("the file {DATABASE_NAME}/{name} is missing"),
                ));
            }
        }
        remove_unfinished(&path)?;
        let (database, trees) = open_sled(dir, &path, timeout)?;
        if !database.was_recovered() {
            return Err(StoreError::damaged(dir, "the database was found empty"));
        }
        sync_all(dir, &path)?;
        Self::with_flusher(dir, &path, database, trees)
    }

    /// Wraps an open sled database, and starts the thread that flushes and syncs it for each
    /// barrier. `dir` is the directory of the store, which errors name. `sled_dir` is inside it.
    fn with_flusher(
        dir: &Path,
        sled_dir: &Path,
        database: sled::Db,
        trees: [sled::Tree; 3],
    ) -> Result<Self, StoreError> {
        let broken = FirstError::default();
        let file_path = sled_dir.join("db");
        let file = roster_platform::files::open_to_sync(&file_path)
            .map_err(|cause| StoreError::io(&file_path, cause))?;

        // sled's flush only writes its buffers, so the file is synced here.
        let owned_dir = dir.to_owned();
        let barrier = move || {
            database
                .flush()
                .map_err(|error| failed(&owned_dir, error))?;
            file.sync_data()
                .map_err(|cause| StoreError::io(&file_path, cause))
        };
        let flusher = Flusher::start(dir.to_owned(), broken.clone(), barrier);
        let flusher = flusher.map_err(|cause| StoreError::io(dir, cause))?;

        Ok(Self {
            dir: dir.to_owned(),
            trees,
            broken,
            flusher,
        })
    }

    fn tree(&self, tree: Tree) -> &sled::Tree {
        &self.trees[tree as usize]
    }
}

impl Drop for Database {
    /// After a failed write sled must not be dropped: it would try to write again, and panic.
    fn drop(&mut self) {
        if self.broken.check().is_err() {
            std::mem::forget(self.trees[0].clone());
        }
    }
}

/// Whether a directory is empty or does not exist.
fn is_empty(dir: &Path) -> Result<bool, StoreError> {
    match fs::read_dir(dir) {
        Ok(mut entries) => Ok(entries.next().is_none()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(cause) => Err(StoreError::io(dir, cause)),
    }
}

/// If `dir` is missing or empty, creates an empty store for the key `key` beside it, and renames
/// that to `dir`. So a crash never leaves a half-created store in `dir`.
pub(crate) fn create_if_missing(
    dir: &Path,
    key: Option<KeyId>,
    timeout: Duration,
) -> Result<(), StoreError> {
    let beside = &durable::beside(dir);
    // An earlier process did not finish creating the store.
    if beside.exists() {
        fs::remove_dir_all(beside).map_err(|cause| StoreError::io(beside, cause))?;
    }
    if !is_empty(dir)? {
        return Ok(());
    }

    let path = beside.join(DATABASE_NAME);
    for part in [&path, &beside.join(SNAPSHOTS_NAME)] {
        fs::create_dir_all(part).map_err(|cause| StoreError::io(part, cause))?;
    }
    // Opening makes sled create its files in `path`. `dir` only names the store in errors.
    drop(open_sled(dir, &path, timeout)?);
    sync_all(beside, &path)?;
    // The witness file records the vote and the last log entry. A new store has neither.
    write_witness(beside, &[])?;
    write_format(beside, key)?;

    durable::move_to(beside, dir).map_err(|cause| StoreError::io(dir, cause))
}

/// Deletes the summary file of an interrupted start. sled would take it for the newest one and fail
/// to open.
fn remove_unfinished(path: &Path) -> Result<(), StoreError> {
    let failed = |cause| StoreError::io(path, cause);
    for entry in fs::read_dir(path).map_err(failed)? {
        let unfinished = entry.map_err(failed)?.path();
        if unfinished
            .extension()
            .is_some_and(|extension| extension == "generating")
        {
            fs::remove_file(unfinished).map_err(failed)?;
        }
    }
    Ok(())
}

/// Syncs the files and directories that sled does not sync itself.
fn sync_all(dir: &Path, path: &Path) -> Result<(), StoreError> {
    files::sync_tree(path)?;
    files::sync(dir)
}

/// Reads the store's file `format`, and returns the id of its key if it is encrypted. Fails if the
/// file is missing or damaged, or names a format that this release cannot read.
pub(crate) fn read_format(dir: &Path) -> Result<Option<KeyId>, StoreError> {
    let damaged = |how| StoreError::damaged(dir, format!("the file {FORMAT_NAME} is {how}"));
    let bytes = files::read(&dir.join(FORMAT_NAME))?.ok_or_else(|| damaged("missing"))?;
    let intact = bytes
        .split_last_chunk()
        .filter(|(content, crc)| crc32fast::hash(content).to_be_bytes() == **crc);
    match intact.and_then(|(content, _)| content.split_first()) {
        Some((&FORMAT, [])) => Ok(None),
        Some((&FORMAT, id)) => Ok(Some(KeyId(id.try_into().map_err(|_| damaged("too long"))?))),
        Some((other, _)) => Err(StoreError::format(dir, *other)),
        None => Err(damaged("not as it was written")),
    }
}

/// Atomically writes the file `format`: the store's format number, the id of its key if it has one,
/// and a checksum.
fn write_format(dir: &Path, key: Option<KeyId>) -> Result<(), StoreError> {
    let mut content = vec![FORMAT];
    content.extend(key.into_iter().flat_map(|id| id.0));
    content.extend(crc32fast::hash(&content).to_be_bytes());
    files::replace(dir, FORMAT_NAME, |file| {
        io::Write::write_all(file, &content)
    })
}

/// Atomically replaces the witness file, which later reveals whether the database has lost data.
fn write_witness(dir: &Path, bytes: &[u8]) -> Result<(), StoreError> {
    files::replace(dir, WITNESS_NAME, |file| {
        let crc = crc32fast::hash(bytes).to_be_bytes();
        io::Write::write_all(file, &[&crc, bytes].concat())
    })
}

type OpenDatabase = (sled::Db, [sled::Tree; 3]);

/// Opens sled and reads all of it once, because damage can keep a later read in an endless loop,
/// too.
fn open_sled(dir: &Path, path: &Path, timeout: Duration) -> Result<OpenDatabase, StoreError> {
    let path = path.to_owned();
    run_with_watchdog(dir, timeout, READ_TIMEOUT, move |reads| {
        let database = open_unlocked(&path)?;
        reads.fetch_add(1, Relaxed);
        let trees = [
            database.open_tree("log")?,
            database.open_tree("meta")?,
            database.open_tree("state")?,
        ];
        for pair in trees.iter().flatten() {
            pair?;
            reads.fetch_add(1, Relaxed);
        }
        reads.store(0, Relaxed);
        database.flush()?;
        Ok((database, trees))
    })
}

/// Runs `work` on a thread of its own, and abandons the thread if it makes no progress for
/// `timeout`.
///
/// `work` counts its reads in its argument, and keeps that at 0 while it does something else. A
/// single read has the shorter `read_timeout`, because sled allocates memory in its loop.
fn run_with_watchdog<T: Send + 'static>(
    dir: &Path,
    timeout: Duration,
    read_timeout: Duration,
    work: impl FnOnce(&AtomicU64) -> sled::Result<T> + Send + 'static,
) -> Result<T, StoreError> {
    let (sender, receiver) = mpsc::sync_channel(1);
    let read_counter = Arc::new(AtomicU64::new(0));
    let run = {
        let read_counter = read_counter.clone();
        let dir = dir.to_owned();
        move || {
            let result = contain_panic(&dir, || {
                work(&read_counter).map_err(|error| failed(&dir, error))
            });
            // The receiver is gone if the thread was abandoned.
            let _ = sender.send(result);
        }
    };
    thread::Builder::new()
        .name("raft-open".into())
        .spawn(run)
        .map_err(|cause| StoreError::io(dir, cause))?;

    let mut last_reads = 0;
    // A sum of short waits, so that a pause of the whole process does not count.
    let mut stalled = Duration::ZERO;
    loop {
        if let Ok(result) = receiver.recv_timeout(PROGRESS_PERIOD) {
            return result;
        }

        let reads = read_counter.load(Relaxed);
        if reads == last_reads {
            stalled += PROGRESS_PERIOD;
        } else {
            stalled = Duration::ZERO;
        }
        last_reads = reads;

        let is_reading = reads > 0;
        if stalled >= timeout || (is_reading && stalled >= read_timeout) {
            return Err(StoreError::Stuck {
                dir: dir.to_owned(),
                stalled,
            });
        }
    }
}

/// Opens sled, and retries for a while if another process, which may be about to exit, still has
/// its lock.
fn open_unlocked(path: &Path) -> Result<sled::Db, sled::Error> {
    let config = sled::Config::new()
        .path(path)
        .flush_every_ms(None)
        .cache_capacity(CACHE);
    for _ in 0..TRIES {
        match config.open() {
            Err(sled::Error::Io(error)) if error.to_string().contains("acquire lock") => {
                thread::park_timeout(BETWEEN_TRIES);
            }
            opened => return opened,
        }
    }
    config.open()
}

/// Converts an error of sled into `StoreError::Io` if the disk has failed, and otherwise into
/// `StoreError::Damaged`. Truncated or invalid data counts as damage.
fn failed(dir: &Path, error: sled::Error) -> StoreError {
    match error {
        sled::Error::Io(cause)
            if !matches!(
                cause.kind(),
                io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData
            ) =>
        {
            StoreError::io(dir, cause)
        }
        error => StoreError::damaged(dir, format!("the database says: {error}")),
    }
}

fn batch(changes: Vec<DiskWrite>) -> sled::Batch {
    let mut batch = sled::Batch::default();
    for (key, value) in changes {
        match value {
            Some(value) => batch.insert(key, value),
            None => batch.remove(key),
        }
    }
    batch
}

impl Disk for Database {
    fn dir(&self) -> &Path {
        &self.dir
    }

    fn write(&self, tree: Tree, mut changes: Vec<DiskWrite>) -> Result<(), StoreError> {
        let tree = self.tree(tree);
        let write = || match changes.len() {
            // For a batch sled flushes its buffer twice and wakes many threads. A single change is
            // atomic without that.
            1 => match changes.pop() {
                Some((key, Some(value))) => tree.insert(key, value).map(drop),
                Some((key, None)) => tree.remove(key).map(drop),
                None => Ok(()),
            },
            _ => tree.apply_batch(batch(changes)),
        };
        self.broken.guard(&self.dir, || {
            write().map_err(|error| failed(&self.dir, error))
        })
    }

    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.broken.guard(&self.dir, || {
            let value = self
                .tree(tree)
                .get(key)
                .map_err(|error| failed(&self.dir, error))?;
            Ok(value.map(|value| value.to_vec()))
        })
    }

    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        before: Option<&[u8]>,
        each: ScanCallback<'_>,
    ) -> Result<(), StoreError> {
        self.broken.guard(&self.dir, || {
            for pair in self.tree(tree).range(from..) {
                let (key, value) = pair.map_err(|error| failed(&self.dir, error))?;
                if before.is_some_and(|before| &*key >= before)
                    || each(&key, &value) == ControlFlow::Break(())
                {
                    break;
                }
            }
            Ok(())
        })
    }

    fn barrier(&self, done: BarrierCallback) -> BoxFuture<'static, ()> {
        let queue = self.flusher.queue();
        Box::pin(async move {
            if let Err(rejected) = queue.send(done).await {
                rejected.0(Err(StoreError::no_flusher()));
            }
        })
    }

    fn write_witness(&self, bytes: &[u8]) -> Result<(), StoreError> {
        self.broken
            .guard(&self.dir, || write_witness(&self.dir, bytes))
    }

    fn read_witness(&self) -> Result<Vec<u8>, StoreError> {
        read_witness(&self.dir)
    }
}

/// Reads the witness file of the store in `dir`, and strips its checksum. A missing file or a wrong
/// checksum means that the store is damaged.
pub(crate) fn read_witness(dir: &Path) -> Result<Vec<u8>, StoreError> {
    let damaged = |how| StoreError::damaged(dir, format!("the file {WITNESS_NAME} is {how}"));
    let bytes = files::read(&dir.join(WITNESS_NAME))?.ok_or_else(|| damaged("missing"))?;
    match bytes.split_first_chunk() {
        Some((crc, bytes)) if u32::from_be_bytes(*crc) == crc32fast::hash(bytes) => {
            Ok(bytes.to_vec())
        }
        _ => Err(damaged("not as it was written")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_that_never_returns_is_an_error() {
        let (_release, released) = mpsc::sync_channel::<()>(1);
        let endless_read = move |reads: &AtomicU64| {
            reads.fetch_add(1, Relaxed);
            Ok(released.recv())
        };

        let read_timeout = 3 * PROGRESS_PERIOD;
        let result =
            run_with_watchdog(Path::new("store"), OPEN_TIMEOUT, read_timeout, endless_read);

        assert!(
            matches!(result, Err(StoreError::Stuck { stalled, .. }) if stalled == read_timeout),
            "{result:?}"
        );
    }
}
