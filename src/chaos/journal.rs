//! The records of a run: faults, broken promises and measurements, each with its time.

use std::time::{Duration, UNIX_EPOCH};

use clap::ValueEnum;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::time::Instant;

use super::{
    explanation::IncidentExplanation,
    fault::{TargetedFault, name},
    incident::{self, Incident, Sighting, Violation},
    progress::ProgressDisplay,
};

/// The promises that a cluster must keep. The report prints their descriptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Promise {
    /// No acknowledged persistent write or compare-and-set is lost; writes and strong reads are
    /// linearizable.
    Linearizable,
    /// In the end all nodes list exactly the registered instances, and have one Raft state.
    OneView,
    /// No list ever lacks an instance whose client keeps it registered.
    NothingVanishes,
    /// A connection never gets an older version of an instance after a newer one.
    NeverBack,
    /// Each subscriber has the right lists in the end.
    FinalPush,
    /// The memory, the disk and the open files of the nodes stay below a limit.
    Bounded,
    /// No node exits by itself, panics, or logs an error that no fault explains.
    Healthy,
    /// After each fault the nodes become ready, and have a leader.
    Recovers,
    /// Each requested fault really happened.
    Covered,
}

/// An injected fault. Times are in seconds since the start.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct InjectedFault {
    #[serde(flatten)]
    pub fault: TargetedFault,
    pub from: f64,
    /// When the fault was repaired.
    pub until: f64,
    /// The nodes or clients with the fault.
    pub target: String,
    /// Evidence that the fault happened. None if it did not happen.
    pub evidence: Option<String>,
}

/// Measurements at one moment.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct RunSample {
    pub at: f64,
    /// Number of nodes that are ready.
    pub ready: usize,
    /// Persistent writes and reads since the last sample: how many were answered, and how many
    /// failed.
    pub answered: u64,
    pub failed: u64,
    /// Age in milliseconds of the oldest acknowledged change that a connected subscriber does not
    /// have.
    pub lag: u64,
    /// The slowest push since the last sample, in milliseconds.
    pub push: u64,
    /// Resident memory in bytes, and open files, of the node with the most.
    pub resident: u64,
    pub descriptors: usize,
    /// Bytes in the largest data directory.
    pub disk: u64,
}

/// All records.
#[derive(Clone, Default)]
pub(crate) struct RunRecords {
    /// Sorted by their start.
    pub injected: Vec<InjectedFault>,
    pub incidents: Vec<Incident>,
    pub samples: Vec<RunSample>,
}

/// The clock and the records of a run, shared by all its tasks.
pub(crate) struct RunJournal {
    began: Instant,
    records: Mutex<RunRecords>,
    pub progress: ProgressDisplay,
}

impl RunJournal {
    /// Creates an empty journal, and starts the clock of the run: all recorded times count from
    /// now.
    pub(crate) fn begin(progress: ProgressDisplay) -> Self {
        Self {
            began: Instant::now(),
            records: Mutex::default(),
            progress,
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Seconds since the start of the run, rounded to milliseconds.
    pub(crate) fn seconds(&self) -> f64 {
        (self.elapsed().as_secs_f64() * 1_000.0).round() / 1_000.0
    }

    /// Converts milliseconds since 1970 to seconds since the start.
    pub(crate) fn seconds_at(&self, millis: f64) -> f64 {
        let began = UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .saturating_sub(self.elapsed());
        (millis - began.as_millis() as f64) / 1_000.0
    }

    /// Milliseconds since the start of the run.
    pub(crate) fn millis(&self) -> u64 {
        u64::try_from(self.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Records a fault that is over, and prints a line about it.
    pub(crate) fn injected(&self, injected: InjectedFault) {
        let evidence = injected
            .evidence
            .as_deref()
            .unwrap_or("it did not take effect");
        let line = format_args!(
            "{:<17}{}: {evidence}",
            name(&injected.fault.kind),
            injected.target
        );
        self.progress.line(injected.until, line);
        self.records.lock().injected.push(injected);
    }

    /// Records that `promise` was broken just now, which makes the run fail. `what` describes the
    /// violation for the report.
    pub(crate) fn violated(&self, promise: Promise, what: String) {
        self.record(promise, what, None);
    }

    /// Records that a list which a subscriber got breaks `promise`. `sighting` names the wrong
    /// instance and the node that sent the list, so that the nodes can be asked for an explanation.
    pub(crate) fn sighted(&self, promise: Promise, what: String, sighting: Sighting) {
        self.record(promise, what, Some(sighting));
    }

    /// Adds a violation with the current time to its incident.
    fn record(&self, promise: Promise, what: String, sighting: Option<Sighting>) {
        let violation = Violation {
            promise,
            at: self.seconds(),
            what,
            sighting,
        };
        incident::record(&mut self.records.lock().incidents, violation);
    }

    /// Returns a copy of the incident with the index `number`. `None` if there are not so many
    /// incidents yet.
    pub(crate) fn incident(&self, number: usize) -> Option<Incident> {
        self.records.lock().incidents.get(number).cloned()
    }

    /// Attaches the nodes' explanation to the incident with this index, in place of an earlier
    /// explanation.
    pub(crate) fn explained(&self, incident: usize, explanation: IncidentExplanation) {
        self.records.lock().incidents[incident].explanation = Some(explanation);
    }

    /// Records a measurement, and updates the progress bar.
    pub(crate) fn sample(&self, sample: RunSample) {
        self.progress.bar(&sample);
        self.records.lock().samples.push(sample);
    }

    /// Returns a copy of all records.
    pub(crate) fn read(&self) -> RunRecords {
        let mut records = self.records.lock().clone();
        records.injected.sort_by(|a, b| a.from.total_cmp(&b.from));
        records
    }
}
