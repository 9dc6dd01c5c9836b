//! Decides which subscriber gets which list when (Nacos `NamingSubscriberServiceV2Impl` with `PushDelayTask` and
//! `PushExecuteTask`).
//!
//! A change only marks the service. Its state is read when the push is made, so a slow subscriber gets only the newest list.
//! The first change of a quiet service is pushed at once, and later ones merge for a while. Each subscription has at most one
//! push without an ack. A push that fails is repeated until it is acked, replaced or not wanted any more; a UDP push is
//! repeated once. An acked list is not sent again. Lists are encoded outside the node's lock (`encode.rs`).

mod ack_latency;
mod backlog;
mod encode;
#[cfg(test)]
mod encode_test;
mod fan_out;
mod fuzzy_watch;
mod fuzzy_watcher;
mod invariants;
mod large;
#[cfg(test)]
mod large_test;
mod message;
mod name_log;
mod pace;
#[cfg(test)]
mod push_test;
mod refresh;
mod retry;
mod settings;
#[cfg(test)]
mod udp_test;

use std::{collections::BTreeMap, ops::Bound};

pub use backlog::{Backlog, BacklogFull};
pub use encode::{EncodeTask, EncodedPushes};
pub(crate) use fuzzy_watch::{FuzzyWatches, WatchedSource};
pub use large::LargeList;
pub use message::{FuzzyUpdate, Push, PushContent, PushNo};
use roster_model::{EventKind, HybridTime, Millis, Now, SharedClock, Switches, Tick, limits};
pub use settings::PushSettings;

