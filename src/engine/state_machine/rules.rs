//! Which rules apply to a log entry.
//!
//! A committed entry must have the same effect in every later release, or nodes that apply it with
//! different binaries would diverge. So a rule never changes. A release adds another rule instead,
//! and the cluster version selects it. That version is part of the state, so all nodes switch at
//! the same entry, and only after `finish-upgrade`.

use roster_model::ClusterVersion;

use crate::state_machine::apply::Edit;

/// The encoding of a log entry. The rules changed once without a new cluster version, and only the
/// encoding tells those entries apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntryFormat {
    /// Written by 1.0.0-rc.2 or earlier.
    Format6,
    /// Written by any later release.
    Current,
}

/// The rules that differ between cluster versions. Code that depends on them matches on this type,
/// so a new variant does not compile until each such place has chosen its rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rules {
    /// Like `Version5`, but nothing is stored in a reserve, and a full history evicts the oldest
    /// version of its largest namespace. See also `Edit::predates_limits`.
    Format6,
    /// A publish erases a description that it does not mention. A full history and a full audit
    /// pool evict from their largest owner.
    Version5,
    /// A publish keeps the description. Deleted namespaces and users are evicted first, and the
    /// previous version of a config last. The history of a deleted namespace is sealed, and only
    /// admins choose who gets the secrets of a health check.
    Version6,
}

impl Rules {
    /// The rules for an entry that a cluster commits while it has this version.
    pub(super) fn of(format: EntryFormat, version: ClusterVersion) -> Self {
        match (format, version.0) {
            (EntryFormat::Format6, _) => Self::Format6,
            (EntryFormat::Current, ..=5) => Self::Version5,
            (EntryFormat::Current, 6..) => Self::Version6,
        }
    }
}

impl Edit<'_> {
    /// Whether this is an entry of format 6 from before the first raise of the cluster version.
    /// Then fewer origins are remembered, the changed users have no limit, and a config may lose its
    /// data key.
    pub(super) fn predates_limits(&self) -> bool {
        self.rules == Rules::Format6 && !self.state.version().was_raised()
    }
}
