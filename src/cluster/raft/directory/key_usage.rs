//! Compares a node's key ring with the keys that its stored data has.

use std::path::{Path, PathBuf};

use roster_store::{
    encryption::{KeyId, KeyRing, MissingKey},
    stored_copies, stored_key,
};
use thiserror::Error;

use super::quarantine;

/// Why a node must not start with a key ring.
#[derive(Debug, Error)]
pub enum KeyCheckError {
    /// The ring lacks the key of the data.
    #[error(transparent)]
    MissingKey(#[from] MissingKey),
}

/// Checks before a start that `keys` can decrypt the Raft data in `dir`. Changes nothing. Missing
/// or damaged data passes, because opening it gives the better error.
///
/// Returns a ring with just the key of the data, or an empty ring if the data names no key.
pub fn check_keys(dir: &Path, keys: &KeyRing) -> Result<KeyRing, KeyCheckError> {
    match stored_key(&dir.join("store")) {
        Ok(Some(id)) => Ok(keys.only(id, dir)?),
        _ => Ok(KeyRing::default()),
    }
}

/// With which keys the data of a node is encrypted.
#[derive(Clone, Debug, Default)]
pub struct KeyUsage {
    /// The primary key. `None` if encryption is off.
    pub primary: Option<KeyId>,
    /// The key of the node's store, which its next start needs. `None` if that is not encrypted.
    pub in_use: Option<KeyId>,
    /// The stores with another key or none, including those in quarantine.
    pub old_data: Vec<(PathBuf, Option<KeyId>)>,
}

impl KeyUsage {
    /// Looks at the Raft directory `dir`, and at the data that was set aside.
    pub(crate) fn of(dir: &Path, keys: &KeyRing) -> Self {
        let set_aside = quarantine::directory(dir)
            .read_dir()
            .into_iter()
            .flatten()
            .flatten();
        let dirs = [dir.to_owned()]
            .into_iter()
            .chain(set_aside.map(|entry| entry.path().join("raft")));
        let primary = keys.primary_id();
        let stores = dirs.flat_map(|dir| stored_copies(&dir.join("store")));
        Self {
            primary,
            // A store that is yet to be created gets the primary key.
            in_use: stored_key(&dir.join("store")).unwrap_or(primary),
            old_data: stores.filter(|(_, key)| *key != primary).collect(),
        }
    }
}
