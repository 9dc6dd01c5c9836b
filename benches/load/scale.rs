//! `roster bench scale`: measures what a very large registry costs while little changes.
//!
//! It starts a temporary node and fills it. Then it measures the costs of one change per second,
//! the time of queries meanwhile, and the time of queries while all publishers disconnect at once.
//! With `--against` it measures another binary first and compares the two.

use std::{path::PathBuf, time::Duration};

use anyhow::{Context, Result, ensure};
use roster_harness::client::{CallError, ClientInstance, NacosClient, ignore_pushes};
use roster_process::{ClusterSize, ProcessStats, ResourceUsage, this_program, written_bytes};
use tokio::time;

use super::{
    closed_loop::{GrpcLoad, RunLength},
    hold,
    persist::TemporaryCluster,
    query,
    report::{RunResult, per},
    session::BenchSession,
};

/// The highest good value of each figure, for the default sizes on two cores.
pub(crate) const GOALS: &[(&str, f64)] = &[
    ("idle_rss_bytes", 20_971_520.0),
    ("load_slowest_registration_us", 50_000.0),
    ("rss_bytes_per_instance", 400.0),
    ("change_cpu_percent", 1.0),
    ("change_disk_bytes_per_second", 100_000.0),
    ("change_slowest_query_us", 20_000.0),
    ("loss_slowest_query_us", 20_000.0),
];
/// Pause between two changes.
const PAUSE: Duration = Duration::from_secs(1);
/// The number of the query run during the changes. It becomes part of the name of its service.
const RUN_DURING_CHANGES: usize = 1;
/// The number of the query run during which all publishers disconnect.
const RUN_DURING_LOSS: usize = 2;

#[derive(clap::Args)]
pub struct ScaleWorkload {
    /// Number of connections that publish
    #[arg(long, default_value_t = 200)]
    connections: usize,
    /// Number of instances that each connection publishes
    #[arg(long, default_value_t = 5000)]
    instances_per_connection: usize,
    /// Number of services that the instances are spread over
    #[arg(long, default_value_t = 100_000)]
    services: usize,
    /// How long to measure one change per second without queries. Also how long to query after all
    /// publishers disconnected
    #[arg(long, default_value = "30s", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Number of queries during the changes, two at a time
    #[arg(long, default_value_t = 60_000)]
    queries: u64,
    /// Wait this long before memory is measured
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    settle: Duration,
    /// Roster binary to measure [default: this one]
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Another Roster binary to measure first and to compare with
    #[arg(long)]
    against: Option<PathBuf>,
    /// Existing directory for the data of the nodes. It must be on a disk [default: the directory
    /// for temporary files]
    #[arg(long)]
    dir: Option<PathBuf>,
}

/// Runs `roster bench scale`: starts a temporary node, fills it with instances, and measures what a
/// few changes cost. Returns one result for each binary, first that of `--against`. The servers of
/// `session` are not used.
pub async fn run(session: &BenchSession, args: &ScaleWorkload) -> Result<Vec<RunResult>> {
    ensure!(
        args.connections > 0 && args.services > 0,
        "--connections and --services must be at least 1"
    );
    ensure!(
        args.instances_per_connection > 0,
        "--instances-per-connection must be at least 1"
    );
    ensure!(!args.duration.is_zero(), "--duration must be above 0");

    let mut binaries = Vec::from_iter(args.against.clone());
    binaries.push(args.binary.clone().unwrap_or(this_program()?));
    let dir = args.dir.clone().unwrap_or_else(std::env::temp_dir);

    let mut runs = Vec::new();
    for binary in binaries {
        let node = TemporaryCluster::start(&binary, ClusterSize::voters(1), &dir, &[])?;
        let (run_session, publisher) = session.with_node(runs.len(), node).await?;
        let run = measure_node(&run_session, args, publisher).await?;
        runs.push(run.with_heading(binary.display().to_string()));
    }
    Ok(runs)
}

