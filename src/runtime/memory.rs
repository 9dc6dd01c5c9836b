//! Returns free memory to the system.
//!
//! mimalloc does that only while a thread allocates much. So a node would keep its peak for as long
//! as it is idle.

use std::{cell::Cell, time::Duration};

use tokio::time::Instant;

const PERIOD: Duration = Duration::from_secs(5);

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
