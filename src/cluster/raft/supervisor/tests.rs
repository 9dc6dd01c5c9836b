//! The rules of the supervisor, without a runtime. The node under test is `n1`, the member 1.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    time::Duration,
};

use roster_engine::serving::Fence;
use roster_model::{EvictedMember, NodeId};
use roster_store::{
    SavedVote,
    state::checkpoint::{Checkpoint, Comparison},
    types::{LogId, RaftMembership},
};

use super::*;
use crate::raft::{Bootstrap, GroupProblem, RaftSettings, directory::identity::MemberIdentity};

const GROUP: u128 = 7 << 64;
const OTHER_GROUP: u128 = 8 << 64;
/// The last entry of each log.
const INDEX: u64 = 10;

fn address(id: u64) -> CompactString {
    format!("n{id}:8848").into()
}

fn entry(index: u64) -> Option<LogId> {
    Some(LogId::new(Vote::new(1, 2).leader_id, index))
}

fn checkpoint() -> Checkpoint {
    Checkpoint {
        last: entry(INDEX),
        hash: 1,
    }
}

fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn membership(voter_sets: &[&[u64]], non_voters: &[u64]) -> Arc<StoredMembership> {
    let mut nodes = BTreeMap::new();
    for &id in voter_sets.concat().iter().chain(non_voters) {
        let member = RaftMember {
            address: address(id),
            node: NodeId(id.into()),
            suffrage: Suffrage::from_non_voter(non_voters.contains(&id)),
        };
        nodes.insert(id, member);
    }
    let sets = voter_sets.iter().map(|ids| ids.iter().copied().collect());
    let members = RaftMembership::new(sets.collect(), nodes).unwrap();
    Arc::new(StoredMembership::new(entry(5), members))
}

/// A healthy follower of the member 2, among three voters.
fn follower() -> MemberFacts {
    let members = membership(&[&[1, 2, 3]], &[]);
    MemberFacts {
        identity: MemberIdentity {
            group: GROUP,
            id: 1,
        },
        vote: Vote::new_committed(1, 2),
        saved_vote: None,
        is_leader: false,
        leader: Some((2, address(2))),
        last_contact: Some(Duration::ZERO),
        members: members.clone(),
        committed_members: members.clone(),
        has_data: true,
        last_log: entry(INDEX),
        syncs: SyncTimes::default(),
        last_stored: entry(INDEX),
        is_stored_member: true,
        applied: AppliedFacts {
            checkpoint: checkpoint(),
            shown: INDEX,
            members,
            eviction: None,
            version: ClusterVersion::NEWEST,
            is_empty: false,
        },
    }
}

fn leader() -> MemberFacts {
    MemberFacts {
        is_leader: true,
        leader: Some((1, address(1))),
        vote: Vote::new_committed(1, 1),
        ..follower()
    }
}

fn leaderless() -> MemberFacts {
    MemberFacts {
        leader: None,
        last_contact: None,
        ..follower()
    }
}

fn with_members(mut facts: MemberFacts, members: Arc<StoredMembership>) -> MemberFacts {
    (facts.members, facts.committed_members) = (members.clone(), members.clone());
    facts.applied.members = members;
    facts
}

/// A node without data that was started with the same three peers.
fn empty(id: u64) -> PeerStatus {
    PeerStatus {
        address: address(id),
        advertised: address(id).into(),
        disk_id: NodeId(id.into()),
        initial_members: (1..=3).map(|id| address(id).into()).collect(),
        suffrage: Suffrage::Voter,
        newest_version: ClusterVersion::NEWEST,
        has_key: false,
        lacks_key: true,
        identity: None,
        has_data: false,
        leader: String::new(),
        is_leaderless: false,
        has_quorum: false,
        has_user_data: false,
        sync_latency: Duration::ZERO,
        members: Vec::new(),
        members_at: 0,
        addresses: Vec::new(),
        evicted: Vec::new(),
        silences: BTreeMap::new(),
        callers: Vec::new(),
        version: ClusterVersion::FIRST,
        applied: Checkpoint::default(),
        compared_here: Comparison::Unknown,
        compared_there: Comparison::Unknown,
        is_ahead_of_store: false,
        offers_state_as: None,
        relays_to: String::new(),
    }
}

