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

/// Check whether a node is alive or ready.
///
/// The exit code is 0 if every node in --server is, and 1 otherwise. A node without a quorum is
/// still alive: use `roster status` to check the cluster.
#[derive(Args)]
pub(super) struct HealthArgs {
    /// Check readiness instead of liveness.
    #[arg(long)]
    ready: bool,
    /// Retry until the check succeeds.
    #[arg(long)]
    wait: bool,
    /// Timeout for --wait.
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
