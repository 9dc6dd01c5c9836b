//! The thread that syncs the database. One sync serves all callers that wait for it.
//!
//! Promises that a write is reported as durable only after a sync that began after the write. After
//! one failed sync nothing is reported as durable any more.

use std::{io, path::PathBuf, thread};

use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::{StoreError, disk::BarrierCallback, error::FirstError};

/// The maximum number of callers that wait in the queue. Further ones wait before they can join it.
const WAITING: usize = 1_024;

pub(crate) struct Flusher {
    queue: mpsc::Sender<BarrierCallback>,
    /// Tells the thread to end once the queue is empty. Dropping `queue` would not do that,
    /// because a caller may still have a clone of it, even on the thread that drops the flusher.
    closing: CancellationToken,
    thread: Option<thread::JoinHandle<()>>,
}

impl Flusher {
    /// Starts the thread that syncs the database. It calls `barrier` once for all callbacks that
    /// wait in the queue, and gives each the result. `barrier` must return when all earlier writes
    /// are durable. Its first failure is recorded in `broken`, and fails all later syncs.
    pub(crate) fn start(
        dir: PathBuf,
        broken: FirstError,
        mut barrier: impl FnMut() -> Result<(), StoreError> + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, mut waiting) = mpsc::channel::<BarrierCallback>(WAITING);
        let closing = CancellationToken::new();
        let close_request = closing.clone();
        let flush = move || {
            // One sync serves all callers that wait when it begins.
            let mut callbacks = Vec::new();
            while waiting.blocking_recv_many(&mut callbacks, WAITING) > 0 {
                let result = broken.guard(&dir, &mut barrier);
                for done in callbacks.drain(..) {
                    done(result.clone());
                }

                if close_request.is_cancelled() && waiting.is_empty() {
                    break;
                }
            }
        };

        let thread = thread::Builder::new()
            .name("raft-flush".into())
            .spawn(flush)?;
        Ok(Self {
            queue,
            closing,
            thread: Some(thread),
        })
    }

    /// The channel for requesting a sync. Each callback gets the result of a sync that began after
    /// it was sent.
    pub(crate) fn queue(&self) -> mpsc::Sender<BarrierCallback> {
        self.queue.clone()
    }

    /// Requests a sync for which nobody waits.
    pub(crate) fn request_sync(&self) {
        // If the queue is full, a sync will begin anyway.
        let _ = self.queue.try_send(Box::new(drop));
    }
}

impl Drop for Flusher {
    /// Waits for the thread, because it holds the database open.
    fn drop(&mut self) {
        self.closing.cancel();
        // This wakes the thread.
        self.request_sync();

        if let Some(thread) = self
            .thread
            .take()
            .filter(|thread| thread.thread().id() != thread::current().id())
        {
            // The thread catches panics, so there is no result to look at.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{
        path::Path,
        sync::{
            Arc,
            atomic::{AtomicUsize, Ordering},
        },
    };

    use parking_lot::Mutex;
    use tokio::sync::oneshot;

    use super::*;

    async fn ask(flusher: &Flusher) -> Result<(), StoreError> {
        let (sender, receiver) = oneshot::channel();
        let done: BarrierCallback =
            Box::new(move |result| sender.send(result).expect("the receiver exists"));
        assert!(flusher.queue().send(done).await.is_ok());
        receiver.await.expect("an answer")
    }

    #[tokio::test]
    async fn one_barrier_serves_all_callers() {
        let (made, gate) = (Arc::new(AtomicUsize::new(0)), Arc::new(Mutex::new(())));
        let (counted, passed) = (made.clone(), gate.clone());
        let barrier = move || {
            drop(passed.lock());
            counted.fetch_add(1, Ordering::SeqCst);
            Ok(())
        };
        let flusher = Flusher::start("x".into(), FirstError::default(), barrier).expect("starts");
        let closed = gate.lock();
        let mut receivers = Vec::new();
        for _ in 0..100 {
            let (sender, receiver) = oneshot::channel();
            let done: BarrierCallback = Box::new(move |result: Result<(), _>| {
                sender.send(result.is_ok()).expect("the receiver exists");
            });
            flusher
                .queue()
                .try_send(done)
                .map_err(|_| "full")
                .expect("fits");
            receivers.push(receiver);
        }
        drop(closed);
        for receiver in receivers {
            assert!(receiver.await.expect("an answer"));
        }
        assert!(
            made.load(Ordering::SeqCst) <= 2,
            "the first may have begun when only one caller waited"
        );
    }

    #[tokio::test]
    async fn nothing_is_acknowledged_after_a_barrier_failed() {
        let mut left = 2;
        let barrier = move || {
            left -= 1;
            // Like a kernel: it reports the error once and drops the data.
            if left == 0 {
                Err(StoreError::io(
                    Path::new("/x/db"),
                    io::Error::from_raw_os_error(28),
                ))
            } else {
                Ok(())
            }
        };
        let flusher = Flusher::start("x".into(), FirstError::default(), barrier).expect("starts");
        assert!(ask(&flusher).await.is_ok());
        let full = ask(&flusher).await.expect_err("fails").to_string();
        assert!(
            full.contains("/x/db") && full.contains("No space left"),
            "{full}"
        );
        for _ in 0..3 {
            let broken = ask(&flusher).await.expect_err("for good").to_string();
            assert!(
                broken.contains("failed earlier") && broken.contains("No space left"),
                "{broken}"
            );
        }
    }

    #[tokio::test]
    async fn a_barrier_that_panics_breaks_the_store_and_nothing_else() {
        let barrier = || panic!("tried to serialize Uninitialized");
        let flusher = Flusher::start("/x".into(), FirstError::default(), barrier).expect("starts");
        let error = ask(&flusher).await.expect_err("fails").to_string();
        assert!(
            error.contains("Uninitialized") && error.contains("is damaged"),
            "{error}"
        );
        assert!(matches!(ask(&flusher).await, Err(StoreError::Broken(_))));
    }

    /// The task that deletes purged entries can be the last owner of the database, while the
    /// future of its barrier has a clone of the queue.
    #[test]
    fn closing_does_not_wait_for_a_caller_that_still_has_the_queue() {
        let flusher = Flusher::start("x".into(), FirstError::default(), || Ok(())).expect("starts");
        let queue = flusher.queue();

        drop(flusher);
        assert!(queue.is_closed());
    }
}
