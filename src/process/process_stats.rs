//! Reads the CPU time and the resident memory of a process from `/proc`.

#![expect(
    clippy::disallowed_methods,
    reason = "real processes are measured in real time"
)]

use std::{collections::BTreeMap, fs, time::Duration};

use anyhow::{Context, Result};

/// `USER_HZ`: on Linux it is always 100 for programs.
const TICK: Duration = Duration::from_millis(10);
/// The CPU time in ticks may be wrong by one tick for each of its two values, and by what the
/// scheduler has not counted yet.
const TICK_ERROR: Duration = Duration::from_millis(50);

/// The values of a process at one moment.
pub struct ProcessStats {
    ticks: Duration,
    /// CPU time in nanoseconds, by thread.
    threads: BTreeMap<u32, u64>,
    /// The resident memory.
    pub resident_bytes: u64,
    /// The highest resident memory since the start of the process.
    pub peak_resident_bytes: u64,
}

impl ProcessStats {
    /// Reads the current CPU time and memory of a process from `/proc`.
    pub fn take(pid: u32) -> Result<Self> {
        let read = |name: &str| {
            let path = format!("/proc/{pid}/{name}");
            fs::read_to_string(&path).with_context(|| format!("reading {path}"))
        };
        let ticks = cpu_ticks(&read("stat")?)
            .with_context(|| format!("/proc/{pid}/stat has no CPU times"))?;
        let status = read("status")?;
        let memory = |name| {
            memory_bytes(&status, name).with_context(|| format!("/proc/{pid}/status has no {name}"))
        };
        let resident_bytes = memory("VmRSS:")?;
        let peak_resident_bytes = memory("VmHWM:")?;
        let ticks = TICK * u32::try_from(ticks).unwrap_or(u32::MAX);
        Ok(Self {
            ticks,
            threads: threads(pid),
            resident_bytes,
            peak_resident_bytes,
        })
    }

    /// Reads the CPU time and memory of several processes, and adds them up. `None` if `pids` is
    /// empty.
    pub fn of(pids: &[u32]) -> Result<Option<Self>> {
        let each = pids
            .iter()
            .map(|pid| Self::take(*pid))
            .collect::<Result<Vec<_>>>()?;
        Ok(each.into_iter().reduce(|mut sum, one| {
            sum.ticks += one.ticks;
            // Thread ids are unique on a machine, so two processes never share one.
            sum.threads.extend(one.threads);
            sum.resident_bytes += one.resident_bytes;
            sum.peak_resident_bytes += one.peak_resident_bytes;
            sum
        }))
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
    let path = format!("/proc/{pid}/io");
    let text = fs::read_to_string(&path).with_context(|| format!("reading {path}"))?;
    let bytes = text
        .lines()
        .find_map(|line| line.strip_prefix("write_bytes: ")?.parse().ok());
    bytes.with_context(|| format!("{path} has no write_bytes"))
}

/// Reads the CPU time of each thread of a process, in nanoseconds by thread id. Threads that end
/// meanwhile are left out. Empty if the kernel has no `schedstat` files; `cpu_since` then uses the
/// coarser clock ticks.
fn threads(pid: u32) -> BTreeMap<u32, u64> {
    let Ok(entries) = fs::read_dir(format!("/proc/{pid}/task")) else {
        return BTreeMap::new();
    };
    entries
        .filter_map(|entry| {
            let entry = entry.ok()?;
            let thread = entry.file_name().to_str()?.parse().ok()?;
            let text = fs::read_to_string(entry.path().join("schedstat")).ok()?;
            Some((thread, running_nanos(&text)?))
        })
        .collect()
}

/// Parses the CPU time of a process (user plus system), in ticks of 10 ms, from `/proc/PID/stat`.
/// The command name may contain spaces and brackets, so the fields are counted from the end of that
/// name.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace().skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

/// Parses the CPU time of a thread, in nanoseconds, from its file `schedstat`.
fn running_nanos(schedstat: &str) -> Option<u64> {
    schedstat.split_ascii_whitespace().next()?.parse().ok()
}

/// Parses the line `name`, such as `VmRSS:`, of `/proc/PID/status`, and converts it to bytes.
fn memory_bytes(status: &str, name: &str) -> Option<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes * 1024)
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
    fn cpu_times_are_found_behind_an_odd_command_name() {
        let line = "42 (a) b (c)) S 1 42 42 0 -1 4194560 1 2 3 4 150 27 5 6 20 0 8 0 100 200 300";
        assert_eq!(cpu_ticks(line), Some(177));
        assert_eq!(cpu_ticks("42 (short) S 1"), None);
    }

    #[test]
    fn memory_and_thread_time_are_parsed() {
        assert_eq!(
            memory_bytes("Name:\tx\nVmRSS:\t   2048 kB\nRssAnon:\t1 kB\n", "VmRSS:"),
            Some(2048 * 1024)
        );
        assert_eq!(memory_bytes("Name:\tkthreadd\n", "VmRSS:"), None);
        assert_eq!(running_nanos("1677045 6500 2\n"), Some(1_677_045));
    }

    #[test]
    fn ticks_take_over_when_a_thread_ended() {
        let reading = |ticks, threads: &[(u32, u64)]| ProcessStats {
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
    fn this_process_can_be_read() {
        let reading = ProcessStats::take(std::process::id()).unwrap();
        assert!(reading.resident_bytes > 0);
        assert!(ProcessStats::of(&[]).unwrap().is_none());
        let twice = ProcessStats::of(&[std::process::id(); 2]).unwrap().unwrap();
        assert!(twice.resident_bytes > reading.resident_bytes, "sums");
    }
}
