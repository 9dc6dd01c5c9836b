//! The command `roster health`, for probes and scripts.

use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::anyhow;
use clap::Args;
use serde_json::json;

use crate::{ApiArgs, client};

/// Pause between two requests.
const PAUSE: Duration = Duration::from_millis(200);

/// Check whether a node is healthy. The exit code is 0 if it is. If --server has several nodes,
/// all of them must be.
#[derive(Args)]
pub(super) struct HealthArgs {
    /// Check whether the node is ready for clients, not only whether it responds.
    #[arg(long)]
    ready: bool,
    /// Repeat the check for up to this long until it succeeds.
    #[arg(
        long,
        default_value = "0s",
        value_parser = humantime::parse_duration,
        value_name = "DURATION"
    )]
    wait: Duration,
    #[command(flatten)]
    target: ApiArgs,
}

/// Runs `roster health`: probes each node until it passes, and fails when `--wait` is over.
#[expect(clippy::disallowed_methods, reason = "the command waits in real time")]
pub(super) async fn run(args: HealthArgs) -> anyhow::Result<ExitCode> {
    let probe = if args.ready { "readiness" } else { "liveness" };
    let state = if args.ready { "ready" } else { "alive" };

    let deadline = Instant::now() + args.wait;
    let mut lines = Vec::new();
    for server in args.target.server.each() {
        loop {
            let failure = match client::probe(&server, probe).await {
                Ok(true) => break,
                Ok(false) => anyhow!("{server} is not {state}"),
                Err(error) => error,
            };
            if Instant::now() >= deadline {
                return Err(failure);
            }
            tokio::time::sleep(PAUSE).await;
        }
        lines.push(format!("{server} is {state}"));
    }

    args.target.report(&json!({state: true}), &lines.join("\n"))
}
