//! Encodes proposals and committed values in MessagePack, for the log, the store and other members.
//!
//! The same value is the same bytes on every node, in all releases: the fingerprints of the state
//! depend on that. Fields and variants are encoded by name, and unknown fields are ignored. So both
//! can be added anywhere, but never renamed. Tuples cannot grow. A new field needs
//! `#[serde(default, skip_serializing_if = "…")]`. `docs/design/raft.md` says when it may be used.

use bytes::Bytes;
use roster_model::{Command, CommittedValue, ProposalId};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use thiserror::Error;

/// Why bytes are not a valid Raft value.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("this cannot be decoded: {0}")]
pub struct DecodeError(String);

/// Encodes a value in MessagePack with named fields. Equal values give the same bytes on all nodes,
/// so the result can be hashed.
pub fn encode(value: &impl Serialize) -> Bytes {
    let mut bytes = Vec::with_capacity(512);
    append(value, &mut bytes);
    // Without the unused capacity, because the state keeps the bytes.
    Bytes::copy_from_slice(&bytes)
}

/// Appends the MessagePack encoding of a value to `to`. The bytes are the same as those of
/// [`encode`].
pub fn append(value: &impl Serialize, to: &mut Vec<u8>) {
    rmp_serde::encode::write_named(to, value)
        .expect("these types have no values that cannot be encoded");
}

/// Decodes a value from MessagePack. Fails for invalid data, and for bytes after the end of the
/// value.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    // Unlike a reader, this deserializer copies no names of fields.
    let mut input = rmp_serde::Deserializer::from_read_ref(bytes);
    let value = T::deserialize(&mut input).map_err(|error| DecodeError(error.to_string()))?;

    // It does not tell its position. But only at the end is there no first byte of another value.
    match u8::deserialize(&mut input) {
        Err(rmp_serde::decode::Error::InvalidMarkerRead(_)) => Ok(value),
        Ok(_) | Err(_) => Err(DecodeError("bytes are left".into())),
    }
}

/// Encodes a committed value. Use this instead of [`encode`], which would compile the large
/// serializer again in the caller's crate.
pub fn encode_value(value: &CommittedValue) -> Bytes {
    encode(value)
}

/// Decodes a committed value. Use this instead of [`decode`], which would compile the large
/// deserializer again in the caller's crate.
pub fn decode_value(bytes: &[u8]) -> Result<CommittedValue, DecodeError> {
    decode(bytes)
}

/// Encodes a list of committed values, for the restore of a namespace.
pub fn encode_values(values: &[CommittedValue]) -> Bytes {
    encode(&values)
}

/// Decodes what [`encode_values`] wrote.
pub fn decode_values(bytes: &[u8]) -> Result<Vec<CommittedValue>, DecodeError> {
    decode(bytes)
}

/// Encodes a command as an entry of the log carries it.
pub fn encode_command(id: &ProposalId, command: &Command) -> Bytes {
    encode(&(id, command))
}

/// Decodes the id and the command from the payload of a Raft log entry, which [`encode_command`]
/// wrote. Fails for invalid data.
pub fn decode_command(bytes: &[u8]) -> Result<(ProposalId, Command), DecodeError> {
    decode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_byte_after_a_value_is_rejected() {
        assert_eq!(decode(&[7]), Ok(7_u64));
        for extra in 0..=u8::MAX {
            assert!(decode::<u64>(&[7, extra]).is_err(), "{extra:#x}");
        }
    }
}
