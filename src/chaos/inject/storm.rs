//! Faults that overlap: the groups of faults run at the same time, at random or by a schedule.

use std::{iter, sync::Arc, time::Duration};

use anyhow::{Context, Result};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::Injector;
use crate::{
    fault::{FaultGroup, FaultKind},
    nodes::ChaosCluster,
    run::ChaosRun,
    schedule::ScheduledFault,
};

/// Mean pause between two faults of a group.
const PAUSE: Duration = Duration::from_secs(3);
/// The mean wait until a fault of the network ends.
const NETWORK_WAIT: Duration = Duration::from_secs(3);

/// Which faults a storm has.
pub(crate) enum Storm {
    /// These kinds in a random order for `duration`, and each at least once.
    Random {
        kinds: Vec<FaultKind>,
        duration: Duration,
    },
    Scheduled(Vec<ScheduledFault>),
}

impl Storm {
    /// About how long the slowest group takes.
    pub(crate) fn planned_length(&self) -> Duration {
        let lengths = FaultGroup::ALL.map(|group| match self.of_group(group) {
            Self::Random { kinds, duration } => {
                let mut first_round = Duration::ZERO;
                for kind in kinds {
                    first_round += kind.typical_length() + PAUSE;
                    if kind.needs_network_lock() {
                        first_round += NETWORK_WAIT;
                    }
                }
                first_round.max(duration + PAUSE)
            }
            Self::Scheduled(faults) => faults.iter().fold(Duration::ZERO, |end, scheduled| {
                end.max(scheduled.at) + scheduled.fault.kind.typical_length()
            }),
        });
        lengths.into_iter().max().unwrap_or_default()
    }

    /// Injects and repairs all faults. With `--previous`, it upgrades all nodes at the end.
    pub(crate) async fn inject(
        &self,
        nodes: &Arc<ChaosCluster>,
        run: &ChaosRun,
        seed: u64,
    ) -> Result<()> {
        let start = Instant::now();
        let mut groups = JoinSet::new();
        for (number, group) in FaultGroup::ALL.into_iter().enumerate() {
            let injector = Injector::new(nodes, run, seed, number);
            match self.of_group(group) {
                Self::Random { kinds, duration } => {
                    groups.spawn(inject_random(injector, kinds, start + duration))
                }
                Self::Scheduled(faults) => groups.spawn(inject_scheduled(injector, faults, start)),
            };
        }

        while let Some(group) = groups.join_next().await {
            group.context("a task that injects faults panicked")??;
        }

        if nodes.previous.is_some() {
            Injector::new(nodes, run, seed, 0).finish_upgrade().await?;
        }
        Ok(())
    }

    /// The part of this storm that one group injects. Scheduled faults are sorted by their time.
    fn of_group(&self, group: FaultGroup) -> Self {
        match self {
            Self::Random { kinds, duration } => {
                let mut kinds = kinds.clone();
                kinds.retain(|kind| kind.group() == group);
                Self::Random {
                    kinds,
                    duration: *duration,
                }
            }
            Self::Scheduled(faults) => {
                let mut faults = faults.clone();
                faults.retain(|scheduled| scheduled.fault.kind.group() == group);
                faults.sort_by_key(|scheduled| scheduled.at);
                Self::Scheduled(faults)
            }
        }
    }
}

/// Injects the scheduled faults of one group, each at its time after `start`.
/// A fault starts late if the fault before it is not repaired yet. A fault of clients
/// also waits until its node is ready.
async fn inject_scheduled(
    mut injector: Injector,
    faults: Vec<ScheduledFault>,
    start: Instant,
) -> Result<()> {
    for ScheduledFault { fault, at } in faults {
        sleep_until(start + at).await;
        if fault.kind.group() == FaultGroup::Clients {
            injector.target.ready(fault.node).await?;
        }
        let _lock = injector.lock_network(fault.kind).await?;
        injector.inject(fault).await?;
    }

    Ok(())
}

/// Injects faults of one group in a seeded random order: each kind once, even if that takes longer
/// than `until`, and then by their frequency.
async fn inject_random(
    mut injector: Injector,
    kinds: Vec<FaultKind>,
    until: Instant,
) -> Result<()> {
    if kinds.is_empty() {
        return Ok(());
    }

    // The first round has each kind once. Later rounds have each as often as its frequency says.
    let mut round = kinds.clone();
    let mut is_first_round = true;
    while is_first_round || Instant::now() < until {
        let kind = round.swap_remove(injector.rng.usize(..round.len()));
        let would_overrun = kind.is_long() && Instant::now() + kind.typical_length() > until;
        if is_first_round || !would_overrun {
            // The wait comes first, because the leader may change during it.
            let _lock = injector.lock_network(kind).await?;
            let fault = injector.draw(kind).await?;
            injector.inject(fault).await?;
        }

        if round.is_empty() {
            is_first_round = false;
            for kind in &kinds {
                round.extend(iter::repeat_n(*kind, kind.frequency()));
            }
        }

        // The pause varies by 70 % either way. Only the first round may go on after `until`.
        let mut next_fault = Instant::now() + PAUSE.mul_f64(0.3 + 1.4 * injector.rng.f64());
        if !is_first_round {
            next_fault = next_fault.min(until);
        }
        sleep_until(next_fault).await;
    }
    Ok(())
}
