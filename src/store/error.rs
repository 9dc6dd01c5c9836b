//! The errors of the store.

use std::{
    any::Any,
    cell::Cell,
    io,
    panic::{self, AssertUnwindSafe, catch_unwind},
    path::{Path, PathBuf},
    sync::{Arc, Once, OnceLock},
    time::Duration,
};

use roster_model::DataTooOld;
use thiserror::Error;

use crate::encryption::MissingKey;

/// What an operator can do about a damaged file. A node cannot know whether another copy of its
/// data exists.
pub const DAMAGE_ADVICE: &str = "Keep the data directory: it may be the only \
     copy. Stop this node. If the other members have \
     a leader, rename the data directory and start the node with `peers` or `join`: it joins them \
     as a new member. Otherwise `roster cluster recover --dry-run` shows what can be saved \
     (docs/guides/recover.md)";

/// Why data could not be stored or read.
#[derive(Clone, Debug, Error)]
pub enum StoreError {
    /// The disk reported an error.
    #[error("cannot access the store of the raft group in {path}: {cause}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The error of the system.
        cause: Arc<io::Error>,
    },
    /// Acknowledged data is missing or changed. The node may have forgotten its votes, so it must
    /// not vote again.
    #[error("the store of the raft group in {dir} is damaged: {what}. {DAMAGE_ADVICE}")]
    Damaged {
        /// The directory of the store.
        dir: PathBuf,
        /// What is wrong.
        what: String,
    },
    /// The database does not return from a call. Its thread cannot be stopped and may use up the
    /// memory, so the process must end.
    #[error(
        "reading the store of the raft group in {dir} made no progress for {stalled:?}. If the \
         disk works, the store is damaged. {DAMAGE_ADVICE}"
    )]
    Stuck {
        /// The directory of the store.
        dir: PathBuf,
        /// For how long it has made no progress.
        stalled: Duration,
    },
    /// Another version of Roster wrote the data, in another format.
    #[error(
        "the store of the raft group in {dir} has format {format}, which this version of \
         Roster cannot read. Nothing was changed. Make a backup with the version that \
         wrote it, and restore that with this version (docs/guides/backup.md)"
    )]
    Format {
        /// The directory of the store.
        dir: PathBuf,
        /// The format that it has.
        format: u8,
    },
    /// A development build wrote this snapshot, backup or store.
    #[error("cannot use {0}: {1}")]
    TooOld(PathBuf, DataTooOld),
    /// The data is encrypted with a key that is not at hand.
    #[error(transparent)]
    MissingKey(#[from] MissingKey),
    /// A write failed before. Since then it is not certain what the disk contains.
    #[error(
        "the store of the raft group failed earlier and takes nothing until the node is \
         restarted: {0}"
    )]
    Broken(Arc<str>),
    /// The file is not a snapshot, or it is damaged.
    #[error("{from} is not a readable snapshot: {what}")]
    Snapshot {
        /// The name of the file.
        from: String,
        /// What is wrong.
        what: String,
    },
}

impl StoreError {
    /// The thread that syncs the database has stopped.
    pub(crate) fn no_flusher() -> Self {
        Self::Broken("the thread that syncs the database has stopped".into())
    }

    pub(crate) fn io(path: &Path, cause: io::Error) -> Self {
        Self::Io {
            path: path.to_owned(),
            cause: Arc::new(cause),
        }
    }

    pub(crate) fn format(dir: &Path, format: u8) -> Self {
        Self::Format {
            dir: dir.to_owned(),
            format,
        }
    }

    #[expect(clippy::needless_pass_by_value, reason = "texts and errors alike")]
    pub(crate) fn damaged(dir: &Path, what: impl ToString) -> Self {
        Self::Damaged {
            dir: dir.to_owned(),
            what: what.to_string(),
        }
    }
}

impl From<StoreError> for io::Error {
    fn from(error: StoreError) -> Self {
        io::Error::other(error)
    }
}

/// Remembers the first error of a store. From then on every operation fails: after a failed sync
/// the system may have dropped the data, and the next sync would succeed without it.
#[derive(Clone, Default)]
pub(crate) struct FirstError(Arc<OnceLock<Arc<str>>>);

impl FirstError {
    /// Fails if any earlier operation of the store has failed.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        self.0
            .get()
            .map_or(Ok(()), |why| Err(StoreError::Broken(why.clone())))
    }

    /// Runs a store operation, unless an earlier one has failed. An error or a panic of `work` is
    /// returned as an error and remembered, so that all later operations fail with `Broken`.
    pub(crate) fn guard<T>(
        &self,
        dir: &Path,
        work: impl FnOnce() -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.check()?;
        // After a panic the state of the database is unknown, but the rest of the node can go on.
        let done = contain_panic(dir, work);
        done.inspect_err(|error| {
            self.0.get_or_init(|| error.to_string().into());
        })
    }
}

thread_local! {
    /// Whether this thread is inside [`contain_panic`].
    static IS_CONTAINING: Cell<bool> = const { Cell::new(false) };
}

/// Runs an operation of the database, and returns its panic as an error.
///
/// Such a panic is logged as an ordinary event. Rust's own message would look like a crash of the
/// node, which goes on, and would put plain text into a JSON log.
pub(crate) fn contain_panic<T>(
    dir: &Path,
    work: impl FnOnce() -> Result<T, StoreError>,
) -> Result<T, StoreError> {
    install_panic_hook();

    let was_containing = IS_CONTAINING.replace(true);
    let outcome = catch_unwind(AssertUnwindSafe(work));
    IS_CONTAINING.set(was_containing);

    outcome.unwrap_or_else(|panic| Err(panicked(dir, &*panic)))
}

/// Sends the panics within [`contain_panic`] to the log. All others are printed as before.
fn install_panic_hook() {
    static INSTALLED: Once = Once::new();
    INSTALLED.call_once(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if IS_CONTAINING.get() {
                let location = info.location().map(tracing::field::display);
                let reason = info.payload_as_str();
                tracing::error!(
                    reason,
                    location,
                    "the database of the raft group has failed"
                );
            } else {
                previous_hook(info);
            }
        }));
    });
}

/// Converts a caught panic of sled into `StoreError::Damaged`, because sled answers damaged data
/// with a panic.
fn panicked(dir: &Path, panic: &(dyn Any + Send)) -> StoreError {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("no reason given");
    StoreError::damaged(dir, format!("the database panicked: {text}"))
}

#[cfg(test)]
mod tests {
    use std::{env, process::Command};

    use super::*;

    /// The test runs itself in a child process, to read what the panics print.
    #[test]
    fn only_a_contained_panic_does_not_look_like_a_crash() {
        if env::var_os("IS_PANICKING_CHILD").is_some() {
            let error = contain_panic::<()>(Path::new("store"), || panic!("inside")).unwrap_err();
            assert!(error.to_string().contains("inside"));
            panic!("outside");
        }

        let output = Command::new(env::current_exe().unwrap())
            .args(["only_a_contained_panic", "--nocapture"])
            .env("IS_PANICKING_CHILD", "1")
            .output()
            .unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert_eq!(text.matches("panicked at").count(), 1, "{text}");
        assert!(text.contains("outside"), "{text}");
    }
}
