//! The replication metadata of each publication: its owner and version, or its tombstone.

use std::{collections::BTreeMap, hash::BuildHasher as _, sync::Arc};

use foldhash::quality::FixedState;
use roster_model::{HybridTime, Incarnation, PublicationId, SteadyTime, Version, limits};
use roster_wire::peer::{Bucket, DIGEST_BUCKETS};

pub(super) use crate::distro::progress::RecordNo;
use crate::{
    distro::{
        digest::{DigestTable, bucket, hash_id},
        journal::DirtyRecords,
    },
    registry::{ClientNo, ServiceNo},
    task::{HashIndex, Slots},
};

/// Where a publication is in the registry.
pub(super) type Location = (ServiceNo, ClientNo);

/// What one client publishes for one service. There are millions of these, so each byte counts.
#[derive(Debug)]
pub(super) struct PublicationRecord {
    pub(super) id: PublicationId,
    /// None when the publication is gone. The record stays for a while, so that no older state
    /// brings it back.
    pub(super) location: Option<Location>,
    /// `written` and `heard` are the version. Its third part, the node, is that of the owner.
    written: SteadyTime,
    heard: HybridTime,
    /// Shared by all records of this owner.
    owner: Arc<Incarnation>,
    /// The hash of the state. It is computed only when the state is sent, and is zero from a change
    /// until then.
    hash: u64,
}

impl PublicationRecord {
    pub(super) fn owner(&self) -> Incarnation {
        *self.owner
    }

    pub(super) fn version(&self) -> Version {
        Version {
            time: self.written,
            heard: self.heard,
            node: self.owner.node,
        }
    }

    /// The hash of the state. None if the publication has changed and has not been sent since.
    pub(super) fn hash(&self) -> Option<u64> {
        (self.hash != 0).then_some(self.hash)
    }
}

/// The totals of the publications that one incarnation owns.
#[derive(Debug, PartialEq)]
pub(super) struct OwnedRecords {
    /// The sums of the hashes that are known.
    /// None for a detached owner: there may be many of them, and they send no digests.
    table: Option<DigestTable>,
    /// Publications.
    pub(super) count: usize,
}

/// The totals of each incarnation that owns a publication. Tombstones do not count.
type Owners = BTreeMap<Arc<Incarnation>, OwnedRecords>;

/// Counts a record for its owner, unless it is a tombstone. `set_hash` adds it to the digest.
fn add(owners: &mut Owners, record: &PublicationRecord) {
    if record.location.is_some() {
        let new = || OwnedRecords {
            table: (!record.owner.is_detached()).then(DigestTable::default),
            count: 0,
        };
        owners.entry(record.owner.clone()).or_insert_with(new).count += 1;
    }
}

/// Undoes `add`, and forgets an owner that has nothing left. The hash must already be out of the
/// digest.
fn subtract(owners: &mut Owners, record: &PublicationRecord) {
    if record.location.is_none() {
        return;
    }
    let totals = owners.get_mut(&record.owner).expect("an owner has totals");
    totals.count -= 1;
    if totals.count == 0 {
        owners.remove(&record.owner);
    }
}

/// Replaces the hash of a record's state, and updates the digest of its owner to match. `None`
/// means that the hash is not computed yet, and takes the record out of the digest.
fn set_hash(owners: &mut Owners, record: &mut PublicationRecord, hash: Option<u64>) {
    let before = record.hash();
    record.hash = hash.unwrap_or_default();
    if record.location.is_some()
        && before != hash
        && let Some(table) = &mut owners
            .get_mut(&record.owner)
            .expect("an owner has totals")
            .table
    {
        let bucket = bucket(&record.id);
        if let Some(before) = before {
            table.subtract(bucket, before);
        }
        if let Some(hash) = hash {
            table.add(bucket, hash);
        }
    }
}

/// All records, indexed by id and by location, with the digest of each owner.
#[derive(Debug, Default)]
pub(super) struct RecordTable {
    all: Slots<PublicationRecord>,
    /// By the hash of the id. Each part is one bucket of the digest.
    by_id: HashIndex<RecordNo>,
    /// All records but tombstones, by the hash of the location.
    by_location: HashIndex<RecordNo>,
    owners: Owners,
    /// Records with a location.
    living: usize,
    /// Above all numbers that were ever used.
    end: RecordNo,
    /// The records to write to the journal.
    pub(super) dirty: DirtyRecords,
}

