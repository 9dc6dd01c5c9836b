//! What clients observe. They know nothing about faults, and leave the verdict to the judge.

use super::Period;
use crate::{incident::Sighting, promise::Deadline};

/// Something that may break a promise.
pub(crate) enum Observation {
    Delay(Delay),
    Ghost(Ghost),
    Absence(Absence),
    /// A node has become a new Raft member at some time in this period.
    Rejoin {
        node: usize,
        period: Period,
    },
}

/// The time that a write or a push took.
#[derive(Clone)]
pub(crate) struct Delay {
    pub deadline: Deadline,
    pub period: Period,
    /// The node that got the write.
    pub source: usize,
    /// The node of the subscriber. For a write it is the source.
    pub node: usize,
    /// False if the wait ended without a result, for example because the run ended.
    pub is_done: bool,
    /// Names the write or the change, as in `publishing a config at node 1`.
    pub what: String,
}

/// How and when a provider has ended.
#[derive(Clone, Copy)]
pub(crate) struct Death {
    pub deadline: Deadline,
    pub at: f64,
    /// The node of its connection. `None` over HTTP, where any node may be responsible.
    pub owner: Option<usize>,
}

impl Death {
    pub(super) fn may_belong_to(self, node: usize) -> bool {
        self.owner.is_none_or(|owner| owner == node)
    }
}

/// A subscriber holds a list with a dead provider, or operators still see a frozen one.
pub(crate) struct Ghost {
    pub death: Death,
    pub at: f64,
    pub sighting: Sighting,
}

/// A subscriber holds a list in which a living provider is missing or unhealthy.
pub(crate) struct Absence {
    pub at: f64,
    pub sighting: Sighting,
    /// True if the instance is listed, but unhealthy.
    pub is_listed: bool,
    /// The node of the provider's last connection. `None` over HTTP.
    pub owner: Option<usize>,
    /// When a node last acknowledged a registration or a heartbeat of the provider.
    pub last_contact: f64,
}
