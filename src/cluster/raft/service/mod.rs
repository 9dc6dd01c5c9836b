//! The server side of the group's gRPC service: requests of members, and of nodes that want to
//! join.
//!
//! Promises that raft gets only requests for exactly this member of this group. A node whose
//! directory was emptied is another member, and must not answer for the old one.

mod status;

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, TryStreamExt, stream::BoxStream};
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderError, TransferLeaderRequest, VoteRequest,
};
use roster_model::{NodeId, limits::OPERATION_TIMEOUT};
use roster_net::grpc::raft_server::{Raft, RaftServer};
use roster_store::{
    SnapshotData,
    blocking::off_thread,
    codec::{decode_entry, decode_log_id, decode_meta, decode_vote, encode_log_id, encode_vote},
    encryption::KeyRing,
    state::{applied::SharedAppliedState, checkpoint::Checkpoint},
    types::{LogId, Snapshot, TypeConfig, Vote},
};
use roster_wire::{
    peer::{MessageError, decode_node},
    proto::{
        raft as proto,
        raft::{
            append_answer, fetch_request::Source as FetchSource, read_index_answer,
            snapshot_piece::Piece, transfer_answer,
        },
    },
};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming, service::Routes};

use crate::{
    peer::{MESSAGE_BYTES, caller, invalid_message},
    raft::{
        backups::backup::stream_state,
        directory::identity::MemberIdentity,
        group::Group,
        members::error::encode_result,
        node::RunningRaft,
        replica::source::entries_after,
        requests::{outbox::encode_answer, reads::read_index_as_leader, route::Attempt},
        supervisor::{CandidateRank, Event, MemberEvent},
    },
};

/// When a sync has waited this long, the node rejects the requests of Raft. The leader's retries
/// would otherwise pile up in its memory.
const REJECT_AFTER: Duration = Duration::from_secs(10);

impl Group {
    /// The Raft gRPC service, which the server adds to the cluster port for other members and for
    /// nodes that want to join.
    pub fn routes(self: &Arc<Self>) -> Routes {
        let server = RaftServer::new(RaftService(self.clone()))
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        Routes::new(server)
    }
}

struct RaftService(Arc<Group>);

impl RaftService {
    /// The running Raft for a request addressed to `target`. Fails with `FailedPrecondition` if
    /// Raft does not run or this node is not that member of that group, and with `Unavailable` if
    /// its disk has hung for long.
    fn raft_of(&self, target: Option<proto::Identity>) -> Result<Arc<RunningRaft>, Status> {
        let target = MemberIdentity::decode(target).map_err(invalid_message)?;
        let running = self
            .0
            .node
            .running()
            .map_err(|cause| Status::failed_precondition(cause.to_string()))?;
        if running.log.sync_latency().current() >= REJECT_AFTER {
            return Err(Status::unavailable("the disk of this node hangs"));
        }
        if running.identity != target {
            return Err(other_member());
        }
        Ok(running)
    }

