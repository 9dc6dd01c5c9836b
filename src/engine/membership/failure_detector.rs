//! The failure detector: heartbeats between nodes decide whether a member is up, suspect or down.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use compact_str::CompactString;
use roster_model::{
    HealthReport, HybridTime, Incarnation, Millis, NodeId, Now, SteadyClock, Suffrage, Tick, limits,
};
use roster_wire::peer::{Heartbeat, MemberGossip, MemberState, Message, Phase};

use super::registration_wait::RegistrationWait;
use crate::{
    distro::progress::{Progress, RecordNo, StreamState},
    membership::{Cluster, Peer, cluster::is_majority},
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
    pub const DEFAULT: Self = Self {
        heartbeat: 500,
        suspect: 2_000,
        skew: 60_000,
        sync_window: 50,
    };
}

/// Silence after which a member that no node reaches is down although no majority says so, in
/// milliseconds. Nacos keeps the clients of a dead node for so long.
pub(crate) const ALONE_MILLIS: Millis = 180_000;

/// A change in the liveness of a member's incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Transition {
    /// The member was down, and its messages arrive again, here or at another member.
    Returned(Incarnation),
    /// A majority of the voters reports the member as silent, or it was removed from the cluster.
    /// The leases of its clients begin.
    Confirmed(Incarnation),
    /// The member has been silent here for [`ALONE_MILLIS`] without a majority to confirm it. Its
    /// clients get no further lease.
    GivenUp(Incarnation),
    /// It said that it is about to stop.
    Leaving(Incarnation),
    /// It restarted, or another node has its address now.
    Replaced(Incarnation),
}

/// What this node itself receives from a member. Unlike [`MemberState`], it does not depend on the
/// opinion of other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Contact {
    /// Nothing has arrived from this incarnation yet.
    Unknown,
    /// Nothing has arrived for longer than [`MemberSettings::suspect`]. Holds the time of the last
    /// message.
    Silent(Tick),
    /// Messages arrive again after a silence or a pause, but no digest has matched since. Replicas
    /// may be outdated.
    Resyncing,
    /// Messages arrive, and no silence or pause has left a gap in the replicas.
    Current,
}

impl Contact {
    /// Whether messages of the member arrive.
    pub(crate) fn is_receiving(self) -> bool {
        matches!(self, Self::Resyncing | Self::Current)
    }

    /// Whether messages of the member have stopped arriving. False for a member that was never
    /// heard.
    pub(crate) fn is_silent(self) -> bool {
        matches!(self, Self::Silent(_))
    }
}

/// All that this node knows of one other member.
#[derive(Debug, Default)]
pub struct Member {
    /// The part that readers see in [`Cluster`].
    pub peer: Peer,
    /// What is still to be sent to the member.
    pub progress: Progress,
    /// When the last message of the member arrived.
    pub heard: Option<Tick>,
    /// The time of the last message, while the member is [`Contact::Silent`].
    pub(super) silent_since: Option<Tick>,
    /// The start of the last silence that has ended, or the last message before a restart.
    last_lost_at: Option<Tick>,
    /// When a majority of the voters last found the member silent.
    confirmed_down_at: Option<Tick>,
    /// When another member last confirmed that this silent member is alive.
    witnessed_at: Option<Tick>,
    /// The nodes that the member reports as silent.
    pub(super) reports_silent: BTreeSet<NodeId>,
    /// How many other members it has, according to its last heartbeat. `None` before the first one.
    peer_count: Option<u32>,
    /// The report in the member's last heartbeat.
    health: Option<HealthReport>,
    /// Whether the member reports that it does not receive this node's messages.
    suspects_this_node: bool,
    /// When a digest of the member last matched the replicas here. None if none has since the
    /// member was down.
    pub replicas_verified: Option<Tick>,
    /// Since when replicas of the member's publications may be outdated: its last message before a
    /// silence or a pause. Set while the member is [`Contact::Resyncing`], and kept if it falls
    /// silent again.
    stale_since: Option<Tick>,
    /// When this node noticed that the contact is not [`Contact::Current`]. None while it is.
    absent_since: Option<Tick>,
    /// When this node ran again after a pause. None once a heartbeat has come that the member sent
    /// after that. Until then its messages may have waited in the socket, and say nothing of the
    /// present.
    backlog_until: Option<Tick>,
    /// The numbers of messages from it that are to be acknowledged once there is a stream to it.
    owed_acks: Vec<u64>,
    /// The member's last report about third members that this node cannot reach.
    pub(super) known: Vec<MemberGossip>,
}

