//! The rotation of a password, and the plans of changes of users and roles. `sessions.rs` checks
//! that all streams end with an old password.

use roster_engine::acl::{Need, OperationId};
use serde_json::{Value, json};

use crate::{
    sessions::token_of_nacos,
    support::{
        DEADLINE, EmbeddedNode, HttpRequest, Node, Session,
        auth::{
            ADMIN, ask, call_signed, closed, done, log_in, post_json, read, start_as_recorded, user,
        },
        encoded, eventually, instance, named, openapi, parsed, until,
    },
};

const PASSWORD: &str = "/roster/v1/access/password";
const ROTATIONS: &str = "/roster/v1/access/rotations";
const PERMISSIONS: &str = "/roster/v1/access/permissions";
const LIST: &str = "/nacos/v1/ns/instance/list?serviceName=orders";
const NEW: &str = "a new password";
const HOUR: u64 = 3_600_000;

/// Starts a node whose user `app` may use the namespace `public`, with the password `pw`. Returns
/// the tokens of the admin and of that user.
async fn start() -> (EmbeddedNode, String, String) {
    let (node, admin) = start_as_recorded(ADMIN).await;
    let app = user(&node, &admin, "app", "public:*:*", "rw").await;
    (node, admin, app)
}

async fn post(node: &Node, target: &str, token: &str, body: &Value) -> Value {
    parsed(&ask(node, "POST", target, token, Some(body)).await.1)
}

async fn get(node: &Node, target: &str, token: &str) -> Value {
    parsed(&read(node, target, token).await)
}

/// Gives a user the password [`NEW`], and keeps the old one for so long.
async fn rotate(node: &Node, admin: &str, name: &str, millis: u64) {
    let request = json!({"user": name, "password": NEW, "keepOldMillis": millis});
    assert_eq!(post_json(node, PASSWORD, admin, &request).await, 200);
}

async fn login_status(node: &Node, name: &str, password: &str) -> u16 {
    let request = json!({"user": name, "password": password});
    post_json(node, "/roster/v1/access/login", "", &request).await
}

/// A connection that has sent one request, which must succeed.
async fn connection(node: &Node, token: &str, kind: &str, body: &str) -> Session {
    let session = Session::connect(node).await;
    let answer = call_signed(&session, kind, &body, token).await;
    assert_eq!(answer["resultCode"], 200, "{answer}");
    session
}

async fn provider(node: &Node, token: &str, port: u16) -> Session {
    let request = json!({"type": "registerInstance", "instance": instance(port)});
    connection(node, token, "InstanceRequest", &named("orders", request)).await
}

async fn listener(node: &Node, token: &str) -> Session {
    let listen =
        json!({"listen": true, "configListenContexts": [{"dataId": "a", "group": "g", "md5": ""}]})
            .to_string();
    connection(node, token, "ConfigBatchListenRequest", &listen).await
}

async fn instances(node: &Node, admin: &str) -> usize {
    let list = get(node, LIST, admin).await;
    list["hosts"].as_array().expect("a list").len()
}

/// The plan for one request to a path below `/roster/v1/access`.
async fn plan(node: &Node, token: &str, method: &str, path: &str, input: &Value) -> Value {
    let path = format!("/roster/v1/access/{path}");
    let request = json!({"steps": [{"method": method, "path": path, "input": input}]});
    let plan = post(node, "/roster/v1/plans", token, &request).await;
    assert!(plan["steps"][0]["rejection"].is_null(), "{plan}");
    assert!(plan["steps"][0]["changes"][0]["name"].is_string(), "{plan}");
    plan
}

/// One member of each object in a list.
fn each(list: &Value, member: &str) -> Vec<Value> {
    let objects = list.as_array().expect("a list").iter();
    objects.map(|object| object[member].clone()).collect()
}

async fn state_hash(node: &Node, admin: &str) -> Value {
    let hash = get(node, "/roster/v1/cluster", admin).await["raft"]["stateHash"].take();
    assert!(hash.is_string());
    hash
}

