//! The records of a run: faults, broken promises and measurements, each with its time.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fmt,
    sync::Arc,
    time::{Duration, UNIX_EPOCH},
};

use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use tokio::time::Instant;

use crate::{
    explanation::IncidentExplanation,
    fault::{TargetedFault, name},
    incident::{self, Incident, Sighting, Violation},
    judge::{Effect, FaultHistory, Judge, Observation, Outage, Period},
    losses::ApplicationLosses,
    progress::ProgressDisplay,
    promise::{Promise, Timing},
    target::{Target, TargetKind},
    workload::ServiceAndAddress,
};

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
    /// Age in seconds of the oldest acknowledged change that a connected subscriber does not have.
    pub lag: f64,
    /// The writes of the ledger that were acknowledged in the last second.
    pub write_rate: f64,
    /// Resident memory in bytes, and open files, of the node with the most.
    pub resident: u64,
    pub descriptors: usize,
    /// Bytes in the largest data directory.
    pub disk: u64,
}

/// A persistent write that a node has acknowledged.
#[derive(Clone, Copy)]
pub(crate) struct AcknowledgedWrite {
    /// When its first attempt was sent.
    pub sent: f64,
    pub at: f64,
    pub node: usize,
}

/// An acknowledged write that was read back.
#[derive(Clone, Copy)]
pub(crate) struct VerifiedWrite {
    /// From the acknowledgement to the read.
    pub stored: Period,
    pub is_lost: bool,
}

/// All records. Times are in seconds since the start.
#[derive(Clone)]
pub(crate) struct RunRecords {
    /// Sorted by their start.
    pub injected: Vec<InjectedFault>,
    pub incidents: Vec<Incident>,
    pub samples: Vec<RunSample>,
    pub history: FaultHistory,
    /// When a sequence had each node stopped.
    pub requested: Vec<Outage>,
    /// When a node turned out to be a new process.
    pub restarts: Vec<Outage>,
    pub judge: Judge,
    /// The writes of the ledgers.
    pub writes: Vec<AcknowledgedWrite>,
    /// The writes of the callers. In a local cluster they are frequent enough to show short pauses.
    pub caller_writes: Vec<AcknowledgedWrite>,
    pub verified: Vec<VerifiedWrite>,
    /// When a client lost its connection.
    pub moves: Vec<f64>,
    /// When each living provider was seen missing or unhealthy, with or without an exemption.
    pub absences: BTreeMap<ServiceAndAddress, Vec<f64>>,
    /// What the applications of a deployed cluster have lost. `None` until a node has said so.
    pub application_losses: Option<ApplicationLosses>,
    /// The releases that the nodes of a deployed cluster ran at the start.
    pub node_releases: BTreeSet<String>,
}

impl RunRecords {
    /// Whether a sequence had this node stopped at some time in `period`.
    pub(crate) fn was_stopped(&self, node: usize, period: Period) -> bool {
        self.requested
            .iter()
            .any(|stop| stop.node == node && stop.period.overlaps(period))
    }

    /// The outages of a deployed cluster that this command did not cause.
    pub(crate) fn unrequested_outages(&self) -> Vec<Outage> {
        let mut outages = match self.history.timing {
            Timing::Judged => self.history.outages.clone(),
            // A slow node misses probes without any fault, but it must not crash.
            Timing::Ignored => self.restarts.clone(),
        };
        outages.retain(|outage| !self.was_stopped(outage.node, outage.period));
        outages
    }

    /// The writes that were acknowledged after this time, the newest first.
    pub(crate) fn writes_since(&self, since: f64) -> impl Iterator<Item = &AcknowledgedWrite> {
        self.writes
            .iter()
            .rev()
            .take_while(move |write| write.at > since)
    }

    /// Empty records. `votes` says of each node whether it is a voter.
    pub(crate) fn new(votes: &[bool]) -> Self {
        Self {
            injected: Vec::new(),
            incidents: Vec::new(),
            samples: Vec::new(),
            history: FaultHistory::new(votes),
            requested: Vec::new(),
            restarts: Vec::new(),
            judge: Judge::default(),
            writes: Vec::new(),
            caller_writes: Vec::new(),
            verified: Vec::new(),
            moves: Vec::new(),
            absences: BTreeMap::new(),
            application_losses: None,
            node_releases: BTreeSet::new(),
        }
    }
}

/// An outage that lasts until this is dropped, so that no error can leave an exemption open.
#[must_use]
pub(crate) struct OutageGuard {
    journal: Arc<RunJournal>,
    index: usize,
    pub effect: Effect,
}

