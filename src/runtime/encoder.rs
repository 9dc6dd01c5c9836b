//! Runs the [`EncodeTask`]s of the node: those of small services at once, the others one after the other on a blocking thread.
//! Queries that must encode a large service do not keep a worker either.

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

use crate::Runtime;

/// A service with no more instances is encoded in less than a millisecond.
const SMALL: usize = 256;

impl Runtime {
    /// Encodes a list, for a reader that takes `most` bytes. If that takes long, another thread runs the other tasks meanwhile.
    pub fn list(&self, snapshot: &ListSnapshot, most: usize) -> Result<EncodedList, NodeError> {
        let list = || self.reader().list(self.clock().tick(), snapshot, most);
        let has_workers = || Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        if snapshot.must_encode(SMALL) && has_workers() { block_in_place(list) } else { list() }
    }
}

/// The tasks that are not answered yet. The node limits their number.
pub(super) struct Encoder {
    reader: Arc<Reader>,
    waiting: VecDeque<(Tick, EncodeTask)>,
    running: Option<JoinHandle<Input>>,
    results: Vec<Input>,
}

impl Encoder {
    pub(super) fn new(reader: Arc<Reader>) -> Self {
        Self { reader, waiting: VecDeque::new(), running: None, results: Vec::new() }
    }

    pub(super) fn add(&mut self, now: Tick, task: EncodeTask) {
        if task.instances() <= SMALL {
            self.results.push(self.reader.encode(now, task));
        } else {
            self.waiting.push_back((now, task));
            self.start_next();
        }
    }

    fn start_next(&mut self) {
        if self.running.is_none()
            && let Some((now, task)) = self.waiting.pop_front()
        {
            let reader = self.reader.clone();
            self.running = Some(spawn_blocking(move || reader.encode(now, task)));
        }
    }

    /// Completes when there are results. May be cancelled.
    pub(super) async fn finished(&mut self) {
        // Also when small tasks have results all the time.
        if !self.results.is_empty() && !self.running.as_ref().is_some_and(JoinHandle::is_finished) {
            return;
        }
        let Some(running) = &mut self.running else { return std::future::pending().await };
        match running.await {
            Ok(result) => self.results.push(result),
            Err(error) if error.is_panic() => {
                tracing::error!("a panic left a service without pushes; ending the process");
                std::process::abort();
            }
            // The process ends.
            Err(_) => {}
        }
        self.running = None;
        self.start_next();
    }

    /// The inputs for the node.
    pub(super) fn results(&mut self) -> impl Iterator<Item = Input> {
        self.results.drain(..)
    }
}
