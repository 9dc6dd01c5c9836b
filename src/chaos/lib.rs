//! `roster chaos`: runs a real cluster with real load, injects faults, and checks that nothing was
//! lost.
//!
//! Follow one registration. A client of the workload registers an instance whose version is the
//! current time, and notes the acknowledgement. An injector then kills the client's node. The
//! client connects to the next node and registers again, as an SDK would. Meanwhile subscribers
//! check each push: a list that lacks the instance, or goes back to an older version, is recorded
//! as a violation. After the last fault is repaired, all nodes and subscribers must list exactly
//! what the clients have registered. The report groups violations into incidents, and prints the
//! schedule that repeats the faults before them.
//!
//! - `nodes.rs` starts the nodes as processes, and `workload.rs` the clients. Their Nacos client
//!   and the proxy are in `roster_harness`.
//! - `fault.rs` lists the faults, and `inject/` injects them: with signals, with a proxy between
//!   the nodes, and with a preloaded library (`shim/`). None of it needs privileges.
//!   `platform.rs` tests what works on this machine.
//! - `push_checker.rs` checks each push, `linearizability.rs` the persistent writes and reads, and
//!   `checker.rs` the final state.
//! - `journal.rs` records what happens. `progress.rs`, `report.rs` and `timeline.rs` show it.
//!
//! A run passes if each `journal::Promise` was kept and each requested fault really happened. The
//! same seed requests the same faults in the same order. Start at `break_cluster` below.

mod beats;
mod checker;
mod compare_and_set;
mod data_files;
mod explanation;
mod fault;
mod http_client;
mod incident;
mod inject;
mod journal;
pub mod linearizability;
mod load_balancer;
mod nodes;
mod persistent;
mod platform;
mod progress;
mod push_checker;
mod random;
mod report;
mod sample;
mod schedule;
mod sdk;
pub mod shim;
mod timeline;
mod workload;

use std::{
    fs, iter,
    path::PathBuf,
    process::ExitCode,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use futures_util::future::LocalBoxFuture;
use roster_process::{ClusterSize, terminal::say};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

pub use self::data_files::{copy_directory, file_bytes, files_below, flip_bit};
use self::{
    fault::{FaultGroup, FaultKind},
    inject::Injector,
    journal::{Promise, RunJournal},
    nodes::ChaosCluster,
    platform::{FaultSelection, Platform},
    progress::ProgressDisplay,
    report::{ChaosReport, FAILED, PASSED, RunStatistics},
    sample::Sampler,
    schedule::ScheduledFault,
    workload::ChaosWorkload,
};

/// How long the cluster runs before the first fault. Nodes need this time to save what clients
/// published.
const WARM_UP: Duration = Duration::from_secs(7);
/// How long clients go on after the last fault of a schedule. Nodes need this time to connect
/// again.
const RECOVERY: Duration = Duration::from_secs(3);
/// Mean pause between two faults of a group.
const PAUSE: Duration = Duration::from_secs(3);
/// Where the nodes keep their data and logs, within the directory of the run.
const NODES_DIRECTORY: &str = "nodes";

/// Run a cluster on this machine, inject faults while clients use it, and check that nothing is
/// lost
#[derive(clap::Args)]
pub struct ChaosArgs {
    /// Number of nodes that vote
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=7))]
    nodes: u16,
    /// Number of additional nodes that do not vote. Their numbers follow those of the voters
    #[arg(long, default_value_t = 0, conflicts_with = "previous")]
    #[arg(value_parser = clap::value_parser!(u16).range(0..=8))]
    non_voters: u16,
    /// How long to inject faults; longer if that is needed to inject each one once
    #[arg(long, default_value = "120s", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Seed of the faults. The same seed gives the same faults in the same order
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Faults to inject, separated by commas [default: all that work on this machine]
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<FaultKind>,
    /// Inject only these faults, each as FAULT:NODE@TIME, such as cut-off:3@0s,pause:1@2.5s. A
    /// failed run prints its schedule
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["faults", "duration"])]
    schedule: Vec<ScheduledFault>,
    /// Start the nodes with this binary of an earlier release, and upgrade them and roll them back.
    /// At the end all are upgraded
    #[arg(long, value_name = "BINARY")]
    previous: Option<PathBuf>,
    /// Directory for the report, the timeline picture, and the logs of a failed run
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Print one JSON object instead of tables
    #[arg(long)]
    json: bool,
}

