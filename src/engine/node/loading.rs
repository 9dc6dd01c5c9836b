//! Startup: before it serves, a node loads the data of the other members and replays its journal.

use roster_model::{Millis, Now, PublicationState, SteadyTime, Tick, limits};
use roster_wire::peer::{JournalTime, Phase};

use crate::{
    distro::{JournalBatch, StateComparison},
    membership::Contact,
    node::{Node, Output},
};

/// The state of a node that does not serve yet.
#[derive(Debug)]
pub(super) struct Loading {
    /// When the node serves at the latest. None while it waits to be admitted to a cluster.
    pub(super) until: Option<Tick>,
    /// Until then the node also waits for unreachable members, because they may be starting at the
    /// same time.
    grace_until: Tick,
    /// Whether the node may connect to the others. Until then it cannot ask for their data, so
    /// loading does not end.
    is_dialing: bool,

    /// None once the journal is replayed. Digests wait for that, or a member would believe too
    /// early that it has all of this node's data.
    journal: Option<LoadedJournal>,
}

/// The journal of the previous incarnation.
#[derive(Debug)]
struct LoadedJournal {
    /// When it was written.
    at: JournalTime,
    states: Vec<PublicationState>,
    /// Whether its replay has begun.
    is_replaying: bool,
}

impl Loading {
    /// The state at the start of a node that serves at `until` at the latest. `None` sets no limit
    /// yet, for a node that waits to be admitted to a cluster.
    pub(super) fn new(until: Option<Tick>, now: Tick) -> Self {
        Self {
            until,
            grace_until: now,
            is_dialing: true,
            journal: None,
        }
    }
}

impl Node {
    /// Records whether the node may connect to the other members. When it begins to, its waits for
    /// them start anew.
    pub(super) fn set_dialing(&mut self, now: Tick, is_dialing: bool) {
        let Some(loading) = &mut self.loading else {
            return;
        };
        loading.is_dialing = is_dialing;
        if is_dialing {
            loading.until = loading.until.map(|_| now + self.startup_sync_timeout);
            if loading.journal.is_some() {
                loading.grace_until = now + limits::TOGETHER_MILLIS;
            }
        }
    }

    /// Takes a batch of states from the journal. A single node applies them at once. A member of a
    /// cluster keeps them until it has the data of the others, which may be newer.
    ///
    /// A member also waits a moment from now on for unreachable nodes, because they may be starting
    /// at the same time.
    pub(super) fn restore(&mut self, now: Now, at: JournalTime, mut states: Vec<PublicationState>) {
        // The journal has the time at which each lease ends. A state has the time that is left.
        for lease in states.iter_mut().filter_map(|state| state.lease.as_mut()) {
            *lease = lease.saturating_sub(at.leases);
        }

        match &mut self.loading {
            Some(loading) => {
                let journal = loading.journal.get_or_insert(LoadedJournal {
                    at,
                    states: Vec::new(),
                    is_replaying: false,
                });
                journal.states.extend(states);
                // Wait a little for members that are starting too, each with its own journal.
                loading.grace_until = now.tick + limits::TOGETHER_MILLIS;
            }
            None => {
                // No member is waited for, and no downtime counts against the leases.
                for state in states {
                    self.restore_state(now, state, None);
                }
            }
        }
    }

    /// Takes the next batch of changed publications for the runtime to write to the journal. With
    /// `all` it begins again with all publications. `None` while this node loads, even if it is
    /// stopping: it has not replayed the journal of its last run, so that journal must stay.
    pub(super) fn journal_batch(&mut self, now: Now, all: bool) -> Option<JournalBatch> {
        let at = self.time(now);
        if self.loading.is_some() {
            return None;
        }
        Some(
            self.distro
                .journal_batch(now.tick, at, all, &self.members, &self.registry),
        )
    }

    /// Applies one state from the journal, unless a newer one is known, and sends the result to all
    /// members.
    ///
    /// `downtime` is this node's downtime in milliseconds if other nodes served meanwhile. It
    /// counts against the lease, because the client could have reconnected there. A state whose
    /// lease it uses up is dropped.
    fn restore_state(&mut self, now: Now, mut state: PublicationState, downtime: Option<Millis>) {
        // This node knows best until when its own clients were connected. The others may have lost
        // it much earlier.
        let was_connected = state.owner.node == self.cluster().this.node && state.lease.is_none();

        if let Some(downtime) = downtime {
            state.lease = self.lease_after_downtime(&state, downtime);
            if state.lease.is_none() {
                return;
            }
        }

        // A journal is not the owner. So it does not bring back what a member has removed after its
        // lease.
        let from_owner = false;
        match self
            .distro
            .compare_state(&state, from_owner, &self.registry)
        {
            StateComparison::Newer => self.apply_replica(now, &state),
            StateComparison::Known if was_connected => self.distro.renew_lease(now.tick, &state),
            _ => {}
        }

        // Send it even if a member had it too: that member may not reach another node that is
        // starting now.
        self.send_state(now.tick, &state.id, |_| true);
    }

