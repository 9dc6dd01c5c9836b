//! The registry: clients, services and instances, and the indexes between them.
//!
//! The methods of [`Registry`] change it. The node then takes the [`Change`]s and passes them on.
//! Readers on any thread use [`Views`], which show each change at once.
//!
//! - `commit.rs`: each change of a service goes into `history.rs`, which watchers and
//!   `encoded_service.rs` follow.
//! - `client.rs`: clients connect and disconnect.
//! - `publish.rs`: clients register and deregister instances, over gRPC and HTTP.
//! - `health_status.rs`: what health checks found out about instances.
//! - `suspects.rs`: which instances are unhealthy because their clients do not answer.
//! - `subscribe.rs`: clients subscribe to services. `callers.rs` remembers how many did.
//! - `config_listeners.rs`: clients listen to configs.
//! - `committed.rs`: persistent instances, and what operators set. `proposals.rs` checks both
//!   before they are proposed.
//! - `overrides.rs`: what operators set on an instance ends with its deregistration.
//! - `hosts.rs`: the instances of each host, and the hosts in maintenance.
//! - `failover.rs`: which site the callers of a service get.
//! - `lifecycle.rs`: services are added, listed and removed.
//! - `trace.rs`: what happens, for the flight recorder.

mod addresses;
mod cache;
mod callers;
mod case_insensitive;
mod change;
mod client;
mod commit;
mod committed;
mod config_listeners;
mod copy;
mod directory;
mod encoded_configs;
mod encoded_service;
mod encodings;
mod failover;
mod health_status;
mod history;
mod hosts;
mod invariants;
mod lifecycle;
mod listener_departures;
mod listener_table;
mod number_set;
mod overrides;
mod proposals;
mod publish;
mod quota;
mod record;
mod selector;
mod service;
mod subscribe;
mod suspects;
#[cfg(test)]
mod tests;
mod trace;
mod view;
mod views;
mod watch;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    hash::BuildHasher as _,
    sync::Arc,
};

pub use case_insensitive::CaseInsensitiveMatch;
pub use change::Change;
pub use client::{Client, ClientNo};
pub use config_listeners::ConfigNo;
pub(crate) use config_listeners::ListenedConfig;
pub use encoded_service::{EncodedHosts, ListTooLongError};
pub use health_status::StatusKey;
pub use history::{RevisionError, StateHash};
pub use hosts::{HostedService, MaintenanceMark};
pub use listener_departures::DepartedListener;
pub use listener_table::{HeldContent, ListenerTable, ListeningClient, LongPollEntry};
pub(crate) use overrides::{Registrant, Requested};
use quota::InstanceQuota;
pub use record::{DrainMark, address};
use roster_model::{
    Cause, ClientId, CommittedKey, ConfigKey, HostKey, HybridTime, Millis, ServiceKey, SteadyTime,
    Tick,
};
pub use selector::RequiredLabels;
pub use service::{
    Publisher, Service, ServiceNo, ServiceView, SharedPublisher, Subscriber, Subscription,
};
pub use trace::TraceEntry;
pub use view::{Audience, Selection, ServiceDetail, ServiceSummary};
pub use views::{ClientDetail, Views};
pub use watch::{NamePart, WatchEvent, WatchScope, WatchUpdate, Watcher};

use crate::{
    NamespaceCounts,
    registry::change::ChangeBatch,
    task::{DelayedTasks, HashIndex, Slots},
};

/// The limits of a registry.
#[derive(Clone, Copy, Debug)]
pub struct RegistryLimits {
    /// How long lists show a service without instances
    /// (`nacos.naming.clean.empty-service.expired-time`).
    pub empty_service_retention: Millis,
    /// Bytes of encoded lists that are kept for readers.
    pub encodings: usize,
    /// About how many bytes one connection may publish and subscribe to.
    pub client: usize,
    /// Bytes of labels that operators may set on one instance.
    pub metadata: usize,
}

/// What a client can subscribe to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Topic {
    /// A service.
    Service(ServiceNo),
    /// A config.
    Config(ConfigNo),
}

