use roster_engine::serving::{NodeFacts, PeerSummary, PortFacts, RaftFacts, serving_policy};
use roster_model::StoreState;
use roster_schema::{
    ClusterVerdict::{Degraded, NoQuorum},
    HealthState::{CatchingUp, CutOff, Down, Healthy, Suspect, Unknown, Unreachable},
};
use roster_wire::peer::Phase;

use super::{assess::UNLIST_MILLIS, *};

/// Members that are named by letters. `a` is the observer.
struct Scenario {
    nodes: Vec<Observation>,
    voter_sets: Vec<Vec<CompactString>>,
}

fn addresses(letters: &str) -> Vec<CompactString> {
    letters
        .chars()
        .map(|name| name.to_string().into())
        .collect()
}

impl Scenario {
    fn healthy(voters: &str, leader: &str) -> Self {
        let nodes = addresses(voters).into_iter().map(|address| Observation {
            liveness: MemberState::Up,
            phase: Phase::Serving,
            report: Some(HealthReport {
                leader: if address == leader {
                    LeaderContact::Leads
                } else {
                    LeaderContact::Follows(leader.into())
                },
                has_joined: true,
                is_recovered: true,
                is_ready: true,
                ..HealthReport::default()
            }),
            address,
            ..Observation::default()
        });
        Self {
            nodes: nodes.collect(),
            voter_sets: vec![addresses(voters)],
        }
    }

    fn report(&mut self, index: usize) -> &mut HealthReport {
        self.nodes[index].report.as_mut().unwrap()
    }

    /// Only the observer stops hearing the member.
    fn silence(&mut self, index: usize, liveness: MemberState) {
        let node = &mut self.nodes[index];
        node.liveness = liveness;
        node.silent_for = Some(UNLIST_MILLIS);
        node.report = None;
        let address = node.address.clone();
        self.nodes[0].unreachable.push(address);
    }

    fn kill(&mut self, index: usize, liveness: MemberState) {
        self.silence(index, liveness);
        let address = self.nodes[index].address.clone();
        for node in &mut self.nodes[1..] {
            node.unreachable.push(address.clone());
        }
    }

    /// Lets the serving policy of a member decide whether it reports that it is ready.
    fn decide_readiness(&mut self, index: usize) {
        let raft = RaftFacts {
            store: self.report(index).store,
            ..RaftFacts::default()
        };
        let node = NodeFacts {
            awaits_registrations: false,
            phase: Phase::Serving,
            raft: &raft,
            ports: &PortFacts::default(),
            is_cut_off: false,
        };

        let address = &self.nodes[index].address;
        let peers = PeerSummary {
            has_serving_peer: true,
            has_quorum_without_this_node: has_quorum_without(&self.nodes, &self.health(), address),
        };
        self.report(index).is_ready = serving_policy(node, peers).is_ready;
    }

    fn health(&self) -> ClusterHealth {
        assess(&self.nodes, self.voter_sets.clone())
    }

    fn verdict(&self) -> (ClusterVerdict, usize) {
        (self.health().verdict, self.health().failure_tolerance)
    }

    fn states(&self) -> Vec<HealthState> {
        self.health().nodes.iter().map(|node| node.state).collect()
    }

    fn select(&self, test: impl Fn(&roster_schema::NodeHealth) -> bool) -> String {
        let nodes = self.health().nodes.into_iter().filter(test);
        nodes.map(|node| node.address.to_string()).collect()
    }

    fn stoppable(&self, confirmed: &str) -> String {
        self.select(|node| check_stop(&self.health(), &node.address, &addresses(confirmed)).is_ok())
    }
}

#[test]
fn a_healthy_cluster_survives_the_failure_of_a_minority() {
    for (voters, tolerance) in [("a", 0), ("ab", 0), ("abc", 1), ("abcd", 1), ("abcde", 2)] {
        let cluster = Scenario::healthy(voters, "a");
        assert_eq!(cluster.verdict(), (ClusterVerdict::Healthy, tolerance));
        assert_eq!(
            cluster.stoppable(voters),
            if tolerance > 0 { voters } else { "" }
        );
    }
}

