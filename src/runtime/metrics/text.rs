//! The text format of Prometheus, for the metrics that do not go through the recorder.

use std::fmt::Write;

use tokio::time::Instant;

use crate::metrics::timer::Timer;

/// Text in the format of Prometheus.
pub(super) struct PrometheusText(pub(super) String);

impl PrometheusText {
    /// Writes the `HELP` and `TYPE` lines of a metric, which must come before its samples.
    pub(super) fn metric(&mut self, name: &str, kind: &str, help: &str) {
        self.write(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
    }

    /// Adds a sample. The labels need no escaping, because clients cannot choose their values.
    pub(super) fn sample(&mut self, name: &str, labels: &str, value: f64) {
        if labels.is_empty() {
            self.write(format_args!("{name} {value}\n"));
        } else {
            self.write(format_args!("{name}{{{labels}}} {value}\n"));
        }
    }

    fn write(&mut self, text: std::fmt::Arguments<'_>) {
        self.0.write_fmt(text).expect("a String takes all");
    }

    /// Adds timers in the form of Micrometer: a summary, and the longest duration of the last
    /// minutes as another metric.
    pub(super) fn timers(&mut self, name: &str, help: &str, mut timers: Vec<(String, Timer)>) {
        self.metric(name, "summary", help);
        for (labels, timer) in &timers {
            self.sample(&format!("{name}_count"), labels, timer.all().count as f64);
            self.sample(
                &format!("{name}_sum"),
                labels,
                timer.all().total.as_secs_f64(),
            );
        }
        let name = format!("{name}_max");
        let now = Instant::now();
        self.metric(&name, "gauge", "The longest of the last one to two minutes");
        for (labels, timer) in &mut timers {
            self.sample(&name, labels, timer.lately(now).longest.as_secs_f64());
        }
    }
}
