//! When the disk of a member counts as hanging (`docs/design/storage.md`).
//!
//! Raft alone does not notice that. A leader still sends heartbeats although it answers no write,
//! so its followers depose it (`elections/`). A follower applies nothing, so it goes on as a read
//! replica (`read_replica.rs`). Raft keeps running meanwhile: unlike a failed sync, a late one
//! loses nothing, so the member needs no restart when its disk returns.

use std::time::Duration;

use crate::raft::{group::RunningRaft, members::bootstrap::NodeStatus};

/// When a sync has waited this long, writes that depend on it are about to fail.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(2);
/// When a sync has waited this long, the node rejects the requests of Raft. The leader's retries
/// would otherwise pile up in its memory.
pub(crate) const REJECT_AFTER: Duration = Duration::from_secs(10);

impl NodeStatus {
    /// Whether its disk is stalled, or was a moment ago. It answers, but no quorum can count on it.
    pub(crate) fn is_stalled(&self) -> bool {
        self.sync_latency >= STALLED_AFTER
    }
}

impl RunningRaft {
    /// Whether a sync has waited so long that this member is of no use for a write or an election.
    pub(crate) fn is_stalled(&self) -> bool {
        self.log.sync_latency().current() >= STALLED_AFTER
    }
}
