//! Reads what is left in a damaged store, for `roster cluster recover`. It changes nothing.
//!
//! It starts from the newest snapshot that is intact, and applies each later log entry that is
//! intact. sled gives up at the first damaged place, so this module searches sled's file for the
//! parts of records (`record.rs`) instead. Their own checksums decide what is used.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Read},
    ops::Range,
    path::Path,
};

use prost::{Message, decode_length_delimiter};
use roster_platform::files::FileCursor;
use roster_wire::proto::raft as proto;

use crate::encryption::{KeyRing, VALUE_MAGIC};
use crate::raft::{
    applied::{AppliedState, DecodedEntry, Effects},
    checkpoint::exclude_each_other,
    codec::decode_entry,
    store::{
        database::{self, SNAPSHOTS_NAME},
        encrypted_disk::log_value,
        log_meta::Witness,
        record::{FORMAT, checksum, part_key},
        rewrite::stored_key,
        snapshot_key, snapshots,
    },
    types::Entry,
};

/// sled's file, and its copy from before sled opened it.
pub(super) const DATABASE_FILE: &str = "db/db";
pub(super) const UNOPENED_COPY: &str = "db-unopened";
/// No log entry has more parts.
const MAX_PARTS: u32 = 1 << 14;

/// What could be read.
#[derive(Default)]
pub(crate) struct SalvagedState {
    pub(crate) applied: AppliedState,
    /// The indexes of the log entries whose changes are lost.
    pub(crate) lost: Vec<Range<u64>>,
    /// False if the witness is damaged. Then the log may have been longer.
    pub(crate) is_end_known: bool,
}

impl SalvagedState {
    fn next_index(&self) -> u64 {
        self.applied
            .meta
            .last_log_id
            .map_or(0, |last| last.index + 1)
    }

    /// Records the log entries after the last applied one and before `index` as lost, if there are
    /// any. Does not change the applied state.
    fn skip_to(&mut self, index: u64) {
        if self.next_index() < index {
            self.lost.push(self.next_index()..index);
        }
    }
}

/// Rebuilds the state of the damaged store in `dir` from its newest intact snapshot and all intact
/// later log entries, and lists the lost entries. Changes no file. Fails if a database file cannot
/// be opened, if `keys` lacks the key of the store, or if an entry is from a newer release.
pub(crate) fn salvage(dir: &Path, keys: &KeyRing) -> io::Result<SalvagedState> {
    let witness = database::witnessed(dir)
        .and_then(|bytes| Witness::decode(dir, &bytes))
        .ok();
    let end = witness.and_then(|witness| witness.last);

    let blobs = fs::read_dir(dir.join("db/blobs"))
        .into_iter()
        .flatten()
        .flatten()
        .map(|blob| blob.path());
    let mut bytes = Vec::new();
    for file in [dir.join(UNOPENED_COPY), dir.join(DATABASE_FILE)]
        .into_iter()
        .chain(blobs)
        .filter(|file| file.exists())
    {
        append_readable(&file, &mut bytes)?;
    }
    let encrypted = || candidates(&bytes, &VALUE_MAGIC);
    let decrypted: Vec<_> = encrypted()
        .filter_map(|value| keys.keys().find_map(|key| key.decrypt_value(value)))
        .collect();
    let folder = dir.join(SNAPSHOTS_NAME);
    let files: Vec<_> = snapshots::names(&folder)
        .unwrap_or_default()
        .iter()
        .map(|name| folder.join(name))
        .collect();
    // Each file that names the key may be the damaged one. Without these checks, all data would
    // seem to be lost.
    let of_snapshots = files.iter().filter_map(|file| snapshot_key(file).ok()?);
    let named: Vec<_> = stored_key(dir)
        .ok()
        .flatten()
        .into_iter()
        .chain(of_snapshots)
        .collect();
    if decrypted.is_empty() && named.iter().all(|id| keys.find(*id, dir).is_err()) {
        named
            .iter()
            .try_for_each(|id| keys.find(*id, dir).map(drop))
            .map_err(io::Error::other)?;
    }
    // In an encrypted store, only what a key authenticates counts.
    let is_encrypted = !named.is_empty() || !decrypted.is_empty();
    let key_bytes = log_key(0, 0).len();
    let mut entries = if is_encrypted {
        find_entries(
            decrypted
                .iter()
                .filter_map(|value| log_value(value, key_bytes)),
        )
    } else {
        find_entries(candidates(&bytes, &[FORMAT]))
    };
    if !is_encrypted && entries.is_empty() && encrypted().next().is_some() {
        return Err(io::Error::other(
            "it is encrypted. Name the file that has its key with --encryption-key-file",
        ));
    }
    let mut usable = files
        .iter()
        .rev()
        .filter(|file| snapshot_key(file).is_ok_and(|id| id.is_some() == is_encrypted));
    let (state, meta) = usable
        .find_map(|file| snapshots::read_file(file, keys).ok())
        .unwrap_or_default();
    let mut saved = SalvagedState {
        applied: AppliedState { state, meta },
        lost: Vec::new(),
        is_end_known: witness.is_some(),
    };
    // The file may still have entries that were truncated. At each index, the entry of the latest
    // leader counts.
    entries.retain(|entry| end.is_none_or(|end| !exclude_each_other(end, entry.log_id)));
    entries.sort_by_key(|entry| (entry.log_id.index, std::cmp::Reverse(entry.log_id)));
    for entry in entries {
        let id = entry.log_id;
        if id.index >= saved.next_index() && Some(id) > saved.applied.meta.last_log_id {
            // The entry is intact, so only a newer release can have written one that cannot be
            // decoded.
            let entry = DecodedEntry::decode(entry)?;
            saved.skip_to(id.index);
            saved.applied.apply(entry, &mut Effects::default());
        }
    }
    saved.skip_to(end.map_or(0, |last| last.index + 1));
    Ok(saved)
}

