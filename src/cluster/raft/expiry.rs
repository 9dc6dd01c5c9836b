//! Removes settings that nobody needs any more.
//!
//! The leader looks for them and proposes to remove each with the fingerprint that it has at that moment. If somebody changes
//! a setting before the proposal is applied, the fingerprint differs and the setting stays.
//!
//! An override that ended with a deregistration is removed at once, by each node that knows of it.

use std::time::Duration;

use roster_engine::{
    node::{Input, Reply},
    registry::ServiceNo,
};
use roster_model::{CommittedKey, CommittedValue, ExpiredValue, Proposal};

use crate::raft::{
    Consensus,
    group::{Group, RunningRaft},
};

/// Pause between two searches. The same as that of Nacos (`ExpiredMetadataCleaner`).
const PAUSE: Duration = Duration::from_secs(5);
/// Pause before a node tries again to remove overrides.
const RETRY: Duration = Duration::from_millis(200);
/// The most settings that one log entry removes.
const BATCH: usize = 256;

impl Group {
    /// Removes unneeded settings while this node leads. Never returns.
    pub(super) async fn forget(&self, running: &RunningRaft) {
        loop {
            tokio::time::sleep(PAUSE).await;
            if running.leader().is_some_and(|(id, _)| id == running.identity.id) {
                self.forget_unneeded(running).await;
            }
        }
    }

    /// Removes the overrides that have ended at this node. Never returns.
    pub(super) async fn forget_ended(&self, running: &RunningRaft) {
        loop {
            let ended = self.runtime.ended_overrides(BATCH).await;
            let state = running.shared.current().state;
            let unchanged = move |(key, at)| match state.get(&key)? {
                CommittedValue::Override { value, .. } if value.at == at => {
                    Some(ExpiredValue { was: state.fingerprint(&key)?, key })
                }
                _ => None,
            };
            let things: Vec<ExpiredValue> = ended.into_iter().filter_map(unchanged).collect();
            if !things.is_empty()
                && let Err(error) = self.propose(Proposal::Forget(things)).await
            {
                tracing::debug!(%error, "overrides that have ended are not removed yet; trying again");
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    async fn forget_unneeded(&self, running: &RunningRaft) {
        let mut after = None;
        loop {
            let (keys, next) = self.unneeded(after);
            let state = running.shared.current().state;
            let was = |key: CommittedKey| state.fingerprint(&key).map(|was| ExpiredValue { key, was });
            let things: Vec<ExpiredValue> = keys.into_iter().filter_map(was).collect();
            for batch in things.chunks(BATCH) {
                if let Err(error) = self.propose(Proposal::Forget(batch.to_vec())).await {
                    tracing::debug!(%error, "unneeded settings are not removed yet; trying again");
                    return;
                }
            }
            if next.is_none() {
                return;
            }
            after = next;
        }
    }

    fn unneeded(&self, after: Option<ServiceNo>) -> (Vec<CommittedKey>, Option<ServiceNo>) {
        match self.runtime.handle(Input::FindExpired { after }) {
            Ok(Reply::Expired(keys, next)) => (keys, next),
            _ => (Vec::new(), None),
        }
    }
}
