//! Counts the work that is done while the node's lock is held once.
//!
//! Collections call `count` for each value that they look at. Tests assert that no hold takes more
//! than a fixed number of steps, however many instances there are. In a release build this costs
//! nothing.

#[cfg(any(test, debug_assertions))]
thread_local! {
    static STEPS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Adds to this thread's count of work steps, which tests use to bound the work under the node's
/// lock. Does nothing in a release build.
#[inline]
pub(crate) fn count(steps: usize) {
    #[cfg(any(test, debug_assertions))]
    STEPS.set(STEPS.get() + steps as u64);
    #[cfg(not(any(test, debug_assertions)))]
    let _ = steps;
}

/// Returns this thread's count of work steps, and resets it to zero.
#[cfg(any(test, debug_assertions))]
pub fn take() -> u64 {
    STEPS.take()
}
