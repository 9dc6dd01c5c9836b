//! The result of a run: the verdict on each promise and on the whole, and what each fault cost.

mod cost;
mod render;
#[cfg(test)]
mod tests;
mod timeline;

use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
    time::{Duration, UNIX_EPOCH},
};

use clap::ValueEnum;
use roster_model::shell_quote;
use serde::Serialize;

use self::cost::{FaultCost, count};
use crate::{
    fault::describe,
    incident::Incident,
    journal::{InjectedFault, RunRecords, RunSample},
    judge::{DeadlineStatistics, FaultHistory, HONESTY_DEADLINE, Period},
    losses::{ApplicationLoss, ApplicationLosses, count_lost_instances},
    promise::{Deadline, Exemption, Promise, WRITE_DEADLINE},
    target::{Target, TargetKind},
};

/// How many incidents of one promise the table shows. The JSON has all.
const SHOWN_INCIDENTS: usize = 3;

/// The result of a whole run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, strum::Display)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Verdict {
    Passed,
    Failed,
    /// No promise was broken, but too little was observed to say that they were kept.
    Inconclusive,
}

impl Verdict {
    pub(crate) fn exit_code(self) -> ExitCode {
        match self {
            Self::Passed => ExitCode::SUCCESS,
            Self::Failed => ExitCode::FAILURE,
            // 2 means a wrong command line.
            Self::Inconclusive => ExitCode::from(3),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, strum::Display)]
#[serde(rename_all = "kebab-case")]
enum PromiseResult {
    #[strum(to_string = "kept")]
    Kept,
    #[strum(to_string = "BROKEN")]
    Broken,
    #[strum(to_string = "not checked")]
    NotChecked,
}

#[derive(Serialize)]
struct PromiseCheck {
    promise: Promise,
    result: PromiseResult,
    /// The meaning of a kept promise, the incidents of a broken one, or why it was not checked.
    says: Vec<String>,
}

/// How far a run got, and what it could not look at.
#[derive(Default)]
pub(crate) struct RunCoverage {
    /// Promises that must not count as kept, each with the reason.
    pub unchecked: BTreeMap<Promise, &'static str>,
    /// The faults that do not work on this machine, with the reason.
    pub skipped: Vec<String>,
    pub has_persistent_instances: bool,
    /// When the writes were stopped for the final checks, in seconds since the start.
    pub load_ended: Option<f64>,
    /// How many operations the last of the final checks has covered. `None` until it is done.
    pub linearized_operations: Option<usize>,
    /// Why the run cannot pass.
    pub inconclusive: Option<String>,
}

#[derive(Default, Serialize)]
struct RunTotals {
    verified_writes: usize,
    lost_writes: usize,
    linearized_operations: usize,
    stalled_seconds: f64,
    /// Resident memory and data directory in bytes, and open files, of the node with the most.
    resident: u64,
    disk: u64,
    descriptors: usize,
}

/// Times are in seconds, and count from the start of the clients.
#[derive(Serialize)]
pub(crate) struct ChaosReport {
    pub result: Verdict,
    /// Why the run would be inconclusive, if it has not failed.
    inconclusive: Option<String>,
    #[serde(skip)]
    kind: TargetKind,
    /// When the clients started, as in RFC 3339.
    date: String,
    /// The release of this command.
    release: &'static str,
    /// The releases of the nodes of `--server`. Empty if they are unknown.
    node_releases: BTreeSet<String>,
    /// The command line of the run.
    command: String,
    seed: u64,
    nodes: usize,
    /// How many of the nodes do not vote.
    non_voters: usize,
    /// The main addresses, in the order of the nodes' numbers.
    servers: Vec<String>,
    seconds: f64,
    checks: Vec<PromiseCheck>,
    faults: Vec<FaultCost>,
    /// What real applications lost during the run. `None` if the cluster did not say.
    application_losses: Option<Vec<ApplicationLoss>>,
    deadlines: BTreeMap<Deadline, DeadlineStatistics>,
    exemptions: BTreeMap<Exemption, usize>,
    stalls: Vec<Period>,
    skipped: Vec<String>,
    totals: RunTotals,
    incidents: Vec<Incident>,
    injected: Vec<InjectedFault>,
    #[serde(skip)]
    samples: Vec<RunSample>,
}

impl ChaosReport {
    /// Sums up a run that took so many `seconds`, and whose observations are all judged.
    pub(crate) fn new(
        target: &Target,
        seed: u64,
        seconds: f64,
        mut records: RunRecords,
        mut coverage: RunCoverage,
    ) -> Self {
        let end = coverage.load_ended.unwrap_or(seconds);
        let observed = records.history.observed_seconds(Period::new(0.0, end));
        if coverage.inconclusive.is_none() {
            coverage.inconclusive = find_lack_of_time(&records.history, end);
        }
        if !coverage.has_persistent_instances {
            let reason = "persistent instances: this registry cannot turn their probes off";
            coverage.skipped.push(reason.to_owned());
        }
        if !target.is_roster() {
            let reason = "providers that freeze and resume: only Roster suspects them";
            coverage.skipped.push(reason.to_owned());
        }
        let losses = records.application_losses.as_ref();
        coverage
            .skipped
            .extend(find_unknown_losses(target.kind, losses).map(str::to_owned));

        records
            .incidents
            .sort_unstable_by(|a, b| a.from.total_cmp(&b.from));
        let mut checks = Vec::new();
        for promise in Promise::value_variants() {
            checks.push(check_promise(*promise, &records, &coverage, observed));
        }
        let result = if !records.incidents.is_empty() {
            Verdict::Failed
        } else if coverage.inconclusive.is_some() {
            Verdict::Inconclusive
        } else {
            Verdict::Passed
        };

        let totals = RunTotals {
            linearized_operations: coverage.linearized_operations.unwrap_or(0),
            stalled_seconds: end - observed,
            ..RunTotals::count(&records)
        };
        // The timeline ends with the load. Later samples would look like an outage.
        records.samples.retain(|sample| sample.at <= end);

        Self {
            result,
            inconclusive: coverage.inconclusive,
            kind: target.kind,
            date: date_before(seconds),
            release: env!("CARGO_PKG_VERSION"),
            command: command_line(),
            seed,
            nodes: target.nodes.len(),
            non_voters: target.nodes.len() - target.voters().len(),
            servers: target.nodes.iter().map(|node| node.main.clone()).collect(),
            seconds,
            checks,
            faults: cost::measure_faults(&records, target.kind, end),
            application_losses: records.application_losses.map(|losses| losses.all),
            node_releases: records.node_releases,
            deadlines: records.judge.deadlines,
            exemptions: records.judge.exemptions,
            stalls: records.history.stalls,
            skipped: coverage.skipped,
            totals,
            incidents: records.incidents,
            injected: records.injected,
            samples: records.samples,
        }
    }

