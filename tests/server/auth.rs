//! Users, permissions and tokens.

use std::os::unix::fs::PermissionsExt;

use roster_auth::PASSWORD_FILE;
use roster_settings::RawSettings;
use serde_json::{Value, json};

use crate::{
    openapi::{self, Described},
    support::{HttpRequest, Node, Session, encoded, eventually, named, parsed, payload},
    xds,
};

pub const ADMIN: &str = "an admin";
/// The key of the recorded Nacos servers.
const RECORDED_KEY: &str = "VGhpc0lzTXlDdXN0b21TZWNyZXRLZXkwMTIzNDU2Nzg5MDEyMzQ1Njc4OQ==";
/// A token of the recorded Nacos 2.5.1. It has expired, which only its key can tell.
pub const EXPIRED_TOKEN: &str = "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJuYWNvcyIsImV4cCI6MTc5NTI3MTI1M30.\
                                 BxKRV0LldRAQ1AecadIaKje07ohlcmxGy29G5CjfcA0";

pub fn auth_on(raw: &mut RawSettings) {
    raw.auth = "on".parse().ok();
    raw.admin_password = ADMIN.parse().ok();
}

/// Starts a node with permissions. Returns a token of the admin.
async fn start() -> (Node, String) {
    let node = Node::start_with(auth_on).await;
    let admin = log_in(&node, "nacos", ADMIN).await;
    (node, admin)
}

/// Starts a node with permissions, and with the admin and the key of the recorded Nacos servers.
/// Returns a token of the admin.
pub async fn start_as_recorded(password: &str) -> (Node, String) {
    let chosen = password.parse().ok();
    let node =
        Node::start_with(|raw| (raw.auth, raw.admin_password) = ("on".parse().ok(), chosen)).await;
    let token = log_in(&node, "nacos", password).await;
    let key = json!({ "key": RECORDED_KEY });
    let (status, body) = ask(&node, "POST", "/roster/v1/access/key", &token, Some(&key)).await;
    assert_eq!(status, 200, "{body}");
    (node, token)
}

/// Sends a request with a token. Returns the status and the body.
pub async fn ask(
    node: &Node,
    method: &str,
    target: &str,
    token: &str,
    body: Option<&Value>,
) -> (u16, String) {
    let mut request =
        HttpRequest::new(method, target).headers(&[("Content-Type", "application/json")]);
    request.headers.extend(
        (!token.is_empty()).then(|| ("Authorization".to_owned(), format!("Bearer {token}"))),
    );
    request.body = body.map(|body| body.to_string().into_bytes());
    let answer = request.to(node).await;
    (
        answer.status,
        String::from_utf8_lossy(&answer.body).into_owned(),
    )
}

/// A gRPC request with a token.
pub fn signed(
    kind: &str,
    body: &dyn std::fmt::Display,
    token: &str,
) -> roster_wire::proto::Payload {
    let mut request = payload(kind, body.to_string());
    request
        .metadata
        .as_mut()
        .expect("metadata")
        .headers
        .insert("accessToken".into(), token.into());
    request
}

pub async fn done(node: &Node, method: &str, target: &str, token: &str) {
    let (status, body) = ask(node, method, target, token, None).await;
    assert_eq!(status, 200, "{method} {target}: {body}");
}

/// Logs in until it works, because the first admin is created after the start.
pub async fn log_in(node: &Node, user: &str, password: &str) -> String {
    let path = format!(
        "/nacos/v1/auth/users/login?{}",
        encoded(&[("username", user), ("password", password)])
    );
    let (_, login) = eventually(async || {
        Some(node.http("POST", &path).await).filter(|(status, _)| *status == 200)
    })
    .await;
    parsed(&login)["accessToken"]
        .as_str()
        .expect("a token")
        .to_owned()
}

/// Creates a user that may do `action` with `resource`, and logs in. Returns the token.
pub async fn user(node: &Node, admin: &str, name: &str, resource: &str, action: &str) -> String {
    for change in [
        format!("user?username={name}&password=pw"),
        format!("role?role=of-{name}&username={name}"),
        format!("permission?role=of-{name}&resource={resource}&action={action}"),
    ] {
        done(node, "POST", &format!("/nacos/v3/auth/{change}"), admin).await;
    }
    log_in(node, name, "pw").await
}

