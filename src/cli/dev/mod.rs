//! `roster dev`: runs a test cluster on this machine, with one process per node.
//!
//! No node outlives this process, however it ends: each node watches its standard input and stops
//! when that is closed. If a node ends, a message says so, and the node stays down until
//! `roster dev restart`. So a developer can kill one and watch the others.

mod directory;
mod node;

use std::{
    fs, io,
    net::{Ipv4Addr, TcpListener},
    path::PathBuf,
    process::{ExitCode, ExitStatus},
    time::Duration,
};

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use directory::{DevDirectory, REQUEST_POLL};
use node::{DevNode, DevNodeState};
use roster_model::{GRPC_OFFSET, PEER_OFFSET};
use roster_platform::process::StopSignals;
use roster_process::{
    terminal::{note_debug_build, print, say},
    this_program,
};
use tokio::{sync::watch, task::JoinSet};

use crate::{node_address::DEFAULT_PORT, table};

/// Distance between the main ports of two nodes.
const PORT_STEP: u16 = 10;
/// Nodes that need longer than this to stop are killed. A normal shutdown is always faster.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// Run a test cluster on this machine. Set any server setting with an environment variable
/// ROSTER_NAME.
#[derive(Args)]
pub(super) struct DevArgs {
    /// Number of nodes.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=9))]
    nodes: u16,
    /// Main port of the first node. Each additional node adds 10.
    #[arg(long, default_value_t = DEFAULT_PORT, value_parser = clap::value_parser!(u16).range(1..))]
    port: u16,
    /// Directory for the data and the logs of all nodes.
    #[arg(long, global = true, default_value = "roster-dev-data")]
    data: PathBuf,
    #[command(subcommand)]
    command: Option<DevCommand>,
}

#[derive(Subcommand)]
enum DevCommand {
    /// Restart one node of a running `roster dev` cluster.
    ///
    /// Waits until the node is ready. If it is still running, it is stopped first.
    Restart {
        /// Number of the node.
        node: usize,
    },
}

/// All nodes, with the events that are awaited.
struct DevCluster {
    nodes: Vec<DevNode>,
    /// The binary of the nodes. It is looked up once, because Linux reports another path after a
    /// build has replaced the file.
    program: PathBuf,
    dir: DevDirectory,
    /// The main addresses of all nodes, separated by commas.
    peers: String,
    /// Whether any node has ever come up. Until then there is nothing worth a restart.
    has_started: bool,
    /// Whether enough nodes run to elect a leader. The readiness checks read it.
    is_quorum_running: watch::Sender<bool>,
    /// Completes for each process that ended, with the position of its node.
    exits: JoinSet<(usize, io::Result<ExitStatus>)>,
    /// Completes for each node that became ready or did not in time, with its position.
    readiness_checks: JoinSet<(usize, DevNodeState)>,
}

/// Runs `roster dev`: starts the nodes, and stops them on SIGINT or SIGTERM. Fails if no node
/// comes up.
pub(super) async fn run(args: DevArgs) -> anyhow::Result<ExitCode> {
    let dir = DevDirectory(args.data);
    if let Some(DevCommand::Restart { node }) = args.command {
        return dir.restart(node).await;
    }

    let ports = ports(args.port, args.nodes)?;
    let mut signals = StopSignals::listen()?;
    let mut cluster = DevCluster::new(this_program()?, dir, &ports);
    let _lock = cluster
        .dir
        .claim(&cluster.peers)
        .with_context(|| format!("cannot use the directory {}", cluster.dir.0.display()))?;

    note_debug_build();
    for position in 0..ports.len() {
        cluster.start(position)?;
    }

    let was_signalled = tokio::select! {
        () = cluster.watch() => false,
        () = signals.received() => true,
    };
    if !was_signalled {
        bail!("no node is left");
    }
    cluster.stop().await;
    Ok(ExitCode::SUCCESS)
}

