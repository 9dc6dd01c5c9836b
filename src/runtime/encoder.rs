//! Runs the [`EncodeTask`]s of the node: those of small services at once, the others one after the
//! other on a blocking thread. Queries that must encode a large service do not keep a worker
//! either.

use std::{collections::VecDeque, sync::Arc};

use roster_engine::{
    node::{Input, ListSnapshot, NodeError, Reader},
    push::EncodeTask,
};
use roster_model::Tick;
use roster_wire::EncodedList;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::{JoinHandle, block_in_place, spawn_blocking},
};

use crate::{Runtime, write_queue::flush_write_queues};

/// A service with no more instances is encoded and compressed in about a millisecond.
const SMALL_SERVICE_INSTANCES: usize = 256;

impl Runtime {
    /// Encodes the instance list for a query whose client accepts up to `max_bytes`. While a large
    /// list is encoded, the other tasks of this worker move to another thread.
    pub fn list(
        &self,
        snapshot: &ListSnapshot,
        max_bytes: usize,
    ) -> Result<EncodedList, NodeError> {
        let list = || self.reader().list(self.clock().tick(), snapshot, max_bytes);
        let has_workers = || Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        if snapshot.must_encode(SMALL_SERVICE_INSTANCES) && has_workers() {
            block_in_place(list)
        } else {
            list()
        }
    }
}

/// The encode tasks whose results the engine has not received yet. The engine limits their number.
pub(super) struct Encoder {
    reader: Arc<Reader>,
    waiting: VecDeque<(Tick, EncodeTask)>,
    running: Option<JoinHandle<Input>>,
    results: Vec<Input>,
}

impl Encoder {
    pub(super) fn new(reader: Arc<Reader>) -> Self {
        Self {
            reader,
            waiting: VecDeque::new(),
            running: None,
            results: Vec::new(),
        }
    }

    /// Encodes a small list at once, and queues a large list for the blocking thread. In both cases
    /// `results` later returns the encoding.
    pub(super) fn add(&mut self, now: Tick, task: EncodeTask) {
        if task.cost() <= SMALL_SERVICE_INSTANCES {
            self.results.push(self.reader.encode(now, task));
        } else {
            self.waiting.push_back((now, task));
            self.start_next();
        }
    }

    /// Starts the oldest waiting task on a blocking thread, unless a task runs already.
    fn start_next(&mut self) {
        if self.running.is_none()
            && let Some((now, task)) = self.waiting.pop_front()
        {
            let reader = self.reader.clone();
            self.running = Some(spawn_blocking(move || reader.encode(now, task)));
        }
    }

    /// Waits until [`Self::results`] has something, for ever if no task is pending. When a large
    /// task ends, starts the next; if it has panicked, aborts the process. Cancel safe.
    pub(super) async fn finished(&mut self) {
        // Small tasks have their results at once, so there may be no need to wait. But collect
        // a finished large task first, or a steady flow of small ones would starve it.
        let is_large_task_done = self.running.as_ref().is_some_and(JoinHandle::is_finished);
        if !self.results.is_empty() && !is_large_task_done {
            return;
        }

        let Some(running) = &mut self.running else {
            return std::future::pending().await;
        };
        match running.await {
            Ok(result) => self.results.push(result),
            Err(error) if error.is_panic() => {
                tracing::error!("a panic left a service without pushes; ending the process");
                flush_write_queues();
                std::process::abort();
            }
            // The task was cancelled, because the process ends.
            Err(_) => {}
        }

        self.running = None;
        self.start_next();
    }

    /// Takes the finished encodings, as inputs for the engine.
    pub(super) fn results(&mut self) -> impl Iterator<Item = Input> {
        self.results.drain(..)
    }
}
