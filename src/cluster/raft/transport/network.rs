//! The client side of the group's gRPC service: openraft's requests to other members.
//!
//! Openraft's timeouts are ignored, because they do not depend on the size of a request. A request
//! fails when its connection carries no bytes any more (`peer/mod.rs`). Entries and snapshots have
//! their own connections, so heartbeats and votes do not wait behind them.
//!
//! A new member does not know yet that it is one. It rejects the first request, and then gets its
//! identity from the node that called it.

use std::{
    collections::BTreeMap,
    future::Future,
    io,
    sync::{Arc, Weak, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::{Stream, future::BoxFuture, stream::BoxStream};
use openraft::{
    AnyError, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
        TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use parking_lot::Mutex;
use prost::Message;
use roster_net::grpc::raft_client::RaftClient;
use roster_store::{
    SnapshotData, SyncLatency,
    blocking::off_thread,
    codec::{decode_log_id, decode_vote, encode_entry, encode_log_id, encode_meta, encode_vote},
    types::{LogId, RaftMember, Snapshot, TypeConfig, Vote},
};
use roster_wire::{
    peer::{MessageError, encode_node},
    proto::{
        raft as proto,
        raft::{append_answer, snapshot_piece::Piece, transfer_answer},
    },
};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status, transport::Channel};

use crate::raft::{
    directory::identity::MemberIdentity,
    supervisor::LATE,
    transport::{
        append_stream::{AppendStream, piggyback_commits},
        client_pool::ClientPool,
        signals::RaftSignals,
    },
};

/// A gRPC client of one member.
pub(crate) type MemberClient = RaftClient<Channel>;

/// The answers of a member to a stream of append requests.
type AppendResults<'a> = BoxStream<'a, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

/// Size of the pieces in which a snapshot is sent.
const PIECE_BYTES: usize = 256 * 1024;
/// Pieces that are read from the disk ahead of the network.
const PIECES: usize = 4;
/// The timeout of a large request is this, and a millisecond for each byte. It only ends the wait
/// for a member whose disk hangs.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(60);

/// A request of this size can fill the queue of a narrow link.
const LARGE_BYTES: u64 = 32 * 1024;
/// A stream ends after a larger request, because both of its ends would keep a buffer of that size.
const STREAM_BUFFER_BYTES: u64 = 256 * 1024;

/// What the connections to one member share.
#[derive(Default)]
pub(crate) struct MemberProgress {
    /// The highest index that the member has acknowledged, with the vote of this node at that time.
    acknowledged: Mutex<Option<(Vote, u64)>>,
    /// When the last large request began. It is under way for as long as it holds the `Arc`.
    large_request: Mutex<Weak<Instant>>,
}

/// Creates openraft's connections to members.
pub(crate) struct Network {
    pub(crate) control: Arc<ClientPool>,
    pub(crate) signals: Arc<RaftSignals>,
    pub(crate) sync_latency: SyncLatency,
    pub(crate) identity: MemberIdentity,
    /// By the id of the member.
    pub(crate) progress: BTreeMap<u64, Arc<MemberProgress>>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = MemberConnection;

    async fn new_client(&mut self, target: u64, member: &RaftMember) -> MemberConnection {
        MemberConnection {
            control: self.control.clone(),
            signals: self.signals.clone(),
            sync_latency: self.sync_latency.clone(),
            target: MemberIdentity {
                id: target,
                ..self.identity
            },
            member: member.clone(),
            progress: self.progress.entry(target).or_default().clone(),
            bulk: None,
            stream: None,
            rejected: String::new(),
        }
    }
}

/// Openraft's connection to one member. Openraft uses separate ones for heartbeats, entries and
/// snapshots.
pub(crate) struct MemberConnection {
    control: Arc<ClientPool>,
    signals: Arc<RaftSignals>,
    sync_latency: SyncLatency,
    target: MemberIdentity,
    member: RaftMember,
    progress: Arc<MemberProgress>,
    /// The client for entries and snapshots.
    bulk: Option<MemberClient>,
    /// The open call for entries on that client.
    stream: Option<AppendStream>,
    /// Why the member last rejected its identity. It is logged only when it changes.
    rejected: String,
}

impl MemberConnection {
    /// The encoded identity of the member that this connection leads to. Each request carries it,
    /// so that another node at the same address rejects the request.
    fn target(&self) -> Option<proto::Identity> {
        Some(self.target.encode())
    }

    /// Sends entries or a snapshot on a separate connection, so that heartbeats do not wait behind
    /// them. The timeout grows with the size `bytes`. The connection is reused, unless the request
    /// fails.
    async fn send_bulk<T, F>(
        &mut self,
        bytes: u64,
        request: impl FnOnce(MemberClient) -> F,
    ) -> Result<T, Status>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let client = match self.bulk.take() {
            Some(client) => client,
            None => self.control.connect(&self.member.address)?,
        };

        let began = Arc::new(Instant::now());
        if bytes >= LARGE_BYTES {
            *self.progress.large_request.lock() = Arc::downgrade(&began);
        }

        let time_limit = TRANSFER_TIMEOUT + Duration::from_millis(bytes);
        let answer = timeout(time_limit, request(client.clone())).await;
        let answer = answer.map_err(|_| Status::deadline_exceeded("no answer in time"))??;

        self.bulk = Some(client);
        Ok(answer)
    }

    /// Sends entries, or a new commit index, on the stream of the bulk connection.
    async fn replicate(
        &mut self,
        request: proto::AppendRequest,
    ) -> Result<proto::AppendAnswer, Status> {
        let bytes = request.encoded_len() as u64;
        let previous = self.stream.take();
        let (stream, answer) = self
            .send_bulk(bytes, |client| {
                AppendStream::send(previous, client, request)
            })
            .await?;

        if bytes <= STREAM_BUFFER_BYTES {
            self.stream = Some(stream);
        }
        Ok(answer)
    }

    /// Converts a gRPC result for openraft. Each error becomes `Unreachable`, so that openraft
    /// pauses before it retries. If the other node does not know yet that it is this member, it is
    /// sent its identity.
    async fn handle_answer<T>(
        &mut self,
        answer: Result<T, Status>,
    ) -> Result<T, RPCError<TypeConfig>> {
        if answer
            .as_ref()
            .is_err_and(|status| status.code() == Code::FailedPrecondition)
        {
            Box::pin(self.assign_identity()).await;
        }
        answer.map_err(unreachable)
    }

    /// Sends a new member its group id and member id, without which it rejects Raft requests. A
    /// failure is only logged.
    async fn assign_identity(&mut self) {
        let request = proto::AssignRequest {
            identity: self.target(),
            node: Some(encode_node(self.member.node)),
        };
        let assign = |mut client: MemberClient| async move { client.assign(request).await };
        match self.control.hedged(&self.member.address, assign).await {
            Ok(proto::AssignAnswer { refused: rejected }) => {
                if !rejected.is_empty() && rejected != self.rejected {
                    tracing::warn!(
                        peer = %self.member.address,
                        reason = rejected,
                        "a node refuses to become this member"
                    );
                }
                self.rejected = rejected;
            }
            Err(status) => {
                tracing::debug!(peer = %self.member.address, %status, "a node got no identity");
            }
        }
    }

    /// Records the highest index that the member has acknowledged under this `vote`. Later append
    /// requests carry it, so that the member notices if its disk was rolled back.
    fn acknowledge(&self, vote: Vote, last: Option<LogId>) {
        let mut known = self.progress.acknowledged.lock();
        let new = last.map(|last| (vote, last.index));
        if new > *known {
            *known = new;
        }
    }
}

/// Reports an error to openraft as an unreachable member, so that openraft retries after a pause.
fn unreachable(status: impl std::error::Error + 'static) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&AnyError::new(&status)))
}

/// Reports an answer that cannot be decoded as `Unreachable`, so that openraft retries after a
/// pause.
fn decode_error(illegal: &MessageError) -> RPCError<TypeConfig> {
    unreachable(io::Error::other(illegal.to_string()))
}

impl RaftNetworkV2<TypeConfig> for MemberConnection {
    type SnapshotData = SnapshotData;

    /// Sends log entries or a heartbeat to the member, and records what it has acknowledged. Fails
    /// without sending if the entries are about to be purged, so that openraft sends a snapshot
    /// instead.
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        // With this index the member notices if it has lost entries. Only what it has acknowledged
        // under the current vote counts.
        let acknowledged = match *self.progress.acknowledged.lock() {
            Some((vote, index)) if vote == rpc.vote => Some(index),
            _ => None,
        };
        let large_request = self.progress.large_request.lock().upgrade();
        let is_link_busy = large_request.is_some_and(|began| began.elapsed() >= LATE);
        let message = proto::AppendRequest {
            target: self.target(),
            vote: Some(encode_vote(&rpc.vote)),
            previous: rpc.prev_log_id.as_ref().map(encode_log_id),
            entries: rpc.entries.iter().map(encode_entry).collect(),
            committed: rpc.leader_commit.as_ref().map(encode_log_id),
            acknowledged,
            sync_wait: self.sync_latency.current().as_millis() as u64,
            is_link_busy,
        };

        let first_index = rpc.entries.first().map(|first| first.log_id.index);
        let is_heartbeat = first_index.is_none();
        let is_about_to_be_purged =
            first_index.is_some_and(|index| index < self.signals.first_kept.load(Relaxed));

        let answer = if is_about_to_be_purged {
            // Openraft would delay the purge for as long as this member reads these entries. The
            // error makes it send a snapshot instead.
            Err(Status::aborted("the member is too far behind"))
        } else if is_heartbeat && self.bulk.is_none() {
            // A heartbeat is not worth opening the bulk connection, which carries the entries.
            let message = &message;
            let append =
                |mut client: MemberClient| async move { client.append(message.clone()).await };
            Box::pin(self.control.hedged(&self.member.address, append)).await
        } else {
            self.replicate(message).await
        };
        let answer = self.handle_answer(answer).await?;

        let last_sent = match rpc.entries.last() {
            Some(entry) => Some(entry.log_id),
            None => rpc.prev_log_id,
        };
        let result = decode_append(answer, rpc.prev_log_id, last_sent)
            .map_err(|illegal| decode_error(&illegal))?;
        if let Ok(last_matched) = result {
            self.acknowledge(rpc.vote, last_matched);
        }
        Ok(result)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        let signals = self.signals.clone();
        let address = self.member.address.clone();
        let requests = piggyback_commits(requests, move || signals.is_commit_awaited(&address));
        stream_append_sequential(self, Box::pin(requests), option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(rpc, VoteKind::Vote).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(rpc, VoteKind::PreVote).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot) => Ok(sent?),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = proto::TransferRequest {
            target: self.target(),
            from: Some(encode_vote(rpc.from_leader())),
            last: rpc.last_log_id().map(encode_log_id),
            to: *rpc.to_node_id(),
        };

        let transfer = |mut client: MemberClient| async move { client.transfer(message).await };
        let answer = self.control.hedged(&self.member.address, transfer).await;
        let answer = self.handle_answer(answer).await?;
        decode_transfer(answer, rpc.from_leader(), rpc.last_log_id())
            .map_err(|illegal| decode_error(&illegal))
    }
}

