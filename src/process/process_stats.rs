//! Reads the CPU time and the resident memory of a process from `/proc`.

#![expect(
    clippy::disallowed_methods,
    reason = "real processes are measured in real time"
)]

use std::{collections::BTreeMap, time::Duration};

use anyhow::Result;

/// The CPU time in ticks may be wrong by one tick for each of its two values, and by what the
/// scheduler has not counted yet.
const TICK_ERROR: Duration = Duration::from_millis(50);

/// The values of a process at one moment.
pub struct ProcessStats {
    ticks: Duration,
    /// CPU time in nanoseconds, by thread.
    threads: BTreeMap<i32, u64>,
    /// The resident memory.
    pub resident_bytes: u64,
    /// The highest resident memory since the start of the process.
    pub peak_resident_bytes: u64,
}

impl ProcessStats {
    /// Reads the current CPU time and memory of a process from `/proc`.
    pub fn take(pid: u32) -> Result<Self> {
        system::stats(pid)
    }

    /// Reads the CPU time and memory of several processes, and adds them up. `None` if `pids` is
    /// empty.
    pub fn of(pids: &[u32]) -> Result<Option<Self>> {
        let Some((first, others)) = pids.split_first() else {
            return Ok(None);
        };

        let mut sum = Self::take(*first)?;
        for pid in others {
            let stats = Self::take(*pid)?;
            sum.ticks += stats.ticks;
            // Thread ids are unique on a machine, so two processes never share one.
            sum.threads.extend(stats.threads);
            sum.resident_bytes += stats.resident_bytes;
            sum.peak_resident_bytes += stats.peak_resident_bytes;
        }
        Ok(Some(sum))
    }

    /// CPU time since the start of the process, in steps of a clock tick.
    pub fn cpu(&self) -> Duration {
        self.ticks
    }

    /// CPU time between `earlier` and this reading. The sum over the threads is exact, but misses
    /// threads that ended. The ticks miss nothing, but are coarse. So the ticks are used only if
    /// they are clearly higher.
    pub fn cpu_since(&self, earlier: &Self) -> Duration {
        let fine = self.threads.iter().map(|(thread, nanos)| {
            nanos.saturating_sub(earlier.threads.get(thread).copied().unwrap_or(0))
        });
        let fine = Duration::from_nanos(fine.sum());
        let coarse = self.ticks.saturating_sub(earlier.ticks);
        if coarse > fine + TICK_ERROR {
            coarse
        } else {
            fine
        }
    }
}

/// Bytes that a process has written to disks. Files in memory do not count.
pub fn written_bytes(pid: u32) -> Result<u64> {
    system::written_bytes(pid)
}

/// Bytes that a process has given to the kernel with `write` and its variants, for files and for
/// sockets. Linux does not count `send`.
pub fn output_bytes(pid: u32) -> Result<u64> {
    system::output_bytes(pid)
}

/// The number of files and sockets that a process has open.
pub fn open_files(pid: u32) -> Result<usize> {
    system::open_files(pid)
}

#[cfg(target_os = "linux")]
mod system {
    use std::{collections::BTreeMap, time::Duration};

    use anyhow::{Context, Result};
    use procfs::process::Process;

    use super::ProcessStats;

    fn open(pid: u32) -> Result<Process> {
        Process::new(pid.try_into()?).with_context(|| format!("reading /proc/{pid}"))
    }

    pub(super) fn stats(pid: u32) -> Result<ProcessStats> {
        let process = open(pid)?;
        let stat = process.stat()?;
        let cpu_millis = (stat.utime + stat.stime) * 1_000 / procfs::ticks_per_second();

        let status = process.status()?;
        let (Some(resident_kib), Some(peak_kib)) = (status.vmrss, status.vmhwm) else {
            anyhow::bail!("/proc/{pid}/status has no resident memory");
        };

        Ok(ProcessStats {
            ticks: Duration::from_millis(cpu_millis),
            threads: thread_times(&process),
            resident_bytes: resident_kib * 1024,
            peak_resident_bytes: peak_kib * 1024,
        })
    }

    /// Reads the CPU time of each thread, in nanoseconds by thread id. Threads that end meanwhile
    /// are left out. Empty if the kernel has no `schedstat` files; `cpu_since` then uses the
    /// coarser clock ticks.
    fn thread_times(process: &Process) -> BTreeMap<i32, u64> {
        let mut times = BTreeMap::new();
        let Ok(threads) = process.tasks() else {
            return times;
        };
        for thread in threads.flatten() {
            if let Ok(schedstat) = thread.schedstat() {
                times.insert(thread.tid, schedstat.sum_exec_runtime);
            }
        }
        times
    }

    pub(super) fn written_bytes(pid: u32) -> Result<u64> {
        Ok(open(pid)?.io()?.write_bytes)
    }

