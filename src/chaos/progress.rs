//! Shows a run while it lasts, on standard error: a line for each fault, and on a terminal a bar
//! below the lines.

use std::{
    fmt,
    io::{self, IsTerminal, Write},
    time::Duration,
};

use roster_process::terminal::say;

use super::journal::RunSample;

const WIDTH: usize = 30;
/// Moves to the start of the line and erases it.
const ERASE: &str = "\r\x1b[K";

pub(crate) struct ProgressDisplay {
    planned: Duration,
    /// [`ERASE`] on a terminal. None elsewhere.
    erase: Option<&'static str>,
}

impl ProgressDisplay {
    pub(crate) fn new(planned: Duration) -> Self {
        Self {
            planned,
            erase: io::stderr().is_terminal().then_some(ERASE),
        }
    }

    /// Prints a permanent line with its time, in place of the progress bar.
    pub(crate) fn line(&self, seconds: f64, text: fmt::Arguments<'_>) {
        say(format_args!(
            "{}{seconds:>5.0} s  {text}",
            self.erase.unwrap_or_default()
        ));
    }

    /// Redraws the progress bar with the time and the number of ready nodes.
    pub(crate) fn bar(&self, RunSample { at, ready, .. }: &RunSample) {
        // The last repairs and the checks come after the planned time.
        let done = ((at / self.planned.as_secs_f64() * WIDTH as f64) as usize).min(WIDTH - 1);
        self.replace_bar(format_args!(
            "{at:>5.0} s  [{:<WIDTH$}] {ready} nodes ready",
            "#".repeat(done)
        ));
    }

    /// Erases the progress bar, so that other output can follow.
    pub(crate) fn clear(&self) {
        self.replace_bar(format_args!(""));
    }

    /// Overwrites the current line of the terminal. Does nothing if standard error is no terminal.
    fn replace_bar(&self, text: fmt::Arguments<'_>) {
        if let Some(erase) = self.erase {
            // The run goes on if nobody watches.
            let _ = write!(io::stderr(), "{erase}{text}");
        }
    }
}
