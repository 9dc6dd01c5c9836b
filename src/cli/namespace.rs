//! The command `roster namespace`.

use std::process::ExitCode;

use clap::Subcommand;
use roster_schema::{ChangeResponse, CreateNamespaceRequest, NamespaceEntry};

use crate::{ApiArgs, row, table};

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
            let all: Vec<NamespaceEntry> = target.get("/namespaces", &[]).await?;
            let mut table = table(&["ID", "NAME", "CREATED", "DESCRIPTION"]);
            for NamespaceEntry {
                id,
                name,
                description,
                created,
            } in &all
            {
                table.add_row(row(&[
                    id,
                    name,
                    created,
                    &description.as_deref().unwrap_or_default(),
                ]));
            }
            target.report(&all, &table.to_string())
        }
        NamespaceCommand::Add {
            id,
            name,
            description,
            target,
        } => {
            anyhow::ensure!(!id.trim().is_empty(), "the id is blank");
            let answer = create(&target, &id, name.as_ref().unwrap_or(&id), &description).await?;
            target.report(&answer, &format!("created the namespace {id}"))
        }
        NamespaceCommand::Remove { id, target } => {
            let answer: ChangeResponse = target.delete("/namespaces", &[("id", &id)]).await?;
            target.report(&answer, &format!("removed the namespace {id}"))
        }
    }
}

/// Creates a namespace.
pub(super) async fn create(
    target: &ApiArgs,
    id: &str,
    name: &str,
    description: &str,
) -> anyhow::Result<ChangeResponse> {
    target
        .post(
            "/namespaces",
            &CreateNamespaceRequest {
                id: id.into(),
                name: name.into(),
                description: description.into(),
            },
        )
        .await
}
