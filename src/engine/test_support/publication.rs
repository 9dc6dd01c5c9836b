//! Publications for tests that fill a registry directly.

use std::sync::atomic::{AtomicU64, Ordering};

use roster_model::{HybridTime, Publication, Published, SteadyTime};

/// A publication without heartbeats that is newer than all that this function returned before.
pub fn newest_publication(content: Published) -> Publication {
    static LAST: AtomicU64 = AtomicU64::new(0);
    Publication {
        published: HybridTime(LAST.fetch_add(1, Ordering::Relaxed)),
        rank: SteadyTime::default(),
        beating: false,
        suspected_at: None,
        content,
    }
}
