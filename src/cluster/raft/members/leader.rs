//! What the leader does to change the members. It makes one change at a time.
//!
//! The membership stores which members are non-voters. A member that joins gets a vote only if it
//! is not stored as one, so neither a restart nor another leader promotes a non-voter.
//!
//! Unlike a removal by an operator, an eviction is recorded in the state machine. A node that finds
//! itself in that record asks to be added again, with its id and its data. So a non-voter that was
//! only cut off keeps its clients.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::{StreamExt, stream::FuturesUnordered};
use roster_engine::acl::OperationId;
use roster_model::{
    AuditedRequest, BinaryTooOld, EvictedMember, EvictionOperation, Proposal, Suffrage,
    limits::CLUSTER_SIZE,
};
use roster_runtime::AUDIT_TARGET;
use roster_store::types::{RaftMember, StoredMembership};
use roster_wire::proto::raft::change_request::Change;
use tokio::{sync::OwnedMutexGuard, time::Instant};

use super::{
    entries::MembershipLog, error::MemberChangeError, handover::Handover, upgrade::Upgrade,
};
use crate::raft::{
    node::{LocalNode, RunningRaft},
    requests::{propose::Proposer, reads::Reads},
    supervisor::{NEEDS_KEY, PeerStatus, Query, Supervisor, is_quorum},
    transport::poller::{Poller, StatusError},
};

/// The exclusive right to change the members, so that no change falls between the checks of another
/// one and its log entries.
pub(super) struct Leader {
    pub(super) node: Arc<LocalNode>,
    pub(super) running: Arc<RunningRaft>,
    pub(super) proposer: Arc<Proposer>,
    pub(super) reads: Arc<Reads>,
    pub(super) _lock: OwnedMutexGuard<()>,
}

impl Leader {
    /// Makes a change, and returns the id of the affected member. `deadline` only limits how long a
    /// new voter may catch up. The `request` of an operator is recorded in the audit log.
    pub(super) async fn change(
        &self,
        change: Change,
        request: Option<AuditedRequest>,
        deadline: Instant,
    ) -> Result<u64, MemberChangeError> {
        let members_before = self.members();
        let result = match &change {
            Change::Join(join) => self.join(&join.address, deadline).await,
            Change::Leave(leave) => self.leave(&leave.address).await,
            Change::SetSuffrage(set) if set.non_voter => self.demote(&set.address).await,
            Change::SetSuffrage(set) => self.promote(&set.address, deadline).await,
            Change::Transfer(to) => self.handover().transfer(&to.address).await,
            Change::FinishUpgrade(_) => self.upgrade().finish().await,
        };

        // A node that asks to join may be a member already, after an earlier attempt.
        let has_changed = self.members().membership() != members_before.membership();
        let id = match result {
            Ok(id) => id,
            // A join has several steps: it may remove a former member, and adds a learner.
            Err(error) if has_changed && matches!(change, Change::Join(_)) => {
                return Err(MemberChangeError::Unknown(error.to_string()));
            }
            Err(error) => return Err(self.confirm_rejection(error).await),
        };

        match (request, &change) {
            (Some(request), Change::Leave(leave)) => {
                self.record_change(request, Some(&leave.address)).await?;
            }
            (Some(request), _) => self.record_change(request, None).await?,
            (None, Change::Join(join)) if has_changed => {
                self.record_own_change(OperationId::JoinCluster, &join.address)
                    .await;
            }
            (None, _) => {}
        }
        Ok(id)
    }

    /// Turns `Conflict` and `NoMember` into `Unavailable`, unless a quorum confirms that this node
    /// is up to date. A leader that is cut off may not know that it was replaced, and its list of
    /// members may then lack a node that the new leader has added.
    async fn confirm_rejection(&self, error: MemberChangeError) -> MemberChangeError {
        let is_final = matches!(
            error,
            MemberChangeError::Conflict(_) | MemberChangeError::NoMember(_)
        );
        if is_final && self.reads.confirm_current().await.is_err() {
            return MemberChangeError::Unavailable(format!("{error}, but no quorum confirms that"));
        }
        error
    }

