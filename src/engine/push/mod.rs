//! Decides which subscriber gets which list when (Nacos `NamingSubscriberServiceV2Impl` with `PushDelayTask` and
//! `PushExecuteTask`).
//!
//! A change only marks the service. Its state is read when the push is made, so a slow subscriber gets only the newest list.
//! The first change of a quiet service is pushed at once, and later ones merge for a while. Each subscription has at most one
//! push without an ack. A push that fails is repeated until it is acked, replaced or not wanted any more; a UDP push is
//! repeated once. An acked list is not sent again.

mod ack_latency;
mod backlog;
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
mod round;
mod settings;
#[cfg(test)]
mod udp_test;
mod unacknowledged;

use std::collections::BTreeMap;

pub(crate) use backlog::Backlog;
pub use backlog::{BacklogFull, StreamPush};
pub(crate) use fuzzy_watch::{FuzzyWatches, WatchedSource};
pub use large::LargeList;
pub use message::{ConfigPush, FuzzyPush, FuzzyUpdate, Push, PushNo};
pub use settings::PushSettings;

use crate::{
    engine::{
        push::{
            ack_latency::{Receipt, UnackedServices},
            in_flight::InFlightPushes,
            large::LargeLists,
            pace::{Burst, PushPace},
            refresh::Refreshes,
            retry::{Delivery, InFlight, Retry},
            round::{Round, bytes_of},
        },
        registry::{Change, ClientNo, ConfigNo, Registry, ServiceNo, Topic},
        task::DelayedTasks,
    },
    model::{EventKind, HybridTime, Millis, Now, SharedClock, Switches, Tick, limits},
};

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

/// A fan-out in progress: a topic is being pushed to all its subscribers.
#[derive(Clone, Copy, Debug)]
struct FanOut {
    topic: Topic,
    burst: Burst,
    /// The last subscriber that got its push.
    after: Option<ClientNo>,
}

