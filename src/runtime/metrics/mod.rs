//! Metrics in the format of Prometheus.
//!
//! Each node has its own [`Meter`]. The core only counts in plain numbers, which are read when the
//! metrics are requested. Clients cannot create new label values there. The gauges that name
//! namespaces and services are written anew for each scrape, with [`GaugeText`].

#[cfg(target_os = "linux")]
mod cgroup;
mod cluster;
mod duration;
mod http;
mod machine;
mod meter;
mod nacos;
pub mod names;
mod text;
mod timer;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

pub use http::{HttpCounter, RequestGuard, UNKNOWN};
pub use machine::{MachineUsage, resident_bytes};
pub use meter::Meter;
pub use metrics::{Counter, Gauge, Histogram};
pub use nacos::render as render_as_nacos;
use parking_lot::Mutex;
use roster_engine::{membership::Cluster, node::Stats, registry::Change};
use roster_wire::RequestType;
use strum::VariantNames as _;
pub use text::GaugeText;
use tokio::time::Instant;

use crate::{
    memory::MemoryLimit,
    metrics::{
        duration::DurationHistogram, http::HttpDurations, machine::Machine, text::PrometheusText,
        timer::Timer,
    },
    write_queue::QueueKind,
};

/// The result of a unary request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestResult {
    /// Successful.
    Ok,
    /// An error in the response type of the request.
    Rejected,
    /// An `ErrorResponse`.
    Error,
}

/// The meter of a node, with the metrics that are updated at each request.
pub struct Metrics {
    meter: Meter,
    push_delay: Histogram,
    /// In the order of [`TYPES`], followed by the series for all other types.
    requests: Vec<GrpcSeries>,
    machine: Machine,
    http_durations: Arc<HttpDurations>,
    /// Durations of unary requests, by type and error code.
    calls: Mutex<BTreeMap<(&'static str, i32), Timer>>,
    /// Delays of pushes.
    pushes: Mutex<Timer>,
}

/// The metrics of one type of unary gRPC request.
struct GrpcSeries {
    kind: &'static str,
    /// In the order of [`RequestResult`].
    results: [Counter; 3],
    durations: DurationHistogram,
}

impl GrpcSeries {
    fn new(meter: &Meter, kind: &'static str) -> Self {
        let results = ["ok", "rejected", "error"].map(|result| {
            meter.counter(names::GRPC_REQUESTS, &[("type", kind), ("result", result)])
        });
        Self {
            kind,
            results,
            durations: DurationHistogram::default(),
        }
    }
}

/// Request types with their own metrics. All others are counted as `other`, because clients choose
/// their names.
const TYPES: [RequestType; 19] = [
    RequestType::ServerCheck,
    RequestType::HealthCheck,
    RequestType::Instance,
    RequestType::BatchInstance,
    RequestType::PersistentInstance,
    RequestType::ServiceQuery,
    RequestType::ServiceList,
    RequestType::SubscribeService,
    RequestType::ConfigQuery,
    RequestType::ConfigPublish,
    RequestType::ConfigRemove,
    RequestType::ConfigBatchListen,
    RequestType::QueryMcpServer,
    RequestType::ReleaseMcpServer,
    RequestType::McpServerEndpoint,
    RequestType::QueryAgentCard,
    RequestType::ReleaseAgentCard,
    RequestType::AgentEndpoint,
    RequestType::BatchAgentEndpoint,
];

impl Metrics {
    /// Registers the series that exist from the start of a node.
    pub fn new(meter: &Meter) -> Arc<Self> {
        const NO_ERROR_CODE: i32 = 0;
        meter
            .gauge(names::BUILD_INFO, &[("version", env!("CARGO_PKG_VERSION"))])
            .set(1.0);

        let mut requests = Vec::new();
        let mut request_timers = BTreeMap::new();
        for kind in TYPES {
            requests.push(GrpcSeries::new(meter, kind.name()));
            // Each timer exists before its first request. Otherwise a dashboard that adds up gRPC
            // and HTTP requests would show nothing.
            request_timers.insert((kind.name(), NO_ERROR_CODE), Timer::new(Instant::now()));
        }
        requests.push(GrpcSeries::new(meter, "other"));

        // These counters start at zero, or Prometheus would not see their first increase.
        for &output in QueueKind::VARIANTS {
            meter
                .counter(names::DROPPED_ENTRIES, &[("output", output)])
                .increment(0);
        }

        Arc::new(Self {
            meter: meter.clone(),
            push_delay: meter.histogram(names::PUSH_DELAY),
            requests,
            machine: Machine::new(),
            http_durations: Arc::default(),
            calls: Mutex::new(request_timers),
            pushes: Mutex::new(Timer::new(Instant::now())),
        })
    }