impl Drop for OutageGuard {
    fn drop(&mut self) {
        self.journal.records().history.outages[self.index]
            .period
            .until = self.journal.seconds();
    }
}

/// The clock and the records of a run, shared by all its tasks.
pub(crate) struct RunJournal {
    began: Instant,
    records: Mutex<RunRecords>,
    /// The observations that wait for the judge, each with the time at which it was made.
    observations: Mutex<VecDeque<(f64, Observation)>>,
    pub progress: ProgressDisplay,
}

impl RunJournal {
    /// Creates an empty journal, and starts the clock of the run: all recorded times count from
    /// now.
    pub(crate) fn begin(target: &Target, planned: Duration) -> Self {
        let votes: Vec<bool> = target.nodes.iter().map(|node| node.votes).collect();
        let mut records = RunRecords::new(&votes);
        records.history.is_local = target.kind == TargetKind::Local;
        records.history.is_roster = target.is_roster();
        records.history.timing = target.timing;

        Self {
            began: Instant::now(),
            records: Mutex::new(records),
            observations: Mutex::default(),
            progress: ProgressDisplay::new(planned),
        }
    }

    /// Locks the records.
    pub(crate) fn records(&self) -> MutexGuard<'_, RunRecords> {
        self.records.lock()
    }

    /// Prints a line with the current time.
    pub(crate) fn say(&self, text: fmt::Arguments<'_>) {
        self.progress.line(self.seconds(), text);
    }

    /// Records that a fault affects a node from now on.
    pub(crate) fn outage(self: &Arc<Self>, node: usize, effect: Effect) -> OutageGuard {
        self.outage_since(node, effect, self.seconds())
    }

    /// Records an outage that has begun earlier.
    pub(crate) fn outage_since(
        self: &Arc<Self>,
        node: usize,
        effect: Effect,
        from: f64,
    ) -> OutageGuard {
        let outages = &mut self.records().history.outages;
        let period = Period::new(from, f64::INFINITY);
        outages.push(Outage {
            node,
            effect,
            period,
        });
        OutageGuard {
            journal: self.clone(),
            index: outages.len() - 1,
            effect,
        }
    }

    /// Keeps an observation for [`Self::judge_until`].
    pub(crate) fn observe(&self, observation: Observation) {
        if let Observation::Absence(absence) = &observation {
            let instance = absence.sighting.instance.clone();
            self.records()
                .absences
                .entry(instance)
                .or_default()
                .push(absence.at);
        }
        self.observations
            .lock()
            .push_back((self.seconds(), observation));
    }

    /// Judges the observations up to a time whose faults and stalls are all known.
    pub(crate) fn judge_until(&self, until: f64) {
        loop {
            let Some((_, observation)) = self
                .observations
                .lock()
                .pop_front_if(|(at, _)| *at <= until)
            else {
                return;
            };
            let violations = {
                let records = &mut *self.records();
                records.judge.judge(&records.history, observation)
            };
            for violation in violations {
                self.record(violation);
            }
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
            "{:<19} {}: {evidence}",
            name(&injected.fault.kind),
            injected.target
        );
        self.progress.line(injected.until, line);

        let faults = &mut self.records().injected;
        faults.insert(
            faults.partition_point(|other| other.from <= injected.from),
            injected,
        );
    }

    /// Records that `promise` was broken just now, which makes the run fail. `what` describes the
    /// violation for the report.
    pub(crate) fn violated(&self, promise: Promise, what: String) {
        self.record(Violation {
            promise,
            at: self.seconds(),
            what,
            sighting: None,
        });
    }

    /// Records that a list which a subscriber got breaks `promise`. `sighting` names the wrong
    /// instance and the node that sent the list, so that the nodes can be asked for an explanation.
    pub(crate) fn sighted(&self, promise: Promise, what: String, sighting: Sighting) {
        self.record(Violation {
            promise,
            at: self.seconds(),
            what,
            sighting: Some(sighting),
        });
    }

    /// Adds a violation to its incident. The first one of each promise is also printed.
    fn record(&self, violation: Violation) {
        let is_known = self
            .records()
            .incidents
            .iter()
            .any(|incident| incident.promise == violation.promise);
        if !is_known {
            self.say(format_args!(
                "BROKEN {}: {}",
                name(&violation.promise),
                violation.what
            ));
        }
        incident::record(&mut self.records().incidents, violation);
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
        self.progress.update(&sample);
        self.records.lock().samples.push(sample);
    }
}
