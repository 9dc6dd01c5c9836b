//! A running openraft with its store, and how its state is read.

use std::{sync::Arc, time::Duration};

use compact_str::CompactString;
use openraft::{Instant as _, async_runtime::WatchReceiver};
use parking_lot::Mutex;
use roster_store::{
    LogStore, Snapshots,
    state::{
        applied::SharedAppliedState, checkpoint::exclude_each_other, state_machine::StateMachine,
    },
    types::{LogId, RaftMetrics, TypeConfig, Vote},
};
use tokio::{sync::watch, time::Instant};
use tokio_util::sync::CancellationToken;

use crate::raft::{
    directory::identity::MemberIdentity,
    supervisor::{AppliedFacts, Contradiction, LEADERLESS_AFTER, MemberFacts, SyncTimes},
    transport::signals::RaftSignals,
};

pub(crate) type Raft = openraft::Raft<TypeConfig, StateMachine>;

/// A running raft, and what belongs to it.
pub(crate) struct RunningRaft {
    pub(crate) raft: Raft,
    /// Changes with the role of this node, the leader and the members. Closed when Raft has
    /// stopped.
    pub(crate) role_changes: watch::Receiver<()>,
    pub(crate) identity: MemberIdentity,
    /// The applied state.
    pub(crate) shared: Arc<SharedAppliedState>,
    pub(crate) snapshots: Snapshots,
    pub(crate) log: LogStore,
    /// When this node last accepted a message from a leader.
    pub(crate) last_append_at: Mutex<Option<Instant>>,
    pub(crate) signals: Arc<RaftSignals>,
    /// Cancelled when openraft has dropped the state machine, and so applies nothing more.
    pub(crate) state_machine_dropped: CancellationToken,
}

impl RunningRaft {
    /// Reads the state of this member. Waits neither for the disk nor for the thread of Raft.
    pub(crate) fn facts(&self) -> MemberFacts {
        // Entries may be applied meanwhile. In this order, no value is older than one before it.
        let shown = self.shared.shown_index();
        let applied = self.shared.current();
        let checkpoint = self.shared.checkpoint();
        let stored = self.shared.stored();

        // A read replica may have seen an operator erase the record, which its store still has.
        let id = self.identity.id;
        let eviction = [&applied, &stored]
            .into_iter()
            .flat_map(|applied| applied.state.evicted_members())
            .find(|member| member.id == id);

        let metrics = self.metrics();
        let syncs = self.log.sync_latency();
        MemberFacts {
            identity: self.identity,
            vote: metrics.vote,
            saved_vote: *self.log.watch_saved_vote().borrow(),
            is_leader: metrics.state.is_leader(),
            leader: leader_of(&metrics),
            last_contact: self.last_contact(&metrics),
            members: metrics.membership_config,
            committed_members: metrics.committed_membership_config,
            has_data: self.log.has_data(),
            last_log: self.log.meta().last(),
            syncs: SyncTimes {
                pending: syncs.current(),
                latest: syncs.latest(),
                peak: syncs.recent_peak(),
            },
            last_stored: stored.meta.last_log_id,
            is_stored_member: stored.meta.last_membership.get_node(&id).is_some(),
            applied: AppliedFacts {
                checkpoint,
                shown,
                eviction,
                version: applied.state.version(),
                is_empty: applied.state.is_empty(),
                members: Arc::new(applied.meta.last_membership),
            },
        }
    }

    /// A copy of the state that openraft last reported, such as the role, the leader, the members
    /// and the log positions.
    pub(crate) fn metrics(&self) -> RaftMetrics {
        self.raft.metrics().borrow_watched().clone()
    }

    /// The member id and the main address of the leader that this node knows of. It may be dead.
    /// Cheap enough for each proposal.
    pub(crate) fn leader(&self) -> Option<(u64, CompactString)> {
        leader_of(&self.raft.metrics().borrow_watched())
    }

