//! What a member gives to a read replica.

use std::time::Duration;

use openraft::RaftLogReader;
use roster_store::{
    LogStore,
    codec::encode_entry,
    state::{applied::SharedAppliedState, checkpoint::Checkpoint},
};
use roster_wire::proto::raft as proto;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// How long a source holds a request while there are no new entries.
pub(super) const LONG_POLL: Duration = Duration::from_millis(500);

/// The next batch of applied entries after the checkpoint of a `replica`. Waits up to [`LONG_POLL`]
/// if there are none. Sets `needs_download` instead if the replica is empty or has diverged, or the
/// entries are not in the `log`. There is no log if the store has failed or hangs.
pub(crate) async fn entries_after(
    shared: &SharedAppliedState,
    log: Option<LogStore>,
    replica: Checkpoint,
) -> Result<proto::FetchAnswer, Status> {
    let next = replica.last.map_or(0, |last| last.index + 1);
    // Without a new entry, the answer is empty.
    let _ = timeout(LONG_POLL, shared.wait_applied(next)).await;
    let applied = shared.current().index();

    // This node may be a read replica itself, whose store follows a moment later.
    let stored = || shared.last_stored().map_or(0, |last| last.index);
    if next <= applied && stored() < next {
        sleep(LONG_POLL).await;
    }
    // Only up to there is this node's own log known to be committed.
    let entries = match log {
        Some(mut log) => log.limited_get_log_entries(next, stored() + 1).await?,
        None => Vec::new(),
    };

    // The log silently leaves out purged entries, so they show as a gap at the start.
    let first_index = entries.first().map(|first| first.log_id.index);
    let is_missing = first_index.map_or(next <= applied, |first| first != next);
    let needs_download = replica.last.is_none() || is_missing || shared.contradicts(replica);

    let entries = if needs_download {
        Vec::new()
    } else {
        entries.iter().map(encode_entry).collect()
    };
    Ok(proto::FetchAnswer {
        entries,
        applied,
        needs_download,
    })
}