impl Member {
    /// Whether messages of the member arrive here, and whether its replicas may be outdated.
    pub(crate) fn contact(&self) -> Contact {
        match (self.heard, self.silent_since, self.stale_since) {
            (None, _, _) => Contact::Unknown,
            (_, Some(since), _) => Contact::Silent(since),
            (_, None, Some(_)) => Contact::Resyncing,
            (_, None, None) => Contact::Current,
        }
    }

    /// Records that a digest of the member matched the replicas here. That ends
    /// [`Contact::Resyncing`], unless the digest may have waited in the socket during a pause.
    pub(crate) fn mark_replicas_verified(&mut self, now: Tick) {
        self.replicas_verified = Some(now);
        if self.backlog_until.is_none() {
            self.stale_since = None;
        }
    }

    /// Whether both directions are broken: the stream to the member cannot be opened, and no
    /// messages arrive from it.
    pub(crate) fn is_unreachable(&self) -> bool {
        matches!(
            self.progress.link,
            StreamState::Rejected | StreamState::Failed
        ) && !self.contact().is_receiving()
    }

    /// Whether nothing has arrived from the member for longer than a tombstone is kept. Such a
    /// member has missed removals that are forgotten anyway, so waiting for it protects nothing.
    /// Anti-entropy repairs it if it returns.
    pub(crate) fn is_long_gone(&self, now: Tick) -> bool {
        self.silent_for(now)
            .is_some_and(|silence| silence >= limits::TOMBSTONE_MILLIS)
    }

    /// For how long this node has missed the member. `None` while its messages arrive.
    pub(crate) fn silent_for(&self, now: Tick) -> Option<Millis> {
        match self.contact() {
            Contact::Silent(since) => Some(now.since(since)),
            Contact::Unknown => Some(now.since(self.absent_since.unwrap_or(now))),
            Contact::Resyncing | Contact::Current => None,
        }
    }

    /// The member's report of its health. `None` while it is silent, since the report is outdated.
    pub(crate) fn health(&self) -> Option<&HealthReport> {
        if self.contact().is_receiving() {
            self.health.as_ref()
        } else {
            None
        }
    }

    /// Whether this node should relay the changes of `node` to the member, because the member does
    /// not receive them directly.
    pub(crate) fn needs_relay_of(&self, node: NodeId) -> bool {
        self.reports_silent.contains(&node) || self.progress.requests_relay_of(node)
    }

    /// Queues the acknowledgement of the member's sync message `number`, to be sent once there is a
    /// stream to it. If the queue is full, the oldest one is dropped.
    pub(crate) fn acknowledge(&mut self, number: u64) {
        // It has no more than so many in flight, and has given up older ones.
        if self.owed_acks.len() == limits::SYNCS_IN_FLIGHT {
            self.owed_acks.remove(0);
        }
        self.owed_acks.push(number);
    }

    /// Sets the state and the phase that readers will see. Returns [`Transition::Returned`] if the
    /// member is no longer down.
    pub(super) fn set_status(&mut self, state: MemberState, phase: Phase) -> Option<Transition> {
        let returned = self.peer.state == MemberState::Down && state != MemberState::Down;
        self.peer.state = state;
        self.peer.phase = phase;
        self.peer
            .incarnation
            .filter(|_| returned)
            .map(Transition::Returned)
    }

    /// When the member, which has been silent `since` then, is down even without a majority.
    fn give_up_at(&self, since: Tick) -> Tick {
        since.max(self.witnessed_at.unwrap_or(since)) + ALONE_MILLIS
    }

    /// The earliest time at which the member becomes suspect or down, or must be sent something.
    fn next_due(&self, settings: &MemberSettings) -> Option<Tick> {
        let silence = match self.silent_since {
            _ if self.peer.state == MemberState::Down => None,
            Some(since) => Some(self.give_up_at(since)),
            None => self.heard.map(|at| at + settings.suspect),
        };
        let ack =
            (self.progress.is_linked() && !self.owed_acks.is_empty()).then_some(Tick::default());
        [silence, ack, self.progress.next_due()]
            .into_iter()
            .flatten()
            .min()
    }
}

