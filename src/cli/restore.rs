//! The command `roster backup restore-namespace`.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::{bail, ensure};
use base64::prelude::{BASE64_STANDARD, Engine};
use clap::Args;
use roster_model::{CommittedKey, CommittedValue, SuggestedCommand, limits::BATCH_TIMEOUT};
use roster_ops::{names::nearest, restore::restore_stage};
use roster_schema::{
    EndpointRequest, NoInput, RestoreAction, RestoreNamespaceRequest, RestoredValue, ValueKind,
    endpoints::{LIST_NAMESPACES, RESTORE_NAMESPACE},
};
use roster_store::{encryption::KeyRing, read_snapshot};
use roster_wire::raft::{encode_value, encode_values};
use serde_json::json;

use crate::{
    ApiArgs,
    backup::{reject_zip, warn_if_unencrypted},
    config::{
        archive::is_created,
        revert::{new_changeset_id, revert_hint},
    },
    encryption::KeyFileArgs,
    failover::RequestEffect,
    plan::PlanArgs,
    printable, success_if,
};

/// A request gets no further value once it has so many bytes.
const REQUEST_BYTES: usize = 256 * 1024;

#[derive(Args)]
pub(super) struct RestoreNamespaceArgs {
    /// The backup file.
    file: PathBuf,
    /// Namespace ID.
    namespace: String,
    /// Restore only these configs or services, each as NAME, GROUP/NAME, config/GROUP/NAME or
    /// service/GROUP/NAME [default: all]
    names: Vec<String>,
    /// Also replace values that have changed since the backup.
    #[arg(long)]
    overwrite: bool,
    #[command(flatten)]
    keys: KeyFileArgs,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    target: ApiArgs,
}

impl RestoreNamespaceArgs {
    /// Sends the values of one namespace from a backup to a running cluster, in batches. The exit
    /// code is a failure if any value was skipped or has failed.
    pub(super) async fn run(&self) -> anyhow::Result<ExitCode> {
        let mut values = read_namespace(&self.file, &self.keys.load()?, &self.namespace)?;
        if !self.names.is_empty() {
            // A deleted namespace comes back with what is restored into it.
            let namespaces = self
                .target
                .call(LIST_NAMESPACES, &NoInput)
                .await?
                .namespaces;
            if is_created(&namespaces, &self.namespace) {
                values.retain(|value| !matches!(value, CommittedValue::Namespace(_)));
            }
            select(&mut values, &self.names)?;
        }

        let changeset_id = new_changeset_id()?;
        let requests = self.requests(values, changeset_id);
        let Some(requests) = self.plan.review(&self.target, requests).await? else {
            return Ok(ExitCode::SUCCESS);
        };

        let mut results = Vec::new();
        for request in requests {
            let effect = RequestEffect::LongChange;
            let call = self
                .target
                .call_encoded(effect, BATCH_TIMEOUT, RESTORE_NAMESPACE, request);
            let response = call.await.map_err(|error| {
                // The failed request may have restored configs too.
                let hint = revert_hint(&self.namespace, changeset_id);
                error.context(format!(
                    "the restore is not complete, and can be repeated ({hint})"
                ))
            })?;
            results.extend(response.values);
        }

        let mut lines = describe(&results);
        lines.extend(self.revert_hints(&results, changeset_id));
        let json = json!({"values": results, "changesetId": changeset_id});
        self.target.report(&json, &lines.join("\n"))?;
        Ok(success_if(results.iter().all(|value| {
            value.error.is_none() && value.action != RestoreAction::Skip
        })))
    }

    fn requests(&self, values: Vec<CommittedValue>, changeset_id: u64) -> Vec<EndpointRequest> {
        let mut requests = Vec::new();
        let mut unsent = values.into_iter();
        while let Some(batch) = next_batch(&mut unsent) {
            requests.push(RESTORE_NAMESPACE.request(&RestoreNamespaceRequest {
                namespace: self.namespace.clone(),
                content: BASE64_STANDARD.encode(encode_values(&batch)),
                overwrite: self.overwrite,
                changeset_id: Some(changeset_id),
                apply: true,
            }));
        }
        requests
    }

    /// Says how to take back what was written. Only configs have a history to revert from.
    fn revert_hints(&self, results: &[RestoredValue], changeset_id: u64) -> Vec<String> {
        let (configs, others): (Vec<_>, Vec<_>) = results
            .iter()
            .filter(|value| is_written(value))
            .partition(|value| value.kind == ValueKind::Config);

        let mut hints = Vec::new();
        if !configs.is_empty() {
            hints.push(revert_hint(&self.namespace, changeset_id));
        }
        if !others.is_empty() {
            let audit = SuggestedCommand::new("audit")
                .option("--operation", "restoreNamespace")
                .option("-n", &self.namespace);
            hints.push(format!(
                "only configs can be reverted; the audit log has the previous state of the other \
                 values: {audit}"
            ));
        }
        hints
    }
}