/// The main ports of all nodes. Fails if a port that a node needs is too high or in use.
fn ports(first: u16, nodes: u16) -> anyhow::Result<Vec<u16>> {
    let last = u32::from(first) + u32::from((nodes - 1) * PORT_STEP + PEER_OFFSET);
    if last > u32::from(u16::MAX) {
        bail!(
            "--port {first}: {nodes} nodes need ports up to {last}, but the highest port is 65535"
        );
    }
    let ports: Vec<u16> = (0..nodes)
        .map(|number| first + number * PORT_STEP)
        .collect();
    for port in &ports {
        for taken in [*port, port + GRPC_OFFSET, port + PEER_OFFSET] {
            TcpListener::bind((Ipv4Addr::LOCALHOST, taken)).with_context(|| {
                format!("port {taken} cannot be used; choose other ports with --port")
            })?;
        }
    }
    Ok(ports)
}

/// How the user has called this program: `roster`, or `target/debug/roster` after `cargo run`.
fn command_name() -> String {
    let name = std::env::args_os()
        .next()
        .unwrap_or_else(|| "roster".into());
    name.to_string_lossy().into_owned()
}

impl DevCluster {
    /// A cluster with one node for each main port. None of them runs yet.
    fn new(program: PathBuf, dir: DevDirectory, ports: &[u16]) -> Self {
        let nodes = Vec::from_iter(
            (1..)
                .zip(ports)
                .map(|(number, port)| DevNode::new(number, *port)),
        );
        let peers = Vec::from_iter(nodes.iter().map(|node| node.address.as_str())).join(",");
        Self {
            nodes,
            program,
            dir,
            peers,
            has_started: false,
            is_quorum_running: watch::Sender::new(true),
            exits: JoinSet::new(),
            readiness_checks: JoinSet::new(),
        }
    }

    /// Starts the node at `position`, without waiting until it is ready.
    fn start(&mut self, position: usize) -> anyhow::Result<()> {
        let node = &mut self.nodes[position];
        let mut child = node.start(&self.program, &self.peers, &self.dir)?;
        self.exits
            .spawn(async move { (position, child.wait().await) });

        self.update_quorum();
        self.check_readiness(position);
        Ok(())
    }

    /// Counts the node at `position` as starting, until a check in the background has its state.
    fn check_readiness(&mut self, position: usize) {
        let node = &mut self.nodes[position];
        node.state = DevNodeState::Starting;

        let address = node.address.clone();
        let is_quorum_running = self.is_quorum_running.subscribe();
        self.readiness_checks.spawn(async move {
            let state = node::wait_until_started(&address, || *is_quorum_running.borrow()).await;
            (position, state)
        });
    }

    /// Counts the running nodes again, after one has started or ended.
    fn update_quorum(&mut self) {
        let running = self.nodes.iter().filter(|node| node.is_running()).count();
        let is_quorum = node::is_quorum(running, self.nodes.len());
        self.is_quorum_running.send_replace(is_quorum);

        for position in 0..self.nodes.len() {
            let state = &mut self.nodes[position].state;
            match state {
                DevNodeState::Ready if !is_quorum => *state = DevNodeState::NoQuorum,
                // Running is not voting: the node that has started may have lost its data.
                DevNodeState::NoQuorum if is_quorum => self.check_readiness(position),
                _ => {}
            }
        }
    }

    /// Reports starts and ends of nodes, and restarts them on request. Returns only if all nodes
    /// fail at their first start.
    async fn watch(&mut self) {
        while self.has_started || !self.exits.is_empty() {
            tokio::select! {
                Some(Ok((position, state))) = self.readiness_checks.join_next() => {
                    self.started(position, state);
                }
                Some(Ok((position, status))) = self.exits.join_next() => {
                    self.ended(position, status);
                }
                () = tokio::time::sleep(REQUEST_POLL) => self.restart_on_request(),
            }
        }
    }

    /// Takes the next step of each requested restart: stops the node, or starts it if it has ended.
    fn restart_on_request(&mut self) {
        for position in 0..self.nodes.len() {
            let node = &mut self.nodes[position];
            let request = self.dir.restart_request(node.number);
            if !request.exists() {
                continue;
            }

            if node.is_running() {
                node.ask_to_stop();
            } else if fs::remove_file(request).is_ok()
                && let Err(error) = self.start(position)
            {
                say(format_args!("{error:#}"));
            }
        }
    }

