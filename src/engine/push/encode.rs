//! Lists for pushes are encoded outside the node's lock.
//!
//! The push engine gives out an [`EncodeTask`] with an immutable view of the service. The runtime
//! runs it on any thread and brings back the [`EncodedPushes`], in any order. The service may have
//! changed meanwhile. Then the lists are still pushed, with the stamp of their view, so that a
//! service that changes all the time is pushed too.

use std::{collections::BTreeMap, sync::Arc};

use roster_model::{Millis, Now, SharedClock, Tick, limits};
use roster_wire::{Compression, EncodedList, room_for_hosts};

use crate::{
    push::{
        LargeList, Push, PushAttempt, PushContent, PushEngine, PushTask, ack_latency::Receipt,
        throttle::Burst, withheld::withhold,
    },
    registry::{
        ClientNo, EncodedHosts, ListTooLongError, Registry, Selection, Service, ServiceNo,
        ServiceView, Subscription, Topic, Views,
    },
    serving::ServingPolicy,
};

/// When the different lists of one task have so many bytes, its other subscribers get a later task.
const TASK_BYTES: usize = 16 * 1024 * 1024;

/// Subscribers with the same key get the same list.
type ListKey = (Selection, Compression);
type ListResult = Result<EncodedHosts, ListTooLongError>;

/// A service at one moment. All tasks of a fan-out use the same, so that their subscribers share
/// the lists.
#[derive(Clone, Debug)]
pub(super) struct ListSource {
    service: Arc<Service>,
    pub(super) view: ServiceView,
    /// The stamp that its lists had at that moment.
    stamp: Millis,
    /// The lists of the last task.
    lists: BTreeMap<ListKey, ListResult>,
}

impl ListSource {
    /// Takes a snapshot of a service, and issues the timestamp for its lists.
    pub(super) fn new(
        now: Now,
        service: ServiceNo,
        registry: &Registry,
        clock: &SharedClock,
    ) -> Self {
        let stamp = registry.stamp(service, None, |floor| clock.lock().stamp(now, floor));
        let (service, view) = registry.shared(service);
        Self {
            service,
            view,
            stamp,
            lists: BTreeMap::new(),
        }
    }

    /// The list for one selection. Encodes it, unless this task or the previous one has done so.
    fn list_for(
        &mut self,
        now: Tick,
        views: &Views,
        key: ListKey,
        previous_task_lists: &mut BTreeMap<ListKey, ListResult>,
        distinct: &mut DistinctLists,
    ) -> ListResult {
        // Another subscriber of this task may have needed the same list.
        if let Some(result) = self.lists.get(&key) {
            return result.clone();
        }

        let (selection, compression) = &key;
        let encoded = match previous_task_lists.remove(&key) {
            Some(encoded) => encoded,
            None => views.encoded(
                now,
                (&self.service, &self.view),
                selection,
                limits::LARGE_CLIENT_MESSAGE_BYTES,
                *compression,
            ),
        };

        // Different selections often give equal lists, which then share their memory.
        let result = encoded.map(|list| distinct.share(list, *compression));
        self.lists.insert(key, result.clone());
        result
    }
}

/// The lists of one task by their content. Different selections often give the same list.
#[derive(Default)]
struct DistinctLists {
    by_content: BTreeMap<(u64, Compression), EncodedHosts>,
    /// The size of all lists together.
    bytes: usize,
}

impl DistinctLists {
    /// Returns the first list that had the content of `list`, so that both share their memory.
    fn share(&mut self, list: EncodedHosts, compression: Compression) -> EncodedHosts {
        let shared = self
            .by_content
            .entry((list.fingerprint, compression))
            .or_insert_with(|| {
                self.bytes += list.hosts.len();
                list
            });
        shared.clone()
    }
}

/// Who gets pushes in one turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recipients {
    /// One subscriber, outside a fan-out.
    One,
    /// The next subscribers of a fan-out.
    NonFinalBatch,
    /// The last subscribers of a fan-out.
    FinalBatch,
}

/// The lists that some subscribers of one service need. Each task must be answered.
#[derive(Clone, Debug)]
pub struct EncodeTask(Box<EncodedPushes>);

