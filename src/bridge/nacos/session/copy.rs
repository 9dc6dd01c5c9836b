//! Copies persistent values from Nacos through Raft, and removes the copies of deleted values.

use std::{
    collections::BTreeMap,
    fmt::Display,
    mem::{Discriminant, discriminant},
};

use futures_util::{FutureExt, StreamExt, TryStreamExt, stream};
use roster_cluster::raft::GroupError;
use roster_engine::{
    import::copy::{CopyConflict, digest, plan_copy},
    node::{Input, NodeError},
    state_machine::State,
};
use roster_model::{
    CommittedKey, CommittedValue, Millis, OriginOperation, Proposal, Tick, ValueCopy,
};

use super::{Differences, MigrationSession, PARALLEL, SessionMode, describe};
use crate::{
    blocker::{BlockerKind, Difference},
    nacos::configs::changed_by_migration,
    remote::BridgeError,
};

/// The database of Nacos counts as intact if it still has this percentage of the copied values of a
/// kind.
const INTACT_PERCENT: usize = 90;
/// How long that verdict is cached, because it takes a scan of all copied keys.
const INTACT_CACHE_MILLIS: Millis = 1_000;

/// Whether Nacos still had most of the copied values of one kind.
pub(super) struct IntactVerdict {
    kind: Discriminant<CommittedKey>,
    at: Tick,
    is_intact: bool,
}

/// The difference that a value is not copied. `why` continues a sentence about the value.
fn report_uncopied(key: &CommittedKey, why: &dyn Display) -> Difference {
    let kind = match key {
        CommittedKey::Config(..) => BlockerKind::Configs,
        CommittedKey::User(_) | CommittedKey::RoleMember(_) | CommittedKey::Permission(_) => {
            BlockerKind::Accounts
        }
        _ => BlockerKind::NotCopied,
    };
    kind.because(format_args!("{} {why}", describe(key)))
}

/// The difference that a value is not copied, because that would overwrite one of Roster.
fn report_conflict(
    state: &State,
    key: &CommittedKey,
    their_digest: Option<u64>,
    conflict: &CopyConflict,
) -> Difference {
    let name = describe(key);
    if let CopyConflict::Admin = conflict {
        return Difference::note(format!("{name} {conflict}"));
    }

    let is_unchanged_in_nacos = their_digest == state.copied(key);
    if matches!(key, CommittedKey::Config(..)) && is_unchanged_in_nacos {
        let why =
            format!("{name} was changed in Roster; that is copied to Nacos after switch-config");
        return BlockerKind::RosterConfigs.because(why);
    }
    report_uncopied(key, conflict)
}

