//! Errors in messages of other nodes, and the validation that all decoders share.

use compact_str::CompactString;
use roster_model::{ClientId, ParamError, limits};
use thiserror::Error;

/// Why a message of another node is not taken.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum MessageError {
    /// A part that all messages of its kind have, or a kind this version does not know.
    #[error("{0} is missing or unknown")]
    Missing(&'static str),
    /// A value outside its range.
    #[error("{0} is out of range")]
    Range(&'static str),
    /// More bytes than any client could have said, or not the number there must be.
    #[error("{0} has a wrong length: {1} bytes")]
    Length(&'static str, usize),
    /// A service that cannot be.
    #[error(transparent)]
    Name(#[from] ParamError),
    /// More than any node says at once.
    #[error("there are {1} {0}, which is more than any node says at once")]
    TooMany(&'static str, usize),
    /// Only one instance can beat, and only for a client that is known by its address.
    #[error("something lives by heart beats that cannot beat")]
    Beating,
    /// Only the owner of a publication makes its versions.
    #[error("a version was not made by the owner of its publication")]
    Version,
    /// What is left to be generated never leaves the node that generates it.
    #[error("an instance is published without its id")]
    IdNotGenerated,
}

/// A text of a client: none is longer than the longest message of one.
pub(super) fn text(what: &'static str, text: &str) -> Result<CompactString, MessageError> {
    if text.len() > limits::MESSAGE_BYTES {
        return Err(MessageError::Length(what, text.len()));
    }
    Ok(text.into())
}

/// No more of something than a node says in one message.
pub(super) fn at_most(most: usize, what: &'static str, count: usize) -> Result<(), MessageError> {
    if count > most { Err(MessageError::TooMany(what, count)) } else { Ok(()) }
}

/// The id of a client that publishes ephemeral instances: others are not replicated from node to node.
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
