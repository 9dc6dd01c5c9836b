//! A push is a read, so it follows the serving policy. A list that the policy forbids is withheld,
//! and the subscriber keeps the list that it has.

use std::{collections::BTreeSet, sync::Arc};

use roster_model::Tick;

use crate::{
    push::PushEngine,
    registry::{ClientNo, Registry, ServiceNo, ServiceView, Subscription, Topic},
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

    /// Records that lists of a service were withheld, following `policy`.
    pub(crate) fn note_withheld(
        &mut self,
        now: Tick,
        service: ServiceNo,
        policy: &Arc<ServingPolicy>,
        registry: &Registry,
    ) {
        if Arc::ptr_eq(policy, &self.policy) {
            self.withheld.insert(service);
        } else {
            // The policy has changed while the task ran.
            self.changed(now, Topic::Service(service), registry);
        }
    }
}

/// Removes the `subscribers` that must not get their list of this `view`, and returns whether there
/// were any. This may read all instances, so call it outside the node's lock.
pub(super) fn withhold(
    policy: &ServingPolicy,
    view: &ServiceView,
    subscribers: &mut Vec<(ClientNo, Arc<Subscription>)>,
) -> bool {
    let count = subscribers.len();
    if policy.check_service(Some(view)).is_err() {
        subscribers.clear();
    } else if policy.withholds_if_empty(view) {
        // A subscriber may filter by cluster. So its list can be empty although the service still
        // has instances in other clusters.
        let available = view.available();
        let clusters: BTreeSet<_> = available.iter().map(|one| &one.cluster).collect();
        subscribers.retain(|(_, subscription)| {
            let filter = &subscription.subscriber.filter;
            clusters.iter().any(|cluster| filter.matches(cluster))
        });
    }
    subscribers.len() < count
}
