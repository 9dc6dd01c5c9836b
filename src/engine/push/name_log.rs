//! A log of recently created and removed services and configs. Each fuzzy watcher has a cursor into
//! it, and no queue.

use std::collections::BTreeMap;

use roster_model::{WatchedName, limits};

/// The last change of each name, for [`limits::NAME_CHANGES`] names at most. Changes are counted
/// from 1.
#[derive(Debug, Default)]
pub(super) struct NameLog {
    names: BTreeMap<u64, WatchedName>,
    numbers: BTreeMap<WatchedName, u64>,
}

impl NameLog {
    /// Records that a name appeared or disappeared. Drops the earlier entry of the same name, or
    /// else the oldest entry if the log is full.
    pub(super) fn add(&mut self, name: WatchedName) {
        let number = self.last() + 1;
        self.names.insert(number, name.clone());
        if let Some(earlier) = self.numbers.insert(name, number) {
            self.names.remove(&earlier);
        } else if self.names.len() > limits::NAME_CHANGES
            && let Some((_, oldest)) = self.names.pop_first()
        {
            self.numbers.remove(&oldest);
        }
    }

    /// The number of the newest change. 0 if the log is empty.
    pub(super) fn last(&self) -> u64 {
        self.names.last_key_value().map_or(0, |(number, _)| *number)
    }

    /// The changes after `number` that are still in the log, with their numbers, the oldest first.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = (&u64, &WatchedName)> {
        self.names.range(number + 1..)
    }

    /// Panics unless each name has its last change.
    pub(super) fn assert_invariants(&self) {
        assert!(
            self.names.len() <= limits::NAME_CHANGES,
            "the log has a limit"
        );
        assert_eq!(
            self.names.len(),
            self.numbers.len(),
            "each name is in the log once"
        );
        assert!(
            self.names
                .iter()
                .all(|(number, name)| self.numbers.get(name) == Some(number)),
            "found by name"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(number: usize) -> WatchedName {
        roster_model::ServiceKey::new("", "", &format!("s{number}"))
            .expect("legal")
            .into()
    }

    #[test]
    fn a_name_that_flaps_evicts_no_other() {
        let mut log = NameLog::default();
        log.add(name(0));
        (0..limits::NAME_CHANGES).for_each(|_| log.add(name(1)));
        assert_eq!(
            log.after(0).collect::<Vec<_>>(),
            [(&1, &name(0)), (&log.last(), &name(1))]
        );
        assert_eq!(log.after(log.last()).count(), 0);
    }

    #[test]
    fn the_oldest_names_are_evicted() {
        let mut log = NameLog::default();
        (0..limits::NAME_CHANGES + 2).for_each(|number| log.add(name(number)));
        assert_eq!(
            [log.names.len(), log.numbers.len()],
            [limits::NAME_CHANGES; 2]
        );
        assert_eq!(log.after(0).next(), Some((&3, &name(2))));
    }
}
