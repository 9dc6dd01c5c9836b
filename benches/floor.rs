//! Compares Roster with minimal servers: CPU time per operation, and memory per connection.
//!
//! The minimal servers are a tonic server and axum handlers. They send the same bytes as Roster and
//! do nothing else. One load generator measures both servers in turn, several times. The benchmark
//! never fails because of a number, since other programs on the machine disturb it.
//!
//! `cargo bench --features load --bench floor`. Options:
//! `cargo bench --features load --bench floor -- --help`.

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "it prints reports for developers"
)]
#![expect(clippy::disallowed_methods, reason = "it measures real processes")]

mod floor {
    pub mod bare_http;
    pub mod bare_server;
    pub mod cluster;
    pub mod servers;
}

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use clap::Parser;
use comfy_table::{CellAlignment, Table, presets};
use floor::{bare_server, cluster, servers::Server};
use serde_json::Value;

const REGISTER_TARGET: f64 = 1.5;
const QUERY_TARGET: f64 = 1.5;
const HTTP_TARGET: f64 = 2.0;
const IDLE_TARGET: f64 = 1.25;
/// The CPU time of a persistent write with encryption, against one without.
const ENCRYPTION_TARGET: f64 = 1.1;

#[derive(Parser)]
struct Options {
    /// Rounds for each operation
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Only the rows whose name begins with this text. May be given several times
    #[arg(long)]
    only: Vec<String>,
    /// Duration of each measurement, in seconds
    #[arg(long, default_value_t = 2)]
    seconds: u64,
    /// Rounds for idle connections
    #[arg(long, default_value_t = 3)]
    hold_rounds: usize,
    /// Number of idle connections
    #[arg(long, default_value_t = 1000)]
    connections: usize,
    /// The `roster` binary to measure
    #[arg(long, default_value = env!("CARGO_BIN_EXE_roster"))]
    roster: PathBuf,
    /// Compares with this build of `roster` instead, also for large services and clusters
    #[arg(long)]
    baseline: Option<PathBuf>,
    /// Runs the minimal server on this port
    #[arg(long, hide = true)]
    bare_server: Option<u16>,
    /// Cargo passes this flag
    #[arg(long, hide = true)]
    bench: bool,
}

const PUSH: &str = "push to 100";
const IDLE: &str = "idle connection";
const ENCRYPTION: &str = "encrypted persistent write";

/// The operations whose CPU time is measured: name, workload, and target for the ratio of both
/// servers.
const CPU_ROWS: [(&str, &[&str], f64); 7] = [
    ("register", &["register"], REGISTER_TARGET),
    ("query of 10", &["query"], QUERY_TARGET),
    ("HTTP register", &["http-register"], HTTP_TARGET),
    (
        "HTTP register again",
        &["http-register", "--same"],
        HTTP_TARGET,
    ),
    ("HTTP query of 10", &["http-query"], HTTP_TARGET),
    ("HTTP beat", &["beat"], HTTP_TARGET),
    ("HTTP beat in full", &["beat", "--full"], HTTP_TARGET),
];

const NEW_SERVICE: &str = "first registration of a service";
/// It keeps all services until it ends, so it has a count instead of a duration.
const NEW_SERVICE_WORKLOAD: &str =
    "register --new-services --connections 100 --in-flight 1 --count 20000";
const CPU: &str = "/server_cpu_us_per_op";

/// What two builds are compared in: name, unit, workload and figure.
const BASELINE_ROWS: [(&str, &str, &str, &str); 10] = [
    ("register", "server CPU µs", "register --duration 2s", CPU),
    (NEW_SERVICE, "server CPU µs", NEW_SERVICE_WORKLOAD, CPU),
    (
        "HTTP register",
        "server CPU µs",
        "http-register --duration 2s",
        CPU,
    ),
    ("query of 10", "server CPU µs", "query --duration 2s", CPU),
    (
        "query of 10, no gzip",
        "server CPU µs",
        "query --duration 2s --no-gzip",
        CPU,
    ),
    (
        PUSH,
        "median µs from request to callback",
        "push --rounds 20 --pause 150ms",
        "/from_request_p50_us",
    ),
    (
        PUSH,
        "server CPU µs per push",
        "push --rounds 20 --pause 150ms",
        CPU,
    ),
    (
        "push to 100, no gzip",
        "server CPU µs per push",
        "push --rounds 20 --pause 150ms --no-gzip",
        CPU,
    ),
    (
        "large: 2,000 instances to 20",
        "server CPU µs per push",
        "push --instances 2000 --subscribers 20 --rounds 5 --pause 1100ms",
        CPU,
    ),
    (
        "large: 3,000 instances, 110 filters",
        "µs of the slowest other registration",
        "push --instances 3000 --subscribers 110 --filters --rounds 3 --pause 1500ms",
        "/slowest_other_registration_p50_us",
    ),
];