    /// Handles the leader's `AppendEntries`, unless the request reveals that this node was rolled
    /// back or has diverged.
    async fn append_entries(
        &self,
        request: proto::AppendRequest,
    ) -> Result<proto::AppendAnswer, Status> {
        use append_answer::Result as Answer;

        let running = self.raft_of(request.target)?;
        let rpc = AppendEntriesRequest::<TypeConfig> {
            vote: decode_vote(request.vote).map_err(invalid_message)?,
            prev_log_id: request.previous.map(decode_log_id),
            entries: request
                .entries
                .into_iter()
                .map(decode_entry)
                .collect::<Result<_, _>>()
                .map_err(invalid_message)?,
            leader_commit: request.committed.map(decode_log_id),
        };

        // All these ids are from the leader's log, so none may contradict this node's state.
        let entry_ids = rpc.entries.iter().map(|entry| entry.log_id);
        let log_ids = entry_ids.chain(rpc.prev_log_id).chain(rpc.leader_commit);
        self.check_agreement(&running, rpc.vote, log_ids, request.acknowledged)?;

        let vote = rpc.vote;
        let result = running.raft.append_entries(rpc).await.map_err(internal)?;
        let is_from_former_leader = matches!(result, Err(AppendError::HigherVote(_)));
        if !is_from_former_leader {
            *running.last_append_at.lock() = Some(Instant::now());
            self.0.node.note(MemberEvent::Append {
                vote,
                sync_wait: Duration::from_millis(request.sync_wait),
                is_link_busy: request.is_link_busy,
            });
        }

        let result = match result {
            // Openraft appends all entries of a request, or none.
            Ok(_) => Answer::Taken(proto::Taken {}),
            Err(AppendError::Conflict { .. }) => Answer::Conflict(proto::Conflict {}),
            Err(AppendError::HigherVote(vote)) => Answer::Higher(encode_vote(&vote)),
        };
        Ok(proto::AppendAnswer {
            result: Some(result),
        })
    }

    /// Fails, and takes this node out of Raft, if [`RunningRaft::find_contradiction`] finds one.
    fn check_agreement(
        &self,
        running: &RunningRaft,
        vote: Vote,
        entries: impl Iterator<Item = LogId>,
        acknowledged: Option<u64>,
    ) -> Result<(), Status> {
        if let Some(contradiction) = running.find_contradiction(vote, entries, acknowledged) {
            self.0.node.observe(Event::Contradicted(contradiction));
            return Err(Status::unavailable("this node is leaving raft"));
        }
        Ok(())
    }

    /// The applied state for a read replica that has addressed `target`. Raft need not run.
    fn state_of(&self, target: Option<proto::Identity>) -> Result<Arc<SharedAppliedState>, Status> {
        let target = MemberIdentity::decode(target).map_err(invalid_message)?;
        let (identity, shared) = self.0.replica.offered_state()?;
        if identity != target {
            return Err(other_member());
        }
        Ok(shared)
    }

    /// Fails unless this node is the leader or the relay that a read replica takes it for.
    fn check_source(&self, request: &proto::FetchRequest) -> Result<(), Status> {
        let is_as_expected = match request.source() {
            FetchSource::Member => true,
            FetchSource::Relay => {
                let running = self.raft_of(request.target)?;
                self.0.router.relay_route(&running).is_some()
            }
            // A leader whose disk hangs cannot store the vote for its successor.
            FetchSource::Leader => {
                let running = self.raft_of(request.target)?;
                running.raft.is_leader() && running.is_led() && !self.0.router.is_read_replica()
            }
        };

        if !is_as_expected {
            return Err(Status::unavailable("the leader has changed, or is lost"));
        }
        Ok(())
    }
}

