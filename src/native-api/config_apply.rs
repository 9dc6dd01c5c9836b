//! Declarative changes of many configs in one request, for `roster config apply`.

use std::collections::BTreeSet;

use compact_str::CompactString;
use roster_api::http::{ApiResult, bad_request, context::Context};
use roster_model::{ConfigKey, ConfigOperation, Proposal, RegistryError, WriteMode};
use roster_ops::configs::batch::bytes_in_batch;
use roster_schema::{ApplyRequest, CHANGED, ChangeResponse, ConfigReference, PublishRequest};

use crate::{
    config_copies::batch_sender,
    configs::{new_version, precondition},
    plans::Prepared,
    resolve,
};

/// `POST /roster/v1/configs/apply`: removes and publishes configs, and records their contents as
/// applied. A conflict or an invalid config changes nothing. The request is not atomic: a
/// concurrent change or a failure of Raft can interrupt it.
pub(crate) async fn apply(
    context: &Context,
    request: ApplyRequest,
) -> ApiResult<Prepared<'_, ChangeResponse>> {
    let sender = batch_sender(context, &request.message);
    let namespace = resolve::namespace(context, &request.namespace).await?;
    sender.require_write_access(&namespace)?;
    context.api.group.catch_up().await?;

    let reference = |group: CompactString, data_id: CompactString| ConfigReference {
        namespace: namespace.clone(),
        group,
        data_id,
    };
    let mut keys = BTreeSet::new();
    let mut check_distinct = |key: &ConfigKey| {
        if keys.insert(key.clone()) {
            return Ok(());
        }
        Err(bad_request(format!("the request names {key} twice")))
    };

    let mut operations = Vec::new();
    for removal in request.remove {
        // If the config is gone already, its removal still forgets what was applied to it.
        let names = reference(removal.group, removal.data_id);
        let key = resolve::authorize_config(context, &names).await?;
        check_distinct(&key)?;

        let operation = ConfigOperation::remove(key.into_inner(), "", sender.by.clone());
        operations.push(operation.expecting(precondition(removal.expected_md5)));
    }
    for declared in request.publish {
        let draft = PublishRequest {
            config: reference(declared.group, declared.data_id),
            content: declared.content,
            format: declared.format,
            description: declared.description,
            app: declared.app,
            skip_check: request.skip_check,
            message: request.message.clone(),
            ..PublishRequest::default()
        };
        let key = resolve::new_config(context, &draft.config).await?;
        check_distinct(&key)?;

        let config = new_version(context, &key, draft).await?;
        context.memory.add(bytes_in_batch(&config))?;
        let operation = ConfigOperation::publish(config);
        operations.push(operation.expecting(precondition(declared.expected_md5)));
    }

    let mode = if request.force_conflicts {
        WriteMode::ForcedApply
    } else {
        WriteMode::Apply
    };
    let proposals: Vec<_> = operations
        .into_iter()
        .map(|operation| Proposal::Config(operation.with_mode(mode)))
        .collect();

    Ok(Prepared::new(proposals, move |proposals| async move {
        let mut planner = context.api.planner(&context.principal)?;
        let checking = context.api.check_write(&context.principal, move || {
            planner.check(&proposals)?;
            Ok::<_, RegistryError>(proposals)
        });
        sender.apply_without_conflicts(checking.await??).await?;
        Ok(CHANGED)
    }))
}
