//! The limits of the guarantees as rules: which fault allows what, and for how long
//! (`docs/development/chaos.md`). All times are in seconds.

use super::{Absence, Delay, Effect, FaultHistory, Ghost, Outage, Period};
use crate::promise::{
    CUT_OFF_HOLD, Deadline, Exemption, GHOST_MARGIN, HEARTBEAT_LEASE, HEARTBEAT_TIMEOUT,
    LONGEST_HEARTBEAT_HOLD, NODE_DOWN_LEASE, WRITE_DEADLINE,
};

/// How long nodes may need to connect to each other again after a repair.
const RECONNECT: f64 = 3.0;
/// A node saves its instances this often. So a restart may bring back what was removed so long
/// before, and may lengthen a lease by as much.
const JOURNAL_INTERVAL: f64 = 5.0;
/// Clients give up their connection after 3 s. Stalls that add up to less cannot be the reason.
const DISCONNECTING_STALL: f64 = 2.0;
/// A node that was paused for so long starts its timeouts again.
const NODE_PAUSE: f64 = 1.0;
/// How long the other nodes may need to take over the providers of a killed node.
const TAKEOVER: f64 = 5.0;
/// A node returns late if it is ready this much later than another node.
const LATE_RETURN: f64 = 0.25;

/// A period after which a deadline begins anew.
pub(super) struct ExemptPeriod {
    pub period: Period,
    pub exemption: Exemption,
    /// For the report, as in `node 2 was down`.
    pub cause: String,
}

/// The faults that lay on the path of a write or a push, the most direct ones first.
pub(super) fn exempt_delay(history: &FaultHistory, delay: &Delay) -> Vec<ExemptPeriod> {
    let needs_quorum = delay.deadline.needs_quorum();
    // After a repair, Raft has the deadline of a write to elect a leader and to catch up.
    let mut recovery = WRITE_DEADLINE - delay.deadline.seconds();
    if delay.deadline.needs_suspicion() {
        recovery = RECONNECT;
    } else if !needs_quorum {
        recovery = recovery.min(RECONNECT);
    }

    let mut exempt = Vec::new();
    for outage in &history.outages {
        let mut period = outage.period.extend(recovery);
        if !period.overlaps(delay.period) || (outage.effect.hits_only_raft() && !needs_quorum) {
            continue;
        }

        let exemption = if outage.node == delay.source || outage.node == delay.node {
            // A node must work around its disk, and not wait for the repair.
            if outage.effect == Effect::NoDisk {
                period.until = period.from + recovery;
            }
            Exemption::FaultOnPath
        } else if needs_quorum && history.may_hit_leader(outage) {
            // The other voters must replace a failed leader, and not wait for its repair.
            if outage.effect != Effect::Slow {
                period.until = period.from + recovery;
            }
            Exemption::LeaderFault
        } else {
            continue;
        };
        let cause = format!("node {} was {}", outage.node + 1, outage.effect);
        exempt.push(ExemptPeriod {
            period,
            exemption,
            cause,
        });
    }

    if needs_quorum {
        let relevant = Period::new(delay.period.from - recovery, delay.period.until);
        for period in history.without_quorum(relevant) {
            exempt.push(ExemptPeriod {
                period: period.extend(recovery),
                exemption: Exemption::NoQuorum,
                cause: "there was no quorum".to_owned(),
            });
        }
    }

    exempt.retain(|exempt| exempt.period.overlaps(delay.period));
    // Among faults of one kind, the longest is the most likely cause.
    exempt.sort_by(|a, b| {
        a.exemption
            .cmp(&b.exemption)
            .then(b.period.length().total_cmp(&a.period.length()))
    });
    exempt
}

