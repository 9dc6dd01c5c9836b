//! A member whose store has failed goes on as a read replica: it fetches committed entries from the
//! leader, and applies them in memory. So its clients get current data and pushes. It does not vote
//! and acknowledges nothing, so it needs no disk. Their writes are forwarded to the leader.
//!
//! A member whose disk hangs does the same until its store has caught up (`disk_stall.rs`).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use openraft::RaftLogReader;
use roster_engine::serving::Fence;
use roster_runtime::propagate_panic;
use roster_wire::proto::raft::{self as proto, snapshot_piece::Piece};
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

use crate::raft::{
    blocking::off_thread,
    error::RaftFailure,
    group::{Group, Leader, RunningRaft},
    integrity::diagnosis::Check,
    members::bootstrap::NodeStatus,
    state::{
        applied::{AppliedState, DecodedEntry, EntrySource, SharedAppliedState},
        checkpoint::{Checkpoint, Comparison},
    },
    store::decode_snapshot,
    transport::{
        codec::{decode_entry, encode_entry},
        network::MemberClient,
    },
};

/// How long the leader holds a request while there are no new entries.
const LONG_POLL: Duration = Duration::from_millis(500);
/// Pause before the replica looks for the leader again.
const PAUSE: Duration = Duration::from_millis(200);
/// A search for the leader that takes longer than this is hedged by another one.
const SEARCH_HEDGE_DELAY: Duration = Duration::from_secs(1);

/// Names the leader that this node follows as a read replica, until it is dropped.
struct ReplicaSourceGuard<'a>(&'a Group);

impl<'a> ReplicaSourceGuard<'a> {
    fn new(group: &'a Group, source: &Leader) -> Self {
        group.replica_source.send_replace(Some(source.clone()));
        Self(group)
    }
}

impl Drop for ReplicaSourceGuard<'_> {
    fn drop(&mut self) {
        self.0.replica_source.send_replace(None);
    }
}

