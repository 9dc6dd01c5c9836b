//! Injects faults and repairs them.
//!
//! After an injection everything is repaired, even if the injection failed. Each injection returns
//! evidence that the fault really happened.

mod clients;
mod disks;
mod files;
mod machines;
mod network;
mod partial;
mod processes;
mod releases;
pub(crate) mod storm;

use std::{sync::Arc, time::Duration};

use anyhow::{Result, bail, ensure};
use fastrand::Rng;
use roster_harness::proxy::LinkCondition;
use roster_schema::HealthState;
use tokio::sync::OwnedSemaphorePermit;

use super::{
    fault::{FaultKind, LARGEST_JUMP, TargetedFault},
    journal::{InjectedFault, RunJournal},
    nodes::{ChaosCluster, Release},
    shim::ShimFault,
};
use crate::{
    fault::LONG_FAULT,
    judge::HONESTY_DEADLINE,
    promise::Promise,
    random::seeded_rng,
    run::ChaosRun,
    target::{Target, name_nodes},
    wait::retry,
    workload::LoadBalancer,
};

/// Injects one fault after the other.
pub(crate) struct Injector {
    pub nodes: Arc<ChaosCluster>,
    pub journal: Arc<RunJournal>,
    pub target: Arc<Target>,
    pub load_balancer: Arc<LoadBalancer>,
    pub rng: Rng,
}

/// The target of a fault, and evidence that it happened. Without evidence it did not happen.
struct Injection {
    target: String,
    evidence: Option<String>,
}

impl Injection {
    /// A fault that has really happened.
    fn proven(target: String, evidence: String) -> Self {
        Self {
            target,
            evidence: Some(evidence),
        }
    }

    /// A fault that was tried, but has hit nothing.
    fn without_effect(target: String) -> Self {
        Self {
            target,
            evidence: None,
        }
    }
}

impl Injector {
    /// Creates the injector for the group of faults with the index `group`. Each group has random
    /// numbers of its own.
    pub(crate) fn new(nodes: &Arc<ChaosCluster>, run: &ChaosRun, seed: u64, group: usize) -> Self {
        Self {
            nodes: nodes.clone(),
            journal: run.journal.clone(),
            target: run.target.clone(),
            load_balancer: run.load.load_balancer.clone(),
            rng: seeded_rng(seed, 2_000 + group as u64),
        }
    }

    /// Chooses where a fault happens. Any change to the numbers that are drawn here changes the
    /// faults of all seeds.
    async fn draw(&mut self, kind: FaultKind) -> Result<TargetedFault> {
        let node = match kind {
            FaultKind::KillFollower
            | FaultKind::DamagedFile
            | FaultKind::HangingDisk
            | FaultKind::BrokenLink
            | FaultKind::RolledBackDisk
            | FaultKind::SlowRestart => self.any_follower().await?,
            FaultKind::KillLeader
            | FaultKind::CutOffLeader
            | FaultKind::HangingLeaderDisk
            | FaultKind::BlockedPort
            | FaultKind::SlowDisks => self.target.leader().await?,
            FaultKind::KillMajority
            | FaultKind::KillAll
            | FaultKind::Terminate
            | FaultKind::Upgrade
            | FaultKind::Rollback
            | FaultKind::Pause
            | FaultKind::Freeze
            | FaultKind::LongOutage
            | FaultKind::LongFreeze
            | FaultKind::LongCutOff
            | FaultKind::CpuLimit
            | FaultKind::CopiedDirectory
            | FaultKind::EmptiedDisk
            | FaultKind::FullDisk
            | FaultKind::FailingSync => self.any(),
            FaultKind::KillNonVoters | FaultKind::LostVoter => {
                self.rng.usize(..self.nodes.size.voters)
            }
            FaultKind::LostNonVoter => self.rng.usize(self.nodes.size.voters..self.nodes.all.len()),
            FaultKind::ClockJump => return self.draw_jump().await,
            FaultKind::CutOff | FaultKind::Halves | FaultKind::OneWay | FaultKind::SlowLink => {
                self.any_running()
            }
            // These faults have no node.
            FaultKind::Delay
            | FaultKind::BandwidthLimit
            | FaultKind::ProxyReset
            | FaultKind::MoveClients
            | FaultKind::RollingRestart
            | FaultKind::Loss => 0,
            FaultKind::ConnectionStorm
            | FaultKind::SlowSubscriber
            | FaultKind::Flood
            | FaultKind::HostileClient => self.any_ready().await,
        };

        Ok(TargetedFault {
            kind,
            node,
            jump: 0,
        })
    }

