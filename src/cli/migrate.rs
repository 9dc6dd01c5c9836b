//! The command `roster migrate`.

use std::{process::ExitCode, time::Duration};

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use roster_bridge::nacos::check::SourceInventory;
use roster_model::Origin;
use roster_ops::origins::{OriginState, OriginStatus};
use roster_process::terminal::say;
use roster_schema::{MigrationRequest, MigrationStartResponse, SwitchConfigsRequest};
use tokio::time::{Instant, sleep};

use crate::{
    ApiArgs,
    client::OPERATION,
    origins::{FULL_READ, RemoteArgs, WaiverArgs, describe, listing, millis},
    printable,
};

/// `start` stops waiting when the copy has failed for so long.
const FAILING: Duration = Duration::from_secs(15);

#[derive(Subcommand)]
pub(super) enum MigrateCommand {
    /// Show what a Nacos has, and what cannot move. Changes nothing.
    Check(MigrationArgs),
    /// Copy everything, and then keep both sides equal. Run it again to continue, or to replace the
    /// settings.
    Start {
        #[command(flatten)]
        args: MigrationArgs,
        #[command(flatten)]
        waiver: WaiverArgs,
    },
    /// Show the delay, the differences, the clients that are still on Nacos, and what blocks the
    /// next steps.
    Status(ApiArgs),
    /// From now on configs are changed in Roster, and copied to Nacos.
    SwitchConfig {
        /// Configs are changed in Nacos again.
        #[arg(long)]
        back: bool,
        #[command(flatten)]
        step: MigrationStepArgs,
    },
    /// End the migration. Refuses while clients remain on Nacos, or Roster lacks some of its data.
    Finish(MigrationStepArgs),
    /// Go back to Nacos. Refuses while callers would lose instances, or Nacos lacks changes of
    /// configs. What was copied stays in Roster.
    Abort(MigrationStepArgs),
}

#[derive(Args)]
pub(super) struct MigrationArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    /// Never write to Nacos. Its clients then do not see those of Roster.
    #[arg(long)]
    read_only: bool,
    /// Replace values that are different in Roster, except admins.
    #[arg(long)]
    overwrite: bool,
    /// Leave out users, roles and permissions.
    #[arg(long)]
    skip_users: bool,
    /// The most requests per second to Nacos [default: 5000]
    #[arg(long)]
    rate: Option<u32>,
    /// Nacos lists no instances after a restart. Keep the missing ones for this long after each
    /// reconnect [default: 45s]
    #[arg(long, value_parser = humantime::parse_duration)]
    hold: Option<Duration>,
    /// Whether the gRPC ports of Nacos use TLS [default: if the URL begins with https]
    #[arg(long)]
    grpc_tls: Option<bool>,
    #[command(flatten)]
    target: ApiArgs,
}

#[derive(Args)]
pub(super) struct MigrationStepArgs {
    #[command(flatten)]
    waiver: WaiverArgs,
    /// Go on despite all blockers, without reading Nacos.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    target: ApiArgs,
}

impl MigrationArgs {
    /// The settings of the migration as a request. `waive` names the blockers to ignore, separated
    /// by commas.
    fn request(&self, waive: String) -> anyhow::Result<MigrationRequest> {
        let Self {
            grpc_tls,
            rate,
            read_only,
            overwrite,
            skip_users,
            ..
        } = *self;
        let remote = self.remote.servers()?;
        Ok(MigrationRequest {
            remote,
            grpc_tls,
            rate,
            hold_millis: millis(self.hold),
            read_only,
            overwrite,
            skip_users,
            waive,
        })
    }
}

