//! Finds the persistent instances that count as healthy although no node probes them.
//!
//! Clients get such an instance as healthy. Operators must not, because it may have died long ago.

use std::collections::BTreeSet;

use roster_engine::registry::{ServiceView, address};
use roster_model::{Address, ClusterMetadata};

use crate::Ops;

impl Ops {
    /// The healthy persistent instances of a service that are not probed: checks are switched off,
    /// there is no port to check, the check withholds its secrets, or `probe_targets` excludes the
    /// address. All nodes should have the same setting, so that of this node decides.
    pub fn not_checked(&self, view: &ServiceView) -> BTreeSet<Address> {
        let mut addresses = BTreeSet::new();
        if view.ephemeral {
            return addresses;
        }

        let are_checks_on = self.switches().checks();
        let defaults = ClusterMetadata::default();
        for (client, instance) in view.visible() {
            if !client.is_persistent() || !instance.healthy {
                continue;
            }
            let settings = view.cluster(&instance.cluster).unwrap_or(&defaults);
            if !are_checks_on
                || settings.probe(&instance, true).is_none()
                || settings.withholds_secrets_from(&instance)
                || self.probe_targets.excludes(&instance.ip)
            {
                addresses.insert(address(&instance));
            }
        }
        addresses
    }
}
