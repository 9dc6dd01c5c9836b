//! The command `roster namespace`.

use std::process::ExitCode;

use clap::Subcommand;
use reqwest::Method;
use serde_json::json;

use crate::{ApiArgs, client::call_nacos, items, table, text};

const PATH: &str = "/v3/console/core/namespace";

#[derive(Subcommand)]
pub(super) enum NamespaceCommand {
    /// List the namespaces in which you may read something, also those that nobody created.
    List {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Create a namespace.
    Add {
        /// The id that clients use.
        id: String,
        /// The name for people [default: the id]
        #[arg(long)]
        name: Option<String>,
        /// What it is for.
        #[arg(long, default_value = "")]
        description: String,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Remove a namespace. Its services and configs stay.
    Remove {
        /// The id that clients use.
        id: String,
        #[command(flatten)]
        target: ApiArgs,
    },
}

/// Runs a subcommand of `roster namespace`.
pub(super) async fn run(command: NamespaceCommand) -> anyhow::Result<ExitCode> {
    match command {
        NamespaceCommand::List { target } => {
            let all = target.get("/namespaces", &[]).await?;
            let mut table = table(&["ID", "NAME", "CREATED", "DESCRIPTION"]);
            for one in items(&all) {
                table.add_row([
                    text(one, "id"),
                    text(one, "name"),
                    one["created"].to_string(),
                    text(one, "description"),
                ]);
            }
            target.report(&all, &table.to_string())
        }
        NamespaceCommand::Add { id, name, description, target } => {
            anyhow::ensure!(!id.trim().is_empty(), "the id is blank");
            create(&target, &id, name.as_ref().unwrap_or(&id), &description).await?;
            target.report(&json!({"changed": true}), &format!("created the namespace {id}"))
        }
        NamespaceCommand::Remove { id, target } => {
            let all = target.get("/namespaces", &[]).await?;
            let is_created = items(&all).iter().any(|one| one["id"] == id && one["created"] == true);
            anyhow::ensure!(is_created, "nobody created a namespace with the id {id}");
            call_nacos(&target.server, Method::DELETE, PATH, &[("namespaceId", &id)]).await?;
            target.report(&json!({"changed": true}), &format!("removed the namespace {id}"))
        }
    }
}

/// Creates a namespace through the console API of Nacos, which Roster serves too.
pub(super) async fn create(target: &ApiArgs, id: &str, name: &str, description: &str) -> anyhow::Result<()> {
    let params = [("customNamespaceId", id), ("namespaceName", name), ("namespaceDesc", description)];
    call_nacos(&target.server, Method::POST, PATH, &params).await.map(drop)
}
