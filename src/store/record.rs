//! Records: values of any length, stored as parts that each have a format and a checksum.
//!
//! sled writes long values to separate files and never syncs those. So the parts are short.

use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};

use crate::{
    StoreError,
    disk::{Disk, DiskWrite, Tree},
};

/// The format of the store, including its log entries. New kinds of Raft data and new rules need no
/// other number, but a new cluster version. Another number needs a migration, like `format6.rs`.
pub(crate) const FORMAT: u8 = 8;
const HEAD: usize = 1 + 4 + 4;
/// The maximum number of bytes of content in a part. With its head a part has 4 KiB.
pub(crate) const PART: usize = 4_096 - HEAD;

/// A key and its new value. None deletes the record.
pub(crate) type SealedRecord = (Vec<u8>, Option<Bytes>);

/// The database key of part number `part` of the record `key`. It begins with the length of `key`,
/// so the parts of different records never mix, and record keys of the same length keep their
/// order.
pub(crate) fn part_key(key: &[u8], part: u32) -> Vec<u8> {
    let length = u32::try_from(key.len()).expect("keys are short");
    [&length.to_be_bytes(), key, &part.to_be_bytes()].concat()
}

/// Reverses [`part_key`]: returns the key of the record and the number of the part. `None` if `key`
/// is too short.
fn split_part_key(key: &[u8]) -> Option<(&[u8], u32)> {
    let (_length, rest) = key.split_first_chunk::<4>()?;
    let (record_key, part) = rest.split_last_chunk::<4>()?;
    Some((record_key, u32::from_be_bytes(*part)))
}

/// The CRC-32 of a part's database key followed by `rest`. It covers the key so that a value under
/// a wrong key is detected.
pub(crate) fn checksum(key: &[u8], rest: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(key);
    crc.update(rest);
    crc.finalize()
}

/// Builds the database value for one part of a record: the format, a checksum that also covers the
/// part's database `key`, the number of `parts` of the whole record, and the content.
fn seal(key: &[u8], parts: u32, content: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(HEAD + content.len());
    sealed.extend([FORMAT, 0, 0, 0, 0]);
    sealed.extend(parts.to_be_bytes());
    sealed.extend(content);
    let crc = checksum(key, &sealed[5..]);
    sealed[1..5].copy_from_slice(&crc.to_be_bytes());
    sealed
}

/// Verifies a stored part of a record, and returns the number of parts of the whole record and the
/// content of this part. Fails if the part has another format, is cut off, or has a wrong checksum.
fn unseal<'a>(
    disk: &dyn Disk,
    key: &[u8],
    sealed: &'a [u8],
) -> Result<(u32, &'a [u8]), StoreError> {
    let damaged =
        |what: &str| StoreError::damaged(disk.dir(), format!("{what} (key {})", hex(key)));

    match sealed.first() {
        None => return Err(damaged("a value is empty")),
        Some(&FORMAT) => {}
        Some(&format) => return Err(StoreError::format(disk.dir(), format)),
    }

    let Some((crc, rest)) = sealed[1..].split_first_chunk() else {
        return Err(damaged("a value is cut off"));
    };
    if u32::from_be_bytes(*crc) != checksum(key, rest) {
        return Err(damaged("the checksum of a value is wrong"));
    }

    let Some((parts, content)) = rest.split_first_chunk() else {
        return Err(damaged("a value is cut off"));
    };
    Ok((u32::from_be_bytes(*parts), content))
}

