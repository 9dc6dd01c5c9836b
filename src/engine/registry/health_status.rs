//! The health statuses that probes produced. They override the registered health.
//!
//! A health status belongs to one instance of one publication, and ends with it. It stays when the
//! client publishes the instance again. Instances that always worked have none, so a healthy
//! registry has no health statuses.

use std::{collections::BTreeSet, ops::Bound, sync::Arc};

use roster_model::{
    Address, ClientId, ClusterMetadata, EventKind, Fingerprint, HealthChecker, HealthStatus,
    Instance, InstanceHealth, Probe, ProbeTiming, PublicationId, SecretRecipients, ServiceKey,
};

use crate::{
    registry::{
        ClientNo, Publisher, Registry, ServiceNo, ServiceView, address, commit::ServiceCommit,
        history::ServiceDelta,
    },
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
    /// The services that have at least one health status.
    services: BTreeSet<ServiceNo>,
}

/// Hashes a health status together with the identity of its instance. All nodes compute the same
/// value.
fn hash(client: &ClientId, service: &ServiceKey, address: &Address, status: &HealthStatus) -> u64 {
    let mut hash = Fingerprint::default();
    hash.service(service);
    for text in [client.as_str(), &address.ip, &address.cluster] {
        hash.text(text);
    }
    hash.number(u64::from(address.port));
    hash.number(status.since.0);
    hash.bytes(&status.by.0.to_le_bytes());
    hash.finish()
}

impl HealthStatuses {
    /// Removes, after a client's publication changed, the health statuses of its instances that are
    /// gone or can no longer be probed. Returns the sum of their hashes, which the caller must take
    /// out of the service's state hash.
    pub(super) fn forget_ended(
        &mut self,
        view: &mut ServiceView,
        (service, client): (ServiceNo, ClientNo),
    ) -> u64 {
        if view.statuses.is_empty() {
            return 0;
        }

        // Begin with all statuses of the client, and spare those whose instances are still probed.
        let mut ended = BTreeSet::new();
        for ((owner, address), _) in view.statuses.range((client, Address::default())..) {
            if *owner != client {
                break;
            }
            ended.insert(address.clone());
        }
        steps::count(ended.len());

        if !ended.is_empty()
            && let Some(publisher) = view.publications.get(&client)
        {
            let is_persistent = publisher.client.id.is_persistent();
            for instance in publisher.instances() {
                if instance.can_be_probed(is_persistent) {
                    ended.remove(&address(instance));
                }
            }
        }

        let ended: Vec<_> = ended.into_iter().map(|address| (client, address)).collect();
        self.forget(service, view, &ended)
    }

    /// Removes the health statuses in clusters whose probes were switched off. An operator may then
    /// set the health by hand, and later probes start from that value. Returns the sum of the
    /// removed hashes.
    pub(super) fn forget_unprobed(&mut self, service: ServiceNo, view: &mut ServiceView) -> u64 {
        steps::count(view.statuses.len());
        let ended = view
            .statuses
            .keys()
            .filter(|(_, address)| !view.is_probed(&address.cluster));
        let ended: Vec<_> = ended.cloned().collect();
        self.forget(service, view, &ended)
    }

    /// Removes the `ended` health statuses from the service and from the digest. Returns the sum of
    /// their hashes. The service's state hash still includes that sum, until it is passed to
    /// `ServiceCommit::record_change`.
    fn forget(
        &mut self,
        service: ServiceNo,
        view: &mut ServiceView,
        ended: &[(ClientNo, Address)],
    ) -> u64 {
        let hashes = ended
            .iter()
            .map(|judged| view.statuses.remove(judged).expect("just found").hash);
        let forgotten = hashes.fold(0, u64::wrapping_add);
        self.digest = self.digest.wrapping_sub(forgotten);
        if view.statuses.is_empty() {
            self.services.remove(&service);
        }
        forgotten
    }
}

impl ServiceView {
    /// Whether probes are on for a cluster. They are unless an operator switched its health checker
    /// off.
    fn is_probed(&self, cluster: &str) -> bool {
        self.cluster(cluster)
            .is_none_or(|set| set.checker != HealthChecker::None)
    }

