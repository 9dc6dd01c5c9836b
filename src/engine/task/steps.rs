//! Counts the work that is done while the node's lock is held once.
//!
//! Collections call `count` for each value that they look at. Tests assert that no hold takes more than a fixed number of
//! steps, however many instances there are. In a normal build this costs nothing.

#[cfg(any(test, feature = "test-support"))]
thread_local! {
    static STEPS: std::cell::Cell<u64> = const { std::cell::Cell::new(0) };
}

/// Counts `steps` more.
#[inline]
pub(crate) fn count(steps: usize) {
    #[cfg(any(test, feature = "test-support"))]
    STEPS.set(STEPS.get() + steps as u64);
    #[cfg(not(any(test, feature = "test-support")))]
    let _ = steps;
}

/// The steps of this thread since this was last called.
#[cfg(any(test, feature = "test-support"))]
pub fn take() -> u64 {
    STEPS.take()
}
