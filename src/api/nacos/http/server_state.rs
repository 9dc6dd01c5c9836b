//! State, liveness and readiness of the server, and texts for the console.

use roster_auth::AuthMode;
use roster_engine::serving::Clients;
use roster_schema::HealthState;
use serde_json::{Value, json};

use super::{members::host_and_port, prelude::*};

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, "/v1/console/server/state", V1, &STATE),
    Route::nacos(Get, "/v1/console/server/announcement", V1, &ANNOUNCEMENT),
    Route::nacos(Get, "/v1/console/server/guide", V1, &GUIDE),
    Route::nacos(Get, "/v1/console/health/liveness", V1, &LIVENESS),
    Route::nacos(Get, "/v1/console/health/readiness", V1, &READINESS),
    Route::nacos(Get, "/v1/cs/health", V1, &CONFIG_HEALTH),
    Route::nacos(Get, "/v2/console/health/liveness", V2, &LIVENESS),
    Route::nacos(Get, "/v2/console/health/readiness", V2, &READINESS),
    Route::nacos(Get, "/v3/admin/core/state", V3, &STATE),
    Route::nacos(Get, "/v3/admin/core/state/liveness", V3, &LIVENESS),
    Route::nacos(Get, "/v3/admin/core/state/readiness", V3, &READINESS),
    // The maintainer SDK uses this path.
    Route::nacos(Get, "/v3/admin/core/ops/readiness", V3, &READINESS),
    Route::nacos(Get, "/v3/console/server/state", V3, &CONSOLE_STATE),
    Route::nacos(Get, "/v3/console/server/announcement", V3, &ANNOUNCEMENT),
    Route::nacos(Get, "/v3/console/server/guide", V3, &GUIDE),
    Route::nacos(Get, "/v3/console/health/liveness", V3, &LIVENESS),
    Route::nacos(Get, "/v3/console/health/readiness", V3, &READINESS),
    Route::nacos(Get, "/v3/client/ai/capabilities", V3, &AI_CAPABILITIES),
];

/// Without this answer, Java 3.3.0 reports a network problem instead of a missing feature.
const AI_CAPABILITIES: Operation = Operation::new(OperationId::GetAiCapabilities, |_| {
    let capabilities =
        json!({"radV1": false, "mcp": true, "skill": false, "prompt": false, "agentSpec": false});
    Ok(NacosAnswer::json(
        &json!({"schemaVersion": 1, "capabilities": capabilities}),
    ))
});

const STATE: Operation = Operation::new(OperationId::GetServerState, |call| {
    Ok(NacosAnswer::json(&state(call)))
});

const CONSOLE_STATE: Operation = Operation {
    run: |call| Ok(NacosAnswer::bare(&state(call)).into()),
    ..STATE
};

const ANNOUNCEMENT: Operation = Operation::new(OperationId::GetAnnouncement, announcement)
    .params(&[Param::text("language", "en-US", "`en-US` or `zh-CN`.")]);

const GUIDE: Operation = Operation::new(OperationId::GetGuide, |call| {
    Ok(NacosAnswer::wrapped(call.version, &Value::Null))
});

const LIVENESS: Operation = Operation::new(OperationId::IsLive, |call| {
    if call.api.connections.runtime().is_live() {
        Ok(healthy_answer(call))
    } else {
        Err(NacosError::server_error(
            "the engine hangs; restart the node".to_owned(),
        ))
    }
})
.faults(&[500]);

const READINESS: Operation = Operation::new(OperationId::IsReady, |call| {
    Ok(match readiness(call)? {
        // The node stays ready, because it may be the last one.
        NextStep::Answer(answer) if call.api.policy().clients == Clients::PreferOthers => {
            NacosAnswer::Degraded(Box::new(answer)).into()
        }
        step => step,
    })
})
.faults(&[500]);
/// Start scripts wait for this text.
const CONFIG_HEALTH: Operation = Operation {
    run: |call| readiness(call).map(|_| NacosAnswer::Text("UP".into()).into()),
    ..READINESS
};

