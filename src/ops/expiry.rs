//! Removes the overrides of instances that are gone, and what is stored of expired services. The
//! settings of a service never expire.
//!
//! The leader looks for them and proposes to remove each with the fingerprint that it has at that
//! moment. If somebody changes a setting before the proposal is applied, the fingerprint differs
//! and the setting stays.
//!
//! The maintenance of a host ends in the same way, when its time is over by the leader's clock.
//!
//! An override that ended with a deregistration is removed at once, by each node that knows of it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use roster_auth::Writer;
use roster_cluster::raft::{Consensus, GroupError};
use roster_engine::{
    node::{Input, Reply},
    serving::ServingPolicy,
};
use roster_model::{
    ClusterMetadata, CommittedKey, CommittedValue, ExpiredValue, LeaderContact, Proposal,
    ServiceMetadata,
};
use roster_runtime::Runtime;
use tokio::time::sleep;

/// Pause between two searches. The same as that of Nacos (`ExpiredMetadataCleaner`).
const PAUSE: Duration = Duration::from_secs(5);
/// Pause before a node tries again to remove overrides.
const RETRY: Duration = Duration::from_millis(200);
/// The maximum number of settings that one log entry removes.
const BATCH: usize = 256;

/// Removes expired values from the persistent data.
pub struct Expiry {
    /// Knows which values have expired.
    pub runtime: Arc<Runtime>,
    /// Stores the values.
    pub log: Arc<dyn Consensus>,
}

impl Expiry {
    /// Never returns.
    pub async fn run(self) {
        tokio::join!(self.expire_regularly(), self.remove_ended_overrides());
    }

    /// While this node leads, periodically removes the expired settings of services, instances and
    /// hosts.
    async fn expire_regularly(&self) {
        loop {
            sleep(PAUSE).await;
            if self.log.health_report().leader == LeaderContact::Leads
                && let Err(error) = self.remove_expired().await
            {
                tracing::debug!(%error, "unneeded settings are not removed yet; trying again");
            }
        }
    }

    /// Scans all services and hosts once. Gives up at the first failure, because the next scan finds
    /// the same values again.
    async fn remove_expired(&self) -> Result<(), GroupError> {
        let now = self.runtime.clock().now().wall;
        let mut hosts = self.log.state()?.expired_maintenance(now);

        let mut after = None;
        loop {
            let scanned = self
                .runtime
                .handle_without_blocking(Input::FindExpired { after });
            let (mut keys, next) = match scanned.await {
                Ok(Reply::Expired(keys, next)) => (keys, next),
                _ => (Vec::new(), None),
            };
            keys.append(&mut hosts);

            // Somebody may have configured the service or extended the maintenance since the scan.
            let is_expired = |_: &CommittedKey, value: &CommittedValue| match value {
                CommittedValue::Maintenance(maintenance) => maintenance.until <= now,
                value => !is_configured(value),
            };
            self.remove(keys, is_expired).await?;

            if next.is_none() {
                return Ok(());
            }
            after = next;
        }
    }

    /// Removes each operator's override that has ended because its instance was deregistered. Runs
    /// on every node, not only the leader, and retries failures.
    async fn remove_ended_overrides(&self) {
        loop {
            let serves = |policy: &ServingPolicy| policy.persistent.is_served();
            self.runtime.wait_for_policy(serves).await;
            let ended = BTreeMap::from_iter(self.runtime.ended_overrides(BATCH).await);

            // An override that an operator has set again since then stays.
            let has_ended = |key: &CommittedKey, value: &CommittedValue| matches!(value, CommittedValue::Override { value, .. } if value.at == ended[key]);
            if let Err(error) = self
                .remove(ended.keys().cloned().collect(), has_ended)
                .await
            {
                tracing::debug!(%error, "overrides that have ended are not removed yet; trying again");
                sleep(RETRY).await;
            }
        }
    }

    /// Removes the values of `keys` for which `is_unwanted` holds, unless they change before the commit.
    async fn remove(
        &self,
        keys: Vec<CommittedKey>,
        is_unwanted: impl Fn(&CommittedKey, &CommittedValue) -> bool,
    ) -> Result<(), GroupError> {
        let state = self.log.state()?;
        let mut expired = Vec::new();
        for key in keys {
            if state
                .get(&key)
                .is_some_and(|value| is_unwanted(&key, &value))
                && let Some(was) = state.fingerprint(&key)
            {
                expired.push(ExpiredValue { key, was });
            }
        }
        // `state` is a copy-on-write clone. While it lives, each change would copy a part of it.
        drop(state);

        for batch in expired.chunks(BATCH) {
            Writer::apply_for_node(&*self.log, Proposal::Forget(batch.to_vec())).await?;
        }
        Ok(())
    }
}

/// Whether a value has settings of a service or a cluster that are not the defaults.
fn is_configured(value: &CommittedValue) -> bool {
    match value {
        CommittedValue::Service { metadata, .. } => *metadata != ServiceMetadata::default(),
        CommittedValue::Cluster { metadata, .. } => *metadata != ClusterMetadata::default(),
        _ => false,
    }
}
