//! Startup: before it serves, a node loads the data of the other members and replays its journal.

use roster_model::{Millis, Now, PublicationState, SteadyTime, Tick, limits};
use roster_wire::peer::{JournalTime, Phase};

use crate::{
    distro::{JournalBatch, StateComparison},
    membership::Member,
    node::{Node, Output},
};

/// The state of a node that does not serve yet.
#[derive(Debug)]
pub(super) struct Loading {
    /// When it serves at the latest. None for a node that is to join a cluster, until the others let it in.
    pub(super) until: Option<Tick>,
    /// Until when a member that cannot be reached may be about to start as well.
    patience: Tick,
    /// When the node last ran.
    looked: Tick,
    /// None once all was taken. Digests wait for that: no member may believe before that it has everything of this node.
    journal: Option<LoadedJournal>,
}

/// The journal of the previous incarnation.
#[derive(Debug)]
struct LoadedJournal {
    /// When it was written.
    at: JournalTime,
    states: Vec<PublicationState>,
    /// Whether its replay has begun.
    decided: bool,
}

impl Loading {
    pub(super) fn new(until: Option<Tick>, now: Tick) -> Self {
        Self { until, patience: now, looked: now, journal: None }
    }

    /// When the node must run again, to notice a pause.
    pub(super) fn next_look(&self) -> Tick {
        self.looked + limits::OVERSLEPT_MILLIS / 2
    }

    /// The node runs. The time of a pause does not count, because it could not reach the others meanwhile.
    fn look(&mut self, now: Tick) {
        let gap = now.since(std::mem::replace(&mut self.looked, now));
        if gap > limits::OVERSLEPT_MILLIS {
            self.until = self.until.map(|until| until + gap);
        }
    }
}

impl Node {
    /// Loads a batch of the journal. In a cluster it is replayed only where no member has newer data.
    pub(super) fn restore(&mut self, now: Now, at: JournalTime, mut states: Vec<PublicationState>) {
        for lease in states.iter_mut().filter_map(|state| state.lease.as_mut()) {
            *lease = lease.saturating_sub(at.leases);
        }
        match &mut self.loading {
            Some(loading) => {
                let journal = loading.journal.get_or_insert(LoadedJournal { at, states: Vec::new(), decided: false });
                journal.states.extend(states);
                loading.patience = now.tick + limits::TOGETHER_MILLIS;
            }
            None => states.into_iter().for_each(|state| self.revive(now, state, None)),
        }
    }

    /// The next changes for the journal. `None` while this node loads, even if it is stopping: it has not replayed the journal
    /// of its last run, so that must stay.
    pub(super) fn journal_batch(&mut self, now: Now, all: bool) -> Option<JournalBatch> {
        let at = self.time(now);
        let is_loaded = self.loading.is_none();
        is_loaded.then(|| self.distro.journal_batch((now.tick, at), all, &self.members, &self.registry))
    }

    /// Restores a state from the journal. If other nodes served while this one was `away`, its client could move there. If it did
    /// not within its lease, it is gone.
    fn revive(&mut self, now: Now, mut state: PublicationState, away: Option<Millis>) {
        // This node knows best until when its own clients were connected. The others may have lost it much earlier.
        let was_connected = state.owner.node == self.cluster().this.node && state.lease.is_none();
        if let Some(away) = away {
            let lease = self.distro.node_lease(&state.attributes);
            match state.lease.unwrap_or(lease + limits::JOURNAL_PERIOD_MILLIS).saturating_sub(away) {
                0 => return,
                left => state.lease = Some(left.min(lease)),
            }
        }
        // A journal is not the owner. So it does not bring back what a member has removed after its lease.
        match self.distro.compare_state(&state, false, &self.registry) {
            StateComparison::Newer => self.learn(now, &state),
            StateComparison::Known if was_connected => self.distro.renew_lease(now.tick, &state),
            _ => {}
        }
        // Also what a member has told this node. That member may not have told another one that starts now.
        self.send_state(now.tick, &state.id, |_| true);
    }

