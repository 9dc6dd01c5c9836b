//! Tests the running cluster of `--server`.
//!
//! Real applications may use that cluster. So nothing is written before `connect.rs` has checked
//! the addresses, the login and the health. All data goes into a namespace of its own
//! (`namespace.rs`). And however the run ends, the nodes that `commands.rs` has stopped are started
//! again, and the namespace is removed.

mod commands;
mod connect;
mod namespace;

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use roster_process::terminal::{say, warn};
use tokio::{
    signal::unix::{SignalKind, signal},
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;

use self::commands::NodeCommands;
pub(crate) use self::connect::ServerAddress;
use crate::{
    args::{ChaosArgs, FaultChoice},
    fault::{FaultKind, LONG_RUN, name},
    promise::Promise,
    report::ChaosReport,
    run::{COOL_DOWN, ChaosRun, FINAL_CHECKS, WARM_UP},
    sequence::{ControlError, Sequence, check_no_other_fault},
    target::{Target, TargetKind},
    wait::wait_until,
};

/// Ends the message for a fault that commands cannot inject.
const POSSIBLE_FAULTS: &str = "with --server, choose from kill-follower, kill-leader, \
                               rolling-restart, long-outage, kill-majority and kill-all";

/// How long a run that ends early waits for the effect of its last `--stop`.
const STOP_EFFECT: Duration = Duration::from_secs(15);

/// Who breaks the cluster.
enum FaultSource {
    /// The operator does, and the command watches for so long.
    Operator(Duration),
    Commands(Sequence, NodeCommands),
}

/// Does one run. The output of `--stop` and `--start` goes to files in `dir`.
pub(crate) async fn test(args: &ChaosArgs, dir: &Path) -> Result<ChaosReport> {
    let namespace = namespace::new_id();
    let target = Arc::new(connect::connect(args, &namespace).await?);
    let source = choose_source(args, &target, dir)?;
    target
        .check_health()
        .await
        .context("the cluster is not healthy, so nothing was done")?;

    tokio::spawn(connect::renew_login(target.clone()));
    let abandoned = namespace::remove_abandoned(&target).await?;
    let interrupt = catch_signals()?;
    namespace::create(&target, &namespace).await?;

    let result = match namespace::check_alone(&target, &namespace, &abandoned).await {
        Ok(()) => source.run(&target, args.seed, &interrupt).await,
        Err(error) => Err(error),
    };

    match namespace::remove(&target, &namespace).await {
        Ok(()) => say(format_args!(
            "removed the namespace {namespace}; it is listed until its last leases have ended"
        )),
        Err(error) => warn(format_args!(
            "the namespace {namespace} stays until the next run: {error:#}"
        )),
    }
    result
}

fn choose_source(args: &ChaosArgs, target: &Arc<Target>, dir: &Path) -> Result<FaultSource> {
    let (Some(stop), Some(start)) = (&args.stop, &args.start) else {
        ensure!(
            args.faults.is_empty(),
            "with --server, --faults needs --stop and --start"
        );
        return Ok(FaultSource::Operator(args.duration_or_default()));
    };
    ensure!(
        !args.faults.contains(&FaultChoice::All),
        "--faults all needs a local cluster; {POSSIBLE_FAULTS}"
    );

    let duration = args.duration.unwrap_or_default();
    let mut kinds = args.named_faults();
    if kinds.is_empty() {
        if target.kind == TargetKind::Deployed {
            kinds.extend([FaultKind::KillFollower, FaultKind::KillLeader]);
        }
        kinds.push(FaultKind::RollingRestart);
        if duration >= LONG_RUN {
            kinds.push(FaultKind::LongOutage);
        }
    }
    for kind in &kinds {
        check_fault(*kind, target)?;
    }

    let commands = NodeCommands::new(stop, start, target.clone(), dir)?;
    Ok(FaultSource::Commands(
        Sequence { kinds, duration },
        commands,
    ))
}

/// Fails if commands cannot inject this fault, or if it would take a majority down unasked.
fn check_fault(kind: FaultKind, target: &Target) -> Result<()> {
    match kind {
        FaultKind::KillMajority | FaultKind::KillAll => return Ok(()),
        FaultKind::KillFollower | FaultKind::KillLeader => ensure!(
            target.kind == TargetKind::Deployed,
            "the Nacos protocol does not say which node leads; use --faults rolling-restart"
        ),
        FaultKind::RollingRestart | FaultKind::LongOutage => {}
        _ => bail!("{} needs a local cluster; {POSSIBLE_FAULTS}", name(&kind)),
    }

    ensure!(
        target.voters().len() >= 3,
        "with fewer than three voters, stopping one ends the quorum. If you want that, \
         give --faults kill-all"
    );
    Ok(())
}

/// Returns a token that Ctrl-C, SIGTERM or the loss of the terminal cancels. From now on these
/// signals no longer end the process.
fn catch_signals() -> Result<CancellationToken> {
    let interrupt = CancellationToken::new();
    for kind in [
        SignalKind::interrupt(),
        SignalKind::terminate(),
        SignalKind::hangup(),
    ] {
        let mut signals = signal(kind)?;
        let interrupt = interrupt.clone();
        tokio::spawn(async move {
            while signals.recv().await.is_some() {
                say(format_args!("ending the run and cleaning up; please wait"));
                interrupt.cancel();
            }
        });
    }
    Ok(interrupt)
}

impl FaultSource {
    async fn run(
        &self,
        target: &Arc<Target>,
        seed: u64,
        interrupt: &CancellationToken,
    ) -> Result<ChaosReport> {
        let count = target.nodes.len();
        let faults = match self {
            Self::Operator(duration) => *duration,
            Self::Commands(sequence, _) => sequence.planned_length(count) + COOL_DOWN,
        };
        let planned = WARM_UP + faults + FINAL_CHECKS;
        say(format_args!(
            "starting the clients; the run takes about {} s",
            planned.as_secs()
        ));

        let mut run = ChaosRun::begin(target, None, planned, seed).await?;
        run.warm_up().await;
        match self {
            Self::Operator(duration) => watch(&mut run, *duration, interrupt).await,
            Self::Commands(sequence, commands) => {
                follow_sequence(&mut run, sequence, commands, seed, interrupt).await;
            }
        }

        if run.journal.records().history.outages.is_empty() {
            run.coverage
                .unchecked
                .insert(Promise::Recovers, "no fault was noticed");
        }
        run.finish().await
    }
}

/// Keeps the clients running while the operator breaks things. Ctrl-C only shortens the time.
async fn watch(run: &mut ChaosRun, duration: Duration, interrupt: &CancellationToken) {
    run.journal.say(format_args!(
        "watching: kill and start nodes now. Ctrl-C ends the run early"
    ));
    interrupt.run_until_cancelled(sleep(duration)).await;

    run.coverage
        .unchecked
        .insert(Promise::Covered, "no fault was requested");

    // The command cannot tell a node that does not recover from one that nobody has started.
    if let Err(error) = run.target.check_health().await {
        run.journal.say(format_args!(
            "{error:#}; the final checks wait for all nodes"
        ));
        let is_healthy = interrupt.run_until_cancelled(run.target.healthy()).await;
        if !matches!(is_healthy, Some(Ok(()))) {
            run.coverage.inconclusive =
                Some(format!("the final checks need all nodes, but {error:#}"));
            return;
        }
    }

    if let Err(error) = run.check_final_state(Instant::now()).await {
        run.record_early_end(&error);
    }
}

/// Injects the faults with the operator's commands. However that ends, starts what was stopped.
async fn follow_sequence(
    run: &mut ChaosRun,
    sequence: &Sequence,
    commands: &NodeCommands,
    seed: u64,
    interrupt: &CancellationToken,
) {
    run.coverage
        .unchecked
        .insert(Promise::Covered, "the run ended before the last fault");
    let steps = async {
        sequence.inject(run, commands, seed).await?;
        run.coverage.unchecked.remove(&Promise::Covered);
        run.cool_down_and_check().await?;
        check_no_other_fault(run)
    };

    match interrupt.run_until_cancelled(steps).await {
        Some(Ok(())) => {}
        Some(Err(error)) if error.is::<ControlError>() => {
            run.journal.say(format_args!("{error:#}"));
            run.coverage.inconclusive = Some(format!("{error:#}"));
        }
        Some(Err(error)) => run.record_early_end(&error),
        None => run.coverage.inconclusive = Some("the run was interrupted".to_owned()),
    }

    restore_nodes(run, commands).await;

    // What was written so far can still show a loss.
    if run.coverage.load_ended.is_none()
        && !interrupt.is_cancelled()
        && run.target.check_health().await.is_ok()
        && let Some(Err(error)) = interrupt
            .run_until_cancelled(run.check_final_state(Instant::now()))
            .await
    {
        run.record_early_end(&error);
    }
}

/// Starts the nodes that are still stopped. The verdict then names each node that is not ready.
async fn restore_nodes(run: &mut ChaosRun, commands: &NodeCommands) {
    // Each --stop gets the time to take effect. Otherwise its node would stop after --start.
    commands.wait_for_commands().await;
    let stops = run.journal.records().requested.clone();
    wait_until(run.target.timing.timeout(STOP_EFFECT), &|| {
        stops
            .iter()
            .all(|stop| run.monitor.has_failed_since(stop.node, stop.period.from))
    })
    .await;

    for error in commands.start_stopped_nodes().await {
        run.journal.say(format_args!("{error:#}"));
    }

    // All nodes are asked, because a wrong --stop may have hit another node.
    for (index, node) in run.target.nodes.iter().enumerate() {
        if !run.target.is_ready(index).await {
            let reason = run.coverage.inconclusive.get_or_insert_default();
            reason.push_str(&format!("\n{} IS NOT READY: start it yourself", node.main));
        }
    }
}
