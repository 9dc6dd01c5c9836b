//! Checks the data directory in the background.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use roster_store::blocking::off_thread;
use tokio::time::sleep;

use crate::raft::{
    GroupProblem,
    directory::{key_usage::KeyUsage, quarantine},
    error::NotRunning,
    node::LocalNode,
    settings::Bootstrap,
};

/// Pause between two scans of the data directory.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);

/// What the last scan of the data directory has found.
struct DiskScan {
    problems: Vec<GroupProblem>,
    keys: KeyUsage,
}

impl DiskScan {
    /// Checks the free space, the quarantine and the keys. Blocks on the disk.
    fn run(Bootstrap { dir, keys, .. }: &Bootstrap) -> Self {
        let mut problems = Vec::new();
        if let Some(disk) = roster_platform::files::disk_space(dir) {
            problems.extend(nearly_full(disk.free, disk.total));
        }
        let quarantined = quarantine::directory(dir);
        if quarantined.exists() {
            problems.push(GroupProblem::Quarantine(quarantined));
        }

        Self {
            problems,
            keys: KeyUsage::of(dir, keys),
        }
    }
}

/// Returns `DiskNearlyFull` if the `free` bytes are less than both a tenth of the disk and 1 GiB,
/// which is enough for the log and a snapshot.
fn nearly_full(free: u64, total: u64) -> Option<GroupProblem> {
    const ENOUGH: u64 = 1 << 30;
    (free < ENOUGH.min(total / 10)).then_some(GroupProblem::DiskNearlyFull(free))
}

/// Keeps the result of the last scan.
pub(crate) struct DiskScanner {
    node: Arc<LocalNode>,
    last: Mutex<DiskScan>,
}

impl DiskScanner {
    /// Makes the first scan, which blocks on the disk.
    pub(crate) fn new(node: Arc<LocalNode>) -> Self {
        let last = Mutex::new(DiskScan::run(&node.profile.bootstrap));
        Self { node, last }
    }

    pub(crate) fn key_usage(&self) -> KeyUsage {
        self.last.lock().keys.clone()
    }

    /// Scans the data directory every few seconds. Never completes.
    pub(crate) async fn scan_regularly(&self) {
        loop {
            sleep(SCAN_INTERVAL).await;
            // A store that opens may change its key, and is scanned afterwards.
            if !matches!(self.node.running(), Err(NotRunning::Starting)) {
                self.scan().await;
            }
        }
    }

    /// Scans the data directory on another thread, and stores the result.
    pub(crate) async fn scan(&self) {
        let bootstrap = self.node.profile.bootstrap.clone();
        if let Ok(scan) = off_thread(move || DiskScan::run(&bootstrap)).await {
            *self.last.lock() = scan;
        }
    }

    /// The problems that the last scan has found.
    pub(crate) fn problems(&self) -> Vec<GroupProblem> {
        // The key of a store that did not open may only be unreadable.
        let is_open = self.node.running().is_ok();

        let scan = self.last.lock();
        let mut problems = scan.problems.clone();
        let is_store = |dir: &std::path::Path| dir == self.node.profile.bootstrap.dir.join("store");
        if is_open && scan.keys.old_data.iter().any(|(dir, _)| is_store(dir)) {
            problems.push(GroupProblem::OldKey);
        }
        problems
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_nearly_full_by_share_and_by_bytes() {
        let is_reported = |free: u64, total: u64| nearly_full(free << 20, total << 20).is_some();
        assert!(is_reported(5, 64) && is_reported(900, 1_000_000));
        assert!(!is_reported(30, 64) && !is_reported(2_000, 1_000_000));
    }
}
