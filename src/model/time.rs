//! The monotonic clock and the hybrid clock. Timeouts use the monotonic clock, which no change of
//! the wall clock disturbs. Stamps of lists use the hybrid clock, which follows the wall clock,
//! because clients compare stamps of different nodes, also after restarts. The third clock is in
//! `steady.rs`.

use std::{
    fmt,
    ops::Add,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::limits;

/// A duration, or a time since 1970, in milliseconds.
pub type Millis = u64;

/// A time of the monotonic clock, in milliseconds since an arbitrary start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tick(pub u64);

impl Tick {
    /// Milliseconds since `earlier`. Zero if that is later.
    pub fn since(self, earlier: Tick) -> Millis {
        self.0.saturating_sub(earlier.0)
    }
}

impl Add<Millis> for Tick {
    type Output = Tick;

    fn add(self, millis: Millis) -> Tick {
        Tick(self.0.saturating_add(millis))
    }
}

/// The time of an input on both clocks.
#[derive(Clone, Copy, Debug)]
pub struct Now {
    /// Monotonic time, for timeouts.
    pub tick: Tick,
    /// Milliseconds since 1970, for stamps. May jump in both directions.
    pub wall: Millis,
}

impl Now {
    /// Converts a past tick to milliseconds since 1970, by the wall clock as it is now.
    pub fn wall_time_of(self, tick: Tick) -> Millis {
        self.wall.saturating_sub(self.tick.since(tick))
    }
}

/// A time that a node gives only once: milliseconds of the hybrid clock, and a counter.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct HybridTime(pub u64);

impl HybridTime {
    /// Bits of the counter. If a million times a millisecond are not enough, the next millisecond
    /// begins early.
    const COUNT: u32 = 20;

    /// The first time of a millisecond.
    pub fn at(millis: Millis) -> Self {
        Self(millis << Self::COUNT)
    }

    /// The time in milliseconds since 1970, without the counter.
    pub fn millis(self) -> Millis {
        self.0 >> Self::COUNT
    }

    /// The smallest time after this one.
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Debug for HybridTime {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{}.{}",
            self.millis(),
            self.0 & ((1 << Self::COUNT) - 1)
        )
    }
}

/// A clock that never goes back, not even after a restart. Clients ignore a list whose stamp
/// (`lastRefTime`) is not greater than that of the list before.
///
/// The *ceiling* is a time on disk. Stamps stay below it, and after a restart they begin above it.
///
/// The clock follows the fastest clock of the cluster, whose time comes with messages. While it is
/// ahead of the wall clock, it runs a thousandth slower, until both agree again.
#[derive(Clone, Debug)]
pub struct HybridClock {
    last: Millis,
    /// The last time that did not come from ticks, and when that was.
    base: (Millis, Tick),
    ceiling: Millis,
    given: HybridTime,
}

/// The clock of the node and its readers.
pub type SharedClock = Arc<Mutex<HybridClock>>;

/// What a clock does with the time of another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockMerge {
    /// The clock is not behind it any more.
    Followed,
    /// The clock follows as far as its ceiling allows, and is near it. It needs a ceiling above
    /// this time.
    NeedsCeiling(Millis),
    /// It is too far ahead, and ignored.
    Skewed,
}

impl HybridClock {
    /// Milliseconds between the clock and the ceiling. Stamps of a service that changes fast may be
    /// in there.
    const ROOM: Millis = 2_000;

    /// A clock that starts at `tick` above `stored`, the ceiling on disk.
    pub fn above(stored: Millis, tick: Tick) -> Self {
        let first = stored.saturating_add(1);
        Self {
            last: first,
            base: (first, tick),
            ceiling: first,
            given: HybridTime::default(),
        }
    }

    /// Advances the clock and returns its time, in milliseconds since 1970. It never goes back, and
    /// is never behind the wall clock. While it is ahead of the wall clock, it stops short of the
    /// ceiling.
    pub fn now(&mut self, now: Now) -> Millis {
        let run_on = self.run_on(now);
        self.last = self.last.max(run_on.min(self.reach())).max(now.wall);
        // The wall clock may overtake a clock that waits at its ceiling. That one keeps its lead.
        if now.wall >= self.last.max(run_on) {
            self.base = (now.wall, now.tick);
        }
        self.last
    }

