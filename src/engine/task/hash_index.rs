//! A compact hash index of numbered values, with a few bytes for each.

use std::fmt::Debug;

use hashbrown::HashTable;

/// The number of shards of a [`HashIndex`]. A hash table rehashes all its entries when it grows,
/// under the node's lock. Many small tables keep that pause short.
const PARTS: usize = 256;

/// The numbers of values, by the hash of their keys. The low byte of a hash chooses the part.
#[derive(Debug)]
pub(crate) struct HashIndex<N>(Box<[HashTable<N>]>);

impl<N> Default for HashIndex<N> {
    fn default() -> Self {
        Self((0..PARTS).map(|_| HashTable::new()).collect())
    }
}

/// Splits a hash into the number of its part (its low byte), and the hash to use within the table
/// of that part. A table reads the lowest and the highest bits, so the byte that is equal in the
/// whole part is moved to the middle.
fn split(hash: u64) -> (usize, u64) {
    (hash as usize % PARTS, hash.rotate_left(24))
}

impl<N: Copy + Eq + Debug> HashIndex<N> {
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(HashTable::len).sum()
    }

    /// The number with this hash for which `is` returns true. The index stores no keys, so the
    /// caller compares them.
    pub(crate) fn find(&self, hash: u64, is: impl Fn(N) -> bool) -> Option<N> {
        let (part, hash) = split(hash);
        self.0[part].find(hash, |number| is(*number)).copied()
    }

    /// Adds a number that is not there. `hash_of` gives the hash of any number, because a part that
    /// grows moves its numbers.
    pub(crate) fn insert(&mut self, number: N, hash_of: impl Fn(N) -> u64) {
        let (part, hash) = split(hash_of(number));
        self.0[part].insert_unique(hash, number, |number| split(hash_of(*number)).1);
    }

    /// Removes a number. Panics unless it was inserted with this hash.
    pub(crate) fn remove(&mut self, hash: u64, number: N) {
        let (part, hash) = split(hash);
        let found = self.0[part].find_entry(hash, |found| *found == number);
        found.expect("the number is found by its hash").remove();
    }

    /// How many numbers have a hash with `part` as its low byte.
    pub(crate) fn part_len(&self, part: u8) -> usize {
        self.0[usize::from(part)].len()
    }

    /// The numbers whose hash has `part` as its low byte, in no order.
    pub(crate) fn part(&self, part: u8) -> impl Iterator<Item = N> {
        self.0[usize::from(part)].iter().copied()
    }
}
