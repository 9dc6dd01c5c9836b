//! Prints messages of the commands.
//!
//! `println!` and `eprintln!` panic when the reader has closed the pipe, as in
//! `roster service list | head -1`. These functions do not.

use std::{
    fmt,
    io::{self, Write},
};

use anyhow::Context;

/// Writes a line to standard output. A closed pipe is not an error, but a full disk is.
pub fn print(line: fmt::Arguments<'_>) -> anyhow::Result<()> {
    match writeln!(io::stdout(), "{line}") {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(error).context("cannot write to standard output")
        }
        _ => Ok(()),
    }
}

/// Writes a line to standard error and ignores errors.
pub fn say(line: fmt::Arguments<'_>) {
    let _ = writeln!(io::stderr(), "{line}");
}
