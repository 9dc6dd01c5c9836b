//! The failure detector: heartbeats between nodes decide whether a member is up, suspect or down.

use std::{collections::BTreeSet, sync::Arc};

use compact_str::CompactString;
use roster_model::{HybridTime, Incarnation, Millis, NodeId, Now, SteadyClock, Tick, limits};
use roster_wire::peer::{Heartbeat, MemberGossip, MemberState, Message, Phase};

use crate::{
    distro::progress::{Progress, RecordNo, StreamState},
    membership::{Cluster, Peer},
};

/// Times for watching members and for sending them changes, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberSettings {
    /// Pause between heartbeats to a member.
    pub heartbeat: Millis,
    /// Silence after which a member is suspect.
    pub suspect: Millis,
    /// By how much the clock of a member may differ before that is reported.
    pub skew: Millis,
    /// How long changes are merged for a member after something was sent to it.
    pub sync_window: Millis,
}

impl MemberSettings {
    /// The recommended times. Nacos waits for a second before it sends changes.
    pub const DEFAULT: Self = Self { heartbeat: 500, suspect: 2_000, skew: 60_000, sync_window: 50 };
}

/// Silence after which a member is down although no majority misses it, in milliseconds. Nacos keeps the clients of a dead
/// node for so long.
pub(crate) const ALONE_MILLIS: Millis = 180_000;

/// A change in the liveness of a member's incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transition {
    /// It is heard, for the first time or again.
    Returned(Incarnation),
    /// Most members miss it, or it was removed from the cluster. Its clients may be on their way to other nodes.
    Confirmed(Incarnation),
    /// This node alone missed it for so long that its clients are given up.
    GivenUp(Incarnation),
    /// It said that it is about to stop.
    Leaving(Incarnation),
    /// It restarted, or another node has its address now.
    Replaced(Incarnation),
}

/// All that this node knows of one other member.
#[derive(Debug, Default)]
pub struct Member {
    /// What readers see of it.
    pub peer: Peer,
    /// What it has of the publications here, and what is on its way to it.
    pub progress: Progress,
    /// When it was heard last.
    pub heard: Option<Tick>,
    /// When it was heard last, if that is too long ago.
    pub(super) missed_since: Option<Tick>,
    /// The members that it misses itself.
    pub(super) misses: BTreeSet<NodeId>,
    /// Whether it says that it does not hear this node.
    is_deaf: bool,
    /// When this node last found that it has all that the member owns. None since the member was away.
    pub has_all: Option<Tick>,
    /// When it was last heard before a silence, or before this node did not run. None until it is heard again, and after its data
    /// was verified.
    stale_since: Option<Tick>,
    /// When this node ran again after a pause. None once a heartbeat has come that the member sent after that. Until then its
    /// messages may have waited in the socket, and say nothing of the present.
    backlog_until: Option<Tick>,
    /// The numbers of messages from it that are to be acknowledged once there is a stream to it.
    owed_acks: Vec<u64>,
    /// What it knows of the members that this node lacks.
    pub(super) known: Vec<MemberGossip>,
}

impl Member {
    /// Whether it is heard and not missed.
    pub(super) fn is_heard(&self) -> bool {
        self.heard.is_some() && self.missed_since.is_none()
    }

    /// Whether it is heard, and its data was verified since the last silence or pause.
    fn is_in_touch(&self) -> bool {
        self.is_heard() && self.stale_since.is_none()
    }

    /// This node has all that the member owns.
    pub(crate) fn verify(&mut self, now: Tick) {
        self.has_all = Some(now);
        if self.backlog_until.is_none() {
            self.stale_since = None;
        }
    }

    /// Whether it is neither reached nor heard.
    pub(crate) fn is_away(&self) -> bool {
        matches!(self.progress.link, StreamState::Refused | StreamState::Failed) && !self.is_heard()
    }

    /// Whether it may miss what a node says: it does not hear the node, or lacks it.
    pub(crate) fn may_miss(&self, node: NodeId) -> bool {
        self.misses.contains(&node) || self.progress.lacks_node(node)
    }

