//! Prints messages of the commands.
//!
//! `println!` and `eprintln!` panic when the reader has closed the pipe, as in
//! `roster service list | head -1`. These functions do not. In the journal of systemd, they also
//! give each line its priority.

use std::{
    fmt,
    io::{self, Write},
    sync::OnceLock,
};

use anyhow::Context;
use roster_platform::systemd::{Priority, stderr, stdout};

type Redirection = Box<dyn Fn(Priority, fmt::Arguments<'_>) + Send + Sync>;

/// Takes the lines for standard error, if it is set.
static REDIRECTION: OnceLock<Redirection> = OnceLock::new();

/// From now on, passes the lines for standard error to `write`, without their newline. A node sends
/// them through its log, which does not block. Only the first call has an effect.
pub fn redirect_stderr(write: impl Fn(Priority, fmt::Arguments<'_>) + Send + Sync + 'static) {
    REDIRECTION.get_or_init(|| Box::new(write));
}

fn write_to_stderr(priority: Priority, line: fmt::Arguments<'_>) {
    if let Some(write) = REDIRECTION.get() {
        write(priority, line);
    } else {
        let _ = writeln!(stderr(priority), "{line}");
    }
}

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
    write_to_stderr(Priority::Info, line);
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
    write_to_stderr(Priority::Warning, format_args!("warning: {line}"));
}

/// Like [`say`], for the error that ends the program, with its causes.
pub fn report_fatal(error: &anyhow::Error) {
    write_to_stderr(Priority::Error, format_args!("roster: {error:#}"));
}
