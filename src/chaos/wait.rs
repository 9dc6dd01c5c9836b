//! Waits that poll, each with an end.

use std::time::Duration;

use anyhow::{Result, ensure};
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Repeats `attempt` until it succeeds. Returns its last error once `limit` is over.
pub(crate) async fn retry<T, F: Future<Output = Result<T>>>(
    limit: Duration,
    attempt: impl Fn() -> F,
) -> Result<T> {
    let until = Instant::now() + limit;
    loop {
        match attempt().await {
            Err(_) if Instant::now() < until => {}
            result => return result,
        }
        sleep(POLL_INTERVAL).await;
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
