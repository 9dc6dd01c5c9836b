//! Replaces a leader whose process has died, without waiting for the election timeouts
//! (`docs/design/membership.md`).
//!
//! When a connection to a member ends, a follower probes the leader. If a new connection is
//! refused, it asks the other voters to probe the leader too. If a quorum is refused, the most
//! up-to-date of them acts as if the leader had transferred the leadership to it, which makes
//! openraft's voters ignore the leader's lease.
//!
//! The evidence only decides when an election begins. Terms and the comparison of logs keep it
//! safe, and no read relies on a lease. So a firewall that refuses connections to a living leader
//! costs one election at most.

use std::{collections::BTreeSet, time::Duration};

use futures_util::{StreamExt, stream::FuturesUnordered};
use openraft::raft::TransferLeaderRequest;
use roster_net::is_refused;
use roster_wire::proto::raft as proto;
use tokio::time::{sleep, timeout};

use crate::raft::{
    group::{Group, RunningRaft},
    transport::{
        client_pool::ClientPool,
        codec::{encode_log_id, encode_vote},
    },
    types::{LogId, Vote},
};

/// The shortest time between two rounds, however many connections fail.
const PAUSE: Duration = Duration::from_millis(50);
/// A dying process closes its sockets one by one, so it may reset a connection before it refuses
/// the next one. A probe therefore has so many attempts, with this pause between them.
const PROBE_ATTEMPTS: usize = 5;
const PROBE_PAUSE: Duration = Duration::from_millis(5);
/// How long a candidate that has a quorum waits for the answer of a better candidate. Two
/// candidates could spoil each other's election.
const RIVAL_TIMEOUT: Duration = Duration::from_millis(50);

/// Orders candidates: the longer log is better, and then the higher member id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CandidateRank {
    pub(crate) last: Option<LogId>,
    pub(crate) id: u64,
}

impl Group {
    /// Checks after each failed connection to a member whether the leader has died, and if so
    /// starts an election. Never returns.
    pub(crate) async fn replace_dead_leaders(&self, running: &RunningRaft) {
        loop {
            self.peers.connection_failed.notified().await;

            // A slower round would gain nothing over the ordinary election.
            let round = Box::pin(self.campaign_if_leader_died(running));
            let _ = timeout(self.settings.election.1, round).await;
            sleep(PAUSE).await;
        }
    }

    async fn campaign_if_leader_died(&self, running: &RunningRaft) {
        let vote = running.metrics().vote;
        if !self
            .is_refused_by_leader(&self.control, running, vote)
            .await
            || !self.has_support(running, vote).await
        {
            return;
        }

        tracing::info!("the leader refuses the connections of a quorum; starting an election");
        // Openraft ignores this if the vote has changed meanwhile.
        let transfer = TransferLeaderRequest::new(vote, running.identity.id, None);
        let result = running.raft.handle_transfer_leader(transfer).await;
        tracing::debug!(?result, "asked Raft for an election");
    }

    /// Whether this node can vote, has lately followed the leader of `vote`, and finds that
    /// nothing listens at its address. An open connection that still works counts against that.
    /// `pool` has the connections of the calling thread.
    async fn is_refused_by_leader(
        &self,
        pool: &ClientPool,
        running: &RunningRaft,
        vote: Vote,
    ) -> bool {
        let metrics = running.metrics();
        let follows = metrics.state.is_follower() && metrics.vote == vote && running.is_led();
        if !follows || running.is_stalled() {
            return false;
        }
        let Some((_, leader)) = running.leader() else {
            return false;
        };

        for _ in 0..PROBE_ATTEMPTS {
            let probe = pool.hedged(&leader.address, |mut client| async move {
                client.status(proto::StatusRequest::default()).await
            });
            match probe.await {
                Ok(_) => return false,
                Err(status) if is_refused(&status) => return true,
                Err(_) => sleep(PROBE_PAUSE).await,
            }
        }
        false
    }

    /// Asks the other voters to probe the leader of `vote`. Returns whether a quorum is refused by
    /// it, and none of them is a better candidate than this node.
    async fn has_support(&self, running: &RunningRaft, vote: Vote) -> bool {
        let own = running.candidate_rank();
        let mut answers = FuturesUnordered::new();
        for (id, address) in running.other_voters() {
            let request = proto::ProbeLeaderRequest {
                target: Some(running.identity.of_member(id)),
                vote: Some(encode_vote(&vote)),
                last: own.last.as_ref().map(encode_log_id),
                candidate: own.id,
            };
            answers.push(async move {
                let call = self.control.hedged(&address, |mut client| async move {
                    client.probe_leader(request).await
                });
                // A voter that is dead confirms nothing.
                (id, call.await.unwrap_or_default())
            });
        }

        let mut refused = BTreeSet::from([own.id]);
        loop {
            let has_quorum = running.is_quorum(&refused);
            let next = if has_quorum {
                timeout(RIVAL_TIMEOUT, answers.next()).await.unwrap_or(None)
            } else {
                answers.next().await
            };
            let Some((id, answer)) = next else {
                return has_quorum;
            };

            if answer.is_better_candidate {
                return false;
            }
            if answer.is_refused {
                refused.insert(id);
            }
        }
    }

    /// Probes the leader of `vote` at the request of a `candidate`. If that leader is gone and this
    /// node is the better candidate, it begins a round of its own.
    pub(crate) async fn probe_leader_for(
        &self,
        running: &RunningRaft,
        vote: Vote,
        candidate: CandidateRank,
    ) -> proto::ProbeLeaderAnswer {
        let is_refused = self
            .is_refused_by_leader(&self.clients, running, vote)
            .await;
        let is_better_candidate = is_refused && running.candidate_rank() > candidate;
        if is_better_candidate {
            self.peers.connection_failed.notify_one();
        }

        proto::ProbeLeaderAnswer {
            is_refused,
            is_better_candidate,
        }
    }
}

impl RunningRaft {
    fn candidate_rank(&self) -> CandidateRank {
        CandidateRank {
            last: self.log.meta().last(),
            id: self.identity.id,
        }
    }
}