    /// The hybrid time extrapolated with the monotonic clock, ignoring the ceiling. It runs a
    /// thousandth slow, so that the wall clock can catch up.
    pub fn run_on(&self, now: Now) -> Millis {
        let (from, since) = self.base;
        let elapsed = now.tick.since(since);
        from + elapsed - elapsed / 1_000
    }

    /// How far the extrapolated time may advance: a little below the ceiling, to leave room for
    /// stamps.
    fn reach(&self) -> Millis {
        self.ceiling.saturating_sub(Self::ROOM)
    }

    /// Moves the clock forward to the time that another node `reported`, if that is later. Ignores
    /// a time that is more than `limit` milliseconds ahead of the wall clock. The result says which
    /// happened, and whether a higher ceiling must be stored.
    pub fn merge(&mut self, now: Now, reported: Millis, limit: Millis) -> ClockMerge {
        let here = self.now(now);
        // Not `here`, which stands at the ceiling after a pause. A message that waited meanwhile
        // must not set the base back.
        if reported > here.max(self.run_on(now)) {
            if reported > now.wall.saturating_add(limit) {
                return ClockMerge::Skewed;
            }
            self.base = (reported, now.tick);
        }
        // A clock that was set forward would reach its ceiling before that is renewed, and stand
        // still.
        let time = self.run_on(now);
        if time + Self::ROOM > self.reach() {
            ClockMerge::NeedsCeiling(time)
        } else {
            ClockMerge::Followed
        }
    }

    /// The timestamp (`lastRefTime`) for a list: the hybrid time, raised to `floor` as far as the
    /// ceiling allows.
    ///
    /// Only a service that changes and is read thousands of times a second reaches the ceiling. It
    /// then repeats a timestamp, because a greater one could be issued again after a restart.
    pub fn stamp(&mut self, now: Now, floor: Millis) -> Millis {
        let here = self.now(now);
        // After a pause the wall clock may be above the ceiling, which soon follows.
        let limit = if here > self.ceiling {
            here + Self::ROOM
        } else {
            self.ceiling
        };
        here.max(floor.min(limit))
    }

    /// Whether a time of another node is more than `limits::FOLLOWED_MILLIS` ahead of this clock.
    /// Such a time comes from a wrong clock, and must not be followed.
    pub fn is_skewed(&mut self, now: Now, time: HybridTime) -> bool {
        time.millis() > self.now(now).saturating_add(limits::FOLLOWED_MILLIS)
    }

    /// Issues a unique hybrid time that is later than `above`. If `above` is too far ahead to be
    /// followed, returns the time right after it and leaves the clock where it is.
    pub fn issue(&mut self, now: Now, above: HybridTime) -> HybridTime {
        if self.is_skewed(now, above) {
            return above.next();
        }
        self.given = HybridTime::at(self.now(now))
            .max(self.given.next())
            .max(above.next());
        self.given
    }

    /// Lets the clock advance towards `ceiling`. Call it only after the new ceiling is on disk.
    pub fn raise_ceiling(&mut self, ceiling: Millis) {
        self.ceiling = self.ceiling.max(ceiling);
    }
}

