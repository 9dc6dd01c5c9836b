//! The command line of `roster chaos`.

use std::{path::PathBuf, time::Duration};

use clap::{
    ValueEnum,
    builder::{PossibleValue, PossibleValuesParser, TypedValueParser},
};
use roster_net::tls::ClientTlsArgs;

use crate::{deployed::ServerAddress, fault::FaultKind, promise::Timing, schedule::ScheduledFault};

/// The longest `--duration`. The records of a run stay in memory.
const LONGEST_RUN: Duration = Duration::from_secs(24 * 3_600);

/// Kill nodes while clients use a cluster, and check that nothing is lost or late
#[derive(clap::Args)]
pub struct ChaosArgs {
    /// Faults to inject, separated by commas [default: kill a follower, the leader, a majority and
    /// all nodes, one fault at a time; with --stop: a follower, the leader and a rolling restart]
    #[arg(long, value_delimiter = ',', value_parser = fault_parser())]
    pub(crate) faults: Vec<FaultChoice>,
    /// How long to inject faults, each at least once, or how long to watch --server [default: each
    /// fault once; 2 minutes for --faults in a local cluster, and for watching]
    #[arg(long, value_parser = parse_duration)]
    pub(crate) duration: Option<Duration>,
    /// Seed of the faults. The same seed gives the same faults in the same order
    #[arg(long, default_value_t = 1)]
    pub(crate) seed: u64,
    /// Directory for report.html, report.json, and the logs of a failed run
    #[arg(long, value_name = "DIR")]
    pub(crate) report: Option<PathBuf>,
    /// Print one JSON object instead of tables
    #[arg(long)]
    pub(crate) json: bool,

    /// Number of local nodes that vote
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(3..=7))]
    pub(crate) nodes: u16,
    /// Number of additional nodes that do not vote. Their numbers follow those of the voters
    #[arg(long, default_value_t = 0, conflicts_with = "previous")]
    #[arg(value_parser = clap::value_parser!(u16).range(0..=8))]
    pub(crate) non_voters: u16,
    /// Inject only these faults, each as FAULT:NODE@TIME, such as cut-off:3@0s,pause:1@2.5s. A
    /// failed run prints its schedule
    #[arg(long, value_delimiter = ',', conflicts_with_all = ["faults", "duration"])]
    pub(crate) schedule: Vec<ScheduledFault>,
    /// Start the nodes with this binary of an earlier release, and upgrade them and roll them back.
    /// At the end all are upgraded
    #[arg(long, value_name = "BINARY")]
    pub(crate) previous: Option<PathBuf>,
    /// Stop all nodes for each upgrade and rollback, because the two releases cannot form a cluster
    #[arg(long, requires = "previous")]
    pub(crate) all_at_once: bool,

    // Unlike other commands, this one ignores ROSTER_SERVER: nobody must test a cluster by
    // accident.
    /// Test a running cluster instead of a local one: the main addresses of all its nodes,
    /// separated by commas. https://HOST:PORT uses TLS, and ROSTER_LOGIN has the credentials.
    /// Without --stop nothing is broken: you kill the nodes, and the command reports what it
    /// notices
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    #[arg(conflicts_with_all = ["nodes", "non_voters", "schedule", "previous"])]
    pub(crate) server: Vec<ServerAddress>,
    /// Shell command that stops a node of --server. {host} and {port} stand for its address, and
    /// {number} and {index} for its position in the list, counted from 1 and from 0
    #[arg(long, value_name = "COMMAND", requires_all = ["server", "start"])]
    pub(crate) stop: Option<String>,
    /// Shell command that starts a node again and returns, or `true` if a supervisor does that
    #[arg(long, value_name = "COMMAND", requires = "stop")]
    pub(crate) start: Option<String>,
    /// Judge only loss and recovery, send far fewer requests, and wait five times as long for the
    /// nodes. For debug builds, and emulated or very busy machines
    #[arg(long)]
    ignore_deadlines: bool,
    /// The prefix of the Nacos HTTP API at --server
    #[arg(
        long,
        value_name = "PATH",
        default_value = "/nacos",
        requires = "server"
    )]
    pub(crate) context_path: String,
    #[command(flatten)]
    pub(crate) tls: ClientTlsArgs,
}

/// A value of `--faults`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FaultChoice {
    All,
    One(FaultKind),
}

impl ChaosArgs {
    pub(crate) fn timing(&self) -> Timing {
        if self.ignore_deadlines {
            Timing::Ignored
        } else {
            Timing::Judged
        }
    }

    /// The kinds of faults that `--faults` or `--schedule` name, each once.
    pub(crate) fn named_faults(&self) -> Vec<FaultKind> {
        let mut kinds: Vec<FaultKind> = self
            .schedule
            .iter()
            .map(|scheduled| scheduled.fault.kind)
            .collect();
        for choice in &self.faults {
            if let FaultChoice::One(kind) = choice {
                kinds.push(*kind);
            }
        }
        kinds.sort_unstable();
        kinds.dedup();
        kinds
    }

    /// `--duration` for a run that has no natural end.
    pub(crate) fn duration_or_default(&self) -> Duration {
        self.duration.unwrap_or(Duration::from_secs(120))
    }
}

fn fault_parser() -> impl TypedValueParser<Value = FaultChoice> {
    let mut values = vec![PossibleValue::new("all").help(
        "All faults that work on this machine, several at once. \
         The long ones need a --duration of 5m",
    )];
    values.extend(
        FaultKind::value_variants()
            .iter()
            .filter_map(FaultKind::to_possible_value),
    );

    PossibleValuesParser::new(values).map(|name| match FaultKind::from_str(&name, false) {
        Ok(kind) => FaultChoice::One(kind),
        Err(_) => FaultChoice::All,
    })
}

fn parse_duration(text: &str) -> anyhow::Result<Duration> {
    let duration = humantime::parse_duration(text)?;
    anyhow::ensure!(duration <= LONGEST_RUN, "a run lasts at most a day");
    Ok(duration)
}