    /// Adds the node at `address` as a learner, in place of any former member at that address. It
    /// is a non-voter if it asks for that, or if the former member was one. A voter gets its vote
    /// when it has the log. Returns the id of the new member.
    async fn join(&self, address: &str, deadline: Instant) -> Result<u64, MemberChangeError> {
        let facts = self.running.facts();
        if facts.is_alone()
            && let Some(problem) = facts.address_change(&self.node.profile.address)
        {
            // This node is the only member, and the group has stored an outdated address for it.
            // Once there is a second member, that could not be corrected without a loss.
            return Err(MemberChangeError::Conflict(problem.to_string()));
        }

        let node = self
            .status_at(address)
            .await
            .map_err(MemberChangeError::unavailable)?;
        BinaryTooOld::check(self.running.shared.version(), node.newest_version).map_err(
            |error| MemberChangeError::Conflict(format!("{address} cannot join: {error}")),
        )?;

        let (id, suffrage) = self.add_as_learner(&node).await?;

        if suffrage.is_voter() {
            if !self.log().has_caught_up(id, deadline).await {
                return Err(self.give_up_joining(id, address).await);
            }
            self.log().add_vote(id).await?;
        }

        tracing::info!(peer = address, id, ?suffrage, "a member joined");
        Ok(id)
    }

    /// Makes `node` a learner, in place of any former member at its address. Returns its member id,
    /// and whether it is meant to vote.
    async fn add_as_learner(
        &self,
        node: &PeerStatus,
    ) -> Result<(u64, Suffrage), MemberChangeError> {
        let address = node.address.as_str();
        let existing = self.member_at(address);

        // An earlier attempt added the node, but may not have made it a voter.
        if let Some((id, member)) = &existing
            && member.node == node.disk_id
        {
            return Ok((*id, member.suffrage));
        }
        if node.advertised != address {
            let advertised = &node.advertised;
            let why = format!("{address} advertises {advertised}; add it by that address");
            return Err(MemberChangeError::Conflict(why));
        }
        if existing.is_none() && self.members().nodes().count() >= CLUSTER_SIZE {
            let why = format!("a cluster has at most {CLUSTER_SIZE} members; remove one first");
            return Err(MemberChangeError::Conflict(why));
        }

        if existing.is_none()
            && let Some((id, suffrage)) = self.former_membership(node).await
        {
            // It has forgotten nothing, so it is still the same member.
            let member = RaftMember {
                address: address.into(),
                node: node.disk_id,
                suffrage,
            };
            self.log().add_with_id(id, member).await?;
            return Ok((id, suffrage));
        }

        if node.has_data {
            let why = format!("{address} has data of a group; start it with a new data directory");
            return Err(MemberChangeError::Conflict(why));
        }
        if node.lacks_key && self.node.profile.has_key() {
            return Err(MemberChangeError::Conflict(format!(
                "{address} {NEEDS_KEY}"
            )));
        }

        // Neither a forgotten setting nor a reused address gives a node a vote.
        let replaces_non_voter = existing
            .as_ref()
            .is_some_and(|(_, former)| former.suffrage.is_non_voter());
        let suffrage = Suffrage::from_non_voter(replaces_non_voter || node.suffrage.is_non_voter());
        let member = RaftMember {
            address: address.into(),
            node: node.disk_id,
            suffrage,
        };

        let id = match existing {
            Some((old, _)) if replaces_non_voter => {
                tracing::info!(
                    peer = address,
                    old,
                    "replacing the non-voter at this address: its directory was emptied"
                );
                let id = self.log().replace_non_voter(old, member).await?;
                self.record_own_change(OperationId::RemoveNode, address)
                    .await;
                id
            }
            // A voter is replaced in two steps, so the group must work without it in between.
            Some((old, _)) => {
                self.check_quorum_without(old).await?;
                tracing::info!(
                    peer = address,
                    old,
                    "removing the old member at this address: its directory was emptied"
                );
                self.log().remove(old).await?;
                self.record_own_change(OperationId::RemoveNode, address)
                    .await;
                self.log().add(member).await?
            }
            None => self.log().add(member).await?,
        };
        Ok((id, suffrage))
    }

