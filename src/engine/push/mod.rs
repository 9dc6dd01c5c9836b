//! Decides which subscriber gets which list when (Nacos `NamingSubscriberServiceV2Impl` with
//! `PushDelayTask` and `PushExecuteTask`).
//!
//! A change only marks the service. Its state is read when the push is made, so a slow subscriber
//! gets only the newest list. The first change of a quiet service is pushed at once, and later ones
//! merge for a while. Each subscription has at most one push without an ack. A push that fails is
//! repeated until it is acked, replaced or not wanted any more; a UDP push is repeated once. An
//! acked list is not sent again. Lists are encoded outside the node's lock (`encode.rs`).

mod ack_latency;
mod backlog;
mod encode;
mod fan_out;
mod fuzzy_watch;
mod fuzzy_watcher;
mod invariants;
mod large;
mod message;
mod name_log;
mod refresh;
mod retry;
mod settings;
#[cfg(test)]
mod tests;
mod throttle;
mod withheld;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

pub use backlog::{Backlog, BacklogFull};
pub use encode::{EncodeTask, EncodedPushes};
pub(crate) use fuzzy_watch::{FuzzyWatches, WatchedSource};
pub use large::LargeList;
use message::PushAttempt;
pub use message::{FuzzyUpdate, Push, PushContent, PushNo};
use roster_model::{EventKind, HybridTime, Millis, Now, SharedClock, Switches, Tick, limits};
pub use settings::PushSettings;

use crate::{
    push::{
        ack_latency::{Receipt, UnackedServices},
        encode::{ListSource, Recipients},
        fan_out::FanOut,
        large::LargeLists,
        refresh::Refreshes,
        retry::{Delivery, InFlight, Retry},
        throttle::{Burst, PushThrottle},
    },
    registry::{Change, ClientNo, ConfigNo, Registry, ServiceNo, Topic},
    serving::ServingPolicy,
    task::DelayedTasks,
};

/// About how many instances are encoded in the time of one push.
const INSTANCES_PER_PUSH: usize = 8;

/// Counts pushes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PushCounts {
    /// Made.
    pub sent: u64,
    /// Made without an instance.
    pub empty: u64,
    /// Acknowledged.
    pub acked: u64,
    /// The sum of all times from a change to its ack, in milliseconds.
    pub acked_millis: u64,
    /// The longest of these times.
    pub slowest_ack: Millis,
    /// Rejected by the client.
    pub rejected: u64,
    /// Without an ack in time.
    pub timed_out: u64,
    /// Not made, because the subscriber has acked the same list.
    pub unchanged: u64,
    /// Not made, because the list is too long for the subscriber.
    pub oversized: u64,
    /// Services with a list that is longer than half the limit of a subscriber.
    pub large_lists: usize,
}

/// A scheduled push of a topic: to all its subscribers, or to one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PushTask {
    All(Topic),
    Subscriber(Topic, ClientNo),
}

/// Why a push was not acknowledged.
#[derive(Clone, Copy, Debug)]
enum PushFailure {
    Rejected,
    TimedOut,
}

/// The subscribers of one topic that get their pushes in one step.
struct PushBatch {
    topic: Topic,
    clients: Vec<ClientNo>,
    /// What one push costs, in pushes of a short list.
    cost_per_push: usize,
    recipients: Recipients,
    /// The state of the service from the previous batch of the same fan-out.
    source: Option<ListSource>,
}

