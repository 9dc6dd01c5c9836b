//! Incidents: violations of one promise that follow each other closely.
//!
//! One wrong list reaches many subscribers, so one cause makes many violations.

use std::{collections::BTreeSet, fmt, time::Duration};

use serde::Serialize;

use super::{
    explanation::IncidentExplanation, journal::InjectedFault, promise::Promise,
    schedule::ScheduledFault, workload::ServiceAndAddress,
};

/// A violation after so many seconds without one begins a new incident.
const GAP: f64 = 2.0;
/// How many violations of each incident are recorded. The first few are enough, and there may be
/// thousands.
const KEPT: usize = 20;
/// Faults of so many seconds before an incident may have caused it.
const WINDOW: f64 = 15.0;

/// An instance that was wrong in a list, and the node that sent the list.
#[derive(Clone, Debug)]
pub(crate) struct Sighting {
    /// Counts from 0.
    pub node: usize,
    pub instance: ServiceAndAddress,
}

impl fmt::Display for Sighting {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (service, ip, port) = &self.instance;
        write!(out, "{ip}:{port} of {service} at node {}", self.node + 1)
    }
}

/// A violation of a promise.
pub(crate) struct Violation {
    pub promise: Promise,
    /// In seconds since the start.
    pub at: f64,
    pub what: String,
    pub sighting: Option<Sighting>,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Incident {
    pub promise: Promise,
    /// The times of the first and the last violation, in seconds since the start.
    pub from: f64,
    pub until: f64,
    count: usize,
    /// The first different violations.
    violations: Vec<String>,
    /// The nodes that sent wrong lists. They count from 1.
    nodes: BTreeSet<usize>,
    /// The wrong instance of the first violation, if it has one.
    #[serde(skip)]
    pub sighting: Option<Sighting>,
    pub explanation: Option<IncidentExplanation>,
}

/// Adds a violation to the latest incident of the same promise, if the last violation of that
/// incident is less than `GAP` seconds old. Otherwise begins a new incident.
pub(crate) fn record(incidents: &mut Vec<Incident>, violation: Violation) {
    let ongoing = incidents.iter_mut().rfind(|incident| {
        incident.promise == violation.promise
            && (incident.from - GAP..incident.until + GAP).contains(&violation.at)
    });
    match ongoing {
        Some(incident) => incident.add(violation),
        None => incidents.push(Incident::begin(violation)),
    }
}

impl Incident {
    /// Creates an incident from its first violation.
    fn begin(violation: Violation) -> Self {
        let mut incident = Self {
            promise: violation.promise,
            from: violation.at,
            until: violation.at,
            count: 0,
            violations: Vec::new(),
            nodes: BTreeSet::new(),
            sighting: violation.sighting.clone(),
            explanation: None,
        };
        incident.add(violation);
        incident
    }

    /// Counts a violation, and keeps its text if it is among the first different ones.
    fn add(&mut self, violation: Violation) {
        self.until = self.until.max(violation.at);
        self.count += 1;
        if let Some(sighting) = violation.sighting {
            self.nodes.insert(sighting.node + 1);
        }
        if self.violations.len() < KEPT && !self.violations.contains(&violation.what) {
            self.violations.push(violation.what);
        }
    }

    /// Describes the incident by its first violation and the number of further ones. Logged errors
    /// and missing faults get a line each: they are found together, but have different causes.
    pub(crate) fn summary(&self) -> String {
        let shown = match self.promise {
            Promise::Healthy | Promise::Covered => &self.violations[..],
            _ => &self.violations[..1],
        };
        let mut summary = format!("{:.1} s: {}", self.from, shown.join("\n"));

        let omitted = self.count - shown.len();
        if omitted > 0 {
            summary += &format!("; {omitted} more until {:.1} s", self.until);
            if self.nodes.len() > 1 {
                let nodes: Vec<String> = self.nodes.iter().map(usize::to_string).collect();
                summary += &format!(", at nodes {}", nodes.join(", "));
            }
        }
        summary
    }

