//! The command `roster status`.

use std::{process::ExitCode, time::Duration};

use clap::Args;
use roster_model::{ClusterVersion, Millis};
use roster_process::terminal::warn;
use roster_schema::{
    ClusterHealth, ClusterStatus, MemberSuffrage, NoInput, NodeReport, PeerNodeStatus, PeerState,
    endpoints,
};

use crate::{ApiArgs, cluster_health::format_health, printable, row, success_if, table};

/// Stands for a value that is not known, or does not apply.
const NO_VALUE: &str = "-";

/// Show the health of the cluster and its nodes.
///
/// This is the view of the node at --server. The exit code is 1 if the cluster is read-only.
#[derive(Args)]
pub(super) struct StatusArgs {
    /// Also show each member's last contact and replication progress.
    #[arg(long)]
    wide: bool,
    #[command(flatten)]
    target: ApiArgs,
}

/// Prints the verdict and the members. A degraded cluster works, so only a read-only one fails a
/// script.
pub(super) async fn run(StatusArgs { wide, target }: StatusArgs) -> anyhow::Result<ExitCode> {
    let cluster = target.call(endpoints::GET_CLUSTER, &NoInput).await?;
    let health = &cluster.health;

    // The status is needed most when little else works.
    let mut reports = Vec::new();
    if !target.json {
        match target.call(endpoints::LIST_NODES, &NoInput).await {
            Ok(list) => reports = list.nodes,
            Err(error) => warn(format_args!("the releases are unknown: {error:#}")),
        }
    }

    let parts = [
        format_health(health),
        format_members(&cluster, health, &reports, wide),
        format_summary(&cluster, health, wide),
    ];
    target.report(&cluster, &parts.join("\n\n"))?;
    Ok(success_if(!health.verdict.is_read_only()))
}

/// A table with one row for each member, sorted by address.
fn format_members(
    cluster: &ClusterStatus,
    health: &ClusterHealth,
    reports: &[NodeReport],
    wide: bool,
) -> String {
    let mut heads = vec![
        "MEMBER", "ADDRESS", "STATE", "ROLE", "VOTES", "RELEASE", "CLIENTS", "APPLIED",
    ];
    if wide {
        heads.extend(["CONNECTED", "LAST CONTACT", "OWNED", "PENDING", "IN SYNC"]);
    }
    let mut table = table(&heads);

    let mut nodes = Vec::from_iter(&health.nodes);
    nodes.sort_by(|a, b| a.address.cmp(&b.address));
    for node in nodes {
        let address = node.address.as_str();
        let mut entries = cluster.raft.member.iter().flat_map(|raft| &raft.members);
        let entry = entries.find(|entry| entry.address == address);
        let report = reports.iter().find(|report| report.address == address);
        let peer = cluster.peers.iter().find(|peer| peer.address == address);
        let is_voter = entry.is_none_or(|entry| entry.suffrage == MemberSuffrage::Voter);

        let mut cells = row(&[
            &or_no_value(entry.map(|entry| entry.member_id)),
            &address,
            &node.state,
            &cluster.role_of(address, health.leader.as_deref()),
            &yes_or_no(node.can_vote && is_voter),
            &or_no_value(report.and_then(|report| report.release.as_ref())),
            &or_no_value(report.map(|report| report.connections)),
            &or_no_value(report.and_then(|report| report.applied_index)),
        ]);
        if wide && let Some(peer) = peer {
            cells.extend(contact_cells(peer));
        }
        table.add_row(cells);
    }
    table.to_string()
}

/// The cells that `--wide` adds for another member.
fn contact_cells(peer: &PeerNodeStatus) -> Vec<String> {
    // Each side confirms that it has all publications of the other. The older time counts.
    let in_sync = match (
        peer.state,
        peer.outbound_sync_age_millis,
        peer.inbound_sync_age_millis,
    ) {
        (PeerState::Up | PeerState::Suspect, Some(there), Some(here)) => Some(there.max(here)),
        _ => None,
    };
    row(&[
        &yes_or_no(peer.connected),
        &or_no_value(peer.last_contact_millis.map(ago)),
        &peer.owned_publications,
        &peer.pending_changes,
        &or_no_value(in_sync.map(ago)),
    ])
}

