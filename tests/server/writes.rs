//! Each kind of persistent write, over each way in: its audit entries and records, its requester,
//! and its status after a partial failure.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicIsize, Ordering::Relaxed},
    },
};

use base64::{Engine, prelude::BASE64_STANDARD};
use roster_cluster::raft::{Consensus, GroupError};
use roster_engine::{acl::OperationId, node::Reply, state_machine::State};
use roster_model::{
    Address, ChangedBy, ClusterMetadata, Command, CommittedValue, Config, ConfigAttributes,
    ConfigKey, Instance, Namespace, Override, ServiceKey, ServiceMetadata,
};
use roster_store::{encryption::KeyRing, read_snapshot};
use roster_test_support::{DEADLINE, Handlers, InstantConsensus, until};
use roster_wire::raft::encode_values;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use crate::support::{
    EmbeddedNode, HttpAnswer, HttpRequest, Issuer, Node, Session,
    auth::{ADMIN, auth_on, call_signed, log_in, read},
    parsed,
    zip::{upload, zipped},
};

/// Stands for the ids of the configs in the group `batch`.
const IDS: &str = "IDS";

/// The audited operations without a case, each group with its reason.
const WITHOUT_CASE: [(&str, &[&str]); 4] = [
    (
        "they change no persistent data",
        &[
            "setLogLevel",
            "limitConnections",
            "moveConnection",
            "balanceConnections",
            "transferLeadership",
            "writeSnapshot",
            "downloadBackup",
        ],
    ),
    (
        "they need several nodes, and the leader commits them instead of the writer",
        &[
            "joinCluster",
            "removeNode",
            "promoteNode",
            "demoteNode",
            "finishUpgrade",
            "commandRaft",
        ],
    ),
    (
        "they need a running Nacos",
        &[
            "startMigration",
            "switchConfigs",
            "finishMigration",
            "abortMigration",
            "resumeExports",
        ],
    ),
    ("it needs a cluster without an admin", &["createFirstAdmin"]),
];

enum Way {
    Http(HttpRequest),
    Grpc(&'static str, Value),
}

struct Case {
    way: Way,
    operation: &'static str,
    /// The audit target of each change, without `public:DEFAULT_GROUP:` and the issuer.
    targets: &'static [&'static str],
    /// Whether it changes an instance, so that `explain` names the requester.
    is_explained: bool,
}

impl Case {
    fn explained(self) -> Self {
        Self {
            is_explained: true,
            ..self
        }
    }
}

