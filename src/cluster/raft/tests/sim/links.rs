//! Firewalls between the nodes: all matrices of "A can dial B" for three voters, and random ones for
//! five voters with non-voters. Node 0 of a matrix leads when the fault begins.

use std::{collections::BTreeSet, thread, time::Duration};

use roster_engine_test_support::Chance;
use roster_model::ClusterVersion;

use super::{
    cluster::{COARSE_TICK, Cluster},
    failover::{serving, write},
    faults::is_whole,
    machine::NON_VOTER_TIMEOUT,
    non_voters::{add_non_voter, assert_is_non_voter, wait_for_members},
    requests::{Answer, Request},
    sockets::Block,
};
use crate::raft::{Consensus, GroupProblem, group::Group};

const BOUND: Duration = Duration::from_secs(40);
/// Writes resume within this time, if a quorum is connected.
const RESUMED: Duration = Duration::from_secs(10);
/// How long a fault lasts. It ends before a non-voter is evicted.
const FAULT: Duration = NON_VOTER_TIMEOUT.saturating_sub(Duration::from_secs(1));
/// Each node gets a write this often.
const WRITE_INTERVAL: Duration = Duration::from_millis(250);

/// Which connections cannot be opened.
#[derive(Clone, Debug)]
struct Matrix {
    voters: usize,
    non_voters: usize,
    /// Who cannot dial whom.
    blocked: BTreeSet<(usize, usize)>,
    block: Block,
}

impl Matrix {
    fn of_three(blocked: &[(usize, usize)], block: Block) -> Self {
        Self {
            voters: 3,
            non_voters: 0,
            blocked: blocked.iter().copied().collect(),
            block,
        }
    }

    fn random_of_five(seed: u64) -> Self {
        let mut chance = Chance::new(seed, 2);
        let (voters, non_voters) = (5, chance.index(3));
        let share = chance.within(10, 50);
        Self {
            voters,
            non_voters,
            blocked: links(voters + non_voters)
                .filter(|_| chance.percent(share))
                .collect(),
            block: [Block::Drop, Block::Reset][chance.index(2)],
        }
    }

    fn is_two_way(&self, a: usize, b: usize) -> bool {
        !self.blocked.contains(&(a, b)) && !self.blocked.contains(&(b, a))
    }

    /// Whether a majority of the voters all reach each other both ways.
    fn has_connected_quorum(&self) -> bool {
        (0..1_u32 << self.voters).any(|set| {
            let is_inside = |(a, b): &(usize, usize)| set >> a & set >> b & 1 == 1;
            let mut inner_links = links(self.voters).filter(is_inside);
            set.count_ones() as usize * 2 > self.voters
                && inner_links.all(|(a, b)| self.is_two_way(a, b))
        })
    }

    /// The nodes at which writes are promised, beyond "at some node".
    fn promised_nodes(&self) -> Vec<usize> {
        let has_link = |node: &usize| links(3).any(|(a, b)| a == *node && self.is_two_way(a, b));
        match self.voters {
            3 => (0..3).filter(has_link).collect(),
            _ => Vec::new(),
        }
    }
}

/// All ordered pairs of so many nodes.
fn links(nodes: usize) -> impl Iterator<Item = (usize, usize)> {
    let pairs = (0..nodes).flat_map(move |a| (0..nodes).map(move |b| (a, b)));
    pairs.filter(|(a, b)| a != b)
}

/// A cluster whose nodes have all taken a write, and the index of each node of the `matrix` in it.
fn start(matrix: &Matrix, seed: u64) -> (Cluster, Vec<usize>) {
    let mut cluster = Cluster::with_tick(seed, matrix.voters, COARSE_TICK);
    let voters: Vec<_> = (0..matrix.voters).collect();
    cluster.until("all follow one leader", BOUND, |cluster| {
        let is_new = |node: &usize| cluster.seen[*node].version == ClusterVersion::NEWEST;
        is_whole(cluster, &voters) && voters.iter().all(is_new)
    });
    for _ in 0..matrix.non_voters {
        let node = add_non_voter(&mut cluster);
        assert_is_non_voter(&mut cluster, node, matrix.voters);
    }

    let mut nodes: Vec<_> = (0..cluster.machines.len()).collect();
    for &node in &nodes {
        write(&mut cluster, node, 1);
    }
    nodes.swap(0, cluster.leader().expect("was elected"));
    (cluster, nodes)
}

/// Writes through all nodes during the fault. Returns for each node when the first write was answered
/// after which none failed, and the term at [`RESUMED`].
fn write_everywhere(cluster: &mut Cluster) -> (Vec<Option<Duration>>, u64) {
    let began = cluster.sim.elapsed();
    let mut resumed = vec![None; cluster.machines.len()];
    let mut pending = Vec::new();
    let mut term = 0;

    while cluster.sim.elapsed() - began < FAULT {
        for node in 0..cluster.machines.len() {
            let version = cluster.sim.elapsed().as_millis() as u64 % 10_000;
            let answer = cluster.send(node, Request::Put(node as u16, version));
            pending.push((node, answer.expect("the node runs")));
        }
        cluster.pass(WRITE_INTERVAL);

        let time = cluster.sim.elapsed() - began;
        pending.retain_mut(|(node, answer)| {
            match answer.try_recv() {
                Ok(Answer::Done) => resumed[*node] = resumed[*node].or(Some(time)),
                Ok(_) => resumed[*node] = None,
                Err(_) => return true,
            }
            false
        });
        if time <= RESUMED {
            term = cluster.term();
        }
    }
    (resumed, term)
}