    /// Counts a unary gRPC request by its type and outcome, and records its duration from `since`
    /// until now. `kind` is `None` for an unknown type. `code` is the error code of the response,
    /// or 0.
    pub fn request(
        &self,
        kind: Option<RequestType>,
        outcome: RequestResult,
        code: i32,
        since: Instant,
    ) {
        let now = Instant::now();
        let took = now.duration_since(since);

        let row = TYPES
            .iter()
            .position(|known| Some(*known) == kind)
            .unwrap_or(TYPES.len());
        let series = &self.requests[row];
        series.results[outcome as usize].increment(1);
        series.durations.record(took);

        let class = kind.map_or(UNKNOWN, RequestType::name);
        let mut calls = self.calls.lock();
        calls
            .entry((class, code))
            .or_insert_with(|| Timer::new(now))
            .record(now, took);
    }

    /// The counter for requests to an operation in one API. `path` is the path of the route without
    /// the context path, with the names of its parameters in braces. Creating a counter allocates,
    /// so keep it for all requests.
    pub fn http(
        &self,
        operation: &'static str,
        api: &'static str,
        path: &'static str,
    ) -> HttpCounter {
        HttpCounter::new(
            &self.meter,
            operation,
            api,
            path,
            self.http_durations.clone(),
        )
    }

    /// Records the time from a change to the ack of a subscriber.
    pub fn push_delay(&self, millis: u64) {
        self.push_delay.record(millis as f64 / 1_000.0);
        self.pushes
            .lock()
            .record(Instant::now(), Duration::from_millis(millis));
    }

    /// The count, sum and maximum of the push delays since the last call. Resets these, but not the
    /// Prometheus metrics.
    pub fn take_push_delays(&self) -> timer::Sum {
        self.pushes.lock().take()
    }

    /// Reads the machine's CPU use, load and memory use from `/proc`. The CPU use is the average
    /// since the last call by any caller.
    pub fn usage(&self) -> MachineUsage {
        self.machine.usage()
    }

    /// Copies the given numbers of the node into the recorder, and returns its metrics in the text
    /// format of Prometheus.
    pub fn render(&self, stats: &Stats, cluster: &Cluster, connections: usize) -> String {
        publish(&self.meter, stats, connections);
        cluster::publish(&self.meter, stats, cluster);
        let mut page = PrometheusText(without_removed_peers(&self.meter.render()));

        // The counters of the recorder have no fractions.
        page.begin(names::LOCK_HELD);
        page.sample(names::LOCK_HELD, "", stats.total_hold.as_secs_f64());

        page.begin(names::GRPC_REQUEST_DURATION);
        for series in &self.requests {
            let labels = format!("type=\"{}\"", series.kind);
            series
                .durations
                .render(&mut page, names::GRPC_REQUEST_DURATION, &labels);
        }
        self.http_durations.render(&mut page);
        page.0
    }

    /// Reads the memory limit of this process's cgroup. `None` without a limit.
    pub fn memory_limit(&self) -> Option<MemoryLimit> {
        self.machine.memory_limit()
    }

    /// The metrics of the process and of its memory limit, in the text format of Prometheus.
    /// `state_bytes` is the size of the persistent data.
    ///
    /// They bypass the recorder, whose counters have no fractions, and which would go on showing a
    /// limit that was lifted.
    pub fn render_process(&self, state_bytes: u64) -> String {
        let mut values = BTreeMap::from_iter(machine::process_metrics());
        if let Some(memory) = self.memory_limit() {
            values.insert(names::MEMORY_LIMIT, memory.limit as f64);
            values.insert(names::WORKING_SET, memory.working_set as f64);
            values.insert(names::MEMORY_REQUIRED, memory.required(state_bytes) as f64);
        }

        let mut page = PrometheusText(String::new());
        for metric in names::ALL {
            if let Some(value) = values.get(metric.name) {
                page.metric(metric.name, metric.kind.into(), metric.help);
                page.sample(metric.name, "", *value);
            }
        }
        page.0
    }

