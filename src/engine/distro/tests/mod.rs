//! Unit tests of sync tasks, versions, tombstones and the comparison of states.

mod ownership;
mod verify;

use roster_model::{
    Attributes, ClientId, HybridTime, Instance, Millis, NodeId, Now, Publication, Published,
    ServiceKey,
};
use roster_wire::peer::{Bucket, BucketContents, MemberState, Message, Phase};

use super::*;
use crate::{
    membership::{Member, MemberSettings, Transition},
    registry::RegistryLimits,
    test_support::newest_publication,
};

const WINDOW: Millis = MemberSettings::DEFAULT.sync_window;

/// The incarnations in these tests. Node 1 is under test. Nodes 2 and 3 are its members with the
/// indexes 0 and 1.
pub(super) const OWN: Incarnation = incarnation(1);
pub(super) const OTHER: Incarnation = incarnation(2);
pub(super) const THIRD: Incarnation = incarnation(3);

pub(super) const fn incarnation(node: u128) -> Incarnation {
    Incarnation {
        node: NodeId(node),
        since: 1,
    }
}

fn key(name: &str) -> ServiceKey {
    ServiceKey::new("", "", name).expect("legal")
}

pub(super) fn instances(ports: impl IntoIterator<Item = u16>) -> Published {
    let instance = |port| Instance {
        ip: "10.0.0.1".into(),
        port,
        ..Instance::default()
    };
    Published::Batch(ports.into_iter().map(instance).collect())
}

/// The id of a client's publication for `s`, the only service of these tests.
pub(super) fn of(client: &str) -> PublicationId {
    PublicationId {
        client: client.into(),
        service: Arc::new(key("s")),
    }
}

/// The state in which the client `id` publishes this port, as `owner` would send it. Port 0 makes a
/// removal.
pub(super) fn state_of(id: &str, time: u64, owner: Incarnation, port: u16) -> PublicationState {
    let publication = Publication {
        published: HybridTime(time),
        rank: SteadyTime(0),
        beating: false,
        suspected_at: None,
        content: instances([port]),
    };
    PublicationState {
        id: of(id),
        version: Version {
            time: SteadyTime(time),
            heard: HybridTime(time),
            node: owner.node,
        },
        owner,
        lease: None,
        attributes: Attributes::default(),
        publication: (port != 0).then_some(publication),
        ended: None,
        successor: None,
    }
}

fn ports(state: &PublicationState) -> Vec<u16> {
    let all = state
        .publication
        .iter()
        .flat_map(|publication| publication.content.instances());
    all.map(|instance| instance.port).collect()
}

/// A client, and the ports it publishes.
type ClientPorts = (String, Vec<u16>);

/// A member list in which all of `others` are up and serve.
fn members(others: &[Incarnation]) -> Members {
    let address =
        |incarnation: &Incarnation| compact_str::format_compact!("n{}:1", incarnation.node.0);
    let addresses: Vec<_> = others.iter().map(address).collect();
    let mut members = Members::new(
        MemberSettings::DEFAULT,
        OWN,
        "own:1".into(),
        &addresses,
        false,
    );
    members.phase = Phase::Serving;
    for incarnation in others {
        let peer = &mut members
            .identify(&address(incarnation), *incarnation)
            .expect("a member")
            .peer;
        (peer.state, peer.phase) = (MemberState::Up, Phase::Serving);
    }
    members.update_cluster_view();
    members
}

/// The Distro state and the registry of one node. The test plays the other members.
pub(super) struct Side {
    pub(super) registry: Registry,
    pub(super) distro: Distro,
    pub(super) members: Members,
    pub(super) now: Tick,
    pub(super) given: HybridTime,
}

impl Side {
    /// A node whose two members are up, but have no stream yet.
    pub(super) fn new() -> Self {
        let registry = Registry::new(RegistryLimits {
            empty_service_retention: 60_000,
            encodings: 0,
            client: 64 << 20,
            metadata: 64 << 10,
        });
        let members = members(&[OTHER, THIRD]);
        Self {
            registry,
            distro: Distro::new(OWN, LeaseSettings::DEFAULT),
            members,
            now: Tick(1_000),
            given: HybridTime(1_000_000),
        }
    }

    /// A node with streams to both members, after the initial sync of its empty registry.
    pub(super) fn linked() -> Self {
        let mut side = Self::new();
        side.link(0);
        side.link(1);
        side.poll();
        side
    }