impl MigrationSession<'_> {
    /// Copies `values`, which are all that Nacos has of one kind and service, and then removes
    /// earlier copies that are not among them. `first` is the lowest possible key of that kind and
    /// service. Writes only in the mode `Follow`, and returns what could not be made equal.
    pub(super) async fn copy_all(
        &self,
        first: CommittedKey,
        values: Vec<CommittedValue>,
    ) -> Differences {
        // Begin with each earlier copy as `None`, which means removal. The values that Nacos still
        // has then replace their `None`.
        let state = self.task.group.state()?;
        let mut theirs = BTreeMap::new();
        for key in state.copied_keys(Some(first.clone())) {
            let is_same_kind = discriminant(key) == discriminant(&first);
            if !is_same_kind || key.service() != first.service() {
                // The keys are sorted, so no later one belongs to this kind and service.
                break;
            }
            theirs.insert(key.clone(), None);
        }
        for value in values {
            theirs.insert(value.key(), Some(value));
        }

        // Write before removing, so that a service whose instances are replaced is never empty.
        let (present, absent): (Vec<_>, Vec<_>) =
            theirs.into_iter().partition(|(_, value)| value.is_some());
        let mut differences = Vec::new();
        for part in [present, absent] {
            let mut copies = stream::iter(part)
                .map(|(key, value)| self.copy(key, value).boxed())
                .buffered(PARALLEL);
            while let Some(difference) = copies.try_next().await? {
                differences.extend(difference);
            }
        }
        Ok(differences)
    }

    /// Makes one persistent value in Roster equal to `theirs`, which is None if Nacos lacks the
    /// value. Writes only in the mode `Follow`. Returns a difference if the value cannot be copied,
    /// for example because it was changed in Roster. The first copy of a config also brings its
    /// history. A value that Nacos lacks is removed only if it seems deleted on purpose, not lost.
    pub(super) async fn copy(
        &self,
        key: CommittedKey,
        theirs: Option<CommittedValue>,
    ) -> Result<Option<Difference>, BridgeError> {
        let state = self.task.group.state()?;
        let their_digest = theirs.as_ref().and_then(digest);
        if their_digest.is_some() {
            // If the value vanishes later in this session, it counts as deleted on purpose.
            self.seen_in_nacos.lock().insert(key.clone());
        }

        let author = changed_by_migration(self.wall_time());
        let copy = match plan_copy(&state, &key, theirs, self.migration.overwrite, author) {
            Ok(Some(copy)) => copy,
            Ok(None) => return Ok(None),
            Err(conflict) => {
                return Ok(Some(report_conflict(&state, &key, their_digest, &conflict)));
            }
        };

        // A copy has no `digest` if Nacos lacks the value, and no `change` if Roster agrees.
        let removes_value = copy.digest.is_none() && copy.change.is_some();
        if removes_value {
            if !self.was_deleted_on_purpose(&state, &key) {
                let why = "is missing in Nacos, which may have lost it; it stays in Roster";
                return Ok(Some(report_uncopied(&key, &why)));
            }
            // Rule out that Nacos has restarted since this session began.
            self.nacos.ensure_not_restarted().await?;
        }

        if let Some(why) = self.predict_rejection(&copy) {
            return Ok(Some(report_uncopied(&key, &why)));
        }
        match self.mode {
            SessionMode::Follow => self.commit_copy(&state, &key, copy).await,
            SessionMode::Compare if copy.change.is_some() => {
                Ok(Some(report_uncopied(&key, &"is not copied yet")))
            }
            SessionMode::Compare | SessionMode::Preview => Ok(None),
        }
    }

    /// Says why the registry would reject the config or the instance in a copy, if it would.
    fn predict_rejection(&self, copy: &ValueCopy) -> Option<String> {
        let change = copy.change.as_ref()?;
        if !matches!(change, Proposal::Config(_) | Proposal::Instance(_)) {
            return None;
        }

        let validation = Input::Validate(Box::new(change.clone().into()));
        match self.task.runtime().handle(validation) {
            Err(NodeError::Registry(why)) => Some(format!("cannot move: {why}")),
            _ => None,
        }
    }

    /// Commits a copy that was planned against `state`. Returns a difference if it is rejected.
    async fn commit_copy(
        &self,
        state: &State,
        key: &CommittedKey,
        copy: ValueCopy,
    ) -> Result<Option<Difference>, BridgeError> {
        // The first copy of a config's normal release (no gray name) brings its history along.
        let is_new_in_roster = copy.expected.is_none();
        if let CommittedKey::Config(config, gray_name) = key
            && gray_name.is_empty()
            && is_new_in_roster
            && state.copied(key).is_none()
        {
            for old_version in self.nacos.server.history(config).await? {
                self.task
                    .propose(OriginOperation::Archive(Box::new(old_version)))
                    .await?;
            }
        }

        let is_removal = copy.digest.is_none();
        let operation = OriginOperation::Copy(Box::new(copy));
        match self.task.propose(operation).await {
            Ok(()) => {}
            Err(GroupError::Rejected(NodeError::Registry(why))) => {
                return Ok(Some(report_uncopied(key, &format!("cannot move: {why}"))));
            }
            Err(error) => return Err(error.into()),
        }

        self.task.imports.increment(1);
        // A value in `seen_in_nacos` counts as deleted on purpose when Nacos lacks it. That
        // evidence must not justify a second removal.
        if is_removal {
            self.seen_in_nacos.lock().remove(key);
        }
        Ok(None)
    }

    /// Whether a value that Nacos lacks was deleted on purpose, rather than lost with the database
    /// of Nacos.
    ///
    /// True if this session has seen the value before. Otherwise the hold time must be over, and
    /// Nacos must still have [`INTACT_PERCENT`] of the copied values of this kind. A test for an
    /// empty database would not do: a new database has an admin, and clients publish again.
    fn was_deleted_on_purpose(&self, state: &State, key: &CommittedKey) -> bool {
        if self.seen_in_nacos.lock().contains(key) {
            return true;
        }
        let now = self.task.now();
        now >= self.began + self.migration.hold && self.is_intact(state, discriminant(key), now)
    }

    /// Whether Nacos has shown [`INTACT_PERCENT`] of the copied values of one kind in this session.
    fn is_intact(&self, state: &State, kind: Discriminant<CommittedKey>, now: Tick) -> bool {
        let seen_in_nacos = self.seen_in_nacos.lock();
        let mut verdicts = self.intact.lock();
        verdicts.retain(|verdict| now.since(verdict.at) < INTACT_CACHE_MILLIS);
        if let Some(cached) = verdicts.iter().find(|verdict| verdict.kind == kind) {
            return cached.is_intact;
        }

        let mut copied = 0;
        let mut still_in_nacos = 0;
        for key in state.copied_keys(None) {
            if discriminant(key) == kind {
                copied += 1;
                still_in_nacos += usize::from(seen_in_nacos.contains(key));
            }
        }

        let is_intact = still_in_nacos * 100 >= copied * INTACT_PERCENT;
        verdicts.push(IntactVerdict {
            kind,
            at: now,
            is_intact,
        });
        is_intact
    }
}
