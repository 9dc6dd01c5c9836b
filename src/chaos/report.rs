//! The report of a run, as tables or as JSON.

use std::{collections::BTreeMap, fs, path::Path, process::ExitCode};

use anyhow::{Context, Result};
use clap::ValueEnum;
use comfy_table::{Table, presets};
use roster_process::terminal::print;
use serde::Serialize;

use super::{
    checker::PromiseResult,
    fault::name,
    incident::{self, Incident},
    journal::{InjectedFault, RunSample},
    timeline,
};

#[derive(Serialize)]
pub(crate) struct ChaosReport {
    /// `passed` or `failed`.
    pub result: &'static str,
    pub seed: u64,
    pub nodes: usize,
    /// How many of the nodes do not vote.
    pub non_voters: usize,
    pub seconds: f64,
    /// How often each fault happened.
    pub faults: BTreeMap<String, usize>,
    /// The faults and checks that do not work on this machine, with the reason.
    pub skipped: Vec<String>,
    pub operations: RunStatistics,
    pub checks: Vec<PromiseResult>,
    pub incidents: Vec<Incident>,
    pub injected: Vec<InjectedFault>,
    #[serde(skip)]
    pub samples: Vec<RunSample>,
}

#[derive(Default, Serialize)]
pub(crate) struct RunStatistics {
    /// Number of persistent writes and reads in the checked histories.
    pub checked: usize,
    /// Number of persistent calls that were answered and that failed during the faults.
    pub answered: u64,
    pub failed: u64,
    /// How often clients connected.
    pub connects: u64,
    /// How long it took after the faults until all lists were right, in seconds. None if that never
    /// happened.
    pub converged: Option<f64>,
    /// The slowest push, and the oldest change that a subscriber did not have, in milliseconds.
    pub slowest_push: u64,
    pub largest_lag: u64,
    /// Resident memory in bytes, and open files, of the node with the most.
    pub resident: u64,
    pub descriptors: usize,
    /// The largest data directory, in bytes.
    pub disk: u64,
}

impl RunStatistics {
    /// The highest values of all samples.
    pub(crate) fn peaks(samples: &[RunSample]) -> Self {
        let max_of = |value: fn(&RunSample) -> u64| samples.iter().map(value).max().unwrap_or(0);
        Self {
            slowest_push: max_of(|sample| sample.push),
            largest_lag: max_of(|sample| sample.lag),
            resident: max_of(|sample| sample.resident),
            disk: max_of(|sample| sample.disk),
            descriptors: samples
                .iter()
                .map(|sample| sample.descriptors)
                .max()
                .unwrap_or(0),
            ..Self::default()
        }
    }
}

/// Counts the injected faults by the name of their kind. Faults without evidence that they happened
/// are left out.
pub(crate) fn count_by_kind(injected: &[InjectedFault]) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for injection in injected
        .iter()
        .filter(|injection| injection.evidence.is_some())
    {
        *counts.entry(name(&injection.fault.kind)).or_default() += 1;
    }
    counts
}

impl ChaosReport {
    /// Writes `report.json`, `faults.txt` and `timeline.svg` into `dir`, and replaces earlier files
    /// with these names.
    pub(crate) fn write(&self, dir: &Path) -> Result<()> {
        let failed = || format!("cannot write to {}", dir.display());
        let whole = serde_json::json!({ "report": self, "samples": self.samples });
        fs::write(dir.join("report.json"), serde_json::to_vec_pretty(&whole)?)
            .with_context(failed)?;
        let mut faults = table(&["FAULT", "FROM", "UNTIL", "TARGET", "EVIDENCE"]);
        for injection in &self.injected {
            let evidence = injection.evidence.clone().unwrap_or_else(|| "none".into());
            let seconds = |at: f64| format!("{at:.1} s");
            faults.add_row([
                name(&injection.fault.kind),
                seconds(injection.from),
                seconds(injection.until),
                injection.target.clone(),
                evidence,
            ]);
        }
        fs::write(dir.join("faults.txt"), faults.trim_fmt() + "\n").with_context(failed)?;
        fs::write(dir.join("timeline.svg"), timeline::draw(self)).with_context(failed)
    }

