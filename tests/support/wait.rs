//! Waiting for a condition, however slow the machine is.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// How long anything may take that has no other limit. Only a failing test waits that long, so it
/// suits a machine that is 25 times slower than usual.
pub const DEADLINE: Duration = Duration::from_secs(120);
/// The longest pause between two checks of a condition.
pub const POLL_PAUSE: Duration = Duration::from_millis(20);
/// The pause after the first checks. Many conditions come true within milliseconds.
const FIRST_PAUSE: Duration = Duration::from_millis(2);

/// Waits until `find` returns something. `what` names the condition if that fails.
pub async fn until<T>(what: &str, within: Duration, mut find: impl AsyncFnMut() -> Option<T>) -> T {
    let began = Instant::now();
    loop {
        if let Some(found) = find().await {
            return found;
        }

        let waited = began.elapsed();
        assert!(waited < within, "not within {within:?}: {what}");
        sleep((waited / 8).clamp(FIRST_PAUSE, POLL_PAUSE)).await;
    }
}

/// Waits until a condition holds, for at most [`DEADLINE`].
pub async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    until(what, DEADLINE, async || holds().await.then_some(())).await;
}