/// Reads the file at `path`, and appends its content to `bytes`. Unreadable sectors become zeros,
/// so that the rest can still be salvaged.
fn append_readable(path: &Path, bytes: &mut Vec<u8>) -> io::Result<()> {
    const SECTOR: usize = 4_096;
    let file = File::open(path)?;
    let start = bytes.len();
    bytes.resize(start + file.metadata()?.len() as usize, 0);
    for (number, sector) in bytes[start..].chunks_mut(SECTOR).enumerate() {
        if FileCursor::new(&file, (number * SECTOR) as u64)
            .read_exact(sector)
            .is_err()
        {
            sector.fill(0);
        }
    }
    Ok(())
}

/// Bytes that look like a part of a record.
#[derive(Clone, Copy)]
struct PartCandidate<'a> {
    checksum: u32,
    parts: u32,
    /// What the checksum covers besides the key: the number of parts, and the content.
    covered: &'a [u8],
}

impl<'a> PartCandidate<'a> {
    /// Splits a value into the fields of a part, without verifying the checksum. `None` if it
    /// cannot be a part.
    fn parse(value: &'a [u8]) -> Option<Self> {
        let (checksum, covered) = value.get(1..)?.split_first_chunk()?;
        let parts = u32::from_be_bytes(*covered.first_chunk()?);
        (1..=MAX_PARTS).contains(&parts).then_some(Self {
            checksum: u32::from_be_bytes(*checksum),
            parts,
            covered,
        })
    }

    fn content(self) -> &'a [u8] {
        &self.covered[4..]
    }

    /// If this is the intact first part of a record of log entries: the log index of its first
    /// entry, and the offset in the record at which that entry ends.
    fn as_first(self) -> Option<(u64, usize)> {
        // A run begins with an entry, and that with its id. Both are the first field of their
        // message.
        let mut entry = self.content().strip_prefix(b"\x0a")?;
        let length = decode_length_delimiter(&mut entry)
            .ok()?
            .checked_add(self.content().len() - entry.len())?;
        let index = proto::LogId::decode_length_delimited(entry.strip_prefix(b"\x0a")?)
            .ok()?
            .index;
        (checksum(&log_key(index, 0), self.covered) == self.checksum).then_some((index, length))
    }

    /// The stored checksum XOR the checksum under a fixed key. CRC-32 is linear, so for an intact
    /// part the result depends only on its real key and its length. That finds the part for a key,
    /// although sled does not store whole keys beside the values.
    fn key_residue(self) -> u32 {
        self.checksum ^ checksum(&log_key(0, 0), self.covered)
    }
}

/// The database key of part number `part` of the run whose first entry has the log index `index`.
fn log_key(index: u64, part: u32) -> Vec<u8> {
    part_key(&index.to_be_bytes(), part)
}

/// The value that `PartCandidate::key_residue` has for an intact part with the database key `key`
/// and `length` bytes of content. The later parts of a long log entry are looked up by this value.
fn expected_residue(key: &[u8], length: usize) -> u32 {
    let any = vec![0; 4 + length];
    checksum(key, &any) ^ checksum(&log_key(0, 0), &any)
}

/// Finds all byte ranges in sled's file that may be values and begin with `start`. sled 0.34 writes
/// the length before a value, in one, two or three bytes.
fn candidates<'a>(file: &'a [u8], start: &'a [u8]) -> impl Iterator<Item = &'a [u8]> {
    (3..file.len())
        .filter(|at| file[*at..].starts_with(start))
        .flat_map(move |at| {
            let [first, second, third] = [3, 2, 1].map(|back| usize::from(file[at - back]));
            let lengths = [
                (third <= 240).then_some(third),
                (241..=248)
                    .contains(&second)
                    .then(|| 240 + 256 * (second - 241) + third),
                (first == 249).then_some(2_288 + 256 * second + third),
            ];
            lengths
                .into_iter()
                .filter_map(move |length| file.get(at..at + length?))
        })
}

/// All intact log entries in what may be values of sled's files, in any order and with duplicates.
fn find_entries<'a>(values: impl Iterator<Item = &'a [u8]>) -> Vec<Entry> {
    // sled moves values within its file, so most are there several times.
    let mut firsts = BTreeSet::new();
    let mut later_parts = BTreeMap::<_, BTreeSet<&[u8]>>::new();
    for part in values.filter_map(PartCandidate::parse) {
        match part.as_first() {
            Some((index, length)) => firsts.insert((index, length, part.parts, part.content())),
            None => later_parts
                .entry((part.parts, part.content().len(), part.key_residue()))
                .or_default()
                .insert(part.content()),
        };
    }
    let assemble = |(index, length, parts, first): (u64, usize, u32, &[u8])| {
        // A run of several parts has a single entry.
        let mut run = first.to_vec();
        for number in 1..parts {
            let bytes = length.checked_sub(run.len())?.min(first.len());
            let found = later_parts.get(&(
                parts,
                bytes,
                expected_residue(&log_key(index, number), bytes),
            ))?;
            // With two, one is of a truncated entry, and nothing says which.
            run.extend_from_slice(found.first().filter(|_| found.len() == 1)?);
        }
        proto::Run::decode(bytes::Bytes::from(run)).ok()
    };
    firsts
        .into_iter()
        .filter_map(assemble)
        .flat_map(|run| run.entries)
        .filter_map(|entry| decode_entry(entry).ok())
        .collect()
}