    /// Prints the report as JSON, or as text: the verdict on each promise, the incidents, and
    /// statistics.
    pub(crate) fn print(&self, json: bool) -> Result<()> {
        if json {
            print(format_args!("{}", serde_json::to_string(self)?))?;
            return Ok(());
        }

        print(format_args!("\n{}\n", self.promise_table().trim_fmt()))?;
        for incident in &self.incidents {
            let details = self.details(incident).join("\n  ");
            if !details.is_empty() {
                print(format_args!(
                    "{} at {:.1} s\n  {details}\n",
                    name(&incident.promise),
                    incident.from
                ))?;
            }
        }

        for what in &self.skipped {
            print(format_args!("skipped: {what}"))?;
        }
        self.print_statistics()
    }

    /// A row for each promise: what it means if it was kept, and its incidents otherwise.
    fn promise_table(&self) -> Table {
        let mut promises = table(&["PROMISE", "KEPT", ""]);
        for check in &self.checks {
            if check.kept {
                let value = check.promise.to_possible_value().unwrap_or_default();
                let meaning = value.get_help().cloned().unwrap_or_default();
                promises.add_row([name(&check.promise), "yes".into(), meaning.to_string()]);
            } else {
                promises.add_row([name(&check.promise), "NO".into(), check.says.join("\n")]);
            }
        }
        promises
    }

    /// Prints the figures of the run, and its result as the last line.
    fn print_statistics(&self) -> Result<()> {
        let stats = &self.operations;
        print(format_args!(
            "{} faults of {} kinds happened",
            self.faults.values().sum::<usize>(),
            self.faults.len()
        ))?;
        print(format_args!(
            "{} persistent operations checked ({} answered, {} failed during faults), {} client \
             connections",
            stats.checked, stats.answered, stats.failed, stats.connects
        ))?;

        let convergence = match stats.converged {
            Some(seconds) => format!("{seconds:.1} s"),
            None => "never".to_owned(),
        };
        print(format_args!(
            "slowest push {} ms, largest lag {} ms, all lists converged after {}",
            stats.slowest_push, stats.largest_lag, convergence,
        ))?;

        // Without `/proc` the memory is unknown.
        if stats.resident > 0 {
            print(format_args!(
                "a node used at most {} MiB of memory, {} MiB of disk and {} open files",
                stats.resident >> 20,
                stats.disk >> 20,
                stats.descriptors
            ))?;
        }

        print(format_args!(
            "{}: seed {}, {:.0} s",
            self.result, self.seed, self.seconds
        ))?;
        Ok(())
    }

    /// What the nodes say of an incident, the faults before it, and the command that repeats them.
    fn details(&self, incident: &Incident) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(sighting) = &incident.sighting {
            let (service, ip, port) = &sighting.instance;
            lines.push(format!(
                "Soon after, `roster explain {service} {ip}:{port}` said [noted by]:"
            ));
            match &incident.explanation {
                Some(explanation) => {
                    for line in explanation.lines(incident.from) {
                        lines.push(format!("  {line}"));
                    }
                }
                None => lines.push("  No node answered.".into()),
            }
        }

        let window = incident.window(&self.injected);
        if !window.is_empty() {
            lines.push("Faults of the last seconds:".into());
            for injected in &window {
                lines.push(format!(
                    "  {:.1} s to {:.1} s: {}, {}",
                    injected.from,
                    injected.until,
                    name(&injected.fault.kind),
                    injected.target
                ));
            }
            lines.push("Repeat them with:".into());
            lines.push(format!("  {}", self.repeat_command(&window)));
        }
        lines
    }

    /// The command that injects these faults into a cluster of the same size.
    fn repeat_command(&self, faults: &[&InjectedFault]) -> String {
        let mut command = format!("roster chaos --nodes {}", self.nodes - self.non_voters);
        if self.non_voters > 0 {
            command += &format!(" --non-voters {}", self.non_voters);
        }
        let schedule = incident::schedule(faults);
        format!("{command} --seed {} --schedule {schedule}", self.seed)
    }

    pub(crate) fn exit_code(&self) -> ExitCode {
        if self.result == PASSED {
            ExitCode::SUCCESS
        } else {
            ExitCode::FAILURE
        }
    }
}

fn table(heads: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(heads);
    table
}

pub(crate) const PASSED: &str = "passed";
pub(crate) const FAILED: &str = "failed";
