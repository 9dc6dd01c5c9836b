//! Replaces a leader that does not serve a quorum, whether its process, its network, its disk or
//! its machine is at fault. That needs nothing from the leader.
//!
//! A follower that has a reason for suspicion probes the leader with strong reads, and asks the
//! other voters for their opinion, which makes them probe too. A voter supports another one if it
//! finds the leader at fault (`suspicion.rs`), and has no better log. Whoever has the support of a
//! quorum acts as if the leader had transferred the leadership to it, so that the voters ignore the
//! lease.

use std::{collections::BTreeSet, pin::pin, time::Duration};

use compact_str::CompactString;
use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use openraft::raft::TransferLeaderRequest;
use parking_lot::Mutex;
use roster_net::is_refused;
use roster_store::{
    codec::{encode_log_id, encode_vote},
    types::{LogId, Vote},
};
use roster_wire::proto::raft::{self as proto, read_index_answer};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::raft::{
    elections::suspicion::{
        LATE, LeaderFault, PROBE_TIMEOUT, ProbeResult, Suspicion, SyncWaits, WINDOW,
    },
    group::{Group, RunningRaft},
};

/// The pause after the first round of probes. It doubles up to the longest. So a killed leader is
/// replaced within milliseconds, and a lasting suspicion costs little.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);
/// For so long a deposed leader gets no vote. The deposed leader may have the longest log, and may
/// still reach the voters. So it could win again if the first election fails.
const VOTE_BAN: Duration = Duration::from_secs(4);
/// The time between two depositions begins with [`WINDOW`], and doubles up to this.
const LONGEST_BACKOFF: Duration = Duration::from_secs(48);

/// Orders candidates: the longer log is better, and then the higher member id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct CandidateRank {
    pub(crate) last: Option<LogId>,
    pub(crate) id: u64,
}

/// What a member knows of the service that its leader gives.
#[derive(Default)]
pub(crate) struct LeaderMonitor(Mutex<MonitorState>);

#[derive(Default)]
struct MonitorState {
    /// When there was last a sign that the leader does not serve this node or another voter.
    suspected_at: Option<Instant>,
    /// The vote in the last heartbeat, and how long the leader had waited for its disk then.
    leader_sync_wait: Option<(Vote, Duration)>,
    /// When a heartbeat last said that a large transfer to this node was under way.
    link_busy_at: Option<Instant>,
    /// Present while this node probes its leader.
    inquiry: Option<Inquiry>,
    /// The last leader that this node was ready to depose.
    deposition: Option<Deposition>,
}

/// The probes of one leader.
struct Inquiry {
    vote: Vote,
    suspicion: Suspicion,
    /// The rank of this node when its last round of probes began. The current rank would not work
    /// while the leader still appends entries: each voter would find its own log longer than the
    /// log in a request that was sent a moment ago, and so no voter would support another.
    rank: CandidateRank,
    /// The voters that supported this node in their last answers.
    supporters: BTreeSet<u64>,
}

#[derive(Clone, Copy)]
struct Deposition {
    /// The vote of the leader.
    vote: Vote,
    at: Instant,
    /// When this node was last ready for it. No election need have followed.
    renewed_at: Instant,
    /// For how long no later leader is deposed, unless it refuses connections.
    backoff: Duration,
}

/// The end of one probe.
struct Probe {
    member: u64,
    result: ProbeResult,
    /// Whether that member supports this node as a candidate.
    supports: bool,
}

impl Deposition {
    /// The deposition of the leader of `vote` for this `fault`. `None` if it is too soon after the
    /// `previous` one.
    fn after(previous: Option<Self>, now: Instant, vote: Vote, fault: LeaderFault) -> Option<Self> {
        let backoff = match previous {
            // The ban must end even if the support lasts, so only a new attempt begins it anew.
            Some(previous) if previous.vote == vote && now - previous.renewed_at < WINDOW => {
                return Some(Self {
                    renewed_at: now,
                    ..previous
                });
            }
            Some(previous) if previous.vote == vote => previous.backoff,
            // The process has probably died, and then an election follows anyway.
            _ if fault == LeaderFault::Refuses => Duration::ZERO,
            Some(previous) if now - previous.at < previous.backoff => return None,
            Some(previous) if now - previous.at < LONGEST_BACKOFF * 2 => {
                (previous.backoff * 2).clamp(WINDOW, LONGEST_BACKOFF)
            }
            Some(_) | None => WINDOW,
        };
        Some(Self {
            vote,
            at: now,
            renewed_at: now,
            backoff,
        })
    }
}

