//! The number of instances in each namespace over time.
//!
//! Only changes are stored, so a quiet namespace costs nothing. Earlier numbers are computed
//! backwards from the current ones.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use compact_str::CompactString;
use roster_model::Millis;
use roster_wire::proto::operator::LoadSample;

use crate::trend::{LONGEST_PERIOD, RESOLUTION};

/// The most changes that are kept, in about 2 MiB. With more, the numbers begin later.
const MAX_CHANGES: usize = 50_000;

/// The number of instances in a namespace has changed.
struct CountChange {
    at: Millis,
    namespace: CompactString,
    before: u64,
}

/// The instance counts of the namespaces, as this node has sampled them.
#[derive(Default)]
pub(super) struct NamespaceHistory {
    /// Has no zeros.
    current: BTreeMap<CompactString, u64>,
    /// The oldest first. A namespace has at most one in each interval of [`RESOLUTION`].
    changes: VecDeque<CountChange>,
    /// The time of the last change that was dropped.
    known_since: Millis,
}

impl NamespaceHistory {
    /// Notes the counts of all namespaces that have instances at the time `at`.
    pub(super) fn record(&mut self, at: Millis, counts: BTreeMap<CompactString, u64>) {
        let mut changed = BTreeMap::new();
        for namespace in self.current.keys().chain(counts.keys()) {
            let before = self.current.get(namespace);
            if before != counts.get(namespace) {
                changed.insert(namespace.clone(), before.copied().unwrap_or_default());
            }
        }
        self.current = counts;

        // A sample has the last count of its interval, so later changes in it need no entry.
        let is_in_interval = |change: &&CountChange| change.at / RESOLUTION == at / RESOLUTION;
        for change in self.changes.iter().rev().take_while(is_in_interval) {
            changed.remove(&change.namespace);
        }
        for (namespace, before) in changed {
            self.changes.push_back(CountChange {
                at,
                namespace,
                before,
            });
        }

        while let Some(oldest) = self.changes.front()
            && (self.changes.len() > MAX_CHANGES || oldest.at + LONGEST_PERIOD < at)
        {
            self.known_since = oldest.at;
            self.changes.pop_front();
        }
    }

    /// The namespaces that have instances, or had some in the known period.
    pub(super) fn namespaces(&self) -> BTreeSet<&CompactString> {
        let changed = self.changes.iter().map(|change| &change.namespace);
        self.current.keys().chain(changed).collect()
    }

    /// Replaces the instance count of each sample by the sum of `namespaces` at its time, or
    /// marks it as unknown. The oldest sample comes first.
    pub(super) fn restrict(&self, samples: &mut [LoadSample], namespaces: &[String]) {
        let mut counts = BTreeMap::new();
        for namespace in namespaces.iter().map(String::as_str) {
            let count = self.current.get(namespace).copied();
            counts.insert(namespace, count.unwrap_or_default());
        }
        let mut sum: u64 = counts.values().sum();

        let mut changes = self.changes.iter().rev().peekable();
        for sample in samples.iter_mut().rev() {
            while let Some(change) = changes.next_if(|change| change.at > sample.at) {
                if let Some(count) = counts.get_mut(change.namespace.as_str()) {
                    sum = sum - *count + change.before;
                    *count = change.before;
                }
            }
            sample.instances_unknown = sample.at < self.known_since;
            sample.instances = if sample.instances_unknown { 0 } else { sum };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sum of `namespaces` at the end of each of the first three intervals.
    fn sums(history: &NamespaceHistory, namespaces: &[&str]) -> [Option<u64>; 3] {
        let mut samples = [1, 2, 3].map(|interval| LoadSample {
            at: interval * RESOLUTION - 1,
            ..LoadSample::default()
        });
        let namespaces = Vec::from_iter(namespaces.iter().map(ToString::to_string));
        history.restrict(&mut samples, &namespaces);
        samples.map(|sample| (!sample.instances_unknown).then_some(sample.instances))
    }

    #[test]
    fn earlier_counts_follow_from_the_changes() {
        let mut history = NamespaceHistory::default();
        history.record(0, [("dev".into(), 2), ("prod".into(), 10)].into());
        history.record(RESOLUTION, [("dev".into(), 9), ("prod".into(), 10)].into());
        history.record(RESOLUTION + 1, [("dev".into(), 3)].into());
        history.record(2 * RESOLUTION, [("prod".into(), 7)].into());

        assert_eq!(sums(&history, &["dev"]), [2, 3, 0].map(Some));
        assert_eq!(sums(&history, &["dev", "prod"]), [12, 3, 7].map(Some));
        assert_eq!(history.namespaces().len(), 2);
    }

    #[test]
    fn counts_before_a_dropped_change_are_unknown() {
        let mut history = NamespaceHistory::default();
        let many = (0..=MAX_CHANGES).map(|number| (number.to_string().into(), 1));
        history.record(RESOLUTION, many.collect());

        assert_eq!(history.changes.len(), MAX_CHANGES);
        assert_eq!(sums(&history, &["0"]), [None, Some(1), Some(1)]);
    }
}
