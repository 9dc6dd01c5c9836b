//! Debouncing: how long changes of one service are merged before a push.
//!
//! The first change of a quiet service is pushed at once. Later ones wait for a window, which is
//! longer if pushes of the service are expensive. Many changes of such a service at once, for
//! example when a thousand clients reconnect, wait until none comes for a while, or until the
//! longest window is over. After a long list subscribers get time to read it: the slowest SDK needs
//! most of a second for 3 MB.

use roster_model::{Millis, Tick};

use crate::push::PushSettings;

/// Changes of one service that are pushed together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Burst {
    /// When the first of them happened.
    pub(super) first: Tick,
    last: Tick,
    changes: u64,
}

impl Burst {
    /// Adds the changes of `later` to this burst, so that one push covers both. Keeps the time of
    /// the earliest change and of the latest.
    pub(super) fn merge(&mut self, later: Self) {
        self.first = self.first.min(later.first);
        self.last = self.last.max(later.last);
        self.changes = self.changes.saturating_add(later.changes);
    }

    /// A burst of a single change that happens at `now`.
    pub(super) fn at(now: Tick) -> Self {
        Self {
            first: now,
            last: now,
            changes: 1,
        }
    }

    /// Merges this burst into the `waiting` one, so that a later push covers both. If none waits,
    /// this burst becomes the waiting one.
    pub(super) fn add_to(self, waiting: &mut Option<Self>) {
        match waiting {
            Some(waiting) => waiting.merge(self),
            None => *waiting = Some(self),
        }
    }
}

/// When a service was pushed to all subscribers, and how long later changes merge.
#[derive(Clone, Copy, Debug)]
pub(super) struct PushThrottle {
    pushed: Tick,
    window: Millis,
    /// The bytes of the longest list that was made since then, sent or not.
    pub(super) longest: usize,
}

/// After a longer list there is a pause of a millisecond for each KiB.
const LONG_BYTES: usize = 1024 * 1024;

impl PushThrottle {
    /// The throttling after a push to all subscribers with `cost` bytes in total. The merge window
    /// grows with the cost, between the configured minimum and maximum.
    pub(super) fn after(now: Tick, cost: u64, settings: &PushSettings) -> Self {
        let window = settings.window.saturating_mul(cost) / settings.storm_bytes.max(1);
        Self {
            pushed: now,
            window: window.min(settings.window_max).max(settings.window),
            longest: 0,
        }
    }

    /// Lengthens the window after a long list was sent, so that slow SDKs can read it before the
    /// next one.
    pub(super) fn sent(&mut self, bytes: usize) {
        if bytes > LONG_BYTES {
            self.window = self.window.max(bytes as Millis / 1024);
        }
    }

    /// When to push a change that happens at `now`: at once, or at the end of the merge window
    /// after the last push.
    pub(super) fn due(&self, now: Tick) -> Tick {
        now.max(self.pushed + self.window)
    }

    /// Until when to delay a push of `cost` bytes in total, so that more changes of a busy service
    /// merge into it. `None` to push now: the service was quiet before, the burst is cheap or has
    /// ended, or the longest window is over.
    pub(super) fn postpone(
        &self,
        now: Tick,
        burst: Burst,
        cost: u64,
        settings: &PushSettings,
    ) -> Option<Tick> {
        let was_quiet = burst.first >= self.pushed + self.window;
        if was_quiet || cost.saturating_mul(burst.changes) <= settings.storm_bytes {
            return None;
        }
        let later = (burst.last + settings.window).min(self.pushed + settings.window_max);
        (later > now).then_some(later)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: PushSettings = PushSettings::DEFAULT;
    const CHEAP: u64 = SETTINGS.storm_bytes;
    const COSTLY: u64 = 100 * SETTINGS.storm_bytes;

    fn burst(first: u64, last: u64) -> Burst {
        Burst {
            first: Tick(first),
            last: Tick(last),
            changes: 1,
        }
    }

    #[test]
    fn a_service_takes_no_more_than_its_budget_up_to_the_limit() {
        for (cost, window) in [
            (0, 100),
            (CHEAP, 100),
            (2 * CHEAP, 200),
            (9 * CHEAP, 900),
            (COSTLY, 1_000),
        ] {
            let throttle = PushThrottle::after(Tick(50), cost, &SETTINGS);
            assert_eq!(
                throttle.due(Tick(60)),
                Tick(50 + window),
                "after {cost} bytes"
            );
            assert_eq!(throttle.due(Tick(5_000)), Tick(5_000), "quiet");
        }
    }

    #[test]
    fn a_change_of_a_quiet_service_never_waits_whatever_it_costs() {
        let throttle = PushThrottle::after(Tick(0), 0, &SETTINGS);
        assert_eq!(
            throttle.postpone(Tick(100), burst(100, 100), u64::MAX, &SETTINGS),
            None
        );
    }

    #[test]
    fn a_cheap_burst_leaves_after_one_window() {
        let throttle = PushThrottle::after(Tick(0), CHEAP, &SETTINGS);
        assert_eq!(
            throttle.postpone(Tick(100), burst(0, 99), CHEAP, &SETTINGS),
            None
        );
    }

    #[test]
    fn many_cheap_changes_are_a_storm() {
        let throttle = PushThrottle::after(Tick(0), 0, &SETTINGS);
        let many = Burst {
            changes: 5,
            ..burst(0, 99)
        };
        assert_eq!(
            throttle.postpone(Tick(100), many, CHEAP / 5, &SETTINGS),
            None
        );
        assert_eq!(
            throttle.postpone(Tick(100), many, CHEAP / 4, &SETTINGS),
            Some(Tick(199))
        );
    }

    #[test]
    fn a_costly_burst_waits_at_most_the_limit() {
        let throttle = PushThrottle::after(Tick(0), 0, &SETTINGS);
        let mut now = 100;
        while let Some(later) = throttle.postpone(Tick(now), burst(1, now), COSTLY, &SETTINGS) {
            assert!(later > Tick(now) && later <= Tick(1_000));
            now = later.0;
        }
        assert_eq!(now, 1_000);
    }

    #[test]
    fn one_quiet_window_ends_the_wait() {
        let throttle = PushThrottle::after(Tick(0), 0, &SETTINGS);
        assert_eq!(
            throttle.postpone(Tick(300), burst(1, 290), COSTLY, &SETTINGS),
            Some(Tick(390))
        );
        assert_eq!(
            throttle.postpone(Tick(390), burst(1, 290), COSTLY, &SETTINGS),
            None
        );
    }

    #[test]
    fn long_lists_are_followed_by_time_to_read_them() {
        for (bytes, window) in [(LONG_BYTES, 100), (3 * LONG_BYTES, 3_072)] {
            let mut throttle = PushThrottle::after(Tick(0), 0, &SETTINGS);
            throttle.sent(bytes);
            assert_eq!(throttle.due(Tick(1)), Tick(window), "after {bytes} bytes");
        }
    }

    #[test]
    fn settings_without_room_neither_panic_nor_wait() {
        let settings = PushSettings {
            window: 0,
            window_max: 0,
            storm_bytes: 0,
            ..SETTINGS
        };
        let throttle = PushThrottle::after(Tick(5), u64::MAX, &settings);
        assert_eq!(throttle.due(Tick(5)), Tick(5));
        assert_eq!(
            throttle.postpone(Tick(5), burst(5, 5), u64::MAX, &settings),
            None
        );
    }
}
