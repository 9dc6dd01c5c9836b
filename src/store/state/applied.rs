//! The applied state in memory, and how log entries change it.
//!
//! Promises:
//! - The same entries always give the same state, whether a node applies them as they arrive or
//!   again after a restart.
//! - If one entry cannot be decoded, none of its batch is applied.
//! - The registry gets the changes of each entry once and in order, whether the entry comes first
//!   from this node's log or from another member (see [`EntrySource`]).

use std::{io, sync::Arc};

use openraft::EntryPayload;
use parking_lot::{Mutex, RwLock};
use roster_engine::state_machine::{EntryFormat, Pair, State};
use roster_model::{ClusterVersion, Command, CommittedChange, Outcome, ProposalId};
use roster_wire::raft::decode_command;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use crate::{
    blocking::off_thread,
    format6,
    state::checkpoint::{Checkpoint, CheckpointHistory, Comparison},
    types::{Entry, LogId, RaftMembership, SnapshotMeta, StoredMembership},
};

/// The state after a certain log entry.
#[derive(Clone, Debug, Default)]
pub struct AppliedState {
    /// Everything that the nodes agree on.
    pub state: State,
    /// The last applied log entry, and the members at that point.
    pub meta: SnapshotMeta,
}

/// What applying some entries gave.
#[derive(Default)]
pub(crate) struct Effects {
    /// For the registry.
    pub changes: Vec<CommittedChange>,
    /// For the disk.
    pub pairs: Vec<Pair>,
    /// For the callers: one for each entry. None if the entry is not a proposal.
    pub answers: Vec<Option<Outcome>>,
}

/// A log entry whose proposal is decoded.
pub struct DecodedEntry {
    log_id: LogId,
    payload: DecodedPayload,
}

enum DecodedPayload {
    Blank,
    Members(RaftMembership),
    Command(ProposalId, Box<Command>, EntryFormat),
}

impl DecodedEntry {
    /// Decodes the proposal in a log entry. Fails if this release does not understand it.
    pub fn decode(entry: Entry) -> io::Result<Self> {
        let log_id = entry.log_id;
        let payload = match entry.payload {
            EntryPayload::Blank => DecodedPayload::Blank,
            EntryPayload::Membership(members) => DecodedPayload::Members(members),
            EntryPayload::Normal(command) => {
                let (id, command, format) = match decode_command(&command.0) {
                    Ok((id, command)) => (id, command, EntryFormat::Current),
                    Err(error) => match format6::decode_command(&command.0) {
                        Some((id, command)) => (id, command, EntryFormat::Format6),
                        None => {
                            return Err(io::Error::other(format!(
                                "this version of Roster cannot decode entry {log_id} of the log: \
                                 {error}"
                            )));
                        }
                    },
                };
                DecodedPayload::Command(id, Box::new(command), format)
            }
        };
        Ok(Self { log_id, payload })
    }
}

impl AppliedState {
    /// Applies one log entry, and appends to `effects` what the registry, the disk and the proposer
    /// need to know.
    pub(crate) fn apply(&mut self, entry: DecodedEntry, effects: &mut Effects) {
        let answer = match entry.payload {
            DecodedPayload::Blank => None,
            DecodedPayload::Members(members) => {
                self.meta.last_membership = StoredMembership::new(Some(entry.log_id), members);
                None
            }
            DecodedPayload::Command(id, command, format) => {
                let kind = command.change.kind();
                let mut applied = self.state.apply_in_format(&id, *command, format);
                let index = entry.log_id.index;
                let rejected = matches!(applied.outcome, Outcome::Rejected(_) | Outcome::Late);
                tracing::debug!(%id, kind, index, rejected, "applied a proposal");

                effects.changes.append(&mut applied.changes);
                effects.pairs.append(&mut applied.pairs);
                Some(applied.outcome)
            }
        };

        self.meta.last_log_id = Some(entry.log_id);
        effects.answers.push(answer);
    }

    /// The last applied log entry and the hash of the state, by which members compare their data.
    fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            last: self.meta.last_log_id,
            hash: self.state.hash(),
        }
    }

    /// The index of the last applied log entry, or 0 if there is none.
    pub fn index(&self) -> u64 {
        self.meta.last_log_id.map_or(0, |last| last.index)
    }
}

