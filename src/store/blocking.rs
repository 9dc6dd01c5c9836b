//! Runs work that waits for the disk on another thread, so that it does not delay raft's
//! heartbeats.

use std::{io, sync::OnceLock};

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

/// Work that may block its thread.
pub type Work = Box<dyn FnOnce() + Send>;

/// Schedules blocking work in place of tokio, so that a simulation can repeat a run exactly. The
/// server has none.
pub trait Simulator: Sync {
    /// Whether the calling thread belongs to a simulation.
    fn is_running(&self) -> bool;

    /// Runs `work` to its end. Fails if it panics.
    fn run(&self, work: Work) -> BoxFuture<'static, io::Result<()>>;

    /// Called on the thread of the work, before the store writes a file.
    fn before_file_write(&self);
}

static SIMULATOR: OnceLock<&'static dyn Simulator> = OnceLock::new();

/// Sets the simulator of this process. Later calls change nothing.
pub fn install_simulator(simulator: &'static dyn Simulator) {
    SIMULATOR.get_or_init(|| simulator);
}

/// Lets simulated time pass, if there is a simulator.
pub(crate) fn before_file_write() {
    if let Some(simulator) = SIMULATOR.get() {
        simulator.before_file_write();
    }
}

/// Runs `work` on a thread that may block. Returns an error if it panics.
pub async fn off_thread<T, F>(work: F) -> io::Result<T>
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    let (sender, mut receiver) = oneshot::channel();
    // The caller may have stopped waiting.
    let work: Work = Box::new(move || drop(sender.send(work())));

    match SIMULATOR.get().filter(|simulator| simulator.is_running()) {
        Some(simulator) => simulator.run(work).await?,
        None => tokio::task::spawn_blocking(work).await?,
    }
    receiver.try_recv().map_err(io::Error::other)
}
