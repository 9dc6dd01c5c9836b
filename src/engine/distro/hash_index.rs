//! A compact hash index of records, with a few bytes per record.

use std::hash::BuildHasher as _;

use foldhash::quality::FixedState;
use hashbrown::HashTable;

use crate::distro::record::{Location, RecordNo};

/// The number of shards of a [`HashIndex`]. A hash table rehashes all its entries when it grows, under the node's lock.
/// Many small tables keep that pause short.
const PARTS: usize = 256;

/// The hash of a service number and a client number, by which the index finds the record of a publication in the
/// registry.
pub(super) fn hash_location(location: Location) -> u64 {
    FixedState::default().hash_one(location)
}

/// Record numbers by hash. The low byte of a hash chooses the part.
#[derive(Debug)]
pub(super) struct HashIndex(Box<[HashTable<RecordNo>]>);

impl Default for HashIndex {
    fn default() -> Self {
        Self((0..PARTS).map(|_| HashTable::new()).collect())
    }
}

/// Splits a hash into the number of its part (its low byte), and the hash to use within the table of that part. A table
/// reads the lowest and the highest bits, so the byte that is equal in the whole part is moved to the middle.
fn split(hash: u64) -> (usize, u64) {
    (hash as usize % PARTS, hash.rotate_left(24))
}

impl HashIndex {
    pub(super) fn len(&self) -> usize {
        self.0.iter().map(HashTable::len).sum()
    }

    /// The record with this hash for which `is` returns true. The index stores no keys, so the caller compares them.
    pub(super) fn find(&self, hash: u64, is: impl Fn(RecordNo) -> bool) -> Option<RecordNo> {
        let (part, hash) = split(hash);
        self.0[part].find(hash, |number| is(*number)).copied()
    }

    /// Adds a record that is not there. `hash_of` gives the hash of any record, because a part that grows moves its records.
    pub(super) fn insert(&mut self, number: RecordNo, hash_of: impl Fn(RecordNo) -> u64) {
        let (part, hash) = split(hash_of(number));
        self.0[part].insert_unique(hash, number, |number| split(hash_of(*number)).1);
    }

    /// Removes a record. Panics unless it was inserted with this hash.
    pub(super) fn remove(&mut self, hash: u64, number: RecordNo) {
        let (part, hash) = split(hash);
        let found = self.0[part].find_entry(hash, |found| *found == number);
        found.expect("the record is found by its hash").remove();
    }

    /// The number of records whose hash has `part` as its low byte.
    pub(super) fn part_len(&self, part: u8) -> usize {
        self.0[usize::from(part)].len()
    }

    /// The records whose hash has `part` as its low byte, in no order.
    pub(super) fn part(&self, part: u8) -> impl Iterator<Item = RecordNo> {
        self.0[usize::from(part)].iter().copied()
    }
}
