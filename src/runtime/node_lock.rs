//! The lock around the node. A [`Hold`] is the only way to the node, so each use is measured, and no panic goes unnoticed.

use std::{
    ops::{Deref, DerefMut},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use roster_engine::node::Node;
use roster_model::Tick;

use crate::Clock;

pub(super) struct NodeLock {
    locked: Mutex<LockedNode>,
    longest_hold: AtomicU64,
}

pub(super) struct LockedNode {
    pub(super) node: Node,
    /// When the dispatcher wakes by itself.
    pub(super) armed: Option<Tick>,
}

impl NodeLock {
    pub(super) fn new(node: Node) -> Self {
        Self { locked: Mutex::new(LockedNode { node, armed: None }), longest_hold: AtomicU64::new(0) }
    }

    pub(super) fn hold<'a>(&'a self, clock: &'a Clock) -> Hold<'a> {
        let guard = self.locked.lock();
        let (since, outer_panic) = (clock.elapsed(), std::thread::panicking());
        Hold { monitor: Monitor { longest: &self.longest_hold, clock, since, outer_panic }, guard }
    }

    /// The longest time that the lock was held, in microseconds.
    pub(super) fn longest_hold(&self) -> u64 {
        self.longest_hold.load(Ordering::Relaxed)
    }
}

/// One hold of the node's lock.
pub(super) struct Hold<'a> {
    /// First, so that it is dropped before the lock is free.
    monitor: Monitor<'a>,
    guard: MutexGuard<'a, LockedNode>,
}

impl Hold<'_> {
    /// Gives the lock to a thread that waits for it.
    pub(super) fn unlock_fair(self) {
        drop(self.monitor);
        MutexGuard::unlock_fair(self.guard);
    }
}

impl Deref for Hold<'_> {
    type Target = LockedNode;

    fn deref(&self) -> &LockedNode {
        &self.guard
    }
}

impl DerefMut for Hold<'_> {
    fn deref_mut(&mut self) -> &mut LockedNode {
        &mut self.guard
    }
}

/// Notes how long a hold was.
///
/// If it is dropped by a panic that started under the lock, it ends the process. A panic elsewhere also closes connections,
/// which takes the lock, and does not end the process.
struct Monitor<'a> {
    longest: &'a AtomicU64,
    clock: &'a Clock,
    since: Duration,
    outer_panic: bool,
}

impl Drop for Monitor<'_> {
    fn drop(&mut self) {
        self.longest.fetch_max((self.clock.elapsed() - self.since).as_micros() as u64, Ordering::Relaxed);
        if std::thread::panicking() && !self.outer_panic {
            tracing::error!("a panic left the node in a broken state; ending the process");
            std::process::abort();
        }
    }
}
