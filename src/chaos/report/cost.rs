//! What each fault cost the clients.

use std::{collections::BTreeSet, fmt};

use serde::Serialize;

use crate::{
    fault::{FaultGroup, name},
    journal::RunRecords,
    judge::{Effect, Outage, Period},
    losses::count_lost_instances,
    target::{TargetKind, name_nodes},
    workload::WRITE_INTERVAL,
};

/// A write may take so many seconds without any fault.
const SHORTEST_PAUSE: f64 = 0.05;

/// A fault that was injected or noticed, and what clients saw from its start to the next fault.
#[derive(Serialize)]
pub(super) struct FaultCost {
    /// Its name in `--faults`, or what was noticed.
    pub fault: String,
    pub target: String,
    #[serde(flatten)]
    pub period: Period,
    #[serde(skip)]
    pub group: FaultGroup,
    /// The longest time in seconds in which no node acknowledged a persistent write. 0 if that was
    /// too short to measure.
    pub write_pause: f64,
    /// The writes that were acknowledged before the repair, and read back after the fault began.
    pub verified_writes: usize,
    pub lost_writes: usize,
    /// Living instances of the workload that a subscriber lacked, or had as unhealthy.
    pub missing_instances: usize,
    /// The instances of real applications that the cluster reported as lost. `None` if it did not
    /// say.
    pub lost_application_instances: Option<usize>,
    /// Whether real applications may use the cluster too.
    #[serde(skip)]
    is_deployed: bool,
    /// How often a provider or a subscriber had to connect again.
    pub moved_clients: usize,
}

/// The faults of a run by their start, each with its cost. The load has ended at `end`.
pub(super) fn measure_faults(records: &RunRecords, kind: TargetKind, end: f64) -> Vec<FaultCost> {
    let mut faults = Vec::new();
    for injected in records
        .injected
        .iter()
        .filter(|fault| fault.evidence.is_some())
    {
        let fault = injected.fault.kind;
        let period = Period::new(injected.from, injected.until);
        faults.push(FaultCost::new(
            name(&fault),
            injected.target.clone(),
            period,
            fault.group(),
        ));
    }
    if kind != TargetKind::Local {
        faults.extend(find_noticed_faults(records));
    }
    faults.sort_unstable_by(|a, b| a.period.from.total_cmp(&b.period.from));

    let pauses = find_write_pauses(records, end);
    let starts: Vec<f64> = faults.iter().map(|fault| fault.period.from).collect();
    for fault in &mut faults {
        let next_start = starts.iter().find(|start| **start > fault.period.until);
        let window = Period::new(fault.period.from, next_start.copied().unwrap_or(end));
        fault.is_deployed = kind != TargetKind::Local;
        fault.measure(records, window, &pauses);
    }
    faults
}

/// The periods up to `end` in which no node acknowledged a persistent write.
///
/// Writers also pause by themselves. So a short gap counts only from the moment when a write was
/// waiting at a node without a fault.
fn find_write_pauses(records: &RunRecords, end: f64) -> Vec<Period> {
    let mut writes = [&records.writes[..], &records.caller_writes[..]].concat();
    writes.sort_by(|a, b| b.at.total_cmp(&a.at));

    let idle_gap = longest_idle_gap(records);

    // Go back in time, so that all writes that were waiting during a gap are known.
    let mut pauses = Vec::new();
    let mut next_write = end;
    let mut waiting_since = f64::INFINITY;
    for write in writes {
        pauses.extend(pause_in(
            Period::new(write.at, next_write),
            waiting_since,
            idle_gap,
        ));
        next_write = write.at;

        let waited = Period::new(write.sent, write.at);
        if waited.length() >= SHORTEST_PAUSE && !records.history.had_fault(write.node, waited) {
            waiting_since = waiting_since.min(write.sent);
        }
    }
    pauses.extend(pause_in(
        Period::new(0.0, next_write),
        waiting_since,
        idle_gap,
    ));
    pauses
}

/// The longest time in seconds without a write that the writers' own pauses explain.
fn longest_idle_gap(records: &RunRecords) -> f64 {
    1.5 * records.history.timing.pause(WRITE_INTERVAL).as_secs_f64()
}

