//! The operations below `/ns/operator` and `/ns/ops`: statistics and the log level.

use roster_engine::node::Stats;
use roster_runtime::metrics::MachineUsage;
use serde_json::json;

use super::{guard, prelude::*};

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, "/v1/ns/operator/metrics", V1, &METRICS),
    Route::nacos(Get, "/v1/ns/ops/metrics", V1, &METRICS),
    Route::nacos(Get, "/v2/ns/operator/metrics", V2, &METRICS),
    Route::nacos(Get, "/v2/ns/ops/metrics", V2, &METRICS),
    Route::nacos(Get, "/v3/admin/ns/ops/metrics", V3, &METRICS),
    Route::nacos(Get, "/v1/ns/operator/push/state", V1, &PUSHES),
    Route::nacos(Get, "/v1/ns/ops/push/state", V1, &PUSHES),
    Route::nacos(Put, "/v1/ns/operator/log", V1, &LOG),
    Route::nacos(Put, "/v1/ns/ops/log", V1, &LOG),
    Route::nacos(Put, "/v2/ns/operator/log", V2, &LOG),
    Route::nacos(Put, "/v2/ns/ops/log", V2, &LOG),
    Route::nacos(Put, "/v3/admin/ns/ops/log", V3, &LOG),
];

const METRICS: Operation =
    Operation::new(OperationId::GetMetrics, metrics).params(&[Param::boolean(
        "onlyStatus",
        "true",
        "Return only the status.",
    )]);

const PUSHES: Operation = Operation::new(OperationId::GetPushState, pushes).params(&[
    Param::boolean(
        "detail",
        "true",
        "Also return how long acknowledgements took.",
    ),
    Param::boolean("reset", "false", "Ignored: the numbers are never reset."),
]);

const LOG: Operation = Operation::new(OperationId::SetLogLevel, log).params(&[
    Param::text(
        "logName",
        "naming-main",
        "`naming-main`, or `roster` for all loggers.",
    )
    .required(),
    Param::text(
        "logLevel",
        "INFO",
        "`ERROR`, `WARN`, `INFO`, `DEBUG`, `TRACE` or `OFF`.",
    )
    .required(),
]);

/// Answers with the server status. With `onlyStatus=false` it adds the numbers of services,
/// instances and clients.
fn metrics(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    // The flag is on by default.
    let only_status = call.given("onlyStatus").is_none() || call.read_flag("onlyStatus")?;
    let status = guard::status(&call.api.switches(), call.api.policy().clients).name();
    if only_status {
        return Ok(NacosAnswer::json(&json!({"status": status})));
    }

    let Stats { size, copies, .. } = call.api.connections.runtime().stats();
    let http_clients = size.clients - size.connected_clients - size.persistent_clients;
    let mut body = json!({
        "status": status,
        "serviceCount": size.services,
        "instanceCount": size.instances,
        "subscribeCount": size.subscribers,
        "clientCount": size.clients,
        "connectionBasedClientCount": size.connected_clients,
        "ephemeralIpPortClientCount": http_clients,
        "persistentIpPortClientCount": size.persistent_clients,
    });

    // The node does not count its own clients separately. It knows their number only if it has no
    // copies from other nodes.
    let owns_all_clients = copies == 0;
    if owns_all_clients {
        body["responsibleClientCount"] = size.clients.into();
        if call.version == V1 {
            body["responsibleInstanceCount"] = size.instances.into();
        }
    }

    if call.version != V3 {
        let MachineUsage { cpu, load, memory } = call.api.metrics.usage();
        body["cpu"] = cpu.into();
        body["load"] = load.into();
        body["mem"] = memory.into();
    }
    Ok(NacosAnswer::json(&body))
}

/// Answers with how many pushes this node has sent and how many were acknowledged, optionally with
/// their delays.
fn pushes(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let pushes = call.api.connections.runtime().stats().pushes;
    let ratio = match pushes.sent {
        0 => 0.0,
        sent => pushes.acked as f64 / sent as f64,
    };
    let mut body = json!({
        "succeed": pushes.acked,
        "total": pushes.sent,
        "ratio": ratio,
        "reset": false,
    });

    if call.read_flag("detail")? {
        // Null before the first ack.
        let average = pushes.acked_millis.checked_div(pushes.acked);
        body["detail"] = json!({"avgPushCost": average, "maxPushCost": pushes.slowest_ack});
    }
    Ok(NacosAnswer::json(&body))
}

/// Sets the level of a logger on this node. An unknown logger or level changes nothing, but the
/// response is still `ok`.
fn log(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let logger = call.single("logName", "String")?;
    let level = call.single("logLevel", "String")?;
    call.api.set_log_level(logger, level);
    Ok(NacosAnswer::Done.into())
}
