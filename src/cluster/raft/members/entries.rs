//! The log entries that change the membership. Only the leader can write them.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    time::Duration,
};

use futures_util::StreamExt;
use openraft::{
    ChangeMembers, EntryPayload, RaftLogReader,
    errors::{ClientWriteError, ForwardReason, RaftError},
};
use roster_model::Suffrage;
use roster_store::types::{RaftMember, RaftMembership, RaftMetrics};
use tokio::time::{Instant, sleep, timeout};

use super::error::{MemberChangeError, WriteError};
use crate::{peer::IDLE_TIMEOUT, raft::node::RunningRaft};

/// How long a quorum may take to commit a new membership. After a short outage of the network, the
/// leader must first notice that its connections are dead, and open new ones.
const COMMIT_TIMEOUT: Duration = IDLE_TIMEOUT.saturating_add(Duration::from_secs(2));
/// Pause before a step is tried again.
const PAUSE: Duration = Duration::from_millis(100);
/// Initial members have ids below 1000. A node that joins gets 1000 plus the index of a log entry,
/// so no id is ever used twice.
const FIRST_JOINED_ID: u64 = 1_000;

/// Writes changes of the membership to the log, and waits until each is committed.
#[derive(Clone, Copy)]
pub(super) struct MembershipLog<'a>(pub(super) &'a RunningRaft);

impl MembershipLog<'_> {
    /// Commits a blank entry, whose index makes the id of a new member unique. Returns that id.
    async fn new_member_id(&self) -> Result<u64, MemberChangeError> {
        let blank = commit_step(|| self.0.raft.write_blank()).await?;
        Ok(FIRST_JOINED_ID + blank.log_id.index)
    }

    /// Whether the log proves that no membership has ever had `id`, so that the entry that added it
    /// was lost. False if the entries since the id was made are purged or unreadable.
    pub(super) async fn has_never_listed(&self, id: u64) -> bool {
        let Some(mut next) = id.checked_sub(FIRST_JOINED_ID) else {
            return false;
        };
        let members = self.0.metrics().membership_config;
        let end = members.log_id().map_or(0, |at| at.index + 1);

        let mut log = self.0.log.clone();
        let mut entries = pin!(log.entries_stream(next..end).await);
        while let Some(Ok(entry)) = entries.next().await {
            let lists_it = matches!(
                &entry.payload,
                EntryPayload::Membership(members) if members.get_node(&id).is_some()
            );
            if entry.log_id.index != next || lists_it {
                return false;
            }
            next += 1;
        }
        next >= end
    }

    /// Adds a learner, without waiting for it to catch up, and returns its new member id.
    pub(super) async fn add(&self, member: RaftMember) -> Result<u64, MemberChangeError> {
        let id = self.new_member_id().await?;
        self.add_with_id(id, member).await?;
        Ok(id)
    }

    /// Adds a learner with this id, without waiting for it to catch up.
    pub(super) async fn add_with_id(
        &self,
        id: u64,
        member: RaftMember,
    ) -> Result<(), MemberChangeError> {
        commit_step(|| self.0.raft.add_learner(id, member.clone(), false)).await?;
        Ok(())
    }

    /// Replaces the non-voter `old` with a new non-voter, and returns its member id. It takes one
    /// log entry. If the leader died between two, the next one would not know that the address was
    /// that of a non-voter.
    pub(super) async fn replace_non_voter(
        &self,
        old: u64,
        member: RaftMember,
    ) -> Result<u64, MemberChangeError> {
        let id = self.new_member_id().await?;
        let remove = ChangeMembers::RemoveNodes(BTreeSet::from([old]));
        let add = ChangeMembers::AddNodes(BTreeMap::from([(
            id,
            RaftMember {
                suffrage: Suffrage::NonVoter,
                ..member
            },
        )]));
        self.commit_members(ChangeMembers::Batch(vec![remove, add]))
            .await?;
        Ok(id)
    }

    /// Makes the learner `id` a voter.
    pub(super) async fn add_vote(&self, id: u64) -> Result<(), MemberChangeError> {
        self.commit_members(ChangeMembers::AddVoterIds(BTreeSet::from([id])))
            .await
    }

    /// Stores the new suffrage of the member `id`, and gives or takes its vote in the same change.
    pub(super) async fn set_suffrage(
        &self,
        id: u64,
        member: RaftMember,
    ) -> Result<(), MemberChangeError> {
        let vote = match member.suffrage {
            Suffrage::Voter => ChangeMembers::AddVoterIds(BTreeSet::from([id])),
            Suffrage::NonVoter => ChangeMembers::RemoveVoters(BTreeSet::from([id])),
        };
        let store = ChangeMembers::SetNodes(BTreeMap::from([(id, member)]));
        self.commit_members(ChangeMembers::Batch(vec![store, vote]))
            .await
    }

    /// Waits until the learner `id` has all entries that are in the log now, because a dead or
    /// empty voter could cost the group its quorum. Gives up shortly before `deadline`. Also true
    /// if this node no longer leads.
    pub(super) async fn has_caught_up(&self, id: u64, deadline: Instant) -> bool {
        let last = self.0.metrics().last_log_index;
        let has_all = |metrics: &RaftMetrics| {
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|all| all.get(&id)?.as_ref().map(|at| at.index));
            // Without this entry, this node does not lead any more, and the next change fails.
            metrics.replication.is_none() || matched >= last
        };
        let time_limit = (deadline - COMMIT_TIMEOUT).saturating_duration_since(Instant::now());
        self.0
            .raft
            .wait(Some(time_limit))
            .metrics(has_all, "the new voter has the whole log")
            .await
            .is_ok()
    }

    /// Removes a voter or a learner from the group, and waits until that is committed.
    pub(super) async fn remove(&self, id: u64) -> Result<(), MemberChangeError> {
        let mut change = ChangeMembers::RemoveNodes(BTreeSet::from([id]));
        if self
            .0
            .metrics()
            .membership_config
            .voter_ids()
            .any(|voter| voter == id)
        {
            let remove_vote = ChangeMembers::RemoveVoters(BTreeSet::from([id]));
            change = ChangeMembers::Batch(vec![remove_vote, change]);
        }
        self.commit_members(change).await
    }

    /// Finishes a change of the voters that was left half done.
    ///
    /// Openraft writes the second entry of a change only for a caller that still waits at the same
    /// leader. Until then the configuration is joint: it also needs a quorum of the former voters,
    /// and so may not survive the loss of one node.
    pub(super) async fn leave_joint_configuration(&self) -> Result<(), MemberChangeError> {
        let members = self.0.metrics().membership_config;
        self.commit_members(change_to_leave_joint(members.membership()))
            .await
    }

    /// Proposes a change of the members and waits until it is committed. A member that only loses
    /// its vote stays as a learner. The error is `Unknown` if the change may still take effect.
    async fn commit_members(
        &self,
        change: ChangeMembers<u64, RaftMember>,
    ) -> Result<(), MemberChangeError> {
        let before = *self.0.metrics().membership_config.log_id();
        let Err(error) = commit_step(|| self.0.raft.change_membership(change.clone(), true)).await
        else {
            return Ok(());
        };

        // A change of voters takes two log entries. If the first was written, the next leader may
        // finish the change.
        let has_begun = *self.0.metrics().membership_config.log_id() != before;
        Err(if has_begun {
            MemberChangeError::Unknown(error.to_string())
        } else {
            error
        })
    }
}

