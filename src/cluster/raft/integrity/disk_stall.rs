//! What a member does while its disk hangs (`docs/design/storage.md`).
//!
//! Raft alone does not cope with that. A leader still sends heartbeats, so nobody replaces it,
//! although it answers no write. A follower still serves, although it applies nothing. So the
//! leader hands over, and both go on as read replicas. Raft keeps running meanwhile: unlike a
//! failed sync, a late one loses nothing, so the member needs no restart when its disk returns.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use roster_runtime::propagate_panic;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::raft::{
    group::{Group, RunningRaft},
    members::bootstrap::NodeStatus,
};

/// When a sync has waited this long, the node fetches entries from the leader. That does no harm,
/// so it begins early enough for a write through this node to meet its deadline.
const READ_AHEAD_AFTER: Duration = Duration::from_secs(1);
/// When a sync has waited this long, writes that depend on it are about to fail.
const STALLED_AFTER: Duration = Duration::from_secs(2);
/// When a sync has waited this long, the node refuses the requests of Raft. The leader's retries
/// would otherwise pile up in its memory.
pub(crate) const REFUSE_AFTER: Duration = Duration::from_secs(10);

/// A leader hands over only to disks that are so many times as fast as its own. So the leadership
/// stays where it is if all disks are slow, and does not return to the slow one.
const SPEED_FACTOR: u32 = 4;
/// How often a leader with a late sync considers handing over, and how long one attempt may take.
const HAND_OVER_INTERVAL: Duration = Duration::from_millis(250);
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);

impl Group {
    /// Works around this node's disk whenever its syncs are late, until this is dropped. The work
    /// runs outside the thread of Raft, which sled blocks if it writes a batch during a flush.
    pub(crate) async fn handle_disk_stalls(&self, running: &Arc<RunningRaft>) {
        let group = self.arc();
        let running = running.clone();
        let mut task = JoinSet::new();
        task.spawn_on(
            async move { group.watch_disk(&running).await },
            &self.workers,
        );

        if let Some(ended) = task.join_next().await {
            propagate_panic(ended);
        }
    }

    async fn watch_disk(&self, running: &RunningRaft) {
        loop {
            let waited = running.log.sync_latency().current();
            if waited < READ_AHEAD_AFTER {
                sleep(READ_AHEAD_AFTER.saturating_sub(waited)).await;
                continue;
            }

            tracing::warn!(
                ?waited,
                "the disk is slow or hangs: a sync has not finished"
            );
            tokio::select! {
                biased;
                () = running.store_caught_up() => {}
                // These never return.
                () = Box::pin(self.read_ahead_of_store(running)) => {}
                () = Box::pin(self.hand_over_while_stalled(running)) => {}
            }
            tracing::info!("the disk keeps up again");
        }
    }

    /// Tries to hand the leadership over whenever this node leads and its disk is stalled. Never
    /// returns.
    async fn hand_over_while_stalled(&self, running: &RunningRaft) {
        loop {
            sleep(HAND_OVER_INTERVAL).await;

            // Raft cannot store the vote for a successor, so it may still claim to lead.
            let leads = running.raft.is_leader() && !self.is_read_replica();
            if !leads || !running.is_stalled() {
                continue;
            }

            let successor = timeout(HAND_OVER_TIMEOUT, self.find_faster_voter(running)).await;
            if let Ok(Some(to)) = successor {
                tracing::warn!(to, "handing the leadership to a member with a faster disk");
                // This fails only if Raft has stopped, which also ends its leadership.
                let _ = running.raft.trigger().transfer_leader(to).await;
                sleep(HAND_OVER_TIMEOUT).await;
            }
        }
    }

    /// The id of the most up-to-date voter among a quorum of followers whose disks are much faster
    /// than that of this leader. `None` without such a quorum: a successor would then need a slow
    /// disk for its election and for each write.
    async fn find_faster_voter(&self, running: &RunningRaft) -> Option<u64> {
        let own_latency = running.log.sync_latency().current();
        let mut answers: FuturesUnordered<_> = running
            .other_voters()
            .into_iter()
            .map(|(id, address)| async move { (id, self.ask(&address).await) })
            .collect();

        let mut faster = BTreeSet::new();
        while !running.is_quorum(&faster) {
            if let (id, Ok(voter)) = answers.next().await?
                && voter.is_member(running.identity.group, id)
                && voter.leader == self.address()
                && voter.sync_latency <= own_latency / SPEED_FACTOR
            {
                faster.insert(id);
            }
        }

        let replicated = running.metrics().replication?;
        faster
            .into_iter()
            .max_by_key(|id| replicated.get(id).copied())
    }
}

impl NodeStatus {
    /// Whether its disk is stalled, or was a moment ago. It answers, but no quorum can count on it.
    pub(crate) fn is_stalled(&self) -> bool {
        self.sync_latency >= STALLED_AFTER
    }
}

impl RunningRaft {
    /// Whether a sync has waited so long that this member is of no use for a write or an election.
    pub(crate) fn is_stalled(&self) -> bool {
        self.log.sync_latency().current() >= STALLED_AFTER
    }

    /// Returns when syncs are timely again, and the store lags behind the read replica by less
    /// than [`READ_AHEAD_AFTER`]. Under steady writes it would never draw level.
    async fn store_caught_up(&self) {
        loop {
            let shown = self.shared.checkpoint().last;
            sleep(READ_AHEAD_AFTER).await;

            let is_timely = self.log.sync_latency().recent_peak() < READ_AHEAD_AFTER;
            if is_timely && self.shared.last_stored() >= shown {
                return;
            }
        }
    }
}
