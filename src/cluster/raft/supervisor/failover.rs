//! Replaces a leader that does not serve a quorum, whether its process, its network, its disk or
//! its machine is at fault. That needs nothing from the leader.
//!
//! A follower that has a reason for suspicion probes the leader with strong reads, and asks the
//! other voters for their opinion, which makes them probe too. A voter supports another one if it
//! finds the leader at fault (`suspicion.rs`), and has no better log. Whoever has the support of a
//! quorum acts as if the leader had transferred the leadership to it, so that the voters ignore the
//! lease.
//!
//! All this only decides when a node campaigns. Terms and the comparison of logs keep each election
//! safe, and no read relies on a lease.

use std::{collections::BTreeSet, time::Duration};

use compact_str::CompactString;
use roster_store::types::{LogId, Vote};
use tokio::time::Instant;

use super::{
    agenda::Agenda,
    facts::MemberFacts,
    messages::Action,
    suspicion::{LATE, LeaderFault, PROBE_TIMEOUT, ProbeResult, Suspicion, SyncWaits, WINDOW},
};

/// The pause after the first round of probes. It doubles up to the longest. So a killed leader is
/// replaced within milliseconds, and a lasting suspicion costs little.
const FIRST_PAUSE: Duration = Duration::from_millis(5);
const LONGEST_PAUSE: Duration = Duration::from_millis(200);
/// The pause between two inquiries. However many connections fail, they cause only so many probes.
const REST: Duration = Duration::from_millis(20);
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

impl CandidateRank {
    fn of(facts: &MemberFacts) -> Self {
        Self {
            last: facts.last_log,
            id: facts.identity.id,
        }
    }
}

/// The end of one probe.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProbeEnd {
    /// The vote of the leader that was in doubt.
    pub(crate) vote: Vote,
    /// The id of the member that was probed.
    pub(crate) member: u64,
    pub(crate) result: ProbeResult,
    /// Whether that member supports this node as a candidate.
    pub(crate) supports: bool,
}

/// What a member knows of the service that its leader gives.
pub(super) struct Failover {
    last_append: Option<Append>,
    /// When a heartbeat last said that a large transfer to this node was under way. Probes wait
    /// behind it, and so measure the load of clients instead of the leader.
    link_busy_at: Option<Instant>,
    /// When there was last a sign that the leader does not serve this node or another voter.
    suspected_at: Option<Instant>,
    /// Whether there is a reason for an inquiry, and the earliest time for the next one.
    is_prompted: bool,
    rest_until: Instant,
    /// Present while this node probes its leader.
    inquiry: Option<Inquiry>,
    /// The last leader that this node was ready to depose.
    deposition: Option<Deposition>,
}

/// Entries or a heartbeat from a leader.
#[derive(Clone, Copy)]
struct Append {
    at: Instant,
    vote: Vote,
    /// How long the leader had waited for its disk.
    sync_wait: Duration,
}

