//! Changes of the members. The leader makes them, one at a time.
//!
//! The membership stores which members are non-voters. A member that joins gets a vote only if it
//! is not stored as one, so neither a restart nor another leader promotes a non-voter.
//!
//! A change has one deadline, which the leader is told. The node that asks waits a little longer
//! than the leader works, so nobody is told that a change failed while it still goes on. If the
//! outcome is not known, the caller is told so.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use compact_str::CompactString;
use futures_util::{StreamExt, future::BoxFuture, stream::FuturesUnordered};
use openraft::{
    ChangeMembers,
    errors::{ChangeMembershipError, ClientWriteError, ForwardReason, RaftError},
};
use roster_engine::acl::OperationId;
use roster_model::{
    AuditedRequest, BinaryTooOld, EvictionOperation, StoreState, Suffrage,
    limits::{CLUSTER_SIZE, OPERATION_TIMEOUT},
};
use roster_store::types::{RaftMember, RaftMembership, RaftMetrics, TypeConfig};
use roster_wire::{
    peer::MemberState,
    proto::{raft as proto, raft::change_request::Change},
};
use tokio::time::{Instant, sleep, timeout};

use crate::raft::{
    Consensus, GroupError,
    group::{Group, RunningRaft},
    members::bootstrap::{NEEDS_KEY, NodeStatus},
};

/// How much longer than the leader another node waits for the leader's answer.
pub(crate) const ANSWER_MARGIN: Duration = Duration::from_secs(1);
/// How long a quorum may take to commit a new membership.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a transfer of leadership may take, and how long one attempt.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(8);
const TRANSFER_ATTEMPT: Duration = Duration::from_secs(2);
/// How long the election that a transfer has begun may then take.
const TRANSFER_ELECTION_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a node that stops waits until another member leads.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a change waits for the change before it.
const BUSY_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause before the leader is asked again.
const PAUSE: Duration = Duration::from_millis(100);
/// Pause before each try to finish a change of voters that was interrupted.
const JOINT_PAUSE: Duration = Duration::from_secs(1);
/// Initial members have ids below 1000. A node that joins gets 1000 plus the index of a log entry,
/// so no id is ever used twice.
const FIRST_JOINED_ID: u64 = 1_000;

type WriteError = RaftError<TypeConfig, ClientWriteError<TypeConfig>>;

impl Group {
    /// Changes a member, or transfers the leadership, through whichever node leads. Retries while
    /// no leader has a quorum, until the operation times out. Returns the id of the affected
    /// member. After `GroupError::Unknown` the change may still be made.
    pub(crate) async fn change(
        &self,
        change: Change,
        request: Option<AuditedRequest>,
    ) -> Result<u64, GroupError> {
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        loop {
            let leader = self.route()?;
            let result = match &leader {
                Some(leader) if self.running_as(leader).is_some() => {
                    self.change_as_leader(change.clone(), request.clone(), deadline)
                        .await
                }
                Some(leader) => {
                    self.request_change(leader.leader(), change.clone(), request.as_ref(), deadline)
                        .await
                }
                None => Err(MemberChangeError::NotLeader),
            };

            match result {
                Ok(id) => return Ok(id),
                Err(MemberChangeError::NotLeader | MemberChangeError::NotListening(_)) => {}
                Err(MemberChangeError::Unavailable(why)) => {
                    return Err(GroupError::Unavailable(why));
                }
                Err(MemberChangeError::Conflict(why)) => return Err(GroupError::Conflict(why)),
                Err(MemberChangeError::NoMember(address)) => {
                    return Err(GroupError::NoMember(address));
                }
                Err(MemberChangeError::Unknown(why)) => return Err(GroupError::Unknown(why)),
            }

            if Instant::now() + PAUSE >= deadline {
                let why = "no leader has a quorum; start more members";
                return Err(GroupError::Unavailable(why.into()));
            }
            sleep(PAUSE).await;
        }
    }

