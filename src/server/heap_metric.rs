//! The feature `heap-metric`: counts the bytes that the program has allocated and not freed.
//!
//! Resident memory also has the free blocks that the allocator keeps, which hide a small leak. The
//! statistics of mimalloc have some of them too: it counts a freed block only when a thread next
//! takes or releases the page. With this feature, the allocator in `main.rs` updates a counter that
//! all threads share, which is too slow for the default build.

use std::time::Duration;

use roster_runtime::metrics::Meter;

/// Only the suite `endurance` reads this gauge, so it is not among the documented metrics.
const LIVE_BYTES: &str = "roster_heap_live_bytes";
const PERIOD: Duration = Duration::from_secs(1);

/// Regularly copies the allocator's counter into the metrics of the node. Never completes.
pub async fn publish_regularly(meter: Meter, live_bytes: fn() -> usize) {
    loop {
        meter.gauge(LIVE_BYTES, &[]).set(live_bytes() as f64);
        tokio::time::sleep(PERIOD).await;
    }
}