/// The id of the namespace in a backup whose id or display name is closest to `typed`.
fn nearest_namespace(values: impl Iterator<Item = CommittedValue>, typed: &str) -> Option<String> {
    let mut ids = BTreeMap::new();
    for value in values {
        if let CommittedValue::Namespace(namespace) = &value {
            ids.insert(namespace.name.to_string(), namespace.id.to_string());
        }
        if let Some(id) = value.namespace() {
            ids.insert(id.to_owned(), id.to_owned());
        }
    }
    ids.get(nearest(typed, ids.keys())?).cloned()
}

/// Reads the values of a namespace from a backup, in the order in which they can be restored.
fn read_namespace(
    file: &Path,
    keys: &KeyRing,
    namespace: &str,
) -> anyhow::Result<Vec<CommittedValue>> {
    reject_zip(file)?;
    let (state, _) = read_snapshot(file, keys)?;
    warn_if_unencrypted(file, keys)?;

    let mut values: Vec<CommittedValue> = state
        .all_values()
        .filter(|value| value.namespace() == Some(namespace))
        .collect();
    if values.is_empty()
        && let Some(meant) = nearest_namespace(state.all_values(), namespace)
    {
        bail!("the backup has nothing of the namespace {namespace}. Did you mean {meant}?");
    }
    ensure!(
        !values.is_empty(),
        "the backup has nothing of the namespace {namespace}; `roster backup check` lists \
         its namespaces"
    );

    // The stored kind of a service is older than its instances, which decide it.
    for value in &mut values {
        if let CommittedValue::Service {
            service, ephemeral, ..
        } = value
        {
            *ephemeral &= !state.has_persistent_instances(service);
        }
    }

    values.sort_by_key(restore_stage);
    Ok(values)
}

/// The names of the config or the service that a value belongs to, from the shortest to the unique
/// one: `NAME`, `GROUP/NAME` and `KIND/GROUP/NAME`.
fn owner_names(value: &CommittedValue) -> Option<[String; 3]> {
    let key = value.key();
    let (kind, group, name) = match &key {
        CommittedKey::Config(config, _) => ("config", &config.group, &config.id),
        key => {
            let service = key.service()?;
            ("service", &service.group, &service.name)
        }
    };
    Some([
        name.to_string(),
        format!("{group}/{name}"),
        format!("{kind}/{group}/{name}"),
    ])
}

/// Drops the values of all configs and services but those with these `names`. Fails unless each
/// name matches exactly one config or service of the backup.
fn select(values: &mut Vec<CommittedValue>, names: &[String]) -> anyhow::Result<()> {
    let mut owners = BTreeMap::<String, BTreeSet<String>>::new();
    for [name, in_group, unique] in values.iter().filter_map(owner_names) {
        for spelling in [name, in_group, unique.clone()] {
            owners.entry(spelling).or_default().insert(unique.clone());
        }
    }

    let mut selected = BTreeSet::new();
    for name in names {
        let Some(matches) = owners.get(name) else {
            let problem = format!("the backup has no config or service {name} in this namespace");
            match nearest(name, owners.keys()) {
                Some(meant) => bail!("{problem}. Did you mean {}?", printable(meant)),
                None => bail!(problem),
            }
        };
        if matches.len() > 1 {
            let choices: Vec<_> = matches.iter().map(|unique| printable(unique)).collect();
            bail!("{name} is ambiguous. Use one of {}", choices.join(", "));
        }
        selected.extend(matches);
    }

    values.retain(|value| owner_names(value).is_none_or(|[.., unique]| selected.contains(&unique)));
    Ok(())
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

fn is_written(value: &RestoredValue) -> bool {
    value.error.is_none() && matches!(value.action, RestoreAction::Create | RestoreAction::Replace)
}

/// Formats the result of a restore: a line for each value that differs, and a summary.
fn describe(results: &[RestoredValue]) -> Vec<String> {
    let mut lines = Vec::new();
    let mut failed = 0;
    let mut skipped = 0;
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
            RestoreAction::Skip => {
                skipped += 1;
                let reason = result.skip_message.as_deref().unwrap_or_default();
                lines.push(format!("skip     {name}: {}", printable(reason)));
            }
            RestoreAction::Keep => {}
        }
    }

    let restored = results.iter().filter(|value| is_written(value)).count();
    let total = results.len();
    lines.push(format!(
        "restored {restored} of {total} values; {skipped} skipped, {failed} failed, and the others \
         were the same"
    ));
    lines
}
