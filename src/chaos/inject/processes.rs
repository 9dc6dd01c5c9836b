//! Faults of processes and clocks.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::FutureExt;
use reqwest::Method;
use roster_process::CpuLimit;
use roster_schema::MemberSuffrage;
use rustix::process::Signal;
use tokio::time::sleep;

use super::{Injection, Injector, name};
use crate::{
    control::stop_during,
    judge::Effect,
    shim::{Shim, ShimFault},
    target::{READY, name_nodes},
    wait::retry,
};

pub(super) const PAUSED: Duration = Duration::from_secs(6);
pub(super) const FROZEN: Duration = Duration::from_secs(22);
const AWAY: Duration = Duration::from_millis(500);
/// How long the remaining nodes need to confirm that others are dead, and how long they may then
/// need for a write.
const CONFIRMED: Duration = Duration::from_secs(3);
const WRITTEN: Duration = Duration::from_secs(15);
/// How long a clock stays wrong.
const JUMPED: Duration = Duration::from_secs(6);
const KILLED: &str = "killed with SIGKILL, and ready again";

impl Injector {
    /// Kills `count` consecutive nodes of the first `among`, beginning at `first`, and restarts
    /// them shortly after.
    pub(super) async fn kill_some(
        &mut self,
        first: usize,
        count: usize,
        among: usize,
    ) -> Result<Injection> {
        let nodes: Vec<usize> = (0..count).map(|step| (first + step) % among).collect();
        self.kill(&nodes, AWAY).await
    }

    /// Kills these nodes with SIGKILL, restarts them after `away`, and waits until they are ready.
    pub(super) async fn kill(&mut self, nodes: &[usize], away: Duration) -> Result<Injection> {
        stop_during(&*self.nodes, &self.journal, nodes, sleep(away).map(Ok)).await?;
        Ok(Injection::proven(name_nodes(nodes), KILLED.to_owned()))
    }

    /// Kills all non-voters and the node `voter`, and restarts them after a persistent write at
    /// another voter. The voter dies too, because the others would otherwise be a majority of most
    /// clusters anyway. Fails if no write succeeds.
    pub(super) async fn kill_non_voters(&self, voter: usize) -> Result<Injection> {
        let size = self.nodes.size;
        let nodes: Vec<usize> = (0..size.nodes())
            .filter(|node| *node == voter || *node >= size.voters)
            .collect();
        let survivor = &self.target.nodes[self.other_voter(voter)].main;

        let names = name_nodes(&nodes);
        let meanwhile =
            async {
                sleep(CONFIRMED).await;
                retry(WRITTEN, || self.write_config(survivor)).await.with_context(|| {
                format!("no persistent write succeeded within {WRITTEN:?} while {names} were dead")
            })
            };
        stop_during(&*self.nodes, &self.journal, &nodes, meanwhile).await?;

        let evidence = format!("{KILLED}; a write succeeded meanwhile");
        Ok(Injection::proven(names, evidence))
    }

    /// Publishes a config with a new content at the node `main`.
    pub(super) async fn write_config(&self, main: &str) -> Result<()> {
        let content = self.journal.seconds();
        let target = format!("/v1/cs/configs?dataId=quorum&group=chaos&content={content}");
        self.target
            .http
            .require(Method::POST, main, &target, "")
            .await?;
        Ok(())
    }

    /// Stops a node with SIGTERM, restarts it, and waits until it is ready. Fails if it did not
    /// exit cleanly.
    pub(super) async fn terminate(&mut self, node: usize) -> Result<Injection> {
        let _outage = self.journal.outage(node, Effect::Down);
        let status = self.nodes.all[node].terminate().await?;
        self.nodes.launch(node)?;
        self.target.ready(node).await?;
        ensure!(status.success(), "{} exited with {status}", name(node));
        Ok(Injection {
            target: name(node),
            evidence: Some("stopped with SIGTERM, and ready again".into()),
        })
    }

