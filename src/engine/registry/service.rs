//! A service: who publishes and who subscribes (Nacos `Service` with
//! `ClientServiceIndexesManager`).
//!
//! The node changes a service in place. Readers on any thread take a [`ServiceView`], which never
//! changes. Taking one copies a few pointers, and a later change copies only what it touches.

use std::{
    collections::BTreeSet,
    num::NonZeroU32,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use compact_str::CompactString;
use imbl::{OrdMap, OrdSet};
use parking_lot::{Mutex, MutexGuard};
use roster_model::{
    Address, Attributes, ClientId, ClusterFilter, HybridTime, Instance, Millis, Publication,
    ServiceKey, SteadyTime, Tick,
};
use roster_wire::Compression;

use crate::registry::{
    Client, ClientNo, MaintenanceMark, StateHash, addresses::Addresses, cache::Entry,
    callers::CallerCount, encodings::CacheEntry, failover::ServedSites,
    health_status::HashedStatus, record::ServiceRecord,
};

/// Number of a service. The registry reuses it when the service is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServiceNo(NonZeroU32);

impl ServiceNo {
    /// The smallest number, as a bound for range queries.
    pub(crate) const FIRST: Self = Self(NonZeroU32::MIN);

    /// The number of the service at this index of the table. It is one higher, so that it is never
    /// zero.
    pub(super) fn of(slot: usize) -> Self {
        let number = u32::try_from(slot + 1).ok().and_then(NonZeroU32::new);
        Self(number.expect("fewer than 2^32 services"))
    }

    /// The index of the service in the registry's table.
    pub(super) fn slot(self) -> usize {
        self.0.get() as usize - 1
    }
}

/// How one client subscribes to one service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscriber {
    /// The clusters as the client named them, because lists repeat them.
    pub clusters: CompactString,
    /// The same clusters, parsed.
    pub filter: ClusterFilter,
    /// How a client describes itself with each poll. A connection does that once for all services.
    pub attributes: Option<Box<Attributes>>,
    /// What its stream of pushes accepts, so that its lists are compressed before they reach the
    /// stream.
    pub compression: Compression,
}

impl Subscriber {
    /// The approximate memory of the subscription, which counts against its client's limit.
    pub(super) fn bytes(&self) -> usize {
        ENTRY_BYTES + self.clusters.len() + self.filter.bytes()
    }
}

/// About the memory of one more service that a client names.
const ENTRY_BYTES: usize = 512;

/// One client, and how it subscribes to one service.
#[derive(Debug)]
pub struct Subscription {
    /// The client.
    pub client: Arc<Client>,
    /// Its filter, and how it describes itself.
    pub subscriber: Subscriber,
}

impl Subscription {
    /// The SDK and application that the client named in this subscription, or else those of its
    /// connection.
    pub fn attributes(&self) -> &Attributes {
        self.subscriber
            .attributes
            .as_deref()
            .unwrap_or(self.client.attributes())
    }
}

/// One client, and what it publishes for one service. A client has at most one publication for each
/// service.
#[derive(Clone, Debug)]
pub struct Publisher {
    /// The client.
    pub client: Arc<Client>,
    /// What it publishes.
    pub publication: Publication,
}

/// There is one for each publication. Without the weak count of std's `Arc` it fits into 128 bytes,
/// and not into 160.
pub type SharedPublisher = triomphe::Arc<Publisher>;

const _: () = assert!(size_of::<usize>() + size_of::<Publisher>() <= 128);

impl Publisher {
    /// The instances, in the order of the client.
    pub fn instances(&self) -> &[Instance] {
        self.publication.content.instances()
    }

    /// Whether the client has stopped answering. Lists may still show its instances as healthy,
    /// see [`ServiceView::is_ejected`].
    pub fn is_suspected(&self) -> bool {
        self.publication.suspected_at.is_some()
    }

    /// The precedence among publishers of the same address: lists show the greatest, on all nodes
    /// alike. A direct registration outranks an import, the own site outranks a linked site, and
    /// then the later registration wins.
    pub(crate) fn order(&self) -> (bool, bool, SteadyTime, HybridTime, &ClientId) {
        let id = &self.client.id;
        (
            id.origin().is_none(),
            id.site().is_none(),
            self.publication.rank,
            self.publication.published,
            id,
        )
    }

    /// Whether the program of `later` seems to have published this over a former connection. Equal
    /// attributes suggest that it is the same program.
    pub(crate) fn is_predecessor_of(&self, later: &Self) -> bool {
        self.client.attributes() == later.client.attributes() && self.order() < later.order()
    }
}

/// The instances of a publication. Empty if there is no publication.
pub(super) fn instances_of(publisher: Option<&Publisher>) -> &[Instance] {
    publisher.map_or(&[], Publisher::instances)
}

/// What a publication uses of its client's memory limit. Zero if there is no publication.
pub(super) fn bytes_of(publisher: Option<&Publisher>) -> usize {
    publisher.map_or(0, |publisher| publisher.publication.content.bytes())
}

