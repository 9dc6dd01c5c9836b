//! Subscriptions of clients to services.

use std::sync::Arc;

use roster_model::{ClientId, RegistryError, ServiceKey};

use crate::registry::{Change, ClientNo, Registry, ServiceNo, Subscriber, Subscription};

impl Registry {
    /// Subscribes a client to a service, replacing its earlier subscription, and returns the
    /// numbers of both. Creates an unlisted service if necessary. Fails if the client is
    /// disconnected, or would exceed its memory limit.
    pub(crate) fn subscribe(
        &mut self,
        client: &ClientId,
        service: &ServiceKey,
        subscriber: Subscriber,
    ) -> Result<(ServiceNo, ClientNo), RegistryError> {
        let client_no = self.connected(client)?;
        let previous = self
            .find(service)
            .and_then(|service| self.subscriber(service, client_no));
        let bytes = subscriber.bytes();
        let freed = previous.map_or(0, |previous| previous.subscriber.bytes());
        self.check_client_memory(client_no, bytes, freed)?;

        // The service gets the subscriber.
        let service = self.find_or_create(service);
        let client = self.shared_client(client_no);
        let subscription = Arc::new(Subscription {
            client: client.clone(),
            subscriber,
        });
        let subscribed = &self.services[service.slot()];
        let mut view = subscribed.lock();
        let replaced = view.subscribers.insert(client_no, subscription);
        let is_provider = view.publications.contains_key(&client_no);
        drop(view);
        if replaced.is_none() {
            subscribed.caller_count.lock().add(client_no, is_provider);
            let namespace = &subscribed.key.namespace;
            self.namespace_sizes.subscribers.update(namespace, 1, 0);
        }

        // The client gets the service. With its first one, readers find it among the subscribers.
        let mut activity = client.lock();
        activity.used_bytes = activity.used_bytes + bytes - freed;
        let is_first = activity.subscribes.is_empty();
        activity.subscribes.insert(service);
        drop(activity);
        if is_first {
            self.views
                .write_index()
                .subscribers
                .insert(client.id.clone(), client);
        }

        self.changes.events.push(Change::ClientSubscribed {
            service,
            client: client_no,
            first: replaced.is_none(),
        });
        Ok((service, client_no))
    }

    /// Ends the subscription of a client to a service, if there is one. Also removes the service if
    /// that is now unused.
    pub(crate) fn unsubscribe(&mut self, service: ServiceNo, client: ClientNo) {
        let subscribed = self.client(client).lock().subscribes.remove(service);
        if subscribed {
            self.forget_subscriber(service, client);
        }
    }

    /// Removes a subscription from its service, after the caller has removed it from the client.
    /// Also removes the service if that is now unused.
    pub(super) fn forget_subscriber(&mut self, service: ServiceNo, client: ClientNo) {
        let subscribed = &self.services[service.slot()];
        let removed = subscribed.lock().subscribers.remove(&client);
        let removed = removed.expect("the index agrees with the client");
        removed.client.lock().used_bytes -= removed.subscriber.bytes();

        subscribed.caller_count.lock().remove(self.now, client);
        let namespace = &subscribed.key.namespace;
        self.namespace_sizes.subscribers.update(namespace, 0, 1);

        self.changes
            .events
            .push(Change::ClientUnsubscribed { service, client });
        self.forget_if_unused(service);
    }

    /// Fails if keeping `more` bytes in place of `instead_of` would make a connection grow beyond
    /// its memory limit. Reserves nothing. Clients that are identified by their address have no
    /// limit.
    pub(super) fn check_client_memory(
        &self,
        client: ClientNo,
        more: usize,
        instead_of: usize,
    ) -> Result<(), RegistryError> {
        let client = self.client(client);
        let kept = client.lock().used_bytes + more - instead_of;
        let full = more > instead_of && kept > self.limits.client && !client.id.is_address();
        if full {
            Err(RegistryError::NoRoom(self.limits.client))
        } else {
            Ok(())
        }
    }
}
