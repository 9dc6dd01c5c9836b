//! `POST /roster/v1/instances/drain`: drains an instance, or puts it back into the lists.

use std::time::Duration;

use compact_str::CompactString;
use futures_util::FutureExt;
use roster_model::{Millis, Proposal};
use roster_ops::{
    drain::DrainTarget,
    origins::{StatusDepth, frozen_notice},
};
use roster_wire::proto::operator::Waiting;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::http::{ApiResult, bad_request, context::Context, json_response};

/// The longest time that a caller can ask a drain to take.
pub(super) const LONGEST: Duration = MAX_TIMEOUT.saturating_add(MAX_GRACE);
const MAX_TIMEOUT: Duration = Duration::from_secs(600);
const MAX_GRACE: Duration = Duration::from_secs(60);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);
const DEFAULT_GRACE: Duration = Duration::from_millis(200);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct DrainBody {
    ip: CompactString,
    port: u16,
    /// In seconds.
    timeout: Option<u64>,
    grace_millis: Option<Millis>,
    #[serde(default)]
    undo: bool,
}

/// Takes an instance out of all lists, and waits until no client uses it or the timeout ends. The response names the
/// clients that still may. With `undo` it puts the instance back.
pub(crate) async fn drain(context: &Context) -> ApiResult {
    let DrainBody { ip, port, timeout, grace_millis, undo } = context.body()?;
    let target = DrainTarget { service: context.service()?, ip: &ip, port };
    let timeout = timeout.map_or(DEFAULT_TIMEOUT, Duration::from_secs);
    let grace = grace_millis.map_or(DEFAULT_GRACE, Duration::from_millis);
    if timeout > MAX_TIMEOUT {
        return Err(bad_request(format!("timeout must be at most {} seconds", MAX_TIMEOUT.as_secs())));
    }
    if grace > MAX_GRACE {
        return Err(bad_request(format!("the grace period must be at most {} seconds", MAX_GRACE.as_secs())));
    }
    // A drain may take minutes, so each proposal needs the permission of its own moment.
    let propose = |proposal: Proposal| async move { context.propose(context.authorize(proposal)?).await }.boxed();
    if undo {
        let instances = context.api.undrain(&target, &propose).await?;
        return Ok(json_response(&json!({"drained": false, "instances": instances})));
    }
    let report = context.api.drain(&target, timeout, grace, &propose).await?;
    let frozen =
        context.api.origin_statuses(StatusDepth::Progress).await.into_iter().find_map(|origin| origin.frozen_until);
    let waiting = report.waiting.iter().map(|(node, Waiting { client, agent, app, millis })| {
        json!({"node": node, "client": client, "agent": agent, "app": app, "millis": millis})
    });
    Ok(json_response(&json!({
        "drained": report.drained,
        "instances": report.instances,
        "millis": report.elapsed.as_millis() as u64,
        "waiting": waiting.collect::<Value>(),
        "waitingCount": report.waiting_count,
        "readersMillis": report.readers_millis,
        "silentNodes": report.silent_nodes,
        "unseenOrigins": context.api.bridges.origins().into_iter().map(|origin| origin.name).collect::<Vec<_>>(),
        "warning": frozen.map(|until| frozen_notice(context.language(), until)),
        "downNodes": report.down_nodes,
    })))
}
