//! Stops and starts nodes with the operator's shell commands.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::{Path, PathBuf},
    process::Stdio,
    sync::Arc,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::join_all;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::{
    process::Command,
    sync::Semaphore,
    time::{Instant, timeout},
};

use crate::{control::NodeControl, http_client::quote, sequence::ControlError, target::Target};

/// The longest time for a command, and for a node to become ready after it.
const TIMEOUT: Duration = Duration::from_secs(120);
/// `--start` is repeated at this interval. It does nothing for a node that is still shutting down.
const START_INTERVAL: Duration = Duration::from_secs(15);
/// How often a failing `--start` is tried.
const START_ATTEMPTS: usize = 3;

pub(super) struct NodeCommands {
    stop: String,
    start: String,
    target: Arc<Target>,
    /// The directory for the output of the commands.
    dir: PathBuf,
    /// The nodes for which `--stop` has begun, and which were not ready again since.
    stopped: Mutex<BTreeSet<usize>>,
    /// For each node, one command runs at a time. So `--start` cannot overtake a slow `--stop`.
    locks: Vec<Arc<Semaphore>>,
}

impl NodeCommands {
    /// Fails if `stop` would be the same command for two nodes.
    pub(super) fn new(stop: &str, start: &str, target: Arc<Target>, dir: &Path) -> Result<Self> {
        let mut lines = BTreeSet::new();
        let mut locks = Vec::new();
        for (index, node) in target.nodes.iter().enumerate() {
            ensure!(
                lines.insert(expand(stop, &node.main, index)),
                "--stop is the same for several nodes; tell them apart with {{host}}, {{port}}, \
                 {{number}} or {{index}}"
            );
            locks.push(Arc::new(Semaphore::new(1)));
        }

        Ok(Self {
            stop: stop.to_owned(),
            start: start.to_owned(),
            target,
            dir: dir.to_owned(),
            stopped: Mutex::default(),
            locks,
        })
    }

    /// Waits until no command runs.
    pub(super) async fn wait_for_commands(&self) {
        for lock in &self.locks {
            let _ = lock.acquire().await;
        }
    }

    /// Starts each node that an unfinished fault has left stopped. Returns why that failed.
    pub(super) async fn start_stopped_nodes(&self) -> Vec<anyhow::Error> {
        let stopped = self.stopped.lock().clone();
        let starts = stopped.into_iter().map(|node| async move {
            self.start(node)
                .await
                .with_context(|| self.target.nodes[node].main.clone())
        });
        join_all(starts)
            .await
            .into_iter()
            .filter_map(Result::err)
            .collect()
    }

    /// Runs a command for a node. The command goes on if this future is dropped.
    async fn run(&self, template: &str, node: usize) -> Result<()> {
        let line = expand(template, &self.target.nodes[node].main, node);
        let log = self.dir.join(format!("commands-{}.log", node + 1));
        let limit = self.target.timing.timeout(TIMEOUT);
        let lock = self.locks[node].clone().acquire_owned().await?;

        let task = tokio::spawn(async move {
            let _lock = lock;
            run_in_shell(&line, &log, limit)
                .await
                .with_context(|| ControlError(format!("`{line}` failed")))
        });
        task.await?
    }
}

impl NodeControl for NodeCommands {
    async fn stop(&self, node: usize) -> Result<()> {
        self.stopped.lock().insert(node);
        self.run(&self.stop, node).await
    }

    async fn start(&self, node: usize) -> Result<()> {
        let limit = self.target.timing.timeout(TIMEOUT);
        let interval = self.target.timing.timeout(START_INTERVAL);
        let until = Instant::now() + limit;
        let mut attempts = 0;
        // The first attempt is unconditional: a wrong `--stop` may have hit another node, which
        // `--start` then hits too. It may fail if a supervisor was faster.
        loop {
            let outcome = self.run(&self.start, node).await;
            if let Ok(Ok(())) = timeout(interval, self.target.ready(node)).await {
                self.stopped.lock().remove(&node);
                return Ok(());
            }

            attempts += 1;
            if attempts >= START_ATTEMPTS {
                outcome?;
            }
            ensure!(
                Instant::now() < until,
                "node {} is not ready {limit:?} after --start",
                node + 1
            );
        }
    }
}

/// Replaces the placeholders of a command for the node with this main address and position.
fn expand(template: &str, main: &str, index: usize) -> String {
    let (host, port) = main.rsplit_once(':').unwrap_or((main, ""));
    template
        .replace("{host}", host.trim_matches(['[', ']']))
        .replace("{port}", port)
        .replace("{number}", &(index + 1).to_string())
        .replace("{index}", &index.to_string())
}

/// Runs a command line, and appends its output to `log`. A pipe would not do: a node that the
/// command starts in the background would keep it open.
async fn run_in_shell(line: &str, log: &Path, limit: Duration) -> Result<()> {
    let output = File::options().create(true).append(true).open(log)?;
    let earlier_bytes = output.metadata()?.len() as usize;
    let mut child = Command::new("sh")
        .args(["-c", line])
        .stdin(Stdio::null())
        .stdout(output.try_clone()?)
        .stderr(output)
        // Ctrl-C must reach neither the command nor a node that it has started.
        .process_group(0)
        .spawn()?;

    let Ok(status) = timeout(limit, child.wait()).await else {
        if let Some(group) = child.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            kill_process_group(group, Signal::KILL)?;
        }
        bail!("it did not end within {limit:?}. It must not wait for a password");
    };

    let status = status?;
    if !status.success() {
        let text = fs::read(log)?;
        bail!(
            "{status}: {}",
            quote(text.get(earlier_bytes..).unwrap_or_default())
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn placeholders_are_replaced_and_other_braces_stay() {
        let line = expand(
            "ssh {host} stop {port} n{number} roster-{index} ${HOME}",
            "[::1]:8848",
            2,
        );
        assert_eq!(line, "ssh ::1 stop 8848 n3 roster-2 ${HOME}");
    }
}
