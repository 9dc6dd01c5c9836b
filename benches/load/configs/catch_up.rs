//! The time that a distant follower needs to catch up on configs that it has missed.
//!
//! The follower is down while the configs are written. The measurement runs from its start until
//! it serves the last config. Its links have a latency, but no bandwidth limit.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use roster_harness::{
    client::ignore_pushes,
    proxy::{LinkCondition, ProxyLinks},
};
use tokio::time::sleep;

use super::{GROUP, NODES, find_follower, session_for};
use crate::{
    http::{HttpCaller, message},
    persist::TemporaryCluster,
    session::BenchSession,
};

const CONFIG_BYTES: usize = 100_000;
const ONE_WAY_DELAY: Duration = Duration::from_millis(50);
/// More than all configs together, so that the proxy does not limit the throughput.
const BYTES_IN_FLIGHT: usize = 64 << 20;
const POLL: Duration = Duration::from_millis(50);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the time to catch up on `total_bytes` of configs.
pub(super) async fn measure(
    parent: &BenchSession,
    binary: &Path,
    total_bytes: usize,
) -> Result<Duration> {
    let links = ProxyLinks::with_capacity(NODES, BYTES_IN_FLIGHT);
    let mut cluster = TemporaryCluster::start_behind_proxy(binary, NODES, &links).await?;
    let session = session_for(parent, &cluster).await?;

    let distant = find_follower(&session).await?;
    links.reject(distant).await;
    cluster.kill(distant)?;
    let (last_id, last_content) = write_configs(&session, distant + 1, total_bytes).await?;

    let mut distant_links = links.all();
    distant_links.retain(|(from, to)| *from == distant || *to == distant);
    let latency = LinkCondition {
        delay: ONE_WAY_DELAY,
        ..LinkCondition::default()
    };
    links.set(&distant_links, latency);

    session.show_phase("catching up", 0);
    let began = Instant::now();
    cluster.start_again(distant)?;
    links.resume(distant)?;

    // Entries are applied in order, so a node with the last config has all of them.
    let mut caller = HttpCaller::new(&session, distant);
    loop {
        match caller.call(message::config(GROUP, &last_id)).await {
            Ok(content) => {
                ensure!(content == last_content, "the follower has wrong content");
                return Ok(began.elapsed());
            }
            Err(error) => ensure!(
                began.elapsed() < CATCH_UP_TIMEOUT,
                "the follower has not caught up after {CATCH_UP_TIMEOUT:?}: {error}"
            ),
        }
        sleep(POLL).await;
    }
}

/// Publishes random letters and digits through `node`. Returns the name and the content of the
/// last config.
async fn write_configs(
    session: &BenchSession,
    node: usize,
    total_bytes: usize,
) -> Result<(String, String)> {
    let publishers = session
        .connect_to(1, |_| session.target.node(node), |_| ignore_pushes())
        .await?;

    session.show_phase("writing", 0);
    let mut random = fastrand::Rng::with_seed(1);
    let mut last = Default::default();
    for number in 0..total_bytes.div_ceil(CONFIG_BYTES) {
        let id = format!("random-{number}.txt");
        let content: String = (0..CONFIG_BYTES).map(|_| random.alphanumeric()).collect();
        publishers[0].publish_config(GROUP, &id, &content).await?;
        last = (id, content);
    }
    Ok(last)
}
