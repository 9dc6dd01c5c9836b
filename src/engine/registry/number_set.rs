//! The services or configs of a client. Many clients have only one, and that needs no allocation.

use std::ops::Bound;

use imbl::OrdSet;

/// An ordered set that is cheap to clone.
#[derive(Clone, Debug)]
pub(super) struct NumberSet<N: Ord> {
    least: Option<N>,
    others: Option<Box<OrdSet<N>>>,
}

impl<N: Copy + Ord> NumberSet<N> {
    pub(super) fn new() -> Self {
        Self {
            least: None,
            others: None,
        }
    }

    pub(super) fn len(&self) -> usize {
        usize::from(self.least.is_some()) + self.others.as_ref().map_or(0, |others| others.len())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.least.is_none()
    }

    pub(super) fn contains(&self, number: N) -> bool {
        self.least == Some(number)
            || self
                .others
                .as_ref()
                .is_some_and(|others| others.contains(&number))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = N> {
        self.after(None)
    }

    /// The numbers greater than `after`, in ascending order. All numbers for `None`.
    pub(super) fn after(&self, after: Option<N>) -> impl Iterator<Item = N> {
        let range = (
            after.map_or(Bound::Unbounded, Bound::Excluded),
            Bound::Unbounded,
        );
        let others = self
            .others
            .iter()
            .flat_map(move |others| others.range(range).copied());
        self.least
            .filter(|least| Some(*least) > after)
            .into_iter()
            .chain(others)
    }

    pub(super) fn insert(&mut self, number: N) {
        let least = *self.least.get_or_insert(number);
        if least != number {
            self.least = Some(least.min(number));
            self.others
                .get_or_insert_default()
                .insert(least.max(number));
        }
    }

    /// Removes a number. Returns whether it was in the set.
    pub(super) fn remove(&mut self, number: N) -> bool {
        if self.least == Some(number) {
            return self.remove_min().is_some();
        }
        self.others
            .as_mut()
            .is_some_and(|others| others.remove(&number).is_some())
    }

    pub(super) fn remove_min(&mut self) -> Option<N> {
        std::mem::replace(
            &mut self.least,
            self.others.as_mut().and_then(|others| others.remove_min()),
        )
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::{collection::vec, proptest};

    use super::*;

    proptest! {
        #[test]
        fn it_behaves_like_any_ordered_set(steps in vec((0..4, 0..6_usize), 0..60)) {
            let (mut set, mut model) = (NumberSet::new(), BTreeSet::new());
            for (step, number) in steps {
                assert_eq!(set.contains(number), model.contains(&number));
                match step {
                    0 => assert_eq!(set.remove(number), model.remove(&number)),
                    1 => assert_eq!(set.remove_min(), model.pop_first()),
                    _ => {
                        set.insert(number);
                        model.insert(number);
                    }
                }
                assert_eq!((set.len(), set.is_empty()), (model.len(), model.is_empty()));
                assert!(set.iter().eq(model.iter().copied()));
                assert!(
                    set.after(Some(number))
                        .eq(model.iter().copied().filter(|other| *other > number))
                );
            }
        }
    }
}
