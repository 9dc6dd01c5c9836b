//! `roster bench persist`: writes persistent instances over HTTP, with several numbers of writers
//! one after the other.
//!
//! Each writer has its own connection and makes one write at a time. Each write changes something.
//! Before each run the speed of `fdatasync` on the same disk is measured. Snapshots and purges of
//! the log during a run are counted.
//!
//! With `--against` it compares two binaries instead (`compare.rs`).

mod compare;
mod fdatasync;
mod load;
pub(super) mod raft_status;
mod temporary_cluster;
mod writers;

use std::{path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use compare::Comparison;
use fdatasync::DiskSpeed;
use load::{PersistLoad, WriteTarget};
use raft_status::RaftStatus;
use roster_harness::client::CallError;
use roster_model::ContextPath;
use roster_process::{ClusterSize, ProcessStats};
pub use temporary_cluster::TemporaryCluster;
use tokio_util::sync::CancellationToken;
pub(crate) use writers::properties;

use super::{
    closed_loop::{self, LoopWorker, RunLength},
    http::{HttpCaller, instance_cycle::InstanceCycle, message::check_code},
    report::{RunResult, per},
    session::BenchSession,
};

/// Pause before memory is measured.
const SETTLE: Duration = Duration::from_secs(1);
/// The size of a temporary cluster.
const NODES: usize = 3;

#[derive(clap::Args)]
pub struct PersistWorkload {
    #[command(flatten)]
    load: PersistLoad,
    #[command(flatten)]
    length: RunLength,
    /// Number of log entries after which temporary nodes make a snapshot [default: the default of a
    /// node]
    #[arg(long)]
    snapshot_entries: Option<u64>,
    #[command(flatten)]
    comparison: Comparison,
}

impl PersistWorkload {
    /// Whether two binaries are compared, each on clusters of its own.
    pub(crate) fn is_comparison(&self) -> bool {
        self.comparison.against.is_some()
    }

    /// Starts a temporary cluster. It stops when the returned value is dropped.
    pub(crate) fn start_nodes(
        &self,
        binary: &Path,
        context: &ContextPath,
    ) -> Result<TemporaryCluster> {
        let mut more = vec![
            "--context-path".to_owned(),
            format!("{}/", context.prefix()),
        ];
        if let Some(entries) = self.snapshot_entries {
            more.extend([
                "--unstable-snapshot-entries".to_owned(),
                entries.to_string(),
            ]);
        }
        TemporaryCluster::start(binary, ClusterSize::voters(NODES), &self.load.dir(), &more)
    }
}

/// Waits for a leader, and measures persistent writes once for each number in `--writers`.
pub async fn run(session: &BenchSession, args: &PersistWorkload) -> Result<Vec<RunResult>> {
    if let Some(baseline) = &args.comparison.against {
        return compare::run(session, args, baseline).await;
    }

    args.load.check()?;
    raft_status::wait_until_settled(session).await?;
    let mut runs = Vec::new();
    for (number, writers) in args.load.writers.iter().enumerate() {
        runs.push(
            measure_writers(
                &session.next_run(number),
                &args.load,
                &args.length,
                *writers,
            )
            .await?,
        );
    }
    Ok(runs)
}

/// Measures persistent writes with this number of concurrent writers. Also reports the speed of the
/// disk, snapshots, log purges, and the memory of each node.
async fn measure_writers(
    session: &BenchSession,
    load: &PersistLoad,
    length: &RunLength,
    writers: usize,
) -> Result<RunResult> {
    tokio::time::sleep(SETTLE).await;
    let memory_before = resident_bytes(&session.target.pids)?;

    let dir = load.dir();
    session.show_phase("fdatasync", 0);
    let disk = tokio::task::spawn_blocking(move || DiskSpeed::measure(&dir))
        .await
        .context("measuring the disk")??;

    let workers = create_writers(session, load, writers).await?;

    // A task counts the snapshots while the writers run.
    let counted = CancellationToken::new();
    let counting = tokio::spawn(raft_status::count_snapshots(
        HttpCaller::of_all(session),
        counted.clone(),
    ));
    let mut run = closed_loop::measure(session, length, workers).await?;
    counted.cancel();
    let (snapshots, purges) = counting
        .await
        .context("the task that counts snapshots panicked")??;

    run.count("writers", writers as u64);
    run.count("snapshots", snapshots);
    run.count("purges", purges);
    disk.report(&mut run);
    if let Some(latency) = &run.latency_us {
        run.figure("p50_to_fdatasync", per(latency.p50 as f64, disk.p50()));
    }

    tokio::time::sleep(SETTLE).await;
    let memory_after = resident_bytes(&session.target.pids)?;
    for (index, (before, after)) in memory_before.into_iter().zip(memory_after).enumerate() {
        run.count(&format!("node{}_rss_bytes_before", index + 1), before);
        run.count(&format!("node{}_rss_bytes_after", index + 1), after);
    }

    let plural = if writers == 1 { "writer" } else { "writers" };
    Ok(run.with_heading(format!("{writers} {plural}")))
}

/// Creates the writers, spread over the nodes that `--at` selects. Each has its own instances.
async fn create_writers(
    session: &BenchSession,
    load: &PersistLoad,
    writers: usize,
) -> Result<Vec<WriteWorker>> {
    let nodes = select_nodes(&raft_status::read_all(session).await?, load.at)?;
    let names = session.services(load.services);
    let mut workers = Vec::new();
    for number in 0..writers {
        workers.push(WriteWorker {
            caller: HttpCaller::new(session, nodes[number % nodes.len()]),
            cycle: InstanceCycle::new(&names, number, writers, load.instances),
        });
    }
    Ok(workers)
}

/// The indices of the nodes that get the writes, as `--at` selects them by their Raft role. Fails
/// if no node has that role.
fn select_nodes(statuses: &[RaftStatus], at: WriteTarget) -> Result<Vec<usize>> {
    let asked: Vec<usize> = (0..statuses.len())
        .filter(|place| at.asks(statuses[*place].leads))
        .collect();
    ensure!(
        !asked.is_empty(),
        "this cluster has no node for --at {at:?}"
    );
    Ok(asked)
}

/// The resident memory of each process, in bytes.
fn resident_bytes(pids: &[u32]) -> Result<Vec<u64>> {
    pids.iter()
        .map(|pid| Ok(ProcessStats::take(*pid)?.resident_bytes))
        .collect()
}

struct WriteWorker {
    caller: HttpCaller,
    cycle: InstanceCycle,
}

impl LoopWorker for WriteWorker {
    /// Writes the next persistent instance of this worker's cycle, with metadata that changes in
    /// each round.
    async fn step(&mut self) -> Result<(), CallError> {
        // The metadata must change, because a write that changes nothing is not proposed.
        let ask = self.cycle.next(true).persist();
        check_code(&self.caller.call(ask).await?, 0, "a write")
    }
}
