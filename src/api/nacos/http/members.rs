//! Lists the nodes of the cluster.

use compact_str::CompactString;
use roster_cluster::raft::Status;
use roster_engine::node::MemberDetail;
use roster_model::{Millis, limits::MEDIUM_BODY_BYTES};
use roster_schema::{ClusterHealth, HealthState, NodeHealth};
use serde_json::{Map, Value, json};

use super::{core_ops::GROUPS, json_body, prelude::*};

pub(super) const ROUTES: &[Route] = &[
    Route::nacos(Get, "/v1/core/cluster/self", V1, &SELF),
    Route::nacos(Get, "/v1/core/cluster/nodes", V1, &SEARCH),
    Route::nacos(Get, "/v1/core/cluster/simple/nodes", V1, &ADDRESSES),
    Route::nacos(Get, "/v1/core/cluster/health", V1, &HEALTH),
    Route::nacos(Post, "/v1/core/cluster/switch/lookup", V1, &LOOKUP),
    Route::nacos(Post, "/v1/core/cluster/server/leave", V1, &LEAVE),
    Route::nacos(Get, "/v2/core/cluster/node/self", V2, &SELF),
    Route::nacos(Get, "/v2/core/cluster/node/self/health", V2, &HEALTH),
    Route::nacos(Get, "/v2/core/cluster/node/list", V2, &LIST),
    Route {
        body_bytes: MEDIUM_BODY_BYTES,
        ..Route::nacos(Put, "/v2/core/cluster/node/list", V2, &UPDATE)
    },
    Route::nacos(Put, "/v2/core/cluster/lookup", V2, &LOOKUP),
    Route::nacos(Delete, "/v2/core/cluster/nodes", V2, &LEAVE),
    Route::nacos(Get, "/v3/admin/core/cluster/node/self", V3, &SELF),
    Route::nacos(Get, "/v3/admin/core/cluster/node/self/health", V3, &HEALTH),
    Route::nacos(Get, "/v3/admin/core/cluster/node/list", V3, &LIST),
    Route {
        body_bytes: MEDIUM_BODY_BYTES,
        ..Route::nacos(Put, "/v3/admin/core/cluster/node/list", V3, &UPDATE)
    },
    Route::nacos(Put, "/v3/admin/core/cluster/lookup", V3, &LOOKUP),
    Route::nacos(Get, "/v3/console/core/cluster/nodes", V3, &SEARCH),
];

const SELF: Operation = Operation::new(OperationId::GetNode, this);

const HEALTH: Operation = Operation::new(OperationId::GetNodeState, health);

const SEARCH: Operation = Operation::new(OperationId::ListNodes, search).params(&[Param::text(
    "keyword",
    "127.0.0.1",
    "Only nodes whose address contains this.",
)]);

const LIST: Operation = Operation::new(OperationId::ListNodes, list).params(&[
    Param::text(
        "address",
        "127.0.0.1",
        "Only nodes whose address starts with this.",
    ),
    Param::text("state", "UP", "Only nodes in this state."),
]);

const ADDRESSES: Operation = Operation::new(OperationId::ListNodeAddresses, addresses);

const NODES: Param = Param::json(
    "nodes",
    "[{\"ip\":\"127.0.0.1\",\"port\":8848}]",
    "Array of nodes.",
)
.required();

const UPDATE: Operation = Operation::new(OperationId::UpdateNodes, update).params(&[NODES]);

const LOOKUP: Operation = Operation::new(OperationId::SetLookup, lookup).params(&[Param::text(
    "type",
    "file",
    "`file` or `address-server`.",
)
.required()]);

const LEAVE: Operation = Operation::new(OperationId::LeaveCluster, leave);

/// The states of nodes in Nacos.
const STATES: [&str; 5] = ["STARTING", "UP", "SUSPICIOUS", "DOWN", "ISOLATION"];

/// A node of the cluster, as operators see it.
#[derive(Debug, PartialEq, Eq)]
struct NacosMember {
    address: CompactString,
    state: &'static str,
    /// When this node last heard from it; 0 for never.
    refreshed: Millis,
}

impl NacosCall<'_> {
    /// The wall-clock time, in milliseconds since 1970.
    fn now(&self) -> Millis {
        self.api.connections.runtime().clock().now().wall
    }

    /// This node, with the state that lists of nodes show for it.
    fn this_member(&self) -> NacosMember {
        NacosMember::new(&self.api.health().nodes[0], self.now())
    }

    /// All nodes of the cluster as this node sees them, including itself, sorted by address.
    fn members(&self) -> Vec<NacosMember> {
        members(
            &self.api.health(),
            &self.api.connections.runtime().members(),
            self.now(),
        )
    }
}

/// Describes all members for the Nacos list of nodes, sorted by address.
fn members(health: &ClusterHealth, others: &[MemberDetail], now: Millis) -> Vec<NacosMember> {
    let mut all = Vec::new();
    for node in &health.nodes {
        let refreshed = match others
            .iter()
            .find(|other| other.peer.address == node.address)
        {
            Some(other) => other.heard.map_or(0, |heard| now.saturating_sub(heard)),
            None => now,
        };
        all.push(NacosMember::new(node, refreshed));
    }
    all.sort_unstable_by(|one, other| one.address.cmp(&other.address));
    all
}

