//! The messages between nodes.

use std::sync::Arc;

use compact_str::CompactString;
use roster_model::{
    ClientId, HybridTime, Incarnation, InstanceHealth, Millis, NodeId, PublicationId, PublicationState, SteadyTime,
    Version,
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
    /// The sender took a [`Message::Sync`].
    SyncTaken {
        /// Which.
        number: u64,
    },
    /// All that the sender owns, summed up. Behind all that it had to tell.
    Digest(Digest),
    /// What the sender makes of a digest: nothing differs, or these buckets do.
    Compared {
        /// Which digest.
        number: u64,
        /// Buckets that differ, in order.
        differ: Vec<u8>,
    },
    /// What is in buckets that differ.
    Contents {
        /// Hybrid time of the sender when it looked: whatever it owns and is not there, it did not own then.
        at: HybridTime,
        /// The buckets, in order.
        buckets: Vec<BucketContents>,
    },
    /// The sender lacks these publications, or has others.
    Want {
        /// Which, each with what the sender has; `limits::WANTED` at most.
        wanted: Vec<(PublicationId, Option<Version>)>,
    },
    /// The sender took note that the receiver is about to stop.
    LeaveTaken,
    /// What health checks found out, `limits::HEALTH_STATUSES` at most.
    HealthStatuses(Vec<InstanceHealth>),
    /// The connection of a provider broke behind a proxy. It is not sent again if it is lost.
    ConnectionBroke(ClientId),
}

/// A sign of life.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// Hybrid time of the sender.
    pub time: Millis,
    /// Steady time of the sender.
    pub steady: SteadyTime,
    /// Time of day of the sender, in milliseconds since the Unix epoch.
    pub wall: Millis,
    /// What the sender is about.
    pub phase: Phase,
    /// Members that the sender has not heard of lately.
    pub missed: Vec<NodeId>,
    /// What the sender holds of the receiver.
    pub regard: MemberState,
    /// Main addresses of members that the sender has not heard from, and does not reach.
    pub lacks: Vec<CompactString>,
    /// What the sender knows of those that the receiver lacks, or may know by a former id.
    pub known: Vec<MemberGossip>,
    /// The sum of the hashes of all health statuses that the sender knows.
    pub status_digest: u64,
    /// For how long its copies from the `missed` members may be incomplete, because of an earlier silence.
    pub stale_for: Millis,
}

/// Gossip about a member that the receiver cannot reach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberGossip {
    /// Its main address, as the receiver said it.
    pub address: CompactString,
    /// Who serves there; none when nobody does as far as the sender knows.
    pub life: Option<Incarnation>,
    /// Whether all that the sender knew of its clients was said before this.
    pub told: bool,
}

/// The lifecycle phase of a node. An incarnation goes through them in this order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// It learns what others know and serves nobody yet.
    #[default]
    Loading,
    /// It serves.
    Serving,
    /// It is about to stop.
    Leaving,
}

/// The liveness of a member, as another one sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberState {
    /// Hears it.
    Up,
    /// Has not heard it lately, or is not heard by it.
    Suspect,
    /// Regards it as dead.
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
