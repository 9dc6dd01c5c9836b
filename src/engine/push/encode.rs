//! Lists for pushes are encoded outside the node's lock.
//!
//! The push engine gives out an [`EncodeTask`] with an immutable view of the service. The runtime runs it on any thread and brings
//! back the [`EncodedPushes`], in any order. The service may have changed meanwhile. Then the lists are still pushed, with the
//! stamp of their view, so that a service that changes all the time is pushed too.

use std::{collections::BTreeMap, sync::Arc};

use crate::{
    engine::{
        push::{LargeList, Push, PushEngine, PushNo, PushTask, ack_latency::Receipt, pace::Burst},
        registry::{
            ClientNo, EncodedHosts, ListTooLongError, Registry, Selection, Service, ServiceNo, ServiceView,
            Subscription, Topic, Views,
        },
    },
    model::{HybridTime, Millis, Now, SharedClock, Tick, limits},
    wire::room_for_hosts,
};

/// When the different lists of one task have so many bytes, its other subscribers get a later task.
const TASK_BYTES: usize = 16 * 1024 * 1024;

/// The lists that some subscribers of one service need. Each task must be answered.
#[derive(Clone, Debug)]
pub struct EncodeTask {
    view: ServiceView,
    pushes: Box<EncodedPushes>,
}

/// The result of an [`EncodeTask`].
#[derive(Clone, Debug)]
pub struct EncodedPushes {
    service: Arc<Service>,
    revision: HybridTime,
    /// The stamp that a list of this revision had when the task was made.
    stamp: Millis,
    burst: Burst,
    /// Whether these are the last subscribers of a push to all.
    ends_fan_out: bool,
    subscribers: Vec<(ClientNo, Arc<Subscription>)>,
    /// The lists of the first subscribers.
    lists: Vec<Result<EncodedHosts, ListTooLongError>>,
}

impl EncodeTask {
    pub(super) fn new(
        (service, view): (Arc<Service>, ServiceView),
        stamp: Millis,
        clients: &[ClientNo],
        burst: Burst,
        ends_fan_out: bool,
    ) -> Self {
        let subscribers = clients.iter().map(|client| (*client, view.subscribers[client].clone())).collect();
        let (revision, lists) = (view.revision, Vec::new());
        Self {
            view,
            pushes: Box::new(EncodedPushes { service, revision, stamp, burst, ends_fan_out, subscribers, lists }),
        }
    }

    /// How many instances the service has. The work grows with them.
    pub fn instances(&self) -> usize {
        self.view.instances
    }

    /// Encodes the lists.
    pub(crate) fn run(self, now: Tick, views: &Views) -> Box<EncodedPushes> {
        let Self { view, mut pushes } = self;
        let (mut by_selection, mut by_content, mut bytes) = (BTreeMap::new(), BTreeMap::new(), 0);
        for (_, subscription) in &pushes.subscribers {
            if bytes >= TASK_BYTES {
                break;
            }
            let selection = Selection { filter: subscription.subscriber.filter.clone(), ..Selection::default() };
            let selection = views.select_for(&subscription.client.id, &view, selection);
            let list = by_selection.entry(selection).or_insert_with_key(|selection| {
                let list =
                    views.encoded(now, (&pushes.service, &view), selection, limits::LARGE_CLIENT_MESSAGE_BYTES)?;
                let shared = by_content.entry(list.fingerprint).or_insert_with(|| {
                    bytes += list.hosts.len();
                    list
                });
                Ok(shared.clone())
            });
            pushes.lists.push(list.clone());
        }
        pushes
    }
}

