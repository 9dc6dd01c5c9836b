//! Catching up after a start. Until it is done, this node refuses answers that may be wrong because changes are missing here.
//!
//! Promises that a node which finds a leader never says that something does not exist before it has applied all that was
//! committed when it asked. A node that finds no leader for a while answers with what it has: the majority may be lost for good.

use std::time::Duration;

use parking_lot::Mutex;
use roster_engine::node::Input;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::raft::{group::Group, lifecycle::feed_node};

/// How often the leader is asked until this node has caught up.
const PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Recovery {
    is_finished: watch::Sender<bool>,
    /// When this node last found a leader.
    leader_found: Mutex<Instant>,
}

impl Default for Recovery {
    fn default() -> Self {
        Self { is_finished: watch::Sender::new(true), leader_found: Mutex::new(Instant::now()) }
    }
}

impl Recovery {
    pub(super) fn is_finished(&self) -> bool {
        *self.is_finished.borrow()
    }

    /// Returns when this node has caught up, or has given up finding a leader.
    pub(super) async fn finished(&self) {
        // This fails only without a sender, and `self` holds it.
        let _ = self.is_finished.subscribe().wait_for(|is_finished| *is_finished).await;
    }

    /// To be called whenever this node finds a leader that it can catch up from.
    pub(super) fn found_leader(&self) {
        *self.leader_found.lock() = Instant::now();
    }
}

impl Group {
    pub(super) fn set_recovering(&self, recovering: bool) {
        if self.recovery.is_finished() == recovering {
            feed_node(&self.runtime, Input::Recovering(recovering));
            self.recovery.is_finished.send_replace(!recovering);
        }
    }

    /// Asks the leader which log entry is committed, and applies everything up to it. Never returns.
    pub(super) async fn recover(&self) {
        let mut committed = None;
        loop {
            if let Ok((_, index)) = self.read_index().await {
                committed.get_or_insert(index);
                self.recovery.found_leader();
            } else if self.is_receiving_first_data() {
                self.recovery.found_leader();
            }
            let caught_up = async {
                match (committed, self.running()) {
                    (Some(index), Ok(running)) => running.shared.wait_applied(index).await,
                    _ => std::future::pending().await,
                }
            };
            if timeout(PAUSE, caught_up).await.is_ok() {
                self.first_version().await;
                self.set_recovering(false);
                return std::future::pending().await;
            }
            let has_leader = self.recovery.leader_found.lock().elapsed() < self.settings.recovery;
            if !has_leader && !self.recovery.is_finished() {
                tracing::warn!("no leader found: persistent instances are shown as they were when this node stopped");
            }
            self.set_recovering(has_leader);
        }
    }

    /// Whether a leader sends log entries or a snapshot to this node, which does not know the members yet.
    fn is_receiving_first_data(&self) -> bool {
        self.running().is_ok_and(|running| {
            let is_led = running.followed.lock().is_some_and(|at| at.elapsed() < self.settings.recovery);
            is_led && running.metrics().membership_config.nodes().next().is_none()
        })
    }
}