/// What a candidate asks of a member.
#[derive(Clone, Copy, PartialEq, Eq)]
enum VoteKind {
    Vote,
    /// Only whether it would vote, which does not change its term.
    PreVote,
}

impl MemberConnection {
    /// Asks the member for its vote, or whether it would give it.
    async fn request_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        kind: VoteKind,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = proto::VoteRequest {
            target: self.target(),
            vote: Some(encode_vote(&rpc.vote)),
            last: rpc.last_log_id.as_ref().map(encode_log_id),
            transfer: rpc.leadership_transfer_from.is_some(),
            pre: kind == VoteKind::PreVote,
        };

        let ask = |mut client: MemberClient| async move { client.vote(message).await };
        let answer = self.control.hedged(&self.member.address, ask).await;
        let answer = self.handle_answer(answer).await?;

        let vote = decode_vote(answer.vote).map_err(|illegal| decode_error(&illegal))?;
        Ok(VoteResponse {
            vote,
            vote_granted: answer.granted,
            last_log_id: answer.last.map(decode_log_id),
        })
    }

    /// Streams a snapshot to the member. If the member finds it damaged and the local file is
    /// damaged too, stops Raft on this node.
    async fn send_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
        let head = proto::SnapshotHead {
            target: self.target(),
            vote: Some(encode_vote(&vote)),
            meta: Some(encode_meta(&snapshot.meta)),
        };
        let file = snapshot.snapshot;
        let pieces = stream_pieces(head, file.clone());
        let answer = self
            .send_bulk(file.size(), |mut client| async move {
                Ok(client.snapshot(pieces).await?.into_inner())
            })
            .await;

        // The member received a damaged snapshot. If the file here is the cause, no retry helps.
        if let Err(status) = &answer
            && status.code() == Code::DataLoss
            && matches!(off_thread(move || file.is_intact()).await, Ok(false))
        {
            self.signals.snapshot_damaged.notify_one();
        }

        // A member with another vote has not installed the snapshot.
        let answer = self.handle_answer(answer).await?;
        let theirs = decode_vote(answer.vote).map_err(|illegal| decode_error(&illegal))?;
        if theirs == vote {
            self.acknowledge(vote, snapshot.meta.last_log_id);
        }
        Ok(SnapshotResponse::new(theirs))
    }
}