/// Runs a subcommand of `roster migrate`. The nodes talk to Nacos, not this process.
pub(super) async fn run(command: MigrateCommand) -> anyhow::Result<ExitCode> {
    match command {
        MigrateCommand::Check(args) => check(&args).await,
        MigrateCommand::Start { args, waiver } => {
            let request = args.request(waiver.names())?;
            let started: MigrationStartResponse = args
                .target
                .post_within(OPERATION, "/migration/start", &request)
                .await?;
            say(format_args!("copying from {}", printable(&started.source)));
            wait(&args.target).await.context(
                "the copy is not complete; the cluster goes on with it, see `roster migrate \
                 status`",
            )?;
            show(&args.target).await
        }
        MigrateCommand::Status(target) => show(&target).await,
        MigrateCommand::SwitchConfig {
            back,
            step:
                MigrationStepArgs {
                    waiver,
                    force,
                    target,
                },
        } => {
            let done = format!(
                "configs are changed in {} from now on",
                if back { "Nacos" } else { "Roster" }
            );
            let request = SwitchConfigsRequest {
                back,
                waiver: waiver.with_force(force),
            };
            target
                .change_origin("/migration/switch-config", &request, &done)
                .await
        }
        MigrateCommand::Finish(MigrationStepArgs {
            waiver,
            force,
            target,
        }) => {
            let done = "finished: Roster does not use Nacos any more";
            target
                .change_origin("/migration/finish", &waiver.with_force(force), done)
                .await
        }
        MigrateCommand::Abort(MigrationStepArgs {
            waiver,
            force,
            target,
        }) => {
            let done = "aborted: nothing is mirrored any more";
            target
                .change_origin("/migration/abort", &waiver.with_force(force), done)
                .await
        }
    }
}

/// Runs `roster migrate check`: prints how much data Nacos has, and what cannot be copied.
async fn check(args: &MigrationArgs) -> anyhow::Result<ExitCode> {
    let found: SourceInventory = args
        .target
        .post_within(FULL_READ, "/migration/check", &args.request(String::new())?)
        .await?;
    let mut lines = vec![format!(
        "{}{}",
        printable(&found.source),
        if found.is_writable {
            ""
        } else {
            ", only with --read-only"
        }
    )];
    for (name, count) in [
        ("namespaces", found.namespaces),
        ("services", found.services),
        ("ephemeral instances", found.ephemeral_instances),
        ("persistent instances", found.persistent_instances),
        ("configs", found.configs),
        ("users", found.users),
        ("roles", found.roles),
        ("permissions", found.permissions),
    ] {
        lines.push(format!("{name}: {count}"));
    }
    lines.push(listing(
        "cannot move, or differs",
        Some(found.difference_count),
        &found.differences,
    ));
    args.target.report(&found, &lines.join("\n"))
}

/// The status of the migration, or None if there is no migration. With `clients` the node also asks
/// Nacos for its clients.
async fn status(target: &ApiArgs, clients: bool) -> anyhow::Result<Option<OriginStatus>> {
    Ok(target
        .origins(clients)
        .await?
        .into_iter()
        .find(|status| status.name == Origin::NACOS))
}

/// Prints the status of the migration, with the clients that remain on Nacos.
async fn show(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let status = status(target, true).await?;
    target.report(
        &status,
        &status
            .as_ref()
            .map_or_else(|| "no migration runs".to_owned(), describe),
    )
}

/// Prints the progress until the first full copy is complete. Fails if some items keep failing, or
/// if the bridge has an error for longer than [`FAILING`].
async fn wait(target: &ApiArgs) -> anyhow::Result<()> {
    let mut worked = Instant::now();
    let mut printed = Instant::now();
    loop {
        sleep(Duration::from_millis(100)).await;
        let OriginStatus {
            state,
            error,
            imported,
            failing,
            differences,
            progress: (read, all),
            ..
        } = status(target, false)
            .await?
            .context("somebody has ended it")?;
        match error {
            _ if state == OriginState::Following && failing > 0 => {
                bail!(
                    "{}",
                    listing("copies that fail", Some(failing), &differences)
                );
            }
            _ if state == OriginState::Following => return Ok(()),
            Some(error) if worked.elapsed() > FAILING => bail!("{}", printable(&error)),
            Some(_) => {}
            None => worked = Instant::now(),
        }
        if printed.elapsed() >= Duration::from_secs(1) {
            say(format_args!(
                "read {read} of {all} services and configs, with {imported} ephemeral instances"
            ));
            printed = Instant::now();
        }
    }
}