/// All other members: the failure detector, and the replication progress of each.
#[derive(Debug)]
pub(crate) struct Members {
    settings: MemberSettings,
    cluster: Arc<Cluster>,
    /// Whether this node loads, serves or leaves. Readers see a change after
    /// [`Members::update_cluster_view`].
    pub phase: Phase,
    /// Whether this node counts towards majorities.
    suffrage: Suffrage,
    /// The report that the heartbeats of this node carry.
    health: Option<HealthReport>,
    /// The wait after a restore, which the heartbeats of all members carry.
    pub registration_wait: RegistrationWait,
    /// The clock that this node shares with them.
    pub clock: SteadyClock,
    /// The members, in the order in which this node learned of them.
    pub all: Vec<Member>,
    /// The changes of liveness that Distro has not applied yet.
    pub(crate) transitions: Vec<Transition>,
    /// Messages to new members have numbers above this one. A new member may have been one before,
    /// and a late answer to an old message must not count for a new one.
    last_number: u64,
}

impl Members {
    /// The members at the start of a node. A single node serves at once. A node that has `peers` or
    /// `joins` a cluster begins by loading. All count as voters until [`Self::set_member_list`]
    /// says otherwise.
    pub(crate) fn new(
        settings: MemberSettings,
        this: Incarnation,
        address: CompactString,
        peers: &[CompactString],
        joins: bool,
    ) -> Self {
        let phase = if peers.is_empty() && !joins {
            Phase::Serving
        } else {
            Phase::Loading
        };
        let suffrage = Suffrage::Voter;
        let cluster = Arc::new(Cluster {
            this,
            address,
            phase,
            suffrage,
            peers: Vec::new(),
        });

        let clock = SteadyClock::proposed(this.since);
        let mut members = Self {
            settings,
            cluster,
            phase,
            suffrage,
            health: None,
            registration_wait: RegistrationWait::default(),
            clock,
            all: Vec::new(),
            transitions: Vec::new(),
            last_number: 0,
        };

        for address in peers.iter().cloned() {
            members.add(address, Suffrage::Voter);
        }
        members.update_cluster_view();
        members
    }

    /// Appends a member that has not been heard yet. Does not check for duplicates, or publish the
    /// change.
    fn add(&mut self, address: CompactString, suffrage: Suffrage) {
        let progress = Progress::new(self.settings.sync_window, self.last_number);
        self.all.push(Member {
            peer: Peer {
                suffrage,
                ..Peer::from_address(address)
            },
            progress,
            ..Member::default()
        });
    }

    /// Replaces the list of members. `addresses` may include this node. A removed member counts as
    /// dead, and its recent changes are relayed to the others. `time` is hybrid time.
    pub(crate) fn set_member_list(
        &mut self,
        mut addresses: BTreeMap<CompactString, Suffrage>,
        time: Millis,
    ) {
        // Each known address is taken out of `addresses`, so that only the new members remain.
        if let Some(suffrage) = addresses.remove(&self.cluster.address) {
            self.suffrage = suffrage;
        }
        let removed: Vec<Member> = self
            .all
            .extract_if(.., |member| {
                !addresses.contains_key(&member.peer.listed_address)
            })
            .collect();
        for Member { peer, .. } in &mut self.all {
            if let Some(suffrage) = addresses.remove(&peer.listed_address) {
                peer.suffrage = suffrage;
            }
        }

        for member in removed {
            // If the member is added again, a late answer must not count for a new message.
            self.last_number = self.last_number.max(member.progress.highest_number() + 1);
            let Some(incarnation) = member.peer.incarnation else {
                continue;
            };
            self.transitions.push(Transition::Confirmed(incarnation));
            // Its last changes may have reached only this node.
            for other in &mut self.all {
                other
                    .progress
                    .start_scan(Some(incarnation.node), relay_start(time));
            }
        }

        for (address, suffrage) in addresses {
            self.add(address, suffrage);
        }
    }

    /// Whether another member has more members than this node. A node starts with the list from its
    /// settings, which lacks the non-voters and all others that have joined later.
    pub(crate) fn is_list_incomplete(&self) -> bool {
        self.all.iter().any(|member| {
            member.contact().is_receiving() && member.peer_count > Some(self.all.len() as u32)
        })
    }

    /// Whether this node has never had another member since its start. Then nobody has replicas,
    /// and it needs no tombstones.
    pub(crate) fn is_alone(&self) -> bool {
        self.all.is_empty() && self.last_number == 0
    }

    /// The view of the cluster that readers see, as of the last [`Members::update_cluster_view`].
    pub(crate) fn cluster(&self) -> &Arc<Cluster> {
        &self.cluster
    }

