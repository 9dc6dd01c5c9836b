//! `POST /roster/v1/instances/drain`: drains an instance, or puts it back into the lists.

use std::time::Duration;

use futures_util::FutureExt;
use roster_api::http::{ApiError, ApiResult, bad_request, context::Context};
use roster_auth::Authorized;
use roster_model::{Proposal, ServiceKey};
use roster_ops::{
    drain::{DrainReport, DrainTarget},
    origins::{StatusDepth, frozen_notice},
    plan::Change,
};
use roster_schema::{
    DrainProgress, DrainRequest, DrainResponse, ErrorCode, WaitingClient, endpoints,
};

use crate::{plans::Prepared, resolve};

/// The longest time that a caller can ask a drain to take.
pub(crate) const LONGEST: Duration = MAX_TIMEOUT.saturating_add(MAX_GRACE);
const MAX_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_GRACE: Duration = Duration::from_secs(60);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const DEFAULT_GRACE: Duration = Duration::from_millis(200);

/// Takes an instance out of all lists, and waits until no client uses it or the timeout ends. The
/// response names the clients that still may. With `undo` it puts the instance back.
pub(crate) async fn drain(
    context: &Context,
    request: DrainRequest,
) -> ApiResult<Prepared<'_, DrainResponse>> {
    let service = if request.undo {
        let service =
            resolve::instance(context, &request.service, &request.ip, request.port).await?;
        check_not_disabled(context, &service, &request)?;
        service
    } else {
        resolve::recent_instance(context, &request.service, &request.ip, request.port).await?
    };
    let target = DrainTarget {
        service,
        ip: request.ip.clone(),
        port: request.port,
    };
    let timeout = request.timeout.map_or(DEFAULT_TIMEOUT, Duration::from_secs);
    let grace = request
        .grace_millis
        .map_or(DEFAULT_GRACE, Duration::from_millis);
    check_durations(timeout, grace)?;

    let proposals = context.api.drain_proposals(&target, request.undo)?;
    if request.undo {
        let response = DrainResponse {
            drained: false,
            instances: proposals.len(),
            progress: None,
        };
        return Ok(Prepared::proposing(context, proposals, response));
    }

    let undo = DrainRequest {
        undo: true,
        ..request
    };
    let change = Change {
        proposals,
        undo: Some(endpoints::DRAIN_INSTANCE.request(&undo).into()),
        ..Change::default()
    };
    // A drain makes its proposals itself, because it repeats them if the instance registers again.
    Ok(Prepared::new(change, move |_| {
        drain_and_wait(context, target, timeout, grace)
    }))
}

async fn drain_and_wait(
    context: &Context,
    target: DrainTarget,
    timeout: Duration,
    grace: Duration,
) -> ApiResult<DrainResponse> {
    // A drain may take minutes, so the permission is checked again for each proposal.
    let propose = |proposal: Proposal| {
        async move { context.propose(context.authorize(proposal)?).await }.boxed()
    };

    let report = context.api.drain(&target, timeout, grace, &propose).await?;
    Ok(DrainResponse {
        drained: report.drained,
        instances: report.instances,
        progress: Some(describe_progress(context, report).await),
    })
}

/// Fails if an instance is disabled instead of drained, so that an undo would not bring it back.
fn check_not_disabled(
    context: &Context,
    service: &Authorized<ServiceKey>,
    request: &DrainRequest,
) -> ApiResult<()> {
    let Some((_, view)) = context.api.service(service)? else {
        return Ok(());
    };
    for (address, _) in context
        .api
        .addresses_at(service, &request.ip, request.port)?
    {
        let is_enabled = view
            .instance(&address)
            .is_none_or(|(_, instance)| instance.enabled);
        if !is_enabled && !view.is_drained(&address) {
            return Err(ApiError::conflict(ErrorCode::Conflict)
                .because("the instance is disabled, and not drained; enable it instead"));
        }
    }
    Ok(())
}

/// Fails if the timeout or the grace period of a drain is too long.
fn check_durations(timeout: Duration, grace: Duration) -> ApiResult<()> {
    if timeout > MAX_TIMEOUT {
        return Err(bad_request(format!(
            "timeout must be at most {} seconds",
            MAX_TIMEOUT.as_secs()
        )));
    }
    if grace > MAX_GRACE {
        return Err(bad_request(format!(
            "the grace period must be at most {} seconds",
            MAX_GRACE.as_secs()
        )));
    }
    Ok(())
}

/// Says who may still use a drained instance, in this cluster and in other registries.
async fn describe_progress(context: &Context, report: DrainReport) -> DrainProgress {
    // During a migration, Nacos keeps outdated ("frozen") copies of our instances for a while after
    // one of its nodes has ended. The operator gets a warning about that.
    let statuses = context.api.origin_statuses(StatusDepth::Progress).await;
    let frozen_until = statuses.iter().find_map(|status| status.frozen_until);

    // Other registries may list the instance too, and this cluster cannot see their subscribers.
    let origins = context.api.bridges.origins();

    let mut waiting = Vec::new();
    for (node, entry) in report.waiting {
        waiting.push(WaitingClient {
            node,
            client: entry.client,
            agent: entry.agent,
            app: entry.app,
            millis: entry.millis,
            ignores_empty_list: entry.ignores_empty_list,
        });
    }

    DrainProgress {
        millis: report.elapsed.as_millis() as u64,
        waiting,
        waiting_count: report.waiting_count,
        readers_millis: report.readers_millis,
        silent_nodes: report.silent_nodes,
        down_nodes: report.down_nodes,
        unseen_origins: origins.into_iter().map(|origin| origin.name).collect(),
        warning: frozen_until.map(|until| frozen_notice(context.language(), until)),
    }
}
