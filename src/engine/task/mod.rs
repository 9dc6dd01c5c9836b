//! The delayed task engine (Nacos `NacosDelayTaskExecuteEngine`). It never reads a clock.
//!
//! `DelayedTasks` serves two purposes. It debounces: successive changes merge into one task, which
//! keeps its first due time. And it tracks timeouts of heartbeats and polls: each only updates the
//! task, which is rescheduled when it comes due.

mod hash_index;
mod slots;
pub mod steps;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

pub(crate) use hash_index::HashIndex;
use roster_model::{Millis, Tick};
pub(crate) use slots::Slots;

/// At most one task for each key, with the time when it is due.
#[derive(Debug)]
pub struct DelayedTasks<K, T> {
    tasks: BTreeMap<K, (Tick, T)>,
    due: BTreeSet<(Tick, K)>,
    /// The sum of all postponements. It is added to the times stored in `tasks` and `due`.
    postponed: Millis,
}

impl<K, T> Default for DelayedTasks<K, T> {
    fn default() -> Self {
        Self {
            tasks: BTreeMap::new(),
            due: BTreeSet::new(),
            postponed: 0,
        }
    }
}

#[expect(clippy::needless_pass_by_value, reason = "nearly all keys are numbers")]
impl<K: Ord + Clone, T> DelayedTasks<K, T> {
    /// Adds `task` for `key`, due at `at`. It replaces a task that the key has, but the earlier due
    /// time stays.
    pub fn add(&mut self, key: K, task: T, at: Tick) {
        self.merge(key, task, at, |present, later| *present = later);
    }

    /// Adds `task` for `key`, due at `at`. If the key already has a task, `merge` combines the two,
    /// and the earlier due time applies.
    pub(crate) fn merge(&mut self, key: K, task: T, at: Tick, merge: impl FnOnce(&mut T, T)) {
        steps::count(1);
        let at = Tick(at.0.saturating_sub(self.postponed));
        if let Some((due, present)) = self.tasks.get_mut(&key) {
            merge(present, task);
            if at >= *due {
                return;
            }
            self.due.remove(&(std::mem::replace(due, at), key.clone()));
        } else {
            self.tasks.insert(key.clone(), (at, task));
        }
        self.due.insert((at, key));
    }

    /// Takes the task that has been due longest, if one is due at `now`.
    pub fn pop_due(&mut self, now: Tick) -> Option<(K, T)> {
        steps::count(1);
        self.next_due().filter(|due| *due <= now)?;
        let (_, key) = self.due.pop_first()?;
        self.tasks
            .remove_entry(&key)
            .map(|(key, (_, task))| (key, task))
    }

    /// Takes the task with the earliest due time, whether or not it is due.
    pub(crate) fn pop_earliest(&mut self) -> Option<(K, T)> {
        self.pop_due(Tick(u64::MAX))
    }

    /// Removes and returns the task of `key`, whether or not it is due.
    pub(crate) fn remove(&mut self, key: K) -> Option<T> {
        steps::count(1);
        let (at, task) = self.tasks.remove(&key)?;
        self.due.remove(&(at, key));
        Some(task)
    }

    /// The task of `key`.
    pub(crate) fn get(&self, key: K) -> Option<&T> {
        self.tasks.get(&key).map(|(_, task)| task)
    }

    /// The task of `key`, to be changed. Its due time stays.
    pub(crate) fn get_mut(&mut self, key: K) -> Option<&mut T> {
        steps::count(1);
        self.tasks.get_mut(&key).map(|(_, task)| task)
    }

