//! `roster chaos`: runs a real cluster with real load, injects faults, and checks that nothing was lost.
//!
//! The run passes if each promise in `journal::Promise` was kept and each requested fault really happened. The same seed
//! requests the same faults in the same order. Only the report stays on the disk. It needs no privileges: network faults are
//! made by a proxy between the nodes. Read `fault.rs` for the faults, `workload.rs` for the clients, and `checker.rs` and
//! `push_checker.rs` for the checks.

mod beats;
mod checker;
pub(crate) mod client;
mod connection_owner;
mod explanation;
mod fault;
mod http_client;
mod incident;
mod inject;
mod journal;
#[cfg(load)]
pub(crate) mod linearizability;
mod nodes;
mod persistent;
pub(crate) mod ports;
pub(crate) mod process_stats;
pub mod proxy;
mod push_checker;
pub(crate) mod random;
mod report;
mod sample;
mod schedule;
mod sdk;
pub mod shim;
mod timeline;
mod workload;

use std::{
    fs, iter,
    path::{Path, PathBuf},
    process::ExitCode,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tokio_util::sync::CancellationToken;

use self::{
    fault::{FaultGroup, FaultKind},
    inject::Injector,
    journal::{Journal, Promise},
    nodes::Nodes,
    report::{FAILED, Operations, PASSED, Report},
    sample::Sampler,
    schedule::ScheduledFault,
    workload::Clients,
};
use crate::{chaos::random::Chance, runtime::terminal::say};

/// How long the cluster runs before the first fault. Nodes need this time to save what clients published.
const PEACE: Duration = Duration::from_secs(7);
/// How long clients go on after the last fault of a schedule. Nodes need this time to connect again.
const RECOVERY: Duration = Duration::from_secs(3);
/// Mean pause between two faults of a group.
const PAUSE: Duration = Duration::from_secs(3);

/// Run a cluster on this machine, inject faults while clients use it, and check that nothing is lost
#[derive(Clone, Debug, clap::Args)]
pub struct ChaosArgs {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=7))]
    nodes: u16,
    /// How long to inject faults. Repairing and checking takes additional time
    #[arg(long, default_value = "120s", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// Seed of the faults. The same seed gives the same faults in the same order
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Faults to inject, separated by commas [default: all]
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<FaultKind>,
    /// Inject only these faults, each as FAULT:NODE@TIME, such as cut-off:3@0s,pause:1@2.5s. A failed run prints its schedule
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["faults", "duration"])]
    schedule: Vec<ScheduledFault>,
    /// Directory for the report, the timeline and the logs of failed runs. It is created if necessary
    #[arg(long)]
    report: Option<PathBuf>,
    /// Print one JSON object instead of tables
    #[arg(long)]
    json: bool,
}

impl ChaosArgs {
    /// The faults to inject, and the library that some of them need. Without `rustc` the default is all other faults.
    fn asked(&self, dir: &Path) -> Result<(Vec<FaultKind>, Option<PathBuf>)> {
        let all = self.faults.is_empty() && self.schedule.is_empty();
        let mut asked = if all { FaultKind::value_variants().to_vec() } else { self.faults.clone() };
        asked.extend(self.schedule.iter().map(|one| one.fault.kind));
        asked.sort_unstable();
        asked.dedup();
        if !asked.iter().any(|kind| kind.needs_shim()) {
            return Ok((asked, None));
        }
        match shim::build(dir) {
            Ok(library) => Ok((asked, Some(library))),
            Err(error) if all => {
                say(format_args!("faults of clocks and disks are left out: {error:#}"));
                asked.retain(|kind| !kind.needs_shim());
                Ok((asked, None))
            }
            Err(error) => Err(error.context("cannot build the library that these faults need")),
        }
    }
}

/// Runs the command. The exit code is a failure if a promise was broken.
pub async fn run(args: ChaosArgs) -> Result<ExitCode> {
    for one in &args.schedule {
        ensure!(one.fault.node < args.nodes.into(), "--schedule has {one}, but --nodes is {}", args.nodes);
    }
    let own = std::env::temp_dir().join(format!("roster-chaos-{}", std::process::id()));
    let dir = args.report.clone().unwrap_or_else(|| own.clone());
    fs::create_dir_all(&dir).with_context(|| format!("making {}", dir.display()))?;
    let data = dir.join("nodes");
    ensure!(
        !data.exists(),
        "{} exists already, from another run. Remove it, or give another directory",
        data.display()
    );
    fs::create_dir(&data)?;
    let report = break_cluster(&args, &data).await?;
    report.print(args.json)?;
    report.write(&dir)?;
    // The data of the nodes is only useful after a failed run.
    if report.verdict == PASSED {
        fs::remove_dir_all(if args.report.is_some() { &data } else { &own })?;
    } else {
        say(format_args!("the report, all faults, and the data and logs of the nodes are in {}", dir.display()));
    }
    Ok(report.exit_code())
}