/// A member that agrees with [`follower`].
fn peer(id: u64) -> PeerStatus {
    PeerStatus {
        identity: Some(MemberIdentity { group: GROUP, id }),
        has_data: true,
        leader: address(2).into(),
        has_quorum: true,
        members: vec![1, 2, 3],
        members_at: 5,
        addresses: (1..=3).map(|id| address(id).into()).collect(),
        version: ClusterVersion::NEWEST,
        applied: checkpoint(),
        compared_here: Comparison::Equal,
        ..empty(id)
    }
}

fn differing(id: u64) -> PeerStatus {
    PeerStatus {
        compared_here: Comparison::Different,
        ..peer(id)
    }
}

/// A member that knows later members, of which the member 1 is none.
fn without_this_node(id: u64) -> PeerStatus {
    PeerStatus {
        members: vec![2, 3],
        members_at: 9,
        addresses: vec![address(2).into(), address(3).into()],
        ..peer(id)
    }
}

/// A supervisor with a clock, and the actions that it has asked for.
struct Node {
    supervisor: Supervisor,
    now: Instant,
    actions: Vec<Action>,
    has_user_data: bool,
}

impl Node {
    fn new(change: impl FnOnce(&mut Profile)) -> Self {
        let mut profile = Profile {
            address: address(1),
            disk_id: NodeId(1),
            bootstrap: Bootstrap {
                dir: "unused".into(),
                keys: Default::default(),
                seeds: (1..=3).map(address).collect(),
                is_initial_member: true,
                accepts_published_secret: false,
                suffrage: Suffrage::Voter,
            },
            settings: RaftSettings::DEFAULT,
        };
        change(&mut profile);

        let now = Instant::now();
        let mut supervisor = Supervisor::new(now, Arc::new(profile), Jitter::new(1));
        assert_eq!(supervisor.poll(now), [Action::Load { is_cleared: false }]);
        Self {
            supervisor,
            now,
            actions: Vec::new(),
            has_user_data: true,
        }
    }

    fn without_identity(change: impl FnOnce(&mut Profile)) -> Self {
        let mut node = Self::new(change);
        node.observe(Event::NoIdentity { is_retired: false });
        node
    }

    fn start(mut self, facts: MemberFacts) -> Self {
        self.observe(Event::Opened(StoredMarks::default()));
        self.observe(Event::Started(Box::new(facts)));
        self
    }

    fn started(facts: MemberFacts) -> Self {
        Self::new(|_| {}).start(facts)
    }

    /// A member that has caught up, and waits for the answers of its first round.
    fn serving(facts: MemberFacts) -> Self {
        let mut node = Self::started(facts);
        node.catch_up();
        assert_eq!(node.standing().serving.data, DataState::Current);
        node
    }

    fn observe(&mut self, event: impl Into<Event>) {
        self.supervisor.observe(self.now, event.into());
        self.actions.extend(self.supervisor.poll(self.now));
    }

    fn catch_up(&mut self) {
        self.hear_commit_index(Some(CommitPoint::default()));
        self.observe(MemberEvent::Reached {
            agrees: true,
            has_user_data: self.has_user_data,
        });
    }

    fn hear_commit_index(&mut self, point: Option<CommitPoint>) {
        let working = Vec::new();
        self.observe(MemberEvent::CommitIndex { point, working });
    }

    /// Lets time pass, and polls only at the deadlines that the supervisor has set.
    fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(deadline) = self.supervisor.next_deadline().filter(|at| *at <= end) {
            assert!(deadline > self.now, "the driver would spin");
            self.now = deadline;
            self.actions.extend(self.supervisor.poll(deadline));
        }
        self.now = end;
    }

    /// Removes the actions that match, and returns how many there were.
    fn take(&mut self, matches: impl Fn(&Action) -> bool) -> usize {
        self.actions
            .extract_if(.., |action| matches(action))
            .count()
    }

    fn has(&self, action: &Action) -> bool {
        self.actions.contains(action)
    }

    /// Waits for the next round, and ends it. All other nodes that it asks are silent.
    fn answer(&mut self, peers: &[PeerStatus]) {
        let is_poll = |action: &Action| matches!(action, Action::Poll(_));
        for _ in 0..300 {
            if !self.actions.iter().any(is_poll) {
                self.pass(millis(10));
            }
        }
        let rounds = Vec::from_iter(self.actions.extract_if(.., |action| is_poll(action)));
        let [Action::Poll(queries)] = &rounds[..] else {
            panic!("one round is under way, not {rounds:?}");
        };

        let answers = queries.iter().map(|query| {
            let peer = peers.iter().find(|peer| peer.address == query.address);
            (query.address.clone(), peer.cloned().ok_or("silent".into()))
        });
        let usage = Usage {
            has_stored_data: self.has_user_data,
            peers: vec![address(2), address(3)],
            ..Usage::default()
        };
        self.observe(Event::Polled(answers.collect(), usage));
    }

    fn standing(&self) -> Standing {
        self.supervisor.standing()
    }

    fn fences(&self) -> Vec<Fence> {
        self.standing().serving.fences.into_keys().collect()
    }

    /// Ends a probe of the member `member`, which concerns the leader of [`follower`].
    fn end_probe(&mut self, member: u64, result: ProbeResult, supports: bool) {
        self.observe(MemberEvent::Probed(ProbeEnd {
            vote: follower().vote,
            member,
            result,
            supports,
        }));
    }
}

