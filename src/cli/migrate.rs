//! The command `roster migrate`.

use std::{process::ExitCode, time::Duration};

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use reqwest::Method;
use roster_model::Origin;
use roster_ops::origins::{OriginState, OriginStatus};
use roster_process::terminal::say;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{
    ApiArgs,
    client::OPERATION,
    origins::{FULL_READ, RemoteArgs, WaiverArgs, describe, listing, millis},
    printable, text,
};

/// `start` stops waiting when the copy has failed for so long.
const FAILING: Duration = Duration::from_secs(15);

#[derive(Subcommand)]
pub(super) enum MigrateCommand {
    /// Show what a Nacos has, and what cannot move. Changes nothing.
    Check(MigrationArgs),
    /// Copy everything, and then keep both sides equal. Run it again to continue, or to replace the settings.
    Start {
        #[command(flatten)]
        args: MigrationArgs,
        #[command(flatten)]
        waiver: WaiverArgs,
    },
    /// Show the delay, the differences, the clients that are still on Nacos, and what blocks the next steps.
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
    /// Go back to Nacos. Refuses while callers would lose instances, or Nacos lacks changes of configs. What was copied stays in Roster.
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
    /// Nacos lists no instances after a restart. Keep the missing ones for this long after each reconnect [default: 45s]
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
    /// Posts the settings of the migration to `path`. `waive` names the blockers to ignore, separated by commas.
    async fn send(&self, path: &str, waive: &str, timeout: Duration) -> anyhow::Result<Value> {
        let body = self.remote.add_to(json!({
            "readOnly": self.read_only, "overwrite": self.overwrite, "skipUsers": self.skip_users,
            "rate": self.rate, "holdMillis": millis(self.hold), "grpcTls": self.grpc_tls, "waive": waive,
        }))?;
        self.target.call(timeout, Method::POST, path, &[], Some(&body)).await
    }
}

/// Runs a subcommand of `roster migrate`. The nodes talk to Nacos, not this process.
pub(super) async fn run(command: MigrateCommand) -> anyhow::Result<ExitCode> {
    match command {
        MigrateCommand::Check(args) => check(&args).await,
        MigrateCommand::Start { args, waiver } => {
            say(format_args!(
                "copying from {}",
                text(&args.send("/migration/start", &waiver.names(), OPERATION).await?, "source")
            ));
            wait(&args.target)
                .await
                .context("the copy is not complete; the cluster goes on with it, see `roster migrate status`")?;
            show(&args.target).await
        }
        MigrateCommand::Status(target) => show(&target).await,
        MigrateCommand::SwitchConfig { back, step: MigrationStepArgs { waiver, force, target } } => {
            let done = format!("configs are changed in {} from now on", if back { "Nacos" } else { "Roster" });
            target
                .change_origin(
                    "/migration/switch-config",
                    &json!({"back": back, "waive": waiver.names(), "force": force}),
                    &done,
                )
                .await
        }
        MigrateCommand::Finish(MigrationStepArgs { waiver, force, target }) => {
            target
                .change_origin(
                    "/migration/finish",
                    &json!({"waive": waiver.names(), "force": force}),
                    "finished: Roster does not use Nacos any more",
                )
                .await
        }
        MigrateCommand::Abort(MigrationStepArgs { waiver, force, target }) => {
            target
                .change_origin(
                    "/migration/abort",
                    &json!({"waive": waiver.names(), "force": force}),
                    "aborted: nothing is mirrored any more",
                )
                .await
        }
    }
}

/// Runs `roster migrate check`: prints how much data Nacos has, and what cannot be copied.
async fn check(args: &MigrationArgs) -> anyhow::Result<ExitCode> {
    let found = args.send("/migration/check", "", FULL_READ).await?;
    let mut lines = vec![format!(
        "{}{}",
        text(&found, "source"),
        if found["isWritable"] == true { "" } else { ", only with --read-only" }
    )];
    for name in [
        "namespaces",
        "services",
        "ephemeralInstances",
        "persistentInstances",
        "configs",
        "users",
        "roles",
        "permissions",
    ] {
        lines.push(format!("{}: {}", name.replace("Instances", " instances"), found[name]));
    }
    let (count, first): (_, Vec<String>) =
        serde_json::from_value(json!([found["differenceCount"], found["differences"]]))?;
    lines.push(listing("cannot move, or differs", count, &first));
    args.target.report(&found, &lines.join("\n"))
}

/// The status of the migration, or None if there is no migration. With `clients` the node also asks Nacos for its
/// clients.
async fn status(target: &ApiArgs, clients: bool) -> anyhow::Result<Option<OriginStatus>> {
    Ok(target.origins(clients).await?.into_iter().find(|status| status.name == Origin::NACOS))
}

/// Prints the status of the migration, with the clients that remain on Nacos.
async fn show(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let status = status(target, true).await?;
    target.report(&json!(status), &status.as_ref().map_or_else(|| "no migration runs".to_owned(), describe))
}

/// Prints the progress until the first full copy is complete. Fails if some items keep failing, or if the bridge has an
/// error for longer than [`FAILING`].
async fn wait(target: &ApiArgs) -> anyhow::Result<()> {
    let mut worked = Instant::now();
    let mut printed = Instant::now();
    loop {
        sleep(Duration::from_millis(100)).await;
        let OriginStatus { state, error, imported, failing, differences, progress: (read, all), .. } =
            status(target, false).await?.context("somebody has ended it")?;
        match error {
            _ if state == OriginState::Following && failing > 0 => {
                bail!("{}", listing("copies that fail", Some(failing), &differences));
            }
            _ if state == OriginState::Following => return Ok(()),
            Some(error) if worked.elapsed() > FAILING => bail!("{}", printable(&error)),
            Some(_) => {}
            None => worked = Instant::now(),
        }
        if printed.elapsed() >= Duration::from_secs(1) {
            say(format_args!("read {read} of {all} services and configs, with {imported} ephemeral instances"));
            printed = Instant::now();
        }
    }
}
