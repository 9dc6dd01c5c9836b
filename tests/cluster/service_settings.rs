//! The settings of a service stay until somebody deletes the service or its namespace.

use crate::support::{
    Node, NodeProcess, eventually, path, roster, run_at, run_backup, run_command,
};

const DETAIL: &str = "/nacos/v2/ns/service?namespaceId=shop&serviceName=";

async fn exists(node: &Node, service: &str) -> bool {
    node.http("GET", &format!("{DETAIL}{service}")).await.0 == 200
}

/// Registers a persistent instance, runs the commands, and deregisters the instance.
fn configure_and_empty(node: &Node, service: &str, commands: &[&str]) {
    let instance = format!("{service} 127.0.0.9:1 -n shop");
    run_at(node, &format!("instance register {instance} --persistent"));
    for command in commands {
        run_at(node, &format!("{command} -n shop"));
    }
    run_at(
        node,
        &format!("instance deregister {instance} --persistent"),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_health_check_outlasts_the_instances_a_restart_and_a_restore() {
    let dir = tempfile::tempdir().expect("a directory");
    let retention = ["--empty-service-retention", "1s"];
    let mut node = NodeProcess::start_single(dir.path().join("data"), &retention).await;
    run_at(&node, "namespace create shop");
    let has_check = |node: &Node| run_at(node, "service check db -n shop").contains("/health");

    // The service without settings was emptied later, so the other one is overdue when it expires.
    configure_and_empty(&node, "db", &["service check db --http /health"]);
    configure_and_empty(&node, "plain", &[]);
    eventually("the plain service expires", async || {
        !exists(&node, "plain").await
    })
    .await;
    assert!(exists(&node, "db").await);

    node.kill();
    node.start_again();
    node.wait_until_ready().await;
    assert!(exists(&node, "db").await);
    assert!(has_check(&node));

    // The service is empty, so this stores it as ephemeral.
    run_at(&node, "service protect db --threshold 0.5 -n shop");
    let instance = "db 127.0.0.9:1 -n shop --persistent";
    run_at(&node, &format!("instance register {instance}"));
    let file = dir.path().join("backup");
    run_backup(&["create", path(&file), "--server", &node.address]).expect("copies");

    run_at(&node, &format!("instance deregister {instance}"));
    node.ok("DELETE", &format!("{DETAIL}db")).await;
    assert!(!exists(&node, "db").await);

    let restore = ["restore-namespace", path(&file), "shop"];
    run_backup(&[&restore[..], &["--server", &node.address]].concat()).expect("restores");
    assert!(run_at(&node, "instance list db -n shop").contains("127.0.0.9:1"));
    assert!(has_check(&node));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_namespace_is_deleted_with_its_empty_services() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = NodeProcess::start_single(dir.path().join("data"), &[]).await;
    run_at(&node, "namespace create shop");
    let settings = [
        "service protect db --threshold 0.25",
        "service check db --http /health",
    ];
    configure_and_empty(&node, "db", &settings);

    // One instance keeps the namespace, and all of its services.
    run_at(&node, "instance register cart 127.0.0.9:1 -n shop");
    let delete = ["namespace", "delete", "shop", "--server", &node.address];
    let rejected = run_command(roster().args(delete)).expect_err("has an instance");
    assert!(rejected.contains("not empty"), "{rejected}");
    run_at(&node, "instance deregister cart 127.0.0.9:1 -n shop");

    let preview = run_at(&node, "namespace delete shop --dry-run");
    for line in [
        "remove   service shop:DEFAULT_GROUP:cart",
        "remove   service shop:DEFAULT_GROUP:db",
        "remove   namespace shop",
    ] {
        assert!(preview.contains(line), "{preview}");
    }
    assert!(exists(&node, "db").await);

    run_at(&node, "namespace delete shop");

    assert!(!run_at(&node, "namespace list").contains("shop"));
    assert!(!exists(&node, "db").await);
    let audit = run_at(&node, "audit --operation deleteNamespace");
    let entry = audit.lines().find(|line| line.contains("naming/db"));
    assert!(
        entry.is_some_and(|line| line.contains("0.25") && line.contains("http")),
        "{audit}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_service_without_instances_is_deleted_with_its_settings() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = NodeProcess::start_single(dir.path().join("data"), &[]).await;
    run_at(&node, "namespace create shop");
    configure_and_empty(&node, "db", &["service protect db --threshold 0.25"]);

    run_at(&node, "instance register cart 127.0.0.9:1 -n shop");
    let delete = ["service", "delete", "cart", "-n", "shop", "--server"];
    run_command(roster().args(delete).arg(&node.address)).expect_err("has an instance");
    assert!(exists(&node, "cart").await);

    let preview = run_at(&node, "service delete db -n shop --dry-run");
    assert!(
        preview.contains("remove   service shop:DEFAULT_GROUP:db"),
        "{preview}"
    );
    run_at(&node, "service delete db -n shop");
    assert!(!exists(&node, "db").await);
    run_at(&node, "service delete db -n shop --ignore-not-found");
}