    /// Whether a client that lost `owner` may have turned to another member, without this node
    /// knowing the result. Its lease is then extended. That is so if this node lacks the changes of
    /// that member, or has lost that member less than the `lease` of the client ago.
    pub(crate) fn may_have_successor(&self, now: Tick, owner: Incarnation, lease: Millis) -> bool {
        let mut others = self
            .all
            .iter()
            .filter(|member| member.peer.incarnation != Some(owner));
        others.any(|member| {
            let lost_at = member.silent_since.or(member.last_lost_at);
            let was_lost_recently = lost_at
                .is_some_and(|at| now.since(at) < self.settings.suspect.saturating_add(lease));
            let lacks_changes = match member.contact() {
                Contact::Unknown | Contact::Silent(_) => false,
                Contact::Resyncing => true,
                Contact::Current => member.replicas_verified.is_none(),
            };
            was_lost_recently || (lacks_changes && member.peer.phase == Phase::Serving)
        })
    }

    /// Whether the contact with all members is [`Contact::Current`]. Then this node has their
    /// changes and follows their clocks.
    pub(crate) fn are_all_current(&self) -> bool {
        self.all
            .iter()
            .all(|member| member.contact() == Contact::Current)
    }

    /// Whether a member is silent without refusing connections. Heartbeats of HTTP clients may be
    /// stuck at that member, so their instances get more time before they expire.
    ///
    /// The last known phase of the member does not count. It may have restarted and begun to serve
    /// since, or this node may have started after it fell silent.
    pub(crate) fn has_silent_member(&self, now: Tick) -> bool {
        self.all.iter().any(|member| match member.contact() {
            Contact::Silent(_) => member.progress.link != StreamState::Rejected,
            // With an open stream, its first message is on its way.
            Contact::Unknown => {
                member.progress.link == StreamState::Failed
                    && member.silent_for(now) >= Some(self.settings.suspect)
            }
            Contact::Resyncing | Contact::Current => false,
        })
    }

    /// Whether nothing arrives from more than half of all nodes. The Go SDK tries only two of three
    /// addresses, or three of five, so it then loses heartbeats even if those nodes reject at once.
    pub(crate) fn are_most_absent(&self) -> bool {
        let absent = self
            .all
            .iter()
            .filter(|member| !member.contact().is_receiving());
        2 * absent.count() > self.all.len() + 1
    }

    /// Whether all members serve, and each receives the messages of all others. Only then may
    /// tombstones be forgotten early. Members that are long gone here, and that no other member
    /// hears, do not count.
    pub(crate) fn is_fully_connected(&self, now: Tick) -> bool {
        // The ids of the members that are long gone. `None` for one that this node never heard.
        let gone: Vec<Option<NodeId>> = self
            .all
            .iter()
            .filter(|member| member.is_long_gone(now))
            .map(|member| member.peer.id())
            .collect();

        for member in &self.all {
            if member.is_long_gone(now) {
                continue;
            }
            if member.contact() != Contact::Current
                || member.peer.phase != Phase::Serving
                || member.suspects_this_node
            {
                return false;
            }

            if !self.misses_exactly(member, &gone) {
                return false;
            }
        }
        true
    }

    /// Whether `member` misses all the nodes in `gone`, and no others.
    fn misses_exactly(&self, member: &Member, gone: &[Option<NodeId>]) -> bool {
        // The member may remember an id that this node never learned. So any unknown id passes for
        // that of a gone node without one.
        let has_gone_without_id = gone.contains(&None);
        let misses_only_gone = member.reports_silent.iter().all(|node| {
            gone.contains(&Some(*node)) || (has_gone_without_id && self.is_unknown(*node))
        });
        let misses_all_gone = gone
            .iter()
            .flatten()
            .all(|node| member.needs_relay_of(*node));
        misses_only_gone && misses_all_gone
    }

    /// Whether a client that subscribed at `subscribed` may have come from a member that is still
    /// absent. This node does not know how far the clock of such a member is ahead. Clients leave a
    /// lost member within [`ALONE_MILLIS`], so a member that was lost longer before the
    /// subscription does not count.
    pub(crate) fn may_have_come_from_absent(&self, subscribed: Tick) -> bool {
        let mut absences = self.all.iter().filter_map(|member| member.absent_since);
        absences.any(|since| (since..since + ALONE_MILLIS).contains(&subscribed))
    }

    /// Whether messages of an incarnation arrive here, and whether its replicas may be outdated.
    /// None if it is not the current incarnation of another member.
    pub(crate) fn contact(&self, incarnation: Incarnation) -> Option<Contact> {
        self.with_incarnation(incarnation).map(Member::contact)
    }

