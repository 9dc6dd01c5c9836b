//! Why a change of the members has failed, and how the leader tells that to the node that asked.

use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use roster_store::types::TypeConfig;
use roster_wire::proto::raft::{self as proto, change_answer::Result as Answer};

pub(super) type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

/// Why the members were not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MemberChangeError {
    /// The node does not lead, or has no quorum at the moment. Ask the leader again.
    #[error("the node that was asked does not lead a quorum")]
    NotLeader,
    /// The request was not sent, because the node at this address does not run. If it was the
    /// leader, another one will be elected.
    #[error("nothing listens at {0}")]
    NotListening(String),
    /// A node that the change needs does not answer, or is busy. Nothing changed, and trying again
    /// may help.
    #[error("{0}")]
    Unavailable(String),
    /// The members or their releases do not allow the change. Nothing changed, and trying again
    /// does not help.
    #[error("{0}")]
    Conflict(String),
    /// No member has this address. Nothing changed.
    #[error("{0} is not a member")]
    NoMember(String),
    /// The change may still be made.
    #[error("{0}")]
    Unknown(String),
}

impl MemberChangeError {
    pub(crate) fn unavailable(error: impl std::fmt::Display) -> Self {
        Self::Unavailable(error.to_string())
    }

    /// Classifies why openraft did not commit a log entry for a change of the members: the caller
    /// should ask the leader again (`NotLeader`), nothing changed (`Unavailable`), or the change
    /// may still be made (`Unknown`).
    pub(super) fn of_write(error: WriteError) -> Self {
        match error {
            RaftError::APIError(ClientWriteError::ForwardToLeader(_)) => Self::NotLeader,
            // A new leader must first commit an entry of its own. The caller asks again in a
            // moment.
            RaftError::APIError(ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::UncommittedLeaderLog(_),
            )) => Self::NotLeader,
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => {
                Self::Unknown("another member became the leader meanwhile".into())
            }
            other => Self::unavailable(other),
        }
    }

    /// The error for a change that no quorum confirmed in time. It is `Unknown`, because the change
    /// may still be committed.
    pub(super) fn no_quorum() -> Self {
        Self::Unknown("no majority of the voters confirmed the change in time".into())
    }
}

/// Encodes the result of a change, which is the id of the affected member if it has succeeded.
pub(crate) fn encode_result(result: Result<u64, MemberChangeError>) -> proto::ChangeAnswer {
    let result = match result {
        Ok(id) => Answer::Done(id),
        Err(MemberChangeError::NotLeader | MemberChangeError::NotListening(_)) => {
            Answer::NotLeader(proto::NotLeader::default())
        }
        Err(MemberChangeError::Unavailable(why)) => Answer::Refused(why),
        Err(MemberChangeError::Conflict(why)) => Answer::Conflict(why),
        Err(MemberChangeError::NoMember(address)) => Answer::NoMember(address),
        Err(MemberChangeError::Unknown(why)) => Answer::Unknown(why),
    };
    proto::ChangeAnswer {
        result: Some(result),
    }
}

/// Reverses [`encode_result`], for an answer of the node at the address `at`.
pub(super) fn decode_result(
    answer: proto::ChangeAnswer,
    at: &str,
) -> Result<u64, MemberChangeError> {
    match answer.result {
        Some(Answer::Done(id)) => Ok(id),
        Some(Answer::NotLeader(_)) => Err(MemberChangeError::NotLeader),
        Some(Answer::Refused(why)) => Err(MemberChangeError::Unavailable(why)),
        Some(Answer::Conflict(why)) => Err(MemberChangeError::Conflict(why)),
        Some(Answer::NoMember(address)) => Err(MemberChangeError::NoMember(address)),
        Some(Answer::Unknown(why)) => Err(MemberChangeError::Unknown(why)),
        None => Err(MemberChangeError::Unknown(format!(
            "the answer of {at} cannot be decoded"
        ))),
    }
}