/// The result of an [`EncodeTask`].
#[derive(Clone, Debug)]
pub struct EncodedPushes {
    source: ListSource,
    /// The serving policy when the task began.
    policy: Arc<ServingPolicy>,
    /// Whether that policy forbids the list of one of the clients.
    has_withheld: bool,
    burst: Burst,
    recipients: Recipients,
    /// The clients whose turn it is.
    clients: Vec<ClientNo>,
    /// Those of them that were subscribers when `source` was taken, and may get their lists. They
    /// are looked up outside the lock.
    subscribers: Vec<(ClientNo, Arc<Subscription>)>,
    /// The list of each subscriber, in the same order. Shorter than `subscribers` if [`TASK_BYTES`]
    /// was reached.
    lists: Vec<ListResult>,
}

impl EncodeTask {
    /// A task that encodes the lists of those `clients` that were subscribers when `source` was
    /// taken.
    pub(super) fn new(
        source: ListSource,
        policy: Arc<ServingPolicy>,
        clients: Vec<ClientNo>,
        burst: Burst,
        recipients: Recipients,
    ) -> Self {
        Self(Box::new(EncodedPushes {
            source,
            policy,
            has_withheld: false,
            burst,
            recipients,
            clients,
            subscribers: Vec::new(),
            lists: Vec::new(),
        }))
    }

    /// The work of encoding the whole service, as a number of ordinary instances. The runtime uses
    /// it to move large tasks to a blocking thread.
    pub fn cost(&self) -> usize {
        self.0.source.view.size_units
    }

    /// Encodes the list of each subscriber, once for all subscribers with the same selection. Stops
    /// at [`TASK_BYTES`]; the remaining subscribers get a later task. Call it outside the node's
    /// lock.
    pub(crate) fn run(mut self, now: Tick, views: &Views) -> Box<EncodedPushes> {
        let EncodedPushes {
            source,
            policy,
            has_withheld,
            clients,
            subscribers,
            lists,
            ..
        } = &mut *self.0;

        // Whoever subscribed after the view was taken got a newer list in the response.
        for client in clients.iter() {
            if let Some(subscription) = source.view.subscribers.get(client) {
                subscribers.push((*client, subscription.clone()));
            }
        }
        *has_withheld = withhold(policy, &source.view, subscribers);
        if subscribers.is_empty() {
            return self.0;
        }

        // The source keeps only those lists of the previous task that this task uses again.
        let mut previous_task_lists = std::mem::take(&mut source.lists);
        let mut distinct = DistinctLists::default();
        for (_, subscription) in subscribers.iter() {
            if distinct.bytes >= TASK_BYTES {
                break;
            }

            let selection = Selection {
                filter: subscription.subscriber.filter.clone(),
                ..Selection::default()
            };
            let selection = views.select_for(
                &subscription.client.id,
                &source.service.key.namespace,
                &source.view,
                selection,
            );
            let key = (selection, subscription.subscriber.compression);
            lists.push(source.list_for(now, views, key, &mut previous_task_lists, &mut distinct));
        }
        self.0
    }
}

/// The result of an encode task, and how it relates to the registry now that it is back.
struct FinishedTask<'a> {
    pushes: &'a EncodedPushes,
    registry: &'a Registry,
    clock: &'a SharedClock,
    service: ServiceNo,
    /// Whether the service is still at the revision that was encoded.
    is_current: bool,
    /// Whether nobody has subscribed or unsubscribed meanwhile.
    has_same_subscribers: bool,
}