impl RecordTable {
    /// The number of records, including tombstones.
    pub(super) fn len(&self) -> usize {
        self.all.count()
    }

    /// The number of publications, without tombstones.
    pub(super) fn living(&self) -> usize {
        self.living
    }

    /// The record of a publication or of its tombstone.
    pub(super) fn find(&self, id: &PublicationId) -> Option<RecordNo> {
        self.by_id
            .find(hash_id(id), |number| self.get(number).id == *id)
    }

    /// The record of the publication at a location of the registry.
    pub(super) fn at(&self, location: Location) -> Option<RecordNo> {
        self.by_location.find(hash_location(location), |number| {
            self.get(number).location == Some(location)
        })
    }

    /// The record with this number, which may be a tombstone. `None` if the number is not in use.
    pub(super) fn try_get(&self, number: RecordNo) -> Option<&PublicationRecord> {
        self.all.get(number.0 as usize)
    }

    /// The record with this number, which may be a tombstone. Panics if the number is not in use.
    pub(super) fn get(&self, number: RecordNo) -> &PublicationRecord {
        &self.all[number.0 as usize]
    }

    /// One batch of a scan: the records from the number `from` on, and the start of the next batch.
    /// That is None at the end.
    pub(super) fn batch_from(&self, from: RecordNo) -> (Vec<RecordNo>, Option<RecordNo>) {
        let until = self
            .end
            .min(RecordNo(from.0.saturating_add(limits::REVIEWS_PER_POLL)));
        let found = (from.0..until.0)
            .map(RecordNo)
            .filter(|number| self.try_get(*number).is_some())
            .collect();
        (found, Some(until).filter(|until| *until < self.end))
    }

    /// All records with their numbers, including tombstones.
    pub(super) fn all(&self) -> impl Iterator<Item = (RecordNo, &PublicationRecord)> {
        self.all
            .iter()
            .map(|(slot, record)| (RecordNo(slot as u32), record))
    }

    /// One more than the highest record number that was ever used. Scans stop there.
    pub(super) fn end(&self) -> RecordNo {
        self.end
    }

    /// The count and the digest of the publications that an incarnation owns. `None` if it owns
    /// nothing.
    pub(super) fn totals(&self, owner: Incarnation) -> Option<&OwnedRecords> {
        self.owners.get(&owner)
    }

    /// The digest of all publications that an incarnation owns. All zeros if it owns nothing or is
    /// detached.
    pub(super) fn buckets(&self, owner: Incarnation) -> &[Bucket] {
        const NOTHING: &[Bucket] = &[Bucket { count: 0, sum: 0 }; DIGEST_BUCKETS];
        self.totals(owner)
            .and_then(|totals| totals.table.as_ref())
            .map_or(NOTHING, DigestTable::buckets)
    }

    /// How many records are in one digest bucket, of all owners and including tombstones. This is
    /// the cost of `in_bucket`, so anti-entropy uses it to limit a batch.
    pub(super) fn bucket_len(&self, bucket: u8) -> usize {
        self.by_id.part_len(bucket)
    }

    /// The publications of one owner in one bucket of the digest. They are sorted, so that
    /// simulations are repeatable.
    pub(super) fn in_bucket(&self, owner: Incarnation, bucket: u8) -> Vec<RecordNo> {
        let is_in = |number: &RecordNo| {
            let record = self.get(*number);
            record.location.is_some() && *record.owner == owner
        };
        let mut found: Vec<_> = self.by_id.part(bucket).filter(is_in).collect();
        found.sort_unstable();
        found
    }