/// The hash of all that Raft committed, and the list of services.
async fn state(node: &Node, admin: &str) -> (Value, String) {
    let cluster = parsed(&ask(node, "GET", "/roster/v1/cluster", admin, None).await.1);
    let hash = cluster["raft"]["hash"].clone();
    assert!(hash.is_string(), "{cluster}");
    let (_, services) = ask(
        node,
        "GET",
        "/nacos/v1/ns/catalog/services?pageNo=1&pageSize=100",
        admin,
        None,
    )
    .await;
    (hash, services)
}

/// Whether a user may do something that needs this.
type May = fn(&str) -> bool;

/// Different users with their tokens.
struct Users(Vec<(&'static str, String, May)>);

impl Users {
    async fn create(node: &Node, admin: &str) -> Self {
        let reader = user(node, admin, "reader", "public:*:*", "r").await;
        let stranger = user(node, admin, "stranger", "other:*:*", "rw").await;
        let nothing = |needs: &str| needs == "nothing";
        Self(vec![
            ("nobody", String::new(), nothing as May),
            ("a wrong token", format!("{admin}x"), nothing),
            ("the reader", reader, |needs| {
                let reads = needs.starts_with("read ") && needs != "read everything";
                reads || ["nothing", "login"].contains(&needs)
            }),
            ("the stranger", stranger, |needs| {
                ["nothing", "login"].contains(&needs)
            }),
        ])
    }

    /// Sends a request as each of them, and checks who is refused.
    async fn check(
        &self,
        node: &Node,
        (method, target): (&str, &str),
        body: Option<&Value>,
        needs: &str,
    ) {
        for (who, token, may) in &self.0 {
            let (status, text) = ask(node, method, target, token, body).await;
            assert_eq!(
                status != 403,
                may(needs),
                "{who}, {method} {target} needs {needs}: {status} {text}"
            );
        }
    }
}

#[tokio::test]
async fn each_http_operation_needs_its_permission_and_a_refused_one_changes_nothing() {
    let (node, admin) = start().await;
    let users = Users::create(&node, &admin).await;
    done(
        &node,
        "POST",
        "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.1&port=8080&ephemeral=false",
        &admin,
    )
    .await;
    done(
        &node,
        "POST",
        "/nacos/v1/cs/configs?dataId=orders.yaml&group=DEFAULT_GROUP&content=a",
        &admin,
    )
    .await;
    let before = state(&node, &admin).await;
    for Described {
        method,
        target,
        body,
        needs,
        is_stream,
        ..
    } in openapi::all(&node).await
    {
        // A login is answered by the password, and a logout would end the tokens of this test.
        if !is_stream && !target.contains("/login") && !target.contains("/logout") {
            // The example names a service, so there is nothing to leave out.
            let needs = if target.contains("/explain") {
                "read service"
            } else {
                &needs
            };
            // Anybody is told that the first admin exists.
            let is_first_admin = target.contains("/auth/user") && target.contains("/admin");
            let needs = if is_first_admin { "nothing" } else { needs };
            // These examples name a config.
            let names_one = ["/roster/v1/configs/clone", "/roster/v1/configs/import"]
                .iter()
                .any(|path| target.starts_with(path));
            let needs = if names_one { "write config" } else { needs };
            // `config_tools.rs` checks the permission of each config.
            let is_nacos_search = ["/list?", "/searchDetail?", "/history/configs?", "/export"]
                .iter()
                .any(|part| target.contains("/cs/") && target.contains(part));
            let needs = if needs.ends_with("each config") && !is_nacos_search {
                "login"
            } else {
                needs
            };
            users
                .check(&node, (method, &target), body.as_ref(), needs)
                .await;
        }
    }
    for (method, path, body) in [
        (
            "POST",
            "instances",
            Some(json!({"service": "orders", "ip": "", "port": 0})),
        ),
        ("DELETE", "instances?service=orders", None),
        (
            "POST",
            "services/protection",
            Some(json!({"service": "orders", "threshold": 2})),
        ),
        (
            "POST",
            "services/check",
            Some(json!({"service": "orders", "checker": {"type": "HTTP", "path": "\n"}})),
        ),
    ] {
        // The permission is checked before the values of the other parameters.
        users
            .check(
                &node,
                (method, &format!("/roster/v1/{path}")),
                body.as_ref(),
                "write service",
            )
            .await;
    }
    assert_eq!(state(&node, &admin).await, before);
    node.stop().await;
}

#[tokio::test]
async fn each_grpc_request_needs_its_permission() {
    let (node, admin) = start().await;
    let users = Users::create(&node, &admin).await;
    let session = Session::connect(&node).await;
    let with = |members| named("orders", members);
    let instance = json!({"ip": "10.0.0.1", "port": 1});
    for (kind, body, needs) in [
        (
            "InstanceRequest",
            with(json!({"type": "registerInstance", "instance": instance})),
            "write service",
        ),
        (
            "InstanceRequest",
            with(json!({"type": "deregisterInstance", "instance": instance})),
            "write service",
        ),
        (
            "PersistentInstanceRequest",
            with(json!({"type": "registerInstance", "instance": instance})),
            "write service",
        ),
        (
            "BatchInstanceRequest",
            with(json!({"type": "batchRegisterInstance", "instances": [instance]})),
            "write service",
        ),
        (
            "ServiceQueryRequest",
            with(json!({"cluster": ""})),
            "read service",
        ),
        (
            "SubscribeServiceRequest",
            with(json!({"subscribe": true, "clusters": ""})),
            "read service",
        ),
        (
            "SubscribeServiceRequest",
            with(json!({"subscribe": false, "clusters": ""})),
            "login",
        ),
        (
            "ServiceListRequest",
            with(json!({"pageNo": 1, "pageSize": 10})),
            "read group",
        ),
        (
            "ConfigQueryRequest",
            json!({"dataId": "a"}).to_string(),
            "read config",
        ),
        (
            "ConfigPublishRequest",
            json!({"dataId": "a", "content": "x"}).to_string(),
            "write config",
        ),
        (
            "ConfigRemoveRequest",
            json!({"dataId": "a"}).to_string(),
            "write config",
        ),
        (
            "ConfigBatchListenRequest",
            json!({"listen": true}).to_string(),
            "login",
        ),
        ("InstanceRequest", "no JSON".into(), "login"),
        ("HealthCheckRequest", "{}".into(), "nothing"),
        ("ServerCheckRequest", "{}".into(), "nothing"),
    ] {
        for (who, token, may) in &users.0 {
            let request = signed(kind, &body, token);
            let answer = session.client.unary(request).await.expect("answered");
            let code = answer.body["errorCode"].as_i64().unwrap_or_default();
            assert_eq!(
                code != 403,
                may(needs),
                "{who}, {kind} needs {needs}: {}",
                answer.body
            );
        }
    }
    let (_, list) = ask(
        &node,
        "GET",
        "/nacos/v1/ns/instance/list?serviceName=orders",
        &admin,
        None,
    )
    .await;
    assert!(list.contains(r#""hosts":[]"#), "{list}");
    node.stop().await;
}

#[tokio::test]
async fn listeners_hear_only_of_configs_that_they_may_read() {
    let (node, admin) = start().await;
    let ann = user(&node, &admin, "ann", "public:g:config/mine", "r").await;
    for id in ["mine", "theirs"] {
        done(
            &node,
            "POST",
            &format!("/nacos/v1/cs/configs?dataId={id}&group=g&content=x"),
            &admin,
        )
        .await;
    }
    let session = Session::connect(&node).await;
    let contexts =
        ["mine", "theirs"].map(|id| json!({"dataId": id, "group": "g", "tenant": "", "md5": ""}));
    let request = signed(
        "ConfigBatchListenRequest",
        &json!({"configListenContexts": contexts}),
        &ann,
    );
    let answer = session.client.unary(request).await.expect("answered").body;
    assert_eq!(
        answer["changedConfigs"],
        json!([{"dataId": "mine", "group": "g", "tenant": ""}])
    );
    let listener = "/nacos/v1/cs/configs/listener?Listening-Configs=theirs%02g%02%01mine%02g%02%01";
    assert_eq!(
        ask(&node, "POST", listener, &ann, None).await,
        (200, "mine%02g%01".to_owned())
    );
    // With the permission, the client reconnects and asks again.
    done(
        &node,
        "POST",
        "/nacos/v3/auth/permission?role=of-ann&action=r&resource=public:g:config/theirs",
        &admin,
    )
    .await;
    closed(&session).await;
    node.stop().await;
}

#[tokio::test]
async fn a_login_works_in_all_forms_that_clients_use() {
    let (node, token) = start().await;
    let list = "/nacos/v1/ns/instance/list?serviceName=s";
    for (header, extra) in [
        (("accessToken", token.clone()), ""),
        (("Authorization", format!("Bearer {token}")), ""),
        (("Authorization", "Basic bmFjb3M6YW4gYWRtaW4=".into()), ""),
        (
            ("Accept", "*/*".into()),
            "&username=nacos&password=an%20admin",
        ),
        (("Accept", "*/*".into()), &format!("&accessToken={token}")),
    ] {
        let request =
            HttpRequest::new("GET", &format!("{list}{extra}")).headers(&[(header.0, &header.1)]);
        assert_eq!(request.to(&node).await.status, 200, "{} {extra}", header.0);
    }
    for wrong in [
        "username=nacos&password=x",
        "username=x&password=x",
        "username=&password=",
    ] {
        let (status, body) = node
            .http("POST", &format!("/nacos/v1/auth/login?{wrong}"))
            .await;
        assert_eq!(
            (status, body.starts_with("user not found!")),
            (403, true),
            "{wrong}: {body}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn a_token_from_before_permissions_were_needed_stays_valid() {
    let data = tempfile::tempdir().expect("a directory");
    let start = |auth: &'static str| {
        let path = data.path().join("node");
        Node::start_with(move |raw| (raw.auth, raw.data) = (auth.parse().ok(), Some(path)))
    };
    let node = start("off").await;
    done(&node, "POST", "/nacos/v3/auth/user/admin?password=pw", "").await;
    let known = log_in(&node, "nacos", "pw").await;
    let unknown = log_in(&node, "nacos", "wrong").await;
    node.stop().await;

    let node = start("on").await;
    let list = "/nacos/v1/ns/instance/list?serviceName=s";
    assert_eq!(ask(&node, "GET", list, &known, None).await.0, 200);
    assert_eq!(
        ask(&node, "GET", list, &unknown, None).await.0,
        403,
        "nobody checked the password"
    );
    node.stop().await;
}

/// The entries in an answer with the audit trail.
fn changes(answer: &str) -> Vec<Value> {
    serde_json::from_value(parsed(answer)["changes"].take()).expect("a list")
}

#[tokio::test]
async fn changes_by_people_are_in_the_audit_trail_without_secrets() {
    let (node, admin) = start().await;
    let instance = "serviceName=orders&ip=10.0.0.1&port=80&ephemeral=false";
    done(
        &node,
        "POST",
        &format!("/nacos/v1/ns/instance?{instance}"),
        &admin,
    )
    .await;
    done(
        &node,
        "PUT",
        &format!("/nacos/v1/ns/instance?{instance}&weight=5"),
        &admin,
    )
    .await;
    let padding: String = (0..900).map(|number| format!("&{number}=")).collect();
    done(
        &node,
        "POST",
        &format!("/nacos/v3/auth/user?username=ann&password=hidden-password{padding}"),
        &admin,
    )
    .await;
    let protection = json!({"service": "orders", "threshold": 0.5});
    assert_eq!(
        ask(
            &node,
            "POST",
            "/roster/v1/services/protection",
            &admin,
            Some(&protection)
        )
        .await
        .0,
        200
    );
    let key = json!({"key": "aGlkZGVuIGtleSBoaWRkZW4ga2V5IGhpZGRlbiBrZXkgaGlkZGVu"});
    assert_eq!(
        ask(&node, "POST", "/roster/v1/access/key", &admin, Some(&key))
            .await
            .0,
        200
    );
    assert_eq!(
        ask(
            &node,
            "DELETE",
            "/nacos/v1/ns/service?serviceName=orders",
            &admin,
            None
        )
        .await
        .0,
        400
    );
    for removal in [
        "/nacos/v1/ns/instance?serviceName",
        "/roster/v1/instances?service",
    ] {
        for instance in [
            "orders&ip=10.0.0.1&port=80&ephemeral=false",
            "carts&ip=10.0.0.1&port=81",
        ] {
            done(
                &node,
                "POST",
                &format!("/nacos/v1/ns/instance?serviceName={instance}"),
                &admin,
            )
            .await;
            done(&node, "DELETE", &format!("{removal}={instance}"), &admin).await;
        }
    }

    let (_, text) = ask(&node, "GET", "/roster/v1/access/audit", &admin, None).await;
    assert!(
        !text.contains("hidden") && !text.contains("aGlkZGVu"),
        "{text}"
    );
    let all = changes(&text);
    let operations: Vec<_> = all
        .iter()
        .map(|entry| entry["operation"].as_str().expect("a name"))
        .collect();
    assert_eq!(
        operations,
        [
            "deregisterInstance",
            "deregisterInstance",
            "removeService",
            "changeTokenKey",
            "protectService",
            "createUser",
            "updateInstance"
        ]
    );
    let [_, _, refused, _, protected, created, updated] = &all[..] else {
        unreachable!("seven")
    };
    let shown = |entry: &Value| {
        json!([
            entry["user"],
            entry["from"],
            entry["target"],
            entry["status"]
        ])
    };
    assert_eq!(
        shown(updated),
        json!([
            "nacos",
            "127.0.0.1",
            "public:DEFAULT_GROUP:naming/orders 10.0.0.1:80",
            200
        ])
    );
    assert_eq!(
        (&updated["before"]["weight"], &updated["after"]["weight"]),
        (&json!(1.0), &json!(5.0)),
        "{updated}"
    );
    assert_eq!(
        protected["after"]["protectThreshold"],
        json!(0.5),
        "{protected}"
    );
    assert_eq!(
        (&created["request"], &refused["status"]),
        (&json!({"username": "ann"}), &json!(400))
    );
    let found = ask(
        &node,
        "GET",
        "/roster/v1/access/audit?target=naming/orders&limit=2",
        &admin,
        None,
    )
    .await
    .1;
    assert_eq!(changes(&found).len(), 2);
    node.stop().await;
}

#[tokio::test]
async fn observing_refuses_nothing_and_lists_who_would_be_refused() {
    let node = Node::start_with(|raw| raw.auth = "observe".parse().ok()).await;
    for _ in 0..2 {
        done(
            &node,
            "POST",
            "/nacos/v1/ns/instance?serviceName=s&ip=10.0.0.1&port=1",
            "",
        )
        .await;
    }
    let refusals = node.get("/roster/v1/access/refusals").await;
    let first = &refusals[1];
    let shown = json!([
        first["operation"],
        first["target"],
        first["from"],
        first["count"]
    ]);
    assert_eq!(
        shown,
        json!([
            "registerInstance",
            "public:DEFAULT_GROUP:naming/s",
            "127.0.0.1",
            2
        ]),
        "{refusals}"
    );
    node.stop().await;
}

#[tokio::test]
async fn the_first_admin_has_a_random_password_in_a_private_file() {
    let data = tempfile::tempdir().expect("a directory");
    let directory = data.path().join("node");
    let path = directory.clone();
    let node =
        Node::start_with(move |raw| (raw.auth, raw.data) = ("on".parse().ok(), Some(path))).await;
    let file = directory.join(PASSWORD_FILE);
    let ready = async { while node.http("GET", "/v3/console/health/readiness").await.0 != 200 {} };
    tokio::time::timeout(crate::support::DEADLINE, ready)
        .await
        .expect("ready");
    let password = std::fs::read_to_string(&file).expect("written");
    assert_eq!(
        std::fs::metadata(&file)
            .expect("a file")
            .permissions()
            .mode()
            & 0o777,
        0o600
    );
    assert_eq!(password.trim().len(), 24);
    done(
        &node,
        "POST",
        &format!(
            "/nacos/v1/auth/login?username=nacos&password={}",
            password.trim()
        ),
        "",
    )
    .await;
    node.stop().await;
}

#[tokio::test]
async fn another_key_for_tokens_keeps_the_old_tokens_valid() {
    let (node, old) = start().await;
    let short = json!({"key": "c2hvcnQ="});
    assert_eq!(
        ask(&node, "POST", "/roster/v1/access/key", &old, Some(&short))
            .await
            .0,
        400
    );
    let key = json!({ "key": RECORDED_KEY });
    let (status, body) = ask(&node, "POST", "/roster/v1/access/key", &old, Some(&key)).await;
    assert_eq!(status, 200, "{body}");
    let list = "/nacos/v1/ns/instance/list?serviceName=s";
    let new = log_in(&node, "nacos", ADMIN).await;
    assert_ne!(old, new);
    for token in [old, new] {
        assert_eq!(ask(&node, "GET", list, &token, None).await.0, 200);
    }
    let admin = log_in(&node, "nacos", ADMIN).await;
    done(&node, "POST", "/roster/v1/access/key", &admin).await;
    let back = json!({"key": RECORDED_KEY, "revoke": true});
    assert_eq!(
        ask(&node, "POST", "/roster/v1/access/key", &admin, Some(&back))
            .await
            .0,
        400,
        "its tokens would stay"
    );
    let (status, body) = ask(&node, "GET", list, EXPIRED_TOKEN, None).await;
    assert!(
        status == 403 && body.contains("token expired!"),
        "{status} {body}"
    );
    node.stop().await;
}

/// Waits until the node closes the connection.
pub async fn closed(session: &Session) {
    assert_eq!(
        session.stream.wait_end().await,
        Some(tonic::Code::Unavailable)
    );
}

#[tokio::test]
async fn a_change_of_permissions_reaches_connected_clients() {
    let (node, admin) = start().await;
    let token = user(&node, &admin, "ann", "public:*:naming/orders", "rw").await;

    let ask = async |session: &Session, kind: &str, service: &str| {
        let instance = json!({"ip": "10.0.0.1", "port": 1});
        let body = json!({
            "serviceName": service, "type": "registerInstance", "instance": instance, "subscribe": true, "clusters": "",
        });
        session
            .client
            .unary(signed(kind, &body, &token))
            .await
            .expect("answered")
            .body["errorCode"]
            .as_i64()
    };
    let java = Session::of_sdk(&node, "Nacos-Java-Client:v3.2.1").await;
    let go = Session::of_sdk(&node, "Nacos-Go-Client:v2.3.5").await;
    assert_eq!(
        ask(&java, "SubscribeServiceRequest", "orders").await,
        Some(0)
    );
    assert_eq!(ask(&java, "InstanceRequest", "bills").await, Some(403));
    assert_eq!(ask(&go, "InstanceRequest", "bills").await, Some(403));

    let permission = "/nacos/v3/auth/permission?role=of-ann&action=rw&resource=public:*:naming";
    done(&node, "POST", &format!("{permission}/bills"), &admin).await;
    closed(&go).await;
    assert_eq!(
        ask(&java, "InstanceRequest", "bills").await,
        Some(0),
        "it repeats requests by itself"
    );

    done(&node, "DELETE", &format!("{permission}/orders"), &admin).await;
    closed(&java).await;
    node.stop().await;
}

#[tokio::test]
async fn xds_clients_see_only_services_that_their_user_may_read() {
    let (node, admin) = start().await;
    let ann = user(&node, &admin, "ann", "public:*:naming/mine", "r").await;
    for service in ["mine", "theirs"] {
        let instance = format!(
            "/nacos/v1/ns/instance?serviceName={service}&ip=10.0.0.1&port=80&ephemeral=false"
        );
        done(&node, "POST", &instance, &admin).await;
    }
    assert!(
        xds::Stream::open(&node, None).await.is_err(),
        "nobody logged in"
    );
    let mut stream = xds::Stream::open(&node, Some(&ann)).await.expect("open");
    assert_eq!(stream.find("mine").await, [80]);
    assert_eq!(stream.find("theirs").await, [0; 0]);
    done(
        &node,
        "POST",
        "/nacos/v3/auth/permission?role=of-ann&action=r&resource=public:*:naming/theirs",
        &admin,
    )
    .await;
    assert_eq!(
        stream.ports(&["mine", "theirs"]).await,
        [80],
        "without asking again"
    );
    node.stop().await;
}
