//! The peak memory of a node while many slow HTTP clients read the largest possible config.
//!
//! All readers send their request, and stall after the head of the response. Only when all have
//! a response do they read the bodies. So the node holds all responses at the same time.

use std::{path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use futures_util::{StreamExt, future::join_all, stream};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use roster_model::limits;
use roster_process::ProcessStats;
use tokio::time::{sleep, timeout};

use super::{GROUP, session_for, start_nodes};
use crate::{
    http::{HttpCaller, message},
    persist::properties,
    session::BenchSession,
};

const DATA_ID: &str = "large.properties";
/// With more, the limit would be the kernel's queue for new connections.
const REQUESTING_AT_ONCE: usize = 32;
/// How long all readers stall together.
const STALL: Duration = Duration::from_secs(1);

/// What the slow readers have caused.
pub(super) struct ReadersCost {
    /// Includes the memory of the idle node.
    pub(super) peak_rss_bytes: u64,
    /// The readers that got an error status, or lost their connection.
    pub(super) failed_readers: usize,
}

/// Lets `count` slow readers fetch the config from a single node. Fails if one gets wrong content.
pub(super) async fn measure(
    parent: &BenchSession,
    binary: &Path,
    count: usize,
) -> Result<ReadersCost> {
    let node = start_nodes(binary, 1)?;
    let session = session_for(parent, &node).await?;
    let content = &properties(limits::CONFIG_BYTES)[..limits::CONFIG_BYTES];
    let publisher = session.connect().await?;
    publisher.publish_config(GROUP, DATA_ID, content).await?;

    session.show_phase("reading", 0);
    let caller = HttpCaller::new(&session, 0);
    let responses: Vec<_> = stream::iter(0..count)
        .map(|_| caller.start_slow_call(message::config(GROUP, DATA_ID)))
        .buffer_unordered(REQUESTING_AT_ONCE)
        .collect()
        .await;
    sleep(STALL).await;

    let bodies = responses.into_iter().flatten();
    let reading = join_all(bodies.map(|body| read_body(body, content.as_bytes())));
    let results = timeout(session.target.timeout, reading).await;
    let mut complete_readers = 0;
    for is_complete in results.context("a reader did not get its response")? {
        complete_readers += usize::from(is_complete?);
    }

    Ok(ReadersCost {
        peak_rss_bytes: ProcessStats::take(node.pids()[0])?.peak_resident_bytes,
        failed_readers: count - complete_readers,
    })
}

/// Compares a body with `expected` as it arrives. Returns whether it was complete.
async fn read_body(body: Incoming, mut expected: &[u8]) -> Result<bool> {
    let mut chunks = body.into_data_stream();
    while let Some(Ok(chunk)) = chunks.next().await {
        ensure!(expected.starts_with(&chunk), "a reader got wrong content");
        expected = &expected[chunk.len()..];
    }
    Ok(expected.is_empty())
}
