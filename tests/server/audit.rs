//! The filters of the audit log, and what somebody on call may see without being an admin.

use serde_json::{Value, json};

use crate::support::{
    DEADLINE, HttpRequest, Node,
    auth::{ask, done, post_json, read, start_as_recorded, user},
    parsed, until,
};

const DOCTOR: &str = "/roster/v1/doctor";

async fn report(node: &Node, admin: &str, query: &str) -> Value {
    parsed(&read(node, &format!("/roster/v1/access/audit?{query}"), admin).await)
}

/// The operations of the entries that match a query, the oldest first. None may be missing.
async fn operations(node: &Node, admin: &str, query: &str) -> Vec<String> {
    let report = report(node, admin, query).await;
    assert_eq!(report["complete"], true, "{report}");

    let mut operations = Vec::new();
    for change in report["changes"].as_array().expect("a list").iter().rev() {
        assert_eq!(change["partial"], false, "{report}");
        operations.push(change["operation"].as_str().expect("a name").to_owned());
    }
    operations
}

#[tokio::test]
async fn a_namespace_has_its_configs_its_services_and_the_permissions_for_it() {
    let (node, admin) = start_as_recorded("an admin").await;
    for id in ["prod", "prod-eu"] {
        for change in [
            format!("/nacos/v1/console/namespaces?customNamespaceId={id}&namespaceName={id}"),
            format!("/nacos/v1/cs/configs?tenant={id}&group=g&dataId=prod&content=a"),
            format!("/nacos/v1/ns/service?namespaceId={id}&serviceName=prod"),
        ] {
            done(&node, "POST", &change, &admin).await;
        }
        user(&node, &admin, id, &format!("{id}:*:*"), "r").await;
    }
    let grant = json!({"role": "ops", "namespace": "prod", "action": "r", "user": "prod-eu"});
    let status = post_json(&node, "/roster/v1/access/grant", &admin, &grant).await;
    assert_eq!(status, 200);

    let mut expected = vec![
        "createNamespace",
        "publishConfig",
        "createService",
        "addPermission",
    ];
    assert_eq!(
        operations(&node, &admin, "namespace=prod-eu").await,
        expected
    );
    // One entry for the permission, and one for the role of the user.
    expected.extend(["grantNamespace"; 2]);
    assert_eq!(operations(&node, &admin, "namespace=prod").await, expected);

    user(&node, &admin, "of-nacos", ":*:*", "r").await;
    assert_eq!(
        operations(&node, &admin, "namespace=public").await,
        ["addPermission"]
    );

    let all = operations(&node, &admin, "").await;
    assert_eq!(operations(&node, &admin, "namespace=*").await, all);
    assert_eq!(report(&node, &admin, "limit=1").await["complete"], false);
    node.stop().await;
}

#[tokio::test]
async fn a_period_includes_both_of_its_ends() {
    let (node, admin) = start_as_recorded("an admin").await;
    let only = report(&node, &admin, "").await;
    let at = only["changes"][0]["at"].as_u64().expect("a time");

    let both = format!("startAt={at}&endAt={at}");
    assert_eq!(operations(&node, &admin, &both).await, ["changeTokenKey"]);
    let later = format!("startAt={}", at + 1);
    assert!(operations(&node, &admin, &later).await.is_empty());
    let earlier = format!("endAt={}", at - 60_000);
    assert!(operations(&node, &admin, &earlier).await.is_empty());

    let reversed = format!("/roster/v1/access/audit?startAt={at}&endAt={}", at - 1);
    assert_eq!(ask(&node, "GET", &reversed, &admin, None).await.0, 400);
    node.stop().await;
}

/// The status and the text of a page of the console.
async fn page(node: &Node, target: &str, token: &str) -> (u16, String) {
    let cookie = format!("roster-session={token}");
    let request = HttpRequest::new("GET", target).headers(&[("Cookie", cookie.as_str())]);
    let answer = request.to(node).await;
    (answer.status, answer.text())
}

