//! Starts, watches and stops raft.
//!
//! Raft runs on a thread of its own, so that pushes to many subscribers never delay its heartbeats.
//! If the store fails, only raft stops: the node goes on as a read replica, and ephemeral instances
//! are not affected.

use std::{collections::BTreeMap, io, sync::Arc, thread, time::Duration};

use compact_str::CompactString;
use futures_util::future::BoxFuture;
use openraft::{Config, ServerState, SnapshotPolicy, async_runtime::WatchReceiver, errors::Fatal};
use openraft_rt::deterministic_rng::DeterministicRng;
use openraft_rt_tokio::TokioRuntime;
use parking_lot::Mutex;
use roster_engine::{node::Input, serving::Fence};
use roster_model::{ClusterVersion, CommittedChange, StoreState, Suffrage};
use roster_runtime::{Runtime, release_memory};
use roster_store::{
    Store, StoreError,
    blocking::off_thread,
    state::{applied::SharedAppliedState, state_machine::ChangeListener},
    types::{RaftMember, RaftMembership, RaftMetrics, TypeConfig},
};
use tokio::{
    runtime::Builder,
    sync::{oneshot, watch},
};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::raft::{
    GroupExit, GroupProblem,
    elections::failover::LeaderMonitor,
    error::{NotRunning, RaftFailure},
    group::{Group, Participation, Raft, RaftSettings, RaftSignals, RunningRaft},
    integrity::{diagnosis::Check, quarantine},
    members::{formation::may_act_as_member, identity::MemberIdentity},
    transport::network::Network,
};

/// How long the start of the server waits until the stored data is read.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the start of the server then waits until a node that is the only voter has caught up.
/// A new node must first bootstrap its group, which takes a few syncs of the disk.
const ALONE_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum number of changes that are given to the registry under one lock.
const CHANGES: usize = 512;
/// Name of a record in the store. It is missing in a store that was emptied.
const OWNED: &str = "owned";
/// How long raft may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Why a node with [`StopReason::RolledBack`] rejects requests.
const ROLLED_BACK: &str =
    "this node is missing entries that it has acknowledged, so its data directory was rolled back";

/// Why raft stopped.
#[derive(Clone)]
pub(crate) enum StopReason {
    /// The server stops.
    Stopped,
    /// This node is another member now.
    IdentityChanged,
    /// The store or raft itself failed.
    Broken(Arc<RaftFailure>),
    /// The group removed this node.
    Removed,
    /// This node lacks entries that it has acknowledged.
    RolledBack,
    /// This node has applied other entries than the majority.
    Diverged,
    /// The data directory is that of this member, which has another address.
    WrongAddress(RaftMember),
}

impl StopReason {
    pub(crate) fn broken(failure: impl Into<RaftFailure>) -> Self {
        Self::Broken(Arc::new(failure.into()))
    }
}

