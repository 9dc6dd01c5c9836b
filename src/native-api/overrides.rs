//! `POST /roster/v1/instances/override`: sets the weight or the metadata of an instance, or enables
//! or disables it.

use std::collections::BTreeMap;

use compact_str::CompactString;
use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_engine::registry::{ServiceView, address};
use roster_model::{
    Address, Amended, AmendedMetadata, Amendment, Instance, Metadata, MetadataOperation, Proposal,
    ServiceKey,
};
use roster_ops::plan::Change;
use roster_schema::{
    ErrorCode, OverridableValues, OverrideRequest, OverrideResponse, PlanStep, endpoints,
};

use crate::{
    drain::check_not_in_maintenance,
    naming::check_weight,
    plans::{Prepared, propose_all},
    resolve,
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

/// The values that clients see of the instance at `target`. `None` if there is no such instance.
fn values_at(view: &ServiceView, target: &Address) -> Option<OverridableValues> {
    let (_, instance) = view.instance(target)?;
    Some(OverridableValues {
        weight: instance.weight,
        enabled: instance.enabled,
        metadata: instance.metadata.to_map(),
    })
}

/// `POST /roster/v1/instances/override`: overrides the weight, `enabled` or the metadata of an
/// existing instance through Raft, and answers with the values before and after. With `undo`, a
/// value that the client itself publishes removes the override, and a request without values
/// removes the overrides of the weight and of `enabled`.
pub(crate) async fn change(
    context: &Context,
    request: OverrideRequest,
) -> ApiResult<Prepared<'_, OverrideResponse>> {
    let service = resolve::instance(context, &request.service, &request.ip, request.port).await?;
    if sets_nothing(&request) && !request.undo {
        return Err(bad_request("set weight, enabled or metadata"));
    }
    if let Some(weight) = request.weight {
        check_weight(weight)?;
    }

    let target = resolve::address_in_cluster(
        context,
        &service,
        (&request.ip, request.port),
        &request.cluster,
    )?;
    let Some((_, view)) = context.api.service(&service)? else {
        return Err(resolve::instance_not_found(
            &service,
            &target.ip,
            target.port,
        ));
    };
    let Some(before) = values_at(&view, &target) else {
        return Err(resolve::instance_not_found(
            &service,
            &target.ip,
            target.port,
        ));
    };

    if request.enabled == Some(true) && !request.undo {
        check_not_in_maintenance(&view, &target)?;
    }

    // Enabling an instance ends its drain, which no override brings back.
    let ends_drain = view.is_drained(&target) && request.enabled.is_some();
    // A maintenance hides whether the instance is enabled, so an undo could not restore that.
    let may_change_enabled = request.enabled.is_some() || sets_nothing(&request);
    let is_hidden = may_change_enabled && view.maintenance_at(&target).is_some();
    let undo = (!ends_drain && !is_hidden).then(|| undo_of(&request, &before));

    let amendment = build_amendment(context, &service, &view, &target, request)?;
    let amendments = vec![(target.clone(), amendment)];
    let operation = MetadataOperation::Override {
        service: ServiceKey::clone(&service),
        amendments,
    };
    let change = Change {
        proposals: vec![Proposal::Metadata(operation)],
        undo,
        ..Change::default()
    };

    Ok(Prepared::new(change, move |proposals| async move {
        propose_all(context, proposals).await?;
        let after = context
            .api
            .service(&service)?
            .and_then(|(_, view)| values_at(&view, &target));
        Ok(OverrideResponse {
            old_values: before,
            new_values: after,
        })
    }))
}

/// The request that sets the values which `request` changes back to `before`.
fn undo_of(request: &OverrideRequest, before: &OverridableValues) -> PlanStep {
    let is_reset = sets_nothing(request);
    let undo = OverrideRequest {
        weight: (is_reset || request.weight.is_some()).then_some(before.weight),
        enabled: (is_reset || request.enabled.is_some()).then_some(before.enabled),
        metadata: request.metadata.as_ref().map(|_| before.metadata.clone()),
        undo: true,
        ..request.clone()
    };
    endpoints::OVERRIDE_INSTANCE.request(&undo).into()
}

fn sets_nothing(request: &OverrideRequest) -> bool {
    request.weight.is_none() && request.enabled.is_none() && request.metadata.is_none()
}

/// The instance at `target` as its client publishes it, without overrides.
fn published_instance<'a>(view: &'a ServiceView, target: &'a Address) -> Option<&'a Instance> {
    let instances = view.publisher_at(target)?.instances();
    instances
        .iter()
        .rfind(|instance| address(instance) == *target)
}

/// Decides which overrides of the instance at `target` a request sets, and which it removes.
fn build_amendment(
    context: &Context,
    service: &ServiceKey,
    view: &ServiceView,
    target: &Address,
    request: OverrideRequest,
) -> ApiResult<Amendment> {
    let mut amendment = Amendment::default();
    // An undo without values removes the overrides of both the weight and the enabled flag.
    if sets_nothing(&request) {
        amendment.weight = Amended::Unset;
        amendment.enabled = Amended::Unset;
        return Ok(amendment);
    }

    // An undo sends the values from before the change. If such a value is what the application
    // has published, `amended` removes the override instead of setting it to that value.
    let published = published_instance(view, target);
    let mut weight_that_unsets = None;
    let mut enabled_that_unsets = None;
    if request.undo
        && let Some(published) = published
    {
        weight_that_unsets = Some(published.weight);
        // Removing the override would not end a drain, so a drained instance gets `enabled` set.
        if view.drained(target).is_none() {
            enabled_that_unsets = Some(published.enabled);
        }
    }
    amendment.weight = amended(request.weight, weight_that_unsets);
    amendment.enabled = amended(request.enabled, enabled_that_unsets);

    if let Some(wanted) = request.metadata {
        let published = published
            .ok_or_else(|| resolve::instance_not_found(service, &target.ip, target.port))?;
        let metadata = overriding_metadata(wanted, &published.metadata)?;
        metadata.check_length(context.api.connections.settings().metadata)?;
        amendment.metadata = AmendedMetadata::Replace(metadata);
    }
    Ok(amendment)
}
