//! Opens the store, and starts openraft on it.

use std::{collections::BTreeMap, sync::Arc};

use openraft::{Config, SnapshotPolicy, async_runtime::WatchReceiver};
use parking_lot::Mutex;
use roster_engine::node::Input;
use roster_model::CommittedChange;
use roster_runtime::Runtime;
use roster_store::{
    Medium, Store,
    blocking::off_thread,
    state::{applied::SharedAppliedState, state_machine::ChangeListener},
    types::RaftMetrics,
};
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::raft::{
    directory::{identity::MemberIdentity, quarantine},
    error::RaftFailure,
    node::{LocalNode, Raft, RunningRaft},
    settings::{Profile, RaftSettings},
    supervisor::StoredMarks,
    transport::{network::Network, signals::RaftSignals},
};

/// The maximum number of changes that are given to the registry under one lock.
const CHANGES: usize = 512;
/// Name of a record in the store. It is missing in a store that was emptied.
const OWNED: &str = "owned";

/// The open store of the member `identity`, on which Raft does not run yet.
pub(super) struct OpenStore {
    identity: MemberIdentity,
    store: Store,
}

impl OpenStore {
    /// Opens and checks the store, and gives its state to the registry.
    pub(super) async fn open(
        node: &LocalNode,
        medium: Arc<dyn Medium>,
        identity: MemberIdentity,
    ) -> Result<Self, RaftFailure> {
        let opened = off_thread(move || medium.open()).await;
        let store = opened.map_err(RaftFailure::Panic)??;
        let opened = Self { identity, store };
        opened.check_not_emptied(&node.profile).await?;

        let shared = opened.store.shared();
        show(&node.runtime, &shared);
        *node.applied.lock() = Some(shared);
        Ok(opened)
    }

    /// Fails if the store was in use but has been emptied, because the node may have forgotten its
    /// votes. On first use, writes the marks in the store and in the identity file by which that is
    /// detected.
    async fn check_not_emptied(&self, profile: &Profile) -> Result<(), RaftFailure> {
        let Self { identity, store } = self;
        let file = profile.identity_file();
        // The store and the identity file each get a marker at the first start. If only the file
        // has it, the store was emptied since.
        let is_store_marked = store.value(OWNED)?.is_some();
        let is_file_marked = file.is_used()?;
        if is_file_marked && !is_store_marked {
            return Err(RaftFailure::Emptied(profile.bootstrap.dir.clone()));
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
        Ok(file.mark_used(*identity)?)
    }

    /// Starts openraft.
    pub(super) async fn start(self, node: &LocalNode) -> Result<RunningRaft, RaftFailure> {
        let Self { identity, store } = self;
        let signals = Arc::<RaftSignals>::default();
        let network = Network {
            control: node.control.clone(),
            signals: signals.clone(),
            sync_latency: store.log().sync_latency().clone(),
            identity,
            progress: BTreeMap::new(),
        };
        let config = openraft_config(&node.profile.settings).validate()?;
        let config = Arc::new(config);

        let state_machine_dropped = CancellationToken::new();
        let listener = RegistryListener {
            runtime: node.runtime.clone(),
            _dropped: state_machine_dropped.clone().drop_guard(),
        };
        let machine = store.state_machine(Arc::new(listener));

        let raft = Raft::new(identity.id, config, network, store.log(), machine).await?;

        // Openraft answers only after it has published the stored members in its metrics.
        raft.with_raft_state(|_| ()).await?;

        Ok(RunningRaft {
            role_changes: watch_role(&raft),
            raft,
            identity,
            shared: store.shared(),
            snapshots: store.snapshots(),
            log: store.log(),
            last_append_at: Mutex::default(),
            signals,
            state_machine_dropped,
        })
    }
}

/// Reads what earlier runs have recorded. A file that cannot be read is only logged.
pub(super) fn read_marks(profile: &Profile) -> StoredMarks {
    let (dir, file) = (&profile.bootstrap.dir, profile.identity_file());
    let differing = quarantine::differing_members(dir)
        .inspect_err(|error| tracing::error!(%error, "cannot read whose data has differed"));
    let former_members = file
        .former_members()
        .inspect_err(|error| tracing::warn!(%error, "cannot invite the former members to join"));

    StoredMarks {
        is_diverged: quarantine::is_diverged(dir),
        differing: differing.unwrap_or_default().unwrap_or_default(),
        is_in_use: file.is_in_use(),
        is_restored: file.is_restored(),
        former_members: former_members.unwrap_or_default(),
    }
}

/// Passes the whole state that was loaded from disk to the registry, so that queries see it.
/// Uses batches, so that the node's lock is never held for long.
fn show(runtime: &Runtime, shared: &SharedAppliedState) {
    let state = shared.current().state;
    let mut changes = state.changes().peekable();
    if changes.peek().is_none() {
        return;
    }
    while changes.peek().is_some() {
        let batch = changes.by_ref().take(CHANGES).collect();
        let reply = runtime.handle(Input::Committed(batch));
        debug_assert!(reply.is_ok(), "the node never rejects `Input::Committed`");
    }
    tracing::info!(
        count = state.count(),
        "restored persistent instances, settings and configs"
    );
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

        // `compaction.rs` triggers the snapshots.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: settings.kept_entries,
        purge_batch_size: 1_024,
        max_payload_entries: 512,
        max_append_entries: Some(512),
        ..Config::default()
    }
}
