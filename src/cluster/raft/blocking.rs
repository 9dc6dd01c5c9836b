//! Runs work that waits for the disk on another thread, so that it does not delay raft's
//! heartbeats.

use std::io;

/// Runs `work` on a thread that may block. Returns an error if it panics.
pub(super) async fn off_thread<T, F>(work: F) -> io::Result<T>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    #[cfg(test)]
    if turmoil::in_simulation() {
        return simulated::run(work).await;
    }
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)
}

/// The same for the simulation. The work runs on a thread of its own. Whenever it writes a file it
/// pauses, and simulated time passes. Only one of the two threads runs at any moment, so that a
/// seed always gives the same run.
#[cfg(test)]
pub(crate) mod simulated {
    use std::{
        cell::{Cell, RefCell},
        io,
        panic::resume_unwind,
        process::abort,
        sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
        thread::{self, JoinHandle},
        time::Duration,
    };

    /// How long writing a file takes, in simulated time.
    const WRITING: Duration = Duration::from_millis(500);
    /// After this real time the simulation is taken for deadlocked: the writing thread holds a lock
    /// that raft waits for.
    const STUCK: Duration = Duration::from_secs(120);

    thread_local! {
        static PAUSE: RefCell<Option<(SyncSender<()>, Receiver<()>)>> =
            const { RefCell::new(None) };
        /// How many more pauses the sync of a member's identity takes.
        pub(crate) static SLOW_SYNC: Cell<usize> = const { Cell::new(0) };
    }

    /// A thread that continues when it is told to. If this is dropped, the thread ends at its next
    /// pause.
    struct BlockingThread<T> {
        go_on: Option<SyncSender<()>>,
        thread: Option<JoinHandle<T>>,
    }

    impl<T> BlockingThread<T> {
        fn end(&mut self) -> Option<thread::Result<T>> {
            self.go_on = None;
            self.thread.take().map(JoinHandle::join)
        }
    }

    impl<T> Drop for BlockingThread<T> {
        fn drop(&mut self) {
            // The simulated machine crashed.
            let _ = self.end();
        }
    }

    pub(super) async fn run<T: Send + 'static>(
        work: impl FnOnce() -> T + Send + 'static,
    ) -> io::Result<T> {
        // The thread and the simulation take turns: the thread reports on `pause` that it waits
        // for the disk, and the simulation answers on `go_on`.
        let (pause, pauses) = sync_channel(1);
        let (go_on, goes_on) = sync_channel(1);
        let runtime = tokio::runtime::Handle::current();
        let slow_sync = SLOW_SYNC.get();
        let thread = thread::spawn(move || {
            let _simulated_time = runtime.enter();
            SLOW_SYNC.set(slow_sync);
            PAUSE.set(Some((pause, goes_on)));
            let done = work();
            // This drops the sender, which ends the loop below.
            PAUSE.set(None);
            done
        });

        let mut worker = BlockingThread {
            go_on: Some(go_on),
            thread: Some(thread),
        };
        // Each time that the work pauses for the disk, simulated time passes before it goes on.
        while pauses.recv().is_ok() {
            tokio::time::sleep(WRITING).await;
            let sent = worker.go_on.as_ref().map(|go_on| go_on.send(()));
            assert_eq!(sent, Some(Ok(())), "the thread waits for it");
        }

        let done = worker.end().expect("ended once");
        done.map_err(|_| io::Error::other("the work panicked"))
    }

    /// To be called when the identity is in its file.
    pub(crate) fn sync_takes_time() {
        for _ in 0..SLOW_SYNC.get() {
            disk_takes_time();
        }
    }

    /// To be called where a file is written.
    pub(crate) fn disk_takes_time() {
        PAUSE.with_borrow(|pause| {
            let Some((pause, goes_on)) = pause else {
                return;
            };
            // Sending fails if the machine crashed.
            let sent = pause.send(()).map_err(|_| RecvTimeoutError::Disconnected);
            match sent.and_then(|()| goes_on.recv_timeout(STUCK)) {
                Ok(()) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    resume_unwind(Box::new("the machine crashed"))
                }
                Err(RecvTimeoutError::Timeout) => {
                    println!(
                        "the simulation is deadlocked: raft waits for a lock that is held while a \
                         file is written"
                    );
                    abort();
                }
            }
        });
    }
}
