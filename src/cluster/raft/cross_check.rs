//! A member checks its own data against what the other nodes say (`docs/design/storage.md`).
//!
//! Raft assumes that a disk keeps what it has acknowledged, and that all nodes are in one group.
//! These checks find where that is false. A node only ever takes itself out of service, so a stray
//! node cannot stop a healthy cluster.

use std::{collections::BTreeSet, time::Duration};

use compact_str::CompactString;
use tokio::time::sleep;

use crate::raft::{
    GroupProblem,
    bootstrap::NodeStatus,
    checkpoint::exclude_each_other,
    group::{Group, RunningRaft},
    lifecycle::StopReason,
    types::{LogId, RaftMember, RaftMembership, Vote},
};

/// Pause between two checks.
const INTERVAL: Duration = Duration::from_secs(2);

impl RunningRaft {
    /// Checks whether a request of the leader with this `vote` reveals that the local data has
    /// diverged or was rolled back. If so, tells Raft to stop and returns false. A request of an
    /// outdated leader passes, because Raft refuses it.
    ///
    /// `entries` are ids from the leader's log. `acknowledged` is the highest index that, according
    /// to the leader, this node has acknowledged.
    pub(super) fn agrees_with_leader_or_stop(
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
            // A former leader knows nothing of today's log. Raft refuses its request.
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
    /// Compares this node's Raft data with that of the other nodes every few seconds. Never
    /// returns.
    pub(super) async fn cross_check_regularly(&self, running: &RunningRaft) {
        loop {
            self.cross_check(running).await;
            sleep(INTERVAL.mul_f64(self.jitter())).await;
        }
    }

    /// Runs one [`Self::cross_check`] if the members of this node's group are at most half of the
    /// configured nodes, without non-voters. Called before the node becomes ready, so that a stray
    /// group never serves its data.
    pub(super) async fn cross_check_if_minority(&self, running: &RunningRaft) {
        let members = running.members();
        if self.other_seeds(&members).count() >= without_non_voters(&members).count() {
            self.cross_check(running).await;
        }
    }

    /// The configured nodes that are not members.
    fn other_seeds(&self, members: &RaftMembership) -> impl Iterator<Item = CompactString> {
        let is_other = |seed: &&CompactString| {
            **seed != self.address() && members.nodes().all(|(_, member)| member.address != **seed)
        };
        self.bootstrap.seeds.iter().filter(is_other).cloned()
    }

    /// Asks the other members and seeds for their status. Stops Raft if this node was removed, was
    /// rolled back or has diverged, and records other problems such as a missing quorum.
    async fn cross_check(&self, running: &RunningRaft) {
        let own = running.identity;
        let members = running.members();
        let committed = running.metrics().committed_membership_config;
        let own_members_at = committed.log_id().map_or(0, |at| at.index);

        let mut addresses = running.other_addresses();
        addresses.extend(self.other_seeds(&members));
        let (answers, _) = self
            .ask_all(addresses, Some(running.shared.checkpoint()))
            .await;

        // The other members stop sending anything to a removed node, so it learns of its removal
        // only here.
        let was_member = committed.get_node(&own.id).is_some();
        let has_dropped_this_node = |other: &NodeStatus| {
            let has_newer_members =
                other.group() == Some(own.group) && other.members_at > own_members_at;
            has_newer_members && !other.members.contains(&own.id)
        };
        for other in &answers {
            if was_member && has_dropped_this_node(other) {
                running.signals.stop(self.why_no_member(other));
                return;
            }
        }

        if members.get_node(&own.id).is_none() {
            // This node is joining, and has not received today's members yet.
            return;
        }

        let problems = [
            compare_states(running, &members, &answers, &self.problems.lock()),
            self.find_separate_cluster(running, &members, &answers),
            find_missing_quorum(running, &members, &answers),
        ];
        self.set_problems(problems.into_iter().flatten().collect());
    }

    /// Why this node is missing from the newer members that `other` reports. If one of them has the
    /// address of this node, this node was replaced, and now runs on a directory from before that.
    fn why_no_member(&self, other: &NodeStatus) -> StopReason {
        if other.addresses.contains(&self.address().into()) {
            StopReason::RolledBack
        } else {
            StopReason::Removed
        }
    }

    /// Tracks which configured nodes belong to another Raft group, and returns a problem if any do.
    /// That problem takes this node out of service unless its own group has most of the configured
    /// nodes. Non-voters do not count: they can neither keep a group working, nor stop one.
    fn find_separate_cluster(
        &self,
        running: &RunningRaft,
        members: &RaftMembership,
        answers: &[NodeStatus],
    ) -> Option<GroupProblem> {
        let mut foreign = running.foreign_nodes.lock();
        update_foreign(&mut foreign, running.identity.group, answers);

        // Forget the nodes that are no longer asked, because no answer could ever clear them.
        foreign.retain(|address| {
            self.bootstrap.seeds.contains(address)
                || has_address(members, address)
                || answers.iter().any(|other| other.address == *address)
        });
        self.peers.set_foreign(&foreign);
        if foreign.is_empty() {
            return None;
        }

        let addresses = foreign.iter().cloned().collect();
        if self.has_most_configured_nodes(members, &foreign) {
            Some(GroupProblem::ForeignNodes(addresses))
        } else {
            Some(GroupProblem::SeparateCluster(addresses))
        }
    }

    /// Whether this group has more than half of the configured nodes: the members and the seeds,
    /// without non-voters. `foreign` has the addresses of the nodes that belong to another group.
    fn has_most_configured_nodes(
        &self,
        members: &RaftMembership,
        foreign: &BTreeSet<CompactString>,
    ) -> bool {
        let in_own_group = without_non_voters(members)
            .filter(|member| !foreign.contains(&member.address))
            .count();
        // An initial member has its seeds from the setting `peers`, which names the whole cluster,
        // so all count. Other nodes have them from the setting `join`, which may name former
        // members, so a seed counts only if it answers as part of another group.
        let other_seeds = self
            .other_seeds(members)
            .filter(|seed| self.bootstrap.is_initial_member || foreign.contains(seed));
        let configured = without_non_voters(members).count() + other_seeds.count();

        in_own_group * 2 > configured
    }
}

/// Updates `foreign`, the addresses of the nodes with data of another group than `own_group`.
///
/// A silent node keeps its last verdict. Otherwise this node would become ready whenever a foreign
/// node restarts.
fn update_foreign(foreign: &mut BTreeSet<CompactString>, own_group: u128, answers: &[NodeStatus]) {
    for other in answers {
        match other.group() {
            Some(group) if group != own_group && other.has_data => {
                foreign.insert(other.address.clone());
            }
            // Raft does not run there, so the node cannot say whose data it has.
            None if other.has_data => {}
            _ => {
                foreign.remove(&other.address);
            }
        }
    }
}

/// Whether one of the members has this main address.
fn has_address(members: &RaftMembership, address: &str) -> bool {
    members.nodes().any(|(_, member)| member.address == address)
}

/// The members that vote, or will once they have caught up.
fn without_non_voters(members: &RaftMembership) -> impl Iterator<Item = &RaftMember> {
    members
        .nodes()
        .map(|(_, member)| member)
        .filter(|member| member.suffrage.is_voter())
}

/// Compares this node's state hash with those of the other voters in `answers`. Stops Raft here if
/// a majority of the voters differs. Returns `StatesDiffer` if more of the others differ than
/// agree. For that, a silent member still counts as differing if it does in `previous`, the
/// problems of the previous check.
fn compare_states(
    running: &RunningRaft,
    members: &RaftMembership,
    answers: &[NodeStatus],
    previous: &[GroupProblem],
) -> Option<GroupProblem> {
    let own = running.identity;
    let mut differing = Vec::new();
    let mut agreeing = 0;
    for id in members.voter_ids().filter(|id| *id != own.id) {
        let Some(other) = answers.iter().find(|other| other.is_member(own.group, id)) else {
            continue;
        };
        // Either node may be ahead, so each checks the other's state against its own history.
        let other_found_mismatch = other.contradicts;
        if other_found_mismatch || running.shared.contradicts(other.applied) {
            differing.push(other.address.clone());
        } else {
            agreeing += 1;
        }
    }

    // If a majority of the voters differs from this node, its own state is the wrong one.
    if differing.len() * 2 > members.voter_ids().count() {
        running.signals.stop(StopReason::Diverged);
    }

    // Old findings are added only now, so that they never stop Raft.
    differing.extend(silent_since_differing(previous, members, answers));
    if differing.len() <= agreeing {
        return None;
    }
    Some(GroupProblem::StatesDiffer(differing))
}

/// The addresses of the members whose state differed in the `previous` check, and that have not
/// answered this one.
fn silent_since_differing(
    previous: &[GroupProblem],
    members: &RaftMembership,
    answers: &[NodeStatus],
) -> Vec<CompactString> {
    let mut differing = Vec::new();
    for problem in previous {
        let GroupProblem::StatesDiffer(addresses) = problem else {
            continue;
        };
        for address in addresses {
            let is_silent = answers.iter().all(|other| other.address != *address);
            if is_silent && has_address(members, address) {
                differing.push(address.clone());
            }
        }
    }
    differing
}

/// Returns a problem if too few voters answer to form a quorum. It names the voters that came back
/// with an empty data directory, or else all missing voters.
fn find_missing_quorum(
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
    if !emptied.is_empty() {
        return Some(GroupProblem::LostDisks(emptied));
    }

    let addresses = missing.iter().map(|member| member.address.clone());
    Some(GroupProblem::NoQuorum(addresses.collect()))
}
