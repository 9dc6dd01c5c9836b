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

use std::time::Duration;

use roster_engine::{
    node::{Input, Reply},
    registry::ServiceNo,
};
use roster_model::{
    ClusterMetadata, CommittedKey, CommittedValue, ExpiredValue, Proposal, ServiceMetadata,
};
use tokio::time::Instant;

use crate::raft::group::{Group, RunningRaft};

/// Pause between two searches. The same as that of Nacos (`ExpiredMetadataCleaner`).
const PAUSE: Duration = Duration::from_secs(5);
/// Pause before a node tries again to remove overrides.
const RETRY: Duration = Duration::from_millis(200);
/// The maximum number of settings that one log entry removes.
const BATCH: usize = 256;

impl Group {
    /// While this node leads, periodically proposes to remove the expired settings of services,
    /// instances and hosts from the Raft state. Never returns.
    pub(crate) async fn expire_settings_regularly(&self, running: &RunningRaft) {
        loop {
            tokio::time::sleep(PAUSE).await;
            if running
                .leader()
                .is_some_and(|(id, _)| id == running.identity.id)
            {
                self.remove_unneeded_settings(running).await;
            }
        }
    }

    /// Proposes to remove each operator's override that has ended because its instance was
    /// deregistered, unless it was set again since. Runs on every member, not only the leader, and
    /// retries failures. Never returns.
    pub(crate) async fn remove_ended_overrides(&self, running: &RunningRaft) {
        loop {
            // This waits until an override has ended.
            let ended = self.runtime.ended_overrides(BATCH).await;

            // An override that an operator has set again since then stays.
            let state = running.shared.current().state;
            let mut expired = Vec::new();
            for (key, set_at) in ended {
                if let Some(CommittedValue::Override { value, .. }) = state.get(&key)
                    && value.at == set_at
                    && let Some(was) = state.fingerprint(&key)
                {
                    expired.push(ExpiredValue { key, was });
                }
            }
            // `state` is a copy-on-write clone. Drop it before waiting for the commit, or each
            // change meanwhile would copy a part of the state.
            drop(state);
            if expired.is_empty() {
                continue;
            }

            let deadline = Instant::now() + self.settings.write_timeout;
            if let Err(error) = self
                .commit(&Proposal::Forget(expired).into(), deadline)
                .await
            {
                tracing::debug!(
                    %error,
                    "overrides that have ended are not removed yet; trying again"
                );
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    /// Scans all services and hosts once for expired settings, and proposes their removal in
    /// batches. Gives up at the first failure, because the next scan finds them again.
    async fn remove_unneeded_settings(&self, running: &RunningRaft) {
        let mut cursor = None;
        loop {
            let (mut keys, next_cursor) = self.find_expired(cursor).await;

            // With its fingerprint, a value that changes before the removal is committed stays.
            let state = running.shared.current().state;
            if cursor.is_none() {
                keys.extend(state.expired_maintenance(self.runtime.clock().now().wall));
            }
            let mut expired = Vec::new();
            for key in keys {
                // Somebody may have configured the service since the scan.
                if !state.get(&key).is_some_and(|value| is_configured(&value))
                    && let Some(was) = state.fingerprint(&key)
                {
                    expired.push(ExpiredValue { key, was });
                }
            }

            for batch in expired.chunks(BATCH) {
                let forget = Proposal::Forget(batch.to_vec());
                let deadline = Instant::now() + self.settings.write_timeout;
                if let Err(error) = self.commit(&forget.into(), deadline).await {
                    tracing::debug!(%error, "unneeded settings are not removed yet; trying again");
                    return;
                }
            }

            if next_cursor.is_none() {
                return;
            }
            cursor = next_cursor;
        }
    }

    /// Asks the engine for the expired settings of the next services after the cursor `after`. Also
    /// returns the next cursor, which is `None` at the end.
    async fn find_expired(
        &self,
        after: Option<ServiceNo>,
    ) -> (Vec<CommittedKey>, Option<ServiceNo>) {
        match self
            .runtime
            .handle_without_blocking(Input::FindExpired { after })
            .await
        {
            Ok(Reply::Expired(keys, next)) => (keys, next),
            _ => (Vec::new(), None),
        }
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
