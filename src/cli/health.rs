//! The command `roster health`, for probes and scripts.

use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::anyhow;
use clap::Args;
use roster_process::terminal::report_fatal;
use serde_json::json;

use crate::{ApiArgs, client};

/// Pause between two requests.
const PAUSE: Duration = Duration::from_millis(200);

/// Check whether a node is alive. The exit code is 0 if it is, and otherwise 1. If --server has
/// several nodes, all of them must be. A node without a quorum is alive too: `roster cluster
/// status` shows whether the cluster works.
#[derive(Args)]
pub(super) struct HealthArgs {
    /// Check whether the node is ready for clients, not only whether it responds.
    #[arg(long)]
    ready: bool,
    /// Repeat the check until it succeeds.
    #[arg(long)]
    wait: bool,
    /// How long --wait waits.
    #[arg(
        long,
        default_value = "60s",
        requires = "wait",
        value_name = "DURATION"
    )]
    #[arg(value_parser = humantime::parse_duration)]
    timeout: Duration,
    #[command(flatten)]
    target: ApiArgs,
}

/// Runs `roster health`: probes each node, with `--wait` until it passes or the time is over.
#[expect(clippy::disallowed_methods, reason = "the command waits in real time")]
pub(super) async fn run(args: HealthArgs) -> anyhow::Result<ExitCode> {
    let probe = if args.ready { "readiness" } else { "liveness" };
    let state = if args.ready { "ready" } else { "alive" };

    let began = Instant::now();
    let mut lines = Vec::new();
    for server in args.target.server.each() {
        loop {
            let failure = match client::probe(&server, probe).await {
                Ok(true) => break,
                Ok(false) => anyhow!("{server} is not {state}"),
                Err(error) => error,
            };
            if !args.wait || began.elapsed() >= args.timeout {
                // Whatever the cause, the answer is no. Docker allows a health check only 0 and 1.
                report_fatal(&failure);
                if args.target.json {
                    args.target.report(&json!({state: false}), "")?;
                }
                return Ok(ExitCode::FAILURE);
            }
            tokio::time::sleep(PAUSE).await;
        }
        lines.push(format!("{server} is {state}"));
    }

    args.target.report(&json!({state: true}), &lines.join("\n"))
}
