//! Shows a run while it lasts, on standard error: a line for each event, and on a terminal a bar
//! below the lines.

use std::{fmt, time::Duration};

use indicatif::{ProgressBar, ProgressStyle};
use roster_process::terminal::say;

use crate::journal::RunSample;

pub(crate) struct ProgressDisplay(ProgressBar);

impl ProgressDisplay {
    pub(crate) fn new(planned: Duration) -> Self {
        let style = ProgressStyle::with_template("{pos:>5} s  [{bar:30}] of about {len} s, {msg}")
            .expect("the template is valid")
            .progress_chars("## ");
        Self(ProgressBar::new(planned.as_secs()).with_style(style))
    }

    /// Prints a permanent line with its time, above the bar.
    pub(crate) fn line(&self, seconds: f64, text: fmt::Arguments<'_>) {
        self.0
            .suspend(|| say(format_args!("{seconds:>5.0} s  {text}")));
    }

    /// Redraws the bar. It is never full while the run goes on.
    pub(crate) fn update(&self, sample: &RunSample) {
        let seconds = sample.at as u64;
        if self.0.length().is_some_and(|planned| planned <= seconds) {
            self.0.set_length(seconds + 5);
        }
        self.0.set_position(seconds);
        self.0.set_message(format!("ready nodes: {}", sample.ready));
    }

    /// Corrects the planned time, once it is known how much remains.
    pub(crate) fn set_remaining(&self, remaining: Duration) {
        self.0.set_length(self.0.position() + remaining.as_secs());
    }

    /// Erases the bar, so that other output can follow.
    pub(crate) fn clear(&self) {
        self.0.finish_and_clear();
    }
}