    pub(super) fn output_bytes(pid: u32) -> Result<u64> {
        Ok(open(pid)?.io()?.wchar)
    }

    pub(super) fn open_files(pid: u32) -> Result<usize> {
        Ok(open(pid)?.fd_count()?)
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    pub(super) use self::{
        unsupported as open_files, unsupported as output_bytes, unsupported as stats,
        unsupported as written_bytes,
    };

    pub(super) fn unsupported<T>(pid: u32) -> anyhow::Result<T> {
        anyhow::bail!("cannot measure process {pid}: only Linux has /proc")
    }
}

/// Measures one phase of a workload.
pub struct ResourceMeter {
    pids: Vec<u32>,
    start: Option<ProcessStats>,
    own_start: Option<ProcessStats>,
    began: std::time::Instant,
}

/// The time, CPU time and memory that a phase took.
#[derive(Clone, Copy, Debug)]
pub struct ResourceUsage {
    /// The duration of the measurement.
    pub elapsed: Duration,
    /// CPU time of all measured processes together.
    pub cpu: Option<Duration>,
    /// CPU time of the load generator. On the same machine it takes this time from the server.
    pub own_cpu: Option<Duration>,
    /// Their resident memory at the start, in bytes.
    pub resident_before: Option<u64>,
    /// Their resident memory at the end, in bytes.
    pub resident_after: Option<u64>,
}

impl ResourceMeter {
    /// Starts to measure the CPU time and the memory of the processes `pids`, and the CPU time of
    /// this process. Fails if one of `pids` cannot be read in `/proc`.
    pub fn start(pids: &[u32]) -> Result<Self> {
        let start = ProcessStats::of(pids)?;
        let own_start = ProcessStats::take(std::process::id()).ok();
        Ok(Self {
            pids: pids.to_vec(),
            start,
            own_start,
            began: std::time::Instant::now(),
        })
    }

    /// The resources used since the meter was started. If a measured process has ended, the CPU
    /// time and the final memory are `None`.
    pub fn read(&self) -> ResourceUsage {
        let elapsed = self.began.elapsed();
        let own = ProcessStats::take(std::process::id()).ok();
        let now = ProcessStats::of(&self.pids).ok().flatten();
        ResourceUsage {
            elapsed,
            cpu: now
                .as_ref()
                .zip(self.start.as_ref())
                .map(|(now, start)| now.cpu_since(start)),
            own_cpu: own
                .zip(self.own_start.as_ref())
                .map(|(now, start)| now.cpu_since(start)),
            resident_before: self.start.as_ref().map(|reading| reading.resident_bytes),
            resident_after: now.map(|reading| reading.resident_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn a_process_with_an_odd_command_name_can_be_read() {
        // The name is a field of `stat`, in brackets. A thread can be read like a process.
        let thread = std::thread::Builder::new().name("a) b (c)".to_owned());
        let reading = thread.spawn(|| {
            let path = std::fs::read_link("/proc/thread-self").unwrap();
            let id = path.file_name().unwrap().to_str().unwrap();
            ProcessStats::take(id.parse().unwrap())
        });
        reading.unwrap().join().unwrap().unwrap();
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn memory_is_in_bytes_and_open_files_are_counted() {
        let block = std::hint::black_box(vec![1_u8; 1 << 19]);
        let stats = ProcessStats::take(std::process::id()).unwrap();
        assert!((block.len() as u64..1 << 29).contains(&stats.resident_bytes));
        assert!(stats.peak_resident_bytes >= stats.resident_bytes);
        assert!(open_files(std::process::id()).unwrap() >= 3);
        assert!(ProcessStats::take(0).is_err());
    }

    #[test]
    fn ticks_take_over_when_a_thread_ended() {
        let reading = |ticks, threads: &[(i32, u64)]| ProcessStats {
            ticks: Duration::from_millis(ticks),
            threads: threads.iter().copied().collect(),
            resident_bytes: 0,
            peak_resident_bytes: 0,
        };
        let before = reading(100, &[(1, 60_000_000), (2, 40_000_000)]);
        let all_there = reading(130, &[(1, 75_000_000), (2, 55_500_000), (3, 1_000_000)]);
        assert_eq!(all_there.cpu_since(&before), Duration::from_micros(31_500));
        let one_gone = reading(1100, &[(1, 75_000_000)]);
        assert_eq!(one_gone.cpu_since(&before), Duration::from_secs(1));
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn this_process_can_be_read() {
        let reading = ProcessStats::take(std::process::id()).unwrap();
        assert!(reading.resident_bytes > 0);
        assert!(ProcessStats::of(&[]).unwrap().is_none());
        let twice = ProcessStats::of(&[std::process::id(); 2]).unwrap().unwrap();
        assert!(twice.resident_bytes > reading.resident_bytes, "sums");
    }
}
