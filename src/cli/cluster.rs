//! The command `roster cluster`.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use compact_str::ToCompactString;
use reqwest::Method;
use roster_cluster::raft;
use roster_model::HostPort;
use roster_ops::connections::RebalanceReport;
use roster_process::terminal::print;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};

use crate::{
    ApiArgs, backup,
    client::{OPERATION, download},
    items, table,
};

#[derive(Subcommand)]
pub(super) enum ClusterCommand {
    /// Show the state of all nodes, as the node at --server sees them.
    Status {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Add a new node to the cluster. Start it first, with `--join` and an empty data directory.
    Join {
        /// Main address of the new node.
        address: HostPort,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Remove the node at --server from the cluster. If it is the Raft leader, another node takes over. The node then stops.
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
    /// Make a voter a non-voter. It keeps its data and its clients. If it is the Raft leader, another node takes over.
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
    /// Move clients until all nodes have about as many connections. Their instances stay in the lists. Takes up to a minute.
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
    Backup {
        /// File to create.
        file: PathBuf,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Check that a backup file is intact, and show what it contains.
    CheckBackup {
        /// File written by `roster cluster backup`.
        file: PathBuf,
    },
    /// Restore one namespace of a backup into the running cluster. Shows a preview, unless --apply is given.
    RestoreNamespace(backup::RestoreNamespaceArgs),
    /// Restore a backup into an empty data directory, on one machine only. Then start a node with it, and let other nodes join.
    Restore {
        /// File written by `roster cluster backup`.
        file: PathBuf,
        #[command(flatten)]
        place: StoppedNodeArgs,
    },
    /// Make a stopped node a new cluster of one, after most nodes were lost for good, its files were damaged or its address changed.
    /// Changes that only those nodes had are lost.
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
}

/// Runs a subcommand of `roster cluster`. `check-backup`, `restore` and `recover` work on local files, and the others
/// call a node.
pub(super) async fn run(command: ClusterCommand) -> anyhow::Result<ExitCode> {
    match command {
        ClusterCommand::Status { target } => {
            let cluster = target.get("/cluster", &[]).await?;
            target.report(
                &cluster,
                &format!("{}\n\n{}", format_members(&cluster), format_raft_status(&cluster["raft"])),
            )?;
        }
        ClusterCommand::Join { address, target } => {
            let body = json!({"address": address.to_string()});
            let id = change(&target, Method::POST, "/cluster/members", &[], Some(&body)).await?;
            print(format_args!("{address} has joined as member {id}"))?;
        }
        ClusterCommand::Leave { target } => {
            let cluster = target.get("/cluster", &[]).await?;
            let own = text(&cluster["node"], "address");
            change(&target, Method::DELETE, "/cluster/members", &[("address", &own)], None).await?;
            print(format_args!("{own} has left the cluster and stops; it needs a new data directory to join again"))?;
        }
        ClusterCommand::Remove { address, target } => {
            let address = address.to_string();
            change(&target, Method::DELETE, "/cluster/members", &[("address", &address)], None).await?;
            print(format_args!("{address} is not a member any more"))?;
        }
        ClusterCommand::Promote { address, target } => {
            let body = json!({"address": address.to_string()});
            change(&target, Method::POST, "/cluster/promote", &[], Some(&body)).await?;
            print(format_args!("{address} is a voter"))?;
        }
        ClusterCommand::Demote { address, target } => {
            let body = json!({"address": address.to_string()});
            change(&target, Method::POST, "/cluster/demote", &[], Some(&body)).await?;
            print(format_args!("{address} is a non-voter"))?;
        }
        ClusterCommand::TransferLeader { address, target } => {
            let body = json!({"address": address.map(|address| address.to_string())});
            let id = change(&target, Method::POST, "/cluster/leader", &[], Some(&body)).await?;
            print(format_args!("member {id} is the leader"))?;
        }
        ClusterCommand::Rebalance { target } => rebalance(&target).await?,
        ClusterCommand::Snapshot { target } => {
            target.post("/cluster/snapshot", &json!({})).await?;
            print(format_args!("the node writes a snapshot"))?;
        }
        ClusterCommand::Backup { file, target } => {
            let mut interrupt = signal(SignalKind::interrupt())?;
            let mut terminate = signal(SignalKind::terminate())?;
            let bytes = tokio::select! {
                bytes = download(&target.server, "/roster/v1/cluster/backup", &[], &file) => bytes?,
                // The unfinished file is removed.
                _ = interrupt.recv() => bail!("interrupted; there is no backup"),
                _ = terminate.recv() => bail!("interrupted; there is no backup"),
            };
            print(format_args!("{bytes} bytes in {}", file.display()))?;
        }
        ClusterCommand::CheckBackup { file } => backup::check(&file)?,
        ClusterCommand::RestoreNamespace(args) => return backup::restore_namespace(args).await,
        ClusterCommand::Restore { file, place } => {
            let restored = raft::restore(&file, &place.data, &place.advertise.to_compact_string()).await?;
            print(format_args!(
                "{restored} entries restored to {}; now start a node with this data directory, and let the other nodes join it with empty ones",
                place.data.display()
            ))?;
        }
        ClusterCommand::Recover { place, dry_run } => {
            let done = raft::recover(&place.data, &place.advertise.to_compact_string(), dry_run).await?;
            print(format_args!("{done}"))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Asks the cluster to even out its client connections, and prints the counts before and after. Fails if they are still
/// uneven.
async fn rebalance(target: &ApiArgs) -> anyhow::Result<()> {
    let answer = target.call(OPERATION, Method::POST, "/cluster/rebalance", &[], Some(&json!({}))).await?;
    let RebalanceReport { balanced, before, after } = serde_json::from_value(answer.clone())?;
    let mut nodes = table(&["NODE", "CONNECTIONS BEFORE", "NOW"]);
    for (node, now) in after {
        nodes.add_row([node.to_string(), before.get(&node).unwrap_or(&0).to_string(), now.to_string()]);
    }
    target.report(&answer, &nodes.to_string())?;
    ensure!(
        balanced,
        "the nodes are not balanced yet. If the numbers have improved, run this again. Clients do not move if they know only one \
         node, or use the SDK for Python or Rust"
    );
    Ok(())
}

/// Sends a request that changes the members or the leader of the cluster, with the long timeout for such operations.
/// Returns the Raft id of the member that the node names in its response.
async fn change(
    target: &ApiArgs,
    method: Method,
    path: &str,
    query: &[(&str, &str)],
    body: Option<&Value>,
) -> anyhow::Result<u64> {
    let answer = target.call(OPERATION, method, path, query, body).await?;
    answer["id"].as_u64().context("the node did not say which member")
}

/// Formats the Raft part of `roster cluster status`: the role and the log of the node that was asked, a table of the
/// members, and any problems. If that node is no member, it gives only the reason.
fn format_raft_status(raft: &Value) -> String {
    if raft["part"] != "member" {
        return format!("persistent instances: {} ({})", text(raft, "part"), text(raft, "why"));
    }
    let index = |key: &str| raft[key].as_u64().map_or("none".to_owned(), |index| index.to_string());
    let out = format!(
        "persistent instances: {} {} in term {}, leader {}; applied {} of {} (snapshot {}), state {}, cluster version {}",
        text(raft, "role"),
        raft["id"],
        raft["term"],
        raft["leader"].as_str().unwrap_or("unknown"),
        index("applied"),
        index("last"),
        index("snapshot"),
        text(raft, "hash"),
        index("version"),
    );
    let mut voters = table(&["MEMBER", "ADDRESS", "ID", "VOTES", "HAS"]);
    for voter in items(&raft["voters"]) {
        let votes = if voter["nonVoter"] == true {
            "non-voter"
        } else if voter["votes"] == true {
            "yes"
        } else {
            "no"
        };
        voters.add_row([
            voter["id"].to_string(),
            text(voter, "address"),
            text(voter, "node").chars().take(8).collect(),
            votes.to_owned(),
            voter["matched"].as_u64().map_or("unknown".to_owned(), |index| index.to_string()),
        ]);
    }
    let problems: String =
        items(&raft["problems"]).iter().map(|problem| format!("\nproblem: {}", text(problem, "text"))).collect();
    format!("{out}\n{voters}{problems}")
}

/// The table of `roster cluster status`: the node that was asked, and the other members as it sees them.
fn format_members(cluster: &Value) -> String {
    let node = &cluster["node"];
    let mut table =
        table(&["ADDRESS", "STATE", "PHASE", "ID", "LINK", "HEARD", "OWNS", "BEHIND", "HAS OURS", "WE HAVE", "CLOCK"]);
    table.add_row([text(node, "address"), "this node".to_owned(), text(node, "phase"), short_id(node)]);
    for member in items(&cluster["members"]) {
        let flag = |key: &str, yes: &str, no: &str| if member[key] == true { yes } else { no }.to_owned();
        table.add_row([
            text(member, "address"),
            text(member, "state"),
            text(member, "phase"),
            short_id(member),
            flag("linked", "yes", "no"),
            ago(&member["heard"]),
            member["owns"].to_string(),
            member["behind"].to_string(),
            ago(&member["verified"]),
            ago(&member["hasAll"]),
            flag("skewed", "differs", "ok"),
        ]);
    }
    table.to_string()
}

/// A string in a JSON object, or `unknown` if it is missing.
fn text(of: &Value, key: &str) -> String {
    of[key].as_str().unwrap_or("unknown").to_owned()
}

/// The first 8 characters of the field `id` in the JSON object of a node. They are enough to tell nodes apart.
fn short_id(of: &Value) -> String {
    text(of, "id").chars().take(8).collect()
}

/// Formats a JSON number of milliseconds as in `1.5 s ago`, and null as `never`.
fn ago(millis: &Value) -> String {
    match millis.as_u64() {
        None => "never".to_owned(),
        Some(millis @ ..60_000) => format!("{:.1} s ago", millis as f64 / 1_000.0),
        Some(millis) => format!("{} ago", humantime::format_duration(Duration::from_secs(millis / 1_000))),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_table_names_each_member_and_what_it_lacks() {
        let cluster = json!({
            "node": {"id": "a", "since": 7, "address": "n1:1", "phase": "serving"},
            "members": [{"address": "n2:1", "id": null, "state": "down", "phase": "loading", "skewed": true, "linked": false,
                "heard": 2_140, "owns": 3, "behind": 2, "verified": 120_500, "hasAll": null}],
        });
        let shown = format_members(&cluster);
        let rows: Vec<String> =
            shown.lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(rows[1], "n1:1 this node serving a");
        assert_eq!(rows[2], "n2:1 down loading unknown no 2.1 s ago 3 2 2m ago never differs");
    }
}
