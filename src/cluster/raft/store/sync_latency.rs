//! Measures how long callers wait for the disk. A disk that hangs reports no error, so only this
//! time reveals it.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::Instant;

/// How many finished syncs are remembered, and for how long they count as recent.
const RECENT_SYNCS: usize = 8;
const RECENT_AGE: Duration = Duration::from_secs(5);

/// The waiting times of the pending and the recent syncs of a store. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct SyncLatency(Arc<Mutex<SyncTimes>>);

#[derive(Default)]
struct SyncTimes {
    last_number: u64,
    /// When each unfinished sync was requested, by its number.
    pending: BTreeMap<u64, Instant>,
    /// When each of the last syncs finished, and how long its caller had waited.
    finished: VecDeque<(Instant, Duration)>,
}

/// Counts one sync as pending until it is dropped.
pub(super) struct PendingSync {
    latency: SyncLatency,
    number: u64,
    /// False for a write, whose usual time says nothing about the disk.
    is_sync: bool,
}

impl SyncLatency {
    /// Records that a sync is requested now.
    pub(super) fn begin(&self) -> PendingSync {
        let mut times = self.0.lock();
        times.last_number += 1;
        let number = times.last_number;
        times.pending.insert(number, Instant::now());

        PendingSync {
            latency: self.clone(),
            number,
            is_sync: true,
        }
    }

    /// Runs a `write` that needs no sync, and counts it like an unfinished one meanwhile. Sled may
    /// make it wait for a flush. That blocks the thread of Raft, which then requests no more syncs.
    pub(crate) fn during<T>(&self, write: impl FnOnce() -> T) -> T {
        let mut pending = self.begin();
        pending.is_sync = false;
        write()
    }

    /// How long the oldest unfinished sync has waited. Zero if there is none.
    pub(crate) fn current(&self) -> Duration {
        match self.0.lock().pending.first_key_value() {
            Some((_, requested)) => requested.elapsed(),
            None => Duration::ZERO,
        }
    }

    /// The wait of the last finished sync, or of an unfinished one if that is longer.
    pub(crate) fn latest(&self) -> Duration {
        let finished = self.0.lock().finished.front().map(|(_, waited)| *waited);
        self.current().max(finished.unwrap_or_default())
    }

    /// The longest wait among the unfinished and the recently finished syncs. Unlike
    /// [`Self::current`], it also shows a slow disk between two of its syncs.
    pub(crate) fn recent_peak(&self) -> Duration {
        let mut peak = self.current();
        for (position, (finished, waited)) in self.0.lock().finished.iter().enumerate() {
            // On an idle node, the last sync is all that is known of the disk.
            if position == 0 || finished.elapsed() < RECENT_AGE {
                peak = peak.max(*waited);
            }
        }
        peak
    }
}

impl Drop for PendingSync {
    fn drop(&mut self) {
        let mut times = self.latency.0.lock();
        let Some(requested) = times.pending.remove(&self.number) else {
            return;
        };
        if !self.is_sync {
            return;
        }

        let now = Instant::now();
        times.finished.push_front((now, now - requested));
        times.finished.truncate(RECENT_SYNCS);
    }
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn a_write_counts_only_while_it_blocks() {
        let latency = SyncLatency::default();

        // Any clock advances, however coarse it is.
        latency.during(|| {
            let began = Instant::now();
            while began.elapsed().is_zero() {
                thread::yield_now();
            }
            assert!(!latency.current().is_zero());
        });
        assert!(latency.recent_peak().is_zero());
    }
}
