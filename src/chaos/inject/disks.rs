//! Disks that fail or hang while their node runs.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use roster_model::RaftPart;
use roster_schema::HealthState;
use tokio::time::sleep;

use super::{Injection, Injector, name};
use crate::{judge::Effect, promise::WRITE_DEADLINE, shim::ShimFault, wait::retry};

/// How long a node may take to notice its failed disk.
const NOTICED: Duration = Duration::from_secs(20);
/// How long a disk then stays unusable. A write or a push that waits for it misses its deadline.
const BROKEN: Duration = Duration::from_secs(WRITE_DEADLINE as u64 + 3);

impl Injector {
    /// Makes the Raft files of a node fail with `fault` until the node reports that its store
    /// failed, and for `BROKEN` more. Then repairs the disk and restarts the node. The result has
    /// no evidence if the node reported nothing within `NOTICED`.
    pub(super) async fn break_disk(&mut self, node: usize, fault: ShimFault) -> Result<Injection> {
        let _outage = self.journal.outage(node, Effect::NoDisk);
        self.shim(node)?.set(fault)?;

        let report = retry(NOTICED, || async {
            let raft = self.target.cluster(node).await.context("no answer")?.raft;
            ensure!(raft.state == RaftPart::Broken);
            Ok(format!(
                "it reported: {:?}",
                raft.message.unwrap_or_default()
            ))
        });
        let evidence = report.await.ok();
        sleep(BROKEN).await;

        // A node uses a failed disk again only after a restart.
        self.shim(node)?.set(ShimFault::Nothing)?;
        self.terminate(node).await?;
        Ok(Injection {
            target: name(node),
            evidence,
        })
    }

    /// Blocks each sync of a node's Raft files until the cluster reports that, and for `BROKEN`
    /// more. Fails unless the node then becomes healthy without a restart.
    pub(super) async fn hang_disk(&self, node: usize) -> Result<Injection> {
        let shim = self.shim(node)?;
        let syncs_before = shim.times()?;
        let incarnation = self.incarnation(node).await?;
        let role = if self.target.is_leader(node).await {
            "the leader"
        } else {
            "a follower"
        };

        let _outage = self.journal.outage(node, Effect::NoDisk);
        shim.set(ShimFault::Hang)?;
        for observer in [node, self.other_voter(node)] {
            self.expect_state(observer, node, HealthState::StoreStalled)
                .await;
        }
        sleep(BROKEN).await;
        shim.set(ShimFault::Nothing)?;

        self.target.healthy().await?;
        ensure!(
            self.incarnation(node).await? == incarnation,
            "{} needed a restart to use its disk again",
            name(node)
        );

        if shim.times()? == syncs_before {
            return Ok(Injection::without_effect(name(node)));
        }
        let evidence = format!("fsync hung at {role}, which recovered without a restart");
        Ok(Injection::proven(name(node), evidence))
    }

    /// The number that identifies the current run of a node.
    async fn incarnation(&self, node: usize) -> Result<u64> {
        retry(NOTICED, || async {
            let status = self.target.cluster(node).await;
            let status = status.with_context(|| format!("{} reports no status", name(node)))?;
            Ok(status.local_node.incarnation)
        })
        .await
    }
}
