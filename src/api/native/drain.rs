//! `POST /roster/v1/instances/drain`: drains an instance, or puts it back into the lists.

use std::time::Duration;

use futures_util::FutureExt;
use roster_model::Proposal;
use roster_ops::{
    drain::DrainTarget,
    origins::{StatusDepth, frozen_notice},
};
use roster_schema::{DrainProgress, DrainRequest, DrainResponse, WaitingClient};
use roster_wire::proto::operator::Waiting;

use crate::http::{ApiResult, bad_request, context::Context};

/// The longest time that a caller can ask a drain to take.
pub(super) const LONGEST: Duration = MAX_TIMEOUT.saturating_add(MAX_GRACE);
const MAX_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_GRACE: Duration = Duration::from_secs(60);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const DEFAULT_GRACE: Duration = Duration::from_millis(200);

/// Takes an instance out of all lists, and waits until no client uses it or the timeout ends. The
/// response names the clients that still may. With `undo` it puts the instance back.
pub(crate) async fn drain(context: &Context, asked: DrainRequest) -> ApiResult<DrainResponse> {
    let DrainRequest {
        service,
        ip,
        port,
        timeout,
        grace_millis,
        undo,
    } = asked;
    let target = DrainTarget {
        service: context.service(&service)?,
        ip: &ip,
        port,
    };
    let timeout = timeout.map_or(DEFAULT_TIMEOUT, Duration::from_secs);
    let grace = grace_millis.map_or(DEFAULT_GRACE, Duration::from_millis);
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
    // A drain may take minutes, so each proposal needs the permission of its own moment.
    let propose = |proposal: Proposal| {
        async move { context.propose(context.authorize(proposal)?).await }.boxed()
    };
    if undo {
        let instances = context.api.undrain(&target, &propose).await?;
        return Ok(DrainResponse {
            drained: false,
            instances,
            progress: None,
        });
    }
    let report = context.api.drain(&target, timeout, grace, &propose).await?;
    let frozen = context
        .api
        .origin_statuses(StatusDepth::Progress)
        .await
        .into_iter()
        .find_map(|origin| origin.frozen_until);
    let waiting = |(
        node,
        Waiting {
            client,
            agent,
            app,
            millis,
        },
    )| WaitingClient {
        node,
        client,
        agent,
        app,
        millis,
    };
    let progress = DrainProgress {
        millis: report.elapsed.as_millis() as u64,
        waiting: report.waiting.into_iter().map(waiting).collect(),
        waiting_count: report.waiting_count,
        readers_millis: report.readers_millis,
        silent_nodes: report.silent_nodes,
        down_nodes: report.down_nodes,
        unseen_origins: context
            .api
            .bridges
            .origins()
            .into_iter()
            .map(|origin| origin.name)
            .collect(),
        warning: frozen.map(|until| frozen_notice(context.language(), until)),
    };
    Ok(DrainResponse {
        drained: report.drained,
        instances: report.instances,
        progress: Some(progress),
    })
}
