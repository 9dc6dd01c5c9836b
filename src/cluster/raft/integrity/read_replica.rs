//! A member that does not get the committed entries through Raft goes on as a *read replica*: it
//! fetches them from another member, and applies them in memory (`docs/design/raft.md`). So its
//! clients get current data and pushes. Their writes take the route to that member.
//!
//! The cause does not matter: a failed store, a slow disk, or a broken link with the leader. A read
//! replica acknowledges nothing that it has fetched, so no quorum counts on that copy.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use compact_str::CompactString;
use openraft::RaftLogReader;
use roster_engine::serving::{DataState, Fence};
use roster_runtime::propagate_panic;
use roster_store::{
    LogStore,
    blocking::off_thread,
    codec::{decode_entry, encode_entry},
    decode_snapshot,
    state::{
        applied::{AppliedState, DecodedEntry, EntrySource, SharedAppliedState},
        checkpoint::{Checkpoint, Comparison},
    },
    types::LogId,
};
use roster_wire::proto::raft::{
    self as proto, fetch_request::Source as FetchSource, snapshot_piece::Piece,
};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::{Code, Status};

use crate::raft::{
    error::{NotRunning, RaftFailure},
    group::{Group, RunningRaft},
    integrity::diagnosis::Check,
    members::identity::MemberIdentity,
    requests::route::{Route, Source},
    transport::network::MemberClient,
};

/// How long a source holds a request while there are no new entries.
const LONG_POLL: Duration = Duration::from_millis(500);
/// Pause before the replica looks for a source again.
const PAUSE: Duration = Duration::from_millis(200);
/// A node becomes a read replica when a sync has waited, or its leader has been silent, for this
/// long. That does no harm, so it begins early enough for a write to meet its deadline.
const READ_AHEAD_AFTER: Duration = Duration::from_secs(1);
/// Pause between two checks of the route in use, and the longest pause while there is no source.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// What the other parts of the group know of the read replica.
#[derive(Default)]
pub(crate) struct ReadReplica {
    /// The route to the leader, while the replica has one.
    pub(crate) route: watch::Sender<Option<Route>>,
    /// Whether it copies from a member that is ahead, for lack of a route.
    is_copying: AtomicBool,
    /// Whether the store lacks entries that the replica has shown for a while.
    is_store_behind: AtomicBool,
    /// The member that this node was when its store failed.
    identity: OnceLock<MemberIdentity>,
}

impl ReadReplica {
    pub(crate) fn is_store_behind(&self) -> bool {
        self.is_store_behind.load(Relaxed)
    }

    pub(super) fn is_copying(&self) -> bool {
        self.is_copying.load(Relaxed)
    }
}

/// The connection to a source. The group knows of it until this is dropped.
struct Upstream<'a> {
    replica: &'a ReadReplica,
    client: MemberClient,
    identity: MemberIdentity,
    address: CompactString,
    kind: FetchSource,
}

impl Drop for Upstream<'_> {
    fn drop(&mut self) {
        self.replica.route.send_replace(None);
        self.replica.is_copying.store(false, Relaxed);
    }
}

/// Why a read replica has left its source without an error.
#[derive(PartialEq, Eq)]
enum ReplicationEnd {
    /// The route is outdated, or the source has no further entries.
    SourceReplaced,
    /// The group has removed this node.
    Removed,
}

impl Group {
    /// Whether this node fetches the entries of a leader, directly or through a relay.
    pub(crate) fn is_read_replica(&self) -> bool {
        self.replica.route.borrow().is_some()
    }

    /// The applied state that read replicas may copy, and the identity under which they ask for it.
    /// They would trust it, so this fails unless this node does.
    pub(crate) fn offered_state(
        &self,
    ) -> Result<(MemberIdentity, Arc<SharedAppliedState>), Status> {
        let identity = match self.running() {
            Ok(running) if !running.signals.stop_reason.initialized() => Some(running.identity),
            Err(NotRunning::Failed(_)) => self.replica.identity.get().copied(),
            Ok(_) | Err(_) => None,
        };
        let facts = self.diagnosis.facts();
        let is_trusted = facts.fences.is_empty() && facts.data != DataState::Missing;

        let offered = identity.zip(self.applied()).filter(|_| is_trusted);
        offered.ok_or_else(|| Status::unavailable("this node has no data that it trusts"))
    }

