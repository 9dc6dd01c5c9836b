//! Lists for pushes are encoded outside the node's lock.
//!
//! The push engine gives out an [`EncodeTask`] with an immutable view of the service. The runtime
//! runs it on any thread and brings back the [`EncodedPushes`], in any order. The service may have
//! changed meanwhile. Then the lists are still pushed, with the stamp of their view, so that a
//! service that changes all the time is pushed too.

use std::{collections::BTreeMap, sync::Arc};

use roster_model::{Millis, Now, SharedClock, Tick, limits};
use roster_wire::{Compression, room_for_hosts};

use crate::{
    push::{
        LargeList, Push, PushContent, PushEngine, PushNo, PushTask, ack_latency::Receipt,
        pace::Burst,
    },
    registry::{
        ClientNo, EncodedHosts, ListTooLongError, Registry, Selection, Service, ServiceNo,
        ServiceView, Subscription, Topic, Views,
    },
};

/// When the different lists of one task have so many bytes, its other subscribers get a later task.
const TASK_BYTES: usize = 16 * 1024 * 1024;

type ListResult = Result<EncodedHosts, ListTooLongError>;

/// A service at one moment. All tasks of a fan-out use the same, so that their subscribers share
/// the lists.
#[derive(Clone, Debug)]
pub(super) struct ListSource {
    service: Arc<Service>,
    view: ServiceView,
    /// The stamp that its lists had at that moment.
    stamp: Millis,
    /// The lists of the last task.
    lists: BTreeMap<(Selection, Compression), ListResult>,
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
}

/// Who gets pushes in one turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recipients {
    /// One subscriber, outside a fan-out.
    One,
    /// The next subscribers of a fan-out.
    Next,
    /// The last subscribers of a fan-out.
    Last,
}

/// The lists that some subscribers of one service need. Each task must be answered.
#[derive(Clone, Debug)]
pub struct EncodeTask(Box<EncodedPushes>);