/// A figure of `roster bench fleet`: its description, and its name in the report.
type FleetFigure = (&'static str, &'static str);

/// The name and the arguments of each run of the fleet, with its figures.
const FLEETS: [(&str, &str, &[FleetFigure]); 2] = [
    (
        "fleet",
        "fleet --rest 1s --leases 0s",
        &[
            (
                "rolling update: bytes per list",
                "/rolling_update_wire_bytes_per_list",
            ),
            (
                "rolling update: server CPU µs per list",
                "/rolling_update_server_cpu_per_list_us",
            ),
            ("cold start: server CPU s", "/cold_start_server_cpu_seconds"),
            ("s under the lock", "/lock_seconds"),
        ],
    ),
    (
        "fleet, no gzip",
        "fleet --rest 1s --leases 0s --no-gzip",
        &[
            (
                "rolling update: server CPU µs per list",
                "/rolling_update_server_cpu_per_list_us",
            ),
            ("cold start: server CPU s", "/cold_start_server_cpu_seconds"),
        ],
    ),
];

fn main() -> Result<()> {
    let options = Options::parse();
    if let Some(port) = options.bare_server {
        return bare_server::run(port);
    }

    if let Some(baseline) = &options.baseline {
        // If a row fails, the earlier rows are still printed.
        let mut rows = Vec::new();
        let compared = compare(baseline, &options, &mut rows);
        println!("{}", table("baseline", &rows));
        return compared;
    }

    let rows = compare_with_bare(&options)?;
    println!("{}", table("bare", &rows));
    Ok(())
}

/// Measures the selected rows of the comparison with the minimal servers.
fn compare_with_bare(options: &Options) -> Result<Vec<Row>> {
    let mut rows = measure_requests(options)?;
    if options.measures(NEW_SERVICE) {
        rows.push(measure_new_services(options)?);
    }
    if options.measures(ENCRYPTION) {
        let unit = "CPU µs of all nodes, left: no key";
        let mut row = Row::new(ENCRYPTION, unit, Some(ENCRYPTION_TARGET));
        row.pairs = cluster::encrypted_writes(options)?;
        rows.push(row);
    }
    if options.measures(PUSH) {
        rows.extend(measure_pushes(options)?);
    }
    if options.measures(IDLE) {
        rows.push(measure_idle(options)?);
    }
    Ok(rows)
}

/// Measures the selected [`CPU_ROWS`], all at the same two servers.
fn measure_requests(options: &Options) -> Result<Vec<Row>> {
    let bare = Server::bare()?;
    let roster = Server::roster(&options.roster)?;

    let mut rows = Vec::new();
    for (name, workload, target) in CPU_ROWS {
        if options.measures(name) {
            let row = Row::new(name, "server CPU µs per operation", Some(target));
            rows.push(measure_cpu_time(row, [&bare, &roster], options, workload)?);
        }
    }
    Ok(rows)
}

impl Options {
    fn measures(&self, row: &str) -> bool {
        self.only.is_empty() || self.only.iter().any(|only| row.starts_with(only))
    }
}

/// Compares two builds of Roster.
fn compare(baseline: &Path, options: &Options, rows: &mut Vec<Row>) -> Result<()> {
    compare_single_nodes(baseline, options, rows)?;
    compare_fleets(baseline, options, rows)?;
    compare_clusters(baseline, options, rows)
}

/// Adds the selected [`BASELINE_ROWS`], each measured at two new nodes.
fn compare_single_nodes(baseline: &Path, options: &Options, rows: &mut Vec<Row>) -> Result<()> {
    for (name, unit, workload, figure) in BASELINE_ROWS {
        if !options.measures(name) {
            continue;
        }
        let old = Server::roster(baseline)?;
        let new = Server::roster(&options.roster)?;

        let workload = Vec::from_iter(workload.split(' '));
        let mut row = Row::new(name, unit, None);
        for round in 1..=options.rounds {
            eprintln!("{name}: round {round} of {}", options.rounds);
            row.add([&old, &new], options, &workload, figure)?;
        }
        rows.push(row);
    }
    Ok(())
}

