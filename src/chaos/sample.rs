//! The periodic work of a run: measurements for the timeline, the checks that depend on time, and
//! the limits of memory, disk and open files.

use std::{sync::Arc, time::Duration};

use roster_process::{ProcessStats, open_files};
use tokio::time::sleep;

use crate::{
    file_bytes,
    journal::{RunJournal, RunSample},
    monitor::Monitor,
    nodes::{ChaosCluster, ChaosNode},
    promise::Promise,
    workload::PushChecker,
};

/// Observations wait so many seconds for the judge, because a fault may be noticed after its
/// effect.
const JUDGE_DELAY: f64 = 6.0;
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
    /// `None` for a deployed cluster, whose processes cannot be measured.
    pub local: Option<Arc<ChaosCluster>>,
    pub journal: Arc<RunJournal>,
    pub checker: Arc<PushChecker>,
    pub monitor: Arc<Monitor>,
}

impl Sampler {
    /// Takes a sample twice a second. Never completes.
    pub(crate) async fn run(self) {
        loop {
            let mut sample = self.measure_resources();
            sample.lag = self.checker.lag();
            sample.write_rate = self.journal.records().writes_since(sample.at - 1.0).count() as f64;
            sample.ready = self.monitor.ready_count();
            self.journal.sample(sample);

            self.check_limits(&sample);
            self.checker.check_held_lists();

            // The sleep comes between, so that a stall before `sample.at` has been recorded.
            sleep(EVERY).await;
            self.journal.judge_until(sample.at - JUDGE_DELAY);
        }
    }

    fn local_nodes(&self) -> &[ChaosNode] {
        match &self.local {
            Some(cluster) => &cluster.all,
            None => &[],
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

        for node in self.local_nodes() {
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

        for node in self.local_nodes() {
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
