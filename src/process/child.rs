//! Child processes that do not outlive their owner.

use std::process::Child;

#[cfg(unix)]
use rustix::process::{Pid, Signal, kill_process};

/// A child process that is killed when it is dropped.
pub struct ChildProcess(pub Child);

#[cfg(unix)]
impl ChildProcess {
    /// Sends a signal to the process.
    pub fn signal(&self, signal: Signal) -> std::io::Result<()> {
        Ok(kill_process(Pid::from_child(&self.0), signal)?)
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // This fails if the process has exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
