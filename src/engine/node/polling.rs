//! Subscribers that are reached over UDP (Nacos `EphemeralIpPortClientManager` with `PushClient`).
//! They subscribe by polling a service, and their subscription ends `limits::POLLED_MILLIS` after
//! the last poll or acknowledged push. During an evacuation only polls count.

use std::net::{IpAddr, SocketAddr};

use compact_str::CompactString;
use roster_model::{
    Attributes, Cause, ClientId, ClusterFilter, Millis, Now, ServiceKey, Tick, limits,
};
use roster_wire::Compression;

use crate::{
    node::{Node, NodeError, Reply},
    push::PushNo,
    registry::{Selection, Subscriber, Topic},
};

/// A client that is reached over UDP polls a service.
#[derive(Clone, Debug)]
pub struct Poll {
    /// Where datagrams reach it.
    pub from: SocketAddr,
    /// The IP address that the request came from.
    pub source: IpAddr,
    /// What it says of itself.
    pub attributes: Attributes,
    /// The service.
    pub service: ServiceKey,
    /// The clusters, as the client names them.
    pub clusters: CompactString,
    /// Whether the answer leaves out unhealthy instances. Later pushes never do.
    pub healthy_only: bool,
}

impl Node {
    /// Answers the query of an HTTP client that wants UDP pushes with the list of the service. Also
    /// subscribes the client, or renews its subscription, for [`limits::POLLED_MILLIS`].
    pub(super) fn answer_poll(&mut self, now: Now, poll: Poll) -> Result<Reply, NodeError> {
        let Poll {
            from,
            source,
            attributes,
            service,
            clusters,
            healthy_only,
        } = poll;
        let client = ClientId::reached_at(from);
        let filter = ClusterFilter::parse(&clusters);
        let selection = Selection {
            filter: filter.clone(),
            healthy_only,
            ..Selection::default()
        };
        let subscriber = Subscriber {
            clusters,
            filter,
            attributes: Some(Box::new(attributes)),
            compression: Compression::None,
        };

        let numbers = self.registry.numbers(&service, &client);
        let (service_no, client_no) = if let Some((service_no, client_no)) = numbers
            && let Some(subscription) = self.registry.subscriber(service_no, client_no)
            && subscription.subscriber == subscriber
        {
            // To subscribe again would cancel the push in flight.
            (service_no, client_no)
        } else {
            self.change(now, Cause::Client, |registry| {
                registry.connect(&client, Attributes::default());
                registry.subscribe(&client, &service, subscriber)
            })?
        };

        let expiry = now.tick + limits::POLLED_MILLIS;
        self.polling.add(
            (service_no, client_no),
            (now.tick, source.to_canonical()),
            expiry,
        );
        Ok(self.answer_subscriber(now, service_no, client_no, selection))
    }

    /// Handles the acknowledgement of a UDP push, and returns the time since the change.
    /// `None` unless the push is in flight, and `from` is an IP address of its subscriber.
    pub(super) fn acked_by_udp(&mut self, now: Tick, from: IpAddr, push: PushNo) -> Option<Millis> {
        let client = self.push.udp_subscriber(push)?;
        let Topic::Service(service) = self.push.topic_in_flight(client, push)? else {
            return None;
        };
        let subscription = self.registry.subscriber(service, client)?;
        let (last, source) = self.polling.get_mut((service, client))?;

        // A client with several addresses, or behind an address translator, answers from where its
        // polls come. The port may differ in any case.
        if from != subscription.client.id.udp_address()?.ip() && from != *source {
            return None;
        }

        // The push counts as a poll. The Go SDK 1.x restarts its polling timer with each push, so
        // it does not poll at all while the service keeps changing. But a node that is cut off must
        // let go of a client that polls other nodes, or its outdated lists would replace theirs.
        if !self.evacuator.is_evacuating() {
            *last = now;
        }

        let interval = self.reader.switches().push_cache();
        let lifetime = subscription.attributes().list_lifetime(interval);
        self.registry.service(service).note_read(now + lifetime);
        self.push.acked(now, client, Some(push), true)
    }

    /// Ends one batch of the UDP subscriptions whose clients have not polled for
    /// [`limits::POLLED_MILLIS`].
    pub(super) fn expire_unpolled(&mut self, now: Now) {
        for _ in 0..limits::SILENT_PER_POLL {
            let Some(((service, client), (last, source))) = self.polling.pop_due(now.tick) else {
                return;
            };
            let end = last + limits::POLLED_MILLIS;
            if end > now.tick {
                self.polling.add((service, client), (last, source), end);
                continue;
            }
            self.end_subscription(now, service, client);
        }
    }

    /// Panics unless each polling timer belongs to an existing UDP subscription, and is due before
    /// that expires.
    pub(super) fn assert_polling_invariants(&self) {
        for ((service, client), due) in self.polling.all() {
            assert!(
                self.registry.subscriber(service, client).is_some(),
                "what is polled is subscribed to"
            );
            assert!(
                self.registry.client(client).id.is_address(),
                "a connection keeps its subscriptions by itself"
            );

            let (last, _) = self
                .polling
                .get((service, client))
                .expect("what is due has a last poll");
            assert!(
                due <= *last + limits::POLLED_MILLIS,
                "the timer fires before the subscription ends"
            );
        }
        self.polling.assert_invariants();
    }
}