impl ChaosArgs {
    fn size(&self) -> ClusterSize {
        ClusterSize {
            voters: self.nodes.into(),
            non_voters: self.non_voters.into(),
        }
    }

    /// The planned length of the run without the final checks, for the progress bar: the warm-up,
    /// and then `--duration` or the time that `--schedule` needs. The run takes longer if faults
    /// start late.
    fn planned(&self) -> Duration {
        let ends = self
            .schedule
            .iter()
            .map(|scheduled| scheduled.at + RECOVERY);
        WARM_UP + ends.max().unwrap_or(self.duration)
    }

    /// Fails if `--schedule` names a node that the cluster does not have.
    fn check_schedule(&self) -> Result<()> {
        for scheduled in &self.schedule {
            ensure!(
                scheduled.fault.node < self.size().nodes(),
                "--schedule has {scheduled}, but --nodes is {} and --non-voters is {}",
                self.nodes,
                self.non_voters
            );
        }
        Ok(())
    }

    /// Creates the directory of the run, with an empty directory for the nodes, and returns it.
    fn create_directory(&self) -> Result<PathBuf> {
        let dir = match &self.report {
            Some(dir) => dir.clone(),
            None => std::env::temp_dir().join(format!("roster-chaos-{}", std::process::id())),
        };
        fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;

        let data = dir.join(NODES_DIRECTORY);
        ensure!(
            !data.exists(),
            "{} exists already, from another run. Remove it, or give another directory",
            data.display()
        );
        fs::create_dir(&data)?;
        Ok(dir)
    }

    /// The kinds of faults that `--faults` or `--schedule` name, each once. Empty if neither is
    /// given.
    fn requested(&self) -> Vec<FaultKind> {
        let mut kinds = self.faults.clone();
        kinds.extend(self.schedule.iter().map(|scheduled| scheduled.fault.kind));
        kinds.sort_unstable();
        kinds.dedup();
        kinds
    }
}

/// Runs `roster chaos`: starts a cluster, injects faults, and prints a report. The exit code is a
/// failure if a promise was broken.
pub fn run(args: ChaosArgs) -> LocalBoxFuture<'static, Result<ExitCode>> {
    Box::pin(execute(args))
}

/// Prepares the directory, selects the faults that work here, does the run, and prints the report.
/// The data of the nodes is removed if the run passes.
async fn execute(args: ChaosArgs) -> Result<ExitCode> {
    args.check_schedule()?;
    let dir = args.create_directory()?;
    let data = dir.join(NODES_DIRECTORY);
    // A report that the user has asked for is kept.
    let temporary = if args.report.is_some() { &data } else { &dir };

    // The preloaded library recognizes the files of a node by their real path.
    let platform = Platform::test(
        &data.canonicalize()?,
        args.previous.clone(),
        args.non_voters > 0,
    );
    let FaultSelection { kinds, skipped } = match platform.select(args.requested()) {
        Ok(selection) => selection,
        Err(error) => {
            let _ = fs::remove_dir_all(temporary);
            return Err(error);
        }
    };
    for reason in &skipped {
        say(format_args!("skipped: {reason}"));
    }

    let count = args.size().nodes();
    let seconds = args.planned().as_secs() + 10;
    say(format_args!(
        "starting {count} nodes and their clients; this takes about {seconds} s"
    ));
    let report = break_cluster(&args, &platform, &kinds, skipped).await?;
    report.print(args.json)?;
    report.write(&dir)?;

    // The data of the nodes is only useful after a failed run.
    if report.result == PASSED {
        fs::remove_dir_all(temporary)?;
    } else {
        say(format_args!(
            "the report, all faults, and the data and logs of the nodes are in {}",
            dir.display()
        ));
    }
    Ok(report.exit_code())
}

