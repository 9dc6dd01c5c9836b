//! Compares the applied states of two members, although they have rarely applied the same number of
//! entries.

use std::collections::VecDeque;

use roster_wire::proto::raft as proto;

use crate::{
    codec::{decode_log_id, encode_log_id},
    types::LogId,
};

/// The hashes after so many entries are kept. A member that lags further is compared when it has
/// caught up.
const HISTORY: usize = 8_192;

/// The applied state after one log entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checkpoint {
    /// The last applied entry.
    pub last: Option<LogId>,
    /// The hash of the state.
    pub hash: u64,
}

impl Checkpoint {
    /// Converts it into its protobuf message.
    pub fn encode(self) -> proto::Checkpoint {
        proto::Checkpoint {
            last: self.last.as_ref().map(encode_log_id),
            hash: self.hash,
        }
    }

    /// Reverses [`Self::encode`].
    pub fn decode(checkpoint: proto::Checkpoint) -> Self {
        Self {
            last: checkpoint.last.map(decode_log_id),
            hash: checkpoint.hash,
        }
    }
}

/// Whether two log ids prove that their logs have diverged, because no log can contain both
/// entries. In one log, the entries of a later leader have higher indexes.
pub fn exclude_each_other(one: LogId, other: LogId) -> bool {
    let order = one.leader_id.cmp(&other.leader_id);
    order.is_ne() && order != one.index.cmp(&other.index)
}

/// What the history of one member says of the checkpoint of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    /// Both had the same state after that entry.
    Equal,
    /// Their data has diverged: the hashes after that entry differ, or no log can contain both last
    /// entries.
    Different,
    /// The history cannot tell, because the other member is ahead or far behind.
    Unknown,
}

/// The newest checkpoints of this member.
#[derive(Debug)]
pub(crate) struct CheckpointHistory {
    last: Option<LogId>,
    /// One for each entry, the newest first. Never empty.
    hashes: VecDeque<u64>,
}

impl CheckpointHistory {
    pub fn new(first: Checkpoint) -> Self {
        Self {
            last: first.last,
            hashes: VecDeque::from([first.hash]),
        }
    }

    /// Records the checkpoint after the next applied log entry, and forgets the oldest hash if the
    /// history is full. Must be called for every entry, because hashes are found by their distance
    /// from the newest.
    pub fn push(&mut self, next: Checkpoint) {
        self.last = next.last;
        self.hashes.truncate(HISTORY - 1);
        self.hashes.push_front(next.hash);
    }

    pub fn newest(&self) -> Checkpoint {
        Checkpoint {
            last: self.last,
            hash: self.hashes[0],
        }
    }

    /// Compares the checkpoint of another member with this node's state at the same log index.
    pub fn compare(&self, other: Checkpoint) -> Comparison {
        let Some((ours, theirs)) = self.last.zip(other.last) else {
            return Comparison::Unknown;
        };
        if exclude_each_other(ours, theirs) {
            return Comparison::Different;
        }

        let hash = ours
            .index
            .checked_sub(theirs.index)
            .and_then(|age| self.hashes.get(usize::try_from(age).ok()?));
        match hash {
            Some(hash) if *hash == other.hash => Comparison::Equal,
            Some(_) => Comparison::Different,
            None => Comparison::Unknown,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::LeaderId;

    fn at(term: u64, index: u64, hash: u64) -> Checkpoint {
        Checkpoint {
            last: Some(LogId::new(LeaderId { term, node_id: 1 }, index)),
            hash,
        }
    }

    #[test]
    fn only_certain_results_count() {
        let mut history = CheckpointHistory::new(at(1, 10, 100));
        history.push(at(2, 11, 110));

        for (other, expected) in [
            (Checkpoint::default(), Comparison::Unknown),
            (at(1, 9, 0), Comparison::Unknown),
            (at(2, 12, 0), Comparison::Unknown),
            (at(3, 12, 0), Comparison::Unknown),
            (at(1, 10, 100), Comparison::Equal),
            (at(2, 11, 110), Comparison::Equal),
            (at(1, 10, 101), Comparison::Different),
            (at(2, 11, 111), Comparison::Different),
            (at(3, 11, 110), Comparison::Different),
            (at(3, 5, 0), Comparison::Different),
            (at(1, 12, 0), Comparison::Different),
        ] {
            assert_eq!(history.compare(other), expected, "{other:?}");
        }
    }
}
