//! Counts services, instances or configs by namespace.

use compact_str::CompactString;
use imbl::OrdMap;

/// A number for each namespace. It stores no zeros, and a clone takes constant time.
#[derive(Clone, Debug, Default)]
pub struct NamespaceCounts {
    counts: OrdMap<CompactString, usize>,
    total: usize,
}

impl NamespaceCounts {
    /// The count of a namespace, which is 0 for an unknown one.
    pub(crate) fn get(&self, namespace: &str) -> usize {
        self.counts.get(namespace).copied().unwrap_or_default()
    }

    /// The namespaces whose count is not 0, in alphabetical order.
    pub(crate) fn namespaces(&self) -> impl Iterator<Item = &CompactString> {
        self.counts.keys()
    }

    /// The same namespaces, each with its count.
    pub fn iter(&self) -> impl Iterator<Item = (&CompactString, usize)> {
        self.counts
            .iter()
            .map(|(namespace, count)| (namespace, *count))
    }

    /// The sum over all namespaces.
    pub fn total(&self) -> usize {
        self.total
    }

    /// Adjusts the count of a namespace after a change.
    pub(crate) fn update(&mut self, namespace: &str, added: usize, removed: usize) {
        if added == removed {
            return;
        }

        let count = match self.counts.get_mut(namespace) {
            Some(count) => count,
            None => self.counts.entry(namespace.into()).or_default(),
        };
        debug_assert!(removed <= *count + added, "more removed than counted");
        *count = (*count + added).saturating_sub(removed);
        self.total = (self.total + added).saturating_sub(removed);

        if *count == 0 {
            self.counts.remove(namespace);
        }
    }
}
