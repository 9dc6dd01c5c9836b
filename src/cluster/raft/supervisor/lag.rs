//! Finds out that a node answers, but does not keep up with the log.

use roster_model::{Millis, Tick};

/// A node lags if it needs longer than this for an entry that another member has applied.
const MAX_LAG_MILLIS: Millis = 5_000;
/// A node is stuck if it is behind and applies nothing for this long. A snapshot shows no progress
/// until it has arrived, so this leaves time for a transfer.
const MAX_STANDSTILL_MILLIS: Millis = 60_000;

/// Measures lag in time. A number of entries says little: a busy node is always many behind, and
/// one missing entry can be an outdated config.
#[derive(Default)]
pub(super) struct LagTracker {
    /// A log index that this node has yet to apply, and when another member had applied it.
    target: Option<(u64, Tick)>,
    /// The applied index while this node is behind, and since when it has not changed.
    progress: Option<(u64, Tick)>,
    is_lagging: bool,
}

impl LagTracker {
    /// Records the index that this node has `applied`, and the `newest` one of the other members.
    pub(super) fn observe(&mut self, now: Tick, applied: u64, newest: u64) {
        if applied >= newest {
            *self = Self::default();
            return;
        }
        if self.progress.is_none_or(|(index, _)| index != applied) {
            self.progress = Some((applied, now));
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

    /// Whether this node is seconds behind. That is normal after a burst of writes.
    pub(super) fn is_lagging(&self) -> bool {
        self.is_lagging
    }

    /// Whether this node is behind, and is not catching up.
    pub(super) fn is_stuck(&self, now: Tick) -> bool {
        self.progress
            .is_some_and(|(_, since)| now.since(since) >= MAX_STANDSTILL_MILLIS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds at which `holds` is true, given the applied and the newest index at each second.
    fn seconds(holds: fn(&LagTracker, Tick) -> bool, indexes: fn(u64) -> (u64, u64)) -> Vec<u64> {
        let mut tracker = LagTracker::default();
        Vec::from_iter((0..200).filter(|second| {
            let (now, (applied, newest)) = (Tick(second * 1_000), indexes(*second));
            tracker.observe(now, applied, newest);
            holds(&tracker, now)
        }))
    }

    #[test]
    fn lag_is_measured_in_time() {
        let lagging = |indexes| seconds(|tracker, _| tracker.is_lagging(), indexes);

        assert!(lagging(|second| (second * 9_000, (second + 2) * 9_000)).is_empty());
        assert_eq!(lagging(|second| (u64::from(second >= 8), 1)), [5, 6, 7]);
        assert_eq!(
            lagging(|second| (second, second + 7)),
            Vec::from_iter(5..200)
        );
    }

    #[test]
    fn a_node_is_stuck_only_while_it_is_behind_without_progress() {
        let stuck = |indexes| seconds(LagTracker::is_stuck, indexes);

        assert!(stuck(|_| (7, 7)).is_empty());
        assert!(stuck(|second| (second / 50, 1_000)).is_empty());
        assert!(stuck(|second| (7, 7 + u64::from(second >= 150))).is_empty());
        assert_eq!(
            stuck(|second| (second / 63, 2)),
            [60, 61, 62, 123, 124, 125]
        );
    }
}
