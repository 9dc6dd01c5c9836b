//! Runs workers that each make one call after the other, until a time or a count is reached.
//!
//! Every call is counted, either in the latencies or as a failure. If the server is slow, the
//! workers also send less, so compare servers by their operations and CPU time and not by the
//! highest percentile alone.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use indicatif::ProgressBar;
use roster_harness::client::{CallCounters, CallError};
use tokio::{task::JoinSet, time};

use super::{
    report::{Latencies, RunResult, latencies, per, record},
    session::BenchSession,
};

/// Pause after a failed call. Without it, the loop would flood a broken server.
const PAUSE_AFTER_FAULT: Duration = Duration::from_millis(10);
const PROGRESS_EVERY: u64 = 256;

#[derive(clap::Args)]
pub struct GrpcLoad {
    /// Number of connections. Each is a Nacos client of its own
    #[arg(long, default_value_t = 4)]
    pub connections: usize,
    /// Number of calls that each connection makes at the same time
    #[arg(long, default_value_t = 8)]
    pub in_flight: usize,
    #[command(flatten)]
    pub length: RunLength,
}

/// When a measurement ends.
#[derive(Clone, clap::Args)]
pub struct RunLength {
    /// How long to measure
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    pub duration: Duration,
    /// Stop after this many operations instead of after --duration
    #[arg(long)]
    pub count: Option<u64>,
}

impl GrpcLoad {
    /// Fails if `--connections` or `--in-flight` is 0.
    pub fn check(&self) -> Result<()> {
        ensure!(
            self.connections > 0 && self.in_flight > 0,
            "--connections and --in-flight must be at least 1"
        );
        Ok(())
    }
}

/// Makes one call after the other.
pub(crate) trait LoopWorker: Send + 'static {
    /// Makes one call to the server and checks the response. The time that this takes is the
    /// latency of one operation.
    fn step(&mut self) -> impl Future<Output = Result<(), CallError>> + Send;
}

/// The deadline or the number of calls that all workers share.
struct CallBudget {
    deadline: Option<Instant>,
    operations: Option<u64>,
    taken: AtomicU64,
}

impl CallBudget {
    /// Starts the time of `length`, which does not matter if it has a count.
    fn new(length: &RunLength) -> Self {
        let deadline = match length.count {
            Some(_) => None,
            None => Some(Instant::now() + length.duration),
        };
        Self {
            deadline,
            operations: length.count,
            taken: AtomicU64::new(0),
        }
    }

    /// Claims one call. False when the time is over or all calls are claimed.
    fn take(&self) -> bool {
        if self
            .deadline
            .is_some_and(|deadline| Instant::now() >= deadline)
        {
            return false;
        }
        let taken = self.taken.fetch_add(1, Relaxed);
        self.operations.is_none_or(|operations| taken < operations)
    }
}

/// Runs all workers concurrently for the duration or the count in `length`, and returns throughput,
/// latencies and resource usage. Failed calls are counted, and are no error. Each worker first
/// makes one unmeasured call, because the first call may create things.
pub(crate) async fn measure<W: LoopWorker>(
    session: &BenchSession,
    length: &RunLength,
    mut workers: Vec<W>,
) -> Result<RunResult> {
    // The first call of each worker is a warm-up, and is not measured.
    for worker in &mut workers {
        if let Err(error) = worker.step().await {
            session.tally.failure(&error);
        }
    }

    session.show_phase("measuring", length.count.unwrap_or(0));
    let before = session.tally.counts();
    let meter = session.meter()?;
    let budget = Arc::new(CallBudget::new(length));
    let mut running = JoinSet::new();
    for worker in workers {
        let budget = Arc::clone(&budget);
        let tally = Arc::clone(&session.tally);
        let progress = session.progress.clone();
        running.spawn(async move { repeat(worker, &budget, &tally, &progress).await });
    }
    let latencies: Latencies = running.join_all().await.into_iter().sum();

    let usage = meter.read();
    let counts = session.tally.counts().since(before);
    let mut run = session
        .result(latencies.len(), &usage)
        .with_rate()
        .with_latencies(&latencies);
    run.figure(
        "reply_bytes",
        per(counts.reply_bytes as f64, counts.replies as f64),
    );
    Ok(run)
}

/// Lets one worker make calls until the budget is used up. Returns the latencies of its successful
/// calls, and counts the failures.
async fn repeat(
    mut worker: impl LoopWorker,
    budget: &CallBudget,
    tally: &CallCounters,
    bar: &ProgressBar,
) -> Latencies {
    let mut histogram = latencies();
    while budget.take() {
        let began = Instant::now();
        match worker.step().await {
            Ok(()) => record(&mut histogram, began.elapsed()),
            Err(error) => {
                tally.failure(&error);
                time::sleep(PAUSE_AFTER_FAULT).await;
            }
        }

        // All workers share the bar, so it is not updated for each call.
        if histogram.len().is_multiple_of(PROGRESS_EVERY) {
            bar.inc(PROGRESS_EVERY);
        }
    }
    histogram
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counted_budget_gives_exactly_its_operations() {
        let budget = CallBudget {
            deadline: None,
            operations: Some(3),
            taken: AtomicU64::new(0),
        };
        assert_eq!((0..10).filter(|_| budget.take()).count(), 3);
    }

    #[test]
    fn a_passed_deadline_gives_nothing() {
        let budget = CallBudget {
            deadline: Some(Instant::now()),
            operations: None,
            taken: AtomicU64::new(0),
        };
        assert!(!budget.take());
    }
}
