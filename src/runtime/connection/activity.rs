//! When a client was last heard, and whether the network path to it has stalled
//! (`docs/design/liveness.md`).
//!
//! SDKs send health checks while they are idle. If these stop and the connection then ends, the
//! network has probably dropped packets, and the SDK has given up the connection to register
//! elsewhere. Its instances then get a lease.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use roster_model::{Millis, Tick};

/// SDKs send a health check at most 10 s after their last message. After a longer silence they may
/// have given up the connection.
const STALL_MILLIS: Millis = 11_000;
/// If the path works again, the end of such a connection arrives within this time after the
/// messages that were stuck.
pub(super) const AFTER_STALL_MILLIS: Millis = 5_000;

/// The recent messages of one client.
#[derive(Debug)]
pub(super) struct ClientActivity {
    last_message: AtomicU64,
    /// Until this tick, the end of the connection is taken for the result of a stall.
    stalled_until: AtomicU64,
    /// Whether the client sends nothing but responses to detection requests, so that its silence is
    /// no sign of a stall. After a reconnect, the Rust SDK 0.8.3 sometimes keeps such a second
    /// connection, which has its instances too.
    only_answers: AtomicBool,
}

impl ClientActivity {
    /// The activity of a connection that was accepted at `now`.
    pub(super) fn new(now: Tick) -> Self {
        Self {
            last_message: now.0.into(),
            stalled_until: 0.into(),
            only_answers: false.into(),
        }
    }

    /// When the client last sent something.
    pub(super) fn last_message(&self) -> Tick {
        Tick(self.last_message.load(Relaxed))
    }

    /// Records that the client sent something, or ended the connection. If that ends an unexpected
    /// silence, the path counts as stalled for the next seconds.
    pub(super) fn record_message(&self, now: Tick) {
        let was_silent = now.since(Tick(self.last_message.swap(now.0, Relaxed))) > STALL_MILLIS;
        if !self.only_answers.swap(false, Relaxed) && was_silent {
            self.stalled_until
                .store((now + AFTER_STALL_MILLIS).0, Relaxed);
        }
    }

    /// Records the response to a detection request. If no health check came before it, the path
    /// works and the client just sends none: after a stall, the health checks that were stuck would
    /// have arrived first.
    pub(super) fn record_detection_response(&self, now: Tick) {
        let was_silent = now.since(self.last_message()) > STALL_MILLIS;
        self.record_message(now);
        self.only_answers.store(was_silent, Relaxed);
    }

    /// Whether an unexpected silence has just ended, so that the client may have given up the
    /// connection.
    pub(super) fn has_stalled(&self, now: Tick) -> bool {
        now.0 < self.stalled_until.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ends_as_stalled(activity: &ClientActivity, now: u64) -> bool {
        activity.record_message(Tick(now));
        activity.has_stalled(Tick(now))
    }

    #[test]
    fn a_connection_has_stalled_if_it_ends_after_its_health_checks_stopped() {
        assert!(!ends_as_stalled(&ClientActivity::new(Tick(0)), 10_000));
        assert!(ends_as_stalled(&ClientActivity::new(Tick(0)), 15_000));
    }

    #[test]
    fn the_messages_that_were_stuck_do_not_hide_a_stall() {
        let activity = ClientActivity::new(Tick(0));
        activity.record_message(Tick(22_000));
        activity.record_detection_response(Tick(22_001));
        assert!(ends_as_stalled(&activity, 22_002));
    }

    #[test]
    fn a_client_that_only_answers_detection_requests_has_not_stalled() {
        for end in [35_000, 42_000, 55_000] {
            let activity = ClientActivity::new(Tick(0));
            for response in [20_000, 40_000]
                .into_iter()
                .filter(|response| *response < end)
            {
                activity.record_detection_response(Tick(response));
            }
            assert!(!ends_as_stalled(&activity, end), "at {end}");
        }
    }
}
