//! No change overwrites something that its author has not seen.
//! `tests/system/console/every-form.js` tries the same for each form of the console.

use serde_json::{Value, json};

use crate::{
    plans::{plan, post, tied},
    support::{
        Certificates, EmbeddedNode, HttpRequest, Node,
        auth::{read, start_as_recorded, user},
    },
};

const CONTENT: &str = "/roster/v1/configs/content";
const PROMOTE: &str = "/roster/v1/configs/promote";
const INSTANCES: &str = "/roster/v1/instances";
const OVERRIDE: &str = "/roster/v1/instances/override";
const MAINTENANCE: &str = "/roster/v1/hosts/maintenance";
const GRANT: &str = "/roster/v1/access/grant";
const ROTATIONS: &str = "/roster/v1/access/rotations";
const SITES: &str = "/roster/v1/sites";
const CHECK: &str = "/roster/v1/services/check";
const HOUR: u64 = 3_600_000;

/// The members of both objects.
fn with(base: &Value, more: Value) -> Value {
    let Value::Object(mut members) = more else {
        panic!("{more} is no object");
    };
    for (name, value) in base.as_object().expect("an object") {
        members.entry(name).or_insert_with(|| value.clone());
    }
    members.into()
}

/// Makes a change that must succeed.
async fn change(node: &Node, token: &str, target: &str, body: Value) {
    let answer = post(node, token, target, &body).await;
    assert!(answer["reason"].is_null(), "{body}: {answer}");
}

fn warnings(plan: &Value) -> Vec<&str> {
    let warnings = plan["warnings"].as_array().expect("warnings");
    Vec::from_iter(warnings.iter().filter_map(|one| one["kind"].as_str()))
}

async fn plan_step(node: &Node, step: &Value) -> Value {
    post(node, "", "/roster/v1/plans", &json!({"steps": [step]})).await
}

/// Whether the console asks for a confirmation before it sends this step.
async fn is_reviewed(node: &Node, step: &Value) -> bool {
    let body = json!({"steps": [step]});
    let request = HttpRequest::new("POST", "/console/plan").json(&body);
    let answer = request.to(node).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    answer.text().contains("data-needs-review")
}

fn instance() -> Value {
    json!({"service": "cart", "ip": "127.0.0.9", "port": 1})
}

/// A node with [`instance`] and a second one, so that its service stays available.
async fn start_with_instances() -> EmbeddedNode {
    let node = EmbeddedNode::start().await;
    change(&node, "", INSTANCES, instance()).await;
    let other = with(&instance(), json!({"ip": "127.0.0.8"}));
    change(&node, "", INSTANCES, other).await;
    node
}

async fn config(node: &Node, gray: &str) -> Value {
    node.get(&format!("{CONTENT}?dataId=a&gray={gray}")).await
}

async fn publish(node: &Node, more: Value) -> Value {
    let body = with(&json!({"dataId": "a", "content": "1\n2\n"}), more);
    post(node, "", CONTENT, &body).await
}

#[tokio::test]
async fn the_console_asks_before_it_replaces_a_value_that_the_form_does_not_show() {
    let node = start_with_instances().await;
    let input = with(&instance(), json!({"weight": 3}));
    let blind = json!({"method": "POST", "path": OVERRIDE, "input": input});
    let informed = with(&blind, json!({"seen": {"weight": "1"}}));
    assert!(is_reviewed(&node, &blind).await);
    assert!(!is_reviewed(&node, &informed).await);

    // A change of another attribute is not overwritten.
    let labelled = with(&instance(), json!({"metadata": {"zone": "a"}}));
    change(&node, "", OVERRIDE, labelled).await;
    assert!(!is_reviewed(&node, &informed).await);

    change(&node, "", OVERRIDE, with(&instance(), json!({"weight": 0}))).await;
    assert!(is_reviewed(&node, &informed).await);
    let planned = plan_step(&node, &informed).await;
    assert_eq!(warnings(&planned), ["changed-meanwhile"]);

    // Something new replaces nothing.
    let input = with(&instance(), json!({"port": 2}));
    let new = json!({"method": "POST", "path": INSTANCES, "input": input});
    assert!(!is_reviewed(&node, &new).await);
    node.stop().await;
}

