//! The time after a restore or a recovery in which clients register their instances again.
//!
//! The restored node waits for one lease. Its heartbeats carry the time that is left, so the nodes
//! that join it wait until the same moment. A node waits at most once in an incarnation, so members
//! cannot prolong each other's wait.

use roster_model::{Millis, Tick};
use roster_wire::peer::{Heartbeat, Phase};

use crate::distro::LeaseSettings;

/// Whether this node waits for the ephemeral instances that its cluster has lost.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RegistrationWait {
    /// The node knows of no restore.
    #[default]
    NotNeeded,
    /// The node was restored. The wait begins when it has finished loading.
    Pending,
    /// The node waits until then.
    Until(Tick),
    /// The clients have had their time.
    Over,
}

impl RegistrationWait {
    /// Begins or ends the wait if that is due. `lease` is its length.
    pub(crate) fn advance(&mut self, now: Tick, is_restored: bool, phase: Phase, lease: Millis) {
        if is_restored && *self == Self::NotNeeded {
            *self = Self::Pending;
        }
        match *self {
            Self::Pending if phase != Phase::Loading => *self = Self::Until(now + lease),
            Self::Until(end) if end <= now => *self = Self::Over,
            _ => {}
        }
    }

    /// Joins the wait of the member that has sent `heartbeat`.
    pub(super) fn follow(&mut self, now: Tick, heartbeat: &Heartbeat) {
        let left = heartbeat.registration_wait.min(LeaseSettings::MAX_MILLIS);
        let is_ready = heartbeat.health.as_ref().is_some_and(|own| own.is_ready);
        match *self {
            Self::NotNeeded | Self::Pending if left > 0 => *self = Self::Until(now + left),
            // This node was stopped during its wait, and the others have finished it.
            Self::Pending if is_ready => *self = Self::Over,
            _ => {}
        }
    }

    /// Whether instances may still be missing.
    pub(crate) fn is_active(self) -> bool {
        matches!(self, Self::Pending | Self::Until(_))
    }

    /// When the wait ends, if it is running.
    pub(crate) fn end(self) -> Option<Tick> {
        match self {
            Self::Until(end) => Some(end),
            Self::NotNeeded | Self::Pending | Self::Over => None,
        }
    }

    /// The time that is left, for heartbeats.
    pub(super) fn left(self, now: Tick) -> Millis {
        self.end().map_or(0, |end| end.since(now))
    }
}
