//! Stops and starts nodes, one fault at a time. Each fault waits until the cluster and its clients
//! have recovered from the one before, so that the report can say what it cost.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use fastrand::Rng;
use tokio::time::{Instant, sleep};

use crate::{
    control::{NodeControl, stop_during},
    fault::{FaultKind, LONG_FAULT, TargetedFault, name},
    journal::InjectedFault,
    judge::{Effect, Outage, Period},
    promise::{Promise, Timing, WRITE_DEADLINE},
    random::seeded_rng,
    run::ChaosRun,
    target::{TargetKind, name_nodes},
    wait::wait_until,
};

/// The shortest time for which a node stays down.
const DOWNTIME: Duration = Duration::from_secs(2);
/// The longest wait for clients. It exceeds the deadline of writes, so that the next step cannot
/// justify a missed deadline.
const CLIENT_WAIT: Duration = Duration::from_secs(WRITE_DEADLINE as u64 + 2);
/// How long a node may go on answering after it was told to stop.
const STOP_WAIT: Duration = Duration::from_secs(30);
/// The quiet time before the next fault.
const PAUSE: Duration = Duration::from_secs(1);
/// About how long one stop takes, with the start and the recovery.
const TYPICAL_STEP: Duration = Duration::from_secs(6);
/// A node that is silent for fewer seconds may just have missed one probe.
const SHORTEST_OUTAGE: f64 = 3.0;

/// The sequence cannot go on, for a reason that breaks no further promise.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ControlError(pub String);

/// Faults in a fixed order: each once, and then again until `duration` is over.
pub(crate) struct Sequence {
    pub kinds: Vec<FaultKind>,
    pub duration: Duration,
}

impl Sequence {
    /// About how long the faults take in a cluster with so many nodes.
    pub(crate) fn planned_length(&self, nodes: usize) -> Duration {
        let round: Duration = self
            .kinds
            .iter()
            .map(|kind| typical_length(*kind, nodes))
            .sum();
        round.max(self.duration)
    }

    /// Injects and repairs all faults. After an error, nodes may still be stopped.
    pub(crate) async fn inject(
        &self,
        run: &ChaosRun,
        control: &impl NodeControl,
        seed: u64,
    ) -> Result<()> {
        let until = Instant::now() + self.duration;
        let count = run.target.nodes.len();
        let mut rng = seeded_rng(seed, 3_000);

        for (step, &kind) in self.kinds.iter().cycle().enumerate() {
            if step >= self.kinds.len() {
                if Instant::now() >= until {
                    break;
                }
                if kind.is_long() && Instant::now() + LONG_FAULT > until {
                    sleep(PAUSE).await;
                    continue;
                }
            }

            if kind == FaultKind::RollingRestart {
                for node in 0..count {
                    wait_for_health(run).await?;
                    restart(run, control, kind, &[node]).await?;
                }
            } else {
                // The wait comes first, because the leader may change during it.
                wait_for_health(run).await?;
                let nodes = choose_nodes(run, kind, &mut rng).await?;
                restart(run, control, kind, &nodes).await?;
            }
        }

        // No deadline would show a node that takes no writes after the last fault.
        if run.target.timing == Timing::Ignored {
            wait_for_health(run).await?;
        }
        Ok(())
    }
}

fn typical_length(kind: FaultKind, nodes: usize) -> Duration {
    match kind {
        FaultKind::RollingRestart => TYPICAL_STEP * nodes as u32,
        FaultKind::LongOutage => TYPICAL_STEP + LONG_FAULT,
        _ => TYPICAL_STEP,
    }
}

/// The nodes that a fault stops together.
async fn choose_nodes(run: &ChaosRun, kind: FaultKind, rng: &mut Rng) -> Result<Vec<usize>> {
    let mut voters = run.target.voters();
    let first = rng.usize(..voters.len());
    voters.rotate_left(first);

    match kind {
        FaultKind::KillAll => return Ok((0..run.target.nodes.len()).collect()),
        FaultKind::KillLeader => return Ok(vec![run.target.leader().await?]),
        FaultKind::KillMajority => voters.truncate(voters.len() / 2 + 1),
        FaultKind::KillFollower => {
            let leader = run.target.leader().await?;
            voters.retain(|node| *node != leader);
            voters.truncate(1);
        }
        _ => voters.truncate(1),
    }
    Ok(voters)
}

