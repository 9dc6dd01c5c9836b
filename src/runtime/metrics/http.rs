//! Counts and times HTTP requests, by operation, API and class of status, and also by path, method
//! and status.
//!
//! A label combination appears after its first request. Clients cannot create new label values.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use metrics::Counter;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::metrics::{
    Meter, duration::DurationHistogram, names, text::PrometheusText, timer::Timer,
};

/// The classes of status codes. `none` means that there was no response.
const CLASSES: [&str; 5] = ["2xx", "3xx", "4xx", "5xx", "none"];
const NO_RESPONSE: usize = CLASSES.len() - 1;
/// Methods that are counted on their own.
const METHODS: [&str; 7] = ["GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS"];
/// The label for unknown paths and methods.
pub const UNKNOWN: &str = "UNKNOWN";

/// Path, method and status of a request. The status is 0 if there was no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Exchange {
    /// The path of the route, with the names of its parameters in braces.
    pub(super) path: &'static str,
    pub(super) method: &'static str,
    pub(super) status: u16,
}

/// The durations of the requests to all routes of a node.
#[derive(Default)]
pub(super) struct HttpDurations {
    /// For the metrics with the names of Nacos.
    pub(super) exchanges: Mutex<BTreeMap<Exchange, Timer>>,
    /// By operation and API. A route looks up its histogram only once, when it is built.
    histograms: Mutex<BTreeMap<(&'static str, &'static str), Arc<DurationHistogram>>>,
}

impl HttpDurations {
    /// Adds the histograms of the operations that have had requests.
    pub(super) fn render(&self, page: &mut PrometheusText) {
        page.begin(names::HTTP_REQUEST_DURATION);
        for ((operation, api), histogram) in self.histograms.lock().iter() {
            let labels = format!("operation=\"{operation}\",api=\"{api}\"");
            histogram.render(page, names::HTTP_REQUEST_DURATION, &labels);
        }
    }
}

/// Counts the requests to one operation at one path.
#[derive(Clone)]
pub struct HttpCounter(Arc<Series>);

struct Series {
    meter: Meter,
    operation: &'static str,
    api: &'static str,
    path: &'static str,
    classes: [OnceLock<Counter>; CLASSES.len()],
    histogram: Arc<DurationHistogram>,
    durations: Arc<HttpDurations>,
}

/// A request in progress. It is counted once when it is dropped: with its status, or without one if
/// there was no response.
pub struct RequestGuard<'a> {
    series: &'a Series,
    method: &'static str,
    since: Instant,
    status: u16,
}

impl HttpCounter {
    /// Creates the counter for one route. Routes of the same operation and API share their series.
    pub(super) fn new(
        meter: &Meter,
        operation: &'static str,
        api: &'static str,
        path: &'static str,
        durations: Arc<HttpDurations>,
    ) -> Self {
        let histogram = Arc::clone(
            durations
                .histograms
                .lock()
                .entry((operation, api))
                .or_default(),
        );
        Self(Arc::new(Series {
            meter: meter.clone(),
            operation,
            api,
            path,
            classes: Default::default(),
            histogram,
            durations,
        }))
    }

    /// Starts to measure a request with this HTTP method. The request is counted when the returned
    /// guard is dropped: without a status, unless `answered` was called.
    pub fn begin(&self, method: &str) -> RequestGuard<'_> {
        let method = METHODS
            .into_iter()
            .find(|known| *known == method)
            .unwrap_or(UNKNOWN);
        RequestGuard {
            series: &self.0,
            method,
            since: Instant::now(),
            status: 0,
        }
    }
}

/// The index in [`CLASSES`] of an HTTP status. Any status outside of 2xx to 5xx counts as no
/// response.
fn class_index(status: u16) -> usize {
    match status {
        200..600 => usize::from(status / 100 - 2),
        _ => NO_RESPONSE,
    }
}

impl RequestGuard<'_> {
    /// Counts the request with the HTTP status of its response, and records its duration.
    pub fn answered(mut self, status: u16) {
        self.status = status;
    }
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        let Series {
            meter,
            operation,
            api,
            path,
            classes,
            histogram,
            durations,
        } = self.series;

        let class = class_index(self.status);
        let counter = classes[class].get_or_init(|| {
            meter.counter(
                names::HTTP_REQUESTS,
                &[
                    ("operation", operation),
                    ("api", api),
                    ("status", CLASSES[class]),
                ],
            )
        });
        counter.increment(1);

        let now = Instant::now();
        let took = now.duration_since(self.since);
        histogram.record(took);

        let exchange = Exchange {
            path,
            method: self.method,
            status: self.status,
        };
        let mut exchanges = durations.exchanges.lock();
        exchanges
            .entry(exchange)
            .or_insert_with(|| Timer::new(now))
            .record(now, took);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn class(end: impl FnOnce(RequestGuard<'_>)) -> Vec<usize> {
        let counter = HttpCounter::new(&Meter::default(), "test", "v1", "/test", Arc::default());
        end(counter.begin("GET"));
        (0..CLASSES.len())
            .filter(|class| counter.0.classes[*class].get().is_some())
            .collect()
    }

    #[test]
    fn a_request_is_counted_once_by_its_status() {
        for (status, expected) in [
            (200, "2xx"),
            (301, "3xx"),
            (404, "4xx"),
            (501, "5xx"),
            (700, "none"),
        ] {
            let found = class(|request| request.answered(status));
            assert_eq!(
                found
                    .iter()
                    .map(|class| CLASSES[*class])
                    .collect::<Vec<_>>(),
                [expected],
                "{status}"
            );
        }
        assert_eq!(
            class(|request| drop::<RequestGuard<'_>>(request)),
            [NO_RESPONSE]
        );
    }

    #[test]
    fn unknown_methods_are_counted_together() {
        let durations = Arc::new(HttpDurations::default());
        let counter = HttpCounter::new(&Meter::default(), "test", "v1", "/test", durations.clone());
        for method in ["GET", "BREW", "get", "WHEN"] {
            counter.begin(method).answered(200);
        }
        let seen: Vec<_> = durations
            .exchanges
            .lock()
            .iter()
            .map(|(key, timer)| (key.method, timer.all().count))
            .collect();
        assert_eq!(seen, [("GET", 1), (UNKNOWN, 3)]);
    }

    #[test]
    fn the_routes_of_an_operation_share_one_histogram_for_each_api() {
        let durations = Arc::new(HttpDurations::default());
        let route =
            |api, path| HttpCounter::new(&Meter::default(), "test", api, path, durations.clone());
        route("v1", "/a").begin("GET").answered(200);
        route("v1", "/b").begin("POST").answered(404);
        route("v2", "/c").begin("GET").answered(200);
        let _never_requested = route("v3", "/d");

        let mut page = PrometheusText(String::new());
        durations.render(&mut page);
        let counts: Vec<&str> = page
            .0
            .lines()
            .filter_map(|line| line.strip_prefix("roster_http_request_duration_seconds_count"))
            .collect();
        assert_eq!(
            counts,
            [
                r#"{operation="test",api="v1"} 2"#,
                r#"{operation="test",api="v2"} 1"#
            ]
        );
    }
}