impl PushEngine {
    /// Pushes the lists of a task to those of its subscribers that still need them.
    pub(crate) fn encoded<O: From<Push> + From<LargeList>>(
        &mut self,
        now: Now,
        pushes: &EncodedPushes,
        (registry, clock): (&Registry, &SharedClock),
        out: &mut Vec<O>,
    ) {
        self.encode_tasks -= 1;
        let Some(service) = registry.number_of(&pushes.service) else { return };
        let (topic, is_current) = (Topic::Service(service), registry.revision_of(service) == pushes.revision);
        let mut warning = None;
        for (place, (client, subscription)) in pushes.subscribers.iter().enumerate() {
            let (client, above) = (*client, self.last_stamp(service, *client).unwrap_or(Millis::MAX));
            // A subscriber that has a newer list is part of the push to all that followed the change.
            if (!is_current && above >= pushes.stamp) || !self.is_free(topic, client, pushes.burst) {
                continue;
            }
            let is_same = registry.subscriber(service, client).is_some_and(|now| Arc::ptr_eq(&now, subscription));
            let Some(list) = pushes.lists.get(place).filter(|_| is_same && self.enabled) else {
                self.marks.add(PushTask::Subscriber(topic, client), pushes.burst, now.tick);
                continue;
            };
            let list = self.readable(now.tick, (service, client, subscription), list, registry, &mut warning);
            let sent = list.and_then(|list| Some((list, self.send_list(now.tick, (topic, client), list, pushes)?)));
            let stamp = match sent {
                Some(_) if is_current => registry.stamp(service, Some(above), |floor| clock.lock().stamp(now, floor)),
                _ => pushes.stamp,
            };
            // Also without a push, so that the lists of an older task are not sent.
            self.answered(service, client, stamp);
            let Some((list, (number, supersedes))) = sent else {
                // If it is still awaited, it has this list already.
                self.late.settle(topic, client, Receipt::Confirmed);
                continue;
            };
            let (service, list) = (pushes.service.key.clone(), list.clone().stamped(stamp, self.cache));
            #[cfg(feature = "failpoints")]
            let list =
                crate::wire::EncodedList { hosts: crate::engine::failpoints::hosts(&service, list.hosts), ..list };
            let (client, clusters) = (subscription.client.id.clone(), subscription.subscriber.clusters.clone());
            out.push(Push { client, number, supersedes, service, clusters, list }.into());
        }
        // One warning names all subscribers.
        let fan_out = self.fan_outs.get_mut(&topic);
        let is_first = |_: &LargeList| fan_out.is_none_or(|fan_out| !std::mem::replace(&mut fan_out.is_warned, true));
        out.extend(warning.filter(is_first).map(O::from));
        if pushes.ends_fan_out {
            self.late.end(service);
            self.end_fan_out(now.tick, topic);
        }
    }

    /// The list, unless it is too long for its subscriber. Sets `warning` if it nearly is.
    fn readable<'a>(
        &mut self,
        now: Tick,
        (service, client, subscription): (ServiceNo, ClientNo, &Subscription),
        list: &'a Result<EncodedHosts, ListTooLongError>,
        registry: &Registry,
        warning: &mut Option<LargeList>,
    ) -> Option<&'a EncodedHosts> {
        let bytes = list.as_ref().map_or_else(|long| long.bytes, |list| list.hosts.len());
        let mut readable = list.as_ref().ok();
        // Over UDP nobody is sent long lists anyway.
        if !subscription.client.id.is_address() {
            *warning = self.large.warning(now, (service, subscription), bytes, registry).or(warning.take());
            let (key, limit) = (&registry.service(service).key, subscription.client.attributes.message_limit());
            let room = || room_for_hosts(key, &subscription.subscriber.clusters, limit);
            readable = readable.filter(|_| bytes <= limit / 2 || bytes <= room());
            if readable.is_none() {
                self.late.note(service, client, Receipt::Missed);
            }
        }
        self.counts.oversized += u64::from(readable.is_none());
        readable
    }

    /// Like [`PushEngine::send`], for a list.
    fn send_list(
        &mut self,
        now: Tick,
        (topic, client): (Topic, ClientNo),
        list: &EncodedHosts,
        pushes: &EncodedPushes,
    ) -> Option<(PushNo, Option<PushNo>)> {
        let delivery = self.deliveries.get_mut(&(topic, client))?;
        if delivery.in_flight.as_ref().is_some_and(|in_flight| in_flight.fingerprint == list.fingerprint) {
            return None;
        }
        // The ack of a UDP push may never come: news overtake it, and nobody knows whether it arrived.
        if let Some(overtaken) = delivery.in_flight.take() {
            self.flights.end_in_flight(topic, client, overtaken.number);
            delivery.forget_content();
        }
        let numbers = self.send(now, (topic, client), (list.fingerprint, pushes.revision), pushes.burst)?;
        self.counts.empty += u64::from(list.count == 0);
        if let Some(pace) = self.paces.get_mut(&topic) {
            pace.sent(list.hosts.len());
        }
        Some(numbers)
    }
}
