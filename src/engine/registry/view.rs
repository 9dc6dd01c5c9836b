//! What readers see of one service (Nacos `ServiceStorage` and `ServiceUtil.selectInstancesWithHealthyProtection`).

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use compact_str::CompactString;
use roster_model::{
    Address, ClientId, ClusterFilter, ClusterMetadata, HealthStatus, HybridTime, Instance, ServiceMetadata,
};

use crate::{
    registry::{
        RequiredLabels, ServiceView,
        service::{Publisher, Subscription},
    },
    task::steps,
};

/// IP, port and cluster.
pub(super) type InstanceAddress<'a> = (&'a str, u16, &'a str);

/// Selects instances for a reader.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Selection {
    /// Their clusters.
    pub filter: ClusterFilter,
    /// Whether to leave out unhealthy ones.
    pub healthy_only: bool,
    /// What the selector of the service asks for.
    pub labels: RequiredLabels,
}

impl Selection {
    /// The memory that it takes beside itself.
    pub(super) fn bytes(&self) -> usize {
        self.filter.bytes() + self.labels.bytes()
    }
}

/// Numbers about a service.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ServiceSummary {
    /// Clusters with instances.
    pub clusters: usize,
    /// Instances, also disabled ones.
    pub instances: usize,
    /// Healthy instances.
    pub healthy: usize,
    /// The protection threshold, if one is set.
    pub threshold: Option<f64>,
}

/// A service as operators see it.
#[derive(Clone, Debug, PartialEq)]
pub struct ServiceDetail {
    /// Whether its instances are ephemeral.
    pub ephemeral: bool,
    /// What operators set on it.
    pub metadata: ServiceMetadata,
    /// The clusters with instances, and what operators set on them.
    pub clusters: BTreeMap<CompactString, ClusterMetadata>,
}

impl ServiceView {
    /// All instances with their publishers, in the order of lists. If two have the same address, only the newer one: the C# SDK
    /// throws on a list with both.
    pub fn visible(&self) -> impl Iterator<Item = (&ClientId, Cow<'_, Instance>)> {
        let newest = self.newest().into_values();
        newest.map(|(publisher, instance)| (&publisher.client.id, self.shown(publisher, instance)))
    }

    /// The healthy instances as their clients publish them, each with the time of its registration. Disabled ones are among them,
    /// and those of other sites are not.
    pub fn healthy(&self) -> impl Iterator<Item = (&Instance, HybridTime)> {
        let healthy = self.newest().into_values().filter(|(publisher, instance)| {
            publisher.client.id.site().is_none() && self.is_healthy(publisher, instance)
        });
        healthy.map(|(publisher, instance)| (instance, publisher.publication.published))
    }

    /// Whether health checks found out anything.
    pub fn has_statuses(&self) -> bool {
        !self.statuses.is_empty()
    }

    /// The newest instance at each address, with its publisher.
    fn newest(&self) -> BTreeMap<InstanceAddress<'_>, (&Publisher, &Instance)> {
        let mut newest: BTreeMap<_, (&Publisher, &Instance)> = BTreeMap::new();
        for publisher in self.publications.values().filter(|publisher| self.sites.shows(&publisher.client.id)) {
            steps::count(publisher.instances().len());
            for instance in publisher.instances() {
                // Within one batch the later one counts.
                let entry = newest.entry(instance.address()).and_modify(|shown| {
                    if publisher.order() >= shown.0.order() {
                        *shown = (publisher, instance);
                    }
                });
                entry.or_insert((publisher, instance));
            }
        }
        newest
    }

    /// What health checks found out about the visible instance at an address.
    pub fn status_at(&self, address: &Address) -> Option<&HealthStatus> {
        let (publisher, instance) = self.newest_at(address)?;
        self.status(publisher.client.number, instance)
    }

    /// Within one batch the last one counts.
    fn newest_at<'a>(&'a self, address: &'a Address) -> Option<(&'a Publisher, &'a Instance)> {
        self.at(address.parts())
            .filter(|(publisher, _)| self.sites.shows(&publisher.client.id))
            .max_by_key(|(publisher, _)| publisher.order())
    }

    /// Who publishes the visible instance at an address.
    pub fn publisher_at<'a>(&'a self, address: &'a Address) -> Option<&'a Publisher> {
        self.newest_at(address).map(|(publisher, _)| publisher)
    }

    /// The visible instance at an address, with its publisher.
    pub fn instance(&self, address: &Address) -> Option<(ClientId, Instance)> {
        self.newest_at(address)
            .map(|(publisher, instance)| (publisher.client.id.clone(), self.shown(publisher, instance).into_owned()))
    }

    /// Applies what operators set on the instance, and what health checks found out.
    pub(super) fn shown<'a>(&'a self, publisher: &Publisher, instance: &'a Instance) -> Cow<'a, Instance> {
        let mut shown = Cow::Borrowed(instance);
        if let Some(set) = self.override_of(instance) {
            set.apply(shown.to_mut(), publisher.publication.published);
        }
        let healthy = self.is_healthy(publisher, instance);
        if healthy != instance.healthy {
            shown.to_mut().healthy = healthy;
        }
        shown
    }

    /// Numbers about the service.
    pub fn summary(&self) -> ServiceSummary {
        let mut summary = ServiceSummary { threshold: self.threshold(), ..ServiceSummary::default() };
        let mut clusters = BTreeSet::new();
        for (_, instance) in self.visible() {
            summary.instances += 1;
            summary.healthy += usize::from(instance.healthy);
            if !clusters.contains(&instance.cluster) {
                clusters.insert(instance.cluster.clone());
            }
        }
        summary.clusters = clusters.len();
        summary
    }

    /// The protection threshold, if one is set. With 0 it protects only if all instances are unhealthy.
    pub(super) fn threshold(&self) -> Option<f64> {
        self.record.as_ref()?.metadata.protect_threshold
    }

    /// The service as operators see it.
    pub fn detail(&self) -> ServiceDetail {
        let record = self.record.as_deref();
        let names: BTreeSet<CompactString> = self.visible().map(|(_, instance)| instance.cluster.clone()).collect();
        ServiceDetail {
            ephemeral: self.ephemeral,
            metadata: record.map(|record| record.metadata.clone()).unwrap_or_default(),
            clusters: names.into_iter().map(|name| (name.clone(), self.settings(&name))).collect(),
        }
    }

    /// The subscriptions, by the address of the client.
    pub fn subscriptions(&self) -> Vec<&Subscription> {
        let mut all: Vec<&Subscription> = self.subscribers.values().map(|subscription| &**subscription).collect();
        all.sort_by(|a, b| (a.client.id.host_port(), &a.client.id).cmp(&(b.client.id.host_port(), &b.client.id)));
        all
    }

    /// The instances that clients shall call: those that lists show as healthy, and that have a weight.
    pub fn callable(&self) -> Vec<Cow<'_, Instance>> {
        let mut shown: Vec<_> = self.visible().map(|(_, instance)| instance).filter(|one| self.serves(one)).collect();
        let protected = is_protected(self.threshold(), shown.iter().filter(|one| one.healthy).count(), shown.len());
        shown.retain(|instance| (instance.healthy || protected) && instance.weight > 0.0);
        shown
    }
}

/// Whether so few instances of a list are healthy that all of them count as healthy.
pub(super) fn is_protected(threshold: Option<f64>, healthy: usize, all: usize) -> bool {
    threshold.is_some_and(|threshold| all > 0 && healthy as f64 / all as f64 <= threshold)
}
