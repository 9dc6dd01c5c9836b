//! The losses whose cause is the end of a password or of a permission.
//!
//! The callers of such a service often have the same user, and are disconnected in the same moment.
//! So these losses matter even if nobody subscribes to the service any more.

use std::sync::Arc;

use roster_model::{Cause, CloseReason, ServiceKey};

use super::{Departure, LossTracker, Losses};

/// What all services together have lost by the end of passwords or permissions.
#[derive(Debug, PartialEq)]
pub(crate) struct AccessLosses {
    /// The number of instances that are still missing.
    pub(crate) instances: usize,
    /// The number of their services.
    pub(crate) services: usize,
    /// One of these services: the first by name of those that are hit hardest.
    pub(crate) example: Arc<ServiceKey>,
    /// Whether one of the services has no available instance left.
    pub(crate) has_outage: bool,
}

/// Whether an instance ended because a node disconnected its client for its login or permissions.
fn has_lost_access(departure: &Departure) -> bool {
    matches!(
        departure.cause.as_ref().map(Cause::original),
        Some(
            Cause::Closed(CloseReason::PermissionsChanged)
                | Cause::ReconnectLeaseOver(CloseReason::Reauthorization)
        )
    )
}

impl AccessLosses {
    /// Sums up the recent losses with this cause. `None` if there are none.
    pub(super) fn of(tracker: &LossTracker) -> Option<Self> {
        let mut instances = 0;
        let mut losses = Vec::new();
        for loss in tracker.losses().filter(|loss| !loss.is_expired) {
            let departures = tracker.lost(&loss.service);
            let count = departures.filter(|one| has_lost_access(one)).count();
            if count > 0 {
                instances += count;
                losses.push(loss);
            }
        }

        let worst = losses
            .iter()
            .min_by_key(|loss| (!loss.is_outage, &loss.service))?;
        Some(Self {
            instances,
            services: losses.len(),
            example: worst.service.clone(),
            has_outage: worst.is_outage,
        })
    }
}

impl Losses<'_> {
    /// The recent losses by the end of passwords or permissions, on all nodes. `None` if there are
    /// none, or if the flight recorder is off.
    pub(crate) async fn access_losses(self) -> Option<AccessLosses> {
        let recorder = self.ops.recorder.as_ref()?;
        let losses = recorder.with_losses(|tracker, _| AccessLosses::of(tracker));
        losses.await.ok()?
    }
}
