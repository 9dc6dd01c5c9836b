//! Replaces `roster bench` in builds without the feature `load`, and says how to get it.

use std::{ffi::OsString, process::ExitCode};

use anyhow::bail;
use clap::Args;

/// Accepts any arguments.
#[derive(Args)]
#[command(disable_help_flag = true)]
pub struct IgnoredArgs {
    #[arg(hide = true, trailing_var_arg = true, allow_hyphen_values = true)]
    _arguments: Vec<OsString>,
}

/// Always fails, with the command that builds the load generator.
pub async fn run(_: IgnoredArgs) -> anyhow::Result<ExitCode> {
    bail!("this build has no load generator; use `cargo run --release --features load -- bench`")
}
