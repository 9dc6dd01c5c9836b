//! Prints messages of the commands.
//!
//! `println!` and `eprintln!` panic when the reader has closed the pipe, as in
//! `roster service list | head -1`. These functions do not. In the journal of systemd, they also
//! give each line its priority.

use std::{
    fmt,
    io::{self, Write},
};

use anyhow::Context;
use roster_platform::systemd::{Priority, stderr, stdout};

/// Writes a line to standard output. A closed pipe is not an error, but a full disk is.
pub fn print(line: fmt::Arguments<'_>) -> anyhow::Result<()> {
    match writeln!(stdout(), "{line}") {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(error).context("cannot write to standard output")
        }
        _ => Ok(()),
    }
}

/// Writes a line to standard error and ignores errors.
pub fn say(line: fmt::Arguments<'_>) {
    let _ = writeln!(stderr(Priority::Info), "{line}");
}

/// In a debug build, says that it is one, so that nobody measures it or runs it in production.
pub fn note_debug_build() {
    if cfg!(debug_assertions) {
        say(format_args!(
            "this is a debug build, which is slow; for real use and for measuring, build with --release"
        ));
    }
}

/// Like [`say`], for a warning.
pub fn warn(line: fmt::Arguments<'_>) {
    let _ = writeln!(stderr(Priority::Warning), "warning: {line}");
}

/// Like [`say`], for the error that ends the program, with its causes.
pub fn report_fatal(error: &anyhow::Error) {
    let _ = writeln!(stderr(Priority::Error), "roster: {error:#}");
}
