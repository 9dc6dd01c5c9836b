//! Runs the commands for operators.

use std::{path::Path, process::Command};

use serde_json::Value;

use super::{DEADLINE, Node, roster, until};

/// Runs a command to its end. Returns all that it printed, as an error if it failed.
pub fn run_command(command: &mut Command) -> Result<String, String> {
    let output = command.output().expect("runs");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(printed)
    } else {
        Err(printed)
    }
}

/// Runs `roster cluster` and returns its output, or its error.
pub fn run_cluster(arguments: &[&str]) -> Result<String, String> {
    run_command(roster().arg("cluster").args(arguments))
}

/// Runs `roster backup` and returns its output, or its error.
pub fn run_backup(arguments: &[&str]) -> Result<String, String> {
    run_command(roster().arg("backup").args(arguments))
}

/// Runs a command at a node, and returns its output. It must succeed. `words` are its arguments,
/// separated by spaces.
#[track_caller]
pub fn run_at(node: &Node, words: &str) -> String {
    let mut command = roster();
    command
        .args(words.split(' '))
        .args(["--server", &node.address]);
    match run_command(&mut command) {
        Ok(printed) => printed,
        Err(printed) => panic!("`roster {words}` failed: {printed}"),
    }
}

/// A path as an argument of a command.
pub fn path(path: &Path) -> &str {
    path.to_str().expect("a text")
}

/// The exit code and the findings of the command.
pub async fn doctor(node: &Node) -> (Option<i32>, Value) {
    let mut command = roster();
    command.args(["doctor", "--json", "--server", &node.address]);
    let output = tokio::task::spawn_blocking(move || command.output())
        .await
        .expect("runs")
        .expect("starts");
    let answer = serde_json::from_slice::<Value>(&output.stdout);
    let mut answer =
        answer.unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&output.stderr)));
    (output.status.code(), answer["findings"].take())
}

/// Waits until `roster doctor` names a finding of this kind first, and returns it as JSON text.
pub async fn first_finding(node: &Node, kind: &str) -> String {
    until(
        &format!("doctor names {kind} first"),
        DEADLINE,
        async || {
            let answer = node.try_get("/roster/v1/doctor").await?;
            let first = &answer["findings"][0];
            (first["kind"] == kind).then(|| first.to_string())
        },
    )
    .await
}
