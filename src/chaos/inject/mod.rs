//! Injects faults and repairs them.
//!
//! After an injection everything is repaired, even if the injection failed. Each injection returns
//! evidence that the fault really happened.

mod clients;
mod files;
mod network;
mod processes;
mod releases;

use std::{sync::Arc, time::Duration};

use anyhow::Result;
use fastrand::Rng;
use roster_harness::{client::ServerEndpoint, proxy::LinkCondition};

use super::{
    fault::{FaultKind, LARGEST_JUMP, TargetedFault},
    journal::{InjectedFault, RunJournal},
    nodes::{ChaosCluster, Release},
    shim::ShimFault,
};
use crate::{fault::FaultGroup, load_balancer::LoadBalancer};

/// Injects one fault after the other.
pub(crate) struct Injector {
    pub nodes: Arc<ChaosCluster>,
    pub journal: Arc<RunJournal>,
    pub servers: Arc<Vec<ServerEndpoint>>,
    pub load_balancer: Arc<LoadBalancer>,
    pub rng: Rng,
}

/// The target of a fault, and evidence that it happened. Without evidence it did not happen.
struct Injection {
    target: String,
    evidence: Option<String>,
}

impl Injector {
    /// Chooses where a fault happens. Any change to the numbers that are drawn here changes the
    /// faults of all seeds.
    pub(crate) async fn draw(&mut self, kind: FaultKind) -> Result<TargetedFault> {
        let node = match kind {
            FaultKind::KillFollower
            | FaultKind::DamagedFile
            | FaultKind::RolledBackDisk
            | FaultKind::SlowRestart => self.leader_or_follower(false).await?,
            FaultKind::KillLeader | FaultKind::CutOffLeader => {
                self.leader_or_follower(true).await?
            }
            FaultKind::KillMajority
            | FaultKind::KillAll
            | FaultKind::Terminate
            | FaultKind::Upgrade
            | FaultKind::Rollback
            | FaultKind::Pause
            | FaultKind::Freeze
            | FaultKind::CpuLimit
            | FaultKind::EmptiedDisk
            | FaultKind::FullDisk
            | FaultKind::FailingSync => self.any(),
            FaultKind::KillNonVoters => self.rng.usize(..self.nodes.size.voters),
            FaultKind::ClockJump => return self.draw_jump().await,
            FaultKind::CutOff | FaultKind::Halves | FaultKind::OneWay | FaultKind::SlowLink => {
                self.any_running()
            }
            FaultKind::Delay
            | FaultKind::BandwidthLimit
            | FaultKind::ProxyReset
            | FaultKind::MoveClients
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
            self.leader_or_follower(true).await?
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

    /// Injects and repairs one fault, and records its times and evidence in the journal, also if it
    /// fails. First waits for faults that must not overlap with this one.
    pub(crate) async fn inject(&mut self, fault: TargetedFault) -> Result<()> {
        let nodes = self.nodes.clone();
        // No quorum survives a disk that lies while other voters are away, so these faults take
        // turns. And a node that is cut off cannot tell the reset of its only proxied connection
        // from a dead client. The last two voters need each other to commit a write.
        let takes_turn = fault.kind.group() == FaultGroup::Network
            || fault.kind.changes_files()
            || matches!(fault.kind, FaultKind::ProxyReset | FaultKind::KillNonVoters);
        let _turn = if takes_turn {
            Some(nodes.network_turn.acquire().await?)
        } else {
            None
        };
        let from = self.journal.seconds();
        let done = self.dispatch(fault).await;
        let until = self.journal.seconds();
        let (injection, result) = match done {
            Ok(injection) => (injection, Ok(())),
            Err(error) => (
                Injection {
                    target: "?".into(),
                    evidence: None,
                },
                Err(error),
            ),
        };
        self.journal.injected(InjectedFault {
            fault,
            from,
            until,
            target: injection.target,
            evidence: injection.evidence,
        });
        result
    }

    /// Dispatches a fault to the method that injects and repairs it.
    async fn dispatch(
        &mut self,
        TargetedFault { kind, node, jump }: TargetedFault,
    ) -> Result<Injection> {
        let size = self.nodes.size;
        let around = |from, to| from == node || to == node;
        match kind {
            FaultKind::KillFollower | FaultKind::KillLeader => {
                self.kill(&[node], Duration::from_secs(1)).await
            }
            FaultKind::SlowRestart => self.kill(&[node], Duration::from_secs(12)).await,
            FaultKind::KillMajority => self.kill_some(node, size.voters / 2 + 1, size.voters).await,
            FaultKind::KillAll => self.kill_some(node, size.nodes(), size.nodes()).await,
            FaultKind::KillNonVoters => self.kill_non_voters(node).await,
            FaultKind::Terminate => self.terminate(node).await,
            FaultKind::Upgrade => {
                self.switch(node, Release::ThisHeldBack, Release::Previous)
                    .await
            }
            FaultKind::Rollback => {
                self.switch(node, Release::Previous, Release::ThisHeldBack)
                    .await
            }
            FaultKind::Pause => self.pause(node, processes::PAUSED).await,
            FaultKind::Freeze => self.pause(node, processes::FROZEN).await,
            FaultKind::CpuLimit => self.limit_cpu(node).await,
            FaultKind::Flood => self.flood(node).await,
            FaultKind::ProxyReset => Ok(self.reset_proxy().await),
            FaultKind::MoveClients => Ok(self.move_clients().await),
            FaultKind::EmptiedDisk => self.empty(node).await,
            FaultKind::ClockJump => self.jump(node, jump).await,
            FaultKind::FullDisk => self.break_disk(node, ShimFault::Full).await,
            FaultKind::FailingSync => self.break_disk(node, ShimFault::Sync).await,
            FaultKind::CutOff | FaultKind::CutOffLeader => {
                Ok(self.degrade(name(node), &around, network::CUT).await)
            }
            FaultKind::DamagedFile => self.damage_file(node).await,
            FaultKind::RolledBackDisk => self.roll_back_disk(node).await,
            FaultKind::BandwidthLimit => Ok(self
                .degrade("all".into(), &|_, _| true, LinkCondition::NARROW)
                .await),
            FaultKind::Halves => Ok(self.halves(node).await),
            FaultKind::OneWay => Ok(self
                .degrade(name(node), &|from, _| from == node, network::CUT)
                .await),
            FaultKind::Delay => Ok(self
                .degrade("all".into(), &|_, _| true, network::DELAY)
                .await),
            FaultKind::Loss => Ok(self
                .degrade("all".into(), &|_, _| true, network::LOSS)
                .await),
            FaultKind::SlowLink => Ok(self.degrade(name(node), &around, network::SLOW).await),
            FaultKind::ConnectionStorm => self.storm(node).await,
            FaultKind::SlowSubscriber => self.slow_subscriber(node).await,
            FaultKind::HostileClient => self.hostile(node).await,
        }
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

    /// Waits for a leader. Returns the leader if `leads` is true, and a random follower otherwise.
    async fn leader_or_follower(&mut self, leads: bool) -> Result<usize> {
        let leader = self.nodes.leader().await?;
        let others = 1 + self.rng.usize(..self.nodes.all.len() - 1);
        Ok(if leads {
            leader
        } else {
            (leader + others) % self.nodes.all.len()
        })
    }
}

/// The name of a node in reports, where nodes count from 1.
fn name(node: usize) -> String {
    format!("node {}", node + 1)
}