/// The probes of one leader. A round does not wait for the previous one, so that a slow answer
/// counts for all the time that it takes.
struct Inquiry {
    vote: Vote,
    /// The main address of the leader.
    address: CompactString,
    suspicion: Suspicion,
    /// The rank of this node when its last round of probes began. The current rank would not work
    /// while the leader still appends entries: each voter would find its own log longer than the
    /// log in a request that was sent a moment ago, and so no voter would support another.
    rank: CandidateRank,
    /// The voters that supported this node in their last answers.
    supporters: BTreeSet<u64>,
    round_at: Instant,
    pause: Duration,
    /// While the probes of the leader time out, one more waits for as long as it takes. That tells
    /// a slow leader from a silent one. This is its earliest start, or `None` while it waits.
    await_at: Option<Instant>,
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

impl Failover {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            last_append: None,
            link_busy_at: None,
            suspected_at: None,
            is_prompted: false,
            rest_until: now,
            inquiry: None,
            deposition: None,
        }
    }

    /// Makes this node probe its leader once, because a connection has failed.
    pub(super) fn prompt(&mut self, agenda: &mut Agenda) {
        self.is_prompted = true;
        if self.inquiry.is_none() {
            agenda.wake_at(self.rest_until);
        }
    }

    /// Makes this node probe its leader for the next seconds, because something was late.
    pub(super) fn suspect(&mut self, agenda: &mut Agenda) {
        self.suspected_at = Some(agenda.now);
        self.prompt(agenda);
    }

    /// Records entries or a heartbeat from the leader of `vote`, which should send them at least
    /// once in each `heartbeat`.
    pub(super) fn record_append(
        &mut self,
        agenda: &mut Agenda,
        heartbeat: Duration,
        vote: Vote,
        sync_wait: Duration,
        is_link_busy: bool,
    ) {
        let at = agenda.now;
        if is_link_busy {
            self.link_busy_at = Some(at);
        }

        let append = Append {
            at,
            vote,
            sync_wait,
        };
        let previous = self.last_append.replace(append);
        let is_late = previous
            .is_some_and(|previous| previous.vote == vote && at - previous.at >= heartbeat + LATE);
        if is_late || sync_wait >= PROBE_TIMEOUT {
            self.suspect(agenda);
        }
    }

    /// Begins and ends inquiries, and sends the probes that are due.
    pub(super) fn poll(&mut self, agenda: &mut Agenda, facts: &MemberFacts) {
        let now = agenda.now;
        if self
            .inquiry
            .as_ref()
            .is_some_and(|it| it.vote != facts.vote)
        {
            self.end_inquiry(now);
        }

        if self.inquiry.is_none() && self.is_prompted && agenda.is_due(self.rest_until) {
            self.is_prompted = false;
            self.rest_until = now + REST;
            self.inquiry = Inquiry::begin(now, facts);
        }

        if let Some(inquiry) = &mut self.inquiry {
            inquiry.poll(agenda, facts);
        }
    }

    fn end_inquiry(&mut self, now: Instant) {
        self.inquiry = None;
        self.rest_until = now + REST;
    }

    /// Records the end of a probe, and deposes the leader if a quorum finds it at fault. The
    /// inquiry ends when nobody has suspected the leader for a while.
    pub(super) fn record_probe(
        &mut self,
        agenda: &mut Agenda,
        facts: &MemberFacts,
        may_elect: bool,
        probe: ProbeEnd,
    ) {
        let now = agenda.now;
        let is_current = |inquiry: &&mut Inquiry| [inquiry.vote, facts.vote] == [probe.vote; 2];
        let Some(inquiry) = self.inquiry.as_mut().filter(is_current) else {
            return;
        };

        inquiry.suspicion.record(now, probe.member, probe.result);
        if probe.supports {
            inquiry.supporters.insert(probe.member);
        } else {
            inquiry.supporters.remove(&probe.member);
        }

        if let Some(result) = inquiry.suspicion.last_of_leader() {
            if !result.is_timely() {
                self.suspected_at = Some(now);
            }
            if self.suspected_at.is_none_or(|at| now - at >= WINDOW) {
                return self.end_inquiry(now);
            }
        }

        if may_elect
            && let Some(fault) = self.fault_found_by_quorum(now, facts)
            && self.depose(now, probe.vote, fault)
        {
            tracing::warn!(
                reason = %fault,
                "the leader does not serve a quorum; starting an election"
            );
            agenda.perform(Action::Depose(probe.vote));
            self.end_inquiry(now);
        }
    }

    /// Records the end of the probe without a timeout.
    pub(super) fn record_awaited(&mut self, now: Instant, vote: Vote, has_answered: bool) {
        if let Some(inquiry) = self.inquiry.as_mut().filter(|it| it.vote == vote) {
            inquiry.await_at = Some(now + LONGEST_PAUSE);
            if has_answered {
                inquiry.suspicion.record_late_answer(now);
            }
        }
    }

    /// Whether this node supports a `candidate` that wants to replace the leader of `vote`.
    pub(super) fn supports(
        &mut self,
        now: Instant,
        facts: &MemberFacts,
        may_elect: bool,
        vote: Vote,
        candidate: CandidateRank,
    ) -> bool {
        if facts.vote != vote {
            // A voter that does not know that leader cannot probe it, and so is no candidate
            // itself.
            let has_better_log = facts.last_log > candidate.last;
            return !facts.is_led() && !has_better_log && !facts.is_stalled();
        }

        let is_better = |inquiry: &Inquiry| inquiry.vote == vote && candidate > inquiry.rank;
        may_elect
            && self.inquiry.as_ref().is_some_and(is_better)
            && self
                .leader_fault(now, facts, candidate.id)
                .is_some_and(|fault| self.depose(now, vote, fault))
    }

    /// Whether this node's probes of its leader have failed for a while.
    pub(super) fn is_leader_unusable(&self, now: Instant) -> bool {
        let inquiry = self.inquiry.as_ref();
        inquiry.is_some_and(|inquiry| inquiry.suspicion.is_leader_unusable(now))
    }

    /// Whether this node has just helped to depose the member `id`, and so must not vote for it.
    pub(super) fn has_deposed(&self, now: Instant, id: u64) -> bool {
        self.deposition.is_some_and(|deposition| {
            deposition.vote.leader_id.node_id == id && now - deposition.at < VOTE_BAN
        })
    }

    /// The fault of the leader, if this node has the support of a quorum.
    fn fault_found_by_quorum(&self, now: Instant, facts: &MemberFacts) -> Option<LeaderFault> {
        let mut quorum = BTreeSet::from([facts.identity.id]);
        let mut found = None;
        for &supporter in &self.inquiry.as_ref()?.supporters {
            if let Some(fault) = self.leader_fault(now, facts, supporter) {
                quorum.insert(supporter);
                found = Some(fault);
            }
        }
        found.filter(|_| facts.is_quorum(|id| quorum.contains(&id)))
    }

    /// Why this node would rather form a quorum with `voter` than follow its leader.
    fn leader_fault(&self, now: Instant, facts: &MemberFacts, voter: u64) -> Option<LeaderFault> {
        let inquiry = self.inquiry.as_ref()?;
        let append = self.last_append.filter(|last| last.vote == inquiry.vote);
        let syncs = SyncWaits {
            leader: append.map_or(Duration::ZERO, |append| append.sync_wait),
            own: facts.syncs.peak,
        };

        let was_link_busy = self.link_busy_at.is_some_and(|at| now - at < WINDOW);
        inquiry
            .suspicion
            .fault_compared_with(now, voter, syncs)
            .filter(|fault| *fault != LeaderFault::Unresponsive || !was_link_busy)
    }

    /// Records that this node helps to depose the leader of `vote`. Returns false, and records
    /// nothing, if that is too soon after the last deposition.
    fn depose(&mut self, now: Instant, vote: Vote, fault: LeaderFault) -> bool {
        let deposition = Deposition::after(self.deposition, now, vote, fault);
        self.deposition = deposition.or(self.deposition);
        deposition.is_some()
    }
}

