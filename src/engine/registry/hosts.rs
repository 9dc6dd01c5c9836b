//! Finds the instances of a host in all services, and hides those of hosts in maintenance.
//!
//! A reader sees one service at a time. So each service marks its own addresses that a maintenance
//! hides. A registration sets the mark in its own commit, and no list ever has the instance. When a
//! maintenance begins or ends, a *sweep* visits the publications on its host.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    sync::Arc,
};

use imbl::OrdMap;
use roster_model::{
    Address, Cause, EventKind, Fingerprint, HostKey, HybridTime, Instance, Maintenance, ServiceKey,
    Tick, ipv6_of, is_same_host,
};

use crate::{
    registry::{
        ClientNo, DrainMark, Registry, ServiceNo, ServiceView, Views, address, addresses,
        commit::ServiceCommit, history::ServiceDelta,
    },
    task::steps,
};

/// The most publications, and in a sweep the most instances, that are visited while a lock is held
/// once.
const BATCH: usize = 256;

/// A publication, by the numbers of its service and its client.
type PublicationNo = (ServiceNo, ClientNo);

const FIRST_PUBLICATION: PublicationNo = (ServiceNo::FIRST, ClientNo::FIRST);

type MaintenanceTable = OrdMap<HostKey, Arc<Maintenance>>;

/// What the node and its readers know about hosts. Lock nothing else while holding its lock.
#[derive(Debug, Default)]
pub(super) struct Hosts {
    /// Each publication, under the hash of each IP address that it has. Hashes may collide, so the
    /// entries are only candidates.
    publications: BTreeSet<(u32, PublicationNo)>,
    pub(super) maintenance: MaintenanceTable,
}

fn hash(ip: &str) -> u32 {
    match ipv6_of(ip) {
        Some(address) => addresses::hash((&address.to_string(), 0, "")),
        None => addresses::hash((ip, 0, "")),
    }
}

/// The maintenance of a host, however its address is spelled.
fn find_maintenance<'a>(
    table: &'a MaintenanceTable,
    host: &HostKey,
) -> Option<&'a Arc<Maintenance>> {
    table.get(host).or_else(|| {
        ipv6_of(&host.ip)?;
        let from_namespace = table.range(HostKey::new(&host.namespace, "")..);
        let mut in_namespace =
            from_namespace.take_while(|(key, _)| key.namespace == host.namespace);
        let (_, maintenance) = in_namespace.find(|(key, _)| is_same_host(&key.ip, &host.ip))?;
        Some(maintenance)
    })
}

impl Hosts {
    /// Updates the index for a publication that has the instances `now` instead of `before`.
    pub(super) fn replace(&mut self, number: PublicationNo, before: &[Instance], now: &[Instance]) {
        let old_ips = before.iter().map(|instance| &instance.ip);
        let new_ips = now.iter().map(|instance| &instance.ip);
        if old_ips.clone().eq(new_ips.clone()) {
            return;
        }

        for ip in old_ips {
            self.publications.remove(&(hash(ip), number));
        }
        for ip in new_ips {
            self.publications.insert((hash(ip), number));
        }
    }

    /// The next batch of publications that may have an instance with this IP address.
    fn batch_from(&self, ip: &str, start: Bound<PublicationNo>) -> Vec<PublicationNo> {
        let wanted = hash(ip);
        let start = start.map(|number| (wanted, number));
        self.publications
            .range((start, Bound::Unbounded))
            .take_while(|(hash, _)| *hash == wanted)
            .take(BATCH)
            .map(|(_, number)| *number)
            .collect()
    }
}

/// Says that a maintenance hides the instance at an address.
#[derive(Clone, Debug)]
pub struct MaintenanceMark {
    /// The maintenance of its host.
    pub maintenance: Arc<Maintenance>,
    /// Which lists may still have the instance, as for a drain.
    pub drain: DrainMark,
}

/// The rest of a sweep that was too long for one batch.
#[derive(Debug)]
pub(super) struct Sweep {
    cursor: SweepCursor,
    /// Why the maintenance began or ended.
    cause: Cause,
}

/// The next instance that a sweep visits.
///
/// A client may replace the publication between two batches. The cursor stays valid, because that
/// commit updates the marks at each position whose address has changed.
#[derive(Clone, Copy, Debug)]
struct SweepCursor {
    publication: PublicationNo,
    /// The position of the instance in the publication.
    position: usize,
}

/// A service with instances on a host.
#[derive(Debug)]
pub struct HostedService {
    /// Its name.
    pub key: Arc<ServiceKey>,
    /// The service as a whole.
    pub view: ServiceView,
    /// The addresses of its instances on the host.
    pub addresses: BTreeSet<Address>,
}

