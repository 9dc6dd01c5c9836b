//! The commands `roster cluster backup`, `check-backup` and `restore-namespace`.

use std::{
    fs,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    process::ExitCode,
    time::SystemTime,
};

use anyhow::{Context, bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use roster_cluster::{
    encryption::KeyRing,
    raft::{
        BackupContents,
        store::{read_snapshot, snapshot_key},
    },
};
use roster_model::{CommittedValue, limits::BATCH_TIMEOUT};
use roster_ops::restore::restore_stage;
use roster_platform::{files::create_directory, process::StopSignals};
use roster_process::terminal::{print, say};
use roster_runtime::durable::{self, UNFINISHED};
use roster_schema::{NoInput, RestoreAction, RestoreNamespaceRequest, RestoredValue, endpoints};
use roster_wire::raft::{encode_value, encode_values};
use serde_json::json;

use crate::{
    ApiArgs,
    client::{DownloadedFile, download},
    encryption::KeyFileArgs,
    printable, success_if,
};

/// A request gets no further value once it has so many bytes.
const REQUEST_BYTES: usize = 256 * 1024;
/// Ends the name of a scheduled backup that has not proved good. Only the newest such file is kept.
const UNCONFIRMED: &str = ".unconfirmed";

#[derive(Args)]
pub(super) struct BackupArgs {
    /// File to create. With --keep: the directory of the backups.
    file: PathBuf,
    /// For scheduled backups: name the file by the time, check it, keep only the newest N, and
    /// reset the metric roster_backup_age_seconds.
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroUsize>,
    #[command(flatten)]
    keys: KeyFileArgs,
    #[command(flatten)]
    target: ApiArgs,
}

#[derive(Args)]
pub(super) struct RestoreNamespaceArgs {
    /// File written by `roster cluster backup`.
    file: PathBuf,
    /// Id of the namespace.
    namespace: String,
    /// Make the changes. Without this flag they are only shown.
    #[arg(long)]
    apply: bool,
    #[command(flatten)]
    keys: KeyFileArgs,
    #[command(flatten)]
    target: ApiArgs,
}

/// Runs `roster cluster backup`.
pub(super) async fn save(args: BackupArgs) -> anyhow::Result<()> {
    let keys = args.keys.load()?;
    if let Some(keep) = args.keep {
        return save_scheduled(&args.target, &args.file, keep, &keys).await;
    }

    let backup = download_backup(&args.target, &args.file).await?;
    warn_if_unencrypted(&args.file, &keys)?;
    print(format_args!(
        "{} bytes in {}",
        backup.bytes,
        args.file.display()
    ))
}

/// Adds a backup to `dir`, and keeps the newest `keep`. Old backups are deleted only after the new
/// one has proved good.
async fn save_scheduled(
    target: &ApiArgs,
    dir: &Path,
    keep: NonZeroUsize,
    keys: &KeyRing,
) -> anyhow::Result<()> {
    create_directory(dir, 0o700)
        .with_context(|| format!("cannot create the directory {}", dir.display()))?;
    #[expect(clippy::disallowed_methods, reason = "the name is for people")]
    let name = scheduled_name(SystemTime::now());
    let file = dir.join(&name);
    ensure!(
        !file.exists(),
        "{} exists already; make at most one backup per second",
        file.display()
    );

    // Download under a name that does not count towards `keep`.
    let unconfirmed = dir.join(format!("{name}{UNCONFIRMED}"));
    let backup = download_backup(target, &unconfirmed).await?;
    discard_if_unencrypted(&unconfirmed, keys, target)?;
    delete_leftovers(dir, &name)?;

    // Only a good backup gets its final name.
    read_snapshot(&unconfirmed, keys)
        .context("the backup has not passed its check, so it does not count")?;
    ensure!(
        backup.is_current,
        "{} may be outdated, so it does not count",
        unconfirmed.display()
    );
    durable::move_to(&unconfirmed, &file)?;
    print(format_args!("{} bytes in {}", backup.bytes, file.display()))?;

    delete_oldest(dir, &name, keep)?;

    target
        .call(endpoints::CONFIRM_BACKUP, &NoInput)
        .await
        .context("the backup is good, but the cluster has not recorded its time")?;
    Ok(())
}

/// Deletes the backup `file` and fails, if it is not encrypted although the operator gave keys.
fn discard_if_unencrypted(file: &Path, keys: &KeyRing, target: &ApiArgs) -> anyhow::Result<()> {
    let expects_encryption = keys.primary_id().is_some();
    if expects_encryption && snapshot_key(file)?.is_none() {
        fs::remove_file(file)?;
        bail!(
            "the node at {} does not encrypt its backups, so this one is deleted",
            target.server
        );
    }
    Ok(())
}

/// Deletes what failed runs before the backup `name` have left, so that it cannot fill the disk.
fn delete_leftovers(dir: &Path, name: &str) -> anyhow::Result<()> {
    for suffix in [UNCONFIRMED.to_owned(), format!("{UNCONFIRMED}{UNFINISHED}")] {
        delete(&earlier_backups(dir, name, &suffix)?)?;
    }
    Ok(())
}

/// Deletes the oldest good backups, so that `keep` remain, including the new backup `name`.
fn delete_oldest(dir: &Path, name: &str, keep: NonZeroUsize) -> anyhow::Result<()> {
    let earlier_to_keep = keep.get() - 1;
    let newest_first = earlier_backups(dir, name, "")?;
    delete(newest_first.get(earlier_to_keep..).unwrap_or_default())
}

/// Downloads a backup to a new file.
async fn download_backup(target: &ApiArgs, file: &Path) -> anyhow::Result<DownloadedFile> {
    let mut signals = StopSignals::listen()?;
    tokio::select! {
        backup = download(&target.server, endpoints::DOWNLOAD_BACKUP.path, &[], file) => backup,
        // The unfinished file is removed.
        () = signals.received() => bail!("interrupted; there is no backup"),
    }
}

/// The name of a scheduled backup, such as `roster-2026-12-30T031700Z.backup`. Names sort by time.
fn scheduled_name(at: SystemTime) -> String {
    format!("roster-{}.backup", humantime::format_rfc3339_seconds(at)).replace(':', "")
}

/// The files in `dir` that have the name of a scheduled backup before `name`, followed by `suffix`.
/// The newest is first.
fn earlier_backups(dir: &Path, name: &str, suffix: &str) -> anyhow::Result<Vec<PathBuf>> {
    let shape = |name: &str| name.replace(|character: char| character.is_ascii_digit(), "0");
    let is_earlier = |other: &str| shape(other) == shape(name) && other < name;
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry
            .file_name()
            .to_string_lossy()
            .strip_suffix(suffix)
            .is_some_and(is_earlier)
        {
            files.push(entry.path());
        }
    }
    files.sort_unstable_by(|a, b| b.cmp(a));
    Ok(files)
}

