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
    path::{Path, PathBuf},
};

use prost::{Message, decode_length_delimiter};
use roster_platform::files::FileCursor;
use roster_wire::proto::raft as proto;

use crate::{
    codec::decode_entry,
    database::{self, SNAPSHOTS_NAME},
    encrypted_disk::log_value,
    encryption::{KeyRing, VALUE_MAGIC},
    format6,
    log_meta::Witness,
    record::{FORMAT, checksum, part_key},
    rewrite::stored_key,
    runs::decode_entries,
    snapshot_key, snapshots,
    state::{
        applied::{AppliedState, DecodedEntry, Effects},
        checkpoint::exclude_each_other,
    },
    types::Entry,
};

/// sled's file, and its copy from before sled opened it.
pub(crate) const DATABASE_FILE: &str = "db/db";
pub(crate) const UNOPENED_COPY: &str = "db-unopened";
/// No log entry has more parts.
const MAX_PARTS: u32 = 1 << 14;

/// What could be read.
#[derive(Default)]
pub struct SalvagedState {
    /// The state after all entries that could be read.
    pub applied: AppliedState,
    /// The indexes of the log entries whose changes are lost.
    pub lost: Vec<Range<u64>>,
    /// False if the witness is damaged. Then the log may have been longer.
    pub is_end_known: bool,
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
    fn record_lost_before(&mut self, index: u64) {
        if self.next_index() < index {
            self.lost.push(self.next_index()..index);
        }
    }

    /// Applies those of `entries` that continue the log, and records the gaps between them as lost.
    /// The entries may be in any order, and may include duplicates and truncated ones.
    fn replay(&mut self, mut entries: Vec<Entry>) -> io::Result<()> {
        // At each index the entry of the latest leader counts, so it comes first.
        entries.sort_by_key(|entry| (entry.log_id.index, std::cmp::Reverse(entry.log_id)));

        for entry in entries {
            let id = entry.log_id;
            if let Some(last_applied) = self.applied.meta.last_log_id {
                let is_index_applied = id.index <= last_applied.index;
                let is_from_former_leader = id.leader_id < last_applied.leader_id;
                if is_index_applied || is_from_former_leader {
                    continue;
                }
            }

            // The entry is intact, so decoding fails only if a newer release wrote it.
            let decoded = DecodedEntry::decode(entry)?;
            self.record_lost_before(id.index);
            self.applied.apply(decoded, &mut Effects::default());
        }
        Ok(())
    }
}

/// Rebuilds the state of the damaged store in `dir` from its newest intact snapshot and all intact
/// later log entries, and lists the lost entries. Changes no file. Fails if a database file cannot
/// be opened, if `keys` lacks the key of the store, or if an entry is from a newer release.
pub fn salvage(dir: &Path, keys: &KeyRing) -> io::Result<SalvagedState> {
    // The witness is a separate file that names the last log entry. It may be damaged too.
    let witness = database::read_witness(dir)
        .and_then(|bytes| Witness::decode(dir, &format6::upgraded(bytes)))
        .ok();
    let last_witnessed = witness.and_then(|witness| witness.last);

    let folder = dir.join(SNAPSHOTS_NAME);
    let names = snapshots::names(&folder).unwrap_or_default();
    let snapshot_files: Vec<_> = names.iter().map(|name| folder.join(name)).collect();

    let mut log = salvage_log(dir, &snapshot_files, keys)?;
    if let Some(last) = last_witnessed {
        // sled's file may still have entries that Raft has truncated.
        let was_truncated = |entry: &Entry| exclude_each_other(last, entry.log_id);
        log.entries.retain(|entry| !was_truncated(entry));
    }

    let snapshot = newest_intact_snapshot(&snapshot_files, log.is_encrypted, keys);
    let mut salvaged = SalvagedState {
        applied: snapshot.unwrap_or_default(),
        lost: Vec::new(),
        is_end_known: witness.is_some(),
    };
    salvaged.replay(log.entries)?;

    // Entries may also be missing at the end of the log.
    if let Some(last) = last_witnessed {
        salvaged.record_lost_before(last.index + 1);
    }
    Ok(salvaged)
}

/// Reads the last of `files` that is intact. In an encrypted store only encrypted snapshots count,
/// and in a plain store only plain ones.
fn newest_intact_snapshot(
    files: &[PathBuf],
    is_store_encrypted: bool,
    keys: &KeyRing,
) -> Option<AppliedState> {
    for file in files.iter().rev() {
        let Ok(key_id) = snapshot_key(file) else {
            continue;
        };
        let is_file_encrypted = key_id.is_some();
        if is_file_encrypted == is_store_encrypted
            && let Ok((state, meta)) = snapshots::read_file(file, keys)
        {
            return Some(AppliedState { state, meta });
        }
    }
    None
}

/// The intact log entries of a damaged store, in any order and with duplicates.
struct SalvagedLog {
    entries: Vec<Entry>,
    is_encrypted: bool,
}

