//! Moves connected clients between nodes.

use std::sync::Arc;

use compact_str::CompactString;
use roster_model::{ClientId, Now, moment};
use roster_runtime::connection::Connection;
use roster_wire::proto::operator::ConnectionsAnswer;
use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use super::prelude::*;

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, "/v2/core/loader/current", V2, &CURRENT),
    Route::nacos(Get, "/v2/core/loader/cluster", V2, &CLUSTER),
    Route::nacos(Get, "/v2/core/loader/reloadCurrent", V2, &RELOAD),
    Route::nacos(Get, "/v2/core/loader/reloadClient", V2, &RELOAD_ONE),
    Route::nacos(Get, "/v2/core/loader/smartReloadCluster", V2, &BALANCE),
    Route::nacos(Get, "/v3/admin/core/loader/current", V3, &CURRENT),
    Route::nacos(Get, "/v3/admin/core/loader/cluster", V3, &CLUSTER),
    Route::nacos(Post, "/v3/admin/core/loader/reloadCurrent", V3, &RELOAD),
    Route::nacos(Post, "/v3/admin/core/loader/reloadClient", V3, &RELOAD_ONE),
    Route::nacos(
        Post,
        "/v3/admin/core/loader/smartReloadCluster",
        V3,
        &BALANCE,
    ),
];

const TARGET: Param = Param::text(
    "redirectAddress",
    "127.0.0.1:8848",
    "The node that the clients shall connect to. Default: the clients choose.",
);

const CURRENT: Operation = Operation::new(OperationId::ListConnections, current);

const CLUSTER: Operation = Operation::new(OperationId::GetConnectionCounts, cluster);

const RELOAD: Operation = Operation::new(OperationId::LimitConnections, reload).params(&[
    Param::integer("count", "1000", "Number of clients that stay.").required(),
    TARGET,
]);

const RELOAD_ONE: Operation = Operation::new(OperationId::MoveConnection, reload_one).params(&[
    Param::text(
        "connectionId",
        "1756713600000_127.0.0.1_52100",
        "Id of the connection.",
    )
    .required(),
    TARGET,
]);

const BALANCE: Operation = Operation::new(OperationId::BalanceConnections, balance)
    .params(&[Param::number(
        "loaderFactor",
        "0.1",
        "How far a node may be above the average, as a share of the average.",
    )])
    .faults(&[503]);

/// Answers with the gRPC connections of this node.
fn current(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let list = ConnectionList {
        connections: call.api.connections.all(),
        now: call.api.connections.runtime().clock().now(),
    };
    let version = call.version;

    // A node may have too many connections to encode them on a worker.
    Ok(NextStep::wait(async move {
        let encoded = tokio::task::spawn_blocking(move || bare_in_v2(version, &list)).await;
        encoded.map_err(|error| NacosError::server_error(error.to_string()))
    }))
}

/// Connections as a JSON object, by their id. Only one of them is a `Value` at a time.
struct ConnectionList {
    connections: Vec<Arc<Connection>>,
    now: Now,
}

impl Serialize for ConnectionList {
    fn serialize<S: Serializer>(&self, out: S) -> Result<S::Ok, S::Error> {
        out.collect_map(self.connections.iter().filter_map(|connection| {
            Some((connection.id().to_string(), describe(connection, self.now)?))
        }))
    }
}

/// A connection in the form of Nacos, with what the node keeps of its set-up. `None` if it is
/// closed.
fn describe(connection: &Connection, now: Now) -> Option<Value> {
    let client = connection.attributes()?;
    let recipient = connection.recipient();
    let app = if client.app.is_empty() {
        "-"
    } else {
        client.app.as_str()
    };

    let app_labels = json!({"ClientVersion": client.agent, "AppName": app});
    let mut labels = json!({"source": "sdk", "AppName": app});
    if let Some(module) = connection.module() {
        labels["module"] = module.into();
    }

    let meta_info = json!({
        "connectionId": connection.id().to_string(),
        "connectType": "GRPC",
        "clientIp": recipient.address,
        "remoteIp": connection.peer().ip().to_canonical(),
        "remotePort": connection.peer().port(),
        "localPort": connection.local().port(),
        "version": client.agent,
        "appName": app,
        "createTime": moment(now.wall_time_of(connection.accepted())).replace('Z', ".000+00:00"),
        "lastActiveTime": now.wall_time_of(connection.last_message()),
        "tag": Some(&recipient.tag).filter(|tag| !tag.is_empty()),
        "labels": labels,
        "appLabels": app_labels,
        "sdkSource": true,
        "clusterSource": false,
    });
    Some(json!({
        "metaInfo": meta_info,
        "connected": true,
        "traced": false,
        "abilityTable": null,
        "labels": labels,
        "appLabels": app_labels,
    }))
}

