//! Whether a member of the cluster votes.

/// Whether a member counts towards majorities, in Raft and in failure detection. Both kinds have
/// all data, and serve clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Suffrage {
    /// The member votes. A new member does so as soon as it has received the Raft log.
    #[default]
    Voter,
    /// The member never votes or leads, unless an operator promotes it.
    NonVoter,
}

impl Suffrage {
    /// Converts the flag `non_voter` of a setting or a message.
    pub fn from_non_voter(non_voter: bool) -> Self {
        if non_voter {
            Self::NonVoter
        } else {
            Self::Voter
        }
    }

    /// Whether this is [`Self::Voter`].
    pub fn is_voter(self) -> bool {
        self == Self::Voter
    }

    /// Whether this is [`Self::NonVoter`].
    pub fn is_non_voter(self) -> bool {
        self == Self::NonVoter
    }
}
