//! Starts nodes as child processes. `roster dev`, `roster chaos`, the benchmarks and the tests all
//! start their nodes here.

use std::{
    fs::File,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result};

use crate::ChildProcess;

/// How many nodes of each kind a cluster has. The voters come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterSize {
    /// The nodes that bootstrap the cluster together.
    pub voters: usize,
    /// The nodes that join them as non-voters.
    pub non_voters: usize,
}

impl ClusterSize {
    /// A cluster in which all nodes vote.
    pub fn voters(voters: usize) -> Self {
        Self {
            voters,
            non_voters: 0,
        }
    }

    /// The number of all nodes.
    pub fn nodes(self) -> usize {
        self.voters + self.non_voters
    }
}

/// The command line of one node.
///
/// The node never outlives the process that starts it, even after `kill -9`: the node stops when
/// its standard input closes.
pub struct NodeLauncher {
    /// The command so far. Callers add their own settings and environment variables.
    pub command: Command,
}

impl NodeLauncher {
    /// Prepares a single node. `program` runs a `roster` binary and has no arguments yet. With port
    /// 0 the node chooses a free port.
    pub fn new(mut program: Command, main_port: u16, data: &Path) -> Self {
        program
            .args([
                "server",
                "--exit-with-parent",
                "--port",
                &main_port.to_string(),
                "--data",
            ])
            .arg(data);
        program.stdin(Stdio::piped()).stdout(Stdio::null());
        Self { command: program }
    }

    /// Makes the node a member of a cluster on the loopback interface. `peers` has the main
    /// addresses of all voters, separated by commas, and `advertise` is this node's entry in that
    /// list.
    pub fn member_of(mut self, peers: &str, advertise: &str) -> Self {
        self.command.args([
            "--host",
            "127.0.0.1",
            "--peers",
            peers,
            "--advertise",
            advertise,
        ]);
        self
    }

    /// Makes the node a non-voter of a cluster on the loopback interface. `voters` has the main
    /// addresses of the voters, separated by commas, and `advertise` is that of this node.
    pub fn non_voter_of(mut self, voters: &str, advertise: &str) -> Self {
        self.command.args([
            "--host",
            "127.0.0.1",
            "--join",
            voters,
            "--non-voter",
            "--advertise",
            advertise,
        ]);
        self
    }

    /// Appends the node's log to a file instead of this process's standard error. Fails if the file
    /// cannot be opened.
    pub fn log_to(mut self, path: &Path) -> Result<Self> {
        let log = File::options().create(true).append(true).open(path);
        self.command
            .stderr(log.with_context(|| format!("cannot open {}", path.display()))?);
        Ok(self)
    }

    /// Starts the process, without waiting until the node is ready. Call it again to restart a node
    /// that has ended.
    pub fn start(&mut self) -> Result<ChildProcess> {
        let child = self.command.spawn();
        child
            .map(ChildProcess)
            .with_context(|| format!("cannot start {}", self.command.get_program().display()))
    }
}

/// The path of the running binary.
pub fn this_program() -> Result<PathBuf> {
    std::env::current_exe().context("cannot find the file of this program")
}
