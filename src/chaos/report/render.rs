//! Shows a report as text, as JSON, and as one HTML page. Text and page have the same tables.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use askama::Template;
use comfy_table::{Table, presets};
use roster_process::terminal::print;

use super::{ChaosReport, PromiseResult, cost::count, timeline};
use crate::{
    fault::{describe, name},
    http_client::quote,
    incident::{self, Incident},
    journal::InjectedFault,
    promise::Exemption,
    target::TargetKind,
};

/// How many losses of real applications the table shows. The JSON has all.
const SHOWN_LOSSES: usize = 20;

struct ReportTable {
    title: &'static str,
    heads: &'static [&'static str],
    rows: Vec<Vec<String>>,
}

#[derive(Template)]
#[template(path = "report.html")]
struct ReportPage<'a> {
    report: &'a ChaosReport,
    /// An SVG element whose texts are escaped.
    timeline: &'a str,
}

impl ChaosReport {
    /// Writes `report.html`, `report.json` and `timeline.svg` into `dir`, in place of earlier files
    /// with these names. Returns the path of the page.
    pub(crate) fn write(&self, dir: &Path) -> Result<PathBuf> {
        let json = serde_json::json!({ "report": self, "samples": self.samples });
        let timeline = timeline::draw(self);
        let page = ReportPage {
            report: self,
            timeline: &timeline,
        }
        .render()?;

        for (file, content) in [
            ("report.json", format!("{json:#}")),
            ("timeline.svg", timeline),
            ("report.html", page),
        ] {
            fs::write(dir.join(file), content)
                .with_context(|| format!("cannot write to {}", dir.display()))?;
        }
        Ok(dir.join("report.html"))
    }

    /// Prints the report as JSON, or as text whose last line is the verdict.
    pub(crate) fn print(&self, json: bool) -> Result<()> {
        if json {
            return print(format_args!("{}", serde_json::to_string(self)?));
        }

        print(format_args!("\n{}\n{}", self.origin(), self.command))?;
        for ReportTable { heads, rows, .. } in self.tables() {
            let mut table = Table::new();
            table
                .load_style(presets::NOTHING)
                .set_header(heads)
                .add_rows(rows);
            print(format_args!("\n{}", table.trim_fmt()))?;
        }
        for details in self.first_incidents() {
            print(format_args!("\n{details}"))?;
        }
        print(format_args!("\n{}", self.notes().join("\n")))?;
        print(format_args!("{}", self.headline()))
    }

    /// When the run began, and which releases it has used.
    pub(super) fn origin(&self) -> String {
        let mut origin = format!("run of {} with release {}", self.date, self.release);
        if !self.node_releases.is_empty() {
            let releases = Vec::from_iter(self.node_releases.iter().map(String::as_str));
            let releases = quote(releases.join(" and ").as_bytes());
            origin += &format!(", at nodes with release {releases}");
        }
        origin
    }

    /// The tables that have rows.
    fn tables(&self) -> Vec<ReportTable> {
        let mut tables = vec![
            self.cost_table(),
            self.loss_table(),
            self.deadline_table(),
            self.exemption_table(),
            self.promise_table(),
        ];
        tables.retain(|table| !table.rows.is_empty());
        tables
    }

    fn cost_table(&self) -> ReportTable {
        let rows = self.faults.iter().map(|cost| {
            vec![
                format!("{:.0} s", cost.period.from),
                cost.fault.clone(),
                cost.target.clone(),
                cost.to_string(),
            ]
        });
        ReportTable {
            title: "What each fault cost",
            heads: &["AT", "FAULT", "OF", "COST"],
            rows: rows.collect(),
        }
    }

    fn loss_table(&self) -> ReportTable {
        let losses = self.application_losses.iter().flatten();
        let rows = losses.take(SHOWN_LOSSES).map(|loss| {
            vec![
                format!("{:.0} s", loss.period.from),
                format!("{:.0} s", loss.period.length()),
                format!("{} of {}", loss.lost, loss.expected),
                quote(loss.service.as_bytes()),
            ]
        });
        ReportTable {
            title: "What your applications lost",
            heads: &["AT", "SEEN FOR", "LOST", "SERVICE"],
            rows: rows.collect(),
        }
    }

    fn deadline_table(&self) -> ReportTable {
        let mut rows = Vec::new();
        for (deadline, statistics) in &self.deadlines {
            let mut slowest = format!("{:.1} s", statistics.slowest);
            if statistics.count == 0 {
                slowest = format!("not yet after {slowest}");
            }
            if let Some(cause) = &statistics.cause {
                slowest += &format!(", because {cause}");
            }

            rows.push(vec![
                describe(deadline),
                format!("{} s", deadline.seconds()),
                statistics.count.to_string(),
                slowest,
            ]);
        }
        ReportTable {
            title: "Deadlines",
            heads: &["EVENT", "DEADLINE", "SEEN", "SLOWEST"],
            rows,
        }
    }

