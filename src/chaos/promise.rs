//! The promises of a cluster, and their deadlines (`docs/development/chaos.md`).
//!
//! All times are in seconds. They repeat the documented defaults on purpose: if they came from the
//! nodes' settings or code, a slower node would move its own deadline.

use std::time::Duration;

use clap::ValueEnum;
use serde::Serialize;

/// Until a change has reached a subscriber or a config listener.
pub(crate) const PUSH_DEADLINE: f64 = 2.0;
/// Until a write succeeds, once there is a quorum.
pub(crate) const WRITE_DEADLINE: f64 = 10.0;
/// What a ghost's deadline adds to the detection time and the lease.
pub(crate) const GHOST_MARGIN: f64 = 5.0;
/// `node_down_lease` and `reconnect_lease` of the Java SDK, whose name the dying providers have.
pub(crate) const NODE_DOWN_LEASE: f64 = 30.0;
const RECONNECT_LEASE: f64 = 10.0;
/// `keepalive_interval`, `unstable_connection_scan` and `unstable_connection_detection_timeout`.
const SILENCE_DETECTION: f64 = 20.0 + 3.0 + 5.0;
/// Until an instance without heartbeats is unhealthy, and the same while a node is silent.
pub(crate) const HEARTBEAT_TIMEOUT: f64 = 15.0;
pub(crate) const HEARTBEAT_LEASE: f64 = 65.0;
/// Until an instance without heartbeats is unhealthy, however many faults follow each other.
pub(crate) const LONGEST_HEARTBEAT_HOLD: f64 = 150.0;
/// How long a cut-off node keeps the instances of the other nodes.
pub(crate) const CUT_OFF_HOLD: f64 = 180.0;
/// `provider_suspect_timeout`, and the wait of a node with few clients until it has heard another
/// one.
const SUSPICION: f64 = 8.0 + 4.0;
/// Until a node has noticed that a suspected provider answers again.
const SUSPICION_SCAN: f64 = 1.0;

/// Whether a run holds the cluster to its deadlines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Timing {
    Judged,
    /// The machines are known to be too slow, so only loss and recovery count.
    Ignored,
}

impl Timing {
    /// How long to wait for something that takes at most `usual` on an ordinary machine.
    pub(crate) fn timeout(self, usual: Duration) -> Duration {
        match self {
            Self::Judged => usual,
            Self::Ignored => usual * 5,
        }
    }

    /// How long a client pauses between two requests, if it pauses for `usual` on an ordinary
    /// machine. At the usual rate, three nodes on one emulated processor commit almost no write.
    pub(crate) fn pause(self, usual: Duration) -> Duration {
        match self {
            Self::Judged => usual,
            Self::Ignored => usual * 10,
        }
    }
}

/// The promises that a cluster must keep. The report prints their descriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Promise {
    /// Writes of each kind succeed soon after there is a quorum.
    Available,
    /// Changes reach subscribers and config listeners in time.
    Fresh,
    /// Dead providers leave service discovery in time.
    NoGhosts,
    /// Live providers are listed and healthy.
    Discoverable,
    /// Nodes that report healthy can serve, and none discards its data.
    Honest,
    /// No acknowledged config or persistent instance is lost.
    Durable,
    /// Writes, compare-and-set and strong reads are linearizable.
    Linearizable,
    /// In the end all nodes have the same, right data.
    OneView,
    /// No subscriber gets an older version of an instance after a newer one.
    NeverBack,
    /// Each subscriber has the right lists in the end.
    FinalPush,
    /// Memory, disk and open files of the nodes stay below a limit.
    Bounded,
    /// No node exits, panics, or logs an error that no fault explains.
    Healthy,
    /// After each fault the nodes become ready again.
    Recovers,
    /// Each requested fault really happened.
    Covered,
}

/// Something that must happen within a deadline. The report prints the descriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Deadline {
    /// A config is written.
    ConfigWrite,
    /// A persistent instance is written.
    PersistentWrite,
    /// An instance is registered over gRPC.
    GrpcWrite,
    /// An instance is registered over HTTP.
    HttpWrite,
    /// A changed instance is pushed.
    EphemeralPush,
    /// A changed persistent instance is pushed.
    PersistentPush,
    /// A changed config reaches a listener.
    ConfigPush,
    /// A deregistered instance is gone.
    Deregistered,
    /// A killed provider is gone.
    Killed,
    /// A provider without heartbeats is gone.
    HeartbeatsStopped,
    /// A frozen provider is gone.
    Frozen,
    /// A frozen provider is not offered.
    Suspected,
    /// A resumed provider is healthy.
    Resumed,
}

impl Deadline {
    /// The length of the deadline.
    pub(crate) fn seconds(self) -> f64 {
        match self {
            Self::ConfigWrite | Self::PersistentWrite | Self::GrpcWrite | Self::HttpWrite => {
                WRITE_DEADLINE
            }
            Self::EphemeralPush | Self::PersistentPush | Self::ConfigPush | Self::Deregistered => {
                PUSH_DEADLINE
            }
            // The node sees the end of the connection at once, and gives no lease.
            Self::Killed => GHOST_MARGIN,
            Self::HeartbeatsStopped => HEARTBEAT_TIMEOUT + GHOST_MARGIN,
            Self::Frozen => SILENCE_DETECTION + RECONNECT_LEASE + GHOST_MARGIN,
            Self::Suspected => SUSPICION + GHOST_MARGIN,
            Self::Resumed => SUSPICION_SCAN + PUSH_DEADLINE,
        }
    }

    /// The promise that a missed deadline breaks.
    pub(crate) fn promise(self) -> Promise {
        match self {
            Self::ConfigWrite | Self::PersistentWrite | Self::GrpcWrite | Self::HttpWrite => {
                Promise::Available
            }
            Self::EphemeralPush | Self::PersistentPush | Self::ConfigPush | Self::Deregistered => {
                Promise::Fresh
            }
            Self::Killed | Self::HeartbeatsStopped | Self::Frozen | Self::Suspected => {
                Promise::NoGhosts
            }
            Self::Resumed => Promise::Discoverable,
        }
    }

    /// Whether only a registry that suspects silent providers can meet the deadline.
    pub(crate) fn needs_suspicion(self) -> bool {
        matches!(self, Self::Suspected | Self::Resumed)
    }

    /// Whether the change goes through Raft, and so depends on a leader and a quorum.
    pub(crate) fn needs_quorum(self) -> bool {
        matches!(
            self,
            Self::ConfigWrite | Self::PersistentWrite | Self::PersistentPush | Self::ConfigPush
        )
    }
}

/// A documented reason why something late or missing breaks no promise. The report prints the
/// descriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Exemption {
    /// A write or a push waited for a node with a fault.
    FaultOnPath,
    /// A persistent change waited for a quorum.
    NoQuorum,
    /// A persistent change waited for a leader with a fault, or for its successor.
    LeaderFault,
    /// A dead provider got a lease, because a node had a fault.
    NodeLease,
    /// A living provider was out of reach for longer than its lease.
    LeaseRanOut,
    /// All nodes had stopped, and the node of a living provider returned late.
    LateReturn,
    /// A node joined as a new member, because its data was removed or damaged.
    DataLost,
    /// The machine that runs this command stalled.
    MachineStalled,
}