impl Group {
    /// After the store has failed: keeps applying the leader's committed entries in memory, without
    /// voting, so that clients still get current data. If the leader's release is incompatible,
    /// refuses persistent data with the `failure` of the store. Returns when the group removes
    /// this node.
    pub(crate) async fn run_read_replica(&self, failure: &RaftFailure) {
        // The file with the identity may be damaged too.
        let group = match self.identity_file().load() {
            Ok(Some(identity)) => Some(identity.group),
            Ok(None) | Err(_) => None,
        };

        loop {
            if let Some(source) = self.find_source(group).await {
                let status = match self.replicate_from(&source).await {
                    // Replication ends without an error only when this node is no longer a member.
                    Ok(()) => return self.set_removed(),
                    Err(status) => status,
                };
                tracing::debug!(leader = %source.address, %status, "cannot fetch entries");

                // A leader of another release may lack the call (`Unimplemented`), or send data
                // that this node cannot decode (`DataLoss`).
                let is_incompatible = matches!(status.code(), Code::Unimplemented | Code::DataLoss);
                if is_incompatible {
                    // The data of this node can only get older, so stop serving it.
                    self.diagnosis.set_fence(Fence::Unreadable, failure);
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// While the disk hangs: keeps applying the committed entries of another member that leads.
    /// Raft still runs, and remains in charge of checking the data. Never returns, and
    /// may be dropped at any time.
    pub(crate) async fn read_ahead_of_store(&self, running: &RunningRaft) {
        let mut members_at = None;
        loop {
            if let Some(source) = self.find_source(Some(running.identity.group)).await
                && let Ok(mut client) = self.clients.connect(&source.address)
            {
                let _source = ReplicaSourceGuard::new(self, &source);
                let status = loop {
                    if let Err(status) =
                        self.fetch_next(&mut client, &source, &running.shared).await
                    {
                        break status;
                    }

                    let members = running.shared.current().meta.last_membership;
                    if *members.log_id()
                        > members_at.max(*running.metrics().membership_config.log_id())
                    {
                        members_at = *members.log_id();
                        self.set_cluster_members(members.membership());
                    }
                };
                tracing::debug!(leader = %source.address, %status, "cannot fetch entries");
            }
            sleep(PAUSE).await;
        }
    }

    /// Searches for the leader like [`Self::search_once`]. A search that began before an election
    /// may wait for a silent node until its timeout, although the others know the new leader by
    /// then. So further searches start meanwhile, and the first result counts.
    async fn find_source(&self, group: Option<u128>) -> Option<Leader> {
        let mut searches = FuturesUnordered::new();
        loop {
            searches.push(self.search_once(group));
            if let Ok(Some(found)) = timeout(SEARCH_HEDGE_DELAY, searches.next()).await {
                return found;
            }
        }
    }

    /// Asks voters and seeds for the leader of the Raft group with the id `group`. If that id is
    /// lost, trusts any node that accepts this one as a member. None if no leader is found, or its
    /// cluster version is too new. Without a leader, records a problem if nodes belong to another
    /// group.
    async fn search_once(&self, group: Option<u128>) -> Option<Leader> {
        let members = self.runtime.members();
        let mut addresses = BTreeSet::new();
        addresses.extend(&self.bootstrap.seeds);
        for member in members.iter() {
            if member.peer.suffrage.is_voter() {
                addresses.insert(&member.peer.listed_address);
            }
        }
        addresses.remove(&self.address());

        let mut foreign = Vec::new();
        let mut has_quorum = false;
        let mut answers: FuturesUnordered<_> = addresses
            .into_iter()
            .map(|address| self.ask_leader_of(address))
            .collect();
        while let Some(answer) = answers.next().await {
            // `other` is the status of the asked node's leader, or its own if it has no leader.
            let Some((asked, mut other)) = answer else {
                continue;
            };
            let Some(identity) = other.identity else {
                // Raft does not run on that node.
                continue;
            };

            let is_own_group = match group {
                Some(group) => group == identity.group,
                // The group id is lost. An open link shows that the node accepts this one.
                None => members
                    .iter()
                    .any(|member| member.peer.listed_address == asked && member.linked),
            };
            if !is_own_group {
                other.address = asked.into();
                foreign.push(other);
                continue;
            }
            has_quorum |= other.facts().is_some_and(|own| own.has_quorum);

            // Raft may have failed here on an entry of a newer release. Then this check tells the
            // server to stop this node.
            if self.check_binary(other.version).is_err() {
                return None;
            }

            let leads_with_quorum = other.leader == other.address && !other.is_leaderless;
            if leads_with_quorum {
                return Some(Leader {
                    identity,
                    address: other.address,
                });
            }
        }

        // Without its own group id, this node cannot tell who is foreign. While Raft runs, the
        // regular check does this.
        if let Some(group) = group
            && self.running().is_err()
            && let Some(problem) = self.find_other_groups(group, has_quorum, &foreign)
            && problem.stops_serving()
        {
            self.diagnosis.report(Check::OtherGroups, Some(problem));
        }
        None
    }

    /// Asks the node at `address` for its leader, which need not be a seed. Returns `address` with
    /// the status of that leader, or with the node's own status if it has no leader. None if a
    /// request fails.
    async fn ask_leader_of<'a>(&self, address: &'a str) -> Option<(&'a str, NodeStatus)> {
        let other = self.ask(address).await.ok()?;
        let follows_this_node = other.leader == self.address();
        let leader = if other.is_leaderless || other.leader.is_empty() || follows_this_node {
            other
        } else {
            self.ask(&other.leader).await.ok()?
        };
        Some((address, leader))
    }

    /// Keeps fetching committed entries from the leader, and applies them in memory. Returns `Ok`
    /// when this node is no longer a member, and an error when a fetch fails.
    async fn replicate_from(&self, source: &Leader) -> Result<(), Status> {
        let mut client = self.clients.connect(&source.address)?;
        let _source = ReplicaSourceGuard::new(self, source);
        let shared = self
            .applied()
            .unwrap_or_else(|| Arc::new(SharedAppliedState::new(AppliedState::default())));
        let mut last_membership_log_id = None;

        loop {
            let leader_applied = self.fetch_next(&mut client, source, &shared).await?;
            // If this node had no state, `shared` was created above and is not published yet.
            *self.applied.lock() = Some(shared.clone());

            let applied = shared.current();
            let members = &applied.meta.last_membership;
            if last_membership_log_id != *members.log_id() {
                last_membership_log_id = *members.log_id();
                self.set_cluster_members(members.membership());
            }

            // An older membership may lack this node only because it had not joined yet.
            let has_caught_up = applied.index() >= leader_applied;
            if has_caught_up {
                let is_member = members.nodes().any(|(_, member)| {
                    member.node == self.disk_id || member.address == self.address()
                });
                if !is_member {
                    let evicted = applied.state.evicted_members();
                    if evicted.iter().all(|member| member.disk != self.disk_id) {
                        return Ok(());
                    }
                    self.ask_to_join(&source.address).await;
                }
                self.trust_replicated_data();
            }
        }
    }

    /// Ends the doubts about the data of this node, which has caught up as a read replica.
    ///
    /// Without Raft, the replica takes over its checks. The leader compares the states with each
    /// fetch, and a group with a leader has a quorum and yields to no other.
    fn trust_replicated_data(&self) {
        self.recover_as_read_replica();
        self.diagnosis.clear_fence(Fence::Unreadable);
        for check in [Check::States, Check::OtherGroups, Check::Quorum] {
            self.diagnosis.report(check, None);
        }
        // A replica asks nobody else now, so it would not notice that an outsider has left.
        self.peers.set_foreign(&[]);
    }

    /// Fetches and applies the next committed entries, or the whole state. Returns the index of the
    /// last entry that the leader has applied.
    async fn fetch_next(
        &self,
        client: &mut MemberClient,
        source: &Leader,
        shared: &Arc<SharedAppliedState>,
    ) -> Result<u64, Status> {
        let request = proto::FetchRequest {
            target: Some(source.identity.encode()),
            applied: Some(shared.checkpoint().encode()),
        };
        let answer = tokio::select! {
            biased;
            answer = client.fetch(request) => answer?.into_inner(),
            () = self.wait_for_other_source(source) => {
                return Err(Status::unavailable("another member became the leader"));
            }
        };

        if answer.needs_download {
            // The leader's state would hide from the cross-check that the store has diverged.
            if self.running().is_ok() {
                let request = proto::StatusRequest {
                    applied: Some(shared.checkpoint().encode()),
                    ..proto::StatusRequest::default()
                };
                let leader =
                    Self::send_status_request(&self.clients, &source.address, request).await;
                let leader = leader.map_err(|error| Status::unavailable(error.to_string()))?;
                if leader.comparison == Comparison::Different {
                    return Err(Status::aborted("the data differs from that of the leader"));
                }
            }
            self.download(client, source, shared.clone()).await?;
        } else {
            self.apply_fetched(shared.clone(), answer.entries).await?;
        }
        Ok(answer.applied)
    }

    /// Returns when `source` is late with an answer, and another member leads. A timeout would not
    /// do, because a large answer may take long on a slow link.
    async fn wait_for_other_source(&self, source: &Leader) {
        sleep(LONG_POLL).await;
        loop {
            sleep(PAUSE).await;
            // The search also asks the silent leader, so it may not end by itself.
            let search = Box::pin(self.search_once(Some(source.identity.group)));
            if let Ok(Some(leader)) = timeout(LONG_POLL, search).await
                && leader.identity != source.identity
            {
                return;
            }
        }
    }

    /// Applies entries of the leader to the state in memory and to the registry. Applies none if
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
                .apply(EntrySource::Leader, decoded, |changes| {
                    runtime.committed_without_blocking(changes)
                })
                .await;
        });
        propagate_panic(applying.await);
        Ok(())
    }