    fn exemption_table(&self) -> ReportTable {
        let rows = self.exemptions.iter().map(|(exemption, times)| {
            vec![name(exemption), times.to_string(), describe(exemption)]
        });
        ReportTable {
            title: "Documented limits that applied",
            heads: &["EXEMPTION", "TIMES", ""],
            rows: rows.collect(),
        }
    }

    fn promise_table(&self) -> ReportTable {
        let rows = self.checks.iter().map(|check| {
            vec![
                name(&check.promise),
                check.result.to_string(),
                check.says.join("\n"),
            ]
        });
        ReportTable {
            title: "Promises",
            heads: &["PROMISE", "RESULT", ""],
            rows: rows.collect(),
        }
    }

    /// Sentences about the run as a whole.
    pub(super) fn notes(&self) -> Vec<String> {
        let totals = &self.totals;
        let mut notes = vec![format!(
            "{} of {} acknowledged writes that were read back are lost",
            totals.lost_writes, totals.verified_writes
        )];
        if totals.linearized_operations > 0 {
            notes.push(format!(
                "{} more operations were checked for linearizability",
                totals.linearized_operations
            ));
        }
        // The memory is known only for local nodes, and only with `/proc`.
        if totals.resident > 0 {
            notes.push(format!(
                "a node used at most {} MiB of memory, {} MiB of disk and {} open files",
                totals.resident >> 20,
                totals.disk >> 20,
                totals.descriptors
            ));
        }

        if self
            .faults
            .windows(2)
            .any(|pair| pair[0].period.overlaps(pair[1].period))
        {
            notes.push("faults overlapped, so one cost may appear in several rows".to_owned());
        }
        if !self.stalls.is_empty() {
            notes.push(format!(
                "this machine had {}, so {:.1} s were left out",
                count(self.stalls.len(), "stall"),
                totals.stalled_seconds
            ));
        }
        notes.extend(self.explain_missed_deadlines());
        notes.extend(self.explain_losses());
        notes.extend(self.skipped.iter().map(|what| format!("skipped: {what}")));
        notes
    }

    /// For each kept promise with a time above its deadline, a sentence that says why it is kept.
    fn explain_missed_deadlines(&self) -> Vec<String> {
        let mut sentences = Vec::new();
        for (deadline, statistics) in &self.deadlines {
            let promise = deadline.promise();
            let is_kept = self
                .checks
                .iter()
                .any(|check| check.promise == promise && check.result == PromiseResult::Kept);
            if is_kept
                && let Some(exemption) = statistics.exemption
                && let Some(cause) = &statistics.cause
            {
                let rule = match exemption {
                    Exemption::MachineStalled => "that time is left out",
                    Exemption::NodeLease => {
                        "a provider stays for its lease, as it may only be moving"
                    }
                    _ => "the deadline begins anew after that",
                };
                sentences.push(format!(
                    "{} is kept although \"{}\" took {:.1} s instead of {} s: {cause}, and {rule} \
                     (exemption {})",
                    name(&promise),
                    describe(deadline),
                    statistics.slowest,
                    deadline.seconds(),
                    name(&exemption)
                ));
            }
        }
        sentences
    }

    /// What to make of the losses of real applications. Empty if the cluster did not say.
    fn explain_losses(&self) -> Vec<String> {
        let Some(losses) = &self.application_losses else {
            return Vec::new();
        };
        if losses.is_empty() {
            return vec!["the cluster reported no loss of your applications".to_owned()];
        }

        let mut sentences = vec![
            "the losses of your applications break no promise. Check that they know all nodes; \
             `roster explain SERVICE` gives the cause"
                .to_owned(),
            "an instance is lost when its lease ends, so the cause may be an earlier fault"
                .to_owned(),
        ];
        if losses.len() > SHOWN_LOSSES {
            sentences.push(format!("report.json has all {} losses", losses.len()));
        }
        sentences
    }

    /// The details of the first incident of each promise. Later ones mostly have the same cause.
    fn first_incidents(&self) -> Vec<String> {
        let mut promises = BTreeSet::new();
        let mut paragraphs = Vec::new();
        for incident in &self.incidents {
            let details = self.details(incident).join("\n  ");
            if !details.is_empty() && promises.insert(incident.promise) {
                paragraphs.push(format!(
                    "{} at {:.1} s\n  {details}",
                    name(&incident.promise),
                    incident.from
                ));
            }
        }
        paragraphs
    }

    /// What the nodes say of an incident, the faults before it, and the command that repeats them.
    fn details(&self, incident: &Incident) -> Vec<String> {
        let mut lines = Vec::new();
        if let Some(sighting) = &incident.sighting
            && self.kind != TargetKind::Foreign
        {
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
            if self.kind == TargetKind::Local {
                lines.push("Repeat them with:".into());
                lines.push(format!("  {}", self.repeat_command(&window)));
            }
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
}
