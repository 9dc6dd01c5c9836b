//! The subcommands of `roster user` for the external identities of single sign-on.

use std::process::ExitCode;

use clap::Subcommand;
use roster_schema::{NoInput, RestoreIdentityParams, RevokeIdentityRequest, endpoints};

use crate::{ApiArgs, moment, plan::PlanArgs, printable, row, table, warn_of_missing_nodes};

#[derive(Subcommand)]
pub(super) enum IdentityCommand {
    /// Block a single sign-on identity.
    ///
    /// All its tokens are rejected, including new ones. Its clients are disconnected and lose their
    /// ephemeral instances.
    Revoke {
        /// ISSUER#SUBJECT, or the subject alone.
        identity: String,
        /// Revoke the identity even if no node has seen it. Requires ISSUER#SUBJECT.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        plan: PlanArgs,
        #[command(flatten)]
        target: ApiArgs,
    },
    /// Unblock a revoked single sign-on identity.
    ///
    /// The identity needs a new token afterward.
    Restore {
        /// ISSUER#SUBJECT, or the subject alone.
        identity: String,
        #[command(flatten)]
        target: ApiArgs,
    },
}

/// Runs `roster user revoke` or `restore`.
pub(super) async fn run(command: IdentityCommand) -> anyhow::Result<ExitCode> {
    match command {
        IdentityCommand::Revoke {
            identity,
            force,
            plan,
            target,
        } => {
            let done = printable(&format!("{identity} is revoked"));
            let request = RevokeIdentityRequest {
                identity: identity.into(),
                force,
            };
            let call = plan.call(&target, endpoints::REVOKE_IDENTITY, &request);
            let Some(answer) = call.await? else {
                return Ok(ExitCode::SUCCESS);
            };
            target.report(&answer, &done)
        }
        IdentityCommand::Restore { identity, target } => {
            let done = printable(&format!("{identity} is restored, and needs a new token"));
            let params = RestoreIdentityParams {
                identity: identity.into(),
            };
            let answer = target.call(endpoints::RESTORE_IDENTITY, &params).await?;
            target.report(&answer, &done)
        }
    }
}

/// Runs `roster user list --external`.
pub(super) async fn list(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let list = target.call(endpoints::LIST_IDENTITIES, &NoInput).await?;

    let mut table = table(&[
        "IDENTITY",
        "NAME",
        "STATE",
        "ROLES",
        "CONNECTIONS",
        "LAST SEEN",
    ]);
    for entry in &list.identities {
        let state = if entry.revoked { "revoked" } else { "active" };
        table.add_row(row(&[
            &entry.identity,
            &entry.display_name,
            &state,
            &entry.roles.join(", "),
            &entry.connections,
            &entry.last_seen_at.map(moment).unwrap_or_default(),
        ]));
    }

    warn_of_missing_nodes(&list.unresponsive_nodes, &list.down_nodes);
    target.report(&list, &table.to_string())
}
