//! Lists the nodes of the cluster.

use compact_str::CompactString;
use roster_cluster::raft::Status;
use roster_engine::{membership::Cluster, node::MemberDetail};
use roster_model::Millis;
use roster_wire::peer::{MemberState, Phase};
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
    Route::nacos(Put, "/v2/core/cluster/node/list", V2, &UPDATE),
    Route::nacos(Put, "/v2/core/cluster/lookup", V2, &LOOKUP),
    Route::nacos(Delete, "/v2/core/cluster/nodes", V2, &LEAVE),
    Route::nacos(Get, "/v3/admin/core/cluster/node/self", V3, &SELF),
    Route::nacos(Get, "/v3/admin/core/cluster/node/self/health", V3, &HEALTH),
    Route::nacos(Get, "/v3/admin/core/cluster/node/list", V3, &LIST),
    Route::nacos(Put, "/v3/admin/core/cluster/node/list", V3, &UPDATE),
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
        NacosMember::this(&self.api.cluster(), self.now())
    }

    /// All nodes of the cluster as this node sees them, including itself, sorted by address.
    fn members(&self) -> Vec<NacosMember> {
        members(
            &self.api.cluster(),
            &self.api.connections.runtime().members(),
            self.now(),
        )
    }
}

/// Describes this node and the `others` for the Nacos list of nodes, sorted by address.
fn members(cluster: &Cluster, others: &[MemberDetail], now: Millis) -> Vec<NacosMember> {
    let mut all: Vec<NacosMember> = others
        .iter()
        .map(|other| NacosMember::other(other, now))
        .collect();
    all.push(NacosMember::this(cluster, now));
    all.sort_unstable_by(|one, other| one.address.cmp(&other.address));
    all
}

/// Maps a member's status and phase to the name of a node state in Nacos.
fn state(peer_status: MemberState, phase: Phase) -> &'static str {
    match (peer_status, phase) {
        (MemberState::Down, _) => "DOWN",
        (MemberState::Suspect, _) => "SUSPICIOUS",
        (MemberState::Up, Phase::Loading) => "STARTING",
        (MemberState::Up, Phase::Serving | Phase::Leaving) => "UP",
    }
}

/// Host and port of a main address. An IPv6 address is returned without its brackets.
pub(super) fn host_and_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_start_matches('[').trim_end_matches(']'), port)
}

impl NacosMember {
    /// Describes the local node, which always counts as reachable.
    fn this(cluster: &Cluster, now: Millis) -> Self {
        Self {
            address: cluster.address.clone(),
            state: state(MemberState::Up, cluster.phase),
            refreshed: now,
        }
    }

    /// Describes a peer, as the local failure detector sees it.
    fn other(detail: &MemberDetail, now: Millis) -> Self {
        let refreshed = detail.heard.map_or(0, |heard| now.saturating_sub(heard));
        Self {
            address: detail.peer.address.clone(),
            state: state(detail.peer.state, detail.peer.phase),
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
fn raft_groups(status: &Status) -> Value {
    let Some(member) = &status.member else {
        return json!({});
    };
    let group = json!({
        "leader": member.leader.as_ref().filter(|_| member.is_led()),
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
    let raft = raft_groups(&call.api.group.status());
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
    let raft = raft_groups(&call.api.group.status());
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
    use roster_model::{Incarnation, NodeId, RaftRole, Suffrage};

    use super::*;

    #[test]
    fn members_are_sorted_and_have_the_states_of_nacos() {
        let this = Incarnation {
            node: NodeId(1),
            since: 0,
        };
        let cluster = Cluster {
            this,
            address: "n2:1".into(),
            phase: Phase::Loading,
            suffrage: Suffrage::Voter,
            peers: Vec::new(),
        };
        let other = |address: &str, state, phase, heard| MemberDetail {
            peer: Peer {
                state,
                phase,
                ..Peer::unheard(address.into())
            },
            linked: false,
            heard,
            owns: 0,
            behind: 0,
            verified: None,
            replicas_verified: None,
        };
        let others = [
            other("n3:1", MemberState::Up, Phase::Serving, Some(30)),
            other("n1:1", MemberState::Suspect, Phase::Loading, Some(200)),
            other("n4:1", MemberState::Down, Phase::Serving, None),
            other("n0:1", MemberState::Up, Phase::Loading, Some(0)),
        ];
        let all = members(&cluster, &others, 100);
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
                ("n4:1", "DOWN", 0)
            ]
        );
    }

    #[test]
    fn a_leader_that_was_not_heard_from_for_long_is_not_shown() {
        let other = |id: u64| KnownMember {
            id,
            address: format!("n{id}:8848"),
            node: NodeId(id.into()),
            votes: true,
            suffrage: Suffrage::Voter,
            matched: None,
        };
        let mut member = MemberStatus {
            role: RaftRole::Follower,
            term: 7,
            leader: Some("n2:8848".into()),
            leader_ago: Some(100),
            members: vec![other(1), other(2)],
            ..MemberStatus::default()
        };
        let shown = |member: &MemberStatus| {
            raft_groups(&Status {
                part: "member",
                member: Some(member.clone()),
                ..Status::default()
            })
        };
        let group = &shown(&member)["naming_persistent_service"];
        assert_eq!(
            *group,
            json!({"leader": "n2:8848", "raftGroupMember": ["n1:8848", "n2:8848"], "term": 7})
        );
        member.leader_ago = Some(60_000);
        assert_eq!(
            shown(&member)["naming_persistent_service"]["leader"],
            Value::Null
        );
        assert_eq!(raft_groups(&Status::default()), json!({}));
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
