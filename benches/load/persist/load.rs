//! The options of `roster bench persist`.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::ValueEnum;

/// How many writers there are, what they write, and which nodes they use.
#[derive(clap::Args)]
pub struct PersistLoad {
    /// Number of writers. Each number is measured on its own
    #[arg(long, value_delimiter = ',', default_value = "1,16,256")]
    pub writers: Vec<usize>,
    /// The nodes that get the writes
    #[arg(long, value_enum, default_value_t = WriteTarget::All)]
    pub at: WriteTarget,
    /// Number of different instances in each run. They are written in turn
    #[arg(long, default_value_t = 10_000)]
    pub instances: usize,
    /// Number of services that the instances are spread over
    #[arg(long, default_value_t = 100)]
    pub services: usize,
    /// Existing directory for temporary nodes and for measuring fdatasync [default: the directory
    /// for temporary files]
    #[arg(long)]
    dir: Option<PathBuf>,
}

/// The nodes that get the writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WriteTarget {
    /// All nodes in turn.
    All,
    /// The leader.
    Leader,
    /// All nodes but the leader.
    Follower,
}

impl PersistLoad {
    /// The directory for the data of temporary nodes and for measuring `fdatasync`: `--dir`, or
    /// else the system's directory for temporary files.
    pub fn dir(&self) -> PathBuf {
        self.dir.clone().unwrap_or_else(std::env::temp_dir)
    }

    /// Fails if `--services` or a number of `--writers` is 0, or if there are fewer instances than
    /// writers.
    pub fn check(&self) -> Result<()> {
        ensure!(self.services > 0, "--services must be at least 1");
        ensure!(
            self.writers.iter().all(|writers| *writers > 0),
            "--writers must be at least 1"
        );
        ensure!(
            self.writers
                .iter()
                .all(|writers| self.instances >= *writers),
            "--instances must be at least --writers"
        );
        Ok(())
    }
}

impl WriteTarget {
    /// Whether this value of `--at` sends writes to a node. `leads` says whether that node is the
    /// Raft leader.
    pub fn asks(self, leads: bool) -> bool {
        self == Self::All || leads == (self == Self::Leader)
    }
}
