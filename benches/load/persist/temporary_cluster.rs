//! A temporary cluster for one measurement: processes of a Roster binary on free ports, with their
//! data in a temporary directory. Dropping it stops the processes and removes the directory. The
//! processes also stop if this process is killed.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use roster_process::{ChildProcess, ClusterSize, NodeLauncher, free_ports, terminal::say};

/// The running nodes.
pub struct TemporaryCluster {
    dir: PathBuf,
    launchers: Vec<(u16, NodeLauncher)>,
    nodes: Vec<ChildProcess>,
}

impl TemporaryCluster {
    /// Starts the nodes with their data in a new directory in `below`, without waiting until they
    /// are ready. `more` are additional arguments of each node. The nodes also inherit `ROSTER_*`
    /// settings from the environment.
    pub fn start(binary: &Path, size: ClusterSize, below: &Path, more: &[String]) -> Result<Self> {
        let ports = free_ports(size.nodes())?;
        let dir = below.join(format!("roster-bench-{}-{}", std::process::id(), ports[0]));
        fs::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;

        let voters: Vec<String> = ports[..size.voters].iter().copied().map(address).collect();
        let peers = voters.join(",");
        let mut launchers = Vec::new();
        for (number, port) in ports.into_iter().enumerate() {
            let data = dir.join(port.to_string());
            let launcher = NodeLauncher::new(Command::new(binary), port, &data);
            let mut launcher = if number < size.voters {
                launcher.member_of(&peers, &address(port))
            } else {
                launcher.non_voter_of(&peers, &address(port))
            };
            launcher.command.args(["--log", "error"]).args(more);
            launchers.push((port, launcher));
        }

        let mut cluster = Self {
            launchers,
            dir,
            nodes: Vec::new(),
        };
        // No node runs yet, so this only starts them.
        cluster.restart()?;
        Ok(cluster)
    }

    /// Kills all nodes with SIGKILL, and starts them with their data. Does not wait until they are
    /// ready.
    pub fn restart(&mut self) -> Result<()> {
        self.nodes.clear();
        for (_, launcher) in &mut self.launchers {
            self.nodes.push(launcher.start()?);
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

    /// The main address of each node, beginning with the voters.
    pub fn addresses(&self) -> Vec<String> {
        self.launchers
            .iter()
            .map(|(port, _)| address(*port))
            .collect()
    }

    /// The process id of each node, in the same order as `addresses`.
    pub fn pids(&self) -> Vec<u32> {
        self.nodes.iter().map(|child| child.0.id()).collect()
    }
}

impl Drop for TemporaryCluster {
    fn drop(&mut self) {
        self.nodes.clear();
        if let Err(error) = fs::remove_dir_all(&self.dir) {
            say(format_args!(
                "cannot remove {}: {error}",
                self.dir.display()
            ));
        }
    }
}

fn address(port: u16) -> String {
    format!("{}:{port}", Ipv4Addr::LOCALHOST)
}