/// Answers with `data`: as it is in the v2 API, and in the usual wrapper in v3.
fn bare_in_v2(version: ApiVersion, data: &impl Serialize) -> NacosAnswer {
    if version == V2 {
        NacosAnswer::bare(data)
    } else {
        NacosAnswer::of(data)
    }
}

/// The response to a successful request to move clients.
fn done(version: ApiVersion) -> NacosAnswer {
    if version == V2 {
        NacosAnswer::Text("success".into())
    } else {
        NacosAnswer::of(&Value::Null)
    }
}

/// Answers with the number of connections and the load of each node.
fn cluster(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let ops = call.api.ops.clone();
    let version = call.version;
    let members = 1 + ops.cluster().peers.len();
    Ok(NextStep::wait(async move {
        Ok(bare_in_v2(
            version,
            &summary(&ops.connection_counts().await, members),
        ))
    }))
}

/// The JSON with the connections and the load of each node that responded, and their totals.
/// `members` is the number of all nodes. Panics if `nodes` is empty.
fn summary(nodes: &[(CompactString, ConnectionsAnswer)], members: usize) -> Value {
    let mut details = Vec::new();
    for (address, node) in nodes {
        details.push(json!({
            "address": address,
            "sdkConCount": node.count,
            "conCount": node.count,
            "load": node.load,
            "cpu": node.cpu,
        }));
    }

    let counts: Vec<u64> = nodes.iter().map(|(_, node)| node.count).collect();
    let total: u64 = counts.iter().sum();
    let average = total / nodes.len() as u64;
    json!({
        "detail": details,
        "memberCount": members,
        "metricsCount": nodes.len(),
        "completed": members == nodes.len(),
        "max": counts.iter().max(),
        "min": counts.iter().min(),
        "avg": average,
        "threshold": (average as f64 * 1.1).to_string(),
        "total": total,
    })
}

/// Asks clients of this node to reconnect, so that `count` of them stay. They go to
/// `redirectAddress`, or to a node of their choice. Does not wait until they have moved.
fn reload(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let given = call.single("count", "Integer")?;
    let count = NacosError::parsed(given.trim())?;
    call.api.shed_connections(count, target(call)?.as_slice());
    Ok(done(call.version).into())
}

/// Asks the client with `connectionId` to reconnect to `redirectAddress`, or to a node of its
/// choice. Answers with success even if this node has no such connection.
fn reload_one(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let id = call.single("connectionId", "String")?;
    call.api
        .connections
        .reset(&ClientId::from(id), target(call)?);
    Ok(done(call.version).into())
}

/// Makes all nodes that are more than `loaderFactor` above the average number of connections ask
/// their surplus clients to move. Does not wait for the clients. Fails with status 503 if a node
/// that is not down is silent or not ready.
fn balance(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    // The maintainer SDK uses the second name.
    let factor = ["loaderFactor", "loaderFactorStr"]
        .into_iter()
        .find_map(|name| call.given(name));
    let factor = factor
        .map(NacosError::parsed::<f64>)
        .transpose()?
        .unwrap_or(0.1);
    let ops = call.api.ops.clone();
    let version = call.version;
    Ok(NextStep::wait(async move {
        ops.balance_connections(factor)
            .await
            .map_err(|error| NacosError::unavailable(error.to_string()))?;
        Ok(done(version))
    }))
}

/// Parses `redirectAddress` into the host and port of the node that clients shall connect to.
/// `None` if it is missing, and an error if it is not `host:port`.
fn target<'a>(call: &'a NacosCall<'_>) -> Result<Option<(&'a str, &'a str)>, NacosError> {
    let Some(given) = call.given("redirectAddress") else {
        return Ok(None);
    };
    let parts = given
        .rsplit_once(':')
        .filter(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok());
    let illegal = || NacosError::validation(format!("redirectAddress '{given}' is not host:port"));
    parts.map(Some).ok_or_else(illegal)
}
