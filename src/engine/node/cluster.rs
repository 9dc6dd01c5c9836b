//! Messages from and to other members, and membership changes.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use compact_str::CompactString;
use roster_model::{
    ClockMerge, HybridClock, HybridTime, Incarnation, Millis, NodeId, Now, PublicationId,
    PublicationState, SteadyTime, Suffrage, Tick, Version, limits,
};
use roster_wire::peer::{Message, Phase};

use crate::{
    distro::{LeaseAction, StateComparison},
    membership::{Cluster, Member},
    node::{MemberDetail, Node, NodeError, Output, Reply, Write, WriteOperation},
};

impl Node {
    /// The current view of this node and the other members. Each change makes a new `Arc`, so the
    /// runtime detects a change by comparing pointers.
    pub fn cluster(&self) -> &Arc<Cluster> {
        self.members.cluster()
    }

    /// Replaces the list of members with `addresses`, which may include this node. A removed member
    /// counts as dead, so the leases of its clients begin. For a joining node, this also starts the
    /// timeout of loading.
    pub(super) fn membership(&mut self, now: Now, addresses: BTreeMap<CompactString, Suffrage>) {
        self.detect_pause(now);
        self.members.set_member_list(addresses, self.time(now));
        // One voter less may make a majority.
        self.members.poll(now.tick);
        self.apply_member_changes(now);
        // A node that joins a cluster waits for the others from when they let it in. It may be the
        // only one that is left.
        if let Some(loading) = &mut self.loading {
            loading
                .until
                .get_or_insert(now.tick + self.startup_sync_timeout);
        }
    }

    /// Passes membership transitions on to Distro, the serving policy and the probe scheduler, and
    /// publishes them to readers.
    ///
    /// If owners have changed or a member is back, HTTP clients are asked to register again,
    /// because their last write may have gone to another node. If this node was alone or had no
    /// quorum until now, their heartbeat timeouts restart.
    pub(super) fn apply_member_changes(&mut self, now: Now) {
        let before = self
            .distro
            .apply_transitions(now.tick, &self.registry, &mut self.members);
        self.update_policy(now.tick);
        let Some(before) = before else {
            // The view of the cluster has not changed.
            return;
        };
        self.trace_leases(now);
        self.probes
            .apply_member_changes(now.tick, &before, self.members.cluster());

        let has_regained_member = self.members.cluster().has_regained_member(&before);
        if has_regained_member || !before.has_same_owners(self.members.cluster()) {
            self.beats.mark_all_stale();
        }

        // While this node was alone or cut off, the heartbeats of its HTTP clients may have gone to
        // the others.
        let has_joined = before.peers.is_empty() && !self.members.is_alone();
        if has_joined || (has_regained_member && !before.reaches_majority()) {
            self.beats.restart_timeouts(now.tick);
        }
    }

    /// Handles a newly opened stream to a member, which starts or resumes the replication of
    /// publications and health statuses to it. If `peer` is a new incarnation, the previous one
    /// counts as ended. Ignores nodes that are not members.
    pub(super) fn linked(&mut self, now: Now, address: &str, peer: Incarnation) {
        let Some(member) = self.members.identify(address, peer) else {
            return;
        };
        member.progress.stream_opened(now.tick, peer);
        if self.registry.status_digest() != 0 {
            self.status_sync.member_connected(now.tick, peer.node);
        }

        // After a cut, the member's own stream may open seconds later. An expiry must not spread
        // until then, because the member cannot forward heartbeats yet.
        if !self.cluster().reaches_majority() {
            self.beats.restart_timeouts(now.tick);
        }
        self.apply_member_changes(now);
    }

    /// Handles a stream to a member that ended or could not be opened. `rejected` means that nobody
    /// listens there.
    ///
    /// Unacknowledged states are scheduled again. A loading node also sends its heartbeats early,
    /// so that the others relay the data of that member.
    pub(super) fn unlinked(&mut self, now: Now, address: &str, rejected: bool) {
        if let Some(member) = self
            .members
            .all
            .iter_mut()
            .find(|member| member.peer.listed_address == address)
        {
            member.progress.stream_closed(now.tick, rejected);
            if self.loading.is_some() {
                // The others must know whom this node lacks.
                self.members.hurry_heartbeats(now.tick);
            }
        }
    }

