//! The command `roster backup`.

use std::{
    fmt, fs,
    io::{self, Read},
    num::NonZeroUsize,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, SystemTime},
};

use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use compact_str::ToCompactString;
use roster_cluster::raft::{self, BackupContents};
use roster_model::md5_of;
use roster_platform::{
    durable::{self, UNFINISHED},
    files::create_directory,
    process::StopSignals,
};
use roster_process::terminal::{print, say, warn};
use roster_schema::{NoInput, endpoints};
use roster_store::{encryption::KeyRing, read_snapshot, snapshot_key};
use tokio::time::Instant;

use crate::{
    ApiArgs,
    client::{DownloadedFile, download, is_tls_failure},
    cluster::StoppedNodeArgs,
    encryption::KeyFileArgs,
    failover::RequestEffect,
    failure::CommandError,
    restore::RestoreNamespaceArgs,
};

/// Ends the name of a scheduled backup that has not proved good. Only the newest such file is kept.
const UNCONFIRMED: &str = ".unconfirmed";
/// The length of the hash that stands for the cluster in the name of a scheduled backup.
const CLUSTER_DIGITS: usize = 8;
/// The pause before the first retry of a scheduled backup. With less than a second, two attempts
/// could have the same name.
const FIRST_RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The pause doubles up to this.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(30);

#[derive(Subcommand)]
pub(super) enum BackupCommand {
    /// Save all persistent data of a running cluster to a file.
    #[command(visible_alias = "save")]
    Create(BackupArgs),
    /// Verify a backup file and show what it contains.
    Check {
        /// The backup file.
        file: PathBuf,
        #[command(flatten)]
        keys: KeyFileArgs,
    },
    /// Restore a backup into an empty data directory.
    ///
    /// Run this on one machine only. Then start a node with the directory, and let the other nodes
    /// join it.
    Restore {
        /// The backup file.
        file: PathBuf,
        #[command(flatten)]
        node: StoppedNodeArgs,
    },
    /// Restore one namespace into a running cluster.
    ///
    /// Creates what is missing, except gray releases, and deletes nothing. Exits with 1 if it skips
    /// a value that differs from the backup.
    RestoreNamespace(RestoreNamespaceArgs),
}

#[derive(Args)]
pub(super) struct BackupArgs {
    /// File to create, or the backup directory with --keep.
    file: PathBuf,
    /// For scheduled backups: write a timestamped file, verify it, keep the newest N, and update
    /// roster_backup_last_success_timestamp_seconds.
    #[arg(long, value_name = "N")]
    keep: Option<NonZeroUsize>,
    /// With --keep: accept a directory that only has backups of other clusters, as it does after a
    /// restore. They are never deleted.
    #[arg(long, requires = "keep")]
    new_cluster: bool,
    /// With --keep: how long to retry while the cluster is unreachable or has no leader.
    #[arg(long, requires = "keep", default_value = "5m", value_name = "DURATION")]
    #[arg(value_parser = humantime::parse_duration)]
    timeout: Duration,
    #[command(flatten)]
    keys: KeyFileArgs,
    #[command(flatten)]
    target: ApiArgs,
}

