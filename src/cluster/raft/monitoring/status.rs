//! The state of the raft group as this node sees it, for operators and metrics.

use openraft::{Instant, ServerState};
use openraft_rt::WatchReceiver;
use roster_model::{
    ClusterVersion, CommittedKey, CommittedValue, Millis, NodeId, RaftPart, RaftRole, StoreState,
    Suffrage,
};
use roster_store::types::RaftMetrics;

use crate::raft::{
    GroupProblem,
    group::{Group, RaftSettings, RunningRaft},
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

/// A leader without contact to a quorum, and a follower without contact to the leader, count as
/// leaderless after this time. Heartbeats are at least ten times as frequent.
const FOLLOWED_MILLIS: Millis = 3_000;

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
}

impl Group {
    /// Collects how this node takes part in the Raft group, and its current problems, for operators
    /// and metrics. Waits neither for another node nor for the disk.
    pub(crate) fn status(&self) -> Status {
        let mut problems = self.diagnosis.problems();
        let (part, why, member) = match self.running() {
            Ok(running) => {
                // For a node that stays alone, the stored address does not matter.
                if !running.other_addresses().is_empty() || self.bootstrap.seeds.len() > 1 {
                    problems.extend(self.find_address_change(&running));
                }
                problems.extend(self.find_running_evicted(&running));
                (
                    RaftPart::Member,
                    String::new(),
                    Some(running.status(&self.settings)),
                )
            }
            Err(cause) => (cause.part(), cause.to_string(), None),
        };

        // With a leader, or without Raft, the last finding about the quorum is outdated.
        let is_quorum_finding_outdated = match &member {
            Some(member) => member.is_led(),
            None => true,
        };
        if is_quorum_finding_outdated {
            problems.retain(|problem| !matches!(problem, GroupProblem::LostDisks(_)));
        }

        problems.extend(self.disk_problems());

        Status {
            part,
            why,
            member,
            problems,
            last_backup_at: self.last_backup_at(),
            state_bytes: self
                .applied()
                .map_or(0, |applied| applied.current().state.bytes() as u64),
            store: self.store_state(),
        }
    }

    /// Whether this node can write to its store. Needs neither the disk nor the thread of Raft.
    pub(crate) fn store_state(&self) -> StoreState {
        match self.running() {
            Ok(running) if running.is_stalled() => StoreState::Stalled,
            _ => self.diagnosis.facts().store,
        }
    }

    /// When the last scheduled backup was confirmed. `None` if there was none.
    fn last_backup_at(&self) -> Option<Millis> {
        let state = self.applied()?.current().state;
        let CommittedValue::LastBackup(at) = state.get(&CommittedKey::LastBackup)? else {
            return None;
        };
        Some(at)
    }

    /// Returns `AddressChanged` if the group has stored another main address for this node than the
    /// one that it advertises now. The other members may then be unable to reach it.
    pub(crate) fn find_address_change(&self, running: &RunningRaft) -> Option<GroupProblem> {
        let stored = running
            .members()
            .get_node(&running.identity.id)?
            .address
            .clone();
        let current = self.address();
        (stored != current).then_some(GroupProblem::AddressChanged { stored, current })
    }
}

impl RunningRaft {
    /// Whether this node has a working leader: within the last 3 s it has heard from the leader or,
    /// as the leader, from a quorum. Cheaper than building a whole `MemberStatus`.
    pub(crate) fn is_led(&self) -> bool {
        self.was_led_within(FOLLOWED_MILLIS)
    }

    /// Like [`Self::is_led`], for another number of milliseconds.
    pub(crate) fn was_led_within(&self, millis: Millis) -> bool {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let ago = if metrics.state.is_leader() {
            self.quorum_ago(&metrics)
        } else {
            self.leader_ago()
        };
        metrics.current_leader.is_some() && ago.is_some_and(|ago| ago <= millis)
    }

    /// Milliseconds since a quorum last acknowledged this node as the leader. `None` if none has.
    fn quorum_ago(&self, metrics: &RaftMetrics) -> Option<Millis> {
        match metrics.state {
            // Without followers there are no heartbeats (`lifecycle.rs`).
            ServerState::Leader if metrics.membership_config.voter_ids().eq([self.identity.id]) => {
                Some(0)
            }
            _ => metrics
                .last_quorum_acked
                .map(|at| Instant::elapsed(&*at).as_millis() as Millis),
        }
    }

    /// Milliseconds since this node last accepted a message from a leader. `None` if it never did.
    fn leader_ago(&self) -> Option<Millis> {
        self.last_append_at
            .lock()
            .map(|at| at.elapsed().as_millis() as Millis)
    }

    /// Collects this member's role, log positions and view of the members, for operators and
    /// metrics.
    fn status(&self, settings: &RaftSettings) -> MemberStatus {
        let metrics = self.metrics();
        let applied = self.shared.current();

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

        let own = metrics.membership_config.get_node(&self.identity.id);
        MemberStatus {
            group: self.identity.group,
            id: self.identity.id,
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
            leader: self.leader().map(|(_, leader)| leader.address.into()),
            quorum_ago: self.quorum_ago(&metrics),
            leader_ago: self.leader_ago(),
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
