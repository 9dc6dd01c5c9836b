//! The provider's endpoints and keys on disk, for a node that restarts while the provider is down.
//!
//! The keys are public, but whoever could add one could sign in as anybody. So the file is in the
//! directory of Raft, which only the node's account can write, and a node that encrypts its data
//! seals the file with its key.

use std::{
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use roster_model::Millis;
use roster_platform::durable;
use roster_runtime::DataDir;
use roster_store::encryption::KeyRing;
use serde::{Deserialize, Serialize};
use tokio::{sync::watch, time::sleep};

use crate::oidc::provider::ProviderDocuments;

const NAME: &str = "provider-keys";
/// An older file is ignored, because the provider may have withdrawn its keys.
const MAX_AGE: Millis = 24 * 3_600_000;
/// Unchanged documents are written at most this often, because anybody can cause a fetch.
const REWRITE_PAUSE: Millis = 60_000;
/// How often a new node checks whether it has the directory yet.
const DIRECTORY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct CacheEntry {
    /// The wall clock time at which the provider sent the documents.
    fetched_at: Millis,
    documents: ProviderDocuments,
}

/// The file with what the provider has last published.
pub struct ProviderCache {
    dir: PathBuf,
    keys: KeyRing,
    /// The entry that the file should have.
    newest: watch::Sender<Option<Arc<CacheEntry>>>,
}

impl ProviderCache {
    /// The cache of the node with this data directory and these encryption keys.
    pub fn new(data: &Path, keys: KeyRing) -> Self {
        Self {
            dir: DataDir::raft_in(data),
            keys,
            newest: watch::Sender::new(None),
        }
    }

    /// Reads the documents. `None` if they are missing, damaged, too old, or of another issuer.
    pub(super) fn load(&self, issuer: &str, now: Millis) -> Option<ProviderDocuments> {
        let sealed = fs::read(self.dir.join(NAME)).ok()?;
        let entry: CacheEntry = serde_json::from_slice(&self.keys.unseal(NAME, &sealed)?).ok()?;

        // A wrong clock may have dated the file in the future.
        if now.abs_diff(entry.fetched_at) > MAX_AGE || entry.documents.endpoints.issuer != issuer {
            return None;
        }
        Some(entry.documents)
    }

    /// Hands the documents to [`Self::write_updates`], so that a disk that hangs delays no new key.
    pub(super) fn update(&self, documents: ProviderDocuments, now: Millis) {
        if let Some(last) = &*self.newest.borrow()
            && last.documents == documents
            && now.abs_diff(last.fetched_at) < REWRITE_PAUSE
        {
            return;
        }

        let entry = CacheEntry {
            fetched_at: now,
            documents,
        };
        self.newest.send_replace(Some(Arc::new(entry)));
    }

    /// Keeps the file up to date. Never returns.
    pub(super) async fn write_updates(self: &Arc<Self>) {
        // Only Raft may create its directory, which tells other commands that the node has data.
        while tokio::fs::metadata(&self.dir).await.is_err() {
            sleep(DIRECTORY_INTERVAL).await;
        }

        let mut updates = self.newest.subscribe();
        updates.mark_changed();
        while updates.changed().await.is_ok() {
            let cache = self.clone();
            // An error means that the node stops.
            let _ = tokio::task::spawn_blocking(move || cache.flush()).await;
        }
    }

    /// Writes the newest entry. A failure is only logged.
    fn flush(&self) {
        let Some(entry) = self.newest.borrow().clone() else {
            return;
        };
        if let Err(error) = self.write(&entry) {
            tracing::warn!(%error, "cannot store the keys of the provider of single sign-on");
            // The old file may have a withdrawn key. Even a full disk can remove it.
            let _ = durable::remove(&self.dir.join(NAME));
        }
    }

    fn write(&self, entry: &CacheEntry) -> io::Result<()> {
        let sealed = self.keys.seal(NAME, serde_json::to_vec(entry)?)?;
        durable::replace(&self.dir, NAME, |file| file.write_all(&sealed))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const ISSUER: &str = "https://login.example.com";
    const NOW: Millis = 1_700_000_000_000;

    fn documents(key: &str) -> ProviderDocuments {
        let json = json!({"endpoints": {"issuer": ISSUER, "jwks_uri": ""}, "keys": [key]});
        serde_json::from_value(json).expect("documents")
    }

    impl ProviderCache {
        fn store(&self, documents: ProviderDocuments, now: Millis) {
            fs::create_dir_all(&self.dir).expect("a directory");
            self.update(documents, now);
            self.flush();
        }
    }

    #[test]
    fn the_newest_keys_count_for_their_issuer_and_for_a_limited_time() {
        let data = tempfile::tempdir().expect("a directory");
        let cache = ProviderCache::new(data.path(), KeyRing::default());
        cache.store(documents("old"), NOW);
        cache.store(documents("new"), NOW);

        assert!(cache.load(ISSUER, NOW + MAX_AGE) == Some(documents("new")));
        assert!(cache.load(ISSUER, NOW + MAX_AGE + 1).is_none());
        assert!(cache.load(ISSUER, NOW - MAX_AGE - 1).is_none());
        assert!(cache.load("https://other.example.com", NOW).is_none());

        cache.store(documents("new"), NOW + REWRITE_PAUSE);
        assert!(cache.load(ISSUER, NOW + MAX_AGE + 1).is_some());
    }

    #[test]
    fn a_node_that_encrypts_ignores_a_file_that_was_written_without_its_key() {
        let data = tempfile::tempdir().expect("a directory");
        let key_file = data.path().join("keys");
        KeyRing::add_key(&key_file).expect("a key");
        let cache = ProviderCache::new(data.path(), KeyRing::load(&key_file).expect("a ring"));

        cache.store(documents("real"), NOW);
        assert!(cache.load(ISSUER, NOW).is_some());

        ProviderCache::new(data.path(), KeyRing::default()).store(documents("forged"), NOW);
        assert!(cache.load(ISSUER, NOW).is_none());
    }
}
