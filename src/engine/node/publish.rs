//! Registrations and deregistrations of ephemeral instances, over gRPC and HTTP.
//!
//! Persistent instances are changed by proposals, and reach the registry by [`Input::Committed`].

use std::{net::IpAddr, sync::Arc};

use compact_str::format_compact;
use roster_model::{
    Cause, ClientId, HybridTime, Instance, InstanceId, Now, Publication, PublicationId, Published,
    Requester, ServiceKey, SteadyTime,
};

use crate::{
    node::{Input, Node, NodeError, Reply},
    registry::{ClientNo, Registrant, Requested, ServiceNo},
};

/// A change of what a client publishes for a service. One node may forward it to another.
#[derive(Clone, Debug, PartialEq)]
pub struct Write {
    /// The client that publishes.
    pub client: ClientId,
    /// The service that it publishes.
    pub service: ServiceKey,
    /// The change.
    pub what: WriteOperation,
    /// Who sent a registration or deregistration over HTTP. It may be another application than the
    /// client.
    pub by: Option<Box<Requester>>,
}

/// What a [`Write`] does.
#[derive(Clone, Debug, PartialEq)]
pub enum WriteOperation {
    /// Registers these instances, replacing the previous ones, until the client disconnects. Adds
    /// an IP-port client.
    Register(Published),
    /// Registers instances that expire without heartbeats. The registration counts as one.
    RegisterBeating(Box<Instance>),
    /// A heartbeat: the client's instances are healthy. If it has none, this instance is
    /// registered.
    Beat(Option<Box<Instance>>),
    /// Deregisters the client's instances. An IP-port client is removed with its last publication.
    Deregister,
}

impl WriteOperation {
    /// Whether the operation is a registration, and not a heartbeat or a deregistration.
    pub fn is_registration(&self) -> bool {
        matches!(self, Self::Register(_) | Self::RegisterBeating(_))
    }
}

impl Input {
    /// Builds the input for a registration, heartbeat or deregistration, without a named requester.
    pub fn write(client: ClientId, service: ServiceKey, what: WriteOperation) -> Self {
        Self::Write(Write {
            client,
            service,
            what,
            by: None,
        })
    }

    /// Builds the input that deregisters a client's instances of a service. `by` is recorded as the
    /// cause.
    pub fn deregister(client: ClientId, service: ServiceKey, by: Requester) -> Self {
        Self::Write(Write {
            client,
            service,
            what: WriteOperation::Deregister,
            by: Some(Box::new(by)),
        })
    }
}

/// Whether a client must send heartbeats to keep its registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Heartbeats {
    Expected,
    NotExpected,
}

impl Node {
    /// Applies a registration, heartbeat or deregistration, and ends the overrides of instances
    /// that it removes. This node becomes the owner if the client uses HTTP. If the client may have
    /// left during a pause of this node, the write is returned unapplied in [`Reply::Unverified`].
    pub(super) fn write(&mut self, now: Now, write: Write) -> Result<Reply, NodeError> {
        self.detect_pause(now);
        if let Ok(client_no) = self.registry.connected(&write.client)
            && self.is_unverified(client_no)
        {
            return Ok(Reply::Unverified(Box::new(write)));
        }

        let Write {
            client,
            service,
            what,
            by,
        } = write;
        if client.is_address() {
            // A client over HTTP has no connection. It belongs to the node that handles its writes.
            self.claim(now, &client, &service);
        }

        // Keep the old publication, to see below which overridden instances the client removed.
        let overridden = self.registry.publication_with_overrides(&service, &client);
        let source = by.as_ref().map(|requester| requester.address);
        let reply = match what {
            WriteOperation::Register(content) => self.register(
                now,
                &client,
                &service,
                content,
                Heartbeats::NotExpected,
                source,
            ),
            WriteOperation::RegisterBeating(instance) => self.register(
                now,
                &client,
                &service,
                Published::One(*instance),
                Heartbeats::Expected,
                source,
            ),
            WriteOperation::Beat(instance) => self.beat(now, &client, &service, instance),
            WriteOperation::Deregister => {
                let cause = match by {
                    Some(requester) => Cause::Request(requester),
                    None => Cause::of_write(&client),
                };
                self.deregister(now, &client, &service, cause)
            }
        };

        // An operator's override ends when the client removes the instance.
        if let Some(before) = overridden {
            let requested = self.requested_here(now, source);
            self.change(now, Cause::Client, |registry| {
                registry.end_overrides(&service, &before, requested);
            });
        }
        reply
    }

