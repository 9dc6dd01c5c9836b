//! The command `roster encryption`, and the key file of the commands that read backups or data
//! directories.

use std::{path::PathBuf, process::ExitCode};

use clap::{Args, Subcommand};
use roster_cluster::encryption::KeyRing;
use roster_process::terminal::print;
use roster_schema::{ClusterStatus, EncryptionReport, NodeReport};
use serde_json::json;

use crate::{ApiArgs, row, table};

#[derive(Subcommand)]
pub(super) enum EncryptionCommand {
    /// Create a key file, or put a new primary key first in an existing one. A node uses it from
    /// its next start.
    AddKey {
        /// The key file.
        file: PathBuf,
    },
    /// Show the key of each node. Succeeds only if all nodes have the same primary key, and no old
    /// data remains.
    Status {
        #[command(flatten)]
        target: ApiArgs,
    },
}

/// The keys for encrypted backups and data directories.
#[derive(Args)]
pub(super) struct KeyFileArgs {
    /// The key file of the nodes, if they encrypt their data.
    #[arg(long, env = "ROSTER_ENCRYPTION_KEY_FILE", value_name = "FILE")]
    encryption_key_file: Option<PathBuf>,
}

impl KeyFileArgs {
    /// Reads the file. Without one the ring is empty.
    pub(super) fn load(&self) -> anyhow::Result<KeyRing> {
        Ok(self
            .encryption_key_file
            .as_deref()
            .map(KeyRing::load)
            .transpose()?
            .unwrap_or_default())
    }
}

/// Runs a subcommand of `roster encryption`.
pub(super) async fn run(command: EncryptionCommand) -> anyhow::Result<ExitCode> {
    match command {
        EncryptionCommand::AddKey { file } => {
            let id = KeyRing::add_key(&file)?;
            print(format_args!(
                "{id} is the primary key in {}. Keep a copy elsewhere: without it, nobody can \
                 read the data or the backups",
                file.display()
            ))?;
            Ok(ExitCode::SUCCESS)
        }
        EncryptionCommand::Status { target } => status(&target).await,
    }
}

/// Prints what each member says about its keys. A member that does not answer may still have old
/// data.
async fn status(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let cluster: ClusterStatus = target.get("/cluster", &[]).await?;
    let reports: Vec<NodeReport> = target.get("/cluster/nodes", &[]).await?;
    let mut addresses: Vec<_> = cluster
        .members
        .iter()
        .map(|member| &member.address)
        .chain([&cluster.node.address])
        .collect();
    addresses.sort();
    let report_of = |address| {
        reports
            .iter()
            .find(|report| report.address == address)?
            .encryption
            .as_ref()
    };
    let nodes: Vec<_> = addresses
        .into_iter()
        .map(|address| (address, report_of(address.as_str())))
        .collect();

    let mut table = table(&["NODE", "KEY", "OLD DATA"]);
    let name = |key: &Option<String>| {
        key.as_ref()
            .map_or("not encrypted".to_owned(), String::clone)
    };
    for (address, report) in &nodes {
        let Some(EncryptionReport { key, old_data }) = report else {
            table.add_row(row(&[address, &"unknown", &"unknown"]));
            continue;
        };
        let old: Vec<_> = old_data
            .iter()
            .map(|(dir, key)| format!("{dir} ({})", name(key)))
            .collect();
        table.add_row(row(&[
            address,
            &name(key),
            &if old.is_empty() {
                "none".to_owned()
            } else {
                old.join(", ")
            },
        ]));
    }
    let has_only = |key: &&String| {
        nodes.iter().all(|(_, report)| {
            report.is_some_and(|one| one.key.as_ref() == Some(key) && one.old_data.is_empty())
        })
    };
    let only_key = nodes
        .iter()
        .find_map(|(_, report)| (*report)?.key.as_ref())
        .filter(has_only);
    let verdict = match only_key {
        Some(key) => {
            format!(
                "no old data remains: all nodes use only the key {key}. Older backups still need \
                 their keys"
            )
        }
        None => "not all data is known to be encrypted with one key (docs/guides/encryption.md)"
            .to_owned(),
    };
    let nodes: Vec<_> = nodes
        .iter()
        .map(|(address, report)| json!({"address": address, "encryption": report}))
        .collect();
    target.report(
        &json!({"onlyKey": only_key, "nodes": nodes}),
        &format!("{table}\n{verdict}"),
    )?;
    Ok(if only_key.is_some() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