/// Blocks the links of a matrix under writes, checks what is promised for it, and repairs it.
fn check(matrix: &Matrix, seed: u64) {
    let (mut cluster, nodes) = start(matrix, seed);
    for &(from, to) in &matrix.blocked {
        cluster.block(nodes[from], nodes[to], Some(matrix.block));
    }
    let (resumed, term) = write_everywhere(&mut cluster);

    if matrix.has_connected_quorum() {
        let is_in_time = |node: usize| resumed[node].is_some_and(|time| time <= RESUMED);
        let times: Vec<_> = nodes.iter().map(|node| resumed[*node]).collect();
        assert!(nodes.iter().copied().any(is_in_time), "resumed {times:?}");
        assert_eq!(cluster.term(), term, "elections go on; resumed {times:?}");

        let promised: Vec<_> = matrix.promised_nodes().iter().map(|n| nodes[*n]).collect();
        assert!(
            promised.iter().copied().all(is_in_time),
            "resumed {times:?}"
        );
        assert_are_current(&mut cluster, &promised);
    }

    cluster.unblock_all();
    cluster.until("all follow one leader", BOUND, |cluster| {
        is_whole(cluster, &nodes[..matrix.voters])
    });
    for &node in &nodes {
        write(&mut cluster, node, 2);
    }
    cluster.until("all have stored everything", BOUND, |cluster| {
        let last = cluster.seen[0].last;
        let mut all = cluster.seen.iter();
        all.all(|seen| seen.last == last && seen.applied == last)
    });
}

/// Checks that a write through the first of `nodes` appears at the others by itself, and that their
/// strong reads work.
fn assert_are_current(cluster: &mut Cluster, nodes: &[usize]) {
    const REGISTER: u16 = 100;
    let Some(&writer) = nodes.first() else {
        return;
    };
    let answer = cluster.ask(writer, Request::Put(REGISTER, 7));
    assert_eq!(answer, Some(Answer::Done));

    let index = cluster.applied_state(writer).index();
    cluster.until("all show it", Duration::from_secs(1), |cluster| {
        nodes.iter().all(|node| cluster.seen[*node].shown >= index)
    });
    for &node in nodes {
        let answer = cluster.ask(node, Request::Read(REGISTER));
        assert_eq!(answer, Some(Answer::Seen(Some(7))));
    }
}

/// Checks each matrix on a thread of its own, so that a panic does not hide the later ones.
fn check_all(cases: impl Iterator<Item = (u64, Matrix)>) {
    let mut failed = Vec::new();
    for (seed, matrix) in cases {
        let case = format!("seed {seed}: {matrix:?}");
        let checking = thread::Builder::new().name(case.clone());
        let checking = checking.spawn(move || check(&matrix, seed));
        if checking.expect("starts").join().is_err() {
            failed.push(case);
        }
    }
    assert!(failed.is_empty(), "these cases fail: {failed:#?}");
}

fn check_all_of_three(block: Block) {
    check_all((0..64).map(|bits| {
        let blocked = (0..).zip(links(3)).filter(|(bit, _)| bits >> bit & 1 == 1);
        let blocked: Vec<_> = blocked.map(|(_, link)| link).collect();
        (bits, Matrix::of_three(&blocked, block))
    }));
}

#[test]
#[ignore = "minutes; run by make verify-all"]
fn three_voters_survive_each_matrix_of_dropped_connections() {
    check_all_of_three(Block::Drop);
}

#[test]
#[ignore = "minutes; run by make verify-all"]
fn three_voters_survive_each_matrix_of_reset_connections() {
    check_all_of_three(Block::Reset);
}

/// `ROSTER_SIM_SEEDS=100..200` asks for other matrices.
#[test]
#[ignore = "minutes; run by make verify-all"]
fn five_voters_survive_random_matrices() {
    let seeds = super::requested_seeds().unwrap_or(1..=12);
    check_all(seeds.map(|seed| (seed, Matrix::random_of_five(seed))));
}

#[test]
fn a_leader_that_nobody_can_dial_is_replaced() {
    check(&Matrix::of_three(&[(1, 0), (2, 0)], Block::Drop), 1);
}

#[test]
fn a_follower_without_a_link_to_the_leader_works_through_the_third_voter() {
    check(&Matrix::of_three(&[(0, 1), (1, 0)], Block::Drop), 1);
}

#[test]
fn a_leader_that_reaches_only_one_of_four_followers_is_replaced() {
    let is_blocked = |(a, b): &(usize, usize)| {
        let (low, high) = (*a.min(b), *a.max(b));
        high == 4 || (low == 0 && high != 1)
    };
    let matrix = Matrix {
        voters: 5,
        non_voters: 0,
        blocked: links(5).filter(is_blocked).collect(),
        block: Block::Drop,
    };
    check(&matrix, 1);
}

#[test]
fn an_evicted_non_voter_that_can_still_dial_stays_current_and_is_reported() {
    let (mut cluster, leader, _) = serving();
    let node = add_non_voter(&mut cluster);
    assert_is_non_voter(&mut cluster, node, 3);
    let reports_it = |cluster: &Cluster, at: usize| {
        let status = cluster.machines[at].lock().with_group(Group::status);
        let problems = status.expect("the node runs").problems;
        matches!(problems[..], [GroupProblem::Evicted(_)])
    };

    for voter in 0..3 {
        cluster.block(voter, node, Some(Block::Drop));
    }
    wait_for_members(&mut cluster, 3);
    cluster.until("both sides report it", BOUND, |cluster| {
        reports_it(cluster, node) && reports_it(cluster, leader)
    });
    assert_are_current(&mut cluster, &[leader, node]);

    cluster.unblock_all();
    wait_for_members(&mut cluster, 4);
    cluster.until("the reports end", BOUND, |cluster| {
        !reports_it(cluster, node) && !reports_it(cluster, leader)
    });
}
