//! The quota of instances of each namespace. The node that takes a registration checks it. Replicas
//! are counted, but never refused.

use std::{collections::BTreeMap, sync::Arc};

use compact_str::CompactString;
use roster_model::{Instance, NamespaceQuotas, RegistryError, ServiceKey};

use crate::registry::Registry;

/// Clients that register known addresses again may exceed the quota by this factor.
const RECONNECT_QUOTA_FACTOR: usize = 4;

/// The number of instances of each namespace that has a quota.
#[derive(Clone, Debug, Default)]
pub(super) struct InstanceQuota {
    limits: Arc<NamespaceQuotas>,
    counts: BTreeMap<CompactString, usize>,
}

impl InstanceQuota {
    /// The number of instances in a namespace. Always 0 for a namespace without a quota.
    fn count(&self, namespace: &str) -> usize {
        self.counts.get(namespace).copied().unwrap_or_default()
    }

    /// Updates the instance count of a namespace. Namespaces without a quota are not counted.
    pub(super) fn record(&mut self, namespace: &str, added: usize, removed: usize) {
        if added != removed && self.limits.instances.of(namespace).is_some() {
            match (self.count(namespace) + added).saturating_sub(removed) {
                0 => self.counts.remove(namespace),
                count => self.counts.insert(namespace.into(), count),
            };
        }
    }
}

impl Registry {
    /// Replaces the quotas. Instances beyond a new quota stay.
    pub(crate) fn set_quotas(&mut self, limits: Arc<NamespaceQuotas>) {
        if limits.instances == self.quota.limits.instances {
            return;
        }

        // Namespaces that had no quota were not counted.
        self.quota = InstanceQuota {
            limits,
            counts: BTreeMap::new(),
        };
        for (_, service) in self.services.iter() {
            let instances = service.lock().instances;
            self.quota.record(&service.key.namespace, instances, 0);
        }
    }

    /// Fails if publishing `instances` in place of `replaced` existing ones would make the
    /// namespace grow beyond its quota. If the service already has all their addresses, as after a
    /// reconnect, [`RECONNECT_QUOTA_FACTOR`] times the quota is allowed.
    pub(super) fn check_quota(
        &self,
        service: &ServiceKey,
        instances: &[Instance],
        replaced: usize,
    ) -> Result<(), RegistryError> {
        let Some(limit) = self.quota.limits.instances.of(&service.namespace) else {
            return Ok(());
        };
        let count =
            (self.quota.count(&service.namespace) + instances.len()).saturating_sub(replaced);
        if count <= limit || instances.len() <= replaced {
            return Ok(());
        }

        // A client that has reconnected must get in, although the instances of its last connections
        // still count for their leases.
        if count <= limit.saturating_mul(RECONNECT_QUOTA_FACTOR)
            && let Some(number) = self.find(service)
        {
            let view = self.service(number).view();
            let is_returning = instances
                .iter()
                .all(|instance| view.at(instance.address()).next().is_some());
            if is_returning {
                return Ok(());
            }
        }

        Err(RegistryError::InstanceQuota(
            (*service.namespace).into(),
            limit,
        ))
    }
}
