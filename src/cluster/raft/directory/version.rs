//! Keeps binaries away from data that they do not understand.
//!
//! Each node notes the cluster version in the file `version`, which has one line:
//! `roster-cluster-version <version> <crc32>`. All releases keep this form, and read it before any
//! other data.
//!
//! A node that is rolled back in the very moment of a raise has no such note yet. It stops when it
//! learns of the raise.

use std::{
    io::{self, Write},
    path::{Path, PathBuf},
};

use roster_model::{BinaryTooOld, ClusterVersion, DataTooOld};
use roster_platform::durable;
use roster_store::{DAMAGE_ADVICE, StoreError, stored_key};
use thiserror::Error;

const NAME: &str = "version";
const PREFIX: &str = "roster-cluster-version ";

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