/// Formats milliseconds since 1970 as RFC 3339 in UTC, in whole seconds, such as
/// `2025-01-31T12:00:00Z`.
pub fn moment(at: Millis) -> String {
    /// The last time that RFC 3339 can express.
    const LATEST: Millis = 253_402_300_799_999;
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(at.min(LATEST)))
        .to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(tick: u64, wall: Millis) -> Now {
        Now {
            tick: Tick(tick),
            wall,
        }
    }

    #[test]
    fn never_goes_back_when_the_wall_clock_does_and_runs_on_by_ticks() {
        let mut clock = HybridClock::above(0, Tick(0));
        clock.raise_ceiling(100_000);
        assert_eq!(clock.now(at(0, 5_000)), 5_000);
        assert_eq!(clock.now(at(0, 1_000)), 5_000);
        assert_eq!(clock.now(at(2_000, 3_000)), 6_998, "a thousandth slower");
        assert_eq!(clock.now(at(2_001, 7_500)), 7_500);
    }

    #[test]
    fn follows_a_faster_clock_also_when_it_is_gone() {
        let mut clock = HybridClock::above(0, Tick(0));
        clock.raise_ceiling(40_000);
        clock.now(at(0, 5_000));
        assert_eq!(
            clock.merge(at(10, 5_010), 35_000, 60_000),
            ClockMerge::Followed
        );
        assert!(clock.now(at(1_010, 6_010)) >= 35_999);
        assert_eq!(
            clock.merge(at(1_010, 6_010), 99_000, 60_000),
            ClockMerge::Skewed
        );
        assert_eq!(
            clock.merge(at(1_010, 6_010), 50_000, 60_000),
            ClockMerge::NeedsCeiling(50_000)
        );
        assert_eq!(clock.now(at(1_010, 6_010)), 38_000);
    }

    #[test]
    fn asks_for_a_ceiling_before_it_would_stand_still() {
        let mut clock = HybridClock::above(0, Tick(0));
        clock.raise_ceiling(15_000);
        assert_eq!(
            clock.merge(at(0, 5_000), 10_500, 60_000),
            ClockMerge::Followed
        );
        assert_eq!(
            clock.merge(at(900, 5_900), 11_300, 60_000),
            ClockMerge::NeedsCeiling(11_400)
        );
    }

    #[test]
    fn a_message_that_waited_during_a_pause_costs_no_time() {
        let mut clock = HybridClock::above(99_999, Tick(0));
        clock.raise_ceiling(105_000);
        clock.merge(at(8_000, 9_000), 104_000, 600_000);
        clock.raise_ceiling(120_000);
        assert_eq!(clock.now(at(8_000, 9_000)), 107_992);
    }

    #[test]
    fn a_restart_begins_above_everything_stamped_before() {
        let mut before = HybridClock::above(0, Tick(0));
        before.raise_ceiling(20_000);
        let stamped = before.stamp(at(0, 10_000), 19_999);
        let mut after = HybridClock::above(20_000, Tick(0));
        assert!(after.stamp(at(0, 3_000), 0) > stamped);
    }

    #[test]
    fn a_stamp_runs_ahead_of_the_wall_clock_only_to_the_ceiling() {
        let mut clock = HybridClock::above(0, Tick(0));
        clock.raise_ceiling(1_010);
        assert_eq!(clock.stamp(at(0, 1_000), 1_005), 1_005);
        assert_eq!(clock.stamp(at(0, 1_000), 9_999), 1_010);
        assert_eq!(
            clock.now(at(0, 1_000)),
            1_000,
            "running ahead is not remembered as physical time"
        );
    }

    #[test]
    fn times_are_given_once() {
        let mut clock = HybridClock::above(0, Tick(0));
        let first = clock.issue(at(0, 1_000), HybridTime::default());
        let second = clock.issue(at(0, 1_000), HybridTime::default());
        assert!(first < second && second.millis() == 1_000);
        assert!(clock.issue(at(0, 1_000), HybridTime::at(3_000)) > HybridTime::at(3_000));
    }

    #[test]
    fn ticks_do_not_wrap() {
        assert_eq!(Tick(u64::MAX) + 1, Tick(u64::MAX));
        assert_eq!(Tick(3).since(Tick(7)), 0);
    }

    #[test]
    fn a_lead_outlasts_a_pause_in_which_the_wall_clock_passes_the_ceiling() {
        let (mut clock, resumed) = (
            HybridClock::above(105_000, Tick(0)),
            Now {
                tick: Tick(20_000),
                wall: 120_000,
            },
        );
        clock.raise_ceiling(115_000);
        assert_eq!(clock.now(resumed), 120_000);
        clock.raise_ceiling(140_000);
        assert!(clock.now(resumed) > 124_000);
    }
}
