//! The table of what other nodes have said of themselves. All rules of the supervisor read it.
//!
//! The nodes are asked in rounds, one round at a time, and each round replaces the whole table. So
//! no rule combines answers from different times.

use std::{collections::BTreeMap, time::Duration};

use compact_str::CompactString;
use roster_model::{ClusterVersion, Millis, NodeId, Suffrage};
use roster_store::state::checkpoint::{Checkpoint, Comparison};
use tokio::time::Instant;

use super::{agenda::Agenda, facts::STALLED_AFTER, formation::GroupFacts, messages::Action};
use crate::raft::directory::identity::MemberIdentity;

/// A request for the status of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Query {
    pub(crate) address: CompactString,
    /// Whether the node gets a new connection that is not kept, because it may be no member.
    pub(crate) is_unlisted: bool,
    /// Tells the node that this one has data of the group with this id.
    pub(crate) group: Option<u128>,
    /// Tells the node that this one was recovered, and waits for it as a former member.
    pub(crate) invites: bool,
    /// The state of this node, which the other one compares with its history.
    pub(crate) applied: Option<Checkpoint>,
}

impl Query {
    /// A query that says nothing of this node.
    pub(crate) fn to(address: &str) -> Self {
        Self {
            address: address.into(),
            ..Self::default()
        }
    }

    /// Like [`Self::to`], on a connection of its own.
    pub(crate) fn unlisted(address: &str) -> Self {
        Self {
            is_unlisted: true,
            ..Self::to(address)
        }
    }
}

/// The status of each node that was asked, or why it has given none, by its main address.
pub(crate) type Answers = BTreeMap<CompactString, Result<PeerStatus, String>>;

/// What another node says of itself.
#[derive(Clone, Debug)]
pub(crate) struct PeerStatus {
    /// The main address at which it was asked.
    pub(crate) address: CompactString,
    /// The main address that it advertises.
    pub(crate) advertised: String,
    pub(crate) disk_id: NodeId,
    /// The nodes that it is to bootstrap a group with.
    pub(crate) initial_members: Vec<String>,
    /// Whether it was started to join as a voter.
    pub(crate) suffrage: Suffrage,
    /// The newest cluster version that it understands.
    pub(crate) newest_version: ClusterVersion,
    pub(crate) has_key: bool,
    /// Whether it must stay out of a cluster that encrypts its data.
    pub(crate) lacks_key: bool,

    /// None unless Raft runs there.
    pub(crate) identity: Option<MemberIdentity>,
    pub(crate) has_data: bool,
    /// Main address of the leader. Empty if the node knows none.
    pub(crate) leader: String,
    /// Whether it has lost contact with that leader, or as the leader with a quorum.
    pub(crate) is_leaderless: bool,
    pub(crate) has_quorum: bool,
    pub(crate) has_user_data: bool,
    /// The longest recent wait for a sync of its disk.
    pub(crate) sync_latency: Duration,

    /// Ids of the members, and the index of the log entry that set them.
    pub(crate) members: Vec<u64>,
    pub(crate) members_at: u64,
    /// The main addresses of these members.
    pub(crate) addresses: Vec<String>,
    /// The ids of the evicted non-voters.
    pub(crate) evicted: Vec<u64>,
    /// For how long no member has reached each non-voter, by its id.
    pub(crate) silences: BTreeMap<u64, Millis>,
    /// The nodes with data of another group that have lately called it.
    pub(crate) callers: Vec<String>,

    /// The cluster version that it has applied.
    pub(crate) version: ClusterVersion,
    pub(crate) applied: Checkpoint,
    /// What the history of this node says of `applied`.
    pub(crate) compared_here: Comparison,
    /// What its own history says of the checkpoint in the query.
    pub(crate) compared_there: Comparison,
    /// Whether `applied` is ahead of its store.
    pub(crate) is_ahead_of_store: bool,
    /// Its identity, if read replicas may copy its applied state. Raft need not run there.
    pub(crate) offers_state_as: Option<MemberIdentity>,
    /// Main address of the leader to which it would pass requests on. Empty if it cannot be a
    /// relay.
    pub(crate) relays_to: String,
}

