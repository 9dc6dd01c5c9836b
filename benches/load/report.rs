//! The report of a workload, printed as a table or as JSON. Both contain the same values. A value
//! that was not measured is missing, not 0.

use std::time::Duration;

use comfy_table::{CellAlignment, Table, presets};
use hdrhistogram::Histogram;
use roster_harness::client::CallCounters;
use roster_process::{ResourceUsage, terminal::print};
use serde::{Serialize, Serializer};
use serde_json::{Map, Value};

use crate::verdict::{GeneratorTiming, Verdict};

/// Latencies in microseconds with three digits. The longest is one hour.
pub type Latencies = Histogram<u64>;

const HOUR_IN_MICROS: u64 = 3_600_000_000;

/// An empty histogram.
pub fn latencies() -> Latencies {
    Histogram::new_with_bounds(1, HOUR_IN_MICROS, 3)
        .expect("one microsecond to one hour is a valid range")
}

/// Adds `took` to the histogram, in microseconds. Values outside of one microsecond to one hour
/// count as the nearest limit.
pub fn record(latencies: &mut Latencies, took: Duration) {
    latencies.saturating_record(
        u64::try_from(took.as_micros())
            .unwrap_or(HOUR_IN_MICROS)
            .max(1),
    );
}

/// The results of a workload, for one server or for several.
#[derive(Serialize)]
pub(crate) struct BenchReport {
    pub workload: &'static str,
    pub runs: Vec<RunResult>,
    /// The values of each later run divided by those of the first run.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ratios: Vec<Map<String, Value>>,
    /// The upper limits that some figures should meet.
    #[serde(skip)]
    pub goals: &'static [(&'static str, f64)],
}

#[derive(Serialize)]
struct JsonReport<'a> {
    #[serde(flatten)]
    report: &'a BenchReport,
    verdict: Verdict,
}

/// The results of one run. The names of additional figures contain their unit.
#[derive(Default, Serialize)]
pub struct RunResult {
    pub server: String,
    pub seconds: f64,
    pub ops: u64,
    /// Operations per second, for workloads that go as fast as the server answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ops_per_second: Option<f64>,
    pub errors: u64,
    pub wrong: u64,
    pub lost: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub latency_us: Option<Percentiles>,
    #[serde(flatten)]
    figures: Figures,
    /// The heading of its column. By default the server's address.
    #[serde(skip)]
    heading: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    #[serde(skip)]
    generator: GeneratorTiming,
}

/// Values with names, in the order in which they are printed.
#[derive(Default)]
struct Figures(Vec<(String, Value)>);

impl Serialize for Figures {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

#[derive(Serialize)]
pub struct Percentiles {
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p999: u64,
    pub max: u64,
    pub mean: f64,
}

impl Percentiles {
    /// The percentiles of a histogram, in microseconds. None if it is empty.
    pub fn of(latencies: &Latencies) -> Option<Self> {
        let at = |quantile| latencies.value_at_quantile(quantile);
        (!latencies.is_empty()).then(|| Self {
            p50: at(0.5),
            p90: at(0.9),
            p99: at(0.99),
            p999: at(0.999),
            max: latencies.max(),
            mean: rounded(latencies.mean()),
        })
    }
}

impl RunResult {
    /// Creates a result that is to have only named figures, such as the medians of several runs.
    pub(crate) fn empty(server: &str) -> Self {
        Self {
            server: server.to_owned(),
            ..Self::default()
        }
    }

    /// Creates the result of a run with `ops` operations, with the CPU time and memory from
    /// `usage`, and the failures that `tally` has counted so far. `usage` must cover the same time
    /// as `ops`.
    pub fn new(server: &str, ops: u64, usage: &ResourceUsage, tally: &CallCounters) -> Self {
        let seconds = usage.elapsed.as_secs_f64();
        let (errors, wrong, lost) = tally.failures();
        let mut run = Self {
            server: server.to_owned(),
            seconds: rounded(seconds),
            ops,
            ops_per_second: None,
            errors,
            wrong,
            lost,
            latency_us: None,
            figures: Figures::default(),
            heading: None,
            notes: tally.notes(),
            generator: GeneratorTiming::OnTime,
        };

        if let Some(cpu) = usage.cpu {
            run.figure("server_cpu_seconds", cpu.as_secs_f64());
            if ops > 0 {
                run.figure("server_cpu_us_per_op", cpu.as_secs_f64() * 1e6 / ops as f64);
            }
        }
        if let Some(cpu) = usage.own_cpu {
            run.figure("bench_cpu_seconds", cpu.as_secs_f64());
        }
        run.count_if_known("server_rss_bytes_before", usage.resident_before);
        run.count_if_known("server_rss_bytes_after", usage.resident_after);

        for (status, count) in tally.rejections() {
            run.count(&format!("errors_{status}"), count);
        }
        run
    }

