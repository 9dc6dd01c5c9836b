//! Waits that poll, each with an end.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::{Instant, sleep};

use crate::promise::Timing;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Repeats `attempt` until it succeeds. Returns its last error once `limit` is over.
pub(crate) async fn retry<T, F: Future<Output = Result<T>>>(
    limit: Duration,
    attempt: impl Fn() -> F,
) -> Result<T> {
    retry_with(Timing::Judged, limit, attempt).await
}

/// Like [`retry`], but `timing` stretches the limit and the pauses between the attempts.
pub(crate) async fn retry_with<T, F: Future<Output = Result<T>>>(
    timing: Timing,
    limit: Duration,
    attempt: impl Fn() -> F,
) -> Result<T> {
    let until = Instant::now() + timing.timeout(limit);
    loop {
        match attempt().await {
            Err(_) if Instant::now() < until => {}
            result => return result,
        }
        sleep(timing.pause(POLL_INTERVAL)).await;
    }
}

/// Waits for a condition, and returns whether it became true within `limit`.
pub(crate) async fn wait_until(limit: Duration, condition: &dyn Fn() -> bool) -> bool {
    let attempt = || async {
        ensure!(condition());
        Ok(())
    };
    retry(limit, attempt).await.is_ok()
}
