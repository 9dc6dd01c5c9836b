//! Pushes an unchanged list again, with a later stamp.
//!
//! An SDK ignores a list whose stamp is below that of its last one, and acknowledges it all the same. That happens when it comes
//! from a node whose hybrid clock is ahead, and this node has not heard that clock. Without a refresh, the subscriber would keep
//! its old list until the service changes.

use crate::{
    engine::{
        push::{PushEngine, PushTask, pace::Burst},
        registry::{ClientNo, ServiceNo, Topic},
        task::DelayedTasks,
    },
    model::{Millis, Tick, limits},
};

/// How far a restart of a node moves the hybrid clock ahead at most.
const RESTART_LEAD_MILLIS: Millis = 10_000;
/// How far an unheard clock is usually ahead at most.
const CLOCK_LEAD_MILLIS: Millis = 3 * RESTART_LEAD_MILLIS;

/// The subscriptions that get their list again.
#[derive(Debug, Default)]
pub(super) struct Refreshes {
    pub(super) planned: DelayedTasks<(Topic, ClientNo), ()>,
    /// All subscriptions from this one on.
    cursor: Option<(Topic, ClientNo)>,
}

impl Refreshes {
    pub(super) fn next_due(&self) -> Option<Tick> {
        self.cursor.map(|_| Tick(0)).or_else(|| self.planned.next_due())
    }
}

impl PushEngine {
    /// A client subscribed while this node did not hear all members. It gets the list again when the usual lead has passed.
    pub(crate) fn plan_refresh(&mut self, now: Tick, service: ServiceNo, client: ClientNo) {
        self.refreshes.planned.add((Topic::Service(service), client), (), now + CLOCK_LEAD_MILLIS);
    }

    /// The hybrid clock jumped forward. If that is more than two restarts explain, all lists are pushed again.
    pub(crate) fn clock_jumped(&mut self, by: Millis) {
        if by > 2 * RESTART_LEAD_MILLIS {
            self.refreshes.cursor = self.deliveries.keys().next().copied();
        }
    }

    /// Marks some of the subscriptions whose refresh is due.
    pub(super) fn refresh_some(&mut self, now: Tick) {
        for _ in 0..limits::PUSHES_PER_POLL {
            let next = self.refreshes.cursor.take().and_then(|cursor| {
                let mut rest = self.deliveries.range(cursor..).map(|(key, _)| *key);
                let next = rest.next().filter(|(topic, _)| matches!(topic, Topic::Service(_)))?;
                self.refreshes.cursor = rest.next();
                Some(next)
            });
            let Some((topic, client)) = next.or_else(|| Some(self.refreshes.planned.pop_due(now)?.0)) else { return };
            self.end_in_flight(topic, client);
            self.deliveries.entry((topic, client)).and_modify(|delivery| delivery.forget_content());
            self.marks.add(PushTask::Subscriber(topic, client), Burst::at(now), now);
        }
    }
}
