//! What clients publish: registrations and deregistrations of instances, and their health.

use roster_model::{
    Attributes, ClientId, Publication, Published, RegistryError, ServiceKey, SuspicionTime,
};

use crate::registry::{
    Change, ClientNo, Publisher, Registry, ServiceNo, SharedPublisher,
    service::{bytes_of, instances_of},
};

/// What the registry already has of a registration that has passed its checks.
pub(crate) struct Admitted {
    service_no: Option<ServiceNo>,
    client_no: Option<ClientNo>,
    previous: Option<SharedPublisher>,
}

impl Registry {
    /// Fails if a client may not publish `content`: the service is persistent, a quota or memory
    /// limit is reached, or the client's connection has ended. Imports are exempt from the first
    /// two checks.
    pub(crate) fn check_registration(
        &self,
        client: &ClientId,
        service: &ServiceKey,
        content: &Published,
    ) -> Result<Admitted, RegistryError> {
        let is_import = client.origin().is_some();
        let service_no = if is_import {
            self.find(service)
        } else {
            self.find_ephemeral(service, content)?
        };
        let client_no = self.connected(client).ok();
        let previous = match (service_no, client_no) {
            (Some(service), Some(client)) => self.publisher(service, client),
            _ => None,
        };

        // The replaced publication frees its part of the limits.
        if !is_import {
            let replaced = instances_of(previous.as_deref()).len();
            self.check_quota(service, content.instances(), replaced)?;
        }
        match client_no {
            Some(client) => {
                self.check_client_memory(client, content.bytes(), bytes_of(previous.as_deref()))?;
            }
            // A client over HTTP has no connection, so it begins with its first registration.
            None if client.is_address() => {}
            None => return Err(RegistryError::ClientGone(client.clone())),
        }

        Ok(Admitted {
            service_no,
            client_no,
            previous,
        })
    }

    /// Stores a client's publication for a service, replacing its previous one. Creates the service
    /// if necessary, and also the client if it is identified by its address. Returns the numbers of
    /// both. Repeating the same content causes no push, unless the instance was drained.
    ///
    /// Fails like [`Self::check_registration`], and then changes nothing.
    pub(crate) fn register(
        &mut self,
        client: &ClientId,
        service: &ServiceKey,
        mut publication: Publication,
    ) -> Result<(ServiceNo, ClientNo), RegistryError> {
        let Admitted {
            service_no,
            client_no,
            previous,
        } = self.check_registration(client, service, &publication.content)?;
        let client_no = client_no.unwrap_or_else(|| self.connect(client, Attributes::default()));
        let service_no = service_no.unwrap_or_else(|| self.create(service));

        // After a reconnect clients repeat all their registrations. A repeated one keeps its times,
        // so that no subscriber and no other node is told of it. But a drained instance that is
        // registered again has started again.
        if let Some(previous) = &previous
            && previous.publication.content == publication.content
            && !self.service(service_no).lock().drain_hides(previous)
        {
            publication.published = previous.publication.published;
            publication.rank = previous.publication.rank;
        }
        self.publish(service_no, client_no, publication);

        // Only a new process inherits overrides. Over HTTP it has the same id as the last one at
        // its address, so there the previous publication may be that of another process.
        let of_same_process = previous.filter(|previous| !previous.client.id.is_address());
        self.trace_inherited(service_no, client_no, of_same_process.as_deref());
        Ok((service_no, client_no))
    }

