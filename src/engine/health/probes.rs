//! Schedules the probes of this node, and turns their results into health changes.
//!
//! Each probed instance has one *slot* in each interval: a time that follows from a hash of the
//! instance and from the hybrid clock, which all nodes share. So probes are spread evenly, and a
//! node that takes over an instance keeps its rhythm.
//!
//! A result that does not arrive in time is lost, and says nothing about the instance. It is the
//! same when this node could not make the probe, or did not run meanwhile. A node that does not
//! hear most of the others does not probe at all: its own network may be broken, and the others
//! probe in its place.

use compact_str::{CompactString, format_compact};
use roster_model::{
    ClientId, Fingerprint, Instance, Millis, Probe, ProbeResult, ProbeTiming, ServiceKey, Switches,
    Tick, limits,
};
use roster_wire::peer::{MemberState, Phase};

use crate::{
    membership::Cluster,
    registry::{ClientNo, Registry, ServiceNo},
    task::DelayedTasks,
};

/// An instance, by its place in what a client publishes for a service.
type ProbeKey = (ServiceNo, ClientNo, u32);

/// A node that counts as dead has made no probes for so long. Nodes send a heartbeat every 500 ms,
/// and the others wait 2 s for the next one.
const DEAD: Millis = 1_500;

/// Identifies a probe. The result must have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeId {
    instance: ProbeKey,
    /// Unique on this node.
    number: u64,
}

/// A probe that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScheduledProbe {
    /// For the result.
    pub id: ProbeId,
    /// What to do.
    pub probe: Probe,
    /// The namespace of the instance. Namespaces share the sockets for probes.
    pub namespace: CompactString,
    /// By how many milliseconds it is late.
    pub late: Millis,
}

/// The health of an instance changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct HealthChange {
    /// The service and the client that the instance belongs to.
    pub location: (ServiceNo, ClientNo),
    /// The place of the instance in what the client publishes.
    pub index: usize,
    /// Whether it works now.
    pub healthy: bool,
    /// Why, for people.
    pub reason: CompactString,
}

/// The gauges and counters of probes, for metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProbeCounts {
    /// Instances that any node probes.
    pub instances: usize,
    /// Probes that found a working instance.
    pub passed: u64,
    /// Probes that found an instance that does not work.
    pub failed: u64,
    /// Probes that this node could not make.
    pub unknown: u64,
    /// Probes without a result in time.
    pub lost: u64,
    /// Probes that were left out, because this node was too late.
    pub skipped: u64,
    /// Instances that became unhealthy.
    pub unhealthy: u64,
    /// Instances that became healthy again.
    pub recovered: u64,
}

/// What is known of an instance that is probed.
#[derive(Clone, Debug)]
struct ProbedInstance {
    /// The hash of the service and the address, which decides the slot of the instance.
    hash: u64,
    /// The slots up to this hybrid time are handled.
    handled_until: Millis,
    /// None if this node was never responsible for it. That saves memory for most instances.
    own: Option<Box<OwnProbes>>,
}

/// The probes of one instance by this node.
#[derive(Clone, Debug, Default)]
struct OwnProbes {
    /// Since when this node is responsible for it. None while another node is.
    responsible_since: Option<Tick>,
    /// Whether the last probe passed.
    last_passed: bool,
    /// How many results in a row were the same.
    streak: u32,
    /// The time of the first probe after a takeover. Later probes follow the slots.
    first_due: Option<Tick>,
    /// When this node last began to probe it.
    begun: Option<Tick>,
    /// The probe that has no result yet, and when its result is lost.
    running: Option<(u64, Tick)>,
}

impl OwnProbes {
    /// By how many milliseconds the due probe is late, or `None` if no probe is due.
    ///
    /// The first probe after a takeover has its own time, which this call clears once it has come.
    /// All others follow the slots: `behind_slot` is the time since a slot that is not handled yet.
    fn take_due(
        &mut self,
        now: Tick,
        interval: Millis,
        behind_slot: Option<Millis>,
    ) -> Option<Millis> {
        let Some(first_due) = self.first_due.take() else {
            return behind_slot;
        };

        // A shorter interval may have been set meanwhile.
        let first_due = first_due.min(now + interval);
        if first_due <= now {
            return Some(0);
        }
        self.first_due = Some(first_due);
        None
    }

