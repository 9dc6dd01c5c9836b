//! Messages from and to other members, and membership changes.

use std::{ops::Range, sync::Arc};

use compact_str::CompactString;
use roster_model::{
    ClockMerge, HybridClock, HybridTime, Incarnation, Millis, NodeId, Now, PublicationId, PublicationState, SteadyTime,
    Tick, Version, limits,
};
use roster_wire::peer::{Message, Phase};

use crate::{
    distro::{LeaseAction, StateComparison},
    membership::{Cluster, Member},
    node::{MemberDetail, Node, NodeError, Output, Reply, Write, WriteOperation, loading::Loading},
};

impl Node {
    /// The members as readers see them. Another `Arc` after each change.
    pub fn cluster(&self) -> &Arc<Cluster> {
        self.members.cluster()
    }

    /// The list of members changed.
    pub(super) fn membership(&mut self, now: Now, addresses: Vec<CompactString>) {
        self.wake(now);
        self.members.set(addresses, self.time(now));
        // One voter less may make a majority.
        self.members.poll(now.tick);
        self.follow_members(now);
        // A node that joins a cluster waits for the others from when they let it in. It may be the only one that is left.
        if let Some(loading) = &mut self.loading {
            loading.until.get_or_insert(now.tick + self.loading_limit);
        }
    }

    /// Passes membership transitions on to Distro, and publishes them to readers.
    pub(super) fn follow_members(&mut self, now: Now) {
        let Some(before) = self.distro.follow(now.tick, &self.registry, &mut self.members) else { return };
        self.trace_leases(now);
        self.probes.follow_members(now.tick, &before, self.members.cluster());
        if !before.owns_alike(self.members.cluster()) || self.members.cluster().has_regained_member(&before) {
            self.beats.doubt_all();
        }
        // Alone it took over all clients, although their heartbeats may have gone to the others.
        if before.peers.is_empty() && !self.members.is_alone() {
            self.beats.restart_timeouts(now.tick);
        }
    }

    /// A stream to a member is open.
    pub(super) fn linked(&mut self, now: Now, address: &str, peer: Incarnation) {
        let Some(member) = self.members.meet(address, peer) else { return };
        member.progress.linked(now.tick, peer);
        if self.registry.status_digest() != 0 {
            self.status_sync.member_connected(now.tick, peer.node);
        }
        self.follow_members(now);
    }

    /// The stream to a member ended, or could not be opened.
    pub(super) fn unlinked(&mut self, now: Now, address: &str, refused: bool) {
        if let Some(member) = self.members.all.iter_mut().find(|member| member.peer.told == address) {
            member.progress.unlinked(now.tick, refused);
            if self.loading.is_some() {
                // The others must know whom this node lacks.
                self.members.hurry_heartbeats(now.tick);
            }
        }
    }

    /// Handles a message from a member. Without a message, it only notes that the member is alive.
    pub(super) fn receive_message(&mut self, now: Now, address: &str, from: Incarnation, message: Option<Message>) {
        self.wake(now);
        if self.members.meet(address, from).is_none() {
            return;
        }
        let heartbeat = if let Some(Message::Heartbeat(heartbeat)) = &message { Some(heartbeat) } else { None };
        self.members.hear(now, self.time(now), from.node, heartbeat);
        self.members.poll(now.tick);
        self.follow_members(now);
        let Some(message) = message else { return };
        #[cfg(feature = "failpoints")]
        let Some(message) = with_failpoints(message) else { return };
        let Some(member) = self.members.get_mut(from.node) else { return };
        match message {
            Message::Heartbeat(heartbeat) => {
                self.follow_clock(now, heartbeat.time);
                let differs = heartbeat.status_digest != self.registry.status_digest();
                self.status_sync.compare(now.tick, from.node, differs);
                match heartbeat.phase {
                    Phase::Loading => {}
                    Phase::Serving => self.distro.serves(from, heartbeat.steady),
                    Phase::Leaving => self.queue_message(from.node, Message::LeaveTaken),
                }
            }
            Message::Sync { number, states } => {
                states.iter().for_each(|state| self.receive_state(now, from, state));
                self.members.get_mut(from.node).into_iter().for_each(|member| member.acknowledge(number));
            }
            Message::SyncTaken { number } => member.progress.acknowledged(now.tick, number),
            Message::Digest(digest) => {
                let compared = self.distro.compare(now.tick, member, from, &digest);
                self.queue_message(from.node, compared);
            }
            Message::Compared { number, differ } => member.progress.compared(now.tick, number, &differ),
            Message::Contents { at, buckets } => {
                let wanted = self.distro.differences(now.tick, member, from, at, &buckets);
                for wanted in wanted.chunks(limits::WANTED) {
                    self.queue_message(from.node, Message::Want { wanted: wanted.to_vec() });
                }
            }
            Message::Want { wanted } => self.distro.wanted(now.tick, &mut self.members, from.node, wanted),
            Message::ConnectionBroke(client) => self.connection_broke(now, &client, false),
            Message::LeaveTaken => member.progress.knows_leaving = true,
            Message::HealthStatuses(told) => self.receive_statuses(now, from.node, &told),
        }
    }

