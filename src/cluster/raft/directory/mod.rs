//! The small files in the Raft directory of a node, beside its store.

pub(super) mod identity;
pub(super) mod key_usage;
pub(super) mod quarantine;
pub(super) mod version;
