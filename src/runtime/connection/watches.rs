//! Notifies tasks of changes: long polls of changed configs, and streams of changed services.
//!
//! A watch has a set of what changed since it was last read, and no queue. So a slow reader needs
//! no more memory than its names. A client that watches everything has a limit instead.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;
use roster_model::limits;
use tokio::sync::Notify;

/// All watches for things that are named by `K`.
#[derive(Debug)]
pub struct KeyWatches<K>(Mutex<KeyWatchIndex<K>>);

#[derive(Debug)]
struct KeyWatchIndex<K> {
    /// By name and number of the watch.
    by_name: BTreeMap<(K, u64), Arc<ChangedKeys<K>>>,
    /// Watches for everything, each with the number of unread names from which it gets no more.
    everything: BTreeMap<u64, (Arc<ChangedKeys<K>>, usize)>,
    last_number: u64,
}

/// What changed for one watch.
#[derive(Debug)]
struct ChangedKeys<K> {
    changed: Mutex<BTreeSet<K>>,
    wake: Notify,
}

/// One watch. Dropping it ends it.
#[derive(Debug)]
pub struct KeyWatch<K: Ord + Clone> {
    all: Arc<KeyWatches<K>>,
    number: u64,
    names: BTreeSet<K>,
    pending: Arc<ChangedKeys<K>>,
}

impl<K> Default for KeyWatches<K> {
    fn default() -> Self {
        Self(Mutex::new(KeyWatchIndex {
            by_name: BTreeMap::new(),
            everything: BTreeMap::new(),
            last_number: 0,
        }))
    }
}

impl<K> Default for ChangedKeys<K> {
    fn default() -> Self {
        Self {
            changed: Mutex::default(),
            wake: Notify::new(),
        }
    }
}

impl<K: Ord + Clone> KeyWatches<K> {
    /// Creates a watch without names. [`KeyWatch::add`] says what to watch.
    pub fn begin(self: &Arc<Self>) -> KeyWatch<K> {
        let mut index = self.0.lock();
        index.last_number += 1;
        KeyWatch {
            all: self.clone(),
            number: index.last_number,
            names: BTreeSet::new(),
            pending: Arc::default(),
        }
    }

    /// Notifies the watches of `name`, and the watches of everything, that `name` has changed.
    /// Watches of other names are not visited.
    pub fn changed(&self, name: &K) {
        let index = self.0.lock();
        let of_name = index
            .by_name
            .range((name.clone(), 0)..=(name.clone(), u64::MAX))
            .map(|(_, pending)| pending);
        for pending in of_name {
            pending.changed.lock().insert(name.clone());
            pending.wake.notify_one();
        }

        for (pending, limit) in index.everything.values() {
            let mut changed = pending.changed.lock();
            if changed.len() < *limit {
                changed.insert(name.clone());
                pending.wake.notify_one();
            }
        }
    }

    /// Marks each name that is watched individually as changed, so that its watchers read it again,
    /// as they must after a change of permissions. Watches of everything are not notified.
    pub fn all_changed(&self) {
        for ((name, _), pending) in &self.0.lock().by_name {
            pending.changed.lock().insert(name.clone());
            pending.wake.notify_one();
        }
    }

    /// Whether there is no watch for anything.
    pub fn is_empty(&self) -> bool {
        let index = self.0.lock();
        index.by_name.is_empty() && index.everything.is_empty()
    }
}

impl<K: Ord + Clone> KeyWatch<K> {
    /// Starts to watch `name`. Only later changes are reported.
    pub fn add(&mut self, name: K) {
        if self.names.insert(name.clone()) {
            self.all
                .0
                .lock()
                .by_name
                .insert((name, self.number), self.pending.clone());
        }
    }

    /// Stops watching `name`.
    pub fn remove(&mut self, name: &K) {
        if let Some(name) = self.names.take(name) {
            self.all.0.lock().by_name.remove(&(name, self.number));
        }
    }

    /// Starts to watch all names, including those that do not exist yet.
    pub fn add_everything(&mut self) {
        self.add_everything_up_to(usize::MAX);
    }

    /// Like [`Self::add_everything`], for a client, which may stop reading for any time. The reader
    /// must check each result of [`Self::changed`] with [`Self::may_be_incomplete`].
    pub fn add_everything_bounded(&mut self) {
        self.add_everything_up_to(limits::UNREAD_NAMES);
    }

    /// Whether a bounded watch of everything may have dropped names besides `changed`. Names that
    /// are watched individually are never dropped.
    pub fn may_be_incomplete(changed: &BTreeSet<K>) -> bool {
        changed.len() >= limits::UNREAD_NAMES
    }

    fn add_everything_up_to(&mut self, limit: usize) {
        self.all
            .0
            .lock()
            .everything
            .insert(self.number, (self.pending.clone(), limit));
    }

    /// Waits until a watched name has changed, and returns all names that have changed since the
    /// last call. Returns at once if there are such names already.
    pub async fn changed(&self) -> BTreeSet<K> {
        loop {
            let changed = std::mem::take(&mut *self.pending.changed.lock());
            if !changed.is_empty() {
                return changed;
            }
            self.pending.wake.notified().await;
        }
    }
}

impl<K: Ord + Clone> Drop for KeyWatch<K> {
    fn drop(&mut self) {
        let mut index = self.all.0.lock();
        index.everything.remove(&self.number);
        for name in std::mem::take(&mut self.names) {
            index.by_name.remove(&(name, self.number));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn a_watch_is_told_of_its_names_and_leaves_nothing_behind() {
        let watches = Arc::new(KeyWatches::default());
        let (mut one, mut all) = (watches.begin(), watches.begin());
        one.add('a');
        one.add('b');
        all.add_everything();
        for name in ['a', 'b', 'c', 'a'] {
            watches.changed(&name);
        }
        assert_eq!(one.changed().now_or_never(), Some(['a', 'b'].into()));
        assert_eq!(one.changed().now_or_never(), None, "once");
        assert_eq!(all.changed().now_or_never(), Some(['a', 'b', 'c'].into()));
        one.remove(&'a');
        watches.changed(&'a');
        assert_eq!(one.changed().now_or_never(), None);
        watches.changed(&'b');
        assert_eq!(one.changed().now_or_never(), Some(['b'].into()));
        drop((one, all));
        assert!(watches.is_empty());
    }

    #[test]
    fn a_client_that_does_not_read_keeps_a_bounded_number_of_names() {
        let last = 2 * limits::UNREAD_NAMES;
        let watches = Arc::new(KeyWatches::default());
        let (mut client, mut task) = (watches.begin(), watches.begin());
        client.add_everything_bounded();
        client.add(last);
        task.add_everything();
        for name in 1..=last {
            watches.changed(&name);
        }

        let changed = client.changed().now_or_never().expect("woken");
        assert_eq!(changed.len(), limits::UNREAD_NAMES + 1);
        assert!(changed.contains(&last) && KeyWatch::may_be_incomplete(&changed));
        assert_eq!(task.changed().now_or_never().expect("woken").len(), last);

        watches.changed(&0);
        let changed = client.changed().now_or_never().expect("woken again");
        assert!(!KeyWatch::may_be_incomplete(&changed));
    }
}
