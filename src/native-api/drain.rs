//! `POST /roster/v1/instances/drain` and `drain-all`: drain the instances at an address, of one
//! service or of all, or put them back into the lists.

use std::time::Duration;

use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_auth::Authorized;
use roster_engine::registry::ServiceView;
use roster_model::{Address, Millis, ServiceKey};
use roster_ops::{
    drain::{DrainReport, DrainScope, DrainTarget, DrainWait},
    origins::{StatusDepth, frozen_notice},
    plan::Change,
};
use roster_schema::{
    DrainAllRequest, DrainProgress, DrainRequest, DrainResponse, EndpointRequest, ErrorCode,
    ServiceName, WaitingClient, endpoints,
};

use crate::{plans::Prepared, resolve};

/// The longest time that a caller can ask a drain to take.
pub(crate) const LONGEST: Duration = MAX_TIMEOUT.saturating_add(MAX_GRACE);
const MAX_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_GRACE: Duration = Duration::from_secs(60);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
/// The most services that a response names as not drained.
const MAX_OTHER_SERVICES: usize = 100;

/// What must receive no more traffic for a drain to succeed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    /// The service or the namespace that the request names. Namespaces may have overlapping
    /// networks, so the same address in another one may be another machine.
    Named,
    /// The address in all namespaces, because the sender is about to stop what runs there.
    Everywhere,
}

impl Extent {
    pub(crate) fn of(namespace: &str) -> Self {
        match namespace.trim() {
            "" | "*" => Self::Everywhere,
            _ => Self::Named,
        }
    }
}

/// Takes an instance out of all lists, and waits until no client uses it or the timeout ends. The
/// response names the clients that still may. With `undo` it puts the instance back.
pub(crate) async fn drain(
    context: &Context,
    request: DrainRequest,
) -> ApiResult<Prepared<'_, DrainResponse>> {
    let service = if request.undo {
        resolve::instance(context, &request.service, &request.ip, request.port).await?
    } else {
        resolve::recent_instance(context, &request.service, &request.ip, request.port).await?
    };
    let target = DrainTarget {
        scope: DrainScope::Service(service),
        ip: request.ip.clone(),
        port: request.port,
    };
    let wait = check_wait(request.timeout_millis, request.grace_millis)?;

    if request.undo {
        return prepare_undo(context, &target);
    }
    let undo = endpoints::DRAIN_INSTANCE.request(&DrainRequest {
        undo: true,
        ..request
    });
    prepare(context, target, wait, undo, Extent::Named)
}

/// Like [`drain`], for all services of a namespace that have an instance at the address. It drains
/// none of them unless the sender may drain all.
pub(crate) async fn drain_all(
    context: &Context,
    request: DrainAllRequest,
) -> ApiResult<Prepared<'_, DrainResponse>> {
    let principal = Box::new(context.principal.clone());
    let scope = if request.namespace == "*" {
        resolve::namespaces_at(context, &request.ip, Some(request.port)).await?;
        DrainScope::AllNamespaces(principal)
    } else {
        let host = resolve::address(context, &request).await?;
        DrainScope::Namespace(host.namespace, principal)
    };
    let extent = Extent::of(&request.namespace);
    let target = DrainTarget {
        scope,
        ip: request.ip.clone(),
        port: request.port,
    };
    let wait = check_wait(request.timeout_millis, request.grace_millis)?;

    if request.undo {
        return prepare_undo(context, &target);
    }
    let undo = endpoints::DRAIN_ALL_INSTANCES.request(&DrainAllRequest {
        undo: true,
        ..request
    });
    prepare(context, target, wait, undo, extent)
}

/// The change that drains a target, and that the request `undo` takes back.
fn prepare(
    context: &Context,
    target: DrainTarget,
    wait: DrainWait,
    undo: EndpointRequest,
    extent: Extent,
) -> ApiResult<Prepared<'_, DrainResponse>> {
    let change = Change {
        proposals: context.api.drains().proposals(&target, false)?,
        undo: Some(undo.into()),
        ..Change::default()
    };

    // A drain makes its proposals itself, because it repeats them if an instance registers again.
    Ok(Prepared::new(change, move |_| async move {
        let report = context
            .api
            .drains()
            .drain(&target, wait, context.writer())
            .await?;
        describe(context, report, &target.ip, Some(target.port), extent).await
    }))
}

/// The change that puts the drained instances of a target back into the lists.
fn prepare_undo<'a>(
    context: &'a Context,
    target: &DrainTarget,
) -> ApiResult<Prepared<'a, DrainResponse>> {
    for service in context.api.drains().services_to_drain(target)? {
        // This tells a plan not to show a rejection about a service that the sender may not read.
        let service = context.authorize(service.into_inner())?;
        check_undo_is_effective(context, &service, target)?;
    }

    let proposals = context.api.drains().proposals(target, true)?;
    let response = DrainResponse {
        instance_count: proposals.len(),
        ..DrainResponse::default()
    };
    Ok(Prepared::proposing(context, proposals, response))
}

