//! Asks other nodes for their status. No other file sends that request.
//!
//! The supervisor polls in rounds, and keeps the answers in its table. Only a change of the members
//! and the search of a read replica ask by themselves, because they need answers from after they
//! began, each as soon as it arrives.

use std::time::Duration;

use compact_str::CompactString;
use futures_util::future::join_all;
use roster_model::{ClusterVersion, NodeId, Suffrage};
use roster_store::state::checkpoint::{Checkpoint, Comparison};
use roster_wire::{
    peer::{MessageError, decode_node, encode_node},
    proto::raft as proto,
};
use tokio::time::timeout;

use super::client_pool::ClientPool;
use crate::{
    peer::HANDSHAKE_TIMEOUT,
    raft::{
        directory::identity::MemberIdentity,
        supervisor::{ANNOUNCE_INTERVAL, Answers, PeerStatus, Query},
    },
};

/// Why another node has not told its status.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StatusError {
    #[error("{}", .0.message())]
    Transport(#[from] tonic::Status),
    #[error("no answer in time")]
    Timeout,
    #[error(transparent)]
    Malformed(#[from] MessageError),
}

/// Sends status requests over the connections of a pool.
#[derive(Clone, Copy)]
pub(crate) struct Poller<'a>(pub(crate) &'a ClientPool);

impl Poller<'_> {
    /// Asks one node. Gives up after 10 s.
    pub(crate) async fn ask(self, query: &Query) -> Result<PeerStatus, StatusError> {
        let request = encode_query(query);
        let answer = if query.is_unlisted {
            let mut client = self.0.connect(&query.address)?;
            let answered = timeout(HANDSHAKE_TIMEOUT, client.status(request)).await;
            answered.map_err(|_| StatusError::Timeout)??.into_inner()
        } else {
            let call = self.0.hedged(&query.address, |mut client| async move {
                client.status(request).await
            });
            call.await?
        };
        decode_status(query.address.clone(), answer)
    }

    /// Asks several nodes concurrently, and waits for all of them.
    pub(crate) async fn ask_all(self, queries: &[Query]) -> Answers {
        let requests = queries.iter().map(|query| async move {
            let answer = self.ask(query).await.map_err(|error| error.to_string());
            (query.address.clone(), answer)
        });
        join_all(requests).await.into_iter().collect()
    }

    /// Sends each query once, and gives up when the next announcement is due.
    pub(crate) async fn announce(self, queries: &[Query]) {
        let calls = queries.iter().map(|query| async move {
            let mut client = self.0.get(&query.address)?;
            client.status(encode_query(query)).await
        });
        // The regular rounds look at the answers.
        let _ = timeout(ANNOUNCE_INTERVAL, join_all(calls)).await;
    }
}

fn encode_query(query: &Query) -> proto::StatusRequest {
    proto::StatusRequest {
        group: query.group.map(|group| encode_node(NodeId(group))),
        invites: query.invites,
        applied: query.applied.map(Checkpoint::encode),
    }
}

fn decode_status(
    address: CompactString,
    answer: proto::StatusAnswer,
) -> Result<PeerStatus, StatusError> {
    let decode = |identity| MemberIdentity::decode(Some(identity));
    let identity = answer.identity.map(decode).transpose()?;
    let offers_state_as = answer.offers_state_as.map(decode).transpose()?;
    let node = answer
        .node
        .ok_or(MessageError::Missing("the id of the node"))?;

    Ok(PeerStatus {
        address,
        identity,
        has_data: answer.has_data,
        initial_members: answer.initial_members,
        leader: answer.leader,
        disk_id: decode_node(node),
        suffrage: Suffrage::from_non_voter(answer.non_voter),
        members: answer.members,
        members_at: answer.members_at,
        addresses: answer.addresses,
        newest_version: ClusterVersion(answer.newest_version),
        version: ClusterVersion(answer.version),
        is_leaderless: answer.is_leaderless,
        sync_latency: Duration::from_millis(answer.sync_latency),
        applied: answer.applied.map(Checkpoint::decode).unwrap_or_default(),
        compared_here: Comparison::Unknown,
        compared_there: match (answer.contradicts, answer.confirms) {
            (true, _) => Comparison::Different,
            (false, true) => Comparison::Equal,
            (false, false) => Comparison::Unknown,
        },
        is_ahead_of_store: answer.is_ahead_of_store,
        advertised: answer.address,
        has_quorum: answer.has_quorum,
        has_user_data: answer.has_user_data,
        callers: answer.callers,
        evicted: answer.evicted,
        silences: answer
            .silences
            .iter()
            .map(|silence| (silence.member, silence.millis))
            .collect(),
        has_key: answer.has_key,
        lacks_key: answer.lacks_key,
        offers_state_as,
        relays_to: answer.relays_to,
    })
}
