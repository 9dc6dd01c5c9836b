//! Users, permissions and tokens.

use std::os::unix::fs::PermissionsExt;

use roster_auth::PASSWORD_FILE;
use serde_json::{Value, json};

use crate::{
    support::{
        EmbeddedNode, HttpRequest, Node, Session,
        auth::{
            ADMIN, EXPIRED_TOKEN, RECORDED_KEY, ask, auth_on, call_signed, closed, done, log_in,
            post_json, read, signed, start_as_recorded, user,
        },
        data_directory, named,
        openapi::{self, Described},
        parsed,
    },
    xds,
};

/// Starts a node with permissions. Returns a token of the admin.
async fn start() -> (EmbeddedNode, String) {
    let node = EmbeddedNode::start_with(auth_on).await;
    let admin = log_in(&node, "nacos", ADMIN).await;
    (node, admin)
}

/// The hash of all that Raft committed, and the list of services.
async fn state(node: &Node, admin: &str) -> (Value, String) {
    let cluster = parsed(&read(node, "/roster/v1/cluster", admin).await);
    let hash = cluster["raft"]["stateHash"].clone();
    assert!(hash.is_string(), "{cluster}");

    let catalog = "/nacos/v1/ns/catalog/services?pageNo=1&pageSize=100";
    (hash, read(node, catalog, admin).await)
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

    /// Sends a request as each of them, and checks who is rejected.
    async fn check(
        &self,
        node: &Node,
        (method, target): (&str, &str),
        body: Option<&Value>,
        needs: &str,
    ) {
        for (who, token, may) in &self.0 {
            let (status, text) = ask(node, method, target, token, body).await;

            // Only Roster's own API tells a missing login from a missing permission.
            let lacks_login = ["nobody", "a wrong token"].contains(who);
            let rejection = if lacks_login && target.starts_with("/roster/") {
                401
            } else {
                403
            };
            assert_eq!(
                matches!(status, 401 | 403).then_some(status),
                (!may(needs)).then_some(rejection),
                "{who}, {method} {target} needs {needs}: {status} {text}"
            );
        }
    }

    /// The same for a gRPC request.
    async fn check_grpc(&self, session: &Session, kind: &str, body: &str, needs: &str) {
        for (who, token, may) in &self.0 {
            let answer = call_signed(session, kind, &body, token).await;
            assert_eq!(
                answer["errorCode"] != 403,
                may(needs),
                "{who}, {kind} needs {needs}: {answer}"
            );
        }
    }
}

/// Creates the service and the config that the examples of the OpenAPI description name.
async fn create_orders(node: &Node, admin: &str) {
    for target in [
        "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.1&port=8080&ephemeral=false",
        "/nacos/v1/cs/configs?dataId=orders.yaml&group=DEFAULT_GROUP&content=a",
    ] {
        done(node, "POST", target, admin).await;
    }
}

/// The permission that the example of an operation needs. Usually it is the described one.
fn needs_of_example(operation: &Described) -> &str {
    let Described { target, needs, .. } = operation;

    // Anybody is told that the first admin exists.
    if target.contains("/auth/user") && target.contains("/admin") {
        return "nothing";
    }

    // These examples name a service or a config, so there is nothing to leave out.
    if target.contains("/explain") {
        return "read service";
    }
    if target.starts_with("/roster/v1/configs/clone")
        || target.starts_with("/roster/v1/configs/import")
        || target.starts_with("/roster/v1/configs/apply?")
        || target.starts_with("/roster/v1/configs/revert")
        || target.starts_with("/roster/v1/configs/rollouts/advance")
    {
        return "write config";
    }
    if target.starts_with("/roster/v1/configs/rollouts/survey") {
        return "read config";
    }

    // `config_tools.rs` checks the permission of each config.
    let is_nacos_search = ["/list?", "/searchDetail?", "/history/configs?", "/export"]
        .iter()
        .any(|part| target.contains("/cs/") && target.contains(part));
    if needs.ends_with("each config") && !is_nacos_search {
        return "login";
    }

    needs
}

#[tokio::test]
async fn each_http_operation_needs_its_permission_and_a_rejected_one_changes_nothing() {
    let (node, admin) = start().await;
    let users = Users::create(&node, &admin).await;
    create_orders(&node, &admin).await;
    let before = state(&node, &admin).await;

    for operation in openapi::all(&node).await {
        // A login is answered by the password, and a logout would end the tokens of this test.
        let target = operation.target.as_str();
        if operation.is_stream || target.contains("/login") || target.contains("/logout") {
            continue;
        }

        let request = (operation.method, target);
        let body = operation.body.as_ref();
        let needs = needs_of_example(&operation);
        users.check(&node, request, body, needs).await;
    }

    assert_eq!(state(&node, &admin).await, before);
    node.stop().await;
}

