//! Which rules apply to a log entry.
//!
//! A committed entry must have the same effect in every later release, or nodes that apply it with
//! different binaries would diverge. So a rule never changes. A release adds another rule instead,
//! and the cluster version selects it. That version is part of the state, so all nodes switch at
//! the same entry, and only after `finish-upgrade`.

use roster_model::ClusterVersion;

/// The rules that differ between cluster versions. Code that depends on them matches on this type,
/// so a new variant does not compile until each such place has chosen its rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rules {
    /// A publish erases a description that it does not mention. A full history and a full audit
    /// pool evict from their largest owner.
    Version5,
    /// A publish keeps the description. Deleted namespaces and users are evicted first, and the
    /// previous version of a config last.
    Version6,
}

impl Rules {
    /// The rules for the entries that a cluster commits while it has this version.
    pub(super) fn of(version: ClusterVersion) -> Self {
        match version.0 {
            ..=5 => Self::Version5,
            6.. => Self::Version6,
        }
    }
}
