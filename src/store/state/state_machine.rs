//! Connects `engine/state_machine` to openraft: applies committed log entries, and makes snapshots.
//!
//! Promises:
//! - A caller is answered only after this node shows the change.
//! - An entry is applied only after it is durable in the log of this node. So a power cut never
//!   takes back what was shown.
//! - An entry that cannot be decoded stops raft on this node. Otherwise the states of the nodes
//!   would differ.
//!
//! The applied state is written to disk later, see `AppliedStore`.

use std::{future::poll_fn, io, pin::Pin, sync::Arc, task::Poll};

use futures_util::Stream;
use openraft::{
    OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
    type_config::alias::SnapshotOf,
};
use roster_model::CommittedChange;

use crate::{
    AppliedStore, LogStore, SnapshotData, Snapshots, StoreError,
    blocking::off_thread,
    state::applied::{AppliedState, DecodedEntry, EntrySource, SharedAppliedState},
    types::{LogId, SnapshotMeta, StoredMembership, TypeConfig},
};

/// The maximum number of entries that are applied at once. 512 take a few milliseconds.
const BATCH: usize = 512;

/// Gets all changes that are applied, in their order. The server gives them to the registry.
#[async_trait::async_trait]
pub trait ChangeListener: Send + Sync {
    /// Passes committed changes to the registry, and returns when readers see them. It may block
    /// its thread.
    fn show(&self, changes: Vec<CommittedChange>);

    /// Like [`show`](Self::show), for the thread of Raft, which must not block because it sends
    /// heartbeats. The default just calls `show`.
    async fn show_without_blocking(&self, changes: Vec<CommittedChange>) {
        self.show(changes);
    }
}

impl<F: Fn(Vec<CommittedChange>) + Send + Sync> ChangeListener for F {
    fn show(&self, changes: Vec<CommittedChange>) {
        self(changes);
    }
}

/// The state machine that openraft uses.
pub struct StateMachine {
    pub(crate) log: LogStore,
    pub(crate) applied: Arc<AppliedStore>,
    pub(crate) snapshots: Snapshots,
    pub(crate) shared: Arc<SharedAppliedState>,
    pub(crate) listener: Arc<dyn ChangeListener>,
}

/// The error for a snapshot, described by `loaded`, that is not the one that the leader announced.
fn not_as_announced(loaded: &SnapshotMeta) -> StoreError {
    StoreError::Snapshot {
        from: "the snapshot of the leader".into(),
        what: format!(
            "its last entry or its members differ from what the leader announced: {loaded}"
        ),
    }
}

impl StateMachine {
    /// Waits until committed entries are durable on this node, applies them, and answers their
    /// proposers. The changed state is written to disk later.
    async fn apply_batch(&self, entries: Vec<EntryResponder<TypeConfig>>) -> Result<(), io::Error> {
        let Some((last, _)) = entries.last() else {
            return Ok(());
        };
        self.log.wait_durable(last.log_id.index).await?;

        // Decode all entries first, so that an unreadable one leaves the state unchanged.
        let mut decoded = Vec::with_capacity(entries.len());
        let mut responders = Vec::with_capacity(entries.len());
        for (entry, responder) in entries {
            decoded.push(DecodedEntry::decode(entry)?);
            responders.push(responder);
        }

        let (changed_pairs, meta, answers) = self
            .shared
            .apply(EntrySource::Store, decoded, |changes| {
                self.listener.show_without_blocking(changes)
            })
            .await;
        for (responder, answer) in responders.into_iter().zip(answers) {
            if let Some(responder) = responder {
                responder.send(answer);
            }
        }

        // Queue the changed key-value pairs for the disk. The proposers need not wait for this:
        // after a crash the entries are applied again from the log.
        Ok(self.applied.add(changed_pairs, meta)?)
    }
}

/// Waits for the next committed entry, and returns it with those that are ready behind it, up to
/// `BATCH`, so that they are applied together. The result is empty at the end of the stream.
async fn next_batch<S>(entries: &mut S) -> Result<Vec<EntryResponder<TypeConfig>>, io::Error>
where
    S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin,
{
    let mut batch = Vec::new();
    poll_fn(|context| {
        while batch.len() < BATCH {
            match Pin::new(&mut *entries).poll_next(context) {
                Poll::Ready(Some(Ok(entry))) => batch.push(entry),
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Err(error)),
                Poll::Pending if batch.is_empty() => return Poll::Pending,
                Poll::Ready(None) | Poll::Pending => break,
            }
        }
        Poll::Ready(Ok(()))
    })
    .await?;
    Ok(batch)
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let meta = self.shared.stored().meta;
        Ok((meta.last_log_id, meta.last_membership))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        loop {
            let batch = next_batch(&mut entries).await?;
            if batch.is_empty() {
                return Ok(());
            }
            self.apply_batch(batch).await?;
        }
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        let state = self.shared.stored();
        let applied = self.applied.clone();
        SnapshotBuilder {
            state,
            applied,
            snapshots: self.snapshots.clone(),
        }
    }

    /// Replaces the applied state by a snapshot of the leader: stores the snapshot durably, drops
    /// the stored changes that it covers, and passes the differences to the registry. Fails if the
    /// snapshot is damaged or does not match `meta`.
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> Result<(), io::Error> {
        // Openraft may have truncated log entries that conflict with this snapshot. Make that
        // durable before a restart can find the snapshot.
        self.applied.sync_disk().await?;

        let previous = self.shared.current().state;
        let (state, loaded_meta) =
            off_thread(move || snapshot.load("the snapshot of the leader", &previous)).await??;

        if loaded_meta != *meta {
            return Err(not_as_announced(&loaded_meta).into());
        }

        // `write` keeps a stored snapshot that is at least as new, and returns that one instead.
        let (newest, _) = self
            .snapshots
            .write(state.clone(), loaded_meta.clone())
            .await?;
        if newest != *meta {
            return Err(not_as_announced(&loaded_meta).into());
        }

        let changes_on_disk = self.applied.clone();
        let last = loaded_meta.last_log_id;
        off_thread(move || changes_on_disk.replace(last)).await??;

        let new = AppliedState {
            state,
            meta: loaded_meta,
        };
        let listener = self.listener.clone();
        self.shared
            .clone()
            .replace(EntrySource::Store, new, move |changes| {
                listener.show(changes);
            })
            .await
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<SnapshotOf<TypeConfig, SnapshotData>>, io::Error> {
        Ok(self
            .snapshots
            .newest()
            .map(|(meta, snapshot)| SnapshotOf::<TypeConfig, _> { meta, snapshot }))
    }
}

/// Writes a snapshot of the state as it was when this builder was created.
pub struct SnapshotBuilder {
    state: AppliedState,
    applied: Arc<AppliedStore>,
    snapshots: Snapshots,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    /// Writes the snapshot durably, and then deletes the stored changes that it covers.
    async fn build_snapshot(&mut self) -> Result<SnapshotOf<TypeConfig, SnapshotData>, io::Error> {
        let AppliedState { state, meta } = self.state.clone();
        let (meta, snapshot) = self.snapshots.write(state, meta).await?;
        let applied = self.applied.clone();
        let last = meta.last_log_id;
        off_thread(move || applied.delete_up_to(last)).await??;
        Ok(SnapshotOf::<TypeConfig, _> { meta, snapshot })
    }
}
