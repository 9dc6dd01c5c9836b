//! Encryption at rest. `tests/slow/encryption.rs` has rotations, backups and kills.

use crate::support::{
    DEADLINE, NodeProcess, has_config, path, publish_with_retries, roster, run_command, until,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn encrypted_data_can_be_read_only_with_its_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let keys = dir.path().join("keys");
    let added = run_command(roster().args(["encryption", "add-key", path(&keys)])).expect("a key");
    let key_id = added.split(' ').next().expect("an id");

    let with_key = ["--encryption-key-file", path(&keys)];
    let mut node = NodeProcess::start_single(dir.path().join("data"), &with_key).await;
    publish_with_retries(&node, "db", "secret").await;
    node.stop().await;

    let arguments = std::mem::take(&mut node.launch.more);
    let logged = node.log().len();
    node.start_again();
    let status = until("the node refuses to start", DEADLINE, async || {
        node.has_ended()
    })
    .await;
    assert!(!status.success());
    assert!(node.log()[logged..].contains(key_id), "it names the key");

    node.launch.more = arguments;
    node.start_again();
    has_config(&node, "db", "secret").await;
}
