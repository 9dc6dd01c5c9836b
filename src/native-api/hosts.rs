//! `/roster/v1/hosts/maintenance`: begins and ends the maintenance of a host. Also the list of all
//! that is disabled or in maintenance.

use roster_api::http::{ApiError, ApiResult, context::Context};
use roster_model::{MaintenanceOperation, Millis, ParamError, Proposal, limits};
use roster_ops::{disabled::DisabledQuery, plan::Change};
use roster_schema::{
    DisabledList, DisabledListParams, DrainResponse, HostDrainRequest, HostMaintenance, HostParams,
    endpoints,
};

use crate::{
    drain::{Extent, check_wait, describe},
    not_blank,
    plans::{Prepared, propose_all},
    resolve,
};

/// Long enough that a host does not return in the middle of a working day.
const DEFAULT_DURATION: Millis = 24 * 3_600_000;

/// `POST /roster/v1/hosts/maintenance`: hides all instances that a host has in a namespace or in
/// all, now and later, and waits until no client uses them or the timeout ends.
pub(crate) async fn drain(
    context: &Context,
    request: HostDrainRequest,
) -> ApiResult<Prepared<'_, DrainResponse>> {
    let Context { api, principal, .. } = context;
    let namespaces = match request.namespace.as_str() {
        "*" => resolve::namespaces_at(context, &request.ip, None).await?,
        _ => [request.namespace.clone()].into(),
    };
    let mut hosts = Vec::new();
    for namespace in &namespaces {
        hosts.push(resolve::host(context, namespace, &request.ip).await?);
    }

    let reason = check_reason(&request.reason)?;
    let duration = request.duration_millis.unwrap_or(DEFAULT_DURATION);
    if !(1..=limits::MAINTENANCE_MILLIS).contains(&duration) {
        let longest = limits::MAINTENANCE_MILLIS;
        return Err(ApiError::out_of_range("durationMillis", 1, longest));
    }
    let wait = check_wait(request.timeout_millis, request.grace_millis)?;

    let mut change = Change::default();
    let mut begun = Vec::new();
    let mut described = None;
    for host in hosts {
        // A host without instances is usually a mistake, unless its maintenance is being extended.
        let is_new = api.drains().maintenance(&host)?.is_none();
        if is_new && !request.allow_empty {
            resolve::require_instances_on(context, &host).await?;
        }
        if is_new && namespaces.len() == 1 {
            let end = endpoints::ENABLE_HOST.request(&HostParams {
                namespace: host.namespace.as_str().into(),
                ip: host.ip.as_str().into(),
            });
            change.undo = Some(end.into());
        }

        let maintenance =
            api.drains()
                .new_maintenance(&host, principal.requester(), reason, duration)?;
        described.get_or_insert_with(|| HostMaintenance::from(&maintenance));
        change
            .host_instances
            .extend(api.drains().instances_on(&host)?);
        begun.push((host, maintenance.at));
        let begin = MaintenanceOperation::Begin(Box::new(maintenance));
        change.proposals.push(Proposal::Maintenance(begin));
    }

    let extent = Extent::of(&request.namespace);
    let ip = request.ip;
    Ok(Prepared::new(change, move |proposals| async move {
        propose_all(context, proposals).await?;
        let report = api
            .drains()
            .wait_for_host(&begun, wait, context.writer())
            .await?;
        Ok(DrainResponse {
            maintenance: described,
            ..describe(context, report, &ip, None, extent).await?
        })
    }))
}

/// The trimmed reason for a maintenance. Fails if it is blank, too long, or not one line of text.
fn check_reason(reason: &str) -> ApiResult<&str> {
    let reason = not_blank("reason", reason)?.trim();
    if reason.chars().count() > limits::MAINTENANCE_REASON {
        return Err(ParamError::Length("reason", limits::MAINTENANCE_REASON).into());
    }
    if reason.contains(char::is_control) {
        return Err(ParamError::Characters("reason").into());
    }
    Ok(reason)
}

/// `DELETE /roster/v1/hosts/maintenance?namespace=&ip=`: ends the maintenance of a host, and
/// returns it. Instances that are also disabled or drained stay out of the lists.
pub(crate) async fn enable(
    context: &Context,
    params: HostParams,
) -> ApiResult<Prepared<'_, HostMaintenance>> {
    let host = resolve::host(context, &params.namespace, &params.ip).await?;
    let maintenance = resolve::maintenance(context, &host).await?;

    let host_instances = context.api.drains().instances_on(&host)?;
    let end = MaintenanceOperation::End(maintenance.host.clone());
    let change = Change {
        proposals: vec![Proposal::Maintenance(end)],
        host_instances,
        ..Change::default()
    };
    let ended = HostMaintenance::from(&*maintenance);
    Ok(Prepared::proposing(context, change, ended))
}

/// `GET /roster/v1/instances/disabled?namespace=&ip=`: the hosts in maintenance, and the instances
/// that callers do not get.
pub(crate) async fn list_disabled(
    context: &Context,
    params: DisabledListParams,
) -> ApiResult<DisabledList> {
    let wanted = params.namespace.non_empty().unwrap_or("*");
    let namespace = resolve::namespace_or_all(context, wanted).await?;
    let query = DisabledQuery {
        principal: context.principal.clone(),
        namespace,
        ip: params.ip.non_empty().map(Into::into),
    };
    Ok(context.api.list_disabled(query).await?)
}
