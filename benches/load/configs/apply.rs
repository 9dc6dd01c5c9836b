//! The time that `roster config apply` needs to create many small configs on three nodes. Each
//! binary runs its own command against its own nodes.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use tokio::{process::Command, time::timeout};

use super::{GROUP, NODES, find_follower, session_for, start_nodes};
use crate::{
    http::{HttpCaller, message},
    persist::properties,
    session::BenchSession,
};

const LINES_PER_FILE: usize = 30;
/// No line of [`properties`] is longer.
const MAX_LINE_BYTES: usize = 50;
const APPLY_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the run time of the command for `count` new files of about 1 kB.
pub(super) async fn measure(
    parent: &BenchSession,
    binary: &Path,
    count: usize,
) -> Result<Duration> {
    let cluster = start_nodes(binary, NODES)?;
    let session = session_for(parent, &cluster).await?;
    // The leader would save a hop, so chance must not decide which kind of node gets the writes.
    let follower = find_follower(&session).await?;

    let dir = cluster.dir().join("configs");
    let files = files(count);
    fs::create_dir_all(dir.join(GROUP))?;
    for (name, content) in &files {
        fs::write(dir.join(GROUP).join(name), content)?;
    }

    session.show_phase("applying", 0);
    let mut command = Command::new(binary);
    command.args(["config", "apply"]).arg(&dir);
    command.args(["--server", &session.target.node(follower).name]);
    let began = Instant::now();
    let output = timeout(APPLY_TIMEOUT, command.kill_on_drop(true).output()).await;
    let elapsed = began.elapsed();

    let output = output.context("`config apply` did not finish")??;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "`config apply` failed: {errors}");

    let mut caller = HttpCaller::new(&session, follower);
    for (name, content) in &files {
        let stored = caller.call(message::config(GROUP, name)).await;
        let stored = stored.with_context(|| format!("reading {name}"))?;
        ensure!(stored == *content, "{name} has wrong content");
    }
    Ok(elapsed)
}

/// The names and the contents of `count` different properties files.
fn files(count: usize) -> Vec<(String, String)> {
    let text = properties(count * LINES_PER_FILE * MAX_LINE_BYTES);
    let mut lines = text.split_inclusive('\n');

    let mut files = Vec::new();
    for number in 0..count {
        let content = lines.by_ref().take(LINES_PER_FILE).collect();
        files.push((format!("app-{number}.properties"), content));
    }
    files
}