    /// Adds the failures of another process: its failed calls, wrong answers and losses, and their
    /// first texts.
    pub(crate) fn add_failures(
        &mut self,
        (errors, wrong, lost): (u64, u64, u64),
        notes: &[String],
    ) {
        self.errors += errors;
        self.wrong += wrong;
        self.lost += lost;
        self.notes.extend_from_slice(notes);
    }

    /// Makes the run inconclusive, because the load generator was the bottleneck.
    pub(crate) fn mark_generator_late(&mut self, reason: &str) {
        self.generator = GeneratorTiming::Late;
        self.notes.push(format!("inconclusive: {reason}"));
    }

    /// Adds the operations per second.
    pub(crate) fn with_rate(mut self) -> Self {
        self.ops_per_second = Some(rounded(per(self.ops as f64, self.seconds)));
        self
    }

    /// Sets the heading of this run's column, in place of the server's address.
    pub(crate) fn with_heading(mut self, heading: String) -> Self {
        self.heading = Some(heading);
        self
    }

    /// Sets the percentiles of the run's main latency from this histogram. An empty histogram
    /// leaves them out.
    pub(crate) fn with_latencies(mut self, latencies: &Latencies) -> Self {
        self.latency_us = Percentiles::of(latencies);
        self
    }

    /// Adds a named value, rounded to three decimals. A value that is not finite is left out.
    pub fn figure(&mut self, name: &str, value: f64) {
        if value.is_finite() {
            self.figures
                .0
                .push((name.to_owned(), rounded(value).into()));
        }
    }

    /// Adds a named integer.
    pub fn count(&mut self, name: &str, value: u64) {
        self.figures.0.push((name.to_owned(), value.into()));
    }

    /// Adds a named integer, if it was measured.
    pub(crate) fn count_if_known(&mut self, name: &str, value: Option<u64>) {
        if let Some(value) = value {
            self.count(name, value);
        }
    }

    /// Adds the median, the 99th percentile and the maximum under the prefix `name`, unless the
    /// histogram is empty.
    pub(crate) fn percentiles(&mut self, name: &str, latencies: &Latencies) {
        if let Some(percentiles) = Percentiles::of(latencies) {
            self.count(&format!("{name}_p50_us"), percentiles.p50);
            self.count(&format!("{name}_p99_us"), percentiles.p99);
            self.count(&format!("{name}_max_us"), percentiles.max);
        }
    }

    /// Whether any call failed, any answer was wrong, or anything was lost.
    pub(crate) fn failed(&self) -> bool {
        self.errors + self.wrong + self.lost > 0
    }

    /// All values by name, in the order in which they are printed.
    fn values(&self) -> Vec<(String, f64)> {
        let mut values = Vec::new();
        // A summary of several runs has no duration and no counts of its own.
        if self.seconds > 0.0 || self.ops > 0 || self.failed() {
            values.extend([
                ("seconds".to_owned(), self.seconds),
                ("ops".to_owned(), self.ops as f64),
                ("errors".to_owned(), self.errors as f64),
                ("wrong".to_owned(), self.wrong as f64),
                ("lost".to_owned(), self.lost as f64),
            ]);
        }
        if let Some(rate) = self.ops_per_second {
            values.push(("ops_per_second".to_owned(), rate));
        }

        if let Some(latency) = &self.latency_us {
            let named = [
                ("p50", latency.p50),
                ("p90", latency.p90),
                ("p99", latency.p99),
                ("p999", latency.p999),
                ("max", latency.max),
            ];
            for (name, micros) in named {
                values.push((format!("latency_{name}_us"), micros as f64));
            }
        }

        for (name, value) in &self.figures.0 {
            if let Some(value) = value.as_f64() {
                values.push((name.clone(), value));
            }
        }
        values
    }
}

impl BenchReport {
    /// Creates the report, and computes the ratios of each later run to the first run.
    pub(crate) fn new(workload: &'static str, runs: Vec<RunResult>) -> Self {
        let ratios = runs
            .split_first()
            .map(|(first, rest)| rest.iter().map(|run| ratios(first, run)).collect());
        Self {
            workload,
            runs,
            ratios: ratios.unwrap_or_default(),
            goals: &[],
        }
    }

