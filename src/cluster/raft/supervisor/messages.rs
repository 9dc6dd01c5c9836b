//! The inputs and the outputs of the supervisor.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

use compact_str::CompactString;
use roster_model::{ClusterVersion, Tick};
use roster_store::{
    state::checkpoint::Checkpoint,
    types::{RaftMember, StoredMembership, Vote},
};

use super::{
    duties::Duty,
    facts::{MemberFacts, Usage},
    failover::{CandidateRank, ProbeEnd},
    peers::{Answers, PeerStatus, Query},
};
use crate::raft::error::RaftFailure;

/// Something that has happened, or the end of an [`Action`].
pub(crate) enum Event {
    // The start and the stop.
    /// The directory has no identity. `is_retired` says that the group has removed this node.
    NoIdentity { is_retired: bool },
    /// The store is open, and the registry shows its state.
    Opened(StoredMarks),
    /// Raft has started.
    Started(Box<MemberFacts>),
    /// The directory has another identity than before.
    IdentityStored,
    /// The store or Raft has failed, or could not start.
    Failed(RaftFailure),
    /// The server stops.
    Stop,

    // This node.
    /// The current state of the running Raft.
    Raft(Box<MemberFacts>),
    /// Ignored unless Raft runs.
    Member(MemberEvent),
    /// The index that this node has `applied`, and the `newest` one that other members report.
    Progress { at: Tick, applied: u64, newest: u64 },
    /// A request of the leader has revealed that the data of this node is wrong.
    Contradicted(Contradiction),
    /// The result of recording [`Finding::RolledBack`].
    RollbackRecorded(io::Result<()>),
    /// The clients of a restored cluster have had the time to register again.
    RestoreFinished,

    // Other nodes.
    /// The end of [`Action::Poll`].
    Polled(Answers, Usage),
    /// The node at `address`, which has data of `group`, has asked for the status of this node.
    Called {
        address: CompactString,
        group: u128,
        invites: bool,
    },
    /// The end of [`Action::Join`], [`Action::CreateIdentity`] or [`Action::Found`], with the
    /// reason for the operator if a member has rejected this node.
    AttemptEnded(Option<String>),

    // The read replica.
    /// It has applied entries, which name these members.
    Fetched(Arc<StoredMembership>),
    /// It has applied all that the leader had committed, while Raft does not run.
    ReplicaCaughtUp,
    /// It has found no source while Raft does not run.
    NoSource {
        group: u128,
        has_quorum: bool,
        /// The answers from other groups.
        foreign: Vec<PeerStatus>,
        usage: Usage,
    },
    /// It has found that the group has this cluster version.
    ClusterVersion(ClusterVersion),
    /// It has found that the group has removed this node.
    Removed,
    /// It cannot follow, because it cannot decode its source, or the failed Raft has not stopped.
    CannotFollow,
}

/// An event for the rules of a running Raft.
pub(crate) enum MemberEvent {
    /// Raft has given a vote to the store, or that vote has become durable.
    VoteSaved,
    /// The end of [`Action::Lead`].
    DutyEnded(Duty),

    /// The leader of `vote` has sent entries or a heartbeat.
    Append {
        vote: Vote,
        /// How long the leader had waited for its disk.
        sync_wait: Duration,
        /// Whether a large transfer to this node was under way.
        is_link_busy: bool,
    },
    /// Something was late at this node, or another voter doubts the leader.
    LeaderSuspected,
    /// A connection to some member has failed.
    ConnectionFailed,
    /// The end of [`Action::ProbeLeader`] or [`Action::ProbeVoter`].
    Probed(ProbeEnd),
    /// The end of [`Action::AwaitLeader`].
    LeaderAwaited { vote: Vote, has_answered: bool },
    /// The end of [`Action::AskCommitIndex`].
    CommitIndex {
        point: Option<CommitPoint>,
        /// Without an answer: the main addresses of the members that report that they are ready and
        /// have a leader.
        working: Vec<CompactString>,
    },
    /// The end of [`Action::Reach`].
    Reached {
        /// Whether the state is that of the leader.
        agrees: bool,
        /// Whether it has any value that a cluster does not write by itself.
        has_user_data: bool,
    },

