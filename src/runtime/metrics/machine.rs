//! The load of the machine.

use std::fs;

use parking_lot::Mutex;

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

/// Reads the load of the machine. Stores the busy and the total processor time of the last call.
pub(super) struct Machine(Mutex<[f64; 2]>);

impl Machine {
    /// Reads the processor times now, as the base for the first measurement of CPU use.
    pub(super) fn new() -> Self {
        Self(Mutex::new(processors().unwrap_or_default()))
    }

    /// Reads the machine's CPU use since the last call, its load average and its memory use from
    /// `/proc`. A value that cannot be read is 0.
    pub(super) fn usage(&self) -> MachineUsage {
        MachineUsage {
            cpu: self.cpu().unwrap_or_default(),
            load: numbers("loadavg", "")
                .and_then(|load| load.first().copied())
                .unwrap_or_default(),
            memory: memory().unwrap_or_default(),
        }
    }

    /// The fraction of the machine's CPU time that was used since the last call. `None` if it is
    /// unknown.
    fn cpu(&self) -> Option<f64> {
        let [busy, all] = processors()?;
        let [busy_before, all_before] = std::mem::replace(&mut *self.0.lock(), [busy, all]);
        share(busy - busy_before, all - all_before)
    }
}

/// Busy and total time of all processors since the machine started.
fn processors() -> Option<[f64; 2]> {
    let times = numbers("stat", "cpu ")?;
    // Columns 4 and 5 are idle time. Guest time, from column 9 on, is already part of other
    // columns.
    let idle = times.get(3)? + times.get(4)?;
    let all: f64 = times.iter().take(8).sum();
    Some([all - idle, all])
}

/// The fraction of the machine's memory that is in use. `None` without `/proc`.
fn memory() -> Option<f64> {
    let size = |name| numbers("meminfo", name)?.first().copied();
    let all = size("MemTotal:")?;
    share(all - size("MemAvailable:")?, all)
}

/// The resident memory of this process, in bytes. `None` without `/proc`.
pub fn resident_bytes() -> Option<u64> {
    Some(*numbers("self/status", "VmRSS:")?.first()? as u64 * 1024)
}

/// `part / whole`, clamped to between 0 and 1. `None` unless `whole` is positive.
fn share(part: f64, whole: f64) -> Option<f64> {
    (whole > 0.0).then(|| (part / whole).clamp(0.0, 1.0))
}

/// Finds the first line of `/proc/{file}` that begins with `name`, and returns the numbers that
/// follow. `None` if there is no such line or file, as on systems other than Linux.
fn numbers(file: &str, name: &str) -> Option<Vec<f64>> {
    let text = fs::read_to_string(format!("/proc/{file}")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(
        line.split_whitespace()
            .map_while(|word| word.parse().ok())
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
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
