//! The command `roster migrate`.

use std::{process::ExitCode, time::Duration};

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use roster_model::Origin;
use roster_ops::{
    endpoints::CHECK_MIGRATION,
    origins::{CopyProgress, OriginState, OriginStatus},
};
use roster_process::terminal::say;
use roster_schema::{MigrationRequest, SwitchConfigsRequest, endpoints};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    ApiArgs,
    client::SLOW_CALL_TIMEOUT,
    failover::RequestEffect,
    millis,
    origins::{FULL_READ_TIMEOUT, RemoteArgs, WaiverArgs, describe, format_counted_list},
    printable,
};

/// `start` stops waiting when the copy has failed for so long.
const MAX_ERROR_DURATION: Duration = Duration::from_secs(15);

#[derive(Subcommand)]
pub(super) enum MigrateCommand {
    /// Show what would be migrated, without changing anything.
    Check(MigrationArgs),
    /// Copy all data, and keep both sides in sync.
    ///
    /// Run it again to resume or to change settings. Omitted options keep their values, so turn a
    /// flag off explicitly, as in --read-only=false.
    Start {
        #[command(flatten)]
        args: MigrationArgs,
        #[command(flatten)]
        waiver: WaiverArgs,
    },
    /// Show the lag, differences, remaining clients and blockers.
    Status(ApiArgs),
    /// Make Roster the source of configs, and copy changes to Nacos.
    SwitchConfig {
        /// Make Nacos the source of configs again.
        #[arg(long)]
        back: bool,
        #[command(flatten)]
        step: MigrationStepArgs,
    },
    /// Finish the migration.
    ///
    /// Fails while clients are still connected to Nacos, or Roster is missing data.
    Finish(MigrationStepArgs),
    /// Abort the migration and return to Nacos.
    ///
    /// Fails while subscribers would lose instances, or Nacos is missing config changes. Copied
    /// data stays in Roster.
    Abort(MigrationStepArgs),
}

#[derive(Args)]
pub(super) struct MigrationArgs {
    #[command(flatten)]
    remote: RemoteArgs,
    /// Never write to Nacos. Its clients then do not see instances registered in Roster.
    #[arg(long, value_name = "BOOL", num_args = 0..=1)]
    #[arg(require_equals = true, default_missing_value = "true")]
    read_only: Option<bool>,
    /// Overwrite entries that differ in Roster, except admins.
    #[arg(long, value_name = "BOOL", num_args = 0..=1)]
    #[arg(require_equals = true, default_missing_value = "true")]
    overwrite: Option<bool>,
    /// Skip users, roles and permissions.
    #[arg(long, value_name = "BOOL", num_args = 0..=1)]
    #[arg(require_equals = true, default_missing_value = "true")]
    skip_users: Option<bool>,
    /// Rate limit for requests to Nacos [default: 5000]
    #[arg(long, value_name = "N")]
    max_requests_per_second: Option<u32>,
    /// How long to keep missing instances after a reconnect, because a restarted Nacos lists none
    /// at first [default: 45s]
    #[arg(long, value_parser = humantime::parse_duration, value_name = "DURATION")]
    retain_missing: Option<Duration>,
    /// Whether Nacos uses TLS on its gRPC ports [default: true for https URLs]
    #[arg(long)]
    grpc_tls: Option<bool>,
    #[command(flatten)]
    target: ApiArgs,
}

#[derive(Args)]
pub(super) struct MigrationStepArgs {
    #[command(flatten)]
    waiver: WaiverArgs,
    /// Ignore all blockers, and do not contact Nacos.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    target: ApiArgs,
}

impl MigrationArgs {
    /// The settings of the migration as a request. `waive` names the blockers to ignore.
    fn request(&self, waive: Vec<String>) -> anyhow::Result<MigrationRequest> {
        Ok(MigrationRequest {
            remote: self.remote.servers()?,
            grpc_tls: self.grpc_tls,
            max_requests_per_second: self.max_requests_per_second,
            retain_missing_millis: self.retain_missing.map(millis),
            read_only: self.read_only,
            overwrite: self.overwrite,
            skip_users: self.skip_users,
            waive,
        })
    }
}

