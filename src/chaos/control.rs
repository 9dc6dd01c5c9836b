//! Stops and starts nodes, in the same way for a local and a deployed cluster.

use std::sync::Arc;

use anyhow::Result;
use futures_util::future::try_join_all;

use crate::{journal::RunJournal, judge::Effect};

/// A way to stop and start nodes.
pub(crate) trait NodeControl {
    async fn stop(&self, node: usize) -> Result<()>;

    /// Starts a stopped node, and waits until it is ready.
    async fn start(&self, node: usize) -> Result<()>;
}

/// Stops these nodes together, starts them when `meanwhile` has succeeded, and waits until they are
/// ready. After an error, nodes may still be stopped.
pub(crate) async fn stop_during(
    control: &impl NodeControl,
    journal: &Arc<RunJournal>,
    nodes: &[usize],
    meanwhile: impl Future<Output = Result<()>>,
) -> Result<()> {
    // The monitor notices when a deployed node is down. A supervisor may end that sooner.
    let is_local = journal.records().history.is_local;

    // All nodes start before any is waited for, because they may need each other.
    let mut stops = Vec::new();
    let mut starts = Vec::new();
    for &node in nodes {
        let outage = is_local.then(|| journal.outage(node, Effect::Down));
        stops.push(control.stop(node));
        starts.push(async move {
            let _outage = outage;
            control.start(node).await
        });
    }

    try_join_all(stops).await?;
    meanwhile.await?;
    try_join_all(starts).await?;
    Ok(())
}
