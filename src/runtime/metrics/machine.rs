//! The load of the machine, and what this process uses of it.

use parking_lot::Mutex;

use crate::memory::MemoryLimit;

/// The load of the machine. Zero where the system does not report it.
#[derive(Clone, Copy, Debug, Default)]
pub struct MachineUsage {
    /// Share of the processor time in use since the last call, 0 to 1.
    pub cpu: f64,
    /// Average number of tasks in the last minute that ran or waited to run.
    pub load: f64,
    /// Share of the memory in use, 0 to 1.
    pub memory: f64,
}

/// The time of all processors since the machine started, in clock ticks.
#[derive(Clone, Copy, Default)]
struct CpuTicks {
    busy: f64,
    total: f64,
}

/// Reads the load of the machine, and the limits that it sets.
pub(super) struct Machine {
    last_ticks: Mutex<CpuTicks>,
    cgroups: system::Cgroups,
}

impl Machine {
    /// Reads the processor times now, as the base for the first measurement of CPU use.
    pub(super) fn new() -> Self {
        Self {
            last_ticks: Mutex::new(system::cpu_ticks().unwrap_or_default()),
            cgroups: system::Cgroups::find(),
        }
    }

    pub(super) fn memory_limit(&self) -> Option<MemoryLimit> {
        self.cgroups.memory_limit()
    }

    /// Reads the machine's CPU use since the last call, its load average and its memory use from
    /// `/proc`. A value that cannot be read is 0.
    pub(super) fn usage(&self) -> MachineUsage {
        MachineUsage {
            cpu: self.cpu().unwrap_or_default(),
            load: system::load_average().unwrap_or_default(),
            memory: system::memory_in_use().unwrap_or_default(),
        }
    }

    /// The fraction of the machine's CPU time that was used since the last call. `None` if it is
    /// unknown.
    fn cpu(&self) -> Option<f64> {
        let now = system::cpu_ticks()?;
        let before = std::mem::replace(&mut *self.last_ticks.lock(), now);
        fraction(now.busy - before.busy, now.total - before.total)
    }
}

/// The resident memory of this process, in bytes. `None` without `/proc`.
pub fn resident_bytes() -> Option<u64> {
    system::resident_bytes()
}

/// The standard process metrics of Prometheus, by name. Empty without `/proc`.
pub(super) fn process_metrics() -> Vec<(&'static str, f64)> {
    system::process_metrics().unwrap_or_default()
}

/// `part / whole`, clamped to between 0 and 1. `None` unless `whole` is positive.
fn fraction(part: f64, whole: f64) -> Option<f64> {
    (whole > 0.0).then(|| (part / whole).clamp(0.0, 1.0))
}

#[cfg(target_os = "linux")]
mod system {
    use procfs::{
        Current, CurrentSI, KernelStats, LoadAverage, Meminfo,
        process::{LimitValue, Process},
    };

    use super::{CpuTicks, fraction};
    pub(super) use crate::metrics::cgroup::Cgroups;
    use crate::metrics::names;

    pub(super) fn cpu_ticks() -> Option<CpuTicks> {
        let ticks = KernelStats::current().ok()?.total;

        // The time of guests is already part of `user` and `nice`.
        let interrupts = ticks.irq.unwrap_or(0) + ticks.softirq.unwrap_or(0);
        let busy = ticks.user + ticks.nice + ticks.system + interrupts + ticks.steal.unwrap_or(0);
        let idle = ticks.idle + ticks.iowait?;
        Some(CpuTicks {
            busy: busy as f64,
            total: (busy + idle) as f64,
        })
    }

    pub(super) fn load_average() -> Option<f64> {
        // The kernel reports two decimals. Widening the `f32` would invent further digits.
        let load = f64::from(LoadAverage::current().ok()?.one);
        Some((load * 100.0).round() / 100.0)
    }

    pub(super) fn memory_in_use() -> Option<f64> {
        let memory = Meminfo::current().ok()?;
        let used = memory.mem_total.saturating_sub(memory.mem_available?);
        fraction(used as f64, memory.mem_total as f64)
    }

    pub(super) fn resident_bytes() -> Option<u64> {
        let pages = Process::myself().ok()?.statm().ok()?.resident;
        Some(pages * procfs::page_size())
    }

    pub(super) fn process_metrics() -> Option<Vec<(&'static str, f64)>> {
        let process = Process::myself().ok()?;
        let stat = process.stat().ok()?;
        let limits = process.limits().ok()?;
        let started = procfs::boot_time_secs().ok()? as f64 + seconds(stat.starttime);
        let max_virtual = limits.max_address_space.soft_limit;
        let max_fds = limits.max_open_files.soft_limit;

        Some(vec![
            (names::PROCESS_CPU, seconds(stat.utime + stat.stime)),
            (names::PROCESS_RESIDENT, resident_bytes()? as f64),
            (names::PROCESS_VIRTUAL, stat.vsize as f64),
            (names::PROCESS_MAX_VIRTUAL, limit(max_virtual)),
            (names::PROCESS_FDS, process.fd_count().ok()? as f64),
            (names::PROCESS_MAX_FDS, limit(max_fds)),
            (names::PROCESS_THREADS, stat.num_threads as f64),
            (names::PROCESS_START, started),
        ])
    }

    fn seconds(ticks: u64) -> f64 {
        ticks as f64 / procfs::ticks_per_second() as f64
    }

    /// "Unlimited" is the largest number, as in the Go client of Prometheus.
    fn limit(value: LimitValue) -> f64 {
        match value {
            LimitValue::Value(value) => value as f64,
            LimitValue::Unlimited => u64::MAX as f64,
        }
    }
}

/// Other systems have no `/proc`, so nothing is known.
#[cfg(not(target_os = "linux"))]
mod system {
    pub(super) struct Cgroups;

    impl Cgroups {
        pub(super) fn find() -> Self {
            Self
        }

        pub(super) fn memory_limit(&self) -> Option<super::MemoryLimit> {
            None
        }
    }

    pub(super) fn process_metrics() -> Option<Vec<(&'static str, f64)>> {
        None
    }

    pub(super) fn cpu_ticks() -> Option<super::CpuTicks> {
        None
    }

    pub(super) fn load_average() -> Option<f64> {
        None
    }

    pub(super) fn memory_in_use() -> Option<f64> {
        None
    }

    pub(super) fn resident_bytes() -> Option<u64> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs /proc")]
    fn shares_are_between_zero_and_one() {
        let machine = Machine::new();
        for usage in [machine.usage(), machine.usage()] {
            assert!(
                (0.0..=1.0).contains(&usage.cpu) && (0.0..=1.0).contains(&usage.memory),
                "{usage:?}"
            );
            assert!(usage.memory > 0.0 && usage.load >= 0.0, "{usage:?}");
        }
    }
}
