//! The messages between nodes.

use std::sync::Arc;

use compact_str::CompactString;
use roster_model::{
    ClientId, HealthReport, HybridTime, Incarnation, InstanceHealth, Millis, NodeId, PublicationId,
    PublicationState, SteadyTime, Version,
};

/// One message.
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    /// The sender is alive.
    Heartbeat(Heartbeat),
    /// States of publications, to be acknowledged by number.
    Sync {
        /// Counted by the sender, for this receiver.
        number: u64,
        /// The states, `limits::SYNC_STATES` at most.
        states: Vec<Arc<PublicationState>>,
    },
    /// Acknowledges a [`Message::Sync`].
    SyncTaken {
        /// The number of the acknowledged message.
        number: u64,
    },
    /// A digest of all publications that the sender owns, for anti-entropy. It is sent after the
    /// sender's pending changes.
    Digest(Digest),
    /// The answer to a digest: the buckets in which the sender's replicas differ, if any.
    Compared {
        /// Which digest.
        number: u64,
        /// Buckets that differ, in order.
        differ: Vec<u8>,
    },
    /// What is in buckets that differ.
    Contents {
        /// The sender's hybrid time when it read the buckets. It did not own a publication at that
        /// time if that is not listed.
        at: HybridTime,
        /// The buckets, in order.
        buckets: Vec<BucketContents>,
    },
    /// Asks for publications that the sender lacks, or has in another state.
    Want {
        /// The publications, each with the version that the sender has; `limits::WANTED` at most.
        wanted: Vec<(PublicationId, Option<Version>)>,
    },
    /// Acknowledges that the receiver is about to stop.
    LeaveTaken,
    /// What health checks found out, `limits::HEALTH_STATUSES` at most.
    HealthStatuses(Vec<InstanceHealth>),
    /// The connection of a provider broke behind a proxy. It is not sent again if it is lost.
    ConnectionBroke(ClientId),
}

impl Message {
    /// The kind of this message, for logs.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Heartbeat(_) => "heartbeat",
            Self::Sync { .. } => "states",
            Self::SyncTaken { .. } => "ack",
            Self::Digest(_) => "digest",
            Self::Compared { .. } => "compared",
            Self::Contents { .. } => "contents",
            Self::Want { .. } => "want",
            Self::LeaveTaken => "leave_ack",
            Self::HealthStatuses(_) => "health_statuses",
            Self::ConnectionBroke(_) => "connection_broke",
        }
    }
}

/// The periodic message by which a node shows that it is alive, and shares its clocks and its view
/// of the members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Hybrid time of the sender.
    pub time: Millis,
    /// Steady time of the sender.
    pub steady: SteadyTime,
    /// Time of day of the sender, in milliseconds since the Unix epoch.
    pub wall: Millis,
    /// Whether the sender is loading, serving or leaving.
    pub phase: Phase,
    /// Members that the sender has not heard of lately.
    pub missed: Vec<NodeId>,
    /// The receiver's status, as the sender's failure detector sees it.
    pub receiver_state: MemberState,
    /// Main addresses of members that the sender has not heard from, and does not reach.
    pub lacks: Vec<CompactString>,
    /// Gossip about the members that the receiver cannot reach, or may know by a former id.
    pub known: Vec<MemberGossip>,
    /// The sum of the hashes of all health statuses that the sender knows.
    pub status_digest: u64,
    /// For how long the sender's replicas from the `missed` members may be incomplete, because of
    /// an earlier outage.
    pub stale_for: Millis,
    /// How many other members the sender has. It tells a starting node whether its own list is
    /// complete.
    pub peer_count: u32,
    /// For how much longer the sender waits for clients to register again, after a restore or a
    /// recovery of its cluster. Zero if it does not wait.
    pub registration_wait: Millis,
    /// The sender's report of its own health. `None` until it has assessed itself.
    pub health: Option<Box<HealthReport>>,
}

/// Gossip about a member that the receiver cannot reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberGossip {
    /// Its main address, as the receiver said it.
    pub address: CompactString,
    /// The incarnation that serves at this address. `None` if the sender knows of none.
    pub incarnation: Option<Incarnation>,
    /// Whether the sender has already relayed all publications of this member that it has.
    pub is_relayed: bool,
}

/// The lifecycle phase of a node. An incarnation goes through them in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// The node loads the publications of the others, and accepts no clients yet.
    #[default]
    Loading,
    /// The node accepts clients.
    Serving,
    /// The node is about to stop.
    Leaving,
}

/// The liveness of a member, as another one sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberState {
    /// The member's heartbeats arrive.
    Up,
    /// Heartbeats have been missing lately, in either direction.
    Suspect,
    /// The member is considered dead.
    #[default]
    Down,
}

/// How many buckets a digest has. Part of the protocol.
pub const DIGEST_BUCKETS: usize = 256;

/// All that a node owns, summed up by bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digest {
    /// Counted by the sender.
    pub number: u64,
    /// `DIGEST_BUCKETS` of them.
    pub buckets: Box<[Bucket]>,
}

/// The publications of one bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bucket {
    /// How many.
    pub count: u32,
    /// Sum of their hashes.
    pub sum: u64,
}

/// Which publications are in one bucket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketContents {
    /// Which bucket.
    pub bucket: u8,
    /// Each with its version and its hash.
    pub states: Vec<(PublicationId, Version, u64)>,
}