#[tokio::test]
async fn the_console_asks_before_it_replaces_a_secret_of_a_health_check() {
    let node = EmbeddedNode::start().await;
    let persistent = with(&instance(), json!({"ephemeral": false}));
    change(&node, "", INSTANCES, persistent).await;
    let path = "/roster/v1/services/check";
    let check = |token: &str| {
        let checker = json!({"type": "http", "path": "/", "headers": {"Token": token}});
        json!({"service": "cart", "checker": checker})
    };
    change(&node, "", path, check("theirs")).await;

    let step = |token| json!({"method": "POST", "path": path, "input": check(token), "seen": {}});
    assert!(!is_reviewed(&node, &step("theirs")).await);
    assert!(is_reviewed(&node, &step("mine")).await);
    let planned = plan_step(&node, &step("mine")).await;
    assert!(!planned.to_string().contains("theirs"), "{planned}");
    node.stop().await;
}

#[tokio::test]
async fn the_plan_of_an_undo_warns_of_a_later_change_of_the_same_value() {
    let node = start_with_instances().await;
    let heavier = with(&instance(), json!({"weight": 3}));
    let planned = plan(&node, "", OVERRIDE, &[&heavier]).await;
    let undo = &planned["steps"][0]["undoSteps"][0];
    change(&node, "", OVERRIDE, heavier).await;

    for (later, expected) in [
        (json!({"enabled": false}), false),
        (json!({"weight": 0}), true),
    ] {
        change(&node, "", OVERRIDE, with(&instance(), later)).await;
        let planned = plan_step(&node, undo).await;
        assert_eq!(planned["steps"][0]["changedMeanwhile"], expected);
    }
    node.stop().await;
}

#[tokio::test]
async fn a_draft_conflicts_with_a_later_change_of_the_same_attribute() {
    let node = EmbeddedNode::start().await;
    publish(&node, json!({"description": "first"})).await;
    let base = json!({"baseRevision": config(&node, "").await["revision"]});
    publish(&node, json!({"description": "Bob", "content": "1\nBob\n"})).await;

    let answer = publish(&node, with(&base, json!({"description": "Ann"}))).await;
    assert_eq!(answer["reason"], "merge-conflict");

    // An attribute that the draft only repeats is no change.
    let other = json!({"description": "first", "app": "shop"});
    publish(&node, with(&base, other)).await;
    let merged = config(&node, "").await;
    assert_eq!([&merged["description"], &merged["app"]], ["Bob", "shop"]);

    let forced = json!({"description": "Ann", "overwrite": true});
    publish(&node, with(&base, forced)).await;
    let stored = config(&node, "").await;
    assert_eq!(stored["description"], "Ann");
    assert_eq!(stored["content"], "1\nBob\n");
    node.stop().await;
}

#[tokio::test]
async fn a_promotion_keeps_the_attributes_that_changed_during_the_gray_release() {
    let node = EmbeddedNode::start().await;
    let promotion = json!({"dataId": "a", "gray": "tag_x"});
    publish(&node, json!({"description": "first"})).await;
    publish(&node, json!({"grayTag": "x", "app": "shop"})).await;
    publish(&node, json!({"description": "Bob", "format": "properties"})).await;
    change(&node, "", PROMOTE, promotion.clone()).await;
    let stored = config(&node, "").await;
    assert_eq!(
        [&stored["description"], &stored["format"], &stored["app"]],
        ["Bob", "properties", "shop"]
    );

    publish(&node, json!({"grayTag": "x", "description": "Ann"})).await;
    publish(&node, json!({"description": "Bob again"})).await;
    let answer = post(&node, "", PROMOTE, &promotion).await;
    assert_eq!(answer["reason"], "promote-conflict");
    node.stop().await;
}

