//! Errors in messages of other nodes, and the validation that all decoders share.

use compact_str::CompactString;
use roster_model::{ClientId, ParamError, limits};
use thiserror::Error;

/// Why a message from another node is rejected.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MessageError {
    /// A required field is missing, or has a kind that this version does not know.
    #[error("{0} is missing or unknown")]
    Missing(&'static str),
    /// A value outside its range.
    #[error("{0} is out of range")]
    Range(&'static str),
    /// A field is longer than any client could have sent, or does not have its fixed length.
    #[error("{0} has a wrong length: {1} bytes")]
    Length(&'static str, usize),
    /// The name of a service is illegal.
    #[error(transparent)]
    Name(#[from] ParamError),
    /// A list has more entries than a node sends in one message.
    #[error("there are {1} {0}, which is more than any node says at once")]
    TooMany(&'static str, usize),
    /// A publication expects heartbeats, but is a batch or belongs to a gRPC client.
    #[error("only a single instance of an HTTP client can have heartbeats")]
    Beating,
    /// Only the owner of a publication makes its versions.
    #[error("a version was not made by the owner of its publication")]
    Version,
    /// An instance id is still pending. The owner must generate it before replicating the instance.
    #[error("an instance is published without its id")]
    IdNotGenerated,
}

/// Copies a text from a peer's message. Fails if it is longer than any client could have sent;
/// `what` names the field in the error.
pub(super) fn checked_text(what: &'static str, text: &str) -> Result<CompactString, MessageError> {
    if text.len() > limits::MESSAGE_BYTES {
        return Err(MessageError::Length(what, text.len()));
    }
    Ok(text.into())
}

/// Fails if a list in a peer's message has more than `limit` entries; `what` names them in the
/// error.
pub(super) fn at_most(limit: usize, what: &'static str, count: usize) -> Result<(), MessageError> {
    if count > limit {
        Err(MessageError::TooMany(what, count))
    } else {
        Ok(())
    }
}

/// Reads a client id from a peer's message. Fails if it is empty or too long, or names the
/// publisher of a persistent instance, because Distro does not replicate those.
pub fn decode_client(id: &str) -> Result<ClientId, MessageError> {
    if id.is_empty() || id.len() > limits::MESSAGE_BYTES {
        return Err(MessageError::Length("a client's id", id.len()));
    }
    let client = ClientId::from(id);
    if client.is_address() && !id.ends_with("#true") && client.origin().is_none() {
        return Err(MessageError::Range("the kind of a client"));
    }
    Ok(client)
}
