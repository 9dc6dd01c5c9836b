//! Instances come from another registry, which a second Roster plays. `tests/slow/migration` and
//! `tests/slow/sites.rs` have the details and the faults.

use crate::support::{
    DEADLINE, NodeProcess, Ports, all_show, has_config, publish_with_retries, run_at,
};

const JAVA: &str = "Nacos-Java-Client:v2.5.1";

async fn start_pair(data: &tempfile::TempDir) -> (NodeProcess, NodeProcess) {
    tokio::join!(
        NodeProcess::start_single(data.path().join("local"), &[]),
        NodeProcess::start_single(data.path().join("remote"), &[]),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_migration_copies_configs_and_mirrors_instances_in_both_directions() {
    let data = tempfile::tempdir().expect("a directory");
    let (node, source) = start_pair(&data).await;
    publish_with_retries(&source, "orders.yaml", "timeout").await;
    let old_provider = source.connect(JAVA).await;
    old_provider.register("orders", 1).await;

    run_at(&node, &format!("migrate start http://{}", source.address));
    has_config(&node, "orders.yaml", "timeout").await;

    let moved_provider = node.connect(JAVA).await;
    moved_provider.register("orders", 2).await;
    all_show(&[&node, &source], "orders", &Ports::from([1, 2]), DEADLINE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_fail_over_to_a_linked_site_when_the_local_provider_ends() {
    let data = tempfile::tempdir().expect("a directory");
    let (east, west) = start_pair(&data).await;
    let local_provider = east.connect(JAVA).await;
    local_provider.register("orders", 1).await;
    let remote_provider = west.connect(JAVA).await;
    remote_provider.register("orders", 2).await;
    remote_provider.register("ledger", 3).await;

    // A service without local instances shows that the link works.
    run_at(&east, &format!("site link west http://{}", west.address));
    all_show(&[&east], "ledger", &Ports::from([3]), DEADLINE).await;
    assert_eq!(east.ports("orders").await, Some(Ports::from([1])));

    drop(local_provider);
    all_show(&[&east], "orders", &Ports::from([2]), DEADLINE).await;
}