#[test]
fn a_quorum_is_a_majority_of_each_set_of_voters() {
    let cases = [
        (vec![vec![1]], vec![1], true),
        (vec![vec![1, 2]], vec![1], false),
        (vec![vec![1, 2, 3]], vec![1, 3], true),
        (vec![vec![1, 2, 3]], vec![1, 4, 5], false),
        (vec![vec![1, 2, 3], vec![1, 2, 3, 4]], vec![1, 2], false),
        (vec![vec![1, 2, 3], vec![1, 2, 3, 4]], vec![1, 2, 4], true),
        (vec![], vec![1], false),
    ];
    for (sets, present, expected) in cases {
        let sets = Vec::from_iter(sets.into_iter().map(BTreeSet::from_iter));
        let is_present = |id| present.contains(&id);
        assert_eq!(
            is_quorum(&sets, is_present),
            expected,
            "{sets:?} {present:?}"
        );
    }
}

#[test]
fn the_first_node_listens_and_then_founds_the_group_in_two_steps() {
    let mut node = Node::without_identity(|_| {});
    node.answer(&[empty(2), empty(3)]);
    assert_eq!(node.actions, [], "a node with data may still call");

    node.answer(&[empty(2), empty(3)]);
    assert_eq!(node.actions, [Action::CreateIdentity(1)]);

    node.observe(Event::IdentityStored);
    assert!(node.has(&Action::Load { is_cleared: false }));
    let new = MemberFacts {
        has_data: false,
        ..with_members(leaderless(), Arc::default())
    };
    let mut node = node.start(new);
    node.answer(&[empty(2), empty(3)]);
    let founded = node.take(|it| matches!(it, Action::Found(members) if members.len() == 3));
    assert_eq!(founded, 1);
}

#[test]
fn an_empty_node_founds_nothing_unless_all_is_clear() {
    let encrypted = PeerStatus {
        has_key: true,
        ..empty(3)
    };
    let called = PeerStatus {
        callers: vec![address(9).into()],
        ..empty(3)
    };
    let cases = [
        (vec![empty(2)], "n3:8848 does not respond"),
        (vec![empty(2), encrypted], "has no key"),
        (vec![empty(2), called], "n9:8848 has data"),
    ];

    for (answers, reason) in cases {
        let mut node = Node::without_identity(|_| {});
        for _ in 0..8 {
            node.answer(&answers);
        }
        assert_eq!(node.actions, [], "{reason}");
        let why = node.standing().not_running.unwrap().to_string();
        assert!(why.contains(reason), "{why}");
    }
}

#[test]
fn a_published_secret_may_join_a_group_but_not_found_one() {
    let start = || Node::without_identity(|it| it.bootstrap.accepts_published_secret = true);

    let mut founder = start();
    founder.answer(&[empty(2), empty(3)]);
    let exit = founder.standing().exit;
    assert!(matches!(exit, Some(GroupExit::PublishedSecret)));

    let mut joiner = start();
    joiner.answer(&[peer(3)]);
    assert_eq!(joiner.actions, [Action::Join(address(2))]);
    assert!(joiner.standing().exit.is_none());
}

