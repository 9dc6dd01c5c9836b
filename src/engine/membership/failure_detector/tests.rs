//! The states of members whose heartbeats arrive, stop and resume.

use std::sync::Arc;

use compact_str::CompactString;
use proptest::{prelude::*, sample::Index};
use roster_model::{Incarnation, Millis, NodeId, Now, SteadyTime, Tick};
use roster_wire::peer::{Heartbeat, MemberState, Phase};

use super::*;

const SETTINGS: MemberSettings = MemberSettings::DEFAULT;
const MINUTE: Millis = 60_000;

fn incarnation(node: u128, since: Millis) -> Incarnation {
    Incarnation {
        node: NodeId(node),
        since,
    }
}

fn address(index: usize) -> CompactString {
    compact_str::format_compact!("n{index}:8848")
}

/// The failure detector of node 100. Its peers are the nodes 0, 1 and so on, at the addresses `n0`,
/// `n1` and so on.
struct Watch {
    members: Members,
    now: Tick,
    /// The wall clock.
    wall: Millis,
}

impl Watch {
    /// A detector that has received no message yet.
    fn new(peers: usize) -> Self {
        let addresses: Vec<CompactString> = (0..peers).map(address).collect();
        let members = Members::new(
            SETTINGS,
            incarnation(100, 1),
            "own:8848".into(),
            &addresses,
            false,
        );
        Self {
            members,
            now: Tick(10_000),
            wall: 0,
        }
    }

    /// A detector whose peers are all up.
    fn up(peers: usize) -> Self {
        let mut watch = Self::new(peers);
        (0..peers).for_each(|index| watch.beat(index, &[]));
        let returned: Vec<Transition> = (0..peers)
            .map(|index| Transition::Returned(incarnation(index as u128, 1)))
            .collect();
        assert_eq!(watch.taken(), returned);
        watch
    }

    fn taken(&mut self) -> Vec<Transition> {
        std::mem::take(&mut self.members.transitions)
    }

    fn identify(&mut self, address: &str, from: Incarnation) -> Option<usize> {
        let listed = self
            .members
            .identify(address, from)?
            .peer
            .listed_address
            .clone();
        self.members.update_cluster_view();
        self.members
            .all
            .iter()
            .position(|member| member.peer.listed_address == listed)
    }

    /// Receives a heartbeat from the first incarnation of a member, which reports the nodes
    /// `missed` as silent.
    fn beat(&mut self, index: usize, missed: &[u128]) {
        self.beat_with(index, missed, MemberState::Up, Phase::Serving);
    }

    fn beat_with(
        &mut self,
        index: usize,
        missed: &[u128],
        receiver_state: MemberState,
        phase: Phase,
    ) {
        let missed = missed.iter().map(|node| NodeId(*node)).collect();
        let heartbeat = Heartbeat {
            time: 0,
            steady: SteadyTime(0),
            wall: 0,
            phase,
            missed,
            receiver_state,
            lacks: Vec::new(),
            known: Vec::new(),
            status_digest: 0,
            stale_for: 0,
            peer_count: 0,
            registration_wait: 0,
            health: None,
        };
        self.identify(&address(index), incarnation(index as u128, 1));
        self.hear(index, Some(&heartbeat));
        self.poll();
    }

    fn hear(&mut self, index: usize, heartbeat: Option<&Heartbeat>) {
        let from = self.members.cluster().peers[index].id().expect("was met");
        self.members.record_message(
            Now {
                tick: self.now,
                wall: self.wall,
            },
            0,
            from,
            heartbeat,
        );
        self.members.update_cluster_view();
    }

    fn poll(&mut self) {
        self.members.poll(self.now);
        self.members.update_cluster_view();
    }

    /// Advances time. The members `alive` send a heartbeat every 500 ms, and report the nodes
    /// `missed` as silent.
    fn pass(&mut self, millis: Millis, alive: &[usize], missed: &[u128]) {
        let end = self.now + millis;
        while self.now < end {
            self.now = self.now + 10;
            if self.now.0.is_multiple_of(SETTINGS.heartbeat) {
                alive.iter().for_each(|index| self.beat(*index, missed));
            }
            self.poll();
        }
    }

    fn state(&self, index: usize) -> MemberState {
        self.members.cluster().peers[index].state
    }

