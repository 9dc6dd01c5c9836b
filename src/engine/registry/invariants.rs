//! The invariants of the registry. Tests assert them after each step.

use crate::registry::{Registry, ServiceView, config_listeners::LISTENER_BYTES};

impl Registry {
    /// Panics when the registry contradicts itself.
    pub(crate) fn assert_invariants(&self) {
        self.assert_index_invariants();
        self.assert_client_invariants();
        self.assert_service_invariants();
        self.assert_listener_invariants();
        self.assert_status_invariants();
        self.assert_host_invariants();
        self.empty_services.assert_invariants();
        self.views.assert_invariants(self.services.count());
    }

    /// Panics if the indexes of the registry and of its readers disagree with the tables.
    fn assert_index_invariants(&self) {
        // A disconnected client leaves the indexes at once, and the table when it is cleaned up.
        let leaving = self
            .leaving
            .iter()
            .chain(&self.leaving_providers)
            .filter(|(client, _)| self.client_no(&self.client(*client).id) != Some(*client));
        let indexed: Vec<_> = self.views.clients().collect();
        assert_eq!(
            indexed.len() + leaving.count(),
            self.clients.count(),
            "every client is found or leaves"
        );

        assert_eq!(
            self.client_index.len(),
            indexed.len(),
            "both indexes have the same clients"
        );
        assert_eq!(
            self.service_index.len(),
            self.services.count(),
            "the hash index has each service once"
        );
        for client in &indexed {
            let id = &client.id;
            let number = self.client_no(id).expect("listed");
            assert_eq!(self.client(number).id, *id, "a number leads to its client");
        }

        let subscribers = indexed
            .iter()
            .filter(|client| client.is_subscriber())
            .map(|client| &client.id);
        assert!(
            self.views
                .subscribers()
                .map(|client| client.id.clone())
                .eq(subscribers.cloned()),
            "all subscribers are found"
        );

        let persistent = self
            .clients
            .iter()
            .filter(|(_, client)| client.id.is_persistent())
            .count();
        assert_eq!(
            persistent, self.size.persistent_clients,
            "clients of persistent instances"
        );

        let connected = self
            .clients
            .iter()
            .filter(|(_, client)| !client.id.is_address())
            .count();
        assert_eq!(connected, self.size.connected_clients, "connected clients");
    }

    /// Panics unless exactly the overrides without a published instance are waiting to expire.
    fn assert_override_invariants(view: &ServiceView) {
        let Some(record) = &view.record else { return };
        let absent = record.overrides.keys().filter(|address| !view.has(address));
        assert!(
            absent.eq(record.absent.keys()),
            "exactly the overrides without an instance can expire"
        );
    }

    /// Panics unless the services know all that each client publishes and subscribes to, and its
    /// memory is counted.
    fn assert_client_invariants(&self) {
        for (_, client) in self.clients.iter() {
            let activity = client.lock().clone();
            let mut kept = activity.listens.len() * LISTENER_BYTES;
            for service in activity.publishes.iter() {
                let Some(publisher) = self.publisher(service, client.number) else {
                    panic!("a service lacks the publication of {}", client.id);
                };
                kept += publisher.publication.content.bytes();
            }
            for service in activity.subscribes.iter() {
                let Some(subscription) = self.subscriber(service, client.number) else {
                    panic!("a service lacks the subscription of {}", client.id);
                };
                kept += subscription.subscriber.bytes();
            }

            assert_eq!(
                activity.used_bytes, kept,
                "what {} has kept is counted",
                client.id
            );
        }
    }

    /// Panics unless the indexes and counters agree with the publishers and subscribers of each
    /// service.
    fn assert_service_invariants(&self) {
        let mut instances = 0;
        let mut distinct = 0;
        let mut subscribers = 0;
        let mut listed = 0;
        for (_, service) in self.services.iter() {
            let number = service.number;
            let view = service.view();
            let key = &service.key;
            assert_eq!(self.find(key), Some(number), "{key} is found by name");

            // The service and its clients know each other.
            for (client, publisher) in &view.publications {
                assert_eq!(publisher.client.number, *client);
                let publishes = publisher.client.lock().publishes.contains(number);
                assert!(publishes, "{key} knows its publisher");
            }
            for (client, subscription) in &view.subscribers {
                assert_eq!(subscription.client.number, *client);
                let subscribes = subscription.client.lock().subscribes.contains(number);
                assert!(subscribes, "{key} knows its subscriber");
            }
            let counted = service.caller_count.lock().subscribers();
            assert_eq!(counted, view.subscribers.len(), "{key} counts its callers");

            // A service stays only while it is in use, or waits for its expiry.
            let empty = view.publications.is_empty();
            let expires = self.empty_services.get(number).is_some();
            assert!(view.listed || empty, "{key} has publishers and is listed");
            assert!(view.listed || !view.has_settings(), "{key} can be deleted");
            assert!(!view.is_unused(), "{key} is of use to somebody");
            assert_eq!(expires, view.listed && empty, "{key} expires");

            // The registry knows which services have settings or a selector.
            let recorded = self.services_with_settings.contains(&number);
            assert_eq!(recorded, view.record.is_some(), "{key} has settings");
            let selects = !view.common_labels().is_empty();
            assert_eq!(
                self.selecting.contains(&number),
                selects,
                "{key} has a selector"
            );

            Self::assert_override_invariants(&view);
            view.assert_address_invariants();
            view.assert_ejection_invariants();
            self.views.assert_encoding_invariants(service);

            let counted: usize = view
                .publications
                .values()
                .map(|publisher| publisher.instances().len())
                .sum();
            assert_eq!(view.instances, counted, "{key} counts its instances");
            instances += view.instances;
            distinct += view.count_addresses(|_| true);
            subscribers += view.subscribers.len();
            listed += usize::from(view.listed);
        }

        let size = self.size();
        assert_eq!(size.instances, instances, "instances are counted");
        assert_eq!(
            size.distinct_instances, distinct,
            "each address counts once"
        );
        assert_eq!(size.subscribers, subscribers, "subscribers are counted");
        assert_eq!(size.services, listed, "services are counted");
    }
}
