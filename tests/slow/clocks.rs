//! The clock of a node is wrong by up to a day, and jumps. Every node still takes persistent
//! writes.

use roster_chaos::shim::{self, ShimFault};

use crate::support::{
    Cluster, DEADLINE, LONG_WRITE_TIMEOUT, WriteOutcome, all_show, leader, put, same_state,
};

const DAY: i64 = 24 * 3_600;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "needs LD_PRELOAD")]
async fn every_node_takes_persistent_writes_while_a_clock_is_wrong() {
    let library = tempfile::tempdir().expect("a directory");
    let built = shim::install(library.path()).expect("a library");
    let cluster = Cluster::launch_with(&[LONG_WRITE_TIMEOUT; 3], Some(&built));
    cluster.wait_until_whole().await;
    let leads = leader(&cluster.nodes).await;
    let mut port = 0;
    for wrong in [leads, (leads + 1) % 3] {
        for seconds in [120, -DAY, DAY, -120, 0] {
            cluster.nodes[wrong].start_fault(ShimFault::Clock(seconds));
            for node in &cluster.nodes {
                port += 1;
                let outcome = put(&node.address, "ledger", port, 1).await;
                let who = if wrong == leads {
                    "the leader"
                } else {
                    "a follower"
                };
                assert_eq!(
                    outcome,
                    WriteOutcome::Done,
                    "at {}, while the clock of {who} is {seconds} s off",
                    node.address
                );
            }
        }
    }
    all_show(&cluster.all(), "ledger", &(1..=port).collect(), DEADLINE).await;
    same_state(&cluster.all(), DEADLINE).await;
}