    /// The last health change that probes found for a client's instance. `None` if they never
    /// changed its health.
    pub(crate) fn status(&self, client: ClientNo, instance: &Instance) -> Option<&HealthStatus> {
        if self.statuses.is_empty() {
            return None;
        }
        self.statuses
            .get(&(client, address(instance)))
            .map(|hashed| &hashed.status)
    }

    /// The health of an instance as readers see it. Without a health status from probes, its own
    /// flag counts. With one, that alone decides for a persistent instance, and an ephemeral one
    /// must be healthy by both.
    pub(super) fn is_healthy(&self, publisher: &Publisher, instance: &Instance) -> bool {
        match self.status(publisher.client.number, instance) {
            None => instance.healthy,
            Some(status) => {
                status.healthy && (instance.healthy || publisher.client.id.is_persistent())
            }
        }
    }

    /// What operators set on a cluster of this service, or the defaults. The cluster need not have
    /// instances.
    pub fn settings(&self, cluster: &str) -> ClusterMetadata {
        self.cluster(cluster).cloned().unwrap_or_default()
    }

    /// The clusters on which operators have set something, with their settings.
    pub fn configured_clusters(&self) -> impl Iterator<Item = (&str, &ClusterMetadata)> {
        let clusters = self.record.iter().flat_map(|record| &record.clusters);
        clusters.map(|(name, settings)| (name.as_str(), &**settings))
    }

    /// The instances that get the secrets of a cluster's check. `None` if it has no secrets.
    pub fn secret_recipients(&self, cluster: &str) -> Option<SecretRecipients> {
        let settings = self
            .cluster(cluster)
            .filter(|set| set.checker.has_secrets())?;
        if settings.secret_recipients.is_some() {
            return settings.secret_recipients.clone();
        }

        let mut recipients = SecretRecipients::default();
        for (client, instance) in self.visible() {
            if client.is_persistent() && instance.cluster == cluster {
                recipients.insert(&instance.ip, instance.port);
            }
        }
        Some(recipients)
    }

    /// The persistent instances from which their check withholds its secrets.
    pub fn without_secrets(&self) -> impl Iterator<Item = Address> {
        let mut clusters = self.configured_clusters();
        let has_recipients = clusters.any(|(_, set)| set.secret_recipients.is_some());
        let instances = has_recipients.then(|| self.visible()).into_iter().flatten();
        instances.filter_map(|(client, instance)| {
            let settings = self.cluster(&instance.cluster)?;
            let is_withheld = client.is_persistent() && settings.withholds_secrets_from(&instance);
            is_withheld.then(|| address(&instance))
        })
    }

    /// What operators set on a cluster of this service. `None` if they set nothing.
    pub fn cluster(&self, name: &str) -> Option<&ClusterMetadata> {
        self.record.as_ref()?.clusters.get(name).map(|set| &**set)
    }
}

impl ServiceCommit<'_> {
    /// Does the work of [`Registry::set_health_status`] on the locked service. Returns `false`
    /// if the instance is missing or not probed, or if the stored status is at least as new.
    fn set_health_status(
        &mut self,
        (number, client, address): StatusKey,
        status: &HealthStatus,
    ) -> bool {
        let view = &mut *self.view;
        let Some(publisher) = view.publications.get(&client).cloned() else {
            return false;
        };
        let is_persistent = publisher.client.id.is_persistent();
        let instance = view
            .at_of_clients(address.parts(), client..=client)
            .map(|(_, instance)| instance)
            .find(|instance| instance.can_be_probed(is_persistent));
        let Some(instance) = instance.cloned() else {
            return false;
        };

        // The result may come from a node that does not know yet that the cluster is not probed any
        // more.
        if !view.is_probed(&address.cluster) {
            return false;
        }
        // The later status wins, and the node id breaks ties.
        if let Some(stored) = view.status(client, &instance)
            && stored.rank() >= status.rank()
        {
            return false;
        }

        let was_healthy = view.is_healthy(&publisher, &instance);
        let new_hash = hash(&publisher.client.id, self.key, &address, status);
        let hashed = HashedStatus {
            status: status.clone(),
            hash: new_hash,
        };
        let replaced = view.statuses.insert((client, address.clone()), hashed);
        let old_hash = replaced.map_or(0, |replaced| replaced.hash);
        self.statuses.digest = self
            .statuses
            .digest
            .wrapping_add(new_hash)
            .wrapping_sub(old_hash);
        self.statuses.services.insert(number);

        // Subscribers get a push only if the health has changed. Watchers also see a new reason.
        if view.is_healthy(&publisher, &instance) != was_healthy {
            view.changed(self.revision);
            let checked = EventKind::Checked {
                healthy: status.healthy,
                reason: status.reason.clone(),
                since: status.since,
                by: status.by,
            };
            self.trace_event(Some(address.clone()), checked);
        }
        let delta = ServiceDelta::Instance(Box::new(address));
        self.record_change((old_hash, new_hash), vec![delta]);
        true
    }
}

