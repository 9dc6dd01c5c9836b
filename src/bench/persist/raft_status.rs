//! Reads the Raft status of the nodes: who leads, and how far snapshots and purges of the log have
//! come.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use roster_harness::client::CallError;
use serde_json::Value;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    http::{HttpCaller, message},
    session::BenchSession,
};

/// Longest wait for a cluster to have a leader that all nodes know.
const SETTLING: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);
/// Pause between two reads during a measurement. It is longer, because each read costs the nodes a
/// little.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone)]
pub(crate) struct RaftStatus {
    pub leads: bool,
    pub knows_leader: bool,
    pub term: Option<u64>,
    /// The addresses of the members that the node suspects or takes for dead.
    pub not_up: Vec<String>,
    snapshot: Option<u64>,
    purged: Option<u64>,
}

impl RaftStatus {
    /// Reads the status of the caller's node from `/roster/v1/cluster`.
    pub(crate) async fn of(caller: &mut HttpCaller) -> Result<Self, CallError> {
        let body = caller.call(message::cluster()).await?;
        let cluster: Value = serde_json::from_slice(&body).map_err(|error| {
            CallError::Wrong(format!("cannot parse the state of the cluster: {error}"))
        })?;
        let raft = &cluster["raft"];
        let not_up = cluster["members"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|member| member["state"] != "up");
        Ok(Self {
            leads: raft["role"] == "leader",
            knows_leader: raft["leader"].is_string(),
            term: raft["term"].as_u64(),
            not_up: not_up
                .filter_map(|member| Some(member["address"].as_str()?.to_owned()))
                .collect(),
            snapshot: raft["snapshot"].as_u64(),
            purged: raft["purged"].as_u64(),
        })
    }
}

/// Reads the status of each node, in the order of the nodes. Fails if any node does not answer.
pub(crate) async fn of_all(session: &BenchSession) -> Result<Vec<RaftStatus>> {
    let mut all = Vec::new();
    for mut caller in HttpCaller::of_all(session) {
        all.push(RaftStatus::of(&mut caller).await?);
    }
    Ok(all)
}

/// Waits until there is exactly one leader, and all nodes know a leader, see each other as up and
/// are ready. Fails after [`SETTLING`].
pub(crate) async fn settled(session: &BenchSession) -> Result<()> {
    session.phase("waiting for a leader", 0);
    let until = Instant::now() + SETTLING;
    loop {
        let statuses = of_all(session).await;
        let has_leader = statuses.as_ref().is_ok_and(|all| {
            all.iter()
                .all(|one| one.knows_leader && one.not_up.is_empty())
                && all.iter().filter(|one| one.leads).count() == 1
        });
        if has_leader && all_ready(session).await {
            return Ok(());
        }
        if Instant::now() >= until {
            statuses.context("cannot read the raft status of a node")?;
            ensure!(has_leader, "after {SETTLING:?} not all nodes know a leader");
            bail!("after {SETTLING:?} not all nodes are ready");
        }
        sleep(POLL).await;
    }
}

async fn all_ready(session: &BenchSession) -> bool {
    for mut caller in HttpCaller::of_all(session) {
        if caller.call(message::ready()).await.is_err() {
            return false;
        }
    }
    true
}

/// Polls the nodes of `callers` until `end`, and returns how many Raft snapshots and how many log
/// purges they made in total. Several between two reads of a node count as one. Fails if a node
/// does not answer.
pub(crate) async fn count_snapshots(
    mut callers: Vec<HttpCaller>,
    end: CancellationToken,
) -> Result<(u64, u64), CallError> {
    let mut known = vec![None::<RaftStatus>; callers.len()];
    let mut snapshots = 0;
    let mut purges = 0;
    loop {
        let last = timeout(SAMPLE_INTERVAL, end.cancelled()).await.is_ok();
        for (caller, known) in callers.iter_mut().zip(&mut known) {
            let now = RaftStatus::of(caller).await?;
            if let Some(before) = known.as_ref() {
                snapshots += u64::from(before.snapshot != now.snapshot);
                purges += u64::from(before.purged != now.purged);
            }
            *known = Some(now);
        }
        if last {
            return Ok((snapshots, purges));
        }
    }
}
