//! The clock that orders writes at different nodes.
//!
//! The hybrid clock cannot do that. It jumps when a node restarts or a wall clock is set, and a
//! node that is cut off misses the jump. The steady clock never jumps while a cluster serves: a
//! starting node takes it from the others, and then it only follows the monotonic clock. So nodes
//! still agree on it after a partition, up to the delay of one message.

use std::ops::Add;

use serde::{Deserialize, Serialize};

use crate::{HybridTime, Millis, Tick};

/// A time of the `SteadyClock`, in 1/1024 milliseconds since an arbitrary start.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct SteadyTime(pub u64);

impl SteadyTime {
    const PER_MILLI: u64 = 1_024;

    /// Whether the time is unset, so that encodings can leave it out.
    pub(crate) fn is_zero(&self) -> bool {
        self.0 == 0
    }

    /// The smallest time after this one.
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The milliseconds since `earlier`. `None` if that is later.
    pub fn since(self, earlier: Self) -> Option<Millis> {
        Some(self.0.checked_sub(earlier.0)? / Self::PER_MILLI)
    }

    /// The time `millis` milliseconds earlier, but not below zero.
    fn before(self, millis: Millis) -> Self {
        Self(
            self.0
                .saturating_sub(millis.saturating_mul(Self::PER_MILLI)),
        )
    }
}

impl Add<Millis> for SteadyTime {
    type Output = Self;

    fn add(self, millis: Millis) -> Self {
        Self(
            self.0
                .saturating_add(millis.saturating_mul(Self::PER_MILLI)),
        )
    }
}

/// A monotonic clock that all serving nodes share.
#[derive(Clone, Copy, Debug)]
pub struct SteadyClock {
    /// The time at `Tick(0)`.
    origin: SteadyTime,
    /// Whether a serving node uses this time. Until then it is only a proposal.
    in_use: bool,
}

impl SteadyClock {
    /// The clock of a starting node, in case no other node serves. It starts at the raw value of
    /// the hybrid time, which has 1024 times as many units per millisecond as a `SteadyTime`. So
    /// after a restart of all nodes the clock begins far above all steady times that they have
    /// stored.
    pub fn proposed(hybrid: Millis) -> Self {
        Self {
            origin: SteadyTime(HybridTime::at(hybrid).0),
            in_use: false,
        }
    }

    /// The time at a tick, which may be in the past.
    pub fn at(&self, tick: Tick) -> SteadyTime {
        self.origin + tick.0
    }

    /// Marks the time as in use, because the node now accepts clients. Proposals of starting nodes
    /// no longer change it.
    pub fn start_serving(&mut self) {
        self.in_use = true;
    }

    /// Adopts the time that another node `reported` if it wins over this clock's. `in_use` says
    /// whether that node serves clients. A time in use wins over the proposal of a starting node,
    /// even if that sets the clock back. Otherwise the later time wins.
    pub fn merge(&mut self, now: Tick, reported: SteadyTime, in_use: bool) {
        // Ticks are rounded. Without the extra millisecond, nodes would push each other ahead.
        let origin = reported.before((now + 1).0);
        (self.in_use, self.origin) = (self.in_use, self.origin).max((in_use, origin));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_starting_node_takes_the_time_of_those_that_serve() {
        let (mut serving, mut starting) =
            (SteadyClock::proposed(1_000), SteadyClock::proposed(9_000));
        serving.start_serving();
        let time = serving.at(Tick(700));
        serving.merge(Tick(700), starting.at(Tick(5)), false);
        starting.merge(Tick(5), time, true);
        assert_eq!((serving.at(Tick(700)), starting.at(Tick(6))), (time, time));
    }

    #[test]
    fn a_late_message_does_not_set_it_back() {
        let mut clock = SteadyClock::proposed(1_000);
        clock.start_serving();
        let (sent, now) = (clock.at(Tick(0)), clock.at(Tick(8_000)));
        clock.merge(Tick(8_000), sent, true);
        assert_eq!(clock.at(Tick(8_000)), now);
    }

    #[test]
    fn after_a_restart_it_is_above_that_of_a_node_that_ran_an_hour_longer() {
        let before = SteadyClock::proposed(1_000);
        assert!(SteadyClock::proposed(6_000).at(Tick(0)) > before.at(Tick(3_600_000)));
    }
}
