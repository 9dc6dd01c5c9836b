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
/// rejected.
fn raft(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let body = json_body::read(call)?;
    let body = body.as_ref();
    let command = json_body::text(call, body, "command");
    if body.is_none() && command.is_none() {
        return Err(json_body::missing());
    }
    if let Err(why) = check_raft_params(call, body) {
        return reject_command(call, why);
    }

    let value = json_body::text(call, body, "value")
        .unwrap_or_default()
        .trim();
    let change = match command.unwrap_or_default() {
        "doSnapshot" => return make_snapshot(call, value),
        "transferLeader" => MemberChange::Transfer(Some(parse_member(value)?)),
        "removePeer" => MemberChange::Remove(parse_member(value)?),
        disabled if DISABLED.contains(&disabled) => {
            let text = format!(
                "{disabled} is not supported; use `roster cluster add` and `roster cluster \
                 remove`"
            );
            return Err(NacosError::disabled(&text));
        }
        unknown => return reject_command(call, format!("Not support command : {unknown}")),
    };

    let request = call.context.audit_member_change(&change);
    let consensus = call.api.group.clone();
    let version = call.version;
    Ok(NextStep::wait(async move {
        consensus.change_members(change, request).await?;
        Ok(command_done(version))
    }))
}

/// Checks that the parameters of a Raft command are texts, and that its group is one of Nacos.
fn check_raft_params(call: &NacosCall<'_>, body: Option<&Value>) -> Result<(), String> {
    for Param { name, .. } in RAFT.params {
        let value = body.and_then(|body| body.get(*name));
        if !matches!(value, None | Some(Value::Null | Value::String(_))) {
            return Err(format!("{name} must be a text"));
        }
    }

    let group = json_body::text(call, body, "groupId").unwrap_or_default();
    if !group.is_empty() && !GROUPS.contains(&group) {
        return Err(format!("not this raft group : {group}"));
    }
    Ok(())
}

/// The command `doSnapshot`. `member` must be this node, or empty.
fn make_snapshot(call: &NacosCall<'_>, member: &str) -> Result<NextStep, NacosError> {
    if !member.is_empty() {
        let own = call.api.cluster().address.clone();
        let member = parse_member(member)?;
        if member != own {
            let why =
                format!("{own} makes no snapshot on {member}; send the command to {member} itself");
            return reject_command(call, why);
        }
    }

    let consensus = call.api.group.clone();
    let version = call.version;
    Ok(NextStep::wait(async move {
        consensus.snapshot().await?;
        Ok(command_done(version))
    }))
}

/// Parses the main address of the node that a Raft command names.
fn parse_member(value: &str) -> Result<String, NacosError> {
    match value.parse::<HostPort>() {
        Ok(address) => Ok(address.to_string()),
        Err(why) => Err(NacosError::validation(format!(
            "value is to be the main address of a node: {why}"
        ))),
    }
}

/// Rejects a Raft command. The v1 and v2 APIs report that in the body, with status 200.
fn reject_command(call: &NacosCall<'_>, why: String) -> Result<NextStep, NacosError> {
    match call.version {
        V1 | V2 => Ok(rest_fault(500, &why)),
        V3 => Err(NacosError::validation(why)),
    }
}

/// The answer to a Raft command that has succeeded.
fn command_done(version: ApiVersion) -> NacosAnswer {
    match version {
        V1 | V2 => NacosAnswer::bare(&rest(&Value::Null)),
        V3 => NacosAnswer::of(&Value::Null),
    }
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
    let logger = text("logName").ok_or_else(|| NacosError::missing_named("logName"))?;
    let level = text("logLevel").ok_or_else(|| NacosError::missing_named("logLevel"))?;
    call.api.set_log_level(logger, level);
    Ok(match call.version {
        V1 => NacosAnswer::Text("200".into()).into(),
        V2 => NacosAnswer::rest(&Value::Null),
        V3 => NacosAnswer::json(&Value::Null),
    })
}