    /// The verdict and the counts, as in `passed: seed 1, 66 s, 4 faults, 14 promises kept`.
    fn summary(&self) -> String {
        let mut summary = format!(
            "{}: seed {}, {:.0} s, {}, {} kept",
            self.result,
            self.seed,
            self.seconds,
            count(self.faults.len(), "fault"),
            count(self.count_promises(PromiseResult::Kept), "promise"),
        );
        for result in [PromiseResult::Broken, PromiseResult::NotChecked] {
            if let number @ 1.. = self.count_promises(result) {
                summary += &format!(", {number} {result}");
            }
        }
        summary
    }

    /// The summary, with the losses of real applications, and the reason why the run is incomplete.
    fn headline(&self) -> String {
        let mut headline = self.summary();
        let losses = self.application_losses.as_deref().unwrap_or_default();
        if let lost @ 1.. = count_lost_instances(losses, Period::new(0.0, f64::INFINITY)) {
            headline += &format!("; your applications lost {}", count(lost, "instance"));
        }
        if let Some(reason) = &self.inconclusive {
            headline += &format!("; {reason}");
        }
        headline
    }

    fn count_promises(&self, result: PromiseResult) -> usize {
        self.checks
            .iter()
            .filter(|check| check.result == result)
            .count()
    }
}

impl RunTotals {
    fn count(records: &RunRecords) -> Self {
        let mut totals = Self {
            verified_writes: records.verified.len(),
            lost_writes: records
                .verified
                .iter()
                .filter(|write| write.is_lost)
                .count(),
            ..Self::default()
        };
        for sample in &records.samples {
            totals.resident = totals.resident.max(sample.resident);
            totals.disk = totals.disk.max(sample.disk);
            totals.descriptors = totals.descriptors.max(sample.descriptors);
        }
        totals
    }
}

/// The time so many `seconds` ago, as in RFC 3339.
fn date_before(seconds: f64) -> String {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default();
    let then = now.saturating_sub(Duration::from_secs_f64(seconds));
    humantime::format_rfc3339_seconds(UNIX_EPOCH + then).to_string()
}

/// The command line of this process, as one would type it.
fn command_line() -> String {
    let mut words = vec!["roster".to_owned()];
    for argument in std::env::args_os().skip(1) {
        words.push(shell_quote(&argument.to_string_lossy()));
    }
    words.join(" ")
}

/// Which losses of real applications the report lacks, and why. `None` if it has all.
fn find_unknown_losses(
    kind: TargetKind,
    losses: Option<&ApplicationLosses>,
) -> Option<&'static str> {
    match (kind, losses) {
        (TargetKind::Local, _) => None,
        (TargetKind::Foreign, _) => Some("the losses of your applications: only Roster has them"),
        (TargetKind::Deployed, None) => {
            Some("the losses of your applications: no node answered; is its flight recorder off?")
        }
        (TargetKind::Deployed, Some(losses)) => losses
            .is_truncated()
            .then_some("the later losses of your applications: there were too many"),
    }
}