#[tokio::test]
async fn only_a_request_to_rosters_own_api_without_a_valid_login_is_challenged() {
    let (node, admin) = start_as_recorded(ADMIN).await;
    let ann = user(&node, &admin, "ann", "public:*:*", "r").await;

    let accounts = "/roster/v1/access/accounts";
    let of_nacos = "/nacos/v1/ns/instance/list?serviceName=orders";
    for (target, token, status, reason) in [
        (accounts, "", 401, json!("not-logged-in")),
        (accounts, "wrong", 401, json!("token-invalid")),
        (accounts, EXPIRED_TOKEN, 401, json!("token-expired")),
        (accounts, ann.as_str(), 403, json!("permission-denied")),
        (accounts, admin.as_str(), 200, Value::Null),
        (of_nacos, "", 403, Value::Null),
        (of_nacos, EXPIRED_TOKEN, 403, Value::Null),
    ] {
        let request = HttpRequest::new("GET", target).headers(&[("accessToken", token)]);
        let answer = request.to(&node).await;
        let text = answer.text();

        assert_eq!(answer.status, status, "{target}: {text}");
        assert_eq!(parsed(&text)["reason"], reason, "{target}: {text}");
        assert_eq!(
            answer.header("www-authenticate"),
            (status == 401).then_some(r#"Bearer realm="roster""#),
            "{target}: {text}"
        );
    }
    node.stop().await;
}

#[tokio::test]
async fn the_permission_is_checked_before_the_values_of_other_parameters() {
    let (node, admin) = start().await;
    let users = Users::create(&node, &admin).await;
    create_orders(&node, &admin).await;
    let before = state(&node, &admin).await;

    let bad_address = json!({"service": "orders", "ip": "", "port": 0});
    let bad_threshold = json!({"service": "orders", "protectThreshold": 2});
    let bad_path = json!({"service": "orders", "checker": {"type": "http", "path": "\n"}});
    for (method, path, body) in [
        ("POST", "instances", Some(&bad_address)),
        ("DELETE", "instances?service=orders", None),
        ("POST", "services/protection", Some(&bad_threshold)),
        ("POST", "services/check", Some(&bad_path)),
    ] {
        let target = format!("/roster/v1/{path}");
        let request = (method, target.as_str());
        users.check(&node, request, body, "write service").await;
    }

    assert_eq!(state(&node, &admin).await, before);
    node.stop().await;
}

#[tokio::test]
async fn each_grpc_request_needs_its_permission() {
    let (node, admin) = start().await;
    let users = Users::create(&node, &admin).await;
    let session = Session::connect(&node).await;

    let instance = json!({"ip": "10.0.0.1", "port": 1});
    let register = json!({"type": "registerInstance", "instance": instance});
    let deregister = json!({"type": "deregisterInstance", "instance": instance});
    let batch = json!({"type": "batchRegisterInstance", "instances": [instance]});
    let query = json!({"cluster": ""});
    let subscribe = json!({"subscribe": true, "clusters": ""});
    let unsubscribe = json!({"subscribe": false, "clusters": ""});
    let page = json!({"pageNo": 1, "pageSize": 10});
    for (kind, members, needs) in [
        ("InstanceRequest", &register, "write service"),
        ("InstanceRequest", &deregister, "write service"),
        ("PersistentInstanceRequest", &register, "write service"),
        ("BatchInstanceRequest", &batch, "write service"),
        ("ServiceQueryRequest", &query, "read service"),
        ("SubscribeServiceRequest", &subscribe, "read service"),
        ("SubscribeServiceRequest", &unsubscribe, "login"),
        ("ServiceListRequest", &page, "read group"),
    ] {
        let body = named("orders", members.clone());
        users.check_grpc(&session, kind, &body, needs).await;
    }

    let draft = r#"{"dataId":"a","content":"x"}"#;
    for (kind, body, needs) in [
        ("ConfigQueryRequest", r#"{"dataId":"a"}"#, "read config"),
        ("ConfigPublishRequest", draft, "write config"),
        ("ConfigRemoveRequest", r#"{"dataId":"a"}"#, "write config"),
        ("ConfigBatchListenRequest", r#"{"listen":true}"#, "login"),
        ("InstanceRequest", "no JSON", "login"),
        ("HealthCheckRequest", "{}", "nothing"),
        ("ServerCheckRequest", "{}", "nothing"),
    ] {
        users.check_grpc(&session, kind, body, needs).await;
    }

    let target = "/nacos/v1/ns/instance/list?serviceName=orders";
    let list = read(&node, target, &admin).await;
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
        assert_eq!(status, 403, "{wrong}: {body}");
        assert!(body.starts_with("user not found!"), "{wrong}: {body}");
    }
    node.stop().await;
}

#[tokio::test]
async fn a_token_from_before_permissions_were_needed_stays_valid() {
    let data = data_directory();
    let start = |auth: &'static str| {
        let path = data.path().join("node");
        EmbeddedNode::start_with(move |raw| (raw.auth, raw.data) = (auth.parse().ok(), Some(path)))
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

/// The entries of the audit log that match `query`, newest first.
async fn audit_trail(node: &Node, admin: &str, query: &str) -> Vec<Value> {
    let answer = read(node, &format!("/roster/v1/access/audit?{query}"), admin).await;
    serde_json::from_value(parsed(&answer)["changes"].take()).expect("a list")
}

fn operations(trail: &[Value]) -> Vec<&str> {
    trail
        .iter()
        .map(|entry| entry["operation"].as_str().expect("a name"))
        .collect()
}

#[tokio::test]
async fn the_audit_trail_shows_who_changed_what_and_with_which_result() {
    let (node, admin) = start().await;
    let instance = "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.1&port=80&ephemeral=false";
    done(&node, "POST", instance, &admin).await;

    done(&node, "PUT", &format!("{instance}&weight=5"), &admin).await;
    let protection = json!({"service": "orders", "protectThreshold": 0.5});
    let status = post_json(&node, "/roster/v1/services/protection", &admin, &protection).await;
    assert_eq!(status, 200);
    let service = "/nacos/v1/ns/service?serviceName=orders";
    assert_eq!(ask(&node, "DELETE", service, &admin, None).await.0, 400);

    let trail = audit_trail(&node, &admin, "").await;
    assert_eq!(
        operations(&trail),
        ["removeService", "protectService", "updateInstance"]
    );
    let (rejected, protected, updated) = (&trail[0], &trail[1], &trail[2]);
    assert_eq!(rejected["status"], 409);
    assert_eq!(protected["after"]["protectThreshold"], 0.5, "{protected}");

    assert_eq!(updated["user"], "nacos");
    assert_eq!(updated["from"], "127.0.0.1");
    assert_eq!(
        updated["target"],
        "public:DEFAULT_GROUP:naming/orders 10.0.0.1:80"
    );
    assert_eq!(updated["status"], 200);
    assert_eq!(updated["before"]["weight"], 1.0, "{updated}");
    assert_eq!(updated["after"]["weight"], 5.0, "{updated}");

    let newest = audit_trail(&node, &admin, "target=naming/orders&limit=2").await;
    assert_eq!(newest.len(), 2);
    node.stop().await;
}

#[tokio::test]
async fn the_audit_trail_has_no_secrets_and_no_undeclared_parameters() {
    let (node, admin) = start().await;

    let padding: String = (0..900).map(|number| format!("&{number}=")).collect();
    let new_user = format!("/nacos/v3/auth/user?username=ann&password=hidden-password{padding}");
    done(&node, "POST", &new_user, &admin).await;
    let key = json!({"key": "aGlkZGVuIGtleSBoaWRkZW4ga2V5IGhpZGRlbiBrZXkgaGlkZGVu"});
    let status = post_json(&node, "/roster/v1/access/token-key", &admin, &key).await;
    assert_eq!(status, 200);

    let trail = audit_trail(&node, &admin, "").await;
    assert_eq!(operations(&trail), ["changeTokenKey", "createUser"]);
    assert_eq!(trail[1]["request"], json!({"username": "ann"}));

    let text = read(&node, "/roster/v1/access/audit", &admin).await;
    assert!(!text.contains("hidden"), "{text}");
    assert!(!text.contains("aGlkZGVu"), "{text}");
    node.stop().await;
}

#[tokio::test]
async fn a_deregistration_is_audited_only_for_a_persistent_instance() {
    let (node, admin) = start().await;
    let persistent = "orders&ip=10.0.0.1&port=80&ephemeral=false";
    let ephemeral = "carts&ip=10.0.0.1&port=81";

    for removal in [
        "/nacos/v1/ns/instance?serviceName",
        "/roster/v1/instances?service",
    ] {
        for instance in [persistent, ephemeral] {
            let registration = format!("/nacos/v1/ns/instance?serviceName={instance}");
            done(&node, "POST", &registration, &admin).await;
            done(&node, "DELETE", &format!("{removal}={instance}"), &admin).await;
        }
    }

    let trail = audit_trail(&node, &admin, "").await;
    assert_eq!(operations(&trail), ["deregisterInstance"; 2]);
    let of_orders = audit_trail(&node, &admin, "target=naming/orders").await;
    assert_eq!(of_orders, trail);
    node.stop().await;
}

#[tokio::test]
async fn observing_rejects_nothing_and_lists_who_would_be_rejected() {
    let node = EmbeddedNode::start_with(|raw| raw.auth = "observe".parse().ok()).await;
    for _ in 0..2 {
        done(
            &node,
            "POST",
            "/nacos/v1/ns/instance?serviceName=s&ip=10.0.0.1&port=1",
            "",
        )
        .await;
    }
    let rejections = node.get("/roster/v1/access/rejections").await;
    let first = &rejections["rejections"][1];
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
        "{rejections}"
    );
    node.stop().await;
}

#[tokio::test]
async fn the_first_admin_has_a_random_password_in_a_private_file() {
    let data = data_directory();
    let directory = data.path().join("node");
    let path = directory.clone();
    let node =
        EmbeddedNode::start_with(move |raw| (raw.auth, raw.data) = ("on".parse().ok(), Some(path)))
            .await;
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
        ask(
            &node,
            "POST",
            "/roster/v1/access/token-key",
            &old,
            Some(&short)
        )
        .await
        .0,
        400
    );
    let key = json!({ "key": RECORDED_KEY });
    let (status, body) = ask(
        &node,
        "POST",
        "/roster/v1/access/token-key",
        &old,
        Some(&key),
    )
    .await;
    assert_eq!(status, 200, "{body}");
    let list = "/nacos/v1/ns/instance/list?serviceName=s";
    let new = log_in(&node, "nacos", ADMIN).await;
    assert_ne!(old, new);
    for token in [old, new] {
        assert_eq!(ask(&node, "GET", list, &token, None).await.0, 200);
    }
    let admin = log_in(&node, "nacos", ADMIN).await;
    done(&node, "POST", "/roster/v1/access/token-key", &admin).await;
    let back = json!({"key": RECORDED_KEY, "revoke": true});
    assert_eq!(
        ask(
            &node,
            "POST",
            "/roster/v1/access/token-key",
            &admin,
            Some(&back)
        )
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

#[tokio::test]
async fn a_token_key_that_nacos_has_published_is_rejected() {
    let node = EmbeddedNode::start_with(auth_on).await;
    let admin = log_in(&node, "nacos", ADMIN).await;
    let shortened_default = format!("SecretKey{}", &"0123456789".repeat(6)[..59]);
    for key in [
        "VGhpc0lzTXlDdXN0b21TZWNyZXRLZXkwMTIzNDU2Nzg=",
        &shortened_default,
    ] {
        let body = json!({ "key": key });
        let target = "/roster/v1/access/token-key";
        let (status, answer) = ask(&node, "POST", target, &admin, Some(&body)).await;
        assert!(status == 400 && answer.contains("an example"), "{answer}");
    }
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "connects to 0.0.0.0")]
async fn a_node_that_others_can_reach_does_not_rely_on_the_password_of_the_guides() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = EmbeddedNode::start_with(|raw| {
        auth_on(raw);
        raw.admin_password = "change-me".parse().ok();
        raw.host = "0.0.0.0".parse().ok();
        raw.data = Some(dir.path().into());
    })
    .await;
    node.wait_until_ready().await;
    let random = std::fs::read_to_string(dir.path().join("admin-password")).expect("a password");
    let mut admin = log_in(&node, "nacos", random.trim()).await;

    for (password, is_reported) in [("change-me", true), ("our-own-password", false)] {
        let change = format!("/nacos/v3/auth/user?username=nacos&newPassword={password}");
        done(&node, "PUT", &change, &admin).await;
        admin = log_in(&node, "nacos", password).await;
        let (_, report) = ask(&node, "GET", "/roster/v1/doctor", &admin, None).await;
        assert_eq!(report.contains("published-secret"), is_reported, "{report}");
    }
    node.stop().await;
}