    pub(super) fn link(&mut self, index: usize) {
        self.link_to(index, [OTHER, THIRD][index]);
    }

    fn link_to(&mut self, index: usize, incarnation: Incarnation) {
        let now = self.now;
        self.member(index).progress.stream_opened(now, incarnation);
    }

    pub(super) fn unlink(&mut self, index: usize) {
        let now = self.now;
        self.member(index).progress.stream_closed(now, false);
    }

    /// The member with this index.
    pub(super) fn member(&mut self, index: usize) -> &mut Member {
        self.members.all.get_mut(index).expect("a member")
    }

    pub(super) fn taken(&mut self, index: usize, number: u64) {
        let now = self.now;
        self.member(index).progress.acknowledged(now, number);
    }

    /// The publications that this node requests from member 0, after it has received these bucket
    /// contents of `owner`.
    pub(super) fn find_wanted(
        &mut self,
        owner: Incarnation,
        at: HybridTime,
        buckets: &[BucketContents],
    ) -> Vec<(PublicationId, Option<Version>)> {
        let member = self.members.get_mut(OTHER.node).expect("a member");
        self.distro
            .find_wanted(self.now, member, owner, at, buckets)
    }

    pub(super) fn counts(&self) -> DistroCounts {
        self.distro.counts(&self.members)
    }

    fn next_due(&self) -> Option<Tick> {
        [self.distro.next_due(), self.members.next_due()]
            .into_iter()
            .flatten()
            .min()
    }

    pub(super) fn change<T>(&mut self, change: impl FnOnce(&mut Registry) -> T) -> T {
        self.registry.advance(self.now, HybridTime::default());
        change(&mut self.registry)
    }

    pub(super) fn publish(&mut self, id: &str, content: Published) {
        self.publish_unchecked(id, content);
        self.assert_invariants();
    }

    /// Skips the check of invariants, which reads all publications and is too slow for tests with
    /// many.
    fn publish_unchecked(&mut self, id: &str, content: Published) {
        let location = self.change(|registry| {
            registry.connect(&id.into(), Attributes::default());
            registry
                .register(&id.into(), &key("s"), newest_publication(content))
                .expect("not rejected")
        });
        let given = &mut self.given;
        self.distro.record_write(
            self.now,
            location,
            &self.registry,
            &mut self.members,
            |before| {
                *given = given.next().max(before.heard.next());
                before.after_write(SteadyTime(given.0), *given, OWN.node)
            },
        );
    }

    /// The digest of the publications of `owner` that this node has.
    pub(super) fn held(&self, owner: Incarnation) -> Box<[Bucket]> {
        self.distro.records.buckets(owner).into()
    }

    pub(super) fn disconnect(&mut self, id: &str) {
        let location = self.location(&of(id)).expect("published");
        self.change(|registry| registry.disconnect(&id.into()));
        self.distro
            .record_removal(self.now, location, &mut self.members, &Cause::Client, later);
        self.assert_invariants();
    }

    /// Merges a received state as a node does: applies it if it is newer. Returns the result of the
    /// comparison.
    pub(super) fn learn(&mut self, state: &PublicationState) -> StateComparison {
        let judgement = self.distro.compare_state(state, true, &self.registry);
        if judgement == StateComparison::Newer {
            let client = &state.id.client;
            let location = self.change(|registry| {
                registry.disconnect(client);
                state.publication.clone().map(|publication| {
                    registry.connect(client, state.attributes.clone());
                    registry.replicate(client, &key("s"), publication)
                })
            });
            self.distro.record_replica(
                self.now,
                state,
                location,
                &self.registry,
                &mut self.members,
            );
        }
        self.assert_invariants();
        judgement
    }

    fn location(&self, id: &PublicationId) -> Option<Location> {
        self.registry
            .find(&id.service)
            .zip(self.registry.client_no(&id.client))
    }

    /// Applies the transition of a member, both to the member list and to Distro.
    pub(super) fn note(&mut self, transition: Transition) {
        let (incarnation, state, phase) = match transition {
            Transition::Returned(incarnation) => (incarnation, MemberState::Up, Phase::Serving),
            Transition::Leaving(incarnation) => (incarnation, MemberState::Up, Phase::Leaving),
            Transition::Confirmed(incarnation)
            | Transition::GivenUp(incarnation)
            | Transition::Replaced(incarnation) => (incarnation, MemberState::Down, Phase::Serving),
        };
        let peer = &mut self
            .members
            .get_mut(incarnation.node)
            .expect("a member")
            .peer;
        (peer.state, peer.phase) = (state, phase);
        self.members.transitions.push(transition);
        self.distro
            .apply_transitions(self.now, &self.registry, &mut self.members);
    }

