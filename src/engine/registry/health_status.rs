//! The health statuses that probes produced. They override the registered health.
//!
//! A health status belongs to one instance of one publication, and ends with it. It stays when the client publishes the instance
//! again. Instances that always worked have none, so a healthy registry has no health statuses.

use std::{collections::BTreeSet, ops::Bound, sync::Arc};

use roster_model::{
    Address, ClientId, ClusterMetadata, EventKind, Fingerprint, HealthChecker, HealthStatus, Instance, InstanceHealth,
    Probe, ProbePace, PublicationId, ServiceKey,
};

use crate::{
    registry::{ClientNo, Publisher, Registry, ServiceNo, ServiceView, address, history::ServiceDelta},
    task::steps,
};

/// Identifies an instance that has a health status. The order is that of `Registry::statuses`.
pub type StatusKey = (ServiceNo, ClientNo, Address);

/// A health status with its hash.
#[derive(Clone, Debug)]
pub(super) struct HashedStatus {
    status: HealthStatus,
    hash: u64,
}

/// All health statuses together.
#[derive(Debug, Default)]
pub(super) struct HealthStatuses {
    /// The sum of their hashes.
    digest: u64,
    /// Services that have some.
    services: BTreeSet<ServiceNo>,
}

/// The same on all nodes for the same health status about the same instance.
fn hash(client: &ClientId, service: &ServiceKey, address: &Address, status: &HealthStatus) -> u64 {
    let mut hash = Fingerprint::default();
    hash.service(service);
    [client.as_str(), &address.ip, &address.cluster].into_iter().for_each(|text| hash.text(text));
    hash.number(u64::from(address.port));
    hash.number(status.since.0);
    hash.bytes(&status.by.0.to_le_bytes());
    hash.finish()
}

impl HealthStatuses {
    /// A client publishes something else for a service, or nothing. Forgets what was found out about all that is gone. Returns
    /// the sum of the hashes of that.
    pub(super) fn follow(&mut self, view: &mut ServiceView, (service, client): (ServiceNo, ClientNo)) -> u64 {
        if view.statuses.is_empty() {
            return 0;
        }
        let range = (client, Address::default())..;
        let own = view.statuses.range(range).take_while(|((of, _), _)| *of == client);
        let mut ended: BTreeSet<Address> = own.map(|((_, address), _)| address.clone()).collect();
        steps::count(ended.len());
        let publisher = view.publications.get(&client).filter(|_| !ended.is_empty());
        for instance in publisher.iter().flat_map(|publisher| publisher.instances()) {
            if instance.can_be_probed(publisher.is_some_and(|publisher| publisher.client.id.is_persistent())) {
                ended.remove(&address(instance));
            }
        }
        let ended: Vec<_> = ended.into_iter().map(|address| (client, address)).collect();
        self.forget(service, view, &ended)
    }

    /// Forgets what was found out in clusters that are not probed any more. Somebody may set the health there, and later probes begin
    /// with that. Returns the sum of the hashes.
    pub(super) fn forget_unprobed(&mut self, service: ServiceNo, view: &mut ServiceView) -> u64 {
        steps::count(view.statuses.len());
        let ended = view.statuses.keys().filter(|(_, address)| !view.is_probed(&address.cluster));
        let ended: Vec<_> = ended.cloned().collect();
        self.forget(service, view, &ended)
    }

    fn forget(&mut self, service: ServiceNo, view: &mut ServiceView, ended: &[(ClientNo, Address)]) -> u64 {
        let hashes = ended.iter().map(|judged| view.statuses.remove(judged).expect("just found").hash);
        let forgotten = hashes.fold(0, u64::wrapping_add);
        self.digest = self.digest.wrapping_sub(forgotten);
        if view.statuses.is_empty() {
            self.services.remove(&service);
        }
        forgotten
    }
}

impl ServiceView {
    fn is_probed(&self, cluster: &str) -> bool {
        self.cluster(cluster).is_none_or(|set| set.checker != HealthChecker::None)
    }

    /// What probes found out about an instance.
    pub(crate) fn status(&self, client: ClientNo, instance: &Instance) -> Option<&HealthStatus> {
        if self.statuses.is_empty() {
            return None;
        }
        self.statuses.get(&(client, address(instance))).map(|hashed| &hashed.status)
    }

    /// The health of an instance as readers see it. An instance with heartbeats must also be healthy by them.
    pub(super) fn is_healthy(&self, publisher: &Publisher, instance: &Instance) -> bool {
        match self.status(publisher.client.number, instance) {
            None => instance.healthy,
            Some(status) => status.healthy && (instance.healthy || publisher.client.id.is_persistent()),
        }
    }

    /// The settings of a cluster, also if it has no instances.
    pub fn settings(&self, cluster: &str) -> ClusterMetadata {
        self.cluster(cluster).cloned().unwrap_or_default()
    }