    /// The milliseconds since a majority of the voters last found an incarnation silent. `None` if
    /// that has never happened.
    pub(crate) fn since_confirmed_down(&self, now: Tick, member: Incarnation) -> Option<Millis> {
        Some(now.since(self.with_incarnation(member)?.confirmed_down_at?))
    }

    /// Whether `incarnation` is a member, and its link is broken or its contact is not current.
    pub(crate) fn is_out_of_contact(&self, incarnation: Incarnation) -> bool {
        self.with_incarnation(incarnation).is_some_and(|member| {
            !member.progress.is_linked() || member.contact() != Contact::Current
        })
    }

    fn with_incarnation(&self, incarnation: Incarnation) -> Option<&Member> {
        self.all
            .iter()
            .find(|member| member.peer.incarnation == Some(incarnation))
    }

    /// The incarnations that can be expected to send their publications to a starting node
    /// themselves, so that this node need not relay them.
    ///
    /// If this node was itself cut off or paused, a missing stream says nothing about the member,
    /// and the replicas here may be outdated.
    pub(crate) fn direct_senders(&self) -> Vec<Incarnation> {
        let was_away =
            |member: &Member| member.suspects_this_node || member.contact() == Contact::Resyncing;
        let up = self.all.iter().filter(|member| {
            member.contact().is_receiving() && (member.progress.is_linked() || was_away(member))
        });
        up.filter(|member| member.peer.phase != Phase::Leaving)
            .filter_map(|member| member.peer.incarnation)
            .collect()
    }

    /// Replaces the [`Cluster`] view if anything has changed. Returns the previous view in that
    /// case.
    pub(crate) fn update_cluster_view(&mut self) -> Option<Arc<Cluster>> {
        let peers = || self.all.iter().map(|member| &member.peer);
        if self.phase == self.cluster.phase
            && self.suffrage == self.cluster.suffrage
            && peers().eq(&self.cluster.peers)
        {
            return None;
        }
        let Cluster { this, address, .. } = &*self.cluster;
        let cluster = Cluster {
            this: *this,
            address: address.clone(),
            phase: self.phase,
            suffrage: self.suffrage,
            peers: peers().cloned().collect(),
        };
        Some(std::mem::replace(&mut self.cluster, Arc::new(cluster)))
    }

    /// The member with this node id.
    pub(crate) fn get_mut(&mut self, node: NodeId) -> Option<&mut Member> {
        self.all
            .iter_mut()
            .find(|member| member.peer.id() == Some(node))
    }

    /// The index of the member that identifies itself as `from` at `address`. None if the sender is
    /// no member, has the id of this node, is an earlier incarnation of a member, or runs on a copy
    /// of the directory of a member.
    pub(super) fn find(&self, address: &str, from: Incarnation) -> Option<usize> {
        let known = self
            .all
            .iter()
            .position(|member| member.peer.id() == Some(from.node));
        let index = known.or_else(|| {
            self.all
                .iter()
                .position(|member| member.peer.listed_address == address)
        })?;
        let known = self.all[index].peer.incarnation;
        let is_earlier =
            known.is_some_and(|known| known.node == from.node && from.since < known.since);
        // A copy has the id of the member and a later start, like the member after a restart.
        let is_copy = known != Some(from) && self.all[index].peer.listed_address != address;
        (from.node != self.cluster.this.node && !is_earlier && !is_copy).then_some(index)
    }

    /// Finds the member that identifies itself as `from` at `address`, and stores both. A new
    /// incarnation resets what is known of the member. None if [`Self::find`] rejects the sender.
    pub(crate) fn identify(&mut self, address: &str, from: Incarnation) -> Option<&mut Member> {
        let index = self.find(address, from)?;
        // A member may call itself by another name, but not by one that is in use.
        let is_taken = self.all.iter().any(|other| other.peer.address == address);
        let member = &mut self.all[index];
        if !is_taken {
            member.peer.address = address.into();
        }

        // A new incarnation ends the previous one, and nothing is known of its liveness yet.
        if member.peer.incarnation != Some(from) {
            self.transitions
                .extend(member.peer.incarnation.map(Transition::Replaced));
            let listed_address = member.peer.listed_address.clone();
            let address = member.peer.address.clone();
            let peer = Peer {
                address,
                incarnation: Some(from),
                suffrage: member.peer.suffrage,
                ..Peer::from_address(listed_address)
            };
            let progress = std::mem::take(&mut member.progress);
            *member = Member {
                peer,
                progress,
                absent_since: member.absent_since,
                last_lost_at: member.heard,
                ..Member::default()
            };
        }
        Some(member)
    }

