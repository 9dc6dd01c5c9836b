//! Finds out when the subscribers on all nodes had acknowledged a change.

use std::{collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use roster_model::{Event, EventKind, HybridTime, Millis, ServiceKey};

use crate::timeline::TimelineEvent;

/// A push to all subscribers begins within this time after a change. One that begins later is about
/// another change.
const PUSHED_WITHIN: Millis = 5_000;

/// What the subscribers know of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckState {
    /// Some have not acknowledged it.
    Pending,
    /// No node waits for an ack any more.
    Done {
        /// Since when.
        at: HybridTime,
        /// How many have the list.
        subscribers: u64,
        /// How many left without an ack, or could not get the list.
        missed: u64,
    },
}

impl AckState {
    /// Combines the states of two nodes. The result is done only if both are.
    fn merge(self, other: Self) -> Self {
        match (self, other) {
            (
                Self::Done {
                    at,
                    subscribers,
                    missed,
                },
                Self::Done {
                    at: then,
                    subscribers: more,
                    missed: too,
                },
            ) => Self::Done {
                at: at.max(then),
                subscribers: subscribers + more,
                missed: missed + too,
            },
            _ => Self::Pending,
        }
    }
}

/// One node waited for the acks of these revisions of a service.
struct AckWait {
    first: HybridTime,
    /// None while it goes on.
    last: Option<HybridTime>,
    ack_state: AckState,
}

/// The waits by node and service, the oldest first.
#[derive(Default)]
pub(super) struct AckWaits(BTreeMap<(CompactString, Option<Arc<ServiceKey>>), Vec<AckWait>>);

impl AckWaits {
    /// Updates the waits for acks with the next event of a node. Returns true if the event is only
    /// about pushes, and so does not belong in the timeline.
    pub(super) fn follow(&mut self, node: &CompactString, event: &Event) -> bool {
        let (revision, last, ack_state) = match event.kind {
            EventKind::Pushed { revision } => (revision, None, AckState::Pending),
            EventKind::Acknowledged {
                revision,
                subscribers,
                missed,
            } => {
                let done = AckState::Done {
                    at: event.at,
                    subscribers: subscribers.into(),
                    missed: missed.into(),
                };
                (revision, Some(revision), done)
            }
            // The end of a wait may never be recorded.
            EventKind::Started | EventKind::Lost(_) => {
                let of_node = self.0.iter_mut().filter(|((of, _), _)| of == node);
                for wait in of_node.filter_map(|(_, waits)| waits.last_mut()) {
                    wait.last.get_or_insert(event.at);
                }
                return false;
            }
            _ => return false,
        };
        let waits = self
            .0
            .entry((node.clone(), event.service.clone()))
            .or_default();
        let open = waits.pop_if(|wait| wait.last.is_none());
        let first = open
            .filter(|_| last.is_some())
            .map_or(revision, |open| open.first);
        waits.push(AckWait {
            first,
            last,
            ack_state,
        });
        true
    }

    /// Whether the subscribers on all nodes have acknowledged the list after an event. `None` if
    /// the event caused no push.
    pub(super) fn ack_state(&self, moment: &TimelineEvent) -> Option<AckState> {
        if moment.address.is_none()
            || matches!(
                moment.kind,
                EventKind::Inherited(_) | EventKind::Held { .. }
            )
        {
            return None;
        }
        let at_node = |(node, noted): &(CompactString, HybridTime)| {
            let waits = self.0.get(&(node.clone(), moment.service.clone()))?;
            let wait = waits
                .iter()
                .find(|wait| wait.last.is_none_or(|last| last >= *noted))?;
            (wait.first.millis() <= noted.millis() + PUSHED_WITHIN).then_some(wait.ack_state)
        };
        moment
            .seen
            .iter()
            .filter_map(at_node)
            .reduce(AckState::merge)
    }
}