    /// After the store has failed: keeps applying committed entries in memory, without voting. If
    /// the release of the source is incompatible, rejects persistent data with the `failure` of the
    /// store. Returns when the group removes this node.
    pub(crate) async fn run_read_replica(&self, failure: &RaftFailure) {
        // The file with the identity may be damaged too.
        let group = match self.identity_file().load() {
            Ok(Some(identity)) => Some(self.replica.identity.get_or_init(|| identity).group),
            Ok(None) | Err(_) => None,
        };

        loop {
            match self.find_source_and_replicate(group).await {
                Ok(ReplicationEnd::Removed) => return self.set_removed(),
                // A member of another release may lack the call (`Unimplemented`), or send data
                // that this node cannot decode (`DataLoss`). Then its data can only get older.
                Err(status) if matches!(status.code(), Code::Unimplemented | Code::DataLoss) => {
                    self.diagnosis.set_fence(Fence::Unreadable, failure);
                }
                Ok(ReplicationEnd::SourceReplaced) | Err(_) => {}
            }
            sleep(PAUSE).await;
        }
    }

    /// While Raft runs: makes this node a read replica whenever Raft is late, until this is
    /// dropped. The work runs outside the thread of Raft, which sled blocks if it writes a batch
    /// during a flush.
    pub(crate) async fn read_ahead_when_needed(&self, running: &Arc<RunningRaft>) {
        let group = self.arc();
        let running = running.clone();
        let mut task = JoinSet::new();
        task.spawn_on(
            async move { group.watch_for_delays(&running).await },
            &self.workers,
        );

        if let Some(ended) = task.join_next().await {
            propagate_panic(ended);
        }
    }

    async fn watch_for_delays(&self, running: &RunningRaft) {
        loop {
            let waited = running.log.sync_latency().current();
            sleep(READ_AHEAD_AFTER.saturating_sub(waited)).await;

            let waited = running.log.sync_latency().current();
            let is_disk_late = waited >= READ_AHEAD_AFTER;
            if is_disk_late {
                tracing::warn!(
                    ?waited,
                    "the disk is slow or hangs: a sync has not finished"
                );
            } else if !self.is_apart_from_leader(running) {
                continue;
            }

            tokio::select! {
                biased;
                () = self.raft_keeps_up(running) => {}
                () = Box::pin(self.read_ahead(running)) => {}
            }
            if is_disk_late {
                tracing::info!("the disk keeps up again");
            }
        }
    }

    /// Whether this member does not hear a leader, or cannot call it. A node that joins gets its
    /// data through Raft, and one that is fenced must keep the data that the others are to judge.
    fn is_apart_from_leader(&self, running: &RunningRaft) -> bool {
        (!running.hears_leader() || running.monitor.is_leader_unusable())
            && running.has_cluster_data()
            && self.diagnosis.facts().fences.is_empty()
    }

    /// Returns when syncs are timely, the leader is in reach, and the store lags behind the read
    /// replica by less than [`READ_AHEAD_AFTER`]. Some lag is allowed, because under steady writes
    /// the store is always a few entries behind. A fenced node waits only for timely syncs.
    async fn raft_keeps_up(&self, running: &RunningRaft) {
        loop {
            let shown = running.shared.checkpoint().last;
            sleep(READ_AHEAD_AFTER).await;

            let has_stored = running.shared.last_stored() >= shown;
            self.replica.is_store_behind.store(!has_stored, Relaxed);

            let is_fenced = !self.diagnosis.facts().fences.is_empty();
            let is_done = is_fenced || (has_stored && !self.is_apart_from_leader(running));
            if running.is_disk_timely() && is_done {
                return;
            }
        }
    }

