//! A member checks its own data against what the other nodes say (`docs/design/storage.md`).
//!
//! Raft assumes that a disk keeps what it has acknowledged, and that all nodes are in one group.
//! These checks find where that is false. A node only ever takes itself out of service, so a stray
//! node cannot stop a healthy cluster.

use std::time::Duration;

use compact_str::CompactString;
use roster_store::{
    state::checkpoint::{Checkpoint, Comparison, exclude_each_other},
    types::{LogId, RaftMembership, Vote},
};
use tokio::time::{Instant, sleep};

use crate::raft::{
    GroupProblem,
    group::{Group, RunningRaft},
    integrity::{diagnosis::Check, quarantine},
    lifecycle::StopReason,
    members::bootstrap::NodeStatus,
};

/// Pause between two checks.
const INTERVAL: Duration = Duration::from_secs(2);

impl RunningRaft {
    /// Checks whether a request of the leader with this `vote` reveals that the local data has
    /// diverged or was rolled back. If so, tells Raft to stop and returns false. A request of an
    /// outdated leader passes, because Raft rejects it.
    ///
    /// `entries` are ids from the leader's log. `acknowledged` is the highest index that, according
    /// to the leader, this node has acknowledged.
    pub(crate) fn agrees_with_leader_or_stop(
        &self,
        vote: Vote,
        mut entries: impl Iterator<Item = LogId>,
        acknowledged: Option<u64>,
    ) -> bool {
        // Read `applied` before the stored vote. A leader's entries are applied only after its vote
        // is stored, so `log.vote` is then at least as new as the leader that wrote `applied`.
        let applied = self.shared.last_stored();
        let log = self.log.meta();
        if log.vote.is_some_and(|own| own > vote) {
            // A former leader knows nothing of today's log. Raft rejects its request.
            return true;
        }

        if let Some(applied) = applied
            && entries.any(|entry| exclude_each_other(applied, entry))
        {
            self.signals.stop(StopReason::Diverged);
            return false;
        }

        // After a snapshot, the applied state may reach further than the log. `None` means no
        // entry, and is less than any index.
        let applied_index = applied.map(|last| last.index);
        let log_index = log.last().map(|last| last.index);
        let has_lost_entries = applied_index.max(log_index) < acknowledged;
        if has_lost_entries {
            self.signals.stop(StopReason::RolledBack);
            return false;
        }
        true
    }
}

impl Group {
    /// Compares this node's Raft data with that of the other nodes every few seconds, and looks for
    /// dead non-voters. Never returns.
    pub(crate) async fn cross_check_regularly(&self, running: &RunningRaft) {
        // After a crash, all users' data may be in entries that are not applied yet, and the group
        // would yield as an unused one. A sole member commits them without anybody's help.
        if running.is_voter() && running.other_addresses().is_empty() {
            self.wait_for_recovery().await;
        }

        let mut last_check = Instant::now();
        let mut checked = running.shared.checkpoint();
        loop {
            let answers = self.ask_contacts(running).await;
            running.count_silences(&answers, last_check.elapsed());
            last_check = Instant::now();

            if self.check_membership(running, &answers).await {
                self.cross_check(running, &answers, checked);
                checked = running.shared.checkpoint();
                self.remember_use(running);
                self.evict_dead_non_voters(running).await;
                self.end_invitations(running).await;
            }
            sleep(INTERVAL.mul_f64(self.jitter())).await;
        }
    }

    /// Runs one check if this node is the only member, has no persistent data of users, and its
    /// settings name other nodes. Called before the node becomes ready.
    pub(crate) async fn cross_check_if_alone(&self, running: &RunningRaft) {
        if running.other_addresses().is_empty()
            && !self.outside_addresses(running).is_empty()
            && !running.shared.current().state.has_user_data()
        {
            let answers = self.ask_contacts(running).await;
            self.cross_check(running, &answers, running.shared.checkpoint());
        }
    }

