//! The interface of the Raft group for all other modules.

use compact_str::CompactString;
use roster_engine::{node::Reply, state_machine::State};
use roster_model::{AuditedRequest, Command, HealthReport, LeaderContact, Suffrage};

use crate::raft::{Backup, GroupError, KeyUsage, Status};

/// A change of the members. Each member is named by its main address (`host:port`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberChange {
    /// Adds a node that has no data of a group yet.
    Join(String),
    /// Removes a member. It may be dead.
    Remove(String),
    /// Promotes a member to a voter, or demotes it to a non-voter.
    SetSuffrage(String, Suffrage),
    /// Makes this voter the leader. Without an address the most up-to-date follower is chosen.
    Transfer(Option<String>),
    /// Raises the cluster version to that of the release that all members run. From then on,
    /// nodes of older releases cannot be members.
    FinishUpgrade,
}

/// Proposes to and reads the replicated state machine. The server uses
/// [`Group`](crate::raft::Group); tests use simpler ones.
#[tonic::async_trait]
pub trait Consensus: Send + Sync {
    /// Validates a change of persistent data, and commits it through the Raft leader. After `Ok`,
    /// this node has applied the change. After `GroupError::Unknown` the change may still be made;
    /// all other errors mean that it was not made. Only `roster_auth::Writer` may call this.
    async fn propose(&self, command: Command) -> Result<Reply, GroupError>;

    /// Waits until this node has applied every change that was acknowledged before the call, as a
    /// strong read needs. Fails if no leader confirms that in time, or if this node's data differs
    /// from the leader's.
    async fn catch_up(&self) -> Result<(), GroupError>;

    /// Whether this node is in contact with a leader, so that [`catch_up`](Self::catch_up) will not
    /// take long.
    fn has_leader(&self) -> bool {
        false
    }

    /// Whether this node is the only member, and has applied all that it has acknowledged. Then
    /// there is nobody to catch up with.
    fn is_alone_and_current(&self) -> bool {
        false
    }

    /// The state of the group as this node sees it.
    fn status(&self) -> Status {
        Status::default()
    }

    /// What the group knows of the health of this node. The caller adds what the serving policy
    /// says, and whether the node lags or is cut off. Waits neither for the disk nor for Raft.
    fn health_report(&self) -> HealthReport {
        HealthReport {
            leader: LeaderContact::Leads,
            has_joined: true,
            ..HealthReport::default()
        }
    }

    /// Compares the applied index of this node with those that the other members report. Call it
    /// regularly: the health report and the serving policy depend on the result.
    fn measure_lag(&self) {}

    /// The main addresses of the voters: one set, two while the voters change, and none while this
    /// node knows no group.
    fn voter_sets(&self) -> Vec<Vec<CompactString>> {
        Vec::new()
    }

    /// With which keys the data of this node is encrypted, as of a few seconds ago.
    fn key_usage(&self) -> KeyUsage {
        KeyUsage::default()
    }

    /// A cheap copy of the state that this node has applied, which may lag behind the leader. Fails
    /// while this node neither runs Raft nor follows a leader as a read replica.
    fn state(&self) -> Result<State, GroupError> {
        Err(no_members())
    }

    /// Changes the members. Returns the id of the member that was added, removed, promoted, demoted
    /// or made the leader, or the cluster version after [`MemberChange::FinishUpgrade`]. After
    /// `Ok`, the audit log of all nodes has the `request` for the change, if there is one.
    async fn change_members(
        &self,
        _change: MemberChange,
        _request: Option<AuditedRequest>,
    ) -> Result<u64, GroupError> {
        Err(no_members())
    }

    /// Starts writing a snapshot on this node, so that its log can be purged. Does not wait for the
    /// snapshot.
    async fn snapshot(&self) -> Result<(), GroupError> {
        Err(no_members())
    }

    /// Streams the whole applied state, after trying to catch up with the leader. If that fails,
    /// the backup is still made, with a warning. Returns `GroupError::Busy` while another backup is
    /// being read.
    async fn backup(&self) -> Result<Backup, GroupError> {
        Err(no_members())
    }
}

/// The error with which the default methods of `Consensus` say that this node has no Raft group.
fn no_members() -> GroupError {
    GroupError::Unavailable("this node has no raft group".into())
}