/// Runs a subcommand of `roster migrate`. The nodes talk to Nacos, not this process.
pub(super) async fn run(command: MigrateCommand) -> anyhow::Result<ExitCode> {
    match command {
        MigrateCommand::Check(args) => check(&args).await,
        MigrateCommand::Start { args, waiver } => start(&args, &waiver).await,
        MigrateCommand::Status(target) => show(&target).await,
        MigrateCommand::SwitchConfig { back, step } => {
            let request = SwitchConfigsRequest {
                back,
                waiver: step.waiver.with_force(step.force),
            };
            let side = if back { "Nacos" } else { "Roster" };
            let done = format!("configs are changed in {side} from now on");
            step.target
                .change_origin(endpoints::SWITCH_CONFIGS, &request, &done)
                .await
        }
        MigrateCommand::Finish(step) => {
            let waiver = step.waiver.with_force(step.force);
            let done = "finished: Roster no longer uses Nacos";
            step.target
                .change_origin(endpoints::FINISH_MIGRATION, &waiver, done)
                .await
        }
        MigrateCommand::Abort(step) => {
            let waiver = step.waiver.with_force(step.force);
            let done = "aborted: nothing is mirrored any more";
            step.target
                .change_origin(endpoints::ABORT_MIGRATION, &waiver, done)
                .await
        }
    }
}

/// Runs `roster migrate start`: starts the migration, and waits for the first full copy.
async fn start(args: &MigrationArgs, waiver: &WaiverArgs) -> anyhow::Result<ExitCode> {
    let request = args.request(waiver.names())?;
    let started = args
        .target
        .call_within(SLOW_CALL_TIMEOUT, endpoints::START_MIGRATION, &request)
        .await?;
    say(format_args!("copying from {}", printable(&started.source)));

    wait_for_first_copy(&args.target).await.context(
        "the copy is not complete; the cluster goes on with it, see `roster migrate status`",
    )?;
    show(&args.target).await
}

/// Runs `roster migrate check`: prints how much data Nacos has, and what cannot be copied.
async fn check(args: &MigrationArgs) -> anyhow::Result<ExitCode> {
    let waived_blockers = Vec::new();
    let request = CHECK_MIGRATION.request(&args.request(waived_blockers)?);
    let inventory = args
        .target
        .call_encoded(
            RequestEffect::Read,
            FULL_READ_TIMEOUT,
            CHECK_MIGRATION,
            request,
        )
        .await?;

    let mut heading = printable(&inventory.source);
    if !inventory.is_writable {
        heading += ", only with --read-only";
    }

    let mut lines = vec![heading];
    for (name, count) in [
        ("namespaces", inventory.namespace_count),
        ("services", inventory.service_count),
        ("ephemeral instances", inventory.ephemeral_instance_count),
        ("persistent instances", inventory.persistent_instance_count),
        ("configs", inventory.config_count),
        ("users", inventory.user_count),
        ("roles", inventory.role_count),
        ("permissions", inventory.permission_count),
    ] {
        lines.push(format!("{name}: {count}"));
    }
    lines.push(format_counted_list(
        "cannot move, or differs",
        Some(inventory.difference_count),
        &inventory.differences,
    ));

    args.target.report(&inventory, &lines.join("\n"))
}

/// The status of the migration, or None if there is no migration. With `clients` the node also asks
/// Nacos for its clients.
async fn status(target: &ApiArgs, clients: bool) -> anyhow::Result<Option<OriginStatus>> {
    Ok(target
        .origins(clients)
        .await?
        .origins
        .into_iter()
        .find(|status| status.name == Origin::NACOS))
}

/// Prints the status of the migration, with the clients that remain on Nacos.
async fn show(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let with_clients = true;
    let status = status(target, with_clients).await?;
    let text = status
        .as_ref()
        .map_or_else(|| "no migration runs".to_owned(), describe);
    target.report(&json!({"migration": status}), &text)
}

/// Prints the progress until the first full copy is complete. Fails if some items keep failing, or
/// if the bridge has an error for longer than [`MAX_ERROR_DURATION`].
async fn wait_for_first_copy(target: &ApiArgs) -> anyhow::Result<()> {
    let mut last_without_error = Instant::now();
    let mut last_printed = Instant::now();
    loop {
        sleep(Duration::from_millis(100)).await;
        let with_clients = false;
        let status = status(target, with_clients)
            .await?
            .context("somebody has ended it")?;

        // The bridge begins to follow changes when it has read everything once.
        if status.state == OriginState::Following {
            return check_no_copy_fails(&status);
        }

        match &status.error {
            None => last_without_error = Instant::now(),
            Some(error) if last_without_error.elapsed() > MAX_ERROR_DURATION => {
                bail!("{}", printable(error))
            }
            // The bridge tries again.
            Some(_) => {}
        }

        if last_printed.elapsed() >= Duration::from_secs(1) {
            let CopyProgress { done, total } = status.progress;
            say(format_args!(
                "read {done} of {total} services and configs, with {} ephemeral instances",
                status.imported
            ));
            last_printed = Instant::now();
        }
    }
}

/// Fails with the list of differences if the bridge cannot copy some items.
fn check_no_copy_fails(status: &OriginStatus) -> anyhow::Result<()> {
    if status.failing_count > 0 {
        let copies = format_counted_list(
            "copies that fail",
            Some(status.failing_count),
            &status.differences,
        );
        bail!("{copies}");
    }
    Ok(())
}
