//! Describes an incident in terms of applications: what was lost, who calls it, and which change
//! of a config came just before.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use roster_engine::timeline::{Timeline, span};
use roster_model::{Language, Millis, phrase};
use roster_schema::{
    AffectedService, DependencyEntry, IncidentCause, LossIncident, SuspectedChange,
};

use crate::{
    configs::changes::{ChangeEvidence, Suspect},
    losses::{
        CommonCause, Departure, LossGroup, ServiceLoss,
        reasons::{end_reason, failure_kind},
    },
};

/// What the descriptions of all incidents of one report need.
pub(super) struct IncidentReporter {
    /// The wall time of the report.
    pub(super) now: Millis,
    /// Has the language and the names of nodes.
    pub(super) names: Timeline,
    pub(super) evidence: ChangeEvidence,
}

impl IncidentReporter {
    pub(super) fn report(&self, group: &LossGroup) -> LossIncident {
        let services = &group.services;
        let applications = one_service_per_application(services);
        let application = match applications.as_slice() {
            [only] if services.len() > 1 => Some(only.application().1.into()),
            _ => None,
        };
        let (cause, host) = match &group.cause {
            None | Some(CommonCause::Application(..)) => (None, None),
            Some(CommonCause::Trigger(_) | CommonCause::Symptom(_)) => (None, None),
            Some(CommonCause::Node(_)) => (Some(IncidentCause::Node), None),
            Some(CommonCause::Zone(_)) => (Some(IncidentCause::Zone), None),
            Some(CommonCause::Host(host)) => (Some(IncidentCause::Host), Some(host.clone())),
        };

        let departures = services.iter().flat_map(|service| &service.departures);
        let mut config_changes = Vec::new();
        for suspect in self.evidence.suspects(departures) {
            config_changes.push(report_suspect(self.names.language, suspect));
        }

        let callers = merge_callers(services);
        LossIncident {
            message: self.describe(group, &applications, &callers),
            cause,
            cause_message: self.describe_end(group),
            host,
            application,
            severity: services
                .iter()
                .map(ServiceLoss::severity)
                .max()
                .unwrap_or_default(),
            services: services.iter().map(report_service).collect(),
            callers,
            config_changes,
        }
    }

    /// Says what was lost, when and where, who calls the services, and whether the callers have
    /// failed over to a standby site.
    fn describe(
        &self,
        group: &LossGroup,
        applications: &[&ServiceLoss],
        callers: &[DependencyEntry],
    ) -> String {
        let language = self.names.language;
        let what = self.describe_loss(group, applications);
        let it = if applications.len() == 1 {
            phrase!(language, "pronoun-singular")
        } else {
            phrase!(language, "pronoun-plural")
        };
        let hurt = describe_callers(language, &group.services, callers, &it);

        let mut standby_sites = BTreeSet::new();
        for service in &group.services {
            standby_sites.extend(service.standby_site.as_deref());
        }
        if standby_sites.is_empty() {
            return phrase!(language, "loss-and-effect", what, hurt);
        }
        let sites = Vec::from_iter(standby_sites).join(", ");
        phrase!(language, "loss-with-failover", what, hurt, sites)
    }

    /// Says why the instances were lost. `None` unless all were lost for the same reason.
    fn describe_end(&self, group: &LossGroup) -> Option<String> {
        let worst = group.services.first()?;
        let last = worst
            .departures
            .iter()
            .max_by_key(|departure| departure.at)?;
        let reason = end_reason(last);

        // An incident that was grouped by this reason does not count the earlier departures.
        let mut departures = group
            .services
            .iter()
            .flat_map(|service| &service.departures);
        let is_grouped_by_reason = reason.is_some() && group.cause == reason;
        let differs = |departure: &Departure| {
            end_reason(departure) != reason || failure_kind(departure) != failure_kind(last)
        };
        if !is_grouped_by_reason && departures.any(differs) {
            return None;
        }

        let why = last.describe(&self.names)?;
        if group.services.len() == 1 && worst.loss.lost == 1 {
            return Some(why);
        }
        let language = self.names.language;
        Some(phrase!(language, "loss-common-cause", why))
    }