    /// All keys, each with the time when its task is due.
    pub(crate) fn all(&self) -> impl Iterator<Item = (K, Tick)> + '_ {
        self.tasks
            .iter()
            .inspect(|_| steps::count(1))
            .map(|(key, (at, _))| (key.clone(), *at + self.postponed))
    }

    /// The first key in a range that has a task.
    pub(crate) fn first_in(&self, range: RangeInclusive<K>) -> Option<K> {
        self.tasks.range(range).next().map(|(key, _)| key.clone())
    }

    /// When the task of `key` is due.
    pub(crate) fn due(&self, key: K) -> Option<Tick> {
        self.tasks.get(&key).map(|(at, _)| *at + self.postponed)
    }

    /// When the next task is due.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        self.due.first().map(|(at, _)| *at + self.postponed)
    }

    /// Delays all current tasks by `by` milliseconds, in constant time.
    pub(crate) fn postpone(&mut self, by: Millis) {
        self.postponed += by;
    }

    /// `now` minus the sum of all postponements. On this clock, postponing does not change the due
    /// time of a task.
    pub(crate) fn elapsed(&self, now: Tick) -> Millis {
        now.0.saturating_sub(self.postponed)
    }

    /// How many keys have a task.
    pub(crate) fn len(&self) -> usize {
        self.tasks.len()
    }

    /// Whether no key has a task.
    pub fn is_empty(&self) -> bool {
        self.tasks.is_empty()
    }

    /// Panics when tasks and due times disagree.
    pub(crate) fn assert_invariants(&self) {
        assert_eq!(
            self.tasks.len(),
            self.due.len(),
            "every task has one due time"
        );
        for (key, (at, _)) in &self.tasks {
            assert!(
                self.due.contains(&(*at, key.clone())),
                "a task's due time is in the order"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Copy, Debug, PartialEq)]
    struct Sum(u32);

    impl Sum {
        fn merge(&mut self, later: Self) {
            self.0 += later.0;
        }
    }

    #[test]
    fn tasks_of_one_key_merge_and_the_earlier_time_stays() {
        let mut tasks = DelayedTasks::default();
        tasks.merge(1, Sum(1), Tick(100), Sum::merge);
        tasks.merge(1, Sum(2), Tick(300), Sum::merge);
        tasks.merge(1, Sum(4), Tick(50), Sum::merge);
        assert_eq!(tasks.next_due(), Some(Tick(50)));
        assert_eq!(tasks.pop_due(Tick(49)), None);
        assert_eq!(tasks.pop_due(Tick(50)), Some((1, Sum(7))));
        assert!(tasks.is_empty());
    }

    #[test]
    fn due_tasks_come_in_order_of_their_time() {
        let mut tasks = DelayedTasks::default();
        for (key, at) in [(1, 30), (2, 10), (3, 20), (4, 99)] {
            tasks.add(key, (), Tick(at));
        }
        let order: Vec<i32> = std::iter::from_fn(|| tasks.pop_due(Tick(50)))
            .map(|(key, ())| key)
            .collect();
        assert_eq!(order, [2, 3, 1]);
        assert_eq!(tasks.next_due(), Some(Tick(99)));
    }

    proptest! {
        #[test]
        fn no_task_is_lost_or_early(
            steps in proptest::collection::vec((0u8..3, 0u8..6, 0u64..50), 1..200),
        ) {
            let mut tasks = DelayedTasks::default();
            let mut model: BTreeMap<u8, (u64, u32)> = BTreeMap::new();
            for (step, key, at) in steps {
                match step {
                    0 => {
                        tasks.merge(key, Sum(1), Tick(at), Sum::merge);
                        let entry = model.entry(key).or_insert((at, 0));
                        *entry = (entry.0.min(at), entry.1 + 1);
                    }
                    1 => prop_assert_eq!(
                        tasks.remove(key).map(|sum| sum.0),
                        model.remove(&key).map(|(_, sum)| sum)
                    ),
                    _ => {
                        while let Some((key, sum)) = tasks.pop_due(Tick(at)) {
                            let (due, expected) = model.remove(&key).expect("the model has it");
                            prop_assert!(due <= at && sum.0 == expected);
                        }
                    }
                }
                tasks.assert_invariants();
                prop_assert_eq!(
                    tasks.next_due(),
                    model.values().map(|(due, _)| Tick(*due)).min()
                );
            }
        }
    }
}