fn hex(key: &[u8]) -> String {
    key.iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Splits the record `key` with this `value` into parts with checksums, and appends their database
/// writes to `changes`. Returns the number of parts, which is at least 1.
fn add(changes: &mut Vec<DiskWrite>, key: &[u8], value: &[u8]) -> u32 {
    let parts = u32::try_from(value.len().div_ceil(PART).max(1)).expect("values are short");
    for part in 0..parts {
        let from = part as usize * PART;
        let content = &value[from..value.len().min(from + PART)];
        let key = part_key(key, part);
        let sealed = seal(&key, parts, content);
        changes.push((key, Some(sealed)));
    }
    parts
}

/// Builds the database changes that store these records, without writing them. The keys must not
/// exist yet, because leftover parts of an older value would not be deleted.
pub(crate) fn new_records(records: impl IntoIterator<Item = (Vec<u8>, Bytes)>) -> Vec<DiskWrite> {
    let mut changes = Vec::new();
    for (key, value) in records {
        add(&mut changes, &key, &value);
    }
    changes
}

/// Replaces records in one atomic batch, without a sync, and deletes those whose value is `None`.
/// Leftover parts of longer old values are deleted too. Each key may occur only once.
pub(crate) fn write(
    disk: &dyn Disk,
    tree: Tree,
    records: impl IntoIterator<Item = SealedRecord>,
) -> Result<(), StoreError> {
    let mut changes = Vec::new();
    for (key, value) in records {
        let head = part_key(&key, 0);
        let before = match disk.get(tree, &head)? {
            Some(sealed) => unseal(disk, &head, &sealed)?.0,
            None => 0,
        };
        let now = value.map_or(0, |value| add(&mut changes, &key, &value));
        changes.extend((now..before).map(|part| (part_key(&key, part), None)));
    }
    disk.write(tree, changes)
}

/// Reads the record `key`, and joins its parts. `None` if it does not exist. Fails if a part is
/// missing or damaged.
pub(crate) fn read(disk: &dyn Disk, tree: Tree, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
    let mut found = None;
    for_each(disk, tree, key, None, &mut |known, value| {
        found = (known == key).then_some(value);
        ControlFlow::Break(())
    })?;
    Ok(found)
}

/// Reads a record that has only one part. None if it does not exist or has more parts.
pub(crate) fn read_short(
    disk: &dyn Disk,
    tree: Tree,
    key: &[u8],
) -> Result<Option<Bytes>, StoreError> {
    let key = part_key(key, 0);
    let Some(sealed) = disk.get(tree, &key)? else {
        return Ok(None);
    };
    let (parts, content) = unseal(disk, &key, &sealed)?;
    Ok((parts == 1).then(|| Bytes::copy_from_slice(content)))
}

/// The highest key of a record from `from` to `to`, both included. `None` if there is none. Checks
/// no values, because a record that is being deleted may lack some parts.
pub(crate) fn last_key(
    disk: &dyn Disk,
    tree: Tree,
    from: &[u8],
    to: &[u8],
) -> Result<Option<Vec<u8>>, StoreError> {
    let mut last = None;
    disk.scan(
        tree,
        &part_key(from, 0),
        Some(&part_key(to, 1)),
        &mut |key, _| {
            if let Some(name) = key.strip_suffix(&[0; 4]).and_then(|key| key.get(4..)) {
                last = Some(name.to_vec());
            }
            ControlFlow::Continue(())
        },
    )?;
    Ok(last)
}

/// Calls `visit` with the key and the whole value of each record, in the order of the keys, from
/// `from` up to but excluding `before`. Stops early if `visit` breaks. Fails if a part is missing
/// or damaged. All keys in the range must have the same length.
pub(crate) fn for_each(
    disk: &dyn Disk,
    tree: Tree,
    from: &[u8],
    before: Option<&[u8]>,
    visit: &mut dyn FnMut(&[u8], Bytes) -> ControlFlow<()>,
) -> Result<(), StoreError> {
    let from = part_key(from, 0);
    let before = before.map(|key| part_key(key, 0));

    let mut record = PartialRecord::default();
    let mut result = Ok(());
    disk.scan(
        tree,
        &from,
        before.as_deref(),
        &mut |key, sealed| match record.add_part(disk, key, sealed) {
            Ok(Some((key, value))) => visit(key, value),
            Ok(None) => ControlFlow::Continue(()),
            Err(error) => {
                result = Err(error);
                ControlFlow::Break(())
            }
        },
    )?;
    result?;

    if record.next_part != 0 {
        let what = "the last part of a value is missing";
        return Err(StoreError::damaged(disk.dir(), what));
    }
    Ok(())
}

/// The parts of a record that were read so far.
#[derive(Default)]
struct PartialRecord {
    value: BytesMut,
    next_part: u32,
    total_parts: u32,
}

impl PartialRecord {
    /// Verifies and appends the part with the database key `key`. After the last part, returns the
    /// key and the value of the record, and is ready for the next record.
    fn add_part<'a>(
        &mut self,
        disk: &dyn Disk,
        key: &'a [u8],
        sealed: &[u8],
    ) -> Result<Option<(&'a [u8], Bytes)>, StoreError> {
        let (total_parts, content) = unseal(disk, key, sealed)?;

        let missing = || {
            let what = format!("a part of a value is missing (key {})", hex(key));
            StoreError::damaged(disk.dir(), what)
        };
        let (record_key, part) = split_part_key(key).ok_or_else(missing)?;

        // The parts of a record come in order, and all state the same total.
        let has_other_total = self.next_part > 0 && total_parts != self.total_parts;
        if part != self.next_part || has_other_total {
            return Err(missing());
        }

        self.value.extend_from_slice(content);
        self.next_part += 1;
        self.total_parts = total_parts;
        if self.next_part < total_parts {
            return Ok(None);
        }

        self.next_part = 0;
        Ok(Some((record_key, self.value.split().freeze())))
    }
}

/// Deletes whole records from key `from` on, and below `before` if that is given. Stops after about
/// `max_parts` parts. Returns true if it deleted any; call it again until false to delete all.
pub(crate) fn remove(
    disk: &dyn Disk,
    tree: Tree,
    from: &[u8],
    before: Option<&[u8]>,
    max_parts: usize,
) -> Result<bool, StoreError> {
    let from = part_key(from, 0);
    let before = before.map(|key| part_key(key, 0));

    let mut changes = Vec::new();
    disk.scan(tree, &from, before.as_deref(), &mut |key, _| {
        // Stop only before a part number 0, so that no record loses just some of its parts.
        let begins_record = key.ends_with(&[0; 4]);
        if changes.len() >= max_parts && begins_record {
            return ControlFlow::Break(());
        }
        changes.push((key.to_vec(), None));
        ControlFlow::Continue(())
    })?;
    if changes.is_empty() {
        return Ok(false);
    }

    disk.write(tree, changes)?;
    Ok(true)
}