impl Inquiry {
    /// `None` unless another member leads.
    fn begin(now: Instant, facts: &MemberFacts) -> Option<Self> {
        let (leader, address) = facts.leader.clone()?;
        (leader != facts.identity.id).then(|| Self {
            vote: facts.vote,
            address,
            suspicion: Suspicion::new(leader, now),
            rank: CandidateRank::of(facts),
            supporters: BTreeSet::new(),
            round_at: now,
            pause: FIRST_PAUSE,
            await_at: Some(now + LONGEST_PAUSE),
        })
    }

    /// Probes the leader, and the other voters if this node votes.
    fn poll(&mut self, agenda: &mut Agenda, facts: &MemberFacts) {
        let vote = self.vote;
        let last_result = self.suspicion.last_of_leader();

        let has_failed = last_result == Some(ProbeResult::Failed);
        if has_failed && self.await_at.is_some_and(|at| agenda.is_due(at)) {
            self.await_at = None;
            let address = self.address.clone();
            agenda.perform(Action::AwaitLeader { vote, address });
        }

        if !agenda.is_due(self.round_at) {
            return;
        }
        self.round_at = agenda.now + self.pause;
        self.pause = LONGEST_PAUSE.min(self.pause * 2);
        self.rank = CandidateRank::of(facts);
        agenda.wake_at(self.round_at);

        let address = self.address.clone();
        agenda.perform(Action::ProbeLeader { vote, address });
        for (id, voter) in facts.other_voters() {
            if facts.is_voter() && id != vote.leader_id.node_id {
                agenda.perform(Action::ProbeVoter {
                    vote,
                    voter: (id, voter.address.clone()),
                    rank: self.rank,
                    has_doubts: last_result.is_some_and(|result| !result.is_timely()),
                });
            }
        }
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