impl Group {
    /// Starts a thread that runs raft until `stop` is cancelled. The future ends with the thread,
    /// and panics if the thread does.
    pub fn spawn(self: &Arc<Self>, stop: CancellationToken) -> io::Result<BoxFuture<'static, ()>> {
        let group = self.clone();
        let (sender, ended) = oneshot::channel();
        thread::Builder::new().name("raft".into()).spawn(move || {
            let runtime = Builder::new_current_thread()
                .on_thread_park(release_memory)
                .enable_all()
                .build();
            let result = runtime.map(|runtime| runtime.block_on(group.run(stop)));
            // The server may be gone.
            let _ = sender.send(result);
        })?;
        Ok(Box::pin(async {
            ended
                .await
                .expect("the thread of raft must not panic")
                .expect("raft needs an async runtime");
        }))
    }

    /// Runs Raft on the current async runtime until `stop` is cancelled, or this node is removed,
    /// rolled back or diverged. If the store fails, the node goes on as a read replica in memory,
    /// so that clients still get current data. May be called once.
    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        // Nodes with the same seed would start elections at the same moments.
        let seed = self
            .settings
            .seed
            .unwrap_or(self.disk_id.0 as u64 ^ self.runtime.time());
        let run = async {
            if let Err(failure) = self.run_until(&stop).await {
                // `record_stop` has reported the failure of a store on which Raft was running.
                if self.diagnosis.facts().store == StoreState::Writable {
                    self.diagnosis.set_store(StoreState::FailedAtStart);
                }
                if !self.runtime.policy().persistent.is_served() {
                    // What this node has is incomplete, or it has nothing.
                    self.diagnosis.set_fence(Fence::Unreadable, &failure);
                }
                self.set_broken(failure.clone());
                stop.run_until_cancelled(self.run_read_replica(&failure))
                    .await;
            }
        };
        DeterministicRng::<TokioRuntime>::scope(seed, run).await;
    }

    /// Waits until the node has its stored state and members, or it is clear that there are none.
    /// Gives up with a warning after a minute. A node that is the only voter also waits briefly
    /// until it has caught up.
    pub fn loaded(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.wait_until_loaded())
    }

    /// The body of [`Self::loaded`], which boxes it so that only this crate compiles it.
    async fn wait_until_loaded(&self) {
        let mut part = self.watch_participation();
        let is_loaded = |part: &Participation| !matches!(part, Err(NotRunning::Starting));
        // Only `is_err` is kept: the value itself would lock the part.
        if tokio::time::timeout(LOAD_TIMEOUT, part.wait_for(is_loaded))
            .await
            .is_err()
        {
            tracing::warn!(
                "reading the stored persistent instances takes long; the server starts without \
                 them"
            );
        }

        if self.is_alone() {
            // This node does not wait for others, so it has caught up in a moment.
            let has_caught_up = async {
                self.wait_for_recovery().await;
                // The first writes of a new cluster get the newest rules too.
                if let Ok(running) = self.running() {
                    running.shared.version_after(ClusterVersion::FIRST).await;
                }
            };
            let _ = tokio::time::timeout(ALONE_TIMEOUT, has_caught_up).await;
        }
    }

    /// Whether this node is the only voter, or is about to bootstrap a group alone.
    fn is_alone(&self) -> bool {
        if let Ok(running) = self.running() {
            let members = running.shared.current().meta.last_membership;
            if members.voter_ids().next().is_some() {
                return is_only_voter(&running.shared, running.identity.id);
            }
        }
        *self.initial_members() == [self.address()]
    }

    /// Opens the store and runs Raft, after waiting for an identity if this node has none. Starts
    /// Raft anew when the identity changes. Returns `Ok` when `stop` is cancelled, or this node is
    /// removed, rolled back or diverged. An error says how the store or Raft has failed.
    async fn run_until(&self, stop: &CancellationToken) -> Result<(), Arc<RaftFailure>> {
        loop {
            let identity = self.identity_file().load().map_err(RaftFailure::from)?;
            let Some(identity) = identity else {
                self.recover_without_identity();
                if self.identity_file().is_retired() {
                    self.leave_group();
                    return Ok(());
                }

                // From now on this node tells others that it has no data.
                let why = "this node does not belong to a group yet".into();
                self.set_participation(Err(NotRunning::Joining(why)));
                tokio::select! {
                    () = stop.cancelled() => return Ok(()),
                    () = self.identity_changed.notified() => continue,
                    () = self.bootstrap_or_join() => continue,
                }
            };

            let store = self.open_store(identity).await?;
            if quarantine::is_diverged(&self.bootstrap.dir) {
                self.set_diverged();
                return Ok(());
            }

            let running = self.start(identity, &store).await?;
            drop(store);
            let end = self.run_member(&running, stop).await;

            // Record the end first, so that nobody uses raft while it stops.
            self.record_stop(&running, &end);
            let had_data = running.has_data();
            self.stop_raft(&running, &end, stop).await;

            match end {
                StopReason::Stopped
                | StopReason::Removed
                | StopReason::RolledBack
                | StopReason::Diverged => {
                    return Ok(());
                }
                StopReason::WrongAddress(member) => {
                    // A new non-voter changes no quorum, so it does no harm even if it is a copy.
                    if member.suffrage.is_non_voter() && self.bootstrap.suffrage.is_non_voter() {
                        let replaceable = self.wait_until_replaceable(&running);
                        if stop.run_until_cancelled(replaceable).await.is_some() {
                            self.restart_as_new_member(
                                &running,
                                "this non-voter has a new address",
                            );
                        }
                    }
                    return Ok(());
                }
                StopReason::Broken(failure) => return Err(failure),
                // The next round starts Raft with the new identity. Data is never cleared for that.
                StopReason::IdentityChanged if had_data => {}
                StopReason::IdentityChanged => {
                    // The store has no data, but it names the old identity.
                    drop(running);
                    self.medium.clear().map_err(RaftFailure::Clear)?;
                }
            }
        }
    }

    /// Records why Raft no longer runs on this node, so that requests are rejected with that
    /// reason.
    fn record_stop(&self, running: &RunningRaft, reason: &StopReason) {
        // No leader can reach this node any more.
        self.diagnosis.set_awaits_leader(false);
        match reason {
            StopReason::Stopped => self.set_participation(Err(NotRunning::Stopping)),
            StopReason::IdentityChanged => {
                self.set_participation(Err(NotRunning::ChangingIdentity));
            }
            StopReason::Broken(failure) => {
                self.diagnosis.set_store(StoreState::Failed);
                self.set_participation(Err(NotRunning::Failed(failure.clone())));
            }
            StopReason::Removed => self.set_removed(),
            StopReason::RolledBack => self.restart_as_new_member(running, ROLLED_BACK),
            StopReason::WrongAddress(member) => {
                let problem = GroupProblem::WrongAddress {
                    stored: member.address.clone(),
                    current: self.address(),
                };
                self.diagnosis
                    .report(Check::Identity, Some(problem.clone()));
                self.set_participation(Err(NotRunning::Fenced(problem)));
            }
            StopReason::Diverged => self.set_diverged(),
        }
    }

    /// Shuts Raft down. Gives up waiting after a timeout, unless a read replica is to follow.
    async fn stop_raft(
        &self,
        running: &RunningRaft,
        reason: &StopReason,
        stop: &CancellationToken,
    ) {
        let stopped = tokio::time::timeout(STOP_TIMEOUT, running.shut_down()).await;
        if stopped.is_ok() {
            return;
        }

        tracing::warn!("raft did not stop in time");
        if let StopReason::Broken(failure) = reason {
            // A read replica must wait, because the state machine may still apply entries.
            self.diagnosis.set_fence(Fence::Unreadable, failure);
            stop.run_until_cancelled(running.state_machine_dropped.cancelled())
                .await;
        }
    }

    /// Rejects persistent data, marks the directory for quarantine, and asks the server to restart,
    /// so that the node joins as a new member.
    fn restart_as_new_member(&self, running: &RunningRaft, why: &'static str) {
        self.diagnosis.set_fence(Fence::RolledBack, why);
        match quarantine::mark_rolled_back(&self.bootstrap.dir, &running.other_addresses()) {
            Ok(()) => {
                tracing::warn!("{why}; it restarts, keeps that copy, and joins as a new member");
                self.set_participation(Err(NotRunning::Stopping));
                self.diagnosis.request_exit(GroupExit::RolledBack);
            }
            Err(cause) => self.set_broken(Arc::new(RaftFailure::Quarantine { why, cause })),
        }
    }

    /// Takes this node out of Raft because its data differs from that of the quorum, and marks the
    /// directory so that a restart does not undo that.
    fn set_diverged(&self) {
        self.diagnosis
            .report(Check::Identity, Some(GroupProblem::Diverged));
        // A quorum has now decided who is right.
        self.diagnosis.report(Check::States, None);
        if let Err(error) = quarantine::mark_diverged(&self.bootstrap.dir) {
            tracing::error!(
                %error,
                "cannot store that the data has diverged; after a restart this node must find out \
                 again"
            );
        }
        self.set_participation(Err(NotRunning::Fenced(GroupProblem::Diverged)));
    }

    /// Logs and records that Raft has failed on this node until its next restart.
    fn set_broken(&self, failure: Arc<RaftFailure>) {
        tracing::error!(
            reason = failure.to_string(),
            "persistent instances can no longer be changed through this node; ephemeral instances \
             are not affected"
        );
        self.set_participation(Err(NotRunning::Failed(failure)));
    }

    /// Records, also on disk, that the group has removed this node, so that it never acts as that
    /// member again.
    pub(crate) fn set_removed(&self) {
        tracing::warn!("the group removed this node; it needs a new data directory to join again");
        // This comes first, so that the clients move even if the disk hangs.
        self.leave_group();

        if let Err(error) = self.identity_file().retire() {
            tracing::error!(
                %error,
                "cannot store that this node was removed; after a restart it would not know");
        }
    }

    /// Fences this node as removed, and asks the server to stop.
    fn leave_group(&self) {
        self.diagnosis
            .set_fence(Fence::Removed, "the group removed this node");
        self.set_participation(Err(NotRunning::Removed));
        self.diagnosis.request_exit(GroupExit::Removed);
    }

    /// Opens and checks the store, and gives its state to the registry.
    async fn open_store(&self, identity: MemberIdentity) -> Result<Store, RaftFailure> {
        let medium = self.medium.clone();
        let opened = off_thread(move || medium.open()).await;
        if let Ok(Err(error @ StoreError::Stuck { .. })) = &opened {
            self.diagnosis
                .request_exit(GroupExit::StuckStore(error.clone()));
        }
        let store = opened.map_err(RaftFailure::Panic)??;
        self.check_store_not_emptied(identity, &store).await?;

        self.scan_disk().await;
        self.show(&store.shared());
        self.diagnosis
            .set_restored(self.identity_file().is_restored());
        *self.applied.lock() = Some(store.shared());
        Ok(store)
    }

    /// Starts openraft on an open store as the member `identity`, and makes it available to
    /// requests.
    async fn start(
        &self,
        identity: MemberIdentity,
        store: &Store,
    ) -> Result<Arc<RunningRaft>, RaftFailure> {
        let shared = store.shared();
        let signals = Arc::<RaftSignals>::default();
        let network = Network {
            control: self.control.clone(),
            signals: signals.clone(),
            sync_latency: store.log().sync_latency().clone(),
            identity,
            progress: BTreeMap::new(),
        };
        let config = openraft_config(&self.settings).validate()?;
        let config = Arc::new(config);

        let state_machine_dropped = CancellationToken::new();
        let listener = RegistryListener {
            runtime: self.runtime.clone(),
            _dropped: state_machine_dropped.clone().drop_guard(),
        };
        let machine = store.state_machine(Arc::new(listener));

        let raft = Raft::new(identity.id, config, network, store.log(), machine).await?;

        let stored = raft
            .with_raft_state(|state| state.membership_state.effective().membership().clone())
            .await?;

        let running = Arc::new(RunningRaft {
            role_changes: watch_role(&raft),
            raft,
            identity,
            shared,
            snapshots: store.snapshots(),
            log: store.log(),
            last_append_at: Mutex::default(),
            monitor: LeaderMonitor::default(),
            signals,
            announce_to: watch::Sender::default(),
            silences: Mutex::default(),
            state_machine_dropped,
        });

        if let Some(member) = self.find_member_elsewhere(&running, &stored) {
            // The member may still run, so this node must speak for it in neither Raft nor Distro.
            self.set_cluster_members(&RaftMembership::default());
            running.signals.stop(StopReason::WrongAddress(member));
            return Ok(running);
        }

        if is_only_voter(&running.shared, identity.id) {
            // Lead at once instead of waiting for the election timeout.
            running.raft.trigger().elect(false).await?;
        }

        // Connect to the stored members before the node counts as loaded, because the settings do
        // not name those that have joined later, such as non-voters.
        if stored.nodes().next().is_some() {
            self.set_cluster_members(&stored);
        }
        self.load_group_history();
        self.load_differing_members();
        self.set_participation(Ok(running.clone()));
        Ok(running)
    }

    /// The member to which the data directory belongs, if this node may not act as that member
    /// because it advertises another address.
    fn find_member_elsewhere(
        &self,
        running: &RunningRaft,
        members: &RaftMembership,
    ) -> Option<RaftMember> {
        let own_id = running.identity.id;
        let member = match members.get_node(&own_id) {
            Some(member) => member.clone(),
            None => RaftMember {
                address: running.own_eviction()?.address,
                node: self.disk_id,
                suffrage: Suffrage::NonVoter,
            },
        };

        let others = members.nodes().filter(|(id, _)| **id != own_id).count();
        if may_act_as_member(&member.address, &self.address(), others) {
            return None;
        }
        Some(member)
    }

    /// Fails if the store was in use but has been emptied, because the node may have forgotten its
    /// votes. On first use, writes the marks in the store and in the identity file by which that is
    /// detected.
    async fn check_store_not_emptied(
        &self,
        identity: MemberIdentity,
        store: &Store,
    ) -> Result<(), RaftFailure> {
        let file = self.identity_file();
        // The store and the identity file each get a marker at the first start. If only the file
        // has it, the store was emptied since.
        let is_store_marked = store.value(OWNED)?.is_some();
        let is_file_marked = file.is_used()?;
        if is_file_marked && !is_store_marked {
            return Err(RaftFailure::Emptied(self.bootstrap.dir.clone()));
        }
        if is_file_marked {
            return Ok(());
        }

        // First start. The store comes first, or a crash in between would make it look emptied.
        if !is_store_marked {
            store
                .put_value(OWNED, bytes::Bytes::from_static(b"1"))
                .await?;
        }
        Ok(file.mark_used(identity)?)
    }

    /// Passes the whole state that was loaded from disk to the registry, so that queries see it.
    /// Uses batches, so that the node's lock is never held for long.
    fn show(&self, shared: &SharedAppliedState) {
        let state = shared.current().state;
        let mut changes = state.changes().peekable();
        if changes.peek().is_none() {
            return;
        }
        while changes.peek().is_some() {
            feed_node(
                &self.runtime,
                Input::Committed(changes.by_ref().take(CHANGES).collect()),
            );
        }
        tracing::info!(
            count = state.count(),
            "restored persistent instances, settings and configs"
        );
    }

    /// Runs the background tasks of a Raft member, such as joining, catching up, compacting the log
    /// and cross-checking data. Ends them all when Raft has to stop, and returns the reason.
    async fn run_member(&self, running: &Arc<RunningRaft>, stop: &CancellationToken) -> StopReason {
        let join = async {
            self.bootstrap_or_join().await;
            if let Err(error) = quarantine::finish_rejoin(&self.bootstrap.dir) {
                tracing::warn!(%error, "cannot store that this node is a member again");
            }
            std::future::pending::<()>().await;
        };

        tokio::select! {
            biased;
            () = stop.cancelled() => StopReason::Stopped,
            () = self.identity_changed.notified() => StopReason::IdentityChanged,
            end = running.signals.stop_reason.wait() => end.clone(),
            end = self.watch_members(running) => end,
            Err(fatal) = running.compact_log(self.settings.snapshot_entries) => stop_reason_of(&fatal),
            error = running.log.maintain_witness() => StopReason::broken(error),
            failure = self.persist_version_raises(running) => StopReason::broken(failure),
            // These never return.
            () = self.back_off_elections(running) => StopReason::Stopped,
            () = self.replace_failed_leaders(running) => StopReason::Stopped,
            () = self.read_ahead_when_needed(running) => StopReason::Stopped,
            () = self.set_first_version(running) => StopReason::Stopped,
            () = self.cross_check_regularly(running) => StopReason::Stopped,
            () = self.announce_data(running) => StopReason::Stopped,
            () = join => StopReason::Stopped,
            () = self.recover(running) => StopReason::Stopped,
            () = self.finish_restore() => StopReason::Stopped,
            () = self.leave_joint_configurations(running) => StopReason::Stopped,
        }
    }

    /// Follows the Raft membership, and connects this node to the current members after each
    /// change. Also turns off openraft's timers while this node leads alone. Returns when this node
    /// is removed or Raft fails.
    async fn watch_members(&self, running: &RunningRaft) -> StopReason {
        let mut changes = running.role_changes.clone();
        let mut connected = RaftMembership::default();
        // A node that joins first receives older memberships, which do not contain it.
        let mut was_member = false;
        let mut ticks = true;

        loop {
            let metrics = running.metrics();
            if let Err(fatal) = &metrics.running_state {
                return stop_reason_of(fatal);
            }

            let members = metrics.membership_config.membership();
            let committed = metrics.committed_membership_config.membership();
            let is_member = members.get_node(&running.identity.id).is_some();
            // A removal counts only once it is committed, because a new leader may undo it before.
            let is_committed_member = committed.get_node(&running.identity.id).is_some();
            if was_member && !is_member && !is_committed_member {
                // An evicted node joins again, and then finds its own eviction in the log.
                if let Some(removal) = metrics.committed_membership_config.log_id() {
                    running.shared.wait_applied(removal.index).await;
                }
                if running.own_eviction().is_none() {
                    return StopReason::Removed;
                }
            }
            was_member |= is_member;

            // A leader without followers needs no heartbeats and no elections. They would be half
            // of what an idle node does.
            let member_count = members.nodes().count();
            let leads_alone = member_count == 1 && metrics.state == ServerState::Leader;
            let needs_ticks = !leads_alone;
            if ticks != needs_ticks {
                ticks = needs_ticks;
                running.raft.runtime_config().tick(ticks);
            }

            // A read replica already knows later members than its store.
            let applied = running.shared.current().meta.last_membership;
            let is_newest = metrics.membership_config.log_id() >= applied.log_id();
            if member_count > 0 && is_newest && !members.nodes().eq(connected.nodes()) {
                self.set_cluster_members(members);
                connected = members.clone();
            }

            if changes.changed().await.is_err() {
                // Any call now returns why openraft has stopped.
                let fatal = running.raft.is_initialized().await.err();
                return stop_reason_of(&fatal.unwrap_or(Fatal::Stopped));
            }
        }
    }

    /// Makes the Raft members the members for Distro too: connects to new ones, and drops the
    /// connections to removed ones. Uses this node's current address instead of its stored one, so
    /// that it does not dial itself.
    pub(crate) fn set_cluster_members(&self, membership: &RaftMembership) {
        let mut members = BTreeMap::<CompactString, _>::new();
        for (_, member) in membership.nodes() {
            let address = if member.node == self.disk_id {
                self.address()
            } else {
                member.address.clone()
            };
            members.insert(address, member.suffrage);
        }

        for pool in [&self.clients, &*self.control] {
            pool.retain(|address| members.contains_key(address));
        }
        if let Err(error) = self.peers.set_members(members) {
            tracing::error!(%error, "cannot connect to a member");
        }
    }
}

