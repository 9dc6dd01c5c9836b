//! The leader evicts non-voters that no member has reached for `non_voter_timeout`.
//!
//! Unlike a removal by an operator, an eviction is recorded in the state machine. A node that finds
//! itself in that record asks to be added again, with its id and its data. So a non-voter that was
//! only cut off keeps its clients.

use std::{collections::BTreeMap, time::Duration};

use roster_engine::acl::OperationId;
use roster_model::{EvictedMember, EvictionOperation, Millis, Proposal};
use roster_store::types::RaftMember;
use tokio::time::Instant;

use crate::raft::{
    GroupProblem,
    group::{Group, RunningRaft},
    members::{bootstrap::NodeStatus, membership::MemberChangeError},
};

/// The most that one check adds to a silence. If it took longer, this node was paused.
const LONGEST_CHECK: Duration = Duration::from_secs(15);
/// The silence of a non-voter that has answered this node.
const ANSWERS: Millis = 0;
/// The silence of a non-voter that has answered only other members.
const ANSWERS_OTHERS: Millis = 1;

/// For how long no member has reached a non-voter that has not answered this node. `reports` has
/// the counts of the other members. Taking the highest makes it survive restarts and elections.
fn next_silence(before: Millis, elapsed: Millis, reports: impl Iterator<Item = Millis>) -> Millis {
    let mut silence = before.saturating_add(elapsed).max(ANSWERS_OTHERS);
    for report in reports {
        if report == ANSWERS {
            return ANSWERS_OTHERS;
        }
        silence = silence.max(report);
    }
    silence
}

impl RunningRaft {
    /// Updates the silence of each other non-voter from the `answers` to a check. `elapsed` is the
    /// time since the previous check.
    pub(crate) fn count_silences(&self, answers: &[NodeStatus], elapsed: Duration) {
        // Without a leader, this node may be the one that is cut off.
        let elapsed = if self.is_led() {
            elapsed.min(LONGEST_CHECK).as_millis() as Millis
        } else {
            0
        };
        let own = self.identity;
        let members = self.members();

        let mut silences = self.silences.lock();
        let before = std::mem::take(&mut *silences);
        for (id, member) in members.nodes() {
            if member.suffrage.is_voter() || *id == own.id {
                continue;
            }

            // A read replica names no group, but it is alive.
            let has_answered = answers.iter().any(|other| {
                other.address == member.address
                    && other.disk_id == member.node
                    && other.group().is_none_or(|group| group == own.group)
            });
            let silence = if has_answered {
                ANSWERS
            } else {
                let reports = answers
                    .iter()
                    .filter(|other| other.group() == Some(own.group))
                    .filter_map(|other| other.silences.get(id).copied());
                next_silence(before.get(id).copied().unwrap_or(ANSWERS), elapsed, reports)
            };
            silences.insert(*id, silence);
        }
    }

    /// The non-voters that have been silent for longer than `timeout`, by id.
    pub(crate) fn dead_non_voters(&self, timeout: Duration) -> BTreeMap<u64, RaftMember> {
        let members = self.members();
        let mut dead = BTreeMap::new();
        for (id, silence) in self.silences.lock().iter() {
            if Duration::from_millis(*silence) > timeout
                && let Some(member) = members.get_node(id)
                && member.suffrage.is_non_voter()
            {
                dead.insert(*id, member.clone());
            }
        }
        dead
    }

    /// The evictions that this node has applied. Some of these members may be back.
    pub(crate) fn evicted_members(&self) -> Vec<EvictedMember> {
        self.shared.current().state.evicted_members()
    }

    /// The record of this node's own eviction, if it has applied one. As a read replica it may have
    /// seen an operator erase that record, which its store still has.
    pub(crate) fn own_eviction(&self) -> Option<EvictedMember> {
        let mut evicted = self.evicted_members();
        evicted.extend(self.shared.stored().state.evicted_members());
        evicted
            .into_iter()
            .find(|member| member.id == self.identity.id)
    }
}

impl Group {
    /// Returns `Evicted` if this node is evicted, or a node that has lately called it. Such a node
    /// keeps asking to join, so it is out only because the leader cannot connect to it.
    pub(crate) fn find_running_evicted(&self, running: &RunningRaft) -> Option<GroupProblem> {
        let applied = running.shared.current();
        let mut addresses = Vec::new();
        for evicted in applied.state.evicted_members() {
            let mut members = applied.meta.last_membership.nodes();
            let is_out = members.all(|(_, member)| member.address != evicted.address);
            let runs = evicted.id == running.identity.id
                || self.foreign_nodes.lock().has_called(&evicted.address);
            if is_out && runs {
                addresses.push(evicted.address);
            }
        }
        (!addresses.is_empty()).then_some(GroupProblem::Evicted(addresses))
    }

    /// If this node leads, evicts the dead non-voters. After a failure the next check tries again.
    pub(crate) async fn evict_dead_non_voters(&self, running: &RunningRaft) {
        let timeout = self.settings.non_voter_timeout;
        if !running.raft.is_leader() || running.dead_non_voters(timeout).is_empty() {
            return;
        }

        let lock = tokio::time::timeout(LONGEST_CHECK, self.changing_members.lock()).await;
        let Ok(_lock) = lock else { return };

        for (id, member) in running.dead_non_voters(timeout) {
            let address = member.address.clone();
            if let Err(error) = self.evict(running, id, member).await {
                tracing::debug!(peer = %address, %error, "a dead non-voter is not removed yet");
                return;
            }
            tracing::warn!(
                peer = %address,
                id,
                "removed a non-voter that does not answer; it joins again by itself if it returns"
            );
        }
    }

    /// Records the eviction first, so that whoever sees the removal also sees its reason.
    async fn evict(
        &self,
        running: &RunningRaft,
        id: u64,
        member: RaftMember,
    ) -> Result<(), MemberChangeError> {
        let evicted = EvictedMember {
            id,
            address: member.address.clone(),
            disk: member.node,
        };
        self.commit_eviction(EvictionOperation::Record(evicted))
            .await?;
        running.remove(id).await?;
        self.record_own_member_change(OperationId::RemoveNode, &member.address)
            .await;
        Ok(())
    }

    /// Changes the record of evictions, and waits until this node has applied that.
    pub(crate) async fn commit_eviction(
        &self,
        operation: EvictionOperation,
    ) -> Result<(), MemberChangeError> {
        let deadline = Instant::now() + self.settings.write_timeout;
        match self
            .commit(&Proposal::Eviction(operation).into(), deadline)
            .await
        {
            Ok(_) => Ok(()),
            Err(error) => Err(MemberChangeError::Unknown(error.to_string())),
        }
    }
}