#[tokio::test]
async fn a_draft_of_a_gray_release_is_merged_with_the_changes_of_that_release() {
    let node = EmbeddedNode::start().await;
    publish(&node, json!({"content": "normal\n"})).await;
    let one = json!({"grayIps": ["127.0.0.1"]});
    publish(&node, with(&one, json!({"description": "gray"}))).await;
    let base = json!({"baseRevision": config(&node, "beta").await["revision"]});
    publish(&node, with(&one, json!({"content": "1\nBob\n"}))).await;

    let widened = json!({"grayIps": ["127.0.0.1", "127.0.0.2"], "content": "Ann\n2\n"});
    publish(&node, with(&base, widened)).await;
    let release = config(&node, "beta").await;
    assert_eq!(release["content"], "Ann\nBob\n");
    assert_eq!(release["description"], "gray");

    let moved = publish(&node, with(&base, json!({"grayIps": ["127.0.0.3"]}))).await;
    assert_eq!(moved["reason"], "merge-conflict");

    // A draft that leaves the addresses as they were gets the current ones.
    let base = json!({"baseRevision": release["revision"], "grayIps": release["grayIps"]});
    let theirs = json!({"grayIps": ["127.0.0.1", "127.0.0.2", "127.0.0.3"]});
    publish(&node, with(&theirs, json!({"content": "Ann\nBob\n"}))).await;
    publish(&node, with(&base, json!({"content": "edited\n"}))).await;
    let release = config(&node, "beta").await;
    assert_eq!(release["content"], "edited\n");
    assert_eq!(release["grayIps"], theirs["grayIps"]);
    node.stop().await;
}

#[tokio::test]
async fn a_grant_without_an_action_keeps_the_access_of_the_team() {
    let (node, admin) = start_as_recorded("of-the-admin").await;
    let team = json!({"role": "team", "namespace": "public", "password": "a long password"});
    let member = |user| with(&team, json!({"user": user}));
    let actions = async || {
        let accounts = read(&node, "/roster/v1/access/accounts", &admin).await;
        let accounts: Value = serde_json::from_str(&accounts).expect("JSON");
        let permissions = accounts["permissions"].as_array().expect("a list").iter();
        let of_team = permissions.filter(|one| one["role"] == "team");
        Vec::from_iter(of_team.map(|one| one["action"].clone()))
    };

    change(&node, &admin, GRANT, member("ann")).await;
    assert_eq!(actions().await, ["r"]);
    let writer = with(&member("bob"), json!({"action": "rw"}));
    change(&node, &admin, GRANT, writer).await;
    change(&node, &admin, GRANT, member("eve")).await;
    assert_eq!(actions().await, ["rw"]);

    // A permission for a part of the namespace is not widened.
    let part = json!({"role": "of-pay", "namespace": "public", "user": "ann"});
    user(&node, &admin, "pay", "public:PAY:*", "rw").await;
    change(&node, &admin, GRANT, part).await;
    let accounts = read(&node, "/roster/v1/access/accounts", &admin).await;
    let accounts: Value = serde_json::from_str(&accounts).expect("JSON");
    let permissions = accounts["permissions"].as_array().expect("a list").iter();
    let of_pay = permissions.filter(|one| one["role"] == "of-pay");
    let resources = Vec::from_iter(of_pay.map(|one| one["resource"].clone()));
    assert_eq!(resources, ["public:PAY:*"]);
    node.stop().await;
}