/// A voter that is being removed or demoted is a learner for a moment, too.
#[test]
fn a_learner_asks_for_its_vote_again_only_if_that_was_never_committed() {
    let joint = membership(&[&[2, 3], &[1, 2, 3]], &[]);
    let nodes = BTreeMap::from_iter(joint.nodes().map(|(id, member)| (*id, member.clone())));
    let learner = RaftMembership::new(vec![BTreeSet::from([2, 3])], nodes).unwrap();
    let learner = Arc::new(StoredMembership::new(entry(4), learner));

    for (committed_members, requests) in [(learner.clone(), 1), (joint.clone(), 0)] {
        let mut node = Node::serving(MemberFacts {
            members: joint.clone(),
            committed_members,
            ..follower()
        });
        let facts = with_members(follower(), learner.clone());
        node.observe(Event::Raft(Box::new(facts)));
        node.pass(millis(2_000));

        let asked = node.take(|action| *action == Action::Join(address(2)));
        assert_eq!(asked, requests);
    }
}

#[test]
fn only_a_store_without_data_is_cleared_for_a_new_identity() {
    for has_data in [false, true] {
        let mut node = Node::started(MemberFacts {
            has_data,
            ..follower()
        });
        node.actions.clear();
        node.observe(Event::IdentityStored);

        let is_cleared = !has_data;
        assert_eq!(
            node.actions,
            [Action::StopRaft, Action::Load { is_cleared }]
        );
        assert_eq!(
            node.standing().not_running,
            Some(NotRunning::ChangingIdentity)
        );
    }
}

#[test]
fn the_answers_of_the_peers_decide_the_fences() {
    let replaced = PeerStatus {
        members: vec![2, 3, 1_009],
        members_at: 9,
        ..peer(2)
    };
    let outdated = PeerStatus {
        members_at: 4,
        ..without_this_node(2)
    };
    let copied = PeerStatus {
        is_ahead_of_store: true,
        ..differing(3)
    };
    let foreign = |id| PeerStatus {
        identity: Some(MemberIdentity {
            group: OTHER_GROUP,
            id,
        }),
        has_user_data: true,
        ..differing(id)
    };

    // The facts, the answers, the fence, and whether Raft stops.
    let cases = [
        (follower(), vec![peer(2), peer(3)], None, false),
        (leaderless(), vec![], None, false),
        (follower(), vec![peer(2), differing(3)], None, false),
        (
            follower(),
            vec![differing(3)],
            Some(Fence::StatesDiffer),
            false,
        ),
        (
            follower(),
            vec![differing(2), copied],
            Some(Fence::StatesDiffer),
            false,
        ),
        (
            follower(),
            vec![differing(2), differing(3)],
            Some(Fence::Diverged),
            true,
        ),
        (
            follower(),
            vec![without_this_node(2)],
            Some(Fence::Removed),
            true,
        ),
        (follower(), vec![outdated], None, false),
        (follower(), vec![replaced], Some(Fence::RolledBack), true),
        (follower(), vec![peer(2), foreign(3)], None, false),
        (
            leaderless(),
            vec![foreign(2), foreign(3)],
            Some(Fence::OtherGroup),
            false,
        ),
    ];
    for (number, (facts, answers, fence, stops)) in cases.into_iter().enumerate() {
        let mut node = Node::serving(facts);
        node.answer(&answers);

        assert_eq!(node.fences(), Vec::from_iter(fence), "case {number}");
        assert_eq!(node.has(&Action::StopRaft), stops, "case {number}");
        assert_eq!(
            node.standing().not_running.is_some(),
            stops,
            "case {number}"
        );
    }
}

#[test]
fn a_difference_of_states_lasts_until_the_member_agrees() {
    let mut node = Node::serving(follower());
    node.answer(&[differing(3)]);
    assert!(node.has(&Action::Record(Finding::StatesDiffer(vec![address(3)]))));

    node.answer(&[]);
    assert_eq!(node.fences(), [Fence::StatesDiffer]);

    node.answer(&[peer(3)]);
    assert_eq!(node.fences(), []);
    assert!(node.has(&Action::Record(Finding::StatesDiffer(Vec::new()))));
}

#[test]
fn emptied_voters_are_reported_only_without_a_quorum() {
    let emptied = |id| PeerStatus {
        disk_id: NodeId(99),
        ..empty(id)
    };
    let mut node = Node::serving(leaderless());

    node.answer(&[peer(2), emptied(3)]);
    assert_eq!(node.standing().problems, []);
    node.answer(&[emptied(3)]);
    assert_eq!(
        node.standing().problems,
        [GroupProblem::LostDisks(vec![address(3)])]
    );
}

