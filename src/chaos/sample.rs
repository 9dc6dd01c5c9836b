//! Takes measurements twice a second, for the timeline, and checks the limits of memory, disk and
//! open files.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use futures_util::future::join_all;
use roster_process::{ProcessStats, open_files};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use super::{
    journal::{Promise, RunJournal, RunSample},
    nodes::ChaosCluster,
    persistent::PersistentWorkload,
    push_checker::{CheckedSubscriber, SharedChecks},
};
use crate::file_bytes;

const EVERY: Duration = Duration::from_millis(500);
/// The limit of a node's resident memory in bytes.
const RESIDENT: u64 = 512 << 20;
/// The limit of a data directory in bytes, however much is written.
const DISK: u64 = 400 << 20;
/// The limit of open files. It allows for all clients, a connection storm, and the node's own
/// files.
const DESCRIPTORS: usize = 1_500;

/// What the sampler reads.
pub(crate) struct Sampler {
    pub nodes: Arc<ChaosCluster>,
    pub journal: Arc<RunJournal>,
    pub shared: Arc<SharedChecks>,
    pub watches: Vec<Arc<CheckedSubscriber>>,
    pub callers: Arc<PersistentWorkload>,
}

impl Sampler {
    /// Twice a second until `end`, records a sample of resources, calls, push delays and ready
    /// nodes in the journal. Also records a violation if a node exceeds a resource limit or has
    /// exited by itself.
    pub(crate) async fn run(self, end: CancellationToken) {
        let mut ticks = interval(EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut answered_before = 0;
        let mut failed_before = 0;

        while end.run_until_cancelled(ticks.tick()).await.is_some() {
            let mut sample = self.measure_resources();

            // A sample has the calls since the previous sample.
            sample.answered = self.callers.answered.load(Relaxed) - answered_before;
            sample.failed = self.callers.failed.load(Relaxed) - failed_before;
            answered_before += sample.answered;
            failed_before += sample.failed;

            let now = self.journal.millis();
            let lags = self.watches.iter().filter_map(|watch| watch.lag(now));
            sample.lag = lags.max().unwrap_or(0);
            sample.push = std::mem::take(&mut *self.shared.slowest.lock());
            sample.ready = self.count_ready_nodes().await;

            self.journal.sample(sample);
            self.check_limits(&sample);
        }
    }

    /// Asks all nodes at the same time and with a short timeout, because paused nodes do not
    /// answer.
    async fn count_ready_nodes(&self) -> usize {
        let requests =
            (0..self.nodes.all.len()).map(|node| timeout(EVERY, self.nodes.is_ready(node)));
        let answers = join_all(requests).await;
        answers.iter().filter(|answer| **answer == Ok(true)).count()
    }

    /// Records a violation for each resource limit that the sample exceeds, and for each node that
    /// has exited by itself.
    fn check_limits(&self, sample: &RunSample) {
        if sample.resident > RESIDENT {
            self.journal.violated(
                Promise::Bounded,
                format!("a node uses {} MiB of memory", sample.resident >> 20),
            );
        }
        if sample.disk > DISK {
            self.journal.violated(
                Promise::Bounded,
                format!("a node uses {} MiB of disk", sample.disk >> 20),
            );
        }
        if sample.descriptors > DESCRIPTORS {
            self.journal.violated(
                Promise::Bounded,
                format!("a node has {} open files", sample.descriptors),
            );
        }

        for node in &self.nodes.all {
            if let Some(status) = node.ended() {
                self.journal.violated(
                    Promise::Healthy,
                    format!("node {} exited by itself: {status}", node.number + 1),
                );
            }
        }
    }

    /// Starts a sample with the highest memory, number of open files and size on disk among the
    /// nodes. Each is 0 if it cannot be read.
    fn measure_resources(&self) -> RunSample {
        let mut sample = RunSample {
            at: self.journal.seconds(),
            ..RunSample::default()
        };

        for node in &self.nodes.all {
            if let Some(pid) = node.pid() {
                if let Ok(stats) = ProcessStats::take(pid) {
                    sample.resident = sample.resident.max(stats.resident_bytes);
                }
                sample.descriptors = sample.descriptors.max(open_files(pid).unwrap_or(0));
            }
            sample.disk = sample.disk.max(file_bytes(&node.data));
        }
        sample
    }
}
