//! The verdict in `roster cluster status`, and the command `roster cluster ok-to-stop`.

use std::{process::ExitCode, time::Duration};

use anyhow::Context;
use clap::Args;
use compact_str::{CompactString, ToCompactString};
use roster_model::{HealthReport, HostPort, LeaderContact, RaftRole, StoreState};
use roster_ops::health::{Observation, StopBlocker, assess, check_stop};
use roster_process::terminal::say;
use roster_schema::{
    ClusterHealth, ClusterStatus, ClusterVerdict, ErrorCode, HealthState, NoInput, NodePhase,
    PeerState, RaftGroupStatus, endpoints,
};
use roster_wire::peer::{MemberState, Phase};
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
    wait: Duration,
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
        if began.elapsed() >= args.wait || is_permanent(&error) {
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
    let newest = before.iter().filter_map(|node| node.applied).max();
    sleep(PAUSE).await;
    let reports = args.target.call(endpoints::LIST_NODES, &NoInput).await?;
    let cluster = args.target.call(endpoints::GET_CLUSTER, &NoInput).await?;

    let mut health = health_of(&cluster);
    let mut confirmed = Vec::new();
    for report in reports {
        if let Some(node) = health
            .nodes
            .iter_mut()
            .find(|node| node.address == report.address)
        {
            node.unreachable = report.unreachable.iter().map(Into::into).collect();
        }
        if report.applied.is_some() && report.applied >= newest {
            confirmed.push(report.address);
        }
    }

    let address = match &args.address {
        Some(address) => address.to_compact_string(),
        None => cluster.node.address,
    };
    check_stop(&health, &address, &confirmed).with_context(|| format!("do not stop {address}"))?;
    Ok(address)
}

/// The health in a status. A node of an older build sends none, so it is assessed from the rest of
/// the status. An upgrade needs that before its first node.
pub(super) fn health_of(cluster: &ClusterStatus) -> ClusterHealth {
    if let Some(health) = &cluster.health {
        return health.clone();
    }

    let mut nodes = vec![Observation {
        address: cluster.node.address.clone(),
        liveness: MemberState::Up,
        phase: phase_of(cluster.node.phase),
        report: Some(report_of(cluster)),
        ..Observation::default()
    }];
    let mut voters = Vec::new();
    if !cluster.node.non_voter {
        voters.push(cluster.node.address.clone());
    }

    // The status does not say whom the peers hear, so none of them vouches for a silent member.
    let silent = cluster
        .members
        .iter()
        .filter(|peer| peer.state != PeerState::Up);
    let silent: Vec<_> = silent.map(|peer| peer.address.clone()).collect();
    for peer in &cluster.members {
        let (liveness, silent_for) = match peer.state {
            PeerState::Up => (MemberState::Up, None),
            PeerState::Suspect => (MemberState::Suspect, peer.heard.or(Some(0))),
            PeerState::Down => (MemberState::Down, peer.heard.or(Some(0))),
        };
        nodes.push(Observation {
            address: peer.address.clone(),
            liveness,
            phase: phase_of(peer.phase),
            silent_for,
            report: None,
            unreachable: silent.clone(),
        });
        if !peer.non_voter {
            voters.push(peer.address.clone());
        }
    }

    // A member that is still joining is meant to vote, but does not count yet.
    if let Some(raft) = &cluster.raft.member {
        for learner in raft.voters.iter().filter(|member| !member.votes) {
            voters.retain(|voter| *voter != learner.address);
        }
    }
    assess(&nodes, vec![voters])
}

/// The report that a node of an older build would give of itself.
fn report_of(ClusterStatus { raft, .. }: &ClusterStatus) -> HealthReport {
    let mut report = HealthReport::default();
    let Some(member) = &raft.member else {
        if raft.part == "broken" {
            report.store = StoreState::Failed;
        }
        return report;
    };

    report.has_joined = member.role != RaftRole::Learner;
    report.is_recovered = true;
    let has_quorum = !lacks_quorum(raft);
    report.leader = match &member.leader {
        Some(_) if has_quorum && member.role == RaftRole::Leader => LeaderContact::Leads,
        Some(leader) if has_quorum => LeaderContact::Follows(leader.into()),
        _ => LeaderContact::None,
    };
    report
}

/// Whether a node reports that it has lost its quorum.
pub(super) fn lacks_quorum(raft: &RaftGroupStatus) -> bool {
    raft.problems
        .iter()
        .any(|problem| problem.kind == "no_quorum")
}

fn phase_of(phase: NodePhase) -> Phase {
    match phase {
        NodePhase::Loading => Phase::Loading,
        NodePhase::Serving => Phase::Serving,
        NodePhase::Leaving => Phase::Leaving,
    }
}

/// The verdict in one line.
pub(super) fn format_verdict(health: &ClusterHealth) -> String {
    match (health.verdict, health.failure_tolerance) {
        (ClusterVerdict::NoQuorum, _) => "read-only: no quorum".to_owned(),
        (ClusterVerdict::NoLeader, _) => "read-only: no leader".to_owned(),
        (verdict, 1) => format!("{verdict}: survives 1 more failure"),
        (verdict, count) => format!("{verdict}: survives {count} more failures"),
    }
}

/// The verdict, and a line for each member whose state needs a remark and for each broken link.
pub(super) fn format_health(health: &ClusterHealth) -> String {
    let mut lines = vec![format_verdict(health)];
    for node in &health.nodes {
        let address = printable(&node.address);
        let remark = match node.state {
            HealthState::Unknown => " (its release reports no health)",
            _ if node.ready && !node.has_leader => " (its persistent data may be old)",
            _ => "",
        };
        if node.state != HealthState::Healthy && !remark.is_empty() {
            lines.push(format!("  {address}: {}{remark}", node.state));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_of_an_older_release_gets_a_verdict() {
        let health = |states: [&str; 2]| {
            let members = [("b:1", states[0]), ("c:1", states[1])].map(|(address, state)| {
                json!({"address": address, "state": state, "phase": "serving", "skewed": false,
                    "linked": true, "owns": 0, "behind": 0})
            });
            let status = json!({
                "node": {"id": "a", "since": 7, "address": "a:1", "phase": "serving"},
                "members": members,
                "raft": {"part": "member", "group": "1", "id": 1, "role": "leader", "term": 1,
                    "leader": "a:1", "hash": "0", "pairs": 0, "voters": []},
            });
            health_of(&serde_json::from_value(status).unwrap())
        };

        let confirmed = ["b:1".into(), "c:1".into()];
        assert_eq!(check_stop(&health(["up", "up"]), "a:1", &confirmed), Ok(()));
        assert!(check_stop(&health(["up", "down"]), "a:1", &confirmed).is_err());
        assert_eq!(
            format_verdict(&health(["suspect"; 2])),
            "read-only: no quorum"
        );
    }
}