    /// Throttles a node to 15 % of a core during a flood of registrations.
    pub(super) async fn limit_cpu(&self, node: usize) -> Result<Injection> {
        let Some(pid) = self.nodes.all[node].pid() else {
            return Ok(Injection::without_effect(name(node)));
        };
        let mut limit = CpuLimit::start(pid, 0.15)?;
        // The usual clients need less than the limit.
        self.flood(node).await?;
        let periods = limit.lift();
        Ok(Injection {
            target: name(node),
            evidence: (periods > 0).then(|| format!("throttled {periods} times during a flood")),
        })
    }

    /// Suspends a node with SIGSTOP for `length`, resumes it, and waits until it is ready.
    pub(super) async fn pause(&mut self, node: usize, length: Duration) -> Result<Injection> {
        let process = &self.nodes.all[node];
        let _outage = self.journal.outage(node, Effect::Frozen);
        process.signal(Signal::STOP)?;
        sleep(length).await;
        let was_paused = process.is_paused();
        process.signal(Signal::CONT)?;
        self.target.ready(node).await?;
        Ok(Injection {
            target: name(node),
            evidence: was_paused.then(|| "SIGSTOP stopped it".into()),
        })
    }

    /// Kills a node, deletes its data, restarts it, and waits until it has rejoined as a new Raft
    /// member.
    pub(super) async fn empty(&mut self, node: usize) -> Result<Injection> {
        let before = self
            .member_id(node)
            .await
            .context("the node is not a member yet")?;

        let _outage = self.journal.outage(node, Effect::DataLost);
        self.nodes.all[node].kill().await?;
        self.nodes.all[node].empty()?;
        self.nodes.launch(node)?;
        self.target.ready(node).await?;
        Ok(Injection {
            target: name(node),
            evidence: Some(self.wait_for_rejoin(node, before).await?),
        })
    }

    /// Waits until `node` is a Raft member with another id than its old id `before`. Returns a
    /// sentence with both ids, as evidence for the report. Fails after `READY`.
    pub(super) async fn wait_for_rejoin(&self, node: usize, before: u64) -> Result<String> {
        retry(READY, || async {
            match self.member_id(node).await {
                Some(now) if now != before => {
                    Ok(format!("member {before} came back as the new member {now}"))
                }
                _ => bail!(
                    "{} did not become a member again within {READY:?}",
                    name(node)
                ),
            }
        })
        .await
    }

    /// Shifts the wall clock of a node by `seconds` through the preloaded library, and sets it
    /// right after `JUMPED`. The result has no evidence if the node never read the wrong clock.
    pub(super) async fn jump(&mut self, node: usize, seconds: i64) -> Result<Injection> {
        let shim = self.shim(node)?;
        let before = shim.times()?;
        shim.set(ShimFault::Clock(seconds))?;
        sleep(JUMPED).await;
        let times = shim.times()? - before;
        shim.set(ShimFault::Nothing)?;
        let evidence = format!("it read the wrong clock {times} times ({seconds} s off)");
        Ok(Injection {
            target: name(node),
            evidence: (times > 0).then_some(evidence),
        })
    }

    /// The handle that sets faults of the clock and the disk in a node. Fails if the nodes run
    /// without the preloaded library.
    pub(super) fn shim(&self, node: usize) -> Result<&Shim> {
        self.nodes.all[node]
            .shim
            .as_ref()
            .context("no library is preloaded into the nodes")
    }

    /// Asks a node for its Raft id. `None` if the node does not answer, or is not the voter or
    /// non-voter that it should be.
    pub(super) async fn member_id(&self, node: usize) -> Option<u64> {
        let raft = self.target.raft(node).await?;
        let own = raft
            .members
            .iter()
            .find(|member| member.member_id == raft.member_id)?;
        let expected = if node < self.nodes.size.voters {
            MemberSuffrage::Voter
        } else {
            MemberSuffrage::NonVoter
        };
        (own.suffrage == expected).then_some(raft.member_id)
    }
}
