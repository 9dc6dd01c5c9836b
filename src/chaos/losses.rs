//! Follows what the applications of a deployed cluster lose during a run.
//!
//! The workload reconnects as a well-configured SDK does. A real application may know only one
//! node, or take longer than its lease. Only the cluster sees that, so its own losses are reported.
//! It forgets a loss when the instances return, so each node is asked all through the run.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use roster_schema::{AffectedService, IncidentList, LossParams, ServiceName, Severity, endpoints};
use serde::Serialize;

use crate::{http_client::quote, journal::RunJournal, judge::Period, target::Target};

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Sightings that are so many intervals apart belong to different losses.
const GAP_INTERVALS: u32 = 4;
/// The most losses that a run keeps, to bound its memory.
const MAX_LOSSES: usize = 10_000;
/// How many losses get a line while the run goes on.
const ANNOUNCED_LOSSES: usize = 10;

/// A loss of instances of one service, as the cluster has reported it.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(crate) struct ApplicationLoss {
    /// The service as `namespace:group:name`.
    pub service: String,
    /// From the first to the last answer that had the loss.
    #[serde(flatten)]
    pub period: Period,
    /// The most instances that were missing at once.
    pub lost: usize,
    /// The number of instances before that.
    pub expected: usize,
}

/// The losses that began during a run.
#[derive(Clone, Default)]
pub(crate) struct ApplicationLosses {
    /// In the order in which they were first seen.
    pub all: Vec<ApplicationLoss>,
    /// The position of each service's newest loss in `all`.
    newest: BTreeMap<ServiceName, usize>,
}

impl ApplicationLosses {
    /// Adds a sighting. It continues the service's last loss if that was seen at most `gap` seconds
    /// before. Returns whether it begins a new one.
    pub(crate) fn note(&mut self, at: f64, gap: f64, affected: &AffectedService) -> bool {
        let expected = affected.lost_count + affected.remaining_count;
        if let Some(&index) = self.newest.get(&affected.service)
            && at - self.all[index].period.until <= gap
        {
            let loss = &mut self.all[index];
            loss.period.until = at;
            loss.lost = loss.lost.max(affected.lost_count);
            loss.expected = loss.expected.max(expected);
            return false;
        }
        if self.is_truncated() {
            return false;
        }

        let ServiceName {
            namespace,
            group,
            name,
        } = &affected.service;
        self.newest.insert(affected.service.clone(), self.all.len());
        self.all.push(ApplicationLoss {
            service: format!("{namespace}:{group}:{name}"),
            period: Period::new(at, at),
            lost: affected.lost_count,
            expected,
        });
        true
    }

    /// Whether further losses are left out.
    pub(crate) fn is_truncated(&self) -> bool {
        self.all.len() >= MAX_LOSSES
    }
}

/// How many instances the losses in `period` have. Of each service, the worst loss counts.
pub(crate) fn count_lost_instances(losses: &[ApplicationLoss], period: Period) -> usize {
    let mut by_service = BTreeMap::<&str, usize>::new();
    for loss in losses.iter().filter(|loss| loss.period.overlaps(period)) {
        let worst = by_service.entry(loss.service.as_str()).or_default();
        *worst = loss.lost.max(*worst);
    }
    by_service.values().sum()
}

/// The time of each service's loss, by the clock of the node that has answered.
type LossTimes = BTreeMap<ServiceName, u64>;

fn loss_times(list: &IncidentList) -> LossTimes {
    list.incidents
        .iter()
        .flat_map(|incident| &incident.services)
        .map(|affected| (affected.service.clone(), affected.at))
        .collect()
}

/// The services in `list` that have lost an instance since the answer `earlier` of the same node.
/// A deregistration that hurts nobody does not count.
fn new_losses<'a>(list: &'a IncidentList, earlier: &LossTimes) -> Vec<&'a AffectedService> {
    list.incidents
        .iter()
        .filter(|incident| incident.severity != Severity::Info)
        .flat_map(|incident| &incident.services)
        .filter(|affected| affected.lost_count > 0)
        .filter(|affected| earlier.get(&affected.service) < Some(&affected.at))
        .collect()
}