/// Why a dead provider may be offered after its deadline. Each fault on its path begins a lease,
/// but only if the provider could still be listed when that fault began.
pub(super) fn exempt_ghost(history: &FaultHistory, ghost: &Ghost) -> Option<Exemption> {
    let deadline = ghost.death.deadline.seconds();

    if history.observed_seconds(Period::new(ghost.death.at, ghost.at)) <= deadline {
        return Some(Exemption::MachineStalled);
    }

    if ghost.death.owner.is_none()
        && history.is_roster
        && seconds_held(history, ghost) > LONGEST_HEARTBEAT_HOLD + GHOST_MARGIN
    {
        return None;
    }

    let mut leases = Vec::new();
    for stall in &history.stalls {
        if history.is_local && stall.length() >= NODE_PAUSE && stall.until >= ghost.death.at {
            leases.push((
                stall.from,
                stall.extend(lease_of(ghost)),
                Exemption::MachineStalled,
            ));
        }
    }
    for outage in &history.outages {
        for period in leases_from(history, outage, ghost) {
            leases.push((outage.period.from, period, Exemption::NodeLease));
        }
    }
    leases.sort_unstable_by(|a, b| a.0.total_cmp(&b.0));

    let mut listed_until = ghost.death.at + deadline;
    for (fault_began, lease, exemption) in leases {
        if fault_began > listed_until + JOURNAL_INTERVAL {
            break;
        }
        // A stall also stops the clock of a lease.
        let overdue = history.observed_seconds(Period::new(lease.from, ghost.at)) - lease.length();
        if ghost.at >= lease.from && overdue <= 0.0 {
            return Some(exemption);
        }
        listed_until = listed_until.max(lease.until);
    }
    None
}

/// The seconds that count towards the longest hold of a provider over HTTP. Its owner may be any
/// node, and does not count while it is paused or has no quorum. A restart of all begins anew.
fn seconds_held(history: &FaultHistory, ghost: &Ghost) -> f64 {
    let mut held = Period::new(ghost.death.at, ghost.at);
    let mut uncounted = history.without_quorum(held);
    for Outage { effect, period, .. } in &history.outages {
        if !period.overlaps(held) {
            continue;
        }
        if matches!(effect, Effect::Frozen | Effect::CutOff) {
            uncounted.push(period.extend(RECONNECT));
        }
        if are_all_down(history, period.from) {
            held.from = period.until.min(held.until);
        }
    }

    let parts = held.subtract(&uncounted).into_iter();
    parts.map(|part| history.observed_seconds(part)).sum()
}

/// Whether the peers of a node knew that it was dead, and nothing else was wrong meanwhile. A
/// deployed node that rejects this command may still be silent to its peers, as behind a proxy.
fn is_lone_crash(history: &FaultHistory, outage: &Outage) -> bool {
    let period = outage.period.extend(RECONNECT);
    let mut others = (0..history.nodes.len()).filter(|node| *node != outage.node);
    history.is_local
        && outage.effect == Effect::Down
        && !others.any(|node| history.had_fault(node, period))
}

/// How long a dead provider may stay once a node begins to count anew.
fn lease_of(ghost: &Ghost) -> f64 {
    let deadline = ghost.death.deadline.seconds();
    match ghost.death.owner {
        Some(_) => deadline.max(NODE_DOWN_LEASE + JOURNAL_INTERVAL + GHOST_MARGIN),
        None => HEARTBEAT_LEASE + GHOST_MARGIN,
    }
}

/// The periods in which one outage allows a dead provider to be offered.
fn leases_from(history: &FaultHistory, outage: &Outage, ghost: &Ghost) -> Vec<Period> {
    let Period { from, until } = outage.period;
    let hits_subscriber = outage.node == ghost.sighting.node;
    let hits_owner = ghost.death.may_belong_to(outage.node);
    let is_over = until + RECONNECT < ghost.death.at;
    if is_over || outage.effect.hits_only_raft() || outage.effect == Effect::Removed {
        return Vec::new();
    }
    if !hits_subscriber && !hits_owner {
        return Vec::from_iter(extension_by(history, outage, ghost));
    }

    // No heartbeat waits at a node that refuses connections, so only the timeout begins anew.
    let lease = if ghost.death.owner.is_none() && is_lone_crash(history, outage) {
        TAKEOVER + HEARTBEAT_TIMEOUT + GHOST_MARGIN
    } else {
        lease_of(ghost)
    };

    // A node that cannot confirm the owner's death starts the lease only after the repair.
    if hits_subscriber || !history.without_quorum(outage.period).is_empty() {
        return vec![outage.period.extend(lease)];
    }

    // All other nodes count from the fault, and the owner counts again when it returns.
    let first_end = from.max(ghost.death.at) + lease;
    vec![
        Period::new(from, first_end.min(until)),
        Period::new(until, until + lease),
    ]
}

