//! A member that does not get the committed entries through Raft goes on as a *read replica*: it
//! fetches them from another member, and applies them in memory (`docs/design/raft.md`). So its
//! clients get current data and pushes. Their writes take the route to that member.
//!
//! The cause does not matter: a failed store, a slow disk, or a broken link with the leader. A read
//! replica acknowledges nothing that it has fetched, so no quorum counts on that copy.
//!
//! The supervisor decides when a node is a read replica (`supervisor/read_ahead.rs`).

mod search;
pub(super) mod source;

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use compact_str::CompactString;
use roster_engine::serving::DataState;
use roster_runtime::propagate_panic;
use roster_store::{
    blocking::off_thread,
    codec::decode_entry,
    decode_snapshot,
    state::{
        applied::{AppliedState, DecodedEntry, EntrySource, SharedAppliedState},
        checkpoint::Comparison,
    },
};
use roster_wire::proto::raft::{
    self as proto, fetch_request::Source as FetchSource, snapshot_piece::Piece,
};
use tokio::time::{sleep, sleep_until};
use tonic::{Code, Status};

use self::{
    search::{Search, Source},
    source::LONG_POLL,
};
use crate::raft::{
    directory::identity::MemberIdentity,
    error::NotRunning,
    members::Members,
    node::{LocalNode, RunningRaft},
    requests::{
        reads::Reads,
        route::{Route, Router},
    },
    supervisor::{Event, MemberEvent, Query, Supervisor, gets_entries_through_raft},
    transport::{network::MemberClient, poller::Poller},
};

/// Pause before the replica looks for a source again.
const PAUSE: Duration = Duration::from_millis(200);
/// Pause between two checks of the route in use, and the longest pause while there is no source.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// Follows another member in memory.
pub(crate) struct ReadReplica {
    node: Arc<LocalNode>,
    router: Arc<Router>,
    reads: Arc<Reads>,
    members: Arc<Members>,
    /// Set when the replica replaces a failed Raft, to the member that this node was. The file with
    /// the identity may be damaged too.
    replaces: OnceLock<Option<MemberIdentity>>,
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
        self.replica.router.replica_route.send_replace(None);
        self.replica.node.note(MemberEvent::Copying(false));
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

impl ReadReplica {
    pub(crate) fn new(
        node: Arc<LocalNode>,
        router: Arc<Router>,
        reads: Arc<Reads>,
        members: Arc<Members>,
    ) -> Self {
        Self {
            node,
            router,
            reads,
            members,
            replaces: OnceLock::new(),
        }
    }

    /// The applied state that read replicas may copy, and the identity under which they ask for it.
    /// They would trust it, so this fails unless this node does.
    pub(crate) fn offered_state(
        &self,
    ) -> Result<(MemberIdentity, Arc<SharedAppliedState>), Status> {
        let identity = match self.node.running() {
            Ok(running) => Some(running.identity),
            Err(NotRunning::Failed(_)) => self.replaces.get().copied().flatten(),
            Err(_) => None,
        };
        let facts = &self.node.standing().serving;
        let is_trusted = facts.fences.is_empty() && facts.data != DataState::Missing;

        let offered = identity.zip(self.node.applied()).filter(|_| is_trusted);
        offered.ok_or_else(|| Status::unavailable("this node has no data that it trusts"))
    }

    /// After the store has failed: keeps applying committed entries in memory, without voting.
    /// Returns when the group removes this node.
    pub(crate) async fn replace_raft(&self) {
        let load = || self.node.profile.identity_file().load().unwrap_or_default();
        let group = self
            .replaces
            .get_or_init(load)
            .map(|identity| identity.group);

        loop {
            match self.find_source_and_replicate(group).await {
                Ok(ReplicationEnd::Removed) => return,
                // A member of another release may lack the call (`Unimplemented`), or send data
                // that this node cannot decode (`DataLoss`). Then its data can only get older.
                Err(status) if matches!(status.code(), Code::Unimplemented | Code::DataLoss) => {
                    self.node.observe(Event::CannotFollow);
                }
                Ok(ReplicationEnd::SourceReplaced) | Err(_) => {}
            }
            sleep(PAUSE).await;
        }
    }

    /// While Raft runs: reads ahead whenever the supervisor says so. Must not run on the thread of
    /// Raft, which sled blocks if it writes a batch during a flush. Returns when Raft stops.
    pub(crate) async fn assist_raft(&self, running: &RunningRaft) {
        while self.wait_until_reads_ahead(true).await {
            tokio::select! {
                biased;
                _ = self.wait_until_reads_ahead(false) => {}
                () = Box::pin(self.read_ahead(running)) => {}
            }
        }
    }

    /// Gives the supervisor the facts that it needs, until its decision to read ahead is `wanted`.
    /// Returns false if Raft stops first.
    async fn wait_until_reads_ahead(&self, wanted: bool) -> bool {
        while let Some(check_at) = self.node.inspect(Supervisor::next_read_ahead_check) {
            if self.node.standing().reads_ahead == wanted {
                return true;
            }
            sleep_until(check_at).await;
            self.node.report_facts();
        }
        false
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
            if let Some(source) = self.search(group).find_source().await {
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
            if needs_probe && self.reads.request_read_index(route).await.is_err() {
                return;
            }

            let found = self.search(Some(route.identity.group)).find_source().await;
            if matches!(found, Some(Source::Led { route: other, .. }) if other.leader() != route.leader())
            {
                return;
            }
        }
    }

