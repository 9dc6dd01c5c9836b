//! A temporary cluster for one measurement: processes of a Roster binary on free ports, with their
//! data in a temporary directory. Dropping it stops the processes and removes the directory. The
//! processes also stop if this process is killed.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use anyhow::{Context, Result};
use roster_harness::proxy::ProxyLinks;
use roster_model::PEER_OFFSET;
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
        Self::launch(binary, size, below, more, |_, port| address(port))
    }

    /// Starts voters that reach each other only through `links`, without waiting until they are
    /// ready. Clients still connect directly.
    pub(crate) async fn start_behind_proxy(
        binary: &Path,
        voters: usize,
        links: &Arc<ProxyLinks>,
    ) -> Result<Self> {
        let size = ClusterSize::voters(voters);
        let at_proxy = |number, port| format!("{}:{port}", ProxyLinks::host(number));
        let cluster = Self::launch(binary, size, &std::env::temp_dir(), &[], at_proxy)?;

        for (number, (port, _)) in cluster.launchers.iter().enumerate() {
            let real = SocketAddr::from((Ipv4Addr::LOCALHOST, port + PEER_OFFSET));
            let proxy = SocketAddr::new(ProxyLinks::host(number), real.port());
            let served = links.serve(number, proxy, real).await;
            served.with_context(|| format!("the proxy cannot listen on {proxy}"))?;
        }
        Ok(cluster)
    }

    /// `advertise` gives the address of a node for its peers, from its number and its main port.
    fn launch(
        binary: &Path,
        size: ClusterSize,
        below: &Path,
        more: &[String],
        advertise: fn(usize, u16) -> String,
    ) -> Result<Self> {
        let ports = free_ports(size.nodes())?;
        let dir = below.join(format!("roster-bench-{}-{}", std::process::id(), ports[0]));
        fs::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;

        let voters =
            Vec::from_iter((0..size.voters).map(|number| advertise(number, ports[number])));
        let peers = voters.join(",");
        let mut launchers = Vec::new();
        for (number, port) in ports.into_iter().enumerate() {
            let data = dir.join(port.to_string());
            let launcher = NodeLauncher::new(Command::new(binary), port, &data);
            let mut launcher = if number < size.voters {
                launcher.member_of(&peers, &advertise(number, port))
            } else {
                launcher.non_voter_of(&peers, &advertise(number, port))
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

    /// Starts a killed node with its data. Does not wait until it is ready.
    pub(crate) fn start_again(&mut self, node: usize) -> Result<()> {
        // The old process must have released its ports and its data directory.
        self.nodes[node].0.wait()?;
        let (_, launcher) = &mut self.launchers[node];
        self.nodes[node] = launcher.start()?;
        Ok(())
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
