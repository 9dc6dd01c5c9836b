//! Decides when a snapshot is written and the log is purged.
//!
//! Openraft alone would only count entries. But one entry may have a megabyte, and the cost of a
//! snapshot depends on the size of the state.

use std::{convert::Infallible, sync::atomic::Ordering::Relaxed, time::Duration};

use openraft::errors::Fatal;
use roster_store::types::{RaftMetrics, TypeConfig};

use crate::raft::node::RunningRaft;

/// A snapshot is due when the entries after the last one have so many bytes, and more than that
/// snapshot. The second condition keeps the cost of snapshots in proportion to the changes.
const SNAPSHOT_BYTES: u64 = 16 << 20;
/// Up to this size of the state in memory, a snapshot is due after `snapshot_entries` entries.
const SMALL_STATE_BYTES: u64 = 24 << 20;
/// So many bytes of the newest entries are not purged, so that a follower that was away briefly
/// needs no snapshot.
const KEPT_BYTES: u64 = 8 << 20;
/// After this time a snapshot is asked for again.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(5);

/// The number of entries after which the `member` with this id writes a snapshot of a state of
/// `state_bytes`. It grows with that size, so the cost of snapshots for each write has a limit.
fn snapshot_interval(snapshot_entries: u64, state_bytes: u64, member: u64) -> u64 {
    let in_proportion = snapshot_entries.saturating_mul(state_bytes) / SMALL_STATE_BYTES;
    let entries = snapshot_entries.max(in_proportion);

    // Writing a snapshot takes a core for a while, so not all members write theirs at the same log
    // entry: by its id, a member waits for 0 to 3 eighths more entries.
    entries + entries / 8 * (member % 4)
}

/// Triggers a snapshot when enough entries or bytes were appended, and purges the entries that
/// it covers, except for the newest megabytes. Returns only if Raft has failed.
pub(super) async fn compact_log(
    running: &RunningRaft,
    snapshot_entries: u64,
) -> Result<Infallible, Fatal<TypeConfig>> {
    loop {
        let (previous, previous_size) = match running.snapshots.newest() {
            Some((meta, file)) => (meta.last_log_id, file.size()),
            None => (None, 0),
        };

        let state_bytes = running.shared.stored().state.bytes() as u64;
        let interval = snapshot_interval(snapshot_entries, state_bytes, running.identity.id);
        let due_index = previous.map_or(0, |last| last.index) + interval;
        let is_log_long = running.log.meta().is_committed(due_index);

        // Bytes count before their commit, but a snapshot needs newly applied entries. `None`,
        // no snapshot, is less than any log id.
        let is_log_large = running.log.bytes_after(previous) >= SNAPSHOT_BYTES.max(previous_size)
            && running.shared.last_stored() > previous;

        let is_due = is_log_long || is_log_large;
        if is_due {
            running.raft.trigger().snapshot().await?;
            // After a timeout the next round tries again.
            let _ = running
                .raft
                .wait(Some(SNAPSHOT_RETRY))
                .metrics(
                    |metrics: &RaftMetrics| metrics.snapshot > previous,
                    "the snapshot is written",
                )
                .await;
        }

        purge_covered_entries(running).await?;

        // After a snapshot, check again at once: it may have timed out, or the next may be due.
        if !is_due {
            running.log.grown(due_index).await;
        }
    }
}

/// Purges the entries that the snapshot covers, except for the newest [`KEPT_BYTES`].
async fn purge_covered_entries(running: &RunningRaft) -> Result<(), Fatal<TypeConfig>> {
    let Some(snapshot) = running.metrics().snapshot else {
        return Ok(());
    };
    let first_kept = running.log.first_within(KEPT_BYTES).min(snapshot.index + 1);

    // The signal stops the replication of older entries, which would delay the purge.
    let kept_so_far = running.signals.first_kept.fetch_max(first_kept, Relaxed);
    if first_kept > kept_so_far {
        running.raft.trigger().purge_log(first_kept - 1).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bytes_of_snapshots_for_each_write_do_not_grow_with_the_state() {
        assert_eq!(snapshot_interval(20_000, 0, 4), 20_000);
        for mebibytes in [1, 16, 40, 300, 4_096] {
            let bytes = mebibytes << 20;
            assert!(bytes / snapshot_interval(20_000, bytes, 4) < 1_300);
        }
    }

    #[test]
    fn members_write_their_snapshots_at_different_entries() {
        let intervals =
            [1, 2, 3].map(|member| snapshot_interval(800, 2 * SMALL_STATE_BYTES, member));
        assert_eq!(intervals, [1_800, 2_000, 2_200]);
    }
}