    /// The faults shortly before the incident, which may have caused it. Empty if the promise is
    /// checked at the end of the run, because then the time says nothing about the cause.
    pub(crate) fn window<'a>(&self, injected: &'a [InjectedFault]) -> Vec<&'a InjectedFault> {
        let time_hints_at_cause = matches!(
            self.promise,
            Promise::Available
                | Promise::Fresh
                | Promise::NoGhosts
                | Promise::Honest
                | Promise::Discoverable
                | Promise::NeverBack
                | Promise::Bounded
                | Promise::Recovers
        );
        if !time_hints_at_cause {
            return Vec::new();
        }

        let mut faults: Vec<&InjectedFault> = injected
            .iter()
            .filter(|fault| fault.from <= self.from)
            .collect();

        // A lease may end long after the last fault. Then the window ends with that fault.
        let last_repair = faults.iter().map(|fault| fault.until).fold(0.0, f64::max);
        let window_end = last_repair.min(self.from);
        faults.retain(|fault| fault.until >= window_end - WINDOW);
        faults
    }
}

/// The value of `--schedule` that repeats the faults in `window`, with times that count from the
/// first fault. The faults must be sorted by their start.
pub(crate) fn schedule(window: &[&InjectedFault]) -> String {
    let each = window.iter().map(|injection| {
        ScheduledFault {
            fault: injection.fault,
            at: Duration::from_secs_f64(injection.from - window[0].from),
        }
        .to_string()
    });
    each.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fault::{FaultKind, TargetedFault};

    fn incidents(violations: impl IntoIterator<Item = (Promise, f64)>) -> Vec<Incident> {
        let mut all = Vec::new();
        for (number, (promise, at)) in violations.into_iter().enumerate() {
            let sighting = Some(Sighting {
                node: number % 2,
                instance: ServiceAndAddress::default(),
            });
            record(
                &mut all,
                Violation {
                    promise,
                    at,
                    what: format!("wrong {number}"),
                    sighting,
                },
            );
        }
        all
    }

    #[test]
    fn many_violations_are_one_line_and_hide_no_later_incident() {
        let later = [
            (Promise::Discoverable, 10.1),
            (Promise::NeverBack, 10.2),
            (Promise::NeverBack, 13.0),
        ];
        let all = incidents([(Promise::NeverBack, 10.0); 100].into_iter().chain(later));
        assert_eq!(
            all.iter().map(Incident::summary).collect::<Vec<_>>(),
            [
                "10.0 s: wrong 0; 100 more until 10.2 s, at nodes 1, 2",
                "10.1 s: wrong 100",
                "13.0 s: wrong 102"
            ]
        );
        assert_eq!(all[0].violations.len(), KEPT);
    }

    #[test]
    fn each_logged_error_is_shown() {
        assert_eq!(
            incidents([(Promise::Healthy, 1.0); 2])[0].summary(),
            "1.0 s: wrong 0\nwrong 1"
        );
    }

    #[test]
    fn the_schedule_has_the_faults_of_the_last_seconds() {
        let injected = [
            (FaultKind::Pause, 0, 70.0, 76.0),
            (FaultKind::CutOff, 2, 80.5, 88.5),
            (FaultKind::KillLeader, 1, 99.8, 102.0),
            (FaultKind::OneWay, 0, 100.1, 108.1),
        ];
        let injected = injected.map(|(kind, node, from, until)| InjectedFault {
            fault: TargetedFault {
                kind,
                node,
                jump: 0,
            },
            from,
            until,
            target: String::new(),
            evidence: None,
        });
        let all = incidents([
            (Promise::NeverBack, 100.0),
            (Promise::Linearizable, 100.0),
            (Promise::NeverBack, 140.0),
        ]);
        assert_eq!(
            schedule(&all[0].window(&injected)),
            "cut-off:3@0s,kill-leader:2@19.3s"
        );
        assert!(all[1].window(&injected).is_empty());
        assert_eq!(
            schedule(&all[2].window(&injected)),
            "kill-leader:2@0s,one-way:1@0.3s"
        );
    }
}
