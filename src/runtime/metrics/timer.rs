//! Counts and adds durations, since the start and for the last minutes.

use std::time::Duration;

use tokio::time::Instant;

/// Length of one window. The "last minutes" are the current window and the one before.
const WINDOW: Duration = Duration::from_secs(60);

/// The sum of some durations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sum {
    pub count: u64,
    pub total: Duration,
    pub longest: Duration,
}

/// Adds up durations in constant memory.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timer {
    all: Sum,
    /// The current window, and the one before it.
    windows: [Sum; 2],
    since: Instant,
    untaken: Sum,
}

impl Sum {
    fn add(&mut self, other: Self) {
        self.count += other.count;
        self.total += other.total;
        self.longest = self.longest.max(other.longest);
    }
}

impl Timer {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            all: Sum::default(),
            windows: Default::default(),
            since: now,
            untaken: Sum::default(),
        }
    }

    /// Adds one duration to the totals and to the current window.
    pub(super) fn record(&mut self, now: Instant, took: Duration) {
        self.rotate_windows(now);
        let one = Sum {
            count: 1,
            total: took,
            longest: took,
        };
        self.all.add(one);
        self.untaken.add(one);
        self.windows[0].add(one);
    }

    /// The count, sum and maximum of all durations since the timer was created.
    pub(super) fn all(&self) -> Sum {
        self.all
    }

    /// Returns the count, sum and maximum of the durations since the last call, and resets them.
    /// The results of `all` and `lately` are not affected.
    pub(super) fn take(&mut self) -> Sum {
        std::mem::take(&mut self.untaken)
    }

    /// The count, sum and maximum of the durations of the last one to two minutes: the current
    /// window and the window before it.
    pub(super) fn lately(&mut self, now: Instant) -> Sum {
        self.rotate_windows(now);
        let [mut sum, before] = self.windows;
        sum.add(before);
        sum
    }

    /// Starts a new window if the current window has ended, and drops windows that are too old.
    fn rotate_windows(&mut self, now: Instant) {
        let over = now.duration_since(self.since).as_secs() / WINDOW.as_secs();
        if over > 0 {
            let before = if over == 1 {
                self.windows[0]
            } else {
                Sum::default()
            };
            self.windows = [Sum::default(), before];
            self.since += Duration::from_secs(over * WINDOW.as_secs());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_durations_count_only_in_the_total() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let sum = |count, total, longest| Sum {
            count,
            total: Duration::from_millis(total),
            longest: Duration::from_millis(longest),
        };
        let mut timer = Timer::new(start);
        assert_eq!(timer.lately(at(0)), Sum::default());
        timer.record(at(59), Duration::from_millis(30));
        timer.record(at(61), Duration::from_millis(10));
        assert_eq!(timer.lately(at(119)), sum(2, 40, 30));
        assert_eq!(timer.lately(at(120)), sum(1, 10, 10));
        assert_eq!(timer.lately(at(1_000)), Sum::default());
        assert_eq!(timer.all(), sum(2, 40, 30));
    }
}
