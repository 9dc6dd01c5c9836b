//! Raises the cluster version, and keeps binaries away from data that they do not understand.
//!
//! A new cluster gets the newest version that all members understand. Later only an operator raises
//! it, with `roster cluster finish-upgrade`. Each node notes the version in the file `version`,
//! which has one line: `roster-cluster-version <version> <crc32>`. All releases keep this form, and
//! read it before any other data.
//!
//! A node that is rolled back in the very moment of a raise has no such note yet. It stops when it
//! learns of the raise.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use compact_str::CompactString;
use roster_model::{BinaryTooOld, ClusterVersion, DataTooOld, Proposal};
use roster_platform::durable;
use roster_store::{DAMAGE_ADVICE, StoreError, blocking::off_thread, stored_key};
use thiserror::Error;
use tokio::time::{Instant, sleep, timeout};

use crate::raft::{
    Consensus, GroupError, GroupExit,
    error::RaftFailure,
    group::{Group, RunningRaft},
    members::membership::MemberChangeError,
};

const NAME: &str = "version";
const PREFIX: &str = "roster-cluster-version ";
/// Pause before the leader of a new cluster asks the members again.
const PAUSE: Duration = Duration::from_secs(2);

/// Why this binary must not use a data directory.
#[derive(Debug, Error)]
pub enum VersionFileError {
    /// The file cannot be read or written, or is damaged.
    #[error("cannot access {0}, which has the cluster version: {1}")]
    Io(PathBuf, io::Error),
    /// A newer release has written the data.
    #[error("cannot use {0}: {1}")]
    BinaryTooOld(PathBuf, BinaryTooOld),
    /// A development build has written the data.
    #[error("cannot use {0}: {1}")]
    DataTooOld(PathBuf, DataTooOld),
    /// The store has a format that this binary does not read.
    #[error(transparent)]
    Format(StoreError),
}

/// Checks before a start or a recovery that this binary can use the Raft data in `dir`. Fails if
/// the cluster version noted there cannot be read, is too old, or is above
/// `newest`, the newest that the binary
/// understands, or if the store has another format. Changes nothing.
pub fn check_version(dir: &Path, newest: ClusterVersion) -> Result<(), VersionFileError> {
    let version = load(dir)?;
    DataTooOld::check(version)
        .map_err(|error| VersionFileError::DataTooOld(dir.to_owned(), error))?;
    BinaryTooOld::check(version, newest)
        .map_err(|error| VersionFileError::BinaryTooOld(dir.to_owned(), error))?;

    // A missing or damaged store passes, because opening it gives the better error.
    match stored_key(&dir.join("store")) {
        Err(error @ StoreError::Format { .. }) => Err(VersionFileError::Format(error)),
        _ => Ok(()),
    }
}

/// Reads the cluster version that is noted in `dir`. Without the file it is the first version.
fn load(dir: &Path) -> Result<ClusterVersion, VersionFileError> {
    let failed = |cause| VersionFileError::Io(dir.join(NAME), cause);
    let Some(line) = durable::read(&dir.join(NAME)).map_err(failed)? else {
        return Ok(ClusterVersion::FIRST);
    };
    let version = durable::unseal(&line).and_then(|line| line.strip_prefix(PREFIX)?.parse().ok());
    version
        .map(ClusterVersion)
        .ok_or_else(|| failed(io::Error::other(format!("it is damaged. {DAMAGE_ADVICE}"))))
}

/// Writes the cluster version to the file `version` in `dir`, so that older releases reject this
/// data. Never lowers it. Returns whether the file has changed, which is durable by then.
pub(crate) fn note_version(dir: &Path, version: ClusterVersion) -> Result<bool, VersionFileError> {
    if load(dir)? >= version {
        return Ok(false);
    }

    let line = durable::seal(&format!("{PREFIX}{version}"));
    durable::replace(dir, NAME, |file| file.write_all(line.as_bytes()))
        .map_err(|cause| VersionFileError::Io(dir.join(NAME), cause))?;
    Ok(true)
}

impl Group {
    /// Fails if the cluster's `version` is too new for this binary. Then it also asks the server to
    /// stop.
    pub(crate) fn check_binary(&self, version: ClusterVersion) -> Result<(), BinaryTooOld> {
        BinaryTooOld::check(version, self.settings.newest_version).inspect_err(|error| {
            self.diagnosis.request_exit(GroupExit::BinaryTooOld(*error));
        })
    }

    /// Writes each raise of the cluster version to the file `version`. Returns only with the reason
    /// why this node must leave Raft: the version is too new for this binary, or the file cannot be
    /// written.
    pub(crate) async fn persist_version_raises(&self, running: &RunningRaft) -> RaftFailure {
        let mut version = ClusterVersion::FIRST;
        loop {
            let applied_before_wait = running.shared.version();
            let had_data = running.shared.current().state.count() > 0;
            version = running.shared.version_after(version).await;

            // Only an upgrade is worth a message: neither the version that the store had at the
            // start, nor the first raise of a new cluster, nor the log that a new member receives.
            let is_upgrade = version > applied_before_wait && had_data && running.has_joined();

            let is_newly_noted = match self.note_and_check_version(version).await {
                Ok(has_changed) => has_changed,
                Err(why) => return why,
            };

            if is_upgrade && is_newly_noted {
                tracing::info!(
                    version = version.0,
                    "the cluster version was raised; older releases can no longer join"
                );
            }
        }
    }

