//! What the supervisor has decided to do, and what it waits for.

use std::time::Duration;

use tokio::time::Instant;

use super::{facts::MemberFacts, messages::Action};
use crate::raft::settings::Jitter;

/// Collects the actions of the rules. A rule asks the agenda whether its time has come, and so
/// cannot wait for something without being polled again when that happens.
pub(super) struct Agenda {
    pub(super) now: Instant,
    pub(super) actions: Vec<Action>,
    /// The earliest time that a rule has asked for in vain.
    pub(super) deadline: Option<Instant>,
    /// The lowest log index that a rule has asked for in vain.
    pub(super) awaited_index: Option<u64>,
    jitter: Jitter,
}

impl Agenda {
    pub(super) fn new(now: Instant, jitter: Jitter) -> Self {
        Self {
            now,
            actions: Vec::new(),
            deadline: Some(now),
            awaited_index: None,
            jitter,
        }
    }

    pub(super) fn perform(&mut self, action: Action) {
        self.actions.push(action);
    }

    /// Whether the time `at` has come. If not, the supervisor is polled again then.
    pub(super) fn is_due(&mut self, at: Instant) -> bool {
        if at > self.now {
            self.wake_at(at);
        }
        at <= self.now
    }

    pub(super) fn wake_at(&mut self, at: Instant) {
        self.deadline = Some(self.deadline.map_or(at, |earlier| earlier.min(at)));
    }

    /// Whether the registry shows the log entry `index`. If not, the supervisor is polled again
    /// when it does.
    pub(super) fn is_shown(&mut self, facts: &MemberFacts, index: u64) -> bool {
        let is_shown = facts.applied.shown >= index;
        if !is_shown {
            self.wake_when_shown(index);
        }
        is_shown
    }

    pub(super) fn wake_when_shown(&mut self, index: u64) {
        self.awaited_index = Some(self.awaited_index.map_or(index, |other| other.min(index)));
    }

    /// The time after a pause of about this length.
    pub(super) fn after_about(&self, pause: Duration) -> Instant {
        self.now + pause.mul_f64(self.jitter())
    }

    pub(super) fn jitter(&self) -> f64 {
        self.jitter.factor()
    }
}
