//! The commands `roster cluster check-backup` and `roster cluster restore-namespace`.

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{Context, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use roster_cluster::raft::{BackupContents, store::read_snapshot};
use roster_model::{CommittedValue, limits::BATCH_TIMEOUT};
use roster_ops::restore::restore_stage;
use roster_process::terminal::print;
use roster_schema::{RestoreAction, RestoreNamespaceRequest, RestoreNamespaceResponse, RestoredValue};
use roster_wire::raft::encode;
use serde_json::json;

use crate::{ApiArgs, printable};

/// A request gets no further value once it has so many bytes.
const REQUEST_BYTES: usize = 256 * 1024;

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
    target: ApiArgs,
}

/// Verifies a backup by decoding the whole file, as a restore would, and prints what it contains.
pub(super) fn check(file: &Path) -> anyhow::Result<()> {
    let (state, meta) = read_snapshot(file)?;
    let last = meta.last_log_id.map_or(0, |last| last.index);
    print(format_args!(
        "{} is intact: all changes up to log entry {last}, cluster version {}",
        file.display(),
        state.version()
    ))?;
    print(format_args!("{}", BackupContents::of(&state)))
}

/// Sends the values of one namespace from a backup to a running cluster, in batches. Without `--apply` the node only
/// reports what would change. The exit code is a failure if any value has failed.
pub(super) async fn restore_namespace(args: RestoreNamespaceArgs) -> anyhow::Result<ExitCode> {
    let RestoreNamespaceArgs { file, namespace, apply, target } = args;
    let (state, _) = read_snapshot(&file)?;
    let mut values: Vec<CommittedValue> =
        state.all_values().filter(|value| value.namespace() == Some(&namespace)).collect();
    ensure!(
        !values.is_empty(),
        "the backup has nothing of the namespace {namespace}; `roster cluster check-backup` lists its namespaces"
    );
    values.sort_by_key(restore_stage);

    let mut results: Vec<RestoredValue> = Vec::new();
    let mut values = values.into_iter().peekable();
    while values.peek().is_some() {
        let mut some = Vec::new();
        let mut bytes = 0;
        while let Some(value) = values.next_if(|_| bytes < REQUEST_BYTES) {
            bytes += encode(&value).len();
            some.push(value);
        }
        let request = RestoreNamespaceRequest {
            namespace: namespace.clone(),
            content: BASE64_STANDARD.encode(encode(&some)),
            apply,
        };
        let answer = target.post_within(BATCH_TIMEOUT, "/cluster/restore", &request).await;
        let answer: RestoreNamespaceResponse = answer.context(if apply {
            "the restore is not complete, and can be repeated"
        } else {
            "there is no preview"
        })?;
        results.extend(answer.values);
    }
    target.report(&json!({"applied": apply, "values": results}), &describe(&results, apply))?;
    Ok(if results.iter().any(|one| one.error.is_some()) { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// Formats the result of a restore, or of its preview: a line for each value that differs, and a summary.
fn describe(results: &[RestoredValue], applied: bool) -> String {
    let mut lines = Vec::new();
    for RestoredValue { name, action, error } in results {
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
        format!("restored {} of {all} values; {failed} failed, and the others were the same", different - failed)
    } else {
        format!("{different} of {all} values differ. Nothing was changed; --apply restores them")
    });
    lines.push("Values that are not in the backup stay.".into());
    lines.join("\n")
}