#[tokio::test]
async fn a_plan_warns_if_a_rotation_or_a_maintenance_would_end_earlier() {
    let (node, admin) = start_as_recorded("of-the-admin").await;
    let user = json!({"user": "ann", "password": "a long password"});
    change(&node, &admin, "/roster/v1/access/users", user.clone()).await;
    let rotation = json!({"password": "another password", "keepOldMillis": 24 * HOUR});
    let rotation = with(&user, rotation);
    change(&node, &admin, "/roster/v1/access/password", rotation).await;
    let host = json!({"ip": "127.0.0.9", "reason": "kernel", "allowEmpty": true});
    change(&node, &admin, MAINTENANCE, host.clone()).await;

    for (path, target, duration) in [
        (ROTATIONS, json!({"user": "ann"}), "keepOldMillis"),
        (MAINTENANCE, host, "durationMillis"),
    ] {
        let lasting = |hours: u64| with(&target, json!({duration: hours * HOUR}));
        let shorter = plan(&node, &admin, path, &[&lasting(1)]).await;
        assert_eq!(warnings(&shorter), ["ends-earlier"], "{path}");
        for hours in [24, 48] {
            let planned = plan(&node, &admin, path, &[&lasting(hours)]).await;
            assert!(warnings(&planned).is_empty(), "{planned}");
        }
    }

    // Bob extends the rotation after Ann's preview.
    let two_days = json!({"user": "ann", "keepOldMillis": 48 * HOUR});
    let planned = plan(&node, &admin, ROTATIONS, &[&two_days]).await;
    let week = with(&two_days, json!({"keepOldMillis": 168 * HOUR}));
    change(&node, &admin, ROTATIONS, week).await;
    let answer = post(&node, &admin, &tied(ROTATIONS, &planned), &two_days).await;
    assert_eq!(answer["reason"], "plan-outdated");
    node.stop().await;
}

#[tokio::test]
async fn a_link_keeps_the_settings_that_a_request_omits() {
    let node = EmbeddedNode::start().await;
    let link = json!({"site": "west", "urls": ["http://127.0.0.1:1"], "force": true});
    let settings =
        json!({"servicePattern": "prod:*:*", "user": "reader", "password": "top-secret"});
    change(&node, "", SITES, with(&link, settings)).await;
    let changed_fields = async |more| {
        let planned = plan(&node, "", SITES, &[&with(&link, more)]).await;
        assert!(!planned.to_string().contains("top-secret"), "{planned}");
        let fields = planned["steps"][0]["changes"][0]["fields"].as_array();
        let fields = fields.expect("fields").iter();
        Vec::from_iter(fields.map(|field| field["name"].clone()))
    };

    assert_eq!(changed_fields(json!({"priority": 2})).await, ["priority"]);
    assert_eq!(
        changed_fields(json!({"user": ""})).await,
        ["user", "password"]
    );

    // The stored password goes to no other server.
    let elsewhere = with(&link, json!({"urls": ["http://127.0.0.2:1"]}));
    let answer = post(&node, "", SITES, &elsewhere).await;
    assert_eq!(answer["reason"], "invalid-request");

    let mine = with(&link, json!({"priority": 2}));
    let planned = plan(&node, "", SITES, &[&mine]).await;
    change(&node, "", SITES, with(&link, json!({"priority": 3}))).await;
    let answer = post(&node, "", &tied(SITES, &planned), &mine).await;
    assert_eq!(answer["reason"], "plan-outdated");
    node.stop().await;
}

#[tokio::test]
async fn a_namespace_with_a_random_id_can_be_tied_to_its_plan() {
    let node = EmbeddedNode::start().await;
    let (path, namespace) = ("/roster/v1/namespaces", json!({"name": "Team"}));
    let planned = plan(&node, "", path, &[&namespace]).await;
    change(&node, "", &tied(path, &planned), namespace).await;
    node.stop().await;
}

#[tokio::test]
async fn a_plan_warns_of_copies_with_invalid_syntax() {
    let node = EmbeddedNode::start().await;
    let clone = json!({"dataId": "a", "toDataId": "b"});
    let conflict = "<<<<<<< ours\n1\n=======\n2\n>>>>>>> theirs\n";
    for (content, expected) in [("1\n", &[][..]), (conflict, &["invalid-syntax"])] {
        publish(&node, json!({"content": content, "skipCheck": true})).await;
        let planned = plan(&node, "", "/roster/v1/configs/clone", &[&clone]).await;
        assert_eq!(warnings(&planned), expected);
    }
    node.stop().await;
}

fn check_of(checker: Value) -> Value {
    with(
        &json!({"service": "cart"}),
        Value::from_iter([("checker", checker)]),
    )
}

