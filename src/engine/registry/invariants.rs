//! The invariants of the registry. Tests assert them after each step.

use crate::registry::{Registry, ServiceView, config_listeners::LISTENER_BYTES};

impl Registry {
    /// Panics when the registry contradicts itself.
    pub(crate) fn assert_invariants(&self) {
        let leaving = self
            .leaving
            .iter()
            .chain(&self.leaving_providers)
            .filter(|(client, _)| self.client_no(&self.client(*client).id) != Some(*client));
        let found: Vec<_> = self.views.clients().collect();
        assert_eq!(
            found.len() + leaving.count(),
            self.clients.count(),
            "every client is found or leaves"
        );
        assert_eq!(
            self.client_index.len(),
            found.len(),
            "both indexes have the same clients"
        );
        assert_eq!(
            self.service_index.len(),
            self.services.count(),
            "the hash index has each service once"
        );
        for client in &found {
            let id = &client.id;
            let number = self.client_no(id).expect("listed");
            assert_eq!(self.client(number).id, *id, "a number leads to its client");
        }
        let subscribers = found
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
        self.assert_client_invariants();
        self.assert_service_invariants();
        self.assert_listener_invariants();
        self.assert_status_invariants();
        self.empty.assert_invariants();
        self.views.assert_invariants(self.services.count());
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
            let published = activity.publishes.iter().map(|service| {
                let found = self.publisher(service, client.number);
                let found = found.unwrap_or_else(|| {
                    panic!("{} publishes for a service that has nothing", client.id)
                });
                found.publication.content.bytes()
            });
            let subscribed = activity.subscribes.iter().map(|service| {
                let found = self.subscriber(service, client.number);
                found
                    .unwrap_or_else(|| panic!("{} has a subscription", client.id))
                    .subscriber
                    .bytes()
            });
            let kept = published.chain(subscribed).sum::<usize>()
                + activity.listens.len() * LISTENER_BYTES;
            assert_eq!(
                activity.kept, kept,
                "what {} has kept is counted",
                client.id
            );
        }
    }

    /// Panics unless the indexes and counters agree with the publishers and subscribers of each
    /// service.
    fn assert_service_invariants(&self) {
        let mut instances = 0;
        let mut subscribers = 0;
        let mut listed = 0;
        for (_, service) in self.services.iter() {
            let number = service.number;
            let view = service.view();
            assert_eq!(
                self.find(&service.key),
                Some(number),
                "{} is found by name",
                service.key
            );
            for (client, publisher) in &view.publications {
                assert_eq!(publisher.client.number, *client);
                assert!(
                    publisher.client.lock().publishes.contains(number),
                    "{} knows its publisher",
                    service.key
                );
            }
            for (client, subscription) in &view.subscribers {
                assert_eq!(subscription.client.number, *client);
                let subscribes = subscription.client.lock().subscribes.contains(number);
                assert!(subscribes, "{} knows its subscriber", service.key);
            }
            let empty = view.publications.is_empty();
            assert!(
                view.listed || empty,
                "{} has publishers and is listed",
                service.key
            );
            assert!(!view.is_unused(), "{} is of use to somebody", service.key);
            assert_eq!(
                self.empty.get(number).is_some(),
                view.listed && empty,
                "{} expires",
                service.key
            );
            let recorded = self.recorded.contains(&number);
            assert_eq!(
                recorded,
                view.record.is_some(),
                "{} is looked at for what to forget",
                service.key
            );
            let selects = !view.common_labels().is_empty();
            assert_eq!(
                self.selecting.contains(&number),
                selects,
                "{} is known for its selector",
                service.key
            );
            Self::assert_override_invariants(&view);
            view.assert_address_invariants();
            self.views.assert_encoding_invariants(service);
            let counted: usize = view
                .publications
                .values()
                .map(|publisher| publisher.instances().len())
                .sum();
            assert_eq!(
                view.instances, counted,
                "{} counts its instances",
                service.key
            );
            instances += view.instances;
            subscribers += view.subscribers.len();
            listed += usize::from(view.listed);
        }
        let counted = (
            self.size.instances,
            self.size.subscribers,
            self.size.services,
        );
        assert_eq!(counted, (instances, subscribers, listed), "counts match");
    }
}