/// Where committed entries, or a whole state, come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EntrySource {
    /// This node's store, in which they are durable.
    Store,
    /// Another member, from which a read replica has fetched them. The store may deliver them
    /// later.
    Member,
}

/// The state that readers see, and that of the store if it differs.
#[derive(Debug)]
struct AppliedStates {
    newest: AppliedState,
    /// The state that the store has reached, while a read replica is ahead of it. The two share
    /// all unchanged values in memory.
    lagging: Option<AppliedState>,
}

impl AppliedStates {
    fn stored(&self) -> &AppliedState {
        self.lagging.as_ref().unwrap_or(&self.newest)
    }

    /// Applies one entry to the state that lacks it. Returns whether it was new to readers.
    fn apply(&mut self, source: EntrySource, entry: DecodedEntry, effects: &mut Effects) -> bool {
        match (source, &mut self.lagging) {
            (EntrySource::Store, None) => {}
            (EntrySource::Store, Some(lagging)) => {
                // The disk needs the effects of this entry, but the registry has them already.
                let earlier_changes = effects.changes.len();
                lagging.apply(entry, effects);
                effects.changes.truncate(earlier_changes);

                if lagging.index() >= self.newest.index() {
                    self.lagging = None;
                }
                return false;
            }
            (EntrySource::Member, lagging) => {
                if entry.log_id.index <= self.newest.index() {
                    return false;
                }
                lagging.get_or_insert_with(|| self.newest.clone());
            }
        }

        self.newest.apply(entry, effects);
        true
    }
}

/// The newest applied state, for all readers.
#[derive(Debug)]
pub struct SharedAppliedState {
    /// Changed in place. While a reader keeps a clone, each change copies the parts of the map that
    /// it touches.
    current: RwLock<AppliedStates>,
    /// One permit, which a writer holds until the registry shows its changes. So the changes of the
    /// state machine and of a read replica cannot overtake each other. Readers never wait for it.
    writer: Arc<Semaphore>,
    /// Index of the last log entry whose changes the registry shows. 0 before the first.
    shown: watch::Sender<u64>,
    version: watch::Sender<ClusterVersion>,
    history: Mutex<CheckpointHistory>,
}

impl SharedAppliedState {
    /// Shares `state`, which both the store and the registry have.
    pub fn new(state: AppliedState) -> Self {
        let shown = watch::Sender::new(state.index());
        let version = watch::Sender::new(state.state.version());
        let history = Mutex::new(CheckpointHistory::new(state.checkpoint()));
        Self {
            current: RwLock::new(AppliedStates {
                newest: state,
                lagging: None,
            }),
            writer: Arc::new(Semaphore::new(1)),
            shown,
            version,
            history,
        }
    }

    /// The last applied entry, and the hash of the state.
    pub fn checkpoint(&self) -> Checkpoint {
        self.history.lock().newest()
    }

    /// Compares the checkpoint of another member with the recent history of this node.
    pub fn compare(&self, other: Checkpoint) -> Comparison {
        self.history.lock().compare(other)
    }

    /// Whether the checkpoint of another member proves that its data has diverged from this node's.
    pub fn contradicts(&self, other: Checkpoint) -> bool {
        self.compare(other) == Comparison::Different
    }

    /// The cluster version that this node has applied.
    pub fn version(&self) -> ClusterVersion {
        *self.version.borrow()
    }

    /// Waits for a newer cluster version than `known`.
    pub async fn version_after(&self, known: ClusterVersion) -> ClusterVersion {
        let mut versions = self.version.subscribe();
        *versions
            .wait_for(|version| *version > known)
            .await
            .expect("`self` holds the sender")
    }

    /// Wakes the tasks that wait for a newer cluster version, if `state` has another version than
    /// before.
    fn announce_version(&self, state: &State) {
        let new = state.version();
        self.version
            .send_if_modified(|version| std::mem::replace(version, new) != new);
    }

    /// The index of the last log entry whose changes the registry shows.
    pub fn shown_index(&self) -> u64 {
        *self.shown.borrow()
    }

