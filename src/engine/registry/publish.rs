//! What clients publish: registrations and deregistrations of instances, and their health.

use std::sync::Arc;

use crate::{
    engine::registry::{Change, ClientNo, Publisher, Registry, ServiceNo},
    model::{Attributes, ClientId, Publication, Published, RegistryError, ServiceKey},
};

impl Registry {
    /// Has a client publish this for a service, in place of what it published there before. Adds the service if it is not there,
    /// and a client that is known by its address. Returns the numbers of both.
    pub fn register(
        &mut self,
        client: &ClientId,
        service: &ServiceKey,
        publication: Publication,
    ) -> Result<(ServiceNo, ClientNo), RegistryError> {
        let found = self.find_ephemeral(service, &publication)?;
        let known = self.connected(client).ok();
        let before = found.zip(known).and_then(|(service, client)| self.publisher(service, client));
        let client = match known {
            Some(client) => {
                let bytes = before.as_ref().map_or(0, |before| before.publication.content.bytes());
                self.check_room(client, publication.content.bytes(), bytes)?;
                client
            }
            None if client.is_address() => self.connect(client, Attributes::default()),
            None => return Err(RegistryError::ClientGone(client.clone())),
        };
        let service = found.unwrap_or_else(|| self.create(service));
        // Over HTTP a new process has the same id as the last one at its address.
        let same_process = before.clone().filter(|before| !before.client.id.is_address());
        // After a reconnect clients repeat all their registrations. A repeated one changes nothing, so that no subscriber and no
        // other node is told of it.
        // But a drained instance that is registered again has started again.
        let is_hidden = |before: &Publisher| found.is_some_and(|number| self.service(number).lock().hides(before));
        let repeated = before.filter(|before| before.publication.content == publication.content && !is_hidden(before));
        let Publication { published, rank, .. } = *repeated.as_ref().map_or(&publication, |before| &before.publication);
        self.publish(service, client, Publication { published, rank, ..publication });
        self.trace_inherited(service, client, same_process.as_deref());
        Ok((service, client))
    }

    /// Has a client publish this for a service, as its owner or all nodes say. This is never refused, even if the service has
    /// instances of the other kind here, because nodes must come to agree. Adds the service and the client if they are not
    /// there. Returns the numbers of both.
    pub(crate) fn replicate(
        &mut self,
        client: &ClientId,
        service: &ServiceKey,
        publication: Publication,
    ) -> (ServiceNo, ClientNo) {
        let client = self.connect(client, Attributes::default());
        let service = self.find_or_create(service);
        self.publish(service, client, publication);
        (service, client)
    }

    /// The number of a service that takes ephemeral instances. None if it is not there yet.
    fn find_ephemeral(&self, key: &ServiceKey, publication: &Publication) -> Result<Option<ServiceNo>, RegistryError> {
        let Some(number) = self.find(key) else { return Ok(None) };
        let service = self.service(number).lock();
        if service.listed && !service.ephemeral {
            return Err(match publication.content {
                Published::One(_) => RegistryError::IsPersistent(key.clone()),
                Published::Batch(_) => RegistryError::TakesNoBatch(key.clone()),
            });
        }
        Ok(Some(number))
    }

