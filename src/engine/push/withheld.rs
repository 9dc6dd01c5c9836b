//! A push is a read, so it follows the serving policy. A list that the policy forbids is withheld,
//! and the subscriber keeps the list that it has.

use std::{collections::BTreeSet, sync::Arc};

use roster_model::Tick;

use crate::{
    push::PushEngine,
    registry::{ClientNo, Registry, ServiceNo, ServiceView, Topic},
    serving::ServingPolicy,
};

impl PushEngine {
    /// Follows a new policy, and schedules the pushes that the last one withheld.
    pub(crate) fn set_policy(
        &mut self,
        now: Tick,
        policy: Arc<ServingPolicy>,
        registry: &Registry,
    ) {
        self.policy = policy;
        for service in std::mem::take(&mut self.withheld) {
            self.changed(now, Topic::Service(service), registry);
        }
    }

    /// Removes the subscribers from `clients` that must not get their list of this `view`.
    pub(super) fn withhold(
        &mut self,
        service: ServiceNo,
        view: &ServiceView,
        clients: &mut Vec<ClientNo>,
        registry: &Registry,
    ) {
        let count = clients.len();
        if self.policy.check_service(Some(view)).is_err() {
            clients.clear();
        } else if self.policy.withholds_if_empty(view) {
            // A subscriber may filter by cluster. So its list can be empty although the service
            // still has instances in other clusters.
            let callable = view.callable();
            let clusters: BTreeSet<_> = callable.iter().map(|one| &one.cluster).collect();
            clients.retain(|client| {
                let subscription = registry.subscriber(service, *client);
                subscription.is_some_and(|subscription| {
                    let filter = &subscription.subscriber.filter;
                    clusters.iter().any(|cluster| filter.matches(cluster))
                })
            });
        }

        if clients.len() < count {
            self.withheld.insert(service);
        }
    }
}
