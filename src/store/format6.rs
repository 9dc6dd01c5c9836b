//! Store format 6, which the releases up to 1.0.0-rc.2 wrote. It differs from today's format in
//! two ways:
//! - Each value and the witness begin with another byte. [`Format6Disk`] translates it, so such a
//!   store opens like any other, and [`migrate`] replaces it by a copy.
//! - A log entry has a proposal in wrappers, instead of a command, and some rules of the state
//!   machine were different.
//!
//! The migration does not touch the entries. Each node has applied another part of its log, and the
//! rest may be truncated, committed, or sent to other nodes later. So an entry keeps its bytes, and
//! [`decode_command`] recognizes it wherever it turns up.

use std::{ops::ControlFlow, path::Path};

use futures_util::future::BoxFuture;
use roster_model::{Command, ProposalId};
use serde::{Deserialize, de::IgnoredAny};

use crate::{
    Store, StoreError, database,
    disk::{BarrierCallback, Disk, DiskWrite, ScanCallback, Tree},
    encryption::KeyRing,
    record, rewrite,
};

pub(crate) const FORMAT: u8 = 6;

/// Whether the store in `dir` has format 6.
pub(crate) fn is_used_in(dir: &Path) -> Result<bool, StoreError> {
    Ok(database::read_format(dir)?.number == FORMAT)
}

/// Replaces the open store in `dir` by a copy in today's format, and closes it. After a failure or a
/// crash, `dir` has either the old store or the whole copy.
pub(crate) fn migrate(store: Store, dir: &Path, keys: &KeyRing) -> Result<(), StoreError> {
    tracing::info!("migrating the store from format 6");
    rewrite::rewrite(store, dir, keys)?;
    tracing::info!("the store is migrated; older releases can no longer use it");
    Ok(())
}

/// A stored value or witness as today's format has it.
pub(crate) fn upgraded(value: Vec<u8>) -> Vec<u8> {
    replace_format(value, FORMAT, record::FORMAT)
}

fn downgraded(value: Vec<u8>) -> Vec<u8> {
    replace_format(value, record::FORMAT, FORMAT)
}

/// No checksum covers the first byte.
fn replace_format(mut value: Vec<u8>, from: u8, to: u8) -> Vec<u8> {
    if let Some(format) = value.first_mut().filter(|format| **format == from) {
        *format = to;
    }
    value
}

/// Shows a disk of format 6 in today's format. The disk keeps its own, so the old release can still
/// open it after a failed migration or a dry run of `roster cluster recover`.
pub(crate) struct Format6Disk<D>(pub(crate) D);

impl<D: Disk> Disk for Format6Disk<D> {
    fn dir(&self) -> &Path {
        self.0.dir()
    }

    fn write(&self, tree: Tree, changes: Vec<DiskWrite>) -> Result<(), StoreError> {
        let changes = changes
            .into_iter()
            .map(|(key, value)| (key, value.map(downgraded)));
        self.0.write(tree, changes.collect())
    }

    fn get(&self, tree: Tree, key: &[u8]) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.0.get(tree, key)?.map(upgraded))
    }

    fn scan(
        &self,
        tree: Tree,
        from: &[u8],
        before: Option<&[u8]>,
        each: ScanCallback<'_>,
    ) -> Result<(), StoreError> {
        let mut translate =
            |key: &[u8], value: &[u8]| -> ControlFlow<()> { each(key, &upgraded(value.to_vec())) };
        self.0.scan(tree, from, before, &mut translate)
    }

    fn barrier(&self, done: BarrierCallback) -> BoxFuture<'static, ()> {
        self.0.barrier(done)
    }

    fn write_witness(&self, bytes: &[u8]) -> Result<(), StoreError> {
        self.0.write_witness(&downgraded(bytes.to_vec()))
    }

    fn read_witness(&self) -> Result<Vec<u8>, StoreError> {
        self.0.read_witness().map(upgraded)
    }
}

/// In MessagePack: an array of two elements, and a map without its number of entries.
const PAIR: u8 = 0x92;
const MAP: u8 = 0x80;

/// From the outside in: how each wrapper begins, as in `{"Limited": [limits, proposal]}`, and the encoded name of the
/// field of a command that has its first element. The requester was not part of the state, and the
/// audit record names it too.
const WRAPPERS: [(&[u8], Option<&[u8]>); 3] = [
    (b"\x81\xa7Limited\x92", Some(b"\xa6limits")),
    (b"\x81\xa7Audited\x92", Some(b"\xa5audit")),
    (b"\x81\xa9Requested\x92", None),
];

/// Decodes the payload of a log entry of format 6. `None` if it is not one.
///
/// It rearranges the bytes into those of a command, because a type for the wrappers would compile
/// the large deserializer of proposals a second time.
pub(crate) fn decode_command(payload: &[u8]) -> Option<(ProposalId, Command)> {
    let (id, mut proposal) = split_value(payload.strip_prefix(&[PAIR])?)?;

    let mut fields = Vec::new();
    for (start, field) in WRAPPERS {
        if let Some(elements) = proposal.strip_prefix(start) {
            let (value, inner) = split_value(elements)?;
            fields.extend(field.map(|name| [name, value]));
            proposal = inner;
        }
    }
    fields.push([b"\xa6change", proposal]);

    let head = [MAP | fields.len() as u8];
    let command = [&[PAIR], id, &head, &fields.concat().concat()].concat();
    roster_wire::raft::decode_command(&command).ok()
}

/// Splits `bytes` after their first MessagePack value.
fn split_value(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = bytes;
    IgnoredAny::deserialize(&mut rmp_serde::Deserializer::new(&mut rest)).ok()?;
    Some(bytes.split_at(bytes.len() - rest.len()))
}
