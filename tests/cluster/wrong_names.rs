//! A misspelled name is rejected with a suggestion. `tests/slow/wrong_names` tries all commands and
//! forms.

use crate::support::{NodeProcess, roster, run_at, run_command};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_misspelled_service_is_rejected_with_a_suggestion() {
    let data = tempfile::tempdir().expect("a directory");
    let node = NodeProcess::start_single(data.path().join("node"), &[]).await;
    run_at(&node, "instance register orders 127.0.0.5:8080");

    let mut command = roster();
    command.args([
        "instance",
        "register",
        "ordres",
        "127.0.0.6:8080",
        "--server",
        &node.address,
    ]);
    let rejection = run_command(&mut command).expect_err("is rejected");
    assert!(rejection.contains("orders"), "{rejection}");
    assert!(!run_at(&node, "service list").contains("ordres"));
}
