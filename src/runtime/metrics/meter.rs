//! The registry of one node's metrics.
//!
//! The macros of the crate `metrics` use a recorder that is global to the process, so nodes that
//! run in one process would share their values. Roster installs no such recorder.

use std::{fmt, sync::Arc};

use metrics::{Counter, Gauge, Histogram, Key, Label, Level, Metadata, Recorder};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusRecorder};

use crate::metrics::names::{self, MetricKind};

/// Buckets for the push delay, in seconds. A push usually takes milliseconds, and a retried one
/// takes seconds.
const PUSH_DELAY_BUCKETS: [f64; 14] = [
    0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0, 30.0,
];

/// Buckets for the delay of health checks, in seconds. A node that has time begins them within
/// milliseconds.
const PROBE_DELAY_BUCKETS: [f64; 7] = [0.002, 0.01, 0.05, 0.1, 0.5, 1.0, 2.5];

/// Buckets for the duration of proposals, in seconds. SDKs give up after 3 s.
const PROPOSAL_BUCKETS: [f64; 11] = [
    0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.5,
];

/// The Prometheus recorder ignores this.
const METADATA: Metadata<'static> = Metadata::new("roster", Level::INFO, None);

/// The names and values of the labels of a series.
type Labels<'a> = &'a [(&'static str, &'a str)];

/// Creates and renders the series of one node. Clones share the series.
///
/// Looking up a series allocates, so a hot path keeps its handle.
#[derive(Clone)]
pub struct Meter(Arc<PrometheusRecorder>);

impl Default for Meter {
    fn default() -> Self {
        let histograms: [(&str, &[f64]); 3] = [
            (names::PUSH_DELAY, &PUSH_DELAY_BUCKETS),
            (names::PROBE_DELAY, &PROBE_DELAY_BUCKETS),
            (names::RAFT_PROPOSAL_DURATION, &PROPOSAL_BUCKETS),
        ];
        let mut builder = PrometheusBuilder::new();
        for (name, buckets) in histograms {
            builder = builder
                .set_buckets_for_metric(Matcher::Full(name.into()), buckets)
                .expect("each histogram has buckets");
        }

        let recorder = builder.build_recorder();
        for metric in names::ALL {
            let (name, help) = (metric.name.into(), metric.help.into());
            match metric.kind {
                MetricKind::Counter => recorder.describe_counter(name, None, help),
                MetricKind::Gauge => recorder.describe_gauge(name, None, help),
                MetricKind::Histogram => recorder.describe_histogram(name, None, help),
            }
        }
        Self(Arc::new(recorder))
    }
}

impl fmt::Debug for Meter {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Meter").finish_non_exhaustive()
    }
}

impl Meter {
    /// The counter with this name and these labels. A new one starts at zero.
    pub fn counter(&self, name: &'static str, labels: Labels<'_>) -> Counter {
        self.0.register_counter(&key(name, labels), &METADATA)
    }

    /// The gauge with this name and these labels. A new one starts at zero.
    pub fn gauge(&self, name: &'static str, labels: Labels<'_>) -> Gauge {
        self.0.register_gauge(&key(name, labels), &METADATA)
    }

    /// The histogram with this name.
    pub fn histogram(&self, name: &'static str) -> Histogram {
        self.0.register_histogram(&key(name, &[]), &METADATA)
    }

    /// All series, in the text format of Prometheus.
    pub(super) fn render(&self) -> String {
        self.0.handle().render()
    }

    /// Folds the recorded samples into their histograms.
    pub(super) fn upkeep(&self) {
        self.0.handle().run_upkeep();
    }
}

fn key(name: &'static str, labels: Labels<'_>) -> Key {
    let labels: Vec<Label> = labels
        .iter()
        .map(|&(label, value)| Label::new(label, value.to_owned()))
        .collect();
    Key::from_parts(name, labels)
}
