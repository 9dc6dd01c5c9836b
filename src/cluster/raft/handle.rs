//! The only way to call openraft. It makes each call safe to cancel.
//!
//! When openraft 0.10.0-alpha.37 has stopped, as after a failed sync, its first caller collects the reason for all others. That
//! call must run to its end. But timeouts and closed connections drop calls all the time.

use std::{pin::Pin, time::Duration};

use openraft::{
    RaftMetrics,
    async_runtime::WatchReceiver,
    metrics::{RaftServerMetrics, Wait},
    type_config::alias::WatchReceiverOf,
};
use tokio::runtime::Handle;

use crate::raft::{group::Raft, types::TypeConfig};

pub(super) struct RaftHandle(Raft);

impl RaftHandle {
    pub(super) fn new(raft: Raft) -> Self {
        Self(raft)
    }

    /// Makes a call. If it is dropped after openraft has stopped, it ends in a task of its own.
    pub(super) async fn call<F>(&self, call: impl FnOnce(Raft) -> F) -> F::Output
    where
        F: Future<Output: Send> + Send + 'static,
    {
        finish_if(|| self.metrics().borrow_watched().running_state.is_err(), call(self.0.clone())).await
    }

    pub(super) async fn shutdown(&self) {
        let raft = self.0.clone();
        // It never returns an error.
        let _ = finish_if(|| true, async move { raft.shutdown().await }).await;
    }

    pub(super) fn metrics(&self) -> WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>> {
        self.0.metrics()
    }

    pub(super) fn server_metrics(&self) -> WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>> {
        self.0.server_metrics()
    }

    pub(super) fn wait(&self, timeout: Option<Duration>) -> Wait<TypeConfig> {
        self.0.wait(timeout)
    }

    /// Switches heartbeats and elections on or off.
    pub(super) fn tick(&self, enabled: bool) {
        self.0.runtime_config().tick(enabled);
    }
}

/// Runs a future. If this is dropped while `must_finish` holds, the future goes on in a task.
async fn finish_if<F: Future<Output: Send> + Send + 'static>(must_finish: impl Fn() -> bool, future: F) -> F::Output {
    let mut guard = UnfinishedCall { future: None, must_finish };
    let output = guard.future.insert(Box::pin(future)).await;
    guard.future = None;
    output
}

struct UnfinishedCall<F: Future<Output: Send> + Send + 'static, C: Fn() -> bool> {
    future: Option<Pin<Box<F>>>,
    must_finish: C,
}

impl<F: Future<Output: Send> + Send + 'static, C: Fn() -> bool> Drop for UnfinishedCall<F, C> {
    fn drop(&mut self) {
        if let Some(future) = self.future.take().filter(|_| !std::thread::panicking() && (self.must_finish)())
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(future);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_dropped_call_goes_on_only_if_it_must() {
        for must_finish in [true, false] {
            let (sender, finished) = oneshot::channel();
            let call = tokio::task::yield_now().map(|()| sender.send(()));
            assert!(finish_if(|| must_finish, call).now_or_never().is_none());
            assert_eq!(finished.await.is_ok(), must_finish);
        }
    }
}