#[test]
fn an_evicted_node_joins_again_and_a_removed_one_leaves() {
    let mut node = Node::serving(follower());
    node.answer(&[PeerStatus {
        evicted: vec![1],
        ..without_this_node(3)
    }]);
    assert!(node.has(&Action::Join(address(2))) && node.fences().is_empty());

    let eviction = EvictedMember {
        id: 1,
        address: address(1),
        disk: NodeId(1),
    };
    // How far the removal at entry 5 is shown, whether it is an eviction, and the result.
    for (shown, eviction, leaves) in [
        (4, None, false),
        (5, Some(eviction), false),
        (5, None, true),
    ] {
        let mut node = Node::serving(follower());
        let mut facts = with_members(follower(), membership(&[&[2, 3]], &[]));
        (facts.applied.shown, facts.applied.eviction) = (shown, eviction);
        node.observe(Event::Raft(Box::new(facts)));

        assert_eq!(node.has(&Action::Record(Finding::Removed)), leaves);
        assert_eq!(node.supervisor.awaited_index(), (shown < 5).then_some(5));
    }
}

#[test]
fn a_rolled_back_node_restarts_only_after_it_has_recorded_that() {
    for is_recorded in [true, false] {
        let mut node = Node::serving(follower());
        node.actions.clear();
        node.observe(Event::Contradicted(Contradiction::LostEntries));

        let finding = Finding::RolledBack(vec![address(2), address(3)]);
        assert_eq!(node.actions, [Action::Record(finding), Action::StopRaft]);
        assert!(node.standing().exit.is_none());

        let result = is_recorded.then_some(()).ok_or(io::Error::other("full"));
        node.observe(Event::RollbackRecorded(result));
        assert_eq!(node.standing().exit.is_some(), is_recorded);
        assert_eq!(node.fences(), [Fence::RolledBack]);
        assert!(!node.has(&Action::FollowAsReplica));
    }
}

#[test]
fn a_node_that_has_diverged_before_does_not_start_raft() {
    let mut node = Node::new(|_| {});
    node.observe(Event::Opened(StoredMarks {
        is_diverged: true,
        ..StoredMarks::default()
    }));

    assert_eq!(node.actions, []);
    assert_eq!(node.fences(), [Fence::Diverged]);
}

#[test]
fn at_another_address_only_a_non_voter_comes_back_by_itself() {
    for suffrage in [Suffrage::Voter, Suffrage::NonVoter] {
        let members = match suffrage {
            Suffrage::Voter => membership(&[&[1, 2, 3]], &[]),
            Suffrage::NonVoter => membership(&[&[2, 3]], &[1]),
        };
        let mut node = Node::new(|profile| {
            profile.address = address(9);
            profile.bootstrap.suffrage = suffrage;
        })
        .start(with_members(follower(), members));

        assert_eq!(node.fences(), [Fence::WrongAddress]);
        assert_eq!(node.standing().members.unwrap().nodes().count(), 0);
        if suffrage.is_voter() {
            node.pass(Duration::from_secs(60));
            assert_eq!(node.actions, [Action::StartRaft, Action::StopRaft]);
        } else {
            node.answer(&[]);
            assert_eq!(node.fences(), [Fence::WrongAddress]);
            node.answer(&[peer(2)]);
            assert_eq!(node.fences(), [Fence::RolledBack, Fence::WrongAddress]);
        }
    }
}

#[test]
fn after_a_failure_a_node_serves_only_the_data_that_it_has_served_before() {
    let cases = [
        (Node::new(|_| {}), StoreState::FailedAtStart, true),
        (Node::started(follower()), StoreState::Failed, true),
        (Node::serving(follower()), StoreState::Failed, false),
    ];
    for (mut node, store, is_fenced) in cases {
        node.observe(Event::Failed(RaftFailure::DamagedSnapshot));
        assert_eq!(node.actions.last(), Some(&Action::FollowAsReplica));
        assert_eq!(node.standing().serving.store, store);
        assert_eq!(node.fences() == [Fence::Unreadable], is_fenced);

        node.observe(Event::ReplicaCaughtUp);
        assert_eq!(node.fences(), []);
        assert_eq!(node.standing().serving.data, DataState::Current);
        assert_eq!(node.take(|it| *it == Action::FollowAsReplica), 1);
    }
}