    /// Whether it may have clients that this node has not heard of. After a silence of `patience` they do not count any more.
    fn may_have_news(&self, now: Tick, patience: Millis) -> bool {
        let is_behind = self.missed_since.map_or(self.stale_since.is_some(), |since| now.since(since) < patience);
        self.peer.phase == Phase::Serving && is_behind
    }

    /// Acknowledges a message with states, as soon as there is a stream to the member.
    pub(crate) fn acknowledge(&mut self, number: u64) {
        // It has no more than so many in flight, and has given up older ones.
        if self.owed_acks.len() == limits::SYNCS_IN_FLIGHT {
            self.owed_acks.remove(0);
        }
        self.owed_acks.push(number);
    }

    /// Sets how it is shown. Says whether it was down and is not any more.
    pub(super) fn show(&mut self, state: MemberState, phase: Phase) -> Option<Transition> {
        let returned = self.peer.state == MemberState::Down && state != MemberState::Down;
        (self.peer.state, self.peer.phase) = (state, phase);
        self.peer.incarnation.filter(|_| returned).map(Transition::Returned)
    }

    fn next_due(&self, settings: &MemberSettings) -> Option<Tick> {
        let silence = match self.missed_since {
            _ if self.peer.state == MemberState::Down => None,
            Some(since) => Some(since + ALONE_MILLIS),
            None => self.heard.map(|at| at + settings.suspect),
        };
        let ack = (self.progress.is_linked() && !self.owed_acks.is_empty()).then_some(Tick::default());
        [silence, ack, self.progress.next_due()].into_iter().flatten().min()
    }
}

/// The other members.
#[derive(Debug)]
pub(crate) struct Members {
    settings: MemberSettings,
    cluster: Arc<Cluster>,
    /// Whether this node loads, serves or leaves. Readers see it after [`Members::publish`], as all else.
    pub phase: Phase,
    /// The clock that this node shares with them.
    pub clock: SteadyClock,
    /// The members, in the order in which this node was told of them.
    pub all: Vec<Member>,
    /// What happened since `distro` last took it.
    pub(crate) transitions: Vec<Transition>,
    /// Messages to new members have numbers above this one. A new member may have been one before, and a late answer to an old
    /// message must not count for a new one.
    last_number: u64,
}

impl Members {
    /// A node alone serves at once. One of several, or one that `joins` a cluster, first learns what the others know.
    pub(crate) fn new(
        settings: MemberSettings,
        this: Incarnation,
        address: CompactString,
        peers: &[CompactString],
        joins: bool,
    ) -> Self {
        let phase = if peers.is_empty() && !joins { Phase::Serving } else { Phase::Loading };
        let cluster = Arc::new(Cluster { this, address, phase, peers: Vec::new() });
        let clock = SteadyClock::proposed(this.since);
        let mut members =
            Self { settings, cluster, phase, clock, all: Vec::new(), transitions: Vec::new(), last_number: 0 };
        peers.iter().cloned().for_each(|address| members.add(address));
        members.publish();
        members
    }

    fn add(&mut self, address: CompactString) {
        let progress = Progress::new(self.settings.sync_window, self.last_number);
        self.all.push(Member { peer: Peer::unheard(address), progress, ..Member::default() });
    }

    /// Makes those at these addresses the other members. The address of this node may be among them. `time` is hybrid time.
    pub(crate) fn set(&mut self, addresses: Vec<CompactString>, time: Millis) {
        let mut addresses: BTreeSet<CompactString> = addresses.into_iter().collect();
        addresses.remove(&self.cluster.address);
        let removed: Vec<Member> = self.all.extract_if(.., |member| !addresses.remove(&member.peer.told)).collect();
        for member in removed {
            self.last_number = self.last_number.max(member.progress.highest_number() + 1);
            let Some(life) = member.peer.incarnation else { continue };
            self.transitions.push(Transition::Confirmed(life));
            // It may have told this node what it did not come to tell others.
            self.all.iter_mut().for_each(|other| other.progress.scan(Some(life.node), recent(time)));
        }
        addresses.into_iter().for_each(|address| self.add(address));
    }

    /// Whether there never was another member, who could come back with old copies.
    pub(crate) fn is_alone(&self) -> bool {
        self.all.is_empty() && self.last_number == 0
    }