    /// Extends the streak of equal results, or begins a new one.
    fn count_result(&mut self, passed: bool) {
        if self.last_passed != passed {
            self.last_passed = passed;
            self.streak = 0;
        }
        self.streak = self.streak.saturating_add(1);
    }
}

/// An instance whose time for a probe has come.
struct DueProbe {
    instance: ProbeKey,
    /// `None` if this node must not probe the instance.
    probe: Option<Probe>,
    namespace: CompactString,
    interval: Millis,
    /// By how many milliseconds the probe is behind its slot.
    late: Millis,
}

impl ProbedInstance {
    /// The milliseconds from the latest slot (scheduled probe time) to the hybrid time `time`.
    /// `None` if that slot is already handled.
    fn time_since_unhandled_slot(&self, time: Millis, interval: Millis) -> Option<Millis> {
        let slot = last_slot(time, self.hash, interval);
        (slot > self.handled_until).then(|| time - slot)
    }

    /// Stores the state of this node's probes. Allocates nothing if this node was never responsible
    /// for the instance.
    fn store_own_probes(&mut self, own: OwnProbes) {
        if own.responsible_since.is_some() || self.own.is_some() {
            let stored = self.own.get_or_insert_default();
            **stored = own;
        }
    }

    /// When to check the instance again: at its next probe, or earlier, because an operator may
    /// shorten the interval.
    fn next_check(&self, now: Tick, time: Millis, timing: &ProbeTiming) -> Tick {
        let wait = match self.own.as_ref().and_then(|own| own.first_due) {
            Some(first) => first.since(now),
            // Both clocks count whole milliseconds, so the moment may come a millisecond later.
            None => last_slot(time, self.hash, timing.interval()) + timing.interval() - time + 1,
        };
        now + wait.min(limits::PROBE_REVIEW_MILLIS)
    }
}

/// Schedules the probes of a node.
#[derive(Debug, Default)]
pub(crate) struct ProbeScheduler {
    /// All instances that any node probes, each due at its next check.
    instances: DelayedTasks<ProbeKey, ProbedInstance>,
    is_enabled: bool,
    /// How many equal results in a row change the health, if nothing else is set.
    default_streak: u32,
    /// When the members last changed, or this node last began to run again after a pause.
    last_reassignment: Tick,
    /// For how long the node that was responsible until then had made no probes.
    unprobed_before_reassignment: Millis,
    /// When this node last began to run again after a pause.
    pause_ended: Tick,
    /// When this node last began to probe again, because it ran again or was not cut off any more.
    probing_resumed: Tick,

    last_number: u64,
    counts: ProbeCounts,
}

impl ProbeScheduler {
    /// A scheduler without instances, with the default switches.
    pub(crate) fn new() -> Self {
        let switches = Switches::default();
        Self {
            is_enabled: switches.checks(),
            default_streak: switches.check_times(),
            ..Self::default()
        }
    }

    /// The current gauges and counters, for metrics.
    pub(crate) fn counts(&self) -> ProbeCounts {
        ProbeCounts {
            instances: self.instances.len(),
            ..self.counts
        }
    }

    /// Applies the cluster's switches: whether to probe at all, and how many results change the
    /// health.
    pub(crate) fn switch(&mut self, switches: &Switches) {
        self.is_enabled = switches.checks();
        self.default_streak = switches.check_times();
    }

