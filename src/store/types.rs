//! The types that openraft is configured with, and short names for them.

use std::fmt;

use bytes::Bytes;
use compact_str::CompactString;
use openraft_rt::deterministic_rng::DeterministicRng;
use openraft_rt_tokio::TokioRuntime;
use roster_model::{NodeId, Outcome, Suffrage};

openraft::declare_raft_types!(
    /// The async runtime draws random numbers from a seed, so that the simulation can repeat a run.
    /// All tasks of raft must be spawned within `DeterministicRng::scope`.
    pub TypeConfig:
        D = RaftCommand,
        R = Option<Outcome>,
        NodeId = u64,
        Node = RaftMember,
        AsyncRuntime = DeterministicRng<TokioRuntime>,
);

/// An encoded proposal with its id. `roster_wire::raft::decode_command` decodes it.
#[derive(Clone, PartialEq, Eq)]
pub struct RaftCommand(pub Bytes);

/// A member of the group. Non-voters, and members that do not vote yet, are learners in openraft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftMember {
    /// Its main address.
    pub address: CompactString,
    /// Id of its data directory. A node whose directory was emptied gets another one, and is
    /// another member.
    pub node: NodeId,
    /// Whether it is meant to vote. This tells a non-voter from a learner that waits for its vote.
    pub suffrage: Suffrage,
}

impl RaftMember {
    /// A member that is meant to vote.
    pub fn voter(address: CompactString, node: NodeId) -> Self {
        Self {
            address,
            node,
            suffrage: Suffrage::Voter,
        }
    }
}

impl Default for RaftMember {
    fn default() -> Self {
        Self::voter(CompactString::default(), NodeId(0))
    }
}

impl fmt::Display for RaftMember {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.address)
    }
}

impl fmt::Debug for RaftCommand {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

impl fmt::Display for RaftCommand {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} bytes", self.0.len())
    }
}

/// A vote for a leader in a term, and whether a quorum granted it.
pub type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
/// Term, leader and index of an entry.
pub type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
/// The term and the member that leads in it.
pub type LeaderId = openraft::type_config::alias::LeaderIdOf<TypeConfig>;
/// An entry of the log.
pub type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
/// The members, and which of them vote.
pub type RaftMembership = openraft::Membership<u64, RaftMember>;
/// The members, with the id of the log entry that set them.
pub type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
/// A snapshot: its metadata and its file.
pub type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, crate::SnapshotData>;
/// The state that openraft reports.
pub type RaftMetrics = openraft::RaftMetrics<TypeConfig>;
/// The last log entry that a snapshot contains, and the members at that point.
pub type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
