//! Decides which suspected instances get no calls (`docs/design/liveness.md`).
//!
//! A suspicion may be wrong. So at most half of the available instances of each cluster are
//! *ejected*, the oldest suspicions first. The choice depends only on replicated data, so all nodes
//! make the same. It is made in the commit that changes the service, so no reader sees more.

use std::collections::{BTreeMap, BTreeSet};

use compact_str::CompactString;
use roster_model::{Address, Cause, EventKind, Instance, SuspicionTime};

use crate::{
    registry::{
        ClientNo, Publisher, ServiceNo, ServiceView, address, commit::ServiceCommit,
        history::ServiceDelta,
    },
    task::steps,
};

/// The services that have a suspected publication.
#[derive(Debug, Default)]
pub(super) struct Suspects(BTreeMap<ServiceNo, ServiceSuspects>);

/// The suspected instances of a service, and as many available ones as it takes to apply the limit.
/// So one suspicion in a large service does not count the whole service.
#[derive(Debug, Default)]
struct ServiceSuspects {
    clusters: BTreeMap<CompactString, ClusterSuspects>,
    /// The publications of all clients with lower numbers are counted.
    uncounted_from: u32,
}

#[derive(Debug, Default)]
struct ClusterSuspects {
    /// The counted addresses that are available apart from suspicion. All suspects are counted.
    available: BTreeMap<Address, Option<SuspicionTime>>,
    ejected: BTreeSet<(SuspicionTime, Address)>,
    /// The suspected addresses that stay healthy because of the limit.
    spared: BTreeSet<(SuspicionTime, Address)>,
}

impl ClusterSuspects {
    /// Whether more available instances would allow more ejections.
    fn is_limited(&self) -> bool {
        self.available.len() / 2 < self.ejected.len() + self.spared.len()
    }

    fn is_ejected(&self, address: &Address) -> bool {
        let Some(Some(since)) = self.available.get(address) else {
            return false;
        };
        self.ejected.contains(&(*since, address.clone()))
    }

    /// Ejects the oldest suspects up to the limit, and spares the others. Adds the addresses that
    /// it has moved to `changed`.
    fn apply_limit(&mut self, changed: &mut BTreeSet<Address>) {
        let limit = self.available.len() / 2;
        while (self.ejected.len() < limit || self.spared.first() < self.ejected.last())
            && let Some(oldest) = self.spared.pop_first()
        {
            changed.insert(oldest.1.clone());
            self.ejected.insert(oldest);
        }
        while self.ejected.len() > limit
            && let Some(newest) = self.ejected.pop_last()
        {
            changed.insert(newest.1.clone());
            self.spared.insert(newest);
        }
    }
}

impl ServiceSuspects {
    /// Updates whether an address is available, and whether it is suspected.
    fn recount(&mut self, view: &ServiceView, address: &Address) {
        let cluster = self.clusters.entry(address.cluster.clone()).or_default();
        if let Some(Some(since)) = cluster.available.remove(address) {
            let suspect = (since, address.clone());
            cluster.ejected.remove(&suspect);
            cluster.spared.remove(&suspect);
        }

        if let Some(publisher) = view.available_publisher(address) {
            let suspected_at = publisher.publication.suspected_at;
            cluster.available.insert(address.clone(), suspected_at);
            if let Some(since) = suspected_at {
                cluster.spared.insert((since, address.clone()));
            }
        } else if cluster.available.is_empty() {
            self.clusters.remove(&address.cluster);
        }
    }

    /// Counts further publications, until a cluster can eject all its suspects or none is left.
    fn count_for(&mut self, view: &ServiceView, cluster: &str) {
        for (client, publisher) in view.publications.range(ClientNo(self.uncounted_from)..) {
            if !self
                .clusters
                .get(cluster)
                .is_some_and(ClusterSuspects::is_limited)
            {
                return;
            }
            self.uncounted_from = client.0 + 1;

            for address in publisher.instances().iter().map(address) {
                let counted = self.clusters.get(&address.cluster);
                if !counted.is_some_and(|counted| counted.available.contains_key(&address)) {
                    self.recount(view, &address);
                }
            }
        }
    }

    /// Follows the changes of a commit. Returns the addresses whose ejection may have changed.
    fn update(&mut self, view: &ServiceView, deltas: Vec<ServiceDelta>) -> BTreeSet<Address> {
        let mut changed = BTreeSet::new();
        if deltas.contains(&ServiceDelta::Everything) {
            *self = Self::default();
            changed.extend(view.ejected.iter().cloned());
            steps::count(view.publications.len());
            for publisher in view.publications.values() {
                if publisher.is_suspected() {
                    changed.extend(publisher.instances().iter().map(address));
                }
            }
        }
        for delta in deltas {
            if let ServiceDelta::Instance(address) = delta {
                changed.insert(*address);
            }
        }

        let mut changed_clusters = BTreeSet::new();
        for address in &changed {
            self.recount(view, address);
            changed_clusters.insert(address.cluster.clone());
        }
        for name in &changed_clusters {
            self.count_for(view, name);
            if let Some(cluster) = self.clusters.get_mut(name) {
                cluster.apply_limit(&mut changed);
            }
        }
        changed
    }
}

