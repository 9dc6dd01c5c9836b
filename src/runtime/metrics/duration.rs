//! Histograms of the durations of requests.
//!
//! The histograms of the recorder store each sample until the next upkeep, and allocate for that.
//! These only increment two numbers, so they are cheap enough for each request.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use crate::metrics::text::PrometheusText;

/// The upper bounds of the buckets, in seconds. A request that is answered from memory takes less
/// than a millisecond, and SDKs give up after 3 s.
const BOUNDS: [f64; 11] = [
    0.0001, 0.00025, 0.001, 0.0025, 0.01, 0.025, 0.1, 0.25, 1.0, 2.5, 10.0,
];

/// Counts durations in fixed buckets.
#[derive(Default)]
pub(super) struct DurationHistogram {
    /// One count for each of the [`BOUNDS`], and one for longer durations. A duration is counted
    /// only in the first bucket that fits.
    counts: [AtomicU64; BOUNDS.len() + 1],
    /// Nanoseconds would overflow within weeks on a node with thousands of long polls.
    total_micros: AtomicU64,
}

impl DurationHistogram {
    pub(super) fn record(&self, took: Duration) {
        let seconds = took.as_secs_f64();
        let bucket = BOUNDS.partition_point(|bound| *bound < seconds);
        self.counts[bucket].fetch_add(1, Relaxed);
        self.total_micros
            .fetch_add(took.as_micros() as u64, Relaxed);
    }

    /// Adds the series of this histogram to the metric `name`. `labels` must not be empty. A
    /// histogram without durations adds nothing, because most operations are never requested.
    pub(super) fn render(&self, page: &mut PrometheusText, name: &str, labels: &str) {
        // Each count is read once, so that the series agree while requests go on.
        let counts = self.counts.each_ref().map(|count| count.load(Relaxed));
        let total_count: u64 = counts.iter().sum();
        if total_count == 0 {
            return;
        }

        let bucket_name = format!("{name}_bucket");
        let mut cumulative = 0;
        for (bound, count) in BOUNDS.iter().zip(counts) {
            cumulative += count;
            let bucket_labels = format!("{labels},le=\"{bound}\"");
            page.sample(&bucket_name, &bucket_labels, cumulative as f64);
        }
        let unbounded_labels = format!("{labels},le=\"+Inf\"");
        page.sample(&bucket_name, &unbounded_labels, total_count as f64);

        let seconds = self.total_micros.load(Relaxed) as f64 / 1e6;
        page.sample(&format!("{name}_sum"), labels, seconds);
        page.sample(&format!("{name}_count"), labels, total_count as f64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rendered(millis: &[u64]) -> String {
        let histogram = DurationHistogram::default();
        for took in millis {
            histogram.record(Duration::from_millis(*took));
        }

        let mut page = PrometheusText(String::new());
        histogram.render(&mut page, "took", r#"a="b""#);
        page.0
    }

    #[test]
    fn a_bucket_counts_all_durations_up_to_its_bound() {
        let expected = [
            r#"took_bucket{a="b",le="0.0001"} 1"#,
            r#"took_bucket{a="b",le="0.00025"} 1"#,
            r#"took_bucket{a="b",le="0.001"} 1"#,
            r#"took_bucket{a="b",le="0.0025"} 1"#,
            r#"took_bucket{a="b",le="0.01"} 1"#,
            r#"took_bucket{a="b",le="0.025"} 1"#,
            r#"took_bucket{a="b",le="0.1"} 1"#,
            r#"took_bucket{a="b",le="0.25"} 1"#,
            r#"took_bucket{a="b",le="1"} 3"#,
            r#"took_bucket{a="b",le="2.5"} 4"#,
            r#"took_bucket{a="b",le="10"} 4"#,
            r#"took_bucket{a="b",le="+Inf"} 5"#,
            r#"took_sum{a="b"} 32.5"#,
            r#"took_count{a="b"} 5"#,
        ];

        let page = rendered(&[0, 499, 1_000, 1_001, 30_000]);
        assert_eq!(Vec::from_iter(page.lines()), expected);
    }

    #[test]
    fn a_histogram_without_durations_has_no_series() {
        assert_eq!(rendered(&[]), "");
    }
}