    /// What `downtime` has left of the lease of a state from the journal. `None` if it is over.
    fn lease_after_downtime(&self, state: &PublicationState, downtime: Millis) -> Option<Millis> {
        let full_lease = self.distro.node_down_lease(&state.attributes);
        // A connected client may have stayed for one more period after the journal was written.
        let lease = state
            .lease
            .unwrap_or(full_lease + limits::JOURNAL_PERIOD_MILLIS);
        if downtime >= lease {
            return None;
        }
        Some(full_lease.min(lease - downtime))
    }

    /// Whether this node may still lack instances, because it is loading them from the members or
    /// may lack committed changes.
    pub(super) fn is_starting(&self) -> bool {
        self.loading.is_some() || !self.policy.persistent.is_served()
    }

    /// Whether no state from the journal is left to replay. Also true if there was no journal.
    pub(super) fn has_replayed_journal(&self) -> bool {
        self.loading
            .as_ref()
            .is_none_or(|loading| loading.journal.is_none())
    }

    /// Advances the start of the node: replays the journal when it may, and begins to serve when
    /// all data is there or `startup_sync_timeout` is over. `elapsed` is the time since the last
    /// poll, without pauses.
    ///
    /// While no other node serves, it also postpones all leases by `elapsed`, because clients have
    /// no node to return to.
    pub(super) fn advance_loading(&mut self, now: Now, elapsed: Millis) {
        if self.loading.is_none() {
            return;
        }
        if !self.others_serve() {
            // Clients have no node to return to, so their leases do not run.
            self.distro.postpone_leases(elapsed);
        }

        // When the wait for the members is over, replay even without their data. Each call replays
        // one batch, and the node serves only after the last.
        if self.is_loading_due(now.tick) || self.may_replay_journal(now.tick) {
            self.replay_journal(now);
        }
        let is_loaded = self.has_replayed_journal() && self.is_loading_due(now.tick);
        if !is_loaded {
            return;
        }

        self.loading = None;
        if self.members.phase == Phase::Loading {
            self.members.phase = Phase::Serving;
            self.apply_member_changes(now);
            self.outputs.push(Output::Loaded);
        }
    }

    /// Whether the wait for the data of the other members is over.
    fn is_loading_due(&self, now: Tick) -> bool {
        self.loading_due().is_some_and(|due| due <= now)
    }

    /// Whether any other member last reported that it accepts clients.
    fn others_serve(&self) -> bool {
        self.members
            .all
            .iter()
            .any(|member| member.peer.phase == Phase::Serving)
    }

    /// Whether the journal may be replayed: all serving members have sent their data, and the
    /// others were reached. So nodes that start together serve with the data of all their journals.
    ///
    /// While no member is known to serve, a replay gives each publication a full lease. That is
    /// wrong if a silent member did serve, and only the network of this node is late. So a silent
    /// member is awaited for the first half of `startup_sync_timeout`. The second half is left for
    /// exchanging journals with the other starting nodes.
    fn may_replay_journal(&self, now: Tick) -> bool {
        let Some(loading) = &self.loading else {
            return false;
        };
        let Some(journal) = &loading.journal else {
            return false;
        };
        if !loading.is_dialing {
            return false;
        }
        if journal.is_replaying {
            return true;
        }

        let awaits_silent = self.is_in_first_half(now, loading) && !self.others_serve();
        let is_grace_over = now >= loading.grace_until;

        self.members.all.iter().all(|member| {
            if member.peer.phase == Phase::Serving {
                // Its data must have arrived, directly or relayed by the others.
                member.replicas_verified.is_some()
                    || (is_grace_over && self.members.can_serve_without(member))
            } else if member.contact() != Contact::Unknown {
                // It was reached, and does not serve.
                true
            } else if awaits_silent {
                // It was never heard, and may be serving. Silence alone does not rule that out.
                is_grace_over && self.members.can_serve_without(member)
            } else {
                // It was never heard, but another member serves, or half of the time is over.
                is_grace_over && member.is_unreachable()
            }
        })
    }

