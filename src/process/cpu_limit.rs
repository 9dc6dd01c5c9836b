//! Limits the CPU time of a process as a container does, but with signals, so that it needs no
//! privileges.

use std::{
    sync::mpsc::{self, RecvTimeoutError::Timeout},
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context as _, Result};
use rustix::process::{Pid, Signal, kill_process};

use crate::ProcessStats;

/// The default period of Linux's bandwidth control.
const PERIOD: Duration = Duration::from_millis(100);
/// How often the process is measured when it has nearly used its quota. What it overdraws is taken
/// from the next period.
const STEP: Duration = Duration::from_millis(2);

/// Stops a process whenever it has used its quota, until the period ends. Dropping this lets it run
/// freely again.
pub struct CpuLimit {
    stop: mpsc::SyncSender<()>,
    thread: Option<JoinHandle<u64>>,
}

impl CpuLimit {
    /// Starts a thread that limits the child process `pid` to the CPU time of `cores` cores, for
    /// example 0.15, by pausing it with `SIGSTOP` and resuming it with `SIGCONT`. The limit lasts
    /// until it is lifted or dropped. Fails if the process cannot be read in `/proc`.
    pub fn start(pid: u32, cores: f64) -> Result<Self> {
        let process = Pid::from_raw(pid.try_into()?).context("0 is no process id")?;
        let stats = ProcessStats::take(pid)?;
        let quota = PERIOD.mul_f64(cores);

        let (stop, stopped) = mpsc::sync_channel(1);
        let thread = thread::spawn(move || throttle(process, stats, quota, &stopped));
        Ok(Self {
            stop,
            thread: Some(thread),
        })
    }

    /// Ends the limit. Returns in how many periods the process was stopped.
    pub fn lift(&mut self) -> u64 {
        // The thread may have ended with the process.
        let _ = self.stop.try_send(());
        self.thread
            .take()
            .and_then(|thread| thread.join().ok())
            .unwrap_or_default()
    }
}

/// Lets a process use `quota` in each period, counted from the reading `before`, until it ends or
/// `cancel` gets a message. Returns how often it was stopped. Errors of signals are ignored: they
/// only say that the process has ended.
fn throttle(
    process: Pid,
    mut before: ProcessStats,
    quota: Duration,
    cancel: &mpsc::Receiver<()>,
) -> u64 {
    #[expect(clippy::disallowed_methods, reason = "the process runs in real time")]
    let start = std::time::Instant::now();
    let pid = process.as_raw_pid().cast_unsigned();
    let mut used = Duration::ZERO;
    let mut period_end = PERIOD;
    let mut pause = STEP;
    let mut throttled = 0;

    while cancel.recv_timeout(pause) == Err(Timeout)
        && let Ok(after) = ProcessStats::take(pid)
    {
        used += after.cpu_since(&before);
        before = after;

        // Each period that has ended pays off one quota.
        while start.elapsed() >= period_end {
            used = used.saturating_sub(quota);
            period_end += PERIOD;
        }

        // Measure again when the period ends, or earlier if the quota may be used up by then.
        pause = period_end.saturating_sub(start.elapsed());
        if used < quota {
            let _ = kill_process(process, Signal::CONT);
            pause = pause.min(STEP.max(quota - used));
        } else if kill_process(process, Signal::STOP).is_ok() {
            throttled += 1;
        }
    }

    let _ = kill_process(process, Signal::CONT);
    throttled
}

impl Drop for CpuLimit {
    fn drop(&mut self) {
        self.lift();
    }
}
