//! Clones a config, and imports configs from a zip file.

use base64::prelude::{BASE64_STANDARD, Engine};
use compact_str::CompactString;
use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_model::ChangedBy;
use roster_ops::configs::{
    archive::{self, ArchiveLimits, ConfigArchive},
    batch::{BatchSender, ConflictPolicy},
};
use roster_schema::{
    CHANGED, ChangeResponse, CloneRequest, ErrorCode, ImportPreview, ImportRequest, ImportResponse,
    SkippedConfig,
};

use crate::{
    configs::{NO_GRAY, find_current},
    resolve,
};

/// The sender of an operation on several values, which checks the permission for each of them.
/// `message` is the reason that the history of a config shows.
pub(crate) fn batch_sender(context: &Context, message: &str) -> BatchSender {
    let by = ChangedBy {
        message: message.into(),
        ..context.principal.author()
    };
    BatchSender {
        principal: context.defer_authorization(),
        agent: context.agent().into(),
        by,
    }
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
pub(crate) async fn clone(context: &Context, request: CloneRequest) -> ApiResult<ChangeResponse> {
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
    // A batch of one copy. An empty group or `dataId` means that of the source.
    let copies = vec![(source.serial, request.to_group, request.to_data_id)];
    let report = context
        .api
        .clone_configs(&sender, namespace, copies, policy(request.overwrite))
        .await?;

    // Without `overwrite`, the copy is skipped if its target already exists.
    match report.skipped.first() {
        Some(existing) => Err(ApiError::conflict(ErrorCode::ConfigExists).with("config", existing)),
        None => Ok(CHANGED),
    }
}

/// Unpacks the zip file of a request. Returns the validated namespace, and the configs with their
/// names in it.
async fn unpack(
    context: &Context,
    sender: &BatchSender,
    request: ImportRequest,
) -> ApiResult<(CompactString, ConfigArchive)> {
    let namespace = resolve::namespace(context, &request.namespace).await?;

    // Unpacking takes too long for a worker of the runtime.
    let target_namespace = namespace.clone();
    let author = sender.by.clone();
    let unpacking = context.api.work_on_configs(&sender.principal, move || {
        let zip = BASE64_STANDARD
            .decode(request.content)
            .map_err(bad_request)?;
        archive::read(&zip, &target_namespace, &author, ArchiveLimits::UPLOAD).map_err(bad_request)
    });
    let archive = unpacking.await??;

    if archive.configs.is_empty() {
        return Err(bad_request(
            "the zip has no configs; it needs files GROUP/dataId that its index names",
        ));
    }
    Ok((namespace, archive))
}

/// `POST /roster/v1/configs/import/preview`: what an import would do with each config. Changes
/// nothing.
pub(crate) async fn preview_import(
    context: &Context,
    request: ImportRequest,
) -> ApiResult<ImportPreview> {
    let sender = batch_sender(context, "");
    let overwrite = request.overwrite;
    let (namespace, archive) = unpack(context, &sender, request).await?;
    let configs =
        context
            .api
            .preview_import(&sender.principal, &namespace, &archive.configs, overwrite)?;
    Ok(ImportPreview {
        configs,
        ignored: archive.unrecognized,
    })
}

/// `POST /roster/v1/configs/import`: publishes the configs of a zip file, after checking all of
/// them.
pub(crate) async fn import(context: &Context, request: ImportRequest) -> ApiResult<ImportResponse> {
    let sender = batch_sender(context, "imported");
    let policy = policy(request.overwrite);
    let (namespace, archive) = unpack(context, &sender, request).await?;
    let report = context
        .api
        .import_configs(&sender, &namespace, archive.configs, policy)
        .await?;
    let skipped = report.skipped.into_iter().map(|key| SkippedConfig {
        group: key.group,
        data_id: key.id,
    });
    Ok(ImportResponse {
        imported: report.imported,
        skipped: skipped.collect(),
    })
}
