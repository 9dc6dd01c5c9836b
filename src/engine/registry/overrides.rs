//! Overrides of ephemeral instances end with a deregistration.
//!
//! A deregistration needs no quorum. So a node ends the override in its own registry, and then
//! has it removed from the Raft group (`ops/expiry.rs`).
//!
//! Spring Cloud Alibaba deregisters and registers again after a config refresh. So the override
//! ends only after a grace period, or as soon as another process registers the address. The same
//! process may come over a new connection, see [`ExpectedReconnect`].
//!
//! After any other end of a registration the same process may come back, so the override stays, and
//! the next registration *inherits* it.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use roster_model::{
    Address, Amendment, Attributes, ClientId, CommittedChange, CommittedKey, EventKind, Instance,
    Millis, Override, Publication, Sdk, ServiceKey, SteadyTime, limits,
};

use crate::registry::{
    ClientNo, Publisher, Registry, ServiceNo, SharedPublisher, address, service::instances_of,
};

/// How long an override outlives the deregistration of its instance.
const GRACE_MILLIS: Millis = 5_000;
/// No Spring application on a JVM stops, starts and connects within this time. A refresh takes
/// about a third of it.
const RESTART_MILLIS: Millis = 1_500;

/// When and from where a client registered or deregistered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Requested {
    pub(crate) at: SteadyTime,
    /// The address that an HTTP request came from, if this node knows it.
    pub(crate) source: Option<IpAddr>,
    /// Whether this node took the request.
    pub(crate) is_local: bool,
}

/// A client that registers an address.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Registrant<'a> {
    pub(crate) id: &'a ClientId,
    /// See [`Attributes::program`].
    pub(crate) program: u64,
    /// When it opened its connection.
    pub(crate) connected: SteadyTime,
}

impl<'a> Registrant<'a> {
    /// The client of a publication. Its rank tells all nodes the same time of connection.
    pub(crate) fn of(id: &'a ClientId, attributes: &Attributes, publication: &Publication) -> Self {
        Self {
            id,
            program: attributes.program(),
            connected: publication.rank,
        }
    }
}

/// The new connection that Spring Cloud Alibaba opens during a refresh, after it has deregistered
/// and closed the old one.
///
/// The protocol has no id for a process, so only time tells a refresh from a restart. An override
/// that withdraws the instance would keep a new process out of service for good. It therefore stays
/// only if a restart cannot have been as fast.
#[derive(Clone, Copy, Debug)]
struct ExpectedReconnect {
    program: u64,
    /// How long after the deregistration the connection may open.
    within: Millis,
}

impl ExpectedReconnect {
    /// `None` if no other connection of the client of `before` may keep the override.
    fn after(before: &Publisher, value: &Override) -> Option<Self> {
        let attributes = before.client.attributes();
        let is_spring_cloud = attributes.sdk() == Sdk::Java
            && before
                .instances()
                .first()
                .is_some_and(Instance::is_from_spring_cloud);
        if before.client.id.is_address() || !is_spring_cloud {
            return None;
        }

        let withdraws = value.enabled == Some(false) || value.weight == Some(0.0);
        if withdraws && !attributes.profile().needs_jvm {
            return None;
        }
        Some(Self {
            program: attributes.program(),
            within: if withdraws {
                RESTART_MILLIS
            } else {
                GRACE_MILLIS
            },
        })
    }

    fn matches(self, client: Registrant<'_>, deregistered: SteadyTime) -> bool {
        // Two connections that were open at the same time belong to different processes.
        let came_later = client.connected >= deregistered;
        !client.id.is_address()
            && client.program == self.program
            && came_later
            && client.connected <= deregistered + self.within
    }
}

/// The override of a deregistered instance that has not ended yet.
#[derive(Debug)]
pub(super) struct EndingOverride {
    /// When the override was set.
    set_at: SteadyTime,
    client: ClientId,
    deregistration: Requested,
    reconnect: Option<ExpectedReconnect>,
}

