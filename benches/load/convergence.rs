//! `roster bench convergence`: changes an instance at the first node, and measures when subscribers
//! on the other nodes get the push.
//!
//! It works like `push`. The difference between the results of the two is the time that the change
//! takes from node to node.

use std::time::Duration;

use anyhow::{Result, ensure};

use super::{
    push::{self, SubscriberNodes},
    report::RunResult,
    session::BenchSession,
};

#[derive(clap::Args)]
pub struct ConvergenceWorkload {
    /// Number of subscribers on each of the other nodes
    #[arg(long, default_value_t = 1)]
    subscribers: usize,
    /// Number of instances of the service. One of them changes
    #[arg(long, default_value_t = 10)]
    instances: usize,
    /// Number of changes, one after the other
    #[arg(long, default_value_t = 100)]
    rounds: u64,
    /// Pause before each change. It must be longer than nodes wait to merge changes
    #[arg(long, default_value = "300ms", value_parser = humantime::parse_duration)]
    pause: Duration,
    /// A push that takes longer counts as lost
    #[arg(long, default_value = "5s", value_parser = humantime::parse_duration)]
    wait: Duration,
}

/// Runs the push workload with all subscribers on other nodes than the publisher, so that the
/// latency includes replication.
pub async fn run(session: &BenchSession, args: &ConvergenceWorkload) -> Result<RunResult> {
    let others = session.target.size() - 1;
    ensure!(
        others > 0,
        "convergence needs several nodes: --servers a,b,c"
    );

    let args = push::PushWorkload {
        subscribers: args.subscribers * others,
        instances: args.instances,
        filters: false,
        rounds: args.rounds,
        pause: args.pause,
        wait: args.wait,
    };
    push::run(session, &args, SubscriberNodes::OtherNodes).await
}
