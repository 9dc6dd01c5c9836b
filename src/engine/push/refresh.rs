//! Pushes an unchanged list again, with a later stamp.
//!
//! An SDK ignores a list whose stamp is below that of its last one, and acknowledges it all the same. That happens when
//! it comes from a node whose hybrid clock is ahead, and this node has not heard that clock. Without a refresh, the
//! subscriber would keep its old list until the service changes.

use roster_model::{Millis, Tick, limits};

use crate::{
    push::{PushEngine, PushTask, pace::Burst},
    registry::{ClientNo, ServiceNo, Topic},
    task::DelayedTasks,
};

/// How far a restart of a node moves the hybrid clock ahead at most.
const RESTART_LEAD_MILLIS: Millis = 10_000;
/// How far the hybrid clock of an unreachable member is usually ahead at most.
const CLOCK_LEAD_MILLIS: Millis = 3 * RESTART_LEAD_MILLIS;

/// The subscriptions that get their list again.
#[derive(Debug, Default)]
pub(super) struct Refreshes {
    /// Refreshes of single subscriptions. The value is the delay, which doubles when the refresh is repeated.
    pub(super) planned: DelayedTasks<(Topic, ClientNo), Millis>,
    /// The next subscription, while all subscriptions are being refreshed after a jump of the clock.
    cursor: Option<(Topic, ClientNo)>,
}

impl Refreshes {
    /// When the next refresh is due: at once while all subscriptions are being refreshed.
    pub(super) fn next_due(&self) -> Option<Tick> {
        self.cursor.map(|_| Tick(0)).or_else(|| self.planned.next_due())
    }

    /// Schedules the refresh of a subscription in `delay` milliseconds, unless an earlier one is scheduled.
    fn plan(&mut self, now: Tick, subscription: (Topic, ClientNo), delay: Millis) {
        self.planned.add(subscription, delay, now + delay);
    }

    /// Takes the next subscription whose refresh is due. While a member is unreachable, nobody knows how far its clock
    /// is ahead. So the refresh is repeated with backoff, up to the greatest lead that a node follows.
    fn pop_due(&mut self, now: Tick, hears_all: impl Fn() -> bool) -> Option<(Topic, ClientNo)> {
        let (subscription, delay) = self.planned.pop_due(now)?;
        if !hears_all() && delay < limits::FOLLOWED_MILLIS {
            self.plan(now, subscription, 2 * delay);
        }
        Some(subscription)
    }
}

impl PushEngine {
    /// Schedules a second push for a client that subscribed while a member was unreachable. The client may have a later
    /// timestamp from that member, and so have ignored this node's list.
    pub(crate) fn plan_refresh(&mut self, now: Tick, service: ServiceNo, client: ClientNo) {
        self.refreshes.plan(now, (Topic::Service(service), client), CLOCK_LEAD_MILLIS);
    }

    /// Handles a jump of the hybrid clock `by` milliseconds forward. If that is more than two restarts explain,
    /// schedules all lists to be pushed again, because subscribers may have ignored their timestamps as too old.
    pub(crate) fn clock_jumped(&mut self, by: Millis) {
        if by > 2 * RESTART_LEAD_MILLIS {
            self.refreshes.cursor = self.deliveries.keys().next().copied();
        }
    }

    /// Schedules pushes for one batch of the subscriptions whose refresh is due, even if their lists are unchanged.
    /// `hears_all` says whether all members are reachable.
    pub(crate) fn refresh_some(&mut self, now: Tick, hears_all: impl Fn() -> bool) {
        for _ in 0..limits::PUSHES_PER_POLL {
            let next = self.refreshes.cursor.take().and_then(|cursor| {
                let mut rest = self.deliveries.range(cursor..).map(|(key, _)| *key);
                let next = rest.next().filter(|(topic, _)| matches!(topic, Topic::Service(_)))?;
                self.refreshes.cursor = rest.next();
                Some(next)
            });
            let Some((topic, client)) = next.or_else(|| self.refreshes.pop_due(now, &hears_all)) else { return };
            self.end_in_flight(topic, client);
            self.deliveries.entry((topic, client)).and_modify(|delivery| delivery.forget_content());
            self.schedule(PushTask::Subscriber(topic, client), Burst::at(now), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use roster_model::Tick;

    use crate::push::push_test::Scene;

    /// The last node of the subscriber was more than a minute ahead, and never came back.
    #[test]
    fn a_list_is_pushed_again_with_backoff_until_all_members_are_heard() {
        let mut scene = Scene::settled();
        let (service, client) = scene.numbers("b", "s");
        let start = scene.now;
        scene.engine.plan_refresh(start, service, client);
        let mut seconds = Vec::new();
        while let Some(due) = scene.engine.refreshes.next_due() {
            scene.now = due;
            scene.engine.refresh_some(due, || due > Tick(start.0 + 300_000));
            seconds.extend(scene.acknowledge_all(1_000).iter().map(|_| due.since(start) / 1_000));
        }
        assert_eq!(seconds, [30, 90, 210, 450]);
    }
}
