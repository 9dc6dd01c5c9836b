//! What health checks found out, beside what clients publish.
//!
//! A verdict belongs to one instance of one publication, and ends with it. It stays when the client publishes the instance
//! again. Instances that always worked have none, so a healthy registry has no verdicts.

use std::{collections::BTreeSet, ops::Bound, sync::Arc};

use imbl::ordmap::Entry;

use crate::{
    engine::{
        registry::{Change, ClientNo, Publisher, Registry, ServiceNo, ServiceView, address, history::Changed},
        task::steps,
    },
    model::{
        Address, CheckPace, ClientId, ClusterMetadata, Fingerprint, HealthChecker, Instance, InstanceVerdict, Probe,
        PublicationId, ServiceKey, Verdict,
    },
};

/// Identifies an instance that has a verdict. The order is that of [`Registry::verdicts`].
pub type Judged = (ServiceNo, ClientNo, Address);

/// A verdict with its hash.
#[derive(Clone, Debug)]
pub(super) struct Hashed {
    verdict: Verdict,
    hash: u64,
}

/// All verdicts together.
#[derive(Debug, Default)]
pub(super) struct Verdicts {
    /// The sum of their hashes.
    digest: u64,
    /// Services that have some.
    services: BTreeSet<ServiceNo>,
}

/// The same on all nodes for the same verdict about the same instance.
fn hash(client: &ClientId, service: &ServiceKey, address: &Address, verdict: &Verdict) -> u64 {
    let mut hash = Fingerprint::default();
    hash.service(service);
    [client.as_str(), &address.ip, &address.cluster].into_iter().for_each(|text| hash.text(text));
    hash.number(u64::from(address.port));
    hash.number(verdict.since.0);
    hash.bytes(&verdict.by.0.to_le_bytes());
    hash.finish()
}

impl Verdicts {
    /// A client publishes something else for a service, or nothing. Forgets what was found out about all that is gone. Returns
    /// the sum of the hashes of that.
    pub(super) fn follow(&mut self, view: &mut ServiceView, (service, client): (ServiceNo, ClientNo)) -> u64 {
        if view.verdicts.is_empty() {
            return 0;
        }
        let range = (client, Address::default())..;
        let own = view.verdicts.range(range).take_while(|((of, _), _)| *of == client);
        let mut ended: BTreeSet<Address> = own.map(|((_, address), _)| address.clone()).collect();
        steps::count(ended.len());
        let publisher = view.publications.get(&client).filter(|_| !ended.is_empty());
        for instance in publisher.iter().flat_map(|publisher| publisher.instances()) {
            if instance.is_checkable(publisher.is_some_and(|publisher| publisher.client.id.is_persistent())) {
                ended.remove(&address(instance));
            }
        }
        let ended: Vec<_> = ended.into_iter().map(|address| (client, address)).collect();
        self.forget(service, view, &ended)
    }

    /// Forgets what was found out in clusters that are not checked any more. Somebody may set the health there, and later checks begin
    /// with that. Returns the sum of the hashes.
    pub(super) fn forget_unchecked(&mut self, service: ServiceNo, view: &mut ServiceView) -> u64 {
        steps::count(view.verdicts.len());
        let ended = view.verdicts.keys().filter(|(_, address)| !view.is_checked(&address.cluster));
        let ended: Vec<_> = ended.cloned().collect();
        self.forget(service, view, &ended)
    }

    fn forget(&mut self, service: ServiceNo, view: &mut ServiceView, ended: &[(ClientNo, Address)]) -> u64 {
        let hashes = ended.iter().map(|judged| view.verdicts.remove(judged).expect("just found").hash);
        let forgotten = hashes.fold(0, u64::wrapping_add);
        self.digest = self.digest.wrapping_sub(forgotten);
        if view.verdicts.is_empty() {
            self.services.remove(&service);
        }
        forgotten
    }
}

impl ServiceView {
    fn is_checked(&self, cluster: &str) -> bool {
        self.cluster(cluster).is_none_or(|set| set.checker != HealthChecker::None)
    }

    /// What checks found out about an instance.
    pub fn verdict(&self, client: ClientNo, instance: &Instance) -> Option<&Verdict> {
        if self.verdicts.is_empty() {
            return None;
        }
        self.verdicts.get(&(client, address(instance))).map(|hashed| &hashed.verdict)
    }