    /// Records that a message of a member has arrived, which ends its silence. A `heartbeat` also
    /// updates the steady clock, the member's phase and its reports about other nodes. `time` is
    /// hybrid time.
    pub(crate) fn record_message(
        &mut self,
        now: Now,
        time: Millis,
        from: NodeId,
        heartbeat: Option<&Heartbeat>,
    ) {
        if let Some(heartbeat) = heartbeat {
            self.merge_steady_clock(now.tick, heartbeat);
        }

        let Some(index) = self
            .all
            .iter()
            .position(|member| member.peer.id() == Some(from))
        else {
            return;
        };

        // An incarnation that was known only from the reports of others has never been lost.
        let member = &mut self.all[index];
        if member.peer_count.is_some() {
            member.last_lost_at = member.silent_since.or(member.last_lost_at);
        }

        if let Some(heartbeat) = heartbeat {
            self.record_reports(now, time, index, heartbeat);
        }

        self.end_silence(now, index, heartbeat);

        if let Some(heartbeat) = heartbeat {
            self.learn_incarnations_from_gossip(now.tick, &heartbeat.known);
        }
    }

    /// Merges the steady time of a heartbeat into this node's clock. The time of a serving node
    /// wins over that of a starting one, so the clock is first told whether this node has loaded.
    fn merge_steady_clock(&mut self, now: Tick, heartbeat: &Heartbeat) {
        if self.phase != Phase::Loading {
            self.clock.start_serving();
        }
        let sender_serves = heartbeat.phase == Phase::Serving;
        self.clock.merge(now, heartbeat.steady, sender_serves);
    }

    /// Updates the state and the phase of the member at `index`, from which a message has arrived.
    fn end_silence(&mut self, now: Now, index: usize, heartbeat: Option<&Heartbeat>) {
        // The replicas stay stale from when the silence began.
        let member = &mut self.all[index];
        member.stale_since = member.stale_since.or(member.silent_since);
        member.heard = Some(now.tick);
        member.silent_since = None;

        // The phase never goes back, because a heartbeat may have been overtaken.
        let previous_phase = member.peer.phase;
        let phase = match heartbeat {
            Some(heartbeat) => previous_phase.max(heartbeat.phase),
            None => previous_phase,
        };
        // A member that does not receive this node's messages stays suspect, so that no writes are
        // forwarded to it.
        let state = if member.suspects_this_node {
            MemberState::Suspect
        } else {
            MemberState::Up
        };
        self.transitions.extend(member.set_status(state, phase));
        if phase == Phase::Leaving && previous_phase != Phase::Leaving {
            self.transitions
                .extend(member.peer.incarnation.map(Transition::Leaving));
        }
    }

    /// Stores what the member at `index` reports in a heartbeat, and starts the relays that it
    /// needs. `time` is hybrid time.
    fn record_reports(&mut self, now: Now, time: Millis, index: usize, heartbeat: &Heartbeat) {
        self.registration_wait.follow(now.tick, heartbeat);

        // The member asks for the data of the nodes that it has never heard and cannot reach.
        let relay_requests = self.known_incarnations(&heartbeat.lacks);
        let member = &mut self.all[index];

        // A heartbeat from after this node's pause shows that the messages before it are all read.
        if let Some(resumed) = member.backlog_until
            && heartbeat.steady + limits::STEADY_SKEW_MILLIS >= self.clock.at(resumed)
        {
            member.backlog_until = None;
        }

        // The member may lack the recent changes of the nodes that it has just lost.
        let mut reports_silent = BTreeSet::new();
        reports_silent.extend(heartbeat.missed.iter().copied());
        let is_first_report = member.peer_count.is_none();
        for node in reports_silent.difference(&member.reports_silent) {
            // Go back further if an earlier outage had already left its replicas incomplete. A
            // first report does not tell when the silence began.
            let since = if is_first_report {
                HybridTime::default()
            } else {
                relay_start(time.saturating_sub(heartbeat.stale_for))
            };
            member.progress.start_scan(Some(*node), since);
        }
        member.reports_silent = reports_silent;
        member.progress.set_relay_requests(now.tick, relay_requests);

        member.suspects_this_node = heartbeat.receiver_state != MemberState::Up;
        member.peer.skewed = now.wall.abs_diff(heartbeat.wall) > self.settings.skew;
        member.known = heartbeat.known.clone();
        member.peer_count = Some(heartbeat.peer_count);
        member.health = heartbeat.health.as_deref().cloned();
        member.peer.lacks_data = matches!(&member.health, Some(report) if !report.is_recovered);
    }

