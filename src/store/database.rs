//! A [`Disk`] in the database sled. No other file uses sled.
//!
//! sled does not keep the promises of [`Disk`] by itself:
//! - Its flush does not sync the file, the directory, or values that are longer than a segment. So
//!   each barrier also syncs the file, opening syncs the rest, and `record.rs` splits long values.
//! - It takes its own writes for durable. Once it has begun two segments after a sync, it reuses
//!   space that is still needed, and records that recovery may skip the unsynced data. So between
//!   two syncs it gets either less than a segment, or one transaction: see [`apply`].
//! - It answers damage with a panic, an endless loop or an empty database. Here each of these
//!   becomes an error.
//!
//! A new store is created in a directory beside the final one and renamed at the end. So an
//! unfinished one has never been used.

use std::{
    collections::BTreeMap,
    fs, io,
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
use sled::{Transactional, transaction::TransactionError};
use tokio::sync::oneshot;

use crate::{
    StoreError,
    backlog::{Backlog, QueuedWrite},
    disk::{BarrierCallback, Disk, DiskWrite, ScanCallback, Tree},
    encryption::KeyId,
    error::{FirstError, contain_panic},
    files,
    flush::Flusher,
    format6,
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
/// So many values of a tree, with so many bytes in all, may be written without a transaction.
///
/// They cost sled at most one split and one rewrite of the log's last page, and a rewrite of the
/// page with the vote. Each page that sled replaces lets it move another one, of up to 66 KiB. That
/// is 426 KiB in the worst case, and a segment of 512 KiB takes at least 442 KiB.
const SMALL_GROUP_VALUES: usize = 8;
const SMALL_GROUP_BYTES: usize = 16 << 10;
const FORMAT_NAME: &str = "format";
const WITNESS_NAME: &str = "witness";
const DATABASE_NAME: &str = "db";
/// The directory of snapshots.
pub(crate) const SNAPSHOTS_NAME: &str = "snapshots";

pub(crate) struct Database {
    dir: PathBuf,
    trees: [sled::Tree; 3],
    backlog: Arc<Backlog>,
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

    /// Wraps an open sled database, and starts the thread that writes and syncs it for each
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

        let backlog = Arc::new(Backlog::default());
        let barrier = {
            let (dir, trees, backlog) = (dir.to_owned(), trees.clone(), backlog.clone());
            move || {
                backlog.drain(|group| {
                    apply(&trees, group)
                        .and_then(|()| database.flush())
                        .map_err(|error| failed(&dir, error))?;
                    // sled's flush only writes its buffers.
                    file.sync_data()
                        .map_err(|cause| StoreError::io(&file_path, cause))
                })
            }
        };
        let flusher = Flusher::start(dir.to_owned(), broken.clone(), barrier);
        let flusher = flusher.map_err(|cause| StoreError::io(dir, cause))?;

        Ok(Self {
            dir: dir.to_owned(),
            trees,
            backlog,
            broken,
            flusher,
        })
    }

    fn tree(&self, tree: Tree) -> &sled::Tree {
        &self.trees[tree as usize]
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        // The flusher writes the backlog before it ends.
        self.flusher.request_sync();
        // After a failed write sled must not be dropped: it would try to write again, and panic.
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

/// The content of the file `format`.
pub(crate) struct StoreFormat {
    pub(crate) number: u8,
    /// `None` if the store is not encrypted.
    pub(crate) key: Option<KeyId>,
}

/// Reads the store's file `format`. Fails if the file is missing or damaged, or names a format that
/// this release cannot read.
pub(crate) fn read_format(dir: &Path) -> Result<StoreFormat, StoreError> {
    let damaged = |how| StoreError::damaged(dir, format!("the file {FORMAT_NAME} is {how}"));
    let bytes = files::read(&dir.join(FORMAT_NAME))?.ok_or_else(|| damaged("missing"))?;
    let intact = bytes
        .split_last_chunk()
        .filter(|(content, crc)| crc32fast::hash(content).to_be_bytes() == **crc);
    let Some((&number, id)) = intact.and_then(|(content, _)| content.split_first()) else {
        return Err(damaged("not as it was written"));
    };
    if ![FORMAT, format6::FORMAT].contains(&number) {
        return Err(StoreError::format(dir, number));
    }

    let key = match id {
        [] => None,
        id => Some(KeyId(id.try_into().map_err(|_| damaged("too long"))?)),
    };
    Ok(StoreFormat { number, key })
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

/// Gives sled all that it gets between two syncs.
///
/// Until a transaction is complete, sled takes nothing in it for durable, so it may have any size.
/// It costs one more write, which a small group does not need.
///
/// sled splits or merges a page only at the next access. That must not be left to a reader, whose
/// writes would precede the next group without a sync. So each key is accessed twice.
fn apply(trees: &[sled::Tree; 3], group: &[Arc<QueuedWrite>]) -> sled::Result<()> {
    let changes = || {
        group.iter().flat_map(|write| {
            let tree = write.tree as usize;
            write
                .changes
                .iter()
                .map(move |(key, value)| (tree, key.as_slice(), value.as_deref()))
        })
    };

    if is_small(group) {
        for (tree, key, value) in changes() {
            match value {
                Some(value) => trees[tree].insert(key, value)?,
                None => trees[tree].remove(key)?,
            };
            trees[tree].get(key)?;
        }
        return Ok(());
    }

    // A transaction commits its views one after the other, and skips what changes nothing. So a
    // second view of each tree is the second access.
    let views: Vec<&sled::Tree> = trees.iter().chain(trees).collect();
    let committed = views.as_slice().transaction(|views| {
        for (tree, key, value) in changes() {
            let value = value.map(sled::IVec::from);
            for view in [&views[tree], &views[trees.len() + tree]] {
                match &value {
                    Some(value) => view.insert(key, value)?,
                    None => view.remove(key)?,
                };
            }
        }
        Ok(())
    });
    committed.map_err(|error| match error {
        TransactionError::Abort(error) | TransactionError::Storage(error) => error,
    })
}

/// Whether a group only adds a few short values to the log and its metadata, each atomic by itself.
fn is_small(group: &[Arc<QueuedWrite>]) -> bool {
    let is_one_value = |write: &Arc<QueuedWrite>| matches!(write.changes[..], [(_, Some(_))]);
    let values_in = |tree| group.iter().filter(|write| write.tree == tree).count();
    let bytes: usize = group.iter().map(|write| write.bytes).sum();

    group.iter().all(is_one_value)
        && bytes <= SMALL_GROUP_BYTES
        && values_in(Tree::Log) <= SMALL_GROUP_VALUES
        && values_in(Tree::Meta) <= SMALL_GROUP_VALUES
        && values_in(Tree::State) == 0
}

impl Disk for Database {
    fn dir(&self) -> &Path {
        &self.dir
    }

    fn write(&self, tree: Tree, changes: Vec<DiskWrite>) -> Result<(), StoreError> {
        if self.backlog.push(tree, changes, &self.broken)? {
            self.flusher.request_sync();
        }
        Ok(())
    }

    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        self.broken.guard(&self.dir, || {
            let queued = self.backlog.writes_of(tree);
            let mut changes = queued.iter().flat_map(|write| &write.changes);
            if let Some((_, value)) = changes.rfind(|(changed, _)| changed == key) {
                return Ok(value.clone());
            }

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
        let is_before_end = |key: &[u8]| before.is_none_or(|before| key < before);

        // The newest queued change of each key hides what sled has.
        let writes = self.backlog.writes_of(tree);
        let mut queued = BTreeMap::new();
        for (key, value) in writes.iter().flat_map(|write| &write.changes) {
            if key.as_slice() >= from && is_before_end(key) {
                queued.insert(key.as_slice(), value.as_deref());
            }
        }
        let queued_values = queued
            .iter()
            .filter_map(|(key, value)| Some((*key, (*value)?)));
        let mut queued_values = queued_values.peekable();

        self.broken.guard(&self.dir, || {
            for pair in self.tree(tree).range(from..) {
                let (key, value) = pair.map_err(|error| failed(&self.dir, error))?;
                if !is_before_end(&key) {
                    break;
                }

                while let Some((key, value)) = queued_values.next_if(|(next, _)| *next <= &*key) {
                    if each(key, value).is_break() {
                        return Ok(());
                    }
                }
                if !queued.contains_key(&*key) && each(&key, &value).is_break() {
                    return Ok(());
                }
            }

            let _ = queued_values.try_for_each(|(key, value)| each(key, value));
            Ok(())
        })
    }

    fn barrier(&self, mut done: BarrierCallback) -> BoxFuture<'static, ()> {
        // Far behind, the caller waits for the sync itself. That bounds the backlog without blocking
        // a thread.
        let mut finished = None;
        if self.backlog.is_congested() {
            let (sender, receiver) = oneshot::channel::<()>();
            finished = Some(receiver);
            done = Box::new(move |result| {
                done(result);
                drop(sender);
            });
        }

        let queue = self.flusher.queue();
        Box::pin(async move {
            if let Err(rejected) = queue.send(done).await {
                rejected.0(Err(StoreError::no_flusher()));
            }
            if let Some(finished) = finished {
                let _ = finished.await;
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
    use std::ops::ControlFlow;

    use super::*;

    fn pairs(database: &Database, from: u8, before: u8) -> Vec<(u8, u8)> {
        let mut pairs = Vec::new();
        let mut collect = |key: &[u8], value: &[u8]| {
            pairs.push((key[0], value[0]));
            ControlFlow::Continue(())
        };
        database
            .scan(Tree::Log, &[from], Some(&[before]), &mut collect)
            .unwrap();
        pairs
    }

    #[test]
    fn queued_writes_are_read_at_once_and_stored_when_the_database_closes() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("store");
        create_if_missing(&dir, None, OPEN_TIMEOUT).unwrap();
        let open_and_write = |changes: &[(u8, Option<u8>)]| {
            let database = Database::open(&dir, OPEN_TIMEOUT).unwrap();
            for (key, value) in changes {
                let change = (vec![*key], value.map(|value| vec![value]));
                database.write(Tree::Log, vec![change]).unwrap();
            }
            database
        };
        let stored = [(2, Some(0)), (4, Some(0)), (6, Some(0)), (7, Some(0))];
        drop(open_and_write(&stored));

        let queued = [
            (1, Some(1)),
            (2, None),
            (3, Some(1)),
            (4, Some(1)),
            (4, Some(2)),
            (8, Some(1)),
        ];
        // The second time, sled has these changes.
        for changes in [&queued[..], &[]] {
            let database = open_and_write(changes);
            assert_eq!(
                pairs(&database, 0, 9),
                [(1, 1), (3, 1), (4, 2), (6, 0), (7, 0), (8, 1)]
            );
            assert_eq!(pairs(&database, 2, 7), [(3, 1), (4, 2), (6, 0)]);
            let values = [2, 4, 6].map(|key| database.get(Tree::Log, &[key]).unwrap());
            assert_eq!(values, [None, Some(vec![2]), Some(vec![0])]);
            assert_eq!(database.get(Tree::Meta, &[4]).unwrap(), None);
        }
    }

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