fn case(way: Way, operation: &'static str, targets: &'static [&'static str]) -> Case {
    Case {
        way,
        operation,
        targets,
        is_explained: false,
    }
}

/// A request with its parameters in the query, such as `POST /nacos/v1/…`.
fn http(line: &str) -> Way {
    let (method, target) = line.split_once(' ').expect("two words");
    Way::Http(HttpRequest::new(method, target))
}

fn native(path: &str, body: &Value) -> Way {
    Way::Http(HttpRequest::new("POST", &format!("/roster/v1/{path}")).json(body))
}

/// The values of a backup of the namespace `old`, one of each kind.
fn backup_of_namespace() -> String {
    let service = || ServiceKey::new("old", "g", "s").expect("legal");
    let instance = Instance {
        ip: "127.0.0.7".into(),
        port: 1,
        ..Instance::default()
    };
    let config = Config::new(
        ConfigKey::new("old", "g", "c").expect("legal"),
        "restored",
        ConfigAttributes::default(),
        ChangedBy::default(),
    );
    let values = [
        CommittedValue::Namespace(Namespace {
            id: "old".into(),
            name: "old".into(),
            description: None,
        }),
        CommittedValue::Service {
            service: service(),
            ephemeral: false,
            metadata: ServiceMetadata::default(),
        },
        CommittedValue::Cluster {
            service: service(),
            cluster: "c".into(),
            metadata: ClusterMetadata::default(),
        },
        CommittedValue::Override {
            service: service(),
            address: Address {
                ip: instance.ip.clone(),
                port: instance.port,
                cluster: instance.cluster.clone(),
            },
            value: Override {
                weight: Some(2.0),
                ..Override::default()
            },
        },
        CommittedValue::Instance {
            service: service(),
            instance: Box::new(instance),
        },
        CommittedValue::Config(Box::new(config)),
    ];
    BASE64_STANDARD.encode(encode_values(&values))
}

/// Later cases use the data of earlier ones, but never of those over gRPC. `issuer` is the URL of
/// the provider of single sign-on.
#[rustfmt::skip]
fn cases(issuer: &str) -> Vec<Case> {
    let at = |service: &str| json!({"service": service, "ip": "127.0.0.5", "port": 1});
    let with = |mut body: Value, more: Value| {
        let members = more.as_object().expect("an object").clone();
        body.as_object_mut().expect("an object").extend(members);
        body
    };
    let persistent = json!({"ephemeral": false});
    let no_wait = json!({"timeoutMillis": 0, "graceMillis": 0});
    let over_grpc = |kind: &str| json!({
        "namespace": "public", "groupName": "DEFAULT_GROUP", "serviceName": "sdk", "type": kind,
        "instance": {"ip": "127.0.0.6", "port": 1, "ephemeral": false},
    });
    let files = [("batch/a", "1"), ("batch/b", "2")];
    let zip = BASE64_STANDARD.encode(zipped(&[("batch/a", "3"), ("batch/b", "4")]));
    let declared = |name| json!({"group": "batch", "dataId": name, "content": "5"});
    const A: &[&str] = &["naming/a 127.0.0.5:1"];
    const V2: &[&str] = &["naming/v2 127.0.0.5:1"];
    const HOST: &[&str] = &["public:*:naming/* 127.0.0.5"];
    const BOB: &[&str] = &["user bob"];
    const MCP_SERVER: &[&str] = &[
        "public:mcp-server-versions:config/b647fd62-c754-3cff-8bcb-03cfb858071a-mcp-versions.json",
        "public:mcp-server:config/b647fd62-c754-3cff-8bcb-03cfb858071a-1-mcp-server.json",
    ];
    const AGENT: &[&str] = &["public:agent-version:config/a-1", "public:agent:config/a"];
    const BATCH: &[&str] = &["public:batch:config/a", "public:batch:config/b"];

    vec![
        // Services and instances. Registrations by applications are not audited.
        case(http("POST /nacos/v1/ns/service?serviceName=a&ephemeral=false"), "createService", &["naming/a"]),
        case(native("services/protection", &json!({"service": "a", "protectThreshold": 0.5})), "protectService", &["naming/a"]),
        case(http("PUT /nacos/v1/ns/cluster?serviceName=a&clusterName=DEFAULT&checkPort=1&useInstancePort4Check=true&healthChecker=%7B%22type%22%3A%22NONE%22%7D"), "updateCluster", &["naming/a"]),
        case(http("POST /nacos/v1/ns/instance?serviceName=a&ip=127.0.0.5&port=1&ephemeral=false"), "registerInstance", &[]),
        case(Way::Grpc("PersistentInstanceRequest", over_grpc("registerInstance")), "registerInstance", &[]),
        case(native("instances", &with(at("b"), persistent)), "registerInstance", &["naming/b 127.0.0.5:1"]).explained(),
        case(http("PUT /nacos/v1/ns/health/instance?serviceName=a&ip=127.0.0.5&port=1&healthy=false"), "setHealth", A).explained(),
        case(http("PUT /nacos/v1/ns/instance?serviceName=a&ip=127.0.0.5&port=1&ephemeral=false&weight=2"), "updateInstance", A).explained(),
        case(native("instances/override", &with(at("a"), json!({"weight": 3}))), "overrideInstance", A).explained(),
        case(native("instances/drain-all", &with(json!({"ip": "127.0.0.5", "port": 1}), no_wait.clone())), "drainAllInstances", &["naming/a 127.0.0.5:1", "naming/b 127.0.0.5:1"]).explained(),
        case(native("hosts/maintenance", &with(json!({"ip": "127.0.0.5", "reason": "test"}), no_wait.clone())), "drainHost", HOST).explained(),
        case(http("DELETE /roster/v1/hosts/maintenance?ip=127.0.0.5"), "enableHost", HOST).explained(),
        case(http("DELETE /nacos/v1/ns/instance?serviceName=a&ip=127.0.0.5&port=1&ephemeral=false"), "deregisterInstance", A).explained(),
        case(http("DELETE /roster/v1/instances?service=b&ip=127.0.0.5&port=1&ephemeral=false"), "deregisterInstance", &["naming/b 127.0.0.5:1"]).explained(),
        case(Way::Grpc("PersistentInstanceRequest", over_grpc("deregisterInstance")), "deregisterInstance", &["naming/sdk 127.0.0.6:1"]).explained(),

        // The life of a service, mostly over the v2 API.
        case(http("POST /nacos/v2/ns/service?serviceName=v2&ephemeral=false"), "createService", &["naming/v2"]),
        case(http("PUT /nacos/v2/ns/service?serviceName=v2&protectThreshold=0.5"), "updateService", &["naming/v2"]),
        case(native("services/check", &json!({"service": "v2", "checker": {"type": "none"}})), "setHealthCheck", &["naming/v2"]),
        case(native("services/sites", &json!({"service": "v2", "policy": "local"})), "setSitePolicy", &["naming/v2"]),
        case(http("POST /nacos/v2/ns/instance?serviceName=v2&ip=127.0.0.5&port=1&ephemeral=false"), "registerInstance", &[]),
        case(http("PUT /nacos/v2/ns/health/instance?serviceName=v2&ip=127.0.0.5&port=1&healthy=false"), "setHealth", V2).explained(),
        case(http("PUT /nacos/v2/ns/instance?serviceName=v2&ip=127.0.0.5&port=1&ephemeral=false&weight=2"), "updateInstance", V2).explained(),
        case(http("PATCH /nacos/v1/ns/instance?serviceName=v2&ip=127.0.0.5&port=1&weight=3"), "amendInstance", V2).explained(),
        case(http("PUT /nacos/v2/ns/instance/metadata/batch?serviceName=v2&metadata=zone%3Da"), "addInstancesMetadata", V2).explained(),
        case(http("DELETE /nacos/v2/ns/instance/metadata/batch?serviceName=v2&metadata=zone%3Da"), "removeInstancesMetadata", V2).explained(),
        case(native("instances/drain", &with(at("v2"), no_wait)), "drainInstance", V2).explained(),
        case(native("instances/drain", &with(at("v2"), json!({"undo": true}))), "drainInstance", V2).explained(),
        case(http("DELETE /nacos/v2/ns/instance?serviceName=v2&ip=127.0.0.5&port=1&ephemeral=false"), "deregisterInstance", V2).explained(),
        case(http("DELETE /nacos/v2/ns/service?serviceName=v2"), "removeService", &["naming/v2"]),

        // Configs.
        case(http("POST /nacos/v2/cs/config?dataId=v2&group=DEFAULT_GROUP&content=1"), "publishConfig", &["config/v2"]),
        case(http("PUT /nacos/v3/admin/cs/config/metadata?dataId=v2&groupName=DEFAULT_GROUP&desc=new"), "describeConfig", &["config/v2"]),
        case(http("DELETE /nacos/v2/cs/config?dataId=v2&group=DEFAULT_GROUP"), "removeConfig", &["config/v2"]),
        case(native("configs/restore", &json!({})), "restoreConfig", &["config/v2"]),
        case(http("POST /nacos/v1/cs/configs?dataId=c&group=DEFAULT_GROUP&content=1"), "publishConfig", &["config/c"]),
        case(native("configs/content", &json!({"dataId": "c", "content": "2", "grayTag": "blue"})), "publishConfig", &["config/c"]),
        case(native("configs/promote", &json!({"dataId": "c", "gray": "tag_blue"})), "promoteGrayRelease", &["config/c", "config/c"]),
        case(native("configs/clone", &json!({"dataId": "c", "toDataId": "copy"})), "cloneConfigs", &["config/copy"]),
        case(http("DELETE /nacos/v1/cs/configs?dataId=c&group=DEFAULT_GROUP"), "removeConfig", &["config/c"]),
        case(http("DELETE /roster/v1/configs/content?dataId=copy"), "removeConfig", &["config/copy"]),
        case(Way::Grpc("ConfigPublishRequest", json!({"dataId": "sdk", "content": "1"})), "publishConfig", &["config/sdk"]),
        case(Way::Grpc("ConfigRemoveRequest", json!({"dataId": "sdk"})), "removeConfig", &["config/sdk"]),
        case(Way::Http(upload("/nacos/v3/admin/cs/config/import?policy=OVERWRITE", &[], &files)), "importConfigs", BATCH),
        case(native("configs/import", &json!({"content": zip, "overwrite": true})), "importConfigs", BATCH),
        case(native("configs/apply", &json!({"publish": [declared("a"), declared("b")], "forceConflicts": true})), "applyConfigs", BATCH),
        case(native("configs/revert", &json!({})), "revertConfigs", BATCH),
        case(native("configs/apply", &json!({"publish": [{"dataId": "staged", "content": "1"}], "rolloutId": 7})), "applyConfigs", &["config/staged"]),
        case(native("configs/rollouts/advance", &json!({"rolloutId": 7, "action": "promote", "configCount": 1})), "advanceRollout", &["config/staged"]),
        case(http("DELETE /nacos/v3/admin/cs/config/batch?ids=IDS"), "removeConfigs", BATCH),

        case(http("POST /nacos/v3/admin/cs/config/gray?dataId=c&groupName=DEFAULT_GROUP&content=3&grayType=tag&grayName=tag_g&grayRuleExp=g&grayVersion=1.0.0"), "publishConfig", &["config/c"]),
        case(http("DELETE /nacos/v3/admin/cs/config/gray?dataId=c&groupName=DEFAULT_GROUP&grayName=tag_g"), "removeConfig", &["config/c"]),
        // The MCP and A2A registries.
        case(http("POST /nacos/v3/admin/ai/mcp?mcpName=m&serverSpecification=%7B%22protocol%22:%22stdio%22,%22version%22:%221%22%7D"), "releaseMcpServer", MCP_SERVER),
        case(http("DELETE /nacos/v3/admin/ai/mcp?mcpName=m"), "deleteMcpServer", MCP_SERVER),
        case(Way::Grpc("ReleaseMcpServerRequest", json!({"serverSpecification": {"name": "m", "version": "1"}})), "releaseMcpServer", MCP_SERVER),
        case(http("POST /nacos/v3/admin/ai/a2a?agentName=a&agentCard=%7B%22version%22:%221%22,%22url%22:%22u%22,%22preferredTransport%22:%22GRPC%22,%22protocolVersion%22:%220.3%22%7D"), "releaseAgentCard", AGENT),
        case(http("DELETE /nacos/v3/admin/ai/a2a?agentName=a"), "deleteAgent", AGENT),
        case(Way::Grpc("ReleaseAgentCardRequest", json!({"agentCard": {"name": "a", "version": "1", "url": "u", "preferredTransport": "GRPC", "protocolVersion": "0.3"}})), "releaseAgentCard", AGENT),

        // A restore has each kind of value that belongs to a namespace.
        case(
            native("namespaces/restore", &json!({"namespace": "old", "content": backup_of_namespace(), "apply": true})),
            "restoreNamespace",
            &["namespace old", "old:g:config/c", "old:g:naming/s", "old:g:naming/s", "old:g:naming/s 127.0.0.7:1", "old:g:naming/s 127.0.0.7:1"],
        ).explained(),

        // Administration.
        case(http("POST /nacos/v1/console/namespaces?customNamespaceId=dev&namespaceName=dev"), "createNamespace", &["namespace dev"]),
        case(native("namespaces", &json!({"id": "prod", "name": "prod"})), "createNamespace", &["namespace prod"]),
        case(http("PUT /nacos/v1/ns/operator/switches?entry=pushCacheMillis&value=12345"), "setSwitch", &["the server"]),
        case(http("POST /nacos/v3/auth/user?username=ann&password=a-password"), "createUser", &["user ann"]),
        case(native("access/grant", &json!({"role": "ops", "namespace": "dev", "action": "r", "user": "ann"})), "grantNamespace", &["role ops", "role ops of user ann"]),
        case(native("sites", &json!({"site": "north", "urls": ["http://127.0.0.1:1"], "force": true})), "linkSite", &["origin north at http://127.0.0.1:1"]),
        case(http("DELETE /roster/v1/sites?site=north"), "unlinkSite", &["origin north"]),
        case(native("cluster/backup/confirm", &json!({})), "confirmBackup", &["the server"]),
        case(http("POST /nacos/v2/console/namespace?namespaceId=test&namespaceName=test"), "createNamespace", &["namespace test"]),
        case(http("PUT /nacos/v2/console/namespace?namespaceId=test&namespaceName=renamed"), "updateNamespace", &["namespace test"]),
        case(http("DELETE /nacos/v2/console/namespace?namespaceId=test"), "deleteNamespace", &["namespace test"]),
        case(native("namespaces/update", &json!({"id": "prod", "name": "Production"})), "updateNamespace", &["namespace prod"]),
        case(http("DELETE /roster/v1/namespaces?id=prod"), "deleteNamespace", &["namespace prod"]),

        // The life of a user, and of an external identity.
        case(native("access/users", &json!({"user": "bob", "password": "a-password"})), "createUser", BOB),
        case(http("PUT /nacos/v1/auth/users?username=bob&newPassword=the-second"), "setPassword", BOB),
        case(native("access/password", &json!({"user": "bob", "password": "the-third", "keepOldMillis": 600_000})), "setPassword", BOB),
        case(native("access/rotations", &json!({"user": "bob", "keepOldMillis": 900_000})), "extendRotation", BOB),
        case(http("DELETE /roster/v1/access/rotations?user=bob"), "finishRotation", BOB),
        case(http("POST /nacos/v1/auth/roles?role=dev&username=bob"), "addRole", &["role dev of user bob"]),
        case(native("access/permissions", &json!({"role": "dev", "resource": "dev:*:*", "action": "r"})), "addPermission", &["role dev"]),
        case(http("DELETE /nacos/v3/auth/permission?role=dev&resource=dev:*:*&action=r"), "removePermission", &["role dev"]),
        case(http("DELETE /roster/v1/access/role-bindings?role=dev&user=bob"), "removeRole", &["role dev of user bob"]),
        case(http("DELETE /nacos/v3/auth/user?username=bob"), "deleteUser", BOB),
        case(native("access/revocations", &json!({"identity": format!("{issuer}#job"), "force": true})), "revokeIdentity", &["identity #job"]),
        case(http("DELETE /roster/v1/access/revocations?identity=job"), "restoreIdentity", &["identity #job"]),
        case(native("access/token-key", &json!({})), "changeTokenKey", &["the server"]),
    ]
}

#[test]
fn each_audited_operation_has_a_case_or_a_reason() {
    let cases = cases("");
    for operation in OperationId::ALL.iter().filter(|id| id.is_audited()) {
        let name = operation.name();
        let has_case = cases.iter().any(|case| case.operation == name);
        let reason = WITHOUT_CASE.iter().find(|(_, names)| names.contains(&name));
        assert_eq!(has_case, reason.is_none(), "{name}: {reason:?}");
    }
}

/// Sends a request through `send`, after it has looked up the value of [`IDS`], the revision to
/// restore, or the request to revert.
async fn send_http(
    request: &HttpRequest,
    send: impl AsyncFn(HttpRequest) -> HttpAnswer,
) -> HttpAnswer {
    let mut request = request.clone();
    if request.target.contains(IDS) {
        let search = "/nacos/v1/cs/configs?search=accurate&dataId=&group=batch&pageNo=1&pageSize=9";
        let page = parsed(&send(HttpRequest::new("GET", search)).await.text());
        let configs = page["pageItems"].as_array().expect("a list").iter();
        let ids = Vec::from_iter(configs.map(|config| config["id"].to_string().replace('"', "")));
        request.target = request.target.replace(IDS, &ids.join(","));
    }
    if request.target.ends_with("configs/restore") {
        let history = HttpRequest::new("GET", "/roster/v1/configs/versions?dataId=v2");
        let revision = &parsed(&send(history).await.text())["versions"][0]["revision"];
        request = HttpRequest::new("POST", &request.target)
            .json(&json!({"dataId": "v2", "revision": revision}));
    }
    if request.target.ends_with("configs/revert") {
        let list = HttpRequest::new("GET", "/roster/v1/configs?group=batch");
        let id = &parsed(&send(list).await.text())["configs"][0]["requestId"];
        request = HttpRequest::new("POST", &request.target).json(&json!({"requestId": id}));
    }
    send(request).await
}

fn short(target: &str, issuer: &str) -> String {
    target
        .replace("public:DEFAULT_GROUP:", "")
        .replace(issuer, "")
}

async fn list(node: &Node, admin: &str, target: &str, member: &str) -> Vec<Value> {
    let mut answer = parsed(&read(node, target, admin).await);
    serde_json::from_value(answer[member].take()).expect("a list")
}

async fn events_of_admin(node: &Node, admin: &str) -> usize {
    let events = list(node, admin, "/roster/v1/explain?namespace=*", "events").await;
    events
        .iter()
        .filter(|event| event["user"] == "nacos" && event["config"].is_null())
        .filter(|event| event["message"].to_string().contains("nacos"))
        .count()
}

#[tokio::test]
async fn each_write_has_its_audit_entries_its_records_and_its_requester() {
    let issuer = Issuer::start().await;
    let node = EmbeddedNode::start_with(|raw| {
        auth_on(raw);
        issuer.configure(raw, "platform=ROLE_ADMIN");
    })
    .await;
    let admin = log_in(&node, "nacos", ADMIN).await;
    let session = Session::connect(&node).await;
    let bearer = format!("Bearer {admin}");
    let send = async |request: HttpRequest| {
        let request = request.headers(&[("Authorization", &bearer)]);
        request.to(&node).await
    };
    let audit_trail = async || list(&node, &admin, "/roster/v1/access/audit", "changes").await;

    let mut request_ids = BTreeSet::new();
    for case in cases(&issuer.url) {
        let operation = case.operation;
        let earlier_entries = audit_trail().await;
        let earlier_events = events_of_admin(&node, &admin).await;

        match &case.way {
            Way::Http(request) => {
                let answer = send_http(request, send).await;
                assert_eq!(answer.status, 200, "{operation}: {}", answer.text());
            }
            Way::Grpc(kind, body) => {
                let answer = call_signed(&session, kind, body, &admin).await;
                assert_eq!(answer["errorCode"], 0, "{operation}: {answer}");
            }
        }

        let mut entries = audit_trail().await;
        entries.retain(|entry| !earlier_entries.contains(entry));
        let mut targets = Vec::new();
        for entry in &entries {
            let shown = json!([
                entry["operation"],
                entry["user"],
                entry["status"],
                entry["partial"]
            ]);
            assert_eq!(shown, json!([operation, "nacos", 200, false]), "{entry}");
            assert_eq!(entry["requestId"], entries[0]["requestId"], "{operation}");
            targets.push(short(
                entry["target"].as_str().expect("a text"),
                &issuer.url,
            ));
        }
        targets.sort();
        assert_eq!(targets, case.targets, "{operation}");
        if let Some(entry) = entries.first() {
            let id = entry["requestId"].as_u64().expect("an id");
            assert!(
                request_ids.insert(id),
                "{operation} has the id of another request"
            );
        }

        let has_new_events = events_of_admin(&node, &admin).await > earlier_events;
        assert_eq!(
            has_new_events, case.is_explained,
            "{operation}: {targets:?}"
        );
    }

    // The replicated state has a record for each entry.
    let backup = send(HttpRequest::new("GET", "/roster/v1/cluster/backup")).await;
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&file, backup.body).expect("is written");
    let (state, _) = read_snapshot(file.path(), &KeyRing::default()).expect("a backup");
    let mut records = Vec::from_iter(state.audit_records().map(|record| record.request));
    for entry in audit_trail().await {
        let id = entry["requestId"].as_u64();
        if id.is_some_and(|id| request_ids.contains(&id)) {
            let found = records
                .iter()
                .position(|record| record.id == id && entry["target"] == record.target.as_str());
            let record = records.swap_remove(found.unwrap_or_else(|| panic!("{entry}")));
            assert_eq!(record.user.as_deref(), Some("nacos"), "{entry}");
        }
    }

    // The history of a config names the request of the audit log.
    let restore = "/roster/v1/access/audit?operation=restoreNamespace";
    let restore = list(&node, &admin, restore, "changes").await;
    let history = "/roster/v1/configs/versions?namespace=old&group=g&dataId=c";
    let history = list(&node, &admin, history, "versions").await;
    assert_eq!(history[0]["requestId"], restore[0]["requestId"]);
    node.stop().await;
}

