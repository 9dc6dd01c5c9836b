//! What a follower has measured of its leader and of the other voters, and what follows from that.
//!
//! A leader is never judged by a fixed threshold alone. Its answers are compared with those of
//! another voter and with the follower's own disk. So trouble that all nodes share deposes nobody:
//! a successor would be no better.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::time::Instant;

use super::facts::STALLED_AFTER;
use crate::peer::HANDSHAKE_TIMEOUT;

/// The probes of so much time are judged together. A new leader is spared for as long.
pub(super) const WINDOW: Duration = Duration::from_secs(3);
/// A probe that takes longer has failed, and one that fails counts as if it had taken this long.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// An answer of the leader is late after this time. That is enough to replace a dead connection.
pub(crate) const LATE: Duration = Duration::from_millis(500);
/// A leader is deposed only in favour of voters that are so many times as fast.
const SPEED_FACTOR: u32 = 4;

/// A leader is silent if it has answered no probe for so long, not even late.
const SILENT_AFTER: Duration = Duration::from_secs(5);
/// So many probes must have failed meanwhile. A follower that was suspended has sent fewer.
const SILENT_PROBES: u32 = 15;

/// How a probe of the leader, or of another voter, has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// It succeeded after this time.
    Answered(Duration),
    /// Nothing listens at the address, as after the death of a process.
    Refused,
    /// There was no answer in time, or the leader has no quorum.
    Failed,
}

impl ProbeResult {
    fn duration(self) -> Duration {
        match self {
            Self::Answered(took) => took,
            Self::Refused | Self::Failed => PROBE_TIMEOUT,
        }
    }

    pub(super) fn is_timely(self) -> bool {
        self.duration() < LATE
    }
}

/// Why a follower wants another leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
pub(super) enum LeaderFault {
    #[strum(to_string = "it refuses connections")]
    Refuses,
    #[strum(to_string = "its disk is stalled")]
    Stalled,
    #[strum(to_string = "its answers are late or missing")]
    Unresponsive,
}

/// How long the disks take.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SyncWaits {
    /// How long the oldest unfinished sync of the leader had waited at its last heartbeat.
    pub(super) leader: Duration,
    /// The longest recent sync of this node.
    pub(super) own: Duration,
}

/// The recent probes of a follower that has a reason to suspect its leader.
#[derive(Debug)]
pub(super) struct Suspicion {
    /// The member id of the leader.
    leader: u64,
    began: Instant,
    /// When the leader last answered, however late, and how many of its probes have failed since.
    last_answer: (Instant, u32),
    /// The results within [`WINDOW`] by member id, the newest last, each with the time of its end.
    results: BTreeMap<u64, VecDeque<(Instant, ProbeResult)>>,
}

impl Suspicion {
    pub(super) fn new(leader: u64, now: Instant) -> Self {
        Self {
            leader,
            began: now,
            last_answer: (now, 0),
            results: BTreeMap::new(),
        }
    }

    /// Records how a probe of the leader or of another voter has ended.
    pub(super) fn record(&mut self, now: Instant, member: u64, result: ProbeResult) {
        let results = self.results.entry(member).or_default();
        results.retain(|(ended, _)| now - *ended <= WINDOW);
        results.push_back((now, result));

        match result {
            _ if member != self.leader => {}
            ProbeResult::Answered(_) => self.record_late_answer(now),
            ProbeResult::Refused | ProbeResult::Failed => self.last_answer.1 += 1,
        }
    }

    /// Records that the leader has answered a probe that had no timeout.
    pub(super) fn record_late_answer(&mut self, now: Instant) {
        self.last_answer = (now, 0);
    }

    /// The result of the last probe of the leader. `None` before the first one has ended.
    pub(super) fn last_of_leader(&self) -> Option<ProbeResult> {
        self.of(self.leader).next_back()
    }

    /// Whether the leader cannot be used from this node. An election may still follow within the
    /// first second, so that does not count.
    pub(super) fn is_leader_unusable(&self, now: Instant) -> bool {
        let has_failed = matches!(
            self.last_of_leader(),
            Some(ProbeResult::Refused | ProbeResult::Failed)
        );
        has_failed && now - self.began >= PROBE_TIMEOUT
    }

    /// Why this node would rather form a quorum with `voter` than follow its leader. `None` if it
    /// would not, or if it cannot reach that voter.
    pub(super) fn fault_compared_with(
        &self,
        now: Instant,
        voter: u64,
        syncs: SyncWaits,
    ) -> Option<LeaderFault> {
        let ProbeResult::Answered(_) = self.of(voter).next_back()? else {
            return None;
        };

        if self.last_of_leader() == Some(ProbeResult::Refused) {
            return Some(LeaderFault::Refuses);
        }
        if syncs.leader >= STALLED_AFTER.max(syncs.own * SPEED_FACTOR) {
            return Some(LeaderFault::Stalled);
        }

        // With lost packets some probes are fast by luck, so the voter counts with its slowest one.
        // A quorum confirms its leader only after its own syncs, so the disk counts too.
        let baseline = self.of(voter).map(ProbeResult::duration).max()?;
        let threshold = LATE.max(baseline.max(syncs.own) * SPEED_FACTOR);
        let (slow, fast): (Vec<_>, Vec<_>) = self
            .of(self.leader)
            .partition(|result| result.duration() >= threshold);

        let has_watched = now - self.began >= WINDOW;
        let is_slow = has_watched && slow.len() > fast.len();
        (is_slow || self.is_silent(now, threshold)).then_some(LeaderFault::Unresponsive)
    }

