//! Runs the requests of an HTTP/2 connection.

use std::task::{Context, Waker};

use tokio::task::coop;

/// Starts each request in the task of its connection. Only one that has to wait gets a task of its
/// own.
///
/// Most requests are answered at once. They then wake no other thread, and the responses of one
/// read leave in one write.
#[derive(Clone, Copy, Debug)]
pub(super) struct EagerExecutor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for EagerExecutor {
    /// Polls a request once in the task of its connection. Spawns a task for the request only if it
    /// must wait, or if the connection has used up its Tokio budget.
    fn execute(&self, request: F) {
        // A spawned task is polled again, so the first poll needs no waker.
        let mut request = Box::pin(request);
        let mut context = Context::from_waker(Waker::noop());
        // Each request uses up some of the connection's time slice, so a busy connection cannot
        // keep a thread.
        let has_slice = coop::has_budget_remaining()
            && coop::poll_proceed(&mut context)
                .map(|slice| slice.made_progress())
                .is_ready();
        if !has_slice || request.as_mut().poll(&mut context).is_pending() {
            tokio::spawn(request);
        }
    }
}

#[cfg(test)]
mod tests {
    use hyper::rt::Executor;
    use tokio::sync::{mpsc, oneshot};

    use super::*;

    #[tokio::test]
    async fn a_request_that_waits_goes_on_later() {
        let ((release, released), (answer, answered)) = (oneshot::channel(), oneshot::channel());
        EagerExecutor.execute(async { answer.send(released.await).expect("the test waits") });
        release.send(7).expect("the request waits");
        assert_eq!(answered.await, Ok(Ok(7)));
    }

    #[tokio::test]
    async fn only_some_requests_run_in_one_slice_of_their_connection() {
        let (answers, mut answered) = mpsc::channel(1_000);
        for answers in std::iter::repeat_n(answers, 1_000) {
            EagerExecutor.execute(async move { answers.try_send(()).expect("there is room") });
        }
        assert!(
            (1..500).contains(&answered.len()),
            "{} ran at once",
            answered.len()
        );
        for _ in 0..1_000 {
            answered.recv().await.expect("all run in the end");
        }
    }
}
