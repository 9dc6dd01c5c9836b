//! Concurrent read access to the registry, without the node's lock.
//!
//! The node changes services and clients in place, and an index when one is added or removed. Each
//! lock is held for a few steps only. Lock the index first, then one service or client. The history
//! comes last.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    ops::Bound,
    sync::Arc,
};

use compact_str::CompactString;
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use roster_model::{
    Address, Attributes, ClientId, Config, HybridTime, Instance, Millis, NamePattern, Published,
    ServiceKey, Tick, WatchedName, limits,
};
use roster_wire::{Compression, ContentForm, EncodedContent};

use crate::registry::{
    Client, ListenerTable, Service, ServiceNo, ServiceView, StateHash, cache::Cache,
    directory::Directory, encoded_configs::EncodedConfigs, history::ChangeHistory, hosts::Hosts,
    number_set::NumberSet,
};

/// How many services or clients a scan reads at most before it releases the lock of the index.
pub(super) const SCAN_BATCH: usize = 1_000;

/// Services, clients and encoded lists, for readers on any thread.
#[derive(Debug)]
pub struct Views {
    pub(super) index: RwLock<ViewIndex>,
    pub(super) encodings: Cache<Service>,
    /// They have a budget of their own, so that slow readers of configs cannot evict lists.
    pub(super) contents: EncodedConfigs,
    pub(super) history: Mutex<ChangeHistory>,
    pub(super) hosts: Mutex<Hosts>,
    /// Who listens to configs.
    pub listeners: Arc<ListenerTable>,
    /// The services whose callers get another site.
    pub(super) failed_over: Mutex<BTreeSet<Arc<ServiceKey>>>,
}

/// Finds services and clients.
#[derive(Debug, Default)]
pub(super) struct ViewIndex {
    pub(super) directory: Directory,
    /// By number.
    services: Vec<Option<Arc<Service>>>,
    pub(super) clients: BTreeMap<ClientId, Arc<Client>>,
    /// The clients that have subscribed to something. Some may have ended that.
    pub(super) subscribers: BTreeMap<ClientId, Arc<Client>>,
    /// Services that lists do not show. Most of them exist because somebody subscribes to them.
    unlisted: BTreeSet<ServiceNo>,
    /// The greatest stamp of a list of a service that does not exist. The first list of a new
    /// service is newer.
    absent_stamp: Mutex<Millis>,
}

impl ViewIndex {
    /// The service with this number, or `None` if it was removed. Panics for a number that was
    /// never in use.
    pub(super) fn service(&self, number: ServiceNo) -> Option<&Arc<Service>> {
        self.services[number.slot()].as_ref()
    }

    /// Adds an unlisted service. Its timestamps continue from those of the empty lists that clients
    /// got while it did not exist.
    pub(super) fn insert(
        &mut self,
        number: ServiceNo,
        key: &ServiceKey,
        revision: HybridTime,
    ) -> Arc<Service> {
        let service = Arc::new(Service::new(
            number,
            Arc::new(key.clone()),
            revision,
            *self.absent_stamp.get_mut(),
        ));

        let slot = number.slot();
        if self.services.len() <= slot {
            self.services.resize(slot + 1, None);
        }
        self.services[slot] = Some(service.clone());
        self.directory.insert(key, service.clone());
        self.unlisted.insert(number);
        service
    }

    /// Updates the index after a service became listed or unlisted.
    pub(super) fn set_listed(&mut self, service: &Service, listed: bool) {
        self.directory.count_listed(&service.key, listed);
        if listed {
            self.unlisted.remove(&service.number);
        } else {
            self.unlisted.insert(service.number);
        }
    }

    /// Removes a service. The empty lists that clients get from now on must not have older
    /// timestamps than its last list, or clients would ignore them.
    pub(super) fn remove(&mut self, service: &Service) {
        let stamp = self.absent_stamp.get_mut();
        *stamp = service.lock().least_stamp().max(*stamp);
        self.directory.remove(&service.key);
        self.unlisted.remove(&service.number);
        self.services[service.number.slot()] = None;
    }
}

/// At most `limit` clients whose ids follow that of `last`, sorted by id. `None` starts at the
/// first.
fn clients_after(
    all: &BTreeMap<ClientId, Arc<Client>>,
    last: Option<&Arc<Client>>,
    limit: usize,
) -> Vec<Arc<Client>> {
    let start = last.map_or(Bound::Unbounded, |last| Bound::Excluded(&last.id));
    all.range((start, Bound::Unbounded))
        .take(limit)
        .map(|(_, client)| client.clone())
        .collect()
}

