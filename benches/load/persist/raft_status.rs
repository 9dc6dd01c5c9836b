//! Reads the Raft status of the nodes: who leads, and how far snapshots and purges of the log have
//! come.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use roster_harness::client::CallError;
use roster_model::RaftRole;
use roster_schema::{PeerState, endpoints};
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
    pub(crate) async fn read(caller: &mut HttpCaller) -> Result<Self, CallError> {
        let body = caller.call(message::cluster()).await?;
        let cluster = endpoints::GET_CLUSTER.decode(&body).map_err(|error| {
            CallError::Wrong(format!("cannot parse the state of the cluster: {error}"))
        })?;

        let mut not_up = Vec::new();
        for member in cluster.peers {
            if member.state != PeerState::Up {
                not_up.push(member.address.into());
            }
        }

        // `raft.member` is the Raft state of this node. A node outside the Raft group has none,
        // and is reported without a term and without a leader.
        let term = cluster.raft.member.as_ref().map(|raft| raft.term);
        let raft = cluster.raft.member.unwrap_or_default();
        Ok(Self {
            leads: raft.role == RaftRole::Leader,
            knows_leader: raft.leader.is_some(),
            term,
            not_up,
            snapshot: raft.snapshot_index,
            purged: raft.purged_index,
        })
    }
}

/// Reads the status of each node, in the order of the nodes. Fails if any node does not answer.
pub(crate) async fn read_all(session: &BenchSession) -> Result<Vec<RaftStatus>> {
    let mut all = Vec::new();
    for mut caller in HttpCaller::of_all(session) {
        all.push(RaftStatus::read(&mut caller).await?);
    }
    Ok(all)
}

/// Waits until there is exactly one leader, and all nodes know a leader, see each other as up and
/// are ready. Fails after [`SETTLING`].
pub(crate) async fn wait_until_settled(session: &BenchSession) -> Result<()> {
    session.show_phase("waiting for a leader", 0);
    let until = Instant::now() + SETTLING;
    loop {
        let statuses = read_all(session).await;
        let has_leader = statuses.as_deref().is_ok_and(has_one_leader);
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

/// Whether exactly one node leads, and all know a leader and see each other as up.
fn has_one_leader(statuses: &[RaftStatus]) -> bool {
    let leaders = statuses.iter().filter(|status| status.leads).count();
    leaders == 1
        && statuses
            .iter()
            .all(|status| status.knows_leader && status.not_up.is_empty())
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
    let mut last_statuses = vec![None::<RaftStatus>; callers.len()];
    let mut snapshots = 0;
    let mut purges = 0;

    loop {
        // After `end` the nodes are read once more, so that nothing is missed.
        let has_ended = timeout(SAMPLE_INTERVAL, end.cancelled()).await.is_ok();
        for (caller, last_status) in callers.iter_mut().zip(&mut last_statuses) {
            let status = RaftStatus::read(caller).await?;
            if let Some(before) = last_status {
                snapshots += u64::from(before.snapshot != status.snapshot);
                purges += u64::from(before.purged != status.purged);
            }
            *last_status = Some(status);
        }

        if has_ended {
            return Ok((snapshots, purges));
        }
    }
}
