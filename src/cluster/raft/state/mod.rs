//! When the log is compacted, and when the cluster version is raised.

pub(super) mod compaction;
pub(super) mod version;
