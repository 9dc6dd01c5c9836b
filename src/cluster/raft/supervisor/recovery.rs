//! Catching up after a start, which decides the [`DataState`] of a member.
//!
//! A starting follower does not serve until it has applied all that its leader had committed. A
//! member without a leader serves what it has after a while, because the quorum may be lost for
//! good. So does a leader that cannot commit yet. Neither stops serving again in order to catch up.
//!
//! A node that never had the data of its cluster keeps waiting, whether or not it knows of that
//! cluster.

use std::time::Duration;

use compact_str::CompactString;
use roster_engine::serving::DataState;
use tokio::time::Instant;

use super::{
    agenda::Agenda,
    facts::MemberFacts,
    messages::{Action, CommitPoint},
    peers::PeerTable,
};
use crate::raft::settings::Profile;

/// Pause between an answer of the leader and the next request.
const PAUSE: Duration = Duration::from_millis(100);

/// How far a member has come since Raft has started.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// No leader has reported a commit index that this node can reach.
    Asking,
    /// It applies the log up to the first commit index that a leader has reported. Later ones would
    /// be a moving target.
    Applying,
    /// It has caught up, and may have to ask the other nodes before it serves.
    Checking {
        since: Instant,
        has_user_data: bool,
    },
    /// If its cluster is new and empty, it waits a moment for the first raise of the cluster
    /// version. Otherwise that cluster would look like an unfinished upgrade.
    AwaitingVersion {
        since: Instant,
    },
    /// It waits until the registry shows this log entry.
    Showing(u64),
    Done,
}

/// The catching up of one member.
pub(super) struct Recovery {
    progress: Progress,
    started_at: Instant,
    /// When the leader is asked next. `None` while a request is under way.
    ask_at: Option<Instant>,
    /// When a leader last answered, or this node last had no data to serve.
    waiting_since: Instant,
    /// Whether the read replica copies from a member that is ahead.
    pub(super) is_copying: bool,

    /// When this node last knew that the other voters have a quorum.
    quorum_seen_at: Option<Instant>,
    /// Whether this node and a leader have reached each other since the start.
    has_rejoined: bool,
    /// Halts a rolling restart at a voter that comes back without working links to the leader. The
    /// next voter could lose its links too, and with them the quorum.
    pub(super) awaits_leader: bool,
    has_warned: bool,
}