/// Fails if an instance is in maintenance, or disabled instead of drained, so that an undo would
/// not bring it back.
fn check_undo_is_effective(
    context: &Context,
    service: &Authorized<ServiceKey>,
    target: &DrainTarget,
) -> ApiResult<()> {
    let Some((_, view)) = context.api.service(service)? else {
        return Ok(());
    };
    for (address, _) in context
        .api
        .drains()
        .addresses_at(service, &target.ip, target.port)?
    {
        check_not_in_maintenance(&view, &address)?;

        let is_enabled = view
            .instance(&address)
            .is_none_or(|(_, instance)| instance.enabled);
        if !is_enabled && !view.is_drained(&address) {
            return Err(ApiError::conflict(ErrorCode::Conflict).because(format!(
                "the instance of {} is disabled, and not drained; enable it instead",
                service.name
            )));
        }
    }
    Ok(())
}

/// Fails if the host of an instance is in maintenance. Nothing else can then put the instance back
/// into the lists.
pub(crate) fn check_not_in_maintenance(view: &ServiceView, address: &Address) -> ApiResult<()> {
    let Some(mark) = view.maintenance_at(address) else {
        return Ok(());
    };
    let host = &mark.maintenance.host;
    Err(ApiError::conflict(ErrorCode::HostInMaintenance)
        .with("ip", &host.ip)
        .with("namespace", &host.namespace))
}

/// How long a drain waits. Fails if its timeout or its grace period is too long.
pub(crate) fn check_wait(
    timeout_millis: Option<Millis>,
    grace_millis: Option<Millis>,
) -> ApiResult<DrainWait> {
    let timeout = timeout_millis.map_or(DEFAULT_TIMEOUT, Duration::from_millis);
    if timeout > MAX_TIMEOUT {
        return Err(bad_request(format!(
            "the timeout must be at most {} seconds",
            MAX_TIMEOUT.as_secs()
        )));
    }

    let grace = grace_millis.map(Duration::from_millis);
    if grace.is_some_and(|grace| grace > MAX_GRACE) {
        return Err(bad_request(format!(
            "the grace period must be at most {} seconds",
            MAX_GRACE.as_secs()
        )));
    }
    Ok(DrainWait { timeout, grace })
}

/// The response to the drain of an address, or without `port` of a host. It names the other
/// services there, because the program or the host must not be stopped while these get calls.
pub(crate) async fn describe(
    context: &Context,
    report: DrainReport,
    ip: &str,
    port: Option<u16>,
    extent: Extent,
) -> ApiResult<DrainResponse> {
    let mut other_services = Vec::new();
    for service in context
        .api
        .drains()
        .services_in_use(&context.principal, ip, port)?
    {
        if other_services.len() < MAX_OTHER_SERVICES
            && report.services.binary_search(&*service).is_err()
        {
            other_services.push(ServiceName::from(&*service));
        }
    }

    let in_use_elsewhere = report.drained
        && extent == Extent::Everywhere
        && context.api.drains().is_in_use(ip, port)?;

    let drains = context.api.drains();
    let registered_in_nacos = drains.is_available_in_nacos(&report.services, ip, port)?;

    let services = report.services.iter().map(ServiceName::from).collect();
    Ok(DrainResponse {
        drained: report.drained && !in_use_elsewhere && !registered_in_nacos,
        registered_in_nacos,
        in_use_elsewhere,
        instance_count: report.instances,
        services,
        other_services,
        maintenance: None,
        progress: Some(describe_progress(context, report).await),
    })
}

/// Says who may still use a drained instance, in this cluster and in other registries.
async fn describe_progress(context: &Context, report: DrainReport) -> DrainProgress {
    // During a migration, Nacos keeps outdated ("frozen") copies of our instances for a while after
    // one of its nodes has ended. The operator gets a warning about that.
    let statuses = context.api.origin_statuses(StatusDepth::Progress).await;
    let frozen_until = statuses.iter().find_map(|status| status.freeze_ends_at);

    // Other registries may list the instance too, and this cluster cannot see their subscribers.
    let origins = context.api.bridges.origins();

    let mut waiting = Vec::new();
    for (node, entry) in report.waiting {
        waiting.push(WaitingClient {
            node,
            client: entry.client,
            agent: entry.agent,
            app: entry.app,
            lag_millis: entry.millis,
            ignores_empty_list: entry.ignores_empty_list,
        });
    }

    DrainProgress {
        elapsed_millis: report.elapsed.as_millis() as u64,
        grace_millis: report.grace.as_millis() as u64,
        unconfirmed_service: report.unconfirmed_service.as_ref().map(ServiceName::from),
        waiting,
        waiting_count: report.waiting_count,
        cache_remaining_millis: report.readers_millis,
        unresponsive_nodes: report.unresponsive_nodes,
        down_nodes: report.down_nodes,
        unseen_origins: origins.into_iter().map(|origin| origin.name).collect(),
        warning: frozen_until.map(|until| frozen_notice(context.language(), until)),
    }
}
