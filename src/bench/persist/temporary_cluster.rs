//! A temporary cluster for one measurement: processes of a Roster binary on free ports, with their data in a temporary
//! directory. Dropping it stops the processes and removes the directory. The processes also stop if this process is killed.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result};

use crate::{
    chaos::{ChildProcess, free_ports},
    runtime::terminal::say,
};

/// The running nodes.
pub struct TemporaryCluster {
    dir: PathBuf,
    commands: Vec<(u16, Command)>,
    nodes: Vec<ChildProcess>,
}

/// The file of this program.
pub(crate) fn this_program() -> Result<PathBuf> {
    std::env::current_exe().context("cannot find the file of this program")
}

impl TemporaryCluster {
    /// Starts one node of this program.
    pub(crate) fn single(more: &[String]) -> Result<Self> {
        Self::start(&this_program()?, 1, &std::env::temp_dir(), more)
    }

    /// Starts the nodes. `more` are additional arguments of each node. Settings can also be given as ROSTER_NAME in the
    /// environment.
    pub fn start(binary: &Path, count: usize, below: &Path, more: &[String]) -> Result<Self> {
        let ports = free_ports(count)?;
        let dir = below.join(format!("roster-bench-{}-{}", std::process::id(), ports[0]));
        fs::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let peers = ports.iter().copied().map(address).collect::<Vec<_>>().join(",");
        let command = |port: u16| {
            let mut command = Command::new(binary);
            command.args(["server", "--exit-with-parent", "--host", "127.0.0.1", "--port", &port.to_string()]);
            command.args(["--peers", &peers, "--advertise", &address(port), "--log", "error"]);
            command.arg("--data").arg(dir.join(port.to_string())).args(more);
            // A node with --exit-with-parent stops when its standard input closes, so when this process ends.
            command.stdin(Stdio::piped()).stdout(Stdio::null());
            (port, command)
        };
        let mut own = Self { commands: ports.into_iter().map(command).collect(), dir, nodes: Vec::new() };
        own.restart()?;
        Ok(own)
    }

    /// Kills all nodes with SIGKILL, and starts them with their data.
    pub fn restart(&mut self) -> Result<()> {
        self.nodes.clear();
        for (port, command) in &mut self.commands {
            let child = command.spawn().with_context(|| format!("cannot start a node on port {port}"))?;
            self.nodes.push(ChildProcess(child));
        }
        Ok(())
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, node: usize) -> Result<()> {
        self.nodes[node].0.kill().context("cannot kill a node")
    }

    /// The directory with the data directories of all nodes.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The main address of each node.
    pub fn addresses(&self) -> Vec<String> {
        self.commands.iter().map(|(port, _)| address(*port)).collect()
    }

    /// The process of each node.
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(|child| child.0.id()).collect()
    }
}

impl Drop for TemporaryCluster {
    fn drop(&mut self) {
        self.nodes.clear();
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            say(format_args!("cannot remove {}: {error}", self.dir.display()));
        }
    }
}

fn address(port: u16) -> String {
    format!("{}:{port}", Ipv4Addr::LOCALHOST)
}
