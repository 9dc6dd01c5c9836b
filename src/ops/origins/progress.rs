//! Finds out which services have moved from Nacos to Roster.

use roster_bridge::task::MAX_REPORTED_ITEMS;
use roster_engine::node::NodeError;
use roster_model::Origin;
use roster_schema::{MigrationProgress, ServicePlacement};

use crate::Ops;

impl Ops {
    /// Sorts the ephemeral services by where their instances are registered. Scans all services, so
    /// it fails while this node does not have all of them.
    pub(super) fn migration_progress(&self) -> Result<MigrationProgress, NodeError> {
        let mut progress = MigrationProgress::default();
        for service in self.unfiltered_views()?.services(None) {
            let view = service.view();
            let in_nacos = view.ephemeral_instances_from(Some(Origin::NACOS));
            let in_roster = view.ephemeral_instances_from(None);
            let sample = match (in_nacos, in_roster) {
                (0, 0) => continue,
                (_, 0) => &mut progress.remaining,
                (0, _) => &mut progress.moved,
                _ => &mut progress.moving,
            };

            sample.count += 1;
            if sample.services.len() < MAX_REPORTED_ITEMS {
                sample.services.push(ServicePlacement {
                    service: (&*service.key).into(),
                    in_nacos,
                    in_roster,
                });
            }
        }
        Ok(progress)
    }
}
