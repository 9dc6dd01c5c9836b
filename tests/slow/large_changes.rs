//! An apply with more changes than the audit log keeps.

use std::fs;

use roster_model::limits::DATA_AUDIT_RECORDS;

use crate::support::{NodeProcess, roster, run_command};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes in a debug build; run by make verify-all"]
async fn an_apply_that_overflows_the_audit_trail_is_checked_for_typos_and_can_be_reverted() {
    const FILES: usize = DATA_AUDIT_RECORDS + 100;
    let dir = tempfile::tempdir().expect("a directory");
    let node = NodeProcess::start_single(dir.path().join("node"), &[]).await;
    let group = dir.path().join("configs/DEFAULT_GROUP");
    fs::create_dir_all(&group).expect("is created");
    let write = |name: &str| fs::write(group.join(name), "a").expect("is written");
    let config = |words: &[&str]| {
        let mut command = roster();
        command.current_dir(dir.path()).arg("config").args(words);
        run_command(command.args(["--server", &node.address]))
    };
    write("billing.txt");
    config(&["apply", "configs"]).expect("creates it");

    (0..FILES).for_each(|number| write(&format!("orders-{number}.txt")));
    write("biling.txt");
    let rejected = config(&["apply", "configs"]).expect_err("one name is a typo");
    assert!(rejected.contains("billing.txt"), "{rejected}");

    fs::remove_file(group.join("biling.txt")).expect("is removed");
    let applied = config(&["apply", "configs"]).expect("creates them");
    let (_, hint) = applied.rsplit_once("config revert ").expect("a hint");
    let request = hint.split(' ').next().expect("an id");

    let reverted = config(&["revert", request]).expect("is complete");
    assert_eq!(reverted.matches("removed DEFAULT_GROUP/").count(), FILES);
    let listed = config(&["list"]).expect("lists");
    assert!(listed.contains("billing.txt") && !listed.contains("orders"));
}
