//! `roster bench persist --against`: compares the persistent writes and the restarts of two binaries.
//!
//! Each scenario starts three new nodes, and makes the same number of writes over gRPC.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use roster_harness::client::{NacosClient, ignore_pushes};
use roster_process::{ProcessStats, output_bytes};

use super::{
    PersistWorkload, TemporaryCluster,
    load::WriteTarget,
    raft_status, select_nodes,
    writers::{ConfigWriter, InstanceWriter, properties},
};
use crate::{
    closed_loop::{self, LoopWorker, RunLength},
    comparison::{Samples, alternate},
    http::instance_cycle::InstanceCycle,
    report::{RunResult, per},
    session::BenchSession,
};

/// The number of concurrent writers in all scenarios but the first.
const WRITERS: usize = 64;
/// Nodes probe their persistent instances. With so few, that hardly adds to the cost of the writes.
const INSTANCES: usize = 1_024;
const SERVICES: usize = 100;
/// A restart takes longer the more was written since the last snapshot. So the nodes restart this
/// often, at equal distances, and the mean counts.
const RESTARTS: u32 = 5;
const IDLE_TIME: Duration = Duration::from_secs(3);
/// About as long as a snapshot of the large state takes.
const SNAPSHOT_TIME: Duration = Duration::from_millis(500);

/// The options of a comparison.
#[derive(clap::Args)]
pub struct Comparison {
    /// Compare with another Roster binary: latency, CPU time, written bytes and restarts
    #[arg(long, value_name = "BINARY", conflicts_with_all = [
        "servers", "writers", "at", "instances", "services", "duration", "count",
    ])]
    pub(super) against: Option<PathBuf>,
    /// How often each binary is measured
    #[arg(long, default_value_t = 3, requires = "against", value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Run only these scenarios of the comparison [default: all]
    #[arg(long, value_enum, value_delimiter = ',', requires = "against")]
    only: Vec<Scenario>,
    /// Make only this percentage of the writes. A short run may miss the cost of snapshots
    #[arg(long, default_value_t = 100, requires = "against", value_parser = clap::value_parser!(u64).range(1..=100))]
    percent: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Scenario {
    /// Idle nodes, and then one writer at the leader and at a follower.
    SingleWriter,
    /// 64 writers change instances, and the nodes restart.
    SmallState,
    /// 64 writers publish configs of 4 kB, and the nodes restart.
    Configs,
    /// Like small-state, beside 40,000 configs of 2.5 kB.
    LargeState,
}

/// Returns the medians of `baseline`, and then those of this binary. Fails if any write does, because
/// the two would not have done the same work.
pub(super) async fn run(
    session: &BenchSession,
    args: &PersistWorkload,
    baseline: &Path,
) -> Result<Vec<RunResult>> {
    let options = &args.comparison;
    let measure = async |binary: &Path, scenario, samples: &mut Samples| {
        let mut trial = Trial {
            session: session.next_run(0),
            cluster: args.start_nodes(binary, &session.target.context)?,
            percent: options.percent,
            samples,
        };
        trial.run(scenario).await
    };
    alternate(baseline, options.rounds, &options.only, measure).await
}

/// One scenario with one binary.
struct Trial<'a> {
    session: BenchSession,
    cluster: TemporaryCluster,
    percent: u64,
    samples: &'a mut Samples,
}

/// What some writes have cost all nodes together.
struct WriteCost {
    cpu_us_per_write: f64,
    bytes_per_write: f64,
    p50_us: f64,
    p99_us: f64,
    peak_rss_bytes: f64,
}

/// What a start of all nodes has cost, until all were ready.
struct RestartCost {
    /// Includes an election.
    elapsed_us: f64,
    cpu_us: f64,
}

