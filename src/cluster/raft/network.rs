//! The client side of the group's gRPC service: requests to other members, each with a timeout.
//!
//! A new member does not know yet that it is one. It refuses the first request, and then gets its identity from the node that
//! called it.

use std::{collections::BTreeMap, future::Future, io, sync::Arc, time::Duration};

use openraft::{
    AnyError, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use roster_net::grpc::raft_client::RaftClient;
use roster_wire::{
    peer::{MessageError, encode_node},
    proto::{
        raft as proto,
        raft::{append_answer, snapshot_piece::Piece, transfer_answer},
    },
};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status, transport::Channel};

use crate::{
    peer::{MESSAGE_BYTES, PeerDialer},
    raft::{
        blocking::off_thread,
        codec::{decode_log_id, decode_vote, encode_entry, encode_log_id, encode_meta, encode_vote},
        group::Group,
        identity::MemberIdentity,
        store::SnapshotData,
        types::{LogId, RaftMember, Snapshot, TypeConfig, Vote},
    },
};

/// A gRPC client of one member.
pub(super) type MemberClient = RaftClient<Channel>;

/// Size of the pieces in which a snapshot is sent.
const PIECE_BYTES: usize = 256 * 1024;
/// Pieces that are read from the disk ahead of the network.
const PIECES: usize = 4;
/// How long a new member may take to accept its identity.
const ASSIGN_TIMEOUT: Duration = Duration::from_secs(2);

fn client(calls: &dyn PeerDialer, address: &str) -> Result<MemberClient, Status> {
    let channel = calls.channel(address);
    let channel = channel.map_err(|illegal| Status::invalid_argument(illegal.to_string()))?;
    Ok(RaftClient::new(channel).max_decoding_message_size(MESSAGE_BYTES).max_encoding_message_size(MESSAGE_BYTES))
}

/// Clients for requests that do not come from openraft.
impl Group {
    /// A new client of the node at an address, member or not.
    pub(super) fn client_at(&self, address: &str) -> Result<MemberClient, String> {
        client(&*self.calls, address).map_err(|status| status.message().to_owned())
    }

    /// A client of a member. It is kept for the next request.
    pub(super) fn client_of(&self, member: &RaftMember) -> Result<MemberClient, Status> {
        let mut clients = self.clients.lock();
        if let Some((_, client)) = clients.iter().find(|(known, _)| known == member) {
            return Ok(client.clone());
        }
        let client = client(&*self.calls, &member.address)?;
        clients.push((member.clone(), client.clone()));
        Ok(client)
    }

    /// Drops the clients of nodes that are not members any more.
    pub(super) fn retain_clients(&self, members: &BTreeMap<u64, RaftMember>) {
        self.clients.lock().retain(|(known, _)| members.values().any(|member| member == known));
    }

    /// Drops a client after an error, so that the next request opens a new connection.
    pub(super) fn drop_client(&self, member: &RaftMember) {
        self.clients.lock().retain(|(known, _)| known != member);
    }
}

/// Creates openraft's connections to members.
pub(super) struct Network {
    pub(super) calls: Arc<dyn PeerDialer>,
    pub(super) identity: MemberIdentity,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = MemberConnection;

    async fn new_client(&mut self, target: u64, member: &RaftMember) -> MemberConnection {
        MemberConnection {
            calls: self.calls.clone(),
            target: MemberIdentity { id: target, ..self.identity },
            member: member.clone(),
            client: None,
            refused: String::new(),
        }
    }
}

/// Openraft's connection to one member. Openraft uses separate ones for heartbeats, entries and snapshots.
pub(super) struct MemberConnection {
    calls: Arc<dyn PeerDialer>,
    target: MemberIdentity,
    member: RaftMember,
    client: Option<MemberClient>,
    /// Why the member last refused its identity. It is logged only when it changes.
    refused: String,
}

impl MemberConnection {
    fn client(&mut self) -> Result<MemberClient, Status> {
        if self.client.is_none() {
            self.client = Some(client(&*self.calls, &self.member.address)?);
        }
        Ok(self.client.clone().expect("set above"))
    }

    fn target(&self) -> Option<proto::Identity> {
        Some(self.target.encode())
    }

    /// Sends a request. Each error becomes `Unreachable`, because openraft then pauses before it tries again.
    async fn call<T, F>(
        &mut self,
        patience: Duration,
        call: impl FnOnce(MemberClient) -> F,
    ) -> Result<T, RPCError<TypeConfig>>
    where
        F: Future<Output = Result<tonic::Response<T>, Status>>,
    {
        let client = self.client().map_err(unreachable)?;
        match timeout(patience, call(client)).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => {
                if status.code() == Code::FailedPrecondition {
                    self.assign_identity().await;
                }
                // The node may have moved to another machine. A new client resolves the address again.
                if status.code() == Code::Unavailable {
                    self.client = None;
                }
                Err(unreachable(status))
            }
            Err(_) => Err(unreachable(Status::deadline_exceeded("no answer in time"))),
        }
    }

    /// Tells a new member which member it is.
    async fn assign_identity(&mut self) {
        let Ok(mut client) = self.client() else { return };
        let request = proto::AssignRequest { identity: self.target(), node: Some(encode_node(self.member.node)) };
        match timeout(ASSIGN_TIMEOUT, client.assign(request)).await {
            Ok(Ok(answer)) => {
                let refused = answer.into_inner().refused;
                if !refused.is_empty() && refused != self.refused {
                    tracing::warn!(member = %self.member.address, refused, "a node refuses to become this member");
                }
                self.refused = refused;
            }
            Ok(Err(status)) => tracing::debug!(member = %self.member.address, %status, "a node got no identity"),
            Err(_) => {}
        }
    }
}

