//! Catching up after a start. This is the writer of the node's [`DataState`].
//!
//! Promises that a node which finds a leader never says that something does not exist before it has
//! applied all that was committed when it asked. A member that finds no leader for a while answers
//! with what it has, or what it could copy from another member: the quorum may be lost for good. A node that never had the data of its cluster
//! keeps waiting, whether or not it knows of that cluster.

use std::time::Duration;

use roster_engine::serving::{Access, DataState};
use tokio::time::{Instant, timeout};

use crate::raft::{
    group::{Group, RunningRaft},
    requests::propose::ReadIndex,
};

/// How often the leader is asked until this node has caught up.
const PAUSE: Duration = Duration::from_millis(100);

impl Group {
    /// Catches up with the leader, and reports how far this node is. Never returns, even after
    /// catching up.
    pub(crate) async fn recover(&self, running: &RunningRaft) {
        self.catch_up_with_leader(running).await;

        // A new cluster must not look like an unfinished upgrade, so let it raise its version.
        self.wait_for_first_version(running).await;
        // An empty node that was started alone must notice the real cluster before it serves.
        self.cross_check_if_alone(running).await;
        self.diagnosis.set_data(DataState::Current);

        // The callers run this in a `select!`, where returning would cancel the other branches.
        std::future::pending::<()>().await;
    }

    /// Reports that this node belongs to no group, and so has nothing to catch up from.
    pub(crate) fn recover_without_identity(&self) {
        self.diagnosis.set_data(DataState::Missing);
    }

    /// Reports that this node has caught up as a read replica, after its store has failed.
    pub(crate) fn recover_as_read_replica(&self) {
        self.diagnosis.set_data(DataState::Current);
    }

    /// Waits until this node answers from its persistent data, or refuses it for a reason that
    /// waiting does not end.
    pub(crate) async fn wait_for_recovery(&self) {
        self.runtime
            .wait_for_policy(|policy| policy.persistent != Access::Wait)
            .await;
    }

    /// Returns when this node has applied the log up to a leader's commit index. Meanwhile a member
    /// serves its stored data whenever it has had no leader for the `recovery` timeout.
    async fn catch_up_with_leader(&self, running: &RunningRaft) {
        // The first commit index that a leader reports. Later ones would be a moving target.
        let mut target = None;
        let mut last_leader_contact = Instant::now();
        loop {
            if let Ok(read) = self.read_index().await {
                target.get_or_insert(read);
                last_leader_contact = Instant::now();
            }

            // This wait is also the pause before the leader is asked again.
            let has_caught_up = timeout(PAUSE, reach_target(&mut target)).await.is_ok();
            if has_caught_up {
                return;
            }

            // What another member has is newer, but it is no reason to stop serving again.
            let is_copying =
                self.replica.is_copying() && self.diagnosis.facts().data == DataState::CatchingUp;
            let data = if !running.has_cluster_data() {
                // The timeout is for a member, so it begins when this node has become one.
                last_leader_contact = Instant::now();
                DataState::Missing
            } else if last_leader_contact.elapsed() < self.settings.recovery || is_copying {
                DataState::CatchingUp
            } else {
                DataState::Stale
            };
            if data == DataState::Stale && self.diagnosis.facts().data != data {
                self.warn_of_stale_data(running);
            }
            self.diagnosis.set_data(data);
        }
    }

    /// Logs that this node serves its stored data for lack of a leader. Also logs if its address
    /// has changed, which may be why no leader reaches it.
    fn warn_of_stale_data(&self, running: &RunningRaft) {
        tracing::warn!(
            "no leader found: persistent instances are shown as they were when this node \
             stopped"
        );
        if let Some(problem) = self.find_address_change(running) {
            tracing::warn!("{problem}");
        }
    }
}

impl RunningRaft {
    /// Whether this node has applied the entry that made it a member, and so all that its cluster
    /// had committed before. An eviction does not take that away.
    pub(super) fn has_cluster_data(&self) -> bool {
        // A read replica may already show its own removal.
        let applied = self.shared.stored().meta.last_membership;
        if applied.get_node(&self.identity.id).is_some() || self.own_eviction().is_some() {
            return true;
        }

        // After a crash, a voter may not know that the last entries of its log are committed. The
        // first entry does not count, because a founder writes it before there is any leader.
        self.is_voter() && self.log.meta().last().is_some_and(|last| last.index > 0)
    }
}

/// Returns when this node has applied the log up to `target`, with the same state as the leader.
/// Without a target, or with another state, it never returns.
async fn reach_target(target: &mut Option<ReadIndex>) {
    if let Some(read) = target {
        read.shared.wait_applied(read.index).await;
        if read.check().is_ok() {
            return;
        }
        // `cross_check.rs` decides who is wrong. It may be the leader, so the next one is asked.
        *target = None;
    }
    std::future::pending::<()>().await;
}
