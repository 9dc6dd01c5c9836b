//! Measures when all subscribers of a service have acknowledged a change.
//!
//! Subscribers that are reached over UDP do not count, because many of them never answer.

use std::collections::BTreeMap;

use roster_model::{EventKind, HybridTime};

use crate::registry::{ClientNo, ServiceNo, Topic};

/// Whether a subscriber has the newest list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Receipt {
    /// It has not acknowledged the list yet.
    Awaited,
    /// It has the list.
    Confirmed,
    /// It left without an ack, or the list is too long for it.
    Missed,
}

/// A service of which some subscribers do not have the newest list.
#[derive(Debug, Default)]
struct UnackedService {
    /// The subscribers that needed a push. Each counts once, however many lists it gets while
    /// another subscriber is late.
    receipts: BTreeMap<ClientNo, Receipt>,
    /// How many of them are awaited.
    awaited: usize,
    /// The revision that is being pushed to all.
    revision: Option<HybridTime>,
    /// Whether the fan-out has not reached all subscribers yet.
    is_fanning_out: bool,
    /// Whether an event says that acks are awaited.
    is_announced: bool,
}

/// All services of which some subscribers do not have the newest list.
#[derive(Debug, Default)]
pub(super) struct UnackedServices {
    all: BTreeMap<ServiceNo, UnackedService>,
    /// The `Pushed` and `Acknowledged` events that wait to be passed to the flight recorder.
    pub(super) events: Vec<(ServiceNo, EventKind)>,
}

impl UnackedServices {
    /// Starts tracking the acks for a push of `revision` to all subscribers, so that the flight
    /// recorder can tell when all have it. If an earlier push is still tracked, its measurement
    /// goes on with the new revision.
    pub(super) fn begin(&mut self, service: ServiceNo, revision: HybridTime) {
        let unacked = self.all.entry(service).or_default();
        if unacked.revision.is_none() {
            // Receipts that are already settled belong to the first lists of new subscribers, not
            // to this change.
            unacked
                .receipts
                .retain(|_, receipt| *receipt == Receipt::Awaited);
        }
        unacked.revision = Some(revision);
        unacked.is_fanning_out = true;
    }

    /// Records that the fan-out has reached all subscribers. Emits `Pushed` once if acks are
    /// outstanding, and otherwise finishes the measurement.
    pub(super) fn end(&mut self, service: ServiceNo) {
        let Some(unacked) = self.all.get_mut(&service) else {
            return;
        };
        unacked.is_fanning_out = false;
        if unacked.awaited > 0
            && !std::mem::replace(&mut unacked.is_announced, true)
            && let Some(revision) = unacked.revision
        {
            self.events.push((service, EventKind::Pushed { revision }));
        }
        self.finish(service);
    }

    /// Records whether a subscriber's ack for the newest list of a service is awaited, confirmed or
    /// missed. When no ack is outstanding and the fan-out is over, the flight recorder gets the
    /// `Acknowledged` event.
    pub(super) fn set_receipt(&mut self, service: ServiceNo, client: ClientNo, receipt: Receipt) {
        let unacked = self.all.entry(service).or_default();
        unacked.awaited += usize::from(receipt == Receipt::Awaited);
        unacked.awaited -=
            usize::from(unacked.receipts.insert(client, receipt) == Some(Receipt::Awaited));
        if unacked.awaited == 0 {
            self.finish(service);
        }
    }

    /// Stores the final `receipt` of a subscriber whose ack is awaited, which may finish the
    /// measurement. Does nothing for other subscribers, or for configs.
    pub(super) fn settle(&mut self, topic: Topic, client: ClientNo, receipt: Receipt) {
        if let Topic::Service(service) = topic
            && self
                .all
                .get(&service)
                .and_then(|unacked| unacked.receipts.get(&client))
                == Some(&Receipt::Awaited)
        {
            self.set_receipt(service, client, receipt);
        }
    }

    /// Emits the `Acknowledged` event of a service and stops tracking it, unless acks are
    /// outstanding or its fan-out is in progress.
    fn finish(&mut self, service: ServiceNo) {
        let Some(unacked) = self.all.get(&service) else {
            return;
        };
        if unacked.awaited > 0 || unacked.is_fanning_out {
            return;
        }

        if let Some(revision) = unacked.revision
            && !unacked.receipts.is_empty()
        {
            let missed = unacked
                .receipts
                .values()
                .filter(|receipt| **receipt == Receipt::Missed)
                .count() as u32;
            let subscribers = unacked.receipts.len() as u32 - missed;
            self.events.push((
                service,
                EventKind::Acknowledged {
                    revision,
                    subscribers,
                    missed,
                },
            ));
        }
        self.all.remove(&service);
    }

    /// Forgets a removed service, whose number may be reused.
    pub(super) fn forget(&mut self, service: ServiceNo) {
        self.all.remove(&service);
        self.events.retain(|(of, _)| *of != service);
    }

    /// Panics unless each service's count of awaited acks equals its awaited clients that still
    /// subscribe.
    pub(super) fn assert_invariants(&self, subscribes: impl Fn(ServiceNo, ClientNo) -> bool) {
        for (service, unacked) in &self.all {
            let awaited = unacked
                .receipts
                .iter()
                .filter(|(_, receipt)| **receipt == Receipt::Awaited);
            let count = awaited
                .filter(|(client, _)| subscribes(*service, **client))
                .count();
            assert_eq!(count, unacked.awaited, "late subscribers are counted");
        }
    }
}