    /// The heartbeat that this node would send to the first member.
    fn heartbeat(&self) -> Heartbeat {
        self.members.heartbeat(
            self.members.all.first().expect("a member"),
            Now {
                tick: Tick(0),
                wall: 0,
            },
            0,
            0,
        )
    }

    fn missed(&self) -> Vec<u128> {
        self.heartbeat()
            .missed
            .into_iter()
            .map(|node| node.0)
            .collect()
    }
}

#[test]
fn a_member_is_down_until_its_first_message() {
    let mut watch = Watch::new(2);
    watch.pass(10 * MINUTE, &[], &[]);
    assert_eq!((watch.state(0), watch.taken()), (MemberState::Down, vec![]));
    watch.identify("n0:8848", incarnation(0, 1));
    assert_eq!(
        (watch.state(0), watch.taken()),
        (MemberState::Down, vec![]),
        "who was met was not heard yet"
    );
    watch.beat(0, &[]);
    assert_eq!(
        (watch.state(0), watch.taken()),
        (
            MemberState::Up,
            vec![Transition::Returned(incarnation(0, 1))]
        )
    );
}

#[test]
fn a_node_alone_serves_at_once() {
    assert_eq!(Watch::new(0).members.cluster().phase, Phase::Serving);
    assert_eq!(Watch::new(1).members.cluster().phase, Phase::Loading);
}

#[test]
fn a_silent_member_is_suspect_until_its_next_message() {
    let mut watch = Watch::up(2);
    watch.pass(SETTINGS.suspect - 10, &[1], &[]);
    assert_eq!((watch.state(0), watch.missed()), (MemberState::Up, vec![]));
    watch.pass(10, &[1], &[]);
    assert_eq!(
        (watch.state(0), watch.missed()),
        (MemberState::Suspect, vec![0])
    );
    assert_eq!(
        watch.heartbeat().receiver_state,
        MemberState::Suspect,
        "it is told so"
    );
    watch.hear(0, None);
    assert_eq!(
        (watch.state(0), watch.missed()),
        (MemberState::Up, vec![]),
        "any message is a sign of life"
    );
    assert_eq!(watch.taken(), [], "nothing became of it");
}

#[test]
fn a_member_that_does_not_hear_this_node_is_suspect_but_not_down() {
    for receiver_state in [MemberState::Suspect, MemberState::Down] {
        let mut watch = Watch::up(2);
        for _ in 0..1_000 {
            watch.now = watch.now + SETTINGS.heartbeat;
            watch.beat_with(0, &[], receiver_state, Phase::Serving);
            watch.beat(1, &[0]);
            assert_eq!(watch.state(0), MemberState::Suspect);
        }
        assert_eq!(watch.taken(), [], "another misses it, this node does not");
        assert_eq!(
            watch.heartbeat().receiver_state,
            MemberState::Up,
            "or both would wait for the other for ever"
        );
        watch.beat(0, &[]);
        assert_eq!((watch.state(0), watch.taken()), (MemberState::Up, vec![]));
    }
}

#[test]
fn a_majority_confirms_a_death_within_five_seconds() {
    let mut watch = Watch::up(2);
    let died = watch.now;
    watch.pass(SETTINGS.suspect, &[1], &[]);
    assert_eq!(
        watch.state(0),
        MemberState::Suspect,
        "this node alone misses it"
    );
    watch.pass(SETTINGS.heartbeat, &[1], &[0]);
    assert_eq!(
        (watch.state(0), watch.taken()),
        (
            MemberState::Down,
            vec![Transition::Confirmed(incarnation(0, 1))]
        )
    );
    assert!(watch.now.since(died) <= 5_000);
    assert_eq!(watch.heartbeat().receiver_state, MemberState::Down);
    watch.pass(10 * MINUTE, &[1], &[0]);
    assert_eq!(watch.taken(), [], "once");
    watch.beat(0, &[]);
    assert_eq!(watch.taken(), [Transition::Returned(incarnation(0, 1))]);
}

#[test]
fn a_member_that_this_node_hears_is_not_down_whatever_others_report() {
    let mut watch = Watch::up(4);
    watch.pass(2 * ALONE_MILLIS, &[1, 2, 3], &[0]);
    assert_eq!(
        watch.taken(),
        [Transition::Confirmed(incarnation(0, 1))],
        "with this node"
    );
    let mut watch = Watch::up(4);
    for _ in 0..1_000 {
        watch.pass(SETTINGS.heartbeat, &[1, 2, 3], &[0]);
        watch.beat(0, &[]);
    }
    assert_eq!(watch.taken(), [], "without");
}

