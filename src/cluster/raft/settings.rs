//! What a node is started with.

use std::{
    path::PathBuf,
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use compact_str::CompactString;
use roster_model::{ClusterVersion, NodeId, Suffrage};
use roster_store::encryption::KeyRing;
use xxhash_rust::xxh3::xxh3_64;

use crate::raft::directory::identity::IdentityFile;

/// Times and sizes of the raft group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftSettings {
    /// How long a caller waits for a write. SDKs give up after 3 s.
    pub write_timeout: Duration,
    /// Pause between the leader's heartbeats.
    pub heartbeat: Duration,
    /// Election timeout. Each follower draws a random one between these two.
    pub election: (Duration, Duration),
    /// Number of log entries after which a node makes a snapshot of a small state
    /// (`driver/compaction.rs`).
    pub snapshot_entries: u64,
    /// Number of entries that stay in the log after a snapshot, so that a follower that was away
    /// briefly needs no snapshot.
    pub kept_entries: u64,
    /// How long a node that starts and finds no leader refuses to answer from data that may be old.
    pub recovery: Duration,
    /// How long no member must have reached a non-voter before the leader evicts it.
    pub non_voter_timeout: Duration,
    /// Whether this node may join without a key although the members encrypt their data.
    pub join_unencrypted: bool,
    /// Seed for elections, pauses and proposal ids. Must differ in each run of each node. Random if
    /// none is given.
    pub seed: Option<u64>,
    /// The newest cluster version that this node understands. Only tests pretend another one than
    /// that of the binary.
    pub newest_version: ClusterVersion,
}

impl RaftSettings {
    /// The recommended settings. The group replaces a silent leader within about 2 s.
    pub const DEFAULT: Self = Self {
        write_timeout: Duration::from_millis(2_500),
        heartbeat: Duration::from_millis(200),
        election: (Duration::from_millis(650), Duration::from_millis(975)),
        snapshot_entries: 20_000,
        kept_entries: 10_000,
        recovery: Duration::from_secs(5),
        non_voter_timeout: Duration::from_secs(300),
        join_unencrypted: false,
        seed: None,
        newest_version: ClusterVersion::NEWEST,
    };
}

/// Where a node keeps its data, and how it finds its group at the first start.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// Directory of the group's data.
    pub dir: PathBuf,
    /// The keys for that data, and for backups.
    pub keys: KeyRing,
    /// Sorted main addresses. If `is_initial_member`: all nodes that bootstrap the group together,
    /// this one included. Otherwise: members that this node asks to join.
    pub seeds: Vec<CompactString>,
    /// Whether the seeds may found a new group.
    pub is_initial_member: bool,
    /// Whether anybody could join with a secret from the documentation. Then this node founds no
    /// group, but still joins an existing one.
    pub accepts_published_secret: bool,
    /// Whether this node asks to join as a voter. Once it is a member, the group decides that.
    pub suffrage: Suffrage,
}

/// All that stays the same while the process of a node runs.
pub(crate) struct Profile {
    /// Main address of this node.
    pub(crate) address: CompactString,
    /// Id of the data directory. A node whose directory was emptied gets another one.
    pub(crate) disk_id: NodeId,
    pub(crate) bootstrap: Bootstrap,
    pub(crate) settings: RaftSettings,
}

impl Profile {
    pub(crate) fn identity_file(&self) -> IdentityFile {
        IdentityFile::new(&self.bootstrap.dir)
    }

    /// The nodes that bootstrap the group together. Empty if this node joins a group.
    pub(crate) fn initial_members(&self) -> &[CompactString] {
        if self.bootstrap.is_initial_member {
            &self.bootstrap.seeds
        } else {
            &[]
        }
    }

    /// Whether this node encrypts its data.
    pub(crate) fn has_key(&self) -> bool {
        self.bootstrap.keys.primary_id().is_some()
    }

    /// Whether this node must stay out of a cluster that encrypts its data.
    pub(crate) fn lacks_key(&self) -> bool {
        !self.has_key() && !self.settings.join_unencrypted
    }
}

/// Random factors for pauses, so that nodes do not retry at the same moments.
pub(crate) struct Jitter(AtomicU64);

impl Jitter {
    pub(crate) fn new(seed: u64) -> Self {
        Self(AtomicU64::new(seed))
    }

    /// A number between 0.5 and 1.5.
    pub(crate) fn factor(&self) -> f64 {
        let number = self.0.fetch_add(1, Ordering::Relaxed);
        0.5 + f64::from((xxh3_64(&number.to_le_bytes()) >> 32) as u32) / f64::from(u32::MAX)
    }
}