    /// A phrase that says how many instances the applications lost, when and where.
    fn describe_loss(&self, group: &LossGroup, applications: &[&ServiceLoss]) -> String {
        let language = self.names.language;
        let newest = group.services.iter().map(|service| service.loss.wall).max();
        let age = self.now.saturating_sub(newest.unwrap_or_default());
        let ago = span(language, age.max(1_000));

        let place = match &group.cause {
            Some(CommonCause::Host(host)) => phrase!(language, "place-host", host),
            Some(CommonCause::Zone(zone)) => phrase!(language, "place-zone", zone),
            Some(CommonCause::Node(node)) => {
                let node = self.names.name(*node);
                phrase!(language, "place-node", node)
            }
            None | Some(CommonCause::Application(..)) => String::new(),
            Some(CommonCause::Trigger(_) | CommonCause::Symptom(_)) => String::new(),
        };

        let mut lost = 0;
        for (candidate, explained) in applications.iter().flat_map(|service| &service.causes) {
            if group.cause.as_ref() == Some(candidate) {
                lost += explained;
            }
        }
        let [only] = applications else {
            let count = applications.len();
            let what = phrase!(language, "loss-of-applications", count, lost, ago, place);
            // The place may be empty.
            return what.trim_end().to_owned();
        };

        // The loss of a single interface says nothing about the rest of its application.
        let name = match group.cause {
            Some(_) => only.application().1,
            None => only.loss.service.name.as_str(),
        };
        if only.loss.lost == 0 {
            return phrase!(language, "loss-all-disabled", name, ago);
        }
        let are_all_in_one_place = !place.is_empty() && lost == only.loss.lost;
        let lost = only.loss.lost;
        let had = lost + only.loss.left;
        let what = if had == 1 {
            phrase!(language, "loss-of-only-instance", name, ago)
        } else {
            phrase!(language, "loss-of-instances", name, lost, had, ago)
        };
        if are_all_in_one_place {
            phrase!(language, "loss-at-place", what, place)
        } else {
            what
        }
    }
}

/// For each application, the service that shows best how many of its processes are gone. An
/// interface is preferred, because the service with the application's name may have several ports
/// of each process.
fn one_service_per_application(services: &[ServiceLoss]) -> Vec<&ServiceLoss> {
    let rank = |service: &ServiceLoss| (!service.app.is_empty(), service.loss.lost);
    let mut by_application = BTreeMap::new();
    for service in services {
        let best = by_application
            .entry(service.application())
            .or_insert(service);
        if rank(service) > rank(best) {
            *best = service;
        }
    }
    by_application.into_values().collect()
}

/// The callers of these services, each application once, in the order of their names.
fn merge_callers(services: &[ServiceLoss]) -> Vec<DependencyEntry> {
    let mut by_application = BTreeMap::new();
    for service in services {
        for caller in &service.dependencies.callers {
            let namespace = match &caller.service {
                Some(registered) => &registered.namespace,
                None => &service.loss.service.namespace,
            };
            let known = by_application
                .entry((caller.name(), namespace))
                .or_insert_with(|| caller.clone());
            // The same connections subscribe to several of the services.
            known.connections = known.connections.max(caller.connections);
        }
    }
    by_application.into_values().collect()
}

/// A phrase that says who is affected by these losses, such as "3 applications call it".
fn describe_callers(
    language: Language,
    services: &[ServiceLoss],
    callers: &[DependencyEntry],
    it: &str,
) -> String {
    let mut subscriptions = 0;
    let mut subscribers = 0;
    let mut former_callers = 0;
    let mut has_other_readers = false;
    let mut is_complete = true;
    let mut is_filtered = false;
    for ServiceLoss { dependencies, .. } in services {
        subscriptions += dependencies.consumers;
        subscribers = dependencies.consumers.max(subscribers);
        former_callers = dependencies.former_callers.max(former_callers);
        has_other_readers |= dependencies.has_other_readers;
        is_complete &= dependencies.is_complete && !dependencies.is_cut;
        is_filtered |= dependencies.is_filtered;
    }

    // A caller that is known only by its address may or may not be another application.
    let count = callers
        .iter()
        .filter(|caller| caller.name().parse::<IpAddr>().is_err())
        .count();
    let effect = match (count, subscribers) {
        (0, 0) if has_other_readers => return phrase!(language, "read-without-subscription", it),
        (0, 0) if former_callers == 1 => return phrase!(language, "one-former-caller", it),
        (0, 0) if former_callers > 1 => {
            return phrase!(language, "former-callers", former_callers, it);
        }
        (0, 0) if is_complete => return phrase!(language, "no-subscribers", it),
        (0, 0) => return phrase!(language, "callers-unknown", it),
        (0, 1) => phrase!(language, "one-subscriber", it),
        (0, _) => phrase!(language, "subscribers", subscribers, it),
        (1, _) => phrase!(language, "one-calling-application", it),
        _ => phrase!(language, "calling-applications", count, it),
    };

    let is_exact = if count == 0 {
        subscribers == subscriptions
    } else {
        count == callers.len() && !is_filtered
    };
    if is_exact && is_complete {
        effect
    } else {
        phrase!(language, "at-least", effect)
    }
}

fn report_service(
    ServiceLoss {
        loss, dependencies, ..
    }: &ServiceLoss,
) -> AffectedService {
    AffectedService {
        service: (&*loss.service).into(),
        lost_count: loss.lost,
        remaining_count: loss.left,
        outage: loss.is_outage,
        at: loss.wall,
        subscriber_count: dependencies.subscribers,
        callers: dependencies.callers.clone(),
    }
}

fn report_suspect(language: Language, Suspect { change, delay }: Suspect) -> SuspectedChange {
    let what = change.describe(language);
    let delay = span(language, delay);
    let mut text = phrase!(language, "possible-cause", what, delay);
    if !change.is_in_effect {
        text = phrase!(language, "config-changed-since", text);
    }

    SuspectedChange {
        config: change.config,
        gray: change.gray,
        revision: change.revision,
        at: change.by.at,
        message: text,
        rollback: change.rollback,
    }
}
