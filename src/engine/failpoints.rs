//! Failpoints: injected bugs, to prove that `roster chaos` and the tests find them.
//!
//! They exist only in debug builds with the feature `failpoints`. The environment variable
//! `FAILPOINT` names the bug of a process.

use std::{
    collections::BTreeMap,
    mem::replace,
    sync::{
        LazyLock, Mutex,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use roster_model::ServiceKey;

#[cfg(not(debug_assertions))]
compile_error!("planted bugs are for debug builds only");

/// Some bugs appear only once in so many times. Rare bugs are harder to find.
const RARELY: u64 = 20;

#[expect(
    clippy::disallowed_methods,
    reason = "only builds for tests have failpoints"
)]
static PLANTED: LazyLock<String> = LazyLock::new(|| std::env::var("FAILPOINT").unwrap_or_default());
static TIMES: AtomicU64 = AtomicU64::new(0);

/// A bug that can be switched on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::AsRefStr)]
#[strum(serialize_all = "kebab-case")]
pub enum Bug {
    /// The leader acknowledges a write before any other member has it.
    AcknowledgeBeforeCommit,
    /// The store acknowledges data before it is durable.
    SkipSync,
    /// Sometimes a change of another node's client is lost, and the comparison of the nodes does
    /// not find it.
    DropSync,
    /// When a node dies, its clients are removed at once instead of after their lease.
    ForgetLease,
    /// Sometimes a subscriber gets an old list.
    PushOldView,
    /// Nacos clients get a suspected provider as unhealthy, although some of them call those too.
    ListSuspects,
}

impl Bug {
    /// Whether this process has the bug.
    pub fn is_planted(self) -> bool {
        *PLANTED == self.as_ref()
    }

    /// Whether to trigger a rare bug now: true on every 20th call if the bug is planted, and never
    /// otherwise.
    pub(crate) fn shows(self) -> bool {
        self.is_planted() && TIMES.fetch_add(1, Relaxed) % RARELY == RARELY - 1
    }
}

/// Returns `new`, the encoded list to push for a service. If [`Bug::PushOldView`] is planted, it
/// sometimes returns the list from two changes ago instead, to prove that the tests notice a stale
/// push.
pub(crate) fn hosts(service: &ServiceKey, new: Bytes) -> Bytes {
    static BEFORE: Mutex<BTreeMap<String, [Bytes; 2]>> = Mutex::new(BTreeMap::new());
    if !Bug::PushOldView.is_planted() {
        return new;
    }
    let mut all = BEFORE.lock().expect("nothing here panics");
    let [older, old] = all
        .entry(service.name.to_string())
        .or_insert_with(|| [new.clone(), new.clone()]);
    if *old == new {
        return new;
    }
    let oldest = replace(older, replace(old, new.clone()));
    if Bug::PushOldView.shows() {
        oldest
    } else {
        new
    }
}
