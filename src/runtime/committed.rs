//! Applies the changes of the Raft group to the node.

use std::sync::Arc;

use roster_engine::node::Input;
use roster_model::{CommittedChange, CommittedKey, SteadyTime, limits};

use crate::Runtime;

impl Runtime {
    /// Passes changes that Raft has committed to the engine. Blocks the thread while it waits for
    /// the node's lock.
    ///
    /// A snapshot can contain very many changes, so they are applied in parts, and the lock is
    /// released in between. The changes of one service keep their order and are in the same part,
    /// so no list is shown half changed.
    pub fn committed(&self, changes: Vec<CommittedChange>) {
        for part in parts(changes) {
            let reply = self.handle(Input::Committed(part));
            debug_assert!(reply.is_ok(), "the node never rejects `Input::Committed`");
        }
    }

    /// Passes changes that Raft has committed to the engine, in parts like [`Runtime::committed`].
    /// Waits for the node's lock without blocking the calling thread, because Raft's thread must
    /// not block.
    pub async fn committed_without_blocking(self: &Arc<Self>, changes: Vec<CommittedChange>) {
        for part in parts(changes) {
            let reply = self.handle_without_blocking(Input::Committed(part)).await;
            debug_assert!(reply.is_ok(), "the node never rejects `Input::Committed`");
        }
    }

    /// Waits until operators' overrides have ended on this node but are still in the Raft state, so
    /// that the caller can propose their removal. Returns up to `limit` keys, each with the time at
    /// which the override was set.
    pub async fn ended_overrides(
        self: &Arc<Self>,
        limit: usize,
    ) -> Vec<(CommittedKey, SteadyTime)> {
        self.override_ended.notified().await;
        self.when_unlocked(move |_, locked| {
            locked
                .node
                .ended_overrides()
                .iter()
                .take(limit)
                .map(|(key, at)| (key.clone(), *at))
                .collect()
        })
        .await
    }
}

/// Splits changes into batches that each take the node's lock only briefly. The changes of one
/// service stay in one batch, even if that exceeds the usual size.
fn parts(mut changes: Vec<CommittedChange>) -> Vec<Vec<CommittedChange>> {
    if changes.len() <= limits::COMMITTED_AT_ONCE {
        return vec![changes];
    }

    // The sort is stable, so the changes of one service keep their order.
    changes.sort_by(|a, b| a.service().cmp(&b.service()));
    let mut parts: Vec<Vec<CommittedChange>> = Vec::new();
    for change in changes {
        match parts.last_mut() {
            Some(part) if belongs_to(part, &change) => part.push(change),
            _ => parts.push(vec![change]),
        }
    }
    parts
}

/// Whether `change` is added to this batch: there is room, or the batch ends with the same service.
fn belongs_to(part: &[CommittedChange], change: &CommittedChange) -> bool {
    if part.len() < limits::COMMITTED_AT_ONCE {
        return true;
    }
    let last_service = part.last().and_then(CommittedChange::service);
    last_service.is_some() && last_service == change.service()
}

#[cfg(test)]
mod tests {
    use roster_model::{ConfigKey, ServiceKey};

    use super::*;

    #[test]
    fn a_snapshot_is_applied_in_parts_that_contain_whole_services() {
        let gone = |service: usize, port: u16| {
            let service = ServiceKey::new("", "", &format!("s{service:04}")).expect("legal");
            CommittedChange::Gone(CommittedKey::Instance(service, "10.0.0.1".into(), port))
        };
        // In the order of a snapshot: first all removals, then all additions.
        let changes: Vec<_> = (0..3)
            .flat_map(|port| (0..2_000).map(move |service| gone(service, port)))
            .collect();
        let parts = parts(changes.clone());
        assert!(
            parts
                .iter()
                .all(|part| part.len() < limits::COMMITTED_AT_ONCE + 3),
            "bounded"
        );
        assert_eq!(parts.iter().map(Vec::len).sum::<usize>(), changes.len());
        for pair in parts.windows(2) {
            let (last, first) = (pair[0].last().expect("one"), pair[1].first().expect("one"));
            assert_ne!(last.service(), first.service(), "a service is not cut");
        }
        // Configs belong to no service, so they are cut anywhere.
        let configs = (0..2_000).map(|id| {
            CommittedChange::Gone(CommittedKey::Config(
                ConfigKey::new("", "", &format!("d{id}")).expect("legal"),
                "".into(),
            ))
        });
        assert!(
            super::parts(configs.collect())
                .iter()
                .all(|part| part.len() <= limits::COMMITTED_AT_ONCE)
        );
        let of_first: Vec<_> = parts[0]
            .iter()
            .filter(|change| change.service() == changes[0].service())
            .collect();
        assert!(
            of_first
                .into_iter()
                .eq([&gone(0, 0), &gone(0, 1), &gone(0, 2)]),
            "in their order"
        );
        let few = changes[..100].to_vec();
        assert_eq!(super::parts(few.clone()), [few], "as they are");
    }
}
