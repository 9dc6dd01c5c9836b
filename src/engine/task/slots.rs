//! A slab: values in numbered slots.

use std::ops::{Index, IndexMut};

use slab::Slab;

use crate::task::steps;

/// Values in one block. A new block copies no existing values, so adding a value takes no longer
/// when there are millions.
const BLOCK: usize = 4_096;

/// Values, each with a number that is reused once the value is removed. Each use adds 1 to the work
/// count in `steps`.
#[derive(Debug)]
pub(crate) struct Slots<T> {
    blocks: Vec<Slab<T>>,
    /// Blocks with room for more values.
    roomy: Vec<usize>,
    len: usize,
}

impl<T> Default for Slots<T> {
    fn default() -> Self {
        Self {
            blocks: Vec::new(),
            roomy: Vec::new(),
            len: 0,
        }
    }
}

impl<T> Slots<T> {
    /// How many values there are.
    pub(crate) fn count(&self) -> usize {
        self.len
    }

    /// Adds the value that `make` returns for its number. Returns that number.
    pub(crate) fn insert_with(&mut self, make: impl FnOnce(usize) -> T) -> usize {
        steps::count(1);
        let number = *self.roomy.last().unwrap_or(&self.blocks.len());
        if number == self.blocks.len() {
            self.blocks.push(Slab::new());
            self.roomy.push(number);
        }
        let block = &mut self.blocks[number];
        let free = block.vacant_entry();
        let slot = number * BLOCK + free.key();
        free.insert(make(slot));
        if block.len() == BLOCK {
            self.roomy.pop();
        }
        self.len += 1;
        slot
    }

    /// Removes and returns a value. Its number may be reused. Panics if the slot is empty.
    pub(crate) fn remove(&mut self, slot: usize) -> T {
        steps::count(1);
        let block = &mut self.blocks[slot / BLOCK];
        if block.len() == BLOCK {
            self.roomy.push(slot / BLOCK);
        }
        self.len -= 1;
        let value = block.remove(slot % BLOCK);
        if block.is_empty() {
            // Gives its memory back.
            *block = Slab::new();
        }
        value
    }

    /// The value with a number, if there is one.
    pub(crate) fn get(&self, slot: usize) -> Option<&T> {
        steps::count(1);
        self.blocks.get(slot / BLOCK)?.get(slot % BLOCK)
    }

    /// All values with their numbers. Each adds 1 to the count in `steps`, by which tests bound the
    /// work under the lock.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (usize, &T)> {
        let all = self.blocks.iter().enumerate();
        let all = all.flat_map(|(number, block)| {
            block
                .iter()
                .map(move |(slot, value)| (number * BLOCK + slot, value))
        });
        all.inspect(|_| steps::count(1))
    }
}

impl<T> Index<usize> for Slots<T> {
    type Output = T;

    fn index(&self, slot: usize) -> &T {
        steps::count(1);
        &self.blocks[slot / BLOCK][slot % BLOCK]
    }
}

impl<T> IndexMut<usize> for Slots<T> {
    fn index_mut(&mut self, slot: usize) -> &mut T {
        steps::count(1);
        &mut self.blocks[slot / BLOCK][slot % BLOCK]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_reused_over_all_blocks() {
        let mut slots = Slots::default();
        let all = 2 * BLOCK + 1;
        assert!((0..all).all(|number| slots.insert_with(|slot| slot) == number));
        for slot in [1, BLOCK, 3] {
            assert_eq!(slots.remove(slot), slot);
            assert_eq!(slots.get(slot), None);
        }
        assert_eq!((slots.count(), slots.iter().count()), (all - 3, all - 3));
        let mut again: Vec<_> = (0..3).map(|_| slots.insert_with(|slot| slot)).collect();
        again.sort_unstable();
        assert_eq!(again, [1, 3, BLOCK], "free numbers come before new ones");
        assert!(
            slots
                .iter()
                .all(|(slot, value)| slot == *value && slots[slot] == slot)
        );
        assert_eq!(slots.count(), all);
    }
}