impl Suspects {
    /// Chooses the ejected instances at the end of a commit, and records their changes in the same
    /// commit. `last_change` is the number of the service's last change before the commit.
    pub(super) fn update_ejections(
        &mut self,
        number: ServiceNo,
        commit: &mut ServiceCommit<'_>,
        last_change: u64,
    ) {
        if commit.view.suspected_publications == 0 && !self.0.contains_key(&number) {
            return;
        }

        let service = self.0.entry(number).or_default();
        let deltas = commit.deltas_since(last_change);
        for address in service.update(commit.view, deltas) {
            let cluster = service.clusters.get(&address.cluster);
            let is_ejected = cluster.is_some_and(|cluster| cluster.is_ejected(&address));
            commit.set_ejected(address, is_ejected);
        }

        if commit.view.suspected_publications == 0 {
            self.0.remove(&number);
        }
    }
}

impl ServiceCommit<'_> {
    /// Begins or ends the ejection of an address. Does nothing if that changes nothing.
    fn set_ejected(&mut self, address: Address, is_ejected: bool) {
        if self.view.ejected.contains(&address) == is_ejected {
            return;
        }
        if is_ejected {
            self.view.ejected.insert(address.clone());
        } else {
            self.view.ejected.remove(&address);
        }

        // An instance that is gone, or is unhealthy for another reason, has its own event.
        if let Some((publisher, instance)) = self.view.newest_at(&address)
            && self.view.is_healthy(publisher, instance)
        {
            let cause = if is_ejected {
                Cause::Unanswered
            } else if publisher.is_suspected() {
                Cause::SuspicionLimit
            } else {
                Cause::Answered
            };
            let event = EventKind::Health {
                client: publisher.client.id.clone(),
                healthy: !is_ejected,
                cause,
            };
            self.trace_event(Some(address.clone()), event);
        }

        // The state hash already has all that the choice depends on.
        self.view.changed(self.revision);
        self.record_change((0, 0), vec![ServiceDelta::Instance(Box::new(address))]);
    }
}

impl ServiceView {
    /// Whether a visible instance is unhealthy only because its client is suspected. The lists of
    /// Nacos clients leave such an instance out.
    pub fn is_ejected(&self, instance: &Instance) -> bool {
        !self.ejected.is_empty() && self.ejected.contains(&address(instance))
    }

    /// This view as if no client were suspected. Exports use it, because another registry cannot
    /// tell a suspicion from a fact.
    #[must_use]
    pub fn without_suspicion(&self) -> Self {
        let mut view = self.clone();
        view.ejected.clear();
        view
    }

    /// The publisher of the visible instance at an address, if that is available apart from
    /// suspicion. Linked sites do not count, because each node decides by itself when to use them.
    fn available_publisher<'a>(&'a self, address: &'a Address) -> Option<&'a Publisher> {
        let (publisher, instance) = self.newest_at(address)?;
        let is_available = self
            .shown_without_suspicion(publisher, instance)
            .is_available();
        (is_available && publisher.client.id.site().is_none()).then_some(publisher)
    }

    /// Panics unless following the changes has ejected the same instances as a full count would.
    pub(super) fn assert_ejection_invariants(&self) {
        let suspected = self.publications.values().filter(|by| by.is_suspected());
        assert_eq!(suspected.count(), self.suspected_publications as usize);
        if self.suspected_publications == 0 {
            assert!(self.ejected.is_empty(), "only suspects are ejected");
            return;
        }

        let mut clusters = BTreeMap::<_, Vec<_>>::new();
        for (_, instance) in self.visible() {
            let address = address(&instance);
            if let Some(publisher) = self.available_publisher(&address) {
                let available = clusters.entry(address.cluster.clone()).or_default();
                available.push((publisher.publication.suspected_at, address.clone()));
            }
        }

        let mut expected = BTreeSet::new();
        for mut available in clusters.into_values() {
            let limit = available.len() / 2;
            available.retain(|(suspected_at, _)| suspected_at.is_some());
            available.sort();
            expected.extend(
                available
                    .into_iter()
                    .take(limit)
                    .map(|(_, address)| address),
            );
        }
        assert!(
            expected.iter().eq(&self.ejected),
            "{expected:?} are ejected"
        );
    }
}
