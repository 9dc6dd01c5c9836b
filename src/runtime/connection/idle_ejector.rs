//! Expels idle connections: sends them a client detection request, and closes those that stay
//! silent (Nacos `NacosRuntimeConnectionEjector`).
//!
//! Only a connection's own responses count. Nacos may close a connection although its client
//! responded.

use roster_model::{Millis, Tick};

/// When silent clients get a detection request, and when they are disconnected.
#[derive(Clone, Copy, Debug)]
pub struct Liveness {
    /// Interval between checks.
    pub scan: Millis,
    /// A client gets a detection request after this long without a message from it.
    pub idle: Millis,
    /// A client that then sends nothing within this time is disconnected.
    pub detection_timeout: Millis,
    /// A provider is suspected after this long without a message from it. `None` for never.
    pub provider_suspect_timeout: Option<Millis>,
}

/// What to do with a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IdleAction {
    /// Nothing: the client was active recently.
    Alive,
    /// Send a detection request.
    Detect,
    /// Wait for the response to a detection request. Check again at this tick.
    Wait(Tick),
    /// Close the connection: the client did not respond to the detection request.
    Close,
}

/// Decides whether to leave a connection alone, send it a detection request, wait for the answer,
/// or close it. Its client last sent something at `last_active`, and last got a detection request
/// at `detection_sent_at`. Any message since that request counts as the answer.
pub(super) fn idle_action(
    now: Tick,
    last_active: Tick,
    detection_sent_at: Option<Tick>,
    times: &Liveness,
) -> IdleAction {
    match detection_sent_at.filter(|sent_at| last_active < *sent_at) {
        Some(sent_at) if now >= sent_at + times.detection_timeout => IdleAction::Close,
        Some(sent_at) => IdleAction::Wait(sent_at + times.detection_timeout),
        None if now.since(last_active) >= times.idle => IdleAction::Detect,
        None => IdleAction::Alive,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMES: Liveness = Liveness {
        scan: 3_000,
        idle: 20_000,
        detection_timeout: 5_000,
        provider_suspect_timeout: None,
    };

    #[test]
    fn a_silent_client_is_probed_and_then_closed() {
        assert_eq!(
            idle_action(Tick(19_999), Tick(0), None, &TIMES),
            IdleAction::Alive
        );
        assert_eq!(
            idle_action(Tick(20_000), Tick(0), None, &TIMES),
            IdleAction::Detect
        );
        assert_eq!(
            idle_action(Tick(24_999), Tick(0), Some(Tick(20_000)), &TIMES),
            IdleAction::Wait(Tick(25_000))
        );
        assert_eq!(
            idle_action(Tick(25_000), Tick(0), Some(Tick(20_000)), &TIMES),
            IdleAction::Close
        );
    }

    #[test]
    fn any_sign_of_life_after_the_probe_counts() {
        assert_eq!(
            idle_action(Tick(60_000), Tick(55_000), Some(Tick(20_000)), &TIMES),
            IdleAction::Alive
        );
        assert_eq!(
            idle_action(Tick(25_000), Tick(20_000), Some(Tick(20_000)), &TIMES),
            IdleAction::Alive,
            "answered in the same ms"
        );
        assert_eq!(
            idle_action(Tick(45_000), Tick(21_000), Some(Tick(20_000)), &TIMES),
            IdleAction::Detect,
            "silent again"
        );
    }
}