/// Runs a subcommand of `roster backup`.
pub(super) async fn run(command: BackupCommand) -> anyhow::Result<ExitCode> {
    match command {
        BackupCommand::Create(args) => save(args).await?,
        BackupCommand::Check { file, keys } => check(&file, &keys.load()?)?,
        BackupCommand::Restore { file, node } => restore(&file, &node).await?,
        BackupCommand::RestoreNamespace(args) => return args.run().await,
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes a backup into the empty data directory of a stopped node.
async fn restore(file: &Path, node: &StoppedNodeArgs) -> anyhow::Result<()> {
    reject_zip(file)?;
    let keys = node.keys.load()?;
    let address = node.advertise.to_compact_string();
    let restored = raft::restore(file, &node.data, &address, &keys).await?;

    warn_if_unencrypted(file, &keys)?;
    print(format_args!(
        "{restored} entries restored to {}; now start a node with this data directory, and let \
         the other nodes join it with empty ones",
        node.data.display()
    ))
}

/// Runs `roster backup create`.
async fn save(args: BackupArgs) -> anyhow::Result<()> {
    let mut signals = StopSignals::listen()?;
    tokio::select! {
        result = make_backup(&args) => result,
        // An unfinished file is removed.
        () = signals.received() => bail!("interrupted; the backup is not complete"),
    }
}

async fn make_backup(args: &BackupArgs) -> anyhow::Result<()> {
    let keys = args.keys.load()?;
    if let Some(keep) = args.keep {
        return save_scheduled(args, keep, &keys).await;
    }

    let backup = download_backup(&args.target, &args.file).await?;
    warn_if_unencrypted(&args.file, &keys)?;
    report_saved(&args.target, &args.file, &backup)
}

/// Prints the name and the size of a new backup.
fn report_saved(target: &ApiArgs, file: &Path, backup: &DownloadedFile) -> anyhow::Result<()> {
    let json = serde_json::json!({"file": file.to_string_lossy(), "bytes": backup.bytes});
    let text = format!("wrote {} ({} bytes)", file.display(), backup.bytes);
    target.report(&json, &text).map(drop)
}

/// A failure that may pass by itself, as an election or the restart of a node does.
#[derive(Debug)]
struct TransientError(anyhow::Error);

impl TransientError {
    /// A transient failure although each request has succeeded.
    fn new(text: String) -> Self {
        Self(CommandError::unavailable(text).into())
    }
}

impl fmt::Display for TransientError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:#}", self.0)
    }
}

impl std::error::Error for TransientError {}

/// Marks the failure of a request as transient, unless a person must act: on a wrong login, a wrong
/// certificate, or a file that cannot be written.
fn mark_if_transient(error: anyhow::Error) -> anyhow::Error {
    // Like reads, all requests of a backup are safe to repeat.
    if RequestEffect::Read.may_repeat_after(&error)
        && !error.is::<io::Error>()
        && !is_tls_failure(&error)
    {
        TransientError(error).into()
    } else {
        error
    }
}

/// Repeats `attempt` after each [`TransientError`], until `--timeout` has passed since `started`.
async fn with_retries(
    args: &BackupArgs,
    started: Instant,
    attempt: impl AsyncFn() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let mut pause = FIRST_RETRY_PAUSE;
    loop {
        match attempt().await {
            Ok(()) => return Ok(()),
            Err(error) => {
                // The exit code depends on the type of the cause.
                let TransientError(cause) = error.downcast::<TransientError>()?;
                if started.elapsed() >= args.timeout {
                    return Err(cause);
                }
                warn(format_args!("{cause:#}; trying again in {pause:?}"));
            }
        }

        tokio::time::sleep(pause).await;
        pause = MAX_RETRY_PAUSE.min(pause * 2);
        // A node that is cut off from the leader would send an outdated backup again.
        args.target.server.select_next();
    }
}

/// Makes a scheduled backup, and has the cluster record its time. The two steps are retried
/// separately, because each further backup would displace an older one.
async fn save_scheduled(
    args: &BackupArgs,
    keep: NonZeroUsize,
    keys: &KeyRing,
) -> anyhow::Result<()> {
    let started = Instant::now();
    with_retries(args, started, async || {
        add_to_directory(args, keep, keys).await
    })
    .await?;

    with_retries(args, started, async || {
        let confirmed = args.target.call(endpoints::CONFIRM_BACKUP, &NoInput).await;
        confirmed.map(drop).map_err(mark_if_transient)
    })
    .await
    .context("the backup is good, but the cluster has not recorded its time")
}