/// Streams a snapshot for another member: first `head`, and then the file in pieces, which a
/// background task reads. If the file cannot be read, the stream ends early, and the receiver finds
/// the snapshot incomplete.
fn stream_pieces(
    head: proto::SnapshotHead,
    file: SnapshotData,
) -> ReceiverStream<proto::SnapshotPiece> {
    let (sender, receiver) = mpsc::channel(PIECES);
    tokio::spawn(async move {
        if let Err(error) = send_pieces(head, file, sender).await {
            tracing::warn!(%error, "cannot read a snapshot while sending it");
        }
    });
    ReceiverStream::new(receiver)
}

/// Sends `head` and then the pieces of `file`, until the file ends or the receiver is gone.
async fn send_pieces(
    head: proto::SnapshotHead,
    file: SnapshotData,
    sender: mpsc::Sender<proto::SnapshotPiece>,
) -> io::Result<()> {
    let mut piece = Piece::Head(head);
    let mut offset = 0;
    loop {
        let message = proto::SnapshotPiece { piece: Some(piece) };
        if sender.send(message).await.is_err() || offset >= file.size() {
            return Ok(());
        }

        let file = file.clone();
        let bytes = off_thread(move || file.read_at(offset, PIECE_BYTES)).await??;
        offset += bytes.len() as u64;
        piece = Piece::Bytes(bytes);
    }
}

