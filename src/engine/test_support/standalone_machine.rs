//! A state machine without Raft, for tests: each proposal is committed at once.

use roster_engine::state_machine::State;
use roster_model::{
    Command, CommittedChange, CommittedKey, ExpiredValue, Outcome, Proposal, ProposalId,
};

/// The state, and how many proposals there were.
#[derive(Debug, Default)]
pub struct StandaloneMachine {
    /// The state after all proposals so far.
    pub state: State,
    proposed: u64,
}

impl StandaloneMachine {
    /// Applies a proposal at once. Returns its outcome and the changes for the registry.
    pub fn propose(&mut self, command: impl Into<Command>) -> (Outcome, Vec<CommittedChange>) {
        self.proposed += 1;
        let id = ProposalId {
            origin: 1,
            number: self.proposed,
            oldest: self.proposed,
        };
        let applied = self.state.apply(&id, command);
        (applied.outcome, applied.changes)
    }

    /// Removes the values with these keys as expired. Returns the changes for the registry.
    pub fn forget(&mut self, keys: Vec<CommittedKey>) -> Vec<CommittedChange> {
        let was = |key: CommittedKey| {
            self.state
                .fingerprint(&key)
                .map(|was| ExpiredValue { key, was })
        };
        let things = keys.into_iter().filter_map(was).collect();
        self.propose(Proposal::Forget(things)).1
    }
}