#[tokio::test]
async fn doctor_needs_the_permission_to_read_all_services_and_all_configs() {
    let (node, admin) = start_as_recorded("an admin").await;

    for (name, resource, action, status) in [
        ("on-call", "*:*:*", "r", 200),
        ("services", "*:*:naming/*", "r", 403),
        ("configs", "*:*:config/*", "r", 403),
        ("team", "public:*:*", "rw", 403),
        ("writer", "*:*:*", "w", 403),
    ] {
        let token = user(&node, &admin, name, resource, action).await;
        let api = async |target: &str| ask(&node, "GET", target, &token, None).await.0;

        assert_eq!(api(DOCTOR).await, status, "{name}");
        assert_eq!(api("/roster/v1/access/audit").await, 403, "{name}");

        let (problems, _) = page(&node, "/console/problems", &token).await;
        assert_eq!(problems, status, "{name}");
        let (_, menu) = page(&node, "/console/cluster", &token).await;
        assert_eq!(menu.contains("/console/problems"), status == 200, "{name}");
    }
    assert_eq!(ask(&node, "GET", DOCTOR, "", None).await.0, 401);
    node.stop().await;
}

#[tokio::test]
async fn doctor_quotes_the_error_of_an_origin_only_to_admins() {
    let (node, admin) = start_as_recorded("an admin").await;
    let on_call = user(&node, &admin, "on-call", "*:*:*", "r").await;
    let link = json!({"site": "north", "urls": ["http://127.0.0.1:1"], "force": true});
    assert_eq!(
        post_json(&node, "/roster/v1/sites", &admin, &link).await,
        200
    );

    let problem = async |token: &str| {
        let report = parsed(&read(&node, DOCTOR, token).await);
        let mut findings = report["findings"].as_array()?.iter();
        let stale = findings.find(|finding| finding["kind"] == "origin-stale")?;
        Some(stale["message"].as_str()?.to_owned())
    };
    let for_admin = until("the admin sees the finding", DEADLINE, async || {
        problem(&admin).await
    })
    .await;
    let for_reader = until("the reader sees the finding", DEADLINE, async || {
        problem(&on_call).await
    })
    .await;

    assert!(for_admin.contains("127.0.0.1:1"), "{for_admin}");
    assert!(for_reader.contains("north"), "{for_reader}");
    assert!(!for_reader.contains("127.0.0.1:1"), "{for_reader}");
    node.stop().await;
}

#[tokio::test]
async fn the_values_in_an_entry_have_no_passwords() {
    let (node, admin) = start_as_recorded("an admin").await;
    let instance = json!({
        "service": "db", "ip": "127.0.0.5", "port": 1, "ephemeral": false,
        "metadata": {"password": "a-secret", "zone": "north"},
    });
    assert_eq!(
        post_json(&node, "/roster/v1/instances", &admin, &instance).await,
        200
    );

    let trail = report(&node, &admin, "operation=registerInstance").await;
    assert_eq!(
        trail["changes"][0]["after"]["metadata"],
        json!({"zone": "north"})
    );
    assert!(!trail.to_string().contains("a-secret"), "{trail}");
    node.stop().await;
}

#[tokio::test]
async fn only_one_entry_of_a_batch_has_its_long_parameters() {
    let (node, admin) = start_as_recorded("an admin").await;
    let mut ids = Vec::from_iter((1_000..1_400).map(|id| id.to_string()));
    for name in ["a", "b", "c"] {
        let config = format!("/nacos/v1/cs/configs?group=g&dataId={name}");
        done(&node, "POST", &format!("{config}&content=1"), &admin).await;
        let stored = parsed(&read(&node, &format!("{config}&show=all"), &admin).await);
        ids.push(stored["id"].to_string().replace('"', ""));
    }
    let removal = format!("/nacos/v3/admin/cs/config/batch?ids={}", ids.join(","));
    done(&node, "DELETE", &removal, &admin).await;

    let trail = report(&node, &admin, "operation=removeConfigs").await;
    let entries = trail["changes"].as_array().expect("a list");
    let with_ids = entries
        .iter()
        .filter(|entry| entry["request"]["ids"].is_string());
    assert_eq!((entries.len(), with_ids.count()), (3, 1));
    node.stop().await;
}

#[tokio::test]
async fn an_import_that_changes_nothing_has_an_entry_too() {
    let (node, admin) = start_as_recorded("an admin").await;
    let damaged = json!({"content": "AAAA"});
    assert_eq!(
        post_json(&node, "/roster/v1/configs/import", &admin, &damaged).await,
        400
    );

    let trail = report(&node, &admin, "operation=importConfigs").await;
    assert_eq!(trail["changes"][0]["status"], 400, "{trail}");
    node.stop().await;
}