    /// If this node leads and another member is up, tries for up to 2 s to transfer the leadership.
    /// A failure is only logged. Call it before the node stops, so that the group need not wait for
    /// an election.
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.try_hand_over())
    }

    /// The body of [`Self::hand_over`], which boxes it so that only this crate compiles openraft.
    async fn try_hand_over(&self) {
        if self.members_up().is_empty() {
            return;
        }

        let to_any = Change::Transfer(proto::TransferTo {
            address: String::new(),
        });
        let transfer = self.change_as_leader(to_any, None, Instant::now() + HAND_OVER_TIMEOUT);
        match timeout(HAND_OVER_TIMEOUT, transfer).await {
            Ok(Ok(to)) => tracing::info!(peer = to, "another member leads now"),
            Ok(Err(MemberChangeError::NotLeader)) => {}
            Ok(Err(error)) => {
                tracing::debug!(reason = error.to_string(), "leadership was not handed over");
            }
            Err(_) => tracing::warn!(
                "no other member took over the leadership in time; there will be an election"
            ),
        }
    }

    /// As the leader: makes a change of the members, one at a time, and returns the id of the
    /// affected member. Other nodes fail with `NotLeader`. Once begun, the change goes on even if
    /// the caller stops waiting. `deadline` only limits how long a new voter may catch up, so the
    /// call may end later. The `request` of an operator is recorded in the audit trail.
    pub(crate) async fn change_as_leader(
        &self,
        change: Change,
        request: Option<AuditedRequest>,
        deadline: Instant,
    ) -> Result<u64, MemberChangeError> {
        let running = self.running().map_err(MemberChangeError::unavailable)?;
        let is_leader = running
            .leader()
            .is_some_and(|(id, _)| id == running.identity.id);
        if !is_leader {
            return Err(MemberChangeError::NotLeader);
        }

        let lock = timeout(BUSY_TIMEOUT, self.changing_members.clone().lock_owned()).await;
        let lock = lock.map_err(|_| {
            MemberChangeError::unavailable("a membership change is already in progress")
        })?;

        // A task of its own finishes the change even if the caller stops waiting. A joining node
        // stops waiting as soon as it gets its identity.
        let group = self.arc();
        let done = tokio::spawn(async move {
            let _lock = lock;
            let members_before = running.members();
            let result = match &change {
                Change::Join(join) => group.join(&running, &join.address, deadline).await,
                Change::Leave(leave) => group.leave(&running, &leave.address).await,
                Change::SetSuffrage(set) if set.non_voter => {
                    group.demote(&running, &set.address).await
                }
                Change::SetSuffrage(set) => group.promote(&running, &set.address, deadline).await,
                Change::Transfer(to) => group.transfer(&running, &to.address).await,
                Change::FinishUpgrade(_) => group.finish_upgrade(&running).await,
            };

            // A node that asks to join may be a member already, after an earlier attempt.
            let has_changed = running.members() != members_before;
            let id = match result {
                Ok(id) => id,
                // A join has several steps: it may remove a former member, and adds a learner.
                Err(error) if has_changed && matches!(change, Change::Join(_)) => {
                    return Err(MemberChangeError::Unknown(error.to_string()));
                }
                Err(error) => return Err(group.confirm_rejection(error).await),
            };

            match (request, &change) {
                (Some(request), Change::Leave(leave)) => {
                    group
                        .record_member_change(request, Some(&leave.address))
                        .await?;
                }
                (Some(request), _) => group.record_member_change(request, None).await?,
                (None, Change::Join(join)) if has_changed => {
                    group
                        .record_own_member_change(OperationId::JoinCluster, &join.address)
                        .await;
                }
                (None, _) => {}
            }
            Ok::<_, MemberChangeError>(id)
        });
        done.await
            .map_err(|panic| MemberChangeError::Unknown(panic.to_string()))?
    }

    /// Turns `Conflict` and `NoMember` into `Unavailable`, unless a quorum confirms that this node
    /// is up to date. A leader that is cut off may not know that it was replaced, and its list of
    /// members may then lack a node that the new leader has added.
    async fn confirm_rejection(&self, error: MemberChangeError) -> MemberChangeError {
        let is_final = matches!(
            error,
            MemberChangeError::Conflict(_) | MemberChangeError::NoMember(_)
        );
        if is_final && self.catch_up().await.is_err() {
            return MemberChangeError::Unavailable(format!("{error}, but no quorum confirms that"));
        }
        error
    }

    /// Finishes changes of voters that were left half done, whenever this node leads. Never
    /// returns.
    ///
    /// Openraft writes the second entry of a change only for a caller that still waits at the same
    /// leader. Until then the configuration is joint: it also needs a quorum of the former voters,
    /// and so may not survive the loss of one node.
    pub(crate) async fn leave_joint_configurations(&self, running: &RunningRaft) {
        loop {
            running.wait_for_role(leads_joint_configuration).await;

            // Normal changes pass through a joint configuration too. Leave those alone: after this
            // pause they have either ended, or still hold `changing_members`.
            sleep(JOINT_PAUSE).await;
            if !leads_joint_configuration(&running.metrics()) {
                continue;
            }
            let Ok(_lock) = self.changing_members.try_lock() else {
                continue;
            };

            let change = change_to_leave_joint(&running.members());
            match running.commit_members(change).await {
                Ok(()) => tracing::info!("finished a change of the members that was interrupted"),
                Err(error) => tracing::debug!(
                    %error,
                    "an interrupted change of the members is not finished yet"
                ),
            }
        }
    }

    /// The main addresses of the other members that the failure detector sees as up, and that
    /// report no fault of their store. They could take over as leader.
    fn members_up(&self) -> BTreeSet<CompactString> {
        let mut up = BTreeSet::new();
        for member in self.runtime.members().iter() {
            let is_writable = member
                .health
                .as_ref()
                .is_none_or(|report| report.store == StoreState::Writable);
            if member.peer.state == MemberState::Up && is_writable {
                up.insert(member.peer.listed_address.clone());
            }
        }
        up
    }

    /// As the leader: adds the node at `address` as a learner, in place of any former member at
    /// that address. It is a non-voter if it asks for that, or if the former member was one. A
    /// voter gets its vote when it has the log. Returns the id of the new member.
    async fn join(
        &self,
        running: &Arc<RunningRaft>,
        address: &str,
        deadline: Instant,
    ) -> Result<u64, MemberChangeError> {
        if running.other_addresses().is_empty()
            && let Some(problem) = self.find_address_change(running)
        {
            // This node is the only member, and the group has stored an outdated address for it.
            // Once there is a second member, that could not be corrected without a loss.
            return Err(MemberChangeError::Conflict(problem.to_string()));
        }

        let node = self
            .fetch_status(address)
            .await
            .map_err(MemberChangeError::unavailable)?;
        BinaryTooOld::check(running.shared.version(), node.newest_version).map_err(|error| {
            MemberChangeError::Conflict(format!("{address} cannot join: {error}"))
        })?;

        let (id, suffrage) = self.add_as_learner(running, &node).await?;

        if suffrage.is_voter() {
            if !running.has_caught_up(id, deadline).await {
                return Err(self.give_up_joining(running, id, address).await);
            }
            let add_voter = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
            running.commit_members(add_voter).await?;
        }

        tracing::info!(peer = address, id, ?suffrage, "a member joined");
        Ok(id)
    }

    /// As the leader: makes `node` a learner, in place of any former member at its address.
    /// Returns its member id, and whether it is meant to vote.
    async fn add_as_learner(
        &self,
        running: &RunningRaft,
        node: &NodeStatus,
    ) -> Result<(u64, Suffrage), MemberChangeError> {
        let address = node.address.as_str();
        let existing = running.member_at(address);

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
        if existing.is_none() && running.members().nodes().count() >= CLUSTER_SIZE {
            let why = format!("a cluster has at most {CLUSTER_SIZE} members; remove one first");
            return Err(MemberChangeError::Conflict(why));
        }

        let mut evicted = running.evicted_members();
        evicted.retain(|member| member.address == address);
        if existing.is_none()
            && node
                .group()
                .is_none_or(|group| group == running.identity.group)
            && let Some(returned) = evicted.iter().find(|member| member.disk == node.disk_id)
        {
            // It has forgotten nothing, so it is still the same member.
            let member = RaftMember {
                address: address.into(),
                node: node.disk_id,
                suffrage: Suffrage::NonVoter,
            };
            running.add_with_id(returned.id, member).await?;
            return Ok((returned.id, Suffrage::NonVoter));
        }

        if node.has_data {
            let why = format!("{address} has data of a group; start it with a new data directory");
            return Err(MemberChangeError::Conflict(why));
        }
        if node.lacks_key && self.has_key() {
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
                let id = running.replace_non_voter(old, member).await?;
                self.record_own_member_change(OperationId::RemoveNode, address)
                    .await;
                id
            }
            // A voter is replaced in two steps, so the group must work without it in between.
            Some((old, _)) => {
                self.check_quorum_without(running, old).await?;
                tracing::info!(
                    peer = address,
                    old,
                    "removing the old member at this address: its directory was emptied"
                );
                running.remove(old).await?;
                self.record_own_member_change(OperationId::RemoveNode, address)
                    .await;
                running.add(member).await?
            }
            None => running.add(member).await?,
        };
        Ok((id, suffrage))
    }

    /// Handles a new voter that has not caught up in time. A learner that still answers stays
    /// (`Unknown`), and any other is removed (`Unavailable`).
    async fn give_up_joining(
        &self,
        running: &RunningRaft,
        id: u64,
        address: &str,
    ) -> MemberChangeError {
        if self.status_as_member(running, id, address).await.is_some() {
            // Its link is slow. Removing it would discard all that it has received. It asks again
            // by itself.
            return MemberChangeError::Unknown(format!(
                "{address} is still receiving the data, and gets its vote when it has all"
            ));
        }

        let why = "the new node did not receive the whole log in time; it is not a member";
        match running.remove(id).await {
            Ok(()) => MemberChangeError::unavailable(why),
            Err(error) => error,
        }
    }

    /// Fails if the node at `address` does not answer, or its disk is stalled.
    async fn check_can_lead(&self, address: &str) -> Result<(), MemberChangeError> {
        let why = match self.fetch_status(address).await {
            Ok(node) if node.is_stalled() => "its disk is stalled".to_owned(),
            Ok(_) => return Ok(()),
            Err(error) => error.to_string(),
        };
        Err(MemberChangeError::Unavailable(format!(
            "{address} cannot lead: {why}"
        )))
    }

    /// The status of the node at `address`, if it answers as the member `id`.
    async fn status_as_member(
        &self,
        running: &RunningRaft,
        id: u64,
        address: &str,
    ) -> Option<NodeStatus> {
        let node = self.fetch_status(address).await.ok();
        node.filter(|node| node.is_member(running.identity.group, id))
    }

    /// As the leader: makes the member at `address` a voter, if it answers and has the log.
    async fn promote(
        &self,
        running: &RunningRaft,
        address: &str,
        deadline: Instant,
    ) -> Result<u64, MemberChangeError> {
        let (id, member) = running
            .member_at(address)
            .ok_or_else(|| MemberChangeError::NoMember(address.into()))?;
        if running.members().voter_ids().any(|voter| voter == id) {
            return Ok(id);
        }

        // A dead member has the whole log too, if nothing was written since.
        let Some(node) = self.status_as_member(running, id, address).await else {
            return Err(MemberChangeError::Unavailable(format!(
                "{address} does not take part in the group; start it before you promote it"
            )));
        };
        if node.is_stalled() {
            return Err(MemberChangeError::Unavailable(format!(
                "{address} cannot vote: its disk is stalled"
            )));
        }
        if !running.has_caught_up(id, deadline).await {
            return Err(MemberChangeError::Unavailable(format!(
                "{address} is still receiving the data; promote it when it has all"
            )));
        }

        let voter = RaftMember {
            suffrage: Suffrage::Voter,
            ..member
        };
        running.set_suffrage(id, voter).await?;
        tracing::info!(peer = address, id, "a member was promoted to a voter");
        Ok(id)
    }

    /// As the leader: makes the member at `address` a non-voter, unless that would leave no live
    /// quorum. To demote itself, the leader hands over and returns `NotLeader`, so that the caller
    /// asks its successor.
    async fn demote(
        &self,
        running: &Arc<RunningRaft>,
        address: &str,
    ) -> Result<u64, MemberChangeError> {
        let (id, member) = running
            .member_at(address)
            .ok_or_else(|| MemberChangeError::NoMember(address.into()))?;
        if member.suffrage.is_non_voter() {
            return Ok(id);
        }

        self.prepare_to_end_vote(running, id).await?;
        let non_voter = RaftMember {
            suffrage: Suffrage::NonVoter,
            ..member
        };
        running.set_suffrage(id, non_voter).await?;
        tracing::info!(peer = address, id, "a member was demoted to a non-voter");
        Ok(id)
    }

    /// Checks that the group works without the vote of the member `id`. If that is this leader,
    /// hands over and returns `NotLeader`, so that the next leader makes the change.
    async fn prepare_to_end_vote(
        &self,
        running: &Arc<RunningRaft>,
        id: u64,
    ) -> Result<(), MemberChangeError> {
        self.check_quorum_without(running, id).await?;
        if id == running.identity.id {
            self.transfer(running, "").await?;
            return Err(MemberChangeError::NotLeader);
        }
        Ok(())
    }

    /// Refuses to remove a voter unless a quorum is alive both with it and without it. Such a
    /// change could never be committed, and no later write either.
    async fn check_quorum_without(
        &self,
        running: &RunningRaft,
        removed: u64,
    ) -> Result<(), MemberChangeError> {
        let own = running.identity;
        let members = running.members();
        let voters: BTreeSet<u64> = members.voter_ids().collect();
        let remaining = &voters - &BTreeSet::from([removed]);
        if remaining.is_empty() {
            return Err(MemberChangeError::Conflict(
                "the last voter cannot be removed or demoted".into(),
            ));
        }

        // The change needs a quorum of the voters both before and after it. Ask all members at
        // once, and stop as soon as enough have answered.
        let others = running.other_addresses();
        let mut answers: FuturesUnordered<_> = others
            .iter()
            .map(|address| self.fetch_status(address))
            .collect();
        let mut alive = BTreeSet::from([own.id]);
        while !is_quorum(&alive, &voters) || !is_quorum(&alive, &remaining) {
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

    /// As the leader: removes the member at `address`, unless that would leave no live quorum. To
    /// remove itself, the leader hands over and returns `NotLeader`, so that the caller asks its
    /// successor.
    async fn leave(
        &self,
        running: &Arc<RunningRaft>,
        address: &str,
    ) -> Result<u64, MemberChangeError> {
        // A member that an operator removes must not come back, even if it was once evicted.
        let mut evictions = running.evicted_members().into_iter();
        let evicted = evictions.find(|member| member.address == address);
        if evicted.is_some() {
            self.commit_eviction(EvictionOperation::Forget(address.into()))
                .await?;
        }
        let id = match (running.member_at(address), evicted) {
            (Some((id, _)), _) => id,
            (None, Some(evicted)) => return Ok(evicted.id),
            (None, None) => return Err(MemberChangeError::NoMember(address.into())),
        };

        self.prepare_to_end_vote(running, id).await?;
        running.remove(id).await?;
        tracing::info!(peer = address, id, "a member left");
        Ok(id)
    }

    /// As the leader: transfers the leadership to the member at `address`, or to the most
    /// up-to-date voter if that is empty. Waits for the result, and returns the id of the new
    /// leader. A transfer to this node itself does nothing.
    async fn transfer(
        &self,
        running: &Arc<RunningRaft>,
        address: &str,
    ) -> Result<u64, MemberChangeError> {
        let to_any = address.is_empty();
        let to = self.choose_successor(running, address)?;
        let own = running.identity.id;
        if to == own {
            // Openraft would step down, and any member could be elected.
            return Ok(own);
        }
        if !to_any {
            // Openraft steps down even if that member is dead.
            self.check_can_lead(address).await?;
        }

        Self::ask_to_take_over(running, to).await?;
        // With slow disks or a busy machine, the election outlasts the request to take over.
        let elected = running.wait_for_role(|metrics| metrics.current_leader.is_some());
        let _ = timeout(TRANSFER_ELECTION_TIMEOUT, elected).await;

        match running.leader() {
            Some((id, _)) if id == to => Ok(id),
            Some((id, _)) if id == own => Err(MemberChangeError::Unavailable(
                "no other member took over the leadership".into(),
            )),
            Some((id, _)) if to_any => Ok(id),
            // A third member was elected, or the election is not over.
            leader => {
                let leads = leader.map_or("nobody".into(), |(_, leader)| leader.address);
                let asked = if to_any { "another member" } else { address };
                Err(MemberChangeError::Unknown(format!(
                    "{asked} was asked to lead and did not take over in time; {leads} leads now"
                )))
            }
        }
    }

    /// Asks the member `to` to take over, until this node no longer leads or [`TRANSFER_TIMEOUT`]
    /// is over. Returns `Ok` in both cases, so the caller must check who leads.
    async fn ask_to_take_over(running: &RunningRaft, to: u64) -> Result<(), MemberChangeError> {
        let own = running.identity.id;
        let deadline = Instant::now() + TRANSFER_TIMEOUT;
        // A member that lacks the newest log entries does not take over. Writes go on meanwhile, so
        // this may take several attempts.
        while running.leader().is_some_and(|(id, _)| id == own) && Instant::now() < deadline {
            running
                .raft
                .trigger()
                .transfer_leader(to)
                .await
                .map_err(MemberChangeError::unavailable)?;

            // The condition of the loop looks at the result.
            let _ = running
                .raft
                .wait(Some(TRANSFER_ATTEMPT))
                .metrics(
                    |metrics| metrics.current_leader.is_some_and(|id| id != own),
                    "another member leads",
                )
                .await;
        }
        Ok(())
    }

    /// The id of the voter at `address`, or of the most up-to-date other voter if that is empty.
    fn choose_successor(
        &self,
        running: &RunningRaft,
        address: &str,
    ) -> Result<u64, MemberChangeError> {
        if address.is_empty() {
            let successor = running.most_up_to_date(&self.members_up());
            return successor.ok_or_else(|| {
                MemberChangeError::Conflict("there is no other member that could lead".into())
            });
        }

        let Some((id, member)) = running.member_at(address) else {
            return Err(MemberChangeError::NoMember(address.into()));
        };
        if member.suffrage.is_non_voter() {
            let why = format!("{address} is a non-voter and cannot lead; promote it first");
            return Err(MemberChangeError::Conflict(why));
        }
        Ok(id)
    }
}

impl RunningRaft {
    /// Whether the members with these ids can elect a leader. While the voters change, that needs
    /// a quorum of both the old and the new ones.
    pub(crate) fn is_quorum(&self, ids: &BTreeSet<u64>) -> bool {
        self.members()
            .get_joint_config()
            .iter()
            .all(|voters| is_quorum(ids, voters))
    }

    /// The ids and main addresses of the other voters.
    pub(crate) fn other_voters(&self) -> Vec<(u64, CompactString)> {
        let members = self.members();
        members
            .voter_ids()
            .filter(|id| *id != self.identity.id)
            .filter_map(|id| Some((id, members.get_node(&id)?.address.clone())))
            .collect()
    }

    /// The id and the record of the voter or learner with this main address, in the newest
    /// membership.
    fn member_at(&self, address: &str) -> Option<(u64, RaftMember)> {
        let metrics = self.metrics();
        let found = metrics
            .membership_config
            .nodes()
            .find(|(_, member)| member.address == address);
        found.map(|(id, member)| (*id, member.clone()))
    }

    /// As the leader: chooses a successor, the other voter that has received most of the log.
    /// Voters whose addresses are in `up` come first. `None` if this node does not lead, or is the
    /// only voter.
    fn most_up_to_date(&self, up: &BTreeSet<CompactString>) -> Option<u64> {
        let metrics = self.metrics();
        let replicated = metrics.replication?;
        let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
        let others = replicated
            .into_iter()
            .filter(|(id, _)| *id != self.identity.id && voters.contains(id));
        let is_up = |id: &u64| {
            metrics
                .membership_config
                .membership()
                .get_node(id)
                .is_some_and(|member| up.contains(&member.address))
        };
        let best = others
            .max_by_key(|(id, matched)| (is_up(id), matched.as_ref().map(|matched| matched.index)));
        best.map(|(id, _)| id)
    }

    /// As the leader: commits a blank entry, whose index makes the id of a new member unique.
    /// Returns that id.
    async fn new_member_id(&self) -> Result<u64, MemberChangeError> {
        let blank = commit_step(|| self.raft.write_blank()).await?;
        Ok(FIRST_JOINED_ID + blank.log_id.index)
    }

    /// As the leader: adds a learner, without waiting for it to catch up, and returns its new
    /// member id.
    async fn add(&self, member: RaftMember) -> Result<u64, MemberChangeError> {
        let id = self.new_member_id().await?;
        self.add_with_id(id, member).await?;
        Ok(id)
    }

    /// As the leader: adds a learner with this id, without waiting for it to catch up.
    async fn add_with_id(&self, id: u64, member: RaftMember) -> Result<(), MemberChangeError> {
        commit_step(|| self.raft.add_learner(id, member.clone(), false)).await?;
        Ok(())
    }

    /// As the leader: replaces the non-voter `old` with a new non-voter, and returns its member id.
    /// It takes one log entry. If the leader died between two, the next one would not know that the
    /// address was that of a non-voter.
    async fn replace_non_voter(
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

    /// As the leader: stores the new suffrage of the member `id`, and gives or takes its vote in
    /// the same change.
    async fn set_suffrage(&self, id: u64, member: RaftMember) -> Result<(), MemberChangeError> {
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
    async fn has_caught_up(&self, id: u64, deadline: Instant) -> bool {
        let last = self.metrics().last_log_index;
        let has_all = |metrics: &RaftMetrics| {
            let matched = metrics
                .replication
                .as_ref()
                .and_then(|all| all.get(&id)?.as_ref().map(|at| at.index));
            // Without this entry, this node does not lead any more, and the next change fails.
            metrics.replication.is_none() || matched >= last
        };
        let time_limit = (deadline - COMMIT_TIMEOUT).saturating_duration_since(Instant::now());
        self.raft
            .wait(Some(time_limit))
            .metrics(has_all, "the new voter has the whole log")
            .await
            .is_ok()
    }

    /// Removes a voter or a learner from the group, and waits until that is committed.
    pub(crate) async fn remove(&self, id: u64) -> Result<(), MemberChangeError> {
        let mut change = ChangeMembers::RemoveNodes(BTreeSet::from([id]));
        if self.members().voter_ids().any(|voter| voter == id) {
            let remove_vote = ChangeMembers::RemoveVoters(BTreeSet::from([id]));
            change = ChangeMembers::Batch(vec![remove_vote, change]);
        }
        self.commit_members(change).await
    }

    /// Proposes a change of the members and waits until it is committed. A member that only loses
    /// its vote stays as a learner. The error is `Unknown` if the change may still take effect.
    async fn commit_members(
        &self,
        change: ChangeMembers<u64, RaftMember>,
    ) -> Result<(), MemberChangeError> {
        let before = *self.metrics().membership_config.log_id();
        let Err(error) = commit_step(|| self.raft.change_membership(change.clone(), true)).await
        else {
            return Ok(());
        };

        // A change of voters takes two log entries. If the first was written, the next leader may
        // finish the change.
        let has_begun = *self.metrics().membership_config.log_id() != before;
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

/// Whether more than half of the `voters` are `alive`.
fn is_quorum(alive: &BTreeSet<u64>, voters: &BTreeSet<u64>) -> bool {
    voters.intersection(alive).count() * 2 > voters.len()
}

/// Whether this node leads, and a change of the voters is half done.
fn leads_joint_configuration(metrics: &RaftMetrics) -> bool {
    metrics.state.is_leader() && metrics.membership_config.get_joint_config().len() > 1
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
    fn of_write(error: WriteError) -> Self {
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
    fn no_quorum() -> Self {
        Self::Unknown("no majority of the voters confirmed the change in time".into())
    }
}