/// Stops and starts these nodes, records the fault, and waits until the clients have recovered.
async fn restart(
    run: &ChaosRun,
    control: &impl NodeControl,
    kind: FaultKind,
    nodes: &[usize],
) -> Result<()> {
    let from = run.journal.seconds();
    for &node in nodes {
        run.journal.records().requested.push(Outage {
            node,
            effect: Effect::Down,
            period: Period::new(from, f64::INFINITY),
        });
    }

    let downtime = wait_while_stopped(run, kind, nodes, from);
    let result = stop_during(control, &run.journal, nodes, downtime).await;
    let until = run.journal.seconds();
    for stop in &mut run.journal.records().requested {
        stop.period.until = stop.period.until.min(until);
    }

    let were_stopped = nodes
        .iter()
        .all(|node| run.monitor.has_failed_since(*node, from));
    let evidence = match result {
        Ok(()) => format!("stopped, and ready again after {:.1} s", until - from),
        Err(_) => "stopped, and not ready again".to_owned(),
    };
    run.journal.injected(InjectedFault {
        fault: TargetedFault {
            kind,
            node: nodes[0],
            jump: 0,
        },
        from,
        until,
        target: name_nodes(nodes),
        evidence: were_stopped.then_some(evidence),
    });
    result?;

    let all_nodes = 0..run.target.nodes.len();
    wait_until(run.target.timing.timeout(CLIENT_WAIT), &|| {
        all_nodes
            .clone()
            .all(|node| has_written_since(run, node, until))
            && run.load.checker.are_providers_connected()
    })
    .await;
    sleep(PAUSE).await;
    Ok(())
}

/// Waits until the cluster is whole. With a node away, the next fault could take a majority down.
async fn wait_for_health(run: &ChaosRun) -> Result<()> {
    run.target
        .healthy()
        .await
        .context("the cluster is not healthy enough for the next fault")?;
    if run.target.kind != TargetKind::Local {
        check_safe_to_stop(run).await?;
    }
    Ok(())
}

/// Fails if another fault could hurt the applications of a deployed cluster.
async fn check_safe_to_stop(run: &ChaosRun) -> Result<()> {
    // A node acknowledges a write only when it has caught up with a quorum.
    let now = run.journal.seconds();
    let limit = run.target.timing.timeout(CLIENT_WAIT);
    for node in 0..run.target.nodes.len() {
        if !wait_until(limit, &|| has_written_since(run, node, now)).await {
            bail!(ControlError(format!(
                "node {} takes no writes, so no further node was stopped",
                node + 1
            )));
        }
    }

    for incident in &run.journal.records().incidents {
        if matches!(
            incident.promise,
            Promise::Durable | Promise::Available | Promise::Honest
        ) {
            bail!(ControlError(format!(
                "`{}` broke, so no further node was stopped",
                name(&incident.promise)
            )));
        }
    }
    check_no_other_fault(run)
}

/// Fails if a deployed node had a fault that the sequence did not cause. Such a fault exempts
/// delays, but it may be the node's own failure. So the run must not pass.
pub(crate) fn check_no_other_fault(run: &ChaosRun) -> Result<()> {
    let records = run.journal.records();
    for Outage {
        node,
        effect,
        period,
    } in records.unrequested_outages()
    {
        let so_far = Period::new(period.from, period.until.min(run.journal.seconds()));
        if effect == Effect::Down || records.history.observed_seconds(so_far) > SHORTEST_OUTAGE {
            bail!(ControlError(format!(
                "node {} was {effect} at {:.0} s, although nobody had stopped it; see its log",
                node + 1,
                period.from
            )));
        }
    }
    Ok(())
}

/// Makes sure that these nodes have really stopped since `began`, and waits until they may start.
async fn wait_while_stopped(
    run: &ChaosRun,
    kind: FaultKind,
    nodes: &[usize],
    began: f64,
) -> Result<()> {
    let limit = run.target.timing.timeout(STOP_WAIT);
    for &node in nodes {
        if !wait_until(limit, &|| run.monitor.has_failed_since(node, began)).await {
            let main = &run.target.nodes[node].main;
            bail!(ControlError(format!(
                "--stop reported success, but {main} kept answering"
            )));
        }
    }
    sleep(if kind.is_long() { LONG_FAULT } else { DOWNTIME }).await;

    // A remaining quorum must take writes without this node, so the node stays down until then.
    if !matches!(kind, FaultKind::KillMajority | FaultKind::KillAll) {
        let now = run.journal.seconds();
        let others = (0..run.target.nodes.len()).filter(|other| !nodes.contains(other));
        wait_until(run.target.timing.timeout(CLIENT_WAIT), &|| {
            others
                .clone()
                .all(|other| has_written_since(run, other, now))
        })
        .await;
    }
    Ok(())
}

/// Whether a node has acknowledged a persistent write after this time.
fn has_written_since(run: &ChaosRun, node: usize, since: f64) -> bool {
    let records = run.journal.records();
    records.writes_since(since).any(|write| write.node == node)
}
