//! What a running Raft and its connections tell each other.

use std::{collections::BTreeMap, sync::atomic::AtomicU64, time::Duration};

use compact_str::CompactString;
use parking_lot::Mutex;
use tokio::{sync::Notify, time::Instant};

/// For so long after its last request, a member counts as waiting for the commit index.
const COMMIT_AWAITED: Duration = Duration::from_millis(100);

/// Openraft creates the connections before it runs, so they cannot refer to it.
#[derive(Default)]
pub(crate) struct RaftSignals {
    /// Notified when the newest snapshot of this node turns out to be damaged.
    pub(crate) snapshot_damaged: Notify,
    /// The log entries before this index are purged, or are about to be.
    pub(crate) first_kept: AtomicU64,
    /// When other members last sent a proposal or a strong read, by their main address.
    member_requests: Mutex<BTreeMap<CompactString, Instant>>,
}

impl RaftSignals {
    /// Records that the member at `address` has a caller, which it can only answer once it learns
    /// of a commit.
    pub(crate) fn record_member_request(&self, address: CompactString) {
        let mut requests = self.member_requests.lock();
        requests.retain(|_, at| at.elapsed() < COMMIT_AWAITED);
        requests.insert(address, Instant::now());
    }

    /// Whether a caller at the member at `address` probably waits for the commit index.
    pub(crate) fn is_commit_awaited(&self, address: &str) -> bool {
        let asked_at = self.member_requests.lock().get(address).copied();
        asked_at.is_some_and(|at| at.elapsed() < COMMIT_AWAITED)
    }
}
