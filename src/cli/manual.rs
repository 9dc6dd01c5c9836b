//! The commands `roster completions` and `roster manual`. Both are generated from the help texts.

use std::{fs, path::Path, process::ExitCode};

use anyhow::Context;
use clap::Command;
pub use clap_complete::Shell;
use roster_process::terminal::print;

/// Prints the completion script for `program`, which is the root of all commands.
pub fn completions(mut program: Command, shell: Shell) -> anyhow::Result<ExitCode> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, "roster", &mut script);
    print(format_args!("{}", String::from_utf8_lossy(&script)))?;
    Ok(ExitCode::SUCCESS)
}

/// Writes a man page for `program` and for each of its commands into `dir`.
pub fn pages(program: Command, dir: &Path) -> anyhow::Result<ExitCode> {
    let written = fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(program, dir));
    written.with_context(|| format!("cannot write to {}", dir.display()))?;
    Ok(ExitCode::SUCCESS)
}