/// Adds the figures of the selected [`FLEETS`].
fn compare_fleets(baseline: &Path, options: &Options, rows: &mut Vec<Row>) -> Result<()> {
    for (name, workload, figures) in FLEETS {
        if !options.measures(name) {
            continue;
        }

        eprintln!("{name}");
        let mut command = bench_command(options, workload);
        command.arg("--against").arg(baseline);
        let runs = serde_json::from_value(runs_of(command)?)
            .context("the fleet has no run for each build")?;

        for &(unit, figure) in figures {
            let mut row = Row::new(name, unit, None);
            row.note(&runs, figure)?;
            rows.push(row);
        }
    }
    Ok(())
}

/// Adds the figures of clusters. A measurement is selected by the name of its first figure.
fn compare_clusters(baseline: &Path, options: &Options, rows: &mut Vec<Row>) -> Result<()> {
    for (measure, figures) in cluster::MEASUREMENTS {
        let (first_name, _) = figures[0];
        if !options.measures(first_name) {
            continue;
        }

        eprintln!("{first_name}");
        let old = measure(baseline, options)?;
        let new = measure(&options.roster, options)?;
        for (index, &(name, unit)) in figures.iter().enumerate() {
            let mut row = Row::new(name, unit, None);
            row.pairs.push([old[index], new[index]]);
            rows.push(row);
        }
    }
    Ok(())
}

/// Fills a row with the CPU time per operation of both servers.
fn measure_cpu_time(
    mut row: Row,
    servers: [&Server; 2],
    options: &Options,
    workload: &[&str],
) -> Result<Row> {
    let seconds = format!("{}s", options.seconds);
    for round in 1..=options.rounds {
        eprintln!("{}: round {round} of {}", row.name, options.rounds);
        row.add(
            servers,
            options,
            &[workload, &["--duration", &seconds][..]].concat(),
            CPU,
        )?;
    }
    Ok(row)
}

/// Measures first registrations, which create their services.
fn measure_new_services(options: &Options) -> Result<Row> {
    let mut row = Row::new(
        NEW_SERVICE,
        "server CPU µs per operation",
        Some(REGISTER_TARGET),
    );
    let bare = Server::bare()?;
    let roster = Server::roster(&options.roster)?;
    for round in 1..=options.rounds {
        eprintln!("{NEW_SERVICE}: round {round} of {}", options.rounds);
        row.add(
            [&bare, &roster],
            options,
            &Vec::from_iter(NEW_SERVICE_WORKLOAD.split(' ')),
            CPU,
        )?;
    }
    Ok(row)
}

/// Measures the memory of idle connections.
fn measure_idle(options: &Options) -> Result<Row> {
    let mut idle = Row::new(IDLE, "resident bytes", Some(IDLE_TARGET));
    // The clients send their first health check meanwhile.
    let connections = options.connections;
    let workload = format!("hold --connections {connections} --settle 1s --duration 6s");
    let figure = "/rss_bytes_per_connection_held";

    for round in 1..=options.hold_rounds {
        eprintln!("idle connections: round {round} of {}", options.hold_rounds);
        // A server reuses the memory of closed connections, so each round needs new servers.
        let bare = Server::bare()?;
        let roster = Server::roster(&options.roster)?;
        idle.add([&bare, &roster], options, &[&workload], figure)?;
    }
    Ok(idle)
}

/// Measures one change with 100 subscribers, from the response to the 99th callback.
fn measure_pushes(options: &Options) -> Result<[Row; 2]> {
    let bare = Server::bare()?;
    let roster = Server::roster(&options.roster)?;
    let mut cost = Row::new(PUSH, "server CPU µs per push", None);
    let mut delay = Row::new(PUSH, "p99 µs from reply to callback", None);
    for round in 1..=options.rounds {
        eprintln!("push to 100: round {round} of {}", options.rounds);
        let runs = bench_both(
            round,
            [&bare, &roster],
            options,
            &["push", "--rounds", "20"],
        )?;
        cost.note(&runs, CPU)?;
        delay.note(&runs, "/latency_us/p99")?;
    }
    Ok([cost, delay])
}

/// One row of the table: the figures of both servers for each round.
struct Row {
    name: &'static str,
    unit: &'static str,
    /// The target for the ratio, if there is one.
    target: Option<f64>,
    pairs: Vec<[f64; 2]>,
    reply_bytes: [Option<f64>; 2],
}

