//! The steps of each run: start the clients and observers, warm up, and check the final state.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use futures_util::FutureExt;
use tokio::{
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use crate::{
    checker, explanation,
    journal::RunJournal,
    losses,
    monitor::Monitor,
    nodes::ChaosCluster,
    promise::{Deadline, Promise, Timing},
    report::{ChaosReport, RunCoverage},
    sample::Sampler,
    stall,
    target::{Target, TargetKind},
    wait::wait_until,
    workload::{ChaosWorkload, stop_tasks},
};

/// How long the cluster runs before the first fault. Nodes need this time to save what clients
/// published.
pub(crate) const WARM_UP: Duration = Duration::from_secs(7);
/// About how long the clients go on after the last repair: at least until the leases of its fault
/// have ended, and at most until each provider that died before it is overdue.
pub(crate) const COOL_DOWN: Duration = Duration::from_secs(40);
const SHORTEST_COOL_DOWN: Duration = Duration::from_secs(35);
const LONGEST_COOL_DOWN: Duration = Duration::from_secs(75);
/// About how long the final checks take.
pub(crate) const FINAL_CHECKS: Duration = Duration::from_secs(3);
/// The promises that only the final checks can confirm.
const CHECKED_AT_THE_END: [Promise; 5] = [
    Promise::Durable,
    Promise::Linearizable,
    Promise::OneView,
    Promise::FinalPush,
    Promise::Recovers,
];
/// The promises that a slow machine can break.
const WITH_DEADLINES: [Promise; 5] = [
    Promise::Available,
    Promise::Fresh,
    Promise::NoGhosts,
    Promise::Discoverable,
    Promise::Honest,
];

/// A run in progress.
pub(crate) struct ChaosRun {
    pub target: Arc<Target>,
    pub journal: Arc<RunJournal>,
    pub monitor: Arc<Monitor>,
    pub load: ChaosWorkload,
    pub coverage: RunCoverage,
    seed: u64,
    observers: JoinSet<()>,
    explaining: JoinHandle<()>,
    stop_explaining: CancellationToken,
}

impl ChaosRun {
    /// Starts the clients and the observers. `local` has the processes of a local cluster.
    pub(crate) async fn begin(
        target: &Arc<Target>,
        local: Option<&Arc<ChaosCluster>>,
        planned: Duration,
        seed: u64,
    ) -> Result<Self> {
        let journal = Arc::new(RunJournal::begin(target, planned));
        let monitor = Arc::new(Monitor::new(target.clone(), journal.clone()));
        let mut observers = JoinSet::new();
        for node in 0..target.nodes.len() {
            observers.spawn(monitor.clone().watch(node).boxed());
        }
        if target.kind == TargetKind::Deployed {
            for node in 0..target.nodes.len() {
                observers.spawn(losses::watch(target.clone(), journal.clone(), node).boxed());
            }
            let releases = target.releases().await;
            journal.records().node_releases = releases;
        }
        observers.spawn(stall::watch_cpu(journal.clone()).boxed());
        if let Some(cluster) = local {
            let path = cluster.all[0].data.with_file_name("disk-probe");
            observers.spawn(stall::watch_disk(journal.clone(), path).boxed());
        }

        let load = ChaosWorkload::begin(target, &journal, seed).await?;
        let sampler = Sampler {
            local: local.cloned(),
            journal: journal.clone(),
            checker: load.checker.clone(),
            monitor: monitor.clone(),
        };
        observers.spawn(sampler.run().boxed());

        let stop_explaining = CancellationToken::new();
        let explaining = tokio::spawn(explanation::collect(
            target.clone(),
            journal.clone(),
            stop_explaining.clone(),
        ));
        let coverage = RunCoverage {
            unchecked: find_invisible_promises(target),
            has_persistent_instances: load.may_persist_instances,
            ..RunCoverage::default()
        };
        Ok(Self {
            target: target.clone(),
            journal,
            monitor,
            load,
            coverage,
            seed,
            observers,
            explaining,
            stop_explaining,
        })
    }

    /// Waits until all nodes must have the living providers.
    pub(crate) async fn warm_up(&self) {
        sleep(WARM_UP).await;
        self.load.checker.end_warm_up();
    }

    /// Keeps the clients running while the last leases end, and then checks the final state.
    pub(crate) async fn cool_down_and_check(&mut self) -> Result<()> {
        self.target.all_ready().await?;
        let repaired = Instant::now();
        self.journal
            .progress
            .set_remaining(COOL_DOWN + FINAL_CHECKS);
        self.journal.say(format_args!(
            "all faults are repaired; watching for about {} s, until all leases have ended",
            COOL_DOWN.as_secs()
        ));

        let repaired_at = self.journal.seconds();
        sleep(SHORTEST_COOL_DOWN).await;
        wait_until(LONGEST_COOL_DOWN - SHORTEST_COOL_DOWN, &|| {
            !self.load.checker.has_ghost_from_before(repaired_at)
                && (self.target.timing == Timing::Ignored || self.has_followed_frozen_providers())
        })
        .await;

        self.check_final_state(repaired).await
    }

    /// Whether the slowest deadlines have been seen without a fault in between.
    fn has_followed_frozen_providers(&self) -> bool {
        let judge = &self.journal.records().judge;
        let has_seen_suspicion =
            judge.has_seen(Deadline::Suspected) && judge.has_seen(Deadline::Resumed);
        judge.has_seen(Deadline::Frozen) && (has_seen_suspicion || !self.target.is_roster())
    }

    /// Stops the changes, and compares the nodes with what the clients were told. Fails if the
    /// nodes do not answer.
    pub(crate) async fn check_final_state(&mut self, repaired: Instant) -> Result<()> {
        self.journal.say(format_args!("checking the final state"));
        self.load.stop_changes();
        checker::converge_lists(&self.target, &self.load, repaired).await;

        self.coverage.load_ended = Some(self.journal.seconds());
        self.load.stop_writes().await?;
        if self.target.kind != TargetKind::Foreign {
            checker::converge_raft(&self.target, &self.journal).await;
        }
        self.coverage.linearized_operations = Some(self.load.check_persistent_data().await?);
        Ok(())
    }

    /// Records that the cluster did not come back, so that the run could not go on.
    pub(crate) fn record_early_end(&self, error: &anyhow::Error) {
        self.journal
            .violated(Promise::Recovers, format!("the run ended early: {error:#}"));
    }

    /// Stops all tasks, judges the last observations, and builds the report.
    pub(crate) async fn finish(mut self) -> Result<ChaosReport> {
        self.load.stop_writes().await?;
        self.load.stop_clients().await?;
        stop_tasks(&mut self.observers).await?;
        self.journal.judge_until(f64::INFINITY);

        self.stop_explaining.cancel();
        self.explaining
            .await
            .context("the task that explains incidents panicked")?;
        self.journal.progress.clear();

        if self.coverage.linearized_operations.is_none() {
            for promise in CHECKED_AT_THE_END {
                self.coverage
                    .unchecked
                    .entry(promise)
                    .or_insert("the run ended before the final checks");
            }
        }
        let records = self.journal.records().clone();
        Ok(ChaosReport::new(
            &self.target,
            self.seed,
            self.journal.seconds(),
            records,
            self.coverage,
        ))
    }
}

/// The promises that cannot be seen in this kind of cluster, each with the reason.
fn find_invisible_promises(target: &Target) -> BTreeMap<Promise, &'static str> {
    let mut promises = BTreeMap::new();
    if target.kind != TargetKind::Local {
        promises.insert(
            Promise::Bounded,
            "it needs access to the processes of the nodes",
        );
        promises.insert(Promise::Healthy, "it needs the logs of the nodes");
    }
    if target.kind == TargetKind::Foreign {
        promises.insert(Promise::Honest, "it needs Roster's health verdict");
        promises.insert(Promise::Linearizable, "it needs Roster's strong reads");
    }
    if target.timing == Timing::Ignored {
        for promise in WITH_DEADLINES {
            promises.insert(promise, "deadlines were ignored");
        }
    }
    promises
}
