//! The metrics of this node with the names of a Nacos server, for dashboards and alerts that were
//! made for Nacos.
//!
//! Only metrics with the same meaning are included. They are rendered here and not through the
//! recorder, so `/metrics` does not contain them.

use roster_engine::node::Stats;
use tokio::time::Instant;

use crate::metrics::{Metrics, http::Exchange, text::PrometheusText};

/// Renders the metrics that a Nacos server also has, under their Nacos names and in the text format
/// of Prometheus, so that dashboards made for Nacos work. `leads` says whether this node is the
/// Raft leader.
pub fn render(metrics: &Metrics, stats: &Stats, connections: usize, leads: bool) -> String {
    let mut page = PrometheusText(String::new());
    page.metric("nacos_monitor", "gauge", "Numbers by module and name");
    for (module, name, value) in monitor(metrics, stats, connections, leads) {
        page.sample(
            "nacos_monitor",
            &format!("module=\"{module}\",name=\"{name}\""),
            value,
        );
    }

    let http = metrics
        .http_durations
        .exchanges
        .lock()
        .iter()
        .map(|(exchange, timer)| (http_labels(exchange), *timer))
        .collect();
    page.timers(
        "http_server_requests_seconds",
        "HTTP requests by path below the context path",
        http,
    );

    let grpc = metrics
        .calls
        .lock()
        .iter()
        .map(|((class, code), timer)| (grpc_labels(class, *code), *timer))
        .collect();
    page.timers(
        "grpc_server_requests_seconds",
        "Unary gRPC requests by class",
        grpc,
    );

    let usage = metrics.usage();
    page.metric(
        "system_cpu_usage",
        "gauge",
        "Share of the processors in use, 0 to 1",
    );
    page.sample("system_cpu_usage", "", usage.cpu);
    page.metric(
        "system_load_average_1m",
        "gauge",
        "Tasks that ran or waited to, on average of a minute",
    );
    page.sample("system_load_average_1m", "", usage.load);
    page.0
}

/// The samples of the gauge `nacos_monitor`: the labels `module` and `name`, and the value.
fn monitor(
    metrics: &Metrics,
    stats: &Stats,
    connections: usize,
    leads: bool,
) -> [(&'static str, &'static str, f64); 12] {
    let size = stats.size;
    let pushes = stats.pushes;
    let failed = pushes.rejected + pushes.timed_out + pushes.oversized;

    // Nacos uses -1 if there were no pushes lately.
    let mut average_millis = -1.0;
    let mut longest_millis = -1.0;
    let acked = metrics.pushes.lock().lately(Instant::now());
    if acked.count > 0 {
        average_millis = acked.total.as_secs_f64() / acked.count as f64 * 1_000.0;
        longest_millis = acked.longest.as_secs_f64() * 1_000.0;
    }

    [
        ("naming", "serviceCount", size.services as f64),
        ("naming", "ipCount", size.instances as f64),
        ("naming", "subscriberCount", size.subscribers as f64),
        ("naming", "totalPush", pushes.sent as f64),
        ("naming", "failedPush", failed as f64),
        ("naming", "emptyPush", pushes.empty as f64),
        ("naming", "avgPushCost", average_millis),
        ("naming", "maxPushCost", longest_millis),
        (
            "naming",
            "pushPendingTaskCount",
            stats.pending_pushes as f64,
        ),
        ("naming", "leaderStatus", f64::from(u8::from(leads))),
        ("core", "longConnection", connections as f64),
        ("config", "configCount", stats.configs as f64),
    ]
}

/// The Prometheus labels that a Nacos server gives HTTP requests with this path, method and status.
fn http_labels(exchange: &Exchange) -> String {
    let Exchange {
        path,
        method,
        status,
    } = exchange;
    let (status_label, outcome) = match status {
        // The request ended without a response.
        0 => ("UNKNOWN".to_owned(), "UNKNOWN"),
        200..300 => (status.to_string(), "SUCCESS"),
        300..400 => (status.to_string(), "REDIRECTION"),
        400..500 => (status.to_string(), "CLIENT_ERROR"),
        500..600 => (status.to_string(), "SERVER_ERROR"),
        _ => (status.to_string(), "UNKNOWN"),
    };
    let path = if ["", "/"].contains(path) {
        "root"
    } else {
        path
    };

    format!(
        "exception=\"None\",method=\"{method}\",outcome=\"{outcome}\",status=\"{status_label}\",\
         uri=\"{path}\""
    )
}

/// The Prometheus labels that a Nacos server gives gRPC requests of this type and error code. Code
/// 0 is success.
fn grpc_labels(class: &str, code: i32) -> String {
    let success = code == 0;
    format!("errorCode=\"{code}\",requestClass=\"{class}\",success=\"{success}\"")
}
