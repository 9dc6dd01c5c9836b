//! The verdict in `roster status`, and the command `roster cluster ok-to-stop`.

use std::{process::ExitCode, time::Duration};

use anyhow::{Context, bail};
use clap::Args;
use compact_str::{CompactString, ToCompactString};
use roster_model::{HostPort, ProblemKind};
use roster_ops::health::{StopBlocker, check_stop};
use roster_process::terminal::say;
use roster_schema::{
    ClusterHealth, ClusterVerdict, ErrorCode, HealthState, NoInput, RaftGroupStatus, endpoints,
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{ApiArgs, client::reason_of, printable};

/// The time that the voters get to apply what one of them has, and the pause between two checks.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Args)]
pub(super) struct OkToStopArgs {
    /// Main address of the member [default: the node at --server]
    address: Option<HostPort>,
    /// Give up after this time.
    #[arg(long, default_value = "2m", value_parser = humantime::parse_duration, value_name = "DURATION")]
    timeout: Duration,
    #[command(flatten)]
    target: ApiArgs,
}

/// Runs `roster cluster ok-to-stop`: repeats the check until it passes, and says what it waits for.
pub(super) async fn wait_until_ok_to_stop(args: OkToStopArgs) -> anyhow::Result<ExitCode> {
    if args.address.is_none() {
        args.target.server.require_one()?;
    }

    let began = Instant::now();
    let mut last_reason = String::new();
    loop {
        let error = match check_once(&args).await {
            Ok(address) => {
                let text = format!("{} can be stopped", printable(&address));
                return args
                    .target
                    .report(&json!({"address": address, "okToStop": true}), &text);
            }
            Err(error) => error,
        };
        if began.elapsed() >= args.timeout || is_permanent(&error) {
            return Err(error);
        }

        let reason = printable(&format!("{error:#}"));
        if reason != last_reason {
            say(format_args!("waiting: {reason}"));
            last_reason = reason;
        }
        sleep(PAUSE).await;
    }
}

fn is_permanent(error: &anyhow::Error) -> bool {
    error.downcast_ref().is_some_and(StopBlocker::is_permanent)
        || matches!(
            reason_of(error),
            Some(ErrorCode::NotLoggedIn | ErrorCode::TokenExpired | ErrorCode::TokenInvalid)
        )
}

/// Returns the address of the member if it can be stopped now.
async fn check_once(args: &OkToStopArgs) -> anyhow::Result<CompactString> {
    // The nodes are asked twice, because those of a busy cluster never show the same index.
    let before = args.target.call(endpoints::LIST_NODES, &NoInput).await?;
    let newest = before
        .nodes
        .iter()
        .filter_map(|node| node.applied_index)
        .max();
    sleep(PAUSE).await;
    let reports = args.target.call(endpoints::LIST_NODES, &NoInput).await?;
    let cluster = args.target.call(endpoints::GET_CLUSTER, &NoInput).await?;

    let address = match &args.address {
        Some(address) => address.to_compact_string(),
        None => cluster.local_node.address,
    };

    let mut health = cluster.health;
    let mut confirmed = Vec::new();
    for report in reports.nodes {
        if report.address == address
            && let Some(error) = report.encryption.and_then(|keys| keys.key_file_error)
        {
            bail!("do not stop {address}, because it could not start again: {error}");
        }
        if let Some(node) = health
            .nodes
            .iter_mut()
            .find(|node| node.address == report.address)
        {
            node.unreachable = report.unreachable.iter().map(Into::into).collect();
        }
        if report.applied_index.is_some() && report.applied_index >= newest {
            confirmed.push(report.address);
        }
    }

    check_stop(&health, &address, &confirmed).with_context(|| format!("do not stop {address}"))?;
    Ok(address)
}

/// Whether a node reports that it has lost its quorum.
pub(super) fn lacks_quorum(raft: &RaftGroupStatus) -> bool {
    raft.problems
        .iter()
        .any(|problem| problem.kind == ProblemKind::NoQuorum)
}

/// The verdict in one line.
pub(super) fn format_verdict(health: &ClusterHealth) -> String {
    match (health.verdict, health.failure_tolerance) {
        (ClusterVerdict::NoQuorum, _) => "read-only: no quorum".to_owned(),
        (ClusterVerdict::NoLeader, _) => "read-only: no leader".to_owned(),
        (verdict, 1) => format!("{verdict}: can tolerate 1 node failure"),
        (verdict, count) => format!("{verdict}: can tolerate {count} node failures"),
    }
}

/// The verdict, and a line for each member whose state needs a remark and for each broken link.
pub(super) fn format_health(health: &ClusterHealth) -> String {
    let mut lines = vec![format_verdict(health)];
    for node in &health.nodes {
        let address = printable(&node.address);
        let remark = match node.state {
            HealthState::Unknown => " (it runs another release)",
            _ if node.ready && !node.has_leader => " (its persistent data may be old)",
            _ => "",
        };
        if node.state != HealthState::Healthy && !remark.is_empty() {
            lines.push(format!("  {address}: {}{remark}", node.state));
        }

        for port in &node.blocked_ports {
            lines.push(format!("  {address} cannot open port {port}"));
        }

        for other in node
            .unreachable
            .iter()
            .filter_map(|other| health.node(other))
        {
            if !matches!(other.state, HealthState::Down | HealthState::Unreachable) {
                lines.push(format!(
                    "  {address} does not reach {}",
                    printable(&other.address)
                ));
            }
        }
    }
    lines.join("\n")
}
