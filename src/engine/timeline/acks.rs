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
                    at: other_at,
                    subscribers: other_subscribers,
                    missed: other_missed,
                },
            ) => Self::Done {
                at: at.max(other_at),
                subscribers: subscribers + other_subscribers,
                missed: missed + other_missed,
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

impl AckWait {
    /// Whether the node still waits.
    fn is_open(&self) -> bool {
        self.last.is_none()
    }

    /// Whether the wait is over, and was only about revisions before `time`.
    fn ended_before(&self, time: HybridTime) -> bool {
        self.last.is_some_and(|last| last < time)
    }
}

/// The waits by node and service, the oldest first.
#[derive(Default)]
pub(super) struct AckWaits(BTreeMap<(CompactString, Option<Arc<ServiceKey>>), Vec<AckWait>>);

impl AckWaits {
    /// Updates the waits for acks with the next event of a node. Returns true if the event is only
    /// about pushes, and so does not belong in the timeline.
    pub(super) fn consume_push_event(&mut self, node: &CompactString, event: &Event) -> bool {
        match event.kind {
            // A push begins a wait, which replaces the open one.
            EventKind::Pushed { revision } => {
                let waits = self.waits_mut(node, event);
                waits.pop_if(|wait| wait.is_open());
                waits.push(AckWait {
                    first: revision,
                    last: None,
                    ack_state: AckState::Pending,
                });
                true
            }

            // The acks end the open wait. If they came at once, no push event has opened one.
            EventKind::Acknowledged {
                revision,
                subscribers,
                missed,
            } => {
                let waits = self.waits_mut(node, event);
                let first = match waits.pop_if(|wait| wait.is_open()) {
                    Some(open) => open.first,
                    None => revision,
                };
                let ack_state = AckState::Done {
                    at: event.at,
                    subscribers: subscribers.into(),
                    missed: missed.into(),
                };
                waits.push(AckWait {
                    first,
                    last: Some(revision),
                    ack_state,
                });
                true
            }

            // The node has restarted or dropped events, so the acks of its open waits may never be
            // recorded. End these waits now.
            EventKind::Started | EventKind::Lost(_) => {
                for ((waiting_node, _), waits) in &mut self.0 {
                    if waiting_node == node
                        && let Some(wait) = waits.last_mut()
                    {
                        wait.last.get_or_insert(event.at);
                    }
                }
                false
            }
            _ => false,
        }
    }

    /// The waits of a node for the service of an event.
    fn waits_mut(&mut self, node: &CompactString, event: &Event) -> &mut Vec<AckWait> {
        self.0
            .entry((node.clone(), event.service.clone()))
            .or_default()
    }

    /// Whether the subscribers on all nodes have acknowledged the list after an event. `None` if
    /// the event caused no push.
    pub(super) fn ack_state(&self, moment: &TimelineEvent) -> Option<AckState> {
        // Only changes of an instance count. An inherited override is pushed with its registration,
        // and the start of a lease (`Held`) leaves the list as it is.
        if moment.address.is_none()
            || matches!(
                moment.kind,
                EventKind::Inherited(_) | EventKind::Held { .. }
            )
        {
            return None;
        }

        // At each node, the event belongs to the first wait that did not end before the event,
        // provided that this wait began soon enough.
        let mut states = Vec::new();
        for (node, recorded) in &moment.seen {
            let Some(waits) = self.0.get(&(node.clone(), moment.service.clone())) else {
                continue;
            };
            let wait = waits.iter().find(|wait| !wait.ended_before(*recorded));
            if let Some(wait) = wait
                && wait.first.millis() <= recorded.millis() + PUSHED_WITHIN
            {
                states.push(wait.ack_state);
            }
        }
        states.into_iter().reduce(AckState::merge)
    }
}