impl Registry {
    /// Returns, for the instance at `index` in a client's publication: its probe (`None` if it is
    /// not probed), the timing of its probes, and whether probes currently count it as working.
    pub(crate) fn probe(
        &self,
        service: ServiceNo,
        client: ClientNo,
        index: usize,
    ) -> (Option<Probe>, ProbeTiming, bool) {
        let view = self.service(service).lock();
        let publisher = view
            .publications
            .get(&client)
            .expect("what is checked is published");
        let instance = &publisher.instances()[index];
        let is_persistent = publisher.client.id.is_persistent();
        let default = ClusterMetadata::default();
        let cluster = view.cluster(&instance.cluster).unwrap_or(&default);
        let works = view
            .status(client, instance)
            .map_or(instance.healthy || !is_persistent, |status| status.healthy);
        (
            cluster.probe(instance, is_persistent),
            cluster.timing,
            works,
        )
    }

    /// Stores what probes found out about an instance. Returns false if the instance is missing or
    /// not probed, or if the known status is at least as new.
    pub(crate) fn set_health_status(&mut self, key: StatusKey, status: &HealthStatus) -> bool {
        let (service, ..) = key;
        self.commit(service, |commit| commit.set_health_status(key, status))
    }

    /// The sum of the hashes of all health statuses. Nodes with the same health statuses have the
    /// same sum.
    pub(crate) fn status_digest(&self) -> u64 {
        self.statuses.digest
    }

    /// One page of at most `limit` health statuses after `after`, in the form that is sent to other
    /// nodes. Also returns the key to continue from, or `None` at the end.
    pub(crate) fn statuses(
        &self,
        after: Option<&StatusKey>,
        limit: usize,
    ) -> (Vec<InstanceHealth>, Option<StatusKey>) {
        let mut page = Vec::new();
        let mut last = None;
        let first = match after {
            Some((service, ..)) => Bound::Included(service),
            None => Bound::Unbounded,
        };

        for number in self.statuses.services.range((first, Bound::Unbounded)) {
            let service = self.service(*number);
            let view = service.lock();
            let start = match after {
                Some((service, client, address)) if service == number => {
                    Bound::Excluded((*client, address.clone()))
                }
                _ => Bound::Unbounded,
            };

            for ((client, address), hashed) in view.statuses.range((start, Bound::Unbounded)) {
                if page.len() == limit {
                    return (page, last);
                }
                steps::count(1);

                let publication = PublicationId {
                    client: view.publications[client].client.id.clone(),
                    service: Arc::clone(&service.key),
                };
                page.push(InstanceHealth {
                    publication,
                    address: address.clone(),
                    status: hashed.status.clone(),
                });
                last = Some((*number, *client, address.clone()));
            }
        }
        (page, None)
    }

    /// Panics if a health status has no published instance, or if the digest or the set of services
    /// with statuses is wrong.
    pub(super) fn assert_status_invariants(&self) {
        let mut digest = 0_u64;
        let mut services = BTreeSet::new();
        for (_, service) in self.services.iter() {
            let view = service.view();
            for ((client, probed), hashed) in &view.statuses {
                let publisher = view
                    .publications
                    .get(client)
                    .expect("a health status ends with its publication");
                assert!(
                    publisher
                        .instances()
                        .iter()
                        .any(|instance| address(instance) == *probed),
                    "{probed:?} is there"
                );

                digest = digest.wrapping_add(hashed.hash);
                services.insert(service.number);
            }
        }

        assert_eq!(digest, self.statuses.digest, "the digest has all statuses");
        assert_eq!(
            services, self.statuses.services,
            "services with statuses are known"
        );
    }
}
