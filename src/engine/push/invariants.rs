//! The invariants of the push engine. Tests assert them after each step.

use crate::{
    push::PushEngine,
    registry::{Registry, Topic},
};

impl PushEngine {
    /// Panics when the engine contradicts itself or the registry.
    pub(crate) fn assert_invariants(&self, registry: &Registry) {
        let size = registry.size();
        assert_eq!(
            self.deliveries.len(),
            size.subscribers + size.listeners,
            "one delivery for each subscription"
        );

        for ((topic, client), delivery) in &self.deliveries {
            let is_wanted = match *topic {
                Topic::Service(service) => registry.subscriber(service, *client).is_some(),
                Topic::Config(config) => registry.listener_namespace(config, *client).is_some(),
            };
            assert!(is_wanted, "a delivery has its subscription");

            if let Some(in_flight) = &delivery.in_flight {
                assert_eq!(
                    self.flights.get((*client, in_flight.number)),
                    Some(topic),
                    "an ack finds its push"
                );
                let by_udp = self.udp_subscriber(in_flight.number) == Some(*client);
                assert_eq!(
                    by_udp,
                    delivery.retry.is_udp(),
                    "an ack over UDP finds its push"
                );
            } else {
                assert!(
                    delivery.pending.is_none(),
                    "only a push in flight holds another back"
                );
            }
        }

        let in_flight = self
            .deliveries
            .values()
            .filter(|delivery| delivery.in_flight.is_some())
            .count();
        assert_eq!(self.flights.len(), in_flight, "nothing else is in flight");
        assert!(
            self.udp_flights
                .iter()
                .all(|(number, client)| self.flights.get((*client, *number)).is_some())
        );

        self.flights.assert_invariants();
        self.acks
            .assert_invariants(|service, client| registry.subscriber(service, client).is_some());
        self.scheduled.assert_invariants();
    }
}
