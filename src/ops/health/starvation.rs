//! Finds out that the process of a node rarely runs, as under a tight CPU limit or on an overcommitted
//! host. Between its pauses such a node looks healthy.

use std::time::Duration;

/// A timer is late if it fires this long after its deadline. Admission control keeps the load of
/// clients from causing that.
const LATE: Duration = Duration::from_millis(500);
/// A node is starved if so many of its last eight timers were late. One long pause is only one.
const LATE_TIMERS: u32 = 5;

/// Remembers which of the last timers were late.
#[derive(Default)]
pub(crate) struct StarvationDetector {
    /// One bit for each timer, the newest lowest.
    late_timers: u8,
}

impl StarvationDetector {
    /// Records that a timer has fired `delay` after its deadline.
    pub(super) fn observe(&mut self, delay: Duration) {
        self.late_timers = self.late_timers << 1 | u8::from(delay >= LATE);
    }

    pub(super) fn is_starved(&self) -> bool {
        self.late_timers.count_ones() >= LATE_TIMERS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_starved_after(delays: &[u64]) -> bool {
        let mut detector = StarvationDetector::default();
        for &delay in delays {
            detector.observe(Duration::from_millis(delay));
        }
        detector.is_starved()
    }

    #[test]
    fn only_repeated_long_delays_are_starvation_and_it_ends_by_itself() {
        assert!(is_starved_after(&[800; 5]));
        assert!(is_starved_after(&[800, 800, 1, 800, 800, 1, 800]));

        assert!(!is_starved_after(&[1, 60_000, 1]), "a pause");
        assert!(!is_starved_after(&[300; 20]), "a busy machine");
        assert!(!is_starved_after(&[800, 800, 800, 800, 800, 1, 1, 1, 1]));
    }
}