impl Trial<'_> {
    async fn run(&mut self, scenario: Scenario) -> Result<()> {
        let context = self.session.target.context.clone();
        self.session.target = self.session.target.for_cluster(&self.cluster)?;
        self.session.target.context = context;
        raft_status::wait_until_settled(&self.session).await?;

        match scenario {
            Scenario::SingleWriter => {
                self.measure_idle_nodes().await?;
                for (name, at) in [
                    ("single_writer_at_leader", WriteTarget::Leader),
                    ("single_writer_at_follower", WriteTarget::Follower),
                ] {
                    let cost = self.write_instances(at, 1, 2_000).await?;
                    self.samples.add(format!("{name}_p50_us"), cost.p50_us);
                    self.samples.add(format!("{name}_p99_us"), cost.p99_us);
                }
                Ok(())
            }
            Scenario::SmallState => self.write_and_restart("small_state", 60_000).await,
            Scenario::Configs => {
                let cost = self.write_configs(4_000, 15_000).await?;
                let restart = self.restart().await?;
                self.add_means("configs", &[(cost, restart)]);
                Ok(())
            }
            Scenario::LargeState => {
                self.write_configs(2_500, 40_000).await?;
                self.write_and_restart("large_state", 150_000).await
            }
        }
    }

    async fn measure_idle_nodes(&mut self) -> Result<()> {
        let meter = self.session.meter()?;
        tokio::time::sleep(IDLE_TIME * self.percent as u32 / 100).await;

        let usage = meter.read();
        let cpu = usage.cpu.context("a node has ended")?;
        let percent = 100.0 * cpu.div_duration_f64(usage.elapsed);
        self.samples.add("idle_cpu_percent".into(), percent);
        Ok(())
    }

    /// Writes `count` instances, and kills and starts all nodes several times in between.
    async fn write_and_restart(&mut self, name: &str, count: u64) -> Result<()> {
        let mut costs = Vec::new();
        for _ in 0..RESTARTS {
            let share = count / u64::from(RESTARTS);
            let cost = self
                .write_instances(WriteTarget::All, WRITERS, share)
                .await?;
            costs.push((cost, self.restart().await?));
        }

        self.add_means(name, &costs);
        Ok(())
    }

    async fn restart(&mut self) -> Result<RestartCost> {
        self.cluster.restart()?;
        let began = Instant::now();
        self.session.target.pids = self.cluster.pids();
        raft_status::wait_until_settled(&self.session).await?;

        let (stats, _) = self.read_counters()?;
        Ok(RestartCost {
            elapsed_us: began.elapsed().as_micros() as f64,
            cpu_us: stats.cpu().as_micros() as f64,
        })
    }

    /// Records the means of `costs`, which are of equally many writes, and their highest memory.
    fn add_means(&mut self, name: &str, costs: &[(WriteCost, RestartCost)]) {
        let mean = |figure: fn(&(WriteCost, RestartCost)) -> f64| {
            per(costs.iter().map(figure).sum(), costs.len() as f64)
        };
        let peaks = costs.iter().map(|(writes, _)| writes.peak_rss_bytes);

        for (figure, value) in [
            (
                "cpu_per_write_us",
                mean(|(writes, _)| writes.cpu_us_per_write),
            ),
            (
                "bytes_per_write",
                mean(|(writes, _)| writes.bytes_per_write),
            ),
            ("p99_us", mean(|(writes, _)| writes.p99_us)),
            ("peak_rss_bytes", peaks.fold(0.0, f64::max)),
            ("restart_us", mean(|(_, restart)| restart.elapsed_us)),
            ("restart_cpu_us", mean(|(_, restart)| restart.cpu_us)),
        ] {
            self.samples.add(format!("{name}_{figure}"), value);
        }
    }

    async fn write_instances(
        &self,
        at: WriteTarget,
        writers: usize,
        count: u64,
    ) -> Result<WriteCost> {
        let names = self.session.services(SERVICES);
        let mut workers = Vec::new();
        for (number, client) in self.connect(at, writers).await?.into_iter().enumerate() {
            let cycle = InstanceCycle::new(&names, number, writers, INSTANCES);
            workers.push(InstanceWriter { client, cycle });
        }
        self.measure(workers, count).await
    }

    async fn write_configs(&self, content_bytes: usize, count: u64) -> Result<WriteCost> {
        // So long that neighbouring configs have no part in common.
        let text = Arc::<str>::from(properties(16 << 20));
        let clients = self.connect(WriteTarget::All, WRITERS).await?;

        let mut workers = Vec::new();
        for (number, client) in clients.into_iter().enumerate() {
            workers.push(ConfigWriter {
                client,
                group: format!("group-{number}"),
                text: text.clone(),
                content_bytes,
                random: fastrand::Rng::with_seed(number as u64),
            });
        }
        self.measure(workers, count).await
    }

    /// Connects `count` clients, spread over the nodes that `at` selects.
    async fn connect(&self, at: WriteTarget, count: usize) -> Result<Vec<NacosClient>> {
        let session = &self.session;
        let nodes = select_nodes(&raft_status::read_all(session).await?, at)?;
        let node_for = |client: usize| session.target.node(nodes[client % nodes.len()]);
        session
            .connect_to(count, node_for, |_| ignore_pushes())
            .await
    }

    async fn measure(&self, workers: Vec<impl LoopWorker>, count: u64) -> Result<WriteCost> {
        let count = count * self.percent / 100;
        let length = RunLength {
            duration: Duration::ZERO,
            count: Some(count),
        };
        // Each worker also makes one write to warm up.
        let writes = count as f64 + workers.len() as f64;

        let (stats_before, bytes_before) = self.read_counters()?;
        let run = closed_loop::measure(&self.session, &length, workers).await?;
        // A snapshot that is under way belongs to the cost of these writes.
        tokio::time::sleep(SNAPSHOT_TIME * self.percent as u32 / 100).await;
        let (stats, bytes) = self.read_counters()?;

        let notes = self.session.tally.notes();
        ensure!(!run.failed(), "writes have failed: {}", notes.join("; "));
        let latency = run.latency_us.context("nothing was written")?;
        Ok(WriteCost {
            cpu_us_per_write: stats.cpu_since(&stats_before).as_micros() as f64 / writes,
            bytes_per_write: (bytes - bytes_before) as f64 / writes,
            p50_us: latency.p50 as f64,
            p99_us: latency.p99 as f64,
            peak_rss_bytes: stats.peak_resident_bytes as f64,
        })
    }

    /// The CPU time and the memory of all nodes, and the bytes that they have written.
    fn read_counters(&self) -> Result<(ProcessStats, u64)> {
        let pids = self.cluster.pids();
        let stats = ProcessStats::of(&pids)?.context("there are no nodes")?;
        let bytes = pids.into_iter().map(output_bytes).sum::<Result<u64>>()?;
        Ok((stats, bytes))
    }
}
