//! The operations below `/core/ops`: Raft commands, id generators and the log level.

use roster_cluster::raft::MemberChange;
use roster_model::HostPort;
use serde_json::{Value, json};

use super::{answer::rest, json_body, members::rest_fault, prelude::*};

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Post, "/v1/core/ops/raft", V1, &RAFT),
    Route::nacos(Get, "/v1/core/ops/idInfo", V1, &IDS),
    Route::nacos(Put, "/v1/core/ops/log", V1, &LOG),
    Route::nacos(Post, "/v2/core/ops/raft", V2, &RAFT),
    Route::nacos(Get, "/v2/core/ops/ids", V2, &IDS),
    Route::nacos(Put, "/v2/core/ops/log", V2, &LOG),
    Route::nacos(Post, "/v3/admin/core/ops/raft", V3, &RAFT),
    Route::nacos(Get, "/v3/admin/core/ops/ids", V3, &IDS),
    Route::nacos(Put, "/v3/admin/core/ops/log", V3, &LOG),
];

const RAFT: Operation = Operation::new(OperationId::CommandRaft, raft)
    .params(&[
        Param::text(
            "groupId",
            "naming_persistent_service_v2",
            "Ignored: there is only one Raft group.",
        ),
        Param::text(
            "command",
            "doSnapshot",
            "`doSnapshot` writes a snapshot on this node, `transferLeader` makes the node in \
             `value` the leader, and `removePeer` removes the node in `value`.",
        ),
        Param::text(
            "value",
            "127.0.0.1:8848",
            "Main address of a node, as in the list of nodes. Optional for `doSnapshot`.",
        ),
    ])
    .faults(&[503, 504]);

const IDS: Operation = Operation::new(OperationId::ListIdGenerators, ids);

const LOG: Operation = Operation::new(OperationId::SetLogLevel, log).params(&[
    Param::text("logName", "core", "`core`, or `roster` for all loggers.").required(),
    Param::text(
        "logLevel",
        "INFO",
        "`ERROR`, `WARN`, `INFO`, `DEBUG`, `TRACE` or `OFF`.",
    )
    .required(),
]);

/// The names of the Raft groups of Nacos. Here they all mean the same group.
pub(super) const GROUPS: [&str; 4] = [
    "naming_persistent_service",
    "naming_persistent_service_v2",
    "naming_instance_metadata",
    "naming_service_metadata",
];
/// Raft commands of Nacos that are not supported.
const DISABLED: [&str; 3] = ["resetRaftCluster", "removePeers", "changePeers"];

/// Runs a Raft command of Nacos: `doSnapshot`, `transferLeader` or `removePeer`. Other commands are
/// refused.
fn raft(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let body = json_body::read(call)?;
    let text = |name| json_body::text(call, body.as_ref(), name);
    let group = text("groupId").filter(|group| !group.is_empty());
    let command = text("command");
    if body.is_none() && command.is_none() {
        return Err(json_body::missing());
    }
    let command = command.unwrap_or_default();
    // The v1 and v2 APIs report an error in the body, with status 200.
    let refused = |why: String| match call.version {
        V1 | V2 => Ok(rest_fault(500, &why)),
        V3 => Err(NacosError::validation(why)),
    };
    let is_no_text = |name: &&str| {
        let given = body.as_ref().and_then(|body| body.get(name));
        given.is_some_and(|given| !given.is_string() && !given.is_null())
    };
    if let Some(name) = RAFT.params.iter().map(|param| param.name).find(is_no_text) {
        return refused(format!("{name} must be a text"));
    }
    if let Some(group) = group.filter(|group| !GROUPS.contains(group)) {
        return refused(format!("not this raft group : {group}"));
    }
    let member = || -> Result<String, NacosError> {
        let given = text("value").unwrap_or_default().trim().parse::<HostPort>();
        let given = given.map_err(|why| {
            NacosError::validation(format!("value is to be the main address of a node: {why}"))
        })?;
        Ok(given.to_string())
    };
    // A snapshot changes no member.
    let change = match command {
        "doSnapshot" => {
            let this = call.api.cluster().address.clone();
            if text("value").is_some_and(|value| !value.trim().is_empty()) {
                let asked = member()?;
                if asked != this {
                    return refused(format!(
                        "{this} makes no snapshot on {asked}; send the command to {asked} itself"
                    ));
                }
            }
            None
        }
        "transferLeader" => Some(MemberChange::Transfer(Some(member()?))),
        "removePeer" => Some(MemberChange::Remove(member()?)),
        disabled if DISABLED.contains(&disabled) => {
            let text = format!(
                "{disabled} is not supported; use `roster cluster join` and `roster cluster \
                 remove`"
            );
            return Err(NacosError::disabled(&text));
        }
        unknown => return refused(format!("Not support command : {unknown}")),
    };
    let consensus = call.api.group.clone();
    let version = call.version;
    Ok(NextStep::wait(async move {
        match change {
            None => consensus.snapshot().await?,
            Some(change) => consensus.change_members(change).await.map(drop)?,
        }
        Ok(if version == V3 {
            NacosAnswer::of(&Value::Null)
        } else {
            NacosAnswer::bare(&rest(&Value::Null))
        })
    }))
}

/// Answers the request for Nacos' id generators with an empty list, for compatibility.
fn ids(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    Ok(match call.version {
        V1 => NacosAnswer::rest(&json!({})),
        V2 => NacosAnswer::rest(&json!([])),
        V3 => NacosAnswer::json(&json!([])),
    })
}

/// Sets the level of a logger on this node, from a JSON body or from parameters. An unknown logger
/// or level changes nothing, but the request still succeeds.
fn log(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let body = json_body::read(call)?;
    let text = |name| json_body::text(call, body.as_ref(), name).filter(|text| !text.is_empty());
    let logger = text("logName").ok_or_else(|| NacosError::lacking("logName"))?;
    let level = text("logLevel").ok_or_else(|| NacosError::lacking("logLevel"))?;
    call.api.set_log_level(logger, level);
    Ok(match call.version {
        V1 => NacosAnswer::Text("200".into()).into(),
        V2 => NacosAnswer::rest(&Value::Null),
        V3 => NacosAnswer::json(&Value::Null),
    })
}