    /// Prints the report as JSON, or as a table followed by the first failures of each run.
    pub(crate) fn print(&self, json: bool) -> anyhow::Result<()> {
        if json {
            let verdict = self.verdict();
            let report = JsonReport {
                report: self,
                verdict,
            };
            print(format_args!("{}", serde_json::to_string(&report)?))?;
            return Ok(());
        }
        print(format_args!("{}", self.table()))?;
        for run in &self.runs {
            for note in &run.notes {
                print(format_args!("{}: {note}", run.server))?;
            }
        }
        Ok(())
    }

    /// The worst verdict of the runs. Missed goals do not count.
    pub(crate) fn verdict(&self) -> Verdict {
        let judge = |run: &RunResult| Verdict::judge(run.failed(), run.generator);
        self.runs.iter().map(judge).max().unwrap_or_default()
    }

    /// A table with a row for each value, and columns for the runs, their ratios to the first run,
    /// and the goals.
    fn table(&self) -> Table {
        let mut table = Table::new();
        table.load_style(presets::NOTHING);
        table.set_header(self.header());

        // A value has a row if any run has it.
        let columns: Vec<Vec<(String, f64)>> = self.runs.iter().map(RunResult::values).collect();
        let mut names = Vec::new();
        for (name, _) in columns.iter().flatten() {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        for name in names {
            table.add_row(self.row(name, &columns));
        }

        for column in table.column_iter_mut().skip(1) {
            column.set_cell_alignment(CellAlignment::Right);
        }
        table
    }

    /// The headings of the table.
    fn header(&self) -> Vec<String> {
        let mut header = vec![self.workload.to_owned()];
        for run in &self.runs {
            header.push(run.heading.as_ref().unwrap_or(&run.server).clone());
        }
        for index in 0..self.ratios.len() {
            header.push(format!("{} to 1", index + 2));
        }
        if !self.goals.is_empty() {
            header.push("required".to_owned());
        }
        header
    }

    /// The cells for the value `name`. `columns` has the values of each run.
    fn row(&self, name: &str, columns: &[Vec<(String, f64)>]) -> Vec<String> {
        let mut row = vec![name.to_owned()];
        for column in columns {
            match column.iter().find(|(key, _)| key == name) {
                Some((_, value)) => row.push(format_value(name, *value)),
                None => row.push(String::new()),
            }
        }

        for ratios in &self.ratios {
            match ratios.get(name).and_then(Value::as_f64) {
                Some(ratio) => row.push(format!("{ratio:.2}")),
                None => row.push(String::new()),
            }
        }

        if let Some((_, limit)) = self.goals.iter().find(|(key, _)| *key == name) {
            row.push(format!("≤ {}", format_value(name, *limit)));
        }
        row
    }
}

/// Divides each value of `run` by the same value of `first`. Skips values that are missing or 0 in
/// `first`.
fn ratios(first: &RunResult, run: &RunResult) -> Map<String, Value> {
    let base = first.values();
    run.values()
        .into_iter()
        .filter_map(|(name, value)| {
            let (_, base) = base.iter().find(|(known, _)| *known == name)?;
            (*base != 0.0).then(|| (name, rounded(value / base).into()))
        })
        .collect()
}

/// Formats a value for the table. `name` tells whether it is in microseconds (`_us` at the end) or
/// in bytes (`bytes`). Such values get a unit that fits their size.
fn format_value(name: &str, value: f64) -> String {
    const KIB: f64 = 1024.0;
    const MIB: f64 = 1024.0 * KIB;

    if name.ends_with("_us") {
        return match value {
            1e6.. => format!("{:.2} s", value / 1e6),
            1e3.. => format!("{:.2} ms", value / 1e3),
            _ => format!("{value:.0} µs"),
        };
    }

    if name.contains("bytes") {
        return match value.abs() {
            size if size >= 10.0 * MIB => format!("{:.1} MiB", value / MIB),
            size if size >= 10.0 * KIB => format!("{:.1} KiB", value / KIB),
            _ => format!("{value:.0} B"),
        };
    }

    if value.fract() == 0.0 {
        format!("{value:.0}")
    } else {
        format!("{value:.3}")
    }
}

/// `amount / divisor`, or 0 unless the divisor is positive.
pub(crate) fn per(amount: f64, divisor: f64) -> f64 {
    if divisor > 0.0 { amount / divisor } else { 0.0 }
}

/// Rounds to three decimals.
fn rounded(value: f64) -> f64 {
    (value * 1000.0).round() / 1000.0
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(ops: u64, cpu_ms: Option<u64>, tally: &CallCounters) -> RunResult {
        let usage = ResourceUsage {
            elapsed: Duration::from_secs(2),
            cpu: cpu_ms.map(Duration::from_millis),
            own_cpu: None,
            resident_before: None,
            resident_after: None,
        };
        RunResult::new("a:1", ops, &usage, tally)
    }

    #[test]
    fn rates_and_costs_are_per_operation() {
        let json = serde_json::to_value(run(1000, Some(50), &CallCounters::default()).with_rate())
            .unwrap();
        assert_eq!(json["ops_per_second"], 500.0);
        assert_eq!(json["server_cpu_us_per_op"], 50.0);
        assert!(json.get("server_rss_bytes_before").is_none());
        assert!(json.get("latency_us").is_none());
    }

    #[test]
    fn no_operation_has_no_cost() {
        let json = serde_json::to_value(run(0, Some(50), &CallCounters::default())).unwrap();
        assert!(json.get("ops_per_second").is_none());
        assert!(json.get("server_cpu_us_per_op").is_none());
    }

    #[test]
    fn percentiles_come_from_what_was_recorded() {
        let mut all = latencies();
        assert!(Percentiles::of(&all).is_none());
        for micros in 1..=1000 {
            record(&mut all, Duration::from_micros(micros));
        }
        let found = Percentiles::of(&all).unwrap();
        assert_eq!((found.p50, found.p90, found.max), (500, 900, 1000));
    }

    #[test]
    fn later_runs_are_compared_with_the_first() {
        let tally = CallCounters::default();
        let report = BenchReport::new(
            "push",
            vec![run(1000, Some(50), &tally), run(500, Some(100), &tally)],
        );
        assert_eq!(report.ratios[0]["ops"], 0.5);
        assert_eq!(report.ratios[0]["server_cpu_us_per_op"], 4.0);
        assert!(report.ratios[0].get("errors").is_none());
        assert_eq!(report.verdict(), Verdict::Passed);
    }

    #[test]
    fn any_failure_fails_the_process() {
        let tally = CallCounters::default();
        tally.lost("push 3");
        assert_eq!(
            BenchReport::new("push", vec![run(1, None, &tally)]).verdict(),
            Verdict::Failed
        );
    }

    #[test]
    fn a_late_generator_makes_only_its_own_run_inconclusive() {
        let good = || run(1, None, &CallCounters::default());
        let bad = || {
            let tally = CallCounters::default();
            tally.wrong("an instance vanished");
            run(1, None, &tally)
        };
        let late = |mut run: RunResult| {
            run.mark_generator_late("too slow");
            run
        };
        let verdict = |runs| BenchReport::new("fleet", runs).verdict();

        assert_eq!(verdict(vec![late(bad())]), Verdict::Inconclusive);
        assert_eq!(verdict(vec![good(), late(good())]), Verdict::Inconclusive);
        assert_eq!(verdict(vec![bad(), late(good())]), Verdict::Failed);
        assert_eq!(Verdict::Inconclusive.exit_code(), 3.into());
    }

    #[test]
    fn numbers_are_shown_with_their_unit() {
        assert_eq!(format_value("latency_p50_us", 1500.0), "1.50 ms");
        assert_eq!(format_value("pushed_bytes", 20480.0), "20.0 KiB");
        assert_eq!(format_value("ops", 7.0), "7");
    }
}
