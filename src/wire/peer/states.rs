//! The format of the journal: a version, the time of the write, and numbered entries. Each entry is
//! a length-prefixed state, or empty.

use bytes::Buf;
use prost::Message;
use roster_model::{Millis, PublicationState, SteadyTime};
use thiserror::Error;

use crate::{
    peer::{
        MessageError,
        state::{decode_state, encode_state},
    },
    proto::peer as proto,
};

/// The first byte. A change of meaning is another version.
const STATES_VERSION: u8 = 3;

/// When a record of the journal was written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JournalTime {
    /// Hybrid time. It tells the next run for how long the node was down.
    pub hybrid: Millis,
    /// Steady time. It tells the same without the jumps of the hybrid clock, if another node served
    /// all the time.
    pub steady: SteadyTime,
    /// The time of the lease clock, which does not jump. A lease in the journal is its end by this
    /// clock.
    pub leases: Millis,
}

/// A slot number with its new state. `None` if the publication is gone, so that the number can be
/// reused.
pub type JournalEntry = (u32, Option<PublicationState>);

/// Why kept states cannot be read.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum StatesError {
    /// Something is missing.
    #[error("it ends too early")]
    Short,
    /// Another version wrote them.
    #[error("version {0} is not known")]
    Version(u8),
    /// They are no states.
    #[error("not a publication's state: {0}")]
    Encoding(#[from] prost::DecodeError),
    /// A state that cannot be.
    #[error(transparent)]
    Illegal(#[from] MessageError),
}

/// Writes the header of a journal record: the format version and the time.
pub fn begin_states(at: JournalTime, out: &mut Vec<u8>) {
    out.push(STATES_VERSION);
    out.extend(at.hybrid.to_be_bytes());
    out.extend(at.steady.0.to_be_bytes());
    out.extend(at.leases.to_be_bytes());
}

/// Appends to a journal record the new state of slot `number`, or for `None` that its publication
/// is gone.
pub fn append_state(number: u32, state: Option<&PublicationState>, out: &mut Vec<u8>) {
    out.extend(number.to_be_bytes());
    match state {
        Some(state) => encode_state(state)
            .encode_length_delimited(out)
            .expect("a vector takes whatever comes"),
        None => out.push(0),
    }
}

/// Reads a journal record: when it was written, and its entries in order. The whole record fails if
/// it has another format version, or a truncated or invalid entry.
pub fn decode_states(mut bytes: &[u8]) -> Result<(JournalTime, Vec<JournalEntry>), StatesError> {
    let short = |_| StatesError::Short;
    let version = bytes.try_get_u8().map_err(short)?;
    if version != STATES_VERSION {
        return Err(StatesError::Version(version));
    }

    let at = JournalTime {
        hybrid: bytes.try_get_u64().map_err(short)?,
        steady: SteadyTime(bytes.try_get_u64().map_err(short)?),
        leases: bytes.try_get_u64().map_err(short)?,
    };

    let mut entries = Vec::new();
    while !bytes.is_empty() {
        let number = bytes.try_get_u32().map_err(short)?;
        // A length of zero says that the publication is gone.
        let state = if bytes.first() == Some(&0) {
            bytes.advance(1);
            None
        } else {
            let state = proto::PublicationState::decode_length_delimited(&mut bytes)?;
            Some(decode_state(state)?)
        };
        entries.push((number, state));
    }
    Ok((at, entries))
}
