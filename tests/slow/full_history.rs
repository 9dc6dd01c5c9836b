//! What operators learn of a config history that is full.

use std::fs;

use crate::support::{
    NodeProcess, first_finding, metric, publish_with_retries, random_text, roster, run_command,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_apply_warns_if_the_history_cannot_keep_what_it_replaces() {
    let dir = tempfile::tempdir().expect("a directory");
    let node = NodeProcess::start_single(dir.path().join("node"), &[]).await;
    let configs = dir.path().join("configs");
    fs::create_dir_all(configs.join("DEFAULT_GROUP")).expect("is created");
    let apply = |content: &str| {
        fs::write(configs.join("DEFAULT_GROUP/app.txt"), content).expect("is written");
        let mut command = roster();
        command.args(["config", "apply", "--fail-on-warnings"]);
        run_command(command.arg(&configs).args(["--server", &node.address]))
    };
    apply("small").expect("creates it");
    apply(&random_text(1_000_000)).expect("the history has room");

    // Previous versions fill the history, until the next one makes it drop another.
    let history_bytes = async || metric(&node.metrics().await, "roster_config_history_bytes", "");
    let filler = random_text(900_000);
    for name in (0..).map(|number| format!("filler-{number}")) {
        let before = history_bytes().await;
        publish_with_retries(&node, &name, &filler).await;
        publish_with_retries(&node, &name, "short").await;
        if history_bytes().await < before + 100_000.0 {
            break;
        }
    }
    assert!(history_bytes().await > f64::from(60 << 20));
    let finding = first_finding(&node, "limit-near").await;
    assert!(finding.contains("previous-versions"), "{finding}");

    // The largest version is dropped first.
    let rejected = apply("next").expect_err("it could not be reverted");
    assert!(rejected.contains("cannot be fully reverted"), "{rejected}");
    assert!(rejected.contains("app.txt"), "{rejected}");
}