/// How much the registry has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegistrySize {
    /// All clients.
    pub clients: usize,
    /// Clients that publish a persistent instance.
    pub persistent_clients: usize,
    /// Clients with a connection to any node.
    pub connected_clients: usize,
    /// Services that lists show.
    pub services: usize,
    /// Published instances.
    pub instances: usize,
    /// The same, but an instance that several clients publish counts once, as in lists.
    pub distinct_instances: usize,
    /// Pairs of a client and a service that it subscribes to.
    pub subscribers: usize,
    /// Pairs of a client and a config that it listens to.
    pub listeners: usize,
    /// Bytes of encoded lists.
    pub list_cache_bytes: usize,
}

/// Three numbers of [`RegistrySize`] for each namespace. A clone takes constant time.
#[derive(Clone, Debug, Default)]
pub struct NamespaceSizes {
    /// Services that lists show.
    pub services: NamespaceCounts,
    /// Published instances. One that several clients publish counts once.
    pub distinct_instances: NamespaceCounts,
    /// Pairs of a client and a service that it subscribes to.
    pub subscribers: NamespaceCounts,
}

/// All clients and services that a node knows.
#[derive(Debug)]
pub struct Registry {
    limits: RegistryLimits,
    views: Arc<Views>,
    clients: Slots<Arc<Client>>,
    services: Slots<Arc<Service>>,
    /// Each input looks up its client and its service by name. The sorted index of [`Views`] would
    /// compare many names for that, under the node's lock.
    client_index: HashIndex<ClientNo>,
    service_index: HashIndex<ServiceNo>,
    /// Its key is random, so that clients cannot choose names that collide. No result of a lookup
    /// depends on the key.
    #[expect(clippy::disallowed_types, reason = "no result depends on the key")]
    hasher: foldhash::quality::RandomState,
    /// Configs that clients listen to.
    configs: Slots<ListenedConfig>,
    /// The number of each config in `configs`.
    listened_to: BTreeMap<Arc<ConfigKey>, ConfigNo>,
    /// Disconnected clients whose entries are still being removed in batches, each with the cause
    /// of its disconnect.
    leaving: VecDeque<(ClientNo, Cause)>,
    /// Like `leaving`, for clients that still have instances. They go first, because subscribers
    /// see their instances.
    leaving_providers: VecDeque<(ClientNo, Cause)>,
    /// Listed services without instances, due when lists do not show them any more.
    empty_services: DelayedTasks<ServiceNo, ()>,
    /// Whether this node is cut off from its cluster.
    is_cut_off: bool,
    /// The services with [`ServiceView::is_incomplete`].
    incomplete_services: BTreeSet<ServiceNo>,
    /// When those services count as complete again.
    incomplete_until: Tick,
    /// Services with something set on them.
    services_with_settings: BTreeSet<ServiceNo>,
    /// Overrides of deregistered instances that end unless their clients register again.
    ending_overrides: BTreeMap<CommittedKey, overrides::EndingOverride>,
    /// When those end whose deregistration this node has taken.
    grace_periods: DelayedTasks<CommittedKey, ()>,
    /// Overrides that have ended here, with their times, until the Raft group removes or replaces
    /// them.
    ended_overrides: BTreeMap<CommittedKey, SteadyTime>,
    /// The hosts whose maintenance has begun or ended, and of which not all services know that yet.
    sweeps: BTreeMap<HostKey, hosts::Sweep>,
    /// Services with a selector.
    selecting: BTreeSet<ServiceNo>,
    /// What health checks found out.
    statuses: health_status::HealthStatuses,
    failover: failover::Failover,
    suspects: suspects::Suspects,
    /// The last revision of a service.
    revision: HybridTime,
    trace: trace::Trace,
    /// Without the numbers that [`Registry::size`] takes from elsewhere.
    size: RegistrySize,
    pub(crate) namespace_sizes: NamespaceSizes,
    pub(crate) quota: InstanceQuota,
    /// The time of the current change.
    now: Tick,
    changes: ChangeBatch,
}