impl EndingOverride {
    /// Whether the process that deregistered has made this registration, within the grace period.
    fn is_kept_by(&self, client: Registrant<'_>, registration: Requested) -> bool {
        // Over HTTP, each process that registers an address is the same client. Only the node that
        // takes the registration knows its source.
        let has_other_source = client.id.is_address()
            && registration.is_local
            && registration.source != self.deregistration.source;
        let is_same_client = self.client == *client.id && !has_other_source;

        (is_same_client || self.is_reconnect(client))
            && registration.at <= self.deregistration.at + GRACE_MILLIS
    }

    /// Whether `client` is a new connection of the process that deregistered.
    fn is_reconnect(&self, client: Registrant<'_>) -> bool {
        self.reconnect
            .is_some_and(|expected| expected.matches(client, self.deregistration.at))
    }
}

impl Registry {
    /// A client's publication for a service, but only if one of its instances has an override or a
    /// drain. The node takes it before a write, so that it can afterwards end the overrides of the
    /// instances that the write removed.
    pub(crate) fn publication_with_overrides(
        &self,
        service: &ServiceKey,
        client: &ClientId,
    ) -> Option<SharedPublisher> {
        if self.services_with_settings.is_empty() {
            return None;
        }
        let (service, client) = self.numbers(service, client)?;
        let view = self.service(service).lock();
        let publisher = view.publications.get(&client)?;
        publisher
            .instances()
            .iter()
            .any(|instance| view.override_of(instance).is_some())
            .then(|| publisher.clone())
    }

    /// Starts the grace period for the overrides of the instances in `before` that their client no
    /// longer publishes.
    ///
    /// An override stays if another client already had the address when it was set, or if it was
    /// set after a deregistration at another node. It ends at once if a newer process has the
    /// address, or if the instance was imported and the override was not carried over with it.
    pub(crate) fn end_overrides(
        &mut self,
        service: &ServiceKey,
        before: &Publisher,
        requested: Requested,
    ) {
        let Some(view) = self.find(service).map(|number| self.service(number).view()) else {
            return;
        };
        let Some(record) = &view.record else { return };

        let mut addresses = BTreeSet::new();
        addresses.extend(before.instances().iter().map(address));
        for address in addresses {
            let Some(entry) = record.overrides.get(&address) else {
                continue;
            };
            let Some(value) = &entry.value else { continue };

            let is_used = Self::is_override_used(view.at(address.parts()), before, value.at);
            let was_set_later = !requested.is_local && value.at > requested.at;
            // A carried override waits for the application, which is moving here from Nacos.
            let is_moving = value.is_carried() && before.client.id.origin().is_some();

            if is_used || was_set_later || is_moving {
                continue;
            }

            let ending = EndingOverride {
                set_at: value.at,
                client: before.client.id.clone(),
                deregistration: requested,
                reconnect: ExpectedReconnect::after(before, value),
            };

            // The registration over a new connection may overtake the news of the deregistration.
            let newest = view
                .at(address.parts())
                .map(|(publisher, _)| publisher)
                .max_by_key(|publisher| publisher.order());
            let newer = newest.filter(|publisher| publisher.order() > before.order());
            if let Some(Publisher {
                client,
                publication,
            }) = newer
                && ending.is_reconnect(Registrant::of(&client.id, client.attributes(), publication))
            {
                continue;
            }

            let has_newer_client = newer.is_some();
            let key = CommittedKey::Override(service.clone(), address);
            if has_newer_client || before.client.id.origin().is_some() {
                self.end_override(key, value.at);
                continue;
            }

            // Another node may only have missed the next registration. It waits for Raft to remove
            // the override, or for a registration to decide.
            if requested.is_local {
                self.grace_periods
                    .add(key.clone(), (), self.now + GRACE_MILLIS);
            }
            self.ending_overrides.insert(key, ending);
        }
    }

    /// Whether an override of `service` may be in its grace period.
    pub(crate) fn may_have_ending_overrides(&self, service: &ServiceKey) -> bool {
        !self.ending_overrides.is_empty()
            && self
                .find(service)
                .is_some_and(|number| self.services_with_settings.contains(&number))
    }

    /// Ends the grace periods of the overrides of `instances`, which `client` is about to register.
    /// An override stays if that is the process that deregistered, and ends otherwise.
    pub(crate) fn resolve_ending_overrides(
        &mut self,
        service: &ServiceKey,
        client: Registrant<'_>,
        instances: &[Instance],
        requested: Requested,
    ) {
        for instance in instances {
            let key = CommittedKey::Override(service.clone(), address(instance));
            if let Some(ending) = self.take_ending_override(&key)
                && !ending.is_kept_by(client, requested)
            {
                self.end_override(key, ending.set_at);
            }
        }
    }

