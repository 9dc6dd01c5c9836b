//! Finds the clients of this node that depend on the instances of an origin.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_bridge::task::MAX_REPORTED_ITEMS;
use roster_engine::{
    node::NodeError,
    registry::{Service, ServiceView, Subscription, Views},
};
use roster_model::{ClusterFilter, HybridTime, Origin, ServiceKey};
use roster_runtime::metrics::names;
use serde::{Deserialize, Serialize};

use crate::Ops;

/// What the clients of one node get from one origin.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OriginCallers {
    pub(crate) origin: CompactString,
    /// The number of subscriptions that would have no instance to call without the origin.
    pub(super) dependent_count: usize,
    /// The first of them, as sentences.
    pub(super) dependents: Vec<String>,
    /// The first services whose callers get this site instead of their own, as
    /// `namespace:group:name`.
    pub(super) failovers: Vec<String>,
}

impl OriginCallers {
    /// Adds the readers of one service that would have no instance to call without the origin.
    /// `other_readers` describes those without a Nacos subscription.
    fn add_dependents(
        &mut self,
        service: &ServiceKey,
        view: &ServiceView,
        other_readers: &[String],
    ) {
        // Many subscribers share a filter, and each verdict takes a scan of the instances.
        let mut verdicts = BTreeMap::new();
        for subscription in view.subscribers.values() {
            let filter = &subscription.subscriber.filter;
            let is_dependent = *verdicts
                .entry(filter)
                .or_insert_with(|| view.depends_on(&self.origin, filter));
            if is_dependent {
                self.add_dependent(service, || describe(subscription));
            }
        }

        // The clusters that other readers ask for are not recorded.
        if !other_readers.is_empty() && view.depends_on(&self.origin, &ClusterFilter::default()) {
            for reader in other_readers {
                self.add_dependent(service, || reader.clone());
            }
        }
    }

    /// Counts a dependent reader, and names it if it is among the first.
    fn add_dependent(&mut self, service: &ServiceKey, describe_reader: impl FnOnce() -> String) {
        self.dependent_count += 1;
        if self.dependents.len() < MAX_REPORTED_ITEMS {
            let sentence = format!("{} reads {}", describe_reader(), service.full_name());
            self.dependents.push(sentence);
        }
    }
}

impl Ops {
    /// For each origin except Kubernetes, finds the clients of this node that would have no
    /// instance to call without it. Scans all services, so it fails while this node does not have
    /// all of them.
    pub(crate) fn local_origin_callers(&self) -> Result<Vec<OriginCallers>, NodeError> {
        let mut failovers_by_site = self.local_failovers();
        let mut origins = Vec::new();
        for origin in self.bridges.origins() {
            if origin.name == Origin::KUBERNETES {
                continue;
            }
            let mut failovers = failovers_by_site.remove(&origin.name).unwrap_or_default();
            failovers.truncate(MAX_REPORTED_ITEMS);
            origins.push(OriginCallers {
                origin: origin.name,
                failovers,
                ..OriginCallers::default()
            });
        }
        if origins.is_empty() {
            return Ok(origins);
        }

        for service in self.unfiltered_views()?.services(None) {
            let view = service.view();
            let other_readers = self.other_readers(&service);
            for callers in &mut origins {
                callers.add_dependents(&service.key, &view, &other_readers);
            }
        }
        Ok(origins)
    }

    /// For each site: the services whose callers at this node get that site instead of their own,
    /// as `namespace:group:name`.
    pub(crate) fn local_failovers(&self) -> BTreeMap<CompactString, Vec<String>> {
        let failed_over = self.unfiltered_views().map(Views::failed_over);

        let mut by_site = BTreeMap::<_, Vec<_>>::new();
        for service in failed_over.unwrap_or_default() {
            let view = service.view();
            let has_callers =
                !view.subscribers.is_empty() || !self.other_readers(&service).is_empty();
            if let Some(site) = view.standby_site()
                && has_callers
            {
                let services = by_site.entry(site.into()).or_default();
                services.push(service.key.full_name());
            }
        }
        by_site
    }

    /// Whether somebody reads a service at this node without a Nacos subscription.
    pub(crate) fn has_other_readers(&self, views: &Views, key: &ServiceKey) -> bool {
        if let Some(service) = views.find(key) {
            return !self.other_readers(&service).is_empty();
        }

        // An xDS client keeps waiting for a service that has vanished.
        let xds_clients = self.connections.discovery_readers();
        !xds_clients
            .unacked(&key.clone().into(), HybridTime(u64::MAX))
            .is_empty()
    }

    /// Describes who reads a service without a Nacos subscription: each xDS client, and one entry
    /// for all programs that polled over HTTP, gRPC or DNS lately.
    fn other_readers(&self, service: &Service) -> Vec<String> {
        // No client has acknowledged the greatest revision, so this finds all of them.
        let xds_clients = self
            .connections
            .discovery_readers()
            .unacked(&service.key, HybridTime(u64::MAX));
        let mut readers: Vec<String> = xds_clients
            .iter()
            .map(|client| format!("{client} (xDS)"))
            .collect();

        if service.is_polled(self.connections.runtime().clock().tick()) {
            readers.push("a client that polls over HTTP, gRPC or DNS".to_owned());
        }
        readers
    }

    /// Sets the gauge of failed-over services for each site. The gauge of an unlinked site
    /// becomes 0.
    pub(crate) fn publish_failovers(&self) {
        let failovers = self.local_failovers();
        for site in self.bridges.site_names() {
            let count = failovers.get(&site).map_or(0, Vec::len);
            self.connections
                .runtime()
                .meter()
                .gauge(names::FAILOVERS, &[("origin", &site)])
                .set(count as f64);
        }
    }
}

/// Describes a subscriber as `id (application SDK)`.
fn describe(subscription: &Subscription) -> String {
    let about = subscription.attributes();
    format!(
        "{} ({})",
        subscription.client.id,
        format!("{} {}", about.app, about.agent).trim()
    )
}
