//! Concurrent read access to the registry, without the node's lock.
//!
//! The node changes services and clients in place, and an index when one is added or removed. Each lock is held for a few steps
//! only. Lock the index first, then one service or client. The history comes last.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
    ops::Bound,
    sync::Arc,
};

use compact_str::CompactString;
use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use roster_model::{
    Address, Attributes, ClientId, HybridTime, Instance, Millis, NamePattern, Published, ServiceKey, Tick, WatchedName,
};

use crate::registry::{
    Client, Service, ServiceNo, ServiceView, StateHash, directory::Directory, encodings::Encodings,
    history::ChangeHistory, number_set::NumberSet,
};

/// The most services or clients that are searched while the index is locked once.
pub(super) const STRETCH: usize = 1_000;

/// Services, clients and encoded lists, for readers on any thread.
#[derive(Debug)]
pub struct Views {
    pub(super) index: RwLock<ViewIndex>,
    pub(super) encodings: Encodings,
    pub(super) history: Mutex<ChangeHistory>,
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
    /// The greatest stamp of a list of a service that does not exist. The first list of a new service is newer.
    absent_stamp: Mutex<Millis>,
}

impl ViewIndex {
    pub(super) fn service(&self, number: ServiceNo) -> Option<&Arc<Service>> {
        self.services[number.slot()].as_ref()
    }

    /// Adds a service. Its lists are newer than the empty ones before.
    pub(super) fn insert(&mut self, number: ServiceNo, key: &ServiceKey, revision: HybridTime) -> Arc<Service> {
        let service = Arc::new(Service::new(number, Arc::new(key.clone()), revision, *self.absent_stamp.get_mut()));
        let slot = number.slot();
        if self.services.len() <= slot {
            self.services.resize(slot + 1, None);
        }
        self.services[slot] = Some(service.clone());
        self.directory.insert(key, service.clone());
        self.unlisted.insert(number);
        service
    }

    /// Lists show a service from now on, or not any more.
    pub(super) fn set_listed(&mut self, service: &Service, listed: bool) {
        self.directory.count_listed(&service.key, listed);
        if listed {
            self.unlisted.remove(&service.number);
        } else {
            self.unlisted.insert(service.number);
        }
    }

    /// Removes a service. Later empty lists are newer than its own.
    pub(super) fn remove(&mut self, service: &Service) {
        let stamp = self.absent_stamp.get_mut();
        *stamp = service.lock().least_stamp().max(*stamp);
        self.directory.remove(&service.key);
        self.unlisted.remove(&service.number);
        self.services[service.number.slot()] = None;
    }
}

