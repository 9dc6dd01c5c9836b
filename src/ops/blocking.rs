//! Runs scans and other CPU-heavy work on tokio's blocking threads.

use std::any::Any;

use tokio::task::{JoinError, JoinHandle};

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
