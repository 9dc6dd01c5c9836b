//! The record of accepted changes outlives the node that made them, and an answer says what it
//! lacks.

use std::fs;

use serde_json::{Value, json};

use crate::support::{
    Cluster, DEADLINE, LONG_WRITE_TIMEOUT, Node, NodeProcess, eventually, leader,
    publish_with_retries, run_at, run_backup, same_state, until, wait_for_voters,
};

/// What [`make_changes`] leaves in the trail for good: each operation with its target.
const ACCEPTED: [(&str, &str); 5] = [
    ("createUser", "user alice"),
    ("addRole", "role sellers of user alice"),
    ("addPermission", "role sellers"),
    ("publishConfig", "prod:g:config/over-grpc"),
    ("publishConfig", "public:g:config/over-http"),
];

/// Waits for an answer of the audit log that meets a condition.
async fn trail(node: &Node, query: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let target = format!("/roster/v1/access/audit?{query}");
    until(&target, DEADLINE, async || {
        node.try_get(&target).await.filter(&holds)
    })
    .await
}

fn is_complete(report: &Value) -> bool {
    report["complete"] == true
}

/// The entries of a report with this operation and target.
fn find<'a>(report: &'a Value, operation: &str, target: &str) -> Vec<&'a Value> {
    let changes = report["changes"].as_array().expect("a list").iter();
    changes
        .filter(|change| change["operation"] == operation && change["target"] == target)
        .collect()
}

