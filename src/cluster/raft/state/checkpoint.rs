//! Compares the applied states of two members, although they have rarely applied the same number of
//! entries.

use std::collections::VecDeque;

use roster_wire::proto::raft as proto;

use crate::raft::{
    transport::codec::{decode_log_id, encode_log_id},
    types::LogId,
};

/// The hashes after so many entries are kept. A member that lags further is compared when it has
/// caught up.
const HISTORY: usize = 8_192;

/// The applied state after one log entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    pub(crate) last: Option<LogId>,
    pub(crate) hash: u64,
}

impl Checkpoint {
    pub(crate) fn encode(self) -> proto::Checkpoint {
        proto::Checkpoint {
            last: self.last.as_ref().map(encode_log_id),
            hash: self.hash,
        }
    }

    pub(crate) fn decode(checkpoint: proto::Checkpoint) -> Self {
        Self {
            last: checkpoint.last.map(decode_log_id),
            hash: checkpoint.hash,
        }
    }
}

/// Whether two log ids prove that their logs have diverged, because no log can contain both
/// entries. In one log, the entries of a later leader have higher indexes.
pub(crate) fn exclude_each_other(one: LogId, other: LogId) -> bool {
    let order = one.leader_id.cmp(&other.leader_id);
    order.is_ne() && order != one.index.cmp(&other.index)
}

/// The newest checkpoints of this member.
#[derive(Debug)]
pub(crate) struct CheckpointHistory {
    last: Option<LogId>,
    /// One for each entry, the newest first. Never empty.
    hashes: VecDeque<u64>,
}

impl CheckpointHistory {
    pub(crate) fn new(first: Checkpoint) -> Self {
        Self {
            last: first.last,
            hashes: VecDeque::from([first.hash]),
        }
    }

    /// Records the checkpoint after the next applied log entry, and forgets the oldest hash if the
    /// history is full. Must be called for every entry, because hashes are found by their distance
    /// from the newest.
    pub(crate) fn push(&mut self, next: Checkpoint) {
        self.last = next.last;
        self.hashes.truncate(HISTORY - 1);
        self.hashes.push_front(next.hash);
    }

    pub(crate) fn newest(&self) -> Checkpoint {
        Checkpoint {
            last: self.last,
            hash: self.hashes[0],
        }
    }

    /// Whether the checkpoint of another member proves that its data has diverged: its hash differs
    /// from this node's hash at the same log index, or no log can contain both last entries. False
    /// if the history cannot tell.
    pub(crate) fn contradicts(&self, other: Checkpoint) -> bool {
        let Some((ours, theirs)) = self.last.zip(other.last) else {
            return false;
        };
        let hash = ours
            .index
            .checked_sub(theirs.index)
            .and_then(|age| self.hashes.get(usize::try_from(age).ok()?));
        exclude_each_other(ours, theirs) || hash.is_some_and(|hash| *hash != other.hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::LeaderId;

    fn at(term: u64, index: u64, hash: u64) -> Checkpoint {
        Checkpoint {
            last: Some(LogId::new(LeaderId { term, node_id: 1 }, index)),
            hash,
        }
    }

    #[test]
    fn only_certain_differences_count() {
        let mut history = CheckpointHistory::new(at(1, 10, 100));
        history.push(at(2, 11, 110));
        for possible in [
            Checkpoint::default(),
            at(1, 9, 0),
            at(1, 10, 100),
            at(2, 11, 110),
            at(2, 12, 0),
            at(3, 12, 0),
        ] {
            assert!(!history.contradicts(possible), "{possible:?}");
        }
        for impossible in [
            at(1, 10, 101),
            at(2, 11, 111),
            at(3, 11, 110),
            at(3, 5, 0),
            at(1, 12, 0),
        ] {
            assert!(history.contradicts(impossible), "{impossible:?}");
        }
    }
}
