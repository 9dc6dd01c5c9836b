//! `roster bench configs`: compares what two binaries need to deliver, replicate and apply configs.
//!
//! Each scenario has its own file, and starts new nodes for each measurement. All of them verify
//! the content that arrives.

mod apply;
mod catch_up;
mod listeners;
mod slow_readers;

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use clap::ValueEnum;
use roster_process::{ClusterSize, allow_open_files};

use crate::{
    comparison::{Samples, alternate},
    persist::{TemporaryCluster, raft_status},
    report::RunResult,
    session::BenchSession,
};

const SMALL_CONFIG_CPU: &str = "cpu_per_listener_20kb_us";
const LARGE_CONFIG_CPU: &str = "cpu_per_listener_200kb_us";
const READERS_PEAK_MEMORY: &str = "slow_readers_peak_rss_bytes";
const FAILED_READERS: &str = "slow_readers_failed";
const CATCH_UP_TIME: &str = "catch_up_us";
const APPLY_TIME: &str = "apply_us";

const NODES: usize = 3;
const GROUP: &str = "bench";
const LISTENERS: usize = 1_500;
/// The least timeout of a call. All listeners read at once, so the last one waits for seconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(clap::Args)]
pub struct ConfigsWorkload {
    /// The Roster binary to compare with
    #[arg(long, value_name = "BINARY")]
    against: PathBuf,
    /// How often each binary is measured
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Run only these scenarios [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Scenario>,
    /// Use only this percentage of the listeners, readers, replicated configs and files
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u8).range(1..=100))]
    percent: u8,
}

#[derive(Clone, Copy, ValueEnum)]
enum Scenario {
    /// 1,500 listeners get the changes of a config of 20 kB.
    SmallConfig,
    /// 1,500 listeners get the changes of a config of 200 kB.
    LargeConfig,
    /// 500 slow HTTP clients read one config of 1 MiB.
    SlowReaders,
    /// A node with a round trip time of 100 ms catches up on 24 MB.
    CatchUp,
    /// `roster config apply` creates 1,500 configs.
    Apply,
}

/// Returns the medians of the other binary, and then the medians of this one.
pub async fn run(session: &BenchSession, args: &ConfigsWorkload) -> Result<Vec<RunResult>> {
    allow_open_files(2 * LISTENERS as u64).context("cannot raise the limit of open files")?;

    let measure = async |binary: &Path, scenario, samples: &mut Samples| {
        args.measure(session, binary, scenario, samples).await
    };
    alternate(&args.against, args.rounds, &args.only, measure).await
}

impl ConfigsWorkload {
    async fn measure(
        &self,
        session: &BenchSession,
        binary: &Path,
        scenario: Scenario,
        samples: &mut Samples,
    ) -> Result<()> {
        let scaled = |count: usize| (count * usize::from(self.percent)).div_ceil(100);
        let micros = |time: Duration| time.as_secs_f64() * 1e6;

        let (name, value) = match scenario {
            Scenario::SmallConfig => {
                let cpu = listeners::measure(session, binary, scaled(LISTENERS), 20_000).await?;
                (SMALL_CONFIG_CPU, micros(cpu))
            }
            Scenario::LargeConfig => {
                let cpu = listeners::measure(session, binary, scaled(LISTENERS), 200_000).await?;
                (LARGE_CONFIG_CPU, micros(cpu))
            }
            Scenario::SlowReaders => {
                let cost = slow_readers::measure(session, binary, scaled(500)).await?;
                samples.add(READERS_PEAK_MEMORY.into(), cost.peak_rss_bytes as f64);
                (FAILED_READERS, cost.failed_readers as f64)
            }
            Scenario::CatchUp => {
                let time = catch_up::measure(session, binary, scaled(24_000_000)).await?;
                (CATCH_UP_TIME, micros(time))
            }
            Scenario::Apply => {
                let time = apply::measure(session, binary, scaled(1_500)).await?;
                (APPLY_TIME, micros(time))
            }
        };
        samples.add(name.into(), value);
        Ok(())
    }
}

/// Starts nodes with default settings.
fn start_nodes(binary: &Path, nodes: usize) -> Result<TemporaryCluster> {
    let size = ClusterSize::voters(nodes);
    TemporaryCluster::start(binary, size, &std::env::temp_dir(), &[])
}

/// Waits until `cluster` is ready, and returns a session for it.
async fn session_for(parent: &BenchSession, cluster: &TemporaryCluster) -> Result<BenchSession> {
    let mut session = parent.next_run(0);
    session.target.timeout = session.target.timeout.max(CALL_TIMEOUT);
    session.target = session.target.for_cluster(cluster)?;
    raft_status::wait_until_settled(&session).await?;
    Ok(session)
}

/// The number of a node that is not the leader.
async fn find_follower(session: &BenchSession) -> Result<usize> {
    let statuses = raft_status::read_all(session).await?;
    let follower = statuses.iter().position(|status| !status.leads);
    follower.context("the cluster has no follower")
}
