//! What a node does before it serves: it learns what the others know, and brings back what it kept of its earlier life.

use crate::{
    engine::{
        distro::{Judgement, ToKeep, lease},
        membership::Member,
        node::{Node, Output},
    },
    model::{Millis, Now, PublicationState, SteadyTime, Tick, limits},
    wire::peer::Phase,
};

/// The state of a node that does not serve yet.
#[derive(Debug)]
pub(super) struct Loading {
    /// When it serves at the latest. None for a node that is to join a cluster, until the others let it in.
    pub(super) until: Option<Tick>,
    /// Until when a member that cannot be reached may be about to start as well.
    patience: Tick,
    /// None once all was taken. Digests wait for that: no member may believe before that it has everything of this node.
    kept: Option<Kept>,
}

/// What a node kept of its earlier life.
#[derive(Debug)]
struct Kept {
    /// Hybrid time when it was kept.
    at: Millis,
    states: Vec<PublicationState>,
    /// Whether it is being taken, some at a time.
    decided: bool,
}

impl Loading {
    pub(super) fn new(until: Option<Tick>, now: Tick) -> Self {
        Self { until, patience: now, kept: None }
    }
}

impl Node {
    /// Takes some of what this node kept of its earlier life. In a cluster it counts only if nobody knows better.
    pub(super) fn restore(&mut self, now: Now, at: Millis, mut states: Vec<PublicationState>) {
        for lease in states.iter_mut().filter_map(|state| state.lease.as_mut()) {
            *lease = lease.saturating_sub(at);
        }
        match &mut self.loading {
            Some(loading) => {
                let kept = loading.kept.get_or_insert(Kept { at, states: Vec::new(), decided: false });
                kept.states.extend(states);
                loading.patience = now.tick + limits::TOGETHER_MILLIS;
            }
            None => self.revive(now, &states),
        }
    }

    /// Some of what this node must keep for a later life.
    pub(super) fn changes_to_keep(&mut self, now: Now, all: bool) -> ToKeep {
        let at = self.clock.lock().now(now);
        self.distro.changes_to_keep((now.tick, at), all, self.members.cluster(), &self.registry)
    }

    fn revive(&mut self, now: Now, states: &[PublicationState]) {
        for state in states {
            if self.distro.judge(state, false, &self.registry) == Judgement::Newer {
                self.learn(now, state);
            }
            // Also what a member has told this node. That member may not have told another one that starts now.
            self.tell(now.tick, &state.id, |_| true);
        }
    }

    /// Whether nothing is left of what this node kept.
    pub(super) fn has_taken_kept(&self) -> bool {
        self.loading.as_ref().is_none_or(|loading| loading.kept.is_none())
    }

    /// Serves when all members that can be reached have told what they know, or when it took too long.
    pub(super) fn end_loading(&mut self, now: Now) {
        let is_due = |node: &Self| node.loading_due().is_some_and(|due| due <= now.tick);
        if is_due(self) || self.may_take_kept(now.tick) {
            self.take_kept(now);
        }
        if !self.has_taken_kept() || !is_due(self) {
            return;
        }
        self.loading = None;
        if self.members.phase == Phase::Loading {
            self.members.phase = Phase::Serving;
            self.follow_members(now);
            self.outputs.push(Output::Loaded);
        }
    }

    /// Whether this node can take what it kept: all who serve have told what they know, and the others were met. So nodes that
    /// start together serve with what all of them kept.
    fn may_take_kept(&self, now: Tick) -> bool {
        let Some(Loading { patience, kept: Some(kept), .. }) = &self.loading else { return false };
        let is_met = |member: &Member| match member.peer.phase {
            Phase::Serving => member.has_all.is_some() || now >= *patience && self.members.can_do_without(member),
            Phase::Loading | Phase::Leaving => member.heard.is_some() || now >= *patience && member.is_away(),
        };
        kept.decided || self.members.all.iter().all(is_met)
    }

    /// Takes some of what this node kept. If other nodes serve, its clients could go there. Those that did not within their
    /// lease are gone.
    fn take_kept(&mut self, now: Now) {
        let Some(kept) = self.loading.as_mut().and_then(|loading| loading.kept.as_mut()) else { return };
        kept.decided = true;
        let left = kept.states.len().saturating_sub(limits::KEPT_PER_READ);
        let (at, mut some) = (kept.at, kept.states.split_off(left));
        if self.members.all.iter().any(|member| member.peer.phase == Phase::Serving) {
            let away = self.clock.lock().now(now).saturating_sub(at);
            some.retain_mut(|state| {
                let lease = lease(&state.attributes);
                let left = (lease + limits::KEPT_SLACK_MILLIS).saturating_sub(away).min(lease);
                state.lease = Some(left);
                left > 0
            });
        }
        // A node without a disk may have begun the steady clock anew. What is stored must not outrank the clients that came since.
        let steady = self.steady_time(now.tick + limits::STEADY_SKEW_MILLIS);
        for publication in
            some.iter_mut().filter_map(|state| state.publication.as_mut()).filter(|one| one.rank > steady)
        {
            publication.rank = SteadyTime::default();
        }
        self.revive(now, &some);
        if left == 0 {
            self.members.all.iter_mut().for_each(|member| member.progress.next_digest = now.tick);
            self.loading.iter_mut().for_each(|loading| loading.kept = None);
        }
    }

    /// When loading goes on or ends as things stand: at once when all members have told what they know, and a little later when
    /// nobody knows more of those that cannot be reached.
    pub(super) fn loading_due(&self) -> Option<Tick> {
        let loading = self.loading.as_ref()?;
        if loading.kept.as_ref().is_some_and(|kept| kept.decided) {
            return Some(Tick(0));
        }
        let until = loading.until?;
        let lacking = self.members.all.iter().filter(|member| member.has_all.is_none());
        let due = lacking.map(|member| if self.members.can_do_without(member) { loading.patience } else { until });
        Some(due.max().unwrap_or_default().min(until))
    }
}