fn unreachable(status: impl std::error::Error + 'static) -> RPCError<TypeConfig> {
    RPCError::Unreachable(Unreachable::new(&AnyError::new(&status)))
}

fn illegible(illegal: &MessageError) -> RPCError<TypeConfig> {
    unreachable(io::Error::other(illegal.to_string()))
}

/// A request whose header has its timeout, so that the other member does not work on it after the caller has given up.
fn request<T>(message: T, patience: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(patience);
    request
}

impl RaftNetworkV2<TypeConfig> for MemberConnection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let message = proto::AppendRequest {
            target: self.target(),
            vote: Some(encode_vote(&rpc.vote)),
            previous: rpc.prev_log_id.as_ref().map(encode_log_id),
            entries: rpc.entries.iter().map(encode_entry).collect(),
            committed: rpc.leader_commit.as_ref().map(encode_log_id),
        };
        let patience = option.hard_ttl();
        let append = |mut client: MemberClient| async move { client.append(request(message, patience)).await };
        let answer = self.call(patience, append).await?;
        let last = rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id);
        decode_append(answer, rpc.prev_log_id, last).map_err(|illegal| illegible(&illegal))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(rpc, false, option.hard_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        self.request_vote(rpc, true, option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot, option.hard_ttl()) => Ok(sent?),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = proto::TransferRequest {
            target: self.target(),
            from: Some(encode_vote(rpc.from_leader())),
            last: rpc.last_log_id().map(encode_log_id),
            to: *rpc.to_node_id(),
        };
        let patience = option.hard_ttl();
        let transfer = |mut client: MemberClient| async move { client.transfer(request(message, patience)).await };
        let answer = self.call(patience, transfer).await?;
        decode_transfer(answer, rpc.from_leader(), rpc.last_log_id()).map_err(|illegal| illegible(&illegal))
    }
}

impl MemberConnection {
    async fn request_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        pre: bool,
        patience: Duration,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = proto::VoteRequest {
            target: self.target(),
            vote: Some(encode_vote(&rpc.vote)),
            last: rpc.last_log_id.as_ref().map(encode_log_id),
            transfer: rpc.leadership_transfer_from.is_some(),
            pre,
        };
        let vote = |mut client: MemberClient| async move { client.vote(request(message, patience)).await };
        let answer = self.call(patience, vote).await?;
        let vote = decode_vote(answer.vote).map_err(|illegal| illegible(&illegal))?;
        Ok(VoteResponse { vote, vote_granted: answer.granted, last_log_id: answer.last.map(decode_log_id) })
    }

    async fn send_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        patience: Duration,
    ) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
        let head = proto::SnapshotHead {
            target: self.target(),
            vote: Some(encode_vote(&vote)),
            meta: Some(encode_meta(&snapshot.meta)),
        };
        let pieces = pieces(head, snapshot.snapshot);
        let send = |mut client: MemberClient| async move { client.snapshot(request(pieces, patience)).await };
        let answer = self.call(patience, send).await?;
        Ok(SnapshotResponse::new(decode_vote(answer.vote).map_err(|illegal| illegible(&illegal))?))
    }
}

/// Streams the head and then the file. If the file cannot be read the stream ends early, and the receiver finds the snapshot
/// incomplete.
fn pieces(head: proto::SnapshotHead, file: SnapshotData) -> ReceiverStream<proto::SnapshotPiece> {
    let (sender, receiver) = mpsc::channel(PIECES);
    let send = async move {
        let piece = |piece| proto::SnapshotPiece { piece: Some(piece) };
        let mut sent = sender.send(piece(Piece::Head(head))).await;
        let mut offset = 0;
        while sent.is_ok() && offset < file.size() {
            let file = file.clone();
            let bytes = off_thread(move || file.read_at(offset, PIECE_BYTES)).await.flatten()?;
            offset += bytes.len() as u64;
            sent = sender.send(piece(Piece::Bytes(bytes))).await;
        }
        Ok::<_, io::Error>(())
    };
    tokio::spawn(async move {
        if let Err(error) = send.await {
            tracing::warn!(%error, "cannot read a snapshot while sending it");
        }
    });
    ReceiverStream::new(receiver)
}

/// Decodes the answer to a request with the entries after `previous`, up to `last`.
fn decode_append(
    answer: proto::AppendAnswer,
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Result<AppendResult<TypeConfig>, MessageError> {
    use append_answer::Result as Answer;
    Ok(match answer.result.ok_or(MessageError::Missing("an answer"))? {
        Answer::Taken(_) => Ok(last),
        Answer::Partly(up_to) => Ok(up_to.id.map(decode_log_id).clamp(previous, last)),
        Answer::Conflict(_) => {
            let log_id = previous.ok_or(MessageError::Range("a conflict before the first entry"))?;
            Err(AppendError::Conflict { log_id, hint: None })
        }
        Answer::Higher(vote) => Err(AppendError::HigherVote(decode_vote(Some(vote))?)),
    })
}

fn decode_transfer(
    answer: proto::TransferAnswer,
    from: &Vote,
    last: Option<&LogId>,
) -> Result<TransferLeaderResponse<TypeConfig>, MessageError> {
    use transfer_answer::Refusal;
    Ok(match answer.refusal {
        None => Ok(()),
        Some(Refusal::Vote(actual)) => {
            Err(TransferLeaderError::VoteChanged { expected: *from, actual: decode_vote(Some(actual))? })
        }
        Some(Refusal::Last(actual)) => {
            Err(TransferLeaderError::LogNotFlushed { expected: last.copied(), actual: actual.id.map(decode_log_id) })
        }
    })
}