/// Gives applied changes to the registry.
struct RegistryListener {
    runtime: Arc<Runtime>,
    _dropped: DropGuard,
}

#[tonic::async_trait]
impl ChangeListener for RegistryListener {
    fn show(&self, changes: Vec<CommittedChange>) {
        self.runtime.committed(changes);
    }

    async fn show_without_blocking(&self, changes: Vec<CommittedChange>) {
        self.runtime.committed_without_blocking(changes).await;
    }
}

/// Spawns a task that reports each change of this node's role, the leader or the members, until
/// Raft stops. Openraft's metrics change several times for each log entry, and at a follower so do
/// its server metrics. Only this task wakes for that.
fn watch_role(raft: &Raft) -> watch::Receiver<()> {
    let (sender, changes) = watch::channel(());
    let mut metrics = raft.metrics();
    let mut known = metrics.borrow_watched().clone();

    tokio::spawn(async move {
        while metrics.changed().await.is_ok() {
            let current = metrics.borrow_watched();
            if role_or_members_changed(&known, &current) {
                known = current.clone();
                sender.send_replace(());
            }
        }
    });
    changes
}

/// Whether Raft has failed, or this node's role, the leader or the members differ from `before`.
fn role_or_members_changed(before: &RaftMetrics, now: &RaftMetrics) -> bool {
    now.running_state.is_err()
        || now.state != before.state
        || now.current_leader != before.current_leader
        || now.membership_config.log_id() != before.membership_config.log_id()
        || now.committed_membership_config.log_id() != before.committed_membership_config.log_id()
}

