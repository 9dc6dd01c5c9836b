//! When a member on which Raft runs also fetches the committed entries as a read replica
//! (`docs/design/raft.md`): while its disk is slow, or its link with the leader is broken.

use std::time::Duration;

use roster_store::types::LogId;
use tokio::time::Instant;

use super::facts::MemberFacts;

/// A node reads ahead when a sync has waited, or its leader has been silent, for this long. That
/// does no harm, so it begins early enough for a write to meet its deadline.
const READ_AHEAD_AFTER: Duration = Duration::from_secs(1);

/// Whether a member reads ahead of its store.
pub(super) struct ReadAhead {
    /// When the rule is applied next. The thread of Raft may hang, so this is no deadline of the
    /// driver: the read replica reports the facts at that time.
    pub(super) check_at: Instant,
    /// Present while the node reads ahead.
    episode: Option<Episode>,
    /// Whether the store is missing entries that the node had shown at the previous check.
    pub(super) is_store_behind: bool,
}

struct Episode {
    is_disk_late: bool,
    /// The last entry that the node had shown at the previous check.
    shown: Option<LogId>,
}

impl ReadAhead {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            check_at: now + READ_AHEAD_AFTER,
            episode: None,
            is_store_behind: false,
        }
    }

    pub(super) fn is_on(&self) -> bool {
        self.episode.is_some()
    }

    /// Begins or ends reading ahead. `is_leader_unusable` says that the probes of the leader fail.
    pub(super) fn check(
        &mut self,
        now: Instant,
        facts: &MemberFacts,
        is_leader_unusable: bool,
        is_fenced: bool,
    ) {
        // A node that joins gets its data through Raft, and one that is fenced must keep the data
        // that the others are to judge.
        let is_apart =
            (!hears_leader(facts) || is_leader_unusable) && facts.has_cluster_data() && !is_fenced;
        let shown = facts.applied.checkpoint.last;

        if let Some(episode) = &mut self.episode {
            // Some lag is allowed, because under steady writes the store is always a few entries
            // behind.
            self.is_store_behind = facts.last_stored < episode.shown;
            episode.shown = shown;

            let raft_keeps_up = is_fenced || !(self.is_store_behind || is_apart);
            if raft_keeps_up && is_disk_timely(facts) {
                if episode.is_disk_late {
                    tracing::info!("the disk keeps up again");
                }
                self.episode = None;
            }
        } else {
            let waited = facts.syncs.pending;
            let is_disk_late = waited >= READ_AHEAD_AFTER;
            if is_disk_late {
                tracing::warn!(
                    ?waited,
                    "the disk is slow or hangs: a sync has not finished"
                );
            }
            if is_disk_late || is_apart {
                self.episode = Some(Episode {
                    is_disk_late,
                    shown,
                });
            }
        }

        self.check_at = match self.episode {
            Some(_) => now + READ_AHEAD_AFTER,
            None => now + READ_AHEAD_AFTER.saturating_sub(facts.syncs.pending),
        };
    }
}

fn hears_leader(facts: &MemberFacts) -> bool {
    facts.was_led_within(READ_AHEAD_AFTER)
}

fn is_disk_timely(facts: &MemberFacts) -> bool {
    facts.syncs.peak < READ_AHEAD_AFTER
}

/// Whether Raft brings this node the new entries in time, and has brought all that it shows.
pub(crate) fn gets_entries_through_raft(facts: &MemberFacts) -> bool {
    let is_ahead_of_store = facts.last_stored < facts.applied.checkpoint.last;
    hears_leader(facts) && is_disk_timely(facts) && !is_ahead_of_store
}