    /// Creates or updates the record of a publication, and keeps the indexes, the digests and the
    /// journal in step. A `location` of None makes a tombstone. A `hash` of None is computed when
    /// the state is sent.
    pub(super) fn put(
        &mut self,
        id: &PublicationId,
        location: Option<Location>,
        version: Version,
        owner: Incarnation,
        hash: Option<u64>,
    ) -> RecordNo {
        // All records of an owner share one allocation of its incarnation.
        let owner = match self.owners.get_key_value(&owner) {
            Some((shared, _)) => shared.clone(),
            None => Arc::new(owner),
        };
        let number = self.find(id).unwrap_or_else(|| self.insert(id, &owner));

        // Most changes leave the location and the owner as they are.
        let record = self.get(number);
        if record.location != location || record.owner != owner {
            self.reassign(number, location, owner);
        }

        let record = &mut self.all[number.0 as usize];
        record.written = version.time;
        record.heard = version.heard;
        set_hash(&mut self.owners, record, hash);
        self.dirty.mark(number);
        number
    }

    /// Gives a record another location or owner. Its hash leaves the digest of the previous owner.
    fn reassign(&mut self, number: RecordNo, location: Option<Location>, owner: Arc<Incarnation>) {
        // Take the record out of its owner's digest and totals, and count it for the new owner.
        let record = &mut self.all[number.0 as usize];
        set_hash(&mut self.owners, record, None);
        subtract(&mut self.owners, record);
        let old_location = std::mem::replace(&mut record.location, location);
        record.owner = owner;
        add(&mut self.owners, record);
        if old_location == location {
            return;
        }

        if let Some(old_location) = old_location {
            self.living -= 1;
            self.by_location.remove(hash_location(old_location), number);
        }
        if location.is_some() {
            self.living += 1;
            self.by_location.insert(number, |number| {
                let record = &self.all[number.0 as usize];
                hash_location(record.location.expect("tombstones are not indexed"))
            });
        }
    }

    /// Adds a placeholder without a location or a version, which `put` then fills.
    fn insert(&mut self, id: &PublicationId, owner: &Arc<Incarnation>) -> RecordNo {
        let (written, heard) = Default::default();
        let record = PublicationRecord {
            id: id.clone(),
            location: None,
            written,
            heard,
            owner: owner.clone(),
            hash: 0,
        };
        let number = RecordNo(
            u32::try_from(self.all.insert_with(|_| record)).expect("fewer than 2^32 publications"),
        );
        self.end = self.end.max(RecordNo(number.0 + 1));
        self.by_id
            .insert(number, |number| hash_id(&self.all[number.0 as usize].id));
        number
    }

    /// Stores the hash of a record's state, and updates the digest of its owner.
    pub(super) fn set_hash(&mut self, number: RecordNo, hash: u64) {
        set_hash(
            &mut self.owners,
            &mut self.all[number.0 as usize],
            Some(hash),
        );
    }

    /// Deletes a record from the table, the indexes and the digest, and flags it for the journal.
    /// Leaves no tombstone. Panics if the number is not in use.
    pub(super) fn remove(&mut self, number: RecordNo) {
        let mut record = self.all.remove(number.0 as usize);
        set_hash(&mut self.owners, &mut record, None);
        subtract(&mut self.owners, &record);
        self.living -= usize::from(record.location.is_some());
        if let Some(location) = record.location {
            self.by_location.remove(hash_location(location), number);
        }
        self.by_id.remove(hash_id(&record.id), number);
        self.dirty.mark(number);
    }

    /// Panics if the indexes or the totals disagree with the records.
    pub(super) fn assert_invariants(&self) {
        let mut owners = Owners::new();
        for (number, record) in self.all() {
            assert_eq!(
                self.find(&record.id),
                Some(number),
                "{} is found by id",
                record.id
            );
            if let Some(location) = record.location {
                assert!(
                    self.at(location) == Some(number),
                    "{} is found by location",
                    record.id
                );
            }

            // Compute the totals and the digests anew.
            add(&mut owners, record);
            if record.location.is_some()
                && let Some(hash) = record.hash()
                && let Some(totals) = owners.get_mut(&record.owner)
                && let Some(table) = &mut totals.table
            {
                table.add(bucket(&record.id), hash);
            }
        }

        assert_eq!(self.owners, owners, "what each owner has is counted");
        assert_eq!(self.by_id.len(), self.len(), "no other id is indexed");
        assert_eq!(
            self.by_location.len(),
            self.living(),
            "no other location is indexed"
        );
    }
}

/// The hash of a service number and a client number, by which the index finds the record of a
/// publication in the registry.
fn hash_location(location: Location) -> u64 {
    FixedState::default().hash_one(location)
}