    /// Registers the client's instances, replacing its previous ones. If heartbeats are expected,
    /// the registration expires without them. Any other one ends when the client disconnects or
    /// deregisters it. `source` is the address that an HTTP request came from.
    ///
    /// A batch also ends the leased publications of the program's previous connection that share an
    /// address with it. SDKs deregister a part of a batch by registering the rest, and the old
    /// batch would keep that part listed.
    pub(super) fn register(
        &mut self,
        now: Now,
        client: &ClientId,
        service: &ServiceKey,
        mut content: Published,
        heartbeats: Heartbeats,
        source: Option<IpAddr>,
    ) -> Result<Reply, NodeError> {
        if self.registry.may_have_ending_overrides(service) {
            // A rejected registration must neither keep nor end an override.
            self.registry
                .check_registration(client, service, &content)?;
            let requested = self.requested_here(now, source);
            let registrant = self.local_registrant(now, client);
            self.resolve_ending_overrides(now, service, registrant, content.instances(), requested);
        }

        let beating = heartbeats == Heartbeats::Expected;
        let registered_at = self.generate_ids(now, service, content.instances_mut());
        let numbers = self.registry.numbers(service, client);
        let kept_rank = numbers.and_then(|location| self.rank_of_repetition(location, &content));
        let rank =
            kept_rank.unwrap_or_else(|| self.rank_of_registration(now, client, service, &content));
        let is_first = numbers
            .is_none_or(|(service, client)| self.registry.publisher(service, client).is_none());
        let is_batch = matches!(content, Published::Batch(_));
        let publication = Publication {
            published: registered_at,
            rank,
            beating,
            suspected_at: None,
            content,
        };
        let (service_no, client_no) = self.change(now, Cause::of_write(client), |registry| {
            registry.register(client, service, publication)
        })?;
        if kept_rank.is_some() {
            self.kept_ranks.insert((service_no, client_no));
        } else {
            self.kept_ranks.remove(&(service_no, client_no));
        }
        if is_first {
            self.address_reuse
                .registered(now.tick, (service_no, client_no), &self.registry);
            self.note_reconnect(now.tick, service_no, client_no);
        }

        // SDKs deregister a part of a batch by registering the rest. The whole batch may still be
        // held from their last connection.
        if is_batch && let Some(publisher) = self.registry.publisher(service_no, client_no) {
            self.end_predecessors(now, service_no, &publisher, &Cause::Replaced);
        }

        // The events of the registry cannot start or stop the heartbeat timer: a registration with
        // the same instances causes no event, but may differ in `beating`.
        if beating {
            self.beats
                .watch(now.tick, service_no, client_no, &self.registry);
            // The content is fresh, so the next heartbeat need not cause a new registration.
            self.beats.confirm(service_no, client_no);
        } else {
            self.beats.forget(service_no, client_no);
        }
        Ok(Reply::Done)
    }

    fn requested_here(&self, now: Now, source: Option<IpAddr>) -> Requested {
        Requested {
            at: self.steady_time(now.tick),
            source,
            is_local: true,
        }
    }

