//! One node of `roster dev`: its process, its state, and its output with the node's number at the
//! start of each line.

use std::{
    fmt, io,
    path::PathBuf,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use anyhow::Context;
use roster_platform::process::use_own_process_group;
use roster_process::{NodeLauncher, terminal::say, this_program};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, BufReader},
    process::{Child, ChildStdin, Command},
    time::Instant,
};

use crate::{client, dev::PORT_STEP, node_address::NodeAddress};

/// How long to wait for a node to become ready. It is longer than `loading_limit`.
const READY_TIMEOUT: Duration = Duration::from_secs(80);
/// Interval between readiness checks.
const READY_POLL: Duration = Duration::from_millis(100);
/// How long to read the output of a node after its process ended.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of a node.
pub(super) enum DevNodeState {
    Starting,
    Ready,
    /// Not ready within [`READY_TIMEOUT`].
    SlowToStart,
    /// Its process ended, with this status.
    Ended(String),
}

impl fmt::Display for DevNodeState {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DevNodeState::Starting => out.write_str("starting"),
            DevNodeState::Ready => out.write_str("ready"),
            DevNodeState::SlowToStart => write!(out, "not ready in {READY_TIMEOUT:?}"),
            DevNodeState::Ended(how) => write!(out, "ended: {how}"),
        }
    }
}

/// A node in its own process. It stops when its standard input is closed.
pub(super) struct DevNode {
    /// Counts from 1.
    pub(super) number: usize,
    pub(super) address: String,
    pub(super) data: PathBuf,
    pub(super) pid: Option<u32>,
    pub(super) state: DevNodeState,
    input: Option<ChildStdin>,
}

impl DevNode {
    /// Starts the process of the node `number`, and copies its output to standard error. The
    /// returned future completes when the process ends. Dropping the future kills the process.
    pub(super) fn start(
        number: usize,
        address: &str,
        port: u16,
        peers: &str,
        data: PathBuf,
    ) -> anyhow::Result<(Self, impl Future<Output = io::Result<ExitStatus>> + use<>)> {
        let launcher = NodeLauncher::new(std::process::Command::new(this_program()?), port, &data)
            .member_of(peers, address);
        let mut command = Command::from(launcher.command);
        if let Some(dns) = dns_port(number) {
            command.args(["--dns", &dns.to_string()]);
        }
        // Ctrl-C must reach only this process. It then stops all nodes.
        use_own_process_group(command.as_std_mut());
        command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);

        let mut child = command
            .spawn()
            .with_context(|| format!("node {number} cannot be started"))?;
        // The node runs as long as this pipe is open, and `Child::wait` would close it.
        let input = child.stdin.take();
        let pid = child.id();
        let end = supervise(number, child);

        let node = Self {
            number,
            address: address.to_owned(),
            data,
            pid,
            state: DevNodeState::Starting,
            input,
        };
        Ok((node, end))
    }

    /// Closes the node's standard input, which makes it shut down as on SIGTERM. Does not wait for
    /// that.
    pub(super) fn ask_to_stop(&mut self) {
        self.input = None;
    }
}

/// Starts to forward the output of the node `number`. The returned future waits for the end of the
/// process, and then briefly for its last lines, which may say why it ended.
fn supervise(number: usize, mut child: Child) -> impl Future<Output = io::Result<ExitStatus>> {
    let mut forwarders = Vec::new();
    if let Some(stdout) = child.stdout.take() {
        forwarders.push(tokio::spawn(forward_output(number, Box::new(stdout))));
    }
    if let Some(stderr) = child.stderr.take() {
        forwarders.push(tokio::spawn(forward_output(number, Box::new(stderr))));
    }

    async move {
        let status = child.wait().await;
        for forwarder in forwarders {
            // Output that comes later is lost.
            let _ = tokio::time::timeout(OUTPUT_TIMEOUT, forwarder).await;
        }
        status
    }
}

/// The DNS port of the node `number`, which counts from 1. `None` unless `ROSTER_DNS` names a port.
/// The nodes cannot share a port, so the first node gets that port, and each further node a port
/// that is `PORT_STEP` higher.
fn dns_port(number: usize) -> Option<u16> {
    let first: u16 = std::env::var("ROSTER_DNS").ok()?.parse().ok()?;
    let above = PORT_STEP.checked_mul(u16::try_from(number - 1).ok()?)?;
    first.checked_add(above).filter(|_| first > 0)
}

/// Waits until the node at `address` is ready. False if it is not ready within [`READY_TIMEOUT`].
pub(super) async fn becomes_ready(address: &str) -> bool {
    let until = Instant::now() + READY_TIMEOUT;
    while Instant::now() < until {
        if client::probe(&NodeAddress::plain(address), "readiness")
            .await
            .is_ok_and(|ready| ready)
        {
            return true;
        }
        tokio::time::sleep(READY_POLL).await;
    }
    false
}

/// Copies the output of a node to standard error, with the node's number before each line.
async fn forward_output(number: usize, from: Box<dyn AsyncRead + Send + Unpin>) {
    let mut lines = BufReader::new(from).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        say(format_args!("[{number}] {line}"));
    }
}
