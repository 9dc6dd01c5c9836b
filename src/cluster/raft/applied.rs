//! The applied state in memory, and how log entries change it.
//!
//! Promises:
//! - The same entries always give the same state, whether a node applies them as they arrive or
//!   again after a restart.
//! - If one entry cannot be decoded, none of its batch is applied.

use std::io;

use openraft::EntryPayload;
use parking_lot::{Mutex, RwLock};
use roster_engine::state_machine::{Pair, State};
use roster_model::{ClusterVersion, CommittedChange, Outcome, Proposal, ProposalId};
use roster_wire::raft::decode_command;
use tokio::sync::watch;

use crate::raft::{
    checkpoint::{Checkpoint, CheckpointHistory},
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
pub(super) struct Effects {
    /// For the registry.
    pub(super) changes: Vec<CommittedChange>,
    /// For the disk.
    pub(super) pairs: Vec<Pair>,
    /// For the callers: one for each entry. None if the entry is not a proposal.
    pub(super) answers: Vec<Option<Outcome>>,
}

/// A log entry whose proposal is decoded.
pub(super) struct DecodedEntry {
    log_id: LogId,
    payload: DecodedPayload,
}

enum DecodedPayload {
    Blank,
    Members(RaftMembership),
    Proposal(ProposalId, Box<Proposal>),
}

impl DecodedEntry {
    /// Decodes the proposal in a log entry. Fails if this release does not understand it.
    pub(super) fn decode(entry: Entry) -> io::Result<Self> {
        let log_id = entry.log_id;
        let payload = match entry.payload {
            EntryPayload::Blank => DecodedPayload::Blank,
            EntryPayload::Membership(members) => DecodedPayload::Members(members),
            EntryPayload::Normal(command) => {
                let (id, proposal) = decode_command(&command.0).map_err(|error| {
                    io::Error::other(format!(
                        "this version of Roster cannot decode entry {log_id} of the log: {error}"
                    ))
                })?;
                DecodedPayload::Proposal(id, Box::new(proposal))
            }
        };
        Ok(Self { log_id, payload })
    }
}

impl AppliedState {
    /// Applies one log entry, and appends to `effects` what the registry, the disk and the proposer
    /// need to know.
    pub(super) fn apply(&mut self, entry: DecodedEntry, effects: &mut Effects) {
        let answer = match entry.payload {
            DecodedPayload::Blank => None,
            DecodedPayload::Members(members) => {
                self.meta.last_membership = StoredMembership::new(Some(entry.log_id), members);
                None
            }
            DecodedPayload::Proposal(id, proposal) => {
                let kind = proposal.kind();
                let mut applied = self.state.apply(&id, *proposal);
                let index = entry.log_id.index;
                let refused = matches!(applied.outcome, Outcome::Refused(_) | Outcome::Late);
                tracing::debug!(%id, kind, index, refused, "applied a proposal");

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
    pub(super) fn index(&self) -> u64 {
        self.meta.last_log_id.map_or(0, |last| last.index)
    }
}

/// The newest applied state, for all readers.
#[derive(Debug)]
pub struct SharedAppliedState {
    /// Changed in place. While a reader keeps a clone, each change copies the parts of the map that
    /// it touches.
    current: RwLock<AppliedState>,
    /// Index of the last log entry whose changes the registry shows. 0 before the first.
    shown: watch::Sender<u64>,
    version: watch::Sender<ClusterVersion>,
    history: Mutex<CheckpointHistory>,
}

impl SharedAppliedState {
    pub(super) fn new(state: AppliedState) -> Self {
        let shown = watch::Sender::new(state.index());
        let version = watch::Sender::new(state.state.version());
        let history = Mutex::new(CheckpointHistory::new(state.checkpoint()));
        Self {
            current: RwLock::new(state),
            shown,
            version,
            history,
        }
    }

    /// The last applied entry, and the hash of the state.
    pub(super) fn checkpoint(&self) -> Checkpoint {
        self.history.lock().newest()
    }

    /// Whether the checkpoint of another member proves that its data has diverged from this node's.
    /// False if the recent history cannot tell, for example because the other member is ahead or
    /// far behind.
    pub(super) fn contradicts(&self, other: Checkpoint) -> bool {
        self.history.lock().contradicts(other)
    }

    /// The cluster version that this node has applied.
    pub(super) fn version(&self) -> ClusterVersion {
        *self.version.borrow()
    }

    /// Waits for a newer cluster version than `known`.
    pub(super) async fn version_after(&self, known: ClusterVersion) -> ClusterVersion {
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

    /// Returns when the registry shows the changes of the log entry with this index.
    pub(crate) async fn wait_applied(&self, index: u64) {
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
        self.current.read().clone()
    }

    /// Applies committed entries to the state in memory, and wakes the tasks that wait for them.
    /// Calls `show` with the changes, if there are any; `show` must return once the registry shows
    /// them. Returns what remains to be stored on disk (the changed pairs and the new position in
    /// the log), and one answer for each entry.
    pub(super) async fn apply<F: Future<Output = ()>>(
        &self,
        entries: Vec<DecodedEntry>,
        show: impl FnOnce(Vec<CommittedChange>) -> F,
    ) -> (Vec<Pair>, SnapshotMeta, Vec<Option<Outcome>>) {
        let mut effects = Effects::default();
        let meta = {
            let mut current = self.current.write();
            for entry in entries {
                current.apply(entry, &mut effects);
                self.history.lock().push(current.checkpoint());
            }
            self.announce_version(&current.state);
            current.meta.clone()
        };

        // Waiting readers are woken only when the registry has the changes.
        if !effects.changes.is_empty() {
            show(effects.changes).await;
        }
        let index = meta.last_log_id.map_or(0, |last| last.index);
        self.shown.send_replace(index);

        (effects.pairs, meta, effects.answers)
    }

    /// Replaces the whole state by one that the leader has sent, which may block for seconds.
    /// `show` gets the differences from the old state, and must return once the registry shows
    /// them.
    pub(super) fn replace(&self, state: AppliedState, show: impl FnOnce(Vec<CommittedChange>)) {
        // This clone frees the old state, so that does not happen under the lock.
        let old = self.current();
        let changes = old.state.differences(&state.state);
        *self.history.lock() = CheckpointHistory::new(state.checkpoint());
        let index = state.index();
        self.announce_version(&state.state);
        *self.current.write() = state;
        show(changes);
        self.shown.send_replace(index);
    }
}