    /// Keeps applying the committed entries of other members. Raft still runs, and remains in
    /// charge of checking the data. Never returns, and may be dropped at any time.
    async fn read_ahead(&self, running: &RunningRaft) {
        loop {
            tokio::select! {
                biased;
                // The route of the replica would hide the new leader from requests.
                () = running.wait_for_other_leader(None) => {}
                // Raft notices a removal itself, and any error only needs another try.
                _ = self.find_source_and_replicate(Some(running.identity.group)) => {}
            }
            sleep(PAUSE).await;
        }
    }

    /// Searches for a source in the Raft group with the id `group`, and replicates from it.
    async fn find_source_and_replicate(
        &self,
        group: Option<u128>,
    ) -> Result<ReplicationEnd, Status> {
        let result = match self.wait_for_source(group).await {
            Source::Led { route, read_index } => tokio::select! {
                biased;
                result = Box::pin(self.follow(&route, read_index)) => result,
                () = Box::pin(self.wait_until_outdated(&route)) => Ok(ReplicationEnd::SourceReplaced),
            },
            Source::Ahead { identity, address } => {
                let copied = Box::pin(self.copy_from(identity, address)).await;
                copied.map(|()| ReplicationEnd::SourceReplaced)
            }
        };

        if let Err(status) = &result {
            tracing::debug!(%status, "cannot fetch entries");
        }
        result
    }

    /// Searches until there is a source. Without a quorum all members do that, so they back off.
    async fn wait_for_source(&self, group: Option<u128>) -> Source {
        let mut pause = PAUSE;
        loop {
            if let Some(source) = self.find_source(group).await {
                return source;
            }
            sleep(pause).await;
            pause = SEARCH_INTERVAL.min(pause * 2);
        }
    }

    /// Returns when another member leads, or `route` no longer reaches the leader.
    ///
    /// A slow source is not replaced, because a large answer may take long on a slow link. That
    /// transfer also makes each other source look faster, so the replica would change its source
    /// again and again, and never finish the transfer.
    async fn wait_until_outdated(&self, route: &Route) {
        loop {
            sleep(SEARCH_INTERVAL).await;

            // A route that leads straight to the leader is proven by the fetches, if there are any.
            let needs_probe = route.is_relayed() || self.gets_entries_through_raft();
            if needs_probe && self.request_read_index(route).await.is_err() {
                return;
            }

            let found = self.find_source(Some(route.identity.group)).await;
            if matches!(found, Some(Source::Led { route: other, .. }) if other.leader() != route.leader())
            {
                return;
            }
        }
    }

    fn gets_entries_through_raft(&self) -> bool {
        self.running().is_ok_and(|running| running.gets_entries())
    }