/// The result of an [`EncodeTask`].
#[derive(Clone, Debug)]
pub struct EncodedPushes {
    source: ListSource,
    burst: Burst,
    recipients: Recipients,
    /// The clients whose turn it is.
    clients: Vec<ClientNo>,
    /// Those of them that were subscribers when `source` was taken. They are looked up outside the
    /// lock.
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
        clients: Vec<ClientNo>,
        burst: Burst,
        recipients: Recipients,
    ) -> Self {
        Self(Box::new(EncodedPushes {
            source,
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
        self.0.source.view.weight
    }

    /// Encodes the list of each subscriber, once for all subscribers with the same selection. Stops
    /// at [`TASK_BYTES`]; the remaining subscribers get a later task. Call it outside the node's
    /// lock.
    pub(crate) fn run(mut self, now: Tick, views: &Views) -> Box<EncodedPushes> {
        let EncodedPushes {
            source,
            clients,
            subscribers,
            lists,
            ..
        } = &mut *self.0;
        let ListSource {
            service,
            view,
            lists: by_selection,
            ..
        } = source;
        // Whoever subscribed after the view was taken got a newer list in the response.
        subscribers.extend(
            clients
                .iter()
                .filter_map(|client| Some((*client, view.subscribers.get(client)?.clone()))),
        );
        if subscribers.is_empty() {
            return self.0;
        }
        let mut earlier = std::mem::take(by_selection);
        let mut by_content = BTreeMap::new();
        let mut bytes = 0;
        for (_, subscription) in subscribers.iter() {
            if bytes >= TASK_BYTES {
                break;
            }
            let selection = Selection {
                filter: subscription.subscriber.filter.clone(),
                ..Selection::default()
            };
            let selection = views.select_for(&subscription.client.id, view, selection);
            let compression = subscription.subscriber.compression;
            let list = by_selection
                .entry((selection, compression))
                .or_insert_with_key(|key| {
                    let encode = || {
                        views.encoded(
                            now,
                            (service, view),
                            &key.0,
                            limits::LARGE_CLIENT_MESSAGE_BYTES,
                            compression,
                        )
                    };
                    let list = earlier.remove(key).unwrap_or_else(encode)?;
                    let shared = by_content
                        .entry((list.fingerprint, compression))
                        .or_insert_with(|| {
                            bytes += list.hosts.len();
                            list
                        });
                    Ok(shared.clone())
                });
            lists.push(list.clone());
        }
        self.0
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
        (registry, clock): (&Registry, &SharedClock),
        out: &mut Vec<O>,
    ) {
        self.encode_tasks -= 1;
        let Some(service) = registry.number_of(&pushes.source.service) else {
            return;
        };
        let topic = Topic::Service(service);
        let is_current = registry.revision_of(service) == pushes.source.view.revision;
        let has_same_subscribers = registry.has_subscribers_of(service, &pushes.source.view);
        let mut warning = None;
        for (place, (client, subscription)) in pushes.subscribers.iter().enumerate() {
            let client = *client;
            let above = self.last_stamp(service, client).unwrap_or(Millis::MAX);
            // A subscriber that has a newer list is part of the push to all that followed the
            // change.
            if (!is_current && above >= pushes.source.stamp)
                || !self.is_free(topic, client, pushes.burst)
            {
                continue;
            }
            let is_same = has_same_subscribers
                || registry
                    .subscriber(service, client)
                    .is_some_and(|now| Arc::ptr_eq(&now, subscription));
            let Some(list) = pushes.lists.get(place).filter(|_| is_same && self.enabled) else {
                self.schedule(PushTask::Subscriber(topic, client), pushes.burst, now.tick);
                if !registry.client(client).id.is_address() {
                    self.acks.note(service, client, Receipt::Awaited);
                }
                continue;
            };
            let list = self.readable(
                now.tick,
                (service, client, subscription),
                list,
                registry,
                &mut warning,
            );
            let sent = list.and_then(|list| {
                Some((
                    list,
                    self.send_list(now.tick, topic, client, list, &pushes)?,
                ))
            });
            let stamp = match sent {
                Some(_) if is_current => {
                    registry.stamp(service, Some(above), |floor| clock.lock().stamp(now, floor))
                }
                _ => pushes.source.stamp,
            };
            // Also without a push, so that the lists of an older task are not sent.
            self.answered(service, client, stamp);
            let Some((list, (number, supersedes))) = sent else {
                // If it is still awaited, it has this list already.
                self.acks.settle(topic, client, Receipt::Confirmed);
                continue;
            };
            let service = pushes.source.service.key.clone();
            let list = list.clone().stamped(stamp, self.cache);
            #[cfg(feature = "failpoints")]
            let list = roster_wire::EncodedList {
                hosts: crate::failpoints::hosts(&service, list.hosts),
                compressed: None,
                ..list
            };
            let client = subscription.client.id.clone();
            let clusters = subscription.subscriber.clusters.clone();
            out.push(
                Push {
                    client,
                    number,
                    supersedes,
                    content: PushContent::List {
                        service,
                        clusters,
                        list,
                    },
                }
                .into(),
            );
        }
        // One warning names all subscribers.
        let fan_out = self.fan_outs.get_mut(&topic);
        let is_first = |_: &LargeList| {
            fan_out.is_none_or(|fan_out| !std::mem::replace(&mut fan_out.is_warned, true))
        };
        out.extend(warning.filter(is_first).map(O::from));
        if let Some(fan_out) = self
            .fan_outs
            .get_mut(&topic)
            .filter(|_| pushes.recipients == Recipients::Next)
        {
            fan_out.source = Some(pushes.source);
        }
        self.end_turn(now.tick, topic, pushes.burst, pushes.recipients);
    }

    /// Returns the list, unless it exceeds the subscriber's message limit. Then the push is counted
    /// as oversized, and its ack as missed. May set `warning` if the list exceeds half that limit.
    fn readable<'a>(
        &mut self,
        now: Tick,
        (service, client, subscription): (ServiceNo, ClientNo, &Subscription),
        list: &'a ListResult,
        registry: &Registry,
        warning: &mut Option<LargeList>,
    ) -> Option<&'a EncodedHosts> {
        let bytes = list
            .as_ref()
            .map_or_else(|long| long.bytes, |list| list.hosts.len());
        let mut readable = list.as_ref().ok();
        if let Some((pace, _)) = self.paces.get_mut(&Topic::Service(service)).zip(readable) {
            pace.longest = pace.longest.max(bytes);
        }
        // Most lists are far below the limit of any client, so the client need not be looked at.
        // Over UDP nobody is sent long lists anyway.
        if bytes > limits::CLIENT_MESSAGE_BYTES / 2 && !subscription.client.id.is_address() {
            *warning = self
                .large
                .warning(now, service, subscription, bytes, registry)
                .or(warning.take());
            let key = &registry.service(service).key;
            let limit = subscription.client.attributes().message_limit();
            let room = || room_for_hosts(key, &subscription.subscriber.clusters, limit);
            readable = readable.filter(|_| bytes <= limit / 2 || bytes <= room());
            if readable.is_none() {
                self.acks.note(service, client, Receipt::Missed);
            }
        }
        self.counts.oversized += u64::from(readable.is_none());
        readable
    }

    /// Records the push of a list as in flight, and returns its number and that of the previous
    /// push. `None` if the same list is already in flight or acknowledged.
    fn send_list(
        &mut self,
        now: Tick,
        topic: Topic,
        client: ClientNo,
        list: &EncodedHosts,
        pushes: &EncodedPushes,
    ) -> Option<(PushNo, Option<PushNo>)> {
        let delivery = self.deliveries.get_mut(&(topic, client))?;
        if delivery
            .in_flight
            .as_ref()
            .is_some_and(|in_flight| in_flight.fingerprint == list.fingerprint)
        {
            return None;
        }
        // The ack of a UDP push may never come. So a newer list replaces the push, and it stays
        // unknown which list the client has.
        if delivery.in_flight.is_some() {
            delivery.forget_content();
            self.end_in_flight(topic, client);
        }
        let numbers = self.send(
            now,
            topic,
            client,
            list.fingerprint,
            pushes.source.view.revision,
            pushes.burst,
        )?;
        self.counts.empty += u64::from(list.count == 0);
        if let Some(pace) = self.paces.get_mut(&topic) {
            pace.sent(list.hosts.len());
        }
        Some(numbers)
    }
}
