//! Collects the acks of pushes, so that the engine gets many of them in one hold of its lock.
//!
//! A push to a thousand subscribers is answered by a thousand acks. If each took the node's lock,
//! the threads that read them would mostly wait for each other. Nobody waits for the result of an
//! ack, so it can be a moment late.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use roster_engine::node::{Input, Reply};
use roster_model::Tick;
use tokio::sync::Notify;

use crate::{Runtime, metrics::Metrics};

/// How long the first ack of a batch waits for more. That is short beside the 100 ms between two
/// pushes of a service.
const LINGER: Duration = Duration::from_millis(2);
/// A batch of so many acks is passed on at once. This bounds the queue, and the time for which it
/// holds the lock.
const BATCH: usize = 64;

/// The acks that the engine has not got yet.
pub(super) struct AckQueue {
    runtime: Arc<Runtime>,
    metrics: Arc<Metrics>,
    /// Each [`Input::Acked`] with the time of its arrival.
    waiting: Mutex<Vec<(Tick, Input)>>,
    /// Notified when a batch gets its first ack.
    begun: Notify,
}

impl AckQueue {
    pub(super) fn new(runtime: Arc<Runtime>, metrics: Arc<Metrics>) -> Self {
        Self {
            runtime,
            metrics,
            waiting: Mutex::default(),
            begun: Notify::new(),
        }
    }

    /// Queues an ack that arrived at `now`. If that fills the batch, the calling thread passes it
    /// to the engine.
    pub(super) fn add(&self, now: Tick, ack: Input) {
        let mut waiting = self.waiting.lock();
        waiting.push((now, ack));
        let count = waiting.len();
        drop(waiting);
        match count {
            1 => self.begun.notify_one(),
            BATCH.. => self.flush(),
            _ => {}
        }
    }

    /// Passes all waiting acks to the engine, and records the delays of their pushes in the
    /// metrics.
    pub(super) fn flush(&self) {
        if self.waiting.lock().is_empty() {
            return;
        }

        let delays = self.runtime.with_node(|node, now| {
            // Taken under the node's lock. Otherwise a disconnect could overtake acks that another
            // thread has taken.
            let batch = std::mem::take(&mut *self.waiting.lock());
            let mut delays = Vec::with_capacity(batch.len());
            for (arrived, ack) in batch {
                if let Ok(Reply::Acked(Some(delay))) = node.handle(now, ack) {
                    // The time in this queue is no part of the delay of the push.
                    delays.push(delay.saturating_sub(now.tick.since(arrived)));
                }
            }
            delays
        });

        for delay in delays {
            self.metrics.push_delay(delay);
        }
    }

    /// Passes each batch to the engine [`LINGER`] after its first ack. Never completes.
    pub(super) async fn run(&self) {
        loop {
            self.begun.notified().await;
            tokio::time::sleep(LINGER).await;
            self.flush();
        }
    }
}