#[test]
fn only_a_member_with_data_stops_waiting_for_a_leader() {
    let learner = MemberFacts {
        is_stored_member: false,
        ..with_members(leaderless(), Arc::default())
    };
    // The facts, whether the leader answers, the seconds, and the result.
    let cases = [
        (leaderless(), false, 4, DataState::CatchingUp),
        (leaderless(), false, 6, DataState::Stale),
        (follower(), true, 60, DataState::CatchingUp),
        (leader(), true, 6, DataState::Stale),
        (learner, false, 60, DataState::Missing),
    ];

    for (number, (facts, answers, seconds, data)) in cases.into_iter().enumerate() {
        let mut node = Node::started(facts);
        for _ in 0..seconds * 10 {
            assert_eq!(node.take(|it| *it == Action::AskCommitIndex), 1);
            node.hear_commit_index(answers.then(CommitPoint::default));
            node.pass(millis(100));
        }

        assert_eq!(node.standing().serving.data, data, "case {number}");
        let targets = node.take(|it| matches!(it, Action::Reach(_)));
        assert_eq!(targets, usize::from(answers), "the target does not move");
    }
}

#[test]
fn an_unused_node_that_is_alone_asks_its_seeds_before_it_serves() {
    let mut node = Node::started(with_members(leader(), membership(&[&[1]], &[])));
    assert_eq!(
        node.take(|it| matches!(it, Action::Poll(_))),
        0,
        "it replays"
    );

    node.has_user_data = false;
    node.catch_up();
    assert_eq!(node.standing().serving.data, DataState::CatchingUp);

    node.answer(&[PeerStatus {
        identity: Some(MemberIdentity {
            group: OTHER_GROUP,
            id: 2,
        }),
        has_user_data: true,
        ..peer(2)
    }]);
    assert_eq!(node.fences(), [Fence::OtherGroup]);
}

#[test]
fn a_restarted_voter_is_unready_only_while_the_others_have_a_quorum_without_it() {
    let cases = [
        (leaderless(), vec![address(2), address(3)], true),
        (leaderless(), vec![address(2)], false),
        (follower(), vec![address(2), address(3)], false),
    ];
    for (facts, working, awaits_leader) in cases {
        let point = facts.is_led().then(CommitPoint::default);
        let mut node = Node::started(facts);
        node.observe(MemberEvent::CommitIndex { point, working });
        assert_eq!(node.standing().serving.awaits_leader, awaits_leader);
    }
}

#[test]
fn a_leader_is_deposed_only_for_a_fault_that_a_quorum_finds() {
    let fast = ProbeResult::Answered(millis(2));
    // The probe of the leader, whether the member 3 supports, the own sync, and the result.
    let cases = [
        (ProbeResult::Refused, true, 0, true),
        (ProbeResult::Refused, false, 0, false),
        (ProbeResult::Refused, true, 3_000, false),
        (ProbeResult::Failed, true, 0, false),
        (fast, true, 0, false),
    ];

    for (number, (result, supports, sync, deposes)) in cases.into_iter().enumerate() {
        let mut facts = follower();
        facts.syncs.pending = millis(sync);
        let mut node = Node::serving(facts);
        node.observe(MemberEvent::ConnectionFailed);
        let probes =
            |it: &Action| matches!(it, Action::ProbeLeader { .. } | Action::ProbeVoter { .. });
        assert_eq!(node.take(probes), 2, "the probes begin at once");

        node.end_probe(2, result, false);
        node.end_probe(3, fast, supports);
        assert_eq!(
            node.has(&Action::Depose(follower().vote)),
            deposes,
            "case {number}"
        );
        assert_eq!(node.supervisor.has_deposed(node.now, 2), deposes);
    }
}

#[test]
fn a_voter_supports_only_a_better_candidate() {
    for (index, expected) in [(INDEX - 1, false), (INDEX, true)] {
        let mut node = Node::serving(follower());
        node.observe(MemberEvent::LeaderSuspected);
        node.end_probe(2, ProbeResult::Refused, false);
        node.end_probe(3, ProbeResult::Answered(millis(2)), false);

        let last = entry(index);
        let candidate = CandidateRank { last, id: 3 };
        let supports = node
            .supervisor
            .supports(node.now, follower().vote, candidate);
        assert_eq!(supports, expected);
    }
}