    /// Whether this node is a member. Stops Raft if it was removed or replaced, and asks to join
    /// again if it was evicted. The others send nothing to such a node, so it finds out only here.
    async fn check_membership(&self, running: &RunningRaft, answers: &[NodeStatus]) -> bool {
        let own = running.identity;
        let committed = running.metrics().committed_membership_config;
        let own_members_at = committed.log_id().map_or(0, |at| at.index);
        // A node that is joining has not received today's members yet.
        let was_member = committed.get_node(&own.id).is_some() || running.own_eviction().is_some();

        let newest = newest_of_group(own.group, answers);
        let dropping = newest.filter(|other| {
            !other.members.is_empty()
                && other.members_at >= own_members_at
                && !other.members.contains(&own.id)
        });
        let Some(other) = dropping else {
            return running.members().get_node(&own.id).is_some();
        };

        // If a member has the address of this node, this node runs on a directory from before it
        // was replaced.
        let is_replaced = other.addresses.contains(&self.address().into());
        if other.evicted.contains(&own.id) && !is_replaced {
            if self.check_binary(other.version).is_ok() && !other.leader.is_empty() {
                tracing::info!("this non-voter was removed while it was away; it joins again");
                self.ask_to_join(&other.leader).await;
            }
        } else if was_member && is_replaced {
            running.signals.stop(StopReason::RolledBack);
        } else if was_member {
            running.signals.stop(StopReason::Removed);
        }
        false
    }

    /// For a non-voter at a new address: returns once its group has a leader, and so no need for
    /// the data of this node. Never returns if an operator has removed the node.
    pub(crate) async fn wait_until_replaceable(&self, running: &RunningRaft) {
        let own = running.identity;
        let address = self.address().to_string();
        // Joining replaces the member at this address, which must not cost the group a voter.
        let may_replace = running
            .members()
            .nodes()
            .any(|(_, member)| member.address == address && member.suffrage.is_non_voter());

        loop {
            let answers = self.ask_contacts(running).await;
            if let Some(other) = newest_of_group(own.group, &answers)
                && !other.is_leaderless
                && (may_replace || !other.addresses.contains(&address))
                && (other.members.contains(&own.id) || other.evicted.contains(&own.id))
            {
                return;
            }
            sleep(INTERVAL.mul_f64(self.jitter())).await;
        }
    }

    /// Stops Raft if the `answers` show that this node has diverged, and records other problems.
    /// `checked` is the state that this node had at the previous check.
    fn cross_check(&self, running: &RunningRaft, answers: &[NodeStatus], checked: Checkpoint) {
        let members = running.members();
        let has_quorum = has_quorum(running, &members, answers);
        self.foreign_nodes.lock().had_quorum = has_quorum;
        self.choose_announcements(running, has_quorum, answers);
        let other_groups = self.find_other_groups(running.identity.group, has_quorum, answers);

        let previous = self.differing_members();
        let states = compare_states(running, &members, answers, checked, &previous);
        self.diagnosis.report(Check::States, states);
        self.diagnosis.report(Check::OtherGroups, other_groups);
        let lost_disks = find_lost_disks(running, &members, answers);
        self.diagnosis.report(Check::Quorum, lost_disks);

        let differing = self.differing_members();
        if differing != previous
            && let Err(error) = quarantine::mark_states_differ(&self.bootstrap.dir, &differing)
        {
            tracing::error!(%error, "cannot store whose data differs from this node's");
        }
    }

    /// The addresses of the members whose state differs, if that fences this node.
    fn differing_members(&self) -> Vec<CompactString> {
        let mut problems = self.diagnosis.problems().into_iter();
        let differing = problems.find_map(|problem| match problem {
            GroupProblem::StatesDiffer(addresses) => Some(addresses),
            _ => None,
        });
        differing.unwrap_or_default()
    }

    /// Fences this node if its state differed from that of other members when it stopped.
    pub(crate) fn load_differing_members(&self) {
        match quarantine::differing_members(&self.bootstrap.dir) {
            Ok(None) => {}
            Ok(Some(addresses)) => {
                let problem = GroupProblem::StatesDiffer(addresses);
                self.diagnosis.report(Check::States, Some(problem));
            }
            Err(error) => tracing::error!(%error, "cannot read whose data has differed"),
        }
    }
}

/// The answer with the newest members of `group`, if possible from a node that has a leader.
fn newest_of_group(group: u128, answers: &[NodeStatus]) -> Option<&NodeStatus> {
    answers
        .iter()
        .filter(|other| other.group() == Some(group))
        .max_by_key(|other| (other.members_at, !other.is_leaderless))
}