    /// Whether more than half of the time limit for loading is left.
    fn is_in_first_half(&self, now: Tick, loading: &Loading) -> bool {
        match loading.until {
            Some(until) => now + self.startup_sync_timeout / 2 < until,
            // The time limit begins only when the cluster has admitted this node.
            None => true,
        }
    }

    /// Restores the next batch of publications from the journal of the previous run. After the last
    /// batch it drops the loaded journal, and makes digests to all members due.
    ///
    /// It also resets ranks that lie in the future to the lowest rank. They come from an earlier
    /// steady clock, which a node without a disk has since begun anew, and would hide the
    /// registrations of clients that connected later.
    fn replay_journal(&mut self, now: Now) {
        let Some(journal) = self
            .loading
            .as_mut()
            .and_then(|loading| loading.journal.as_mut())
        else {
            return;
        };

        journal.is_replaying = true;
        let written_at = journal.at;
        let batch = take_batch(&mut journal.states);
        let is_last_batch = journal.states.is_empty();

        // The downtime counts against the leases only if clients had another node to move to.
        let downtime = if self.others_serve() {
            Some(self.time_since(now, written_at))
        } else {
            None
        };
        let highest_rank = self.steady_time(now.tick + limits::STEADY_SKEW_MILLIS);
        for mut state in batch {
            // A node without a disk may have begun the steady clock anew. A stored publication must
            // not outrank the clients that came since.
            if let Some(publication) = &mut state.publication
                && publication.rank > highest_rank
            {
                publication.rerank(SteadyTime::default());
            }
            self.restore_state(now, state, downtime);
        }

        if is_last_batch {
            for member in &mut self.members.all {
                member.progress.next_digest = now.tick;
            }
            if let Some(loading) = &mut self.loading {
                loading.journal = None;
            }
        }
    }

    /// A lower bound for the age of the journal, in milliseconds. It comes from the steady clock,
    /// unless that has jumped because all nodes restarted. Then it comes from the hybrid clock,
    /// less the jump that a restart causes there.
    fn time_since(&self, now: Now, at: JournalTime) -> Millis {
        let hybrid = self.time(now).saturating_sub(at.hybrid);
        let steady = self
            .steady_time(now.tick)
            .since(at.steady)
            .filter(|steady| *steady <= hybrid + limits::CEILING_AHEAD_MILLIS);
        steady.unwrap_or(hybrid.saturating_sub(limits::CEILING_AHEAD_MILLIS))
    }

    /// When loading can end if nothing else arrives: at once if the digests of all members have
    /// matched, after a short wait if the remaining members can be left out, and otherwise at the
    /// limit. None if the node serves, waits to be admitted, or may not connect to the others yet.
    pub(super) fn loading_due(&self) -> Option<Tick> {
        const AT_ONCE: Tick = Tick(0);

        let loading = self.loading.as_ref()?;
        if let Some(journal) = &loading.journal
            && journal.is_replaying
        {
            // The next batch of the journal is due.
            return Some(AT_ONCE);
        }
        if !loading.is_dialing {
            return None;
        }

        let time_limit = loading.until?;
        if self.members.is_list_incomplete() {
            // A member does not send the publications of another owner that is reachable. So this
            // node still lacks the publications of the members that it does not know yet.
            return Some(time_limit);
        }

        let mut due = AT_ONCE;
        for member in &self.members.all {
            if member.replicas_verified.is_some() {
                continue;
            }
            if !self.members.can_serve_without(member) {
                return Some(time_limit);
            }
            // The member is unreachable, but may be starting too, so wait for the grace period.
            due = loading.grace_until.min(time_limit);
        }
        Some(due)
    }
}

/// Removes the next batch from the end of `states`. The node restores a batch while it holds its
/// lock, so the batch must be small. One publication can have very many instances, so both the
/// number and the total size of the publications are limited.
fn take_batch(states: &mut Vec<PublicationState>) -> Vec<PublicationState> {
    let earliest = states.len().saturating_sub(limits::JOURNAL_BATCH);
    let mut start = states.len();
    let mut size_units = 0;
    while start > earliest && size_units < limits::SYNC_INSTANCES {
        start -= 1;
        if let Some(publication) = &states[start].publication {
            size_units += publication.content.size_units();
        }
    }
    states.split_off(start)
}