    /// The members as readers see them.
    pub(crate) fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    /// Whether a client that lost `owner` may have registered at a member, and this node could not hear of it yet. Members that
    /// have been suspect for longer than the `lease` of the client do not count.
    pub(crate) fn may_have_successor(&self, now: Tick, owner: Incarnation, lease: Millis) -> bool {
        let mut others = self.all.iter().filter(|member| member.peer.incarnation != Some(owner));
        others.any(|member| member.may_have_news(now, self.settings.suspect.saturating_add(lease)))
    }

    /// Whether this node is in touch with all members, so that it follows their clocks.
    pub(crate) fn hears_all(&self) -> bool {
        self.all.iter().all(Member::is_in_touch)
    }

    /// Whether a member that served neither answers nor refuses connections. Requests of clients may be waiting there.
    pub(crate) fn has_silent_member(&self) -> bool {
        self.all.iter().any(|member| {
            member.missed_since.is_some()
                && member.peer.phase == Phase::Serving
                && member.progress.link != StreamState::Refused
        })
    }

    /// Whether all members serve and hear each other.
    pub(crate) fn is_whole(&self) -> bool {
        let is_well = |member: &Member| member.peer.phase == Phase::Serving && member.misses.is_empty();
        self.hears_all() && self.all.iter().all(|member| is_well(member) && !member.is_deaf)
    }

    /// The incarnations of members that may have died, as far as this node knows.
    pub(crate) fn out_of_touch(&self) -> impl Iterator<Item = Incarnation> {
        self.all.iter().filter(|member| !member.is_in_touch()).filter_map(|member| member.peer.incarnation)
    }

    /// The lives of members that this node does not hear. Others may still hear them.
    pub(crate) fn missed(&self) -> impl Iterator<Item = Incarnation> {
        self.all.iter().filter(|member| member.missed_since.is_some()).filter_map(|member| member.peer.incarnation)
    }

    /// The lives of members that tell a starting node of their clients themselves. If this node was away, a missing stream
    /// says nothing of a member, and the copies here may be outdated.
    pub(crate) fn reachable(&self) -> Vec<Incarnation> {
        let was_away = |member: &Member| member.is_deaf || member.stale_since.is_some();
        let up =
            self.all.iter().filter(|member| member.is_heard() && (member.progress.is_linked() || was_away(member)));
        up.filter(|member| member.peer.phase != Phase::Leaving).filter_map(|member| member.peer.incarnation).collect()
    }

    /// Shows readers the members as they are now. Returns what they saw before, if that was different.
    pub(crate) fn publish(&mut self) -> Option<Arc<Cluster>> {
        let peers = || self.all.iter().map(|member| &member.peer);
        if self.phase == self.cluster.phase && peers().eq(&self.cluster.peers) {
            return None;
        }
        let Cluster { this, address, .. } = &*self.cluster;
        let cluster =
            Cluster { this: *this, address: address.clone(), phase: self.phase, peers: peers().cloned().collect() };
        Some(std::mem::replace(&mut self.cluster, Arc::new(cluster)))
    }

    /// The member that is this node.
    pub(crate) fn get_mut(&mut self, node: NodeId) -> Option<&mut Member> {
        self.all.iter_mut().find(|member| member.peer.id() == Some(node))
    }

    /// Where the member is that says it is `from` at `address`. None if it is no member, or says so in an earlier life.
    pub(super) fn find(&self, address: &str, from: Incarnation) -> Option<usize> {
        let known = self.all.iter().position(|member| member.peer.id() == Some(from.node));
        let index = known.or_else(|| self.all.iter().position(|member| member.peer.told == address))?;
        let known = self.all[index].peer.incarnation;
        let is_earlier = known.is_some_and(|known| known.node == from.node && from.since < known.since);
        (from.node != self.cluster.this.node && !is_earlier).then_some(index)
    }

