//! Upgrades and rollbacks.

use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::try_join_all;
use roster_model::ClusterVersion;
use roster_schema::{NoInput, endpoints};
use tokio::time::sleep;

use super::{Injection, Injector, name};
use crate::{
    judge::Effect,
    nodes::{ChaosNode, Release},
    target::READY,
    wait::retry,
};

/// How long a node leads after it got another release. Only a leader sends its log and its
/// snapshots to the others.
const LEADS: Duration = Duration::from_secs(2);
/// How long a transfer of the leadership is tried while other faults go on, which may prevent it.
const TRANSFER: Duration = Duration::from_secs(3);

impl Injector {
    /// Upgrades or rolls back a node to the release `to`. A node that already runs `to` is first
    /// restarted with `from`, so that the release really changes.
    pub(super) async fn switch(
        &mut self,
        node: usize,
        to: Release,
        from: Release,
    ) -> Result<Injection> {
        if *self.nodes.all[node].release.lock() == to {
            self.restart_as(node, from, TRANSFER).await?;
        }
        let role = if self.restart_as(node, to, TRANSFER).await? {
            "led"
        } else {
            "did not become the leader"
        };
        Ok(Injection {
            target: name(node),
            evidence: Some(format!("started with the other release, and {role}")),
        })
    }

    /// Restarts a node with `release`, and tries to make it the leader, so that it replicates to
    /// the others. Returns whether it became the leader within `transfer`.
    async fn restart_as(
        &mut self,
        node: usize,
        release: Release,
        transfer: Duration,
    ) -> Result<bool> {
        let has_release = *self.nodes.all[node].release.lock() == release;
        if self.nodes.switches_all_at_once && !has_release {
            self.restart_all_as(release).await?;
        } else {
            *self.nodes.all[node].release.lock() = release;
            self.terminate(node).await?;
        }

        let leads = self.nodes.make_leader(node, transfer).await;
        sleep(LEADS).await;
        Ok(leads)
    }

    /// Stops all nodes with SIGTERM, and then starts them with `release`.
    async fn restart_all_as(&self, release: Release) -> Result<()> {
        let numbers = 0..self.nodes.all.len();
        let _outages: Vec<_> = numbers
            .clone()
            .map(|node| self.journal.outage(node, Effect::Down))
            .collect();
        let statuses = try_join_all(self.nodes.all.iter().map(ChaosNode::terminate)).await?;

        for (node, status) in numbers.zip(statuses) {
            ensure!(status.success(), "{} exited with {status}", name(node));
            *self.nodes.all[node].release.lock() = release;
            self.nodes.launch(node)?;
        }
        self.target.all_ready().await
    }

    /// Restarts each node with this binary, and makes it the leader once. Shows that a rollback is
    /// still possible then, and finishes the upgrade.
    pub(crate) async fn finish_upgrade(&mut self) -> Result<()> {
        for node in 0..self.nodes.all.len() {
            let has_led = self.restart_as(node, Release::This, READY).await?;
            ensure!(has_led, "{} cannot become the leader", name(node));
        }

        for release in [Release::Previous, Release::This] {
            self.restart_as(0, release, READY).await?;
        }

        retry(READY, || self.request_finish()).await?;
        for node in 0..self.nodes.all.len() {
            retry(READY, || self.check_newest_version(node)).await?;
        }
        Ok(())
    }

    /// Does what `roster cluster finish-upgrade` does.
    async fn request_finish(&self) -> Result<()> {
        let main = &self.target.nodes[0].main;
        let answer = self
            .target
            .http
            .ask(main, endpoints::FINISH_UPGRADE, &NoInput)
            .await;
        ensure!(answer.is_some(), "the upgrade cannot be finished");
        Ok(())
    }

    /// Fails unless a node reports the newest cluster version.
    async fn check_newest_version(&self, node: usize) -> Result<()> {
        let raft = self.target.raft(node).await.unwrap_or_default();
        ensure!(
            raft.cluster_version == Some(ClusterVersion::NEWEST.0),
            "{} does not have the new cluster version",
            name(node)
        );
        Ok(())
    }
}
