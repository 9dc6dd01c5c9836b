//! The quota of instances of each namespace. The node that takes a registration checks it. Replicas
//! are counted, but never rejected.

use std::sync::Arc;

use roster_model::{Instance, NamespaceQuotas, RegistryError, ServiceKey};

use crate::{namespace_counts::NamespaceCounts, registry::Registry};

/// Clients that register known addresses again may exceed the quota by this factor.
const RECONNECT_QUOTA_FACTOR: usize = 4;

/// The quota and the number of instances of each namespace.
#[derive(Clone, Debug, Default)]
pub(crate) struct InstanceQuota {
    pub(crate) limits: Arc<NamespaceQuotas>,
    /// Also counts namespaces without a quota, because a reload may give them one.
    pub(crate) counts: NamespaceCounts,
}

impl Registry {
    /// The bytes that the instances and subscriptions of a gRPC client may use.
    pub(crate) fn client_limit(&self) -> usize {
        self.limits.client
    }

    /// Replaces the quotas. Instances beyond a new quota stay.
    pub(crate) fn set_quotas(&mut self, limits: Arc<NamespaceQuotas>) {
        self.quota.limits = limits;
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
            (self.quota.counts.get(&service.namespace) + instances.len()).saturating_sub(replaced);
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