    /// Chooses the node, the size and the direction of a clock jump.
    async fn draw_jump(&mut self) -> Result<TargetedFault> {
        // Half of the jumps go to the leader, and the other half to a random node.
        let node = if self.rng.bool() {
            self.target.leader().await?
        } else {
            self.any()
        };
        let seconds = 1 + self.rng.usize(..LARGEST_JUMP) as i64;
        let jump = if self.rng.bool() { seconds } else { -seconds };
        Ok(TargetedFault {
            kind: FaultKind::ClockJump,
            node,
            jump,
        })
    }

    /// Waits for the faults that must not overlap with one of this kind, and keeps them away until
    /// the result is dropped.
    async fn lock_network(&self, kind: FaultKind) -> Result<Option<OwnedSemaphorePermit>> {
        if !kind.needs_network_lock() {
            return Ok(None);
        }

        let lock = self.nodes.network_lock.clone().acquire_owned().await?;
        if kind.checks_verdict() {
            self.target.healthy().await?;
        }
        Ok(Some(lock))
    }

    /// Injects and repairs one fault, and records its times and evidence in the journal, also if it
    /// fails. The caller must hold the lock of `lock_network`.
    async fn inject(&mut self, fault: TargetedFault) -> Result<()> {
        let from = self.journal.seconds();
        let result = self.dispatch(fault).await;

        let mut record = InjectedFault {
            fault,
            from,
            until: self.journal.seconds(),
            target: "?".into(),
            evidence: None,
        };
        if let Ok(injection) = &result {
            record.target.clone_from(&injection.target);
            record.evidence.clone_from(&injection.evidence);
        }
        self.journal.injected(record);
        result.map(drop)
    }