impl Views {
    /// The services of all namespaces that have instances with this IP address, and with `port` if
    /// it is given. They are sorted by name. The work does not grow with the number of other hosts.
    pub fn services_on(&self, ip: &str, port: Option<u16>) -> Vec<HostedService> {
        let mut clients: BTreeMap<ServiceNo, Vec<ClientNo>> = BTreeMap::new();
        let mut start = Bound::Included(FIRST_PUBLICATION);
        loop {
            let batch = self.hosts.lock().batch_from(ip, start);
            let Some(&last) = batch.last() else {
                break;
            };
            start = Bound::Excluded(last);
            for (service, client) in batch {
                clients.entry(service).or_default().push(client);
            }
        }

        let mut services = Vec::new();
        for (number, clients) in clients {
            // The node runs meanwhile, so a service or a publication may be gone.
            let Some(service) = self.index.read().service(number).cloned() else {
                continue;
            };
            let view = service.view();
            let addresses: BTreeSet<Address> = clients
                .iter()
                .filter_map(|client| view.publications.get(client))
                .flat_map(|publisher| publisher.instances())
                .filter(|instance| is_same_host(&instance.ip, ip))
                .filter(|instance| port.is_none_or(|port| instance.port == port))
                .map(address)
                .collect();

            if !addresses.is_empty() {
                services.push(HostedService {
                    key: service.key.clone(),
                    view,
                    addresses,
                });
            }
        }
        services.sort_by(|a, b| a.key.cmp(&b.key));
        services
    }

    /// The maintenance of a host, whether or not the host has instances.
    pub fn maintenance_of(&self, host: &HostKey) -> Option<Arc<Maintenance>> {
        find_maintenance(&self.maintenance_table(), host).cloned()
    }

    /// The maintenance of all hosts, sorted by namespace and address.
    pub fn all_maintenance(&self) -> Vec<Arc<Maintenance>> {
        self.maintenance_table().values().cloned().collect()
    }

    /// A snapshot of the table. It is cheap, because it shares its data.
    pub(super) fn maintenance_table(&self) -> MaintenanceTable {
        self.hosts.lock().maintenance.clone()
    }
}

impl ServiceView {
    /// The mark of an address that is published, and whose host is in maintenance.
    pub fn maintenance_at(&self, address: &Address) -> Option<&MaintenanceMark> {
        self.maintenance.get(address)
    }

    /// Whether a maintenance hides this published instance.
    pub(super) fn is_in_maintenance(&self, instance: &Instance) -> bool {
        !self.maintenance.is_empty() && self.maintenance.contains_key(&address(instance))
    }
}

/// Whether a host of this namespace is in maintenance.
fn has_maintenance(table: &MaintenanceTable, namespace: &str) -> bool {
    !table.is_empty()
        && table
            .get_next(&HostKey::new(namespace, ""))
            .is_some_and(|(host, _)| host.namespace == namespace)
}

/// Those of `instances` whose address is not at the same position in `others`.
fn differing<'a>(
    instances: &'a [Instance],
    others: &'a [Instance],
) -> impl Iterator<Item = &'a Instance> {
    instances
        .iter()
        .enumerate()
        .filter(|(position, instance)| {
            others.get(*position).map(Instance::address) != Some(instance.address())
        })
        .map(|(_, instance)| instance)
}

impl ServiceCommit<'_> {
    /// Updates the marks after a publication got the instances `now` instead of `before`. Programs
    /// without a subscription may use earlier lists of the service until `read_until`.
    pub(super) fn update_maintenance(
        &mut self,
        table: &MaintenanceTable,
        read_until: Tick,
        before: &[Instance],
        now: &[Instance],
    ) {
        if !self.view.maintenance.is_empty() {
            self.update_marks(table, read_until, differing(before, now));
        }
        if has_maintenance(table, &self.key.namespace) {
            self.update_marks(table, read_until, differing(now, before));
        }
    }

    /// Sets or removes the marks of these instances, which may just have been added or removed.
    fn update_marks<'i>(
        &mut self,
        table: &MaintenanceTable,
        read_until: Tick,
        instances: impl IntoIterator<Item = &'i Instance>,
    ) {
        for instance in instances {
            steps::count(1);
            let address = address(instance);
            let host = HostKey::new(&self.key.namespace, &instance.ip);
            let wanted = find_maintenance(table, &host).filter(|_| self.view.has(&address));
            let current = self.view.maintenance.get(&address);
            if wanted == current.map(|mark| &mark.maintenance) {
                continue;
            }

            let mark = wanted.map(|maintenance| MaintenanceMark {
                maintenance: maintenance.clone(),
                drain: DrainMark {
                    at: maintenance.at,
                    before: HybridTime(self.revision.0 - 1),
                    read_until,
                },
            });
            self.trace_mark(&address, mark.as_ref());
            self.replace_mark(address, mark);
        }
    }

    /// Records for the flight recorder that an address gets this mark, or loses its mark.
    fn trace_mark(&mut self, address: &Address, mark: Option<&MaintenanceMark>) {
        let event = match (mark, &self.trace.cause) {
            (Some(mark), _) => EventKind::Maintenance(Box::new((*mark.maintenance).clone())),
            // An instance that has left has its own event.
            (None, _) if !self.view.has(address) => return,
            (None, Cause::Committed(by)) => EventKind::MaintenanceEnded(by.as_deref().cloned()),
            (None, _) => EventKind::MaintenanceEnded(None),
        };
        self.trace_event(Some(address.clone()), event);
    }

    /// Sets the mark of an address, or removes it for `None`. Subscribers get a new list.
    fn replace_mark(&mut self, address: Address, mark: Option<MaintenanceMark>) {
        let mut fingerprint = Fingerprint::default();
        fingerprint.service(self.key);
        fingerprint.text(&address.ip);
        fingerprint.number(u64::from(address.port));
        fingerprint.text(&address.cluster);
        let mark_hash = fingerprint.finish();

        let new_hash = if mark.is_some() { mark_hash } else { 0 };
        let replaced = match mark {
            Some(mark) => self.view.maintenance.insert(address.clone(), mark),
            None => self.view.maintenance.remove(&address),
        };
        let old_hash = if replaced.is_some() { mark_hash } else { 0 };

        self.view.changed(self.revision);
        let delta = ServiceDelta::Instance(Box::new(address));
        self.record_change((old_hash, new_hash), vec![delta]);
    }
}

