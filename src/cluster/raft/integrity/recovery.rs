//! Catching up after a start. This is the writer of the node's [`DataState`].
//!
//! A starting follower does not serve until it has applied all that its leader had committed. A
//! member without a leader serves what it has after a while, because the quorum may be lost for
//! good. So does a leader that cannot commit yet. Neither stops serving again in order to catch up.
//!
//! A node that never had the data of its cluster keeps waiting, whether or not it knows of that
//! cluster.

use std::time::Duration;

use roster_engine::serving::{Access, DataState};
use roster_store::blocking::off_thread;
use tokio::time::{Instant, sleep, timeout};

use crate::raft::{
    group::{Group, RunningRaft},
    requests::propose::ReadIndex,
};

/// How often the leader is asked until this node has caught up.
const PAUSE: Duration = Duration::from_millis(100);

/// Halts a rolling restart at a voter that comes back without working links to the leader. The
/// next voter could lose its links too, and with them the quorum.
struct RolloutGuard<'a> {
    group: &'a Group,
    running: &'a RunningRaft,
    /// When this node last knew that the other voters have a quorum.
    quorum_seen_at: Option<Instant>,
    /// Whether this node and a leader have reached each other since the start.
    has_rejoined: bool,
}

impl RolloutGuard<'_> {
    /// Asks the leader for its commit index, and reports whether this node still awaits a leader.
    async fn ask_leader(&mut self) -> Option<ReadIndex> {
        let read = self.group.read_index().await.ok();
        self.has_rejoined |= read.is_some() && self.running.is_led();

        // A leader that answers without reaching this node has a quorum of other voters.
        if read.is_some() || self.do_others_report_a_quorum() {
            self.quorum_seen_at = Some(Instant::now());
        }
        // This outlasts an election, because a moment of readiness would let the rollout go on.
        let has_quorum = self
            .quorum_seen_at
            .is_some_and(|at| at.elapsed() < self.group.settings.recovery);

        let awaits_leader = self.running.is_voter() && !self.has_rejoined && has_quorum;
        self.group.diagnosis.set_awaits_leader(awaits_leader);
        read
    }

    /// Whether a majority of the voters, without this node, report that they are ready and have a
    /// leader.
    fn do_others_report_a_quorum(&self) -> bool {
        let mut voters = self.group.runtime.members();
        voters.retain(|member| member.peer.suffrage.is_voter());

        let reports = voters.iter().filter_map(|voter| voter.health.as_ref());
        let working = reports.filter(|report| report.is_ready && report.has_leader());
        2 * working.count() > voters.len() + 1
    }

    /// Returns when this node and a leader have reached each other.
    async fn wait_until_rejoined(&mut self) {
        let began = Instant::now();
        let mut has_warned = false;
        while !self.has_rejoined {
            sleep(PAUSE).await;
            self.ask_leader().await;

            let is_late = began.elapsed() >= self.group.settings.recovery;
            if is_late && !has_warned && self.group.diagnosis.facts().awaits_leader {
                tracing::warn!(
                    "this node stays unready because the leader cannot connect to its cluster \
                     port; check the firewall before you restart another node"
                );
                has_warned = true;
            }
        }
    }
}

impl Group {
    /// Catches up with the leader, and reports how far this node is. Never returns, even after
    /// catching up.
    pub(crate) async fn recover(&self, running: &RunningRaft) {
        let mut guard = RolloutGuard {
            group: self,
            running,
            quorum_seen_at: None,
            has_rejoined: false,
        };
        self.catch_up_with_leader(running, &mut guard).await;

        // A new cluster must not look like an unfinished upgrade, so let it raise its version.
        self.wait_for_first_version(running).await;
        // An empty node that was started alone must notice the real cluster before it serves.
        self.cross_check_if_alone(running).await;
        self.diagnosis.set_data(DataState::Current);
        guard.wait_until_rejoined().await;

        // The callers run this in a `select!`, where returning would cancel the other branches.
        std::future::pending::<()>().await;
    }

    /// After a restore or a recovery, waits until the clients have had time to register again. Then
    /// records that, so that the next start is an ordinary one. Never returns.
    pub(crate) async fn finish_restore(&self) {
        if self.diagnosis.facts().is_restored {
            tracing::info!(
                "this cluster was restored or recovered, so it sends no empty instance lists until \
                 its clients have had one lease to register again"
            );
            self.runtime
                .wait_for_policy(|policy| !policy.awaits_registrations)
                .await;

            let file = self.identity_file();
            if let Ok(Err(error)) = off_thread(move || file.forget_restored()).await {
                tracing::warn!(%error, "cannot store the end of the wait; the next start repeats it");
            }
            self.diagnosis.set_restored(false);
            tracing::info!("the wait for registrations is over");
        }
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

    /// Waits until this node answers from its persistent data, or rejects it for a reason that
    /// waiting does not end.
    pub(crate) async fn wait_for_recovery(&self) {
        self.runtime
            .wait_for_policy(|policy| policy.persistent != Access::Wait)
            .await;
    }

    /// Returns when this node has applied the log up to a leader's commit index. Meanwhile a member
    /// begins to serve its stored data once it has followed no leader for the `recovery` timeout.
    async fn catch_up_with_leader(&self, running: &RunningRaft, guard: &mut RolloutGuard<'_>) {
        // The first commit index that a leader reports. Later ones would be a moving target.
        let mut target = None;
        let mut last_leader_contact = Instant::now();
        loop {
            if let Some(read) = guard.ask_leader().await {
                target.get_or_insert(read);
                // A new leader commits nothing until a quorum has its log, which may take a long
                // transfer. Its followers are behind it, so no other node would serve meanwhile.
                if !running.raft.is_leader() || running.other_voters().is_empty() {
                    last_leader_contact = Instant::now();
                }
            }

            // This wait is also the pause before the leader is asked again.
            let has_caught_up = timeout(PAUSE, reach_target(&mut target)).await.is_ok();
            if has_caught_up {
                return;
            }

            let should_wait =
                last_leader_contact.elapsed() < self.settings.recovery || self.replica.is_copying();
            if !running.has_cluster_data() {
                // The timeout is for a member, so it begins when this node has become one.
                last_leader_contact = Instant::now();
                self.diagnosis.set_data(DataState::Missing);
            } else if self.diagnosis.facts().data == DataState::Stale {
                // Old data is better than none, and clients are here already.
            } else if should_wait {
                self.diagnosis.set_data(DataState::CatchingUp);
            } else {
                self.warn_of_stale_data(running);
                self.diagnosis.set_data(DataState::Stale);
            }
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
