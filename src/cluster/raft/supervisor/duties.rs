//! When the leader does the work that nobody asks for. `members/` has that work itself.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;

use super::{agenda::Agenda, messages::Action};

/// Work that only the leader can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Duty {
    /// Gives a new cluster the newest cluster version that all members understand.
    RaiseFirstVersion,
    /// Finishes a change of the voters that was left half done.
    LeaveJointConfiguration,
    /// Evicts the non-voters that no member has reached for long.
    EvictDeadNonVoters,
}

impl Duty {
    /// The pause before the first attempt, and the pause between two attempts.
    fn pauses(self) -> (Duration, Duration) {
        match self {
            Self::RaiseFirstVersion | Self::EvictDeadNonVoters => {
                (Duration::ZERO, Duration::from_secs(2))
            }
            // Normal changes pass through a joint configuration too, and end within that time.
            Self::LeaveJointConfiguration => (Duration::from_secs(1), Duration::from_secs(1)),
        }
    }
}

/// When each duty that is needed is attempted next. `None` while an attempt is under way.
#[derive(Default)]
pub(super) struct Duties(BTreeMap<Duty, Option<Instant>>);

impl Duties {
    /// Attempts a duty for as long as it `is_needed`, one attempt at a time.
    pub(super) fn poll(&mut self, agenda: &mut Agenda, duty: Duty, is_needed: bool) {
        let (delay, _) = duty.pauses();
        let next_attempt = self.0.entry(duty).or_insert(Some(agenda.now + delay));
        let Some(at) = *next_attempt else {
            return;
        };

        if !is_needed {
            self.0.remove(&duty);
        } else if agenda.is_due(at) {
            *next_attempt = None;
            agenda.perform(Action::Lead(duty));
        }
    }

    pub(super) fn end_attempt(&mut self, now: Instant, duty: Duty) {
        let (_, pause) = duty.pauses();
        self.0.insert(duty, Some(now + pause));
    }
}
