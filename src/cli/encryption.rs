//! The command `roster encryption`, and the key file of the commands that read backups or data
//! directories.

use std::{collections::BTreeMap, path::PathBuf, process::ExitCode};

use clap::{Args, Subcommand};
use roster_process::terminal::print;
use roster_schema::{ClusterStatus, EncryptionReport, NoInput, NodeReport, endpoints};
use roster_store::encryption::KeyRing;
use serde_json::json;

use crate::{ApiArgs, row, success_if, table};

/// What each member says about its keys, by address. `None` if it did not say.
type ReportsByMember<'a> = BTreeMap<&'a str, Option<&'a EncryptionReport>>;

#[derive(Subcommand)]
pub(super) enum EncryptionCommand {
    /// Create a key file, or add a new primary key to it.
    ///
    /// A node uses the new key after its next restart.
    AddKey {
        /// The key file.
        file: PathBuf,
    },
    /// Show each node's encryption key.
    ///
    /// Succeeds only if all nodes have the same primary key, and no data under an older key
    /// remains.
    Status {
        #[command(flatten)]
        target: ApiArgs,
    },
}

/// The keys for encrypted backups and data directories.
#[derive(Args)]
pub(super) struct KeyFileArgs {
    /// The nodes' key file, if encryption at rest is enabled.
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
            let place = if file.exists() {
                "primary key in"
            } else {
                "only key in the new file"
            };
            let id = KeyRing::add_key(&file)?;
            print(format_args!(
                "{id} is the {place} {}. Keep a copy elsewhere: without it, nobody can \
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
    let cluster = target.call(endpoints::GET_CLUSTER, &NoInput).await?;
    let reports = target.call(endpoints::LIST_NODES, &NoInput).await?;
    let nodes = reports_by_member(&cluster, &reports.nodes);

    let only_key = find_only_key(&nodes);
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

    let table = format_keys(&nodes);
    let nodes_json: Vec<_> = nodes
        .iter()
        .map(|(address, report)| json!({"address": address, "encryption": report}))
        .collect();
    target.report(
        &json!({"onlyKey": only_key, "nodes": nodes_json}),
        &format!("{table}\n{verdict}"),
    )?;
    Ok(success_if(only_key.is_some()))
}

/// Pairs each member of the cluster with its report.
fn reports_by_member<'a>(
    cluster: &'a ClusterStatus,
    reports: &'a [NodeReport],
) -> ReportsByMember<'a> {
    let peers = cluster.peers.iter().map(|member| &member.address);
    let mut nodes = ReportsByMember::new();
    for address in peers.chain([&cluster.local_node.address]) {
        let report = reports.iter().find(|report| report.address == *address);
        nodes.insert(
            address,
            report.and_then(|report| report.encryption.as_ref()),
        );
    }
    nodes
}

/// The key that encrypts all data of all members, if that is known of any key.
fn find_only_key<'a>(nodes: &ReportsByMember<'a>) -> Option<&'a str> {
    let mut only_key = None;
    for &report in nodes.values() {
        let report = report?;
        let key = report.key.as_deref()?;
        if !report.old_data.is_empty() || only_key.is_some_and(|other| other != key) {
            return None;
        }
        only_key = Some(key);
    }
    only_key
}

/// A table with the primary key of each member, and its directories that have another key.
fn format_keys(nodes: &ReportsByMember<'_>) -> String {
    const NO_KEY: &str = "not encrypted";

    let mut table = table(&["NODE", "KEY", "OLD DATA"]);
    for (address, report) in nodes {
        let Some(report) = report else {
            table.add_row(row(&[address, &"unknown", &"unknown"]));
            continue;
        };

        let mut old_data = Vec::new();
        for (dir, key) in &report.old_data {
            old_data.push(format!("{dir} ({})", key.as_deref().unwrap_or(NO_KEY)));
        }
        if old_data.is_empty() {
            old_data.push("none".to_owned());
        }

        let key = report.key.as_deref().unwrap_or(NO_KEY);
        table.add_row(row(&[address, &key, &old_data.join(", ")]));
    }
    table.to_string()
}