    /// Like [`MemberFacts::is_led`], and cheap enough for each request.
    pub(crate) fn is_led(&self) -> bool {
        let last_contact = self.last_contact(&self.raft.metrics().borrow_watched());
        last_contact.is_some_and(|ago| ago <= LEADERLESS_AFTER)
    }

    /// See [`MemberFacts::last_contact`].
    fn last_contact(&self, metrics: &RaftMetrics) -> Option<Duration> {
        metrics.current_leader?;
        if metrics.state.is_leader() {
            self.quorum_ago(metrics)
        } else {
            self.leader_ago()
        }
    }

    /// How long ago a quorum last acknowledged this node as the leader. `None` if none has.
    pub(crate) fn quorum_ago(&self, metrics: &RaftMetrics) -> Option<Duration> {
        // Without followers there are no heartbeats.
        let is_only_voter = metrics.membership_config.voter_ids().eq([self.identity.id]);
        if metrics.state.is_leader() && is_only_voter {
            return Some(Duration::ZERO);
        }
        metrics.last_quorum_acked.map(|at| (*at).elapsed())
    }

    /// How long ago this node last accepted a message from a leader. `None` if it never did.
    pub(crate) fn leader_ago(&self) -> Option<Duration> {
        self.last_append_at.lock().map(|at| at.elapsed())
    }

    /// Returns when this node learns of a leader whose member id differs from `than`, or from that
    /// of its present leader for `None`.
    pub(crate) async fn wait_for_other_leader(&self, than: Option<u64>) {
        let than = than.or_else(|| self.raft.metrics().borrow_watched().current_leader);
        self.wait_for_role(|metrics| {
            metrics.current_leader.is_some() && metrics.current_leader != than
        })
        .await;
    }

    /// Returns when this node becomes the leader. A term in which it leads already does not count.
    pub(crate) async fn wait_until_elected(&self) {
        let led_term =
            |metrics: &RaftMetrics| metrics.state.is_leader().then_some(metrics.current_term);
        let before = led_term(&self.raft.metrics().borrow_watched());
        self.wait_for_role(|metrics| led_term(metrics) > before)
            .await;
    }

    /// Returns when `condition` holds, which may depend only on the role of this node, the leader
    /// and the members. Unlike `Raft::wait`, it does not wake with each log entry. If Raft stops
    /// first, it never returns.
    pub(crate) async fn wait_for_role(&self, condition: impl Fn(&RaftMetrics) -> bool) {
        let metrics = self.raft.metrics();
        let mut changes = self.role_changes.clone();
        while !condition(&metrics.borrow_watched()) {
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Checks whether a request of the leader with this `vote` reveals that the local data has
    /// diverged or was rolled back.
    ///
    /// `entries` are ids from the leader's log. `acknowledged` is the highest index that, according
    /// to the leader, this node has acknowledged.
    pub(crate) fn find_contradiction(
        &self,
        vote: Vote,
        mut entries: impl Iterator<Item = LogId>,
        acknowledged: Option<u64>,
    ) -> Option<Contradiction> {
        // Read `applied` before the stored vote. A leader's entries are applied only after its vote
        // is stored, so `log.vote` is then at least as new as the leader that wrote `applied`.
        let applied = self.shared.last_stored();
        let log = self.log.meta();
        if log.vote.is_some_and(|own| own > vote) {
            // A former leader knows nothing of today's log. Raft rejects its request.
            return None;
        }

        if let Some(applied) = applied
            && entries.any(|entry| exclude_each_other(applied, entry))
        {
            return Some(Contradiction::OtherEntries);
        }

        // After a snapshot, the applied state may reach further than the log. `None` means no
        // entry, and is less than any index.
        let applied_index = applied.map(|last| last.index);
        let log_index = log.last().map(|last| last.index);
        let has_lost_entries = applied_index.max(log_index) < acknowledged;
        has_lost_entries.then_some(Contradiction::LostEntries)
    }
}

fn leader_of(metrics: &RaftMetrics) -> Option<(u64, CompactString)> {
    let id = metrics.current_leader?;
    Some((id, metrics.membership_config.get_node(&id)?.address.clone()))
}