/// A service, shared by the node and all readers.
#[derive(Debug)]
pub struct Service {
    /// Its name.
    pub key: Arc<ServiceKey>,
    pub(super) number: ServiceNo,
    view: Mutex<ServiceView>,
    /// Its encoded lists. Only readers take this lock.
    pub(super) cached: Mutex<Option<Box<Entry<CacheEntry>>>>,
    /// Until when somebody may use a list that was read without a subscription, see
    /// [`Service::note_read`].
    read_until: AtomicU64,
    /// Nothing else is locked while this lock is held.
    pub(super) caller_count: Mutex<CallerCount>,
}

impl Service {
    /// An empty, unlisted service. The timestamps (`lastRefTime`) of its lists start at `stamp`.
    pub(super) fn new(
        number: ServiceNo,
        key: Arc<ServiceKey>,
        revision: HybridTime,
        stamp: Millis,
    ) -> Self {
        let view = ServiceView {
            revision,
            stamp,
            ..ServiceView::empty()
        };
        Self {
            key,
            number,
            view: Mutex::new(view),
            cached: Mutex::default(),
            read_until: AtomicU64::new(0),
            caller_count: Mutex::default(),
        }
    }

    /// Records that a client without a subscription may use the list until `until`, so that a drain
    /// can wait for it. Call it before reading the list.
    pub fn note_read(&self, until: Tick) {
        self.read_until.fetch_max(until.0, Ordering::Relaxed);
    }

    /// Until when clients without a subscription may still use a list that they read, so a drain
    /// must wait. It is the greatest time given to [`Service::note_read`], or zero.
    pub fn read_until(&self) -> Tick {
        Tick(self.read_until.load(Ordering::Relaxed))
    }

    /// An immutable snapshot of the service. It is cheap, because it shares its data.
    pub fn view(&self) -> ServiceView {
        self.lock().clone()
    }

    /// The application that a client names in the metadata of its instances of this service.
    pub fn application_of(&self, client: &Client) -> Option<CompactString> {
        let publisher = self.lock().publications.get(&client.number)?.clone();
        Some(publisher.instances().first()?.application()?.into())
    }

    /// Pairs the service with an immutable snapshot of its current state.
    pub(crate) fn with_view(self: Arc<Self>) -> (Arc<Self>, ServiceView) {
        let view = self.view();
        (self, view)
    }

    /// Locks the current state of the service. Hold the guard only briefly, and lock nothing but
    /// the history or the count of callers meanwhile.
    pub(super) fn lock(&self) -> MutexGuard<'_, ServiceView> {
        self.view.lock()
    }
}

/// What readers see of a service at one moment.
#[derive(Clone, Debug, Default)]
pub struct ServiceView {
    /// Grows with each change that readers can see. Different services never have the same one.
    pub revision: HybridTime,
    /// Who publishes it.
    pub publications: OrdMap<ClientNo, SharedPublisher>,
    /// Who subscribes to it.
    pub subscribers: OrdMap<ClientNo, Arc<Subscription>>,
    /// How many instances are published. Lists may not show all of them.
    pub instances: usize,
    /// The sum of the weights of its publications, which tells how much work its whole list is to
    /// encode. An instance counts as 1, or as its KiB if it has much metadata.
    pub(crate) size_units: usize,
    /// How many publications are imported, and how many of those from other sites. Each has one
    /// instance.
    pub(super) imports: u32,
    pub(super) site_imports: u32,
    /// Whether lists of services show it: from its first instance until it had none for a while.
    /// A service with settings is always listed.
    pub listed: bool,
    /// Whether its instances are ephemeral.
    pub ephemeral: bool,
    /// Whether the last publication that ended or changed did so because a lease or a heartbeat
    /// timed out. Its client may be alive at a node that this one does not reach.
    pub(crate) has_timed_out: bool,
    /// Whether this node is cut off, and has removed an instance after a timeout since the cut
    /// began. That ends 15 minutes into the cut.
    pub is_incomplete: bool,
    /// Whether the next direct registration decides `ephemeral`, because the last instances were
    /// all imported, or because only its settings have kept the service.
    pub(super) takes_any_kind: bool,
    /// The greatest stamp of its lists so far.
    stamp: Millis,
    /// Whether a list of this revision has that stamp. If not, the next list gets a greater one.
    is_stamped: bool,
    /// What health checks found out about its instances.
    pub(super) statuses: OrdMap<(ClientNo, Address), HashedStatus>,
    /// How many publications are suspected.
    pub(super) suspected_publications: u32,
    /// The suspected instances that get no calls.
    pub(super) ejected: OrdSet<Address>,
    /// What operators set on it.
    pub(super) record: Option<Arc<ServiceRecord>>,
    /// The published addresses whose hosts are in maintenance.
    pub(super) maintenance: OrdMap<Address, MaintenanceMark>,
    pub(super) addresses: Addresses,
    pub(super) sites: ServedSites,
    /// The number of the service's latest change in the history.
    pub(super) last_change: u64,
    /// The hash of all that watchers see of it.
    pub(super) hash: StateHash,
}

