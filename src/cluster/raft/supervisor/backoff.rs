//! Gives an election the time that the disks need.
//!
//! An election stores a vote four times in a row: at the candidate, at a voter, and at both again
//! once it is committed. Openraft's election timer runs meanwhile, and its timeout is fixed. So with
//! slow disks, each election would be interrupted by the next one. Therefore a node whose vote has
//! changed does not campaign for a while.
//!
//! The same holds for a follower that was suspended, as when the host of all nodes sleeps. Its timer
//! has expired although it could not listen, and would race with the leader's next heartbeat.

use std::time::Duration;

use tokio::time::Instant;

use super::{agenda::Agenda, facts::MemberFacts, messages::Action, suspicion::LATE};

/// The pause lasts as long as this node needs to store so many votes: the two that the other side
/// stores next, and one to spare.
const VOTES_PER_PAUSE: u32 = 3;
/// A vote takes up to so many times as long as an entry, because of the witness file.
const SYNCS_PER_VOTE: u32 = 3;
/// The pause with a fast disk. It ends before the election timeout, and so delays nothing.
const SHORTEST_PAUSE: Duration = Duration::from_millis(200);
const LONGEST_PAUSE: Duration = Duration::from_secs(10);

/// How long a node does not campaign after it has stored a vote, if that takes `vote_latency`.
/// The pause doubles with each election that has `failed`, because other disks may be slower.
fn election_pause(vote_latency: Duration, failed: u32) -> Duration {
    let first = SHORTEST_PAUSE.max(vote_latency * VOTES_PER_PAUSE);
    LONGEST_PAUSE.min(first.saturating_mul(2_u32.saturating_pow(failed)))
}

/// Switches the elections of a node off with each change of its vote and after each suspension, and
/// on again after a pause. The driver runs on the thread of Raft, so it does that before the
/// election timer fires.
pub(super) struct ElectionBackoff {
    state: Elections,
    /// The terms since this node last had a lasting leader, and the newest of them.
    terms: u32,
    last_term: Option<u64>,
}

#[derive(Clone, Copy)]
enum Elections {
    /// A follower that is polled much later than `tick_at` was suspended.
    On { tick_at: Instant },
    /// Off until the vote is durable.
    Saving,
    /// An overdue election begins at once, so the `jitter` keeps nodes from ending their pauses
    /// together.
    Paused { since: Instant, jitter: f64 },
}

impl ElectionBackoff {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            state: Elections::On {
                tick_at: now + LATE,
            },
            terms: 0,
            last_term: None,
        }
    }

    pub(super) fn allows_elections(&self) -> bool {
        matches!(self.state, Elections::On { .. })
    }

    /// Begins a pause, or begins it anew.
    pub(super) fn pause(&mut self, agenda: &mut Agenda, facts: &MemberFacts) {
        if self.allows_elections() {
            agenda.perform(Action::SetElections(false));
        }
        if facts.saved_vote.is_some_and(|saved| !saved.is_durable) {
            self.state = Elections::Saving;
            return;
        }

        let term = facts.saved_vote.map(|saved| saved.vote.leader_id.term);
        if std::mem::replace(&mut self.last_term, term) != term {
            self.terms += 1;
        }
        self.state = Elections::Paused {
            since: agenda.now,
            jitter: agenda.jitter(),
        };
    }

    pub(super) fn poll(&mut self, agenda: &mut Agenda, facts: &MemberFacts) {
        let now = agenda.now;
        let is_follower = facts
            .saved_vote
            .is_none_or(|saved| saved.vote.leader_id.node_id != facts.identity.id);

        if let Elections::On { tick_at } = self.state
            && is_follower
            && now >= tick_at + LATE
        {
            self.pause(agenda, facts);
        }

        if let Elections::Paused { since, jitter } = self.state {
            // The pause ends early if the disk turns out to be fast again, as after a single stall.
            let latency = facts.syncs.peak.min(facts.syncs.latest * SYNCS_PER_VOTE);
            let end = since + election_pause(latency, self.terms.saturating_sub(1)).mul_f64(jitter);
            if now < end {
                return agenda.wake_at(end.min(now + SHORTEST_PAUSE));
            }

            agenda.perform(Action::SetElections(true));
            self.state = Elections::On { tick_at: now };
            if facts.saved_vote.is_some_and(|saved| saved.vote.committed) {
                self.terms = 0;
            }
        }

        if let Elections::On { tick_at } = &mut self.state {
            if now >= *tick_at {
                *tick_at = now + LATE;
            }
            if is_follower {
                agenda.wake_at(*tick_at);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_follows_the_disk_and_doubles_up_to_a_limit() {
        let pause = |sync, failed| election_pause(Duration::from_millis(sync), failed).as_millis();

        assert_eq!([pause(2, 0), pause(2, 1), pause(2, 3)], [200, 400, 1_600]);
        assert_eq!([pause(1_000, 0), pause(1_000, 1)], [3_000, 6_000]);
        assert_eq!([pause(60_000, 0), pause(2, u32::MAX)], [10_000; 2]);
    }
}
