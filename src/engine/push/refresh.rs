//! Pushes an unchanged list again, with a later stamp.
//!
//! An SDK ignores a list whose stamp is below that of its last one, and acknowledges it all the
//! same. That happens when it comes from a node whose hybrid clock is ahead, and this node has not
//! heard that clock. Without a refresh, the subscriber would keep its old list until the service
//! changes.
//!
//! While a member is absent, each new subscription is refreshed once, which covers the usual lead
//! of a clock. Only those that were made soon after the member was lost are refreshed again. So a
//! dead member costs one push for each later subscription, however long it stays dead.

use roster_model::{Millis, Tick, limits};

use crate::{
    push::{PushEngine, PushTask, throttle::Burst},
    registry::{ClientNo, ServiceNo, Topic},
    task::DelayedTasks,
};

/// How far a restart of a node moves the hybrid clock ahead at most.
const RESTART_LEAD_MILLIS: Millis = 10_000;
/// How far the hybrid clock of an unreachable member is usually ahead at most.
const CLOCK_LEAD_MILLIS: Millis = 3 * RESTART_LEAD_MILLIS;

/// The planned refresh of one subscription.
#[derive(Clone, Copy, Debug)]
pub(super) struct Refresh {
    /// When the client subscribed.
    subscribed: Tick,
    /// The time since the previous list. It doubles when the refresh is repeated.
    delay: Millis,
}

/// The subscriptions that get their list again.
#[derive(Debug, Default)]
pub(super) struct Refreshes {
    /// Refreshes of single subscriptions.
    pub(super) planned: DelayedTasks<(Topic, ClientNo), Refresh>,
    /// The next subscription, while all subscriptions are being refreshed after a jump of the
    /// clock.
    cursor: Option<(Topic, ClientNo)>,
}

impl Refreshes {
    /// When the next refresh is due: at once while all subscriptions are being refreshed.
    pub(super) fn next_due(&self) -> Option<Tick> {
        self.cursor
            .map(|_| Tick(0))
            .or_else(|| self.planned.next_due())
    }

    /// Schedules the refresh of a subscription after its delay, unless an earlier one is scheduled.
    /// If the client has subscribed before, the first time counts, because that is when it came
    /// from another node.
    fn plan(&mut self, now: Tick, subscription: (Topic, ClientNo), refresh: Refresh) {
        self.planned.merge(
            subscription,
            refresh,
            now + refresh.delay,
            |planned, later| planned.delay = later.delay,
        );
    }

    /// Takes the next subscription whose refresh is due. While the member that its client may have
    /// come from is absent, nobody knows how far that clock is ahead. So the refresh is repeated
    /// with backoff, up to the greatest lead that a node follows.
    fn pop_due(
        &mut self,
        now: Tick,
        may_be_from_absent: impl Fn(Tick) -> bool,
    ) -> Option<(Topic, ClientNo)> {
        let (subscription, refresh) = self.planned.pop_due(now)?;
        if refresh.delay < limits::FOLLOWED_MILLIS && may_be_from_absent(refresh.subscribed) {
            self.plan(
                now,
                subscription,
                Refresh {
                    delay: 2 * refresh.delay,
                    ..refresh
                },
            );
        }
        Some(subscription)
    }
}

impl PushEngine {
    /// Schedules a second push for a client that subscribed while a member was unreachable. The
    /// client may have a later timestamp from that member, and so have ignored this node's list.
    pub(crate) fn plan_refresh(&mut self, now: Tick, service: ServiceNo, client: ClientNo) {
        self.refreshes.plan(
            now,
            (Topic::Service(service), client),
            Refresh {
                subscribed: now,
                delay: CLOCK_LEAD_MILLIS,
            },
        );
    }

    /// Handles a jump of the hybrid clock `by` milliseconds forward. If that is more than two
    /// restarts explain, schedules all lists to be pushed again, because subscribers may have
    /// ignored their timestamps as too old.
    pub(crate) fn clock_jumped(&mut self, by: Millis) {
        if by > 2 * RESTART_LEAD_MILLIS {
            self.refreshes.cursor = self.deliveries.keys().next().copied();
        }
    }

    /// Schedules pushes for one batch of the subscriptions whose refresh is due, even if their
    /// lists are unchanged. `may_be_from_absent` says whether a client that subscribed at a given
    /// time may have come from a member that is still absent.
    pub(crate) fn refresh_some(&mut self, now: Tick, may_be_from_absent: impl Fn(Tick) -> bool) {
        for _ in 0..limits::PUSHES_PER_POLL {
            let next = self.advance_refresh_cursor();
            let Some((topic, client)) =
                next.or_else(|| self.refreshes.pop_due(now, &may_be_from_absent))
            else {
                return;
            };

            self.end_in_flight(topic, client);
            if let Some(delivery) = self.deliveries.get_mut(&(topic, client)) {
                delivery.forget_content();
            }
            self.schedule(PushTask::Subscriber(topic, client), Burst::at(now), now);
        }
    }

    /// The next subscription of the refresh that follows a jump of the clock. `None` at its end.
    fn advance_refresh_cursor(&mut self) -> Option<(Topic, ClientNo)> {
        let cursor = self.refreshes.cursor.take()?;
        let mut rest = self.deliveries.range(cursor..).map(|(key, _)| *key);
        let (topic, client) = rest.next()?;
        // Configs sort behind all services, and have no stamps.
        if let Topic::Config(_) = topic {
            return None;
        }

        self.refreshes.cursor = rest.next();
        Some((topic, client))
    }
}

#[cfg(test)]
mod tests {
    use roster_model::Tick;

    use crate::push::tests::Scene;

    /// The last node of the subscriber was more than a minute ahead, and never came back.
    #[test]
    fn a_list_is_pushed_again_with_backoff_until_the_absent_member_is_heard() {
        let mut scene = Scene::settled();
        let (service, client) = scene.numbers("b", "s");
        let start = scene.now;
        scene.engine.plan_refresh(start, service, client);
        let mut seconds = Vec::new();
        while let Some(due) = scene.engine.refreshes.next_due() {
            scene.now = due;
            scene.engine.refresh_some(due, |subscribed| {
                subscribed == start && due <= Tick(start.0 + 300_000)
            });
            seconds.extend(
                scene
                    .acknowledge_all(1_000)
                    .iter()
                    .map(|_| due.since(start) / 1_000),
            );
        }
        assert_eq!(seconds, [30, 90, 210, 450]);
    }
}