impl Registry {
    /// An empty registry.
    pub fn new(limits: RegistryLimits) -> Self {
        Self {
            limits,
            views: Arc::new(Views::new(limits.encodings)),
            clients: Slots::default(),
            services: Slots::default(),
            client_index: HashIndex::default(),
            service_index: HashIndex::default(),
            hasher: Default::default(),
            configs: Slots::default(),
            listened_to: BTreeMap::new(),
            leaving: VecDeque::new(),
            leaving_providers: VecDeque::new(),
            empty_services: DelayedTasks::default(),
            is_cut_off: false,
            incomplete_services: BTreeSet::new(),
            incomplete_until: Tick::default(),
            services_with_settings: BTreeSet::new(),
            ending_overrides: BTreeMap::new(),
            grace_periods: DelayedTasks::default(),
            ended_overrides: BTreeMap::new(),
            sweeps: BTreeMap::new(),
            selecting: BTreeSet::new(),
            statuses: health_status::HealthStatuses::default(),
            failover: failover::Failover::default(),
            suspects: suspects::Suspects::default(),
            revision: HybridTime::default(),
            trace: trace::Trace::default(),
            quota: InstanceQuota::default(),
            size: RegistrySize::default(),
            namespace_sizes: NamespaceSizes::default(),
            now: Tick::default(),
            changes: ChangeBatch::default(),
        }
    }

    /// The handle through which any thread reads the registry without the node's lock.
    pub fn views(&self) -> &Arc<Views> {
        &self.views
    }

    /// The current numbers of clients, services, instances and subscriptions.
    pub(crate) fn size(&self) -> RegistrySize {
        RegistrySize {
            clients: self.clients.count(),
            services: self.namespace_sizes.services.total(),
            distinct_instances: self.namespace_sizes.distinct_instances.total(),
            subscribers: self.namespace_sizes.subscribers.total(),
            list_cache_bytes: self.views.encodings.bytes() + self.views.contents.bytes(),
            ..self.size
        }
    }

    /// Sets the time for the following changes: they happen at `now`, and get revisions greater
    /// than `time`.
    pub(crate) fn advance(&mut self, now: Tick, time: HybridTime) {
        self.now = now;
        self.revision = self.revision.max(time);
    }

    /// Takes the changes since the last call, for the node to pass on to pushes and replication.
    pub(crate) fn take_changes(&mut self) -> ChangeBatch {
        std::mem::take(&mut self.changes)
    }

    /// Issues a revision that is greater than all earlier ones of any service.
    fn next_revision(&mut self) -> HybridTime {
        self.revision = self.revision.next();
        self.revision
    }

    /// The service with this number. Panics if the number is not in use.
    pub(crate) fn service(&self, service: ServiceNo) -> &Service {
        &self.services[service.slot()]
    }

    /// The service with this number, and what readers see of it now.
    pub(crate) fn shared(&self, service: ServiceNo) -> (Arc<Service>, ServiceView) {
        self.services[service.slot()].clone().with_view()
    }

    /// The number of a service that the caller obtained earlier. `None` if the service was removed
    /// meanwhile, even if another service has its name or its number now.
    pub(crate) fn number_of(&self, service: &Arc<Service>) -> Option<ServiceNo> {
        self.services
            .get(service.number.slot())
            .filter(|known| Arc::ptr_eq(known, service))
            .map(|_| service.number)
    }

    /// The current revision of a service. It grows with each change of its instance list.
    pub(crate) fn revision_of(&self, service: ServiceNo) -> HybridTime {
        self.service(service).lock().revision
    }

    /// The client with this number. Panics if the number is not in use.
    pub(crate) fn client(&self, client: ClientNo) -> &Client {
        &self.clients[client.0 as usize]
    }

    /// The client with this number, as a shared pointer that does not borrow the registry.
    pub(crate) fn shared_client(&self, client: ClientNo) -> Arc<Client> {
        self.clients[client.0 as usize].clone()
    }

    /// The number of a service, if it exists.
    pub(crate) fn find(&self, service: &ServiceKey) -> Option<ServiceNo> {
        self.service_index
            .find(self.hasher.hash_one(service), |number| {
                *self.service(number).key == *service
            })
    }

