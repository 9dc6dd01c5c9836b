//! Deduplicates proposals, so that a retry is not applied twice.
//!
//! An origin is one incarnation of one node. It numbers its proposals, and sends with each the
//! oldest number that a caller still waits for. Outcomes of older proposals are forgotten. If such
//! a proposal arrives after all, it is rejected as late, because nobody knows whether it was
//! applied. Numbers of different origins are never compared, and no clock is read: clocks may be
//! wrong.

use std::iter;

use roster_model::{Outcome, ProposalId, limits};
use serde::{Deserialize, Serialize};

use crate::state_machine::{State, apply::Edit};

/// How many numbers an origin may be ahead of a proposal that somebody still waits for. If it is
/// further ahead, that proposal is late. Callers wait for seconds, and no node proposes so much in
/// that time.
pub(super) const WINDOW: u64 = 32_768;
/// How many origins are remembered. If there are more, the one that was idle for the longest is
/// forgotten. While a proposal is repeated, each member of the largest cluster would have to start
/// three times to push its origin out.
pub(super) const ORIGINS: usize = 4 * limits::CLUSTER_SIZE;
/// The same for the first entries of a log of format 6.
const FORMAT_6_ORIGINS: usize = 32;
/// How many outcomes each proposal may remove, so that no proposal takes long.
const FORGOTTEN_AT_ONCE: usize = 4;

/// What is remembered of a proposal.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct AppliedProposal {
    outcome: Outcome,
    /// The oldest number of the same origin that somebody waited for when this proposal was made.
    oldest: u64,
    /// The sequence number of the state after this proposal.
    // Backups of 1.0.0-rc.2 have this name.
    #[serde(rename = "turn")]
    pub(super) sequence: u64,
}

impl State {
    /// The outcome of a proposal that was applied before, or came too late. None if it is to be
    /// applied.
    pub(super) fn earlier_outcome(&self, id: &ProposalId) -> Option<Outcome> {
        if let Some(done) = self.applied.get(&(id.origin, id.number)) {
            return Some(done.0.outcome.clone());
        }
        (id.number < self.oldest_accepted_number(id.origin)).then_some(Outcome::Late)
    }

    /// The remembered proposals of one proposing incarnation (`origin`), by ascending number.
    fn applied_proposals(
        &self,
        origin: u128,
    ) -> impl DoubleEndedIterator<Item = (u64, &AppliedProposal)> {
        self.applied
            .range((origin, 0)..=(origin, u64::MAX))
            .map(|((_, number), done)| (*number, &done.0))
    }

    /// The smallest proposal number of an origin that is not rejected as late. It depends only on
    /// the origin's newest proposal, which is forgotten last, so it is the same after a restart.
    fn oldest_accepted_number(&self, origin: u128) -> u64 {
        let newest = self.applied_proposals(origin).next_back();
        newest.map_or(0, |(newest, done)| {
            done.oldest.max(newest.saturating_sub(WINDOW))
        })
    }

    /// Each remembered proposer as `(sequence of its newest proposal, origin)`, so the minimum is
    /// the one that has been idle longest.
    fn origins(&self) -> impl Iterator<Item = (u64, u128)> {
        let mut next = Some(0);
        iter::from_fn(move || {
            let (origin, _) = *self.applied.range((next?, 0)..).next()?.0;
            next = origin.checked_add(1);
            let (_, newest) = self.applied_proposals(origin).next_back()?;
            Some((newest.sequence, origin))
        })
    }
}

impl Edit<'_> {
    /// Stores the outcome of a proposal for deduplication, and advances the sequence. Also forgets
    /// a few outcomes that its proposer no longer waits for and, beyond [`ORIGINS`], all outcomes
    /// of the idlest one.
    pub(super) fn remember_outcome(&mut self, id: &ProposalId, outcome: Outcome) {
        let is_new_origin = self.state.applied_proposals(id.origin).next().is_none();

        self.state.sequence += 1;
        let done = AppliedProposal {
            outcome,
            // The oldest number that a caller still waits for; this proposal counts too.
            oldest: id.oldest.min(id.number),
            sequence: self.state.sequence,
        };
        let disk_write = self.state.set_applied((id.origin, id.number), Some(done));
        self.pairs.extend(disk_write);

        self.forget_settled(id.origin);

        // An origin here is one run of a proposing node, so those of earlier runs must make room.
        let max_origins = if self.predates_limits() {
            FORMAT_6_ORIGINS
        } else {
            ORIGINS
        };
        if is_new_origin && self.state.origins().count() > max_origins {
            self.forget_idlest_origin();
        }
    }

    /// Forgets all outcomes of the origin that has proposed nothing for the longest.
    fn forget_idlest_origin(&mut self) {
        let (_last_sequence, idlest) = self.state.origins().min().expect("there are origins");
        let numbers = self
            .state
            .applied_proposals(idlest)
            .map(|(number, _)| number);
        self.forget_proposals(idlest, numbers.collect());
    }

    /// Forgets a few outcomes that nobody waits for. The proposer never repeats such proposals.
    fn forget_settled(&mut self, origin: u128) {
        let oldest = self.state.oldest_accepted_number(origin);
        let settled = self
            .state
            .applied_proposals(origin)
            .map(|(number, _)| number)
            .take_while(|number| *number < oldest);
        self.forget_proposals(origin, settled.take(FORGOTTEN_AT_ONCE).collect());
    }

    /// Removes the remembered outcomes of these proposals of an origin, also from the disk.
    fn forget_proposals(&mut self, origin: u128, numbers: Vec<u64>) {
        for number in numbers {
            self.pairs
                .extend(self.state.set_applied((origin, number), None));
        }
    }
}
