//! Estimates how much memory a node needs, and returns free memory to the system.
//!
//! mimalloc returns memory only while a thread allocates much. So a node would keep its peak for as
//! long as it is idle.

use std::{cell::Cell, time::Duration};

use tokio::time::Instant;

const PERIOD: Duration = Duration::from_secs(5);
/// How far a burst of large writes raises the working set, through the buffers of the database.
const WRITE_BURST_BYTES: u64 = 48 << 20;

/// The memory limit of a cgroup, and how much of it is in use.
#[derive(Clone, Copy, Debug)]
pub struct MemoryLimit {
    /// The bytes above which the kernel kills or throttles the node.
    pub limit: u64,
    /// The bytes of all processes under the limit, without the caches that the kernel can reclaim.
    pub working_set: u64,
}

impl MemoryLimit {
    /// The bytes that are left below the limit.
    pub fn available(&self) -> u64 {
        self.limit.saturating_sub(self.working_set)
    }

    /// The lowest safe limit for a node whose persistent data has `state_bytes`. `roster doctor`
    /// and the alert warn below it. `docs/design/load.md` has the reasons.
    ///
    /// Peaks come faster than any scrape, so there must be room for them in advance: for a burst of
    /// writes or of clients, and for the second copy of the data that a snapshot or an export makes.
    pub fn required(&self, state_bytes: u64) -> u64 {
        let burst = WRITE_BURST_BYTES.max(self.working_set / 4);
        self.working_set + burst + state_bytes
    }
}

thread_local! {
    static LAST: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Makes the allocator give this thread's free memory back to the operating system, at most once in
/// 5 s per thread. Call it before a thread parks; otherwise an idle node would keep its peak
/// memory.
pub fn release_memory() {
    let now = Instant::now();
    if LAST.get().is_none_or(|last| now - last >= PERIOD) {
        LAST.set(Some(now));
        mimalloc::collect(true);
    }
}
