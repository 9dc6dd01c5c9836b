//! Why a node rejects an input, with the codes of Nacos.

use roster_model::{Outcome, RegistryError};
use thiserror::Error;

use crate::{node::Reply, registry::ListTooLongError, serving::Unavailability};

/// Why an input was rejected. It changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NodeError {
    /// The registry rejects the change, here or on all nodes.
    #[error("errCode: {}, errMsg: {} ", .0.code(), .0)]
    Registry(#[from] RegistryError),
    /// This node is still getting the data of its cluster, which could change the answer.
    #[error(
        "server is STARTING now, please try again later! (this node is still catching up with the \
         cluster)"
    )]
    Recovering,
    /// The serving policy forbids an answer. Another node may give one.
    #[error(transparent)]
    Unavailable(Unavailability),
    /// A write waited for so long that its client may have made a newer one at another node.
    #[error("this node could not do the write in time, please try again")]
    Late,
    /// The list is longer than its reader takes. A subscriber is told of it once it is shorter.
    #[error(transparent)]
    TooLong(#[from] ListTooLongError),
}

impl NodeError {
    /// The code that Nacos clients know (`NacosException`).
    pub fn code(&self) -> i32 {
        match self {
            NodeError::Registry(error) => error.code(),
            NodeError::Recovering | NodeError::Unavailable(_) | NodeError::Late => 503,
            NodeError::TooLong(_) => 500,
        }
    }
}

impl Reply {
    /// Converts the outcome of a committed proposal into the reply for its proposer. Only a
    /// rejection becomes an error, so the caller must handle `Outcome::Late` first.
    pub fn of(outcome: Outcome) -> Result<Self, NodeError> {
        match outcome {
            Outcome::Deregistered(any) => Ok(Reply::Deregistered(any)),
            Outcome::Rejected(error) => Err(error.into()),
            Outcome::Done | Outcome::Late => Ok(Reply::Done),
        }
    }
}