    /// Stores a publication that came from its owner or from the Raft log. Unlike a registration it
    /// is never rejected, even if it mixes ephemeral and persistent instances, because all nodes
    /// must converge. Creates the service and the client if necessary, and returns their numbers.
    pub fn replicate(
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

    /// The number of the service for an ephemeral registration, or `None` if it does not exist yet.
    /// Fails if the service is listed as persistent. `content` only selects the error message.
    fn find_ephemeral(
        &self,
        key: &ServiceKey,
        content: &Published,
    ) -> Result<Option<ServiceNo>, RegistryError> {
        let Some(number) = self.find(key) else {
            return Ok(None);
        };
        let service = self.service(number).lock();
        if service.is_persistent() {
            return Err(match content {
                Published::One(_) => RegistryError::IsPersistent(key.clone()),
                Published::Batch(_) => RegistryError::TakesNoBatch(key.clone()),
            });
        }
        Ok(Some(number))
    }

    /// Stores a publication without any checks, lists the service, and emits the change events. If
    /// content and registration time are unchanged, subscribers get no push.
    fn publish(&mut self, number: ServiceNo, client: ClientNo, publication: Publication) {
        let changed = Change::ClientChanged {
            service: number,
            client,
        };
        let publisher = SharedPublisher::new(Publisher {
            client: self.shared_client(client),
            publication,
        });

        // A repeated registration changes no list. Other nodes must still learn if the client
        // starts or stops sending heartbeats.
        let mut service = self.services[number.slot()].lock();
        if let Some(previous) = service.publications.get(&client)
            && previous.publication.published == publisher.publication.published
            && previous.publication.content == publisher.publication.content
        {
            if previous.publication.suspected_at != publisher.publication.suspected_at {
                // Only a suspicion has begun or ended, which is no registration.
                drop(service);
                self.changes.events.push(changed);
                self.commit_publisher((number, client), Some(&publisher));
            } else if previous.publication.beating != publisher.publication.beating {
                service.replace(client, Some(&publisher));
                publisher.client.lock().updated = self.now;
                self.changes.events.push(changed);
            }
            return;
        }

        // The first instance decides whether a new service is ephemeral.
        let is_first = service.publications.is_empty();
        if !service.listed {
            service.ephemeral = !publisher.client.id.is_persistent();
        }
        drop(service);

        self.changes
            .events
            .extend([Change::ClientRegistered, changed]);
        match self.commit_publisher((number, client), Some(&publisher)) {
            Some(replaced) => self.changes.ended.push((number, replaced)),
            None => publisher.client.lock().publishes.insert(number),
        }

        if is_first {
            self.empty_services.remove(number);
            self.changes.events.push(Change::ServiceAppeared(number));
        }
    }

    /// Removes what a client publishes for a service. Returns whether it published anything.
    pub(crate) fn deregister(&mut self, service: ServiceNo, client: ClientNo) -> bool {
        let is_published = self.client(client).lock().publishes.remove(service);
        if is_published {
            self.forget_publisher(service, client);
        }
        is_published
    }

    /// Removes a publication from its service, after the caller has removed it from the client.
    /// Starts the expiry of the service if that is now empty.
    pub(super) fn forget_publisher(&mut self, number: ServiceNo, client: ClientNo) {
        self.changes.events.push(Change::ClientDeregistered {
            service: number,
            client,
        });
        let withdrawn = self
            .commit_publisher((number, client), None)
            .expect("the index agrees with the client");
        self.changes.ended.push((number, withdrawn));
        if self.service(number).lock().publications.is_empty() {
            self.empty_services
                .add(number, (), self.now + self.limits.empty_service_retention);
            self.changes.events.push(Change::ServiceDisappeared(number));
        }
    }

    /// Marks a publication as suspected, or for `None` removes the mark. Returns the number of its
    /// instances, as a measure of the work.
    pub(crate) fn set_suspected(
        &mut self,
        number: ServiceNo,
        client: ClientNo,
        suspected_at: Option<SuspicionTime>,
    ) -> usize {
        let Some(publisher) = self.publisher(number, client) else {
            return 0;
        };
        if publisher.publication.suspected_at == suspected_at {
            return 0;
        }

        let publication = Publication {
            suspected_at,
            ..publisher.publication.clone()
        };
        self.publish(number, client, publication);
        publisher.instances().len()
    }

    /// Sets the health of all instances that a client publishes for a service, after its heartbeats
    /// stopped or came back. Does nothing if they already have this health.
    ///
    /// The publication keeps its registration time and rank: a heartbeat brings no newer content,
    /// so it must not hide another client's instance at the same address.
    pub(crate) fn set_healthy(&mut self, number: ServiceNo, client: ClientNo, healthy: bool) {
        let Some(publisher) = self.publisher(number, client) else {
            return;
        };
        let instances = publisher.instances();
        if instances.iter().all(|instance| instance.healthy == healthy) {
            return;
        }

        let mut publisher = SharedPublisher::unwrap_or_clone(publisher);
        for instance in publisher.publication.content.instances_mut() {
            instance.healthy = healthy;
        }

        self.changes.events.push(Change::ClientChanged {
            service: number,
            client,
        });
        self.commit_publisher((number, client), Some(&SharedPublisher::new(publisher)));
    }
}