    /// The number of a client. `None` as soon as its removal has begun. A disconnected client whose
    /// publications are held is still found.
    pub(crate) fn client_no(&self, client: &ClientId) -> Option<ClientNo> {
        self.client_index
            .find(self.hasher.hash_one(client), |number| {
                self.client(number).id == *client
            })
    }

    /// The numbers of a service and a client, if both exist.
    pub(crate) fn numbers(
        &self,
        service: &ServiceKey,
        client: &ClientId,
    ) -> Option<(ServiceNo, ClientNo)> {
        self.find(service).zip(self.client_no(client))
    }

    /// Whether anybody publishes a service.
    pub(crate) fn is_published(&self, service: &ServiceKey) -> bool {
        self.find(service)
            .is_some_and(|service| !self.service(service).lock().publications.is_empty())
    }

    /// The number of published instances of a service, including disabled ones, duplicates and
    /// those of standby sites.
    pub(crate) fn instances(&self, service: ServiceNo) -> usize {
        self.service(service).lock().instances
    }

    /// Whether a client's publication for a service expires without heartbeats. False if it is
    /// missing or empty.
    pub(crate) fn beats(&self, service: ServiceNo, client: ClientNo) -> bool {
        let publisher = self.publisher(service, client);
        publisher.is_some_and(|publisher| {
            publisher.publication.beating && !publisher.instances().is_empty()
        })
    }

    /// A client's publication for a service. `None` if the client publishes nothing for it.
    pub(crate) fn publisher(
        &self,
        service: ServiceNo,
        client: ClientNo,
    ) -> Option<SharedPublisher> {
        self.service(service)
            .lock()
            .publications
            .get(&client)
            .cloned()
    }

    /// The service with the next number after `after` for which a client publishes, or the first
    /// one for `None`. Returns `None` at the end.
    pub(crate) fn next_published(
        &self,
        client: ClientNo,
        after: Option<ServiceNo>,
    ) -> Option<ServiceNo> {
        self.client(client).lock().publishes.after(after).next()
    }

    /// The number of clients that subscribe to a service, or listen to a config over gRPC.
    pub(crate) fn count_subscribers(&self, topic: Topic) -> usize {
        match topic {
            Topic::Service(service) => self.service(service).lock().subscribers.len(),
            Topic::Config(config) => self.listened(config).listeners,
        }
    }

    /// Whether no subscription of a service has changed since `view` was taken. May be false
    /// although that is so.
    pub(crate) fn has_subscribers_of(&self, service: ServiceNo, view: &ServiceView) -> bool {
        self.service(service)
            .lock()
            .subscribers
            .ptr_eq(&view.subscribers)
    }

    /// The subscription of a client to a service.
    pub(crate) fn subscriber(
        &self,
        service: ServiceNo,
        client: ClientNo,
    ) -> Option<Arc<Subscription>> {
        self.service(service)
            .lock()
            .subscribers
            .get(&client)
            .cloned()
    }

    /// Issues the timestamp (`lastRefTime`) for a list of a service, greater than `above`. `clock`
    /// must return a hybrid time that is not below its argument.
    pub(crate) fn stamp(
        &self,
        service: ServiceNo,
        above: Option<Millis>,
        clock: impl FnOnce(Millis) -> Millis,
    ) -> Millis {
        self.service(service).lock().next_stamp(above, clock)
    }

    /// When [`Registry::expire`] must be called next. `Tick(0)`, which means at once, while
    /// disconnected clients wait for cleanup, or hosts for a sweep. `None` if no work is scheduled.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        let leaving =
            (!self.leaving.is_empty() || !self.leaving_providers.is_empty()).then_some(Tick(0));
        let sweeping = (!self.sweeps.is_empty()).then_some(Tick(0));
        [
            leaving,
            sweeping,
            self.empty_services.next_due(),
            self.failover.due.next_due(),
            self.grace_periods.next_due(),
            (!self.incomplete_services.is_empty()).then_some(self.incomplete_until),
        ]
        .into_iter()
        .flatten()
        .min()
    }
}