/// Records the losses that one node reports. Never returns.
pub(crate) async fn watch(target: Arc<Target>, journal: Arc<RunJournal>, node: usize) {
    let main = &target.nodes[node].main;
    let gap = (target.timing.pause(POLL_INTERVAL) * GAP_INTERVALS).as_secs_f64();
    let params = LossParams::default();

    // The first answer has the losses from before the run. A comparison with the start of the run
    // would depend on the clock of this machine.
    let mut first_answer = None;
    loop {
        if let Some(list) = target.http.ask(main, endpoints::LIST_LOSSES, &params).await {
            let earlier = first_answer.get_or_insert_with(|| loss_times(&list));
            record(&journal, gap, &new_losses(&list, earlier));
        }
        target.pause(POLL_INTERVAL).await;
    }
}

/// Adds one answer to the journal, and prints the first losses of the run.
fn record(journal: &RunJournal, gap: f64, services: &[&AffectedService]) {
    let at = journal.seconds();
    let mut announced = Vec::new();
    {
        let mut records = journal.records();
        let losses = records.application_losses.get_or_insert_default();
        for affected in services {
            if losses.note(at, gap, affected) && losses.all.len() <= ANNOUNCED_LOSSES {
                announced.extend(losses.all.last().cloned());
            }
        }
    }

    for loss in announced {
        journal.say(format_args!(
            "the cluster reports that {} lost {} of {} instances",
            quote(loss.service.as_bytes()),
            loss.lost,
            loss.expected
        ));
    }
}

#[cfg(test)]
mod tests {
    use roster_schema::LossIncident;

    use super::*;

    fn affected(name: &str, lost: usize, at: u64) -> AffectedService {
        AffectedService {
            service: ServiceName {
                namespace: "prod".into(),
                group: "g".into(),
                name: name.into(),
            },
            lost_count: lost,
            remaining_count: 3 - lost,
            at,
            ..AffectedService::default()
        }
    }

    fn answer(severity: Severity, services: Vec<AffectedService>) -> IncidentList {
        IncidentList {
            incidents: vec![LossIncident {
                severity,
                services,
                ..LossIncident::default()
            }],
            ..IncidentList::default()
        }
    }

    #[test]
    fn only_harmful_losses_of_the_run_count() {
        let before = vec![affected("old", 1, 10), affected("worse", 1, 10)];
        let earlier = loss_times(&answer(Severity::Warning, before));
        let services = vec![
            affected("old", 1, 10),
            affected("worse", 2, 20),
            affected("new", 3, 20),
            affected("disabled", 0, 20),
        ];

        let harmful = answer(Severity::Critical, services.clone());
        assert_eq!(new_losses(&harmful, &earlier), [&services[1], &services[2]]);
        let harmless = answer(Severity::Info, services);
        assert!(new_losses(&harmless, &earlier).is_empty());
    }

    #[test]
    fn close_sightings_are_one_loss_with_its_worst_number() {
        let mut losses = ApplicationLosses::default();
        for (at, lost) in [(10.0, 1), (12.0, 3), (18.0, 2), (40.0, 1)] {
            losses.note(at, 8.0, &affected("orders", lost, 0));
        }
        losses.note(41.0, 8.0, &affected("stock", 2, 0));

        let first = ApplicationLoss {
            service: "prod:g:orders".into(),
            period: Period::new(10.0, 18.0),
            lost: 3,
            expected: 3,
        };
        assert_eq!((&losses.all[0], losses.all.len()), (&first, 3));
        let count = |from, until| count_lost_instances(&losses.all, Period::new(from, until));
        assert_eq!(count(0.0, 50.0), 5);
        assert_eq!(count(20.0, 30.0), 0);
        assert_eq!(count(30.0, 50.0), 3);
    }
}