/// Makes the changes in [`ACCEPTED`], and one request that is rejected.
async fn make_changes(node: &NodeProcess) {
    publish_with_retries(node, "over-http", "hidden-content").await;
    for change in [
        "user?username=alice&password=hidden-password",
        "role?role=sellers&username=alice",
        "permission?role=sellers&resource=prod:*:*&action=r",
    ] {
        node.ok("POST", &format!("/nacos/v3/auth/{change}")).await;
    }

    let config = json!({"tenant": "prod", "group": "g", "dataId": "over-grpc", "content": "a"});
    let publisher = node.connect("Publisher").await;
    let answer = publisher.call("ConfigPublishRequest", config).await;
    assert_eq!(answer.expect("answered")["resultCode"], 200);

    let instance = "/nacos/v1/ns/instance?serviceName=in-use&ip=127.0.0.1&port=80&ephemeral=false";
    node.ok("POST", instance).await;
    let removal = "/nacos/v1/ns/service?serviceName=in-use";
    assert_eq!(node.http("DELETE", removal).await.0, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accepted_changes_outlive_a_node_that_is_replaced_with_an_empty_directory() {
    let mut cluster = Cluster::start_with(LONG_WRITE_TIMEOUT).await;
    let led = leader(&cluster.nodes).await;
    let (lost, other) = ((led + 1) % 3, (led + 2) % 3);
    let lost_address = cluster.nodes[lost].address.clone();

    make_changes(&cluster.nodes[lost]).await;
    let member = json!({"address": cluster.nodes[other].address}).to_string();
    for change in ["demote", "promote"] {
        let target = format!("/roster/v1/cluster/{change}");
        cluster.nodes[lost].ok_with("POST", &target, &member).await;
    }
    let member = format!("node {}", cluster.nodes[other].address);
    let mut accepted: Vec<(&str, &str)> = ACCEPTED.to_vec();
    accepted.extend([
        ("demoteNode", member.as_str()),
        ("promoteNode", member.as_str()),
    ]);

    let before = trail(&cluster.nodes[led], "", is_complete).await;
    assert!(before.to_string().contains("removeService"), "{before}");
    assert!(
        !before.to_string().contains(r#""partial":true"#),
        "{before}"
    );

    // The node dies right after it has acknowledged a change.
    publish_with_retries(&cluster.nodes[lost], "last", "a").await;
    cluster.nodes[lost].kill();
    fs::remove_dir_all(&cluster.nodes[lost].launch.data).expect("its data");
    accepted.push(("publishConfig", "public:g:config/last"));

    let while_down = trail(&cluster.nodes[led], "", |_| true).await;
    assert_eq!(while_down["complete"], false, "{while_down}");

    cluster.nodes[lost].start_again();
    cluster.wait_until_whole().await;
    wait_for_voters(&cluster.all(), 3).await;
    let replaced = format!("node {lost_address}");
    let has_joined = |report: &Value| !find(report, "joinCluster", &replaced).is_empty();
    let after = trail(&cluster.nodes[lost], "", has_joined).await;

    for report in [&while_down, &after] {
        for (operation, target) in &accepted {
            let [record] = find(report, operation, target)[..] else {
                panic!("not one {operation} of {target}: {report}");
            };
            assert_eq!(record["partial"], true, "{record}");
            assert_eq!(record["node"], lost_address, "{record}");
            assert_eq!(record["from"], "127.0.0.1", "{record}");
        }
        assert!(!report.to_string().contains("hidden"), "{report}");
    }
    let permission = find(&after, "addPermission", "role sellers")[0];
    assert_eq!(permission["request"]["resource"], "prod:*:*");
    assert_eq!(find(&after, "removeNode", &replaced).len(), 1, "{after}");

    // The trail reports what was lost with the node.
    let node = &cluster.nodes[lost];
    assert!(!after.to_string().contains("removeService"), "{after}");
    assert_eq!(after["complete"], false, "{after}");
    let gap = &after["gaps"][0];
    assert_eq!(gap["reason"], "node-removed", "{after}");
    assert_eq!(gap["node"], node.address, "{after}");

    let warning = format!("The node {} was removed or replaced", node.address);
    let printed = run_at(node, "audit --namespace prod --since 2020-01-01");
    assert!(printed.contains(&warning), "{printed}");
    assert!(printed.contains("over-grpc"), "{printed}");
    assert!(!printed.contains("over-http"), "{printed}");
    let page = node.ok("GET", "/console/audit").await;
    assert!(page.contains(&warning), "{page}");

    // Nothing is missing from a period that starts after the loss.
    let end = gap["endsAt"].as_u64().expect("a time");
    trail(node, &format!("startAt={}", end + 1), is_complete).await;

    same_state(&cluster.all(), DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_loses_nothing_and_a_restored_backup_has_the_accepted_changes() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut node = NodeProcess::start_single(dir.path().join("data"), &[]).await;
    make_changes(&node).await;
    let backup = dir.path().join("backup");
    let backup = backup.to_str().expect("a text");
    run_backup(&["create", backup, "--server", &node.address]).expect("a backup");

    node.kill();
    node.start_again();
    let restarted = trail(&node, "", is_complete).await;
    assert!(restarted.to_string().contains("removeService"));

    node.kill();
    fs::remove_dir_all(&node.launch.data).expect("its data");
    let data = node.launch.data.to_str().expect("a text");
    let address = &node.address;
    run_backup(&["restore", backup, "--data", data, "--advertise", address]).expect("restored");
    node.start_again();

    let has_records = |report: &Value| !find(report, "createUser", "user alice").is_empty();
    let restored = trail(&node, "", has_records).await;
    for (operation, target) in ACCEPTED {
        assert_eq!(find(&restored, operation, target).len(), 1, "{restored}");
    }
    assert_eq!(restored["complete"], false, "{restored}");
    assert_eq!(restored["gaps"][0]["reason"], "node-removed", "{restored}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_gets_each_entry_if_its_filter_names_the_audit_trail() {
    let dir = tempfile::tempdir().expect("a directory");
    let settings = ["--log", "warn,audit=info", "--log-format", "json"];
    let node = NodeProcess::start_single(dir.path().join("data"), &settings).await;
    make_changes(&node).await;
    let report = trail(&node, "", is_complete).await;

    let logged = |id: &Value| {
        let log = node.log();
        let mut lines = log.lines().filter_map(|line| line.parse::<Value>().ok());
        lines.find(|line| line["target"] == "audit" && line["fields"]["id"] == *id)
    };
    let changes = report["changes"].as_array().expect("a list");
    assert!(changes.len() > ACCEPTED.len(), "{report}");
    for change in changes {
        eventually("the entry is logged", async || {
            logged(&change["requestId"]).is_some()
        })
        .await;

        let fields = &logged(&change["requestId"]).expect("a line")["fields"];
        assert_eq!(fields["about"], change["target"]);
        for name in ["at", "from", "operation", "namespace", "status"] {
            assert_eq!(fields[name], change[name], "{name}: {fields}");
        }
    }
    assert!(!node.log().contains("hidden"));
}