impl Registry {
    /// Begins or replaces the maintenance of a host, or ends it for `None`. On a host with very
    /// many instances, [`Registry::continue_sweep`] must do the rest.
    pub(super) fn set_maintenance(&mut self, host: HostKey, maintenance: Option<Maintenance>) {
        let mut hosts = self.views.hosts.lock();
        match maintenance {
            Some(begun) => hosts.maintenance.insert(host.clone(), Arc::new(begun)),
            None => hosts.maintenance.remove(&host),
        };
        drop(hosts);

        // An unfinished sweep of the host has to begin again.
        self.sweeps.remove(&host);
        let start = SweepCursor {
            publication: FIRST_PUBLICATION,
            position: 0,
        };
        self.sweep_batch(host, start);
    }

    /// Does the next batch of an unfinished sweep. Returns false if there is none.
    pub(crate) fn continue_sweep(&mut self) -> bool {
        let Some((host, Sweep { cursor, cause })) = self.sweeps.pop_first() else {
            return false;
        };

        let interrupted_cause = std::mem::replace(&mut self.trace.cause, cause);
        self.sweep_batch(host, cursor);
        self.set_cause(interrupted_cause);
        true
    }

    /// Updates the marks of one batch of instances, and notes where to continue.
    fn sweep_batch(&mut self, host: HostKey, mut cursor: SweepCursor) {
        let start = Bound::Included(cursor.publication);
        let publications = self.views.hosts.lock().batch_from(&host.ip, start);

        let mut budget = BATCH;
        for publication in publications {
            if publication != cursor.publication {
                cursor = SweepCursor {
                    publication,
                    position: 0,
                };
            }
            let visited = self.sweep_publication(&host, cursor, budget);
            cursor.position += visited;

            // A skipped publication counts too, so a full batch of them uses up the budget.
            let cost = visited.max(1);
            steps::count(cost);
            budget -= cost;
            if budget == 0 {
                let cause = self.cause().clone();
                self.sweeps.insert(host, Sweep { cursor, cause });
                return;
            }
        }
    }

    /// Visits up to `limit` instances of the publication at `cursor`, and updates the marks of
    /// those on `host`. Returns how many it has visited.
    fn sweep_publication(&mut self, host: &HostKey, cursor: SweepCursor, limit: usize) -> usize {
        let (number, client) = cursor.publication;
        if self.service(number).key.namespace != host.namespace {
            return 0;
        }
        let Some(publisher) = self.publisher(number, client) else {
            return 0;
        };

        let instances = publisher.instances().iter();
        let batch = instances.skip(cursor.position).take(limit);
        let visited = batch.len();
        let on_host: Vec<&Instance> = batch
            .filter(|instance| is_same_host(&instance.ip, &host.ip))
            .collect();

        if !on_host.is_empty() {
            let table = self.views.maintenance_table();
            let read_until = self.service(number).read_until();
            self.commit(number, |commit| {
                commit.update_marks(&table, read_until, on_host);
            });
        }
        visited
    }

    /// Panics unless the index has exactly the publications, and services mark exactly their
    /// addresses on hosts in maintenance.
    pub(super) fn assert_host_invariants(&self) {
        let table = self.views.maintenance_table();
        let mut indexed = BTreeSet::new();
        for (_, service) in self.services.iter() {
            let view = service.view();
            let mut hidden = BTreeSet::new();
            for (client, publisher) in &view.publications {
                for instance in publisher.instances() {
                    indexed.insert((hash(&instance.ip), (service.number, *client)));
                    let host = HostKey::new(&service.key.namespace, &instance.ip);
                    if find_maintenance(&table, &host).is_some() {
                        hidden.insert(address(instance));
                    }
                }
            }
            assert!(
                !self.sweeps.is_empty() || view.maintenance.keys().eq(&hidden),
                "{} marks its instances on hosts in maintenance",
                service.key
            );
        }

        let hosts = self.views.hosts.lock();
        assert_eq!(hosts.publications, indexed, "all hosts are indexed");
    }
}
