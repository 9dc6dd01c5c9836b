//! Faults of processes, clocks and disks.

use std::{os::unix::process::ExitStatusExt, time::Duration};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::{Injection, Injector, name};
use crate::{
    nodes::READY,
    shim::{Shim, ShimFault},
};

pub(super) const PAUSED: Duration = Duration::from_secs(6);
pub(super) const FROZEN: Duration = Duration::from_secs(22);
const AWAY: Duration = Duration::from_millis(500);
/// How long a clock stays wrong.
const JUMPED: Duration = Duration::from_secs(6);
/// How long a node may take to notice its broken disk, and how long the disk stays broken.
const NOTICED: Duration = Duration::from_secs(20);
const BROKEN: Duration = Duration::from_secs(3);
pub(super) const LOOK: Duration = Duration::from_millis(100);

impl Injector {
    pub(super) async fn kill_some(&mut self, first: usize, count: usize) -> Result<Injection> {
        let nodes: Vec<usize> = (0..count).map(|step| (first + step) % self.nodes.all.len()).collect();
        self.kill(&nodes, AWAY).await
    }

    pub(super) async fn kill(&mut self, nodes: &[usize], away: Duration) -> Result<Injection> {
        let mut were_killed = true;
        for node in nodes {
            let status = self.nodes.all[*node].kill()?;
            were_killed &= status.signal() == Some(Signal::KILL.as_raw());
        }
        sleep(away).await;
        for node in nodes {
            self.nodes.launch(*node)?;
        }
        for node in nodes {
            self.nodes.ready(*node).await?;
        }
        let evidence = "killed with SIGKILL, and ready again".to_owned();
        Ok(Injection { target: names(nodes), evidence: were_killed.then_some(evidence) })
    }

    pub(super) async fn terminate(&mut self, node: usize) -> Result<Injection> {
        let status = self.nodes.all[node].terminate().await?;
        self.nodes.launch(node)?;
        self.nodes.ready(node).await?;
        ensure!(status.success(), "{} exited with {status}", name(node));
        Ok(Injection { target: name(node), evidence: Some("stopped with SIGTERM, and ready again".into()) })
    }

    pub(super) async fn pause(&mut self, node: usize, length: Duration) -> Result<Injection> {
        let process = &self.nodes.all[node];
        process.signal(Signal::STOP)?;
        sleep(length).await;
        let was_paused = process.is_paused();
        process.signal(Signal::CONT)?;
        self.nodes.ready(node).await?;
        Ok(Injection { target: name(node), evidence: was_paused.then(|| "SIGSTOP stopped it".into()) })
    }

    pub(super) async fn empty(&mut self, node: usize) -> Result<Injection> {
        let before = self.member(node).await.context("the node is not a member yet")?;
        self.nodes.all[node].kill()?;
        self.nodes.all[node].empty()?;
        self.nodes.launch(node)?;
        self.nodes.ready(node).await?;
        Ok(Injection { target: name(node), evidence: Some(self.rejoined(node, before).await?) })
    }

    /// Waits until a node votes as another member than `before`, and returns that as evidence.
    pub(super) async fn rejoined(&self, node: usize, before: u64) -> Result<String> {
        let until = Instant::now() + READY;
        loop {
            if let Some(now) = self.member(node).await.filter(|now| *now != before) {
                return Ok(format!("member {before} came back as the new member {now}"));
            }
            ensure!(Instant::now() < until, "{} did not become a member again within {READY:?}", name(node));
            sleep(LOOK).await;
        }
    }

    pub(super) async fn jump(&mut self, node: usize, seconds: i64) -> Result<Injection> {
        let shim = self.shim(node)?;
        let before = shim.times()?;
        shim.set(ShimFault::Clock(seconds))?;
        sleep(JUMPED).await;
        let times = shim.times()? - before;
        shim.set(ShimFault::Nothing)?;
        let evidence = format!("it read the wrong clock {times} times ({seconds} s off)");
        Ok(Injection { target: name(node), evidence: (times > 0).then_some(evidence) })
    }

    /// Breaks the disk until the node reports that its store failed. Then repairs the disk and restarts the node.
    pub(super) async fn break_disk(&mut self, node: usize, wrong: ShimFault) -> Result<Injection> {
        self.shim(node)?.set(wrong)?;
        let until = Instant::now() + NOTICED;
        let mut noticed = None;
        while noticed.is_none() && Instant::now() < until {
            sleep(LOOK).await;
            let raft = self.nodes.cluster(node).await.map(|cluster| cluster["raft"].clone());
            noticed = raft.filter(|raft| raft["part"] == "broken").map(|raft| raft["why"].to_string());
        }
        sleep(BROKEN).await;
        self.shim(node)?.set(ShimFault::Nothing)?;
        self.terminate(node).await?;
        Ok(Injection { target: name(node), evidence: noticed.map(|why| format!("it reported: {why}")) })
    }

    fn shim(&self, node: usize) -> Result<&Shim> {
        self.nodes.all[node].shim.as_ref().context("no library is preloaded into the nodes")
    }

    /// The Raft id of a node if it is a voter.
    pub(super) async fn member(&self, node: usize) -> Option<u64> {
        let cluster = self.nodes.cluster(node).await?;
        let raft = &cluster["raft"];
        let votes =
            raft["voters"].as_array()?.iter().any(|member| member["id"] == raft["id"] && member["votes"] == true);
        raft["id"].as_u64().filter(|_| votes)
    }
}

fn names(nodes: &[usize]) -> String {
    nodes.iter().map(|node| name(*node)).collect::<Vec<_>>().join(", ")
}
