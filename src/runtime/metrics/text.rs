//! The text format of Prometheus, for the metrics that do not go through the recorder.

use std::fmt::Write;

use tokio::time::Instant;

use crate::metrics::{names, timer::Timer};

/// A gauge whose series come and go. The recorder could not drop a series that has ended, and could
/// not show different ones to different scrapers.
pub struct GaugeText {
    name: &'static str,
    page: PrometheusText,
}

impl GaugeText {
    /// Begins one of the gauges in [`names`].
    pub fn new(name: &'static str) -> Self {
        let mut page = PrometheusText(String::new());
        page.begin(name);
        Self { name, page }
    }

    /// Adds a series. The values of its labels may be any text.
    pub fn sample(&mut self, labels: &[(&str, &str)], value: usize) {
        self.sample_ratio(labels, value as f64);
    }

    /// The same for a value with a fraction.
    pub fn sample_ratio(&mut self, labels: &[(&str, &str)], value: f64) {
        let mut pairs = Vec::new();
        for (label, text) in labels {
            let escaped = text
                .replace('\\', r"\\")
                .replace('"', "\\\"")
                .replace('\n', r"\n");
            pairs.push(format!("{label}=\"{escaped}\""));
        }
        self.page.sample(self.name, &pairs.join(","), value);
    }

    /// The gauge in the text format of Prometheus.
    pub fn into_text(self) -> String {
        self.page.0
    }
}

/// Text in the format of Prometheus.
pub(super) struct PrometheusText(pub(super) String);

impl PrometheusText {
    /// Writes the `HELP` and `TYPE` lines of a metric, which must come before its samples.
    pub(super) fn metric(&mut self, name: &str, kind: &str, help: &str) {
        self.write(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
    }

    /// Writes the `HELP` and `TYPE` lines of one of the metrics in [`names`].
    pub(super) fn begin(&mut self, name: &str) {
        if let Some(metric) = names::ALL.iter().find(|metric| metric.name == name) {
            self.metric(name, metric.kind.into(), metric.help);
        }
    }

    /// Adds a sample. The caller must have escaped the label values that clients can choose.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_end_its_label_or_its_line() {
        let mut gauge = GaugeText::new(names::LOSSES);
        gauge.sample(&[("service", "a\\\"} 1\nb")], 2);

        let text = gauge.into_text();
        let lines: Vec<&str> = text.lines().skip(2).collect();
        assert_eq!(
            lines,
            [r#"roster_services_with_losses{service="a\\\"} 1\nb"} 2"#]
        );
    }
}