impl FinishedTask<'_> {
    /// The list of the subscriber at `index`. `None` if the task did not reach that subscriber, or
    /// if it has subscribed again, perhaps with another filter.
    fn list(&self, index: usize) -> Option<&ListResult> {
        if !self.has_same_subscribers {
            let (client, subscription) = &self.pushes.subscribers[index];
            let current = self.registry.subscriber(self.service, *client)?;
            if !Arc::ptr_eq(&current, subscription) {
                return None;
            }
        }
        self.pushes.lists.get(index)
    }

    /// The stamp for a subscriber whose previous list had `last_stamp`. An outdated list keeps the
    /// stamp of its view, so that it cannot replace a newer list at the client.
    fn stamp(&self, now: Now, last_stamp: Millis) -> Millis {
        if !self.is_current {
            return self.pushes.source.stamp;
        }
        self.registry
            .stamp(self.service, Some(last_stamp), |floor| {
                self.clock.lock().stamp(now, floor)
            })
    }

    /// The payload that brings `list` to a subscriber.
    fn content(&self, subscription: &Subscription, list: EncodedList) -> PushContent {
        let service = self.pushes.source.service.key.clone();
        #[cfg(feature = "failpoints")]
        let list = EncodedList {
            hosts: crate::failpoints::hosts(&service, list.hosts),
            compressed: None,
            ..list
        };
        PushContent::List {
            service,
            clusters: subscription.subscriber.clusters.clone(),
            list,
        }
    }
}

impl PushEngine {
    /// Takes the result of an [`EncodeTask`], appends its pushes and size warnings to `out`, and
    /// continues the fan-out. Skips subscribers that already have this list or a newer one, or
    /// cannot accept its size. Those that the task did not reach, or that subscribed again, are
    /// rescheduled.
    pub(crate) fn encoded<O: From<Push> + From<LargeList>>(
        &mut self,
        now: Now,
        pushes: EncodedPushes,
        registry: &Registry,
        clock: &SharedClock,
        out: &mut Vec<O>,
    ) {
        self.encode_tasks -= 1;
        let Some(service) = registry.number_of(&pushes.source.service) else {
            return;
        };
        if pushes.has_withheld {
            self.note_withheld(now.tick, service, &pushes.policy, registry);
        }

        let task = FinishedTask {
            pushes: &pushes,
            registry,
            clock,
            service,
            is_current: registry.revision_of(service) == pushes.source.view.revision,
            has_same_subscribers: registry.has_subscribers_of(service, &pushes.source.view),
        };
        let mut warning = None;
        for index in 0..pushes.subscribers.len() {
            if let Some(push) = self.push_list(now, &task, index, &mut warning) {
                out.push(push.into());
            }
        }

        let topic = Topic::Service(service);
        if let Some(fan_out) = self.fan_outs.get_mut(&topic) {
            // A warning names all subscribers, so one is enough for the whole fan-out.
            if fan_out.is_warned {
                warning = None;
            } else {
                fan_out.is_warned = warning.is_some();
            }
            // The next turn uses the same view and its lists.
            if pushes.recipients == Recipients::NonFinalBatch {
                fan_out.source = Some(pushes.source);
            }
        }
        if let Some(warning) = warning {
            out.push(warning.into());
        }

        self.finish_batch(now.tick, topic, pushes.burst, pushes.recipients);
    }

    /// Builds the push for the subscriber at `index` of a task, and starts waiting for its ack.
    /// `None` if the subscriber needs no push, or gets it later.
    fn push_list(
        &mut self,
        now: Now,
        task: &FinishedTask<'_>,
        index: usize,
        warning: &mut Option<LargeList>,
    ) -> Option<Push> {
        let FinishedTask {
            pushes, service, ..
        } = *task;
        let (client, subscription) = &pushes.subscribers[index];
        let client = *client;
        let topic = Topic::Service(service);

        // Skip a subscriber that already has a newer list. The service has changed since this
        // task began, and the fan-out for that change includes the subscriber.
        let last_stamp = self.last_stamp(service, client)?;
        if !task.is_current && last_stamp >= pushes.source.stamp {
            return None;
        }
        if !self.admit_or_defer(topic, client, pushes.burst) {
            return None;
        }

        // Without a list, or while pushes are turned off, the subscriber gets another task.
        let list = if self.enabled { task.list(index) } else { None };
        let Some(list) = list else {
            self.reschedule_subscriber(now.tick, task, client);
            return None;
        };

        if let Some(list) = self.check_size(now.tick, task, index, list, warning)
            && let Some(attempt) = self.record_list_in_flight(now.tick, topic, client, list, pushes)
        {
            let stamp = task.stamp(now, last_stamp);
            self.record_stamp(service, client, stamp);
            return Some(Push {
                client: subscription.client.id.clone(),
                number: attempt.number,
                supersedes: attempt.supersedes,
                is_retry: attempt.is_retry,
                content: task.content(subscription, list.clone().stamped(stamp, self.cache)),
            });
        }

        // The list is too long, or was sent before. Record the stamp even without a push, so that
        // the lists of an older task are not sent. A subscriber whose ack is still awaited has this
        // list already.
        self.record_stamp(service, client, pushes.source.stamp);
        self.acks.settle(topic, client, Receipt::Confirmed);
        None
    }