fn other_member() -> Status {
    Status::failed_precondition("this node is another member, or belongs to another group")
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

/// Writes the `pieces` that follow the head of a snapshot to a file. Fails with `DataLoss` if the
/// result is incomplete or damaged.
async fn receive_snapshot(
    running: &RunningRaft,
    pieces: &mut Streaming<proto::SnapshotPiece>,
) -> Result<SnapshotData, Status> {
    let snapshots = running.snapshots.clone();
    let mut receiving = off_thread(move || snapshots.receive())
        .await
        .map_err(internal)?
        .map_err(internal)?;

    while let Some(piece) = pieces.message().await? {
        let Some(Piece::Bytes(bytes)) = piece.piece else {
            return Err(invalid_message(MessageError::Missing(
                "the bytes of a snapshot",
            )));
        };
        // Writing blocks, so another thread takes the file and gives it back.
        let written = off_thread(move || receiving.write(&bytes).map(|()| receiving)).await;
        receiving = written.map_err(internal)?.map_err(internal)?;
    }

    // Openraft stops if it cannot install a snapshot. The sender's fault must not do that to
    // this node.
    let snapshot = off_thread(move || receiving.finish().ok().filter(SnapshotData::is_intact))
        .await
        .map_err(internal)?;
    snapshot.ok_or_else(|| Status::data_loss("the snapshot is incomplete or damaged"))
}

#[tonic::async_trait]
impl Raft for RaftService {
    /// Describes this node's identity, members and applied state, for nodes that bootstrap, join or
    /// cross-check their data.
    async fn status(
        &self,
        request: Request<proto::StatusRequest>,
    ) -> Result<Response<proto::StatusAnswer>, Status> {
        let answer = status::describe(&self.0, &caller(&request).address, request.get_ref())?;
        Ok(Response::new(answer))
    }

    /// Accepts the member identity that the group gives this new node, or answers why it cannot.
    async fn assign(
        &self,
        request: Request<proto::AssignRequest>,
    ) -> Result<Response<proto::AssignAnswer>, Status> {
        let request = request.into_inner();
        let identity = MemberIdentity::decode(request.identity).map_err(invalid_message)?;
        let node: NodeId = decode_node(
            request
                .node
                .ok_or(MessageError::Missing("a node"))
                .map_err(invalid_message)?,
        );
        let rejected = match self.0.enrollment.accept_identity(node, identity).await {
            Ok(()) => String::new(),
            Err(rejection) => rejection.to_string(),
        };
        Ok(Response::new(proto::AssignAnswer { refused: rejected }))
    }

    async fn append(
        &self,
        request: Request<proto::AppendRequest>,
    ) -> Result<Response<proto::AppendAnswer>, Status> {
        let answer = self.append_entries(request.into_inner()).await?;
        Ok(Response::new(answer))
    }

    type ReplicateStream = BoxStream<'static, Result<proto::AppendAnswer, Status>>;

    /// Answers one append request after the other. Ends when Raft stops, because an open call would
    /// delay the stop of the node.
    async fn replicate(
        &self,
        request: Request<Streaming<proto::AppendRequest>>,
    ) -> Result<Response<Self::ReplicateStream>, Status> {
        let mut participation = self.0.node.watch_participation();
        let stopped = async move { participation.changed().await };

        let group = self.0.clone();
        let requests = request.into_inner().take_until(stopped);
        let answers = requests.and_then(move |request| {
            let service = Self(group.clone());
            async move { service.append_entries(request).await }
        });
        Ok(Response::new(Box::pin(answers)))
    }

    /// Handles a candidate's request for this node's vote. A pre-vote only asks whether this node
    /// would grant it.
    async fn vote(
        &self,
        request: Request<proto::VoteRequest>,
    ) -> Result<Response<proto::VoteAnswer>, Status> {
        // A copy of a voter that advertises the same name must not be elected in its place.
        self.0
            .node
            .peers
            .check_not_duplicate(caller(&request))
            .map_err(|rejection| Status::permission_denied(rejection.to_string()))?;

        let request = request.into_inner();
        let running = self.raft_of(request.target)?;
        let vote = decode_vote(request.vote).map_err(invalid_message)?;
        let candidate = vote.leader_id.node_id;
        if self
            .0
            .node
            .inspect(|it| it.has_deposed(Instant::now(), candidate))
        {
            return Err(Status::unavailable(
                "the candidate was deposed a moment ago",
            ));
        }
        if request.pre {
            // The candidate has no leader, so the one that this node follows may have no quorum.
            self.0.node.note(MemberEvent::LeaderSuspected);
        }

        let mut rpc = VoteRequest::<TypeConfig>::new(vote, request.last.map(decode_log_id));

        // `transfer` means that a leader hands over to the candidate. During the lease of the
        // leader that this node follows, openraft accepts only a transfer from that leader. The
        // request does not say who hands over, so assume that leader, which this node's vote names.
        // Ending its lease by mistake is safe, because no read relies on a lease.
        if request.transfer {
            rpc.leadership_transfer_from = Some(running.metrics().vote);
        }

        let answer = if request.pre {
            running.raft.pre_vote(rpc).await
        } else {
            running.raft.vote(rpc).await
        };
        let answer = answer.map_err(internal)?;

        Ok(Response::new(proto::VoteAnswer {
            vote: Some(encode_vote(&answer.vote)),
            granted: answer.vote_granted,
            last: answer.last_log_id.as_ref().map(encode_log_id),
        }))
    }

    /// Receives the leader's snapshot into a file, verifies its checksum, and installs it.
    async fn snapshot(
        &self,
        request: Request<Streaming<proto::SnapshotPiece>>,
    ) -> Result<Response<proto::SnapshotAnswer>, Status> {
        let mut pieces = request.into_inner();
        let Some(Piece::Head(head)) = pieces.message().await?.and_then(|piece| piece.piece) else {
            return Err(invalid_message(MessageError::Missing(
                "the head of a snapshot",
            )));
        };
        let running = self.raft_of(head.target)?;
        let vote = decode_vote(head.vote).map_err(invalid_message)?;
        let meta = decode_meta(head.meta).map_err(invalid_message)?;
        // A snapshot does not say which entries this node has acknowledged.
        self.check_agreement(&running, vote, meta.last_log_id.into_iter(), None)?;

        let snapshot = receive_snapshot(&running, &mut pieces).await?;

        let answer = running
            .raft
            .install_full_snapshot(vote, Snapshot { meta, snapshot })
            .await
            .map_err(internal)?;
        Ok(Response::new(proto::SnapshotAnswer {
            vote: Some(encode_vote(&answer.vote)),
        }))
    }

    /// Handles the leader's request to hand the leadership over.
    async fn transfer(
        &self,
        request: Request<proto::TransferRequest>,
    ) -> Result<Response<proto::TransferAnswer>, Status> {
        use transfer_answer::Refusal;

        let request = request.into_inner();
        let running = self.raft_of(request.target)?;
        let from = decode_vote(request.from).map_err(invalid_message)?;
        let rpc = TransferLeaderRequest::new(from, request.to, request.last.map(decode_log_id));

        let result = running.raft.handle_transfer_leader(rpc).await;
        let rejection = match result.map_err(internal)? {
            Ok(()) => None,
            Err(TransferLeaderError::VoteChanged { actual, .. }) => {
                Some(Refusal::Vote(encode_vote(&actual)))
            }
            Err(TransferLeaderError::LogNotFlushed { actual, .. }) => {
                Some(Refusal::Last(proto::LogIdOrNone {
                    id: actual.as_ref().map(encode_log_id),
                }))
            }
        };
        Ok(Response::new(proto::TransferAnswer { refusal: rejection }))
    }

    /// Tells a candidate whether this node supports it against the leader.
    async fn probe_leader(
        &self,
        request: Request<proto::ProbeLeaderRequest>,
    ) -> Result<Response<proto::ProbeLeaderAnswer>, Status> {
        let request = request.into_inner();
        self.raft_of(request.target)?;
        let vote = decode_vote(request.vote).map_err(invalid_message)?;
        let candidate = CandidateRank {
            last: request.last.map(decode_log_id),
            id: request.candidate,
        };

        if request.has_doubts {
            self.0.node.note(MemberEvent::LeaderSuspected);
        }
        Ok(Response::new(proto::ProbeLeaderAnswer {
            supports: self
                .0
                .node
                .decide(|it, now| it.supports(now, vote, candidate)),
        }))
    }

    /// As the leader or a relay: commits a batch of proposals for another member.
    async fn propose(
        &self,
        request: Request<proto::ProposeRequest>,
    ) -> Result<Response<proto::ProposeAnswer>, Status> {
        let member = caller(&request).address.clone();
        let request = request.into_inner();
        let running = self.raft_of(request.target)?;
        let time_limit = Duration::from_millis(request.timeout);
        running.signals.record_member_request(member);

        let attempts = match self.0.router.relay_route(&running) {
            Some(route) if request.may_relay => {
                let count = request.commands.len();
                let relayed =
                    self.0
                        .proposer
                        .outbox
                        .propose_over(&route, request.commands, time_limit);
                relayed.await.unwrap_or_else(|failure| vec![failure; count])
            }
            _ => {
                self.0
                    .proposer
                    .outbox
                    .propose_forwarded(&running, request.commands, time_limit)
                    .await
            }
        };
        Ok(Response::new(encode_answer(attempts)))
    }

    /// As the leader or a relay: tells a member which log index it must apply before a strong read.
    async fn read_index(
        &self,
        request: Request<proto::ReadIndexRequest>,
    ) -> Result<Response<proto::ReadIndexAnswer>, Status> {
        use read_index_answer::Result as Answer;

        let member = caller(&request).address.clone();
        let request = request.into_inner();
        let running = self.raft_of(request.target)?;
        running.signals.record_member_request(member);

        let read = match self.0.router.relay_route(&running) {
            Some(route) if request.may_relay => self.0.reads.read_index_over(&route).await,
            _ => read_index_as_leader(&running).await,
        };

        let applied = read
            .as_ref()
            .ok()
            .map(|point| point.leader_applied.encode());
        let result = match read {
            Ok(point) => Answer::Index(point.index),
            Err(Attempt::NotLeader(leader)) => Answer::NotLeader(proto::NotLeader { leader }),
            Err(other) => Answer::Failed(other.to_string()),
        };
        Ok(Response::new(proto::ReadIndexAnswer {
            result: Some(result),
            applied,
        }))
    }

    /// Gives a read replica the next committed entries.
    async fn fetch(
        &self,
        request: Request<proto::FetchRequest>,
    ) -> Result<Response<proto::FetchAnswer>, Status> {
        let request = request.into_inner();
        let shared = self.state_of(request.target)?;
        self.check_source(&request)?;

        let replica = request.applied.map(Checkpoint::decode).unwrap_or_default();
        let running = self.raft_of(request.target).ok();
        let answer =
            entries_after(&shared, running.map(|running| running.log.clone()), replica).await?;

        // A leader that was deposed meanwhile would send its whole state, where its successor has
        // a few entries.
        self.check_source(&request)?;
        Ok(Response::new(answer))
    }

    type DownloadStream = BoxStream<'static, Result<proto::SnapshotPiece, Status>>;

    /// Streams the whole applied state to a read replica that cannot catch up from the log.
    async fn download(
        &self,
        request: Request<proto::DownloadRequest>,
    ) -> Result<Response<Self::DownloadStream>, Status> {
        let chunks = stream_state(
            self.state_of(request.into_inner().target)?.current(),
            KeyRing::default(),
            (),
        );
        let pieces = chunks.map_ok(|bytes| proto::SnapshotPiece {
            piece: Some(Piece::Bytes(bytes)),
        });
        Ok(Response::new(Box::pin(pieces.map_err(internal))))
    }

    /// As the leader: changes a member, or transfers the leadership, at the request of another
    /// node.
    async fn change(
        &self,
        request: Request<proto::ChangeRequest>,
    ) -> Result<Response<proto::ChangeAnswer>, Status> {
        let proto::ChangeRequest {
            change,
            timeout,
            audited_request,
        } = request.into_inner();
        let change = change
            .ok_or(MessageError::Missing("a change"))
            .map_err(invalid_message)?;
        let audited = audited_request
            .map(|bytes| roster_wire::raft::decode(&bytes))
            .transpose()
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let deadline = Instant::now() + OPERATION_TIMEOUT.min(Duration::from_millis(timeout));
        let result = self
            .0
            .members
            .change_as_leader(change, audited, deadline)
            .await;
        Ok(Response::new(encode_result(result)))
    }
}