#[tokio::test]
async fn a_plan_counts_the_connections_and_instances_that_would_end() {
    let (node, admin, app) = start().await;
    let other = user(&node, &admin, "other", "public:*:*", "rw").await;
    for spare in [
        "role?role=spare&username=app",
        "permission?role=of-app&resource=dev:*:*&action=rw",
    ] {
        done(&node, "POST", &format!("/v3/auth/{spare}"), &admin).await;
    }
    let _clients = [
        provider(&node, &app, 1).await,
        provider(&node, &app, 2).await,
        listener(&node, &app).await,
        provider(&node, &other, 3).await,
    ];
    let before = state_hash(&node, &admin).await;

    let all = Some("This closes 3 connections with 2 instances");
    let providers = Some("This closes 2 connections with 2 instances");
    let permission = |resource| json!({"role": "of-app", "resource": resource, "action": "rw"});
    let role = |role| json!({"role": role, "user": "app"});
    let grant = json!({"role": "of-app", "namespace": "public", "action": "r", "user": "app"});
    let rotation = json!({"user": "app", "password": NEW, "keepOldMillis": HOUR});
    for (method, path, input, expected) in [
        (
            "POST",
            "password",
            json!({"user": "app", "password": NEW}),
            all,
        ),
        ("DELETE", "users", json!({"user": "app"}), all),
        ("DELETE", "role-bindings", role("of-app"), all),
        ("DELETE", "permissions", permission("public:*:*"), all),
        ("POST", "grant", grant, providers),
        // These hurt nobody, although some make the listener reconnect.
        ("POST", "token-key", json!({}), None),
        ("POST", "password", rotation, None),
        (
            "POST",
            "users",
            json!({"user": "new", "password": NEW}),
            None,
        ),
        ("POST", "role-bindings", role("of-other"), None),
        ("DELETE", "role-bindings", role("spare"), None),
        ("POST", "permissions", permission("*:*:config/*"), None),
        ("DELETE", "permissions", permission("dev:*:*"), None),
    ] {
        let plan = plan(&node, &admin, method, path, &input).await;
        let messages = each(&plan["warnings"], "message");
        let warnings: Vec<&str> = messages
            .iter()
            .filter_map(|message| message.as_str()?.split(" (").next())
            .collect();
        assert_eq!(
            warnings,
            Vec::from_iter(expected),
            "{method} {path} {input}"
        );
        assert!(!plan.to_string().contains("argon"), "{plan}");
    }

    assert_eq!(state_hash(&node, &admin).await, before);
    assert_eq!(instances(&node, &admin).await, 3);
    node.stop().await;
}

#[tokio::test]
async fn the_plan_of_a_revoked_key_counts_the_clients_of_all_users() {
    let (node, admin, app) = start().await;
    let clients = [
        provider(&node, &app, 1).await,
        provider(&node, &admin, 2).await,
    ];
    let before = state_hash(&node, &admin).await;
    let tied = |plan: &Value| {
        let fingerprint = plan["steps"][0]["fingerprint"].as_str().expect("a text");
        format!("/roster/v1/access/token-key?expectedPlan={fingerprint}")
    };

    let revoke = json!({"revoke": true});
    let harmful = plan(&node, &admin, "POST", "token-key", &revoke).await;
    assert_eq!(harmful["access"]["grpcClients"]["count"], 2);
    assert_eq!(harmful["access"]["instanceCount"], 2);

    let harmless = plan(&node, &admin, "POST", "token-key", &json!({})).await;
    let answer = post(&node, &tied(&harmless), &admin, &revoke).await;
    assert_eq!(answer["reason"], "plan-outdated");
    assert_eq!(state_hash(&node, &admin).await, before);

    // The request gets another random key than its plan, and still fits it.
    let status = post_json(&node, &tied(&harmful), &admin, &revoke).await;
    assert_eq!(status, 200);
    for client in &clients {
        closed(client).await;
    }
    node.stop().await;
}

