//! Limits the queries per second of each source address.
//!
//! The table has a fixed size. Sources that share a slot also share the limit, which is rare and
//! does no harm below the limit.

use std::{
    hash::{BuildHasher as _, RandomState},
    net::IpAddr,
    sync::atomic::{AtomicU64, Ordering},
};

use roster_model::Tick;
use roster_runtime::Source;

/// Slots in the table. It takes 512 KiB.
const SLOTS: usize = 64 * 1024;

pub(super) struct SourceRateLimit {
    limit: u32,
    /// The second in the upper half, and the queries in that second in the lower half.
    counts: Vec<AtomicU64>,
    hasher: RandomState,
}

impl SourceRateLimit {
    /// Allows each source `limit` queries in a second. `None` means no limit.
    pub(super) fn new(limit: Option<u32>) -> Self {
        let slots = if limit.is_some() { SLOTS } else { 0 };
        let counts = std::iter::repeat_with(AtomicU64::default)
            .take(slots)
            .collect();
        Self {
            limit: limit.unwrap_or_default(),
            counts,
            hasher: RandomState::new(),
        }
    }

    /// Counts a query, and returns whether it may be answered.
    pub(super) fn allows(&self, from: IpAddr, now: Tick) -> bool {
        if self.counts.is_empty() {
            return true;
        }
        let slot = &self.counts[self.hasher.hash_one(Source::from(from)) as usize % SLOTS];
        let second = (now.0 / 1_000) << 32;
        let counted = |count: u64| {
            if count >> 32 == second >> 32 {
                count + 1
            } else {
                second + 1
            }
        };
        let before = slot.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |count| {
            Some(counted(count))
        });
        let (Ok(before) | Err(before)) = before;
        counted(before) as u32 <= self.limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_over_the_limit_waits_for_the_next_second_and_stops_nobody_else() {
        let limit = SourceRateLimit::new(Some(3));
        let allowed = |from: &str, now| {
            (0..5)
                .filter(|_| limit.allows(from.parse().expect("an IP"), Tick(now)))
                .count()
        };
        assert_eq!(allowed("10.0.0.1", 5_000), 3);
        assert_eq!(allowed("10.0.0.1", 5_999), 0);
        assert_eq!(allowed("::ffff:10.0.0.1", 5_999), 0, "the same address");
        assert_eq!(allowed("10.0.0.1", 6_000), 3);
        assert_eq!(
            allowed("2001:db8::1", 6_000) + allowed("2001:db8::2", 6_000),
            3,
            "the same network"
        );
        assert_eq!(
            (0..100)
                .filter(|_| SourceRateLimit::new(None).allows([10, 0, 0, 1].into(), Tick(0)))
                .count(),
            100
        );
    }
}