/// Adds a backup to the directory, and keeps the newest `keep` of this cluster. Old backups are
/// deleted only after the new one has proved good.
async fn add_to_directory(
    args: &BackupArgs,
    keep: NonZeroUsize,
    keys: &KeyRing,
) -> anyhow::Result<()> {
    let BackupArgs {
        target, file: dir, ..
    } = args;
    create_directory(dir, 0o700)
        .with_context(|| format!("cannot create the directory {}", dir.display()))?;
    #[expect(clippy::disallowed_methods, reason = "the name is for people")]
    let time = humantime::format_rfc3339_seconds(SystemTime::now())
        .to_string()
        .replace(':', "");
    let existing = scheduled_backups(dir, "")?;
    ensure!(
        existing.iter().all(|(name, _)| name.time != time),
        "a backup of {time} already exists; make at most one per second"
    );

    let status = target
        .call(endpoints::GET_CLUSTER, &NoInput)
        .await
        .map_err(mark_if_transient)?;
    let raft = status.raft.member;
    let cluster = raft
        .as_ref()
        .map(|member| md5_of(&member.cluster_id)[..CLUSTER_DIGITS].to_owned());
    let name = ScheduledName { time, cluster };
    let file = dir.join(name.to_string());

    // Download under a name that does not count towards `keep`.
    let unconfirmed = dir.join(format!("{name}{UNCONFIRMED}"));
    let backup = download_backup(target, &unconfirmed)
        .await
        .map_err(mark_if_transient)?;
    discard_if_unencrypted(&unconfirmed, keys, target)?;
    delete_leftovers(dir, &name)?;

    // Only a good backup gets its final name.
    let store_ids = read_store_ids(&unconfirmed, keys)
        .context("the backup has not passed its check, so it does not count")?;
    ensure!(
        backup.is_current,
        TransientError::new(format!(
            "{} may be outdated, so it does not count",
            unconfirmed.display()
        ))
    );

    // Behind a load balancer, the status and the backup may have come from different nodes.
    let known = raft.unwrap_or_default().members;
    let is_known = |store_id: String| known.iter().any(|member| member.store_id == store_id);
    ensure!(
        store_ids.into_iter().any(is_known),
        TransientError::new(format!(
            "the cluster of {} is uncertain, so it does not count; ask a healthy member",
            unconfirmed.display()
        ))
    );
    check_directory(&existing, &name, args.new_cluster)
        .with_context(|| format!("{} does not count", unconfirmed.display()))?;

    durable::move_to(&unconfirmed, &file)?;
    report_saved(target, &file, &backup)?;

    // An attempt has no cluster in its name if it began while the node was not a member yet.
    let nameless = ScheduledName {
        time: name.time.clone(),
        cluster: None,
    };
    let mut leftovers = earlier_backups(dir, &nameless, UNCONFIRMED)?;
    leftovers
        .retain(|file| read_store_ids(file, keys).is_ok_and(|ids| ids.into_iter().any(is_known)));
    delete(&leftovers)?;

    delete_oldest(dir, &name, keep)
}

/// Verifies a backup, and returns the store ids of its members, which identify its cluster.
fn read_store_ids(file: &Path, keys: &KeyRing) -> anyhow::Result<Vec<String>> {
    let (_, meta) = read_snapshot(file, keys)?;
    let members = meta.last_membership.nodes();
    Ok(members.map(|(_, member)| member.node.to_string()).collect())
}

/// Fails if the `existing` backups are all of other clusters, unless the operator expects that. A
/// node that has lost its data founds a new cluster, whose backups must not pass for good ones.
fn check_directory(
    existing: &[(ScheduledName, PathBuf)],
    new: &ScheduledName,
    is_new_cluster: bool,
) -> anyhow::Result<()> {
    let (own, others): (Vec<_>, Vec<_>) = existing
        .iter()
        .partition(|(name, _)| name.cluster == new.cluster);
    ensure!(
        is_new_cluster || !own.is_empty() || others.is_empty(),
        "the backups in this directory are of another cluster. If this one has lost its data, \
         restore one of them. After a restore, run this once with --new-cluster"
    );

    if !others.is_empty() {
        say(format_args!(
            "{} backups of other clusters stay until you delete them",
            others.len()
        ));
    }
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
fn delete_leftovers(dir: &Path, name: &ScheduledName) -> anyhow::Result<()> {
    for suffix in [UNCONFIRMED.to_owned(), format!("{UNCONFIRMED}{UNFINISHED}")] {
        delete(&earlier_backups(dir, name, &suffix)?)?;
    }
    Ok(())
}

/// Deletes the oldest good backups, so that `keep` remain, including the new backup `name`.
fn delete_oldest(dir: &Path, name: &ScheduledName, keep: NonZeroUsize) -> anyhow::Result<()> {
    let earlier_to_keep = keep.get() - 1;
    let newest_first = earlier_backups(dir, name, "")?;
    delete(newest_first.get(earlier_to_keep..).unwrap_or_default())
}

/// Downloads a backup to a new file.
async fn download_backup(target: &ApiArgs, file: &Path) -> anyhow::Result<DownloadedFile> {
    download(&target.server, endpoints::DOWNLOAD_BACKUP.path, &[], file).await
}

/// The name of a scheduled backup, such as `roster-2026-12-30T031700Z-5f3a9c01.backup`. It tells
/// the cluster even if the file is damaged, or its key is gone.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ScheduledName {
    time: String,
    /// A hash of the id of the Raft group. `None` if the node that was asked is no member. Its
    /// backup stays unconfirmed.
    cluster: Option<String>,
}