    /// Ends one batch of the overrides whose grace period is over.
    pub(super) fn end_due_overrides(&mut self) {
        for _ in 0..limits::EXPIRED_PER_POLL {
            let Some((key, ())) = self.grace_periods.pop_due(self.now) else {
                break;
            };
            if let Some(ending) = self.ending_overrides.remove(&key) {
                self.end_override(key, ending.set_at);
            }
        }
    }

    /// Forgets that an override is about to end.
    pub(super) fn take_ending_override(&mut self, key: &CommittedKey) -> Option<EndingOverride> {
        let ending = self.ending_overrides.remove(key)?;
        self.grace_periods.remove(key.clone());
        Some(ending)
    }

    /// Removes an override on this node, as if Raft had already committed that, and notes it for
    /// removal from the Raft group.
    fn end_override(&mut self, key: CommittedKey, set_at: SteadyTime) {
        self.apply_committed(CommittedChange::Gone(key.clone()));
        self.ended_overrides.insert(key, set_at);
    }

    /// Whether one of the `publishers` of an address keeps its override alive: the client of
    /// `before` itself, or one that was already there at `set_at`.
    fn is_override_used<'a>(
        publishers: impl Iterator<Item = (&'a Publisher, &'a Instance)>,
        before: &Publisher,
        set_at: SteadyTime,
    ) -> bool {
        publishers.enumerate().any(|(checked, (publisher, _))| {
            let is_same_client = publisher.client.id == before.client.id;
            let was_there_when_set = publisher.publication.rank <= set_at;
            // If very many clients share the address, keep the override without checking the rest.
            is_same_client || was_there_when_set || checked == limits::OVERLAPPING
        })
    }

    /// The overrides that a deregistration has ended on this node, but whose removal Raft has not
    /// committed yet. Each comes with the time at which it was set.
    pub(crate) fn ended_overrides(&self) -> &BTreeMap<CommittedKey, SteadyTime> {
        &self.ended_overrides
    }

    /// Timestamps changes of overrides before this node proposes them. Each also names the override
    /// that has already ended on this node, if any, so that the state machine does not build on its
    /// values.
    pub(crate) fn stamp_amendments(
        &self,
        now: SteadyTime,
        service: &ServiceKey,
        amendments: &mut [(Address, Amendment)],
    ) {
        for (address, amendment) in amendments {
            amendment.ended = self
                .ended_overrides
                .get(&CommittedKey::Override(service.clone(), address.clone()))
                .copied();
            amendment.at = amendment.ended.map_or(now, |ended| now.max(ended.next()));
        }
    }

    /// Records an event for each override that a new registration inherits from an earlier one.
    /// `before` is what the same process published until now; those addresses inherit nothing.
    pub(super) fn trace_inherited(
        &mut self,
        service: ServiceNo,
        client: ClientNo,
        before: Option<&Publisher>,
    ) {
        if !self.services_with_settings.contains(&service) {
            return;
        }
        let Some(publisher) = self.publisher(service, client) else {
            return;
        };

        let at = self.next_revision();
        let published_at = publisher.publication.published;
        let service = &self.services[service.slot()];
        let mut view = service.lock();
        let Some(record) = view.record_with_overrides_mut() else {
            return;
        };

        let mut previous_addresses = BTreeSet::new();
        previous_addresses.extend(instances_of(before).iter().map(Instance::address));
        for instance in publisher.instances() {
            if previous_addresses.contains(&instance.address()) {
                continue;
            }

            // `inherited_by` keeps a repeated registration from causing a second event.
            let address = address(instance);
            if let Some(entry) = record.overrides.get_mut(&address)
                && let Some(value) = &entry.value
                && entry.inherited_by != Some(published_at)
            {
                entry.inherited_by = Some(published_at);
                let inherited = EventKind::Inherited(value.clone());
                self.trace.event(at, &service.key, Some(address), inherited);
            }
        }
    }
}