/// Commits one step of a change. Openraft rejects a write while the leader's lease has expired,
/// which is common on a busy machine. The step is then repeated, so that the change does not stop
/// halfway.
async fn commit_step<T, F>(write: impl Fn() -> F) -> Result<T, MemberChangeError>
where
    F: Future<Output = Result<T, WriteError>>,
{
    let last_attempt = Instant::now() + COMMIT_TIMEOUT;
    loop {
        let Ok(result) = timeout(COMMIT_TIMEOUT, write()).await else {
            return Err(MemberChangeError::no_quorum());
        };
        match result {
            Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))
                if to.reason == ForwardReason::LeaseExpired && Instant::now() < last_attempt =>
            {
                sleep(PAUSE).await;
            }
            result => return result.map_err(MemberChangeError::of_write),
        }
    }
}

/// The change that ends a joint configuration. Of the voters that are only in its former half,
/// those that were demoted stay, and the others are removed.
fn change_to_leave_joint(members: &RaftMembership) -> ChangeMembers<u64, RaftMember> {
    let voters = members
        .get_joint_config()
        .last()
        .cloned()
        .unwrap_or_default();
    let is_removed = |id: &u64| {
        !voters.contains(id)
            && members
                .get_node(id)
                .is_some_and(|one| one.suffrage.is_voter())
    };
    let removed = ChangeMembers::RemoveNodes(members.voter_ids().filter(is_removed).collect());
    ChangeMembers::Batch(vec![ChangeMembers::ReplaceAllVoters(voters), removed])
}
