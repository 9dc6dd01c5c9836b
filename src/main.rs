//! The program `roster`.

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};
use roster::cli::Cli;

/// Chosen by measurement (decision 51).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    // `make release` names the commit. Only this file reads it, so a new commit does not compile the library again.
    let commit = option_env!("BUILD_COMMIT").unwrap_or("development build");
    let version: &str = format!("{} ({commit})", env!("CARGO_PKG_VERSION")).leak();
    let cli =
        Cli::from_arg_matches(&Cli::command().version(version).get_matches()).unwrap_or_else(|error| error.exit());
    roster::cli::run(cli).unwrap_or_else(|error| fail(&error))
}

/// Prints the error with its causes in one line.
fn fail(error: &anyhow::Error) -> ExitCode {
    roster::runtime::terminal::say(format_args!("roster: {error:#}"));
    ExitCode::FAILURE
}