    /// Notes that a member says who it is and where. Of a new life nothing is known yet. None as for those who are no members.
    pub(crate) fn meet(&mut self, address: &str, from: Incarnation) -> Option<&mut Member> {
        let index = self.find(address, from)?;
        let is_taken = self.all.iter().any(|other| other.peer.address == address);
        let member = &mut self.all[index];
        if !is_taken {
            member.peer.address = address.into();
        }
        if member.peer.incarnation != Some(from) {
            self.transitions.extend(member.peer.incarnation.map(Transition::Replaced));
            let (told, address) = (member.peer.told.clone(), member.peer.address.clone());
            let peer = Peer { address, incarnation: Some(from), ..Peer::unheard(told) };
            *member = Member { peer, progress: std::mem::take(&mut member.progress), ..Member::default() };
        }
        Some(member)
    }

    /// Notes a sign of life, which may be a heartbeat. `time` is hybrid time.
    pub(crate) fn hear(&mut self, now: Now, time: Millis, from: NodeId, heartbeat: Option<&Heartbeat>) {
        if let Some(Heartbeat { steady, phase, .. }) = heartbeat {
            if self.phase != Phase::Loading {
                self.clock.start_serving();
            }
            self.clock.merge(now.tick, *steady, *phase == Phase::Serving);
        }
        let lacks = heartbeat.map(|heartbeat| self.look_up(&heartbeat.lacks));
        let Some(member) = self.all.iter_mut().find(|member| member.peer.id() == Some(from)) else { return };
        member.stale_since = member.stale_since.or(member.missed_since);
        (member.heard, member.missed_since) = (Some(now.tick), None);
        let before = member.peer.phase;
        let mut phase = before;
        if let Some(heartbeat) = heartbeat {
            member
                .backlog_until
                .take_if(|resumed| heartbeat.steady + limits::STEADY_SKEW_MILLIS >= self.clock.at(*resumed));
            let misses: BTreeSet<NodeId> = heartbeat.missed.iter().copied().collect();
            for node in misses.difference(&member.misses) {
                member.progress.scan(Some(*node), recent(time.saturating_sub(heartbeat.stale_for)));
            }
            (member.misses, member.is_deaf) = (misses, heartbeat.regard != MemberState::Up);
            // A heartbeat may have been overtaken.
            phase = phase.max(heartbeat.phase);
            member.peer.skewed = now.wall.abs_diff(heartbeat.wall) > self.settings.skew;
            member.known = heartbeat.known.clone();
            member.progress.set_lacks(now.tick, lacks.unwrap_or_default());
        }
        // Nothing can be said to a member that does not hear this node.
        let state = if member.is_deaf { MemberState::Suspect } else { MemberState::Up };
        self.transitions.extend(member.show(state, phase));
        if phase == Phase::Leaving && before != phase {
            self.transitions.extend(member.peer.incarnation.map(Transition::Leaving));
        }
        self.hear_of(now.tick, heartbeat.map_or(&[], |heartbeat| &heartbeat.known));
    }

    /// Marks silent members as suspect or down.
    pub(crate) fn poll(&mut self, now: Tick) {
        // All of them before any is judged: a silent member has no vote.
        for member in &mut self.all {
            if let Some(at) = member.heard.filter(|at| now.since(*at) >= self.settings.suspect) {
                member.missed_since.get_or_insert(at);
            }
        }
        for index in 0..self.all.len() {
            let most_miss = self.most_miss(&self.all[index]);
            let member = &mut self.all[index];
            let Some(since) = member.missed_since.filter(|_| member.peer.state != MemberState::Down) else { continue };
            if !most_miss && now.since(since) < ALONE_MILLIS {
                member.peer.state = MemberState::Suspect;
                continue;
            }
            (member.peer.state, member.has_all) = (MemberState::Down, None);
            let transition = if most_miss { Transition::Confirmed } else { Transition::GivenUp };
            self.transitions.extend(member.peer.incarnation.map(transition));
        }
    }

    /// Whether most members miss this one: this node does, and so do others that this node hears.
    fn most_miss(&self, member: &Member) -> bool {
        let misses =
            |other: &&Member| other.is_heard() && member.peer.id().is_some_and(|id| other.misses.contains(&id));
        let voters = self.all.len() + 1;
        1 + self.all.iter().filter(misses).count() > voters / 2
    }