#[test]
fn the_last_survivor_names_no_leader_but_stays_ready_and_lists_everybody() {
    for (liveness, state) in [
        (MemberState::Suspect, Unreachable),
        (MemberState::Down, Down),
    ] {
        let mut cluster = Scenario::healthy("abc", "a");
        cluster.kill(1, liveness);
        cluster.kill(2, liveness);
        cluster.report(0).is_cut_off = true;

        assert_eq!(cluster.states(), [CutOff, state, state]);
        assert_eq!(
            (cluster.verdict(), cluster.health().leader),
            ((NoQuorum, 0), None)
        );
        assert_eq!(cluster.select(|node| node.ready), "a");
        assert_eq!(cluster.select(|node| node.listed), "abc");
        assert_eq!(cluster.stoppable("a"), "");
    }
}

#[test]
fn a_leader_that_is_dead_or_has_lost_its_quorum_does_not_count() {
    let mut cluster = Scenario::healthy("abc", "b");
    cluster.report(1).leader = LeaderContact::LostQuorum;
    assert_eq!(cluster.verdict(), (ClusterVerdict::NoLeader, 0));
    cluster.kill(1, MemberState::Down);
    assert_eq!(cluster.verdict(), (ClusterVerdict::NoLeader, 0));
}

#[test]
fn reports_from_before_the_first_election_do_not_make_the_cluster_read_only() {
    let mut cluster = Scenario::healthy("abc", "b");
    *cluster.report(1) = HealthReport::default();
    *cluster.report(2) = HealthReport::default();
    assert_eq!(cluster.verdict(), (Degraded, 0));
    cluster.report(0).leader = LeaderContact::None;
    assert_eq!(cluster.verdict(), (NoQuorum, 0));
}

#[test]
fn a_dead_non_voter_costs_no_tolerance_and_leaves_the_list_after_a_while() {
    let mut cluster = Scenario::healthy("abcd", "a");
    cluster.voter_sets = vec![addresses("abc")];
    cluster.kill(3, MemberState::Down);
    assert_eq!(cluster.verdict(), (Degraded, 1));
    assert_eq!(cluster.stoppable("abc"), "abcd");
    assert_eq!(cluster.select(|node| node.listed), "abc");

    cluster.nodes[3].silent_for = Some(5_000);
    assert_eq!(cluster.select(|node| node.listed), "abcd");
}

#[test]
fn a_broken_link_to_the_leader_is_no_dead_leader() {
    for liveness in [MemberState::Suspect, MemberState::Down] {
        let mut cluster = Scenario::healthy("abc", "b");
        cluster.silence(1, liveness);
        cluster.report(0).leader = LeaderContact::None;

        assert_eq!(cluster.states(), [HealthState::NoLeader, Suspect, Healthy]);
        assert_eq!(cluster.verdict(), (Degraded, 0));
        assert_eq!(cluster.select(|node| node.listed), "abc");
    }
}

#[test]
fn the_node_between_the_ends_of_a_broken_link_must_not_stop() {
    let mut cluster = Scenario::healthy("abc", "a");
    cluster.nodes[1].unreachable = addresses("c");
    assert_eq!(cluster.verdict(), (Degraded, 0));
    assert_eq!(cluster.stoppable("abc"), "bc");
}

#[test]
fn a_joint_configuration_needs_a_majority_of_both_sets() {
    let mut cluster = Scenario::healthy("abcde", "a");
    cluster.voter_sets.push(addresses("abc"));
    assert_eq!(cluster.verdict(), (ClusterVerdict::Healthy, 1));
    cluster.kill(1, MemberState::Down);
    assert_eq!(cluster.stoppable("acde"), "bde");
    cluster.kill(2, MemberState::Down);
    assert_eq!(cluster.verdict(), (NoQuorum, 0));
}

#[test]
fn a_voter_that_does_not_advance_is_not_relied_on() {
    let mut cluster = Scenario::healthy("abc", "a");
    cluster.report(2).is_lagging = true;
    assert_eq!(cluster.states(), [Healthy, Healthy, CatchingUp]);
    assert_eq!(cluster.verdict(), (Degraded, 0));
    assert_eq!(cluster.stoppable("abc"), "c");
}