    /// Marks members as suspect when they have been silent for too long. Marks them as down, and
    /// queues a [`Transition`], when a majority of the voters finds them silent, or after
    /// [`ALONE_MILLIS`]. A member that another one reaches is down only by such a majority.
    pub(crate) fn poll(&mut self, now: Tick) {
        // Find all silent members first, because their last reports must not count as votes.
        for member in &mut self.all {
            if let Some(heard) = member.heard
                && now.since(heard) >= self.settings.suspect
            {
                member.silent_since.get_or_insert(heard);
            }
            if member.contact() == Contact::Current {
                member.absent_since = None;
            } else {
                member.absent_since.get_or_insert(now);
            }
        }

        for index in 0..self.all.len() {
            let member = &self.all[index];
            let Some(since) = member.silent_since else {
                continue;
            };

            let is_silent_for_majority = self.is_silent_for_majority(member);
            let is_alive = !is_silent_for_majority && self.is_reachable_for_others(member);
            let member = &mut self.all[index];
            if is_silent_for_majority {
                member.confirmed_down_at = Some(now);
            }
            if is_alive {
                member.witnessed_at = Some(now);
                let phase = member.peer.phase;
                self.transitions
                    .extend(member.set_status(MemberState::Suspect, phase));
                continue;
            }
            if member.peer.state == MemberState::Down {
                continue;
            }
            if !is_silent_for_majority && now < member.give_up_at(since) {
                member.peer.state = MemberState::Suspect;
                continue;
            }

            member.peer.state = MemberState::Down;
            member.replicas_verified = None;
            let transition = if is_silent_for_majority {
                Transition::Confirmed
            } else {
                Transition::GivenUp
            };
            self.transitions
                .extend(member.peer.incarnation.map(transition));
        }
    }

    /// Whether a majority of the voters finds `member` silent, as this node does. It counts this
    /// node if that votes, and the reports of voters that are not silent themselves. So non-voters
    /// neither help nor hinder a verdict.
    fn is_silent_for_majority(&self, member: &Member) -> bool {
        let reports_silent = |other: &Member| {
            other.contact().is_receiving()
                && member
                    .peer
                    .id()
                    .is_some_and(|id| other.reports_silent.contains(&id))
        };
        let others = self
            .all
            .iter()
            .map(|other| (other.peer.suffrage, reports_silent(other)));
        is_majority(others.chain([(self.suffrage, true)]))
    }

