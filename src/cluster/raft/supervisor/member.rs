//! The rules of a node on which Raft runs, and what they remember.

use std::time::Duration;

use roster_engine::serving::DataState;
use roster_store::state::checkpoint::Checkpoint;
use tokio::time::Instant;

use super::{
    agenda::Agenda,
    backoff::ElectionBackoff,
    duties::{Duties, Duty},
    facts::MemberFacts,
    failover::Failover,
    foreign_nodes::ANNOUNCE_INTERVAL,
    messages::{Action, MemberEvent},
    peers::{PeerTable, Query},
    read_ahead::ReadAhead,
    recovery::Recovery,
    silences::Silences,
};
use crate::raft::settings::Profile;

/// Pause between two cross-checks.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// A node on which Raft runs. All of this begins anew with each start of Raft.
pub(super) struct Member {
    pub(super) facts: MemberFacts,
    /// Whether the node has finished joining since the start, and no election has undone that.
    pub(super) has_joined: bool,
    /// Whether a membership has named this node. One that joins first receives older ones.
    was_listed: bool,
    has_timers: bool,

    pub(super) recovery: Recovery,
    pub(super) failover: Failover,
    pub(super) backoff: ElectionBackoff,
    pub(super) read_ahead: ReadAhead,
    pub(super) duties: Duties,

    /// When the last round of the cross-check ended, and when the next one begins.
    pub(super) checked_at: Instant,
    pub(super) check_at: Instant,
    /// The state that this node had at the last cross-check.
    pub(super) checked: Checkpoint,
    pub(super) silences: Silences,
    /// The calls that keep empty nodes from founding a group, and when they are next made.
    pub(super) announcements: Vec<Query>,
    announce_at: Instant,
}

impl Member {
    pub(super) fn new(now: Instant, facts: MemberFacts) -> Self {
        Self {
            has_joined: false,
            was_listed: false,
            has_timers: true,
            recovery: Recovery::new(now),
            failover: Failover::new(now),
            backoff: ElectionBackoff::new(now),
            read_ahead: ReadAhead::new(now),
            duties: Duties::default(),
            checked_at: now,
            check_at: now,
            checked: facts.applied.checkpoint,
            silences: Silences::default(),
            announcements: Vec::new(),
            announce_at: now,
            facts,
        }
    }

    /// Passes an event to the rule that needs it.
    pub(super) fn observe(&mut self, agenda: &mut Agenda, profile: &Profile, event: MemberEvent) {
        let may_elect = self.may_elect();
        let (facts, failover, recovery) = (&self.facts, &mut self.failover, &mut self.recovery);

        match event {
            MemberEvent::VoteSaved => self.backoff.pause(agenda, facts),
            MemberEvent::DutyEnded(duty) => self.duties.end_attempt(agenda.now, duty),

            MemberEvent::Append {
                vote,
                sync_wait,
                is_link_busy,
            } => {
                let heartbeat = profile.settings.heartbeat;
                failover.record_append(agenda, heartbeat, vote, sync_wait, is_link_busy);
            }
            MemberEvent::LeaderSuspected => failover.suspect(agenda),
            MemberEvent::ConnectionFailed => failover.prompt(agenda),
            MemberEvent::Probed(probe) => failover.record_probe(agenda, facts, may_elect, probe),
            MemberEvent::LeaderAwaited { vote, has_answered } => {
                failover.record_awaited(agenda.now, vote, has_answered);
            }

            MemberEvent::CommitIndex { point, working } => {
                recovery.record_answer(agenda, profile, facts, point, &working);
            }
            MemberEvent::Reached {
                agrees,
                has_user_data,
            } => recovery.record_reached(agenda.now, agrees, has_user_data),
            MemberEvent::Copying(is_copying) => recovery.is_copying = is_copying,
        }
    }

    /// Whether the node can store a vote, and its last election has had its time.
    pub(super) fn may_elect(&self) -> bool {
        !self.facts.is_stalled() && self.backoff.allows_elections()
    }

    /// Whether the log says that the group has removed this node.
    pub(super) fn is_removed(&mut self, agenda: &mut Agenda) -> bool {
        let facts = &self.facts;
        let is_listed = facts.own_record().is_some();
        self.was_listed |= is_listed;

        // A removal counts only once it is committed, because a new leader may undo it before.
        let committed = &facts.committed_members;
        if !self.was_listed || is_listed || committed.get_node(&facts.identity.id).is_some() {
            return false;
        }

        // An evicted node joins again, and then finds its own eviction in the log.
        let removal = committed.log_id().map_or(0, |at| at.index);
        agenda.is_shown(facts, removal) && facts.applied.eviction.is_none()
    }

    /// Applies the rules that need nothing from outside this struct but the state of the `data`.
    pub(super) fn poll(
        &mut self,
        agenda: &mut Agenda,
        profile: &Profile,
        peers: &mut PeerTable,
        data: DataState,
    ) {
        let facts = &self.facts;
        self.backoff.poll(agenda, facts);
        self.failover.poll(agenda, facts);

        // A leader without followers needs no heartbeats and no elections. They would be half of
        // what an idle node does.
        let needs_timers = !(facts.is_leader && facts.is_alone());
        if std::mem::replace(&mut self.has_timers, needs_timers) != needs_timers {
            agenda.perform(Action::SetTimers(needs_timers));
        }

        self.silences.forget_former_members(facts);
        let timeout = profile.settings.non_voter_timeout;
        let has_dead = self.silences.longer_than(timeout, facts).next().is_some();
        for (duty, is_needed) in [
            (Duty::RaiseFirstVersion, !facts.applied.version.was_raised()),
            (Duty::LeaveJointConfiguration, facts.is_joint()),
            (Duty::EvictDeadNonVoters, has_dead),
        ] {
            self.duties.poll(agenda, duty, facts.is_leader && is_needed);
        }

        // After a crash, all users' data may be in entries that are not applied yet, and the group
        // would yield as an unused one. A sole member commits them without anybody's help.
        let is_replaying = !self.recovery.has_caught_up() && data != DataState::Stale;
        if !(facts.is_voter() && facts.is_alone() && is_replaying) {
            peers.ask_at(agenda, self.check_at);
        }

        if !self.announcements.is_empty() && agenda.is_due(self.announce_at) {
            agenda.perform(Action::Announce(self.announcements.clone()));
            self.announce_at = agenda.now + ANNOUNCE_INTERVAL;
            agenda.wake_at(self.announce_at);
        }
    }
}
