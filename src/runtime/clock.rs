//! The clock that gives the node its time.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use roster_model::{Now, Tick};
use tokio::time::Instant;

/// Reads the monotonic time and the time of day, and sleeps until a tick. When a test pauses
/// Tokio's time, the ticks pause too.
pub struct Clock {
    start: Instant,
    wall: Box<dyn Fn() -> SystemTime + Send + Sync>,
}

impl Default for Clock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock {
    /// The clock of this machine.
    pub(crate) fn new() -> Self {
        #[expect(
            clippy::disallowed_methods,
            reason = "this is the clock the rule points to"
        )]
        Self::with_wall(SystemTime::now)
    }

    /// Creates a clock that reads the time of day from `wall`, so that tests can set it. Ticks
    /// still come from Tokio's monotonic clock, and count from this call.
    pub fn with_wall(wall: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        Self {
            start: Instant::now(),
            wall: Box::new(wall),
        }
    }

    /// The current monotonic tick together with the time of day, as the engine needs them for each
    /// input.
    pub fn now(&self) -> Now {
        let wall = (self.wall)().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now {
            tick: self.tick(),
            wall: wall.as_millis() as u64,
        }
    }

    /// The current monotonic time, in milliseconds since this clock was created.
    pub fn tick(&self) -> Tick {
        Tick(self.start.elapsed().as_millis() as u64)
    }

    /// The monotonic time since the start, in full precision, for measurements.
    pub(crate) fn elapsed(&self) -> Duration {
        self.start.elapsed()
    }

    /// Sleeps until the monotonic time reaches `tick`. With `None` it never completes.
    pub async fn sleep_until(&self, tick: Option<Tick>) {
        match tick {
            Some(tick) => {
                tokio::time::sleep_until(self.start + Duration::from_millis(tick.0)).await;
            }
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The metadata of an instance can set such a deadline.
    #[tokio::test]
    async fn sleeping_until_the_last_tick_does_not_fail() {
        let clock = Clock::new();
        let slept = tokio::time::timeout(
            Duration::from_millis(20),
            clock.sleep_until(Some(Tick(u64::MAX))),
        )
        .await;
        assert!(slept.is_err(), "and does not come soon");
    }
}