    /// The member id and the suffrage with which `node` may return: after an eviction, or after an
    /// interrupted join.
    async fn former_membership(&self, node: &PeerStatus) -> Option<(u64, Suffrage)> {
        let own_group = self.running.identity.group;
        if node.group().is_some_and(|group| group != own_group) {
            return None;
        }

        let mut evicted = self.evicted_members().into_iter();
        let is_this_node =
            |it: &EvictedMember| it.address == node.address && it.disk == node.disk_id;
        if let Some(member) = evicted.find(is_this_node) {
            return Some((member.id, Suffrage::NonVoter));
        }

        // The node cannot tell whether its addition was lost, or was committed and then removed.
        let id = node.identity?.id;
        let is_interrupted = node.has_data && self.log().has_never_listed(id).await;
        is_interrupted.then_some((id, node.suffrage))
    }

    /// Handles a new voter that has not caught up in time. A learner that still answers stays
    /// (`Unknown`), and any other is removed (`Unavailable`).
    async fn give_up_joining(&self, id: u64, address: &str) -> MemberChangeError {
        if self.status_as_member(id, address).await.is_some() {
            // Its link is slow. Removing it would discard all that it has received. It asks again
            // by itself.
            return MemberChangeError::Unknown(format!(
                "{address} is still receiving the data, and gets its vote when it has all"
            ));
        }

        let why = "the new node did not receive the whole log in time; it is not a member. \
                   Start it again with a new data directory";
        match self.log().remove(id).await {
            Ok(()) => MemberChangeError::unavailable(why),
            Err(error) => error,
        }
    }

    /// The status of the node at `address`, if it answers as the member `id`.
    async fn status_as_member(&self, id: u64, address: &str) -> Option<PeerStatus> {
        let node = self.status_at(address).await.ok();
        node.filter(|node| node.is_member(self.running.identity.group, id))
    }

    /// Makes the member at `address` a voter, if it answers and has the log.
    async fn promote(&self, address: &str, deadline: Instant) -> Result<u64, MemberChangeError> {
        let (id, member) = self
            .member_at(address)
            .ok_or_else(|| MemberChangeError::NoMember(address.into()))?;
        if self.members().voter_ids().any(|voter| voter == id) {
            return Ok(id);
        }

        // A dead member has the whole log too, if nothing was written since.
        let Some(node) = self.status_as_member(id, address).await else {
            return Err(MemberChangeError::Unavailable(format!(
                "{address} does not take part in the group; start it before you promote it"
            )));
        };
        if node.is_stalled() {
            return Err(MemberChangeError::Unavailable(format!(
                "{address} cannot vote: its disk is stalled"
            )));
        }
        if !self.log().has_caught_up(id, deadline).await {
            return Err(MemberChangeError::Unavailable(format!(
                "{address} is still receiving the data; promote it when it has all"
            )));
        }

        let voter = RaftMember {
            suffrage: Suffrage::Voter,
            ..member
        };
        self.log().set_suffrage(id, voter).await?;
        tracing::info!(peer = address, id, "a member was promoted to a voter");
        Ok(id)
    }