impl ServiceView {
    /// The view of an unlisted, ephemeral service without publishers, subscribers or settings.
    pub fn empty() -> Self {
        // Its list has the same stamp as that of a service that does not exist.
        Self {
            ephemeral: true,
            is_stamped: true,
            ..Self::default()
        }
    }

    /// Gives the service a new revision after a change that readers can see. Its next list gets a
    /// greater timestamp.
    pub(super) fn changed(&mut self, revision: HybridTime) {
        self.revision = revision;
        self.is_stamped = false;
    }

    /// The lowest timestamp (`lastRefTime`) for the next list: that of the last list, plus one if
    /// the service has changed since.
    pub(super) fn least_stamp(&self) -> Millis {
        if self.is_stamped {
            self.stamp
        } else {
            self.stamp + 1
        }
    }

    /// Issues the timestamp (`lastRefTime`) for a list, greater than `above`. Different revisions
    /// never share a timestamp. `clock` must return a hybrid time that is not below its argument.
    pub(super) fn next_stamp(
        &mut self,
        above: Option<Millis>,
        clock: impl FnOnce(Millis) -> Millis,
    ) -> Millis {
        let stamp = clock(self.least_stamp().max(above.map_or(0, |above| above + 1)));
        self.stamp = self.stamp.max(stamp);
        self.is_stamped = true;
        stamp
    }

    /// Sets a client's publication, or removes it for `None`, and updates the counts and the
    /// address index, but not the revision. Returns the previous publication.
    pub(super) fn replace(
        &mut self,
        client: ClientNo,
        publisher: Option<&SharedPublisher>,
    ) -> Option<SharedPublisher> {
        let replaced = match publisher {
            Some(publisher) => self.publications.insert(client, publisher.clone()),
            None => self.publications.remove(&client),
        };

        if let Some(added) = publisher {
            self.instances += added.instances().len();
            self.suspected_publications += u32::from(added.is_suspected());
            self.size_units += added.publication.content.size_units();
            if added.client.id.origin().is_some() {
                self.imports += 1;
                self.site_imports += u32::from(added.client.id.site().is_some());
            }
        }
        if let Some(removed) = &replaced {
            self.instances -= removed.instances().len();
            self.suspected_publications -= u32::from(removed.is_suspected());
            self.size_units -= removed.publication.content.size_units();
            if removed.client.id.origin().is_some() {
                self.imports -= 1;
                self.site_imports -= u32::from(removed.client.id.site().is_some());
            }
        }

        let old_instances = instances_of(replaced.as_deref());
        let new_instances = instances_of(publisher.map(SharedPublisher::as_ref));
        self.update_address_index(client, old_instances, new_instances);
        replaced
    }

    /// The number of ephemeral instances that are imported from `origin`, or for `None` registered
    /// in this cluster.
    pub fn ephemeral_instances_from(&self, origin: Option<&str>) -> usize {
        self.count_addresses(|client| client.origin() == origin && !client.is_persistent())
    }

    /// The number of published instances, without those imported from linked sites. Other imports
    /// count.
    pub fn local_instances(&self) -> usize {
        self.count_addresses(|client| client.site().is_none())
    }

    /// The number of different addresses that the wanted clients publish. A client that has
    /// reconnected may have two publications of an address until the lease of the first one ends.
    pub(super) fn count_addresses(&self, is_wanted: impl Fn(&ClientId) -> bool) -> usize {
        let mut addresses = BTreeSet::new();
        for publisher in self.publications.values() {
            if is_wanted(&publisher.client.id) {
                addresses.extend(publisher.instances().iter().map(Instance::address));
            }
        }
        addresses.len()
    }

    /// Returns whether the service is ephemeral after a change of its publications, for the caller
    /// to store, and updates `takes_any_kind`. `added` is the new publisher, if any.
    ///
    /// The first direct registration decides, not an import, so that all nodes agree in whatever
    /// order they received settings, imports and registrations.
    pub(super) fn decide_is_ephemeral(&mut self, added: Option<&ClientId>) -> bool {
        let direct = self.publications.len() - self.imports as usize;
        match added.filter(|client| direct == 1 && client.origin().is_none()) {
            Some(first) if self.takes_any_kind || self.record.is_some() => {
                self.takes_any_kind = false;
                !first.is_persistent()
            }
            _ => {
                self.takes_any_kind |= direct == 0 && self.imports > 0;
                self.ephemeral || self.takes_any_kind
            }
        }
    }

    /// Whether the service is known to take only persistent instances.
    pub(crate) fn is_persistent(&self) -> bool {
        self.listed && !self.ephemeral && !self.takes_any_kind
    }

    /// Whether the service is empty, and its next instance may be ephemeral or persistent.
    pub fn is_kind_open(&self) -> bool {
        self.takes_any_kind && self.instances == 0
    }

    /// Whether the service can be removed: it is unlisted, and has no settings, publications or
    /// subscribers.
    pub(super) fn is_unused(&self) -> bool {
        !self.listed
            && self.record.is_none()
            && self.publications.is_empty()
            && self.subscribers.is_empty()
    }
}
