//! A [`Disk`] in the database sled. No other file uses sled.
//!
//! sled does not keep the promises of [`Disk`] by itself:
//! - Its flush does not sync the file, the directory, or values that are longer than a segment. So each barrier also syncs the
//!   file, opening syncs the rest, and `record.rs` splits long values.
//! - It answers damage with a panic, an endless loop or an empty database. Here each of these becomes an error.
//!
//! A new store is created in a directory beside the final one and renamed at the end. So an unfinished one has never been used.

use std::{
    fs::{self, File},
    io,
    ops::ControlFlow,
    panic::{AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::mpsc,
    thread,
    time::Duration,
};

use futures_util::future::BoxFuture;
use roster_runtime::durable;

use crate::raft::store::{
    StoreError,
    disk::{BarrierCallback, Disk, DiskWrite, ScanCallback, Tree},
    error::{FirstError, panicked},
    files,
    flush::Flusher,
    record::FORMAT,
};

/// Size of sled's cache in bytes. Its default is 1 GiB. Little is read from it: the state and the newest entries are in memory.
const CACHE: u64 = 1 << 20;
/// How long opening may take. A million log entries take less than a second, but a damaged file can keep sled in a loop.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
/// How often opening is tried while another process has the database open, and the pause between. It may be about to exit.
const TRIES: u32 = 200;
const BETWEEN_TRIES: Duration = Duration::from_millis(10);
const FORMAT_NAME: &str = "format";
const WITNESS_NAME: &str = "witness";
const DATABASE_NAME: &str = "db";
/// The directory of snapshots.
pub(super) const SNAPSHOTS_NAME: &str = "snapshots";

pub(super) struct Database {
    dir: PathBuf,
    trees: [sled::Tree; 3],
    broken: FirstError,
    flusher: Flusher,
}

impl Database {
    /// Opens the store in a directory, or creates one if the directory is missing or empty.
    pub(super) fn open(dir: &Path, patience: Duration) -> Result<Self, StoreError> {
        let beside = durable::beside(dir);
        // An earlier process did not finish creating the store.
        if beside.exists() {
            fs::remove_dir_all(&beside).map_err(|cause| StoreError::io(&beside, cause))?;
        }
        if is_empty(dir)? {
            make(dir, &beside, patience)?;
        }
        check_format(dir)?;
        let path = dir.join(DATABASE_NAME);
        for name in ["db", "conf"] {
            if !path.join(name).is_file() {
                return Err(StoreError::damaged(dir, format!("the file {DATABASE_NAME}/{name} is missing")));
            }
        }
        remove_unfinished(&path)?;
        let (database, trees) = open_sled(dir, &path, patience)?;
        if !database.was_recovered() {
            return Err(StoreError::damaged(dir, "the database was found empty"));
        }
        sync_all(dir, &path)?;
        Self::with_flusher(dir, &path, database, trees)
    }

    fn with_flusher(dir: &Path, path: &Path, database: sled::Db, trees: [sled::Tree; 3]) -> Result<Self, StoreError> {
        let (broken, file_path) = (FirstError::default(), path.join("db"));
        let file = File::open(&file_path).map_err(|cause| StoreError::io(&file_path, cause))?;
        let dir_path = dir.to_owned();
        let barrier = move || {
            database.flush().map_err(|error| failed(&dir_path, error))?;
            file.sync_data().map_err(|cause| StoreError::io(&file_path, cause))
        };
        let flusher = Flusher::start(dir.to_owned(), broken.clone(), barrier);
        let flusher = flusher.map_err(|cause| StoreError::io(dir, cause))?;
        Ok(Self { dir: dir.to_owned(), trees, broken, flusher })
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

fn is_empty(dir: &Path) -> Result<bool, StoreError> {
    match fs::read_dir(dir) {
        Ok(mut entries) => Ok(entries.next().is_none()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
        Err(cause) => Err(StoreError::io(dir, cause)),
    }
}

/// Creates an empty store beside the final directory, and renames it.
fn make(dir: &Path, beside: &Path, patience: Duration) -> Result<(), StoreError> {
    let path = beside.join(DATABASE_NAME);
    for part in [&path, &beside.join(SNAPSHOTS_NAME)] {
        fs::create_dir_all(part).map_err(|cause| StoreError::io(part, cause))?;
    }
    drop(open_sled(dir, &path, patience)?);
    sync_all(beside, &path)?;
    witness(beside, &[])?;
    write_format(beside)?;
    durable::move_to(beside, dir).map_err(|cause| StoreError::io(dir, cause))
}

/// Deletes the summary file of an interrupted start. sled would take it for the newest one and fail to open.
fn remove_unfinished(path: &Path) -> Result<(), StoreError> {
    let failed = |cause| StoreError::io(path, cause);
    for entry in fs::read_dir(path).map_err(failed)? {
        let unfinished = entry.map_err(failed)?.path();
        if unfinished.extension().is_some_and(|extension| extension == "generating") {
            fs::remove_file(unfinished).map_err(failed)?;
        }
    }
    Ok(())
}

/// Syncs the files and directories that sled does not sync itself.
fn sync_all(dir: &Path, path: &Path) -> Result<(), StoreError> {
    for entry in fs::read_dir(path).map_err(|cause| StoreError::io(path, cause))? {
        let entry = entry.map_err(|cause| StoreError::io(path, cause))?.path();
        files::sync(&entry)?;
    }
    files::sync(path)?;
    files::sync(dir)
}

fn check_format(dir: &Path) -> Result<(), StoreError> {
    let path = dir.join(FORMAT_NAME);
    let Some(bytes) = files::read(&path)? else {
        return Err(StoreError::damaged(dir, format!("the file {FORMAT_NAME} is missing")));
    };
    match bytes.split_first() {
        Some((format, crc)) if crc == crc32fast::hash(&[*format]).to_be_bytes() => match *format {
            FORMAT => Ok(()),
            other => Err(StoreError::format(dir, other)),
        },
        _ => Err(StoreError::damaged(dir, format!("the file {FORMAT_NAME} is not as it was written"))),
    }
}

fn write_format(dir: &Path) -> Result<(), StoreError> {
    files::replace(dir, FORMAT_NAME, |file| {
        let crc = crc32fast::hash(&[FORMAT]).to_be_bytes();
        io::Write::write_all(file, &[&[FORMAT], &crc[..]].concat())
    })
}

fn witness(dir: &Path, bytes: &[u8]) -> Result<(), StoreError> {
    files::replace(dir, WITNESS_NAME, |file| {
        let crc = crc32fast::hash(bytes).to_be_bytes();
        io::Write::write_all(file, &[&crc, bytes].concat())
    })
}

type OpenDatabase = (sled::Db, [sled::Tree; 3]);

/// Opens sled on a thread of its own. If it does not finish in time, the thread is abandoned.
fn open_sled(dir: &Path, path: &Path, patience: Duration) -> Result<OpenDatabase, StoreError> {
    let (sender, receiver) = mpsc::sync_channel(1);
    let (dir_path, path) = (dir.to_owned(), path.to_owned());
    let open = move || {
        let opened = catch_unwind(AssertUnwindSafe(|| {
            let database = open_unlocked(&path)?;
            let trees = [database.open_tree("log")?, database.open_tree("meta")?, database.open_tree("state")?];
            database.flush()?;
            Ok((database, trees))
        }));
        let opened = match opened {
            Ok(opened) => opened.map_err(|error| failed(&dir_path, error)),
            Err(panic) => Err(panicked(&dir_path, &*panic)),
        };
        // The caller may have given up.
        let _ = sender.send(opened);
    };
    thread::Builder::new().name("raft-open".into()).spawn(open).map_err(|cause| StoreError::io(dir, cause))?;
    receiver.recv_timeout(patience).unwrap_or_else(|_| {
        Err(StoreError::damaged(dir, format!("the database did not open within {} s", patience.as_secs())))
    })
}

fn open_unlocked(path: &Path) -> Result<sled::Db, sled::Error> {
    let config = sled::Config::new().path(path).flush_every_ms(None).cache_capacity(CACHE);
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

/// Decides whether an error of sled means a failed disk or damaged data.
fn failed(dir: &Path, error: sled::Error) -> StoreError {
    match error {
        sled::Error::Io(cause)
            if !matches!(cause.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidData) =>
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
            // For a batch sled flushes its buffer twice and wakes many threads. A single change is atomic without that.
            1 => match changes.pop() {
                Some((key, Some(value))) => tree.insert(key, value).map(drop),
                Some((key, None)) => tree.remove(key).map(drop),
                None => Ok(()),
            },
            _ => tree.apply_batch(batch(changes)),
        };
        self.broken.guard(&self.dir, || write().map_err(|error| failed(&self.dir, error)))
    }

    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.broken.guard(&self.dir, || {
            let value = self.tree(tree).get(key).map_err(|error| failed(&self.dir, error))?;
            Ok(value.map(|value| value.to_vec()))
        })
    }

    fn scan(&self, tree: Tree, from: &[u8], before: Option<&[u8]>, each: ScanCallback<'_>) -> Result<(), StoreError> {
        self.broken.guard(&self.dir, || {
            for pair in self.tree(tree).range(from..) {
                let (key, value) = pair.map_err(|error| failed(&self.dir, error))?;
                if before.is_some_and(|before| &*key >= before) || each(&key, &value) == ControlFlow::Break(()) {
                    break;
                }
            }
            Ok(())
        })
    }

    fn barrier(&self, done: BarrierCallback) -> BoxFuture<'static, ()> {
        let queue = self.flusher.queue();
        Box::pin(async move {
            if let Err(refused) = queue.send(done).await {
                refused.0(Err(StoreError::no_flusher()));
            }
        })
    }

    fn witness(&self, bytes: &[u8]) -> Result<(), StoreError> {
        self.broken.guard(&self.dir, || witness(&self.dir, bytes))
    }

    fn witnessed(&self) -> Result<Vec<u8>, StoreError> {
        witnessed(&self.dir)
    }
}

/// The content of the witness file of a store.
pub(super) fn witnessed(dir: &Path) -> Result<Vec<u8>, StoreError> {
    let damaged = |how| StoreError::damaged(dir, format!("the file {WITNESS_NAME} is {how}"));
    let bytes = files::read(&dir.join(WITNESS_NAME))?.ok_or_else(|| damaged("missing"))?;
    match bytes.split_first_chunk() {
        Some((crc, bytes)) if u32::from_be_bytes(*crc) == crc32fast::hash(bytes) => Ok(bytes.to_vec()),
        _ => Err(damaged("not as it was written")),
    }
}
