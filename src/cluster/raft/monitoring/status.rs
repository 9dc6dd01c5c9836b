//! The state of the raft group as this node sees it, for operators and metrics.

use std::time::Duration;

use openraft::ServerState;
use roster_model::{
    ClusterVersion, CommittedKey, CommittedValue, Millis, NodeId, RaftPart, RaftRole, StoreState,
    Suffrage,
};
use tokio::time::Instant;

use crate::raft::{
    GroupProblem,
    node::{LocalNode, RunningRaft},
    settings::RaftSettings,
    supervisor::{LEADERLESS_AFTER, MemberFacts},
};

/// How this node takes part in the group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Whether Raft runs on this node.
    pub part: RaftPart,
    /// Why this node is not a member. Empty if it is one.
    pub why: String,
    /// Only if this node is a member.
    pub member: Option<MemberStatus>,
    /// What this node has found wrong.
    pub problems: Vec<GroupProblem>,
    /// When the last scheduled backup was confirmed. None if there never was one.
    pub last_backup_at: Option<Millis>,
    /// Roughly the memory of the applied state.
    pub state_bytes: u64,
    /// Whether this node can write to its store.
    pub store: StoreState,
}

/// What a member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// Id of the group: 128 random bits.
    pub group: u128,
    /// Id of this member.
    pub id: u64,
    /// What this member does at the moment.
    pub role: RaftRole,
    /// The newest term that this node knows.
    pub term: u64,
    /// Main address of the leader that this node knows. It may be dead.
    pub leader: Option<String>,
    /// Only on the leader: milliseconds since a quorum last confirmed it. 0 if it is the only
    /// member.
    pub quorum_ago: Option<Millis>,
    /// Milliseconds since this node last accepted a message from a leader. None if it never did.
    pub leader_ago: Option<Millis>,
    /// Index of the last log entry here.
    pub last: Option<u64>,
    /// Index of the last entry that this node knows to be committed.
    pub committed: Option<u64>,
    /// Index of the last applied entry.
    pub applied: Option<u64>,
    /// Index of the last entry in the newest snapshot.
    pub snapshot: Option<u64>,
    /// Index of the last entry that was deleted from the log.
    pub purged: Option<u64>,
    /// Hash of the applied state. Nodes that applied the same entries have the same hash.
    pub hash: u64,
    /// Number of keys in the applied state.
    pub pairs: usize,
    /// The cluster version that this node has applied.
    pub version: ClusterVersion,
    /// The newest cluster version that this node understands.
    pub newest_version: ClusterVersion,
    /// All members, sorted by id.
    pub members: Vec<KnownMember>,
}

/// A member of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownMember {
    /// Id of the member.
    pub id: u64,
    /// Main address.
    pub address: String,
    /// Disk id of the node.
    pub node: NodeId,
    /// Whether it votes, and no change that adds or removes it is half done.
    pub votes: bool,
    /// Whether it is meant to vote. A new voter does not vote until it has caught up.
    pub suffrage: Suffrage,
    /// Only on the leader: index of the last log entry that this member has.
    pub matched: Option<u64>,
}

/// See [`MemberStatus::is_led`].
const FOLLOWED_MILLIS: Millis = LEADERLESS_AFTER.as_millis() as Millis;

impl MemberStatus {
    /// Whether this node has a working leader: within the last 3 s it has heard from the leader or,
    /// as the leader, from a quorum. [`leader`](Self::leader) alone may name a dead node.
    pub fn is_led(&self) -> bool {
        let ago = if self.role == RaftRole::Leader {
            self.quorum_ago
        } else {
            self.leader_ago
        };
        self.leader.is_some() && ago.is_some_and(|ago| ago <= FOLLOWED_MILLIS)
    }

    /// Collects this member's role, log positions and view of the members, for operators and
    /// metrics.
    fn of(running: &RunningRaft, settings: &RaftSettings) -> Self {
        let millis = |ago: Duration| ago.as_millis() as Millis;
        let metrics = running.metrics();
        let applied = running.shared.current();

        // While the voters change there are two sets, old and new. `votes` means being in both.
        let voter_sets = metrics.membership_config.get_joint_config();
        let mut members = Vec::new();
        for (id, member) in metrics.membership_config.nodes() {
            // Only the leader knows how much of the log each member has.
            let matched = match &metrics.replication {
                Some(progress) => progress.get(id).copied().flatten(),
                None => None,
            };
            members.push(KnownMember {
                id: *id,
                address: member.address.to_string(),
                node: member.node,
                votes: voter_sets.iter().all(|voters| voters.contains(id)),
                suffrage: member.suffrage,
                matched: matched.map(|last| last.index),
            });
        }

        let own = metrics.membership_config.get_node(&running.identity.id);
        Self {
            group: running.identity.group,
            id: running.identity.id,
            role: match metrics.state {
                ServerState::Leader => RaftRole::Leader,
                ServerState::Follower => RaftRole::Follower,
                ServerState::Candidate => RaftRole::Candidate,
                ServerState::Learner if own.is_some_and(|own| own.suffrage.is_non_voter()) => {
                    RaftRole::NonVoter
                }
                ServerState::Learner => RaftRole::Learner,
                ServerState::Shutdown => RaftRole::Stopped,
            },
            term: metrics.current_term,
            leader: running.leader().map(|(_, address)| address.into()),
            quorum_ago: running.quorum_ago(&metrics).map(millis),
            leader_ago: running.leader_ago().map(millis),
            last: metrics.last_log_index,
            committed: metrics.local_committed.map(|id| id.index),
            applied: applied.meta.last_log_id.map(|last| last.index),
            snapshot: metrics.snapshot.map(|id| id.index),
            purged: metrics.purged.map(|id| id.index),
            hash: applied.state.hash(),
            pairs: applied.state.len(),
            version: applied.state.version(),
            newest_version: settings.newest_version,
            members,
        }
    }
}