/// What a client does.
#[derive(Clone, Debug, PartialEq)]
pub struct ClientDetail {
    /// How it describes itself.
    pub attributes: Attributes,
    /// When what it publishes changed last.
    pub updated: Tick,
    /// What it publishes, by service.
    pub publishes: Vec<(Arc<ServiceKey>, Published)>,
    /// The services that it subscribes to, and how it describes itself there.
    pub subscribes: Vec<(Arc<ServiceKey>, Attributes)>,
}

impl Views {
    /// Empty views, whose cache of encoded lists may use up to `budget` bytes.
    pub(super) fn new(budget: usize) -> Self {
        Self {
            index: RwLock::default(),
            encodings: Cache::new(budget),
            contents: EncodedConfigs::new(budget / 2),
            history: Mutex::default(),
            hosts: Mutex::default(),
            listeners: Arc::default(),
            failed_over: Mutex::default(),
        }
    }

    /// The services whose callers get another site instead of their own.
    pub fn failed_over(&self) -> Vec<Arc<Service>> {
        let keys = self.failed_over.lock().clone();
        keys.iter().filter_map(|key| self.find(key)).collect()
    }

    /// Locks the index for writing. Only the node does this.
    pub(super) fn write_index(&self) -> RwLockWriteGuard<'_, ViewIndex> {
        self.index.write()
    }

    /// A service by its key, even an unlisted one that has only subscribers or settings.
    pub fn find(&self, key: &ServiceKey) -> Option<Arc<Service>> {
        self.index.read().directory.find(key).cloned()
    }

    /// Looks up a service with its view, and atomically issues the timestamp (`lastRefTime`) for
    /// its list. An unknown service gives `None`, with the timestamp for an empty list. `clock`
    /// must return a hybrid time that is not below its argument.
    pub(crate) fn stamped(
        &self,
        key: &ServiceKey,
        clock: impl FnOnce(Millis) -> Millis,
    ) -> (Option<(Arc<Service>, ServiceView)>, Millis) {
        let index = self.index.read();
        if let Some(service) = index.directory.find(key) {
            let mut view = service.lock();
            let stamp = view.next_stamp(None, clock);
            return (Some((service.clone(), view.clone())), stamp);
        }
        let mut stamp = index.absent_stamp.lock();
        *stamp = clock(*stamp);
        (None, *stamp)
    }

    /// Scans the services after `after`, ordered by namespace, group and name, until `within`
    /// returns false. Services that are added or removed during the scan may be missed.
    pub(crate) fn services_after(
        &self,
        after: ServiceKey,
        within: impl Fn(&ServiceKey) -> bool,
    ) -> impl Iterator<Item = Arc<Service>> {
        let all = self.walk(move |index, last: Option<&Arc<Service>>, limit| {
            index
                .directory
                .services_after(last.map_or(&after, |last| &last.key))
                .take(limit)
                .cloned()
                .collect()
        });
        all.take_while(move |service| within(&service.key))
    }

    /// Scans the services of one namespace, or of all for `None`, in the order of their keys.
    /// Includes unlisted services.
    pub fn services(&self, namespace: Option<&str>) -> impl Iterator<Item = Arc<Service>> {
        let first = ServiceKey {
            namespace: namespace.unwrap_or_default().into(),
            ..ServiceKey::default()
        };
        self.services_after(first, move |key| {
            namespace.is_none_or(|wanted| key.namespace == wanted)
        })
    }

    /// The hash of all listed services with their instances, settings and health statuses. Nodes
    /// with the same data have the same hash.
    pub fn state(&self) -> StateHash {
        self.history.lock().hash
    }

    /// Unlisted services with subscribers: somebody waits for them, but nobody publishes them.
    /// Checks only the first `SCAN_BATCH` unlisted services, so some may be missing.
    pub fn awaited(&self) -> Vec<Arc<Service>> {
        let index = self.index.read();
        let some: Vec<_> = index
            .unlisted
            .iter()
            .take(SCAN_BATCH)
            .filter_map(|number| index.service(*number))
            .cloned()
            .collect();
        drop(index);

        // A service may have got its first instance since the index was read.
        some.into_iter()
            .filter(|service| {
                let view = service.lock();
                !view.listed && !view.subscribers.is_empty()
            })
            .collect()
    }

    /// The services with this name in any group and namespace, so that `roster doctor` can tell
    /// where a missing service is registered instead. Searches at most `SCAN_BATCH` groups.
    pub fn namesakes(&self, name: &str) -> impl Iterator<Item = Arc<Service>> {
        self.index
            .read()
            .directory
            .named(name, SCAN_BATCH)
            .cloned()
            .collect::<Vec<_>>()
            .into_iter()
    }

    /// The names of the services that have a publisher and match the pattern of a fuzzy watch,
    /// sorted by group and name.
    pub fn matching(&self, pattern: &NamePattern) -> impl Iterator<Item = WatchedName> {
        let group = pattern.group().unwrap_or_default();
        let first = ServiceKey {
            namespace: pattern.namespace.clone(),
            group: group.into(),
            ..ServiceKey::default()
        };
        let within = |key: &ServiceKey| {
            key.namespace == pattern.namespace
                && pattern.group().is_none_or(|group| key.group == group)
        };
        let matching = self
            .services_after(first, within)
            .filter(|service| pattern.matches_parts(&service.key.group, &service.key.name));
        matching
            .filter(|service| !service.lock().publications.is_empty())
            .map(|service| WatchedName::Service(service.key.clone()))
    }

    /// The number of listed services in the namespace and group of `group`, and one page of `size`
    /// of their sorted names. Pages count from 1, and 0 is taken as 1.
    pub fn names(
        &self,
        group: &ServiceKey,
        page: usize,
        size: usize,
    ) -> (usize, Vec<CompactString>) {
        // Release the lock before the names are looked up, because the node may ask for it
        // meanwhile.
        let count = self.index.read().directory.listed(group);

        // The empty name sorts before all services of the group.
        let first = ServiceKey {
            name: CompactString::default(),
            ..group.clone()
        };
        let listed = self
            .services_after(first, |key| {
                key.namespace == group.namespace && key.group == group.group
            })
            .filter(|service| service.lock().listed);

        let skipped = page.saturating_sub(1).saturating_mul(size);
        let names = listed
            .skip(skipped)
            .take(size)
            .map(|service| service.key.name.clone())
            .collect();
        (count, names)
    }

    /// Scans all clients in the order of their ids. Clients that come or go during the scan may be
    /// missed.
    pub fn clients(&self) -> impl Iterator<Item = Arc<Client>> {
        self.walk(|index, last, limit| clients_after(&index.clients, last, limit))
    }

    /// Scans the clients that subscribe to at least one service, in the order of their ids.
    pub fn subscribers(&self) -> impl Iterator<Item = Arc<Client>> {
        self.walk(|index, last, limit| clients_after(&index.subscribers, last, limit))
            .filter(|one| one.is_subscriber())
    }

    /// Scans the index in growing pages, and locks it for one page at a time so that writers do not
    /// wait long. `page` gets the last item so far and the maximum number of items to return.
    fn walk<T: Clone>(
        &self,
        page: impl Fn(&ViewIndex, Option<&T>, usize) -> Vec<T>,
    ) -> impl Iterator<Item = T> {
        let mut last = None;
        let mut limit = 1;
        let pages = iter::from_fn(move || {
            limit = (limit * 8).min(SCAN_BATCH);
            let some = page(&self.index.read(), last.as_ref(), limit);
            last = Some(some.last()?.clone());
            Some(some)
        });
        pages.flatten()
    }

    /// Whether this node has any instance that was imported from `origin`, even a hidden one.
    pub fn has_imports(&self, origin: &str) -> bool {
        let first = ClientId::imported(origin, &Address::default());
        self.index
            .read()
            .clients
            .range(first..)
            .find_map(|(id, _)| id.origin())
            == Some(origin)
    }

    /// Whether the instance imported from `origin` at an address equals `wanted`. For `None`,
    /// whether no instance is imported there. An importer uses this to find where the registry
    /// differs from the origin.
    pub(crate) fn import_equals(
        &self,
        origin: &str,
        key: &ServiceKey,
        at: &Address,
        wanted: Option<&Instance>,
    ) -> bool {
        let Some(service) = self.find(key) else {
            return wanted.is_none();
        };
        let view = service.lock();
        view.at(at.parts())
            .find_map(|(by, found)| (by.client.id.origin() == Some(origin)).then_some(found))
            == wanted
    }

    /// The number of services for which a client publishes, or 0 for an unknown client. Load
    /// shedding uses it to decide whether to reject a registration.
    pub fn count_publications(&self, id: &ClientId) -> usize {
        let client = self.index.read().clients.get(id).cloned();
        client.map_or(0, |client| client.lock().publishes.len())
    }

    /// The memory of the instances and subscriptions of a client, in bytes.
    pub fn client_bytes(&self, id: &ClientId) -> usize {
        let client = self.index.read().clients.get(id).cloned();
        client.map_or(0, |client| client.lock().used_bytes)
    }

    /// The attributes, publications and subscriptions of a client, if it exists.
    pub fn client(&self, id: &ClientId) -> Option<ClientDetail> {
        let client = self.index.read().clients.get(id)?.clone();
        let updated = client.lock().updated;

        // The node runs meanwhile, so a service may no longer have the client.
        let mut publishes = Vec::new();
        for service in self.published_by(&client) {
            if let Some(publisher) = service.lock().publications.get(&client.number) {
                publishes.push((service.key.clone(), publisher.publication.content.clone()));
            }
        }

        let mut subscribes = Vec::new();
        for service in self.subscribed_by(&client) {
            if let Some(subscription) = service.lock().subscribers.get(&client.number) {
                subscribes.push((service.key.clone(), subscription.attributes().clone()));
            }
        }

        Some(ClientDetail {
            attributes: client.attributes().clone(),
            updated,
            publishes,
            subscribes,
        })
    }

    /// Whether a client subscribes to a service at this node.
    pub fn is_subscribed(&self, client: &ClientId, service: &ServiceKey) -> bool {
        let Some(client) = self.index.read().clients.get(client).cloned() else {
            return false;
        };
        self.find(service)
            .is_some_and(|service| service.lock().subscribers.contains_key(&client.number))
    }

    /// The services that a client publishes, sorted by name.
    pub fn published_by(&self, client: &Client) -> Vec<Arc<Service>> {
        let numbers = client.lock().publishes.clone();
        self.numbered(&numbers)
    }

    /// The services that a client subscribes to, sorted by name.
    pub fn subscribed_by(&self, client: &Client) -> Vec<Arc<Service>> {
        let numbers = client.lock().subscribes.clone();
        self.numbered(&numbers)
    }

    /// Looks up services by number, and sorts them by name. Skips those that were removed
    /// meanwhile.
    fn numbered(&self, numbers: &NumberSet<ServiceNo>) -> Vec<Arc<Service>> {
        let mut found = Vec::new();
        for some in numbers.iter().collect::<Vec<_>>().chunks(SCAN_BATCH) {
            let index = self.index.read();
            found.extend(
                some.iter()
                    .filter_map(|number| index.services.get(number.slot())?.clone()),
            );
        }
        found.sort_by(|a, b| a.key.cmp(&b.key));
        found
    }

    /// The namespaces that have a listed service, sorted, whether or not somebody created them.
    /// Returns only the first ones: clients can invent any number of namespaces, and the
    /// index is locked during the scan.
    pub fn first_namespaces(&self) -> Vec<CompactString> {
        self.index
            .read()
            .directory
            .namespaces()
            .take(limits::LISTED_NAMESPACES)
            .cloned()
            .collect()
    }

    /// The content of a committed config in a form, from the cache if possible. With
    /// [`Compression::Gzip`] it may be compressed too. Never call this under the node's lock.
    pub fn content(
        &self,
        now: Tick,
        config: &Config,
        form: ContentForm,
        compression: Compression,
    ) -> EncodedContent {
        self.contents.get(now, config, form, compression)
    }

    /// Frees the encoded lists and configs that nobody has read for
    /// `limits::ENCODING_IDLE_MILLIS`. Call it periodically.
    pub fn forget_unread(&self, now: Tick) {
        self.encodings.expire(now);
        self.contents.expire(now);
    }

    /// Panics unless the index has exactly `services` services, each found by name and by number.
    pub(super) fn assert_invariants(&self, services: usize) {
        let index = self.index.read();
        assert_eq!(index.directory.len(), services, "no name without a service");
        assert_eq!(
            index.services.iter().flatten().count(),
            services,
            "no number without a service"
        );

        let unlisted = index
            .services
            .iter()
            .flatten()
            .filter(|service| !service.lock().listed);
        assert!(
            unlisted
                .map(|service| service.number)
                .eq(index.unlisted.iter().copied()),
            "lists show the others"
        );

        for service in index.services.iter().flatten() {
            assert!(
                index
                    .directory
                    .find(&service.key)
                    .is_some_and(|found| Arc::ptr_eq(found, service)),
                "found by name"
            );
        }
    }
}
