//! What the driver reads from openraft and from the store, as plain values.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use compact_str::CompactString;
use roster_model::{ClusterVersion, EvictedMember};
use roster_store::{
    SavedVote,
    state::checkpoint::Checkpoint,
    types::{LogId, RaftMember, StoredMembership, Vote},
};

use crate::raft::{GroupProblem, directory::identity::MemberIdentity};

/// When a sync has waited this long, writes that depend on it are about to fail. Raft keeps
/// running: unlike a failed sync, a late one loses nothing (`docs/design/storage.md`).
pub(super) const STALLED_AFTER: Duration = Duration::from_secs(2);
/// A leader without contact to a quorum, and a follower without contact to the leader, count as
/// leaderless after this time. Heartbeats are at least ten times as frequent.
pub(crate) const LEADERLESS_AFTER: Duration = Duration::from_secs(3);

/// The state of a member on which Raft runs, at one moment.
#[derive(Clone)]
pub(crate) struct MemberFacts {
    pub(crate) identity: MemberIdentity,
    pub(crate) vote: Vote,
    /// The last vote that Raft has given to the store since its start.
    pub(crate) saved_vote: Option<SavedVote>,
    pub(crate) is_leader: bool,
    /// The member id and the main address of the leader that Raft knows. It may be dead.
    pub(crate) leader: Option<(u64, CompactString)>,
    /// How long ago this node heard from that leader or, as the leader, from a quorum.
    pub(crate) last_contact: Option<Duration>,
    /// The newest membership in the log, which may not be committed yet.
    pub(crate) members: Arc<StoredMembership>,
    pub(crate) committed_members: Arc<StoredMembership>,

    /// Whether this node has ever voted or written a log entry.
    pub(crate) has_data: bool,
    pub(crate) last_log: Option<LogId>,
    pub(crate) syncs: SyncTimes,
    /// The last entry that the store has applied. A read replica may be further.
    pub(crate) last_stored: Option<LogId>,
    /// Whether this node is a member according to the state in the store.
    pub(crate) is_stored_member: bool,
    pub(crate) applied: AppliedFacts,
}

/// How long the disk of this node takes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SyncTimes {
    /// The wait of the oldest unfinished sync.
    pub(crate) pending: Duration,
    /// The wait of the last sync, finished or not.
    pub(crate) latest: Duration,
    /// The longest recent wait.
    pub(crate) peak: Duration,
}

/// The state that readers see.
#[derive(Clone)]
pub(crate) struct AppliedFacts {
    pub(crate) checkpoint: Checkpoint,
    /// The index of the last entry that has also reached the registry.
    pub(crate) shown: u64,
    pub(crate) members: Arc<StoredMembership>,
    /// The record of this node's own eviction, if it has applied one.
    pub(crate) eviction: Option<EvictedMember>,
    pub(crate) version: ClusterVersion,
    pub(crate) is_empty: bool,
}

/// What the engine and the applied state say of the use of this node. Raft need not run.
#[derive(Clone, Debug, Default)]
pub(crate) struct Usage {
    /// Whether the applied state has any value that a cluster does not write by itself.
    pub(crate) has_stored_data: bool,
    /// Whether the registry has instances. Not counted if the node is known to be in use.
    pub(crate) has_instances: bool,
    /// Whether the engine still loads the instances of the other members.
    pub(crate) is_loading: bool,
    /// The main addresses of the other members.
    pub(crate) peers: Vec<CompactString>,
}

/// Whether the voters for which `is_present` holds can elect a leader. While the voters change,
/// that needs a majority of both the old and the new ones.
pub(crate) fn is_quorum<'a>(
    voter_sets: impl IntoIterator<Item = &'a BTreeSet<u64>>,
    is_present: impl Fn(u64) -> bool,
) -> bool {
    let mut sets = voter_sets.into_iter().peekable();
    sets.peek().is_some()
        && sets.all(|voters| voters.iter().filter(|id| is_present(**id)).count() * 2 > voters.len())
}