    /// Schedules a separate push for a subscriber that `task` could not serve. Its ack is awaited
    /// from now on, so that the change does not count as delivered meanwhile.
    fn reschedule_subscriber(&mut self, now: Tick, task: &FinishedTask<'_>, client: ClientNo) {
        let topic = Topic::Service(task.service);
        self.schedule(PushTask::Subscriber(topic, client), task.pushes.burst, now);

        let by_udp = task.registry.client(client).id.is_address();
        if !by_udp {
            self.acks
                .set_receipt(task.service, client, Receipt::Awaited);
        }
    }

    /// Returns the list, unless it exceeds the subscriber's message limit. Then the push is counted
    /// as oversized, and its ack as missed. May set `warning` if the list exceeds half that limit.
    fn check_size<'a>(
        &mut self,
        now: Tick,
        task: &FinishedTask<'_>,
        index: usize,
        list: &'a ListResult,
        warning: &mut Option<LargeList>,
    ) -> Option<&'a EncodedHosts> {
        let FinishedTask {
            registry, service, ..
        } = *task;
        let (client, subscription) = &task.pushes.subscribers[index];
        let bytes = match list {
            Ok(list) => list.hosts.len(),
            // The list exceeds even the largest limit of any client.
            Err(too_long) => too_long.bytes,
        };

        // The next fan-out estimates its cost from the longest list.
        if list.is_ok()
            && let Some(throttle) = self.throttles.get_mut(&Topic::Service(service))
        {
            throttle.longest = throttle.longest.max(bytes);
        }

        let mut fits = list.is_ok();
        // Most lists are far below the limit of any client, so the client need not be looked at.
        // Over UDP nobody is sent long lists anyway.
        if bytes > limits::CLIENT_MESSAGE_BYTES / 2 && !subscription.client.id.is_address() {
            if let Some(large) = self
                .large
                .warning(now, service, subscription, bytes, registry)
            {
                *warning = Some(large);
            }

            // Near the limit, the rest of the message around the hosts counts too.
            let key = &registry.service(service).key;
            let limit = subscription.client.attributes().profile().message_limit;
            if fits && bytes > limit / 2 {
                fits = bytes <= room_for_hosts(key, &subscription.subscriber.clusters, limit);
            }
            if !fits {
                self.acks.set_receipt(service, *client, Receipt::Missed);
            }
        }

        if !fits {
            self.counts.oversized += 1;
            return None;
        }
        list.as_ref().ok()
    }

    /// Records the push of a list as in flight, and returns its number and that of the previous
    /// push. `None` if the same list is already in flight or acknowledged.
    fn record_list_in_flight(
        &mut self,
        now: Tick,
        topic: Topic,
        client: ClientNo,
        list: &EncodedHosts,
        pushes: &EncodedPushes,
    ) -> Option<PushAttempt> {
        let delivery = self.deliveries.get_mut(&(topic, client))?;
        if let Some(in_flight) = &delivery.in_flight {
            if in_flight.fingerprint == list.fingerprint {
                return None;
            }
            // The ack of a UDP push may never come. So a newer list replaces the push, and it stays
            // unknown which list the client has.
            delivery.forget_content();
            self.end_in_flight(topic, client);
        }

        let attempt = self.record_in_flight(
            now,
            topic,
            client,
            list.fingerprint,
            pushes.source.view.revision,
            pushes.burst,
        )?;

        if list.count == 0 {
            self.counts.empty += 1;
        }
        if let Some(throttle) = self.throttles.get_mut(&topic) {
            throttle.sent(list.hosts.len());
        }
        Some(attempt)
    }
}
