//! The cluster version: which kinds of Raft entries all members understand. It follows that of
//! etcd.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A set of kinds and fields of Raft data, and the rules by which entries are applied. Each version
/// allows the data of the earlier ones. That of a cluster only grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The version at which each log begins. A new cluster has it until all of its members have
    /// answered the leader, which usually takes a moment. It allows the same data as `OLDEST`.
    pub const FIRST: Self = Self(1);
    /// The oldest version to which a cluster can be raised.
    pub const OLDEST: Self = Self(5);
    /// The newest that this binary understands. `docs/reference/compatibility.md` lists them all.
    pub const NEWEST: Self = Self(6);

    /// Whether the cluster has left [`Self::FIRST`].
    pub fn was_raised(self) -> bool {
        self > Self::FIRST
    }
}

impl Default for ClusterVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

/// Data has a cluster version that only development builds have used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "the data has cluster version {0}, which is from before the first release of Roster and is \
     not supported. Nothing was changed. Export the data with the build that wrote it, and start \
     with an empty data directory (docs/reference/compatibility.md)"
)]
pub struct DataTooOld(pub ClusterVersion);

impl DataTooOld {
    /// Fails if `data` was raised to a version below [`ClusterVersion::OLDEST`]. Data that was
    /// never raised passes, because each new cluster begins like that.
    pub fn check(data: ClusterVersion) -> Result<(), Self> {
        if data.was_raised() && data < ClusterVersion::OLDEST {
            return Err(Self(data));
        }
        Ok(())
    }
}

/// A binary does not understand the data of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error(
    "the data has cluster version {data}, and the binary understands only versions up to \
     {binary}. Use a newer release of Roster, or restore a backup from before the upgrade \
     (docs/reference/compatibility.md)"
)]
pub struct BinaryTooOld {
    /// The version of the data.
    pub data: ClusterVersion,
    /// The newest version that the binary understands.
    pub binary: ClusterVersion,
}

impl BinaryTooOld {
    /// Fails if `data` is newer than `binary`.
    pub fn check(data: ClusterVersion, binary: ClusterVersion) -> Result<(), Self> {
        if data > binary {
            Err(Self { data, binary })
        } else {
            Ok(())
        }
    }
}
