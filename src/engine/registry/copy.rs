//! Copies services into a registry of their own, for a dry run.

use roster_model::{Cause, ServiceKey};

use crate::registry::{Registry, ServiceView};

impl Registry {
    /// An empty registry with the limits, the used quotas, the hosts in maintenance and the linked
    /// sites of this one.
    pub(crate) fn without_services(&self) -> Self {
        let mut copy = Self::new(self.limits);
        copy.quota = self.quota.clone();
        copy.ended_overrides = self.ended_overrides.clone();
        copy.views.hosts.lock().maintenance = self.views.maintenance_table();
        copy.failover = self.failover.without_services();
        // No time passes in the copy, so no failback delay must apply.
        copy.set_cause(Cause::Loaded);
        copy
    }

    /// Adds a service of another registry, without its subscribers.
    pub(crate) fn copy_service(&mut self, key: &ServiceKey, source: &ServiceView) {
        let number = self.find_or_create(key);
        self.service(number).lock().record = source.record.clone();
        if source.listed {
            self.ensure_listed(number, source.ephemeral);
        }

        // The quota already counts these instances.
        let quota = std::mem::take(&mut self.quota);
        for publisher in source.publications.values() {
            // The copy runs no probes, so its instances carry the results.
            let mut publication = publisher.publication.clone();
            for instance in publication.content.instances_mut() {
                instance.healthy = source.is_healthy(publisher, instance);
            }
            self.replicate(&publisher.client.id, key, publication);
        }
        self.quota = quota;

        let mut view = self.service(number).lock();
        view.ephemeral = source.ephemeral;
        view.takes_any_kind = source.takes_any_kind;
    }
}
