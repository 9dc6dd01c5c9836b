//! Faults of processes, clocks and disks.

use std::{os::unix::process::ExitStatusExt, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures_util::future::try_join_all;
use reqwest::Method;
use roster_process::CpuLimit;
use rustix::process::Signal;
use tokio::time::{Instant, sleep, timeout};

use super::{Injection, Injector, name};
use crate::{
    judge::Effect,
    shim::{Shim, ShimFault},
    target::{READY, name_nodes},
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
/// How long a node may take to notice its broken disk, and how long the disk stays broken.
const NOTICED: Duration = Duration::from_secs(20);
const BROKEN: Duration = Duration::from_secs(3);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);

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
        self.kill_during(nodes, sleep(away)).await
    }

    /// Kills all non-voters and the node `voter`, and restarts them after a persistent write at
    /// another voter. The voter dies too, because the others would otherwise be a majority of most
    /// clusters anyway. Fails if no write succeeds.
    pub(super) async fn kill_non_voters(&self, voter: usize) -> Result<Injection> {
        let size = self.nodes.size;
        let nodes: Vec<usize> = (0..size.nodes())
            .filter(|node| *node == voter || *node >= size.voters)
            .collect();
        let survivor = &self.target.nodes[(voter + 1) % size.voters].main;

        let mut is_written = false;
        let meanwhile = async {
            sleep(CONFIRMED).await;
            is_written = timeout(WRITTEN, self.write_config(survivor)).await.is_ok();
        };
        let mut injection = self.kill_during(&nodes, meanwhile).await?;

        ensure!(
            is_written,
            "no persistent write succeeded within {WRITTEN:?} while {} were dead",
            injection.target
        );
        if let Some(evidence) = &mut injection.evidence {
            evidence.push_str("; a write succeeded meanwhile");
        }
        Ok(injection)
    }

    /// Publishes a config with a new content at the node `main`, and retries until that succeeds.
    async fn write_config(&self, main: &str) {
        let http = &self.target.http;
        let content = self.journal.seconds();
        let target = format!("/v1/cs/configs?dataId=quorum&group=chaos&content={content}");
        loop {
            match http.call(Method::POST, main, &target, Bytes::new()).await {
                Ok((200, _)) => return,
                _ => sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Kills these nodes with SIGKILL, restarts them when `meanwhile` has ended, and waits until
    /// they are ready.
    async fn kill_during(
        &self,
        nodes: &[usize],
        meanwhile: impl Future<Output = ()>,
    ) -> Result<Injection> {
        let mut were_killed = true;
        let mut outages = Vec::new();
        for node in nodes {
            outages.push(self.journal.outage(*node, Effect::Down));
            let status = self.nodes.all[*node].kill()?;
            were_killed &= status.signal() == Some(Signal::KILL.as_raw());
        }

        meanwhile.await;

        // Start all nodes before waiting for any, because they may need each other.
        for node in nodes {
            self.nodes.launch(*node)?;
        }
        let returns = nodes.iter().zip(outages).map(|(node, outage)| async move {
            let _outage = outage;
            self.target.ready(*node).await
        });
        try_join_all(returns).await?;

        if !were_killed {
            return Ok(Injection::without_effect(name_nodes(nodes)));
        }
        let evidence = "killed with SIGKILL, and ready again".to_owned();
        Ok(Injection::proven(name_nodes(nodes), evidence))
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
        self.nodes.all[node].kill()?;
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
        let until = Instant::now() + READY;
        loop {
            if let Some(now) = self.member_id(node).await.filter(|now| *now != before) {
                return Ok(format!("member {before} came back as the new member {now}"));
            }
            ensure!(
                Instant::now() < until,
                "{} did not become a member again within {READY:?}",
                name(node)
            );
            sleep(POLL_INTERVAL).await;
        }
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

    /// Makes the Raft files of a node fail with `fault` until the node reports that its store
    /// failed, and a little longer. Then repairs the disk and restarts the node. The result has no
    /// evidence if the node reported nothing within `NOTICED`.
    pub(super) async fn break_disk(&mut self, node: usize, fault: ShimFault) -> Result<Injection> {
        let _outage = self.journal.outage(node, Effect::NoVote);
        self.shim(node)?.set(fault)?;

        let until = Instant::now() + NOTICED;
        let mut evidence = None;
        while evidence.is_none() && Instant::now() < until {
            sleep(POLL_INTERVAL).await;
            if let Some(cluster) = self.target.cluster(node).await
                && cluster.raft.part == "broken"
            {
                let why = cluster.raft.why.unwrap_or_default();
                evidence = Some(format!("it reported: {why:?}"));
            }
        }
        sleep(BROKEN).await;

        // A node uses a failed disk again only after a restart.
        self.shim(node)?.set(ShimFault::Nothing)?;
        self.terminate(node).await?;
        Ok(Injection {
            target: name(node),
            evidence,
        })
    }

    /// The handle that sets faults of the clock and the disk in a node. Fails if the nodes run
    /// without the preloaded library.
    fn shim(&self, node: usize) -> Result<&Shim> {
        self.nodes.all[node]
            .shim
            .as_ref()
            .context("no library is preloaded into the nodes")
    }

    /// Asks a node for its Raft id. `None` if the node does not answer, or is not the voter or
    /// non-voter that it should be.
    pub(super) async fn member_id(&self, node: usize) -> Option<u64> {
        let raft = self.target.raft(node).await?;
        let own = raft.voters.iter().find(|member| member.id == raft.id)?;
        let is_as_expected = if node < self.nodes.size.voters {
            own.votes
        } else {
            own.non_voter
        };
        is_as_expected.then_some(raft.id)
    }
}