    /// Dispatches a fault to the method that injects and repairs it.
    async fn dispatch(&mut self, fault: TargetedFault) -> Result<Injection> {
        let TargetedFault { kind, node, jump } = fault;
        let size = self.nodes.size;

        match kind {
            // Processes
            FaultKind::KillFollower | FaultKind::KillLeader => {
                self.kill(&[node], Duration::from_secs(1)).await
            }
            FaultKind::SlowRestart => self.kill(&[node], Duration::from_secs(12)).await,
            FaultKind::KillMajority => self.kill_some(node, size.voters / 2 + 1, size.voters).await,
            FaultKind::KillAll => self.kill_some(node, size.nodes(), size.nodes()).await,
            FaultKind::KillNonVoters => self.kill_non_voters(node).await,
            FaultKind::Terminate => self.terminate(node).await,
            FaultKind::Upgrade => self.switch(node, Release::This, Release::Previous).await,
            FaultKind::Rollback => self.switch(node, Release::Previous, Release::This).await,
            FaultKind::Pause => self.pause(node, processes::PAUSED).await,
            FaultKind::Freeze => self.pause(node, processes::FROZEN).await,
            FaultKind::LongOutage => self.kill(&[node], LONG_FAULT).await,
            FaultKind::LongFreeze => self.pause(node, LONG_FAULT).await,
            FaultKind::RollingRestart => bail!("rolling-restart needs --server"),
            FaultKind::CpuLimit => self.limit_cpu(node).await,

            // Machines
            FaultKind::LostVoter => self.lose_voter(node).await,
            FaultKind::LostNonVoter => self.lose_non_voter(node).await,
            FaultKind::CopiedDirectory => self.run_copy(node).await,

            // Clocks and disks
            FaultKind::HangingDisk | FaultKind::HangingLeaderDisk => self.hang_disk(node).await,
            FaultKind::SlowDisks => self.slow_down_disks(node).await,
            FaultKind::EmptiedDisk => self.empty(node).await,
            FaultKind::ClockJump => self.jump(node, jump).await,
            FaultKind::FullDisk => self.break_disk(node, ShimFault::Full).await,
            FaultKind::FailingSync => self.break_disk(node, ShimFault::Sync).await,
            FaultKind::DamagedFile => self.damage_file(node).await,
            FaultKind::RolledBackDisk => self.roll_back_disk(node).await,

            // The network
            FaultKind::CutOff | FaultKind::CutOffLeader => Ok(self
                .degrade_around(node, network::CUT, network::LENGTH)
                .await),
            FaultKind::SlowLink => Ok(self
                .degrade_around(node, network::SLOW, network::LENGTH)
                .await),
            FaultKind::LongCutOff => Ok(self.degrade_around(node, network::CUT, LONG_FAULT).await),
            FaultKind::BrokenLink => self.break_link(node).await,
            FaultKind::BlockedPort => Ok(self.block_port(node).await),
            FaultKind::Halves => Ok(self.split_in_halves(node).await),
            FaultKind::OneWay => Ok(self.cut_outgoing(node).await),
            FaultKind::BandwidthLimit => Ok(self.degrade_all(LinkCondition::NARROW).await),
            FaultKind::Delay => Ok(self.degrade_all(network::DELAY).await),
            FaultKind::Loss => Ok(self.degrade_all(network::LOSS).await),

            // Clients
            FaultKind::Flood => self.flood(node).await,
            FaultKind::ProxyReset => Ok(self.reset_proxy().await),
            FaultKind::MoveClients => Ok(self.move_clients().await),
            FaultKind::ConnectionStorm => self.raise_storm(node).await,
            FaultKind::SlowSubscriber => self.stall_subscriber(node).await,
            FaultKind::HostileClient => self.send_garbage(node).await,
        }
    }

    /// Records a violation unless `observer` soon reports `node` in the `expected` state.
    async fn expect_state(&self, observer: usize, node: usize, expected: HealthState) {
        let report = retry(Duration::from_secs_f64(HONESTY_DEADLINE), || async {
            let health = self.target.health(observer).await?;
            let member = health.node(&self.target.nodes[node].advertised);
            let state = member.map_or(HealthState::Unknown, |member| member.state);
            ensure!(
                state == expected,
                "{} reports {} as {state} instead of {expected}",
                name(observer),
                name(node)
            );
            Ok(())
        });
        if let Err(error) = report.await {
            self.journal.violated(Promise::Honest, error.to_string());
        }
    }

    /// A voter other than `node`.
    fn other_voter(&self, node: usize) -> usize {
        (node + 1) % self.nodes.size.voters
    }

    /// A random node.
    fn any(&mut self) -> usize {
        self.rng.usize(..self.nodes.all.len())
    }

    /// A random node that runs, or any node if none runs. A stopped node sends nothing that could
    /// be held back.
    fn any_running(&mut self) -> usize {
        let running = |node: &usize| self.nodes.all[*node].pid().is_some();
        let running: Vec<usize> = (0..self.nodes.all.len()).filter(running).collect();
        if running.is_empty() {
            self.any()
        } else {
            running[self.rng.usize(..running.len())]
        }
    }

    /// Waits for a leader, and returns a random other node.
    async fn any_follower(&mut self) -> Result<usize> {
        let leader = self.target.leader().await?;
        let count = self.nodes.all.len();
        Ok((leader + self.rng.usize(1..count)) % count)
    }
}

/// The name of a node in reports, where nodes count from 1.
fn name(node: usize) -> String {
    name_nodes(&[node])
}
