//! Faults with their nodes and times, as text for the command line:
//! `cut-off:3@0s,kill-follower:1@2.7s`.
//!
//! A seed does not repeat nodes and times: they depend on who leads, and on how long a restart
//! takes.

use std::{fmt, str::FromStr, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;

use super::fault::{FaultKind, LARGEST_JUMP, TargetedFault, name};

/// The latest start of a fault.
const LATEST: Duration = Duration::from_secs(24 * 3_600);

/// A fault, and when it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScheduledFault {
    pub fault: TargetedFault,
    pub at: Duration,
}

impl FromStr for ScheduledFault {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let (fault_text, time_text) = text
            .trim()
            .split_once('@')
            .context("a fault needs a time, as in cut-off:3@2.5s")?;
        let at = match humantime::parse_duration(time_text) {
            Ok(at) if at <= LATEST => at,
            _ => bail!("the time must be like 2.5s, and at most a day"),
        };

        let mut parts = fault_text.split(':');
        let name = parts.next().unwrap_or_default();
        let Ok(kind) = FaultKind::from_str(name, false) else {
            bail!("there is no fault `{name}`; --help lists all faults");
        };

        // The kind decides which parts follow.
        let mut fault = TargetedFault {
            kind,
            node: 0,
            jump: 0,
        };
        if kind.has_node() {
            let Some(node) = parts.next().and_then(parse_node) else {
                bail!("{name} needs a node, as in {name}:1. The first node is 1");
            };
            fault.node = node;
        }
        if kind == FaultKind::ClockJump {
            let Some(jump) = parts.next().and_then(parse_jump) else {
                bail!("{name} needs a jump of up to {LARGEST_JUMP}s, as in {name}:1:-30s");
            };
            fault.jump = jump;
        }

        let scheduled = Self { fault, at };
        ensure!(
            parts.next().is_none(),
            "it has too many parts; write {scheduled}"
        );
        Ok(scheduled)
    }
}

/// Parses the number of a node, which counts from 1, and returns its index.
fn parse_node(text: &str) -> Option<usize> {
    text.parse::<usize>().ok()?.checked_sub(1)
}

/// Parses a clock jump such as `-30s`. `None` if it is zero or too large.
fn parse_jump(text: &str) -> Option<i64> {
    let seconds: i64 = text.strip_suffix('s')?.parse().ok()?;
    if seconds == 0 || seconds.unsigned_abs() > LARGEST_JUMP as u64 {
        return None;
    }
    Some(seconds)
}

impl fmt::Display for ScheduledFault {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TargetedFault { kind, node, jump } = self.fault;
        write!(out, "{}", name(&kind))?;
        if kind.has_node() {
            write!(out, ":{}", node + 1)?;
        }
        if kind == FaultKind::ClockJump {
            write!(out, ":{jump:+}s")?;
        }
        write!(out, "@{}s", (self.at.as_secs_f64() * 100.0).round() / 100.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_fault_is_read_as_it_was_printed() {
        for kind in FaultKind::value_variants().iter().copied() {
            let jump = if kind == FaultKind::ClockJump { -30 } else { 0 };
            let fault = TargetedFault {
                kind,
                node: usize::from(kind.has_node()),
                jump,
            };
            let scheduled = ScheduledFault {
                fault,
                at: Duration::from_millis(2_730),
            };
            assert_eq!(scheduled.to_string().parse().ok(), Some(scheduled));
        }
    }

    #[test]
    fn errors_say_what_is_wrong() {
        for (text, words) in [
            ("pause:1", "needs a time"),
            ("pause:1@-1s", "the time must be"),
            ("pause:1@2d", "at most a day"),
            ("nap:1@0s", "no fault `nap`"),
            ("pause@0s", "needs a node"),
            ("pause:0@0s", "The first node is 1"),
            ("clock-jump:1@0s", "needs a jump"),
            ("clock-jump:1:+601s@0s", "up to 600s"),
            ("delay:1@0s", "write delay@0s"),
        ] {
            let error = text.parse::<ScheduledFault>().expect_err(text).to_string();
            assert!(error.contains(words), "{text}: {error}");
        }
    }
}