async fn break_cluster(args: &ChaosArgs, data: &Path) -> Result<Report> {
    let (asked, library) = args.asked(data)?;
    let nodes = Arc::new(Nodes::start(args.nodes.into(), data, library.as_deref()).await?);
    for number in 0..nodes.all.len() {
        nodes.ready(number).await?;
    }
    nodes.leader().await?;
    let journal = Arc::new(Journal::begin());
    let mut load = Clients::begin(&nodes, &journal, args.seed).await?;
    let end = CancellationToken::new();
    let sampler = Sampler {
        nodes: nodes.clone(),
        journal: journal.clone(),
        shared: load.shared.clone(),
        watches: load.watches.clone(),
        callers: load.callers.clone(),
    };
    let sampling = tokio::spawn(sampler.run(end.clone()));
    let explaining = tokio::spawn(explanation::collect(nodes.clone(), journal.clone(), end.clone()));
    sleep(PEACE).await;
    load.shared.steady.lock().is_known = true;
    let outcome = async {
        inject_all(args, &asked, &nodes, &journal, &load).await?;
        for number in 0..nodes.all.len() {
            nodes.ready(number).await?;
        }
        let (truth, held) = load.quiet().await?;
        let converged = checker::converge(&nodes, &load.watches, &truth, &journal).await;
        anyhow::Ok((held, converged, checker::histories(load.callers.clone(), &nodes, &journal).await?))
    };
    let (held, converged, checked) = outcome.await.unwrap_or_else(|error| {
        journal.violated(Promise::Recovers, format!("the run ended early, without the final checks: {error:#}"));
        Default::default()
    });
    end.cancel();
    sampling.await.context("the sampler task panicked")?;
    explaining.await.context("the task that explains incidents panicked")?;
    checker::logs(&nodes, &journal);
    checker::coverage(&asked, &journal);
    let journal::Records { injected, incidents, samples } = journal.read();
    let checks = checker::checks(&incidents);
    let most = |value: fn(&journal::Sample) -> u64| samples.iter().map(value).max().unwrap_or(0);
    let mut faults = std::collections::BTreeMap::new();
    for one in injected.iter().filter(|one| one.evidence.is_some()) {
        *faults.entry(fault::name(&one.fault.kind)).or_default() += 1;
    }
    Ok(Report {
        verdict: if checks.iter().all(|check| check.kept) { PASSED } else { FAILED },
        seed: args.seed,
        nodes: nodes.all.len(),
        seconds: journal.seconds(),
        faults,
        operations: Operations {
            checked,
            answered: load.callers.answered.load(Relaxed),
            failed: load.callers.failed.load(Relaxed),
            connects: held.iter().map(|sdk| sdk.connects).sum(),
            converged: converged.map(|took| took.as_secs_f64()),
            slowest_push: most(|sample| sample.push),
            largest_lag: most(|sample| sample.lag),
            resident: most(|sample| sample.resident),
            descriptors: samples.iter().map(|sample| sample.descriptors).max().unwrap_or(0),
        },
        checks,
        incidents,
        injected,
        samples,
    })
}

/// Injects the schedule. Without one, injects the faults of all groups until the time is over, and each fault at least once.
async fn inject_all(
    args: &ChaosArgs,
    asked: &[FaultKind],
    nodes: &Arc<Nodes>,
    journal: &Arc<Journal>,
    load: &Clients,
) -> Result<()> {
    let start = Instant::now();
    let mut lanes = JoinSet::new();
    for (number, group) in FaultGroup::ALL.into_iter().enumerate() {
        let injector = Injector {
            nodes: nodes.clone(),
            journal: journal.clone(),
            servers: load.servers.clone(),
            chance: Chance::new(args.seed, 2_000 + number as u64),
        };
        if args.schedule.is_empty() {
            let kinds = asked.iter().copied().filter(|kind| kind.group() == group);
            lanes.spawn(inject_random(injector, kinds.collect(), start + args.duration));
        } else {
            let faults = args.schedule.iter().copied().filter(|one| one.fault.kind.group() == group);
            lanes.spawn(inject_scheduled(injector, faults.collect(), start));
        }
    }
    while let Some(group) = lanes.join_next().await {
        group.context("a task that injects faults panicked")??;
    }
    Ok(())
}

/// Injects the faults of one group. A fault starts late if the one before it is not repaired yet.
async fn inject_scheduled(mut injector: Injector, mut faults: Vec<ScheduledFault>, start: Instant) -> Result<()> {
    faults.sort_by_key(|one| one.at);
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

async fn inject_random(mut injector: Injector, kinds: Vec<FaultKind>, until: Instant) -> Result<()> {
    // Inject each fault once, then repeat them according to their frequency.
    let mut round = kinds.clone();
    while !kinds.is_empty() && Instant::now() < until {
        if round.is_empty() {
            round = kinds.iter().flat_map(|kind| iter::repeat_n(*kind, kind.frequency())).collect();
        }
        let kind = round.swap_remove(injector.chance.below(round.len()));
        let fault = injector.draw(kind).await?;
        injector.inject(fault).await?;
        let pause = PAUSE.mul_f64(0.3 + injector.chance.below(140) as f64 / 100.0);
        sleep_until(until.min(Instant::now() + pause)).await;
    }
    Ok(())
}