    /// Follows the hybrid clock of a member, if it is ahead.
    fn follow_clock(&mut self, now: Now, time: Millis) {
        let merge = self.adjust_clock(now, |clock| clock.merge(now, time, limits::FOLLOWED_MILLIS));
        if let ClockMerge::NeedsCeiling(ceiling) = merge {
            self.outputs.push(Output::Ceiling(ceiling));
        }
    }

    /// A higher ceiling is on disk. If the clock is still behind, as after a pause, it asks for one that lets it catch up at once.
    pub(super) fn ceiling_stored(&mut self, now: Now, ceiling: Millis) {
        self.adjust_clock(now, |clock| clock.raise_ceiling(ceiling));
        self.follow_clock(now, 0);
    }

    /// Does what may let the hybrid clock jump. Most of a large jump comes only when the new ceiling is stored.
    fn adjust_clock<T>(&mut self, now: Now, adjust: impl FnOnce(&mut HybridClock) -> T) -> T {
        let mut clock = self.clock.lock();
        let before = clock.now(now);
        let result = adjust(&mut clock);
        self.push.clock_jumped(clock.now(now) - before);
        result
    }

    /// Queues a message for the next poll. Without a stream it is dropped, because all important messages are repeated.
    pub(super) fn queue_message(&mut self, to: NodeId, message: Message) {
        if self.members.get_mut(to).is_some_and(|member| member.progress.is_linked()) {
            self.outputs.push(Output::Peer { to, message });
        }
    }

    /// Takes a state from a member.
    fn receive_state(&mut self, now: Now, from: Incarnation, state: &PublicationState) {
        match self.distro.compare_state(state, state.owner == from, &self.registry) {
            StateComparison::Newer if self.is_long_gone(now, from, state) || self.overrule(now, state) => {}
            StateComparison::Newer => {
                self.learn(now, state);
                self.send_state(now.tick, &state.id, |member| member.may_miss(state.owner.node));
            }
            StateComparison::Older => {
                let sender = self.members.get_mut(from.node);
                sender.into_iter().for_each(|member| self.distro.correct(now.tick, member, &state.id));
            }
            StateComparison::Known if state.owner.node == from.node && state.lease.is_some() => {
                self.distro.renew_lease(now.tick, state);
            }
            StateComparison::Known if self.is_replaced_elsewhere(state) => self.learn(now, state),
            StateComparison::Ours | StateComparison::Known => {}
        }
    }

    /// Whether a client has moved on from an owner that this node does not hear. Its death may not be confirmed here, so there is no
    /// lease yet. If the owner returns, it corrects this.
    fn is_replaced_elsewhere(&self, state: &PublicationState) -> bool {
        state.is_replaced()
            && self.distro.ended(&state.id).is_none()
            && self.members.missed().any(|life| life == state.owner)
    }

    /// Whether a third node passes on a publication whose removal this node has forgotten: it is far older than the last
    /// verification with its owner, and that did not find it. The third node may have been paused for so long.
    fn is_long_gone(&mut self, now: Now, from: Incarnation, state: &PublicationState) -> bool {
        if state.owner == from || self.distro.version(&state.id).is_some() {
            return false;
        }
        let age = self.time(now).saturating_sub(state.version.heard.millis());
        let owner = self.members.all.iter().find(|member| member.peer.incarnation == Some(state.owner));
        owner.and_then(|owner| owner.has_all).is_some_and(|at| age > now.tick.since(at) + limits::TOMBSTONE_MILLIS)
    }

    /// Sends the state of a publication to some members, whoever owns it.
    pub(super) fn send_state(&mut self, now: Tick, id: &PublicationId, to: impl Fn(&Member) -> bool) {
        self.members
            .all
            .iter_mut()
            .filter(|member| to(member))
            .for_each(|member| self.distro.send_state(now, member, id));
    }

    /// Does a write that had to wait. Its version has the time when it was received, so it loses against a write that another node
    /// took meanwhile. It is refused if this node knows such a write, or if it has expired.
    pub(super) fn forwarded(&mut self, now: Now, valid: Range<SteadyTime>, write: Write) -> Result<Reply, NodeError> {
        let steady = self.steady_time(now.tick);
        let id = PublicationId { client: write.client.clone(), service: Arc::new(write.service.clone()) };
        let meanwhile = valid.start + limits::STEADY_SKEW_MILLIS..steady + limits::STEADY_SKEW_MILLIS;
        let is_overtaken = self.distro.version(&id).is_some_and(|version| meanwhile.contains(&version.time));
        if steady > valid.end || (is_overtaken && !matches!(write.what, WriteOperation::Beat(_))) {
            return Err(NodeError::Late);
        }
        self.received = Some(valid.start.min(steady));
        let reply = self.write(now, write);
        self.received = None;
        reply
    }

