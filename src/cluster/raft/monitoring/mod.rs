//! What operators see of the group. Nothing here waits for the disk or for the thread of Raft.

pub(super) mod health;
pub(super) mod key_usage;
pub(super) mod lag;
pub(super) mod metrics;
pub(super) mod status;