/// Schedules pushes, and tracks each until it is acknowledged.
#[derive(Debug, Default)]
pub(crate) struct PushEngine {
    settings: PushSettings,
    /// How long requests wait at this node. Changes are merged for at least as long, up to the
    /// longest window.
    pub(crate) queue_delay: Millis,
    /// The scheduled pushes, each with the changes that were merged into it.
    scheduled: DelayedTasks<PushTask, Burst>,
    fan_outs: BTreeMap<Topic, FanOut>,
    /// How many [`EncodeTask`]s are not answered yet.
    encode_tasks: usize,
    deliveries: BTreeMap<(Topic, ClientNo), Delivery>,
    /// Pushes without an ack, due at their timeout: at most one of each subscription.
    flights: DelayedTasks<(ClientNo, PushNo), Topic>,
    /// The recipients of unacknowledged UDP pushes, because a UDP ack contains only the number of
    /// the push.
    udp_flights: BTreeMap<PushNo, ClientNo>,
    acks: UnackedServices,
    throttles: BTreeMap<Topic, PushThrottle>,
    large: LargeLists,
    refreshes: Refreshes,
    policy: Arc<ServingPolicy>,
    /// The services whose lists the policy has kept from a subscriber.
    withheld: BTreeSet<ServiceNo>,
    last_number: u64,
    counts: PushCounts,
    /// Whether operators allow pushes. Scheduled pushes wait while this is false.
    enabled: bool,
    /// How long clients may use a list without asking again.
    cache: Millis,
}

impl PushEngine {
    /// A push engine without subscribers, with the default switches.
    pub(crate) fn new(settings: PushSettings) -> Self {
        let switches = Switches::default();
        Self {
            settings,
            enabled: switches.pushes(),
            cache: switches.push_cache(),
            ..Self::default()
        }
    }

    /// Allows or stops pushes, and sets how long clients may use a list without asking again.
    pub(crate) fn switch(&mut self, enabled: bool, cache: Millis) {
        self.enabled = enabled;
        self.cache = cache;
    }

    /// The counters of pushes since the start, and the current number of large lists, for metrics.
    pub(crate) fn counts(&self) -> PushCounts {
        PushCounts {
            large_lists: self.large.services.len(),
            ..self.counts
        }
    }

    /// The number of scheduled pushes. A push to all subscribers counts once, and pushes in flight
    /// do not count.
    pub(crate) fn pending(&self) -> usize {
        self.scheduled.len()
    }

