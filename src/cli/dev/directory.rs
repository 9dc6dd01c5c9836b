//! The directory of `roster dev`. Beside the data and the logs of the nodes, it has the files
//! through which `roster dev restart` reaches the running command.

use std::{
    fs::{self, File, TryLockError},
    net::TcpStream,
    path::PathBuf,
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use roster_platform::files::create_directory;
use roster_process::terminal::{print, warn};
use tokio::time::{sleep, timeout};

use super::{
    STOP_TIMEOUT,
    node::{DevNodeState, is_quorum, wait_until_started},
};

/// How often both sides look at a request for a restart.
pub(super) const REQUEST_POLL: Duration = Duration::from_millis(200);
/// Locked while `roster dev` runs.
const LOCK_FILE: &str = "lock";
/// Has the main addresses of the nodes, separated by commas.
const PEERS_FILE: &str = "peers";

/// The directory of `--data`. The numbers of nodes count from 1.
pub(super) struct DevDirectory(pub(super) PathBuf);

impl DevDirectory {
    pub(super) fn data(&self, number: usize) -> PathBuf {
        self.0.join(format!("node{number}"))
    }

    pub(super) fn log(&self, number: usize) -> PathBuf {
        self.data(number).with_extension("log")
    }

    /// The file that asks for a restart. It is removed when the old process has ended.
    pub(super) fn restart_request(&self, number: usize) -> PathBuf {
        self.data(number).with_extension("restart")
    }

    /// Takes the directory for a cluster of `peers`, as long as the returned file is open.
    pub(super) fn claim(&self, peers: &str) -> anyhow::Result<File> {
        create_directory(&self.0, 0o700)?;
        let lock = File::create(self.0.join(LOCK_FILE))?;
        lock.try_lock()
            .context("another `roster dev` may use it; choose another with --data")?;

        // Members keep their addresses, so the nodes may wait in vain for the earlier ones.
        if let Ok(earlier) = fs::read_to_string(self.0.join(PEERS_FILE))
            && earlier != peers
        {
            warn(format_args!(
                "{} was last used by nodes at {earlier}. If the nodes do not become ready, delete \
                 it, or choose another directory with --data",
                self.0.display()
            ));
        }
        fs::write(self.0.join(PEERS_FILE), peers)?;

        // An earlier run may have left these.
        for number in 1..=peers.split(',').count() {
            let _ = fs::remove_file(self.restart_request(number));
            let _ = fs::remove_file(self.log(number));
        }
        Ok(lock)
    }

    /// Runs `roster dev restart`: asks for the restart of a node, and waits until it is ready.
    pub(super) async fn restart(&self, number: usize) -> anyhow::Result<ExitCode> {
        let is_claimed = File::open(self.0.join(LOCK_FILE))
            .is_ok_and(|file| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)));
        ensure!(
            is_claimed,
            "no `roster dev` runs with the directory {}; name its directory with --data",
            self.0.display()
        );

        let peers = fs::read_to_string(self.0.join(PEERS_FILE))?;
        let addresses = Vec::from_iter(peers.split(','));
        let Some(address) = number.checked_sub(1).and_then(|index| addresses.get(index)) else {
            bail!(
                "there is no node {number}; the nodes are 1 to {}",
                addresses.len()
            );
        };

        let request = self.restart_request(number);
        File::create(&request).with_context(|| format!("cannot write {}", request.display()))?;
        let started = async {
            while request.exists() {
                sleep(REQUEST_POLL).await;
            }
        };
        let is_quorum_running = || {
            let listening = addresses
                .iter()
                .filter(|peer| TcpStream::connect(peer).is_ok());
            is_quorum(listening.count(), addresses.len())
        };
        let state = match timeout(STOP_TIMEOUT, started).await {
            Ok(()) => wait_until_started(address, is_quorum_running).await,
            Err(_) => DevNodeState::SlowToStart,
        };

        match state {
            DevNodeState::Ready => print(format_args!("node {number} is ready at {address}"))?,
            DevNodeState::NoQuorum => print(format_args!(
                "node {number} runs at {address}, but has no quorum; restart more nodes to write \
                 persistent data"
            ))?,
            _ => bail!(
                "node {number} is not ready yet; see {}",
                self.log(number).display()
            ),
        }
        Ok(ExitCode::SUCCESS)
    }
}