const LANGUAGES: [&str; 2] = ["zh-CN", "en-US"];
const TEXT: &str = "Roster serves the naming and config APIs of Nacos.";

impl ApiVersion {
    /// The Nacos version that this API version imitates. Clients and consoles choose their requests
    /// by it.
    pub(super) fn release(self) -> &'static str {
        match self {
            V1 | V2 => "2.5.1",
            V3 => "3.0.3",
        }
    }
}

/// The server state that Nacos consoles read: version, mode and whether authentication is on. All
/// values are strings. Those without a counterpart in Roster are the defaults of Nacos.
fn state(call: &NacosCall<'_>) -> Value {
    let cluster = call.api.cluster();
    let mode = if cluster.peers.is_empty() {
        "standalone"
    } else {
        "cluster"
    };
    let needs_login = (call.api.authorizer.mode() == AuthMode::On).to_string();
    let max_config_bytes = call.api.settings.max_config_bytes.to_string();

    json!({
        "version": call.version.release(),
        "standalone_mode": mode,
        "startup_mode": mode,
        // Null means that both naming and configs are served.
        "function_mode": null,
        "server_port": host_and_port(&cluster.address).1,
        "auth_enabled": needs_login,
        "auth_system_type": "nacos",
        "auth_admin_request": "false",
        "login_page_enabled": needs_login,
        "console_ui_enabled": "true",
        "datasource_platform": "",
        "plugin_datasource_log_enabled": "false",
        "config_retention_days": "30",
        "defaultClusterQuota": "100000",
        "defaultGroupQuota": "200",
        "defaultMaxAggrCount": "10000",
        "defaultMaxAggrSize": "1024",
        "defaultMaxSize": max_config_bytes,
        "isCapacityLimitCheck": "false",
        "isHealthCheck": "true",
        "isManageCapacity": "false",
        "maxContent": max_config_bytes,
        "maxHealthCheckFailCount": "12",
        "notifyConnectTimeout": "100",
        "notifySocketTimeout": "200",
    })
}

/// Answers with the fixed announcement for Nacos consoles, if the requested language is supported.
fn announcement(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let language = call.params.get("language").unwrap_or(LANGUAGES[0]);
    let text = if LANGUAGES.contains(&language) {
        json!(TEXT)
    } else {
        Value::Null
    };
    Ok(match call.version {
        V1 => NacosAnswer::rest(&text),
        V2 | V3 if text.is_null() => {
            let message = format!("Unsupported language: {language}");
            NacosAnswer::bare(&json!({"code": 30_000, "message": message, "data": null})).into()
        }
        V2 | V3 => NacosAnswer::json(&text),
    })
}

/// The response to a liveness or readiness probe that passes.
fn healthy_answer(call: &NacosCall<'_>) -> NextStep {
    match call.version {
        V1 => NacosAnswer::Text("OK".into()).into(),
        V2 | V3 => NacosAnswer::Done.into(),
    }
}

/// The readiness probe: succeeds if the node can take clients, and fails with status 500 otherwise.
fn readiness(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    if call.api.is_ready() {
        return Ok(healthy_answer(call));
    }
    // Anybody may ask, so the answer names only the kind of the cause.
    let status = call.api.group.status();
    let cause = status
        .problems
        .iter()
        .find(|problem| problem.stops_serving())
        .map(|problem| problem.kind().name());
    let cause = cause.or_else(|| match call.api.own_health() {
        HealthState::StoreFailed => Some("store-failed"),
        _ if !call.api.policy().blocked_ports.is_empty() => Some("port-blocked"),
        HealthState::CutOff => Some("cut-off"),
        HealthState::ReadReplica => Some("read-replica"),
        _ => None,
    });
    let hint = cause
        .map(|kind| format!(" ({kind}; `roster doctor` and the log say what to do)"))
        .unwrap_or_default();
    Err(NacosError::server_error(format!(
        "naming not in readiness{hint}"
    )))
}