impl MemberFacts {
    /// Whether this node has a working leader. [`Self::leader`] alone may name a dead node.
    pub(crate) fn is_led(&self) -> bool {
        self.was_led_within(LEADERLESS_AFTER)
    }

    pub(crate) fn was_led_within(&self, time: Duration) -> bool {
        self.last_contact.is_some_and(|ago| ago <= time)
    }

    /// Whether a sync has waited so long that this member is of no use for a write or an election.
    pub(crate) fn is_stalled(&self) -> bool {
        self.syncs.pending >= STALLED_AFTER
    }

    /// The record of this node in the newest membership.
    pub(crate) fn own_record(&self) -> Option<&RaftMember> {
        self.members.get_node(&self.identity.id)
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.members.voter_ids().any(|id| id == self.identity.id)
    }

    /// Whether this node votes only according to an entry that may not be committed.
    pub(crate) fn is_uncommitted_voter(&self) -> bool {
        let mut committed = self.committed_members.voter_ids();
        self.is_voter() && committed.all(|id| id != self.identity.id)
    }

    /// Whether this node has finished joining: it votes, or the group has committed that it is a
    /// non-voter.
    pub(crate) fn has_joined(&self) -> bool {
        let committed = self.committed_members.get_node(&self.identity.id);
        self.is_voter() || committed.is_some_and(|member| member.suffrage.is_non_voter())
    }

    /// Whether this node has applied the entry that made it a member, and so all that its cluster
    /// had committed before. An eviction does not take that away.
    pub(crate) fn has_cluster_data(&self) -> bool {
        // After a crash, a voter may not know that the last entries of its log are committed. The
        // first entry does not count, because a founder writes it before there is any leader.
        let has_log = self.is_voter() && self.last_log.is_some_and(|last| last.index > 0);
        self.is_stored_member || self.applied.eviction.is_some() || has_log
    }

    /// The other voters and learners, with their member ids.
    pub(crate) fn others(&self) -> impl Iterator<Item = (u64, &RaftMember)> {
        let members = self.members.nodes().map(|(id, member)| (*id, member));
        members.filter(|(id, _)| *id != self.identity.id)
    }

    pub(crate) fn other_voters(&self) -> impl Iterator<Item = (u64, &RaftMember)> {
        self.others()
            .filter(|(id, _)| self.members.voter_ids().any(|voter| voter == *id))
    }

    /// The main addresses of the other members.
    pub(crate) fn other_addresses(&self) -> Vec<CompactString> {
        self.others()
            .map(|(_, member)| member.address.clone())
            .collect()
    }

    /// Whether the group has no other member.
    pub(crate) fn is_alone(&self) -> bool {
        self.others().next().is_none()
    }

    /// The id and the record of the voter or learner with this main address.
    pub(crate) fn member_at(&self, address: &str) -> Option<(u64, &RaftMember)> {
        let mut members = self.members.nodes().map(|(id, member)| (*id, member));
        members.find(|(_, member)| member.address == address)
    }

    /// Whether the voters for whose ids `is_present` holds can elect a leader.
    pub(crate) fn is_quorum(&self, is_present: impl Fn(u64) -> bool) -> bool {
        is_quorum(self.members.get_joint_config(), is_present)
    }

    /// Whether a change of the voters is half done.
    pub(crate) fn is_joint(&self) -> bool {
        self.members.get_joint_config().len() > 1
    }

    /// Returns `AddressChanged` if the group has stored another main address for this node than the
    /// `current` one. The other members may then be unable to reach it.
    pub(crate) fn address_change(&self, current: &str) -> Option<GroupProblem> {
        let stored = &self.own_record()?.address;
        (stored != current).then(|| GroupProblem::AddressChanged {
            stored: stored.clone(),
            current: current.into(),
        })
    }
}