/// Whether some member has a leader, or enough voters answer to elect one. So an election is no
/// loss of the quorum.
fn has_quorum(running: &RunningRaft, members: &RaftMembership, answers: &[NodeStatus]) -> bool {
    let own = running.identity;
    let present = members
        .voter_ids()
        .filter(|id| *id == own.id || answers.iter().any(|other| other.is_member(own.group, *id)));
    running.is_led()
        || present.count() * 2 > members.voter_ids().count()
        || answers
            .iter()
            .any(|other| other.group() == Some(own.group) && !other.is_leaderless)
}

/// Whether one of the members has this main address.
fn has_address(members: &RaftMembership, address: &str) -> bool {
    members.nodes().any(|(_, member)| member.address == address)
}

/// Compares this node's state with those of the other voters in `answers`. Stops Raft here if a
/// majority of the voters differs. Returns `StatesDiffer` if more of the others differ than agree.
///
/// The members in `previous`, the result of the previous check, count as differing until they are
/// known to agree or have no data.
fn compare_states(
    running: &RunningRaft,
    members: &RaftMembership,
    answers: &[NodeStatus],
    checked: Checkpoint,
    previous: &[CompactString],
) -> Option<GroupProblem> {
    let own = running.identity;
    let mut differing = Vec::new();
    let mut agreeing = Vec::new();
    for id in members.voter_ids().filter(|id| *id != own.id) {
        let Some(other) = answers.iter().find(|other| other.is_member(own.group, id)) else {
            continue;
        };
        match compare_state(running, other, checked) {
            Comparison::Different => differing.push(other.address.clone()),
            Comparison::Equal => agreeing.push(&other.address),
            Comparison::Unknown => {}
        }
    }

    // If a majority of the voters differs from this node, its own state is the wrong one.
    if differing.len() * 2 > members.voter_ids().count() {
        running.signals.stop(StopReason::Diverged);
    }

    // Old findings are added only now, so that they never stop Raft.
    for address in previous {
        let is_emptied = answers
            .iter()
            .any(|other| other.address == *address && !other.has_data);
        let is_decided = agreeing.contains(&address) || differing.contains(address);
        if has_address(members, address) && !is_emptied && !is_decided {
            differing.push(address.clone());
        }
    }

    if differing.len() <= agreeing.len() {
        return None;
    }
    Some(GroupProblem::StatesDiffer(differing))
}

/// Whether another member has the state of this node. Either may be ahead, so each compares the
/// other's checkpoint with its own history.
///
/// A member that has not reached `checked` yet proves no agreement, because a difference may have
/// begun in the entries that it lacks.
fn compare_state(running: &RunningRaft, other: &NodeStatus, checked: Checkpoint) -> Comparison {
    // A read replica may have copied its state, which must not give that state a second vote.
    if other.is_ahead_of_store {
        return Comparison::Unknown;
    }

    match (running.shared.compare(other.applied), other.comparison) {
        (Comparison::Different, _) | (_, Comparison::Different) => Comparison::Different,
        (Comparison::Equal, _) if other.applied.last >= checked.last => Comparison::Equal,
        (_, found_by_other) => found_by_other,
    }
}

/// Returns a problem if too few voters answer to form a quorum, and some of them came back with an
/// empty data directory.
fn find_lost_disks(
    running: &RunningRaft,
    members: &RaftMembership,
    answers: &[NodeStatus],
) -> Option<GroupProblem> {
    let own = running.identity;
    let mut missing = Vec::new();
    for id in members.voter_ids() {
        let is_present = id == own.id || answers.iter().any(|other| other.is_member(own.group, id));
        if !is_present && let Some(member) = members.get_node(&id) {
            missing.push(member);
        }
    }
    let has_quorum = missing.len() * 2 < members.voter_ids().count();
    if has_quorum {
        return None;
    }

    // A missing voter whose address answers with another disk id has lost its data directory.
    let mut emptied = Vec::new();
    for other in answers {
        let has_new_disk = missing
            .iter()
            .any(|member| member.address == other.address && member.node != other.disk_id);
        if has_new_disk {
            emptied.push(other.address.clone());
        }
    }
    if emptied.is_empty() {
        return None;
    }
    Some(GroupProblem::LostDisks(emptied))
}
