//! Lets concurrent reads share one request for the leader's commit index.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};

/// Makes one request at a time. A caller never gets the result of a request that began before its
/// call, because that result may lack a write that the caller has seen acknowledged.
pub(crate) struct ReadBatcher<T> {
    /// The result of the request that waits for its permit.
    next: Mutex<Option<watch::Receiver<Option<T>>>>,
    permit: Semaphore,
}

impl<T: Clone + Send + Sync + 'static> ReadBatcher<T> {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            next: Mutex::new(None),
            permit: Semaphore::new(1),
        })
    }

    /// Joins the request that waits for its permit, or else queues `request`, and returns the
    /// result. So `request` may never run, but the result is always from a request that began after
    /// this call. None if the async runtime stops.
    pub(crate) async fn share(
        self: &Arc<Self>,
        request: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let start = || {
            let batcher = self.clone();
            let (sender, receiver) = watch::channel(None);
            // A task of its own, because the first caller may give up before the others.
            tokio::spawn(async move {
                let _permit = batcher.permit.acquire().await;
                batcher.next.lock().take();
                sender.send_replace(Some(request.await));
            });
            receiver
        };
        let mut result = self.next.lock().get_or_insert_with(start).clone();
        result.wait_for(Option::is_some).await.ok()?.clone()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::future::join_all;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn reads_that_arrive_during_a_request_share_the_next_one() {
        let batcher = ReadBatcher::new();
        let read = async |at: u64| {
            sleep(Duration::from_millis(at)).await;
            batcher
                .share(async move {
                    sleep(Duration::from_millis(100)).await;
                    at
                })
                .await
        };
        assert_eq!(
            join_all([0, 10, 20, 90, 150].map(read)).await,
            [0, 10, 10, 10, 150].map(Some)
        );
    }
}
