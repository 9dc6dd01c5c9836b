//! Finds out that a node answers, but does not advance.

use roster_model::{Millis, Tick};

/// A node lags if it needs longer than this for an entry that another member has applied.
const MAX_LAG_MILLIS: Millis = 5_000;

/// Measures lag in time. A number of entries says little: a busy node is always many behind, and
/// one missing entry can be an outdated config.
#[derive(Default)]
pub(crate) struct LagTracker {
    /// A log index that this node has yet to apply, and when another member had applied it.
    target: Option<(u64, Tick)>,
    is_lagging: bool,
}

impl LagTracker {
    /// Records the index that this node has `applied`, and the `newest` one of the other members.
    pub(super) fn observe(&mut self, now: Tick, applied: u64, newest: u64) {
        if applied >= newest {
            *self = Self::default();
            return;
        }

        let (index, since) = *self.target.get_or_insert((newest, now));
        let is_late = now.since(since) >= MAX_LAG_MILLIS;
        if applied >= index {
            // The lag ends only with a target that is reached in time.
            self.is_lagging = is_late;
            self.target = Some((newest, now));
        } else {
            self.is_lagging |= is_late;
        }
    }

    pub(super) fn is_lagging(&self) -> bool {
        self.is_lagging
    }
}