#[tokio::test]
async fn a_plan_counts_programs_over_http_but_no_people() {
    let (node, admin, app) = start().await;
    let register = async |agent: &str| {
        let target = "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.1&port=1";
        let headers = [("accessToken", app.as_str()), ("User-Agent", agent)];
        let answer = HttpRequest::new("POST", target)
            .headers(&headers)
            .to(&node)
            .await;
        assert_eq!(answer.status, 200);
    };
    let change = json!({"user": "app", "password": NEW});

    register("Mozilla/5.0").await;
    let harmless = plan(&node, &admin, "POST", "password", &change).await;
    assert_eq!(harmless["warnings"], json!([]));

    register("Nacos-Java-Client:v1.4.8").await;
    let grant = json!({"role": "of-app", "namespace": "public", "action": "r", "user": "app"});
    for (path, input) in [("password", change), ("grant", grant)] {
        let plan = plan(&node, &admin, "POST", path, &input).await;
        assert_eq!(each(&plan["warnings"], "kind"), ["rejects-http-clients"]);
        assert_eq!(plan["access"]["httpClients"]["count"], 1);
    }
    node.stop().await;
}

#[tokio::test]
async fn the_plan_of_a_rotation_fits_only_a_rotation_and_confirms_no_guess() {
    let (node, admin, app) = start().await;
    let mut request = json!({"user": "app", "password": NEW, "keepOldMillis": HOUR});
    request["oldPassword"] = "a wrong guess".into();
    let guessed = plan(&node, &app, "POST", "password", &request).await;
    request["oldPassword"] = "pw".into();
    let planned = plan(&node, &app, "POST", "password", &request).await;
    assert_eq!(guessed["fingerprint"], planned["fingerprint"]);

    let fingerprint = planned["steps"][0]["fingerprint"].as_str().expect("a text");
    let tied = format!("{PASSWORD}?expectedPlan={fingerprint}");
    let at_once = json!({"user": "app", "password": NEW});
    let answer = post(&node, &tied, &admin, &at_once).await;
    assert_eq!(answer["reason"], "plan-outdated");

    assert_eq!(post_json(&node, &tied, &app, &request).await, 200);
    done(&node, "GET", LIST, &app).await;
    node.stop().await;
}

#[tokio::test]
async fn a_rotation_keeps_all_logins_and_shows_who_still_uses_the_old_password() {
    let (node, admin, app) = start().await;
    let logged_out = log_in(&node, "app", "pw").await;
    done(&node, "POST", "/roster/v1/access/logout", &logged_out).await;
    let old_client = provider(&node, &app, 1).await;

    rotate(&node, &admin, "app", HOUR).await;
    let new = log_in(&node, "app", NEW).await;
    let _new_client = provider(&node, &new, 2).await;
    let list = get(&node, ROTATIONS, &admin).await;
    assert_eq!(each(&list["rotations"], "user"), ["app"]);
    let clients = &list["rotations"][0]["clients"];
    assert_eq!(each(clients, "instanceCount"), [1]);
    let report = get(&node, "/roster/v1/doctor", &admin).await;
    assert!(each(&report["findings"], "kind").contains(&json!("old-password-in-use")));

    // Each form of the old login works, but a logout is not undone.
    for token in [app, log_in(&node, "app", "pw").await, token_of_nacos("app")] {
        done(&node, "GET", LIST, &token).await;
    }
    done(
        &node,
        "GET",
        &format!("{LIST}&username=app&password=pw"),
        "",
    )
    .await;
    assert_eq!(ask(&node, "GET", LIST, &logged_out, None).await.0, 403);
    let list = get(&node, ROTATIONS, &admin).await;
    assert!(each(&list["rotations"][0]["clients"], "connections").contains(&json!(0)));
    assert_eq!(instances(&node, &admin).await, 2);

    let finish = plan(
        &node,
        &admin,
        "DELETE",
        "rotations",
        &json!({"user": "app"}),
    )
    .await;
    assert_eq!(finish["access"]["grpcClients"]["count"], 1);
    done(&node, "DELETE", &format!("{ROTATIONS}?user=app"), &admin).await;
    closed(&old_client).await;
    eventually("one instance is left", async || {
        instances(&node, &admin).await == 1
    })
    .await;
    assert_eq!(login_status(&node, "app", "pw").await, 401);
    assert_eq!(get(&node, ROTATIONS, &admin).await["rotations"], json!([]));
    node.stop().await;
}