#[test]
fn elections_pause_until_a_vote_is_durable_and_after_a_suspension() {
    let mut node = Node::serving(follower());
    let save_vote = |node: &mut Node, is_durable| {
        let mut facts = follower();
        let vote = facts.vote;
        facts.saved_vote = Some(SavedVote { vote, is_durable });
        node.observe(Event::Raft(Box::new(facts)));
        node.observe(MemberEvent::VoteSaved);
    };
    let switches =
        |node: &mut Node| [false, true].map(|on| node.take(|it| *it == Action::SetElections(on)));

    node.pass(Duration::from_secs(10));
    assert_eq!(switches(&mut node), [0, 0]);

    save_vote(&mut node, false);
    node.pass(Duration::from_secs(10));
    assert_eq!(switches(&mut node), [1, 0]);
    save_vote(&mut node, true);
    node.pass(millis(300));
    assert_eq!(switches(&mut node), [0, 1]);

    node.now += Duration::from_secs(2);
    node.observe(Event::Raft(Box::new(follower())));
    assert_eq!(switches(&mut node), [1, 0]);
}

#[test]
fn a_member_reads_ahead_while_its_disk_or_its_leader_is_late() {
    let mut slow = follower();
    (slow.syncs.pending, slow.syncs.peak) = (millis(1_000), millis(1_000));

    // The facts, whether the node is fenced, and the result.
    let cases = [
        (follower(), false, false),
        (slow, false, true),
        (leaderless(), false, true),
        (leaderless(), true, false),
    ];
    for (number, (facts, is_fenced, reads_ahead)) in cases.into_iter().enumerate() {
        let mut node = Node::serving(follower());
        if is_fenced {
            node.answer(&[differing(3)]);
        }

        // The thread of Raft may hang, so nothing is polled.
        for (facts, expected) in [(facts, reads_ahead), (follower(), false)] {
            let at = node.supervisor.next_read_ahead_check().unwrap();
            node.supervisor.observe(at, Event::Raft(Box::new(facts)));
            assert_eq!(node.standing().reads_ahead, expected, "case {number}");
        }
    }
}

#[test]
fn only_the_leader_attends_to_a_duty_and_one_attempt_at_a_time() {
    let joint = membership(&[&[1, 2, 3], &[1, 2]], &[]);
    let duty = Duty::LeaveJointConfiguration;

    for (facts, attempts) in [(follower(), 0), (leader(), 1)] {
        let mut node = Node::serving(with_members(facts, joint.clone()));
        node.pass(millis(900));
        assert!(
            !node.has(&Action::Lead(duty)),
            "a normal change is left alone"
        );

        for _ in 0..2 {
            node.pass(Duration::from_secs(30));
            assert_eq!(node.take(|it| *it == Action::Lead(duty)), attempts);
            node.observe(MemberEvent::DutyEnded(duty));
        }
    }
}

#[test]
fn a_non_voter_is_evicted_only_if_no_member_reaches_it() {
    let reaching = PeerStatus {
        silences: BTreeMap::from([(4, 0)]),
        ..peer(3)
    };
    for (other, is_evicted) in [(peer(3), true), (reaching, false)] {
        let members = membership(&[&[1, 2, 3]], &[4]);
        let mut node = Node::serving(with_members(leader(), members));

        let end = node.now + RaftSettings::DEFAULT.non_voter_timeout + Duration::from_secs(5);
        while node.now < end {
            node.answer(&[peer(2), other.clone()]);
        }
        assert_eq!(
            node.has(&Action::Lead(Duty::EvictDeadNonVoters)),
            is_evicted
        );
    }
}

#[test]
fn a_non_voter_that_returns_at_once_is_not_evicted_for_its_old_silence() {
    let with_it = with_members(leader(), membership(&[&[1, 2, 3]], &[4]));
    let duty = Duty::EvictDeadNonVoters;
    let mut node = Node::serving(with_it.clone());
    while node.take(|it| *it == Action::Lead(duty)) == 0 {
        node.answer(&[peer(2), peer(3)]);
    }

    node.observe(Event::Raft(Box::new(leader())));
    node.observe(MemberEvent::DutyEnded(duty));
    node.observe(Event::Raft(Box::new(with_it)));
    node.pass(Duration::from_secs(10));
    assert!(!node.has(&Action::Lead(duty)));
}

#[test]
fn an_identity_that_arrives_during_a_start_waits_until_raft_can_be_stopped() {
    let mut node = Node::without_identity(|_| {});
    node.observe(Event::IdentityStored);
    node.actions.clear();

    node.observe(Event::IdentityStored);
    let node = node.start(MemberFacts {
        has_data: false,
        ..leaderless()
    });
    let load = Action::Load { is_cleared: true };
    assert_eq!(node.actions, [Action::StartRaft, Action::StopRaft, load]);
}