fn http_check(query: &str, token: &str) -> Value {
    check_of(json!({"type": "http", "path": format!("/up?{query}"), "headers": {"Token": token}}))
}

fn mysql_check(password: &str) -> Value {
    check_of(json!({"type": "mysql", "user": "probe", "password": password, "query": "SELECT 1"}))
}

fn keeping(checker: Value) -> Value {
    with(&check_of(checker), json!({"keepSecrets": true}))
}

/// A node with a persistent [`instance`], and the tokens of an admin and of another writer.
async fn start_with_team() -> (EmbeddedNode, String, String) {
    let (node, admin) = start_as_recorded("of-the-admin").await;
    let team = user(&node, &admin, "team", "public:*:*", "rw").await;
    let persistent = with(&instance(), json!({"ephemeral": false}));
    change(&node, &admin, INSTANCES, persistent).await;
    (node, admin, team)
}

/// The changed fields in the plan of a health check, each as `name newValue`.
async fn check_changes(node: &Node, token: &str, input: &Value) -> Vec<String> {
    let planned = plan(node, token, CHECK, &[input]).await;
    let step = &planned["steps"][0];
    assert!(step["rejection"].is_null(), "{planned}");
    let fields = step["changes"][0]["fields"]
        .as_array()
        .into_iter()
        .flatten();
    let describe = |field: &Value| format!("{} {}", field["name"], field["newValue"]);
    Vec::from_iter(fields.map(|field| describe(field).replace('"', "")))
}

#[tokio::test]
async fn a_plan_is_outdated_after_a_change_of_a_secret() {
    let (node, admin, _) = start_with_team().await;
    let new_ca = || {
        let certificates = Certificates::create(&["localhost"]);
        std::fs::read_to_string(certificates.path("ca.pem")).expect("a CA")
    };
    let link = |password: &str, ca: &str| {
        let urls = ["http://127.0.0.1:1"];
        let site = json!({"site": "west", "urls": urls, "force": true});
        with(&site, json!({"user": "u", "password": password, "ca": ca}))
    };
    for (path, [first, mine, theirs]) in [
        (CHECK, ["a", "b", "c"].map(|token| http_check("q", token))),
        (CHECK, ["a", "b", "c"].map(|query| http_check(query, "t"))),
        (CHECK, ["a", "b", "c"].map(mysql_check)),
        (SITES, ["a", "b", "c"].map(|password| link(password, ""))),
        (
            SITES,
            [new_ca(), new_ca(), new_ca()].map(|ca| link("p", &ca)),
        ),
    ] {
        change(&node, &admin, path, first).await;
        let planned = plan(&node, &admin, path, &[&mine]).await;
        change(&node, &admin, path, theirs).await;
        let answer = post(&node, &admin, &tied(path, &planned), &mine).await;
        assert_eq!(answer["reason"], "plan-outdated", "{mine}");

        let planned = plan(&node, &admin, path, &[&mine]).await;
        change(&node, &admin, &tied(path, &planned), mine).await;
    }
    node.stop().await;
}

#[tokio::test]
async fn a_plan_does_not_confirm_a_guess_of_a_secret() {
    let (node, admin, team) = start_with_team().await;
    change(&node, &admin, CHECK, http_check("q", "right")).await;

    // The second step begins with the guess as the secret.
    let later = http_check("other", "other");
    let right = plan(&node, &team, CHECK, &[&http_check("q", "right"), &later]).await;
    let wrong = plan(&node, &team, CHECK, &[&http_check("q", "wrong"), &later]).await;
    assert_eq!(right["steps"], wrong["steps"]);
    node.stop().await;
}