    fn connect_upstream(
        &self,
        identity: MemberIdentity,
        address: CompactString,
        kind: FetchSource,
    ) -> Result<Upstream<'_>, Status> {
        Ok(Upstream {
            replica: &self.replica,
            client: self.clients.connect(&address)?,
            identity,
            address,
            kind,
        })
    }

    /// Fetches what a member has applied beyond this node. That member may lack later entries, so
    /// this does not verify the data.
    async fn copy_from(
        &self,
        identity: MemberIdentity,
        address: CompactString,
    ) -> Result<(), Status> {
        let Some(shared) = self.applied() else {
            return Ok(());
        };
        let mut upstream = self.connect_upstream(identity, address, FetchSource::Member)?;
        self.replica.is_copying.store(true, Relaxed);

        // A later answer never raises the target, or it would be a moving one.
        let mut target = u64::MAX;
        while shared.current().index() < target {
            target = target.min(self.fetch_next(&mut upstream, &shared).await?);
        }
        self.follow_members(&shared, &mut None);
        Ok(())
    }

    /// Keeps fetching committed entries over `route`, until a fetch fails or this node is removed.
    /// The leader has committed at least `read_index`.
    async fn follow(&self, route: &Route, read_index: u64) -> Result<ReplicationEnd, Status> {
        let kind = match route.relays_to {
            Some(_) => FetchSource::Relay,
            None => FetchSource::Leader,
        };
        let mut upstream = self.connect_upstream(route.identity, route.address.clone(), kind)?;
        self.replica.route.send_replace(Some(route.clone()));

        let shared = self
            .applied()
            .unwrap_or_else(|| Arc::new(SharedAppliedState::new(AppliedState::default())));
        let mut members_at = None;
        loop {
            if self.gets_entries_through_raft() {
                // Only the requests of this node need the route.
                sleep(LONG_POLL).await;
                continue;
            }

            let source_applied = self.fetch_next(&mut upstream, &shared).await?;
            // If this node had no state, `shared` was created above and is not published yet.
            *self.applied.lock() = Some(shared.clone());
            self.follow_members(&shared, &mut members_at);

            // While Raft runs, it does the rest itself. An older membership may lack this node only
            // because it had not joined yet.
            let applied = shared.current();
            if self.running().is_ok() || applied.index() < source_applied.max(read_index) {
                continue;
            }

            let mut members = applied.meta.last_membership.nodes();
            if !members.any(|(_, one)| one.node == self.disk_id || one.address == self.address()) {
                let evicted = applied.state.evicted_members();
                if evicted.iter().all(|member| member.disk != self.disk_id) {
                    return Ok(ReplicationEnd::Removed);
                }
                self.ask_to_join(route.leader()).await;
            }
            self.trust_replicated_data();
        }
    }

    /// Connects this node to the members of the applied state, unless Raft knows later ones.
    /// `members_at` is the log entry that named the members at the previous call.
    fn follow_members(&self, shared: &SharedAppliedState, members_at: &mut Option<LogId>) {
        let members = shared.current().meta.last_membership;
        let in_raft = match self.running() {
            Ok(running) => *running.metrics().membership_config.log_id(),
            Err(_) => None,
        };

        if *members.log_id() > in_raft.max(*members_at) {
            *members_at = *members.log_id();
            self.set_cluster_members(members.membership());
        }
    }

    /// Trusts the data of this node again, because it has caught up as a read replica.
    ///
    /// Without Raft, the replica takes over its checks. Its source compares the states with each
    /// fetch, and a group with a leader has a quorum and yields to no other.
    fn trust_replicated_data(&self) {
        self.recover_as_read_replica();
        self.diagnosis.clear_fence(Fence::Unreadable);
        for check in [Check::States, Check::OtherGroups, Check::Quorum] {
            self.diagnosis.report(check, None);
        }
        // A replica asks nobody else now, so it would not notice that a foreign node has left.
        self.peers.set_foreign(&[]);
    }

    /// Fetches and applies the next committed entries, or the whole state. Returns the index of the
    /// last entry that the source has applied.
    async fn fetch_next(
        &self,
        upstream: &mut Upstream<'_>,
        shared: &Arc<SharedAppliedState>,
    ) -> Result<u64, Status> {
        let applied = Some(shared.checkpoint().encode());
        let request = proto::FetchRequest {
            target: Some(upstream.identity.encode()),
            applied,
            source: upstream.kind.into(),
        };
        let answer = upstream.client.fetch(request).await?.into_inner();
        if !answer.needs_download {
            self.apply_fetched(shared.clone(), answer.entries).await?;
            return Ok(answer.applied);
        }

        // Another state would hide from the cross-check that the store has diverged. And if two
        // followers differ, nothing says which of them is right.
        if self.running().is_ok() || upstream.kind != FetchSource::Leader {
            let request = proto::StatusRequest {
                applied,
                ..proto::StatusRequest::default()
            };
            let source = Self::send_status_request(&self.clients, &upstream.address, request).await;
            let source = source.map_err(|error| Status::unavailable(error.to_string()))?;
            if source.comparison == Comparison::Different {
                return Err(Status::aborted("the data differs from the source's"));
            }
        }
        self.download(upstream, shared.clone()).await?;
        Ok(answer.applied)
    }

    /// Applies fetched entries to the state in memory and to the registry. Applies none if
    /// one cannot be decoded.
    async fn apply_fetched(
        &self,
        shared: Arc<SharedAppliedState>,
        entries: Vec<proto::Entry>,
    ) -> Result<(), Status> {
        let mut decoded = Vec::with_capacity(entries.len());
        for entry in entries {
            let entry = decode_entry(entry).map_err(unreadable)?;
            decoded.push(DecodedEntry::decode(entry).map_err(unreadable)?);
        }

        // In a task of its own, because the registry would lack changes if this were cancelled.
        let runtime = self.runtime.clone();
        let applying = tokio::spawn(async move {
            shared
                .apply(EntrySource::Member, decoded, |changes| {
                    runtime.committed_without_blocking(changes)
                })
                .await;
        });
        propagate_panic(applying.await);
        Ok(())
    }

    /// Downloads the whole applied state of a source, replaces the state in `shared` by it, and
    /// passes the differences to the registry. For a read replica that cannot catch up from the
    /// log. Nothing is written to disk.
    async fn download(
        &self,
        upstream: &mut Upstream<'_>,
        shared: Arc<SharedAppliedState>,
    ) -> Result<(), Status> {
        let request = proto::DownloadRequest {
            target: Some(upstream.identity.encode()),
        };
        let mut pieces = upstream.client.download(request).await?.into_inner();
        let mut file = Vec::new();
        while let Some(Piece::Bytes(bytes)) = pieces.message().await?.and_then(|piece| piece.piece)
        {
            file.extend_from_slice(&bytes);
        }

        // Decoding a whole state may take seconds.
        let previous = shared.current().state;
        let decoded = off_thread(move || {
            let size = file.len() as u64;
            decode_snapshot("the state of another member", &*file, size, &previous)
        });
        let (state, meta) = decoded.await?.map_err(unreadable)?;

        let runtime = self.runtime.clone();
        let state = AppliedState { state, meta };
        shared
            .replace(EntrySource::Member, state, move |changes| {
                runtime.committed(changes);
            })
            .await?;
        Ok(())
    }
}