    /// Handles a message from a member, and records that the member is alive. `None` means that
    /// only a part of a long message has arrived. Ignores senders that are not members, and earlier
    /// incarnations.
    pub(super) fn receive_message(
        &mut self,
        now: Now,
        address: &str,
        from: Incarnation,
        message: Option<Message>,
    ) {
        self.detect_pause(now);
        if self.members.identify(address, from).is_none() {
            return;
        }

        let heartbeat = match &message {
            Some(Message::Heartbeat(heartbeat)) => Some(heartbeat),
            _ => None,
        };
        self.members
            .record_message(now, self.time(now), from.node, heartbeat);
        self.members.poll(now.tick);
        self.apply_member_changes(now);

        let Some(message) = message else { return };
        #[cfg(feature = "failpoints")]
        let Some(message) = with_failpoints(message) else {
            return;
        };
        self.dispatch_message(now, from, message);
    }

    /// Passes a member's message to the part of the node that it is for, and queues the answer.
    fn dispatch_message(&mut self, now: Now, from: Incarnation, message: Message) {
        let Some(member) = self.members.get_mut(from.node) else {
            return;
        };

        match message {
            Message::Heartbeat(heartbeat) => {
                self.follow_clock(now, heartbeat.time);
                let differs = heartbeat.status_digest != self.registry.status_digest();
                self.status_sync.compare(now.tick, from.node, differs);
                match heartbeat.phase {
                    Phase::Loading => {}
                    Phase::Serving => self.distro.record_serving(from, heartbeat.steady),
                    Phase::Leaving => self.queue_message(from.node, Message::LeaveTaken),
                }
            }
            Message::Sync { number, states } => {
                for state in &states {
                    self.receive_state(now, from, state);
                }
                if let Some(member) = self.members.get_mut(from.node) {
                    member.acknowledge(number);
                }
            }
            Message::SyncTaken { number } => member.progress.acknowledged(now.tick, number),
            Message::Digest(digest) => {
                let compared = self.distro.compare_digest(now.tick, member, from, &digest);
                self.queue_message(from.node, compared);
            }
            Message::Compared { number, differ } => {
                member.progress.compared(now.tick, number, &differ);
            }
            Message::Contents { at, buckets } => {
                let wanted = self
                    .distro
                    .find_wanted(now.tick, member, from, at, &buckets);
                for batch in wanted.chunks(limits::WANTED) {
                    let wanted = batch.to_vec();
                    self.queue_message(from.node, Message::Want { wanted });
                }
            }
            Message::Want { wanted } => {
                self.distro
                    .send_requested(now.tick, &mut self.members, from.node, wanted);
            }
            Message::ConnectionBroke(client) => {
                // The client's own node decides whether it is removed.
                let awaits_verdict = false;
                self.connection_broke(now, &client, awaits_verdict);
            }
            Message::LeaveTaken => member.progress.knows_leaving = true,
            Message::HealthStatuses(statuses) => self.receive_statuses(now, from.node, &statuses),
        }
    }

    /// Advances the hybrid clock towards a member's `time`, if that is ahead. Queues
    /// [`Output::Ceiling`] if the ceiling on disk holds the clock back.
    fn follow_clock(&mut self, now: Now, time: Millis) {
        let merge = self.adjust_clock(now, |clock| clock.merge(now, time, limits::FOLLOWED_MILLIS));
        if let ClockMerge::NeedsCeiling(ceiling) = merge {
            self.outputs.push(Output::Ceiling(ceiling));
        }
    }

    /// Lets the hybrid clock run up to a new ceiling, which is on disk now. If the clock is still
    /// behind, as after a pause, asks for a higher ceiling.
    pub(super) fn ceiling_stored(&mut self, now: Now, ceiling: Millis) {
        self.adjust_clock(now, |clock| clock.raise_ceiling(ceiling));
        self.follow_clock(now, 0);
    }

    /// Runs `adjust` on the hybrid clock, and tells the push engine how far the clock jumped.
    /// Subscribers may have ignored lists with the earlier timestamps.
    fn adjust_clock<T>(&mut self, now: Now, adjust: impl FnOnce(&mut HybridClock) -> T) -> T {
        let mut clock = self.clock.lock();
        let before = clock.now(now);
        let result = adjust(&mut clock);
        self.push.clock_jumped(clock.now(now) - before);
        result
    }

    /// Queues a message to the member `to`, for the next poll to return. If no stream to that
    /// member is open, the message is dropped. That is safe, because all important messages are
    /// repeated.
    pub(super) fn queue_message(&mut self, to: NodeId, message: Message) {
        if self
            .members
            .get_mut(to)
            .is_some_and(|member| member.progress.is_linked())
        {
            self.outputs.push(Output::Peer { to, message });
        }
    }

