//! One node of `roster dev`: its process and its state.

use std::{fmt, path::Path, time::Duration};

use anyhow::Context;
use roster_platform::process::use_own_process_group;
use roster_process::NodeLauncher;
use tokio::{
    process::{Child, ChildStdin, Command},
    time::Instant,
};

use super::{PORT_STEP, directory::DevDirectory};
use crate::{client, node_address::NodeAddress};

/// How long to wait for a node to become ready. It is longer than `startup_sync_timeout`.
const READY_TIMEOUT: Duration = Duration::from_secs(80);
/// Interval between readiness checks.
const READY_POLL: Duration = Duration::from_millis(100);

/// The state of a node.
pub(super) enum DevNodeState {
    Starting,
    /// It serves clients, and writes work.
    Ready,
    /// It serves clients, but too few nodes run for writes of persistent data.
    NoQuorum,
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
            DevNodeState::NoQuorum => out.write_str("no quorum"),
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
    pub(super) port: u16,
    pub(super) pid: Option<u32>,
    pub(super) state: DevNodeState,
    input: Option<ChildStdin>,
}

impl DevNode {
    /// A node without a process yet.
    pub(super) fn new(number: usize, port: u16) -> Self {
        Self {
            number,
            address: format!("127.0.0.1:{port}"),
            port,
            pid: None,
            state: DevNodeState::Starting,
            input: None,
        }
    }

    /// Whether the node has a process, or is about to get its first one.
    pub(super) fn is_running(&self) -> bool {
        !matches!(self.state, DevNodeState::Ended(_))
    }

    /// Starts a process of `program` for the node. Dropping the returned child kills it.
    pub(super) fn start(
        &mut self,
        program: &Path,
        peers: &str,
        dir: &DevDirectory,
    ) -> anyhow::Result<Child> {
        let number = self.number;
        let program = std::process::Command::new(program);
        let launcher = NodeLauncher::new(program, self.port, &dir.data(number))
            .member_of(peers, &self.address)
            .log_to(&dir.log(number))?;
        let mut command = Command::from(launcher.command);
        if let Some(dns) = dns_port(number) {
            command.args(["--dns-port", &dns.to_string()]);
        }
        // Ctrl-C must reach only this process. It then stops all nodes.
        use_own_process_group(command.as_std_mut());
        command.kill_on_drop(true);

        let mut child = command
            .spawn()
            .with_context(|| format!("node {number} cannot be started"))?;
        // The node runs as long as this pipe is open, and `Child::wait` would close it.
        self.input = child.stdin.take();
        self.pid = child.id();
        self.state = DevNodeState::Starting;
        Ok(child)
    }

    /// Closes the node's standard input, which makes it shut down as on SIGTERM. Does not wait for
    /// that.
    pub(super) fn ask_to_stop(&mut self) {
        self.input = None;
    }
}

/// The DNS port of the node `number`, which counts from 1. `None` unless `ROSTER_DNS_PORT` names a
/// port. The nodes cannot share a port, so the first node gets that port, and each further node a
/// port that is `PORT_STEP` higher.
fn dns_port(number: usize) -> Option<u16> {
    let first: u16 = std::env::var("ROSTER_DNS_PORT").ok()?.parse().ok()?;
    let above = PORT_STEP.checked_mul(u16::try_from(number - 1).ok()?)?;
    first.checked_add(above).filter(|_| first > 0)
}

/// Whether `running` of all `nodes` are a quorum.
pub(super) fn is_quorum(running: usize, nodes: usize) -> bool {
    running > nodes / 2
}

/// Waits until the node at `address` serves clients and can write, for at most [`READY_TIMEOUT`].
/// Returns the state that it has reached.
///
/// The readiness probe alone does not prove that writes work, because it also passes without a
/// leader. While `is_quorum_running` is false there can be no leader, so this waits for none.
pub(super) async fn wait_until_started(
    address: &str,
    is_quorum_running: impl Fn() -> bool,
) -> DevNodeState {
    let server = NodeAddress::plain(address);
    let deadline = Instant::now() + READY_TIMEOUT;
    while Instant::now() < deadline {
        if let Ok(true) = client::probe(&server, "readiness").await {
            if !is_quorum_running() {
                return DevNodeState::NoQuorum;
            }
            if let Ok(true) = client::is_healthy(&server).await {
                return DevNodeState::Ready;
            }
        }
        tokio::time::sleep(READY_POLL).await;
    }
    DevNodeState::SlowToStart
}
