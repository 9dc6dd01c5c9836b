//! What operators see of the group. A node must be able to report that its disk hangs, so no reader
//! here waits for the disk or for the thread of Raft.

pub(super) mod disk_scan;
pub(super) mod health;
pub(super) mod metrics;
pub(super) mod status;
