//! Turns the current losses into a bounded number of series of `roster_services_with_losses`.
//!
//! A loss whose service cannot be named is still counted, under its namespace or without a name. So
//! an alert never depends on a limit or on a permission, and only its labels do.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use compact_str::CompactString;
use roster_engine::registry::Views;
use roster_model::{Cause, ServiceKey};
use roster_runtime::metrics::{GaugeText, names};
use strum::VariantArray;

use crate::{
    losses::{Loss, LossTracker, Losses},
    named_metrics::NameFilter,
};

/// The most services that have a series of their own. As many namespaces may follow.
const MAX_NAMES: usize = 200;

/// What a service has lost, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray)]
enum Damage {
    /// No available instance is left, and one departed unexpectedly.
    AllFailed,
    /// All instances departed on purpose.
    AllStopped,
    /// Healthy instances are left, but each is disabled, drained or without weight.
    AllDisabled,
    /// Available instances are left. Such a loss is always unexpected.
    SomeFailed,
}

impl Damage {
    fn of(loss: &Loss) -> Self {
        if !loss.is_outage {
            Self::SomeFailed
        } else if !loss.is_orderly {
            Self::AllFailed
        } else if loss.left == 0 {
            Self::AllStopped
        } else {
            Self::AllDisabled
        }
    }

    /// The values of the labels `lost` and `reason`.
    fn labels(self) -> (&'static str, &'static str) {
        match self {
            Self::AllFailed => ("all", "failed"),
            Self::AllStopped => ("all", "stopped"),
            Self::AllDisabled => ("all", "disabled"),
            Self::SomeFailed => ("some", "failed"),
        }
    }
}

/// Whether a service has callers at this node, or had them before its loss.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, VariantArray, strum::IntoStaticStr,
)]
#[strum(serialize_all = "lowercase")]
enum Subscribed {
    True,
    /// Its instances were lost with their node, and only that node knew its own subscribers.
    Unknown,
    False,
}

/// The labels of a series that name nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct LossKind {
    damage: Damage,
    subscribed: Subscribed,
}

impl LossKind {
    /// Whether `RosterServiceOutage` fires for it.
    fn is_critical(self) -> bool {
        self.damage != Damage::SomeFailed && self.subscribed != Subscribed::False
    }
}

/// What the labels of a series name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Unnamed,
    Namespace(CompactString),
    Service(Arc<ServiceKey>),
}

/// The number of services with a loss, for each series.
#[derive(Debug, Default)]
pub(crate) struct LossSeries(BTreeMap<(Subject, LossKind), usize>);

impl LossSeries {
    /// Gives the most important losses a series of their own. The namespaces take turns, so that
    /// one cannot use up all names.
    fn new(mut losses: Vec<(Arc<ServiceKey>, LossKind)>) -> Self {
        // The order of the names is the same in each sample, so that no alert changes its labels
        // without a reason.
        losses.sort_unstable();
        let mut ranks = BTreeMap::<_, usize>::new();
        let mut ranked = Vec::new();
        for (service, kind) in losses {
            let is_minor = !kind.is_critical();
            let rank = ranks
                .entry((is_minor, service.namespace.clone()))
                .or_default();
            *rank += 1;
            ranked.push(((is_minor, *rank), service, kind));
        }
        ranked.sort_by_key(|(rank, ..)| *rank);

        let mut series = Self::default();
        let mut namespaces = BTreeSet::new();
        for (position, (_, service, kind)) in ranked.into_iter().enumerate() {
            let subject = if position < MAX_NAMES {
                Subject::Service(service)
            } else if namespaces.len() < MAX_NAMES || namespaces.contains(&service.namespace) {
                namespaces.insert(service.namespace.clone());
                Subject::Namespace(service.namespace.clone())
            } else {
                Subject::Unnamed
            };
            series.add(subject, kind, 1);
        }
        series
    }

    fn add(&mut self, subject: Subject, kind: LossKind, services: usize) {
        *self.0.entry((subject, kind)).or_default() += services;
    }

