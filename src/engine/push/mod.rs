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
mod in_flight;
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
mod unacknowledged;

use std::collections::BTreeMap;

pub(crate) use backlog::Backlog;
pub use backlog::{BacklogFull, StreamPush};
pub use encode::{EncodeTask, EncodedPushes};
pub(crate) use fuzzy_watch::{FuzzyWatches, WatchedSource};
pub use large::LargeList;
pub use message::{ConfigPush, FuzzyPush, FuzzyUpdate, Push, PushNo};
pub use settings::PushSettings;

use crate::{
    engine::{
        push::{
            ack_latency::{Receipt, UnackedServices},
            encode::{ListSource, Recipients},
            fan_out::FanOut,
            in_flight::InFlightPushes,
            large::LargeLists,
            pace::{Burst, PushPace},
            refresh::Refreshes,
            retry::{Delivery, InFlight, Retry},
        },
        registry::{Change, ClientNo, ConfigNo, Registry, ServiceNo, Topic},
        task::DelayedTasks,
    },
    model::{EventKind, HybridTime, Millis, Now, SharedClock, Switches, Tick, limits},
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
#[derive(Debug)]
pub(crate) struct PushEngine {
    settings: PushSettings,
    marks: DelayedTasks<PushTask, Burst>,
    fan_outs: BTreeMap<Topic, FanOut>,
    /// How many [`EncodeTask`]s are not answered yet.
    encode_tasks: usize,
    deliveries: BTreeMap<(Topic, ClientNo), Delivery>,
    flights: InFlightPushes,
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
        Self {
            settings,
            marks: DelayedTasks::default(),
            fan_outs: BTreeMap::new(),
            encode_tasks: 0,
            deliveries: BTreeMap::new(),
            flights: InFlightPushes::default(),
            late: UnackedServices::default(),
            paces: BTreeMap::new(),
            large: LargeLists::default(),
            refreshes: Refreshes::default(),
            last_number: 0,
            counts: PushCounts::default(),
            enabled: switches.pushes(),
            cache: switches.push_cache(),
        }
    }

    /// Allows or stops pushes, and sets how long clients may use a list without asking again.
    pub(crate) fn switch(&mut self, enabled: bool, cache: Millis) {
        self.enabled = enabled;
        self.cache = cache;
    }

    /// The counts so far.
    pub(crate) fn counts(&self) -> PushCounts {
        PushCounts { large_lists: self.large.count(), ..self.counts }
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
                    self.marks.add(PushTask::Subscriber(Topic::Service(service), client), Burst::at(now), now);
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
            self.marks.add(PushTask::All(topic), Burst::at(now), self.due(now, topic));
        }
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
            self.marks.add(PushTask::Subscriber(topic, client), Burst::at(now), due);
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
        self.late.take()
    }

    /// Ends a push without an ack.
    fn end_in_flight(&mut self, topic: Topic, client: ClientNo) -> Option<InFlight> {
        let in_flight = self.deliveries.get_mut(&(topic, client))?.in_flight.take()?;
        self.flights.end_in_flight(topic, client, in_flight.number);
        Some(in_flight)
    }

    /// A number for a push that is made elsewhere.
    pub(crate) fn take_number(&mut self) -> PushNo {
        self.last_number += 1;
        PushNo(self.last_number)
    }

    /// The subscriber that a UDP push without an ack was sent to.
    pub(crate) fn udp_subscriber(&self, number: PushNo) -> Option<ClientNo> {
        self.flights.udp_subscriber(number)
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
        let topic = self.flights.topic(client, number)?;
        let landed = self.end_in_flight(topic, client)?;
        let delivery = self.deliveries.get_mut(&(topic, client))?;
        if success {
            self.counts.acked += 1;
            delivery.acknowledge(&landed);
            match delivery.pending.take() {
                Some(burst) => self.marks.add(PushTask::Subscriber(topic, client), burst, now),
                None => self.late.settle(topic, client, Receipt::Confirmed),
            }
            let delay = now.since(landed.since);
            self.counts.acked_millis += delay;
            self.counts.slowest_ack = self.counts.slowest_ack.max(delay);
            return Some(delay);
        }
        self.counts.refused += 1;
        let pause = delivery.fail(&self.settings, &landed)?;
        let burst = delivery.pending.take().unwrap_or(Burst::at(landed.since));
        self.marks.add(PushTask::Subscriber(topic, client), burst, now + pause);
        None
    }

    /// Makes the pushes that are due, some at a time.
    pub(crate) fn poll<O>(&mut self, now: Now, registry: &Registry, clock: &SharedClock, out: &mut Vec<O>)
    where
        O: From<EncodeTask> + From<ConfigPush>,
    {
        self.time_out(now.tick);
        let mut cost = 0;
        while self.may_push() && cost < limits::PUSHES_PER_POLL {
            let Some((mark, burst)) = self.marks.pop_due(now.tick) else { break };
            let mut source = None;
            let (topic, mut clients, weight, recipients) = match mark {
                PushTask::All(topic) => {
                    let Some(fan_out) = self.fan_out(now.tick, topic, burst, registry) else {
                        cost += 1;
                        continue;
                    };
                    let most = (limits::PUSHES_PER_POLL - cost).div_ceil(fan_out.weight);
                    let clients = registry.subscribers(topic, fan_out.after, most);
                    (fan_out.after, source) = (clients.last().copied(), fan_out.source.take());
                    let recipients = if clients.len() < most { Recipients::Last } else { Recipients::Next };
                    (topic, clients, fan_out.weight, recipients)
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

    fn time_out(&mut self, now: Tick) {
        for _ in 0..limits::PUSHES_PER_POLL {
            let Some((topic, client)) = self.flights.pop_overdue(now) else { return };
            let Some(landed) = self.end_in_flight(topic, client) else { continue };
            let Some(delivery) = self.deliveries.get_mut(&(topic, client)) else { continue };
            self.counts.timed_out += 1;
            let pause = delivery.fail(&self.settings, &landed);
            // What changed meanwhile is news and has waited long enough; the same again must not press.
            let (burst, due) = match (delivery.pending.take(), pause) {
                (Some(burst), _) => (burst, now),
                (None, Some(pause)) => (Burst::at(landed.since), now + pause),
                (None, None) => continue,
            };
            self.marks.add(PushTask::Subscriber(topic, client), burst, due);
        }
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
    ) -> Option<ConfigPush> {
        let listened = registry.listened(config);
        let namespace = listened.namespace_for(client)?.clone();
        let content = (listened.version, HybridTime::default());
        let (number, supersedes) = self.send(now, (Topic::Config(config), client), content, burst)?;
        let client = registry.client(client).id.clone();
        Some(ConfigPush { client, number, supersedes, key: listened.key.clone(), namespace })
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
        if let Topic::Service(service) = topic
            && !delivery.retry.is_udp()
        {
            self.late.note(service, client, Receipt::Awaited);
        }
        delivery.in_flight = Some(InFlight { number, fingerprint, revision, since: burst.since() });
        let timeout = now + delivery.retry.ack_timeout(&self.settings);
        self.flights.mark_in_flight(topic, client, number, timeout, delivery.retry.is_udp());
        Some((number, supersedes))
    }
}