    /// Takes the state that a forwarded write led to. Fails if this node has a newer one, which the other node did not know.
    pub(super) fn learned(&mut self, now: Now, state: &PublicationState) -> Result<(), NodeError> {
        // A later write at the same node may have overtaken the answer.
        let is_superseded = self.distro.version(&state.id).is_some_and(|known| known.node == state.version.node);
        match self.distro.compare_state(state, true, &self.registry) {
            StateComparison::Newer => self.learn(now, state),
            StateComparison::Older if !is_superseded => return Err(NodeError::Late),
            StateComparison::Older | StateComparison::Ours | StateComparison::Known => {}
        }
        Ok(())
    }

    /// Begins to leave: from now on this node is responsible for nobody.
    pub(super) fn leave(&mut self, now: Now) {
        self.members.phase = Phase::Leaving;
        self.follow_members(now);
        self.leaving = true;
    }

    /// Does what is due among members.
    pub(super) fn poll_cluster(&mut self, now: Now, out: &mut Vec<Output>) {
        self.wake(now);
        self.members.poll(now.tick);
        self.follow_members(now);
        self.end_loading(now);
        if self.members.has_silent_member() {
            self.beats.hold(now.tick, self.distro.leases.heartbeat);
        }
        let (clock, preservation, registry) = (&mut self.clock, &mut self.preservation, &self.registry);
        let may_go = |(service, client)| {
            let count = registry.publisher(service, client).map_or(0, |publisher| publisher.instances().len());
            preservation.allows(now.tick, service, registry.direct_instances(service), count)
        };
        let this = self.members.cluster().this.node;
        // This node may not have heard the client that it takes over. If the client is silent, that shows soon.
        let next = |before: Version| before.heard(clock.lock().give(now, before.heard), this);
        let actions = self.distro.expire(now.tick, (registry, &mut self.members), may_go, next);
        self.trace_leases(now);
        for due in actions {
            match due {
                LeaseAction::Gone(id, cause) => self.remove_copy(now, &id, cause),
                LeaseAction::TakenOver(location) => self.watch(now.tick, location),
            }
        }
        out.append(&mut self.outputs);
        self.send_messages(now, out);
    }

    fn send_messages(&mut self, now: Now, out: &mut Vec<Output>) {
        let time = self.time(now);
        let mut said = self.members.signs_of_life(now, time, self.registry.status_digest());
        if self.status_sync.next_due().is_some_and(|due| due <= now.tick) {
            let linked = self.members.all.iter().filter(|member| member.progress.is_linked());
            let linked: Vec<NodeId> = linked.filter_map(|member| member.peer.id()).collect();
            self.status_sync.poll(now.tick, &self.registry, &linked, &mut said);
        }
        for Member { peer, progress, .. } in self.members.all.iter_mut().filter(|one| one.peer.phase == Phase::Loading)
        {
            let held = peer.id().and_then(|member| self.status_sync.digest_not_before(member));
            progress.next_digest = progress.next_digest.max(held.unwrap_or_default());
        }
        let may_compare = self.has_replayed_journal();
        let time = || self.clock.lock().give(now, HybridTime::default());
        self.distro.poll(now.tick, (&self.registry, &mut self.members), may_compare, time, &mut said);
        out.extend(said.into_iter().map(|(to, message)| Output::Peer { to, message }));
        if self.leaving && self.members.let_go() {
            self.leaving = false;
            out.push(Output::Left);
        }
    }

    /// When there is something to do among members.
    pub(super) fn cluster_due(&self) -> Option<Tick> {
        if !self.outputs.is_empty() || (self.leaving && self.members.let_go()) {
            return Some(Tick(0));
        }
        let look = self.distro.next_look(&self.members);
        let loading = self.loading.as_ref().map(Loading::next_look);
        [self.members.next_due(), self.distro.next_due(), look, loading, self.loading_due()].into_iter().flatten().min()
    }

    /// The members for operators.
    pub fn member_details(&self, now: Tick) -> Vec<MemberDetail> {
        let detail = |Member { peer, progress, heard, has_all, .. }: &Member| MemberDetail {
            peer: peer.clone(),
            linked: progress.is_linked(),
            heard: heard.map(|at| now.since(at)),
            owns: peer.incarnation.map_or(0, |life| self.distro.owned_by(life)),
            behind: progress.behind(),
            verified: progress.verified.map(|at| now.since(at)),
            has_all: has_all.map(|at| now.since(at)),
        };
        self.members.all.iter().map(detail).collect()
    }
}

/// Failpoint: drops some sync messages, and the digests that would reveal that.
#[cfg(feature = "failpoints")]
fn with_failpoints(message: Message) -> Option<Message> {
    use crate::failpoints::Bug;
    match message {
        Message::Sync { number, .. } if Bug::DropSync.shows() => Some(Message::Sync { number, states: Vec::new() }),
        Message::Contents { .. } if Bug::DropSync.is_planted() => None,
        other => Some(other),
    }
}
