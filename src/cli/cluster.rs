//! The command `roster cluster`.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use compact_str::ToCompactString;
use roster_cluster::raft;
use roster_model::HostPort;
use roster_process::terminal::print;
use roster_schema::{
    Endpoint, MemberRequest, MemberResponse, NoInput, RemoveNodeParams, TransferRequest, endpoints,
};

use crate::{
    ApiArgs, backup,
    client::SLOW_CALL_TIMEOUT,
    cluster_health::{OkToStopArgs, wait_until_ok_to_stop},
    cluster_status::{self, StatusArgs},
    encryption::KeyFileArgs,
    row, table,
};

#[derive(Subcommand)]
pub(super) enum ClusterCommand {
    /// Show the health of the cluster and of all nodes, as the node at --server sees them. The exit
    /// code is 1 if the cluster is read-only.
    Status(StatusArgs),
    /// Wait until a node can be stopped without the loss of the quorum. The exit code is 0 if it
    /// can. The command stops nothing itself.
    OkToStop(OkToStopArgs),
    /// Add a new node to the cluster. Start it first, with `--join` and an empty data directory.
    Add {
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
    #[command(visible_alias = "delete")]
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
    /// Let the node at --server write a Raft snapshot, so that it can delete old log entries. This
    /// makes no backup.
    Compact {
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
    /// Restore one namespace of a backup into the running cluster. Values that are not in the
    /// backup stay.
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
        ClusterCommand::Status(args) => return cluster_status::run(args).await,
        ClusterCommand::OkToStop(args) => return wait_until_ok_to_stop(args).await,
        ClusterCommand::Add { address, target } => {
            let member = change_member(&target, endpoints::JOIN_CLUSTER, &address)
                .await
                .with_context(|| format!("cannot add {address}"))?;
            target.report(
                &member,
                &format!("{address} has joined as member {}", member.member_id),
            )?;
        }
        ClusterCommand::Leave { target } => return leave(&target).await,
        ClusterCommand::Remove { address, target } => {
            let member = remove(&target, &address.to_string()).await?;
            target.report(&member, &format!("{address} is not a member any more"))?;
        }
        ClusterCommand::Promote { address, target } => {
            let member = change_member(&target, endpoints::PROMOTE_NODE, &address).await?;
            target.report(&member, &format!("{address} is a voter"))?;
        }
        ClusterCommand::Demote { address, target } => {
            let member = change_member(&target, endpoints::DEMOTE_NODE, &address).await?;
            target.report(&member, &format!("{address} is a non-voter"))?;
        }
        ClusterCommand::TransferLeader { address, target } => {
            return transfer_leadership(&target, address).await;
        }
        ClusterCommand::FinishUpgrade { target } => return finish_upgrade(&target).await,
        ClusterCommand::Rebalance { target } => rebalance(&target).await?,
        ClusterCommand::Compact { target } => {
            target.server.require_one()?;
            let answer = target
                .call_within(SLOW_CALL_TIMEOUT, endpoints::WRITE_SNAPSHOT, &NoInput)
                .await?;
            target.report(&answer, "the node writes a snapshot to compact its log")?;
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

/// Removes the node that is asked. Its address as a member may differ from `--server`.
async fn leave(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    target.server.require_one()?;
    let cluster = target.call(endpoints::GET_CLUSTER, &NoInput).await?;
    let address = cluster.local_node.address;

    let member = remove(target, &address).await?;
    let done = format!(
        "{address} has left the cluster and stops; it needs a new data directory to join again"
    );
    target.report(&member, &done)
}

/// Makes the member at `address` the leader, or any other voter.
async fn transfer_leadership(
    target: &ApiArgs,
    address: Option<HostPort>,
) -> anyhow::Result<ExitCode> {
    let request = TransferRequest {
        address: address.map(|address| address.to_compact_string()),
    };
    let leader = target
        .call_member_change(endpoints::TRANSFER_LEADERSHIP, &request)
        .await?;
    target.report(
        &leader,
        &format!("member {} is the leader", leader.member_id),
    )
}

/// Raises the cluster version to that of the release that all nodes run.
async fn finish_upgrade(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let answer = target
        .call_member_change(endpoints::FINISH_UPGRADE, &NoInput)
        .await?;
    let done = format!(
        "the upgrade is finished: cluster version {}",
        answer.cluster_version
    );
    target.report(&answer, &done)
}

/// Writes a backup into the empty data directory of a stopped node.
async fn restore(file: &Path, node: &StoppedNodeArgs) -> anyhow::Result<()> {
    backup::refuse_zip(file)?;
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
    for (node, now) in &report.connections_after {
        nodes.add_row(row(&[
            node,
            report.connections_before.get(node).unwrap_or(&0),
            now,
        ]));
    }
    target.report(&report, &nodes.to_string())?;

    ensure!(
        report.balanced,
        "the nodes are not balanced yet. If the numbers have improved, run this again. Clients do \
         not move if they know only one node, or use the SDK for Python or Rust"
    );
    Ok(())
}

/// Changes the member at `address`, with the long timeout for such operations.
async fn change_member(
    target: &ApiArgs,
    endpoint: Endpoint<MemberRequest, MemberResponse>,
    address: &HostPort,
) -> anyhow::Result<MemberResponse> {
    let request = MemberRequest {
        address: address.to_compact_string(),
    };
    target.call_member_change(endpoint, &request).await
}

/// Removes the member at `address` from the cluster.
async fn remove(target: &ApiArgs, address: &str) -> anyhow::Result<MemberResponse> {
    let params = RemoveNodeParams {
        address: address.into(),
    };
    target
        .call_member_change(endpoints::REMOVE_NODE, &params)
        .await
}