use crate::{
    push::{
        ack_latency::{Receipt, UnackedServices},
        encode::{ListSource, Recipients},
        fan_out::FanOut,
        large::LargeLists,
        pace::{Burst, PushPace},
        refresh::Refreshes,
        retry::{Delivery, InFlight, Retry},
    },
    registry::{Change, ClientNo, ConfigNo, Registry, ServiceNo, Topic},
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
    /// Refused by the client.
    pub refused: u64,
    /// Without an ack in time.
    pub timed_out: u64,
    /// Not made, because the subscriber has acked the same list.
    pub unchanged: u64,
    /// Not made, because the list is too long for the subscriber.
    pub oversized: u64,
    /// Services with a list that is longer than half the limit of a subscriber.
    pub large_lists: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum PushTask {
    All(Topic),
    Subscriber(Topic, ClientNo),
}

/// Marks, and pushes without an ack.
#[derive(Debug, Default)]
pub(crate) struct PushEngine {
    settings: PushSettings,
    marks: DelayedTasks<PushTask, Burst>,
    fan_outs: BTreeMap<Topic, FanOut>,
    /// How many [`EncodeTask`]s are not answered yet.
    encode_tasks: usize,
    deliveries: BTreeMap<(Topic, ClientNo), Delivery>,
    /// Pushes without an ack, due at their timeout: at most one of each subscription.
    flights: DelayedTasks<(ClientNo, PushNo), Topic>,
    /// Those over UDP. Their acks contain only the number.
    udp_flights: BTreeMap<PushNo, ClientNo>,
    late: UnackedServices,
    paces: BTreeMap<Topic, PushPace>,
    large: LargeLists,
    refreshes: Refreshes,
    last_number: u64,
    counts: PushCounts,
    /// Whether operators allow pushes. Marks wait meanwhile.
    enabled: bool,
    /// How long clients may use a list without asking again.
    cache: Millis,
}

impl PushEngine {
    /// Without subscribers.
    pub(crate) fn new(settings: PushSettings) -> Self {
        let switches = Switches::default();
        Self { settings, enabled: switches.pushes(), cache: switches.push_cache(), ..Self::default() }
    }

    /// Allows or stops pushes, and sets how long clients may use a list without asking again.
    pub(crate) fn switch(&mut self, enabled: bool, cache: Millis) {
        self.enabled = enabled;
        self.cache = cache;
    }

    /// The counts so far.
    pub(crate) fn counts(&self) -> PushCounts {
        PushCounts { large_lists: self.large.services.len(), ..self.counts }
    }

    /// How many services and subscribers wait for a push.
    pub(crate) fn pending(&self) -> usize {
        self.marks.len()
    }

    /// When [`PushEngine::poll`] has something to do.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        let marks = self.marks.next_due().filter(|_| self.may_push());
        [marks, self.flights.next_due(), self.refreshes.next_due()].into_iter().flatten().min()
    }

    fn may_push(&self) -> bool {
        self.enabled && self.encode_tasks < limits::PUSHES_PER_POLL
    }

    /// Follows a change of the registry.
    pub(crate) fn note(&mut self, now: Tick, change: Change, registry: &Registry) {
        match change {
            Change::ServiceChanged(service) => self.changed(now, Topic::Service(service), registry),
            Change::ConfigChanged(config) => self.changed(now, Topic::Config(config), registry),
            Change::ClientSubscribed { service, client, first } => {
                let by_udp = registry.client(client).id.is_address();
                let retry = if by_udp { Retry::Udp { failed: None } } else { Retry::LIST };
                self.subscribed(now, (Topic::Service(service), client), retry, first);
            }
            // The client says what it has, and is answered what changed. So it needs no first push.
            Change::ClientListens { config, client } => {
                self.subscribed(now, (Topic::Config(config), client), Retry::CONFIG, false);
            }
            Change::ClientUnsubscribed { service, client } => self.unsubscribed(Topic::Service(service), client),
            Change::ClientIgnores { config, client } => self.unsubscribed(Topic::Config(config), client),
            Change::ServiceRemoved(service) => {
                self.forget(Topic::Service(service));
                self.late.forget(service);
                self.large.forget(service);
            }
            Change::ConfigForgotten(config) => self.forget(Topic::Config(config)),
            // What a client publishes has the labels that selectors compare.
            Change::ClientChanged { client, .. } | Change::ClientDeregistered { client, .. } => {
                for service in registry.selecting(client) {
                    self.mark(PushTask::Subscriber(Topic::Service(service), client), Burst::at(now), now);
                }
            }
            Change::ClientConnected
            | Change::ClientDisconnected
            | Change::ClientRegistered
            | Change::ServiceAppeared(_)
            | Change::ServiceDisappeared(_) => {}
        }
    }

    fn changed(&mut self, now: Tick, topic: Topic, registry: &Registry) {
        if let Some(fan_out) = self.fan_outs.get_mut(&topic) {
            Burst::at(now).add_to(&mut fan_out.later);
        } else if registry.count_subscribers(topic) > 0 {
            self.mark(PushTask::All(topic), Burst::at(now), self.due(now, topic));
        }
    }

    /// Plans a push. It merges with one that is planned already.
    fn mark(&mut self, task: PushTask, burst: Burst, due: Tick) {
        self.marks.merge(task, burst, due, Burst::merge);
    }

    /// The subscribers of a topic after `after`.
    fn subscribers(&self, topic: Topic, after: Option<ClientNo>) -> impl Iterator<Item = (ClientNo, &Delivery)> {
        let start = after.map_or(Bound::Included((topic, ClientNo::FIRST)), |after| Bound::Excluded((topic, after)));
        let found = self.deliveries.range((start, Bound::Included((topic, ClientNo::LAST))));
        found.map(|((_, client), delivery)| (*client, delivery))
    }

    /// Checks one page of subscribers, and skips those over UDP. Returns those that have acknowledged no revision after `before`.
    /// Each comes with the time of the change that is in flight to it. The second value is the cursor of the next page.
    pub(crate) fn unacked(
        &self,
        service: ServiceNo,
        before: HybridTime,
        after: Option<ClientNo>,
    ) -> (Vec<(ClientNo, Option<Tick>)>, Option<ClientNo>) {
        let some: Vec<_> = self.subscribers(Topic::Service(service), after).take(limits::PUSHES_PER_POLL).collect();
        let late = some.iter().filter(|(_, delivery)| !delivery.retry.is_udp() && delivery.has <= before);
        let late = late.map(|(client, delivery)| (*client, delivery.in_flight.as_ref().map(|push| push.since)));
        (late.collect(), some.get(limits::PUSHES_PER_POLL - 1).map(|(last, _)| *last))
    }

    fn forget(&mut self, topic: Topic) {
        self.marks.remove(PushTask::All(topic));
        self.paces.remove(&topic);
        self.fan_outs.remove(&topic);
    }

    /// A subscriber got a list with this stamp as a response. Pushes get later ones.
    pub(crate) fn answered(&mut self, service: ServiceNo, client: ClientNo, stamp: Millis) {
        if let Some(delivery) = self.deliveries.get_mut(&(Topic::Service(service), client)) {
            delivery.stamp = delivery.stamp.max(stamp);
        }
    }

    /// The stamp of the last list that a subscriber got.
    pub(crate) fn last_stamp(&self, service: ServiceNo, client: ClientNo) -> Option<Millis> {
        self.deliveries.get(&(Topic::Service(service), client)).map(|delivery| delivery.stamp)
    }

    /// When to push a change that happens at `now`.
    fn due(&self, now: Tick, topic: Topic) -> Tick {
        self.paces.get(&topic).map_or(now, |pace| pace.due(now))
    }

    fn subscribed(&mut self, now: Tick, (topic, client): (Topic, ClientNo), retry: Retry, first: bool) {
        let delivery = self.deliveries.entry((topic, client)).or_insert_with(|| Delivery::new(retry));
        // Another filter: what was sent or acknowledged under the old one says nothing of the new.
        delivery.forget_content();
        self.end_in_flight(topic, client);
        self.late.settle(topic, client, Receipt::Confirmed);
        if first {
            // Nacos also pushes what it just answered; inside the window, so that the answer comes first.
            let due = now + self.settings.window;
            self.mark(PushTask::Subscriber(topic, client), Burst::at(now), due);
        }
    }

    fn unsubscribed(&mut self, topic: Topic, client: ClientNo) {
        self.end_in_flight(topic, client);
        self.late.settle(topic, client, Receipt::Missed);
        self.deliveries.remove(&(topic, client));
        self.refreshes.planned.remove((topic, client));
        self.marks.remove(PushTask::Subscriber(topic, client));
    }

    /// Which changes were pushed and acknowledged since the last call.
    pub(crate) fn take_events(&mut self) -> Vec<(ServiceNo, EventKind)> {
        std::mem::take(&mut self.late.events)
    }

    /// Ends a push without an ack.
    fn end_in_flight(&mut self, topic: Topic, client: ClientNo) -> Option<InFlight> {
        let in_flight = self.deliveries.get_mut(&(topic, client))?.in_flight.take()?;
        self.flights.remove((client, in_flight.number));
        self.udp_flights.remove(&in_flight.number);
        Some(in_flight)
    }

    /// A number for a push that is made elsewhere.
    pub(crate) fn take_number(&mut self) -> PushNo {
        self.last_number += 1;
        PushNo(self.last_number)
    }

    /// The subscriber that a UDP push without an ack was sent to.
    pub(crate) fn udp_subscriber(&self, number: PushNo) -> Option<ClientNo> {
        self.udp_flights.get(&number).copied()
    }

    /// Handles an ack. Without a number (from the Node SDK) it is for the oldest push to the client. Returns the time from the
    /// change to the ack, or None if nothing waited for it.
    pub(crate) fn acked(
        &mut self,
        now: Tick,
        client: ClientNo,
        number: Option<PushNo>,
        success: bool,
    ) -> Option<Millis> {
        let oldest = || self.flights.first_in((client, PushNo(0))..=(client, PushNo(u64::MAX)));
        let topic = *self.flights.get(number.map(|number| (client, number)).or_else(oldest)?)?;
        if !success {
            self.counts.refused += 1;
            self.retry(now, (topic, client), false);
            return None;
        }
        let landed = self.end_in_flight(topic, client)?;
        let delivery = self.deliveries.get_mut(&(topic, client))?;
        delivery.acknowledge(&landed);
        match delivery.pending.take() {
            Some(burst) => self.mark(PushTask::Subscriber(topic, client), burst, now),
            None => self.late.settle(topic, client, Receipt::Confirmed),
        }
        let delay = now.since(landed.since);
        self.counts.acked += 1;
        self.counts.acked_millis += delay;
        self.counts.slowest_ack = self.counts.slowest_ack.max(delay);
        Some(delay)
    }

    /// Makes the pushes that are due, some at a time.
    pub(crate) fn poll<O>(&mut self, now: Now, registry: &Registry, clock: &SharedClock, out: &mut Vec<O>)
    where
        O: From<EncodeTask> + From<Push>,
    {
        for _ in 0..limits::PUSHES_PER_POLL {
            let Some(((client, _), topic)) = self.flights.pop_due(now.tick) else { break };
            self.counts.timed_out += 1;
            self.retry(now.tick, (topic, client), true);
        }
        let mut cost = 0;
        while self.may_push() && cost < limits::PUSHES_PER_POLL {
            let Some((mark, burst)) = self.marks.pop_due(now.tick) else { break };
            let mut source = None;
            let (topic, mut clients, weight, recipients) = match mark {
                PushTask::All(topic) => {
                    let Some(&mut FanOut { weight, after, .. }) = self.fan_out(now.tick, topic, burst, registry) else {
                        cost += 1;
                        continue;
                    };
                    let most = (limits::PUSHES_PER_POLL - cost).div_ceil(weight);
                    let clients: Vec<_> = self.subscribers(topic, after).take(most).map(|(client, _)| client).collect();
                    let fan_out = self.fan_outs.get_mut(&topic).expect("it has begun");
                    (fan_out.after, source) = (clients.last().copied(), fan_out.source.take());
                    let recipients = if clients.len() < most { Recipients::Last } else { Recipients::Next };
                    (topic, clients, weight, recipients)
                }
                // A push to all subscribers includes this one.
                PushTask::Subscriber(topic, _) if self.is_marked(topic) => (topic, Vec::new(), 1, Recipients::One),
                PushTask::Subscriber(topic, client) => (topic, vec![client], 1, Recipients::One),
            };
            cost += (clients.len() * weight).max(1);
            clients.retain(|client| self.is_free(topic, *client, burst));
            match topic {
                Topic::Service(_) if clients.is_empty() && recipients == Recipients::One => {}
                Topic::Service(service) => {
                    let source = source.unwrap_or_else(|| ListSource::new(now, service, registry, clock));
                    let task = EncodeTask::new(source, &clients, burst, recipients);
                    cost += task.instances() / INSTANCES_PER_PUSH;
                    self.encode_tasks += 1;
                    out.push(task.into());
                }
                Topic::Config(config) => {
                    let push = |client| self.push_config(now.tick, (config, client), burst, registry);
                    out.extend(clients.into_iter().filter_map(push).map(O::from));
                    self.end_turn(now.tick, topic, burst, recipients);
                }
            }
        }
    }

    /// Ends a push that was refused or timed out, and plans the next try.
    fn retry(&mut self, now: Tick, (topic, client): (Topic, ClientNo), is_timeout: bool) {
        let Some(landed) = self.end_in_flight(topic, client) else { return };
        let Some(delivery) = self.deliveries.get_mut(&(topic, client)) else { return };
        let (burst, due) = match (delivery.pending.take(), delivery.fail(&self.settings, &landed)) {
            (Some(burst), Some(pause)) if !is_timeout => (burst, now + pause),
            // A later change has waited long enough, and is pushed even if the earlier one is given up.
            (Some(burst), _) => (burst, now),
            (None, Some(pause)) => (Burst::at(landed.since), now + pause),
            (None, None) => return,
        };
        self.mark(PushTask::Subscriber(topic, client), burst, due);
    }

    /// Whether a subscriber can get a push now. If it must acknowledge another one first, the changes wait for that.
    fn is_free(&mut self, topic: Topic, client: ClientNo, burst: Burst) -> bool {
        let Some(delivery) = self.deliveries.get_mut(&(topic, client)) else { return false };
        let is_free = delivery.in_flight.is_none() || delivery.retry.is_udp();
        if !is_free {
            burst.add_to(&mut delivery.pending);
        }
        is_free
    }

    fn push_config(
        &mut self,
        now: Tick,
        (config, client): (ConfigNo, ClientNo),
        burst: Burst,
        registry: &Registry,
    ) -> Option<Push> {
        let listened = registry.listened(config);
        let namespace = listened.listeners.get(&client)?.clone();
        let content = (listened.version, HybridTime::default());
        let (number, supersedes) = self.send(now, (Topic::Config(config), client), content, burst)?;
        let client = registry.client(client).id.clone();
        Some(Push { client, number, supersedes, content: PushContent::Config { key: listened.key.clone(), namespace } })
    }

    /// Begins a push of this content. Returns its number, and that of the push before it. None if the subscriber has acked the
    /// same content.
    fn send(
        &mut self,
        now: Tick,
        (topic, client): (Topic, ClientNo),
        (fingerprint, revision): (u64, HybridTime),
        burst: Burst,
    ) -> Option<(PushNo, Option<PushNo>)> {
        let delivery = self.deliveries.get_mut(&(topic, client))?;
        if delivery.seen == Some(fingerprint) {
            delivery.has = revision;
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
            self.late.note(service, client, Receipt::Awaited);
        }
        delivery.in_flight = Some(InFlight { number, fingerprint, revision, since: burst.first });
        self.flights.add((client, number), topic, now + delivery.retry.ack_timeout(&self.settings));
        Some((number, supersedes))
    }
}