    /// Whether the leader has not responded for `threshold`. This also works if slow syncs have
    /// raised the threshold above the probe timeout.
    fn is_silent(&self, now: Instant, threshold: Duration) -> bool {
        let (answered, failed_since) = self.last_answer;
        // No request waits longer than a handshake may take.
        threshold < HANDSHAKE_TIMEOUT
            && failed_since >= SILENT_PROBES
            && now - answered >= SILENT_AFTER.max(threshold)
    }

    fn of(&self, member: u64) -> impl DoubleEndedIterator<Item = ProbeResult> {
        let results = self.results.get(&member).into_iter().flatten();
        results.map(|(_, result)| *result)
    }
}

#[cfg(test)]
mod tests {
    use super::{
        LeaderFault::{Refuses, Stalled, Unresponsive},
        ProbeResult::{Failed, Refused},
        *,
    };

    const LEADER: u64 = 1;
    const VOTER: u64 = 2;

    fn after(millis: u64) -> ProbeResult {
        ProbeResult::Answered(Duration::from_millis(millis))
    }

    /// The verdict after five probes per second, whose results repeat. `syncs` has the milliseconds
    /// of the leader's disk, and those of this node's. The leader answers every 4 s at least.
    fn verdict(
        seconds: usize,
        leader: &[ProbeResult],
        voter: &[ProbeResult],
        syncs: [u64; 2],
    ) -> Option<LeaderFault> {
        verdict_with_late_answers(seconds, leader, voter, syncs, 4)
    }

    fn verdict_with_late_answers(
        seconds: usize,
        leader: &[ProbeResult],
        voter: &[ProbeResult],
        syncs: [u64; 2],
        seconds_per_answer: usize,
    ) -> Option<LeaderFault> {
        let mut now = Instant::now();
        let mut suspicion = Suspicion::new(LEADER, now);
        for round in 0..seconds * 5 {
            now += Duration::from_millis(200);
            suspicion.record(now, LEADER, leader[round % leader.len()]);
            suspicion.record(now, VOTER, voter[round % voter.len()]);
            if round % (seconds_per_answer * 5) == 0 {
                suspicion.record_late_answer(now);
            }
        }

        let [leader, own] = syncs.map(Duration::from_millis);
        suspicion.fault_compared_with(now, VOTER, SyncWaits { leader, own })
    }

    #[test]
    fn a_leader_is_at_fault_if_another_voter_does_clearly_better() {
        let fast = [after(2)];
        let starved = [after(1), after(600), Failed];

        assert_eq!(verdict(1, &[Refused], &fast, [0, 5]), Some(Refuses));
        assert_eq!(verdict(1, &fast, &fast, [2_000, 500]), Some(Stalled));
        assert_eq!(verdict(3, &starved, &fast, [0, 5]), Some(Unresponsive));
        assert_eq!(
            verdict(3, &[Failed], &[after(240)], [0, 5]),
            Some(Unresponsive)
        );
    }

    #[test]
    fn a_short_trouble_and_one_that_all_share_are_no_fault() {
        let fast = [after(2)];
        let lossy = [after(2), after(2), after(420), after(2), after(2)];

        assert_eq!(verdict(2, &[Failed], &fast, [0, 5]), None, "too short");
        assert_eq!(verdict(9, &[after(450)], &fast, [0, 5]), None, "only busy");
        assert_eq!(
            verdict(9, &[Failed, after(2), after(2)], &fast, [0, 5]),
            None
        );
        assert_eq!(verdict(9, &[Failed], &lossy, [0, 5]), None, "packet loss");
        assert_eq!(verdict(9, &[Failed], &fast, [3_000, 900]), None, "disks");
    }

    #[test]
    fn a_silent_leader_is_at_fault_even_if_the_followers_are_slow() {
        let silent_for = |seconds, voter, own_sync| {
            verdict_with_late_answers(seconds, &[Failed], &[after(voter)], [0, own_sync], 99)
        };

        for (voter, own_sync) in [(400, 5), (2, 400)] {
            assert_eq!(silent_for(4, voter, own_sync), None);
            assert_eq!(silent_for(6, voter, own_sync), Some(Unresponsive));
        }
        assert_eq!(silent_for(7, 2, 2_000), None, "four syncs take longer");
        assert_eq!(silent_for(9, 2, 2_000), Some(Unresponsive));
    }

    #[test]
    fn a_suspension_of_the_follower_is_no_silence_of_the_leader() {
        let began = Instant::now();
        let mut suspicion = Suspicion::new(LEADER, began);

        let resumed = began + Duration::from_secs(60);
        for member in [LEADER, VOTER].repeat(5) {
            suspicion.record(resumed, member, Failed);
        }
        suspicion.record(resumed, VOTER, after(2));

        let fault = suspicion.fault_compared_with(resumed, VOTER, SyncWaits::default());
        assert_eq!(fault, None);
    }

    #[test]
    fn a_voter_that_cannot_be_reached_is_no_alternative() {
        for leader in [Refused, Failed] {
            for voter in [Refused, Failed] {
                assert_eq!(verdict(9, &[leader], &[voter], [9_000, 5]), None);
            }
        }
    }
}
