//! Limits the log in bytes. Openraft limits it only in entries, and one entry may have a megabyte.

use std::{convert::Infallible, sync::atomic::Ordering::Relaxed, time::Duration};

use openraft::errors::Fatal;

use crate::raft::{
    group::RunningRaft,
    types::{RaftMetrics, TypeConfig},
};

/// A snapshot is due when the entries after the last one have so many bytes, and more than that
/// snapshot. The second condition keeps the cost of snapshots in proportion to the changes.
const SNAPSHOT_BYTES: u64 = 16 << 20;
/// So many bytes of the newest entries are not purged, so that a follower that was away briefly
/// needs no snapshot.
const KEPT_BYTES: u64 = 8 << 20;
/// After this time a snapshot is asked for again.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(5);

impl RunningRaft {
    /// Limits the size of the log in bytes, which openraft does not: triggers a snapshot when
    /// enough bytes were appended, and purges the entries that it covers, except for the newest
    /// megabytes. Returns only if Raft has failed.
    pub(crate) async fn compact_log(&self) -> Result<Infallible, Fatal<TypeConfig>> {
        loop {
            // A snapshot pays off once the log after the previous one is larger than that one.
            let previous = self.metrics().snapshot;
            let previous_size = self.snapshots.newest().map_or(0, |(_, file)| file.size());
            let is_log_large = self.log.bytes_after(previous) >= SNAPSHOT_BYTES.max(previous_size);
            // It also needs newly applied entries. `None`, no snapshot, is less than any log id.
            let is_due = is_log_large && self.shared.last_stored() > previous;
            if is_due {
                self.raft.trigger().snapshot().await?;
                // After a timeout the next round tries again.
                let _ = self
                    .raft
                    .wait(Some(SNAPSHOT_RETRY))
                    .metrics(
                        |metrics: &RaftMetrics| metrics.snapshot > previous,
                        "the snapshot is written",
                    )
                    .await;
            }

            self.purge_covered_entries().await?;

            // After a snapshot, check again at once: it may have timed out, or the next may be due.
            if !is_due {
                self.log.grown().await;
            }
        }
    }

    /// Purges the entries that the snapshot covers, except for the newest [`KEPT_BYTES`].
    async fn purge_covered_entries(&self) -> Result<(), Fatal<TypeConfig>> {
        let Some(snapshot) = self.metrics().snapshot else {
            return Ok(());
        };
        let first_kept = self.log.first_within(KEPT_BYTES).min(snapshot.index + 1);

        // The signal stops the replication of older entries, which would delay the purge.
        let kept_so_far = self.signals.first_kept.fetch_max(first_kept, Relaxed);
        if first_kept > kept_so_far {
            self.raft.trigger().purge_log(first_kept - 1).await?;
        }
        Ok(())
    }
}