impl Recovery {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            progress: Progress::Asking,
            started_at: now,
            ask_at: Some(now),
            waiting_since: now,
            is_copying: false,
            quorum_seen_at: None,
            has_rejoined: false,
            awaits_leader: false,
            has_warned: false,
        }
    }

    /// Whether this node has applied all that a leader had committed.
    pub(super) fn has_caught_up(&self) -> bool {
        !matches!(self.progress, Progress::Asking | Progress::Applying)
    }

    /// Records the leader's answer, if there was one. `working` has the main addresses of the
    /// members that report that they are ready and have a leader.
    pub(super) fn record_answer(
        &mut self,
        agenda: &mut Agenda,
        profile: &Profile,
        facts: &MemberFacts,
        point: Option<CommitPoint>,
        working: &[CompactString],
    ) {
        let now = agenda.now;
        self.ask_at = Some(now + PAUSE);

        if let Some(point) = point {
            self.has_rejoined |= facts.is_led();
            // A new leader commits nothing until a quorum has its log, which may take a long
            // transfer. Its followers are behind it, so no other node would serve meanwhile.
            if !facts.is_leader || facts.other_voters().next().is_none() {
                self.waiting_since = now;
            }
            if self.progress == Progress::Asking {
                self.progress = Progress::Applying;
                agenda.perform(Action::Reach(point));
            }
        }

        // A leader that answers without reaching this node has a quorum of other voters.
        let is_working = |id| {
            let mut others = facts.others();
            others.any(|(other, member)| other == id && working.contains(&member.address))
        };
        if point.is_some() || facts.is_quorum(is_working) {
            self.quorum_seen_at = Some(now);
        }

        // This outlasts an election, because a moment of readiness would let the rollout go on.
        let timeout = profile.settings.recovery;
        let has_quorum = self.quorum_seen_at.is_some_and(|at| now - at < timeout);
        self.awaits_leader = facts.is_voter() && !self.has_rejoined && has_quorum;

        let is_late = self.progress == Progress::Done && now - self.started_at >= timeout;
        if self.awaits_leader && is_late && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                "this node stays unready because the leader cannot connect to its cluster port; \
                 check the firewall before you restart another node"
            );
        }
    }

    /// Records that this node has applied the log up to the leader's commit index. If the states
    /// differ, the cross-check decides who is wrong. It may be the leader, so the next one is asked.
    pub(super) fn record_reached(&mut self, now: Instant, agrees: bool, has_user_data: bool) {
        self.progress = if agrees {
            Progress::Checking {
                since: now,
                has_user_data,
            }
        } else {
            Progress::Asking
        };
    }

    /// Goes on as far as possible, and returns the next state of the data. `knows_outsiders` says
    /// whether the settings or a recovery name nodes that are not members.
    pub(super) fn poll(
        &mut self,
        agenda: &mut Agenda,
        profile: &Profile,
        facts: &MemberFacts,
        peers: &mut PeerTable,
        knows_outsiders: bool,
        mut data: DataState,
    ) -> DataState {
        let needs_leader = !self.has_caught_up() || !self.has_rejoined;
        if needs_leader
            && let Some(at) = self.ask_at
            && agenda.is_due(at)
        {
            // Only between two requests, so that a slow answer does not count as none.
            if !self.has_caught_up() && at > self.started_at {
                data = self.state_while_behind(agenda.now, profile, facts, data);
            }
            self.ask_at = None;
            agenda.perform(Action::AskCommitIndex);
        }

        let applied = &facts.applied;
        let index = applied.checkpoint.last.map_or(0, |last| last.index);
        if let Progress::Checking {
            since,
            has_user_data,
        } = self.progress
        {
            // An empty node that was started alone must notice the real cluster before it serves.
            let may_be_stray = facts.is_alone() && knows_outsiders && !has_user_data;
            if !may_be_stray || peers.is_newer_than(agenda, since) {
                self.progress = Progress::AwaitingVersion { since: agenda.now };
            }
        }

        if let Progress::AwaitingVersion { since } = self.progress {
            // A member that does not answer prevents the raise.
            let mut others = facts.others();
            let is_prevented = others.any(|(_, it)| matches!(peers.get(&it.address), Some(Err(_))));

            let until = since + profile.settings.recovery;
            if !applied.is_empty || is_prevented || agenda.is_due(until) {
                self.progress = Progress::Showing(index);
            } else {
                // The next round may find such a member.
                peers.is_newer_than(agenda, since);
                agenda.wake_when_shown(applied.shown + 1);
            }
        }

        if let Progress::Showing(index) = self.progress
            && agenda.is_shown(facts, index)
        {
            self.progress = Progress::Done;
            data = DataState::Current;
        }
        data
    }

    /// The state of the data before this node has caught up. A member begins to serve its stored
    /// data once it has followed no leader for the `recovery` timeout.
    fn state_while_behind(
        &mut self,
        now: Instant,
        profile: &Profile,
        facts: &MemberFacts,
        before: DataState,
    ) -> DataState {
        if !facts.has_cluster_data() {
            // The timeout is for a member, so it begins when this node has become one.
            self.waiting_since = now;
            return DataState::Missing;
        }
        if before == DataState::Stale {
            // Old data is better than none, and clients are here already.
            return DataState::Stale;
        }
        if now - self.waiting_since < profile.settings.recovery || self.is_copying {
            return DataState::CatchingUp;
        }

        tracing::warn!(
            "no leader found: persistent instances are shown as they were when this node stopped"
        );
        // That may be why no leader reaches this node.
        if let Some(problem) = facts.address_change(&profile.address) {
            tracing::warn!("{problem}");
        }
        DataState::Stale
    }
}
