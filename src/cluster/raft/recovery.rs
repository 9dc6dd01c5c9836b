//! Catching up after a start. Until it is done, this node refuses answers that may be wrong because
//! changes are missing here.
//!
//! Promises that a node which finds a leader never says that something does not exist before it has
//! applied all that was committed when it asked. A node that finds no leader for a while answers
//! with what it has: the quorum may be lost for good.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;
use roster_engine::node::Input;
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};

use crate::raft::{
    GroupProblem, group::Group, lifecycle::feed_node, propose::ReadIndex, quarantine,
};

/// How often the leader is asked until this node has caught up.
const PAUSE: Duration = Duration::from_millis(100);
/// A node waits at least this long for the first leader of a group that is being founded.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether this node answers from its persistent data.
#[derive(Clone, Default, PartialEq, Eq)]
struct Availability {
    is_catching_up: bool,
    /// Whether it waits to become a member, and finds no leader. It serves ephemeral instances
    /// meanwhile.
    is_stalled: bool,
    /// Why the data cannot be trusted, however long a caller waits.
    refusal: Option<Arc<str>>,
}

pub(super) struct Recovery {
    availability: watch::Sender<Availability>,
    /// When the timeout for finding a leader was last restarted.
    leader_timeout_start: Mutex<Instant>,
    /// Whether another node has said that it has data of a group.
    group_found: AtomicBool,
    /// Whether all initial members have answered as empty nodes while this node was still waiting.
    is_founding: AtomicBool,
}

impl Default for Recovery {
    fn default() -> Self {
        Self {
            availability: watch::Sender::default(),
            leader_timeout_start: Mutex::new(Instant::now()),
            group_found: AtomicBool::new(false),
            is_founding: AtomicBool::new(false),
        }
    }
}

impl Recovery {
    /// Whether this node answers from its persistent data: it is not catching up, and has no reason
    /// to refuse.
    pub(super) fn is_finished(&self) -> bool {
        *self.availability.borrow() == Availability::default()
    }

    /// Waits until this node answers from its persistent data: it has caught up or has given up
    /// finding a leader, and it has no reason to refuse that data.
    pub(super) async fn finished(&self) {
        self.wait_for(|now| *now == Availability::default()).await;
    }

    /// Waits until this node is no longer catching up, or has a reason to refuse its persistent
    /// data. Unlike [`Self::finished`], it does not wait for the end of a refusal.
    pub(super) async fn decided(&self) {
        self.wait_for(|now| !now.is_catching_up || now.refusal.is_some())
            .await;
    }

    async fn wait_for(&self, condition: fn(&Availability) -> bool) {
        // This fails only without a sender, and `self` holds it.
        let _ = self.availability.subscribe().wait_for(condition).await;
    }

    /// Records that another node has data of a Raft group. From then on, until this node has
    /// joined, it keeps waiting for a leader instead of serving its own data.
    pub(super) fn note_existing_group(&self) {
        self.group_found.store(true, Relaxed);
    }

    /// Records that a group is about to be founded. On slow disks that takes longer than the usual
    /// wait for a leader. The node would become ready meanwhile, and then not ready while it joins.
    pub(super) fn note_founding(&self) {
        if self.availability.borrow().is_catching_up {
            self.is_founding.store(true, Relaxed);
        }
    }

    /// Restarts the timeout after which a starting node gives up finding a leader, and serves the
    /// data that it has.
    fn restart_leader_timeout(&self) {
        *self.leader_timeout_start.lock() = Instant::now();
    }
}

impl Group {
    /// Sets whether this node is catching up with the leader, and so refuses answers that may be
    /// stale.
    pub(super) fn set_recovering(&self, recovering: bool) {
        self.change_availability(|now| {
            now.is_catching_up = recovering;
            now.is_stalled = false;
        });
    }

    /// Makes this node refuse reads and writes of persistent data with this reason, or ends that.
    pub(super) fn set_refusal(&self, why: Option<&str>) {
        self.change_availability(|now| now.refusal = why.map(Into::into));
    }

    /// Returns when this node has no reason to refuse its persistent data. It may still be catching
    /// up.
    pub async fn trusts_data(&self) {
        self.recovery.wait_for(|now| now.refusal.is_none()).await;
    }

    /// Returns the next time that this node stops serving persistent data. Its clients should then
    /// move to other nodes.
    pub async fn stopped_serving(&self) {
        self.recovery.finished().await;
        self.recovery.wait_for(|now| now.refusal.is_some()).await;
    }

    /// Replaces the problems that the status of this node reports. If one of them makes the data
    /// untrustworthy, logs it and refuses persistent data. Otherwise ends any earlier refusal.
    pub(super) fn set_problems(&self, problems: Vec<GroupProblem>) {
        let reason = problems
            .iter()
            .find(|problem| problem.stops_serving())
            .cloned();
        let before = std::mem::replace(&mut *self.problems.lock(), problems);
        if let Some(problem) = reason.as_ref().filter(|problem| !before.contains(problem)) {
            tracing::error!("this node does not serve persistent data: {problem}");
        }
        self.set_refusal(reason.map(|problem| problem.to_string()).as_deref());
    }

