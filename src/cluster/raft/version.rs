//! Raises the cluster version, and keeps binaries away from data that they do not understand.
//!
//! The leader raises the version to the newest that all members allow. Each node then notes it in the file `version`, which has
//! one line: `roster-cluster-version <version> <crc32>`. All releases keep this form, and read it before any other data.
//!
//! A node that is rolled back in the very moment of a raise has no such note yet. It leaves Raft when it applies the raise.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use thiserror::Error;
use tokio::time::sleep;

use crate::{
    cluster::raft::{
        Consensus,
        blocking::off_thread,
        group::{Group, RunningRaft},
    },
    model::{BinaryTooOld, ClusterVersion, Proposal},
    runtime::durable,
};

const NAME: &str = "version";
const PREFIX: &str = "roster-cluster-version ";
/// Pause before a leader that could use a newer version asks the members again.
const PAUSE: Duration = Duration::from_secs(2);

/// Why this binary must not use a data directory.
#[derive(Debug, Error)]
pub enum VersionFileError {
    /// The file cannot be read or written, or is damaged.
    #[error("cannot access {0}, which has the cluster version: {1}")]
    Io(PathBuf, io::Error),
    /// A newer release has written the data.
    #[error("cannot use {0}: {1}")]
    TooOld(PathBuf, BinaryTooOld),
}

/// Fails if a binary that understands `newest` must not use the data of the group in `dir`. Changes nothing.
pub(crate) fn check_version(dir: &Path, newest: ClusterVersion) -> Result<(), VersionFileError> {
    BinaryTooOld::check(load(dir)?, newest).map_err(|error| VersionFileError::TooOld(dir.to_owned(), error))
}

fn load(dir: &Path) -> Result<ClusterVersion, VersionFileError> {
    let failed = |cause| VersionFileError::Io(dir.join(NAME), cause);
    let Some(line) = durable::read(&dir.join(NAME)).map_err(failed)? else { return Ok(ClusterVersion::FIRST) };
    let version = durable::unseal(&line).and_then(|line| line.strip_prefix(PREFIX)?.parse().ok());
    version.map(ClusterVersion).ok_or_else(|| failed(io::Error::other("it is damaged")))
}

/// Notes the version, unless the file has that or a newer one. Durable when this returns.
pub(super) fn note_version(dir: &Path, version: ClusterVersion) -> Result<(), VersionFileError> {
    if load(dir)? >= version {
        return Ok(());
    }
    let line = durable::seal(&format!("{PREFIX}{version}"));
    let written = durable::replace(dir, NAME, |file| file.write_all(line.as_bytes()));
    written.map_err(|cause| VersionFileError::Io(dir.join(NAME), cause))
}

impl Group {
    /// Notes each version that this node applies. Returns only with the reason why this node must leave Raft.
    pub(super) async fn follow_version(&self, running: &RunningRaft) -> String {
        let mut known = ClusterVersion::FIRST;
        loop {
            known = running.shared.version_after(known).await;
            tracing::info!(version = known.0, "the cluster version was raised; older releases cannot join any more");
            let (dir, newest) = (self.bootstrap.dir.clone(), self.settings.newest_version);
            match off_thread(move || note_version(&dir, known).and_then(|()| check_version(&dir, newest))).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => return error.to_string(),
                Err(panic) => return panic.to_string(),
            }
        }
    }

    /// Raises the version whenever this node leads and all members allow it. Never returns.
    pub(super) async fn raise_version(&self, running: &RunningRaft) {
        while running.shared.version() < self.settings.allowed_version() {
            // With the lock no member joins between the question and the raise.
            if running.leader().is_some_and(|(id, _)| id == running.identity.id)
                && let Ok(_lock) = self.changing_members.try_lock()
                && let Some(allowed) = self.version_allowed_by_all(running).await
                && allowed > running.shared.version()
                && let Err(error) = self.propose(Proposal::RaiseVersion(allowed)).await
            {
                tracing::debug!(%error, "the cluster version is not raised yet; trying again");
            }
            sleep(PAUSE).await;
        }
        std::future::pending::<()>().await;
    }

    /// None if a member does not answer: it may come back with an old binary.
    async fn version_allowed_by_all(&self, running: &RunningRaft) -> Option<ClusterVersion> {
        let (answers, silent) = self.ask_other_members(running).await;
        let allowed = answers.iter().map(|other| other.allowed_version);
        (silent == 0).then(|| allowed.fold(self.settings.allowed_version(), Ord::min))
    }
}