impl Status {
    /// Collects how a node takes part in its group. `disk_problems` are those of the last scan.
    pub(crate) fn of(node: &LocalNode, disk_problems: Vec<GroupProblem>) -> Self {
        let standing = node.standing();
        let mut status = Self {
            problems: standing.problems.clone(),
            store: standing.serving.store,
            ..Self::default()
        };

        match node.running() {
            Ok(running) => status.describe_member(node, &running),
            Err(cause) => (status.part, status.why) = (cause.part(), cause.to_string()),
        }
        // With a leader, or without Raft, the last finding about the quorum is outdated.
        if status.member.as_ref().is_none_or(MemberStatus::is_led) {
            let is_lost = |problem: &GroupProblem| matches!(problem, GroupProblem::LostDisks(_));
            status.problems.retain(|problem| !is_lost(problem));
        }
        status.problems.extend(disk_problems);

        if let Some(shared) = node.applied() {
            let state = shared.current().state;
            status.state_bytes = state.bytes() as u64;
            if let Some(CommittedValue::LastBackup(at)) = state.get(&CommittedKey::LastBackup) {
                status.last_backup_at = Some(at);
            }
        }
        status
    }

    fn describe_member(&mut self, node: &LocalNode, running: &RunningRaft) {
        let (profile, facts) = (&node.profile, running.facts());
        self.part = RaftPart::Member;
        self.member = Some(MemberStatus::of(running, &profile.settings));
        if facts.is_stalled() {
            self.store = StoreState::Stalled;
        }

        // For a node that stays alone, the stored address does not matter.
        if !facts.is_alone() || profile.bootstrap.seeds.len() > 1 {
            self.problems.extend(facts.address_change(&profile.address));
        }
        self.problems
            .extend(find_running_evicted(node, running, &facts));
    }
}

/// Returns `Evicted` if this node is evicted, or a node that has lately called it. Such a node keeps
/// asking to join, so it is out only because the leader cannot connect to it.
fn find_running_evicted(
    node: &LocalNode,
    running: &RunningRaft,
    facts: &MemberFacts,
) -> Option<GroupProblem> {
    let callers = node.inspect(|it| it.foreign_nodes().callers(Instant::now(), None));

    let mut addresses = Vec::new();
    for evicted in running.shared.current().state.evicted_members() {
        let mut members = facts.applied.members.nodes();
        let is_out = members.all(|(_, member)| member.address != evicted.address);
        if is_out && (evicted.id == facts.identity.id || callers.contains_key(&evicted.address)) {
            addresses.push(evicted.address);
        }
    }
    (!addresses.is_empty()).then_some(GroupProblem::Evicted(addresses))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_leader_does_not_count() {
        let other = |id| KnownMember {
            id,
            address: "n:8848".into(),
            node: NodeId(1),
            votes: true,
            suffrage: Suffrage::Voter,
            matched: None,
        };
        let follower = MemberStatus {
            role: RaftRole::Follower,
            leader: Some("n:8848".into()),
            leader_ago: Some(100),
            members: vec![other(1), other(2)],
            ..MemberStatus::default()
        };
        assert!(follower.is_led());
        assert!(
            !MemberStatus {
                leader: None,
                ..follower.clone()
            }
            .is_led()
        );
        assert!(
            !MemberStatus {
                leader_ago: Some(FOLLOWED_MILLIS + 1),
                ..follower.clone()
            }
            .is_led()
        );
        assert!(
            !MemberStatus {
                leader_ago: None,
                ..follower.clone()
            }
            .is_led()
        );
        let leader = MemberStatus {
            role: RaftRole::Leader,
            quorum_ago: Some(100),
            leader_ago: None,
            ..follower
        };
        assert!(leader.is_led());
        assert!(
            !MemberStatus {
                quorum_ago: Some(FOLLOWED_MILLIS + 1),
                ..leader.clone()
            }
            .is_led()
        );
        assert!(
            !MemberStatus {
                quorum_ago: None,
                ..leader
            }
            .is_led()
        );
    }
}