    /// The earliest time at which any member becomes suspect or down, or must be sent something.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        self.all
            .iter()
            .filter_map(|member| member.next_due(&self.settings))
            .min()
    }

    /// When this node must next send a heartbeat. `None` if no stream to a member is open.
    pub(crate) fn next_heartbeat(&self) -> Option<Tick> {
        let linked = self.all.iter().filter(|member| member.progress.is_linked());
        linked.map(|member| member.progress.next_heartbeat).min()
    }

    /// Restarts the timeouts of all members after a pause of `by` milliseconds, and discards their
    /// outdated reports. The members are [`Contact::Resyncing`] until their digests match.
    pub(crate) fn resume_after_pause(&mut self, now: Tick, by: Millis) {
        for member in &mut self.all {
            member.stale_since = member.stale_since.or(member.heard);
            member.heard = member.heard.map(|_| now);
            member.silent_since = None;
            member.reports_silent.clear();
            member.absent_since.get_or_insert(now);
            member.backlog_until = Some(now);
            member.progress.resume_after_pause(now, by);
        }
    }

    /// Takes the due heartbeats and the queued acknowledgements of all members with an open stream,
    /// each with its receiver, and schedules the next heartbeats. `time` is hybrid time, and
    /// `status_digest` the digest of all health statuses.
    pub(crate) fn due_heartbeats_and_acks(
        &mut self,
        now: Now,
        time: Millis,
        status_digest: u64,
    ) -> Vec<(NodeId, Message)> {
        let mut due = Vec::new();
        for index in 0..self.all.len() {
            let member = &mut self.all[index];
            let Some(to) = member.progress.receiver() else {
                continue;
            };

            if member.progress.next_heartbeat <= now.tick {
                member.progress.next_heartbeat = now.tick + self.settings.heartbeat;
                let heartbeat = self.heartbeat(&self.all[index], now, time, status_digest);
                due.push((to, Message::Heartbeat(heartbeat)));
            }

            // Acks follow the heartbeat: a starting node that gets a message from this node must
            // already know whether this node serves.
            for number in self.all[index].owed_acks.drain(..) {
                due.push((to, Message::SyncTaken { number }));
            }
        }
        due
    }

    /// Builds the heartbeat for one member: this node's clocks and phase, and its view of the other
    /// members.
    pub(super) fn heartbeat(
        &self,
        to: &Member,
        now: Now,
        time: Millis,
        status_digest: u64,
    ) -> Heartbeat {
        let receiver_state = match to.peer.state {
            MemberState::Down => MemberState::Down,
            _ if to.contact().is_receiving() => MemberState::Up,
            _ => MemberState::Suspect,
        };
        let silent = self
            .all
            .iter()
            .filter(|member| member.contact().is_silent());
        let stale_since = silent.clone().filter_map(|member| member.stale_since).min();

        Heartbeat {
            time,
            steady: self.clock.at(now.tick),
            wall: now.wall,
            phase: self.phase,
            missed: silent.filter_map(|member| member.peer.id()).collect(),
            stale_for: stale_since.map_or(0, |since| now.tick.since(since)),
            peer_count: self.all.len() as u32,
            registration_wait: self.registration_wait.left(now.tick),
            health: self.health.clone().map(Box::new),
            receiver_state,
            lacks: self.relay_requests(),
            known: self.gossip_for(to),
            status_digest,
        }
    }

    /// Replaces the report in this node's heartbeats. A change is sent at once, unless only the
    /// applied index has changed.
    pub(crate) fn set_health(&mut self, now: Tick, report: HealthReport) {
        if let Some(previous) = &mut self.health {
            previous.applied = report.applied;
        }
        if self.health.as_ref() != Some(&report) {
            self.health = Some(report);
            self.hurry_heartbeats(now);
        }
    }

    /// The main addresses of the third members that `member` does not hear. Empty while `member`
    /// is silent itself.
    pub(crate) fn unreachable_from(&self, member: &Member) -> Vec<CompactString> {
        if !member.contact().is_receiving() {
            return Vec::new();
        }

        let mut missed = member.reports_silent.clone();
        let requests = member.progress.relay_requests.iter();
        missed.extend(requests.filter_map(|request| Some(request.incarnation?.node)));
        missed
            .into_iter()
            .filter_map(|id| self.all.iter().find(|other| other.peer.id() == Some(id)))
            .map(|other| other.peer.address.clone())
            .collect()
    }

    /// Makes the heartbeats to all members due at once, to spread a change without delay.
    pub(crate) fn hurry_heartbeats(&mut self, now: Tick) {
        for member in &mut self.all {
            member.progress.next_heartbeat = member.progress.next_heartbeat.min(now);
        }
    }

    /// Schedules the current state of a publication or its tombstone to be sent to all members. A
    /// later poll sends it, and further changes until then merge into the same task.
    pub(crate) fn schedule_sync(&mut self, now: Tick, record: RecordNo) {
        for member in &mut self.all {
            member.progress.schedule_sync(now, record);
        }
    }

    /// Cancels the scheduled sending of a record to all members, because the record is forgotten or
    /// its owner sends a newer state itself. Messages in flight are not affected.
    pub(crate) fn cancel_sync(&mut self, record: RecordNo) {
        for member in &mut self.all {
            member.progress.cancel_sync(record);
        }
    }

    /// Whether this node may stop: all connected members have acknowledged its publications, and
    /// know that it leaves.
    pub(crate) fn have_acknowledged_leave(&self) -> bool {
        self.all
            .iter()
            .filter(|member| member.progress.is_linked())
            .all(|member| member.progress.has_acknowledged_leave())
    }

    /// Panics if two members share an id or an address, if one has this node's id, or if its
    /// progress is inconsistent.
    pub(crate) fn assert_invariants(&self) {
        for (index, Member { peer, progress, .. }) in self.all.iter().enumerate() {
            let is_other = |other: &Member| {
                other.peer.listed_address != peer.listed_address
                    && (other.peer.id() != peer.id() || peer.id().is_none())
            };
            assert!(
                self.all[..index].iter().all(is_other),
                "{peer:?} is one member"
            );
            assert_ne!(
                peer.id(),
                Some(self.cluster.this.node),
                "{peer:?} is another node"
            );
            progress.assert_invariants();
        }
    }
}

/// The time from which changes are relayed to a member that lost contact with their owner at
/// `time`. It is a little earlier, because the last messages may be lost.
fn relay_start(time: Millis) -> HybridTime {
    HybridTime::at(time.saturating_sub(limits::RECENT_MILLIS))
}

#[cfg(test)]
mod tests;