    /// Makes the member at `address` a non-voter, unless that would leave no live quorum. To demote
    /// itself, the leader hands over and returns `NotLeader`, so that the caller asks its
    /// successor.
    async fn demote(&self, address: &str) -> Result<u64, MemberChangeError> {
        let (id, member) = self
            .member_at(address)
            .ok_or_else(|| MemberChangeError::NoMember(address.into()))?;
        if member.suffrage.is_non_voter() {
            return Ok(id);
        }

        self.prepare_to_end_vote(id).await?;
        let non_voter = RaftMember {
            suffrage: Suffrage::NonVoter,
            ..member
        };
        self.log().set_suffrage(id, non_voter).await?;
        tracing::info!(peer = address, id, "a member was demoted to a non-voter");
        Ok(id)
    }

    /// Checks that the group works without the vote of the member `id`. If that is this leader,
    /// hands over and returns `NotLeader`, so that the next leader makes the change.
    async fn prepare_to_end_vote(&self, id: u64) -> Result<(), MemberChangeError> {
        self.check_quorum_without(id).await?;
        if id == self.running.identity.id {
            self.handover().transfer("").await?;
            return Err(MemberChangeError::NotLeader);
        }
        Ok(())
    }

    /// Refuses to remove a voter unless a quorum is alive both with it and without it. Such a
    /// change could never be committed, and no later write either.
    async fn check_quorum_without(&self, removed: u64) -> Result<(), MemberChangeError> {
        let own = self.running.identity;
        let members = self.members();
        let voters: BTreeSet<u64> = members.voter_ids().collect();
        let remaining = &voters - &BTreeSet::from([removed]);
        if remaining.is_empty() {
            return Err(MemberChangeError::Conflict(
                "the last voter cannot be removed or demoted".into(),
            ));
        }

        // The change needs a quorum of the voters both before and after it. Ask all members at
        // once, and stop as soon as enough have answered.
        let others = self.running.facts().other_addresses();
        let mut answers: FuturesUnordered<_> = others
            .iter()
            .map(|address| self.status_at(address))
            .collect();
        let mut alive = BTreeSet::from([own.id]);
        while !is_quorum([&voters, &remaining], |id| alive.contains(&id)) {
            let Some(answer) = answers.next().await else {
                // All requests have ended, and too few members are alive.
                let dead: Vec<String> = voters
                    .difference(&alive)
                    .filter_map(|id| members.get_node(id))
                    .map(ToString::to_string)
                    .collect();
                return Err(MemberChangeError::Unavailable(format!(
                    "this change would leave no living quorum, because these members do not take \
                     part: {}. Start or remove them first",
                    dead.join(", ")
                )));
            };

            if let Ok(node) = answer
                && let Some(theirs) = node.identity
                && theirs.group == own.group
                && !node.is_stalled()
            {
                alive.insert(theirs.id);
            }
        }
        Ok(())
    }

    /// Removes the member at `address`, unless that would leave no live quorum. To remove itself,
    /// the leader hands over and returns `NotLeader`, so that the caller asks its successor.
    async fn leave(&self, address: &str) -> Result<u64, MemberChangeError> {
        // A member that an operator removes must not come back, even if it was once evicted.
        let mut evictions = self.evicted_members().into_iter();
        let evicted = evictions.find(|member| member.address == address);
        if evicted.is_some() {
            self.commit_eviction(EvictionOperation::Forget(address.into()))
                .await?;
        }
        let id = match (self.member_at(address), evicted) {
            (Some((id, _)), _) => id,
            (None, Some(evicted)) => return Ok(evicted.id),
            (None, None) => return Err(MemberChangeError::NoMember(address.into())),
        };

        self.prepare_to_end_vote(id).await?;
        self.log().remove(id).await?;
        tracing::info!(peer = address, id, "a member left");
        Ok(id)
    }

