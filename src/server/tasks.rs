//! The background tasks of a node. Each has a name, which the log shows from the level `debug` on.

use std::{collections::HashMap, sync::Arc};

use futures_util::future::BoxFuture;
use roster_model::EventKind;
use roster_ops::{Ops, recorder::FlightRecorder, trend::SAMPLE_INTERVAL};
use tokio::task::{Id, JoinError, JoinSet};
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

/// The running tasks. Dropping this aborts them.
#[derive(Default)]
pub(super) struct BackgroundTasks {
    running: JoinSet<()>,
    names: HashMap<Id, &'static str>,
}

impl BackgroundTasks {
    /// Spawns a task that ends by itself, at the latest when the node stops.
    pub(super) fn spawn(
        &mut self,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_boxed(name, CancellationToken::new(), Box::pin(work));
    }

    /// Spawns a task that is dropped when `end` is cancelled.
    pub(super) fn spawn_until(
        &mut self,
        end: &CancellationToken,
        name: &'static str,
        work: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_boxed(name, end.clone(), Box::pin(work));
    }

    /// All tasks have one type here, so the compiler makes the code for spawning them once.
    fn spawn_boxed(
        &mut self,
        name: &'static str,
        end: CancellationToken,
        work: BoxFuture<'static, ()>,
    ) {
        let task = async move {
            tracing::debug!("task started");
            end.run_until_cancelled(work).await;
            tracing::debug!("task ended");
        };

        let span = tracing::debug_span!("task", task = name);
        let id = self.running.spawn(task.instrument(span)).id();
        self.names.insert(id, name);
    }

    /// Waits until a task panics, and logs its name. `None` when all tasks have ended.
    pub(super) async fn next_failure(&mut self) -> Option<JoinError> {
        loop {
            if let Err(error) = self.running.join_next().await? {
                let task = self.names.get(&error.id());
                tracing::error!(task, "a background task has failed");
                return Some(error);
            }
        }
    }

    /// Waits until all tasks have ended.
    pub(super) async fn join_all(&mut self) {
        while self.next_failure().await.is_some() {}
    }
}

/// Runs the flight recorder for ever. Once the node has `loaded`, records the start, and restores
/// the known losses of instances from the recorded events.
pub(super) async fn record_events(recorder: Arc<FlightRecorder>, loaded: CancellationToken) {
    let begin = async {
        loaded.cancelled().await;
        recorder.note(vec![EventKind::Started]).await;
        recorder.recall_losses().await;
    };
    tokio::join!(begin, recorder.clone().run());
}

/// Regularly samples the node's statistics for operators, and compacts the metrics. Never
/// completes.
pub(super) async fn sample_statistics(ops: Arc<Ops>) {
    loop {
        ops.sample().await;
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        ops.metrics.upkeep();
    }
}
