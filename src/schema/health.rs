//! The health of each node, and the verdict for the cluster.

use compact_str::CompactString;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use strum::{Display, VariantArray};

/// The health of the cluster, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterHealth {
    /// Whether the cluster works.
    pub verdict: ClusterVerdict,
    /// How many more voters can fail, whichever they are, without the loss of the quorum.
    pub failure_tolerance: usize,
    /// The main address of the Raft leader. Null if the cluster is read-only.
    pub leader: Option<CompactString>,
    /// The main addresses of the voters. While the voters change there are two sets, and a quorum
    /// is a majority of each.
    pub voter_sets: Vec<Vec<CompactString>>,
    /// All members, beginning with the node that was asked.
    pub nodes: Vec<NodeHealth>,
}

impl ClusterHealth {
    /// The member with this main address.
    pub fn node(&self, address: &str) -> Option<&NodeHealth> {
        self.nodes.iter().find(|node| node.address == address)
    }

    /// Whether the member with this main address has the right to vote. It may be unable to.
    pub fn is_voter(&self, address: &str) -> bool {
        self.voter_sets
            .iter()
            .flatten()
            .any(|voter| voter == address)
    }
}

/// Whether a cluster works.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Display,
    VariantArray,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum ClusterVerdict {
    /// All members are healthy, and reach each other.
    Healthy,
    /// Persistent data can be changed, but a member is not healthy, or a link is broken.
    Degraded,
    /// Persistent data is read-only until the voters have elected a leader.
    NoLeader,
    /// Persistent data is read-only, because too few voters take part.
    #[default]
    NoQuorum,
}

impl ClusterVerdict {
    /// Whether persistent data cannot be changed.
    pub fn is_read_only(self) -> bool {
        matches!(self, Self::NoLeader | Self::NoQuorum)
    }
}

/// The health of a member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeHealth {
    /// Its main address.
    pub address: CompactString,
    /// The most important thing that is wrong with it.
    pub state: HealthState,
    /// Whether it is heard, and can take clients.
    pub ready: bool,
    /// Whether the address server names it.
    pub listed: bool,
    /// Whether it is a voter, and nothing is known that keeps it from voting.
    pub can_vote: bool,
    /// Whether it is known to get the changes of a leader. If not, its persistent data may be old.
    pub has_leader: bool,
    /// The main addresses of the members that it is known not to reach.
    pub unreachable: Vec<CompactString>,
    /// The ports for clients that it cannot open. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blocked_ports: Vec<u16>,
}

/// The state of a member. If several apply, it has the most serious one.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    Display,
    VariantArray,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum HealthState {
    /// Nobody hears it, and it counts as dead.
    Down,
    /// Nobody hears it, but no majority of the voters has confirmed that.
    Unreachable,
    /// It runs, but its link with the node that was asked is broken.
    Suspect,
    /// It is about to stop.
    Stopping,
    /// It rejects its persistent data, which is not that of the cluster.
    Untrusted,
    /// Its store has failed. It does not vote until it is repaired and restarted.
    StoreFailed,
    /// Its disk does not answer. It does not vote meanwhile.
    StoreStalled,
    /// Its process gets too little CPU time, so it answers late.
    Starved,
    /// It loads the instances of the other nodes.
    Starting,
    /// It is not a full member of the Raft group yet.
    Joining,
    /// It cannot open its gRPC or DNS port, usually because another process has taken it.
    PortBlocked,
    /// The voters that it does not reach could form a quorum without it.
    CutOff,
    /// It hears no leader.
    NoLeader,
    /// It lacks changes that other members have applied.
    CatchingUp,
    /// Its link with the leader is broken, or its store is behind. It may have changes only in
    /// memory.
    ReadReplica,
    /// Nothing is wrong with it.
    Healthy,
    /// It runs another release, and does not report its health in a form that is known here.
    #[default]
    #[serde(other)]
    Unknown,
}