/// Searches the database files in `dir` for log entries. Fails if the store is encrypted and `keys`
/// lacks its key, because all data would seem to be lost then.
fn salvage_log(dir: &Path, snapshot_files: &[PathBuf], keys: &KeyRing) -> io::Result<SalvagedLog> {
    let bytes = read_database_files(dir)?;
    let possibly_encrypted = candidates(&bytes, &VALUE_MAGIC);
    let decrypted: Vec<_> = possibly_encrypted
        .filter_map(|value| keys.keys().find_map(|key| key.decrypt_value(value)))
        .collect();

    let is_encrypted = !decrypted.is_empty() || names_known_key(dir, snapshot_files, keys)?;

    // In an encrypted store, only what a key authenticates counts.
    if is_encrypted {
        // All database keys of the log have the same length.
        let database_key_len = log_key(0, 0).len();
        let mut values = decrypted
            .iter()
            .filter_map(|value| log_value(value, database_key_len));
        return Ok(SalvagedLog {
            entries: find_entries(&mut values),
            is_encrypted: true,
        });
    }

    // Plain values begin with their format, and encrypted ones with `VALUE_MAGIC`.
    let mut plain = candidates(&bytes, &[FORMAT]).chain(candidates(&bytes, &[format6::FORMAT]));
    let entries = find_entries(&mut plain);
    // No file names a key, but the values may still show that the store is encrypted.
    if entries.is_empty() && candidates(&bytes, &VALUE_MAGIC).next().is_some() {
        return Err(io::Error::other(
            "it is encrypted. Name the file that has its key with --encryption-key-file",
        ));
    }
    Ok(SalvagedLog {
        entries,
        is_encrypted: false,
    })
}

/// Whether the files of the store name an encryption key that `keys` has. False if they name none,
/// and an error if they name only keys that `keys` lacks.
fn names_known_key(dir: &Path, snapshot_files: &[PathBuf], keys: &KeyRing) -> io::Result<bool> {
    // Each file that names the key may be the damaged one, so all of them are asked.
    let mut named_keys = Vec::new();
    if let Ok(Some(id)) = stored_key(dir) {
        named_keys.push(id);
    }
    for file in snapshot_files {
        if let Ok(Some(id)) = snapshot_key(file) {
            named_keys.push(id);
        }
    }

    let mut first_missing = None;
    for id in named_keys {
        match keys.find(id, dir) {
            Ok(_) => return Ok(true),
            Err(missing) => first_missing = first_missing.or(Some(missing)),
        }
    }
    match first_missing {
        Some(missing) => Err(io::Error::other(missing)),
        None => Ok(false),
    }
}

/// The readable content of all files of sled in the store `dir`, one after the other.
fn read_database_files(dir: &Path) -> io::Result<Vec<u8>> {
    let mut files = vec![dir.join(UNOPENED_COPY), dir.join(DATABASE_FILE)];
    if let Ok(blobs) = fs::read_dir(dir.join("db/blobs")) {
        files.extend(blobs.flatten().map(|blob| blob.path()));
    }

    let mut bytes = Vec::new();
    for file in files.iter().filter(|file| file.exists()) {
        append_readable(file, &mut bytes)?;
    }
    Ok(bytes)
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

/// The intact first part of a run of log entries.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FirstPart<'a> {
    /// The log index of the first entry, and the offset in the run at which that entry ends.
    index: u64,
    first_entry_end: usize,
    parts: u32,
    content: &'a [u8],
}

/// The contents of all other parts, by the number of parts of their record, their length, and their
/// [`PartCandidate::key_residue`].
type LaterParts<'a> = BTreeMap<(u32, usize, u32), BTreeSet<&'a [u8]>>;

/// All intact log entries in what may be values of sled's files, in any order and with duplicates.
fn find_entries(values: &mut dyn Iterator<Item = &[u8]>) -> Vec<Entry> {
    // sled moves values within its file, so most are there several times.
    let mut first_parts = BTreeSet::new();
    let mut later_parts = LaterParts::new();
    for part in values.filter_map(PartCandidate::parse) {
        let content = part.content();
        if let Some((index, first_entry_end)) = part.as_first() {
            first_parts.insert(FirstPart {
                index,
                first_entry_end,
                parts: part.parts,
                content,
            });
        } else {
            // Only a first part tells its log index. File the others under what `assemble_run` can
            // compute from the first part of their record. The residue is what the checksum reveals
            // of the database key, which sled does not store whole beside the value.
            let key = (part.parts, content.len(), part.key_residue());
            later_parts.entry(key).or_default().insert(content);
        }
    }

    first_parts
        .iter()
        .filter_map(|first| assemble_run(first, &later_parts))
        .flatten()
        .filter_map(|entry| decode_entry(entry).ok())
        .collect()
}

/// Joins and decodes the run that begins with `first`. `None` if a part is missing or ambiguous.
fn assemble_run(first: &FirstPart<'_>, later_parts: &LaterParts<'_>) -> Option<Vec<proto::Entry>> {
    let mut run = first.content.to_vec();
    for number in 1..first.parts {
        // A run of several parts has a single entry, so the length of each part is known.
        let remaining = first.first_entry_end.checked_sub(run.len())?;
        let length = remaining.min(first.content.len());
        let residue = expected_residue(&log_key(first.index, number), length);
        let contents = later_parts.get(&(first.parts, length, residue))?;

        // With two contents, one is of a truncated entry, and nothing says which.
        if contents.len() > 1 {
            return None;
        }
        run.extend_from_slice(contents.first()?);
    }
    decode_entries(run.into())
}
