//! The errors of the raft group.

use std::{io, path::PathBuf};

use hyper::StatusCode;
use openraft::{
    ConfigError,
    errors::{Fatal, RaftError},
};
use roster_engine::node::NodeError;
use roster_model::{BinaryTooOld, RaftPart};
use roster_store::{DAMAGE_ADVICE, StoreError, types::TypeConfig};
use thiserror::Error;

use crate::raft::{
    GroupProblem,
    directory::{identity::MemberIdentityError, version::VersionFileError},
};

/// Why the raft group did not do what it was asked.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum GroupError {
    /// The change was rejected, by this node or by the state machine. Nothing changed.
    #[error(transparent)]
    Rejected(#[from] NodeError),
    /// The group cannot be used: there is no leader, this node is not a member, or its store
    /// failed. Nothing changed. Trying again later may help.
    #[error("Raft is unavailable: {0}; nothing was changed")]
    Unavailable(String),
    /// The change may have been made, or may still be made. Read before you repeat it.
    #[error("the outcome is unknown: {0}; the change may still be made, read before repeating it")]
    Unknown(String),
    /// A request with several changes has failed after some of them.
    #[error(
        "the request was applied only in part: {applied} of its changes took effect before it \
         failed ({cause}); read the current state before you repeat it"
    )]
    Partial {
        /// How many changes were made. Those that were in progress may be made too.
        applied: usize,
        /// Why the rest failed.
        cause: String,
    },
    /// Too many requests are under way. Nothing changed. Try again after a moment.
    #[error("too many changes are under way; nothing was changed, try again")]
    Busy,
    /// The members or their releases do not allow a change of the members. Nothing changed, and
    /// trying again does not help.
    #[error("{0}; nothing was changed")]
    Conflict(String),
    /// A change of the members names this address, which no member has. Nothing changed.
    #[error("{0} is not a member; nothing was changed")]
    NoMember(String),
}

impl GroupError {
    /// The HTTP status, in responses and in the audit log.
    pub fn status(&self) -> StatusCode {
        match self {
            Self::Rejected(NodeError::Registry(_) | NodeError::TooLong(_)) | Self::Conflict(_) => {
                StatusCode::CONFLICT
            }
            Self::NoMember(_) => StatusCode::NOT_FOUND,
            Self::Rejected(NodeError::Recovering | NodeError::Unavailable(_) | NodeError::Late)
            | Self::Unavailable(_)
            | Self::Busy => StatusCode::SERVICE_UNAVAILABLE,
            Self::Unknown(_) | Self::Partial { .. } => StatusCode::GATEWAY_TIMEOUT,
        }
    }

    /// What went wrong, without saying whether anything has changed.
    pub fn cause(&self) -> String {
        match self {
            Self::Rejected(rejection) => rejection.to_string(),
            Self::Unavailable(cause)
            | Self::Unknown(cause)
            | Self::Conflict(cause)
            | Self::Partial { cause, .. } => cause.clone(),
            Self::Busy => "too many changes were in progress".into(),
            Self::NoMember(address) => format!("{address} is not a member"),
        }
    }
}

impl From<NotRunning> for GroupError {
    fn from(cause: NotRunning) -> Self {
        Self::Unavailable(cause.to_string())
    }
}

/// Why Raft does not run on this node.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum NotRunning {
    #[error("this node has not read its stored data yet")]
    Starting,
    /// The node is not a member yet. The text tells an operator what it waits for.
    #[error("{0}")]
    Joining(String),
    #[error("this node is becoming another member")]
    ChangingIdentity,
    #[error("this node is stopping")]
    Stopping,
    /// Only a restart changes this. The text is that of a [`RaftFailure`].
    #[error("{0}")]
    Failed(String),
    /// The data of the node is wrong, so it has left Raft.
    #[error("{0}")]
    Fenced(GroupProblem),
    #[error("this node was removed from the group")]
    Removed,
}

impl NotRunning {
    /// How the status of the node names this state.
    pub(crate) fn part(&self) -> RaftPart {
        match self {
            Self::Starting | Self::Joining(_) | Self::ChangingIdentity | Self::Stopping => {
                RaftPart::Waiting
            }
            Self::Failed(_) | Self::Fenced(_) => RaftPart::Broken,
            Self::Removed => RaftPart::Removed,
        }
    }
}

/// Why Raft could not start on this node, or cannot go on.
#[derive(Debug, Error)]
pub(crate) enum RaftFailure {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Identity(#[from] MemberIdentityError),
    #[error(transparent)]
    VersionFile(#[from] VersionFileError),
    #[error(transparent)]
    BinaryTooOld(#[from] BinaryTooOld),
    /// The store in this directory was emptied, although the node has been a member.
    #[error(
        "the store in {} was emptied, so this node has forgotten its votes. {DAMAGE_ADVICE}",
        .0.display()
    )]
    Emptied(PathBuf),
    #[error("the newest snapshot of this node is damaged. {DAMAGE_ADVICE}")]
    DamagedSnapshot,
    #[error("cannot empty the store: {0}")]
    Clear(StoreError),
    #[error("{why}, and it cannot be set aside: {cause}")]
    Quarantine { why: &'static str, cause: io::Error },
    /// The thread that worked on the disk has panicked.
    #[error(transparent)]
    Panic(io::Error),
    #[error(transparent)]
    Settings(#[from] ConfigError),
    #[error(transparent)]
    Start(#[from] RaftError<TypeConfig, ConfigError>),
    #[error(transparent)]
    Openraft(#[from] Fatal<TypeConfig>),
}
