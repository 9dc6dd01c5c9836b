//! A log of recently created and removed services and configs. Each fuzzy watcher has a cursor into it, and no queue.

use std::collections::{BTreeMap, VecDeque};

use crate::model::{WatchedName, limits};

/// The last changes, [`limits::NAME_CHANGES`] at most. They are counted from 1.
#[derive(Debug, Default)]
pub(super) struct NameLog {
    names: VecDeque<WatchedName>,
    last: u64,
    /// The last change of each of these names.
    newest: BTreeMap<WatchedName, u64>,
}

impl NameLog {
    pub(super) fn add(&mut self, name: &WatchedName) {
        self.last += 1;
        self.names.push_back(name.clone());
        self.newest.insert(name.clone(), self.last);
        if self.names.len() > limits::NAME_CHANGES
            && let Some(oldest) = self.names.pop_front()
            && self.newest.get(&oldest).is_some_and(|newest| *newest < self.first())
        {
            self.newest.remove(&oldest);
        }
    }

    /// The number of the last change.
    pub(super) fn last(&self) -> u64 {
        self.last
    }

    /// The number of the oldest change that is still here.
    pub(super) fn first(&self) -> u64 {
        self.last + 1 - self.names.len() as u64
    }

    /// The name that changed, unless it changed again later.
    pub(super) fn get(&self, number: u64) -> Option<&WatchedName> {
        let name = self.names.get(usize::try_from(number.checked_sub(self.first())?).ok()?)?;
        (self.newest.get(name) == Some(&number)).then_some(name)
    }

    /// The names that changed after a change, up to another one.
    pub(super) fn between(&self, after: u64, last: u64) -> impl Iterator<Item = &WatchedName> {
        let from = after.saturating_sub(self.first() - 1);
        let count = last.saturating_sub(after.max(self.first() - 1));
        self.names.iter().skip(from as usize).take(count as usize)
    }

    /// Nobody watches any more.
    pub(super) fn clear(&mut self) {
        self.names = VecDeque::new();
        self.newest.clear();
    }

    /// Panics unless each name has its last change.
    pub(super) fn assert_invariants(&self) {
        assert!(self.names.len() <= limits::NAME_CHANGES, "the log has a limit");
        let found = (self.first()..=self.last).filter(|number| self.get(*number).is_some());
        assert_eq!(found.count(), self.newest.len(), "each name changed last at one place");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_is_bounded_and_knows_the_last_change_of_each_name() {
        let name = |number: usize| {
            WatchedName::from(crate::model::ServiceKey::new("", "", &format!("s{number}")).expect("legal"))
        };
        let mut log = NameLog::default();
        [1, 2, 1].into_iter().for_each(|number| log.add(&name(number)));
        assert_eq!((1..=4).map(|number| log.get(number).is_some()).collect::<Vec<_>>(), [false, true, true, false]);
        assert_eq!(log.between(1, 3).count(), 2);
        for number in 0..limits::NAME_CHANGES {
            log.add(&name(number % 1_000));
        }
        log.assert_invariants();
        assert_eq!(
            (log.first(), log.between(0, 10).count(), log.between(0, log.last()).count()),
            (4, 7, limits::NAME_CHANGES)
        );
        log.clear();
        log.add(&name(1));
        log.assert_invariants();
    }
}