/// A Raft group that loses its quorum after some changes.
struct FadingGroup {
    group: Arc<InstantConsensus>,
    commits_left: AtomicIsize,
}

#[tonic::async_trait]
impl Consensus for FadingGroup {
    #[expect(clippy::disallowed_methods, reason = "it only forwards the call")]
    async fn propose(&self, command: Command) -> Result<Reply, GroupError> {
        if self.commits_left.fetch_sub(1, Relaxed) <= 0 {
            return Err(GroupError::Unavailable("no leader".to_owned()));
        }
        self.group.propose(command).await
    }

    async fn catch_up(&self) -> Result<(), GroupError> {
        Ok(())
    }

    fn state(&self) -> Result<State, GroupError> {
        self.group.state()
    }
}

/// Over gRPC only a release makes several changes, and it shares its code with HTTP.
#[tokio::test]
async fn a_write_gets_503_only_if_nothing_has_changed_and_504_after_a_part() {
    let fading = OnceLock::new();
    let (handlers, _) = Handlers::start(|runtime| {
        let group = Arc::new(FadingGroup {
            group: InstantConsensus::new(runtime.clone()),
            commits_left: AtomicIsize::new(0),
        });
        fading.get_or_init(|| group).clone()
    });
    let fading = fading.get().expect("was created");
    let send = async |request: HttpRequest| {
        let answer = request.ask(handlers.router.clone()).await;
        answer.expect("an answer")
    };

    for case in cases("") {
        let Way::Http(request) = &case.way else {
            continue;
        };
        // A rollout needs a cluster version that only a real Raft group reaches.
        if case.targets.contains(&"config/staged") {
            continue;
        }
        // A link needs the id of a real Raft group, and an identity needs single sign-on.
        if case.operation.ends_with("linkSite") || case.operation.ends_with("Identity") {
            continue;
        }

        // The attempts of the previous case have each changed only one config.
        if case.operation == "revertConfigs" {
            let declared = |name| json!({"group": "batch", "dataId": name, "content": "6"});
            let apply = HttpRequest::new("POST", "/roster/v1/configs/apply");
            send(apply.json(&json!({"publish": [declared("a"), declared("b")]}))).await;
        }

        // The last attempt completes the change, for the later cases.
        let mut attempts = vec![(0, 503, "nothing was changed")];
        if case.targets.len() > 1 {
            attempts.push((1, 504, "1 of its changes took effect"));
        }
        attempts.push((isize::MAX, 200, ""));

        for (commits, status, words) in attempts {
            fading.commits_left.store(commits, Relaxed);
            let answer = send_http(request, send).await;
            let (operation, text) = (case.operation, answer.text());
            assert_eq!(answer.status, status, "{operation}: {text}");
            assert!(text.contains(words), "{operation}: {text}");
        }
    }
}