/// The part of a gap between two writes that is a pause of the cluster.
fn pause_in(mut gap: Period, waiting_since: f64, idle_gap: f64) -> Option<Period> {
    if gap.length() <= idle_gap {
        gap.from = gap.from.max(waiting_since);
    }
    (gap.length() >= SHORTEST_PAUSE).then_some(gap)
}

/// The outages that no injected fault explains. Those that overlap are one fault.
fn find_noticed_faults(records: &RunRecords) -> Vec<FaultCost> {
    let mut outages = records.unrequested_outages();
    outages.sort_unstable_by(|a, b| a.period.from.total_cmp(&b.period.from));

    let mut faults: Vec<FaultCost> = Vec::new();
    let mut nodes = BTreeSet::new();
    for Outage {
        node,
        effect,
        period,
    } in outages
    {
        if !faults
            .last()
            .is_some_and(|fault| fault.period.overlaps(period))
        {
            let group = if effect == Effect::CutOff {
                FaultGroup::Network
            } else {
                FaultGroup::Processes
            };
            faults.push(FaultCost::new(
                format!("noticed: {effect}"),
                String::new(),
                period,
                group,
            ));
            nodes.clear();
        }

        nodes.insert(node);
        let fault = faults
            .last_mut()
            .expect("a fault was just added if there was none");
        fault.period.until = fault.period.until.max(period.until);
        fault.target = name_nodes(&Vec::from_iter(nodes.clone()));
    }
    faults
}

impl FaultCost {
    fn new(fault: String, target: String, period: Period, group: FaultGroup) -> Self {
        Self {
            fault,
            target,
            period,
            group,
            write_pause: 0.0,
            verified_writes: 0,
            lost_writes: 0,
            missing_instances: 0,
            lost_application_instances: None,
            is_deployed: false,
            moved_clients: 0,
        }
    }

    /// Counts what happened in `window`, which lasts until the next fault.
    fn measure(&mut self, records: &RunRecords, window: Period, pauses: &[Period]) {
        // A pause must touch the fault, or the pause of the next fault would count.
        for pause in pauses {
            if pause.overlaps(self.period.extend(longest_idle_gap(records))) {
                self.write_pause = self.write_pause.max(pause.length());
            }
        }

        for write in records
            .verified
            .iter()
            .filter(|write| write.stored.overlaps(self.period))
        {
            self.verified_writes += 1;
            self.lost_writes += usize::from(write.is_lost);
        }

        let absences = records.absences.values();
        self.missing_instances = absences
            .filter(|times| times.iter().any(|at| window.contains(*at)))
            .count();
        self.lost_application_instances = records
            .application_losses
            .as_ref()
            .map(|losses| count_lost_instances(&losses.all, window));
        self.moved_clients = records
            .moves
            .iter()
            .filter(|at| window.contains(**at))
            .count();
    }
}

impl fmt::Display for FaultCost {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.write_pause > 0.0 {
            let digits = if self.write_pause < 1.0 { 2 } else { 1 };
            write!(out, "writes paused {:.digits$} s, ", self.write_pause)?;
        } else {
            write!(out, "a quorum kept writing, ")?;
        }
        match self.verified_writes {
            0 => write!(out, "none read back, ")?,
            verified => write!(out, "{} of {verified} lost, ", self.lost_writes)?,
        }

        let noun = if self.is_deployed {
            "test instance"
        } else {
            "instance"
        };
        write!(out, "{} missing, ", count(self.missing_instances, noun))?;
        if let Some(lost) = self.lost_application_instances {
            write!(out, "{} lost, ", count(lost, "other instance"))?;
        }
        write!(out, "{} moved", count(self.moved_clients, "client"))
    }
}

/// A number with its noun: `no client`, `1 client`, `2 clients`.
pub(super) fn count(number: usize, noun: &str) -> String {
    match number {
        0 => format!("no {noun}"),
        1 => format!("1 {noun}"),
        _ => format!("{number} {noun}s"),
    }
}