impl PeerStatus {
    /// The id of its group, if Raft runs there.
    pub(crate) fn group(&self) -> Option<u128> {
        self.identity.map(|identity| identity.group)
    }

    /// What it says of its group, if Raft runs there with data.
    pub(crate) fn group_facts(&self) -> Option<GroupFacts> {
        Some(GroupFacts {
            id: self.group().filter(|_| self.has_data)?,
            has_quorum: self.has_quorum,
            has_user_data: self.has_user_data,
        })
    }

    /// Whether Raft runs there as this member.
    pub(crate) fn is_member(&self, group: u128, id: u64) -> bool {
        self.identity == Some(MemberIdentity { group, id })
    }

    /// Whether its disk is stalled, or was a moment ago. It answers, but no quorum can count on it.
    pub(crate) fn is_stalled(&self) -> bool {
        self.sync_latency >= STALLED_AFTER
    }
}

/// The answers of the last round.
#[derive(Default)]
pub(super) struct PeerTable {
    answers: Answers,
    /// When that round began.
    asked_at: Option<Instant>,
    /// When the round that is under way began.
    asking_since: Option<Instant>,
    /// Whether a rule needs newer answers now.
    is_round_wanted: bool,
}

impl PeerTable {
    /// Whether the answers are from a round that began at or after `time`. If not, such a round
    /// begins as soon as it can.
    pub(super) fn is_newer_than(&mut self, agenda: &mut Agenda, time: Instant) -> bool {
        let is_newer = self.asked_at.is_some_and(|at| at >= time);
        if !is_newer {
            self.ask_at(agenda, time);
        }
        is_newer
    }

    /// Begins a round at `time`, unless one is under way then.
    pub(super) fn ask_at(&mut self, agenda: &mut Agenda, time: Instant) {
        self.is_round_wanted |= agenda.is_due(time);
    }

    /// Begins a round with these `queries` if a rule has asked for one, and none is under way.
    pub(super) fn poll(&mut self, agenda: &mut Agenda, queries: impl FnOnce(&Self) -> Vec<Query>) {
        if std::mem::take(&mut self.is_round_wanted) && self.asking_since.is_none() {
            self.asking_since = Some(agenda.now);
            agenda.perform(Action::Poll(queries(self)));
        }
    }

    /// Ends the round that is under way.
    pub(super) fn replace(&mut self, answers: Answers) {
        self.answers = answers;
        self.asked_at = self.asking_since.take();
    }

    /// The answer of the node at `address`, or why there is none. `None` if it was not asked.
    pub(super) fn get(&self, address: &str) -> Option<Result<&PeerStatus, &str>> {
        let answer = self.answers.get(address)?;
        Some(answer.as_ref().map_err(String::as_str))
    }

    /// The nodes that have answered.
    pub(super) fn answers(&self) -> impl Iterator<Item = &PeerStatus> + Clone {
        self.answers.values().flatten()
    }

    /// The nodes that have answered as members of `group`.
    pub(super) fn of_group(&self, group: u128) -> impl Iterator<Item = &PeerStatus> {
        self.answers()
            .filter(move |peer| peer.group() == Some(group))
    }

    /// The node that has answered as this member.
    pub(super) fn member(&self, group: u128, id: u64) -> Option<&PeerStatus> {
        self.answers().find(|peer| peer.is_member(group, id))
    }

    /// The answer with the newest members of `group`, if possible from a node that has a leader.
    pub(super) fn newest_of_group(&self, group: u128) -> Option<&PeerStatus> {
        self.of_group(group)
            .max_by_key(|peer| (peer.members_at, !peer.is_leaderless))
    }
}