fn delete(files: &[PathBuf]) -> anyhow::Result<()> {
    files.iter().try_for_each(|file| {
        fs::remove_file(file).with_context(|| format!("cannot delete {}", file.display()))?;
        print(format_args!("deleted {}", file.display()))
    })
}

/// Warns somebody who has given a key file that no key vouches for this backup.
pub(super) fn warn_if_unencrypted(file: &Path, keys: &KeyRing) -> anyhow::Result<()> {
    if keys.primary_id().is_some() && snapshot_key(file)?.is_none() {
        say(format_args!(
            "warning: {} is not encrypted, so anybody can read it or may have written it",
            file.display()
        ));
    }
    Ok(())
}

/// Verifies a backup by decoding the whole file, as a restore would, and prints what it contains.
pub(super) fn check(file: &Path, keys: &KeyRing) -> anyhow::Result<()> {
    let (state, meta) = read_snapshot(file, keys)?;
    warn_if_unencrypted(file, keys)?;
    let last = meta.last_log_id.map_or(0, |last| last.index);
    print(format_args!(
        "{} is intact: all changes up to log entry {last}, cluster version {}",
        file.display(),
        state.version()
    ))?;
    if let Some(key) = snapshot_key(file)? {
        print(format_args!("encrypted with the key {key}"))?;
    }
    print(format_args!("{}", BackupContents::of(&state)))
}

