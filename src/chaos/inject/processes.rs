//! Faults of processes, clocks and disks.

use std::{fs, os::unix::process::ExitStatusExt, time::Duration};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tokio::time::{Instant, sleep};

use super::{Injection, Injector, name};
use crate::chaos::{
    nodes::READY,
    shim::{Shim, ShimFault},
};

const PAUSED: Duration = Duration::from_secs(6);
const AWAY: Duration = Duration::from_millis(500);
/// How long a clock stays wrong.
const JUMPED: Duration = Duration::from_secs(6);
/// How long a node may take to notice its broken disk, and how long the disk stays broken.
const NOTICED: Duration = Duration::from_secs(20);
const BROKEN: Duration = Duration::from_secs(3);
const LOOK: Duration = Duration::from_millis(100);

impl Injector {
    pub(super) async fn kill_some(&mut self, first: usize, count: usize) -> Result<Injection> {
        let nodes: Vec<usize> = (0..count).map(|step| (first + step) % self.nodes.all.len()).collect();
        self.kill(&nodes, AWAY).await
    }

    pub(super) async fn kill(&mut self, nodes: &[usize], away: Duration) -> Result<Injection> {
        let mut killed = Vec::new();
        for node in nodes {
            let status = self.nodes.all[*node].kill()?;
            killed.extend(status.signal().filter(|signal| *signal == Signal::KILL.as_raw()).map(|_| name(*node)));
        }
        sleep(away).await;
        for node in nodes {
            self.nodes.launch(*node)?;
        }
        for node in nodes {
            self.nodes.ready(*node).await?;
        }
        let evidence = format!("SIGKILL ended {}", killed.join(", "));
        Ok(Injection { target: names(nodes), evidence: (killed.len() == nodes.len()).then_some(evidence) })
    }

    pub(super) async fn terminate(&mut self, node: usize) -> Result<Injection> {
        let status = self.nodes.all[node].terminate().await?;
        self.nodes.launch(node)?;
        self.nodes.ready(node).await?;
        ensure!(status.success(), "{} exited with {status}", name(node));
        Ok(Injection { target: name(node), evidence: Some(format!("it exited with {status}")) })
    }

    pub(super) async fn pause(&mut self, node: usize) -> Result<Injection> {
        let process = &self.nodes.all[node];
        process.signal(Signal::STOP)?;
        sleep(PAUSED).await;
        let state = process.pid().and_then(state);
        process.signal(Signal::CONT)?;
        self.nodes.ready(node).await?;
        Ok(Injection {
            target: name(node),
            evidence: (state == Some('T')).then(|| "the kernel reports it as stopped".into()),
        })
    }

    pub(super) async fn empty(&mut self, node: usize) -> Result<Injection> {
        let before = self.member(node).await.context("the node is not a member yet")?;
        self.nodes.all[node].kill()?;
        self.nodes.all[node].empty()?;
        self.nodes.launch(node)?;
        self.nodes.ready(node).await?;
        let until = Instant::now() + READY;
        loop {
            let now = self.member(node).await;
            if now.as_ref().is_some_and(|now| *now != before) {
                let evidence = format!("member {before} came back as the new member {}", now.unwrap_or_default());
                return Ok(Injection { target: name(node), evidence: Some(evidence) });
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
        let status = self.nodes.all[node].terminate().await?;
        self.nodes.launch(node)?;
        self.nodes.ready(node).await?;
        ensure!(status.success(), "{} exited with {status}", name(node));
        Ok(Injection { target: name(node), evidence: noticed.map(|why| format!("it reported: {why}")) })
    }

    fn shim(&self, node: usize) -> Result<&Shim> {
        self.nodes.all[node].shim.as_ref().context("no library is preloaded into the nodes")
    }

    /// The raft id of a node if it is a voter.
    async fn member(&self, node: usize) -> Option<u64> {
        let cluster = self.nodes.cluster(node).await?;
        let raft = &cluster["raft"];
        let votes =
            raft["voters"].as_array()?.iter().any(|member| member["id"] == raft["id"] && member["votes"] == true);
        raft["id"].as_u64().filter(|_| votes)
    }
}

/// The state of a process as the kernel reports it.
fn state(pid: u32) -> Option<char> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}

fn names(nodes: &[usize]) -> String {
    nodes.iter().map(|node| name(*node)).collect::<Vec<_>>().join(", ")
}