/// Maps a member's health to the name of a node state in Nacos. Scripts use `UP` as a probe, so it
/// has the threshold of readiness.
fn state(node: &NodeHealth) -> &'static str {
    match node.state {
        HealthState::Down | HealthState::Stopping => "DOWN",
        HealthState::Suspect | HealthState::Unreachable => "SUSPICIOUS",
        _ if node.ready => "UP",
        HealthState::Untrusted | HealthState::StoreFailed => "ISOLATION",
        _ => "STARTING",
    }
}

/// Host and port of a main address. An IPv6 address is returned without its brackets.
pub(super) fn host_and_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_start_matches('[').trim_end_matches(']'), port)
}

impl NacosMember {
    fn new(node: &NodeHealth, refreshed: Millis) -> Self {
        Self {
            address: node.address.clone(),
            state: state(node),
            refreshed,
        }
    }

    /// The node in the JSON form of a Nacos `Member`. `raft` is the status of the Raft group, from
    /// [`raft_groups`].
    fn shown(&self, version: ApiVersion, raft: &Value) -> Value {
        let (host, port) = host_and_port(&self.address);
        json!({
            "ip": host,
            "port": port.parse::<u16>().unwrap_or_default(),
            "address": self.address,
            "state": self.state,
            "extendInfo": {
                "lastRefreshTime": self.refreshed,
                "raftMetaData": {"metaDataMap": raft},
                // In Nacos, operators use this port to name nodes in Raft commands. Roster uses the
                // main port for that.
                "raftPort": port,
                "version": version.release(),
                "readyToUpgrade": true,
                "supportGrayModel": true,
            },
            "failAccessCnt": 0,
            "abilities": {
                "remoteAbility": {"supportRemoteConnection": true, "grpcReportEnabled": true},
                "configAbility": {"supportRemoteMetrics": false},
                "namingAbility": {"supportJraft": true},
            },
            "grpcReportEnabled": true,
        })
    }
}

/// Leader, members and term of the Raft group. It is repeated under the name of each Raft group of
/// Nacos, because operators and tools look for these names. Empty if this node is not a member of
/// the group.
fn raft_groups(status: &Status, health: &ClusterHealth) -> Value {
    let Some(member) = &status.member else {
        return json!({});
    };
    let group = json!({
        "leader": health.leader,
        "raftGroupMember": member.members.iter().map(|other| &other.address).collect::<Vec<_>>(),
        "term": member.term,
    });
    GROUPS
        .iter()
        .map(|name| ((*name).to_owned(), group.clone()))
        .collect::<Map<_, _>>()
        .into()
}

/// Ends a handler with an error that only the body reports, as `code` and `message` of a Nacos
/// `RestResult`. The HTTP status is 200.
pub(super) fn rest_fault(code: u16, message: &str) -> NextStep {
    NacosAnswer::bare(&json!({"code": code, "message": message, "data": null})).into()
}

/// Answers with the details of this node.
fn this(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let raft = raft_groups(&call.api.group.status(), &call.api.health());
    Ok(NacosAnswer::wrapped(
        call.version,
        &call.this_member().shown(call.version, &raft),
    ))
}

/// Answers with the state of this node, such as `UP`.
fn health(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    Ok(NacosAnswer::wrapped(
        call.version,
        &call.this_member().state.into(),
    ))
}

/// Answers with the main addresses of all nodes.
fn addresses(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let all: Value = call
        .members()
        .iter()
        .map(|member| member.address.as_str())
        .collect();
    Ok(NacosAnswer::wrapped(call.version, &all))
}

/// Answers with the nodes whose address contains the parameter `keyword`.
fn search(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let keyword = call.params.text("keyword").trim();
    chosen(call, |member| member.address.contains(keyword))
}

/// Answers with the nodes, filtered by the beginning of their address and by state.
fn list(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let beginning = call.params.text("address").trim();
    let given = call.params.text("state").trim();
    let state = STATES
        .into_iter()
        .find(|state| state.eq_ignore_ascii_case(given));
    if state.is_none() && !given.is_empty() {
        return Err(NacosError::illegal_state(given));
    }
    chosen(call, |member| {
        member.address.starts_with(beginning) && state.is_none_or(|state| state == member.state)
    })
}

/// Answers with the details of the nodes that `is_chosen` selects.
fn chosen(
    call: &NacosCall<'_>,
    is_chosen: impl Fn(&NacosMember) -> bool,
) -> Result<NextStep, NacosError> {
    let members = call.members();
    let raft = raft_groups(&call.api.group.status(), &call.api.health());
    let shown = members
        .iter()
        .filter(|member| is_chosen(member))
        .map(|member| member.shown(call.version, &raft));
    Ok(NacosAnswer::wrapped(call.version, &shown.collect()))
}

