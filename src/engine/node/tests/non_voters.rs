//! Only voters count in failure detection, and a starting node waits for the members that its
//! settings do not name.

use roster_wire::peer::{MemberState, Phase};

use super::nodes::{LEASE, Nodes, SETTINGS, address, member_list};

const VOTERS: [usize; 3] = [0, 1, 2];
const NON_VOTERS: [usize; 4] = [3, 4, 5, 6];
/// Long enough for a majority to confirm that a node is down.
const CONFIRMATION: u64 = 4_000;

fn set_suffrages(nodes: &mut Nodes, voters: &[usize], non_voters: &[usize]) {
    for index in 0..nodes.nodes.len() {
        if nodes.nodes[index].is_some() {
            nodes.handle(index, member_list(voters, non_voters));
        }
    }
}

fn start() -> Nodes {
    let mut nodes = Nodes::start(VOTERS.len() + NON_VOTERS.len());
    set_suffrages(&mut nodes, &VOTERS, &NON_VOTERS);
    nodes
}

/// The state of the node `of`, as the node `at` sees it.
fn state(nodes: &Nodes, at: usize, of: usize) -> MemberState {
    nodes
        .cluster(at)
        .peers
        .iter()
        .find(|peer| peer.listed_address == address(of))
        .expect("a member")
        .state
}

#[test]
fn two_voters_confirm_the_death_of_the_third_and_of_all_non_voters() {
    let mut nodes = start();
    nodes.publish(2, "a", "s", 1);
    nodes.publish(3, "b", "s", 2);
    nodes.pass(1_000);
    (2..7).for_each(|index| nodes.kill(index));
    nodes.pass(CONFIRMATION);
    assert!((2..7).all(|dead| state(&nodes, 0, dead) == MemberState::Down));
    assert!(nodes.cluster(0).reaches_majority());
    assert_eq!(nodes.count(0, "s"), 2);
    // The leases are extended once, because the clients may be at one of the other silent nodes.
    nodes.pass(2 * LEASE);
    assert_eq!(nodes.count(0, "s"), 0);
}

#[test]
fn non_voters_do_not_outvote_the_voters() {
    let mut nodes = start();
    for one in [0, 1] {
        (2..7).for_each(|other| nodes.cut(one, other));
    }
    nodes.pass(CONFIRMATION);
    for index in 2..7 {
        assert_eq!(
            (state(&nodes, index, 0), state(&nodes, 0, index)),
            (MemberState::Suspect, MemberState::Down)
        );
        assert!(!nodes.cluster(index).reaches_majority());
    }
}

#[test]
fn a_non_voter_follows_the_voters_only_if_it_misses_the_member_too() {
    let mut nodes = start();
    for other in [0, 1, 3] {
        nodes.cut(6, other);
    }
    nodes.pass(CONFIRMATION);
    assert_eq!(
        (state(&nodes, 3, 6), state(&nodes, 4, 6)),
        (MemberState::Down, MemberState::Up)
    );
}

#[test]
fn a_promoted_member_counts_at_once() {
    let mut nodes = start();
    nodes.kill(1);
    nodes.kill(2);
    nodes.pass(CONFIRMATION);
    assert_eq!(state(&nodes, 3, 1), MemberState::Suspect);
    set_suffrages(&mut nodes, &[0, 1, 2, 3, 4], &[5, 6]);
    assert_eq!(
        (state(&nodes, 0, 1), state(&nodes, 3, 1)),
        (MemberState::Down, MemberState::Down)
    );
}

#[test]
fn a_restarted_non_voter_is_still_a_non_voter_for_the_others() {
    let mut nodes = start();
    nodes.kill(3);
    nodes.run(3);
    nodes.pass(CONFIRMATION);
    assert_eq!(
        nodes
            .cluster(0)
            .peers
            .iter()
            .filter(|peer| peer.suffrage.is_non_voter())
            .count(),
        NON_VOTERS.len()
    );
}

/// Restarts the first voter with only the voters as its members, as its setting `peers` names them.
fn restart_with_only_the_voters() -> Nodes {
    let mut nodes = start();
    nodes.publish(3, "a", "s", 1);
    nodes.pass(1_000);
    nodes.kill(0);
    nodes.set_peers(0, &[1, 2]);
    nodes.run(0);
    nodes.pass(CONFIRMATION);
    nodes
}

#[test]
fn a_starting_voter_does_not_serve_before_it_has_the_instances_of_the_non_voters() {
    let mut nodes = restart_with_only_the_voters();
    assert_eq!(nodes.cluster(0).phase, Phase::Loading);
    nodes.set_peers(0, &[1, 2, 3, 4, 5, 6]);
    nodes.pass(1_000);
    assert_eq!(
        (nodes.cluster(0).phase, nodes.count(0, "s")),
        (Phase::Serving, 1)
    );
}

#[test]
fn a_voter_that_never_learns_the_members_serves_after_the_startup_sync_timeout() {
    let mut nodes = restart_with_only_the_voters();
    nodes.pass(SETTINGS.startup_sync_timeout);
    assert_eq!(nodes.cluster(0).phase, Phase::Serving);
}