    /// Schedules the state of a publication for the members that `to` selects, even if another node
    /// owns it.
    pub(super) fn send_state(
        &mut self,
        now: Tick,
        id: &PublicationId,
        to: impl Fn(&Member) -> bool,
    ) {
        for member in self.members.all.iter_mut().filter(|member| to(member)) {
            self.distro.send_state(now, member, id);
        }
    }

    /// Applies a write that was delayed by forwarding. Its version gets the time at which the first
    /// node received it, `valid.start`, so it loses against any later write.
    ///
    /// Fails with [`NodeError::Late`] after `valid.end` or, except for a heartbeat, if this node
    /// already knows a later write.
    pub(super) fn forwarded(
        &mut self,
        now: Now,
        valid: Range<SteadyTime>,
        write: Write,
    ) -> Result<Reply, NodeError> {
        let steady = self.steady_time(now.tick);
        let id = PublicationId {
            client: write.client.clone(),
            service: Arc::new(write.service.clone()),
        };

        let is_overtaken = self.was_written_during(&id, valid.start..steady);
        let is_heartbeat = matches!(write.what, WriteOperation::Beat(_));
        if steady > valid.end || (is_overtaken && !is_heartbeat) {
            return Err(NodeError::Late);
        }

        // `replicate_change` gives this time to the version of the write.
        self.forwarded_write_time = Some(valid.start.min(steady));
        let reply = self.write(now, write);
        self.forwarded_write_time = None;
        reply
    }

    /// Whether a publication was last written while a forwarded write travelled. The clocks of two
    /// nodes differ a little, so the period is shifted: only a clearly later version counts.
    fn was_written_during(&self, id: &PublicationId, travel: Range<SteadyTime>) -> bool {
        let start = travel.start + limits::STEADY_SKEW_MILLIS;
        let end = travel.end + limits::STEADY_SKEW_MILLIS;
        self.distro
            .version(id)
            .is_some_and(|version| (start..end).contains(&version.time))
    }

    /// Applies the state with which the responsible node answered a forwarded write, so that the
    /// client can read its write here. Fails with [`NodeError::Late`] if a write at another node
    /// has a newer version.
    pub(super) fn apply_forwarded_result(
        &mut self,
        now: Now,
        state: &PublicationState,
    ) -> Result<(), NodeError> {
        // A later write at the same node may have overtaken the answer.
        let is_superseded = self
            .distro
            .version(&state.id)
            .is_some_and(|known| known.node == state.version.node);
        match self.distro.compare_state(state, true, &self.registry) {
            // An expiry is not the result of this write. It arrives again as a replica, and
            // exception 2 of the merge rule then decides about it.
            StateComparison::Newer if self.is_expiry(state) => {}
            StateComparison::Newer => self.apply_replica(now, state),
            StateComparison::Older if !is_superseded => return Err(NodeError::Late),
            StateComparison::Older | StateComparison::Ours | StateComparison::Known => {}
        }
        Ok(())
    }

    /// Begins a graceful shutdown: the other nodes take over this node's clients. [`Output::Left`]
    /// follows when they have all its data.
    pub(super) fn leave(&mut self, now: Now) {
        self.members.phase = Phase::Leaving;
        self.apply_member_changes(now);
        self.awaits_leave_acks = true;
    }

    /// Runs the failure detector, loading, leases and takeovers, and appends the messages for
    /// members to `out`. `elapsed` is the time since the last poll, without pauses.
    ///
    /// While a member is silent or most are down, it also gives HTTP clients more time, because
    /// their heartbeats may be going to those members.
    pub(super) fn poll_cluster(&mut self, now: Now, elapsed: Millis, out: &mut Vec<Output>) {
        self.members.poll(now.tick);
        self.apply_member_changes(now);
        self.advance_loading(now, elapsed);
        self.poll_evacuation(now.tick, out);

        if self.loading.is_none() && !self.cluster().reaches_majority() {
            self.distro.discount_silences(elapsed);
        }
        if self.members.has_silent_member(now.tick) || self.members.are_most_absent() {
            self.beats.hold(now.tick, self.distro.leases.heartbeat);
        }
        self.expire_leases(now);

        out.append(&mut self.outputs);
        self.send_messages(now, out);
    }

