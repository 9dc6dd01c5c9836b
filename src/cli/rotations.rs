//! The commands that follow the rotation of a password: `roster user rotations`, `extend-rotation`
//! and `finish-rotation`.

use std::{process::ExitCode, time::Duration};

use humantime::format_duration;
use roster_process::terminal::say;
use roster_schema::{ExtendRotationRequest, FinishRotationParams, NoInput, endpoints};

use crate::{
    ApiArgs, millis, moment, plan::PlanArgs, printable, row, table, warn_of_missing_nodes,
};

/// Prints each old password with the clients that still use it.
pub(super) async fn list(target: &ApiArgs) -> anyhow::Result<ExitCode> {
    let list = target.call(endpoints::LIST_ROTATIONS, &NoInput).await?;
    if list.rotations.is_empty() {
        return target.report(&list, "no user has an old password");
    }

    let mut table = table(&[
        "USER",
        "OLD PASSWORD ENDS",
        "STILL USED BY",
        "APPLICATION",
        "SDK",
        "CONNECTIONS",
        "INSTANCES",
        "LAST SEEN",
    ]);
    for rotation in &list.rotations {
        let end = moment(rotation.expires_at);
        if rotation.clients.is_empty() {
            table.add_row(row(&[&rotation.user, &end, &"no client was seen"]));
        }
        for client in &rotation.clients {
            // Nodes do not know which instances a client over HTTP keeps alive.
            let instances = match client.connections {
                0 => "unknown".to_owned(),
                _ => client.instance_count.to_string(),
            };
            table.add_row(row(&[
                &rotation.user,
                &end,
                &client.address,
                &client.app,
                &client.agent,
                &client.connections,
                &instances,
                &moment(client.last_seen_at),
            ]));
        }
    }

    warn_of_missing_nodes(&list.unresponsive_nodes, &list.down_nodes);
    if list.truncated {
        say(format_args!("There are more clients than are listed."));
    }
    target.report(&list, &table.to_string())
}

/// Lets the old passwords of a user end after `keep_old` from now.
pub(super) async fn extend(
    name: &str,
    keep_old: Duration,
    plan: &PlanArgs,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let request = ExtendRotationRequest {
        user: name.into(),
        keep_old_millis: millis(keep_old),
    };
    let call = plan.call(target, endpoints::EXTEND_ROTATION, &request);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };

    let time = format_duration(keep_old);
    let done = format!("the old password of {name} ends in {time}");
    target.report(&answer, &printable(&done))
}

/// Revokes a user's old passwords.
pub(super) async fn finish(
    name: &str,
    plan: &PlanArgs,
    target: &ApiArgs,
) -> anyhow::Result<ExitCode> {
    let params = FinishRotationParams { user: name.into() };
    let call = plan.call(target, endpoints::FINISH_ROTATION, &params);
    let Some(answer) = call.await? else {
        return Ok(ExitCode::SUCCESS);
    };

    let done = format!("the old password of {name} has ended");
    target.report(&answer, &printable(&done))
}
