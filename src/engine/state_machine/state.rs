//! The state as encoded pairs: memory, disk and snapshots hold the same bytes.

use std::{mem::discriminant, sync::Arc};

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    engine::state_machine::{configs::FormerConfigs, deduplication::AppliedProposal},
    model::{ClusterVersion, CommittedChange, CommittedKey, CommittedValue, ConfigKey},
    wire::raft::{DecodeError, decode, encode},
};

/// An encoded `PairKey` and its value. No value: the pair is removed.
pub type Pair = (Bytes, Option<Bytes>);

/// What a pair is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum PairKey {
    /// Something that is committed. Its value is an [`CommittedValue`].
    Thing(CommittedKey),
    /// A proposal that was applied, by its origin and its number. Its value is a [`AppliedProposal`].
    Done(u128, u64),
}

/// All that is committed, and which proposals were applied lately.
#[derive(Clone, Debug, Default)]
pub struct State {
    /// Keys are long, and the nodes of the map are half empty. So they hold pointers.
    pub(super) pairs: OrdMap<Arc<PairKey>, Bytes>,
    /// The sum of the hashes of all pairs.
    hash: u64,
    /// Grows with each proposal. It numbers the revisions of configs.
    pub(super) turn: u64,
    pub(super) former: FormerConfigs,
}

impl State {
    /// A fingerprint of the whole state: equal on two nodes that applied the same entries.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// How many pairs there are.
    pub fn len(&self) -> usize {
        self.pairs.len()
    }

    /// Whether nothing was ever committed.
    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// The value with this key.
    pub fn get(&self, key: &CommittedKey) -> Option<CommittedValue> {
        self.pairs.get(&PairKey::Thing(key.clone())).map(decoded)
    }

    /// The cluster version.
    pub fn version(&self) -> ClusterVersion {
        match self.get(&CommittedKey::ClusterVersion) {
            Some(CommittedValue::ClusterVersion(version)) => version,
            _ => ClusterVersion::FIRST,
        }
    }

    /// The fingerprint of the value with this key.
    pub fn fingerprint(&self, key: &CommittedKey) -> Option<u64> {
        self.pairs.get(&PairKey::Thing(key.clone())).map(|value| xxh3_64(value))
    }

    /// How many things are committed.
    pub fn count(&self) -> usize {
        self.encoded_things().count()
    }

    /// The changes that make an empty registry equal to this state, by key.
    pub fn changes(&self) -> impl Iterator<Item = CommittedChange> + '_ {
        self.encoded_things().map(|(_, value)| put(decoded(value), value))
    }

    /// The former versions of a config, the oldest first.
    pub(super) fn former_configs(&self, key: &ConfigKey) -> impl DoubleEndedIterator<Item = &CommittedKey> {
        let bound = |until| PairKey::Thing(CommittedKey::FormerConfig(key.clone(), until));
        let all = self.pairs.range(bound(0)..=bound(u64::MAX));
        all.filter_map(|(key, _)| if let PairKey::Thing(key) = &**key { Some(key) } else { None })
    }

    fn encoded_things(&self) -> impl Iterator<Item = (&CommittedKey, &Bytes)> {
        self.pairs
            .iter()
            .filter_map(|(key, value)| if let PairKey::Thing(key) = &**key { Some((key, value)) } else { None })
    }

    /// All pairs.
    pub fn pairs(&self) -> impl Iterator<Item = (Bytes, Bytes)> + '_ {
        self.pairs.iter().map(|(key, value)| (encode(&**key), value.clone()))
    }

    /// Takes a pair from a disk or a snapshot. No value: the pair was removed.
    pub fn restore(&mut self, encoded: &[u8], value: Option<&[u8]>) -> Result<(), DecodeError> {
        let key = decode(encoded)?;
        match (&key, value) {
            (PairKey::Thing(_), Some(value)) => drop(decode::<CommittedValue>(value)?),
            (PairKey::Done(..), Some(value)) => self.turn = self.turn.max(decode::<AppliedProposal>(value)?.turn),
            (_, None) => {}
        }
        self.set((key, encoded), value.map(Bytes::copy_from_slice));
        Ok(())
    }

    /// How `newer` differs: the changes that make this state equal to it.
    pub fn differences(&self, newer: &Self) -> Vec<CommittedChange> {
        let (before, after) = (|key: &CommittedKey| self.pairs.get(&PairKey::Thing(key.clone())), &newer.pairs);
        let gone = self.encoded_things().filter(|(key, _)| !after.contains_key(&PairKey::Thing((*key).clone())));
        let news = newer.encoded_things().filter(|(key, value)| before(key) != Some(*value));
        // First what is gone, because something new may need the same address.
        let gone = gone.map(|(key, _)| CommittedChange::Gone(key.clone()));
        gone.chain(news.map(|(_, value)| put(decoded(value), value))).collect()
    }

    /// The keys from `first` on that are of the same kind, and of the same service if they belong to one.
    pub(super) fn keys_like(&self, first: CommittedKey) -> impl Iterator<Item = &CommittedKey> {
        let keys = self.pairs.range(PairKey::Thing(first.clone())..).map(|(key, _)| &**key);
        let things = keys.map_while(|key| if let PairKey::Thing(key) = key { Some(key) } else { None });
        things.take_while(move |key| discriminant(*key) == discriminant(&first) && key.service() == first.service())
    }

    /// Sets the value of a pair, or removes the pair. The key comes with its encoding. Returns whether that changed anything.
    pub(super) fn set(&mut self, (key, encoded): (PairKey, &[u8]), value: Option<Bytes>) -> bool {
        let (key, seed) = (Arc::new(key), xxh3_64(encoded));
        let measure = |value: &Bytes| (xxh3_64_with_seed(value, seed), value.len());
        let (new, new_length) = value.as_ref().map_or((0, 0), measure);
        let before = match value {
            Some(value) => self.pairs.insert(key.clone(), value),
            None => self.pairs.remove(&key),
        };
        let (old, old_length) = before.as_ref().map_or((0, 0), measure);
        self.former.follow(&key, old_length, new_length);
        self.hash = self.hash.wrapping_add(new).wrapping_sub(old);
        new != old
    }
}

/// The change that adds a thing with this encoding.
pub(super) fn put(thing: CommittedValue, encoded: &Bytes) -> CommittedChange {
    CommittedChange::Put(thing.sharing(encoded))
}

/// Decodes a value of a state. All values were encoded here, or checked when they were restored.
pub(super) fn decoded<T: DeserializeOwned>(value: &Bytes) -> T {
    decode(value).expect("values of a state can be decoded")
}
