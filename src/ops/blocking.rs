//! Runs scans and other CPU-heavy work on tokio's blocking threads.

use std::any::Any;

use roster_auth::Principal;
use roster_runtime::FairQueue;
use tokio::task::{JoinError, JoinHandle};

use crate::{Ops, OpsError};

type ErasedResult = Box<dyn Any + Send>;

/// Starts `work` on a blocking thread at once, and returns a future of its result. The future fails
/// if `work` panics.
///
/// Unlike `spawn_blocking`, this does not compile tokio's task code anew for each closure.
pub(crate) fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> {
    let task = spawn_erased(Box::new(move || Box::new(work())));
    async move {
        let result = task.await?;
        Ok(*result.downcast().expect("the type that `work` returns"))
    }
}

fn spawn_erased(work: Box<dyn FnOnce() -> ErasedResult + Send>) -> JoinHandle<ErasedResult> {
    tokio::task::spawn_blocking(work)
}

impl Ops {
    /// Runs CPU-heavy `work`, such as a search or an export of configs, on a blocking thread, one
    /// job at a time. `principal` only serves to queue callers fairly: no permission is checked.
    /// Fails if `work` panics.
    pub async fn work_on_configs<T: Send + 'static>(
        &self,
        principal: &Principal,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, OpsError> {
        run_with_permit(&self.config_work, principal, work).await
    }

    /// Like [`Self::work_on_configs`], for `work` that each write needs, such as a syntax check. It
    /// has a queue of its own, so that no write waits behind a diff or a search.
    pub async fn check_write<T: Send + 'static>(
        &self,
        principal: &Principal,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, OpsError> {
        run_with_permit(&self.write_checks, principal, work).await
    }
}

async fn run_with_permit<T: Send + 'static>(
    queue: &FairQueue,
    principal: &Principal,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, OpsError> {
    let permit = queue.acquire(principal.quota_key()).await;
    // The permit lasts as long as the work, also if its caller hangs up.
    let job = run_blocking(move || {
        let _permit = permit;
        work()
    });
    job.await.map_err(|_| OpsError::Search)
}
