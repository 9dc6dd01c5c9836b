//! Sends the probes with which a follower judges its leader (`supervisor/failover.rs`).

use std::sync::Arc;

use compact_str::CompactString;
use roster_net::is_refused;
use roster_store::{
    codec::{encode_log_id, encode_vote},
    types::Vote,
};
use roster_wire::proto::raft::{self as proto, read_index_answer};
use tokio::time::{Instant, timeout};

use crate::raft::{
    directory::identity::MemberIdentity,
    supervisor::{CandidateRank, MemberEvent, PROBE_TIMEOUT, ProbeEnd, ProbeResult},
    transport::client_pool::ClientPool,
};

/// The probes of the member `own` concerning the leader of `vote`.
pub(super) struct Prober {
    pub(super) control: Arc<ClientPool>,
    pub(super) own: MemberIdentity,
    pub(super) vote: Vote,
}

impl Prober {
    /// Probes the leader within [`PROBE_TIMEOUT`].
    pub(super) async fn probe_leader(self, address: CompactString) -> MemberEvent {
        let answered = timeout(PROBE_TIMEOUT, self.time_read_index(&address)).await;
        MemberEvent::Probed(ProbeEnd {
            vote: self.vote,
            member: self.vote.leader_id.node_id,
            result: answered.unwrap_or(ProbeResult::Failed),
            supports: false,
        })
    }

    /// Probes the leader for as long as it takes.
    pub(super) async fn await_leader(self, address: CompactString) -> MemberEvent {
        let result = self.time_read_index(&address).await;
        MemberEvent::LeaderAwaited {
            vote: self.vote,
            has_answered: matches!(result, ProbeResult::Answered(_)),
        }
    }

    /// Asks the leader for a read index. That needs its network, its threads and a quorum, but
    /// writes nothing.
    async fn time_read_index(&self, address: &str) -> ProbeResult {
        let request = proto::ReadIndexRequest {
            target: Some(self.own.of_member(self.vote.leader_id.node_id)),
            may_relay: false,
        };
        let began = Instant::now();
        let call = self.control.hedged(address, |mut client| async move {
            client.read_index(request).await
        });

        match call.await {
            Ok(proto::ReadIndexAnswer {
                result: Some(read_index_answer::Result::Index(_)),
                ..
            }) => ProbeResult::Answered(began.elapsed()),
            Err(status) if is_refused(&status) => ProbeResult::Refused,
            Ok(_) | Err(_) => ProbeResult::Failed,
        }
    }

    /// Asks another voter for its support. It answers at once, so this also measures the network.
    pub(super) async fn probe_voter(
        self,
        (id, address): (u64, CompactString),
        rank: CandidateRank,
        has_doubts: bool,
    ) -> MemberEvent {
        let request = proto::ProbeLeaderRequest {
            target: Some(self.own.of_member(id)),
            vote: Some(encode_vote(&self.vote)),
            last: rank.last.as_ref().map(encode_log_id),
            candidate: rank.id,
            has_doubts,
        };
        let began = Instant::now();
        let call = self.control.hedged(&address, |mut client| async move {
            client.probe_leader(request).await
        });

        let (result, supports) = match timeout(PROBE_TIMEOUT, call).await {
            Ok(Ok(answer)) => (ProbeResult::Answered(began.elapsed()), answer.supports),
            Ok(Err(_)) | Err(_) => (ProbeResult::Failed, false),
        };
        MemberEvent::Probed(ProbeEnd {
            vote: self.vote,
            member: id,
            result,
            supports,
        })
    }
}