    pub(super) fn expire(&mut self) -> Vec<LeaseAction> {
        self.distro
            .expire(self.now, &self.registry, &mut self.members, later)
    }

    pub(super) fn assert_invariants(&self) {
        self.distro.assert_invariants(&self.registry);
        self.members.assert_invariants();
    }

    pub(super) fn poll(&mut self) -> Vec<(usize, Message)> {
        let mut out = Vec::new();
        self.members.due_heartbeats_and_acks(
            Now {
                tick: self.now,
                wall: 0,
            },
            0,
            0,
        );
        let time = || HybridTime(u64::MAX);
        self.distro.poll(
            self.now,
            &self.registry,
            &mut self.members,
            true,
            time,
            &mut out,
        );
        self.assert_invariants();
        let index = |node| {
            self.members
                .all
                .iter()
                .position(|member| member.peer.id() == Some(node))
                .expect("a member")
        };
        out.into_iter()
            .map(|(to, message)| (index(to), message))
            .collect()
    }

    /// Polls until no sync message is left. Returns those for one member: each with its number,
    /// clients and ports.
    pub(super) fn sent(&mut self, index: usize) -> Vec<(u64, Vec<ClientPorts>)> {
        let sync = |(to, message)| match message {
            Message::Sync { number, states } if to == index => {
                let shown = states
                    .iter()
                    .map(|state| (state.id.client.to_string(), ports(state)))
                    .collect();
                Some((number, shown))
            }
            _ => None,
        };
        let mut all = Vec::new();
        loop {
            let said = self.poll();
            if !said
                .iter()
                .any(|(_, message)| matches!(message, Message::Sync { .. }))
            {
                return all;
            }
            all.extend(said.into_iter().filter_map(sync));
        }
    }

    /// Sends all pending states to all members, and acknowledges them.
    pub(super) fn settle(&mut self) {
        for _ in 0..3 {
            for (index, message) in self.poll() {
                if let Message::Sync { number, .. } = message {
                    self.taken(index, number);
                }
            }
            self.now = self.now + WINDOW;
        }
    }

    /// Advances from deadline to deadline until `end`. Returns the lease actions, each with the
    /// time since the call.
    pub(super) fn expire_until(&mut self, end: Tick) -> Vec<(Millis, LeaseAction)> {
        let (mut found, began) = (Vec::new(), self.now);
        while let Some(due) = self.next_due().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            for due in self.expire() {
                if let LeaseAction::Gone(id, _) = &due {
                    self.change(|registry| registry.disconnect(&id.client));
                }
                found.push((self.now.since(began), due));
            }
            for (index, message) in self.poll() {
                if let Message::Sync { number, .. } = message {
                    self.taken(index, number);
                }
            }
        }
        self.now = end;
        found
    }
}

/// The next version that the node under test makes after `before`.
pub(super) fn later(before: Version) -> Version {
    before.after_write(SteadyTime(0), before.heard.next(), OWN.node)
}

pub(super) fn shown(id: &str, ports: &[u16]) -> ClientPorts {
    (id.to_owned(), ports.to_vec())
}

#[test]
fn only_a_newer_state_is_applied() {
    use StateComparison::{Known, Newer, Older, Ours};
    let mut side = Side::linked();
    assert_eq!(side.learn(&state_of("a", 5, OTHER, 1)), Newer);
    assert_eq!(side.learn(&state_of("a", 5, OTHER, 1)), Known);
    assert_eq!(side.learn(&state_of("a", 4, OTHER, 2)), Older);
    assert_eq!(
        side.learn(&state_of("a", 5, THIRD, 3)),
        Newer,
        "of one moment the greater node wins on all nodes"
    );
    assert_eq!(side.learn(&state_of("a", 5, OTHER, 1)), Older);
    assert_eq!(side.learn(&state_of("a", 6, OTHER, 0)), Newer);
    assert_eq!(
        side.learn(&state_of("a", 5, THIRD, 3)),
        Older,
        "gone is gone"
    );
    assert_eq!(
        side.learn(&state_of("a", 7, THIRD, 4)),
        Newer,
        "unless it is there again"
    );

    let spoilt = state_of("a", 7, THIRD, 5);
    assert_eq!(
        side.distro.compare_state(&spoilt, false, &side.registry),
        Known,
        "nobody but its owner"
    );
    assert_eq!(
        side.distro.compare_state(&spoilt, true, &side.registry),
        Newer,
        "corrects what has the same version"
    );

    side.publish("own", instances([1]));
    assert_eq!(
        side.learn(&state_of("own", u64::MAX, OTHER, 2)),
        Ours,
        "nobody else has its connection"
    );
    assert_eq!(
        side.learn(&state_of("b", 9, OWN, 2)),
        Ours,
        "of its own clients this node alone can tell"
    );
    assert_eq!(side.counts().taken, 4);
}