#[test]
fn reports_of_silent_members_do_not_count() {
    let mut watch = Watch::up(4);
    watch.beat(1, &[0]);
    watch.beat(2, &[0]);
    watch.pass(ALONE_MILLIS - 10, &[3], &[]);
    assert_eq!(
        watch.taken(),
        [],
        "those who said that they miss it went silent with it"
    );
    watch.pass(10, &[3], &[]);
    assert_eq!(
        watch.taken(),
        [0, 1, 2].map(|node| Transition::GivenUp(incarnation(node, 1)))
    );
}

#[test]
fn confirming_a_death_needs_three_of_four_nodes() {
    let mut watch = Watch::up(3);
    watch.pass(10_000, &[1], &[0, 2]);
    assert_eq!(watch.taken(), [], "two of four");
    watch.pass(1_000, &[1, 2], &[0]);
    assert_eq!(
        watch.taken(),
        [Transition::Confirmed(incarnation(0, 1))],
        "three of four"
    );
}

#[test]
fn without_a_majority_a_silent_member_is_down_after_three_minutes() {
    for peers in [1, 2] {
        let mut watch = Watch::up(peers);
        watch.pass(ALONE_MILLIS - 10, &[], &[]);
        assert_eq!(
            (watch.state(0), watch.taken()),
            (MemberState::Suspect, vec![])
        );
        watch.pass(10, &[], &[]);
        let all: Vec<Transition> = (0..peers)
            .map(|index| Transition::GivenUp(incarnation(index as u128, 1)))
            .collect();
        assert_eq!((watch.state(0), watch.taken()), (MemberState::Down, all));
    }
}

#[test]
fn a_new_incarnation_takes_the_place_of_the_old_one() {
    let mut watch = Watch::up(2);
    assert_eq!(watch.identify("n0:8848", incarnation(0, 2)), Some(0));
    assert_eq!(watch.taken(), [Transition::Replaced(incarnation(0, 1))]);
    assert_eq!(watch.state(0), MemberState::Down);
    assert_eq!(
        watch.members.cluster().peers[0].phase,
        Phase::Loading,
        "it says itself when it serves"
    );
    watch.hear(0, None);
    assert_eq!(watch.taken(), [Transition::Returned(incarnation(0, 2))]);

    assert_eq!(
        watch.identify("n0:8848", incarnation(0, 1)),
        None,
        "an older incarnation is nobody"
    );
    assert_eq!(
        watch.members.cluster().peers[0].incarnation,
        Some(incarnation(0, 2))
    );
}

#[test]
fn a_member_may_change_its_address_and_a_new_node_may_reuse_one() {
    let mut watch = Watch::up(2);
    assert_eq!(
        watch.identify("moved:8848", incarnation(0, 1)),
        Some(0),
        "known by its id"
    );
    let peer = &watch.members.cluster().peers[0];
    assert_eq!(
        (peer.address.as_str(), peer.state),
        ("moved:8848", MemberState::Up)
    );
    assert_eq!(watch.taken(), []);
    assert_eq!(
        watch.identify("n1:8848", incarnation(0, 1)),
        Some(0),
        "two may say the same for a while"
    );
    assert_eq!(
        watch.members.cluster().peers[0].address,
        "moved:8848",
        "and one is at each address"
    );

    assert_eq!(
        watch.identify("n1:8848", incarnation(7, 1)),
        Some(1),
        "another node where one was"
    );
    assert_eq!(watch.taken(), [Transition::Replaced(incarnation(1, 1))]);
    assert_eq!(watch.members.cluster().peers[1].id(), Some(NodeId(7)));

    assert_eq!(
        watch.identify("elsewhere:8848", incarnation(8, 1)),
        None,
        "neither address nor id is known"
    );
    assert_eq!(
        watch.identify("n1:8848", incarnation(100, 9)),
        None,
        "this node is no other"
    );
}

#[test]
fn a_copy_at_another_address_does_not_replace_the_member() {
    let mut watch = Watch::up(2);
    for address in ["copy:8848", "n1:8848"] {
        assert_eq!(watch.identify(address, incarnation(0, 2)), None);
    }
    assert_eq!(watch.taken(), []);
}

