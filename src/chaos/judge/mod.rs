//! Decides whether an observation breaks a promise. This module has no clocks and no sockets.
//!
//! Follow a push that took 9 s. The subscriber reports the [`Delay`], with its own node and that of
//! the provider. The [`FaultHistory`] says that the provider's node was cut off for the first 8 s.
//! `exemptions.rs` takes that period out, and the rest is within the deadline. So the judge counts
//! an exemption. Had a third node been cut off instead, it would have returned a violation.

mod exemptions;
mod history;
mod observation;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

pub(crate) use self::{
    history::{Effect, FaultHistory, Outage, Period},
    observation::{Absence, Death, Delay, Ghost, Observation},
};
use crate::{
    incident::{Sighting, Violation},
    promise::{Deadline, Exemption, PUSH_DEADLINE, Promise, Timing, WRITE_DEADLINE},
    workload::ServiceAndAddress,
};

/// How long a node may report full health while it is behind, in seconds. It has the deadline of a
/// write to notice, and that of a push to say so.
pub(crate) const HONESTY_DEADLINE: f64 = WRITE_DEADLINE + PUSH_DEADLINE;

/// What was measured for one deadline.
#[derive(Clone, Default, Serialize)]
pub(crate) struct DeadlineStatistics {
    /// How many writes, pushes or deaths were followed to their end.
    pub count: usize,
    /// The longest of them, in seconds.
    pub slowest: f64,
    /// Why that one was allowed to miss the deadline. `None` if it did not need or have an
    /// exemption.
    pub cause: Option<String>,
    /// The rule that allowed it.
    pub exemption: Option<Exemption>,
}

/// Judges observations, and keeps their statistics.
#[derive(Clone, Default)]
pub(crate) struct Judge {
    pub deadlines: BTreeMap<Deadline, DeadlineStatistics>,
    /// How many writes, pushes and instances each exemption has applied to.
    pub exemptions: BTreeMap<Exemption, usize>,
    /// An instance is seen in many lists, but counts once for each exemption.
    exempt_instances: BTreeSet<(Exemption, ServiceAndAddress)>,
}

impl Judge {
    /// Returns the promises that an observation breaks. `history` must be complete up to its time.
    pub(crate) fn judge(
        &mut self,
        history: &FaultHistory,
        observation: Observation,
    ) -> Vec<Violation> {
        let mut violations = Vec::new();
        match observation {
            Observation::Delay(delay) => {
                violations.extend(self.judge_delay(history, &delay));
                violations.extend(judge_honesty(history, &delay));
            }
            Observation::Ghost(ghost) => violations.extend(self.judge_ghost(history, ghost)),
            Observation::Absence(absence) => {
                violations.extend(self.judge_absence(history, absence));
            }
            Observation::Rejoin { node, period } => {
                return Vec::from_iter(self.judge_rejoin(history, node, period));
            }
        }

        // Slowness alone can cause all but a rejoin, because it also lets leases run out.
        if history.timing == Timing::Ignored {
            violations.clear();
        }
        violations
    }

    /// Counts a write, a push or a death that was followed to its end.
    pub(crate) fn count(&mut self, deadline: Deadline) {
        self.deadlines.entry(deadline).or_default().count += 1;
    }

    /// Counts a dead provider that has left all lists at this time, unless the fault of its node
    /// may have removed it. That would not show that the node noticed the death.
    pub(crate) fn count_departure(&mut self, history: &FaultHistory, death: Death, at: f64) {
        let listed = Period::new(death.at, at);
        let is_disturbed = history
            .outages
            .iter()
            .any(|outage| death.may_belong_to(outage.node) && outage.period.overlaps(listed));
        if !is_disturbed {
            self.count(death.deadline);
        }
    }

    /// Whether something with this deadline was followed to its end.
    pub(crate) fn has_seen(&self, deadline: Deadline) -> bool {
        self.deadlines
            .get(&deadline)
            .is_some_and(|statistics| statistics.count > 0)
    }

    fn judge_delay(&mut self, history: &FaultHistory, delay: &Delay) -> Option<Violation> {
        let deadline = delay.deadline.seconds();
        let took = delay.period.length();
        if delay.is_done {
            self.count(delay.deadline);
        }
        if took <= deadline {
            self.measure(delay.deadline, took, None);
            return None;
        }

        // A fault starts the deadline anew. A stall only stops its clock.
        let exempt = exemptions::exempt_delay(history, delay);
        let holes: Vec<Period> = exempt.iter().map(|exempt| exempt.period).collect();
        let mut late_parts = delay.period.subtract(&holes);
        late_parts.retain(|part| part.length() > deadline);

        if let Some(part) = late_parts
            .iter()
            .find(|part| history.observed_seconds(**part) > deadline)
        {
            self.measure(delay.deadline, took, None);
            return Some(report_delay(delay, *part));
        }

        let (exemption, cause) = match exempt.first() {
            Some(fault) if late_parts.is_empty() => (fault.exemption, fault.cause.as_str()),
            _ => (Exemption::MachineStalled, "the machine stalled"),
        };
        *self.exemptions.entry(exemption).or_default() += 1;
        self.measure(delay.deadline, took, Some((exemption, cause)));
        None
    }