    /// The gauge in the text format of Prometheus, with the names that `filter` shows.
    pub(crate) fn render(&self, filter: NameFilter<'_>) -> String {
        // The unnamed series always exist, so that a dashboard shows 0 instead of "no data".
        let mut visible = Self::default();
        for &damage in Damage::VARIANTS {
            for &subscribed in Subscribed::VARIANTS {
                visible.add(Subject::Unnamed, LossKind { damage, subscribed }, 0);
            }
        }

        for ((subject, kind), services) in &self.0 {
            let shown = match subject {
                Subject::Service(service) if filter.shows_service(service) => subject.clone(),
                Subject::Namespace(id) if filter.shows_services_of(id) => subject.clone(),
                _ => Subject::Unnamed,
            };
            visible.add(shown, *kind, *services);
        }

        let mut gauge = GaugeText::new(names::LOSSES);
        for ((subject, kind), services) in &visible.0 {
            let (lost, reason) = kind.damage.labels();
            let mut labels: Vec<(&str, &str)> = vec![
                ("lost", lost),
                ("subscribed", <&'static str>::from(kind.subscribed)),
                ("reason", reason),
            ];
            match subject {
                Subject::Unnamed => {}
                Subject::Namespace(id) => labels.push(("namespace", id.as_str())),
                Subject::Service(service) => labels.extend([
                    ("namespace", service.namespace.as_str()),
                    ("group", service.group.as_str()),
                    ("service", service.name.as_str()),
                ]),
            }
            gauge.sample(&labels, *services);
        }
        gauge.into_text()
    }
}

/// Whether one of the lost instances of a service ended because its node had failed.
fn is_lost_with_node(tracker: &LossTracker, service: &ServiceKey) -> bool {
    tracker
        .lost(service)
        .filter_map(|departure| departure.cause.as_ref())
        .any(|cause| matches!(cause.original(), Cause::LeaseOver(_)))
}

impl Losses<'_> {
    /// Samples the current losses for the metrics. Does nothing if the flight recorder is off.
    ///
    /// A scrape only reads the last sample. It needs no login, so it must cost little, and it must
    /// not wait for the disk of the recorder.
    pub(crate) async fn sample_losses(self) {
        let Some(recorder) = &self.ops.recorder else {
            return;
        };

        let ops = self.ops.clone();
        let sample =
            recorder.with_losses(move |tracker, views| ops.losses().loss_series(tracker, views));
        // After a failure the last sample stays, because an empty one would end all alerts.
        if let Ok(series) = sample.await {
            *self.ops.sampled_losses.lock() = Arc::new(series);
        }
    }

    fn loss_series(self, tracker: &LossTracker, views: &Views) -> LossSeries {
        let mut losses = Vec::new();
        for loss in tracker.current(views) {
            let kind = LossKind {
                damage: Damage::of(&loss),
                subscribed: self.find_callers(&loss, tracker, views),
            };
            if loss.lost > 0 || kind.is_critical() {
                losses.push((loss.service, kind));
            }
        }
        LossSeries::new(losses)
    }

    fn find_callers(self, loss: &Loss, tracker: &LossTracker, views: &Views) -> Subscribed {
        let has_callers = loss.former_callers > 0
            || views
                .find(&loss.service)
                .is_some_and(|service| service.callers() > 0)
            || self.ops.has_other_readers(views, &loss.service);

        if has_callers {
            Subscribed::True
        } else if is_lost_with_node(tracker, &loss.service) {
            Subscribed::Unknown
        } else {
            Subscribed::False
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CRITICAL: LossKind = LossKind {
        damage: Damage::AllFailed,
        subscribed: Subscribed::True,
    };
    const MINOR: LossKind = LossKind {
        subscribed: Subscribed::False,
        ..CRITICAL
    };

    fn key(namespace: &str, name: &str) -> Arc<ServiceKey> {
        Arc::new(ServiceKey::new(namespace, "", name).expect("legal"))
    }

    #[test]
    fn a_flood_in_one_namespace_displaces_no_name_of_another() {
        let mut losses = vec![(key("prod", "orders"), CRITICAL)];
        for number in 0..2 * MAX_NAMES {
            losses.push((key("dev", &format!("s{number}")), CRITICAL));
            losses.push((key(&format!("job-{number}"), "s"), MINOR));
        }
        let LossSeries(series) = LossSeries::new(losses);

        let orders = Subject::Service(key("prod", "orders"));
        assert_eq!(series[&(orders, CRITICAL)], 1);
        let dev = Subject::Namespace("dev".into());
        assert_eq!(series[&(dev, CRITICAL)], MAX_NAMES + 1);
        assert_eq!(series[&(Subject::Unnamed, MINOR)], MAX_NAMES + 1);

        assert_eq!(series.len(), 2 * MAX_NAMES + 1);
        let counted: usize = series.values().sum();
        assert_eq!(counted, 4 * MAX_NAMES + 1, "each loss counts once");
    }

    #[test]
    fn the_names_do_not_depend_on_the_order_of_the_losses() {
        let mut losses = Vec::new();
        for number in 0..2 * MAX_NAMES {
            losses.push((key("dev", &format!("s{number}")), CRITICAL));
        }
        let forwards = LossSeries::new(losses.clone());
        losses.reverse();

        assert_eq!(forwards.0, LossSeries::new(losses).0);
    }
}
