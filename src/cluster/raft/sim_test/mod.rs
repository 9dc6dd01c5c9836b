//! The simulation of the raft group: real nodes with real gRPC, on a simulated network, disk and clock.
//!
//! A seed decides everything that happens, the random numbers of the system included (`random.rs`). Each seed runs in a process of
//! its own, because some libraries keep random state for each thread. So the same seed always gives the same run, to the
//! millisecond.
//!
//! Run other seeds: `ROSTER_SIM_SEEDS=100..200 cargo test -p roster-cluster raft::sim_test::many -- --ignored --nocapture`.
//! Print all events of one seed: `ROSTER_SIM_SEED=17 cargo test -p roster-cluster raft::sim_test::one -- --exact --nocapture`.

mod callers;
#[path = "../../../../tests/sim/chance.rs"]
mod chance;
mod cluster;
mod faults;
mod invariants;
mod machine;
mod requests;
mod run;
mod seeds;
mod sockets;
mod trace;
mod versions;

use std::{env, time::Duration};

const SEED: &str = "ROSTER_SIM_SEED";

/// Runs the seed from the environment in this process, and prints all events.
#[test]
fn one() {
    if let Ok(seed) = env::var(SEED) {
        seeds::tell(seed.parse().expect("a number"));
    }
}

#[test]
#[ignore = "the other tests start processes that do nothing but this"]
fn in_this_process() {
    if let Ok(seed) = env::var(SEED) {
        run::run(seed.parse().expect("a number"));
    }
}

/// Together the first five seeds have each kind of fault at least once.
#[test]
#[ignore = "run by make verify-all; or as many as are asked for: ROSTER_SIM_SEEDS=100..200"]
fn many() {
    let asked = env::var("ROSTER_SIM_SEEDS").unwrap_or_else(|_| "1..5".into());
    let (from, to) = asked.split_once("..").expect("a range such as 100..200");
    seeds::hold(from.parse().expect("a number")..=to.trim_start_matches('=').parse().expect("a number"));
}

#[test]
fn a_seed_holds_all_promises_and_repeats_itself_exactly() {
    seeds::repeat(5);
}

/// The node that assigns an identity gives up after 2 s. The identity is stored all the same, so it must be used.
#[test]
fn nodes_whose_disks_need_three_seconds_for_their_identity_become_members() {
    super::blocking::simulated::SLOW_SYNC.set(6);
    let mut cluster = cluster::Cluster::new(1, 3);
    cluster.until("all follow one leader", Duration::from_secs(30), |cluster| faults::is_whole(cluster, &[0, 1, 2]));
}
