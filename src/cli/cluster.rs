//! The command `roster cluster`.

use std::{path::PathBuf, process::ExitCode};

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
    ApiArgs,
    client::SLOW_CALL_TIMEOUT,
    cluster_health::{OkToStopArgs, wait_until_ok_to_stop},
    encryption::KeyFileArgs,
    row, table,
};

#[derive(Subcommand)]
pub(super) enum ClusterCommand {
    /// Wait until a node can be stopped without losing quorum.
    ///
    /// The exit code is 0 if it is safe. This command does not stop the node.
    OkToStop(OkToStopArgs),
    /// Add a node to the cluster.
    ///
    /// First start the node with `--join` and an empty data directory.
    Add {
        /// Main address of the new node.
        address: HostPort,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Remove the node at --server from the cluster, and stop it.
    ///
    /// If it is the Raft leader, another node takes over first.
    Leave {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Remove a node that is permanently lost.
    #[command(visible_alias = "delete")]
    Remove {
        /// Main address of the member.
        address: HostPort,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Promote a non-voter to a voter.
    ///
    /// The node must be running and caught up.
    Promote {
        /// Main address of the member.
        address: HostPort,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Demote a voter to a non-voter.
    ///
    /// The node keeps its data and clients. If it is the Raft leader, another node takes over.
    Demote {
        /// Main address of the member.
        address: HostPort,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Transfer Raft leadership to another node.
    TransferLeader {
        /// Main address of the new leader [default: any other node]
        address: Option<HostPort>,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Enable the new release's features after an upgrade.
    ///
    /// All nodes must run the new release. You cannot roll back afterward.
    FinishUpgrade {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Let a restored cluster write to Nacos and Kubernetes.
    ///
    /// After a restore or a recovery, a migration and the Kubernetes bridge only read. Run this when
    /// the cluster has replaced the original one, and not in a rehearsal.
    ResumeExports {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Spread client connections evenly across the nodes.
    ///
    /// Instances stay registered while their clients move. This takes up to a minute.
    Rebalance {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Compact the Raft log of the node at --server.
    ///
    /// The node writes a snapshot and deletes old log entries. This is not a backup.
    Compact {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Turn a stopped node into a new single-node cluster.
    ///
    /// Use this if a majority of nodes is permanently lost, the node's files are damaged, or its
    /// address has changed. Changes that this node does not have are lost.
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
    pub(super) data: PathBuf,
    /// Main address of the node, as other nodes reach it.
    #[arg(long)]
    pub(super) advertise: HostPort,
    #[command(flatten)]
    pub(super) keys: KeyFileArgs,
}

/// Runs a subcommand of `roster cluster`. `recover` works on local files, and the others call a
/// node.
pub(super) async fn run(command: ClusterCommand) -> anyhow::Result<ExitCode> {
    match command {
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
            target.report(&member, &format!("{address} is no longer a member"))?;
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
        ClusterCommand::ResumeExports { target } => {
            let answer = target.call(endpoints::RESUME_EXPORTS, &NoInput).await?;
            target.report(&answer, "this cluster may write to its origins")?;
        }
        ClusterCommand::Rebalance { target } => rebalance(&target).await?,
        ClusterCommand::Compact { target } => {
            target.server.require_one()?;
            let answer = target
                .call_within(SLOW_CALL_TIMEOUT, endpoints::WRITE_SNAPSHOT, &NoInput)
                .await?;
            target.report(&answer, "the node writes a snapshot to compact its log")?;
        }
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