    /// The health of an instance as readers see it. An instance with heartbeats must also be healthy by them.
    pub(super) fn is_healthy(&self, publisher: &Publisher, instance: &Instance) -> bool {
        match self.verdict(publisher.client.number, instance) {
            None => instance.healthy,
            Some(verdict) => verdict.healthy && (instance.healthy || publisher.client.id.is_persistent()),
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
    /// How an instance is to be checked, and whether it counts as working until now. The instance is found by its place in what
    /// the client publishes. The check is `None` while there is none.
    pub fn probe(&self, service: ServiceNo, client: ClientNo, index: usize) -> (Option<Probe>, CheckPace, bool) {
        let view = self.service(service).lock();
        let publisher = view.publications.get(&client).expect("what is checked is published");
        let (instance, is_persistent) = (&publisher.instances()[index], publisher.client.id.is_persistent());
        let default = ClusterMetadata::default();
        let cluster = view.cluster(&instance.cluster).unwrap_or(&default);
        let works =
            view.verdict(client, instance).map_or(instance.healthy || !is_persistent, |verdict| verdict.healthy);
        (cluster.probe(instance, is_persistent), cluster.pace, works)
    }

    /// Notes what checks found out about an instance. Returns false if the instance is not there, or something newer is known.
    pub fn judge_health(&mut self, (number, client, address): Judged, verdict: &Verdict) -> bool {
        let revision = self.next_revision();
        let service = &self.services[number.slot()];
        let mut view = service.lock();
        let Some(publisher) = view.publications.get(&client).cloned() else { return false };
        steps::count(publisher.instances().len());
        let is_persistent = publisher.client.id.is_persistent();
        let is_judged =
            |instance: &&Instance| instance.is_checkable(is_persistent) && super::address(instance) == address;
        // The result may come from a node that does not know yet that the cluster is not checked any more.
        let is_checked = view.is_checked(&address.cluster);
        let Some(instance) = publisher.instances().iter().find(is_judged).filter(|_| is_checked) else { return false };
        let before = view.is_healthy(&publisher, instance);
        let new =
            Hashed { verdict: verdict.clone(), hash: hash(&publisher.client.id, &service.key, &address, verdict) };
        let added = new.hash;
        let replaced = match view.verdicts.entry((client, address.clone())) {
            Entry::Occupied(known) if known.get().verdict.rank() >= verdict.rank() => return false,
            Entry::Occupied(mut known) => known.insert(new).hash,
            Entry::Vacant(free) => {
                free.insert(new);
                0
            }
        };
        self.verdicts.digest = self.verdicts.digest.wrapping_add(added).wrapping_sub(replaced);
        self.verdicts.services.insert(number);
        if view.is_healthy(&publisher, instance) != before {
            self.trace.judged(revision, &service.key, &address, verdict);
        }
        // Watchers also see the reason.
        self.recorder.note(&service.key, &mut view, (replaced, added), vec![Changed::Instance(Box::new(address))]);
        if view.is_healthy(&publisher, instance) != before {
            view.changed(revision);
            self.changes.push(Change::ServiceChanged(number));
        }
        drop(view);
        self.views.history.lock().extend(&mut self.recorder);
        true
    }

    /// The sum of the hashes of all verdicts. Nodes with the same verdicts have the same sum.
    pub fn verdict_digest(&self) -> u64 {
        self.verdicts.digest
    }

    /// The next verdicts after `after`, `most` of them, as other nodes know the instances. Also returns where to go on.
    pub fn verdicts(&self, after: Option<&Judged>, most: usize) -> (Vec<InstanceVerdict>, Option<Judged>) {
        let (mut found, mut last) = (Vec::new(), None);
        let services = match after {
            Some((service, ..)) => self.verdicts.services.range(*service..),
            None => self.verdicts.services.range(..),
        };
        for number in services {
            let service = self.service(*number);
            let view = service.lock();
            let start = match after {
                Some((service, client, address)) if service == number => Bound::Excluded((*client, address.clone())),
                _ => Bound::Unbounded,
            };
            for ((client, address), hashed) in view.verdicts.range((start, Bound::Unbounded)) {
                if found.len() == most {
                    return (found, last);
                }
                steps::count(1);
                let id = view.publications[client].client.id.clone();
                let publication = PublicationId { client: id, service: Arc::clone(&service.key) };
                let verdict = hashed.verdict.clone();
                found.push(InstanceVerdict { publication, address: address.clone(), verdict });
                last = Some((*number, *client, address.clone()));
            }
        }
        (found, None)
    }

    /// Panics when the verdicts of a service are not about what is published, or when they are not counted.
    pub(super) fn check_verdicts(&self) {
        let (mut digest, mut services) = (0_u64, BTreeSet::new());
        for (_, service) in self.services.iter() {
            let view = service.view();
            for ((client, judged), hashed) in &view.verdicts {
                let publisher = view.publications.get(client).expect("a verdict ends with its publication");
                assert!(
                    publisher.instances().iter().any(|instance| address(instance) == *judged),
                    "{judged:?} is there"
                );
                digest = digest.wrapping_add(hashed.hash);
                services.insert(service.number);
            }
        }
        assert_eq!((digest, &services), (self.verdicts.digest, &self.verdicts.services), "verdicts are counted");
    }
}