    /// When the TLS certificates of this node expire, as times since 1970, for `roster doctor`.
    /// Each comes with the name of its listener: `clients` or `nodes`. Renders all metrics to read
    /// these values. Empty without TLS.
    pub fn certificate_expiries(&self) -> Vec<(&'static str, Duration)> {
        let page = self.meter.render();
        let expiry = |listener: &'static str| {
            let start = format!(
                "{}{{listener=\"{listener}\"}} ",
                names::CERTIFICATE_EXPIRATION
            );
            let value = page
                .lines()
                .find_map(|line| line.strip_prefix(&start))?
                .parse()
                .ok()?;
            Some((listener, Duration::try_from_secs_f64(value).ok()?))
        };
        ["clients", "nodes"]
            .into_iter()
            .filter_map(expiry)
            .collect()
    }

    /// Folds the recorded samples into their histograms. Call this every few seconds, or the
    /// samples use more and more memory.
    pub fn upkeep(&self) {
        self.meter.upkeep();
    }
}

/// Leaves out the links to removed members, whose value is NaN. The recorder cannot drop a series,
/// and non-voters may come and go with ever new addresses.
fn without_removed_peers(page: &str) -> String {
    page.split_inclusive('\n')
        .filter(|line| !(line.starts_with(names::PEER_CONNECTED) && line.ends_with(" NaN\n")))
        .collect()
}

/// Copies the engine's numbers about the registry, pushes and health into the metrics recorder,
/// before a scrape.
fn publish(meter: &Meter, stats: &Stats, connections: usize) {
    let size = stats.size;
    let gauges = [
        (names::CONNECTIONS, connections),
        (names::CLIENTS, size.clients),
        (names::CONFIG_BYTES, stats.config_bytes),
        (names::LISTENERS, size.listeners),
        (names::LIST_CACHE_BYTES, size.list_cache_bytes),
        (names::PUSH_PENDING, stats.pending_pushes),
        (names::HEARTBEAT_INSTANCES, stats.health.beating),
        (names::PROBED, stats.probes.instances),
        (names::LARGE_LISTS, stats.pushes.large_lists),
    ];
    for (name, value) in gauges {
        meter.gauge(name, &[]).set(value as f64);
    }
    meter
        .gauge(names::LOCK_HOLD_MAX, &[])
        .set(stats.longest_hold);

    for (kind, value) in Change::VARIANTS.iter().copied().zip(stats.changes) {
        meter
            .counter(names::CHANGES, &[("change", kind)])
            .absolute(value);
    }
    publish_pushes(meter, stats);
    publish_health(meter, stats);
}

/// Publishes how many pushes were sent, and how many ended with each result.
fn publish_pushes(meter: &Meter, stats: &Stats) {
    let pushes = stats.pushes;
    meter.counter(names::PUSHES_SENT, &[]).absolute(pushes.sent);

    let results = [
        ("acked", pushes.acked),
        ("rejected", pushes.rejected),
        ("timed-out", pushes.timed_out),
        ("unchanged", pushes.unchanged),
        ("oversized", pushes.oversized),
    ];
    for (result, value) in results {
        meter
            .counter(names::PUSHES, &[("result", result)])
            .absolute(value);
    }
}

/// Publishes the results of probes, and how often probes and missed heartbeats changed an instance.
fn publish_health(meter: &Meter, stats: &Stats) {
    let probes = stats.probes;
    let results = [
        ("passed", probes.passed),
        ("failed", probes.failed),
        ("unknown", probes.unknown),
        ("lost", probes.lost),
        ("skipped", probes.skipped),
    ];
    for (result, value) in results {
        meter
            .counter(names::PROBES, &[("result", result)])
            .absolute(value);
    }

    for (to, value) in [
        ("unhealthy", probes.unhealthy),
        ("healthy", probes.recovered),
    ] {
        meter
            .counter(names::PROBE_CHANGES, &[("to", to)])
            .absolute(value);
    }

    for (to, value) in [
        ("unhealthy", stats.health.unhealthy),
        ("removed", stats.health.removed),
    ] {
        meter.counter(names::EXPIRED, &[("to", to)]).absolute(value);
    }
}
