//! Takes measurements twice a second, for the timeline, and checks the limits of memory, disk and
//! open files.

use std::{
    fs,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use roster_process::ProcessStats;
use tokio::time::{MissedTickBehavior, interval};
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
        let mut answered = 0;
        let mut failed = 0;
        while end.run_until_cancelled(ticks.tick()).await.is_some() {
            let mut sample = RunSample {
                at: self.journal.seconds(),
                ..RunSample::default()
            };
            (sample.resident, sample.descriptors) = self.sizes();
            sample.disk = self
                .nodes
                .all
                .iter()
                .map(|node| file_bytes(&node.data))
                .max()
                .unwrap_or(0);
            let now_answered = self.callers.answered.load(Relaxed);
            let now_failed = self.callers.failed.load(Relaxed);
            sample.answered = now_answered - answered;
            sample.failed = now_failed - failed;
            answered = now_answered;
            failed = now_failed;
            let now = self.journal.millis();
            sample.lag = self
                .watches
                .iter()
                .filter_map(|watch| watch.lag(now))
                .max()
                .unwrap_or(0);
            sample.push = std::mem::take(&mut *self.shared.slowest.lock());
            // Paused nodes do not answer, so ask all nodes at the same time and with a short
            // timeout.
            let asked = (0..self.nodes.all.len()).map(|number| {
                let nodes = self.nodes.clone();
                async move { tokio::time::timeout(EVERY, nodes.is_ready(number)).await == Ok(true) }
            });
            let ready = asked
                .collect::<tokio::task::JoinSet<bool>>()
                .join_all()
                .await;
            sample.ready = ready.into_iter().filter(|ready| *ready).count();
            self.journal.sample(sample);
            self.check_limits(&sample);
        }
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

    /// The highest resident memory in bytes, and the highest number of open files, among the
    /// running nodes. Each is 0 if it cannot be read.
    fn sizes(&self) -> (u64, usize) {
        let pids = || self.nodes.all.iter().filter_map(|node| node.pid());
        let resident = pids()
            .filter_map(|pid| ProcessStats::take(pid).ok())
            .map(|reading| reading.resident_bytes)
            .max();
        let open = pids()
            .filter_map(|pid| Some(fs::read_dir(format!("/proc/{pid}/fd")).ok()?.count()))
            .max();
        (resident.unwrap_or(0), open.unwrap_or(0))
    }
}