#[tokio::test]
async fn an_old_password_ends_at_its_time_and_does_not_return() {
    let (node, admin, app) = start().await;
    let client = provider(&node, &app, 1).await;
    for millis in [0, 31 * 24 * HOUR, u64::MAX] {
        let request = json!({"user": "app", "password": NEW, "keepOldMillis": millis});
        let answer = post(&node, PASSWORD, &admin, &request).await;
        assert_eq!(answer["reason"], "out-of-range");
    }

    rotate(&node, &admin, "app", 300).await;
    closed(&client).await;

    // A logout stores the user again, with the expired password.
    let new = log_in(&node, "app", NEW).await;
    done(&node, "POST", "/roster/v1/access/logout", &new).await;
    let extension = json!({"user": "app", "keepOldMillis": HOUR});
    let answer = post(&node, ROTATIONS, &admin, &extension).await;
    assert_eq!(answer["reason"], "rotation-not-found");

    // Nor does the next rotation bring back a login.
    rotate(&node, &admin, "app", HOUR).await;
    assert_eq!(login_status(&node, "app", "pw").await, 401);
    for token in [app, token_of_nacos("app")] {
        assert_eq!(ask(&node, "GET", LIST, &token, None).await.0, 403);
    }
    node.stop().await;
}

/// The names of the operations that only read, although they need an admin or the own account. A
/// new operation must be refused to old passwords, or be added here.
const READS_OF_ADMINS: &str = "getDoctorReport checkMigration hasPermission getConnectionCounts \
    updateNodes setLookup leaveCluster";

#[test]
fn old_passwords_are_rejected_all_operations_of_admins_that_change_something() {
    for operation in OperationId::ALL {
        let name = operation.name();
        let is_restricted = matches!(operation.need(), Need::Admin | Need::OwnAccount);
        let only_reads =
            name.starts_with("list") || READS_OF_ADMINS.split(' ').any(|read| read == name);
        assert_eq!(
            operation.needs_current_password(),
            is_restricted && !only_reads,
            "{name}"
        );
    }
}

#[tokio::test]
async fn no_route_lets_an_old_password_change_an_account() {
    let (node, admin) = start_as_recorded(ADMIN).await;
    // The examples name these users, so that they are about the own account too.
    let mut old_tokens = Vec::new();
    for name in ["ann", "bob"] {
        old_tokens.push(user(&node, &admin, name, "public:*:*", "rw").await);
        old_tokens.push(token_of_nacos(name));
        let promote = format!("/v3/auth/role?role=ROLE_ADMIN&username={name}");
        done(&node, "POST", &promote, &admin).await;
        rotate(&node, &admin, name, HOUR).await;
        old_tokens.push(log_in(&node, name, "pw").await);
    }
    let description = node.get("/roster/v1/openapi.json").await;
    let before = state_hash(&node, &admin).await;

    let mut tried = 0;
    for operation in openapi::by_tag(&description).into_values().flatten() {
        let openapi::Described {
            key,
            method,
            target,
            body,
            needs,
            ..
        } = &operation;
        let is_restricted = ["admin", "own account"].contains(&needs.as_str());
        let is_about_access = key.contains("/auth/") || key.contains("/access/");
        // Anybody is told that the first admin exists.
        let is_first_admin = key.contains("/auth/") && key.ends_with("/admin");
        let changes_access =
            is_restricted && is_about_access && *method != "get" && !is_first_admin;
        if !changes_access && !key.ends_with("/cluster/backup") {
            continue;
        }

        tried += 1;
        for token in &old_tokens {
            let (status, text) = ask(&node, method, target, token, body.as_ref()).await;
            assert_eq!(status, 403, "{key}: {text}");
            assert!(text.contains("password"), "{key}: {text}");
        }
    }
    assert!(tried >= 30, "only {tried} routes");

    // The password itself is no better than its token, nor does it confirm a change.
    let change = encoded(&[("username", "ann"), ("newPassword", NEW)]);
    let request = HttpRequest::new("PUT", &format!("/v3/auth/user?{change}"));
    let headers = [("username", "ann"), ("password", "pw")];
    assert_eq!(request.headers(&headers).to(&node).await.status, 403);
    let current = log_in(&node, "ann", NEW).await;
    let request = json!({"user": "ann", "password": "another password", "oldPassword": "pw"});
    let answer = post(&node, PASSWORD, &current, &request).await;
    assert_eq!(answer["reason"], "old-password-wrong");
    assert_eq!(state_hash(&node, &admin).await, before);

    // The old password still reads and writes, and the new one may do everything.
    let publish = "/nacos/v1/cs/configs?dataId=a&group=g&content=1";
    done(&node, "POST", publish, &old_tokens[0]).await;
    done(&node, "GET", ROTATIONS, &old_tokens[0]).await;
    done(&node, "DELETE", &format!("{ROTATIONS}?user=ann"), &current).await;
    node.stop().await;
}

