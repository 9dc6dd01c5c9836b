//! The cluster version: which kinds of Raft entries all members understand. It follows that of
//! etcd.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A set of kinds and fields of Raft data. Each version includes the earlier ones. That of a
/// cluster only grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// That of Roster 0.1.0, and of each cluster before its first raise.
    pub const FIRST: Self = Self(1);
    /// Adds origins, and their instances in messages between nodes.
    pub(crate) const ORIGINS: Self = Self(2);
    /// Adds non-voters, and deduplicates the proposals of more nodes.
    pub const NON_VOTERS: Self = Self(3);
    /// That of Roster 0.2.0. It adds encryption at rest, single sign-on, and the time of the last
    /// backup.
    pub const ENCRYPTION: Self = Self(4);
    /// The newest that this binary understands. `docs/reference/compatibility.md` lists them all.
    pub const NEWEST: Self = Self::ENCRYPTION;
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