impl RunningRaft {
    fn hears_leader(&self) -> bool {
        self.was_led_within(READ_AHEAD_AFTER.as_millis() as u64)
    }

    fn is_disk_timely(&self) -> bool {
        self.log.sync_latency().recent_peak() < READ_AHEAD_AFTER
    }

    /// Whether Raft brings this node the new entries in time, and has brought all that it shows.
    fn gets_entries(&self) -> bool {
        self.hears_leader() && self.is_disk_timely() && !self.shared.is_ahead_of_store()
    }
}

/// The status `DataLoss` for data of a source that this node cannot decode. It makes a read
/// replica reject persistent data.
fn unreadable(error: impl std::fmt::Display) -> Status {
    Status::data_loss(error.to_string())
}

/// As a source: the next batch of applied entries after the checkpoint of a `replica`. Waits up to
/// [`LONG_POLL`] if there are none. Sets `needs_download` instead if the replica is empty or has
/// diverged, or the entries are not in the `log`. There is no log if the store has failed or hangs.
pub(crate) async fn entries_after(
    shared: &SharedAppliedState,
    log: Option<LogStore>,
    replica: Checkpoint,
) -> Result<proto::FetchAnswer, Status> {
    let next = replica.last.map_or(0, |last| last.index + 1);
    // Without a new entry, the answer is empty.
    let _ = timeout(LONG_POLL, shared.wait_applied(next)).await;
    let applied = shared.current().index();

    // This node may be a read replica itself, whose store follows a moment later.
    let stored = || shared.last_stored().map_or(0, |last| last.index);
    if next <= applied && stored() < next {
        sleep(LONG_POLL).await;
    }
    // Only up to there is this node's own log known to be committed.
    let entries = match log {
        Some(mut log) => log.limited_get_log_entries(next, stored() + 1).await?,
        None => Vec::new(),
    };

    // The log silently leaves out purged entries, so they show as a gap at the start.
    let first_index = entries.first().map(|first| first.log_id.index);
    let is_missing = first_index.map_or(next <= applied, |first| first != next);
    let needs_download = replica.last.is_none() || is_missing || shared.contradicts(replica);

    let entries = if needs_download {
        Vec::new()
    } else {
        entries.iter().map(encode_entry).collect()
    };
    Ok(proto::FetchAnswer {
        entries,
        applied,
        needs_download,
    })
}