    /// What operators set on a cluster.
    fn cluster(&self, name: &str) -> Option<&ClusterMetadata> {
        self.record.as_ref()?.clusters.get(name)
    }
}

impl Registry {
    /// How an instance is to be probed, and whether it counts as working until now. The instance is found by its place in what
    /// the client publishes. The probe is `None` while there is none.
    pub(crate) fn probe(&self, service: ServiceNo, client: ClientNo, index: usize) -> (Option<Probe>, ProbePace, bool) {
        let view = self.service(service).lock();
        let publisher = view.publications.get(&client).expect("what is checked is published");
        let (instance, is_persistent) = (&publisher.instances()[index], publisher.client.id.is_persistent());
        let default = ClusterMetadata::default();
        let cluster = view.cluster(&instance.cluster).unwrap_or(&default);
        let works = view.status(client, instance).map_or(instance.healthy || !is_persistent, |status| status.healthy);
        (cluster.probe(instance, is_persistent), cluster.pace, works)
    }

    /// Notes what probes found out about an instance. Returns false if the instance is not there, or something newer is known.
    pub(crate) fn set_health_status(&mut self, (number, client, address): StatusKey, status: &HealthStatus) -> bool {
        self.commit(number, |commit| {
            let (key, view, statuses) = (commit.key, &mut *commit.view, &mut *commit.statuses);
            let Some(publisher) = view.publications.get(&client).cloned() else { return false };
            let is_persistent = publisher.client.id.is_persistent();
            let found =
                view.at_of_clients(address.parts(), client..=client).find(|(_, one)| one.can_be_probed(is_persistent));
            // The result may come from a node that does not know yet that the cluster is not probed any more.
            let Some((_, instance)) = found.filter(|_| view.is_probed(&address.cluster)) else { return false };
            let instance = &instance.clone();
            if view.status(client, instance).is_some_and(|known| known.rank() >= status.rank()) {
                return false;
            }
            let before = view.is_healthy(&publisher, instance);
            let new = HashedStatus { status: status.clone(), hash: hash(&publisher.client.id, key, &address, status) };
            let added = new.hash;
            let replaced = view.statuses.insert((client, address.clone()), new).map_or(0, |known| known.hash);
            statuses.digest = statuses.digest.wrapping_add(added).wrapping_sub(replaced);
            statuses.services.insert(number);
            if view.is_healthy(&publisher, instance) != before {
                view.changed(commit.revision);
                let HealthStatus { healthy, reason, since, by } = status.clone();
                commit.trace_event(Some(address.clone()), EventKind::Checked { healthy, reason, since, by });
            }
            // Watchers also see the reason.
            commit.note((replaced, added), vec![ServiceDelta::Instance(Box::new(address))]);
            true
        })
    }

    /// The sum of the hashes of all health statuses. Nodes with the same health statuses have the same sum.
    pub(crate) fn status_digest(&self) -> u64 {
        self.statuses.digest
    }

    /// The next health statuses after `after`, `most` of them, as other nodes know the instances. Also returns where to go on.
    pub(crate) fn statuses(&self, after: Option<&StatusKey>, most: usize) -> (Vec<InstanceHealth>, Option<StatusKey>) {
        let (mut found, mut last) = (Vec::new(), None);
        let first = after.map_or(Bound::Unbounded, |(service, ..)| Bound::Included(service));
        for number in self.statuses.services.range((first, Bound::Unbounded)) {
            let service = self.service(*number);
            let view = service.lock();
            let start = match after {
                Some((service, client, address)) if service == number => Bound::Excluded((*client, address.clone())),
                _ => Bound::Unbounded,
            };
            for ((client, address), hashed) in view.statuses.range((start, Bound::Unbounded)) {
                if found.len() == most {
                    return (found, last);
                }
                steps::count(1);
                let id = view.publications[client].client.id.clone();
                let publication = PublicationId { client: id, service: Arc::clone(&service.key) };
                let status = hashed.status.clone();
                found.push(InstanceHealth { publication, address: address.clone(), status });
                last = Some((*number, *client, address.clone()));
            }
        }
        (found, None)
    }

    /// Panics when the health statuses of a service are not about what is published, or when they are not counted.
    pub(super) fn assert_status_invariants(&self) {
        let (mut digest, mut services) = (0_u64, BTreeSet::new());
        for (_, service) in self.services.iter() {
            let view = service.view();
            for ((client, judged), hashed) in &view.statuses {
                let publisher = view.publications.get(client).expect("a health status ends with its publication");
                assert!(
                    publisher.instances().iter().any(|instance| address(instance) == *judged),
                    "{judged:?} is there"
                );
                digest = digest.wrapping_add(hashed.hash);
                services.insert(service.number);
            }
        }
        assert_eq!((digest, &services), (self.statuses.digest, &self.statuses.services), "health statuses are counted");
    }
}
