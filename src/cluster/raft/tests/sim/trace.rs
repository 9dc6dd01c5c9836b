//! Prints events with their simulated time.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;

/// The printer and its clock. Clones share the clock.
#[derive(Clone, Default)]
pub(super) struct Trace(Arc<Mutex<Duration>>);

impl Trace {
    /// Sets the simulated time.
    pub(super) fn set_time(&self, now: Duration) {
        *self.0.lock() = now;
    }

    pub(super) fn now(&self) -> Duration {
        *self.0.lock()
    }

    pub(super) fn note(&self, line: &str) {
        println!("{:>6} {line}", self.now().as_millis());
    }
}