/// Whether the member `id` is the only voter in the last applied membership.
fn is_only_voter(shared: &SharedAppliedState, id: u64) -> bool {
    shared.current().meta.last_membership.voter_ids().eq([id])
}

/// Converts a fatal error of openraft into the reason for stopping. Panics if openraft has
/// panicked: a node goes on after an error of the disk, but not after a bug.
fn stop_reason_of(fatal: &Fatal<TypeConfig>) -> StopReason {
    assert!(
        !matches!(fatal, Fatal::Panicked),
        "a task of openraft has panicked"
    );
    StopReason::broken(fatal.clone())
}

impl RunningRaft {
    /// Stops openraft, waits until it applies nothing more, and records the end of the log in the
    /// witness file.
    async fn shut_down(&self) {
        // It never returns an error.
        let _ = self.raft.shutdown().await;
        self.state_machine_dropped.cancelled().await;
        if let Err(error) = self.log.update_witness().await {
            tracing::warn!(%error, "cannot record the end of the log");
        }
    }
}

/// Passes an input to the engine that the engine never rejects. A rejection is ignored, but panics
/// in debug builds.
fn feed_node(runtime: &Runtime, input: Input) {
    let answer = runtime.handle(input);
    debug_assert!(answer.is_ok(), "the node rejected {answer:?}");
}

/// Translates Roster's Raft settings into the configuration of openraft.
fn openraft_config(settings: &RaftSettings) -> Config {
    Config {
        cluster_name: "roster".into(),
        heartbeat_interval: settings.heartbeat.as_millis() as u64,
        election_timeout_min: settings.election.0.as_millis() as u64,
        election_timeout_max: settings.election.1.as_millis() as u64,
        enable_pre_vote: Some(true),
        // A restarted node must not assume that it still leads.
        enable_leader_restore: Some(false),

        // `state/compaction.rs` triggers the snapshots.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: settings.kept_entries,
        purge_batch_size: 1_024,
        max_payload_entries: 512,
        max_append_entries: Some(512),
        ..Config::default()
    }
}
