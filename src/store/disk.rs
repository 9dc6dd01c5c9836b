//! The interface between the store and what it is kept on: keys and values in a few trees, and
//! barriers.
//!
//! There are two implementations: a database (`database.rs`) and memory (`memory.rs`). Each
//! promises:
//! - What was written can be read at once.
//! - After a crash each batch is there completely or not at all.
//! - If a batch is lost, all later ones are lost too, in all trees.
//! - When a barrier is done, everything that was written before it survives a power cut.
//! - Everything that can be read after opening survives a power cut, even if the previous process
//!   did not sync it.

use std::{ops::ControlFlow, path::Path};

use futures_util::future::BoxFuture;

use crate::StoreError;

/// Where a pair is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Tree {
    /// Entries of the log.
    Log,
    /// The vote, the bounds of the log, and a few values of the node.
    Meta,
    /// Changes of the applied state.
    State,
}

/// A key and its new value. None deletes the key.
pub(crate) type DiskWrite = (Vec<u8>, Option<Vec<u8>>);
/// Called with the result of a barrier. It must not block, because the next sync waits for it.
pub(crate) type BarrierCallback = Box<dyn FnOnce(Result<(), StoreError>) + Send>;
/// Called for each key and value, sorted by key.
pub(crate) type ScanCallback<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>;

pub(crate) trait Disk: Send + Sync + 'static {
    /// The directory of the store, for error messages.
    fn dir(&self) -> &Path;

    /// Writes a batch atomically. It can be read at once, but is durable only after the next
    /// barrier.
    fn write(&self, tree: Tree, changes: Vec<DiskWrite>) -> Result<(), StoreError>;

    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError>;

    /// Calls `each` with the keys and values of `tree` in the order of the keys, from `from` up to
    /// but excluding `before`. Stops early if `each` breaks.
    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        before: Option<&[u8]>,
        each: ScanCallback<'_>,
    ) -> Result<(), StoreError>;

    /// Requests a sync of all earlier writes, and calls `done` with its result. The future
    /// completes when the request is queued, not when it is done, and waits if the disk is far behind.
    fn barrier(&self, done: BarrierCallback) -> BoxFuture<'static, ()>;

    /// Replaces the witness: a copy of the vote and of the end of the log, kept outside the trees,
    /// by which a later start notices that the trees have lost data. Durable when this returns.
    fn write_witness(&self, bytes: &[u8]) -> Result<(), StoreError>;

    /// The last value of [`Self::write_witness`]. Empty if there is none.
    fn read_witness(&self) -> Result<Vec<u8>, StoreError>;
}

/// Requests a sync of the disk. The future completes when all earlier writes are durable, or fails
/// with the error of the sync. It does not keep the disk open.
pub(crate) fn barrier(
    disk: &dyn Disk,
) -> impl Future<Output = Result<(), StoreError>> + Send + use<> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let started = disk.barrier(Box::new(move |result| {
        // The caller may have stopped waiting.
        let _ = sender.send(result);
    }));
    async move {
        started.await;
        receiver
            .await
            .unwrap_or_else(|_| Err(StoreError::no_flusher()))
    }
}
