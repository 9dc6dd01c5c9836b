//! Tells systemd when the node is ready, what it waits for, and that it does not hang.

use std::{sync::Arc, time::Duration};

use roster_platform::systemd::{self, Notification};
use roster_runtime::Runtime;
use roster_wire::peer::MemberState;
use tokio::{sync::watch, time::sleep};

use crate::server::{parts::NodeParts, reload::ReloadState};

/// Interval between two checks of the health of the node.
const STATUS_INTERVAL: Duration = Duration::from_millis(500);
/// Pause after a failure to report readiness, so that the warnings do not flood the log.
const RETRY_PAUSE: Duration = Duration::from_secs(15);

/// Sends a notification if systemd expects any. Returns whether it was sent.
pub(super) async fn notify(notification: Notification) -> bool {
    if !systemd::expects_notifications() {
        return false;
    }

    match tokio::task::spawn_blocking(move || notification.send()).await {
        Ok(Ok(())) => true,
        Ok(Err(error)) => {
            tracing::warn!(%error, "cannot notify systemd");
            false
        }
        // tokio shuts down.
        Err(_) => false,
    }
}

/// Sets the text that `systemctl status` shows.
pub(super) async fn set_status(text: &str) {
    notify(Notification::Status(text.to_owned())).await;
}

/// Keeps the status text current, and completes the start of the unit when the readiness probe
/// first passes. Returns at once without systemd, and otherwise never.
pub(super) async fn report_status(parts: &NodeParts, reload: watch::Receiver<ReloadState>) {
    if !systemd::expects_notifications() {
        return;
    }

    let mut shown = String::new();
    let mut has_started = false;
    loop {
        let is_ready = parts.ops.is_ready_for_clients();
        let readiness = if is_ready { "ready" } else { "not ready" };
        let status = format!("{readiness}: {}", describe(parts, &reload.borrow()));
        if status != shown {
            set_status(&status).await;
            shown = status;
        }

        // The unit has no start timeout, so a notification that was not sent must be repeated.
        if is_ready && !has_started {
            has_started = notify(Notification::Ready).await;
            if !has_started {
                sleep(RETRY_PAUSE).await;
            }
        }
        sleep(STATUS_INTERVAL).await;
    }
}

/// The health of the node, whom it misses, and which settings are not in effect.
fn describe(parts: &NodeParts, reload: &ReloadState) -> String {
    let mut facts = vec![parts.ops.own_health().to_string()];

    let cluster = parts.runtime.cluster();
    let missing: Vec<&str> = cluster
        .peers
        .iter()
        .filter(|peer| peer.incarnation.is_none() || peer.state != MemberState::Up)
        .map(|peer| peer.listed_address.as_str())
        .collect();
    if !missing.is_empty() {
        facts.push(format!("waiting for {}", missing.join(", ")));
    } else if !parts.authorizer.is_ready() {
        facts.push("waiting for the first admin".to_owned());
    }

    match reload {
        ReloadState::Current => {}
        ReloadState::NeedsRestart(names) => facts.push(format!("restart needed for {names}")),
        ReloadState::Failed => facts.push("the last reload failed".to_owned()),
    }
    facts.join("; ")
}

/// Tells systemd regularly that the engine is live. Stays silent while the dispatcher hangs, so
/// that the watchdog of systemd fires. Returns at once unless the unit has `WatchdogSec`.
pub(super) async fn notify_watchdog(runtime: Arc<Runtime>) {
    let Some(timeout) = systemd::watchdog_timeout() else {
        return;
    };
    loop {
        if runtime.is_live() {
            notify(Notification::Watchdog).await;
        }
        sleep(timeout / 4).await;
    }
}