#[test]
fn a_node_of_an_older_release_counts_only_when_it_has_confirmed_its_progress() {
    let mut cluster = Scenario::healthy("abc", "c");
    cluster.nodes[2].report = None;
    assert_eq!(cluster.states(), [Healthy, Healthy, Unknown]);
    assert_eq!(cluster.verdict(), (Degraded, 0));
    assert_eq!(cluster.stoppable("ab"), "c");
    assert_eq!(cluster.stoppable("abc"), "abc");
}

#[test]
fn only_one_node_restarts_at_a_time() {
    let mut cluster = Scenario::healthy("abcde", "a");
    cluster.nodes[4].phase = Phase::Loading;
    assert_eq!(cluster.stoppable("abcde"), "e");
}

#[test]
fn a_bad_store_costs_readiness_only_at_the_start_and_only_while_a_quorum_remains() {
    use StoreState::{Failed, FailedAtStart, Stalled, Writable};

    for combination in 0..64 {
        let stores = [0, 2, 4]
            .map(|shift| [Writable, Stalled, Failed, FailedAtStart][(combination >> shift) & 3]);
        let mut cluster = Scenario::healthy("abc", "a");
        for (index, store) in stores.into_iter().enumerate() {
            cluster.report(index).store = store;
        }
        for index in 0..3 {
            cluster.decide_readiness(index);
        }

        let health = cluster.health();
        let has_quorum = stores.iter().filter(|store| **store == Writable).count() >= 2;
        assert_eq!(health.verdict != NoQuorum, has_quorum, "{stores:?}");
        let may_vote = stores
            .iter()
            .filter(|store| matches!(store, Writable | Stalled))
            .count();
        for (node, store) in health.nodes.iter().zip(stores) {
            assert_eq!(node.can_vote, store == Writable, "{stores:?}");
            assert_eq!(
                node.ready,
                store != FailedAtStart || may_vote < 2,
                "{stores:?}"
            );
            assert_eq!(node.listed, node.ready, "{stores:?}");
            if matches!(store, Failed | FailedAtStart) {
                assert_eq!(check_stop(&health, &node.address, &[]), Ok(()));
            }
        }
    }
}

#[test]
fn a_short_cut_does_not_release_a_halted_rollout() {
    let mut cluster = Scenario::healthy("abc", "b");
    cluster.report(0).store = StoreState::FailedAtStart;
    cluster.kill(1, MemberState::Suspect);
    cluster.decide_readiness(0);
    assert_eq!(cluster.select(|node| node.ready), "ac");

    cluster.nodes[1].silent_for = Some(5_000);
    cluster.decide_readiness(0);
    assert_eq!(cluster.select(|node| node.ready), "c");
}

#[test]
fn a_link_that_fails_in_one_direction_hides_no_failed_store() {
    let mut cluster = Scenario::healthy("abc", "a");
    cluster.nodes[1].liveness = MemberState::Suspect;
    cluster.report(1).store = StoreState::Failed;
    assert_eq!(cluster.select(|node| node.can_vote), "ac");
}

#[test]
fn the_list_of_servers_is_never_empty() {
    let mut cluster = Scenario::healthy("ab", "a");
    for (index, listed) in [(0, "b"), (1, "ab")] {
        cluster.report(index).is_untrusted = true;
        cluster.report(index).is_ready = false;
        assert_eq!(cluster.select(|node| node.listed), listed);
    }
}

#[test]
fn a_node_with_a_blocked_port_votes_but_halts_a_rollout() {
    for (voters, stoppable) in [("abc", ""), ("abcde", "acde")] {
        let mut cluster = Scenario::healthy(voters, "b");
        cluster.report(1).blocked_ports = vec![9848];
        cluster.report(1).is_ready = false;

        assert_eq!(cluster.states()[1], HealthState::PortBlocked);
        assert_eq!(cluster.verdict().0, ClusterVerdict::Degraded);
        assert_eq!(cluster.select(|node| node.can_vote), voters);
        assert_eq!(cluster.select(|node| !node.listed), "b");
        assert_eq!(cluster.stoppable(voters), stoppable);
    }
}

#[test]
fn a_failed_store_is_no_reason_to_stop_a_node_that_could_not_start_again() {
    let mut cluster = Scenario::healthy("abc", "a");
    cluster.report(1).store = StoreState::Failed;
    assert_eq!(cluster.stoppable("abc"), "b");

    cluster.report(1).blocked_ports = vec![9848];
    assert_eq!(cluster.stoppable("abc"), "");
}