    /// Writes `version` to the file, and returns whether that has changed the file. Fails if the
    /// version is too new for this binary, or else if the file cannot be written.
    async fn note_and_check_version(&self, version: ClusterVersion) -> Result<bool, RaftFailure> {
        // The version is noted even if it is too new, so that this binary does not start again.
        let dir = self.bootstrap.dir.clone();
        let noted = off_thread(move || note_version(&dir, version)).await;
        self.check_binary(version)?;
        Ok(noted.map_err(RaftFailure::Panic)??)
    }

    /// While this node leads a new cluster, proposes the newest cluster version that all members
    /// allow. Logs which members prevent that, and asks them again every 2 s. Never returns.
    pub(crate) async fn set_first_version(&self, running: &RunningRaft) {
        let mut logged_blockers = Vec::new();
        while !running.shared.version().was_raised() {
            running
                .wait_for_role(|metrics| metrics.state.is_leader())
                .await;
            // Another leader may have raised the version meanwhile.
            if running.shared.version().was_raised() {
                break;
            }

            if let Err(members) = self.try_first_raise(running).await
                && members != logged_blockers
            {
                tracing::info!(
                    ?members,
                    "the cluster version stays: these members do not answer"
                );
                logged_blockers = members;
            }
            sleep(PAUSE).await;
        }

        // Nothing is left to do, but returning would stop Raft, see `run_member`.
        std::future::pending::<()>().await;
    }

    /// Proposes the newest cluster version that all members allow, unless the members are being
    /// changed. The error lists the members that prevent a raise.
    async fn try_first_raise(&self, running: &RunningRaft) -> Result<(), Vec<CompactString>> {
        // With the lock no member joins between the question and the raise.
        let Ok(_lock) = self.changing_members.try_lock() else {
            return Ok(());
        };
        let version = self.first_version(running).await?;

        // A leader that has not applied its whole log yet takes an upgraded cluster for a new one.
        if self.catch_up().await.is_err() || running.shared.version().was_raised() {
            return Ok(());
        }

        if let Err(error) = self.raise_version(version).await {
            tracing::debug!(%error, "the cluster version is not raised yet; trying again");
        }
        Ok(())
    }

    /// As the leader: raises the cluster version to that of this binary, and returns it. The caller
    /// holds `changing_members`, so that no older node joins between the check and the raise.
    pub(crate) async fn finish_upgrade(
        &self,
        running: &RunningRaft,
    ) -> Result<u64, MemberChangeError> {
        self.check_all_upgraded(running).await?;

        let version = self.settings.newest_version;
        match self.raise_version(version).await {
            Ok(()) => Ok(version.0.into()),
            Err(GroupError::Unknown(why)) => Err(MemberChangeError::Unknown(why)),
            Err(GroupError::Unavailable(why)) => Err(MemberChangeError::Unavailable(why)),
            Err(error) => Err(MemberChangeError::Unavailable(error.to_string())),
        }
    }

    /// Fails with a message for the operator unless all members answer, and understand the same
    /// cluster versions.
    async fn check_all_upgraded(&self, running: &RunningRaft) -> Result<(), MemberChangeError> {
        let (answers, silent) = self.ask_all(running.other_addresses()).await;
        let own = self.settings.newest_version;

        let mut blockers = Vec::new();
        if answers.iter().any(|other| other.newest_version > own) {
            blockers.push(format!("{} runs an older release", self.address()));
        }
        for other in answers.iter().filter(|other| other.newest_version < own) {
            blockers.push(format!("{} runs an older release", other.address));
        }
        let has_older_release = !blockers.is_empty();
        for (address, _) in silent {
            blockers.push(format!("{address} does not answer"));
        }

        if blockers.is_empty() {
            return Ok(());
        }

        let why = format!(
            "all members must run the new release, but {}. Upgrade, start or remove them first",
            blockers.join(", ")
        );
        Err(if has_older_release {
            MemberChangeError::Conflict(why)
        } else {
            MemberChangeError::Unavailable(why)
        })
    }

    /// Commits a raise, and waits until this node has applied it.
    async fn raise_version(&self, version: ClusterVersion) -> Result<(), GroupError> {
        let deadline = Instant::now() + self.settings.write_timeout;
        self.commit(&Proposal::RaiseVersion(version).into(), deadline)
            .await
            .map(drop)
    }

    /// In a new, empty cluster: waits for the first raise of the cluster version, so that it does
    /// not look like an unfinished upgrade. Skips that if a member prevents the raise, and gives up
    /// after the `recovery` timeout. In any cluster it then waits until the registry shows all
    /// applied entries.
    pub(crate) async fn wait_for_first_version(&self, running: &RunningRaft) {
        let is_new = running.shared.current().state.is_empty();
        if is_new && self.first_version(running).await.is_ok() {
            // A member may fail before the leader asks it.
            let _ = timeout(
                self.settings.recovery,
                running.shared.version_after(ClusterVersion::FIRST),
            )
            .await;
        }
        let applied = running.shared.current().index();
        running.shared.wait_applied(applied).await;
    }

    /// Asks the members for the newest cluster version that all allow. The error lists the
    /// members that do not answer. They prevent a raise, because they may come back with an old
    /// binary.
    async fn first_version(
        &self,
        running: &RunningRaft,
    ) -> Result<ClusterVersion, Vec<CompactString>> {
        let (answers, silent) = self.ask_all(running.other_addresses()).await;
        if !silent.is_empty() {
            return Err(silent.into_iter().map(|(address, _)| address).collect());
        }

        let versions = answers.iter().map(|other| other.newest_version);
        Ok(versions.fold(self.settings.newest_version, Ord::min))
    }
}