    /// When [`ProbeScheduler::poll`] must next check whether an instance is due for a probe. `None`
    /// if no instance can be probed.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        self.instances.next_due()
    }

    /// Updates the schedule after a publication changed: adds its new instances, and drops those
    /// that are gone or not probed. `time` is hybrid time.
    pub(crate) fn update_schedule(
        &mut self,
        now: Tick,
        time: Millis,
        location: (ServiceNo, ClientNo),
        registry: &Registry,
    ) {
        let (service, client) = location;
        let Some(publisher) = registry.publisher(service, client) else {
            return;
        };
        let instances = publisher.instances();
        let is_persistent = publisher.client.id.is_persistent();
        if !instances
            .iter()
            .any(|instance| instance.can_be_probed(is_persistent))
        {
            return self.forget(location);
        }

        let service_key = &registry.service(service).key;
        for (index, instance) in instances.iter().enumerate() {
            let key = (service, client, index as u32);
            if !instance.can_be_probed(is_persistent) {
                self.instances.remove(key);
                continue;
            }

            // An instance with the same address keeps its schedule.
            let hash = hash(service_key, instance);
            if self.instances.get(key).is_some_and(|old| old.hash == hash) {
                continue;
            }

            // Skip the first slots: some programs register before they accept connections.
            let probed = ProbedInstance {
                hash,
                handled_until: time + limits::PROBE_FIRST_MILLIS,
                own: None,
            };
            let (_, timing, _) = registry.probe(service, client, index);
            let due = probed.next_check(now, time, &timing);
            // Remove the timer first, because `add` would keep its earlier due time.
            self.instances.remove(key);
            self.instances.add(key, probed, due);
        }

        // The publication may have fewer instances than before.
        self.truncate(location, publisher.instances().len() as u32);
    }

    /// Stops probing all instances of a removed publication.
    pub(crate) fn forget(&mut self, location: (ServiceNo, ClientNo)) {
        self.truncate(location, 0);
    }

    /// Stops probing the instances of a publication from the index `count` on.
    fn truncate(&mut self, (service, client): (ServiceNo, ClientNo), count: u32) {
        while let Some(key) = self
            .instances
            .first_in((service, client, count)..=(service, client, u32::MAX))
        {
            self.instances.remove(key);
        }
    }

    /// Records when responsibilities changed, so that the first probe after a takeover keeps its
    /// distance from the last probe of the previous node. Call it after each change of the members.
    pub(crate) fn apply_member_changes(&mut self, now: Tick, before: &Cluster, cluster: &Cluster) {
        if !before.has_same_owners(cluster) {
            // A death does not shorten the wait after the change before it.
            let waited = self.unprobed_before_reassignment + now.since(self.last_reassignment);
            self.unprobed_before_reassignment = if has_member_died(before, cluster) {
                DEAD.min(waited)
            } else {
                0
            };
            self.last_reassignment = now;
        }

        if is_cut_off(before) && !is_cut_off(cluster) {
            self.probing_resumed = now;
            self.last_reassignment = now;
            self.unprobed_before_reassignment = 0;
        }
    }

    /// Treats all instances as newly taken over after a pause of this node, because another node
    /// may have probed them meanwhile.
    pub(crate) fn resume_after_pause(&mut self, now: Tick) {
        self.pause_ended = now;
        self.probing_resumed = now;
        self.last_reassignment = now;
        self.unprobed_before_reassignment = 0;
    }

    /// Checks one batch of due instances, and returns the probes that this node must run. `time` is
    /// hybrid time.
    pub(crate) fn poll(
        &mut self,
        now: Tick,
        time: Millis,
        registry: &Registry,
        cluster: &Cluster,
    ) -> Vec<ScheduledProbe> {
        let may_probe = self.is_enabled && cluster.phase == Phase::Serving && !is_cut_off(cluster);
        let mut probes = Vec::new();
        for _ in 0..limits::PROBES_PER_POLL {
            let Some((key, mut probed)) = self.instances.pop_due(now) else {
                break;
            };
            let (service, client, index) = key;
            let (probe, timing, _) = registry.probe(service, client, index as usize);
            let behind_slot = probed.time_since_unhandled_slot(time, timing.interval());
            let mut own = probed.own.as_deref().cloned().unwrap_or_default();

            if let Some(late) = own.take_due(now, timing.interval(), behind_slot) {
                let due = DueProbe {
                    instance: key,
                    probe: probe.filter(|probe| may_probe && is_responsible(cluster, probe)),
                    namespace: registry.service(service).key.namespace.clone(),
                    interval: timing.interval(),
                    late,
                };
                probes.extend(self.try_start_probe(now, due, &mut own, cluster));
            }

            probed.store_own_probes(own);
            probed.handled_until = probed.handled_until.max(time);
            let next_check = probed.next_check(now, time, &timing);
            self.instances.add(key, probed, next_check);
        }
        probes
    }

    /// Starts a due probe. Returns None if this node must not make it, if it is postponed after a
    /// takeover, or if it is skipped as too early or too late.
    fn try_start_probe(
        &mut self,
        now: Tick,
        due: DueProbe,
        own: &mut OwnProbes,
        cluster: &Cluster,
    ) -> Option<ScheduledProbe> {
        let DueProbe {
            instance,
            probe,
            namespace,
            interval,
            late,
        } = due;
        // The previous probe has not returned a result.
        if own.running.take().is_some() {
            self.counts.lost += 1;
        }
        let Some(probe) = probe else {
            // This node must not probe the instance.
            own.responsible_since = None;
            return None;
        };

        // After a pause or a partition, the instance counts as newly taken over.
        let was_responsible = own
            .responsible_since
            .is_some_and(|since| since >= self.probing_resumed);
        if !was_responsible {
            own.responsible_since = Some(now);
        }

        // The node that was responsible until now may have just probed the instance.
        let is_takeover = own.responsible_since == Some(now) && !cluster.peers.is_empty();
        if is_takeover && let Some(delay) = self.takeover_delay(now, interval) {
            own.first_due = Some(now + delay);
            return None;
        }

        if self.is_off_schedule(now, own, interval, late) {
            self.counts.skipped += 1;
            return None;
        }

        self.last_number += 1;
        own.begun = Some(now);
        // A result after this deadline does not count: this node was probably paused.
        let deadline = now + probe.timeout + limits::MIN_PAUSE_MILLIS;
        own.running = Some((self.last_number, deadline));
        Some(ScheduledProbe {
            id: ProbeId {
                instance,
                number: self.last_number,
            },
            probe,
            namespace,
            late,
        })
    }

    /// How long the first probe after a recent takeover must wait. Another node may have probed the
    /// instance just before, so the rest of that interval must pass. `None` if it has passed.
    fn takeover_delay(&self, now: Tick, interval: Millis) -> Option<Millis> {
        let delay = interval.saturating_sub(self.unprobed_before_reassignment);
        (now.since(self.last_reassignment) < delay).then_some(delay)
    }

    /// Whether a probe that is `late` milliseconds behind its slot must be skipped.
    fn is_off_schedule(&self, now: Tick, own: &OwnProbes, interval: Millis, late: Millis) -> bool {
        // Slots follow each other faster if the clock jumps.
        let is_early = own
            .begun
            .is_some_and(|last| now.since(last) < interval * 9 / 10);
        // The probes that were due while this node did not run would all come at once.
        let was_due_in_pause = late > now.since(self.pause_ended);
        let is_nearer_to_next_slot = late > interval / 2;
        is_early || was_due_in_pause || is_nearer_to_next_slot
    }

    /// Counts the result of a probe. Returns the health change for the caller to apply, once enough
    /// results in a row contradict the current health. Late, unknown and unexpected results change
    /// no health. `node` is the address of this node, for the reason text.
    pub(crate) fn record_result(
        &mut self,
        now: Tick,
        id: ProbeId,
        result: ProbeResult,
        registry: &Registry,
        node: &str,
    ) -> Option<HealthChange> {
        // Only the result of the running probe counts, and only until its deadline.
        let own = self.instances.get_mut(id.instance)?.own.as_mut()?;
        let (_, deadline) = own.running.take_if(|(number, _)| *number == id.number)?;
        if now > deadline {
            self.counts.lost += 1;
            return None;
        }

        let (passed, certain, finding) = match result {
            ProbeResult::Unknown => {
                self.counts.unknown += 1;
                return None;
            }
            ProbeResult::Passed => {
                self.counts.passed += 1;
                (true, false, "works".into())
            }
            ProbeResult::Failed { certain, reason } => {
                self.counts.failed += 1;
                (false, certain, reason)
            }
        };

        own.count_result(passed);

        // By default one certain failure is enough. Other results must repeat.
        let (service, client, index) = id.instance;
        let (probe, timing, is_healthy) = registry.probe(service, client, index as usize);
        let configured = if passed {
            timing.recoveries
        } else {
            timing.failures
        };
        let needed = configured.unwrap_or(if certain { 1 } else { self.default_streak });
        let is_still_probed = probe.is_some();
        let changes_health = is_still_probed && passed != is_healthy && own.streak >= needed;
        if !changes_health {
            return None;
        }

        if passed {
            self.counts.recovered += 1;
        } else {
            self.counts.unhealthy += 1;
        }
        let reason = format_compact!("{finding}, {needed} of {needed} from node {node}");
        Some(HealthChange {
            location: (service, client),
            index: index as usize,
            healthy: passed,
            reason,
        })
    }

    /// Panics when an instance is not probed although it should be, or the other way round.
    pub(crate) fn assert_invariants(&self, registry: &Registry) {
        let mut count = 0;
        for service in registry.views().services(None) {
            let number = registry.number_of(&service).expect("it was just found");
            for (client, publisher) in &service.view().publications {
                for (index, instance) in (0..).zip(publisher.instances()) {
                    let probed = self.instances.get((number, *client, index));
                    if instance.can_be_probed(publisher.client.id.is_persistent()) {
                        let scheduled = probed.map(|probed| probed.hash);
                        assert_eq!(
                            scheduled,
                            Some(hash(&service.key, instance)),
                            "{instance:?}"
                        );
                        count += 1;
                    } else {
                        assert!(probed.is_none(), "{instance:?}");
                    }
                }
            }
        }

        assert_eq!(count, self.instances.len(), "nothing else is checked");
        self.instances.assert_invariants();
    }
}

