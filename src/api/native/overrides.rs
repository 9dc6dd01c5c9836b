//! `POST /roster/v1/instances/override`: sets the weight or the metadata of an instance, or enables
//! or disables it.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_engine::registry::address;
use roster_model::{
    Address, Amended, AmendedMetadata, Amendment, Instance, Metadata, MetadataOperation, Proposal,
};
use roster_schema::{ErrorCode, OverridableValues, OverrideRequest, OverrideResponse};

use crate::{
    http::{ApiError, ApiResult, bad_request, context::Context},
    native::{naming::check_weight, probes},
};

/// Decides whether an override stays, is set to `wanted`, or is removed. In an undo, `restored` is
/// the value that the client publishes. Returning to it removes the override, so that later values
/// of the client count again.
fn amended<T: Copy + PartialEq>(wanted: Option<T>, restored: Option<T>) -> Amended<T> {
    match wanted {
        None => Amended::Unchanged,
        wanted if wanted == restored => Amended::Unset,
        Some(wanted) => Amended::Set(wanted),
    }
}

/// The metadata that an override needs so that an instance shows `wanted`: the entries that differ
/// from the `published` ones. Fails if `wanted` lacks a published key, because an override can only
/// add and replace.
fn overriding_metadata(
    wanted: BTreeMap<CompactString, CompactString>,
    published: &Metadata,
) -> ApiResult<Metadata> {
    if let Some((key, _)) = published.iter().find(|(key, _)| !wanted.contains_key(*key)) {
        return Err(ApiError::conflict(ErrorCode::MetadataPublished).with("key", key));
    }
    Ok(wanted
        .into_iter()
        .filter(|(key, value)| published.get(key) != Some(value))
        .collect())
}

fn values(instance: &Instance) -> OverridableValues {
    OverridableValues {
        weight: instance.weight,
        enabled: instance.enabled,
        metadata: instance.metadata.to_map(),
    }
}

/// `POST /roster/v1/instances/override`: overrides the weight, `enabled` or the metadata of an
/// existing instance through Raft, and answers with the values before and after. With `undo`, a
/// value that the client itself publishes removes the override, and a request without values
/// removes the overrides of the weight and of `enabled`.
pub(crate) async fn change(
    context: &Context,
    asked: OverrideRequest,
) -> ApiResult<OverrideResponse> {
    let OverrideRequest {
        service,
        ip,
        port,
        cluster,
        weight,
        enabled,
        metadata,
        undo,
    } = asked;
    let service = context.service(&service)?;
    let is_reset = weight.is_none() && enabled.is_none() && metadata.is_none();
    if is_reset && !undo {
        return Err(bad_request("set weight, enabled or metadata"));
    }
    weight.map_or(Ok(()), check_weight)?;
    let at = match context.api.addresses_at(&service, &ip, port)?.as_slice() {
        [(only, _)] if cluster.is_empty() => only.clone(),
        _ => Address {
            ip,
            port,
            cluster: probes::cluster_name(&cluster)?,
        },
    };
    let view = || Ok::<_, ApiError>(context.api.service(&service)?.map(|(_, view)| view));
    let missing = || {
        ApiError::not_found(ErrorCode::InstanceNotFound)
            .with("address", at.host_port())
            .with("cluster", &at.cluster)
    };
    let before = view()?.ok_or_else(missing)?;
    let (_, shown) = before.instance(&at).ok_or_else(missing)?;
    let published = before
        .publisher_at(&at)
        .and_then(|one| one.instances().iter().rfind(|one| address(one) == at));
    let restored = published.filter(|_| undo);
    let mut amendment = Amendment {
        weight: amended(weight, restored.map(|one| one.weight)),
        // Only an explicit value ends a drain.
        enabled: amended(
            enabled,
            restored
                .filter(|_| before.drained(&at).is_none())
                .map(|one| one.enabled),
        ),
        ..Amendment::default()
    };
    if let Some(wanted) = metadata {
        let metadata = overriding_metadata(wanted, &published.ok_or_else(missing)?.metadata)?;
        metadata.check_length(context.api.connections.settings().metadata)?;
        amendment.metadata = AmendedMetadata::Replace(metadata);
    }
    if is_reset {
        amendment.weight = Amended::Unset;
        amendment.enabled = Amended::Unset;
    }
    let amendments = vec![(at.clone(), amendment)];
    let operation = |service| {
        Proposal::Metadata(MetadataOperation::Override {
            service,
            amendments,
        })
    };
    context.propose(service.clone().map(operation)).await?;
    let after = view()?
        .and_then(|view| view.instance(&at))
        .map(|(_, instance)| values(&instance));
    Ok(OverrideResponse {
        before: values(&shown),
        after,
    })
}