#[test]
fn leaving_is_reported_once_per_incarnation() {
    let mut watch = Watch::up(2);
    for _ in 0..3 {
        watch.beat_with(0, &[], MemberState::Up, Phase::Leaving);
    }
    assert_eq!(watch.taken(), [Transition::Leaving(incarnation(0, 1))]);
    let cluster = watch.members.cluster();
    assert_eq!(cluster.peers[0].state, MemberState::Up, "it is still there");
    assert!(
        !cluster.is_alive(incarnation(0, 1))
            && cluster.is_alive(incarnation(1, 1))
            && cluster.is_alive(incarnation(100, 1))
    );
}

#[test]
fn a_pause_of_this_node_does_not_count_as_silence_of_members() {
    let mut watch = Watch::up(2);
    watch.pass(2_500, &[1], &[0]);
    assert_eq!(watch.taken(), [Transition::Confirmed(incarnation(0, 1))]);
    watch.beat(0, &[]);
    watch.taken();
    watch.now = watch.now + 10 * ALONE_MILLIS;
    watch
        .members
        .resume_after_pause(watch.now, 10 * ALONE_MILLIS);
    watch.poll();
    assert_eq!(
        (watch.state(0), watch.state(1), watch.taken()),
        (MemberState::Up, MemberState::Up, vec![])
    );
    watch.pass(ALONE_MILLIS - 10, &[], &[]);
    assert_eq!(watch.taken(), [], "and what they said before is no vote");
    watch.pass(10, &[], &[]);
    assert_eq!(watch.taken().len(), 2);
}

#[test]
fn a_new_incarnation_clears_the_clock_skew_flag() {
    let mut watch = Watch::up(1);
    let before = watch.members.cluster().clone();
    watch.beat(0, &[]);
    assert!(
        Arc::ptr_eq(&before, watch.members.cluster()),
        "readers are told of changes only"
    );
    watch.wall = SETTINGS.skew + 1;
    watch.beat(0, &[]);
    assert!(watch.members.cluster().peers[0].skewed);
    watch.identify("n0:8848", incarnation(0, 2));
    assert!(!watch.members.cluster().peers[0].skewed);
}

/// All times of a history are multiples of this, so that polling at each misses no moment.
const GRAIN: Millis = 50;

#[derive(Clone, Debug)]
enum Step {
    Pass(Millis),
    Beat {
        index: usize,
        missed: Vec<u128>,
        receiver_state: MemberState,
        phase: Phase,
    },
    Word(usize),
    Meet {
        index: usize,
        since: Millis,
    },
    Overslept,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let receiver_state = prop_oneof![
        4 => Just(MemberState::Up),
        1 => Just(MemberState::Suspect),
        1 => Just(MemberState::Down),
    ];
    let phase = prop_oneof![
        4 => Just(Phase::Serving),
        1 => Just(Phase::Loading),
        1 => Just(Phase::Leaving),
    ];
    let beat = (
        0..3usize,
        prop::collection::vec(0..3u128, 0..3),
        receiver_state,
        phase,
    );
    let step = prop_oneof![
        4 => (1..14u64).prop_map(|fifty| Step::Pass(fifty * GRAIN)),
        1 => (1..4_000u64).prop_map(|fifty| Step::Pass(fifty * GRAIN)),
        6 => beat.prop_map(|(index, missed, receiver_state, phase)| {
            Step::Beat { index, missed, receiver_state, phase }
        }),
        1 => (0..3usize).prop_map(Step::Word),
        1 => (0..3usize, 1..4u64).prop_map(|(index, since)| Step::Meet { index, since }),
        1 => Just(Step::Overslept),
    ];
    prop::collection::vec(step, 1..60)
}

/// A failure detector, and the times of its transitions.
struct TimedWatch {
    watch: Watch,
    log: Vec<(Tick, Transition)>,
}

impl TimedWatch {
    fn new() -> Self {
        Self {
            watch: Watch::new(3),
            log: Vec::new(),
        }
    }

    fn note(&mut self) {
        let now = self.watch.now;
        self.log.extend(
            self.watch
                .taken()
                .into_iter()
                .map(|transition| (now, transition)),
        );
    }

    fn poll_at(&mut self, now: Tick) {
        self.watch.now = now;
        self.watch.poll();
        self.note();
    }

