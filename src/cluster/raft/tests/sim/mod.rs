//! The simulation of the raft group: real nodes with real gRPC, on a simulated network, disk and
//! clock.
//!
//! A seed decides everything that happens, the random numbers of the system included (`random.rs`).
//! Each seed runs in a process of its own, because some libraries keep random state for each
//! thread. So the same seed always gives the same run, to the millisecond.
//!
//! `docs/development/testing.md` has the commands that run other seeds, and that print all events
//! of one seed.

mod callers;
mod cluster;
mod failover;
mod faults;
mod fences;
mod invariants;
mod links;
mod lossy_tcp;
mod machine;
mod non_voters;
mod overlaps;
mod packet_loss;
mod pairs;
mod recovery;
mod requests;
mod run;
mod seeds;
mod sockets;
pub(crate) mod threads;
mod trace;
mod versions;

use std::{env, ops::RangeInclusive, time::Duration};

const SEED: &str = "ROSTER_SIM_SEED";

/// The seed that the environment names.
fn requested_seed() -> u64 {
    let Ok(seed) = env::var(SEED) else {
        panic!(
            "name a seed, for example: {}",
            seeds::FAULTS.replay_command(17)
        );
    };
    seed.parse().expect("a number")
}

/// The seeds that `ROSTER_SIM_SEEDS` names, both ends included.
fn requested_seeds() -> Option<RangeInclusive<u64>> {
    let asked = env::var("ROSTER_SIM_SEEDS").ok()?;
    let (from, to) = asked.split_once("..").expect("a range such as 100..200");
    let number = |text: &str| text.trim_start_matches('=').parse().expect("a number");
    Some(number(from)..=number(to))
}

/// Runs the seed from the environment, and prints all events.
#[test]
#[ignore = "repeats the seed in ROSTER_SIM_SEED"]
fn one() {
    seeds::FAULTS.tell(requested_seed());
}

#[test]
#[ignore = "the other tests start processes that do nothing but this"]
fn in_this_process() {
    run::run(requested_seed());
}

/// Together the first six seeds have each kind of fault at least once.
#[test]
#[ignore = "run by make verify-all; or as many as are asked for: ROSTER_SIM_SEEDS=100..200"]
fn many() {
    seeds::FAULTS.hold(requested_seeds().unwrap_or(1..=6));
}

#[test]
#[cfg_attr(target_os = "linux", ignore = "slow; the gate runs it")]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
fn slow_a_seed_holds_all_promises_and_repeats_itself_exactly() {
    seeds::FAULTS.repeat(5);
}

/// The node that assigns an identity may give up meanwhile. The identity is stored all the same, so
/// it must be used.
#[test]
fn nodes_whose_disks_need_three_seconds_for_their_identity_become_members() {
    threads::SLOW_SYNC.set(6);
    let mut cluster = cluster::Cluster::new(1, 3);
    cluster.until(
        "all follow one leader",
        Duration::from_secs(30),
        |cluster| {
            // The founding outlasts the usual wait for a leader, but nobody may give up on it.
            for (node, seen) in cluster.seen.iter().enumerate() {
                let serves = cluster.holds_at(node, |group| {
                    group.node.runtime.policy().persistent.is_served()
                });
                assert!(!serves || seen.leader.is_some(), "{seen:?}");
            }
            faults::is_whole(cluster, &[0, 1, 2])
        },
    );
}

#[test]
fn a_leader_is_elected_although_a_handshake_takes_longer_than_an_election() {
    let (mut cluster, all) = (cluster::Cluster::new(1, 3), [0, 1, 2]);
    // The first request on a connection takes at least 1.2 s.
    cluster.each_pair(&all, &all, |a, b| {
        cluster
            .sim
            .set_link_latency(a, b, Duration::from_millis(200));
    });
    cluster.until(
        "all follow one leader",
        Duration::from_secs(60),
        |cluster| {
            faults::is_whole(cluster, &all)
                && cluster
                    .seen
                    .iter()
                    .all(|seen| seen.version == roster_model::ClusterVersion::NEWEST)
        },
    );
    let leader = cluster.leader().expect("was elected");
    let (others, applied) = (cluster.others(leader), cluster.seen[leader].last);
    cluster.kill(leader);
    cluster.until(
        "another leader commits an entry",
        Duration::from_secs(30),
        |cluster| {
            others
                .iter()
                .all(|node| cluster.seen[*node].applied > applied)
        },
    );
}

#[test]
fn a_joining_node_with_a_slow_disk_does_not_answer_before_it_has_data() {
    let mut cluster = cluster::Cluster::new(1, 1);
    cluster.until("it leads", Duration::from_secs(30), |cluster| {
        faults::is_whole(cluster, &[0])
    });
    // Storing the identity takes longer than a node waits for a leader.
    threads::SLOW_SYNC.set(16);
    let joining = cluster.join(vec![machine::address("n1")]);
    cluster.pass(Duration::from_secs(1));
    cluster.until("it answers", Duration::from_secs(60), |cluster| {
        cluster.holds_at(joining, |group| {
            group.node.runtime.policy().persistent.is_served()
        })
    });
    cluster.pass(Duration::from_millis(10));
    assert_ne!(cluster.seen[joining].applied, 0);
}