    /// Returns when the registry shows the changes of the log entry with this index.
    pub async fn wait_applied(&self, index: u64) {
        // Usually it does already. Then no subscription is needed.
        if *self.shown.borrow() >= index {
            return;
        }
        // This fails only without a sender, and `self` holds it.
        let _ = self
            .shown
            .subscribe()
            .wait_for(|shown| *shown >= index)
            .await;
    }

    /// A cheap clone of the newest state. May wait some milliseconds while entries are applied.
    pub fn current(&self) -> AppliedState {
        self.current.read().newest.clone()
    }

    /// A cheap clone of the state that this node's own log has reached. It is older than
    /// [`Self::current`] while a read replica is ahead of the store.
    pub fn stored(&self) -> AppliedState {
        self.current.read().stored().clone()
    }

    /// The last entry of [`Self::stored`].
    pub fn last_stored(&self) -> Option<LogId> {
        self.current.read().stored().meta.last_log_id
    }

    /// Whether readers see entries that a read replica has fetched, and that the store lacks.
    pub fn is_ahead_of_store(&self) -> bool {
        self.current.read().lagging.is_some()
    }

    async fn writer_permit(&self) -> OwnedSemaphorePermit {
        let permit = self.writer.clone().acquire_owned().await;
        permit.expect("the semaphore is never closed")
    }

    /// Applies committed entries to the state in memory, and wakes the tasks that wait for them.
    /// Calls `show` with the changes, if there are any; `show` must return once the registry shows
    /// them. Returns what remains to be stored on disk (the changed pairs and the new position in
    /// the log), and one answer for each entry.
    pub async fn apply<F: Future<Output = ()>>(
        &self,
        source: EntrySource,
        entries: Vec<DecodedEntry>,
        show: impl FnOnce(Vec<CommittedChange>) -> F,
    ) -> (Vec<Pair>, SnapshotMeta, Vec<Option<Outcome>>) {
        let _permit = self.writer_permit().await;
        let mut effects = Effects::default();
        let (meta, index) = {
            let mut current = self.current.write();
            for entry in entries {
                if current.apply(source, entry, &mut effects) {
                    self.history.lock().push(current.newest.checkpoint());
                }
            }
            self.announce_version(&current.newest.state);
            (current.stored().meta.clone(), current.newest.index())
        };

        // Waiting readers are woken only when the registry has the changes.
        if !effects.changes.is_empty() {
            show(effects.changes).await;
        }
        self.shown.send_replace(index);

        (effects.pairs, meta, effects.answers)
    }

    /// Replaces the whole state by one that another member has sent, unless readers see a later
    /// state of the same history. This may take seconds, so it runs on another thread, and goes on
    /// if the caller stops waiting. `show` gets the differences from the old state, and must return
    /// once the registry shows them. Fails if that thread panics.
    pub async fn replace(
        self: Arc<Self>,
        source: EntrySource,
        state: AppliedState,
        show: impl FnOnce(Vec<CommittedChange>) + Send + 'static,
    ) -> io::Result<()> {
        let permit = self.writer_permit().await;
        off_thread(move || {
            self.replace_blocking(source, state, show);
            drop(permit);
        })
        .await
    }

    fn replace_blocking(
        &self,
        source: EntrySource,
        state: AppliedState,
        show: impl FnOnce(Vec<CommittedChange>),
    ) {
        // These clones free the old states, so that does not happen under the lock.
        let old = self.current();
        let stored = self.stored();

        let lagging = match source {
            EntrySource::Store if stored.index() < old.index() && state.index() < old.index() => {
                // The snapshot brings the store closer to the read replica, but not past it.
                self.current.write().lagging = Some(state);
                return;
            }
            EntrySource::Store => None,
            // The store has caught up during the download.
            EntrySource::Member
                if state.meta.last_log_id <= old.meta.last_log_id
                    && !self.contradicts(state.checkpoint()) =>
            {
                return;
            }
            EntrySource::Member if stored.index() < state.index() => Some(stored),
            EntrySource::Member => None,
        };

        let changes = old.state.differences(&state.state);
        *self.history.lock() = CheckpointHistory::new(state.checkpoint());
        let index = state.index();
        self.announce_version(&state.state);
        *self.current.write() = AppliedStates {
            newest: state,
            lagging,
        };
        show(changes);
        self.shown.send_replace(index);
    }
}