/// Marks, and pushes without an ack.
#[derive(Debug)]
pub(crate) struct PushEngine {
    settings: PushSettings,
    marks: DelayedTasks<PushTask, Burst>,
    fan_out: Option<FanOut>,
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
            fan_out: None,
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
        let marks = self.fan_out.map(|_| Tick(0)).or_else(|| self.marks.next_due()).filter(|_| self.enabled);
        [marks, self.flights.next_due(), self.refreshes.next_due()].into_iter().flatten().min()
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
        if registry.count_subscribers(topic) > 0 {
            self.marks.add(PushTask::All(topic), Burst::at(now), self.due(now, topic));
        }
    }

    fn forget(&mut self, topic: Topic) {
        self.marks.remove(PushTask::All(topic));
        self.paces.remove(&topic);
        self.fan_out = self.fan_out.filter(|fan_out| fan_out.topic != topic);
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
        O: From<Push> + From<ConfigPush> + From<LargeList>,
    {
        self.time_out(now.tick);
        self.refresh_some(now.tick);
        let mut cost = 0;
        while self.enabled && cost < limits::PUSHES_PER_POLL {
            let fan_out = self.fan_out.take();
            let resumed = fan_out.map(|fan_out| (PushTask::All(fan_out.topic), fan_out.burst));
            let Some((mark, burst)) = resumed.or_else(|| self.marks.pop_due(now.tick)) else { break };
            let mut round = Round::new(now, burst, registry, clock);
            match (fan_out, mark) {
                (Some(fan_out), _) => self.fan_out(fan_out, limits::PUSHES_PER_POLL - cost, &mut round, out),
                (None, PushTask::All(topic)) => self.begin_fan_out(topic, &round),
                // A push to all subscribers includes this one.
                (None, PushTask::Subscriber(topic, _)) if self.marks.get(PushTask::All(topic)).is_some() => {}
                (None, PushTask::Subscriber(topic, client)) => self.push(topic, client, &mut round, out),
            }
            cost += round.cost;
            out.extend(round.news.map(O::from));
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

    /// Begins to push a topic to all subscribers, unless it waits for more changes.
    fn begin_fan_out(&mut self, topic: Topic, round: &Round<'_>) {
        let now = round.now.tick;
        let subscribers = round.registry.count_subscribers(topic);
        let cost = (round.bytes(topic) * subscribers) as u64;
        let pace = self.paces.get(&topic);
        if let Some(later) = pace.and_then(|pace| pace.postpone(now, round.burst, cost, &self.settings)) {
            self.marks.add(PushTask::All(topic), round.burst, later);
            return;
        }
        self.paces.insert(topic, PushPace::after(now, cost, &self.settings));
        if let Topic::Service(service) = topic {
            self.large.begin(service);
            self.late.begin(service, round.registry.service(service).view().revision);
        }
        self.fan_out = Some(FanOut { topic, burst: round.burst, after: None });
    }

    /// Pushes a topic to its next subscribers, `most` of them.
    fn fan_out<O: From<Push> + From<ConfigPush>>(
        &mut self,
        fan_out: FanOut,
        most: usize,
        round: &mut Round<'_>,
        out: &mut Vec<O>,
    ) {
        let clients = round.registry.subscribers(fan_out.topic, fan_out.after, most);
        if clients.len() == most {
            self.fan_out = Some(FanOut { after: clients.last().copied(), ..fan_out });
        }
        round.cost += clients.len();
        for client in clients {
            self.push(fan_out.topic, client, round, out);
        }
        if let (Topic::Service(service), None) = (fan_out.topic, self.fan_out) {
            self.late.end(service);
        }
    }

    fn push<O>(&mut self, topic: Topic, client: ClientNo, round: &mut Round<'_>, out: &mut Vec<O>)
    where
        O: From<Push> + From<ConfigPush>,
    {
        let Some(delivery) = self.deliveries.get_mut(&(topic, client)) else { return };
        if delivery.in_flight.is_some() && !delivery.retry.is_udp() {
            delivery.keep_pending(round.burst);
            return;
        }
        match topic {
            Topic::Service(service) => match self.push_list(service, client, round) {
                Some(push) => out.push(push.into()),
                // If it is still awaited, it has this list already.
                None => self.late.settle(topic, client, Receipt::Confirmed),
            },
            Topic::Config(config) => out.extend(self.push_config(config, client, round).map(O::from)),
        }
    }

    fn push_config(&mut self, config: ConfigNo, client: ClientNo, round: &Round<'_>) -> Option<ConfigPush> {
        let listened = round.registry.listened(config);
        let namespace = listened.namespace_for(client)?.clone();
        let (number, supersedes) =
            self.send((Topic::Config(config), client), listened.version, HybridTime::default(), round)?;
        let client = round.registry.client(client).id.clone();
        Some(ConfigPush { client, number, supersedes, key: listened.key.clone(), namespace })
    }

    fn push_list(&mut self, service: ServiceNo, client: ClientNo, round: &mut Round<'_>) -> Option<Push> {
        let topic = Topic::Service(service);
        let delivery = self.deliveries.get_mut(&(topic, client))?;
        let by_udp = delivery.retry.is_udp();
        let (clusters, encoded) = round.hosts(service, client)?;
        // Over UDP nobody is sent long lists anyway.
        let readable = by_udp || self.large.is_readable(service, client, &clusters, bytes_of(&encoded), round);
        let Some(encoded) = encoded.ok().filter(|_| readable) else {
            self.counts.oversized += 1;
            if !by_udp {
                self.late.note(service, client, Receipt::Missed);
            }
            return None;
        };
        if delivery.in_flight.as_ref().is_some_and(|in_flight| in_flight.fingerprint == encoded.fingerprint) {
            return None;
        }
        // The ack of a UDP push may never come: news overtake it, and nobody knows whether it arrived.
        if let Some(overtaken) = delivery.in_flight.take() {
            self.flights.end_in_flight(topic, client, overtaken.number);
            delivery.forget_content();
        }
        let (above, revision) = (delivery.stamp, round.registry.service(service).view().revision);
        let (number, supersedes) = self.send((topic, client), encoded.fingerprint, revision, round)?;
        self.counts.empty += u64::from(encoded.count == 0);
        let now = round.now;
        let stamp = round.registry.stamp(service, Some(above), |floor| round.clock.lock().stamp(now, floor));
        self.answered(service, client, stamp);
        if let Some(pace) = self.paces.get_mut(&topic) {
            pace.sent(encoded.hosts.len());
        }
        #[cfg(feature = "failpoints")]
        let encoded = {
            let mut encoded = encoded;
            encoded.hosts = crate::engine::failpoints::hosts(&round.registry.service(service).key, encoded.hosts);
            encoded
        };
        let client = round.registry.client(client).id.clone();
        let service = round.registry.service(service).key.clone();
        Some(Push { client, number, supersedes, service, clusters, list: encoded.stamped(stamp, self.cache) })
    }

    /// Begins a push of this content. Returns its number, and that of the push before it. None if the subscriber has acked the
    /// same content.
    fn send(
        &mut self,
        (topic, client): (Topic, ClientNo),
        fingerprint: u64,
        revision: HybridTime,
        round: &Round<'_>,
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
        delivery.in_flight = Some(InFlight { number, fingerprint, revision, since: round.burst.since() });
        let timeout = round.now.tick + delivery.retry.ack_timeout(&self.settings);
        self.flights.mark_in_flight(topic, client, number, timeout, delivery.retry.is_udp());
        Some((number, supersedes))
    }
}