    /// When there is something to do for a member.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        self.all.iter().filter_map(|member| member.next_due(&self.settings)).min()
    }

    /// When the next heartbeat is due.
    pub(crate) fn next_heartbeat(&self) -> Option<Tick> {
        let linked = self.all.iter().filter(|member| member.progress.is_linked());
        linked.map(|member| member.progress.next_heartbeat).min()
    }

    /// This node did not run for `by` milliseconds. What it missed meanwhile says nothing of others.
    pub(crate) fn overslept(&mut self, now: Tick, by: Millis) {
        for member in &mut self.all {
            member.stale_since = member.stale_since.or(member.heard);
            (member.heard, member.missed_since) = (member.heard.map(|_| now), None);
            member.misses.clear();
            member.backlog_until = Some(now);
            member.progress.overslept(now, by);
        }
    }

    /// The heartbeats and acknowledgements that are due, each with its receiver. `time` is hybrid time, and `status_digest` the digest
    /// of what health checks found out.
    pub(crate) fn signs_of_life(&mut self, now: Now, time: Millis, status_digest: u64) -> Vec<(NodeId, Message)> {
        let mut due = Vec::new();
        for index in 0..self.all.len() {
            let member = &mut self.all[index];
            let Some(to) = member.progress.receiver() else { continue };
            if member.progress.next_heartbeat <= now.tick {
                member.progress.next_heartbeat = now.tick + self.settings.heartbeat;
                due.push((to, Message::Heartbeat(self.heartbeat(&self.all[index], now, (time, status_digest)))));
            }
            // Behind the heartbeat: a starting node that hears this one must know whether it serves.
            due.extend(self.all[index].owed_acks.drain(..).map(|number| (to, Message::SyncTaken { number })));
        }
        due
    }

    /// What this node tells a member of itself and of others.
    pub(super) fn heartbeat(&self, to: &Member, now: Now, (time, status_digest): (Millis, u64)) -> Heartbeat {
        let regard = match to.peer.state {
            MemberState::Down => MemberState::Down,
            _ if to.is_heard() => MemberState::Up,
            _ => MemberState::Suspect,
        };
        let stale_since = self.all.iter().filter_map(|member| member.missed_since.and(member.stale_since));
        Heartbeat {
            time,
            steady: self.clock.at(now.tick),
            wall: now.wall,
            phase: self.phase,
            missed: self.missed().map(|life| life.node).collect(),
            stale_for: stale_since.min().map_or(0, |since| now.tick.since(since)),
            regard,
            lacks: self.lacks(),
            known: self.gossip_for(to),
            status_digest,
        }
    }

    /// Something changed that all members should hear soon.
    pub(crate) fn hurry_heartbeats(&mut self, now: Tick) {
        self.all.iter_mut().for_each(|member| member.progress.next_heartbeat = member.progress.next_heartbeat.min(now));
    }

    /// The state of a record changed, which all members must learn.
    pub(crate) fn mark(&mut self, now: Tick, record: RecordNo) {
        self.all.iter_mut().for_each(|member| member.progress.mark(now, record));
    }

    /// Nobody must learn of a record any more.
    pub(crate) fn forget(&mut self, record: RecordNo) {
        self.all.iter_mut().for_each(|member| member.progress.forget(record));
    }

    /// Whether all members that can be reached know all clients of this node, and that it leaves.
    pub(crate) fn let_go(&self) -> bool {
        self.all.iter().filter(|member| member.progress.is_linked()).all(|member| member.progress.lets_go())
    }

    /// Panics when two members can be taken for one, or one for this node.
    pub(crate) fn assert_invariants(&self) {
        for (index, Member { peer, progress, .. }) in self.all.iter().enumerate() {
            let is_other =
                |other: &Member| other.peer.told != peer.told && (other.peer.id() != peer.id() || peer.id().is_none());
            assert!(self.all[..index].iter().all(is_other), "{peer:?} is one member");
            assert_ne!(peer.id(), Some(self.cluster.this.node), "{peer:?} is another node");
            progress.assert_invariants();
        }
    }
}

/// What changed since then may not have reached a member that lost sight of the owner.
fn recent(time: Millis) -> HybridTime {
    HybridTime::at(time.saturating_sub(limits::RECENT_MILLIS))
}
