//! The errors of the raft group.

use hyper::StatusCode;
use roster_engine::node::NodeError;
use thiserror::Error;

/// Why the raft group did not do what it was asked.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum GroupError {
    /// The change was refused, by this node or by the state machine. Nothing changed.
    #[error(transparent)]
    Rejected(#[from] NodeError),
    /// The group cannot be used: there is no leader, this node is not a member, or its store
    /// failed. Nothing changed. Trying again later may help.
    #[error("the raft group cannot be written to: {0}; nothing was changed")]
    Unavailable(String),
    /// The change may have been made, or may still be made. Read before you repeat it.
    #[error("the outcome is unknown: {0}; the change may still be made, read before repeating it")]
    Unknown(String),
    /// Too many requests are under way. Nothing changed. Try again after a moment.
    #[error("too many changes are under way; nothing was changed, try again")]
    Busy,
}

impl GroupError {
    /// The HTTP status, in responses and in the audit trail.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Rejected(NodeError::Registry(_) | NodeError::TooLong(_)) => StatusCode::CONFLICT,
            Self::Rejected(NodeError::Recovering | NodeError::Unavailable(_) | NodeError::Late)
            | Self::Unavailable(_)
            | Self::Busy => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unknown(_) => StatusCode::GATEWAY_TIMEOUT,
        }
    }
}