/// A Raft group whose test decides about each proposal.
struct ScriptedGroup(mpsc::Sender<oneshot::Sender<Result<Reply, GroupError>>>);

#[tonic::async_trait]
impl Consensus for ScriptedGroup {
    async fn propose(&self, _: Command) -> Result<Reply, GroupError> {
        let (decision, result) = oneshot::channel();
        self.0.send(decision).await.expect("the test runs");
        result.await.expect("the test decides")
    }

    async fn catch_up(&self) -> Result<(), GroupError> {
        Ok(())
    }

    fn state(&self) -> Result<State, GroupError> {
        Ok(State::default())
    }
}

#[tokio::test]
async fn a_batch_with_one_unknown_outcome_does_not_claim_that_nothing_changed() {
    let (group, mut proposals) = mpsc::channel(1);
    let (handlers, _) = Handlers::start(|_| Arc::new(ScriptedGroup(group)));
    let import = cases("").into_iter().find_map(|case| match case.way {
        Way::Http(request) if case.operation == "importConfigs" => Some(request),
        _ => None,
    });
    let import = import.expect("a case");

    let decide = async {
        let first = proposals.recv().await.expect("a proposal");
        let second = proposals.recv().await.expect("a proposal");
        drop(first.send(Err(GroupError::Unavailable("no leader".to_owned()))));
        drop(second.send(Err(GroupError::Unknown("timed out".to_owned()))));
    };
    let (answer, ()) = tokio::join!(import.ask(handlers.router.clone()), decide);
    assert_eq!(answer.expect("an answer").status, 504);
}

#[tokio::test]
async fn a_write_whose_client_hangs_up_has_one_entry_with_its_real_outcome() {
    let (group, mut proposals) = mpsc::channel(1);
    let (handlers, _) = Handlers::start(|_| Arc::new(ScriptedGroup(group)));

    let publish = HttpRequest::new("POST", "/nacos/v1/cs/configs?dataId=c&group=g&content=1");
    let decision = tokio::select! {
        _ = publish.ask(handlers.router.clone()) => panic!("answered without a decision"),
        decision = proposals.recv() => decision.expect("a proposal"),
    };
    drop(decision.send(Ok(Reply::Done)));

    let trail = HttpRequest::new("GET", "/roster/v1/access/audit");
    let entries = until("the audit entry", DEADLINE, async || {
        let answer = trail.ask(handlers.router.clone()).await.expect("an answer");
        let entries = parsed(&answer.text())["changes"].as_array()?.clone();
        (!entries.is_empty()).then_some(entries)
    })
    .await;
    let statuses = Vec::from_iter(entries.iter().map(|entry| &entry["status"]));
    assert_eq!(statuses, [200]);
}