#[tokio::test]
async fn a_check_keeps_the_secrets_that_a_request_omits() {
    let (node, admin, team) = start_with_team().await;
    for (kind, check, removal, removed) in [
        (
            "http",
            http_check("q", "t"),
            json!({"headers": {}}),
            "headers (removed)",
        ),
        (
            "mysql",
            mysql_check("p"),
            json!({"password": ""}),
            "password (removed)",
        ),
    ] {
        change(&node, &admin, CHECK, check.clone()).await;
        let slower = json!({"type": kind, "intervalMillis": 9_000});
        change(&node, &team, CHECK, keeping(slower.clone())).await;
        assert_eq!(
            check_changes(&node, &admin, &check).await,
            ["intervalMillis "]
        );

        // Without the option, a request replaces the whole check.
        for input in [keeping(with(&slower, removal)), check_of(slower)] {
            let changes = check_changes(&node, &admin, &input).await;
            assert!(changes.iter().any(|one| one == removed), "{changes:?}");
        }
    }
    node.stop().await;
}

#[tokio::test]
async fn only_an_admin_can_redirect_a_kept_secret() {
    let (node, admin, team) = start_with_team().await;
    let with_header = check_of(json!({"type": "http", "path": "/", "headers": {"Token": "t"}}));
    let http = |more| keeping(with(&json!({"type": "http"}), more));
    let mysql = |more| keeping(with(&json!({"type": "mysql"}), more));
    let recipients = |entry: &str| with(&http(json!({})), json!({"secretRecipients": [entry]}));
    for (stored, redirected) in [
        (&with_header, http(json!({"path": "/echo"}))),
        (&with_header, with(&http(json!({})), json!({"port": 2}))),
        (&with_header, recipients("127.0.0.0/8")),
        (
            &http_check("q", "t"),
            http(json!({"headers": {"Host": "other"}})),
        ),
        (&mysql_check("p"), mysql(json!({"query": "SELECT 2"}))),
        (&mysql_check("p"), mysql(json!({"user": "other"}))),
    ] {
        change(&node, &admin, CHECK, stored.clone()).await;
        let answer = post(&node, &team, CHECK, &redirected).await;
        assert_eq!(answer["reason"], "secrets-not-kept", "{redirected}");
        change(&node, &admin, CHECK, redirected).await;
    }

    let answer = post(&node, &team, CHECK, &http(json!({}))).await;
    assert_eq!(answer["reason"], "secrets-not-kept", "another type");
    change(&node, &admin, CHECK, with_header).await;
    // These are the current recipients by now.
    change(&node, &team, CHECK, recipients("127.0.0.0/8")).await;
    node.stop().await;
}

#[tokio::test]
async fn the_form_for_a_drain_starts_from_the_reason_of_the_maintenance() {
    let node = start_with_instances().await;
    let host = json!({"ip": "127.0.0.9", "reason": "new kernel", "graceMillis": 0});
    change(&node, "", MAINTENANCE, host).await;
    let page = node.ok("GET", "/console/history?ip=127.0.0.9").await;
    assert!(page.contains(r#"name="reason" value="new kernel""#));
    node.stop().await;
}

#[tokio::test]
async fn the_review_of_a_draft_says_what_the_colleague_has_done() {
    let node = EmbeddedNode::start().await;
    let review = async |base: &Value, more: Value| {
        let draft =
            json!({"dataId": "a", "content": "1\n2\n", "baseRevision": base, "overwrite": true});
        let step = json!({"method": "POST", "path": CONTENT, "input": with(&draft, more)});
        let target = format!("/console/config/review?dataId=a&base={base}");
        let request = HttpRequest::new("POST", &target).json(&json!({"steps": [step]}));
        request.to(&node).await.text()
    };

    publish(&node, json!({"description": "first"})).await;
    let base = config(&node, "").await["revision"].take();
    publish(&node, json!({"description": "Bob"})).await;
    let dialog = review(&base, json!({"description": "Ann"})).await;
    assert!(dialog.contains("description: first → Bob"), "{dialog}");
    assert!(!dialog.contains("the same content"), "{dialog}");

    let gray = json!({"grayIps": ["127.0.0.1"], "content": "gray"});
    publish(&node, gray.clone()).await;
    let base = config(&node, "beta").await["revision"].take();
    node.ok("DELETE", &format!("{CONTENT}?dataId=a&gray=beta"))
        .await;
    let dialog = review(&base, gray).await;
    assert!(dialog.contains("stopped or promoted"), "{dialog}");
    node.stop().await;
}