/// Handles the Nacos request to update the list of nodes. It changes nothing, and only answers
/// whether all given nodes are members already.
fn update(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let Some(Value::Array(nodes)) =
        json_body::value(call, NODES.name)?.filter(|nodes| *nodes != json!([]))
    else {
        return Err(NacosError::missing_named(NODES.name));
    };
    let members = call.members();
    let is_member = |node: &Value| {
        let port = node["port"].as_u64();
        members.iter().any(|member| {
            let (host, own_port) = host_and_port(&member.address);
            node["address"] == *member.address
                || node["ip"] == *host && port == own_port.parse().ok()
        })
    };
    Ok(NacosAnswer::json(&json!(nodes.iter().all(is_member))))
}

/// Always refuses to remove nodes, with the error text of Nacos.
fn leave(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    let path = if call.version == V1 {
        "/v1/core/cluster/server/leave"
    } else {
        "/v2/core/cluster/nodes"
    };
    Ok(rest_fault(
        405,
        &format!("{path} API not allow to use temporarily."),
    ))
}

/// Answers a request to switch how members are discovered. It accepts only `file`, and changes
/// nothing.
fn lookup(call: &NacosCall<'_>) -> Result<NextStep, NacosError> {
    match (call.present("type")?, call.version) {
        ("file", V1) => Ok(NacosAnswer::rest(&Value::Null)),
        ("file", _) => Ok(NacosAnswer::json(&json!(true))),
        ("address-server", _) => Err(NacosError::disabled(
            "nodes are not looked up at an address server",
        )),
        (unknown, version) => {
            let text = format!(
                "The addressing mode exists : {unknown}, just support : [[file, address-server]]"
            );
            if version == V1 {
                Ok(rest_fault(500, &text))
            } else {
                Err(NacosError::validation(text))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use roster_cluster::raft::{KnownMember, MemberStatus};
    use roster_engine::membership::Peer;
    use roster_model::{NodeId, RaftRole, Suffrage};

    use super::*;

    #[test]
    fn members_are_sorted_and_have_the_states_of_nacos() {
        let nodes = [
            ("n2:1", HealthState::Starting, false),
            ("n3:1", HealthState::CutOff, true),
            ("n1:1", HealthState::Suspect, true),
            ("n4:1", HealthState::Down, false),
            ("n0:1", HealthState::CatchingUp, false),
            ("n5:1", HealthState::StoreFailed, false),
        ]
        .map(|(address, state, ready)| NodeHealth {
            address: address.into(),
            state,
            ready,
            ..NodeHealth::default()
        });
        let health = ClusterHealth {
            nodes: nodes.into(),
            ..ClusterHealth::default()
        };
        let others =
            [("n3:1", Some(30)), ("n1:1", Some(200)), ("n4:1", None)].map(|(address, heard)| {
                MemberDetail {
                    peer: Peer::from_address(address.into()),
                    heard,
                    ..MemberDetail::default()
                }
            });

        let all = members(&health, &others, 100);
        let shown: Vec<_> = all
            .iter()
            .map(|one| (one.address.as_str(), one.state, one.refreshed))
            .collect();
        assert_eq!(
            shown,
            [
                ("n0:1", "STARTING", 100),
                ("n1:1", "SUSPICIOUS", 0),
                ("n2:1", "STARTING", 100),
                ("n3:1", "UP", 70),
                ("n4:1", "DOWN", 0),
                ("n5:1", "ISOLATION", 100)
            ]
        );
    }

    #[test]
    fn only_the_leader_of_the_verdict_is_shown() {
        let other = |id: u64| KnownMember {
            id,
            address: format!("n{id}:8848"),
            node: NodeId(id.into()),
            votes: true,
            suffrage: Suffrage::Voter,
            matched: None,
        };
        let member = MemberStatus {
            role: RaftRole::Follower,
            term: 7,
            leader: Some("n2:8848".into()),
            leader_ago: Some(100),
            members: vec![other(1), other(2)],
            ..MemberStatus::default()
        };
        let status = Status {
            part: roster_model::RaftPart::Member,
            member: Some(member),
            ..Status::default()
        };
        let mut health = ClusterHealth {
            leader: Some("n2:8848".into()),
            ..ClusterHealth::default()
        };
        let group = &raft_groups(&status, &health)["naming_persistent_service"];
        assert_eq!(
            *group,
            json!({"leader": "n2:8848", "raftGroupMember": ["n1:8848", "n2:8848"], "term": 7})
        );
        health.leader = None;
        assert_eq!(
            raft_groups(&status, &health)["naming_persistent_service"]["leader"],
            Value::Null
        );
        assert_eq!(raft_groups(&Status::default(), &health), json!({}));
    }

    #[test]
    fn the_host_may_be_a_name_or_an_ipv6_address() {
        assert_eq!(host_and_port("n1:8848"), ("n1", "8848"));
        assert_eq!(host_and_port("[::1]:7"), ("::1", "7"));
        let member = NacosMember {
            address: "n1:8848".into(),
            state: "UP",
            refreshed: 1,
        };
        let shown = member.shown(V3, &json!({}));
        assert_eq!((&shown["ip"], &shown["port"]), (&json!("n1"), &json!(8848)));
    }
}