/// Does one run: starts nodes and clients, injects faults of these `kinds`, checks all promises,
/// and builds the report. A broken promise is part of the report, not an error.
async fn break_cluster(
    args: &ChaosArgs,
    platform: &Platform,
    kinds: &[FaultKind],
    skipped: Vec<String>,
) -> Result<ChaosReport> {
    let nodes = Arc::new(ChaosCluster::start(args.size(), platform).await?);
    let journal = Arc::new(RunJournal::begin(ProgressDisplay::new(args.planned())));
    let mut load = ChaosWorkload::begin(&nodes, &journal, args.seed).await?;

    // Two tasks observe the run from the side.
    let end = CancellationToken::new();
    let sampler = Sampler {
        nodes: nodes.clone(),
        journal: journal.clone(),
        shared: load.shared.clone(),
        watches: load.watches.clone(),
        callers: load.callers.clone(),
    };
    let sampling = tokio::spawn(sampler.run(end.clone()));
    let explaining = tokio::spawn(explanation::collect(
        nodes.clone(),
        journal.clone(),
        end.clone(),
    ));

    // After the warm-up all nodes have the steady instances, so no list may lack them.
    sleep(WARM_UP).await;
    load.shared.steady.lock().is_known = true;

    let final_checks = match inject_and_check(args, kinds, &nodes, &journal, &mut load).await {
        Ok(final_checks) => final_checks,
        Err(error) => {
            let message = format!("the run ended early, without the final checks: {error:#}");
            journal.violated(Promise::Recovers, message);
            FinalChecks::default()
        }
    };

    end.cancel();
    sampling.await.context("the sampler task panicked")?;
    explaining
        .await
        .context("the task that explains incidents panicked")?;
    journal.progress.clear();

    checker::check_logs(&nodes, &journal);
    checker::check_coverage(kinds, &journal);
    Ok(build_report(
        args,
        platform,
        &journal,
        &load,
        &final_checks,
        skipped,
    ))
}

/// What the checks after the last fault have measured.
#[derive(Default)]
struct FinalChecks {
    /// They stay connected until the run ends, so that their instances do not vanish.
    clients: Vec<sdk::ReconnectingClient>,
    /// How long it took until all lists were right. `None` if they never were.
    convergence: Option<Duration>,
    /// The number of persistent operations that were checked.
    operations: usize,
}

/// Injects all faults, stops the load, and checks the final state of the cluster.
async fn inject_and_check(
    args: &ChaosArgs,
    kinds: &[FaultKind],
    nodes: &Arc<ChaosCluster>,
    journal: &Arc<RunJournal>,
    load: &mut ChaosWorkload,
) -> Result<FinalChecks> {
    inject_all(args, kinds, nodes, journal, load).await?;
    nodes.all_ready().await?;
    journal.progress.line(
        journal.seconds(),
        format_args!("all faults are repaired; checking"),
    );

    let (expected, clients) = load.quiet().await?;
    let convergence = checker::converge(nodes, &load.watches, &expected, journal).await;
    let operations = checker::check_histories(load.callers.clone(), nodes, journal).await?;
    Ok(FinalChecks {
        clients,
        convergence,
        operations,
    })
}

