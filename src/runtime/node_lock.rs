//! The lock around the node. A [`NodeGuard`] is the only way to the node, so each use is measured,
//! and no panic goes unnoticed.

use std::{
    ops::{Deref, DerefMut},
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use roster_engine::node::Node;
use roster_model::Tick;

use crate::{Clock, write_queue::flush_write_queues};

/// The mutex around the engine. It also records for how long it was held.
pub(super) struct NodeLock {
    locked: Mutex<LockedNode>,
    holds: HoldTimes,
}

/// How long the lock was held since the start, in nanoseconds.
#[derive(Default)]
struct HoldTimes {
    longest: AtomicU64,
    total: AtomicU64,
}

pub(super) struct LockedNode {
    pub(super) node: Node,
    /// When the dispatcher plans to poll the engine next. An input that makes something due earlier
    /// must wake it.
    pub(super) next_poll: Option<Tick>,
}

impl NodeLock {
    pub(super) fn new(node: Node) -> Self {
        Self {
            locked: Mutex::new(LockedNode {
                node,
                next_poll: None,
            }),
            holds: HoldTimes::default(),
        }
    }

    /// Blocks until this thread has the lock. `clock` measures how long the lock is then held.
    pub(super) fn lock<'a>(&'a self, clock: &'a Clock) -> NodeGuard<'a> {
        self.monitor(self.locked.lock(), clock)
    }

    /// Takes the lock without waiting. Returns `None` if another thread has it.
    pub(super) fn try_lock<'a>(&'a self, clock: &'a Clock) -> Option<NodeGuard<'a>> {
        Some(self.monitor(self.locked.try_lock()?, clock))
    }

    /// Wraps the guard of the mutex, so that the time under the lock is measured and a panic ends
    /// the process.
    fn monitor<'a>(&'a self, guard: MutexGuard<'a, LockedNode>, clock: &'a Clock) -> NodeGuard<'a> {
        let since = clock.elapsed();
        let outer_panic = std::thread::panicking();
        NodeGuard {
            monitor: Monitor {
                holds: &self.holds,
                clock,
                since,
                outer_panic,
            },
            guard,
        }
    }

    /// The longest time that the lock was held.
    pub(super) fn longest_hold(&self) -> Duration {
        Duration::from_nanos(self.holds.longest.load(Ordering::Relaxed))
    }

    /// The sum of all times that the lock was held.
    pub(super) fn total_hold(&self) -> Duration {
        Duration::from_nanos(self.holds.total.load(Ordering::Relaxed))
    }
}

/// Exclusive access to the node. Dropping it releases the lock.
pub(super) struct NodeGuard<'a> {
    /// First, so that it is dropped before the lock is free.
    monitor: Monitor<'a>,
    guard: MutexGuard<'a, LockedNode>,
}

impl NodeGuard<'_> {
    /// Releases the lock, and hands it directly to a waiting thread if there is one. After a plain
    /// drop, this thread could take the lock again before the waiting thread wakes up.
    pub(super) fn unlock_fair(self) {
        drop(self.monitor);
        MutexGuard::unlock_fair(self.guard);
    }
}

impl Deref for NodeGuard<'_> {
    type Target = LockedNode;

    fn deref(&self) -> &LockedNode {
        &self.guard
    }
}

impl DerefMut for NodeGuard<'_> {
    fn deref_mut(&mut self) -> &mut LockedNode {
        &mut self.guard
    }
}

/// Measures how long the lock was held.
///
/// If it is dropped by a panic that started under the lock, it ends the process. A panic elsewhere
/// also closes connections, which takes the lock, and does not end the process.
struct Monitor<'a> {
    holds: &'a HoldTimes,
    clock: &'a Clock,
    since: Duration,
    outer_panic: bool,
}

impl Drop for Monitor<'_> {
    fn drop(&mut self) {
        let held = (self.clock.elapsed() - self.since).as_nanos() as u64;
        self.holds.longest.fetch_max(held, Ordering::Relaxed);
        self.holds.total.fetch_add(held, Ordering::Relaxed);
        if std::thread::panicking() && !self.outer_panic {
            tracing::error!("a panic left the node in a broken state; ending the process");
            flush_write_queues();
            std::process::abort();
        }
    }
}