/// Why too little is left of a run whose load ended at `end`. `None` if there is enough.
fn find_lack_of_time(history: &FaultHistory, end: f64) -> Option<String> {
    if end < WRITE_DEADLINE {
        return Some(format!("a run must last at least {WRITE_DEADLINE} s"));
    }

    let whole = Period::new(0.0, end);
    let observed = history.observed_seconds(whole);
    if observed < WRITE_DEADLINE || observed < end / 2.0 {
        return Some(format!(
            "only {observed:.0} s of {end:.0} s could be observed"
        ));
    }

    // A local storm takes the quorum away on purpose, and always ends with a time without faults.
    let without_quorum: f64 = history
        .without_quorum(whole)
        .into_iter()
        .map(Period::length)
        .sum();
    if !history.is_local && without_quorum > 0.75 * end {
        return Some(format!(
            "the cluster had no quorum for {without_quorum:.0} s of {end:.0} s"
        ));
    }
    None
}

/// Gives the verdict on one promise, after a run that was `observed` for so many seconds.
fn check_promise(
    promise: Promise,
    records: &RunRecords,
    coverage: &RunCoverage,
    observed: f64,
) -> PromiseCheck {
    let mut incidents = records
        .incidents
        .iter()
        .filter(|incident| incident.promise == promise);
    let mut says: Vec<String> = incidents
        .by_ref()
        .take(SHOWN_INCIDENTS)
        .map(Incident::summary)
        .collect();
    if let further @ 1.. = incidents.count() {
        says.push(format!(
            "and {} in report.json",
            count(further, "more incident")
        ));
    }

    let result = if !says.is_empty() {
        PromiseResult::Broken
    } else if let Some(reason) = find_missing_evidence(promise, records, coverage, observed) {
        says.push(reason);
        PromiseResult::NotChecked
    } else {
        says.push(describe(&promise));
        PromiseResult::Kept
    };
    PromiseCheck {
        promise,
        result,
        says,
    }
}

/// Why the lack of violations does not show that a promise was kept. `None` if it does.
fn find_missing_evidence(
    promise: Promise,
    records: &RunRecords,
    coverage: &RunCoverage,
    observed: f64,
) -> Option<String> {
    if let Some(reason) = coverage.unchecked.get(&promise) {
        return Some((*reason).to_owned());
    }

    for deadline in Deadline::value_variants() {
        let is_persistent = matches!(
            deadline,
            Deadline::PersistentWrite | Deadline::PersistentPush
        );
        if deadline.promise() != promise || (is_persistent && !coverage.has_persistent_instances) {
            continue;
        }
        if deadline.needs_suspicion() && !records.history.is_roster {
            continue;
        }
        if observed <= deadline.seconds() {
            return Some(format!(
                "its deadline of {} s outlasts the run",
                deadline.seconds()
            ));
        }
        if !records.judge.has_seen(*deadline) {
            return Some(format!(
                "too little time without faults to see this: {}",
                describe(deadline)
            ));
        }
    }

    let mut nodes = records.history.nodes.iter();
    let reason = match promise {
        Promise::Honest if observed <= HONESTY_DEADLINE => "its deadline outlasts the run",
        Promise::Honest if nodes.all(|node| node.claims_health.periods.is_empty()) => {
            "no node ever reported full health"
        }
        Promise::Discoverable | Promise::NeverBack
            if !records.judge.has_seen(Deadline::EphemeralPush) =>
        {
            "no subscriber got a list"
        }
        Promise::Durable if records.verified.is_empty() => "no write was acknowledged",
        _ => return None,
    };
    Some(reason.to_owned())
}
