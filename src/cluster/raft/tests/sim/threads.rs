//! Blocking work in the simulation. The work runs on a thread of its own. Whenever it writes a file
//! it pauses, and simulated time passes. Only one of the two threads runs at any moment, so that a
//! seed always gives the same run.

use std::{
    cell::{Cell, RefCell},
    io,
    panic::resume_unwind,
    process::abort,
    sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    thread::{self, JoinHandle},
    time::Duration,
};

use futures_util::future::BoxFuture;
use roster_store::blocking::{Simulator, Work};

/// How long writing a file takes, in simulated time.
const WRITING: Duration = Duration::from_millis(500);
/// After this real time the simulation is taken for deadlocked: the writing thread holds a lock
/// that raft waits for.
const STUCK: Duration = Duration::from_secs(120);

thread_local! {
    static PAUSE: RefCell<Option<(SyncSender<()>, Receiver<()>)>> =
        const { RefCell::new(None) };
    /// How many more pauses the sync of a member's identity takes.
    pub(super) static SLOW_SYNC: Cell<usize> = const { Cell::new(0) };
}

/// Runs the blocking work of simulated machines.
pub(super) struct SimulatedThreads;

impl Simulator for SimulatedThreads {
    fn is_running(&self) -> bool {
        turmoil::in_simulation()
    }

    fn run(&self, work: Work) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(run(work))
    }

    fn before_file_write(&self) {
        disk_takes_time();
    }
}

/// A thread that continues when it is told to. If this is dropped, the thread ends at its next
/// pause.
struct BlockingThread<T> {
    resume_sender: Option<SyncSender<()>>,
    thread: Option<JoinHandle<T>>,
}

impl<T> BlockingThread<T> {
    fn end(&mut self) -> Option<thread::Result<T>> {
        self.resume_sender = None;
        self.thread.take().map(JoinHandle::join)
    }
}

impl<T> Drop for BlockingThread<T> {
    fn drop(&mut self) {
        // The simulated machine crashed.
        let _ = self.end();
    }
}

/// Runs `work` on a new thread, and lets simulated time pass whenever it calls
/// [`disk_takes_time`]. Returns an error if it panics.
async fn run<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> io::Result<T> {
    // The thread and the simulation take turns: the thread reports that it pauses for the disk,
    // and the simulation tells it when to resume.
    let (pause_sender, pause_receiver) = sync_channel(1);
    let (resume_sender, resume_receiver) = sync_channel(1);
    let runtime = tokio::runtime::Handle::current();
    let slow_sync = SLOW_SYNC.get();
    let thread = thread::spawn(move || {
        let _simulated_time = runtime.enter();
        SLOW_SYNC.set(slow_sync);
        PAUSE.set(Some((pause_sender, resume_receiver)));
        let done = work();
        // This drops the sender, which ends the loop below.
        PAUSE.set(None);
        done
    });

    let mut worker = BlockingThread {
        resume_sender: Some(resume_sender),
        thread: Some(thread),
    };
    // Each time that the work pauses for the disk, simulated time passes before it goes on.
    while pause_receiver.recv().is_ok() {
        tokio::time::sleep(WRITING).await;
        let sent = worker.resume_sender.as_ref().map(|sender| sender.send(()));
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

/// Pauses this thread until the simulation resumes it. To be called where a file is written.
fn disk_takes_time() {
    PAUSE.with_borrow(|channels| {
        let Some((pause_sender, resume_receiver)) = channels else {
            // `run` did not start this thread, so nobody would resume it.
            return;
        };
        // Sending fails if the machine crashed.
        let sent = pause_sender
            .send(())
            .map_err(|_| RecvTimeoutError::Disconnected);
        match sent.and_then(|()| resume_receiver.recv_timeout(STUCK)) {
            Ok(()) => {}
            Err(RecvTimeoutError::Disconnected) => resume_unwind(Box::new("the machine crashed")),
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