    /// When [`PushEngine::poll`] must run next, for a scheduled push, an ack timeout or a refresh.
    /// Scheduled pushes do not count while pushes are disabled or too many encode tasks are
    /// outstanding.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        let scheduled = self.scheduled.next_due().filter(|_| self.may_push());
        [
            scheduled,
            self.flights.next_due(),
            self.refreshes.next_due(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// Whether pushes are enabled, and not too many encode tasks are outstanding.
    fn may_push(&self) -> bool {
        self.enabled && self.encode_tasks < limits::PUSHES_PER_POLL
    }

    /// Reacts to a change of the registry: schedules pushes, or adds or drops the state of a
    /// subscription.
    pub(crate) fn handle_change(&mut self, now: Tick, change: Change, registry: &Registry) {
        match change {
            Change::ServiceChanged(service) => self.changed(now, Topic::Service(service), registry),
            Change::ConfigChanged(config) => self.changed(now, Topic::Config(config), registry),

            Change::ClientSubscribed {
                service,
                client,
                first,
            } => {
                let by_udp = registry.client(client).id.is_address();
                let retry = if by_udp {
                    Retry::Udp { failed: None }
                } else {
                    Retry::LIST
                };
                self.subscribed(now, Topic::Service(service), client, retry, first);
            }
            // The client says what it has, and is answered what changed. So it needs no first push.
            Change::ClientListens { config, client } => {
                self.subscribed(now, Topic::Config(config), client, Retry::CONFIG, false);
            }
            Change::ClientUnsubscribed { service, client } => {
                self.unsubscribed(Topic::Service(service), client);
            }
            Change::ClientIgnores { config, client } => {
                self.unsubscribed(Topic::Config(config), client);
            }

            Change::ServiceRemoved(service) => {
                self.forget(Topic::Service(service));
                self.acks.forget(service);
                self.large.forget(service);
                self.withheld.remove(&service);
            }
            Change::ConfigForgotten(config) => self.forget(Topic::Config(config)),

            // Selectors compare the labels of the client's own instances, so its lists may change.
            Change::ClientChanged { client, .. } | Change::ClientDeregistered { client, .. } => {
                for service in registry.subscriptions_with_selector(client) {
                    self.schedule(
                        PushTask::Subscriber(Topic::Service(service), client),
                        Burst::at(now),
                        now,
                    );
                }
            }
            Change::ClientConnected
            | Change::ClientDisconnected
            | Change::ClientRegistered
            | Change::ServiceAppeared(_)
            | Change::ServiceDisappeared(_) => {}
        }
    }

    /// Schedules a push of a changed topic to all its subscribers. If a fan-out is in progress, the
    /// change waits for its end.
    fn changed(&mut self, now: Tick, topic: Topic, registry: &Registry) {
        if let Some(fan_out) = self.fan_outs.get_mut(&topic) {
            Burst::at(now).add_to(&mut fan_out.later);
        } else if registry.count_subscribers(topic) > 0 {
            self.schedule(PushTask::All(topic), Burst::at(now), self.due(now, topic));
        }
    }

    /// Schedules a push for the changes in `burst`. If the same task is already scheduled, the two
    /// merge and the earlier time wins.
    fn schedule(&mut self, task: PushTask, burst: Burst, due: Tick) {
        self.scheduled.merge(task, burst, due, Burst::merge);
    }

    /// The subscribers of a topic with their delivery states, by client number. Starts behind
    /// `after`, or at the first for `None`.
    fn subscribers(
        &self,
        topic: Topic,
        after: Option<ClientNo>,
    ) -> impl Iterator<Item = (ClientNo, &Delivery)> {
        let start = after.map_or(Bound::Included((topic, ClientNo::FIRST)), |after| {
            Bound::Excluded((topic, after))
        });
        let found = self
            .deliveries
            .range((start, Bound::Included((topic, ClientNo::LAST))));
        found.map(|((_, client), delivery)| (*client, delivery))
    }

    /// Checks one batch of the subscribers behind `after`, except UDP ones. Returns those that have
    /// acknowledged no revision later than `before`, each with the time of the change in flight to
    /// it, if any. The second value is the next `after`, or `None` at the end.
    pub(crate) fn unacked(
        &self,
        service: ServiceNo,
        before: HybridTime,
        after: Option<ClientNo>,
    ) -> (Vec<(ClientNo, Option<Tick>)>, Option<ClientNo>) {
        let mut late = Vec::new();
        let subscribers = self.subscribers(Topic::Service(service), after);
        for (index, (client, delivery)) in subscribers.enumerate() {
            if !delivery.retry.is_udp() && delivery.acked_revision <= before {
                late.push((client, delivery.in_flight.as_ref().map(|push| push.since)));
            }
            if index + 1 == limits::PUSHES_PER_POLL {
                return (late, Some(client));
            }
        }
        (late, None)
    }

    /// Drops the scheduled push, the throttling and the fan-out of a removed topic, whose number
    /// may be reused.
    fn forget(&mut self, topic: Topic) {
        self.scheduled.remove(PushTask::All(topic));
        self.throttles.remove(&topic);
        self.fan_outs.remove(&topic);
    }

    /// Records that a subscriber got a list with this timestamp, so that later pushes get greater
    /// ones.
    pub(crate) fn record_stamp(&mut self, service: ServiceNo, client: ClientNo, stamp: Millis) {
        if let Some(delivery) = self.deliveries.get_mut(&(Topic::Service(service), client)) {
            delivery.stamp = delivery.stamp.max(stamp);
        }
    }

    /// The timestamp (`lastRefTime`) of the last list for a subscriber, or 0 before the first.
    /// `None` if the client does not subscribe.
    pub(crate) fn last_stamp(&self, service: ServiceNo, client: ClientNo) -> Option<Millis> {
        self.deliveries
            .get(&(Topic::Service(service), client))
            .map(|delivery| delivery.stamp)
    }

    /// When to push a change that happens at `now`: at once, or at the end of the merge window
    /// after the topic's last push.
    fn due(&self, now: Tick, topic: Topic) -> Tick {
        self.throttles
            .get(&topic)
            .map_or(now, |throttle| throttle.due(now))
    }

    /// Creates or resets the delivery state of a subscription. If it is the `first` one of this
    /// client to the topic, also schedules an initial push.
    fn subscribed(&mut self, now: Tick, topic: Topic, client: ClientNo, retry: Retry, first: bool) {
        let delivery = self
            .deliveries
            .entry((topic, client))
            .or_insert_with(|| Delivery::new(retry));
        // The filter may have changed, so what was sent or acknowledged before says nothing about
        // the new list.
        delivery.forget_content();
        self.end_in_flight(topic, client);
        self.acks.settle(topic, client, Receipt::Confirmed);
        if first {
            // Nacos also pushes the list that it has just returned. It waits at least half a
            // window, so that the response comes first. A starting client subscribes to many
            // services in a row. If their pushes are due at the same tick, they leave in one write,
            // and their acks arrive in one read.
            let window = self.settings.window;
            let due = Tick((now + window / 2).0.next_multiple_of(window.max(1)));
            self.schedule(PushTask::Subscriber(topic, client), Burst::at(now), due);
        }
    }

    /// Drops all state of an ended subscription: its push in flight, its scheduled push and its
    /// refresh.
    fn unsubscribed(&mut self, topic: Topic, client: ClientNo) {
        self.end_in_flight(topic, client);
        self.acks.settle(topic, client, Receipt::Missed);
        self.deliveries.remove(&(topic, client));
        self.refreshes.planned.remove((topic, client));
        self.scheduled.remove(PushTask::Subscriber(topic, client));
    }

    /// Takes the events for the flight recorder: which changes were pushed and acknowledged since
    /// the last call.
    pub(crate) fn take_events(&mut self) -> Vec<(ServiceNo, EventKind)> {
        std::mem::take(&mut self.acks.events)
    }

    /// Stops waiting for the ack of a subscription's push in flight, and returns that push.
    fn end_in_flight(&mut self, topic: Topic, client: ClientNo) -> Option<InFlight> {
        let in_flight = self
            .deliveries
            .get_mut(&(topic, client))?
            .in_flight
            .take()?;
        self.flights.remove((client, in_flight.number));
        self.udp_flights.remove(&in_flight.number);
        Some(in_flight)
    }

    /// Allocates a push number for a fuzzy watch notification, so that it collides with no other
    /// push.
    pub(crate) fn take_number(&mut self) -> PushNo {
        self.last_number += 1;
        PushNo(self.last_number)
    }

    /// The client to which the UDP push `number` was sent. A UDP ack contains only that number.
    /// `None` if no such push waits for an ack.
    pub(crate) fn udp_subscriber(&self, number: PushNo) -> Option<ClientNo> {
        self.udp_flights.get(&number).copied()
    }

    /// What the push `number` to a client is about. `None` if it does not wait for an ack.
    pub(crate) fn topic_in_flight(&self, client: ClientNo, number: PushNo) -> Option<Topic> {
        self.flights.get((client, number)).copied()
    }

    /// Handles a client's answer to a push. Without a number (from the Node SDK) it is for the
    /// oldest push to the client. A success releases the changes that waited for it, and a
    /// rejection leads to a retry.
    ///
    /// Returns the milliseconds from the change to the ack. `None` for a rejection, or if no such
    /// push is in flight.
    pub(crate) fn acked(
        &mut self,
        now: Tick,
        client: ClientNo,
        number: Option<PushNo>,
        success: bool,
    ) -> Option<Millis> {
        let flight = match number {
            Some(number) => (client, number),
            // An ack without a number counts for the client's oldest push in flight.
            None => self
                .flights
                .first_in((client, PushNo(0))..=(client, PushNo(u64::MAX)))?,
        };
        let topic = *self.flights.get(flight)?;
        if !success {
            self.counts.rejected += 1;
            self.retry(now, topic, client, PushFailure::Rejected);
            return None;
        }

        let push = self.end_in_flight(topic, client)?;
        let delivery = self.deliveries.get_mut(&(topic, client))?;
        delivery.acknowledge(&push);
        // Changes during the flight need another push. Without any, the client is up to date.
        match delivery.pending.take() {
            Some(burst) => self.schedule(PushTask::Subscriber(topic, client), burst, now),
            None => self.acks.settle(topic, client, Receipt::Confirmed),
        }

        let delay = now.since(push.since);
        self.counts.acked += 1;
        self.counts.acked_millis += delay;
        self.counts.slowest_ack = self.counts.slowest_ack.max(delay);
        Some(delay)
    }

    /// Handles ack timeouts, and one batch of the pushes that are due. Config notifications go to
    /// `out` directly. For services `out` gets encode tasks, whose results return through
    /// [`PushEngine::encoded`].
    pub(crate) fn poll<O>(
        &mut self,
        now: Now,
        registry: &Registry,
        clock: &SharedClock,
        out: &mut Vec<O>,
    ) where
        O: From<EncodeTask> + From<Push>,
    {
        self.retry_overdue(now.tick);

        // Start the pushes that are due, until the budget of this poll is used up.
        let mut cost = 0;
        while self.may_push() && cost < limits::PUSHES_PER_POLL {
            let Some((task, burst)) = self.scheduled.pop_due(now.tick) else {
                break;
            };
            let budget = limits::PUSHES_PER_POLL - cost;
            let Some(batch) = self.next_batch(now.tick, task, burst, budget, registry) else {
                cost += 1;
                continue;
            };

            let PushBatch {
                topic,
                mut clients,
                cost_per_push,
                recipients,
                source,
            } = batch;
            cost += (clients.len() * cost_per_push).max(1);
            clients.retain(|client| self.admit_or_defer(topic, *client, burst));

            match topic {
                // A single subscriber that must wait needs no task. But a fan-out needs one even
                // without clients, because the result continues it.
                Topic::Service(_) if clients.is_empty() && recipients == Recipients::One => {}
                Topic::Service(service) => {
                    let source =
                        source.unwrap_or_else(|| ListSource::new(now, service, registry, clock));
                    let policy = self.policy.clone();
                    let task = EncodeTask::new(source, policy, clients, burst, recipients);
                    cost += task.cost() / INSTANCES_PER_PUSH;
                    self.encode_tasks += 1;
                    out.push(task.into());
                }
                Topic::Config(config) => {
                    for client in clients {
                        if let Some(push) =
                            self.push_config(now.tick, config, client, burst, registry)
                        {
                            out.push(push.into());
                        }
                    }
                    self.finish_batch(now.tick, topic, burst, recipients);
                }
            }
        }
    }

    /// Retries a batch of the pushes whose ack is overdue.
    fn retry_overdue(&mut self, now: Tick) {
        for _ in 0..limits::PUSHES_PER_POLL {
            let Some(((client, _), topic)) = self.flights.pop_due(now) else {
                break;
            };
            self.counts.timed_out += 1;
            self.retry(now, topic, client, PushFailure::TimedOut);
        }
    }

    /// Chooses the subscribers that a due task reaches now, for the cost of about `budget` short
    /// pushes. `None` if they get a later push instead.
    fn next_batch(
        &mut self,
        now: Tick,
        task: PushTask,
        burst: Burst,
        budget: usize,
        registry: &Registry,
    ) -> Option<PushBatch> {
        match task {
            // A push to all subscribers includes this one.
            PushTask::Subscriber(topic, _) if self.is_fan_out_scheduled(topic) => None,
            PushTask::Subscriber(topic, client) => Some(PushBatch {
                topic,
                clients: vec![client],
                cost_per_push: 1,
                recipients: Recipients::One,
                source: None,
            }),
            PushTask::All(topic) => {
                // Begin the fan-out of the topic, or continue it `after` the previous batch. Take
                // as many subscribers as the budget allows. Each costs `cost_per_push`.
                let FanOut {
                    cost_per_push,
                    after,
                    ..
                } = *self.start_or_continue_fan_out(now, topic, burst, registry)?;
                let limit = budget.div_ceil(cost_per_push);
                let clients: Vec<_> = self
                    .subscribers(topic, after)
                    .take(limit)
                    .map(|(client, _)| client)
                    .collect();
                let recipients = if clients.len() < limit {
                    Recipients::FinalBatch
                } else {
                    Recipients::NonFinalBatch
                };

                let fan_out = self.fan_outs.get_mut(&topic).expect("it has begun");
                fan_out.after = clients.last().copied();
                Some(PushBatch {
                    topic,
                    clients,
                    cost_per_push,
                    recipients,
                    source: fan_out.source.take(),
                })
            }
        }
    }

    /// Ends a push that was rejected or timed out, and schedules another after a backoff, unless
    /// the retries are used up. A newer change that waited is pushed in any case, and at once after
    /// a timeout.
    fn retry(&mut self, now: Tick, topic: Topic, client: ClientNo, failure: PushFailure) {
        let Some(push) = self.end_in_flight(topic, client) else {
            return;
        };
        let Some(delivery) = self.deliveries.get_mut(&(topic, client)) else {
            return;
        };
        let pending = delivery.pending.take();
        let backoff = delivery.fail(&self.settings, &push);

        let task = PushTask::Subscriber(topic, client);
        if let Some(burst) = pending {
            // A later change is pushed even if the earlier one is given up. After a timeout it has
            // waited long enough.
            let pause = match failure {
                PushFailure::TimedOut => 0,
                PushFailure::Rejected => backoff.unwrap_or(0),
            };
            self.schedule(task, burst, now + pause);
        } else if let Some(pause) = backoff {
            self.schedule(task, Burst::at(push.since), now + pause);
        }
    }

    /// Whether a subscriber can get a push now: none is in flight, or it uses UDP. If it must
    /// acknowledge one first, this stores `burst` to be pushed afterwards. False if the
    /// subscription has ended.
    fn admit_or_defer(&mut self, topic: Topic, client: ClientNo, burst: Burst) -> bool {
        let Some(delivery) = self.deliveries.get_mut(&(topic, client)) else {
            return false;
        };
        let is_free = delivery.in_flight.is_none() || delivery.retry.is_udp();
        if !is_free {
            burst.add_to(&mut delivery.pending);
        }
        is_free
    }

    /// Builds the notification that a config changed, and starts waiting for its ack. `None` if the
    /// client no longer listens, or has already acknowledged this version.
    fn push_config(
        &mut self,
        now: Tick,
        config: ConfigNo,
        client: ClientNo,
        burst: Burst,
        registry: &Registry,
    ) -> Option<Push> {
        let listened = registry.listened(config);
        let namespace = registry.listener_namespace(config, client)?;

        // The version of a config serves as its fingerprint. Only services have revisions.
        let attempt = self.record_in_flight(
            now,
            Topic::Config(config),
            client,
            listened.version,
            HybridTime::default(),
            burst,
        )?;

        let client = registry.client(client).id.clone();
        Some(Push {
            client,
            number: attempt.number,
            supersedes: attempt.supersedes,
            is_retry: attempt.is_retry,
            content: PushContent::Config {
                key: listened.key.clone(),
                namespace,
            },
        })
    }

    /// Records a push as in flight and starts its ack timeout; the caller builds the message.
    /// Returns its number and that of the previous push. `None` if the subscriber has already
    /// acknowledged the same content.
    fn record_in_flight(
        &mut self,
        now: Tick,
        topic: Topic,
        client: ClientNo,
        fingerprint: u64,
        revision: HybridTime,
        burst: Burst,
    ) -> Option<PushAttempt> {
        let delivery = self.deliveries.get_mut(&(topic, client))?;
        // A client that has this content already needs no push to be at the new revision.
        if delivery.acked_fingerprint == Some(fingerprint) {
            delivery.acked_revision = revision;
            self.counts.unchanged += 1;
            return None;
        }

        self.last_number += 1;
        self.counts.sent += 1;
        let number = PushNo(self.last_number);
        let supersedes = delivery.last.replace(number);

        if delivery.retry.is_udp() {
            self.udp_flights.insert(number, client);
        } else if let Topic::Service(service) = topic {
            self.acks.set_receipt(service, client, Receipt::Awaited);
        }
        delivery.in_flight = Some(InFlight {
            number,
            fingerprint,
            revision,
            since: burst.first,
        });
        self.flights.add(
            (client, number),
            topic,
            now + delivery.retry.ack_timeout(&self.settings),
        );
        Some(PushAttempt {
            number,
            supersedes,
            is_retry: delivery.retry.has_failed(),
        })
    }
}