impl LeaderMonitor {
    /// Whether this node's probes of its leader have failed for a while.
    pub(crate) fn is_leader_unusable(&self) -> bool {
        let state = self.0.lock();
        let inquiry = state.inquiry.as_ref();
        inquiry.is_some_and(|inquiry| inquiry.suspicion.is_leader_unusable(Instant::now()))
    }

    /// Records that a large transfer from the leader fills the link. Probes wait behind it, and so
    /// measure the load of clients instead of the leader.
    pub(crate) fn record_busy_link(&self) {
        self.0.lock().link_busy_at = Some(Instant::now());
    }

    /// Whether this node has just helped to depose the member `id`, and so must not vote for it.
    pub(crate) fn has_deposed(&self, id: u64) -> bool {
        self.0.lock().deposition.is_some_and(|deposition| {
            deposition.vote.leader_id.node_id == id && deposition.at.elapsed() < VOTE_BAN
        })
    }
}

impl Group {
    /// Makes this node probe its leader for the next seconds, because something was late.
    pub(crate) fn suspect_leader(&self, running: &RunningRaft) {
        running.monitor.0.lock().suspected_at = Some(Instant::now());
        self.peers.connection_failed.notify_one();
    }

    /// Waits for a `request` to the leader, and begins to suspect that leader if it is late.
    pub(crate) async fn suspect_leader_if_late<T>(&self, request: impl Future<Output = T>) -> T {
        let mut request = pin!(request);
        if let Ok(result) = timeout(LATE, &mut request).await {
            return result;
        }

        if let Ok(running) = self.running() {
            self.suspect_leader(&running);
        }
        request.await
    }

    /// Records that the leader of `vote` has sent entries or a heartbeat, and how long it had
    /// waited for its disk.
    pub(crate) fn record_append(&self, running: &RunningRaft, vote: Vote, sync_wait: Duration) {
        let previous = running.last_append_at.lock().replace(Instant::now());
        let previous_wait = running
            .monitor
            .0
            .lock()
            .leader_sync_wait
            .replace((vote, sync_wait));

        let is_same_leader = previous_wait.is_some_and(|(previous, _)| previous == vote);
        let is_late = previous.is_some_and(|at| at.elapsed() >= self.settings.heartbeat + LATE);
        if (is_same_leader && is_late) || sync_wait >= PROBE_TIMEOUT {
            self.suspect_leader(running);
        }
    }

    /// Probes the leader after each failed connection and each suspicion, and starts an election if
    /// a quorum finds it at fault. Never returns.
    pub(crate) async fn replace_failed_leaders(&self, running: &RunningRaft) {
        loop {
            self.peers.connection_failed.notified().await;

            let vote = running.metrics().vote;
            if let Some((leader, member)) = running.leader()
                && leader != running.identity.id
            {
                running.monitor.0.lock().inquiry = Some(Inquiry {
                    vote,
                    suspicion: Suspicion::new(leader, Instant::now()),
                    rank: running.candidate_rank(),
                    supporters: BTreeSet::new(),
                });
                Box::pin(self.probe_while_suspected(running, vote, &member.address)).await;
                running.monitor.0.lock().inquiry = None;
            }

            // However many connections fail, they cause only so many probes.
            sleep(FIRST_PAUSE * 4).await;
        }
    }

    /// Sends rounds of probes until the leader of `vote` at `address` is replaced, or nobody has
    /// suspected it for a while. A round does not wait for the previous one, so that a slow answer
    /// counts for all the time that it takes.
    async fn probe_while_suspected(&self, running: &RunningRaft, vote: Vote, address: &str) {
        let mut probes = FuturesUnordered::new();
        let mut pause = FIRST_PAUSE;
        let mut next_round = Instant::now();
        let mut late_answers =
            pin!(self.record_late_answers(running, vote.leader_id.node_id, address));

        while running.metrics().vote == vote {
            tokio::select! {
                biased;
                Some(probe) = probes.next() => {
                    if !running.record_probe(&probe) {
                        return;
                    }
                    if let Some(fault) = running.fault_found_by_quorum() {
                        return running.campaign_against(vote, fault).await;
                    }
                }
                () = sleep_until(next_round) => {
                    probes.extend(self.begin_round(running, vote, address));
                    next_round = Instant::now() + pause;
                    pause = LONGEST_PAUSE.min(pause * 2);
                }
                () = &mut late_answers => {}
            }
        }
    }