    /// Downloads the leader's whole applied state, replaces the state in `shared` by it, and passes
    /// the differences to the registry. For a read replica that cannot catch up from the log.
    /// Nothing is written to disk.
    async fn download(
        &self,
        client: &mut MemberClient,
        source: &Leader,
        shared: Arc<SharedAppliedState>,
    ) -> Result<(), Status> {
        let request = proto::DownloadRequest {
            target: Some(source.identity.encode()),
        };
        let mut pieces = client.download(request).await?.into_inner();
        let mut file = Vec::new();
        while let Some(Piece::Bytes(bytes)) = pieces.message().await?.and_then(|piece| piece.piece)
        {
            file.extend_from_slice(&bytes);
        }

        // Decoding a whole state may take seconds.
        let previous = shared.current().state;
        let decoded = off_thread(move || {
            let size = file.len() as u64;
            decode_snapshot("the state of the leader", &*file, size, &previous)
        });
        let (state, meta) = decoded.await?.map_err(unreadable)?;

        let runtime = self.runtime.clone();
        let state = AppliedState { state, meta };
        shared
            .replace(EntrySource::Leader, state, move |changes| {
                runtime.committed(changes);
            })
            .await?;
        Ok(())
    }
}

/// The status `DataLoss` for data of the leader that this node cannot decode. It makes a read
/// replica refuse persistent data.
fn unreadable(error: impl std::fmt::Display) -> Status {
    Status::data_loss(error.to_string())
}

impl RunningRaft {
    /// As the leader: the next batch of applied entries after a read replica's checkpoint. Waits up
    /// to [`LONG_POLL`] if there are none. Sets `needs_download` instead if the replica is empty or
    /// has diverged, or the entries are purged.
    pub(crate) async fn entries_after(
        &self,
        replica: Checkpoint,
    ) -> Result<proto::FetchAnswer, Status> {
        let next = replica.last.map_or(0, |last| last.index + 1);
        // Without a new entry, the answer is empty.
        let _ = timeout(LONG_POLL, self.shared.wait_applied(next)).await;

        // Only up to there is this node's own log known to be committed.
        let applied = self.shared.stored().index();
        let entries = self
            .log
            .clone()
            .limited_get_log_entries(next, applied + 1)
            .await?;

        // The log silently leaves out purged entries, so they show as a gap at the start.
        let first_index = entries.first().map(|first| first.log_id.index);
        let is_purged = next <= applied && first_index != Some(next);
        let needs_download =
            replica.last.is_none() || is_purged || self.shared.contradicts(replica);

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
}
