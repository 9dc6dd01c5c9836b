//! Counts instances or configs by namespace.

use compact_str::CompactString;
use imbl::OrdMap;

/// A number for each namespace. It stores no zeros, and a clone takes constant time.
#[derive(Clone, Debug, Default)]
pub(crate) struct NamespaceCounts(OrdMap<CompactString, usize>);

impl NamespaceCounts {
    /// The count of a namespace, which is 0 for an unknown one.
    pub(crate) fn get(&self, namespace: &str) -> usize {
        self.0.get(namespace).copied().unwrap_or_default()
    }

    /// The namespaces whose count is not 0, in alphabetical order.
    pub(crate) fn namespaces(&self) -> impl Iterator<Item = &CompactString> {
        self.0.keys()
    }

    /// Adjusts the count of a namespace after a change.
    pub(crate) fn update(&mut self, namespace: &str, added: usize, removed: usize) {
        if added == removed {
            return;
        }

        let count = match self.0.get_mut(namespace) {
            Some(count) => count,
            None => self.0.entry(namespace.into()).or_default(),
        };
        debug_assert!(removed <= *count + added, "more removed than counted");
        *count = (*count + added).saturating_sub(removed);

        if *count == 0 {
            self.0.remove(namespace);
        }
    }
}