    fn judge_ghost(&mut self, history: &FaultHistory, ghost: Ghost) -> Option<Violation> {
        let deadline = ghost.death.deadline;
        let age = ghost.at - ghost.death.at;
        if age <= deadline.seconds() {
            self.measure(deadline, age, None);
            return None;
        }

        if let Some(exemption) = exemptions::exempt_ghost(history, &ghost) {
            let cause = match exemption {
                Exemption::MachineStalled => "the machine stalled",
                _ => "a fault began a lease",
            };
            self.measure(deadline, age, Some((exemption, cause)));
            self.exempt_instance(exemption, ghost.sighting);
            return None;
        }

        self.measure(deadline, age, None);
        let end = match deadline {
            Deadline::Deregistered => "deregistered it",
            Deadline::HeartbeatsStopped => "sent its last heartbeat",
            Deadline::Frozen => "froze",
            _ => "was killed",
        };
        Some(Violation {
            promise: deadline.promise(),
            at: ghost.at,
            what: format!(
                "{} was still listed {age:.1} s after its provider {end}",
                ghost.sighting
            ),
            sighting: Some(ghost.sighting),
        })
    }

    fn judge_absence(&mut self, history: &FaultHistory, absence: Absence) -> Option<Violation> {
        if let Some(exemption) = exemptions::exempt_absence(history, &absence) {
            self.exempt_instance(exemption, absence.sighting);
            return None;
        }

        let state = if absence.is_listed {
            "unhealthy"
        } else {
            "missing"
        };
        Some(Violation {
            promise: Promise::Discoverable,
            at: absence.at,
            what: format!(
                "{} was {state}, although its provider lives",
                absence.sighting
            ),
            sighting: Some(absence.sighting),
        })
    }

    fn judge_rejoin(
        &mut self,
        history: &FaultHistory,
        node: usize,
        period: Period,
    ) -> Option<Violation> {
        let has_cause = history.outages.iter().any(|outage| {
            outage.node == node
                && outage.effect == Effect::DataLost
                && outage.period.overlaps(period)
        });
        if has_cause {
            *self.exemptions.entry(Exemption::DataLost).or_default() += 1;
            return None;
        }

        Some(Violation {
            promise: Promise::Honest,
            at: period.until,
            what: format!(
                "node {} discarded its data, and joined as a new member",
                node + 1
            ),
            sighting: None,
        })
    }

    /// Keeps the longest time for a deadline, with its exemption and the cause of that.
    fn measure(&mut self, deadline: Deadline, seconds: f64, exempt: Option<(Exemption, &str)>) {
        let statistics = self.deadlines.entry(deadline).or_default();
        if seconds > statistics.slowest {
            statistics.slowest = seconds;
            statistics.exemption = exempt.map(|(exemption, _)| exemption);
            statistics.cause = exempt.map(|(_, cause)| cause.to_owned());
        }
    }

    fn exempt_instance(&mut self, exemption: Exemption, sighting: Sighting) {
        if self.exempt_instances.insert((exemption, sighting.instance)) {
            *self.exemptions.entry(exemption).or_default() += 1;
        }
    }
}

/// The violation for a delay that had no exemption during `late_part`.
fn report_delay(delay: &Delay, late_part: Period) -> Violation {
    let verb = if delay.is_done {
        "took"
    } else {
        "was not done after"
    };
    let mut what = format!("{} {verb} {:.1} s", delay.what, delay.period.length());
    if late_part != delay.period {
        what += &format!(", {:.1} s of them without a fault", late_part.length());
    }
    Violation {
        promise: delay.deadline.promise(),
        at: late_part.from + delay.deadline.seconds(),
        what,
        sighting: None,
    }
}

/// Reports a node that kept claiming full health during a delay. That applies during any fault.
fn judge_honesty(history: &FaultHistory, delay: &Delay) -> Option<Violation> {
    if delay.period.length() <= HONESTY_DEADLINE || delay.deadline.needs_suspicion() {
        return None;
    }

    for claim in &history.nodes[delay.node].claims_health.periods {
        if let Some(shared) = claim.intersect(delay.period)
            && history.observed_seconds(shared) > HONESTY_DEADLINE
        {
            return Some(Violation {
                promise: Promise::Honest,
                at: shared.from + HONESTY_DEADLINE,
                what: format!(
                    "node {} reported a healthy cluster for {:.0} s, while {} was not done",
                    delay.node + 1,
                    shared.length(),
                    delay.what
                ),
                sighting: None,
            });
        }
    }
    None
}