    /// Records the `state` that the starting node at `position` has reached. Prints the addresses
    /// of all nodes if no other node is still starting.
    fn started(&mut self, position: usize, state: DevNodeState) {
        let node = &mut self.nodes[position];
        if matches!(node.state, DevNodeState::Starting) {
            node.state = state;
            self.has_started = true;
            self.announce();
        }
    }

    /// Reports that the process of a node has exited.
    fn ended(&mut self, position: usize, status: io::Result<ExitStatus>) {
        let node = &mut self.nodes[position];
        let has_failed = status
            .as_ref()
            .is_ok_and(|status| matches!(status.code(), Some(1..)));
        let how = status.map_or_else(|error| error.to_string(), |status| status.to_string());
        say(format_args!("node {} ended: {how}", node.number));

        // A node that gives up says why in its last line.
        if has_failed
            && let Ok(log) = fs::read_to_string(self.dir.log(node.number))
            && let Some(reason) = log.lines().next_back()
        {
            say(format_args!("  {reason}"));
        }
        if self.has_started && !self.dir.restart_request(node.number).exists() {
            say(format_args!(
                "  to start it again: {} dev restart {} --data {}",
                command_name(),
                node.number,
                self.dir.0.display()
            ));
        }

        node.pid = None;
        let was_starting = matches!(node.state, DevNodeState::Starting);
        node.state = DevNodeState::Ended(how);
        self.update_quorum();
        if was_starting {
            self.announce();
        }
    }

    /// Prints the addresses, once every node has started or failed.
    fn announce(&self) {
        let is_starting = |node: &DevNode| matches!(node.state, DevNodeState::Starting);
        if self.nodes.iter().any(is_starting) {
            return;
        }

        let mut table = table(&["NODE", "ADDRESS", "STATE", "PID", "LOG"]);
        for node in &self.nodes {
            let pid = node.pid.map(|pid| pid.to_string()).unwrap_or_default();
            let log = self.dir.log(node.number).display().to_string();
            table.add_row([
                node.number.to_string(),
                node.address.clone(),
                node.state.to_string(),
                pid,
                log,
            ]);
        }

        // If standard output is closed, the nodes still run on.
        let _ = print(format_args!("{table}\n\n{}", self.next_steps()));
    }

    /// The lines below the table: where clients connect, the console, and a command to try.
    /// If no node is ready, they say how to find the cause.
    fn next_steps(&self) -> String {
        let Some(running) = self.nodes.iter().find(|node| node.is_running()) else {
            return "no node runs".to_owned();
        };
        let is_ready = |node: &&DevNode| matches!(node.state, DevNodeState::Ready);
        let Some(node) = self.nodes.iter().find(is_ready) else {
            return format!(
                "persistent writes do not work; `{} doctor --server {}` says why. Ctrl-C stops all \
                 nodes",
                command_name(),
                running.address
            );
        };

        let server_flag = if node.port == DEFAULT_PORT {
            String::new()
        } else {
            format!(" --server {}", node.address)
        };
        format!(
            "clients connect to {}; Ctrl-C stops all nodes\n\
             web console: http://{}\n\
             try in another terminal: {} instance register orders 127.0.0.5:8080{server_flag}",
            self.peers,
            node.address,
            command_name()
        )
    }

    /// Asks all nodes to stop, and kills the nodes that still run after [`STOP_TIMEOUT`].
    async fn stop(mut self) {
        say(format_args!("stopping"));
        self.readiness_checks.abort_all();
        for node in &mut self.nodes {
            node.ask_to_stop();
        }
        let all = async { while self.exits.join_next().await.is_some() {} };
        if tokio::time::timeout(STOP_TIMEOUT, all).await.is_err() {
            // Aborting the tasks kills their processes.
            say(format_args!(
                "killing the nodes that did not stop within {STOP_TIMEOUT:?}"
            ));
            self.exits.shutdown().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_that_are_not_there_or_taken_are_named() {
        let fault = ports(64_530, 1)
            .and(ports(64_530, 2))
            .expect_err("too high")
            .to_string();
        assert!(fault.contains("up to 65541"), "{fault}");
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
        let port = taken.local_addr().expect("bound").port();
        let fault = ports(port, 1).expect_err("taken").to_string();
        assert!(fault.contains(&format!("port {port} cannot")), "{fault}");
    }
}
