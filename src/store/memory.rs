//! A disk in memory for tests and the simulation. It loses data in a power cut like a real one.
//!
//! A power cut keeps everything before the last finished barrier, and as many of the later batches
//! as the caller wants.

use std::{
    collections::VecDeque,
    ops::{Bound, ControlFlow},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use futures_util::future::BoxFuture;
use imbl::OrdMap;
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{
    Medium, Store, StoreError,
    disk::{BarrierCallback, Disk, DiskWrite, ScanCallback, Tree},
    error::FirstError,
};

type Pairs = OrdMap<(Tree, Vec<u8>), Vec<u8>>;

struct Contents {
    /// What readers see.
    pairs: Pairs,
    /// Number of written batches, and how many of them are durable.
    written: u64,
    durable: u64,
    /// The content at the last barrier, and after each batch since.
    prefixes: VecDeque<Pairs>,
    witness: Vec<u8>,
    /// Duration of a barrier.
    slowness: Duration,
    /// Whether barriers fail.
    full: bool,
    /// Barriers wait until this is cancelled.
    hang: Option<CancellationToken>,
}

impl Contents {
    /// The contents of a fast, working disk on which `pairs` and the `witness` file are already
    /// durable. A disk starts like this when it is new, and after a power cut.
    fn of(pairs: Pairs, witness: Vec<u8>) -> Self {
        let prefixes = VecDeque::from([pairs.clone()]);
        Self {
            pairs,
            written: 0,
            durable: 0,
            prefixes,
            witness,
            slowness: Duration::ZERO,
            full: false,
            hang: None,
        }
    }

    /// Lets the first `written` batches survive a power cut.
    fn make_durable(&mut self, written: u64) {
        // A slow barrier may finish after one that began later.
        while self.durable < written {
            self.durable += 1;
            self.prefixes.pop_front();
        }
    }
}

/// A disk in memory. Clones share its content.
#[derive(Clone)]
pub struct MemoryDisk {
    contents: Arc<Mutex<Contents>>,
    broken: FirstError,
}

impl Default for MemoryDisk {
    fn default() -> Self {
        Self::with(Contents::of(Pairs::new(), Vec::new()))
    }
}

impl MemoryDisk {
    fn with(contents: Contents) -> Self {
        Self {
            contents: Arc::new(Mutex::new(contents)),
            broken: FirstError::default(),
        }
    }

    /// Sets the duration of later barriers, in the time of the current async runtime.
    pub fn slow_down(&self, slowness: Duration) {
        self.contents.lock().slowness = slowness;
    }

    /// Makes later barriers wait until the result is dropped.
    pub fn hang(&self) -> DropGuard {
        let end = CancellationToken::new();
        self.contents.lock().hang = Some(end.clone());
        end.drop_guard()
    }

    /// Simulates a full disk: all later barriers fail.
    pub fn fill(&self) {
        self.contents.lock().full = true;
    }

    /// The disk after a power cut that lost everything that was not durable. Do not use the old one
    /// any more.
    pub fn after_power_cut(&self) -> Self {
        self.after_power_cut_with(0)
    }

    /// The disk after a power cut that lost all but the first `spared` of the batches that were not
    /// durable.
    pub fn after_power_cut_with(&self, spared: usize) -> Self {
        let contents = self.contents.lock();
        let left = contents
            .prefixes
            .get(spared)
            .or(contents.prefixes.back())
            .cloned()
            .unwrap_or_default();
        let slowness = contents.slowness;
        Self::with(Contents {
            slowness,
            ..Contents::of(left, contents.witness.clone())
        })
    }

    /// Opens the disk for a new process. Like the database, it syncs what the previous one wrote.
    /// That needs no free space.
    pub(crate) fn open(&self) -> Self {
        let mut contents = self.contents.lock();
        let written = contents.written;
        contents.make_durable(written);
        self.clone()
    }

    /// Finishes a barrier: the first `written` batches now survive a power cut. Fails if the disk
    /// is full or broken.
    fn settle(&self, written: u64) -> Result<(), StoreError> {
        self.broken.guard(self.dir(), || {
            let mut contents = self.contents.lock();
            if contents.full {
                return Err(StoreError::io(
                    self.dir(),
                    std::io::ErrorKind::StorageFull.into(),
                ));
            }
            contents.make_durable(written);
            Ok(())
        })
    }
}

impl Disk for MemoryDisk {
    fn dir(&self) -> &Path {
        Path::new("memory")
    }

    fn write(&self, tree: Tree, changes: Vec<DiskWrite>) -> Result<(), StoreError> {
        self.broken.check()?;
        let mut contents = self.contents.lock();
        for (key, value) in changes {
            match value {
                Some(value) => contents.pairs.insert((tree, key), value),
                None => contents.pairs.remove(&(tree, key)),
            };
        }
        let prefix = contents.pairs.clone();
        contents.prefixes.push_back(prefix);
        contents.written += 1;
        Ok(())
    }

    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self
            .contents
            .lock()
            .pairs
            .get(&(tree, key.to_vec()))
            .cloned())
    }

    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        before: Option<&[u8]>,
        each: ScanCallback<'_>,
    ) -> Result<(), StoreError> {
        let pairs = self.contents.lock().pairs.clone();
        let from: (Bound<(Tree, Vec<u8>)>, _) =
            (Bound::Included((tree, from.to_vec())), Bound::Unbounded);
        for ((_, key), value) in pairs.range(from).take_while(|((of, _), _)| *of == tree) {
            if before.is_some_and(|before| key.as_slice() >= before)
                || each(key, value) == ControlFlow::Break(())
            {
                break;
            }
        }
        Ok(())
    }

    fn barrier(&self, done: BarrierCallback) -> BoxFuture<'static, ()> {
        let (written, slowness, hang) = {
            let contents = self.contents.lock();
            (contents.written, contents.slowness, contents.hang.clone())
        };
        if slowness.is_zero() && hang.is_none() {
            done(self.settle(written));
        } else {
            let disk = self.clone();
            tokio::spawn(async move {
                if let Some(end) = hang {
                    end.cancelled().await;
                }
                tokio::time::sleep(slowness).await;
                done(disk.settle(written));
            });
        }
        Box::pin(std::future::ready(()))
    }

    fn write_witness(&self, bytes: &[u8]) -> Result<(), StoreError> {
        self.contents.lock().witness = bytes.to_vec();
        Ok(())
    }

    fn read_witness(&self) -> Result<Vec<u8>, StoreError> {
        Ok(self.contents.lock().witness.clone())
    }
}

/// A store in memory. Only its snapshots are in a directory.
pub struct InMemory {
    /// Has the log, the vote and the steps.
    pub disk: MemoryDisk,
    /// The directory of the snapshots.
    pub snapshots: PathBuf,
}

impl Medium for InMemory {
    fn open(&self) -> Result<Store, StoreError> {
        Store::in_memory(&self.disk, &self.snapshots)
    }

    fn clear(&self) -> Result<(), StoreError> {
        *self.disk.contents.lock() = Contents::of(Pairs::new(), Vec::new());
        std::fs::remove_dir_all(&self.snapshots)
            .map_err(|cause| StoreError::io(&self.snapshots, cause))
    }
}