    fn search(&self, group: Option<u128>) -> Search<'_> {
        Search {
            node: &self.node,
            reads: &self.reads,
            group,
            replaces_raft: self.replaces_raft(),
        }
    }

    /// Whether the checks of the data are up to the replica. A node that has left Raft for another
    /// reason than a failure must keep its data as it is.
    fn replaces_raft(&self) -> bool {
        self.replaces.get().is_some()
    }

    fn gets_entries_through_raft(&self) -> bool {
        let running = self.node.running();
        running.is_ok_and(|running| gets_entries_through_raft(&running.facts()))
    }

    fn connect_upstream(
        &self,
        identity: MemberIdentity,
        address: CompactString,
        kind: FetchSource,
    ) -> Result<Upstream<'_>, Status> {
        Ok(Upstream {
            replica: self,
            client: self.node.clients.connect(&address)?,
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
        let Some(shared) = self.node.applied() else {
            return Ok(());
        };
        let mut upstream = self.connect_upstream(identity, address, FetchSource::Member)?;
        self.node.note(MemberEvent::Copying(true));

        // A later answer never raises the target, or it would be a moving one.
        let mut target = u64::MAX;
        while shared.current().index() < target {
            target = target.min(self.fetch_next(&mut upstream, &shared).await?);
        }
        self.report_members(&shared);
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
        self.router.replica_route.send_replace(Some(route.clone()));

        let shared = self
            .node
            .applied()
            .unwrap_or_else(|| Arc::new(SharedAppliedState::new(AppliedState::default())));
        loop {
            if self.gets_entries_through_raft() {
                // Only the requests of this node need the route.
                sleep(LONG_POLL).await;
                continue;
            }

            let source_applied = self.fetch_next(&mut upstream, &shared).await?;
            // If this node had no state, `shared` was created above and is not published yet.
            *self.node.applied.lock() = Some(shared.clone());
            self.report_members(&shared);

            // While Raft runs, it does the rest itself. An older membership may lack this node only
            // because it had not joined yet.
            let applied = shared.current();
            if !self.replaces_raft() || applied.index() < source_applied.max(read_index) {
                continue;
            }

            let mut members = applied.meta.last_membership.nodes();
            if !members.any(|(_, one)| {
                one.node == self.node.profile.disk_id || one.address == self.node.profile.address
            }) {
                let evicted = applied.state.evicted_members();
                if evicted
                    .iter()
                    .all(|member| member.disk != self.node.profile.disk_id)
                {
                    return Ok(ReplicationEnd::Removed);
                }
                // The next fetch tries again.
                let _ = self.members.ask_to_join(route.leader()).await;
            }
            self.node.observe(Event::ReplicaCaughtUp);
        }
    }

    fn report_members(&self, shared: &SharedAppliedState) {
        let members = shared.current().meta.last_membership;
        self.node.observe(Event::Fetched(Arc::new(members)));
    }

    /// Fetches and applies the next committed entries, or the whole state. Returns the index of the
    /// last entry that the source has applied.
    async fn fetch_next(
        &self,
        upstream: &mut Upstream<'_>,
        shared: &Arc<SharedAppliedState>,
    ) -> Result<u64, Status> {
        let applied = shared.checkpoint();
        let request = proto::FetchRequest {
            target: Some(upstream.identity.encode()),
            applied: Some(applied.encode()),
            source: upstream.kind.into(),
        };
        let answer = upstream.client.fetch(request).await?.into_inner();
        if !answer.needs_download {
            self.apply_fetched(shared.clone(), answer.entries).await?;
            return Ok(answer.applied);
        }

        // Another state would hide from the cross-check that the store has diverged. And if two
        // followers differ, nothing says which of them is right.
        if !self.replaces_raft() || upstream.kind != FetchSource::Leader {
            let query = Query {
                applied: Some(applied),
                ..Query::to(&upstream.address)
            };
            let source = Poller(&self.node.clients).ask(&query).await;
            let source = source.map_err(|error| Status::unavailable(error.to_string()))?;
            if source.compared_there == Comparison::Different {
                return Err(Status::aborted("the data differs from the source's"));
            }
        }
        self.download(upstream, shared.clone()).await?;
        Ok(answer.applied)
    }

    /// Applies fetched entries to the state in memory and to the registry. Applies none if one
    /// cannot be decoded.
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
        let runtime = self.node.runtime.clone();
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

        let runtime = self.node.runtime.clone();
        let state = AppliedState { state, meta };
        shared
            .replace(EntrySource::Member, state, move |changes| {
                runtime.committed(changes);
            })
            .await?;
        Ok(())
    }
}

/// The status `DataLoss` for data of a source that this node cannot decode. It makes a read replica
/// reject persistent data.
fn unreadable(error: impl std::fmt::Display) -> Status {
    Status::data_loss(error.to_string())
}