fn clients_after(all: &BTreeMap<ClientId, Arc<Client>>, last: Option<&Arc<Client>>, most: usize) -> Vec<Arc<Client>> {
    let start = last.map_or(Bound::Unbounded, |last| Bound::Excluded(&last.id));
    all.range((start, Bound::Unbounded)).take(most).map(|(_, client)| client.clone()).collect()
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
    /// An empty registry, which keeps encoded lists of `budget` bytes.
    pub(super) fn new(budget: usize) -> Self {
        Self { index: RwLock::default(), encodings: Encodings::new(budget), history: Mutex::default() }
    }

    /// The index, to be changed by the node.
    pub(super) fn change(&self) -> RwLockWriteGuard<'_, ViewIndex> {
        self.index.write()
    }

    /// A service, if it exists. Lists may not show it.
    pub fn find(&self, key: &ServiceKey) -> Option<Arc<Service>> {
        self.index.read().directory.find(key).cloned()
    }

    /// A service, if it exists, and a stamp for its list. `clock` returns a hybrid time that is not below its argument.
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

    /// The services after `after`, as long as they are `within`, by namespace, group and name. Finds all that exist during the
    /// whole search.
    pub(crate) fn services_behind(
        &self,
        after: ServiceKey,
        within: impl Fn(&ServiceKey) -> bool,
    ) -> impl Iterator<Item = Arc<Service>> {
        let all = self.walk(move |index, last: Option<&Arc<Service>>, most| {
            index.directory.behind(last.map_or(&after, |last| &last.key)).take(most).cloned().collect()
        });
        all.take_while(move |service| within(&service.key))
    }

    /// The services of one namespace, or of all.
    pub fn services(&self, namespace: Option<&str>) -> impl Iterator<Item = Arc<Service>> {
        let first = ServiceKey { namespace: namespace.unwrap_or_default().into(), ..ServiceKey::default() };
        self.services_behind(first, move |key| namespace.is_none_or(|wanted| key.namespace == wanted))
    }

    /// The hash of all services. It is the same on all nodes with the same instances.
    pub fn state(&self) -> StateHash {
        self.history.lock().hash
    }

    /// Services that somebody subscribes to, but nobody publishes. Looks at `STRETCH` services that lists do not show.
    pub fn awaited(&self) -> Vec<Arc<Service>> {
        let index = self.index.read();
        let some: Vec<_> =
            index.unlisted.iter().take(STRETCH).filter_map(|number| index.service(*number)).cloned().collect();
        drop(index);
        some.into_iter().filter(|service| !service.lock().subscribers.is_empty()).collect()
    }

    /// Services with this name in any group and namespace. Looks at `STRETCH` groups at most.
    pub fn namesakes(&self, name: &str) -> impl Iterator<Item = Arc<Service>> {
        self.index.read().directory.named(name, STRETCH).cloned().collect::<Vec<_>>().into_iter()
    }

    /// The names of published services that match a pattern, in order.
    pub fn matching(&self, pattern: &NamePattern) -> impl Iterator<Item = WatchedName> {
        let group = pattern.group().unwrap_or_default();
        let first = ServiceKey { namespace: pattern.namespace.clone(), group: group.into(), ..ServiceKey::default() };
        let within = |key: &ServiceKey| {
            key.namespace == pattern.namespace && pattern.group().is_none_or(|group| key.group == group)
        };
        let matching = self
            .services_behind(first, within)
            .filter(|service| pattern.matches_parts(&service.key.group, &service.key.name));
        matching
            .filter(|service| !service.lock().publications.is_empty())
            .map(|service| WatchedName::Service(service.key.clone()))
    }

    /// How many services of a group lists show, and the names on one page. The first page is 1.
    pub fn names(&self, group: &ServiceKey, page: usize, size: usize) -> (usize, Vec<CompactString>) {
        // Not in the last line: the lock would be held while the names are looked up, and the node may ask for it meanwhile.
        let count = self.index.read().directory.listed(group);
        let first = ServiceKey { name: CompactString::default(), ..group.clone() };
        let within = |key: &ServiceKey| (&key.namespace, &key.group) == (&group.namespace, &group.group);
        let listed = self.services_behind(first, within).filter(|service| service.lock().listed);
        let page = listed.skip(page.saturating_sub(1).saturating_mul(size)).take(size);
        (count, page.map(|service| service.key.name.clone()).collect())
    }

    /// All clients, in the order of their ids. Finds all that exist during the whole search.
    pub fn clients(&self) -> impl Iterator<Item = Arc<Client>> {
        self.walk(|index, last, most| clients_after(&index.clients, last, most))
    }

    /// All clients that subscribe to something, in the same way.
    pub fn subscribers(&self) -> impl Iterator<Item = Arc<Client>> {
        self.walk(|index, last, most| clients_after(&index.subscribers, last, most)).filter(|one| one.is_subscriber())
    }

    /// Reads the index in growing pages, and locks it for one at a time. `page` gets the last item, and the most to return.
    fn walk<T: Clone>(&self, page: impl Fn(&ViewIndex, Option<&T>, usize) -> Vec<T>) -> impl Iterator<Item = T> {
        let (mut last, mut most) = (None, 1);
        let pages = iter::from_fn(move || {
            most = (most * 8).min(STRETCH);
            let some = page(&self.index.read(), last.as_ref(), most);
            last = Some(some.last()?.clone());
            Some(some)
        });
        pages.flatten()
    }

    /// Whether an origin has instances here.
    pub fn has_imports(&self, origin: &str) -> bool {
        let first = ClientId::imported(origin, &Address::default());
        self.index.read().clients.range(first..).find_map(|(id, _)| id.origin()) == Some(origin)
    }

    /// Whether an origin has exactly this instance at an address of a service, or none.
    pub(crate) fn is_imported(&self, origin: &str, key: &ServiceKey, at: &Address, wanted: Option<&Instance>) -> bool {
        let Some(service) = self.find(key) else { return wanted.is_none() };
        let view = service.lock();
        view.at(at.parts()).find_map(|(by, found)| (by.client.id.origin() == Some(origin)).then_some(found)) == wanted
    }

    /// What a client does.
    pub fn client(&self, id: &ClientId) -> Option<ClientDetail> {
        let client = self.index.read().clients.get(id)?.clone();
        let updated = client.lock().updated;
        // What the client took back meanwhile is left out.
        let publishes = self.published_by(&client).into_iter().filter_map(|service| {
            let content = service.lock().publications.get(&client.number)?.publication.content.clone();
            Some((service.key.clone(), content))
        });
        let subscribes = self.subscribed_by(&client).into_iter().filter_map(|service| {
            let attributes = service.lock().subscribers.get(&client.number)?.attributes().clone();
            Some((service.key.clone(), attributes))
        });
        let (publishes, subscribes) = (publishes.collect(), subscribes.collect());
        Some(ClientDetail { attributes: client.attributes().clone(), updated, publishes, subscribes })
    }

    /// The services that a client publishes, in order.
    pub fn published_by(&self, client: &Client) -> Vec<Arc<Service>> {
        let numbers = client.lock().publishes.clone();
        self.numbered(&numbers)
    }

    /// The services that a client subscribes to, in order.
    pub fn subscribed_by(&self, client: &Client) -> Vec<Arc<Service>> {
        let numbers = client.lock().subscribes.clone();
        self.numbered(&numbers)
    }

    fn numbered(&self, numbers: &NumberSet<ServiceNo>) -> Vec<Arc<Service>> {
        let mut found = Vec::new();
        for some in numbers.iter().collect::<Vec<_>>().chunks(STRETCH) {
            let index = self.index.read();
            found.extend(some.iter().filter_map(|number| index.services.get(number.slot())?.clone()));
        }
        found.sort_by(|a, b| a.key.cmp(&b.key));
        found
    }

    /// The first `STRETCH` namespaces with services, whether or not somebody created them.
    pub fn namespaces(&self) -> Vec<CompactString> {
        self.index.read().directory.namespaces().take(STRETCH).cloned().collect()
    }

    /// Removes encoded lists that nobody read lately.
    pub fn forget_unread(&self, now: Tick) {
        self.encodings.expire(now);
    }

    /// Panics unless there are `services`, all found by name and number.
    pub(super) fn assert_invariants(&self, services: usize) {
        let index = self.index.read();
        assert_eq!(index.directory.len(), services, "no name without a service");
        assert_eq!(index.services.iter().flatten().count(), services, "no number without a service");
        let unlisted = index.services.iter().flatten().filter(|service| !service.lock().listed);
        assert!(unlisted.map(|service| service.number).eq(index.unlisted.iter().copied()), "lists show the others");
        for service in index.services.iter().flatten() {
            assert!(
                index.directory.find(&service.key).is_some_and(|found| Arc::ptr_eq(found, service)),
                "found by name"
            );
        }
    }
}
