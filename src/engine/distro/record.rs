//! The replication metadata of each publication: its owner and version, or its tombstone.

use std::{collections::BTreeMap, sync::Arc};

use roster_model::{HybridTime, Incarnation, PublicationId, SteadyTime, Version, limits};
use roster_wire::peer::{Bucket, DIGEST_BUCKETS};

pub(super) use crate::distro::progress::RecordNo;
use crate::{
    distro::{
        digest::{DigestTable, bucket, hash_id},
        hash_index::{HashIndex, hash_location},
        journal::DirtyRecords,
    },
    registry::{ClientNo, ServiceNo},
    task::Slots,
};

/// Where a publication is in the registry.
pub(super) type Location = (ServiceNo, ClientNo);

/// What one client publishes for one service. There are millions of these, so each byte counts.
#[derive(Debug)]
pub(super) struct PublicationRecord {
    pub(super) id: PublicationId,
    /// None when the publication is gone. The record stays for a while, so that no older state brings it back.
    pub(super) location: Option<Location>,
    /// The version without its node, which is that of the owner.
    written: SteadyTime,
    heard: HybridTime,
    /// Shared by all records of this owner.
    owner: Arc<Incarnation>,
    /// The hash of its state. Zero from a change until the state is made.
    hash: u64,
}

impl PublicationRecord {
    pub(super) fn owner(&self) -> Incarnation {
        *self.owner
    }

    pub(super) fn version(&self) -> Version {
        Version { time: self.written, heard: self.heard, node: self.owner.node }
    }

    /// The hash of its state. None from a change until the state is made.
    pub(super) fn hash(&self) -> Option<u64> {
        (self.hash != 0).then_some(self.hash)
    }
}

/// What one life of a node owns.
#[derive(Debug, PartialEq)]
pub(super) struct OwnedRecords {
    /// The sums of the hashes that are known.
    /// None for a detached owner: there may be many of them, and they send no digests.
    table: Option<DigestTable>,
    /// Publications.
    pub(super) count: usize,
}

/// What each life of a node owns, of all publications that are not gone.
type Owners = BTreeMap<Arc<Incarnation>, OwnedRecords>;

fn add(owners: &mut Owners, record: &PublicationRecord) {
    if record.location.is_some() {
        let new = || OwnedRecords { table: (!record.owner.is_detached()).then(DigestTable::default), count: 0 };
        owners.entry(record.owner.clone()).or_insert_with(new).count += 1;
    }
}

/// Takes out a record whose hash is taken out already.
fn subtract(owners: &mut Owners, record: &PublicationRecord) {
    if record.location.is_none() {
        return;
    }
    let holdings = owners.get_mut(&record.owner).expect("an owner has holdings");
    holdings.count -= 1;
    if holdings.count == 0 {
        owners.remove(&record.owner);
    }
}

/// Sets the hash of a record, and corrects the sums of its owner.
fn set_hash(owners: &mut Owners, record: &mut PublicationRecord, hash: Option<u64>) {
    let before = record.hash();
    record.hash = hash.unwrap_or_default();
    if record.location.is_some()
        && before != hash
        && let Some(table) = &mut owners.get_mut(&record.owner).expect("an owner has holdings").table
    {
        let bucket = bucket(&record.id);
        before.into_iter().for_each(|before| table.subtract(bucket, before));
        hash.into_iter().for_each(|hash| table.add(bucket, hash));
    }
}

/// All records, and the ways to find them.
#[derive(Debug, Default)]
pub(super) struct RecordTable {
    all: Slots<PublicationRecord>,
    /// By the hash of the id. Each part is one bucket of the digest.
    by_id: HashIndex,
    /// Those that are not gone, by the hash of the location.
    by_location: HashIndex,
    owners: Owners,
    /// Records with a location.
    living: usize,
    /// Above all numbers that were ever used.
    end: RecordNo,
    /// Those that are to be written to disk.
    pub(super) dirty: DirtyRecords,
}

impl RecordTable {
    pub(super) fn len(&self) -> usize {
        self.all.count()
    }

    /// Publications that are not gone.
    pub(super) fn living(&self) -> usize {
        self.living
    }

    pub(super) fn find(&self, id: &PublicationId) -> Option<RecordNo> {
        self.by_id.find(hash_id(id), |number| self.get(number).id == *id)
    }

    pub(super) fn at(&self, location: Location) -> Option<RecordNo> {
        self.by_location.find(hash_location(location), |number| self.get(number).location == Some(location))
    }

    pub(super) fn try_get(&self, number: RecordNo) -> Option<&PublicationRecord> {
        self.all.get(number.0 as usize)
    }

    pub(super) fn get(&self, number: RecordNo) -> &PublicationRecord {
        &self.all[number.0 as usize]
    }

    /// Some records from `from` on, and where to go on. None at the end.
    pub(super) fn stretch(&self, from: RecordNo) -> (Vec<RecordNo>, Option<RecordNo>) {
        let until = self.end.min(RecordNo(from.0.saturating_add(limits::REVIEWS_PER_POLL)));
        let found = (from.0..until.0).map(RecordNo).filter(|number| self.try_get(*number).is_some()).collect();
        (found, Some(until).filter(|until| *until < self.end))
    }