    /// Advances time, and polls at each deadline of the detector. With `each` it also polls between
    /// the deadlines.
    fn pass(&mut self, millis: Millis, each: Option<Millis>) {
        let end = self.watch.now + millis;
        loop {
            let next = match each {
                Some(each) => Some(self.watch.now + each),
                None => self.watch.members.next_due(),
            };
            match next.filter(|next| *next <= end) {
                Some(next) => {
                    self.poll_at(next.max(self.watch.now));
                    let later = self.watch.members.next_due();
                    assert!(
                        later.is_none_or(|later| later > self.watch.now),
                        "what is due is done"
                    );
                }
                None => break,
            }
        }
        self.watch.now = end;
    }

    fn step(&mut self, step: &Step, each: Option<Millis>) {
        match step {
            Step::Pass(millis) => self.pass(*millis, each),
            Step::Beat {
                index,
                missed,
                receiver_state,
                phase,
            } => {
                let known = self.watch.members.cluster().peers[*index].incarnation;
                let missed = missed.iter().map(|node| NodeId(*node)).collect();
                let heartbeat = Heartbeat {
                    time: 0,
                    steady: SteadyTime(0),
                    wall: 0,
                    phase: *phase,
                    missed,
                    receiver_state: *receiver_state,
                    lacks: Vec::new(),
                    known: Vec::new(),
                    status_digest: 0,
                    stale_for: 0,
                    peer_count: 0,
                    registration_wait: 0,
                    health: None,
                };
                self.watch.identify(
                    &address(*index),
                    known.unwrap_or(incarnation(*index as u128, 1)),
                );
                self.watch.hear(*index, Some(&heartbeat));
                self.watch.poll();
            }
            Step::Word(index) => {
                if self.watch.members.cluster().peers[*index]
                    .incarnation
                    .is_some()
                {
                    self.watch.hear(*index, None);
                    self.watch.poll();
                }
            }
            Step::Meet { index, since } => {
                self.watch
                    .identify(&address(*index), incarnation(*index as u128, *since));
            }
            Step::Overslept => self.watch.members.resume_after_pause(self.watch.now, 0),
        }
        self.note();
    }
}

proptest! {
    /// Polling only at deadlines misses no transition, and the transitions of each incarnation have
    /// a legal order.
    #[test]
    fn polling_only_at_deadlines_misses_no_transition(steps in steps()) {
        let (mut due, mut always) = (TimedWatch::new(), TimedWatch::new());
        for step in &steps {
            due.step(step, None);
            always.step(step, Some(GRAIN));
            prop_assert_eq!(
                due.watch.members.cluster(),
                always.watch.members.cluster(),
                "after {:?}",
                step
            );
        }
        prop_assert_eq!(&due.log, &always.log);
        // An incarnation must be confirmed dead or given up before it returns again. A replaced one
        // never returns.
        let mut up = std::collections::BTreeSet::new();
        let mut over = std::collections::BTreeSet::new();
        for (_, transition) in due.log {
            match transition {
                Transition::Returned(incarnation) => prop_assert!(
                    up.insert(incarnation) && !over.contains(&incarnation),
                    "{:?}",
                    incarnation
                ),
                Transition::Confirmed(incarnation) | Transition::GivenUp(incarnation) => {
                    prop_assert!(up.remove(&incarnation), "{:?}", incarnation);
                }
                Transition::Leaving(incarnation) => {
                    prop_assert!(up.contains(&incarnation), "{:?}", incarnation);
                }
                Transition::Replaced(incarnation) => {
                    up.remove(&incarnation);
                    prop_assert!(over.insert(incarnation), "{:?}", incarnation);
                }
            }
        }
        for peer in &due.watch.members.cluster().peers {
            let is_up = peer
                .incarnation
                .is_some_and(|incarnation| up.contains(&incarnation));
            prop_assert_eq!(is_up, peer.state != MemberState::Down, "{:?}", peer);
        }
    }

    /// All members stay up while their heartbeats are on time and report nobody as silent.
    #[test]
    fn members_with_timely_heartbeats_stay_up(
        pauses in prop::collection::vec(any::<Index>(), 1..60),
    ) {
        let mut watch = Watch::up(3);
        for pause in pauses {
            watch.now = watch.now + pause.index(SETTINGS.suspect as usize) as Millis;
            watch.poll();
            prop_assert!((0..3).all(|index| watch.state(index) == MemberState::Up));
            (0..3).for_each(|index| watch.beat(index, &[]));
        }
        prop_assert_eq!(watch.taken(), []);
    }
}
