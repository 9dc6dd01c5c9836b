//! A temporary cluster for one measurement: processes of a Roster binary on free ports, with their data in a temporary
//! directory. Dropping it stops the processes and removes the directory. The processes also stop if this process is killed.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use anyhow::{Context, Result};

use crate::{
    chaos::{ChildProcess, free_ports},
    runtime::terminal::say,
};

pub(crate) struct TemporaryCluster {
    dir: PathBuf,
    nodes: Vec<(u16, ChildProcess)>,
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
    pub(crate) fn start(binary: &Path, count: usize, below: &Path, more: &[String]) -> Result<Self> {
        let ports = free_ports(count)?;
        let dir = below.join(format!("roster-bench-{}-{}", std::process::id(), ports[0]));
        fs::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        let mut own = Self { dir, nodes: Vec::new() };
        let peers = ports.iter().copied().map(address).collect::<Vec<_>>().join(",");
        for port in ports {
            let child =
                own.spawn(binary, port, &peers, more).with_context(|| format!("cannot start a node on port {port}"))?;
            own.nodes.push((port, ChildProcess(child)));
        }
        Ok(own)
    }

    fn spawn(&self, binary: &Path, port: u16, peers: &str, more: &[String]) -> Result<Child> {
        let mut command = Command::new(binary);
        command.args(["server", "--exit-with-parent", "--host", "127.0.0.1", "--port", &port.to_string()]);
        command.args(["--peers", peers, "--advertise", &address(port), "--log", "error"]);
        command.arg("--data").arg(self.dir.join(port.to_string())).args(more);
        // A node with --exit-with-parent stops when its standard input closes, so when this process ends.
        Ok(command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?)
    }

    /// Kills a node with SIGKILL.
    pub(crate) fn kill(&mut self, node: usize) -> Result<()> {
        self.nodes[node].1.0.kill().context("cannot kill a node")
    }

    pub(crate) fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|(port, _)| address(*port)).collect()
    }

    pub(crate) fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(|(_, child)| child.0.id()).collect()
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
