//! The applied state, the log that leads to it, and the version of their format.

pub(super) mod applied;
pub(super) mod checkpoint;
pub(super) mod compaction;
pub(super) mod state_machine;
pub(super) mod version;