    fn publish(&mut self, number: ServiceNo, client: ClientNo, publication: Publication) {
        let revision = self.next_revision();
        let client = self.clients[client.0 as usize].clone();
        let changed = Change::ClientChanged { service: number, client: client.number };
        let mut service = self.services[number.slot()].lock();
        if let Some(known) = service.publications.get(&client.number)
            && (known.publication.published, &known.publication.content)
                == (publication.published, &publication.content)
        {
            if known.publication.beating != publication.beating {
                service.publish(&Arc::new(Publisher { client: client.clone(), publication }));
                client.lock().updated = self.now;
                self.changes.push(changed);
            }
            return;
        }
        let (instances, bytes) = (publication.content.instances().len(), publication.content.bytes());
        service.appeared(&publication.content);
        let is_first = service.publications.is_empty();
        let now = Arc::new(Publisher { client: client.clone(), publication });
        let replaced = service.publish(&now);
        if let Some(replaced) = &replaced {
            service.disappeared(self.now, &replaced.publication.content);
        }
        let forgotten = self.statuses.follow(&mut service, (number, client.number));
        service.changed(revision);
        let key = &self.services[number.slot()].key;
        self.recorder.published(key, &mut service, (replaced.as_deref(), forgotten), Some(&now));
        self.trace.published(revision, key, replaced.as_ref(), Some(&now));
        let is_new = !service.listed;
        if is_new {
            service.ephemeral = !client.id.is_persistent();
        }
        drop(service);
        self.views.history.lock().extend(&mut self.recorder);
        self.size.instances += instances;
        self.size.instances -= replaced.as_ref().map_or(0, |replaced| replaced.instances().len());
        let mut activity = client.lock();
        activity.kept += bytes;
        activity.kept -= replaced.as_ref().map_or(0, |replaced| replaced.publication.content.bytes());
        activity.publishes.insert(number);
        activity.updated = self.now;
        drop(activity);
        self.ended.extend(replaced.map(|replaced| (number, replaced)));
        if is_new {
            self.set_listed(number, true);
        }
        self.empty.remove(number);
        self.changes.extend([Change::ClientRegistered, changed, Change::ServiceChanged(number)]);
        self.changes.extend(is_first.then_some(Change::ServiceAppeared(number)));
    }

    /// Removes what a client publishes for a service. Returns whether it published anything.
    pub fn deregister(&mut self, service: ServiceNo, client: ClientNo) -> bool {
        let mut activity = self.client(client).lock();
        if activity.publishes.remove(&service).is_none() {
            return false;
        }
        activity.updated = self.now;
        drop(activity);
        self.forget_publisher(service, client);
        true
    }

    /// Removes a publication that its client no longer lists.
    pub(super) fn forget_publisher(&mut self, number: ServiceNo, client: ClientNo) {
        let revision = self.next_revision();
        let mut service = self.services[number.slot()].lock();
        let withdrawn = service.withdraw(client).expect("the index agrees with the client");
        let content = &withdrawn.publication.content;
        service.disappeared(self.now, content);
        let forgotten = self.statuses.follow(&mut service, (number, client));
        service.changed(revision);
        let key = &self.services[number.slot()].key;
        self.recorder.published(key, &mut service, (Some(&withdrawn), forgotten), None);
        self.trace.published(revision, key, Some(&withdrawn), None);
        let is_empty = service.publications.is_empty();
        drop(service);
        self.views.history.lock().extend(&mut self.recorder);
        self.size.instances -= content.instances().len();
        withdrawn.client.lock().kept -= content.bytes();
        self.ended.push((number, withdrawn));
        if is_empty {
            self.empty.add(number, (), self.now + self.limits.empty_service_expiry);
        }
        self.changes.extend([Change::ClientDeregistered { service: number, client }, Change::ServiceChanged(number)]);
        self.changes.extend(is_empty.then_some(Change::ServiceDisappeared(number)));
    }

    /// Sets the health of all instances that a client publishes for a service, if there are any.
    ///
    /// Keeps the order of publications: a heartbeat brings no newer content, so it hides no other instance.
    pub(crate) fn set_healthy(&mut self, number: ServiceNo, client: ClientNo, healthy: bool) {
        let revision = self.next_revision();
        let mut service = self.services[number.slot()].lock();
        let Some(before) = service.publications.get(&client).cloned() else { return };
        if before.instances().iter().all(|instance| instance.healthy == healthy) {
            return;
        }
        let mut now = Publisher::clone(&before);
        now.publication.content.instances_mut().iter_mut().for_each(|instance| instance.healthy = healthy);
        let now = Arc::new(now);
        service.publish(&now);
        service.changed(revision);
        let key = &self.services[number.slot()].key;
        self.recorder.published(key, &mut service, (Some(&before), 0), Some(&now));
        self.trace.published(revision, key, Some(&before), Some(&now));
        drop(service);
        self.views.history.lock().extend(&mut self.recorder);
        self.client(client).lock().updated = self.now;
        self.changes.extend([Change::ClientChanged { service: number, client }, Change::ServiceChanged(number)]);
    }
}
