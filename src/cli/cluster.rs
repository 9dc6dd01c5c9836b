//! The command `roster cluster`.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::ensure;
use clap::{Args, Subcommand};
use compact_str::ToCompactString;
use roster_cluster::raft;
use roster_model::{HostPort, Millis, RaftRole};
use roster_process::terminal::print;
use roster_schema::{
    ClusterHealth, ClusterStatus, Endpoint, MemberRequest, MemberResponse, NoInput,
    RaftGroupStatus, RaftMemberEntry, RemoveNodeParams, TransferRequest, endpoints,
};

use crate::{
    ApiArgs, backup,
    client::SLOW_CALL_TIMEOUT,
    cluster_health::{OkToStopArgs, format_health, health_of, wait_until_ok_to_stop},
    encryption::KeyFileArgs,
    row, success_if, table, variant_name,
};

#[derive(Subcommand)]
pub(super) enum ClusterCommand {
    /// Show the health of the cluster and of all nodes, as the node at --server sees them. The exit
    /// code is 1 if the cluster is read-only.
    Status {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Wait until a node can be stopped without the loss of the quorum. The exit code is 0 if it
    /// can. The command stops nothing itself.
    OkToStop(OkToStopArgs),
    /// Add a new node to the cluster. Start it first, with `--join` and an empty data directory.
    Join {
        /// Main address of the new node.
        address: HostPort,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Remove the node at --server from the cluster. If it is the Raft leader, another node takes
    /// over. The node then stops.
    Leave {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Remove a node that will not come back.
    Remove {
        /// Main address of the member.
        address: HostPort,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Make a non-voter a voter. It must run, and have all data.
    Promote {
        /// Main address of the member.
        address: HostPort,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Make a voter a non-voter. It keeps its data and its clients. If it is the Raft leader,
    /// another node takes over.
    Demote {
        /// Main address of the member.
        address: HostPort,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Make another node the Raft leader.
    TransferLeader {
        /// Main address of the new leader [default: any other node]
        address: Option<HostPort>,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Turn on the features of the release that all nodes run now. Afterwards the upgrade cannot be
    /// rolled back.
    FinishUpgrade {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Move clients until all nodes have about as many connections. Their instances stay in the
    /// lists. Takes up to a minute.
    Rebalance {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Write a Raft snapshot on the node at --server, so that it can delete old log entries.
    Snapshot {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Save all persistent data of the running cluster to a file.
    Backup(backup::BackupArgs),
    /// Check that a backup file is intact, and show what it contains.
    CheckBackup {
        /// File written by `roster cluster backup`.
        file: PathBuf,
        #[command(flatten)]
        keys: KeyFileArgs,
    },
    /// Restore one namespace of a backup into the running cluster. Shows a preview, unless --apply
    /// is given.
    RestoreNamespace(backup::RestoreNamespaceArgs),
    /// Restore a backup into an empty data directory, on one machine only. Then start a node with
    /// it, and let other nodes join.
    Restore {
        /// File written by `roster cluster backup`.
        file: PathBuf,
        #[command(flatten)]
        place: StoppedNodeArgs,
    },
    /// Make a stopped node a new cluster of one, after most nodes were lost for good, its files
    /// were damaged or its address changed. Changes that only those nodes had are lost.
    Recover {
        #[command(flatten)]
        place: StoppedNodeArgs,
        /// Only show what would be done.
        #[arg(long)]
        dry_run: bool,
    },
}

/// The data directory and the address of a stopped node.
#[derive(Args)]
pub(super) struct StoppedNodeArgs {
    /// Data directory of the node.
    #[arg(long)]
    data: PathBuf,
    /// Main address of the node, as other nodes reach it.
    #[arg(long)]
    advertise: HostPort,
    #[command(flatten)]
    keys: KeyFileArgs,
}

/// Runs a subcommand of `roster cluster`. `check-backup`, `restore` and `recover` work on local
/// files, and the others call a node.
pub(super) async fn run(command: ClusterCommand) -> anyhow::Result<ExitCode> {
    match command {
        ClusterCommand::Status { target } => return show_status(&target).await,
        ClusterCommand::OkToStop(args) => return wait_until_ok_to_stop(args).await,
        ClusterCommand::Join { address, target } => {
            let id = change_member(&target, endpoints::JOIN_CLUSTER, &address).await?;
            print(format_args!("{address} has joined as member {id}"))?;
        }
        ClusterCommand::Leave { target } => leave(&target).await?,
        ClusterCommand::Remove { address, target } => {
            remove(&target, &address.to_string()).await?;
            print(format_args!("{address} is not a member any more"))?;
        }
        ClusterCommand::Promote { address, target } => {
            change_member(&target, endpoints::PROMOTE_NODE, &address).await?;
            print(format_args!("{address} is a voter"))?;
        }
        ClusterCommand::Demote { address, target } => {
            change_member(&target, endpoints::DEMOTE_NODE, &address).await?;
            print(format_args!("{address} is a non-voter"))?;
        }
        ClusterCommand::TransferLeader { address, target } => {
            transfer_leadership(&target, address).await?;
        }
        ClusterCommand::FinishUpgrade { target } => return finish_upgrade(&target).await,
        ClusterCommand::Rebalance { target } => rebalance(&target).await?,
        ClusterCommand::Snapshot { target } => {
            target
                .call_within(SLOW_CALL_TIMEOUT, endpoints::WRITE_SNAPSHOT, &NoInput)
                .await?;
            print(format_args!("the node writes a snapshot"))?;
        }
        ClusterCommand::Backup(args) => backup::save(args).await?,
        ClusterCommand::CheckBackup { file, keys } => backup::check(&file, &keys.load()?)?,
        ClusterCommand::RestoreNamespace(args) => return backup::restore_namespace(args).await,
        ClusterCommand::Restore { file, place } => restore(&file, &place).await?,
        ClusterCommand::Recover { place, dry_run } => {
            let address = place.advertise.to_compact_string();
            let outcome =
                raft::recover(&place.data, &address, &place.keys.load()?, dry_run).await?;
            print(format_args!("{outcome}"))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints the verdict, the members and the Raft group. A degraded cluster works, so only a read-only
/// one fails a script.
async fn show_status(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let cluster = target.call(endpoints::GET_CLUSTER, &NoInput).await?;
    let health = health_of(&cluster);

    let parts = [
        format_health(&health),
        format_members(&cluster),
        format_raft_status(&cluster.raft, &health),
    ];
    target.report(&cluster, &parts.join("\n\n"))?;
    Ok(success_if(!health.verdict.is_read_only()))
}

/// Removes the node that is asked. Its address as a member may differ from `--server`.
async fn leave(target: &ApiArgs) -> anyhow::Result<()> {
    let cluster = target.call(endpoints::GET_CLUSTER, &NoInput).await?;
    let address = cluster.node.address;
    remove(target, &address).await?;
    print(format_args!(
        "{address} has left the cluster and stops; it needs a new data directory to join again"
    ))
}

/// Makes the member at `address` the leader, or any other voter.
async fn transfer_leadership(target: &ApiArgs, address: Option<HostPort>) -> anyhow::Result<()> {
    let request = TransferRequest {
        address: address.map(|address| address.to_compact_string()),
    };
    let leader = target
        .call_within(SLOW_CALL_TIMEOUT, endpoints::TRANSFER_LEADERSHIP, &request)
        .await?;
    print(format_args!("member {} is the leader", leader.id))
}

/// Raises the cluster version to that of the release that all nodes run.
async fn finish_upgrade(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    // A release that reports no health does not know the request either.
    let cluster = target.call(endpoints::GET_CLUSTER, &NoInput).await?;
    ensure!(
        cluster.health.is_some(),
        "{} runs an older release; upgrade all members first",
        target.server
    );

    let answer = target
        .call_within(SLOW_CALL_TIMEOUT, endpoints::FINISH_UPGRADE, &NoInput)
        .await?;
    let done = format!(
        "the upgrade is finished: cluster version {}",
        answer.version
    );
    target.report(&answer, &done)
}

/// Writes a backup into the empty data directory of a stopped node.
async fn restore(file: &Path, node: &StoppedNodeArgs) -> anyhow::Result<()> {
    let keys = node.keys.load()?;
    let address = node.advertise.to_compact_string();
    let restored = raft::restore(file, &node.data, &address, &keys).await?;

    backup::warn_if_unencrypted(file, &keys)?;
    print(format_args!(
        "{restored} entries restored to {}; now start a node with this data directory, and let \
         the other nodes join it with empty ones",
        node.data.display()
    ))
}

/// Asks the cluster to even out its client connections, and prints the counts before and after.
/// Fails if they are still uneven.
async fn rebalance(target: &ApiArgs) -> anyhow::Result<()> {
    let report = target
        .call_within(SLOW_CALL_TIMEOUT, endpoints::BALANCE_CONNECTIONS, &NoInput)
        .await?;

    let mut nodes = table(&["NODE", "CONNECTIONS BEFORE", "NOW"]);
    for (node, now) in &report.after {
        nodes.add_row(row(&[node, report.before.get(node).unwrap_or(&0), now]));
    }
    target.report(&report, &nodes.to_string())?;

    ensure!(
        report.balanced,
        "the nodes are not balanced yet. If the numbers have improved, run this again. Clients do \
         not move if they know only one node, or use the SDK for Python or Rust"
    );
    Ok(())
}

/// Changes the member at `address`, with the long timeout for such operations. Returns the Raft id
/// of the member.
async fn change_member(
    target: &ApiArgs,
    endpoint: Endpoint<MemberRequest, MemberResponse>,
    address: &HostPort,
) -> anyhow::Result<u64> {
    let request = MemberRequest {
        address: address.to_compact_string(),
    };
    let MemberResponse { id } = target
        .call_within(SLOW_CALL_TIMEOUT, endpoint, &request)
        .await?;
    Ok(id)
}

/// Removes the member at `address` from the cluster.
async fn remove(target: &ApiArgs, address: &str) -> anyhow::Result<MemberResponse> {
    let params = RemoveNodeParams {
        address: address.into(),
    };
    target
        .call_within(SLOW_CALL_TIMEOUT, endpoints::REMOVE_NODE, &params)
        .await
}

/// Formats the Raft part of `roster cluster status`: the role and the log of the node that was
/// asked, a table of the members, and any problems. If that node is no member, it gives only the
/// reason.
fn format_raft_status(group: &RaftGroupStatus, health: &ClusterHealth) -> String {
    // `part` is the state of the node in the group: `waiting`, `member`, `broken` or `removed`.
    let raft = match &group.member {
        Some(raft) if group.part == "member" => raft,
        _ => {
            let why = group.why.as_deref().unwrap_or(UNKNOWN);
            return format!("persistent instances: {} ({why})", group.part);
        }
    };

    // A node keeps its role when it loses its quorum or its disk.
    let own_address = health.nodes.first().map(|node| &node.address);
    let role = match raft.role {
        RaftRole::Leader if health.leader.as_ref() != own_address => "former leader".to_owned(),
        role => role.to_string(),
    };
    let summary = format!(
        "persistent instances: {} {} in term {}, leader {}; applied {} of {} (snapshot {}), state \
         {}, cluster version {}",
        role,
        raft.id,
        raft.term,
        health.leader.as_deref().unwrap_or("none"),
        number_or(raft.applied, "none"),
        number_or(raft.last, "none"),
        number_or(raft.snapshot, "none"),
        raft.hash,
        number_or(raft.version.map(u64::from), "none"),
    );

    let mut lines = vec![summary, format_raft_members(&raft.voters, health)];
    for problem in &group.problems {
        lines.push(format!("problem: {}", problem.text));
    }
    lines.join("\n")
}

/// A table of the members of the Raft group, with how much of the log each one has.
fn format_raft_members(members: &[RaftMemberEntry], health: &ClusterHealth) -> String {
    let mut table = table(&["MEMBER", "ADDRESS", "ID", "VOTES", "HAS"]);
    for member in members {
        let votes = if member.non_voter {
            "non-voter"
        } else {
            let node = health.node(&member.address);
            yes_or_no(member.votes && node.is_none_or(|node| node.votes))
        };
        table.add_row(row(&[
            &member.id,
            &member.address,
            &short_id(&member.node),
            &votes,
            &number_or(member.matched, UNKNOWN),
        ]));
    }
    table.to_string()
}

fn number_or(number: Option<u64>, missing: &str) -> String {
    match number {
        Some(number) => number.to_string(),
        None => missing.to_owned(),
    }
}

/// The table of `roster cluster status`: the node that was asked, and the other members as it sees
/// them.
fn format_members(ClusterStatus { node, members, .. }: &ClusterStatus) -> String {
    let mut table = table(&[
        "ADDRESS", "STATE", "PHASE", "ID", "LINK", "HEARD", "OWNS", "BEHIND", "HAS OURS",
        "WE HAVE", "CLOCK",
    ]);

    table.add_row(row(&[
        &node.address,
        &"this node",
        &variant_name(&node.phase),
        &short_id(&node.id),
    ]));

    for member in members {
        // How long ago each side last confirmed that it has all publications of the other.
        let has_ours = ago(member.verified);
        let we_have_theirs = ago(member.has_all);
        table.add_row(row(&[
            &member.address,
            &variant_name(&member.state),
            &variant_name(&member.phase),
            &short_id(member.id.as_deref().unwrap_or(UNKNOWN)),
            &yes_or_no(member.linked),
            &ago(member.heard),
            &member.owns,
            &member.behind,
            &has_ours,
            &we_have_theirs,
            &if member.skewed { "differs" } else { "ok" },
        ]));
    }
    table.to_string()
}

/// Stands for a value that the node does not know.
const UNKNOWN: &str = "unknown";

fn yes_or_no(flag: bool) -> &'static str {
    if flag { "yes" } else { "no" }
}

/// The first 8 characters of the id of a node. They are enough to tell nodes apart.
fn short_id(id: &str) -> String {
    id.chars().take(8).collect()
}

/// Formats milliseconds as in `1.5 s ago`, and `None` as `never`.
fn ago(millis: Option<Millis>) -> String {
    match millis {
        None => "never".to_owned(),
        Some(millis @ ..60_000) => format!("{:.1} s ago", millis as f64 / 1_000.0),
        Some(millis) => format!(
            "{} ago",
            humantime::format_duration(Duration::from_secs(millis / 1_000))
        ),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_table_names_each_member_and_what_it_lacks() {
        let cluster = serde_json::json!({
            "node": {"id": "a", "since": 7, "address": "n1:1", "phase": "serving"},
            "members": [{"address": "n2:1", "id": null, "state": "down", "phase": "loading",
                "skewed": true, "linked": false, "heard": 2_140, "owns": 3, "behind": 2,
                "verified": 120_500, "hasAll": null}],
            "raft": {"part": "waiting"},
        });
        let shown = format_members(&serde_json::from_value(cluster).expect("a status"));
        let rows: Vec<String> = shown
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect();
        assert_eq!(rows[1], "n1:1 this node serving a");
        assert_eq!(
            rows[2],
            "n2:1 down loading unknown no 2.1 s ago 3 2 2m ago never differs"
        );
    }
}