/// The lines below the table: whose view it is, an unfinished upgrade, and any problems.
fn format_summary(cluster: &ClusterStatus, health: &ClusterHealth, wide: bool) -> String {
    let ClusterStatus {
        local_node: node,
        raft: group,
        ..
    } = cluster;

    let mut lines = Vec::new();
    if let Some(raft) = &group.member {
        lines.push(format!(
            "as seen by {}: leader {}, term {}, cluster version {}",
            node.address,
            health.leader.as_deref().unwrap_or("none"),
            raft.term,
            or_no_value(raft.cluster_version)
        ));
        if wide {
            lines.push(format!(
                "its log: applied {} of {}, snapshot {}, state {}",
                or_no_value(raft.applied_index),
                or_no_value(raft.last_log_index),
                or_no_value(raft.snapshot_index),
                raft.state_hash
            ));
        }

        // A new cluster leaves the first version by itself.
        if raft.cluster_version > Some(ClusterVersion::FIRST.0)
            && raft.cluster_version < node.max_cluster_version
        {
            lines.push(
                "the upgrade is not finished; run `roster cluster finish-upgrade` when you trust \
                 the new release"
                    .to_owned(),
            );
        }
    } else {
        let why = group.message.as_deref().unwrap_or(NO_VALUE);
        lines.push(format!(
            "as seen by {}, which takes no part in Raft: {} ({why})",
            node.address, group.state
        ));
    }

    for peer in cluster.peers.iter().filter(|peer| peer.clock_skewed) {
        lines.push(format!("problem: the clock of {} differs", peer.address));
    }
    for problem in &group.problems {
        lines.push(format!("problem: {}", problem.message));
    }
    Vec::from_iter(lines.iter().map(|line| printable(line))).join("\n")
}

fn or_no_value(value: Option<impl ToString>) -> String {
    match value {
        Some(value) => value.to_string(),
        None => NO_VALUE.to_owned(),
    }
}

fn yes_or_no(flag: bool) -> &'static str {
    if flag { "yes" } else { "no" }
}

/// Formats milliseconds as in `1.5 s ago`.
fn ago(millis: Millis) -> String {
    if millis < 60_000 {
        return format!("{:.1} s ago", millis as f64 / 1_000.0);
    }
    let whole_seconds = Duration::from_secs(millis / 1_000);
    format!("{} ago", humantime::format_duration(whole_seconds))
}

#[cfg(test)]
mod tests {
    use roster_schema::{HealthState, NodeHealth};

    use super::*;

    #[test]
    fn nothing_is_made_up_for_a_member_that_is_down() {
        let node = |address: &str, state| NodeHealth {
            address: address.into(),
            state,
            ..NodeHealth::default()
        };
        let health = ClusterHealth {
            voter_sets: vec![vec!["n1:1".into(), "n2:1".into()]],
            nodes: vec![
                node("n1:1", HealthState::Joining),
                node("n2:1", HealthState::Down),
            ],
            ..ClusterHealth::default()
        };
        let cluster = serde_json::from_value(serde_json::json!({
            "health": health,
            "localNode": {"id": "a", "incarnation": 7, "address": "n1:1", "phase": "serving",
                "suffrage": "voter"},
            "peers": [{"address": "n2:1", "id": null, "state": "down", "phase": "starting",
                "suffrage": "voter", "clockSkewed": true, "connected": false,
                "lastContactMillis": 120_500, "ownedPublications": 3, "pendingChanges": 2,
                "outboundSyncAgeMillis": 2_140, "inboundSyncAgeMillis": null}],
            "raft": {"state": "waiting"},
        }))
        .expect("a status");

        let table = format_members(&cluster, &health, &[], true);
        let cells = Vec::from_iter(table.lines().nth(2).unwrap().split_whitespace());
        assert_eq!(
            cells.join(" "),
            "- n2:1 down follower no - - - no 2m ago 3 2 -"
        );
        assert!(format_summary(&cluster, &health, false).contains("the clock of n2:1 differs"));
    }

    #[test]
    fn only_an_unfinished_upgrade_gets_a_reminder() {
        for (version, has_reminder) in [(1, false), (5, true), (6, false)] {
            let health = ClusterHealth::default();
            let cluster = serde_json::from_value(serde_json::json!({
                "health": health,
                "localNode": {"id": "a", "incarnation": 7, "address": "n1:1", "phase": "serving",
                    "suffrage": "voter", "maxClusterVersion": 6},
                "peers": [],
                "raft": {"state": "member", "clusterId": "1", "memberId": 1, "role": "leader",
                    "term": 1, "stateHash": "0", "keys": 0, "members": [],
                    "clusterVersion": version},
            }))
            .expect("a status");

            let summary = format_summary(&cluster, &health, false);
            assert_eq!(
                summary.contains("finish-upgrade"),
                has_reminder,
                "{summary}"
            );
        }
    }
}