#[tokio::test]
async fn the_console_says_that_it_cannot_end_the_login_of_an_old_password() {
    let (node, admin, app) = start().await;
    rotate(&node, &admin, "app", HOUR).await;

    let cookie = format!("roster-session={app}");
    let headers = [
        ("Cookie", cookie.as_str()),
        ("Sec-Fetch-Site", "same-origin"),
    ];
    let request = HttpRequest::new("POST", "/console/logout").headers(&headers);
    let page = request.to(&node).await.text();
    assert!(page.contains("could not revoke your token"), "{page}");
    node.stop().await;
}

#[tokio::test]
async fn instances_that_end_with_their_password_are_a_loss_and_a_problem() {
    let (node, admin, app) = start().await;
    let clients = [
        provider(&node, &app, 1).await,
        provider(&node, &app, 2).await,
    ];
    let problems = async || {
        let mut report = get(&node, "/roster/v1/doctor", &admin).await;
        let mut findings = report["findings"].take();
        let list = findings.as_array_mut().expect("a list");
        list.retain(|finding| finding["severity"] == "critical");
        each(&findings, "kind")
    };

    let change = json!({"user": "app", "password": NEW});
    assert_eq!(post_json(&node, PASSWORD, &admin, &change).await, 200);
    for client in &clients {
        closed(client).await;
    }

    // Nobody subscribes to the service.
    let incident = until("the incident has both instances", DEADLINE, async || {
        let incident = get(&node, "/roster/v1/losses", &admin).await["incidents"][0].clone();
        (incident["services"][0]["lostCount"] == 2).then_some(incident)
    })
    .await;
    assert_eq!(incident["severity"], "critical");
    let history = read(&node, "/roster/v1/explain?service=orders", &admin).await;
    assert!(
        history.contains("password or permissions changed"),
        "{history}"
    );
    assert_eq!(problems().await, ["access-lost"]);

    let new = log_in(&node, "app", NEW).await;
    let _back = [
        provider(&node, &new, 1).await,
        provider(&node, &new, 2).await,
    ];
    eventually("the finding has ended", async || {
        problems().await.is_empty()
    })
    .await;
    node.stop().await;
}

#[tokio::test]
async fn a_change_of_a_permission_names_what_the_role_still_has() {
    let (node, admin, _) = start().await;
    let add = async |resource: &str, action: &str| {
        let request = json!({"role": "of-app", "resource": resource, "action": action});
        let answer = post(&node, PERMISSIONS, &admin, &request).await;
        each(&answer["remainingPermissions"], "action")
    };
    let remove = async |resource: &str, action: &str| {
        let query = encoded(&[
            ("role", "of-app"),
            ("resource", resource),
            ("action", action),
        ]);
        let target = format!("{PERMISSIONS}?{query}");
        let answer = parsed(&ask(&node, "DELETE", &target, &admin, None).await.1);
        each(&answer["remainingPermissions"], "action")
    };

    assert_eq!(add("public:*:*", "r").await, ["rw"]);
    assert_eq!(add("public:*:naming/orders", "r").await, ["rw"]);
    assert_eq!(remove("public:*:*", "rw").await, ["r"]);
    assert!(add("public:*:config/*", "r").await.is_empty());
    assert_eq!(remove("public:*:config/*", "r").await, ["r"]);
    assert!(remove("public:*:*", "r").await.is_empty());
    node.stop().await;
}