/// Sends the values of one namespace from a backup to a running cluster, in batches. Without
/// `--apply` the node only reports what would change. The exit code is a failure if any value has
/// failed.
pub(super) async fn restore_namespace(args: RestoreNamespaceArgs) -> anyhow::Result<ExitCode> {
    let values = read_namespace(&args.file, &args.keys.load()?, &args.namespace)?;
    let consequence = if args.apply {
        "the restore is not complete, and can be repeated"
    } else {
        "there is no preview"
    };

    let mut results = Vec::new();
    let mut unsent = values.into_iter();
    while let Some(batch) = next_batch(&mut unsent) {
        let request = RestoreNamespaceRequest {
            namespace: args.namespace.clone(),
            content: BASE64_STANDARD.encode(encode_values(&batch)),
            apply: args.apply,
        };
        let response = args
            .target
            .call_within(BATCH_TIMEOUT, endpoints::RESTORE_NAMESPACE, &request)
            .await
            .context(consequence)?;
        results.extend(response.values);
    }

    let json = json!({"applied": args.apply, "values": results});
    args.target.report(&json, &describe(&results, args.apply))?;
    Ok(success_if(
        results.iter().all(|result| result.error.is_none()),
    ))
}

/// Reads the values of a namespace from a backup, in the order in which they can be restored.
fn read_namespace(
    file: &Path,
    keys: &KeyRing,
    namespace: &str,
) -> anyhow::Result<Vec<CommittedValue>> {
    let (state, _) = read_snapshot(file, keys)?;
    warn_if_unencrypted(file, keys)?;

    let mut values: Vec<CommittedValue> = state
        .all_values()
        .filter(|value| value.namespace() == Some(namespace))
        .collect();
    ensure!(
        !values.is_empty(),
        "the backup has nothing of the namespace {namespace}; `roster cluster check-backup` lists \
         its namespaces"
    );

    values.sort_by_key(restore_stage);
    Ok(values)
}

/// Takes the values for one request. `None` if there are no more.
fn next_batch(values: &mut impl Iterator<Item = CommittedValue>) -> Option<Vec<CommittedValue>> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while bytes < REQUEST_BYTES
        && let Some(value) = values.next()
    {
        bytes += encode_value(&value).len();
        batch.push(value);
    }

    if batch.is_empty() { None } else { Some(batch) }
}

/// Formats the result of a restore, or of its preview: a line for each value that differs, and a
/// summary.
fn describe(results: &[RestoredValue], applied: bool) -> String {
    let mut lines = Vec::new();
    let mut failed = 0;
    for result in results {
        let name = printable(&result.name);
        if let Some(error) = &result.error {
            failed += 1;
            lines.push(format!("FAILED   {name}: {}", printable(error)));
            continue;
        }
        match result.action {
            RestoreAction::Create => lines.push(format!("create   {name}")),
            RestoreAction::Replace => lines.push(format!("replace  {name}")),
            RestoreAction::Keep => {}
        }
    }

    // So far there is one line for each value that differs or has failed.
    let different = lines.len();
    let total = results.len();
    lines.push(if applied {
        format!(
            "restored {} of {total} values; {failed} failed, and the others were the same",
            different - failed
        )
    } else {
        format!("{different} of {total} values differ. Nothing was changed; --apply restores them")
    });
    lines.push("Values that are not in the backup stay.".into());
    lines.join("\n")
}