/// The period in which the outage of a third node extends a lease, because the provider might have
/// moved there. A lease at most doubles. `None` if the provider has no lease.
fn extension_by(history: &FaultHistory, third: &Outage, ghost: &Ghost) -> Option<Period> {
    let listed = Period::new(ghost.death.at - RECONNECT, ghost.at);
    let had_owner_fault = history
        .outages
        .iter()
        .any(|outage| ghost.death.may_belong_to(outage.node) && outage.period.overlaps(listed));
    if !had_owner_fault && ghost.death.deadline != Deadline::Frozen {
        return None;
    }

    let latest_end = third.period.from.max(ghost.death.at) + lease_of(ghost) + NODE_DOWN_LEASE;
    let end = (third.period.from + lease_of(ghost)).max(third.period.until + GHOST_MARGIN);
    Some(Period::new(third.period.from, end.min(latest_end)))
}

/// Why a living provider may be missing or unhealthy.
pub(super) fn exempt_absence(history: &FaultHistory, absence: &Absence) -> Option<Exemption> {
    let lease = match absence.owner {
        Some(_) => NODE_DOWN_LEASE,
        None => HEARTBEAT_LEASE,
    };
    if absence.at - absence.last_contact >= lease {
        return Some(Exemption::LeaseRanOut);
    }

    for outage in &history.outages {
        let hits_owner = absence.owner.is_none_or(|owner| owner == outage.node);
        let is_on_path = hits_owner || outage.node == absence.sighting.node;
        if !is_on_path || !outage.period.extend(WRITE_DEADLINE).contains(absence.at) {
            continue;
        }

        if outage.effect == Effect::CutOff && cut_outlasts_lease(history, outage, absence, lease) {
            return Some(Exemption::LeaseRanOut);
        }
        if hits_owner && returns_late(history, outage, absence) {
            return Some(Exemption::LateReturn);
        }
    }

    let recent = Period::new(absence.at - WRITE_DEADLINE, absence.at);
    let stalled = recent.length() - history.observed_seconds(recent);
    (stalled >= DISCONNECTING_STALL).then_some(Exemption::MachineStalled)
}

/// Whether a cut has lasted so long that a living provider with this `lease` may be missing.
fn cut_outlasts_lease(history: &FaultHistory, cut: &Outage, absence: &Absence, lease: f64) -> bool {
    let so_far = Period::new(
        start_of_cuts(history, cut),
        absence.at.min(cut.period.until + RECONNECT),
    );
    // A lease counts from the last heartbeat, which may be 5 s older than the cut.
    let silence = so_far.length() + GHOST_MARGIN;
    if !history.is_roster {
        return silence >= lease;
    }

    // A cut-off node sends its clients to the others, so only its own lists may have gaps. It
    // cannot tell a provider over HTTP that beats elsewhere from a dead one.
    let hold = match absence.owner {
        Some(_) => CUT_OFF_HOLD,
        None => lease,
    };
    cut.node == absence.sighting.node && silence >= hold
}

/// Whether an outage began before `start`, and nodes could not reconnect and hear a heartbeat
/// between its end and `start`.
fn adjoins(outage: &Outage, start: f64) -> bool {
    outage.period.from < start && outage.period.until + RECONNECT + GHOST_MARGIN > start
}

/// When the series of cuts began that ends with `cut`. For their node, two cuts are one if it could
/// not reconnect and hear a heartbeat between them.
fn start_of_cuts(history: &FaultHistory, cut: &Outage) -> f64 {
    let start = cut.period.from;
    let previous = history.outages.iter().find(|other| {
        (other.node, other.effect) == (cut.node, Effect::CutOff) && adjoins(other, start)
    });
    previous.map_or(start, |previous| start_of_cuts(history, previous))
}

/// Whether all nodes were down during the `owner`'s outage, the subscriber's node came back first,
/// and the provider has not had the time to register there.
fn returns_late(history: &FaultHistory, owner: &Outage, absence: &Absence) -> bool {
    for early in &history.outages {
        let returned = early.period.until;
        if early.node != absence.sighting.node
            || !owner.period.contains(returned + LATE_RETURN)
            || !early.period.extend(WRITE_DEADLINE).contains(absence.at)
        {
            continue;
        }

        // All nodes are down for the first time at a moment when one of them goes down.
        let mut moments = history.outages.iter().map(|outage| outage.period.from);
        if moments.any(|at| early.period.contains(at) && are_all_down(history, at)) {
            return true;
        }
    }
    false
}

fn are_all_down(history: &FaultHistory, at: f64) -> bool {
    (0..history.nodes.len()).all(|node| {
        let mut outages = history.outages_at(node, at);
        // A machine without power looks frozen.
        outages.any(|outage| matches!(outage.effect, Effect::Down | Effect::Frozen))
    })
}
