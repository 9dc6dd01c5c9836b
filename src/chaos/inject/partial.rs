//! Faults after which a quorum still reaches each other, so that persistent writes must resume while
//! they last. No other fault of a node or a link overlaps with them.

use std::time::Duration;

use anyhow::Result;
use futures_util::future::join_all;
use roster_harness::proxy::LinkCondition;

use super::{Injection, Injector, name, network::CUT};
use crate::{
    judge::Effect,
    promise::{Promise, WRITE_DEADLINE},
    shim::ShimFault,
    wait::retry,
};

/// How long a link stays broken. A write that waits for its repair misses the deadline.
const BROKEN: Duration = Duration::from_secs(WRITE_DEADLINE as u64 + 3);
/// How many milliseconds each sync takes longer. An election then outlasts the election timeout.
const SLOW_SYNC: u32 = 300;
/// How long an election and a write may take with such disks.
const SLOW_ELECTION: Duration = Duration::from_secs(30);

impl Injector {
    /// For a while, cuts the link between `node` and the leader, or the next node if it leads.
    pub(super) async fn break_link(&self, node: usize) -> Result<Injection> {
        let leader = self.target.leader().await?;
        let follower = if node == leader {
            self.other_voter(node)
        } else {
            node
        };

        let _outage = self.journal.outage(follower, Effect::CutOff);
        let target = format!("{} and the leader", name(follower));
        let is_hit = |from, to| [(leader, follower), (follower, leader)].contains(&(from, to));
        let broken = self.degrade(target, &is_hit, CUT, BROKEN);
        Ok(self.expect_writes_during(broken).await)
    }

    /// For a while, lets no node connect to `node`, whose own connections still work.
    pub(super) async fn block_port(&self, node: usize) -> Injection {
        let blocked = LinkCondition {
            blocked: true,
            ..LinkCondition::default()
        };

        let _outage = self.journal.outage(node, Effect::CutOff);
        let is_hit = |_, to| to == node;
        let broken = self.degrade(name(node), &is_hit, blocked, BROKEN);
        self.expect_writes_during(broken).await
    }

    /// Slows the syncs of all nodes, and restarts `node`, until each node has taken a write.
    pub(super) async fn slow_down_disks(&mut self, node: usize) -> Result<Injection> {
        let mut outages = Vec::new();
        for each in 0..self.nodes.all.len() {
            outages.push(self.journal.outage(each, Effect::Slow));
            self.shim(each)?.set(ShimFault::SlowSync(SLOW_SYNC))?;
        }
        let syncs_before = self.shim(node)?.times()?;

        let restart = self.terminate(node).await;
        self.expect_writes(SLOW_ELECTION).await;
        for each in 0..self.nodes.all.len() {
            self.shim(each)?.set(ShimFault::Nothing)?;
        }
        restart?;

        let syncs = self.shim(node)?.times()? - syncs_before;
        Ok(Injection {
            target: name(node),
            evidence: (syncs > 0).then(|| format!("restarted, and {syncs} of its syncs were slow")),
        })
    }

    /// Runs a `fault` that begins at once, and expects writes before their deadline.
    async fn expect_writes_during(&self, fault: impl Future<Output = Injection>) -> Injection {
        let writes = self.expect_writes(Duration::from_secs_f64(WRITE_DEADLINE));
        let (injection, ()) = tokio::join!(biased; fault, writes);
        injection
    }

    /// Records a violation for each node at which no persistent write succeeds `within` this time.
    async fn expect_writes(&self, within: Duration) {
        let nodes = self.target.nodes.iter();
        let writes = nodes.map(|node| retry(within, || self.write_config(&node.main)));

        for (node, result) in join_all(writes).await.into_iter().enumerate() {
            if let Err(error) = result {
                let what = format!(
                    "no write succeeded at {} for {within:?}: {error}",
                    name(node)
                );
                self.journal.violated(Promise::Available, what);
            }
        }
    }
}