    /// Describes a client of this node. One over HTTP may not exist before its registration.
    fn local_registrant<'a>(&self, now: Now, id: &'a ClientId) -> Registrant<'a> {
        let client = self.registry.client_no(id);
        let client = client.map(|client| self.registry.client(client));
        Registrant {
            id,
            program: client.map_or(0, |client| client.attributes().program()),
            connected: self.steady_time(client.map_or(now.tick, |client| client.since)),
        }
    }

    /// Keeps or ends the overrides of recently deregistered `instances`, before `client` registers
    /// them.
    pub(super) fn resolve_ending_overrides(
        &mut self,
        now: Now,
        service: &ServiceKey,
        client: Registrant<'_>,
        instances: &[Instance],
        requested: Requested,
    ) {
        self.change(now, Cause::Client, |registry| {
            registry.resolve_ending_overrides(service, client, instances, requested);
        });
    }

    /// The rank of a registration that only repeats a hidden one, because its program has
    /// reconnected. It stays behind the newer client, so that a move changes no list. `None` for
    /// any other registration.
    ///
    /// The old connection may still look open, because SDKs register again faster than its node
    /// reports the close.
    fn rank_of_repetition(
        &self,
        (service, client): (ServiceNo, ClientNo),
        content: &Published,
    ) -> Option<SteadyTime> {
        if let Some(own) = self.registry.publisher(service, client) {
            let is_kept = self.kept_ranks.contains(&(service, client))
                && is_repetition(content, own.instances());
            return is_kept.then_some(own.publication.rank);
        }

        let client = self.registry.client(client);
        if client.id.is_address() {
            return None;
        }
        let others = self
            .registry
            .overlapping(service, &client.id, content.instances());

        let repeated = others
            .iter()
            .filter(|other| {
                !other.client.id.is_address()
                    && other.client.attributes() == client.attributes()
                    && is_repetition(content, other.instances())
            })
            .max_by_key(|other| other.order())?;
        let newer = others
            .iter()
            .filter(|other| other.order() > repeated.order())
            .min_by_key(|other| other.order())?;

        // With an equal rank, the later time of the registration still makes it the successor.
        let rank = repeated.publication.rank;
        let has_gap = rank.next() < newer.publication.rank;
        Some(if has_gap { rank.next() } else { rank })
    }

    /// The rank of a new registration, which decides what lists show if two clients publish the
    /// same address. It is the rank that the client's publication already has, or else the time at
    /// which the client connected. It is raised above other clients' known publications of these
    /// addresses, so that the client reads what it wrote.
    fn rank_of_registration(
        &self,
        now: Now,
        id: &ClientId,
        service: &ServiceKey,
        content: &Published,
    ) -> SteadyTime {
        let client = self.registry.client_no(id);
        let connected = match client {
            Some(client) => self.steady_time(self.registry.client(client).since),
            None => self.steady_time(now.tick),
        };
        let Some(service) = self.registry.find(service) else {
            return connected;
        };

        let mut rank = connected;
        if let Some(client) = client
            && let Some(previous) = self.registry.publisher(service, client)
        {
            rank = previous.publication.rank;
        }

        // The request is newer than all that this node knows, and its client must read what it
        // wrote.
        for other in self.registry.overlapping(service, id, content.instances()) {
            rank = rank.max(other.publication.rank.next());
        }
        rank
    }

    /// Removes what a client publishes for a service, and replies whether there was anything. An
    /// HTTP client is removed with its last publication, unless it subscribes. Fails if a gRPC
    /// client is no longer connected.
    fn deregister(
        &mut self,
        now: Now,
        client: &ClientId,
        service: &ServiceKey,
        cause: Cause,
    ) -> Result<Reply, NodeError> {
        // A client over HTTP has no connection. Any other client is rejected without one.
        let is_address = client.is_address();
        if is_address {
            self.supersede_expiry(now, client, service, &cause);
        } else {
            self.registry.connected(client)?;
        }
        let Some((service_no, client_no)) = self.registry.numbers(service, client) else {
            return Ok(Reply::Deregistered(false));
        };

        // After a request over HTTP, a heartbeat in transit must not register the instance again.
        if let Cause::Request(_) = cause {
            self.remember_deregistration(now, client, service);
        }

        let was_registered = self.change(now, cause, |registry| {
            let was_registered = registry.deregister(service_no, client_no);
            if is_address {
                registry.disconnect_idle(client_no);
            }
            was_registered
        });
        Ok(Reply::Deregistered(was_registered))
    }

    /// Records the deregistration of an instance that has already expired here. After a partition,
    /// other nodes may have ignored that expiry, but they never ignore a write.
    fn supersede_expiry(
        &mut self,
        now: Now,
        client: &ClientId,
        service: &ServiceKey,
        cause: &Cause,
    ) {
        let id = PublicationId {
            client: client.clone(),
            service: Arc::new(service.clone()),
        };
        if let Some(Cause::Silence(_)) = self.distro.end_cause(&id)
            && let Some(expiry) = self.distro.version(&id)
        {
            let heard = self.clock.lock().issue(now, expiry.heard);
            let version = expiry.after_write(self.write_time(now), heard, self.cluster().this.node);
            self.distro
                .replace_with_tombstone(now.tick, &id, version, cause, &mut self.members);
        }
    }

    /// Gives ids to the instances that asked for generated ones, unique in the cluster (Nacos
    /// generator `snowflake`). Returns the time of the registration.
    pub(super) fn generate_ids(
        &mut self,
        now: Now,
        service: &ServiceKey,
        instances: &mut [Instance],
    ) -> HybridTime {
        let published = self.clock.lock().issue(now, HybridTime::default());
        let node = self.cluster().this.node.0 as u16;
        for (index, instance) in instances.iter_mut().enumerate() {
            if instance.id.is_pending() {
                let time = published.0;
                let cluster = &instance.cluster;
                let service = service.grouped();
                let id = format_compact!("{time}{node:05}{index:03}#{cluster}#{service}");
                instance.id = InstanceId::Given(id.into());
            }
        }
        published
    }
}

/// Whether `content` has the same instances as an earlier registration. Their ids do not count,
/// because nodes generate new ones for each registration.
fn is_repetition(content: &Published, earlier: &[Instance]) -> bool {
    let instances = content.instances();
    instances.len() == earlier.len()
        && instances.iter().zip(earlier).all(|(instance, earlier)| {
            let with_earlier_id = Instance {
                id: earlier.id.clone(),
                ..instance.clone()
            };
            with_earlier_id == *earlier
        })
}