#[test]
fn a_member_that_holds_something_older_is_corrected() {
    let mut side = Side::linked();
    side.learn(&state_of("a", 5, THIRD, 1));
    side.distro.send_correction(
        side.now,
        side.members.get_mut(OTHER.node).expect("a member"),
        &of("a"),
    );
    assert_eq!(side.sent(0), [(1, vec![shown("a", &[1])])]);
    assert_eq!(side.counts().stale, 1);
}

#[test]
fn sync_tasks_merge_and_the_newest_state_is_sent() {
    let mut side = Side::linked();
    side.publish("a", instances([1]));
    assert_eq!(
        side.sent(0),
        [(1, vec![shown("a", &[1])])],
        "the first goes at once"
    );
    side.publish("a", instances([2]));
    side.publish("a", instances([3]));
    side.publish("b", instances([4]));
    side.disconnect("b");
    assert_eq!(
        side.counts().pending,
        2 * 3,
        "one flight and two marks for each"
    );
    assert_eq!(side.sent(0), []);
    side.now = side.now + WINDOW;
    assert_eq!(side.sent(0), [(2, vec![shown("a", &[3]), shown("b", &[])])]);
}

#[test]
fn a_newer_state_from_the_owner_cancels_pending_sync_tasks() {
    let mut side = Side::linked();
    side.publish("10.0.0.1:1#true", instances([1]));
    assert_eq!(
        side.learn(&state_of("10.0.0.1:1#true", u64::MAX, OTHER, 2)),
        StateComparison::Newer
    );
    assert_eq!((side.sent(1), side.counts().pending), (vec![], 0));
}

#[test]
fn messages_are_bounded_in_states_and_instances_and_number() {
    let mut side = Side::linked();
    for client in 0..600 {
        side.publish_unchecked(&format!("c{client:04}"), instances([1]));
    }
    let sizes: Vec<usize> = side
        .sent(0)
        .iter()
        .map(|(_, clients)| clients.len())
        .collect();
    assert_eq!(sizes, [256, 256, 88]);

    let mut side = Side::linked();
    for client in ["a", "b", "c"] {
        side.publish(client, instances(0..150));
    }
    let sizes: Vec<usize> = side
        .sent(0)
        .iter()
        .map(|(_, clients)| clients.len())
        .collect();
    assert_eq!(sizes, [2, 1], "begun below the bound, sent whole");

    let mut side = Side::linked();
    for client in 0..20 {
        side.publish_unchecked(&format!("c{client:02}"), instances(0..256));
    }
    assert_eq!(side.sent(0).len(), limits::SYNC_WEIGHT_IN_FLIGHT / 256);
    assert_eq!(side.sent(0), []);
    side.taken(0, 3);
    side.taken(0, 3);
    let numbers: Vec<u64> = side.sent(0).into_iter().map(|(number, _)| number).collect();
    assert_eq!(numbers, [5], "one was taken, one may go");
}

#[test]
fn unacknowledged_states_are_resent_with_backoff() {
    let mut side = Side::linked();
    side.publish("a", instances([1]));
    let mut times = Vec::new();
    while times.len() < 8 {
        if !side.sent(0).is_empty() {
            times.push(side.now);
        }
        side.now = side.next_due().expect("something is").max(side.now + 1);
    }
    let pauses: Vec<Millis> = times
        .windows(2)
        .map(|pair| pair[1].since(pair[0]))
        .collect();
    assert_eq!(
        pauses,
        [4_000, 5_000, 7_000, 11_000, 19_000, 33_000, 33_000],
        "3 s for the ack, then 1 to 30 s"
    );

    side.publish("a", instances([8]));
    side.now = side.now + 33_000;
    side.poll();
    side.now = side.now + 30_000;
    let (number, clients) = side.sent(0).pop().expect("sent");
    assert_eq!(
        clients,
        [shown("a", &[8])],
        "and what is sent is the newest"
    );
    side.taken(0, number - 1);
    assert_eq!(
        side.member(0).progress.behind(),
        1,
        "a late ack says nothing of it"
    );
    side.taken(0, number);
    assert_eq!(side.member(0).progress.behind(), 0);
    side.publish("a", instances([9]));
    side.now = side.now + WINDOW;
    assert_eq!(side.sent(0).len(), 1, "an ack ends the pauses");
}

