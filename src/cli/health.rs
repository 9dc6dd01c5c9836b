//! The command `roster health`, for probes and scripts.

use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::bail;
use clap::Args;
use serde_json::json;

use crate::{ApiArgs, client};

/// Pause between two requests.
const PAUSE: Duration = Duration::from_millis(200);

/// Check whether a node is healthy. The exit code is 0 if it is.
#[derive(Args)]
pub(super) struct HealthArgs {
    /// Check whether the node is ready for clients, not only whether it responds.
    #[arg(long)]
    ready: bool,
    /// Repeat the check for up to this long until it succeeds.
    #[arg(long, default_value = "0s", value_parser = humantime::parse_duration, value_name = "DURATION")]
    wait: Duration,
    #[command(flatten)]
    target: ApiArgs,
}

/// Runs `roster health`: probes the node until it passes, and fails when `--wait` is over.
#[expect(clippy::disallowed_methods, reason = "the command waits in real time")]
pub(super) async fn run(args: HealthArgs) -> anyhow::Result<ExitCode> {
    let (path, well) = if args.ready {
        ("readiness", "ready")
    } else {
        ("liveness", "alive")
    };
    let until = Instant::now() + args.wait;
    loop {
        match client::probe(&args.target.server, path).await {
            Ok(true) => {
                return args.target.report(
                    &json!({well: true}),
                    &format!("{} is {well}", args.target.server),
                );
            }
            answer if Instant::now() >= until => match answer {
                Err(error) => return Err(error),
                Ok(_) => bail!("{} is not {well}", args.target.server),
            },
            _ => tokio::time::sleep(PAUSE).await,
        }
    }
}
