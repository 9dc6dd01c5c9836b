//! The command `roster namespace`.

use std::process::ExitCode;

use clap::Subcommand;
use roster_model::limits::LISTED_NAMESPACES;
use roster_process::terminal::say;
use roster_schema::{CreateNamespaceRequest, DeleteNamespaceParams, ErrorCode, NoInput, endpoints};

use crate::{
    ApiArgs,
    plan::PlanArgs,
    row, table,
    wrong_names::{AllowSimilar, IgnoreNotFound},
};

#[derive(Subcommand)]
pub(super) enum NamespaceCommand {
    /// List the namespaces that you can read.
    ///
    /// This includes namespaces that clients use but nobody created.
    List {
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Create a namespace.
    #[command(visible_alias = "add")]
    Create {
        /// Namespace ID, as configured in clients.
        id: String,
        /// Display name [default: the ID]
        #[arg(long)]
        name: Option<String>,
        /// Description of the namespace.
        #[arg(long, default_value = "")]
        description: String,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
        #[command(flatten)]
        similar: AllowSimilar,
    },
    /// Delete an unused namespace that has no configs and no instances.
    ///
    /// Its empty services are deleted too, with their settings, and so are the permissions that name
    /// it. --dry-run lists them. Its config history is then visible only to admins.
    #[command(visible_alias = "remove")]
    Delete {
        /// Namespace ID, as configured in clients.
        id: String,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
        #[command(flatten)]
        missing: IgnoreNotFound,
    },
}

/// Runs a subcommand of `roster namespace`.
pub(super) async fn run(command: NamespaceCommand) -> anyhow::Result<ExitCode> {
    match command {
        NamespaceCommand::List { target } => list(&target).await,
        NamespaceCommand::Create {
            id,
            name,
            description,
            plan,
            target,
            similar,
        } => {
            anyhow::ensure!(!id.trim().is_empty(), "the id is blank");
            let request = CreateNamespaceRequest {
                id: id.as_str().into(),
                name: name.as_ref().unwrap_or(&id).into(),
                description: description.into(),
            };
            let call = plan.call(&target, endpoints::CREATE_NAMESPACE, &request);
            let Some(answer) = similar.around(call).await? else {
                return Ok(ExitCode::SUCCESS);
            };
            target.report(&answer, &format!("created the namespace {id}"))
        }
        NamespaceCommand::Delete {
            id,
            plan,
            target,
            missing,
        } => missing.apply(
            &[ErrorCode::NamespaceNotFound],
            remove(&id, &plan, &target).await,
        ),
    }
}

async fn remove(id: &str, plan: &PlanArgs, target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let params = DeleteNamespaceParams { id: id.into() };
    let call = plan.call(target, endpoints::DELETE_NAMESPACE, &params);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };
    target.report(&answer, &format!("removed the namespace {id}"))
}

/// Prints the namespaces in which the user may read something.
async fn list(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let list = target.call(endpoints::LIST_NAMESPACES, &NoInput).await?;

    let has_open_namespaces = list.namespaces.iter().any(|entry| entry.anonymous_access);
    let mut columns = vec!["ID", "NAME", "DECLARED"];
    columns.extend(has_open_namespaces.then_some("ANONYMOUS ACCESS"));
    columns.push("DESCRIPTION");

    let mut table = table(&columns);
    for entry in &list.namespaces {
        let description = entry.description.as_deref().unwrap_or_default();
        let mut cells = row(&[&entry.id, &entry.name, &entry.created]);
        cells.extend(has_open_namespaces.then(|| entry.anonymous_access.to_string()));
        cells.extend(row(&[&description]));
        table.add_row(cells);
    }
    if list.namespaces.len() >= LISTED_NAMESPACES {
        say(format_args!(
            "Only {LISTED_NAMESPACES} of the undeclared namespaces are listed."
        ));
    }
    target.report(&list, &table.to_string())
}