    /// The probes of the leader of `vote` at `address`, and of the other voters if this node votes.
    fn begin_round<'a>(
        &'a self,
        running: &'a RunningRaft,
        vote: Vote,
        address: &'a str,
    ) -> Vec<BoxFuture<'a, Probe>> {
        let leader = vote.leader_id.node_id;
        let mut probes = vec![self.probe_leader(running, leader, address).boxed()];

        let rank = running.candidate_rank();
        let mut last_result = None;
        if let Some(inquiry) = &mut running.monitor.0.lock().inquiry {
            inquiry.rank = rank;
            last_result = inquiry.suspicion.last_of_leader();
        }
        if !running.is_voter() {
            return probes;
        }

        for (id, address) in running.other_voters() {
            let request = proto::ProbeLeaderRequest {
                target: Some(running.identity.of_member(id)),
                vote: Some(encode_vote(&vote)),
                last: rank.last.as_ref().map(encode_log_id),
                candidate: rank.id,
                has_doubts: last_result.is_some_and(|result| !result.is_timely()),
            };
            if id != leader {
                probes.push(self.probe_voter(id, address, request).boxed());
            }
        }
        probes
    }

    /// Probes the leader within [`PROBE_TIMEOUT`].
    async fn probe_leader(&self, running: &RunningRaft, id: u64, address: &str) -> Probe {
        let answered = timeout(PROBE_TIMEOUT, self.time_read_index(running, id, address)).await;
        Probe {
            member: id,
            result: answered.unwrap_or(ProbeResult::Failed),
            supports: false,
        }
    }

    /// While the probes of the leader time out, keeps one more waiting for as long as it takes. That
    /// tells a slow leader from a silent one. Never returns.
    async fn record_late_answers(&self, running: &RunningRaft, id: u64, address: &str) {
        let has_failed =
            |inquiry: &Inquiry| inquiry.suspicion.last_of_leader() == Some(ProbeResult::Failed);
        loop {
            sleep(LONGEST_PAUSE).await;
            if !running
                .monitor
                .0
                .lock()
                .inquiry
                .as_ref()
                .is_some_and(has_failed)
            {
                continue;
            }

            let result = self.time_read_index(running, id, address).await;
            if let ProbeResult::Answered(_) = result
                && let Some(inquiry) = &mut running.monitor.0.lock().inquiry
            {
                inquiry.suspicion.record_late_answer(Instant::now());
            }
        }
    }

    /// Asks the leader for a read index. That needs its network, its threads and a quorum, but
    /// writes nothing.
    async fn time_read_index(&self, running: &RunningRaft, id: u64, address: &str) -> ProbeResult {
        let request = proto::ReadIndexRequest {
            target: Some(running.identity.of_member(id)),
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
    async fn probe_voter(
        &self,
        id: u64,
        address: CompactString,
        request: proto::ProbeLeaderRequest,
    ) -> Probe {
        let began = Instant::now();
        let call = self.control.hedged(&address, |mut client| async move {
            client.probe_leader(request).await
        });

        let (result, supports) = match timeout(PROBE_TIMEOUT, call).await {
            Ok(Ok(answer)) => (ProbeResult::Answered(began.elapsed()), answer.supports),
            Ok(Err(_)) | Err(_) => (ProbeResult::Failed, false),
        };
        Probe {
            member: id,
            result,
            supports,
        }
    }
}

impl RunningRaft {
    /// Whether this node supports a `candidate` that wants to replace the leader of `vote`.
    pub(crate) fn supports(&self, vote: Vote, candidate: CandidateRank) -> bool {
        let own_vote = self.metrics().vote;
        if own_vote != vote {
            // A voter that does not know that leader cannot probe it, and so is no candidate
            // itself.
            let has_better_log = self.candidate_rank().last > candidate.last;
            return !self.is_led() && !has_better_log && !self.is_stalled();
        }

        let may_elect = self.may_elect();
        let mut state = self.monitor.0.lock();
        let is_better = |inquiry: &Inquiry| inquiry.vote == vote && candidate > inquiry.rank;
        may_elect
            && state.inquiry.as_ref().is_some_and(is_better)
            && self
                .leader_fault(&state, candidate.id)
                .is_some_and(|fault| state.depose(vote, fault))
    }

    /// Records the end of a probe. Returns whether there is still a reason to probe.
    fn record_probe(&self, probe: &Probe) -> bool {
        let now = Instant::now();
        let state = &mut *self.monitor.0.lock();
        let Some(inquiry) = &mut state.inquiry else {
            return false;
        };

        inquiry.suspicion.record(now, probe.member, probe.result);
        if probe.supports {
            inquiry.supporters.insert(probe.member);
        } else {
            inquiry.supporters.remove(&probe.member);
        }

        let Some(last_result) = inquiry.suspicion.last_of_leader() else {
            return true;
        };
        if !last_result.is_timely() {
            state.suspected_at = Some(now);
        }
        state.suspected_at.is_some_and(|at| now - at < WINDOW)
    }

    /// The fault of the leader, if this node has the support of a quorum and may campaign now.
    fn fault_found_by_quorum(&self) -> Option<LeaderFault> {
        let may_elect = self.may_elect();
        let mut state = self.monitor.0.lock();
        let inquiry = state.inquiry.as_ref().filter(|_| may_elect)?;
        let vote = inquiry.vote;

        let mut quorum = BTreeSet::from([self.identity.id]);
        let mut found = None;
        for &supporter in &inquiry.supporters {
            if let Some(fault) = self.leader_fault(&state, supporter) {
                quorum.insert(supporter);
                found = Some(fault);
            }
        }
        found.filter(|fault| self.is_quorum(&quorum) && state.depose(vote, *fault))
    }

    /// Why this node would rather form a quorum with `voter` than follow its leader.
    fn leader_fault(&self, state: &MonitorState, voter: u64) -> Option<LeaderFault> {
        let inquiry = state.inquiry.as_ref()?;
        let syncs = SyncWaits {
            leader: match state.leader_sync_wait {
                Some((vote, wait)) if vote == inquiry.vote => wait,
                _ => Duration::ZERO,
            },
            own: self.log.sync_latency().recent_peak(),
        };
        let was_link_busy = state.link_busy_at.is_some_and(|at| at.elapsed() < WINDOW);
        inquiry
            .suspicion
            .fault_compared_with(Instant::now(), voter, syncs)
            .filter(|fault| *fault != LeaderFault::Unresponsive || !was_link_busy)
    }

    /// Whether this node can store a vote, and its last election has had its time (`backoff.rs`).
    fn may_elect(&self) -> bool {
        !self.is_stalled() && self.raft.runtime_config().is_elect_enabled()
    }

    async fn campaign_against(&self, vote: Vote, fault: LeaderFault) {
        tracing::warn!(reason = %fault, "the leader does not serve a quorum; starting an election");
        // Openraft ignores this if the vote has changed meanwhile.
        let transfer = TransferLeaderRequest::new(vote, self.identity.id, None);
        let result = self.raft.handle_transfer_leader(transfer).await;
        tracing::debug!(?result, "asked Raft for an election");
    }

    fn candidate_rank(&self) -> CandidateRank {
        CandidateRank {
            last: self.log.meta().last(),
            id: self.identity.id,
        }
    }
}

impl MonitorState {
    /// Records that this node helps to depose the leader of `vote`. Returns false, and records
    /// nothing, if that is too soon after the last deposition.
    fn depose(&mut self, vote: Vote, fault: LeaderFault) -> bool {
        let deposition = Deposition::after(self.deposition, Instant::now(), vote, fault);
        self.deposition = deposition.or(self.deposition);
        deposition.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which leaders are deposed, if each has this `fault` from its election on.
    fn depositions(fault: LeaderFault, seconds: impl Iterator<Item = u64>) -> Vec<u64> {
        let began = Instant::now();
        let mut previous = None;
        let mut times = Vec::new();
        for second in seconds {
            let now = began + Duration::from_secs(second);
            let vote = Vote::new_committed(times.len() as u64, 1);
            if let Some(deposition) = Deposition::after(previous, now, vote, fault) {
                previous = Some(deposition);
                times.push(second);
            }
        }
        times
    }

    #[test]
    fn depositions_back_off_up_to_a_limit_and_are_forgotten_after_a_quiet_time() {
        let times = depositions(LeaderFault::Unresponsive, (0..150).chain(300..305));
        assert_eq!(times, [0, 3, 9, 21, 45, 93, 141, 300, 303]);
    }

    #[test]
    fn a_killed_leader_is_replaced_however_often_that_happens() {
        assert_eq!(depositions(LeaderFault::Refuses, 0..4), [0, 1, 2, 3]);
    }
}
