//! Finds the persistent instances that count as healthy although no node probes them.
//!
//! Clients get such an instance as healthy. Operators must not, because it may have died long ago.

use std::collections::BTreeSet;

use roster_engine::registry::{ServiceView, address};
use roster_model::Address;

use crate::Ops;

impl Ops {
    /// The healthy persistent instances of a service that are not probed: checks are switched off,
    /// there is no port to check, or `probe_targets` excludes the address. All nodes should have
    /// the same setting, so that of this node decides.
    pub fn not_checked(&self, view: &ServiceView) -> BTreeSet<Address> {
        let mut addresses = BTreeSet::new();
        if view.ephemeral {
            return addresses;
        }

        let are_checks_on = self.switches().checks();
        for (client, instance) in view.visible() {
            if !client.is_persistent() || !instance.healthy {
                continue;
            }
            let probe = view.settings(&instance.cluster).probe(&instance, true);
            if !are_checks_on || probe.is_none() || self.probe_targets.excludes(&instance.ip) {
                addresses.insert(address(&instance));
            }
        }
        addresses
    }
}
