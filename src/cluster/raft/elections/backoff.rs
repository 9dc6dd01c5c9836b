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

use tokio::time::{Instant, sleep_until};

use crate::raft::{
    elections::suspicion::LATE,
    group::{Group, RunningRaft},
};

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

/// Returns when this thread runs again after it could not for a while.
async fn resumed_after_suspension() {
    loop {
        let deadline = Instant::now() + LATE;
        sleep_until(deadline).await;
        if deadline.elapsed() >= LATE {
            return;
        }
    }
}

impl Group {
    /// Switches this node's elections off with each change of its vote and after each suspension,
    /// and on again after a pause. Must run on the thread of Raft, so that it sees both before the
    /// election timer fires. Never returns.
    pub(crate) async fn back_off_elections(&self, running: &RunningRaft) {
        let switches = running.raft.runtime_config();
        let mut votes = running.log.watch_saved_vote();
        // The terms since this node last had a lasting leader, and the newest of them.
        let mut terms = 0_u32;
        let mut last_term = None;

        loop {
            let own_id = running.identity.id;
            let is_follower = votes
                .borrow()
                .is_none_or(|saved| saved.vote.leader_id.node_id != own_id);
            tokio::select! {
                biased;
                // This fails only without a sender, and the log holds it.
                _ = votes.changed() => {}
                () = resumed_after_suspension(), if is_follower => {}
            }

            switches.elect(false);
            let saved = *votes.borrow_and_update();
            if saved.is_some_and(|saved| !saved.is_durable) {
                continue;
            }
            let term = saved.map(|saved| saved.vote.leader_id.term);
            if std::mem::replace(&mut last_term, term) != term {
                terms += 1;
            }

            let pause = self.pause_elections(running, terms.saturating_sub(1));
            let mut next_vote = votes.clone();
            let has_ended = tokio::select! {
                biased;
                _ = next_vote.changed() => false,
                () = pause => true,
            };
            if has_ended {
                switches.elect(true);
                if saved.is_some_and(|saved| saved.vote.committed) {
                    terms = 0;
                }
            }
        }
    }

    /// Waits for the pause after a vote. It ends early if the disk turns out to be fast again, as
    /// after a single stall.
    async fn pause_elections(&self, running: &RunningRaft, failed: u32) {
        // An overdue election begins at once, so all nodes must not end their pauses together.
        let jitter = self.jitter();
        let began = Instant::now();
        loop {
            let syncs = running.log.sync_latency();
            let latency = syncs.recent_peak().min(syncs.latest() * SYNCS_PER_VOTE);
            let end = began + election_pause(latency, failed).mul_f64(jitter);
            if end <= Instant::now() {
                return;
            }
            sleep_until(end.min(Instant::now() + SHORTEST_PAUSE)).await;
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
