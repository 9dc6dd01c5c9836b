//! Upgrades and rollbacks.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::{Instant, sleep};

use super::{Injection, Injector, name};
use crate::{
    chaos::nodes::{READY, Release},
    model::ClusterVersion,
};

/// How long a node leads after it got another release. Only a leader sends its log and its snapshots to the others.
const LEADS: Duration = Duration::from_secs(2);
const LOOK: Duration = Duration::from_millis(100);

impl Injector {
    /// Restarts a node with a release. If it has that one already, it gets the other one first.
    pub(super) async fn switch(&mut self, node: usize, to: Release, from: Release) -> Result<Injection> {
        if *self.nodes.all[node].release.lock() == to {
            self.restart_as(node, from).await?;
        }
        self.restart_as(node, to).await?;
        Ok(Injection { target: name(node), evidence: Some("started with the other release, and ready again".into()) })
    }

    async fn restart_as(&mut self, node: usize, release: Release) -> Result<()> {
        *self.nodes.all[node].release.lock() = release;
        self.terminate(node).await?;
        self.nodes.ask_to_lead(node).await;
        sleep(LEADS).await;
        Ok(())
    }

    /// Gives all nodes this release without a limit, and waits until they have its cluster version.
    pub(crate) async fn finish_upgrade(&mut self) -> Result<()> {
        for node in 0..self.nodes.all.len() {
            self.restart_as(node, Release::This).await?;
        }
        let until = Instant::now() + READY;
        for node in 0..self.nodes.all.len() {
            while self.nodes.cluster(node).await.is_none_or(|seen| seen["raft"]["version"] != ClusterVersion::NEWEST.0)
            {
                ensure!(Instant::now() < until, "{} does not have the new cluster version", name(node));
                sleep(LOOK).await;
            }
        }
        Ok(())
    }
}