    /// Evicts the non-voters that no member has reached for `non_voter_timeout`.
    pub(super) async fn evict_dead_non_voters(&self) -> Result<(), MemberChangeError> {
        let timeout = self.node.profile.settings.non_voter_timeout;
        let silences = self.node.inspect(Supervisor::silences);
        let facts = self.running.facts();

        for (id, member) in Vec::from_iter(silences.longer_than(timeout, &facts)) {
            // The record comes first, so that whoever sees the removal also sees its reason.
            let evicted = EvictedMember {
                id,
                address: member.address.clone(),
                disk: member.node,
            };
            self.commit_eviction(EvictionOperation::Record(evicted))
                .await?;
            self.log().remove(id).await?;
            self.record_own_change(OperationId::RemoveNode, &member.address)
                .await;

            tracing::warn!(
                peer = %member.address,
                id,
                "removed a non-voter that does not answer; it joins again by itself if it returns"
            );
        }
        Ok(())
    }

    /// Changes the record of evictions, and waits until this node has applied that.
    async fn commit_eviction(&self, operation: EvictionOperation) -> Result<(), MemberChangeError> {
        let committed = self
            .proposer
            .commit_own(Proposal::Eviction(operation))
            .await;
        committed.map_err(|error| MemberChangeError::Unknown(error.to_string()))
    }

    /// Commits the record of a change that was just made. `removed` is the address of the member
    /// that it has removed, if any. The error is `Unknown`, so that no change is acknowledged
    /// without its record.
    ///
    /// A log entry with a membership has no space for the record, so it is an entry of its own.
    async fn record_change(
        &self,
        request: AuditedRequest,
        removed: Option<&str>,
    ) -> Result<(), MemberChangeError> {
        let request = AuditedRequest {
            removed_node: removed.map(Into::into),
            ..request
        };
        let record = Proposal::RecordMemberChange(Box::new(request.bounded()));

        match self.proposer.commit_own(record).await {
            Ok(()) => Ok(()),
            Err(error) => Err(MemberChangeError::Unknown(format!(
                "the members were changed, but the audit log may not show it: {error}"
            ))),
        }
    }

    /// Records that the cluster has added or removed the member at `address` without a request of
    /// an operator. A failure is only logged, so that it does not interrupt the replacement of a
    /// member.
    async fn record_own_change(&self, operation: OperationId, address: &str) {
        let cluster = self.node.runtime.cluster();
        let request = AuditedRequest {
            at: self.node.runtime.clock().now().wall,
            node: cluster.address.clone(),
            node_id: cluster.this.node.short(),
            operation: operation.name().into(),
            target: format!("node {address}").into(),
            ..AuditedRequest::default()
        };

        // No node writes this change to its own files, which would also log it.
        tracing::info!(
            target: AUDIT_TARGET,
            at = request.at,
            operation = operation.name(),
            about = request.target.as_str(),
            status = 200,
            "audit entry"
        );

        let removed = (operation == OperationId::RemoveNode).then_some(address);
        if let Err(error) = self.record_change(request, removed).await {
            tracing::warn!(peer = address, %error, "a change of the members has no audit record");
        }
    }

    /// Asks the node at `address` on a new connection, because another node may be there now.
    async fn status_at(&self, address: &str) -> Result<PeerStatus, StatusError> {
        Poller(&self.node.clients)
            .ask(&Query::unlisted(address))
            .await
    }

    fn members(&self) -> Arc<StoredMembership> {
        self.running.metrics().membership_config
    }

    fn member_at(&self, address: &str) -> Option<(u64, RaftMember)> {
        let facts = self.running.facts();
        facts
            .member_at(address)
            .map(|(id, member)| (id, member.clone()))
    }

    /// The evictions that this node has applied. Some of these members may be back.
    fn evicted_members(&self) -> Vec<EvictedMember> {
        self.running.shared.current().state.evicted_members()
    }

    pub(super) fn log(&self) -> MembershipLog<'_> {
        MembershipLog(&self.running)
    }

    fn handover(&self) -> Handover<'_> {
        Handover {
            node: &self.node,
            running: &self.running,
        }
    }

    pub(super) fn upgrade(&self) -> Upgrade<'_> {
        Upgrade {
            node: &self.node,
            running: &self.running,
            proposer: &self.proposer,
        }
    }
}