impl ScheduledName {
    fn parse(name: &str) -> Option<Self> {
        const SHAPE: &str = "0000-00-00T000000Z";

        let middle = name.strip_prefix("roster-")?.strip_suffix(".backup")?;
        let (time, rest) = middle.split_at_checked(SHAPE.len())?;
        if time.replace(|character: char| character.is_ascii_digit(), "0") != SHAPE {
            return None;
        }

        let cluster = match rest.strip_prefix('-') {
            Some(hash) if hash.len() == CLUSTER_DIGITS => Some(hash.to_owned()),
            None if rest.is_empty() => None,
            _ => return None,
        };
        Some(Self {
            time: time.to_owned(),
            cluster,
        })
    }
}

impl fmt::Display for ScheduledName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cluster {
            Some(cluster) => write!(out, "roster-{}-{cluster}.backup", self.time),
            None => write!(out, "roster-{}.backup", self.time),
        }
    }
}

/// The files in `dir` that have the name of a scheduled backup, followed by `suffix`. The newest is
/// first.
fn scheduled_backups(dir: &Path, suffix: &str) -> anyhow::Result<Vec<(ScheduledName, PathBuf)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if let Some(name) = entry.file_name().to_string_lossy().strip_suffix(suffix)
            && let Some(name) = ScheduledName::parse(name)
        {
            files.push((name, entry.path()));
        }
    }
    files.sort_unstable_by(|a, b| b.cmp(a));
    Ok(files)
}

/// Like [`scheduled_backups`], but only those of the same cluster before `name`.
fn earlier_backups(dir: &Path, name: &ScheduledName, suffix: &str) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = scheduled_backups(dir, suffix)?;
    files.retain(|(other, _)| other.cluster == name.cluster && other.time < name.time);
    Ok(files.into_iter().map(|(_, path)| path).collect())
}

fn delete(files: &[PathBuf]) -> anyhow::Result<()> {
    files.iter().try_for_each(|file| {
        fs::remove_file(file).with_context(|| format!("cannot delete {}", file.display()))?;
        say(format_args!("deleted {}", file.display()));
        Ok(())
    })
}

/// Warns somebody who has given a key file that no key vouches for this backup.
pub(super) fn warn_if_unencrypted(file: &Path, keys: &KeyRing) -> anyhow::Result<()> {
    if keys.primary_id().is_some() && snapshot_key(file)?.is_none() {
        warn(format_args!(
            "{} is not encrypted, so anybody can read it or may have written it",
            file.display()
        ));
    }
    Ok(())
}

/// Fails if `file` is a zip, whose first byte would pass for the format of another release. A file
/// that cannot be read is left to the caller.
pub(super) fn reject_zip(file: &Path) -> anyhow::Result<()> {
    let mut magic = [0; 2];
    let read = fs::File::open(file).and_then(|mut input| input.read_exact(&mut magic));
    ensure!(
        read.is_err() || magic != *b"PK",
        "{} is a zip, and not a backup; `roster config import` reads exported configs",
        file.display()
    );
    Ok(())
}

/// Verifies a backup by decoding the whole file, as a restore would, and prints what it contains.
fn check(file: &Path, keys: &KeyRing) -> anyhow::Result<()> {
    reject_zip(file)?;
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