#[test]
fn states_in_flight_are_resent_after_a_stream_ends() {
    let mut side = Side::linked();
    side.publish("a", instances([1]));
    side.publish("b", instances([1]));
    assert_eq!(side.sent(0).len(), 1);
    side.unlink(0);
    for port in 2..100 {
        side.publish("a", instances([port]));
    }
    assert_eq!(
        side.member(0).progress.behind(),
        2,
        "one mark a publication"
    );
    side.now = side.now + 60_000;
    assert_eq!(side.sent(0), []);
    side.link(0);
    assert_eq!(
        side.sent(0),
        [(2, vec![shown("a", &[99]), shown("b", &[1])])]
    );
}

#[test]
fn a_new_incarnation_receives_own_and_ownerless_publications() {
    let mut side = Side::new();
    side.publish("own", instances([1]));
    side.learn(&state_of("thirds", 5, THIRD, 2));
    side.learn(&state_of("nobodys", 5, incarnation(9), 3));
    side.member(1).heard = Some(side.now);
    side.link(1);
    side.link(0);
    assert_eq!(
        side.sent(0),
        [(1, vec![shown("own", &[1]), shown("nobodys", &[3])])]
    );
    side.taken(0, 1);
    side.unlink(0);
    side.link(0);
    assert_eq!(side.sent(0), [], "the same incarnation knows it");
    side.unlink(1);
    side.link_to(0, Incarnation { since: 2, ..OTHER });
    assert_eq!(side.sent(0)[0].1.len(), 3, "the third may be dead");
}

#[test]
fn a_tombstone_is_kept_until_all_members_have_it() {
    let mut side = Side::linked();
    side.publish("a", instances([1]));
    side.settle();
    side.unlink(1);
    side.disconnect("a");
    let dead = side.now;
    let version = side
        .distro
        .records
        .get(side.distro.records.find(&of("a")).expect("kept"))
        .version();
    assert_eq!(
        side.distro.compare_state(
            &state_of("a", version.time.0 - 1, OTHER, 1),
            true,
            &side.registry
        ),
        StateComparison::Older
    );
    side.expire_until(dead + 3 * limits::TOMBSTONE_MILLIS);
    assert_eq!(side.counts().tombstones, 1, "a member was not told");
    side.link(1);
    side.expire_until(side.now + limits::TOMBSTONE_MILLIS);
    assert_eq!((side.counts().tombstones, side.counts().records), (0, 0));
}

#[test]
fn a_node_alone_needs_no_tombstones() {
    let mut side = Side::new();
    (side.distro, side.members) = (Distro::new(OWN, LeaseSettings::DEFAULT), members(&[]));

    side.publish("a", instances([1]));
    side.disconnect("a");

    assert_eq!(side.counts().records, 0, "there is nobody to bring it back");
}

#[test]
#[ignore = "slow; the gate runs it"]
fn slow_the_number_of_tombstones_is_bounded() {
    let mut side = Side::new();
    (side.distro, side.members) = (
        Distro::new(OWN, LeaseSettings::DEFAULT),
        members(&[OTHER, THIRD]),
    );
    let gone = state_of("", 1, OTHER, 0);

    for tombstone in 0..=limits::TOMBSTONES {
        let client = ClientId::from(compact_str::format_compact!("g{tombstone:06}").as_str());
        let id = PublicationId {
            client,
            service: gone.id.service.clone(),
        };
        side.distro.record_replica(
            side.now,
            &PublicationState { id, ..gone.clone() },
            None,
            &side.registry,
            &mut side.members,
        );
        side.now = side.now + 1;
    }

    assert_eq!(side.counts().tombstones, limits::TOMBSTONES);
    assert!(
        side.distro.records.find(&of("g000000")).is_none(),
        "the oldest is forgotten"
    );
}
