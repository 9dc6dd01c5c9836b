//! The role of a member in the Raft group.

use serde::{Deserialize, Serialize};
use strum::{Display, VariantArray};

/// What a member of the Raft group does at the moment.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, Display, VariantArray, Serialize, Deserialize,
)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case")]
pub enum RaftRole {
    /// The member appends entries to the log, and replicates them.
    Leader,
    /// The member votes, and receives entries from the leader.
    Follower,
    /// The member asks for votes to become the leader.
    Candidate,
    /// The member receives entries, and is meant to stay without a vote.
    NonVoter,
    /// The member is joining, and votes once it has caught up.
    Learner,
    /// The member's Raft has shut down.
    Stopped,
    /// A role that only a later release knows.
    #[default]
    #[serde(other)]
    Unknown,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_role_has_the_same_name_in_json_and_in_text() {
        for (role, name) in [
            (RaftRole::Leader, "leader"),
            (RaftRole::Follower, "follower"),
            (RaftRole::Candidate, "candidate"),
            (RaftRole::NonVoter, "non-voter"),
            (RaftRole::Learner, "learner"),
            (RaftRole::Stopped, "stopped"),
        ] {
            assert_eq!(json!(role), name);
            assert_eq!(role.to_string(), name);
        }
    }

    #[test]
    fn a_role_of_a_later_release_is_no_error() {
        let role = RaftRole::deserialize(json!("witness")).unwrap();
        assert_eq!(role, RaftRole::Unknown);
    }
}