    /// Changes whether this node serves persistent data. If that makes a difference, informs the
    /// engine and wakes the waiting tasks.
    fn change_availability(&self, change: impl FnOnce(&mut Availability)) {
        self.recovery.availability.send_if_modified(|now| {
            let before = now.clone();
            change(now);
            if *now == before {
                return false;
            }

            let input = if let Some(why) = &now.refusal {
                Input::Unavailable(why.clone())
            } else if now.is_stalled {
                Input::Unavailable("it is not a member yet, and finds no leader".into())
            } else {
                Input::Recovering(now.is_catching_up)
            };
            feed_node(&self.runtime, input);
            true
        });
    }

    /// Decides when a starting node serves persistent data: once it has applied up to the leader's
    /// commit index. If it finds no leader within the `recovery` timeout, it serves its stored data
    /// until one appears, unless it is still joining. Never returns, even after catching up.
    pub(super) async fn recover(&self) {
        self.catch_up_with_leader().await;

        // A new cluster must not look like an unfinished upgrade, so let it raise its version.
        self.wait_for_first_version().await;
        // An empty node that was started alone must notice the real cluster before it serves.
        if let Ok(running) = self.running() {
            self.cross_check_if_alone(&running).await;
        }
        self.set_recovering(false);

        // The callers run this in a `select!`, where returning would cancel the other branches.
        std::future::pending::<()>().await;
    }

    /// Returns when this node has applied the log up to a leader's commit index. Meanwhile the node
    /// serves its stored data whenever the leader timeout has expired.
    async fn catch_up_with_leader(&self) {
        // The first commit index that a leader reports. Later ones would be a moving target.
        let mut target = None;
        let mut last_leader_contact = Instant::now();
        loop {
            if let Ok(read) = self.read_index().await {
                target.get_or_insert(read);
                last_leader_contact = Instant::now();
                self.recovery.restart_leader_timeout();
            } else if self.is_receiving_first_data() {
                // There is a leader, but this node cannot ask it before it knows the members.
                last_leader_contact = Instant::now();
                self.recovery.restart_leader_timeout();
            } else if self.is_joining() {
                // A joining node has no data of its own to fall back on, so it keeps waiting.
                self.recovery.restart_leader_timeout();
            }

            // This wait is also the pause before the leader is asked again.
            let has_caught_up = timeout(PAUSE, reach_target(&mut target)).await.is_ok();
            if has_caught_up {
                break;
            }
            self.check_recovery_timeout(last_leader_contact);
        }
    }

    /// Decides what a node serves that has not caught up yet, by how long it has been without a
    /// leader. `last_leader_contact` is its last contact with one.
    fn check_recovery_timeout(&self, last_leader_contact: Instant) {
        let mut limit = self.settings.recovery;
        if self.recovery.is_founding.load(Relaxed) {
            limit = limit.max(FOUNDING_TIMEOUT);
        }

        let keeps_waiting = self.recovery.leader_timeout_start.lock().elapsed() < limit;
        let gives_up_now = !keeps_waiting && self.recovery.availability.borrow().is_catching_up;
        if gives_up_now {
            self.warn_of_stale_data();
        }

        // A joining node restarts its timeout even without a leader, so only `last_leader_contact`
        // tells for how long it has had none.
        let is_stalled =
            keeps_waiting && last_leader_contact.elapsed() >= limit && self.is_joining();
        self.change_availability(|now| {
            now.is_catching_up = keeps_waiting;
            now.is_stalled = is_stalled;
        });
    }

    /// Logs that this node serves its stored data for lack of a leader. Also logs if its address
    /// has changed, which may be why no leader reaches it.
    fn warn_of_stale_data(&self) {
        tracing::warn!(
            "no leader found: persistent instances are shown as they were when this node \
             stopped"
        );
        if let Ok(running) = self.running()
            && let Some(problem) = self.find_address_change(&running)
        {
            tracing::warn!("{problem}");
        }
    }

    /// Whether a group exists that this node has not joined yet. With or without a leader, it must
    /// not answer for that group.
    fn is_joining(&self) -> bool {
        let has_group = self.recovery.group_found.load(Relaxed)
            || quarantine::is_rejoining(&self.bootstrap.dir);
        has_group && !self.running().is_ok_and(|running| running.has_joined())
    }

    /// Whether a leader sends log entries or a snapshot to this node, which does not know the
    /// members yet.
    fn is_receiving_first_data(&self) -> bool {
        self.running().is_ok_and(|running| {
            let is_led = running
                .last_append_at
                .lock()
                .is_some_and(|at| at.elapsed() < self.settings.recovery);
            is_led && running.metrics().membership_config.nodes().next().is_none()
        })
    }
}

/// Returns when this node has applied the log up to `target`, with the same state as the leader.
/// Without a target, or with another state, it never returns.
async fn reach_target(target: &mut Option<ReadIndex>) {
    if let Some(read) = target {
        read.shared.wait_applied(read.index).await;
        if read.check().is_ok() {
            return;
        }
        // `cross_check.rs` decides who is wrong. It may be the leader, so the next one is asked.
        *target = None;
    }
    std::future::pending::<()>().await;
}
