//! Recorded cases that take minutes. They run in simulated time against a node without sockets.

use std::sync::Arc;

use roster_cluster::raft::Consensus;
use roster_engine::node::Output;
use roster_ops::expiry::Expiry;
use roster_runtime::{
    Runtime,
    probe::{ProbeTargets, Prober},
};
use roster_test_support::{Handlers, InstantConsensus};
use tokio::{runtime::Builder, task::JoinSet};

use super::{
    case::Case,
    run::{Ran, run_one},
    send::Target,
};

/// Runs all slow cases at the same time against one node. Minutes of simulated time pass in a
/// moment. Blocks the thread.
pub fn run(cases: &[Arc<Case>]) -> Vec<Ran> {
    let slow: Vec<_> = cases
        .iter()
        .cloned()
        .enumerate()
        .filter(|(_, case)| case.is_simulated())
        .collect();
    on_node(|target| async move {
        let mut running = JoinSet::new();
        for (number, case) in slow {
            let target = target.clone();
            running.spawn(async move { run_one(&target, number, case).await });
        }
        let mut ran = running.join_all().await;
        ran.sort_by_key(|it| it.number);
        ran
    })
}

/// Starts a node in simulated time, and calls `act` with it. Blocks the thread.
pub fn on_node<T, F: Future<Output = T>>(act: impl FnOnce(Target) -> F) -> T {
    on_node_of(instant_consensus, act)
}

/// A Raft group of one node. It removes unused settings.
pub fn instant_consensus(runtime: &Arc<Runtime>) -> Arc<dyn Consensus> {
    let group = InstantConsensus::new(runtime.clone());
    let expiry = Expiry {
        runtime: runtime.clone(),
        log: group.clone(),
    };
    tokio::spawn(expiry.run());
    group
}

/// The same with another Raft group.
pub fn on_node_of<T, F: Future<Output = T>>(
    group: impl FnOnce(&Arc<Runtime>) -> Arc<dyn Consensus>,
    act: impl FnOnce(Target) -> F,
) -> T {
    let paused = Builder::new_current_thread()
        .enable_all()
        .start_paused(true)
        .build()
        .expect("a runtime");
    paused.block_on(async {
        let (handlers, runtime) = Handlers::start(group);
        tokio::spawn(async move {
            let checker = Prober::new(runtime.clone(), ProbeTargets::Loopback);
            let deliver = |output| {
                if let Output::Probe(check) = output {
                    checker.begin(*check);
                }
            };
            runtime.dispatch(deliver, std::future::pending()).await;
        });
        act(Target::Handlers(handlers.router.clone())).await
    })
}
