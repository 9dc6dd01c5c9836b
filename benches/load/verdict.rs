//! The verdict of a run. A run in which the load generator was the bottleneck is inconclusive,
//! because its failures and its figures may be the generator's.

use std::{
    process::ExitCode,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use serde::Serialize;
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep_until},
};

const PROBE_INTERVAL: Duration = Duration::from_millis(50);

/// The outcome of a run. The verdict of several runs is their maximum.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    #[default]
    Passed,
    Inconclusive,
    Failed,
}

impl Verdict {
    /// The verdict of a run that had failures or not, and whose generator kept up or not.
    pub(crate) fn judge(has_failures: bool, generator: GeneratorTiming) -> Self {
        match generator {
            GeneratorTiming::Late => Self::Inconclusive,
            GeneratorTiming::OnTime if has_failures => Self::Failed,
            GeneratorTiming::OnTime => Self::Passed,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Inconclusive => "inconclusive",
            Self::Failed => "failed",
        }
    }

    /// The same exit codes as `roster chaos`.
    pub(crate) fn exit_code(self) -> ExitCode {
        match self {
            Self::Passed => ExitCode::SUCCESS,
            Self::Inconclusive => ExitCode::from(3),
            Self::Failed => ExitCode::FAILURE,
        }
    }
}

/// Whether the load generator kept up with its work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum GeneratorTiming {
    #[default]
    OnTime,
    Late,
}

impl GeneratorTiming {
    pub(crate) fn late_if(is_late: bool) -> Self {
        if is_late { Self::Late } else { Self::OnTime }
    }
}

/// Measures how long the tasks of this process wait for a worker thread, until it is dropped.
pub(crate) struct SchedulingProbe {
    max_delay_us: Arc<AtomicU64>,
    _task: JoinSet<()>,
}

impl SchedulingProbe {
    pub(crate) fn start() -> Self {
        let max_delay_us = Arc::<AtomicU64>::default();
        let mut task = JoinSet::new();
        task.spawn(probe(max_delay_us.clone()));
        Self {
            max_delay_us,
            _task: task,
        }
    }

    /// The longest delay since the last call.
    pub(crate) fn take_max_delay(&self) -> Duration {
        Duration::from_micros(self.max_delay_us.swap(0, Relaxed))
    }
}

async fn probe(max_delay_us: Arc<AtomicU64>) {
    loop {
        let due = Instant::now() + PROBE_INTERVAL;
        sleep_until(due).await;
        // A timer wakes this task in a worker's short local queue. A wake-up from another thread
        // goes to the global queue, where the backlog is. It fails only during a shutdown.
        let _ = spawn_blocking(|| ()).await;
        max_delay_us.fetch_max(due.elapsed().as_micros() as u64, Relaxed);
    }
}