    /// Removes the replicas whose leases have ended, and takes over the HTTP clients for which this
    /// node has become responsible.
    fn expire_leases(&mut self, now: Now) {
        // A takeover counts as a heartbeat, although this node may not have heard the client. If
        // the client is dead, its heartbeat timeout removes it.
        let clock = &self.clock;
        let node = self.members.cluster().this.node;
        let next_version =
            |before: Version| before.after_heartbeat(clock.lock().issue(now, before.heard), node);
        let actions = self
            .distro
            .expire(now.tick, &self.registry, &mut self.members, next_version);
        self.trace_leases(now);

        for action in actions {
            match action {
                LeaseAction::Gone(id, cause) => self.remove_replica(now, &id, cause),
                LeaseAction::TakenOver(location) => self.expect_heartbeats(now.tick, location),
            }
        }
    }

    /// Appends all due messages for members to `out`: heartbeats, acknowledgements, health
    /// statuses, states and digests, in this order.
    ///
    /// A loading member gets its digest only after the health statuses, because a matching digest
    /// lets it serve. A leaving node appends [`Output::Left`] once all members have acknowledged
    /// that it leaves.
    fn send_messages(&mut self, now: Now, out: &mut Vec<Output>) {
        let time = self.time(now);
        let mut messages =
            self.members
                .due_heartbeats_and_acks(now, time, self.registry.status_digest());
        self.poll_status_sync(now.tick, &mut messages);

        // An earlier digest would make a member believe that it has all of this node's data.
        let may_send_digest = self.has_replayed_journal();
        self.distro.poll(
            now.tick,
            &self.registry,
            &mut self.members,
            may_send_digest,
            || self.clock.lock().issue(now, HybridTime::default()),
            &mut messages,
        );

        for (to, message) in messages {
            out.push(Output::Peer { to, message });
        }

        if self.awaits_leave_acks && self.members.have_acknowledged_leave() {
            self.awaits_leave_acks = false;
            out.push(Output::Left);
        }
    }

    /// Appends the health statuses that are due to `messages`, and delays the digests for loading
    /// members until they have all statuses.
    fn poll_status_sync(&mut self, now: Tick, messages: &mut Vec<(NodeId, Message)>) {
        if self.status_sync.next_due().is_some_and(|due| due <= now) {
            let linked: Vec<NodeId> = self
                .members
                .all
                .iter()
                .filter(|member| member.progress.is_linked())
                .filter_map(|member| member.peer.id())
                .collect();
            self.status_sync
                .poll(now, &self.registry, &linked, messages);
        }

        // A starting member may serve once Distro's digests match. Delay the digest, so that the
        // member gets the health statuses first.
        for Member { peer, progress, .. } in &mut self.members.all {
            if peer.phase == Phase::Loading
                && let Some(node) = peer.id()
                && let Some(earliest) = self.status_sync.digest_not_before(node)
            {
                progress.next_digest = progress.next_digest.max(earliest);
            }
        }
    }

    /// When [`Self::poll_cluster`] must run next: at once if outputs are queued or a graceful
    /// shutdown can finish, and otherwise at the earliest timer of the members, Distro, pause
    /// detection or loading.
    pub(super) fn cluster_due(&self) -> Option<Tick> {
        if !self.outputs.is_empty()
            || (self.awaits_leave_acks && self.members.have_acknowledged_leave())
        {
            return Some(Tick(0));
        }
        [
            self.members.next_due(),
            self.distro.next_due(),
            self.next_pause_check(),
            self.loading_due(),
            self.evacuator.next_due(),
        ]
        .into_iter()
        .flatten()
        .min()
    }

    /// The liveness and the replication progress of each member, for status pages.
    pub fn member_details(&self, now: Tick) -> Vec<MemberDetail> {
        let mut details = Vec::new();
        for member in &self.members.all {
            let owns = match member.peer.incarnation {
                Some(incarnation) => self.distro.owned_by(incarnation),
                None => 0,
            };
            details.push(MemberDetail {
                peer: member.peer.clone(),
                linked: member.progress.is_linked(),
                heard: member.heard.map(|at| now.since(at)),
                owns,
                behind: member.progress.behind(),
                verified: member.progress.verified.map(|at| now.since(at)),
                replicas_verified: member.replicas_verified.map(|at| now.since(at)),
                silent_for: member.silent_for(now),
                health: member.health().cloned(),
                unreachable: self.members.unreachable_from(member),
            });
        }
        details
    }
}

/// Failpoint: drops some sync messages, and the digests that would reveal that.
#[cfg(feature = "failpoints")]
fn with_failpoints(message: Message) -> Option<Message> {
    use crate::failpoints::Bug;
    match message {
        Message::Sync { number, .. } if Bug::DropSync.shows() => Some(Message::Sync {
            number,
            states: Vec::new(),
        }),
        Message::Contents { .. } if Bug::DropSync.is_planted() => None,
        other => Some(other),
    }
}