    /// Whether the read replica copies from a member that is ahead, for lack of a leader.
    Copying(bool),
}

impl From<MemberEvent> for Event {
    fn from(event: MemberEvent) -> Self {
        Self::Member(event)
    }
}

/// What earlier runs have recorded in the directory.
#[derive(Clone, Debug, Default)]
pub(crate) struct StoredMarks {
    pub(crate) is_diverged: bool,
    /// The members whose state differed from that of this node.
    pub(crate) differing: Vec<CompactString>,
    /// Whether the group has had ephemeral instances.
    pub(crate) is_in_use: bool,
    /// Whether the group comes from a restore or a recovery, and has not waited for its clients.
    pub(crate) is_restored: bool,
    /// The members before a recovery, while this node still waits for them.
    pub(crate) former_members: Option<BTreeSet<CompactString>>,
}

/// How the log of the leader contradicts the data of this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contradiction {
    /// This node has applied other entries.
    OtherEntries,
    /// This node is missing entries that it has acknowledged.
    LostEntries,
}

/// The leader's answer to a read: a state is current once it has applied `index`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct CommitPoint {
    pub(crate) index: u64,
    /// What the leader had applied when it answered, for a comparison with the local state.
    pub(crate) leader_applied: Checkpoint,
}

/// Work for the driver. It performs actions in order.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    // The driver finishes these before it goes on.
    /// Reads the identity, and opens the store. Cancels all work in progress. A store without data
    /// `is_cleared` first if it names a former identity.
    Load { is_cleared: bool },
    /// Starts Raft on the open store.
    StartRaft,
    /// Shuts Raft down. Cancels all work in progress.
    StopRaft,
    /// Writes a finding to the directory, so that a restart does not undo it.
    Record(Finding),
    /// Switches openraft's election timeout on or off.
    SetElections(bool),
    /// Switches all of openraft's timers on or off.
    SetTimers(bool),

    // These run in the background.
    /// Writes a note to the directory. Nothing waits for the disk.
    Remember(Note),
    /// Asks these nodes for their status.
    Poll(Vec<Query>),
    /// Calls these nodes, so that they learn that this node has data. The answers are ignored.
    Announce(Vec<Query>),
    /// Asks the node at this address to add this node to its group.
    Join(CompactString),
    /// Stores an identity with this member id in a new, random group.
    CreateIdentity(u64),
    /// Initializes Raft with these members.
    Found(BTreeMap<u64, RaftMember>),
    /// Starts an election without waiting for the timeout.
    Elect,
    /// Asks the leader for its commit index.
    AskCommitIndex,
    /// Waits until this node has applied the log up to here.
    Reach(CommitPoint),
    /// Waits until the clients of a restored cluster have had the time to register again.
    AwaitRegistrations,
    /// Asks the leader of `vote` for a read index, within the timeout of a probe.
    ProbeLeader { vote: Vote, address: CompactString },
    /// Like `ProbeLeader`, without that timeout.
    AwaitLeader { vote: Vote, address: CompactString },
    /// Asks another voter whether it supports this node against the leader of `vote`.
    ProbeVoter {
        vote: Vote,
        voter: (u64, CompactString),
        rank: CandidateRank,
        has_doubts: bool,
    },
    /// Starts an election as if the leader of this vote had handed over to this node.
    Depose(Vote),
    /// Does work that only the leader can do.
    Lead(Duty),
    /// Applies the committed entries of other members in memory, in place of a failed Raft.
    FollowAsReplica,
}

/// A finding that must outlast a restart.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Finding {
    /// The group has removed this node.
    Removed,
    /// The next start must set the data aside, and join the members at these addresses.
    RolledBack(Vec<CompactString>),
    /// This node is a member, so a rejoin after a rollback is over.
    Joined,
    /// The data differs from that of the quorum.
    Diverged,
    /// The data differs from that of these members. The list may be empty.
    StatesDiffer(Vec<CompactString>),
}

/// A note that should outlast a restart, but that the node can learn again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Note {
    /// The group has had ephemeral instances.
    InUse,
    /// The members from before a recovery are no longer invited.
    InvitationsEnded,
}
