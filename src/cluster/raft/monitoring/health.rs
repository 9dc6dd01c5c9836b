//! What the Raft group contributes to the health of a node.
//!
//! A node must be able to report that its disk hangs. So no reader here waits for the disk or for
//! the thread of Raft.

use std::time::Duration;

use compact_str::CompactString;
use roster_engine::serving::Fence;
use roster_model::{HealthReport, LeaderContact, RaftRole, StoreState};
use roster_store::blocking::off_thread;
use tokio::time::sleep;

use crate::raft::{
    GroupProblem, KeyUsage, MemberStatus, Status,
    error::NotRunning,
    group::{Bootstrap, Group},
    integrity::quarantine,
};

/// Pause between two scans of the data directory.
const SCAN_INTERVAL: Duration = Duration::from_secs(5);

/// What the last scan of the data directory has found.
pub(crate) struct DiskScan {
    problems: Vec<GroupProblem>,
    pub(crate) keys: KeyUsage,
}

impl DiskScan {
    /// Checks the free space, the quarantine and the keys. Blocks on the disk.
    pub(crate) fn run(Bootstrap { dir, keys, .. }: &Bootstrap) -> Self {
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

impl Group {
    /// Scans the data directory every few seconds. Never completes.
    pub async fn scan_disk_regularly(&self) {
        loop {
            sleep(SCAN_INTERVAL).await;
            // A store that opens may change its key, and is scanned afterwards.
            if !matches!(self.running(), Err(NotRunning::Starting)) {
                self.scan_disk().await;
            }
        }
    }

    /// Scans the data directory on another thread, and stores the result.
    pub(crate) async fn scan_disk(&self) {
        let bootstrap = self.bootstrap.clone();
        if let Ok(scan) = off_thread(move || DiskScan::run(&bootstrap)).await {
            *self.disk_scan.lock() = scan;
        }
    }

    /// The problems that the last scan has found.
    pub(crate) fn disk_problems(&self) -> Vec<GroupProblem> {
        // The key of a store that did not open may only be unreadable.
        let is_open = self.running().is_ok();

        let scan = self.disk_scan.lock();
        let mut problems = scan.problems.clone();
        let is_store = |dir: &std::path::Path| dir == self.bootstrap.dir.join("store");
        if is_open && scan.keys.old_data.iter().any(|(dir, _)| is_store(dir)) {
            problems.push(GroupProblem::OldKey);
        }
        problems
    }

    /// See [`Consensus::measure_lag`](crate::raft::Consensus::measure_lag).
    pub(crate) fn measure_lag(&self) {
        let members = self.runtime.members();
        let newest = members
            .iter()
            .filter_map(|member| member.health.as_ref())
            .filter(|report| report.has_leader() && !report.is_untrusted)
            .map(|report| report.applied)
            .max()
            .unwrap_or_default();

        let now = self.runtime.clock().tick();
        let mut lag = self.lag.lock();
        lag.observe(now, self.applied_index(), newest);
        self.diagnosis.set_stuck(lag.is_stuck(now));
    }

    /// The index of the last log entry that readers see, or 0 if there is none.
    pub(crate) fn applied_index(&self) -> u64 {
        let last = self.applied().and_then(|shared| shared.checkpoint().last);
        last.map_or(0, |last| last.index)
    }

    /// See [`Consensus::health_report`](crate::raft::Consensus::health_report).
    pub(crate) fn health_report(&self) -> HealthReport {
        let status = self.status();
        let fences = self.diagnosis.facts().fences;
        let route = self.replica.route.borrow().clone();
        let is_led = status.member.as_ref().is_some_and(MemberStatus::is_led);
        HealthReport {
            store: status.store,
            leader: match &route {
                Some(route) => LeaderContact::Follows(route.leader().clone()),
                None => leader_contact(&status),
            },
            is_read_replica: route.is_some_and(|route| {
                route.is_relayed() || !is_led || self.replica.is_store_behind()
            }),
            applied: self.applied_index(),
            is_lagging: self.lag.lock().is_lagging(),
            has_joined: self.running().is_ok_and(|running| running.has_joined()),
            is_untrusted: fences.keys().any(|fence| *fence != Fence::Unreadable),
            ..HealthReport::default()
        }
    }

    /// See [`Consensus::voter_sets`](crate::raft::Consensus::voter_sets).
    pub(crate) fn voter_sets(&self) -> Vec<Vec<CompactString>> {
        // Without a store, only the applied state follows the changes of the members.
        let members = match (self.running(), self.applied()) {
            (Ok(running), _) if self.store_state() == StoreState::Writable => running.members(),
            (_, Some(shared)) => shared.current().meta.last_membership.membership().clone(),
            (_, None) => return Vec::new(),
        };

        let mut sets = Vec::new();
        for ids in members.get_joint_config() {
            let voters = ids.iter().filter_map(|id| members.get_node(id));
            let addresses = voters.map(|voter| {
                if voter.node == self.disk_id {
                    self.address()
                } else {
                    voter.address.clone()
                }
            });
            sets.push(addresses.collect());
        }
        sets
    }
}

/// The contact that Raft has with the leader.
fn leader_contact(status: &Status) -> LeaderContact {
    // Without a writable store, the role that openraft reports may be outdated.
    let (Some(member), StoreState::Writable) = (&status.member, status.store) else {
        return LeaderContact::None;
    };

    match (member.role, &member.leader) {
        (RaftRole::Leader, _) if member.is_led() => LeaderContact::Leads,
        (RaftRole::Leader, _) if member.quorum_ago.is_some() => LeaderContact::LostQuorum,
        (_, Some(leader)) if member.is_led() => LeaderContact::Follows(leader.into()),
        _ => LeaderContact::None,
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
