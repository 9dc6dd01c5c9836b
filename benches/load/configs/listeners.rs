//! The CPU time that three nodes need to deliver a changed config to its gRPC listeners.
//!
//! Each listener is notified, acknowledges, and reads the config. The measurement runs from the
//! write until the last listener has the new content.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context, Result, ensure};
use compact_str::CompactString;
use futures_util::future::try_join_all;
use roster_harness::client::{NacosClient, ignore_pushes};
use roster_model::md5_of;
use tokio::{task::JoinSet, time::timeout};

use super::{GROUP, NODES, session_for, start_nodes};
use crate::{persist::properties, session::BenchSession};

const DATA_ID: &str = "shared.properties";
const MEASURED_CHANGES: usize = 4;

/// Returns the CPU time of all nodes per listener and change.
pub(super) async fn measure(
    parent: &BenchSession,
    binary: &Path,
    count: usize,
    config_bytes: usize,
) -> Result<Duration> {
    let cluster = start_nodes(binary, NODES)?;
    let session = session_for(parent, &cluster).await?;
    let publisher = session.connect().await?;
    let listeners = session.connect_all(count, |_| ignore_pushes()).await?;
    let listeners = Vec::from_iter(listeners.into_iter().map(Arc::new));

    session.show_phase("changing", 0);
    let text = properties((1 + MEASURED_CHANGES) * config_bytes);
    let mut previous = Arc::<str>::default();
    let mut total_cpu = Duration::ZERO;
    for version in 0..=MEASURED_CHANGES {
        let content = Arc::<str>::from(&text[version * config_bytes..][..config_bytes]);
        // Like an SDK, each listener reports its current version. This also postpones the health
        // checks, which would count as CPU time.
        let md5 = match version {
            0 => CompactString::default(),
            _ => md5_of(&previous),
        };
        let listening = listeners
            .iter()
            .map(|listener| listener.listen(GROUP, DATA_ID, &md5));
        try_join_all(listening).await?;

        let meter = session.meter()?;
        let mut deliveries = JoinSet::new();
        for listener in &listeners {
            deliveries.spawn(receive(listener.clone(), previous.clone(), content.clone()));
        }
        publisher.publish_config(GROUP, DATA_ID, &content).await?;
        let delivered = timeout(session.target.timeout, deliveries.join_all()).await;
        let usage = meter.read();
        for result in delivered.context("a listener did not get the change")? {
            result?;
        }

        // The first version creates the config, and warms up the connections.
        if version > 0 {
            total_cpu += usage.cpu.context("a node has ended")?;
        }
        previous = content;
    }

    Ok(total_cpu / (MEASURED_CHANGES * count) as u32)
}

/// Reads the config after each notification, until it has the `expected` content.
async fn receive(listener: Arc<NacosClient>, previous: Arc<str>, expected: Arc<str>) -> Result<()> {
    loop {
        listener.config_changed().await;
        let content = listener.query_config(GROUP, DATA_ID).await?;
        if *content == *expected {
            return Ok(());
        }
        // The server may have repeated its notification of the previous change.
        ensure!(*content == *previous, "a listener got wrong content");
    }
}