impl Row {
    fn new(name: &'static str, unit: &'static str, target: Option<f64>) -> Self {
        Self {
            name,
            unit,
            target,
            pairs: Vec::new(),
            reply_bytes: [None; 2],
        }
    }

    /// Runs the workload against both servers and stores one figure.
    fn add(
        &mut self,
        servers: [&Server; 2],
        options: &Options,
        workload: &[&str],
        figure: &str,
    ) -> Result<()> {
        let runs = bench_both(self.pairs.len(), servers, options, workload)?;
        self.note(&runs, figure)
    }

    /// Stores one figure of two runs. `figure` is a JSON pointer.
    fn note(&mut self, runs: &[Value; 2], figure: &str) -> Result<()> {
        let read = |run: &Value| {
            run.pointer(figure)
                .and_then(Value::as_f64)
                .with_context(|| format!("no {figure} in {run}"))
        };
        self.pairs.push([read(&runs[0])?, read(&runs[1])?]);
        self.reply_bytes = [
            runs[0]["reply_bytes"].as_f64(),
            runs[1]["reply_bytes"].as_f64(),
        ];
        Ok(())
    }

    fn cells(&self) -> Vec<String> {
        let left = median(self.pairs.iter().map(|pair| pair[0]).collect());
        let right = median(self.pairs.iter().map(|pair| pair[1]).collect());
        let ratio = median(self.pairs.iter().map(|pair| pair[1] / pair[0]).collect());
        let mut cells = vec![
            self.name.to_owned(),
            self.unit.to_owned(),
            format!("{left:.1}"),
            format!("{right:.1}"),
            format!("{ratio:.2}"),
        ];

        if let Some(target) = self.target {
            let verdict = if ratio <= target { "met" } else { "missed" };
            cells.extend([format!("<= {target:.2}"), verdict.to_owned()]);
        } else {
            cells.extend([String::new(), String::new()]);
        }

        for bytes in self.reply_bytes {
            cells.push(bytes.map(|bytes| format!("{bytes:.0}")).unwrap_or_default());
        }
        cells
    }
}

/// Runs the workload against both servers. The order alternates, because the speed of a machine
/// changes over time.
fn bench_both(
    round: usize,
    servers: [&Server; 2],
    options: &Options,
    workload: &[&str],
) -> Result<[Value; 2]> {
    if round.is_multiple_of(2) {
        let bare = bench(servers[0], options, workload)?;
        Ok([bare, bench(servers[1], options, workload)?])
    } else {
        let roster = bench(servers[1], options, workload)?;
        Ok([bench(servers[0], options, workload)?, roster])
    }
}

fn bench(server: &Server, options: &Options, workload: &[&str]) -> Result<Value> {
    let arguments = format!(
        "{} --server {} --server-pid {}",
        workload.join(" "),
        server.address(),
        server.pid()
    );
    run_bench(options, &arguments)
}

/// Runs `roster bench` with arguments that are separated by spaces. Returns its first run.
fn run_bench(options: &Options, arguments: &str) -> Result<Value> {
    Ok(runs_of(bench_command(options, arguments))?[0].take())
}

/// The command `roster bench` with arguments that are separated by spaces.
fn bench_command(options: &Options, arguments: &str) -> Command {
    let mut command = Command::new(&options.roster);
    command.args(["bench", "--json"]).args(arguments.split(' '));
    command
}

/// Runs a command of `roster bench`, and returns the runs of its report. Fails if any of them had a
/// failure.
fn runs_of(mut command: Command) -> Result<Value> {
    let output = command.output().context("running roster bench")?;
    let [text, errors] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(
        output.status.success(),
        "{:?}: {text}\n{errors}",
        command.get_args()
    );
    let mut report: Value =
        serde_json::from_slice(&output.stdout).context("the report of roster bench")?;
    Ok(report["runs"].take())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_unstable_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => f64::NAN,
        odd if odd % 2 == 1 => values[middle],
        _ => f64::midpoint(values[middle - 1], values[middle]),
    }
}

fn table(left: &str, rows: &[Row]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header([
        "",
        "median of",
        left,
        "roster",
        "ratio",
        "target",
        "",
        &format!("reply B {left}"),
        "reply B roster",
    ]);
    table.add_rows(rows.iter().map(Row::cells));
    for column in table.column_iter_mut().skip(2) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    table
}