/// Gives the verdict on each promise, and sums up the run.
fn build_report(
    args: &ChaosArgs,
    platform: &Platform,
    journal: &RunJournal,
    load: &ChaosWorkload,
    final_checks: &FinalChecks,
    skipped: Vec<String>,
) -> ChaosReport {
    let journal::RunRecords {
        injected,
        incidents,
        samples,
    } = journal.read();

    let mut checks = checker::verdicts(&incidents);
    if !platform.measures_processes {
        checks.retain(|check| check.promise != Promise::Bounded);
    }
    let has_passed = checks.iter().all(|check| check.kept);

    let operations = RunStatistics {
        checked: final_checks.operations,
        answered: load.callers.answered.load(Relaxed),
        failed: load.callers.failed.load(Relaxed),
        connects: final_checks.clients.iter().map(|sdk| sdk.connects).sum(),
        converged: final_checks.convergence.map(|took| took.as_secs_f64()),
        ..RunStatistics::peaks(&samples)
    };
    ChaosReport {
        result: if has_passed { PASSED } else { FAILED },
        seed: args.seed,
        nodes: args.size().nodes(),
        non_voters: args.size().non_voters,
        seconds: journal.seconds(),
        faults: report::count_by_kind(&injected),
        skipped,
        operations,
        checks,
        incidents,
        injected,
        samples,
    }
}

/// Injects the faults of `--schedule`. Without a schedule, injects random faults of these `kinds`
/// for `--duration`, and each kind at least once. The groups of faults run at the same time. With
/// `--previous`, it upgrades all nodes at the end.
async fn inject_all(
    args: &ChaosArgs,
    kinds: &[FaultKind],
    nodes: &Arc<ChaosCluster>,
    journal: &Arc<RunJournal>,
    load: &ChaosWorkload,
) -> Result<()> {
    let start = Instant::now();
    let mut groups = JoinSet::new();
    for (number, group) in FaultGroup::ALL.into_iter().enumerate() {
        let injector = Injector::new(nodes, journal, load, args.seed, number);
        if args.schedule.is_empty() {
            let mut kinds = kinds.to_vec();
            kinds.retain(|kind| kind.group() == group);
            groups.spawn(inject_random(injector, kinds, start + args.duration));
        } else {
            let mut faults = args.schedule.clone();
            faults.retain(|scheduled| scheduled.fault.kind.group() == group);
            groups.spawn(inject_scheduled(injector, faults, start));
        }
    }

    while let Some(group) = groups.join_next().await {
        group.context("a task that injects faults panicked")??;
    }

    if args.previous.is_some() {
        let mut injector = Injector::new(nodes, journal, load, args.seed, 0);
        injector.finish_upgrade().await?;
    }
    Ok(())
}

/// Injects the scheduled faults of one group, each at its time after `start`, and then waits for
/// `RECOVERY`. A fault starts late if the fault before it is not repaired yet. A fault of clients
/// also waits until its node is ready.
async fn inject_scheduled(
    mut injector: Injector,
    mut faults: Vec<ScheduledFault>,
    start: Instant,
) -> Result<()> {
    faults.sort_by_key(|scheduled| scheduled.at);
    for ScheduledFault { fault, at } in faults {
        sleep_until(start + at).await;
        if fault.kind.group() == FaultGroup::Clients {
            injector.nodes.ready(fault.node).await?;
        }
        injector.inject(fault).await?;
    }
    sleep(RECOVERY).await;
    Ok(())
}

/// Injects faults of one group in a seeded random order: each kind once, even if that takes longer
/// than `until`, and then by their frequency.
async fn inject_random(
    mut injector: Injector,
    kinds: Vec<FaultKind>,
    until: Instant,
) -> Result<()> {
    if kinds.is_empty() {
        return Ok(());
    }

    // The first round has each kind once. Later rounds have each as often as its frequency says.
    let mut round = kinds.clone();
    let mut is_first_round = true;
    while is_first_round || Instant::now() < until {
        let kind = round.swap_remove(injector.rng.usize(..round.len()));
        let fault = injector.draw(kind).await?;
        injector.inject(fault).await?;

        if round.is_empty() {
            is_first_round = false;
            for kind in &kinds {
                round.extend(iter::repeat_n(*kind, kind.frequency()));
            }
        }

        // The pause varies by 70 % either way. Only the first round may go on after `until`.
        let mut next_fault = Instant::now() + PAUSE.mul_f64(0.3 + 1.4 * injector.rng.f64());
        if !is_first_round {
            next_fault = next_fault.min(until);
        }
        sleep_until(next_fault).await;
    }
    Ok(())
}
