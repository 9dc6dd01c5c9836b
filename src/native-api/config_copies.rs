//! Clones a config, and imports configs from a zip file.

use base64::prelude::{BASE64_STANDARD, Engine};
use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_model::{ChangedBy, ConfigKey, Language};
use roster_ops::configs::{
    archive::{self, ArchiveError, ArchiveLimits, ConfigArchive},
    batch::{BatchSender, ConflictPolicy, ImportReport},
};
use roster_schema::{
    CHANGED, ChangeResponse, CloneRequest, ErrorCode, ImportRequest, ImportResponse, SkippedConfig,
};

use crate::{
    configs::{NO_GRAY, find_current},
    plans::Prepared,
    resolve,
};

/// The sender of an operation on several values, which checks the permission for each of them.
/// `message` is the reason that the history of a config shows.
pub(crate) fn batch_sender(context: &Context, message: &str) -> BatchSender {
    context.batch_sender(ChangedBy {
        message: message.into(),
        ..context.principal.author()
    })
}

fn policy(overwrite: bool) -> ConflictPolicy {
    if overwrite {
        ConflictPolicy::Overwrite
    } else {
        ConflictPolicy::Skip
    }
}

/// `POST /roster/v1/configs/clone`: copies a config. The sender must be allowed to read it, and to
/// write the copy.
pub(crate) async fn clone(
    context: &Context,
    request: CloneRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let key = resolve::source_config(context, &request.config).await?;
    context.api.group.catch_up().await?;
    let source = find_current(&context.api, &key, NO_GRAY)?;

    let namespace = if request.to_namespace.is_empty() {
        &key.namespace
    } else {
        &request.to_namespace
    };
    resolve::namespace(context, namespace).await?;
    let sender = batch_sender(context, &format!("cloned from {key}"));
    // A batch would reject an illegal name with the message of Nacos.
    let data_id = if request.to_data_id.is_empty() {
        &key.id
    } else {
        &request.to_data_id
    };
    ConfigKey::new(namespace, &request.to_group, data_id)?;

    // A batch of one copy. An empty group or `dataId` means that of the source.
    let wanted = vec![(source.serial, request.to_group, request.to_data_id)];
    let copies = context
        .api
        .configs()
        .copies_of(&sender, namespace, wanted)?;
    for copy in &copies {
        resolve::copy(context, &key, &copy.key).await?;
    }
    let policy = policy(request.overwrite);
    let (change, report) = context
        .api
        .configs()
        .prepare_import(&sender, None, copies, policy)
        .await?;
    reject_skipped(&report, policy)?;

    Ok(Prepared::new(change, move |proposals| async move {
        let report = context
            .api
            .configs()
            .apply_import(&sender, proposals, report, policy)
            .await?;
        reject_skipped(&report, policy)?;
        Ok(CHANGED)
    }))
}

/// Fails if a config was left out: because it exists, or because it has changed since its plan.
fn reject_skipped(report: &ImportReport, policy: ConflictPolicy) -> ApiResult<()> {
    let Some(skipped) = report.skipped.first() else {
        return Ok(());
    };
    let code = match policy {
        ConflictPolicy::Overwrite => ErrorCode::ConfigChanged,
        ConflictPolicy::Skip | ConflictPolicy::Abort => ErrorCode::ConfigExists,
    };
    Err(ApiError::conflict(code).with("config", skipped))
}

/// Unpacks the zip file of a request. Returns its configs, as those of the target namespace.
async fn unpack(
    context: &Context,
    sender: &BatchSender,
    request: ImportRequest,
) -> ApiResult<ConfigArchive> {
    let namespace = resolve::namespace(context, &request.namespace).await?;
    sender.require_write_access(&namespace)?;

    // Unpacking takes too long for a worker of the runtime.
    let BatchSender { by, memory, .. } = sender.clone();
    let language = context.language();
    let unpacking = context.api.work_on_configs(&context.principal, move || {
        let zip = BASE64_STANDARD
            .decode(request.content)
            .map_err(bad_request)?;
        archive::read(&zip, &namespace, &by, ArchiveLimits::UPLOAD, &memory).map_err(|error| {
            match error {
                ArchiveError::Budget(error) => error.into(),
                ArchiveError::File(name, why) => invalid_file(name, why, language),
                error => bad_request(error),
            }
        })
    });
    let archive = unpacking.await??;

    archive.check_complete().map_err(bad_request)?;
    if archive.configs.is_empty() {
        return Err(bad_request(
            "the zip has no configs; it needs files GROUP/dataId that its index names",
        ));
    }
    resolve::import(context, &archive.configs[0].key).await?;
    Ok(archive)
}

/// `POST /roster/v1/configs/import`: publishes the configs of a zip file, after checking all of
/// them.
pub(crate) async fn import(
    context: &Context,
    request: ImportRequest,
) -> ApiResult<Prepared<'_, ImportResponse>> {
    let mut sender = batch_sender(context, "imported");
    sender.by.changeset_id = request.changeset_id;
    let policy = policy(request.overwrite);
    let archive = unpack(context, &sender, request).await?;
    let ignored = archive.describe_unrecognized();
    let (mut change, report) = context
        .api
        .configs()
        .prepare_import(&sender, None, archive.configs, policy)
        .await?;
    change.ignored = ignored;

    Ok(Prepared::new(change, move |proposals| async move {
        let report = context
            .api
            .configs()
            .apply_import(&sender, proposals, report, policy)
            .await?;
        if policy == ConflictPolicy::Overwrite {
            reject_skipped(&report, policy)?;
        }

        let skipped = report.skipped.into_iter().map(|key| SkippedConfig {
            group: key.group,
            data_id: key.id,
        });
        Ok(ImportResponse {
            imported: report.imported,
            skipped: skipped.collect(),
            request_id: sender.writer.request_id(),
        })
    }))
}

/// The error for a file of a zip. If its name is at fault, the message describes the rule instead
/// of naming a parameter of Nacos.
fn invalid_file(name: String, mut why: String, language: Language) -> ApiError {
    if let Some((group, id)) = name.split_once('/')
        && let Err(error) = ConfigKey::new("", group, id)
        && error.to_string() == why
    {
        why = ApiError::from(error).body(language).message;
    }
    bad_request(ArchiveError::File(name, why))
}