    /// Whether this node may still lack instances that the others had at its start.
    pub(super) fn is_starting(&self) -> bool {
        self.loading.is_some() || self.reader.is_recovering()
    }

    /// Whether the whole journal was replayed.
    pub(super) fn has_replayed_journal(&self) -> bool {
        self.loading.as_ref().is_none_or(|loading| loading.journal.is_none())
    }

    /// Serves when all members that can be reached have told what they know, or when it took too long.
    pub(super) fn end_loading(&mut self, now: Now) {
        self.loading.iter_mut().for_each(|loading| loading.look(now.tick));
        let is_due = |node: &Self| node.loading_due().is_some_and(|due| due <= now.tick);
        if is_due(self) || self.may_replay_journal(now.tick) {
            self.replay_journal(now);
        }
        if !self.has_replayed_journal() || !is_due(self) {
            return;
        }
        self.loading = None;
        if self.members.phase == Phase::Loading {
            self.members.phase = Phase::Serving;
            self.follow_members(now);
            self.outputs.push(Output::Loaded);
        }
    }

    /// Whether the journal may be replayed: all serving members have sent their data, and the others were reached. So nodes that
    /// start together serve with the data of all their journals.
    fn may_replay_journal(&self, now: Tick) -> bool {
        let Some(Loading { patience, journal: Some(journal), .. }) = &self.loading else { return false };
        let is_met = |member: &Member| match member.peer.phase {
            Phase::Serving => member.has_all.is_some() || now >= *patience && self.members.can_do_without(member),
            Phase::Loading | Phase::Leaving => member.heard.is_some() || now >= *patience && member.is_away(),
        };
        journal.decided || self.members.all.iter().all(is_met)
    }

    /// Replays a batch of the journal.
    fn replay_journal(&mut self, now: Now) {
        let Some(journal) = self.loading.as_mut().and_then(|loading| loading.journal.as_mut()) else { return };
        journal.decided = true;
        let left = journal.states.len().saturating_sub(limits::JOURNAL_BATCH);
        let (at, mut some) = (journal.at, journal.states.split_off(left));
        let others_serve = self.members.all.iter().any(|member| member.peer.phase == Phase::Serving);
        let away = others_serve.then(|| self.time_since(now, at));
        // A node without a disk may have begun the steady clock anew. What is stored must not outrank the clients that came since.
        let steady = self.steady_time(now.tick + limits::STEADY_SKEW_MILLIS);
        for publication in
            some.iter_mut().filter_map(|state| state.publication.as_mut()).filter(|one| one.rank > steady)
        {
            publication.rerank(SteadyTime::default());
        }
        some.into_iter().for_each(|state| self.revive(now, state, away));
        if left == 0 {
            self.members.all.iter_mut().for_each(|member| member.progress.next_digest = now.tick);
            self.loading.iter_mut().for_each(|loading| loading.journal = None);
        }
    }

    /// How long ago the journal was written at least. The steady clock knows that, unless it has jumped far ahead because all nodes
    /// restarted. The hybrid clock jumps a little with each restart.
    fn time_since(&self, now: Now, at: JournalTime) -> Millis {
        let hybrid = self.time(now).saturating_sub(at.hybrid);
        let steady = self
            .steady_time(now.tick)
            .since(at.steady)
            .filter(|steady| *steady <= hybrid + limits::CEILING_AHEAD_MILLIS);
        steady.unwrap_or(hybrid.saturating_sub(limits::CEILING_AHEAD_MILLIS))
    }

    /// When loading goes on or ends as things stand: at once when all members have told what they know, and a little later when
    /// nobody knows more of those that cannot be reached.
    pub(super) fn loading_due(&self) -> Option<Tick> {
        let loading = self.loading.as_ref()?;
        if loading.journal.as_ref().is_some_and(|journal| journal.decided) {
            return Some(Tick(0));
        }
        let until = loading.until?;
        let lacking = self.members.all.iter().filter(|member| member.has_all.is_none());
        let due = lacking.map(|member| if self.members.can_do_without(member) { loading.patience } else { until });
        Some(due.max().unwrap_or_default().min(until))
    }
}
