//! Detects pauses of the process, such as a stopped virtual machine, and recovers from them.
//!
//! A node cannot observe its own pause. It infers one when it misses a deadline by far. Nothing
//! could reach the node meanwhile, so the silence of members and clients proves nothing, and their
//! timeouts are restarted or postponed.
//!
//! After a long pause, clients have left. The node then reads their last requests and their closed
//! connections before it learns where they are now. So each connection is *unverified* until its
//! client has answered a detection request. Until then its writes wait, and its end starts a lease
//! instead of removing instances.

use std::collections::BTreeSet;

use roster_model::{ClientId, Millis, Now, Tick, limits};
use roster_wire::peer::Phase;

use crate::{
    distro::{ClientHold, LeaseCause},
    node::{Node, Output},
    registry::ClientNo,
};

/// When the node last ran, and its last pause that was long enough for clients to leave.
#[derive(Debug, Default)]
pub(super) struct PauseDetector {
    /// The time of the last poll, or of the end of the last pause.
    last_run: Tick,
    /// The start of the last long pause.
    began: Tick,
    /// The end of the last long pause.
    resumed: Tick,
    /// The clients that have answered a detection request since `resumed`.
    stayed: BTreeSet<ClientNo>,
}

impl PauseDetector {
    /// The detector of a node that starts at `now`.
    pub(super) fn new(now: Tick) -> Self {
        Self {
            last_run: now,
            ..Self::default()
        }
    }

    /// Records that the node runs. Returns the milliseconds since the last such record.
    pub(super) fn record_run(&mut self, now: Tick) -> Millis {
        now.since(std::mem::replace(&mut self.last_run, now))
    }

    /// By how many milliseconds a pause has made the node miss `deadline`. None if there was no
    /// such pause.
    ///
    /// The time counts from the last poll at the earliest: a node that polls but has a backlog is
    /// busy, not paused.
    pub(super) fn pause_past_deadline(&self, now: Tick, deadline: Option<Tick>) -> Option<Millis> {
        let delay = now.since(deadline?.max(self.last_run));
        (delay > limits::MIN_PAUSE_MILLIS).then_some(delay)
    }

    /// Whether a pause has made the node miss `deadline`.
    fn has_missed(&self, now: Tick, deadline: Option<Tick>) -> bool {
        self.pause_past_deadline(now, deadline).is_some()
    }
}

impl Node {
    /// The time of a regular poll whose only purpose is to reveal a pause of the process by being
    /// late. `None` for a single or leaving node, which need not detect pauses in this way.
    pub(super) fn next_pause_check(&self) -> Option<Tick> {
        (self.loading.is_some() || self.serves_in_cluster())
            .then_some(self.pause.last_run + limits::MIN_PAUSE_MILLIS / 2)
    }

    /// Whether this node accepts clients and has at least one other member, reachable or not.
    fn serves_in_cluster(&self) -> bool {
        self.members.phase == Phase::Serving && !self.members.all.is_empty()
    }

    /// Checks whether the process was paused, and if so, corrects the timeouts that the pause has
    /// affected.
    ///
    /// Call this before starting or judging a timeout, so that the pause counts neither for nor
    /// against it.
    pub(super) fn detect_pause(&mut self, now: Now) {
        // A short gap since the last run cannot have been a pause.
        let gap = now.tick.since(self.pause.last_run);
        if gap <= limits::MIN_PAUSE_MILLIS {
            return;
        }

        // An idle node has gaps too. A gap was a pause only for the parts that had work in it.
        let mut was_paused = false;
        if let Some(loading) = &mut self.loading {
            loading.until = loading.until.map(|until| until + gap);
            was_paused = true;
        }
        if self.pause.has_missed(now.tick, self.beats.next_due()) {
            self.beats.restart_timeouts(now.tick);
            was_paused = true;
        }
        if self.pause.has_missed(now.tick, self.probes.next_due()) {
            self.probes.resume_after_pause(now.tick);
            was_paused = true;
        }

        let deadline = self.next_replication_deadline();
        if let Some(length) = self.pause.pause_past_deadline(now.tick, deadline) {
            self.resume_replication(now, length);
            was_paused = true;
        }

        // The next call must not correct the same pause again.
        if was_paused {
            self.pause.record_run(now.tick);
        }
    }

    /// The earliest of the timers whose delay shows that replication was paused.
    fn next_replication_deadline(&self) -> Option<Tick> {
        let own_check = if self.serves_in_cluster() {
            self.next_pause_check()
        } else {
            None
        };
        let deadlines = [
            own_check,
            self.members.next_heartbeat(),
            self.distro.next_lease_end(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Recovers from a pause of `length` milliseconds: restarts the timeouts of members and probes,
    /// postpones leases, and asks for a new clock ceiling. If clients may have left meanwhile, also
    /// marks all connections as unverified and queues [`Output::Resumed`].
    fn resume_replication(&mut self, now: Now, length: Millis) {
        self.members.resume_after_pause(now.tick, length);
        self.distro.postpone_leases(length);
        self.evacuator.postpone(length);
        self.probes.resume_after_pause(now.tick);
        // The ceiling of the hybrid clock was not raised meanwhile, but clients come from nodes
        // whose clocks kept running.
        self.outputs
            .push(Output::Ceiling(self.clock.lock().run_on(now)));
        if length > limits::ABANDONED_MILLIS {
            self.pause.began = Tick(now.tick.0 - length);
            self.pause.resumed = now.tick;
            self.pause.stayed.clear();
            self.outputs.push(Output::Resumed(length));
        }
    }

    /// Verifies a client that has answered a detection request. A request that was
    /// `sent` before the end of the pause proves nothing.
    pub(super) fn detection_answered(&mut self, client: &ClientId, sent: Tick) {
        if sent >= self.pause.resumed {
            self.pause.stayed.extend(self.registry.client_no(client));
        }
    }

    /// Whether a gRPC client may have moved to another node during the last long pause: it
    /// connected earlier, and has not answered a detection request since.
    pub(super) fn is_unverified(&self, number: ClientNo) -> bool {
        let client = self.registry.client(number);
        client.since < self.pause.resumed
            && !client.id.is_address()
            && !self.pause.stayed.contains(&number)
    }

    /// The lease for the publications of a client that may have moved to another node during the
    /// last long pause of this node. It counts from when the first clients may have left, not from
    /// now, so it may already be over.
    pub(super) fn hold_after_pause(&self, client: ClientNo) -> ClientHold {
        let cause = LeaseCause::NodePaused;
        let sdk = self.registry.client(client).attributes().sdk();
        let lease = self.distro.leases.length(cause, sdk);
        ClientHold {
            since: self.steady_time(self.pause.began),
            until: self.pause.began + limits::ABANDONED_MILLIS + lease,
            cause,
        }
    }
}