/// Decodes a member's answer to an append request with the entries after `previous`, up to `last`.
/// The inner result is the last entry that the member has accepted, or its rejection: a conflict in
/// the log, or a higher vote.
fn decode_append(
    answer: proto::AppendAnswer,
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult<TypeConfig>, MessageError> {
    use append_answer::Result as Answer;
    Ok(
        match answer.result.ok_or(MessageError::Missing("an answer"))? {
            Answer::Taken(_) => Ok(last),
            Answer::Conflict(_) => {
                let log_id =
                    previous.ok_or(MessageError::Range("a conflict before the first entry"))?;
                Err(AppendError::Conflict { log_id, hint: None })
            }
            Answer::Higher(vote) => Err(AppendError::HigherVote(decode_vote(Some(vote))?)),
        },
    )
}

/// Decodes a member's answer to a transfer of the leadership. The inner error says that the member
/// has another vote than `from`, or lacks log entries up to `last`.
fn decode_transfer(
    answer: proto::TransferAnswer,
    from: &Vote,
    last: Option<&LogId>,
) -> Result<TransferLeaderResponse<TypeConfig>, MessageError> {
    use transfer_answer::Refusal;
    Ok(match answer.refusal {
        None => Ok(()),
        Some(Refusal::Vote(actual)) => Err(TransferLeaderError::VoteChanged {
            expected: *from,
            actual: decode_vote(Some(actual))?,
        }),
        Some(Refusal::Last(actual)) => Err(TransferLeaderError::LogNotFlushed {
            expected: last.copied(),
            actual: actual.id.map(decode_log_id),
        }),
    })
}
