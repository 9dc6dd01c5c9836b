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
use roster_schema::{
    ChangeResponse, RestoreAction, RestoreNamespaceRequest, RestoreNamespaceResponse, RestoredValue,
};
use roster_wire::raft::{encode_value, encode_values};
use serde_json::json;

use crate::{ApiArgs, client::download, encryption::KeyFileArgs, printable};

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

/// Runs `roster cluster backup`. With `--keep`, old backups are deleted only after the new one has
/// proved good.
pub(super) async fn save(
    BackupArgs {
        file: path,
        keep,
        keys,
        target,
    }: BackupArgs,
) -> anyhow::Result<()> {
    let keys = keys.load()?;
    let Some(keep) = keep else {
        let (bytes, _) = download_backup(&target, &path).await?;
        warn_if_unencrypted(&path, &keys)?;
        return print(format_args!("{bytes} bytes in {}", path.display()));
    };
    create_directory(&path, 0o700)
        .with_context(|| format!("cannot create the directory {}", path.display()))?;
    #[expect(clippy::disallowed_methods, reason = "the name is for people")]
    let name = scheduled_name(SystemTime::now());
    // Only a good backup gets the name that counts towards `keep`.
    let (file, unconfirmed) = (path.join(&name), path.join(name.clone() + UNCONFIRMED));
    ensure!(
        !file.exists(),
        "{} exists already; make at most one backup per second",
        file.display()
    );
    let (bytes, is_current) = download_backup(&target, &unconfirmed).await?;
    if keys.primary_id().is_some() && snapshot_key(&unconfirmed)?.is_none() {
        fs::remove_file(&unconfirmed)?;
        bail!(
            "the node at {} does not encrypt its backups, so this one is deleted",
            target.server
        );
    }
    for leftover in [UNCONFIRMED.to_owned(), format!("{UNCONFIRMED}{UNFINISHED}")] {
        delete(&earlier_backups(&path, &name, &leftover)?)?;
    }
    read_snapshot(&unconfirmed, &keys)
        .context("the backup has not passed its check, so it does not count")?;
    ensure!(
        is_current,
        "{} may be outdated, so it does not count",
        unconfirmed.display()
    );
    durable::move_to(&unconfirmed, &file)?;
    print(format_args!("{bytes} bytes in {}", file.display()))?;
    delete(
        earlier_backups(&path, &name, "")?
            .get(keep.get() - 1..)
            .unwrap_or_default(),
    )?;
    let confirmed = target
        .post::<ChangeResponse>("/cluster/backup/confirm", &json!({}))
        .await;
    confirmed
        .map(drop)
        .context("the backup is good, but the cluster has not recorded its time")
}

/// Downloads a backup to a new file. Returns its bytes, and whether the leader has confirmed that
/// it has all changes.
async fn download_backup(target: &ApiArgs, file: &Path) -> anyhow::Result<(u64, bool)> {
    let mut signals = StopSignals::listen()?;
    tokio::select! {
        downloaded = download(&target.server, "/roster/v1/cluster/backup", &[], file) => downloaded,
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
    files.sort_by(|one, other| other.cmp(one));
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
    let RestoreNamespaceArgs {
        file,
        namespace,
        apply,
        keys,
        target,
    } = args;
    let keys = keys.load()?;
    let (state, _) = read_snapshot(&file, &keys)?;
    warn_if_unencrypted(&file, &keys)?;
    let mut values: Vec<CommittedValue> = state
        .all_values()
        .filter(|value| value.namespace() == Some(&namespace))
        .collect();
    ensure!(
        !values.is_empty(),
        "the backup has nothing of the namespace {namespace}; `roster cluster check-backup` lists \
         its namespaces"
    );
    values.sort_by_key(restore_stage);

    let mut results: Vec<RestoredValue> = Vec::new();
    let mut values = values.into_iter().peekable();
    while values.peek().is_some() {
        let mut some = Vec::new();
        let mut bytes = 0;
        while let Some(value) = values.next_if(|_| bytes < REQUEST_BYTES) {
            bytes += encode_value(&value).len();
            some.push(value);
        }
        let request = RestoreNamespaceRequest {
            namespace: namespace.clone(),
            content: BASE64_STANDARD.encode(encode_values(&some)),
            apply,
        };
        let answer = target
            .post_within(BATCH_TIMEOUT, "/cluster/restore", &request)
            .await;
        let answer: RestoreNamespaceResponse = answer.context(if apply {
            "the restore is not complete, and can be repeated"
        } else {
            "there is no preview"
        })?;
        results.extend(answer.values);
    }
    target.report(
        &json!({"applied": apply, "values": results}),
        &describe(&results, apply),
    )?;
    Ok(if results.iter().any(|one| one.error.is_some()) {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}

/// Formats the result of a restore, or of its preview: a line for each value that differs, and a
/// summary.
fn describe(results: &[RestoredValue], applied: bool) -> String {
    let mut lines = Vec::new();
    for RestoredValue {
        name,
        action,
        error,
    } in results
    {
        lines.push(printable(&match (error, action) {
            (Some(error), _) => format!("FAILED   {name}: {error}"),
            (None, RestoreAction::Create) => format!("create   {name}"),
            (None, RestoreAction::Replace) => format!("replace  {name}"),
            (None, RestoreAction::Keep) => continue,
        }));
    }
    let different = lines.len();
    let failed = results.iter().filter(|one| one.error.is_some()).count();
    let all = results.len();
    lines.push(if applied {
        format!(
            "restored {} of {all} values; {failed} failed, and the others were the same",
            different - failed
        )
    } else {
        format!("{different} of {all} values differ. Nothing was changed; --apply restores them")
    });
    lines.push("Values that are not in the backup stay.".into());
    lines.join("\n")
}