    /// All of them.
    pub(super) fn all(&self) -> impl Iterator<Item = (RecordNo, &PublicationRecord)> {
        self.all.iter().map(|(slot, record)| (RecordNo(slot as u32), record))
    }

    /// Above all numbers that were ever used.
    pub(super) fn end(&self) -> RecordNo {
        self.end
    }

    /// What a life of a node owns. None when it owns nothing.
    pub(super) fn holdings(&self, owner: Incarnation) -> Option<&OwnedRecords> {
        self.owners.get(&owner)
    }

    /// The sums of all that a life of a node owns.
    pub(super) fn buckets(&self, owner: Incarnation) -> &[Bucket] {
        const NOTHING: &[Bucket] = &[Bucket { count: 0, sum: 0 }; DIGEST_BUCKETS];
        self.holdings(owner).and_then(|holdings| holdings.table.as_ref()).map_or(NOTHING, DigestTable::buckets)
    }

    /// How many records of all owners are in one bucket. `in_bucket` looks at each of them.
    pub(super) fn bucket_len(&self, bucket: u8) -> usize {
        self.by_id.part_len(bucket)
    }

    /// The records in one bucket of a life of a node, in a fixed order.
    pub(super) fn in_bucket(&self, owner: Incarnation, bucket: u8) -> Vec<RecordNo> {
        let is_in = |number: &RecordNo| {
            let record = self.get(*number);
            record.location.is_some() && *record.owner == owner
        };
        let mut found: Vec<_> = self.by_id.part(bucket).filter(is_in).collect();
        found.sort_unstable();
        found
    }

    /// Records a new state of a publication, whose version its owner made. `hash`: none if the state is yet to be made.
    pub(super) fn put(
        &mut self,
        id: &PublicationId,
        location: Option<Location>,
        version: Version,
        owner: Incarnation,
        hash: Option<u64>,
    ) -> RecordNo {
        let known = self.owners.get_key_value(&owner).map(|(known, _)| known.clone());
        let owner = known.unwrap_or_else(|| Arc::new(owner));
        let number = self.find(id).unwrap_or_else(|| self.insert(id, &owner));
        let record = &mut self.all[number.0 as usize];
        // Most changes leave the location and the owner as they are.
        if (record.location, &record.owner) != (location, &owner) {
            set_hash(&mut self.owners, record, None);
            subtract(&mut self.owners, record);
            let before = std::mem::replace(&mut record.location, location);
            record.owner = owner;
            self.living = self.living + usize::from(location.is_some()) - usize::from(before.is_some());
            add(&mut self.owners, record);
            if before != location {
                before.into_iter().for_each(|before| self.by_location.remove(hash_location(before), number));
                if location.is_some() {
                    let location = |number: RecordNo| self.all[number.0 as usize].location.expect("it is not gone");
                    self.by_location.insert(number, |number| hash_location(location(number)));
                }
            }
        }
        let record = &mut self.all[number.0 as usize];
        (record.written, record.heard) = (version.time, version.heard);
        set_hash(&mut self.owners, record, hash);
        self.dirty.mark(number);
        number
    }

    /// Makes a record of something that is gone, to be corrected.
    fn insert(&mut self, id: &PublicationId, owner: &Arc<Incarnation>) -> RecordNo {
        let (written, heard) = Default::default();
        let record =
            PublicationRecord { id: id.clone(), location: None, written, heard, owner: owner.clone(), hash: 0 };
        let number = RecordNo(u32::try_from(self.all.insert_with(|_| record)).expect("fewer than 2^32 publications"));
        self.end = self.end.max(RecordNo(number.0 + 1));
        self.by_id.insert(number, |number| hash_id(&self.all[number.0 as usize].id));
        number
    }

    /// Records the hash of a state.
    pub(super) fn set_hash(&mut self, number: RecordNo, hash: u64) {
        set_hash(&mut self.owners, &mut self.all[number.0 as usize], Some(hash));
    }

    /// Forgets a publication.
    pub(super) fn remove(&mut self, number: RecordNo) {
        let mut record = self.all.remove(number.0 as usize);
        set_hash(&mut self.owners, &mut record, None);
        subtract(&mut self.owners, &record);
        self.living -= usize::from(record.location.is_some());
        record.location.into_iter().for_each(|location| self.by_location.remove(hash_location(location), number));
        self.by_id.remove(hash_id(&record.id), number);
        self.dirty.mark(number);
    }

    /// Panics when records and the ways to them disagree.
    pub(super) fn assert_invariants(&self) {
        let mut owners = Owners::new();
        for (number, record) in self.all() {
            assert_eq!(self.find(&record.id), Some(number), "{} is found by id", record.id);
            assert!(
                record.location.is_none_or(|location| self.at(location) == Some(number)),
                "{} is found by location",
                record.id
            );
            add(&mut owners, record);
            let held = owners
                .get_mut(&record.owner)
                .and_then(|held| held.table.as_mut())
                .zip(record.location.and(record.hash()));
            held.into_iter().for_each(|(table, hash)| table.add(bucket(&record.id), hash));
        }
        assert_eq!(self.owners, owners, "what each owner has is counted");
        let found = (self.by_id.len(), self.by_location.len());
        assert_eq!(found, (self.all.count(), self.living()), "nothing else is found");
    }
}
