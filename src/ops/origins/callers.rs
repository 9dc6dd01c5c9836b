//! Finds the clients of this node that depend on the instances of an origin.

use std::collections::BTreeMap;

use compact_str::CompactString;
use metrics::gauge;
use roster_bridge::task::NAMED;
use roster_engine::{
    node::NodeError,
    registry::{Service, Subscription, Views},
};
use roster_model::{ClusterFilter, HybridTime, Millis, Origin, ServiceKey, Tick};
use roster_runtime::metrics::names;
use serde::{Deserialize, Serialize};

use crate::Ops;

/// A program that polls counts as a caller for so long after its list has expired. APISIX polls
/// every 30 s.
const POLLING_MILLIS: Millis = 30_000;

/// What the clients of one node get from one origin.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct OriginCallers {
    pub(crate) origin: CompactString,
    /// The number of subscriptions that would have no instance to call without it.
    pub(super) dependent_count: usize,
    /// The first of them, as sentences.
    pub(super) dependents: Vec<String>,
    /// The first services whose callers get this site instead of their own, as
    /// `namespace:group:name`.
    pub(super) failovers: Vec<String>,
}

impl Ops {
    /// For each origin except Kubernetes, finds the clients of this node that would have no
    /// instance to call without it. Scans all services, so it fails while this node does not have
    /// all of them.
    pub(crate) fn local_origin_callers(&self) -> Result<Vec<OriginCallers>, NodeError> {
        let mut failovers = self.local_failovers();
        let mut all = Vec::new();
        for origin in self
            .bridges
            .origins()
            .into_iter()
            .filter(|origin| origin.name != Origin::KUBERNETES)
        {
            let mut failovers = failovers.remove(&origin.name).unwrap_or_default();
            failovers.truncate(NAMED);
            all.push(OriginCallers {
                origin: origin.name,
                failovers,
                ..OriginCallers::default()
            });
        }
        if all.is_empty() {
            return Ok(all);
        }
        for service in self.unfiltered()?.services(None) {
            let view = service.view();
            let ServiceKey {
                namespace,
                group,
                name,
            } = &*service.key;
            let others = self.other_readers(&service);
            for found in &mut all {
                // Many subscribers share a filter, and each verdict takes a scan of the instances.
                let mut verdicts = BTreeMap::new();
                let mut subscribers = Vec::new();
                for subscription in view.subscribers.values() {
                    let filter = &subscription.subscriber.filter;
                    if *verdicts
                        .entry(filter)
                        .or_insert_with(|| view.depends_on(&found.origin, filter))
                    {
                        subscribers.push(subscription);
                    }
                }
                // The clusters that other readers ask for are not recorded.
                let others_depend =
                    !others.is_empty() && view.depends_on(&found.origin, &ClusterFilter::default());
                let others = if others_depend {
                    others.as_slice()
                } else {
                    &[]
                };
                found.dependent_count += subscribers.len() + others.len();
                let readers = subscribers
                    .into_iter()
                    .map(|one| describe(one))
                    .chain(others.iter().cloned());
                let named = readers.take(NAMED - found.dependents.len());
                found.dependents.extend(
                    named.map(|reader| format!("{reader} reads {namespace}:{group}:{name}")),
                );
            }
        }
        Ok(all)
    }

    /// For each site: the services whose callers at this node get that site instead of their own,
    /// as `namespace:group:name`.
    pub(crate) fn local_failovers(&self) -> BTreeMap<CompactString, Vec<String>> {
        let mut by_site = BTreeMap::<_, Vec<_>>::new();
        for service in self
            .unfiltered()
            .map(Views::failed_over)
            .unwrap_or_default()
        {
            let view = service.view();
            let ServiceKey {
                namespace,
                group,
                name,
            } = &*service.key;
            let has_callers =
                !view.subscribers.is_empty() || !self.other_readers(&service).is_empty();
            if let Some(site) = view.standby_site()
                && has_callers
            {
                by_site
                    .entry(site.into())
                    .or_default()
                    .push(format!("{namespace}:{group}:{name}"));
            }
        }
        by_site
    }

    /// Describes who reads a service without a Nacos subscription: each xDS client, and one entry
    /// for all programs that polled over HTTP, gRPC or DNS lately.
    fn other_readers(&self, service: &Service) -> Vec<String> {
        let until = service.read_until();
        let now = self.connections.runtime().clock().tick();
        let polling = (until > Tick(0) && now < until + POLLING_MILLIS)
            .then(|| "a program that polls over HTTP, gRPC or DNS".to_owned());
        let discovering = self
            .connections
            .discovery_readers()
            .unacked(&service.key, HybridTime(u64::MAX));
        discovering
            .into_iter()
            .map(|client| format!("{client} (xDS)"))
            .chain(polling)
            .collect()
    }

    /// Sets the gauge of failed-over services for each site. The gauge of an unlinked site
    /// becomes 0.
    pub(crate) fn publish_failovers(&self) {
        let failovers = self.local_failovers();
        for site in self.bridges.site_names() {
            let count = failovers.get(&site).map_or(0, Vec::len);
            gauge!(names::FAILOVERS, "origin" => site.to_string()).set(count as f64);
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