/// Whether this node is responsible for the address that a probe goes to.
fn is_responsible(cluster: &Cluster, probe: &Probe) -> bool {
    cluster.responsible(&ClientId::address(&probe.ip, probe.port)) == cluster.this.node
}

/// Whether a member is down in `cluster` that was not down `before`.
fn has_member_died(before: &Cluster, cluster: &Cluster) -> bool {
    cluster.peers.iter().any(|peer| {
        let earlier = before
            .peers
            .iter()
            .find(|earlier| earlier.listed_address == peer.listed_address);
        peer.state == MemberState::Down
            && earlier.is_some_and(|earlier| earlier.state != MemberState::Down)
    })
}

/// Whether more than half of the other members are suspect. This node's own network may then be
/// broken, so it must not probe. Members that are confirmed down are not suspect.
fn is_cut_off(cluster: &Cluster) -> bool {
    let silent = cluster
        .peers
        .iter()
        .filter(|peer| peer.state == MemberState::Suspect)
        .count();
    silent * 2 > cluster.peers.len()
}

/// The hash of an instance's service and address. It decides at which moment in each interval the
/// instance is probed. All nodes compute the same, so a node that takes over keeps the rhythm.
fn hash(service: &ServiceKey, instance: &Instance) -> u64 {
    let mut hash = Fingerprint::default();
    hash.service(service);
    hash.text(&instance.ip);
    hash.text(&instance.cluster);
    hash.bytes(&instance.port.to_le_bytes());
    hash.finish()
}

/// The latest scheduled probe time that is not after `time`, in hybrid time. Probes are `interval`
/// apart, with an offset from the instance's `hash` that spreads them evenly.
fn last_slot(time: Millis, hash: u64, interval: Millis) -> Millis {
    time.saturating_sub((time + interval - hash % interval) % interval)
}
