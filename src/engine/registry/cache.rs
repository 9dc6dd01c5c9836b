//! Keeps the encodings that readers share within a budget.
//!
//! When the budget is full, entries go in the order of their creation, but one that was read again
//! gets a second chance.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Weak,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use roster_model::{Tick, limits};

/// Something with a place for its cache entry. Its readers wait for each other there.
pub(super) trait Cached {
    type Value;

    fn slot(&self) -> &Mutex<Option<Box<Entry<Self::Value>>>>;
}

/// A cached value, and how it is used.
#[derive(Debug)]
pub(super) struct Entry<V> {
    pub(super) value: V,
    last_read: Tick,
    pub(super) is_read_again: bool,
}

/// A budget, and all that have an entry.
#[derive(Debug)]
pub(super) struct Cache<T> {
    pub(super) budget: usize,
    /// The sum of all [`Charge`]s.
    bytes: Arc<AtomicUsize>,
    owners: Mutex<VecDeque<Weak<T>>>,
}

impl<T: Cached> Cache<T> {
    pub(super) fn new(budget: usize) -> Self {
        Self {
            budget,
            bytes: Arc::default(),
            owners: Mutex::default(),
        }
    }

    /// The approximate memory that is charged to the cache now.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Adds `bytes` to the total, whatever the budget is.
    pub(super) fn charge(&self, bytes: usize) -> Charge {
        let mut charge = Charge {
            sum: self.bytes.clone(),
            bytes: 0,
        };
        charge.set(bytes);
        charge
    }

    /// Records a read of the entry in the locked `slot` of `owner`. Creates it if there is none.
    pub(super) fn read<'a>(
        &self,
        now: Tick,
        owner: &Arc<T>,
        slot: &'a mut Option<Box<Entry<T::Value>>>,
        new: impl FnOnce() -> T::Value,
    ) -> &'a mut Entry<T::Value> {
        let is_read_again = slot.is_some();
        let entry = slot.get_or_insert_with(|| {
            self.owners.lock().push_back(Arc::downgrade(owner));
            Box::new(Entry {
                value: new(),
                last_read: now,
                is_read_again,
            })
        });
        entry.last_read = now;
        entry.is_read_again = is_read_again;
        entry
    }

    /// Removes the oldest entry. If `stays` returns true or a reader is using the entry, moves it
    /// to the back of the queue instead.
    fn sweep_one(&self, stays: impl FnOnce(&mut Entry<T::Value>) -> bool) {
        let oldest = self.owners.lock().pop_front();
        let Some(owner) = oldest.and_then(|owner| owner.upgrade()) else {
            return;
        };
        let is_removed = owner
            .slot()
            .try_lock()
            .is_some_and(|mut entry| entry.take_if(|entry| !stays(entry)).is_some());
        if !is_removed {
            self.owners.lock().push_back(Arc::downgrade(&owner));
        }
    }

    /// Removes entries until the budget has `room` bytes left. Returns whether it has.
    pub(super) fn evict(&self, room: usize) -> bool {
        let fits = || self.bytes() + room <= self.budget;
        if !fits() {
            let turns = 2 * self.owners.lock().len();
            for _ in (0..turns).take_while(|_| !fits()) {
                self.sweep_one(|entry| std::mem::take(&mut entry.is_read_again));
            }
        }
        fits()
    }

    /// Frees the entries that nobody has read for `limits::ENCODING_IDLE_MILLIS`.
    pub(super) fn expire(&self, now: Tick) {
        let entries = self.owners.lock().len();
        for _ in 0..entries {
            self.sweep_one(|entry| now.since(entry.last_read) < limits::ENCODING_IDLE_MILLIS);
        }
    }
}

/// Bytes that count in the total of a cache. Dropping the charge subtracts them.
#[derive(Debug)]
pub(super) struct Charge {
    sum: Arc<AtomicUsize>,
    pub(super) bytes: usize,
}

impl Charge {
    /// Changes the charge to `bytes`, and adjusts the total of the cache by the difference.
    pub(super) fn set(&mut self, bytes: usize) {
        self.sum.fetch_add(
            bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes)),
            Relaxed,
        );
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