/// Fills one node, and measures its memory, the cost of one change per second, and the slowest
/// query during the changes and while all publishers disconnect.
async fn measure_node(
    session: &BenchSession,
    args: &ScaleWorkload,
    publisher: NacosClient,
) -> Result<RunResult> {
    // The memory of the empty node, and of the full one.
    let idle = settled_resident_bytes(session, args.settle).await?;
    let clients = session
        .connect_all(args.connections, |_| ignore_pushes())
        .await?;
    let (clients, registration_latencies) = hold::publish(
        session,
        args.instances_per_connection,
        args.services,
        clients,
    )
    .await?;
    let full = settled_resident_bytes(session, args.settle).await?;

    // What the changes cost while nothing else happens.
    session.show_phase("changing", 0);
    // The filled services have lower numbers, so this one has only the changing instance.
    let changed = session.service(args.services);
    let ChangeCost { usage, written } =
        measure_changes(session, &publisher, &changed, args.duration).await?;

    // How long queries wait for the changes, and for the removal of all instances.
    let length = RunLength {
        duration: args.duration,
        count: Some(args.queries),
    };
    let queries = slowest_query(session, RUN_DURING_CHANGES, length);
    let slowest_during_changes = while_changing(&publisher, &changed, queries).await?;
    let slowest_during_loss = slowest_query_during_loss(session, clients, args.duration).await?;

    let instances = args.connections * args.instances_per_connection;
    let seconds = usage.elapsed.as_secs_f64();
    // This workload measures no throughput, so it reports 0 operations.
    let mut run = session.result(0, &usage);
    run.count("instances", instances as u64);
    run.count("idle_rss_bytes", idle);
    run.count("load_slowest_registration_us", registration_latencies.max());
    run.figure(
        "rss_bytes_per_instance",
        (full as f64 - idle as f64) / instances as f64,
    );
    run.figure(
        "change_cpu_percent",
        100.0 * per(usage.cpu.unwrap_or_default().as_secs_f64(), seconds),
    );
    run.figure("change_disk_bytes_per_second", per(written as f64, seconds));
    run.count_if_known("change_slowest_query_us", slowest_during_changes);
    run.count_if_known("loss_slowest_query_us", slowest_during_loss);
    Ok(run)
}

/// What a node has used while it handled only one change per second.
struct ChangeCost {
    usage: ResourceUsage,
    /// The bytes written to disk.
    written: u64,
}

/// Lets `publisher` change an instance of `service` every second for `duration`.
async fn measure_changes(
    session: &BenchSession,
    publisher: &NacosClient,
    service: &str,
    duration: Duration,
) -> Result<ChangeCost> {
    let meter = session.meter()?;
    let written_before = disk_bytes(session)?;
    let quiet = async {
        time::sleep(duration).await;
        Ok(())
    };
    while_changing(publisher, service, quiet).await?;

    let usage = meter.read();
    let written = disk_bytes(session)? - written_before;
    Ok(ChangeCost { usage, written })
}

/// Queries for `duration`, and disconnects all `clients` at once soon after the start. Returns the
/// highest latency in microseconds.
async fn slowest_query_during_loss(
    session: &BenchSession,
    clients: Vec<NacosClient>,
    duration: Duration,
) -> Result<Option<u64>> {
    let disconnect = async {
        time::sleep(PAUSE).await;
        // On a thread of its own, because it would delay the queries.
        let _ = tokio::task::spawn_blocking(move || drop(clients)).await;
    };

    let length = RunLength {
        duration,
        count: None,
    };
    let (slowest, ()) = tokio::join!(slowest_query(session, RUN_DURING_LOSS, length), disconnect);
    slowest
}

/// Sleeps for `settle`, and returns the resident memory of the node in bytes.
pub(crate) async fn settled_resident_bytes(
    session: &BenchSession,
    settle: Duration,
) -> Result<u64> {
    session.show_phase("settling", 0);
    time::sleep(settle).await;
    Ok(ProcessStats::of(&session.target.pids)?
        .context("the process id of the node is missing")?
        .resident_bytes)
}

/// The bytes that the server processes have written to disk so far.
fn disk_bytes(session: &BenchSession) -> Result<u64> {
    session
        .target
        .pids
        .iter()
        .map(|pid| written_bytes(*pid))
        .sum()
}

/// Awaits `work` while `client` changes an instance of `service` every second. A failed change
/// cancels the work, and is returned as the error.
async fn while_changing<T>(
    client: &NacosClient,
    service: &str,
    work: impl Future<Output = Result<T>>,
) -> Result<T> {
    let changes = async {
        for version in 1.. {
            client
                .register(service, &ClientInstance::new(0, 8080, version))
                .await?;
            time::sleep(PAUSE).await;
        }
        Ok::<_, CallError>(())
    };
    tokio::select! {
        done = work => done,
        failed = changes => Err(failed.err().context("changes end only with an error")?.into()),
    }
}

/// Runs the query workload for `length`, and returns its highest latency in microseconds, or `None`
/// if no query succeeded. Each call needs another `run`, so that it gets a service of its own.
async fn slowest_query(
    session: &BenchSession,
    run: usize,
    length: RunLength,
) -> Result<Option<u64>> {
    let mut own = session.next_run(run);
    own.tally = session.tally.clone();
    let args = query::QueryWorkload {
        load: GrpcLoad {
            connections: 2,
            in_flight: 1,
            length,
        },
        instances: 10,
    };
    Ok(query::run(&own, &args)
        .await?
        .latency_us
        .map(|latencies| latencies.max))
}
