//! The facts about its own health that a node sends with each heartbeat.

use compact_str::CompactString;

/// Whether a node can write to its Raft store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreState {
    /// Writes complete.
    #[default]
    Writable,
    /// A write has not completed for seconds. The state ends when the disk answers.
    Stalled,
    /// A write has failed. The state lasts until the node restarts.
    Failed,
    /// The store could not be opened or written when the node started.
    FailedAtStart,
}

/// The contact that a node has had with the Raft leader in the last seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LeaderContact {
    /// The node has heard no leader.
    #[default]
    None,
    /// The node is the leader, and a quorum confirms that.
    Leads,
    /// The node was elected, but no quorum confirms it any more. Followers may still hear it.
    LostQuorum,
    /// The node gets the log from the leader with this main address.
    Follows(CompactString),
}

/// What a node has observed of itself. Each node derives the health of all members from these.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealthReport {
    /// Whether the node can write to its store.
    pub store: StoreState,
    /// Whether the node has a working leader.
    pub leader: LeaderContact,
    /// The index of the last log entry that the node has applied.
    pub applied: u64,
    /// Whether Raft runs on the node, as a voter or a non-voter that has finished joining.
    pub has_joined: bool,
    /// Whether the node answers from its persistent data.
    pub is_recovered: bool,
    /// Whether the serving policy of the node makes it ready for clients.
    pub is_ready: bool,
    /// Whether the node has found that its data is not that of the cluster.
    pub is_untrusted: bool,
    /// Whether the node does not keep up with the entries that other members apply.
    pub is_lagging: bool,
    /// Whether the voters that the node does not reach could form a quorum without it.
    pub is_cut_off: bool,
    /// Whether the node gets its entries or reaches the leader past Raft, because of a broken link
    /// or a store that is behind. What it has applied may be only in its memory.
    pub is_read_replica: bool,
    /// Whether the process of the node gets too little CPU time to keep its timers.
    pub is_starved: bool,
    /// The ports for clients that the node has closed, and cannot open again.
    pub blocked_ports: Vec<u16>,
}

impl HealthReport {
    /// Whether the node leads a quorum, or follows a leader.
    pub fn has_leader(&self) -> bool {
        matches!(
            self.leader,
            LeaderContact::Leads | LeaderContact::Follows(_)
        )
    }
}
