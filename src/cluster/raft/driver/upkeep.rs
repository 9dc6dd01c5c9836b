//! The work that a running Raft always needs. Each of these tasks ends only if Raft must end.

use std::{convert::Infallible, sync::Arc};

use openraft::errors::Fatal;
use roster_model::{BinaryTooOld, ClusterVersion};
use roster_store::{blocking::off_thread, types::TypeConfig};

use super::compaction::compact_log;
use crate::raft::{
    directory::version::note_version, error::RaftFailure, node::RunningRaft, settings::Profile,
};

/// Keeps the log and the files beside it in order. Returns why Raft cannot go on.
pub(super) async fn run(profile: Arc<Profile>, running: Arc<RunningRaft>) -> RaftFailure {
    tokio::select! {
        biased;
        () = running.signals.snapshot_damaged.notified() => RaftFailure::DamagedSnapshot,
        fatal = wait_for_fatal(&running) => failure_of(fatal),
        Err(fatal) = compact_log(&running, profile.settings.snapshot_entries) => failure_of(fatal),
        error = running.log.maintain_witness() => error.into(),
        Err(failure) = note_version_raises(&profile, &running) => failure,
    }
}

/// Returns when openraft has stopped by itself.
async fn wait_for_fatal(running: &RunningRaft) -> Fatal<TypeConfig> {
    let mut changes = running.role_changes.clone();
    loop {
        if let Err(fatal) = running.metrics().running_state {
            return fatal;
        }
        if changes.changed().await.is_err() {
            // Any call now returns why openraft has stopped.
            let fatal = running.raft.is_initialized().await.err();
            return fatal.unwrap_or(Fatal::Stopped);
        }
    }
}

/// Panics if openraft has panicked: a node goes on after an error of the disk, but not after a bug.
fn failure_of(fatal: Fatal<TypeConfig>) -> RaftFailure {
    assert!(
        !matches!(fatal, Fatal::Panicked),
        "a task of openraft has panicked"
    );
    fatal.into()
}

/// Writes each raise of the cluster version to the file `version`. Fails if the version is too new
/// for this binary, or else if the file cannot be written.
async fn note_version_raises(
    profile: &Profile,
    running: &RunningRaft,
) -> Result<Infallible, RaftFailure> {
    let mut version = ClusterVersion::FIRST;
    loop {
        let applied_before_wait = running.shared.version();
        let had_data = running.shared.current().state.count() > 0;
        version = running.shared.version_after(version).await;

        // Only an upgrade is worth a message: neither the version that the store had at the
        // start, nor the first raise of a new cluster, nor the log that a new member receives.
        let is_upgrade = version > applied_before_wait && had_data && running.facts().has_joined();

        // The version is noted even if it is too new, so that this binary does not start again.
        let dir = profile.bootstrap.dir.clone();
        let noted = off_thread(move || note_version(&dir, version)).await;
        BinaryTooOld::check(version, profile.settings.newest_version)?;
        let is_newly_noted = noted.map_err(RaftFailure::Panic)??;

        if is_upgrade && is_newly_noted {
            tracing::info!(
                version = version.0,
                "the cluster version was raised; older releases can no longer join"
            );
        }
    }
}
