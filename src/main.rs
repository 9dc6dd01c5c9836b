//! The program `roster`.

use std::process::ExitCode;

use clap::Parser;

/// Chosen by measurement (`docs/performance.md`).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    roster::cli::run(roster::cli::Cli::parse()).unwrap_or_else(|error| fail(&error))
}

/// Prints the error with its causes in one line.
fn fail(error: &anyhow::Error) -> ExitCode {
    roster::runtime::terminal::say(format_args!("roster: {error:#}"));
    ExitCode::FAILURE
}
