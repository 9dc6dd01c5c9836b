//! Heartbeat timeouts (Nacos `ClientBeatCheckTaskV2` with `UnhealthyInstanceChecker` and `ExpiredInstanceChecker`).
//!
//! This module knows when each instance beat last. How long an instance may be silent is read from the registry. An instance
//! becomes unhealthy after its timeout and is removed after its delete timeout: exactly then, where Nacos is up to 5 s late.
//! If this node itself did not run for a while, all silence begins anew. This module never changes the registry.

#[cfg(test)]
#[path = "beats_test.rs"]
mod beats_test;

use roster_model::{HeartBeat, Instance, Millis, Tick, limits};

use crate::{
    registry::{ClientNo, Registry, ServiceNo, SharedPublisher},
    task::DelayedTasks,
};

/// What happens to a silent instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silence {
    /// It stays as it is for so many more milliseconds, because its heartbeat may be waiting for a silent member.
    Held(Millis),
    /// It is shown as unhealthy until it beats.
    Unhealthy,
    /// It is deregistered.
    Removed,
}

/// Numbers for operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HealthCounts {
    /// Instances that must beat.
    pub beating: usize,
    /// Instances that became unhealthy so far.
    pub unhealthy: u64,
    /// Instances that were removed so far.
    pub removed: u64,
}

/// An instance that beats: a client publishes at most one for a service.
type BeatKey = (ServiceNo, ClientNo);

/// What is known of an instance that must beat.
#[derive(Clone, Copy, Debug)]
struct BeatState {
    /// When it beat last.
    last: Tick,
    /// The epoch in which it was last registered here. None if it came from another node.
    registered: Option<u32>,
    /// Whether its current silence was reported as [`Silence::Held`].
    is_held: bool,
}

/// The heartbeats of a node.
#[derive(Debug, Default)]
pub(crate) struct Beats {
    /// Due no later than the silence of the instance counts. A beat does not move the due time.
    beating: DelayedTasks<BeatKey, BeatState>,
    /// When this node last began to run again after a pause, or joined others. All instances count as heard then.
    awake: Tick,
    /// When it last looked for silent instances.
    looked: Tick,
    /// When a member was last silent, and the lease of the instances that have not beaten since.
    hold: (Tick, Millis),
    /// Counts the changes of the members.
    epoch: u32,
    counts: HealthCounts,
}

impl Beats {
    /// Numbers for operators.
    pub(crate) fn counts(&self) -> HealthCounts {
        HealthCounts { beating: self.beating.len(), ..self.counts }
    }

    /// When [`Beats::poll`] has something to do.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        self.beating.next_due().filter(|due| *due < Tick(Millis::MAX))
    }

    /// Expects beats of the instance that `client` publishes for `service`. Call it again when the instance becomes healthy,
    /// because its silence may count earlier then.
    pub(crate) fn watch(&mut self, now: Tick, service: ServiceNo, client: ClientNo, registry: &Registry) {
        let key = (service, client);
        let due = deadline(&published(registry, key).instances()[0], now);
        let registered = self.beating.get(key).and_then(|beating| beating.registered);
        self.beating.add(key, BeatState { last: now, registered, is_held: false }, due);
    }

    /// The client has just registered an instance that is watched.
    pub(crate) fn confirm(&mut self, service: ServiceNo, client: ClientNo) {
        self.beating.get_mut((service, client)).into_iter().for_each(|beating| beating.registered = Some(self.epoch));
    }

    /// The members changed. One of them may have taken a write that it could not forward. It may have died with it, or
    /// the write may have lost against one of the same moment.
    pub(crate) fn doubt_all(&mut self) {
        self.epoch = self.epoch.wrapping_add(1);
    }

    /// This node could not get heartbeats until now, so their absence says nothing.
    pub(crate) fn restart_timeouts(&mut self, now: Tick) {
        self.awake = now;
    }

    /// A member is silent. Java 1.4.8 sends each heartbeat to a random node, and waits 50 s for the answer before it tries
    /// another. So instances with the default timeouts may be silent for `lease` milliseconds.
    pub(crate) fn hold(&mut self, now: Tick, lease: Millis) {
        self.hold = (now, lease);
    }

    /// Whether another node may have known a newer registration of an instance.
    pub(crate) fn may_be_stale(&self, service: ServiceNo, client: ClientNo) -> bool {
        self.beating.get((service, client)).is_some_and(|beating| beating.registered != Some(self.epoch))
    }

    /// The time since the last heartbeat of an instance. None if its timeout is over. Also None if the client has not registered
    /// here since a takeover.
    pub(crate) fn silence(&self, now: Tick, key: BeatKey, registry: &Registry) -> Option<Millis> {
        let silence = now.since(self.beating.get(key).filter(|beating| beating.registered.is_some())?.last);
        (silence < published(registry, key).instances()[0].heart_beat().timeout).then_some(silence)
    }

    /// Expects no more beats of an instance.
    pub(crate) fn forget(&mut self, service: ServiceNo, client: ClientNo) {
        self.beating.remove((service, client));
    }

    /// Notes a beat. Returns whether the instance is one that must beat.
    pub(crate) fn beat(&mut self, now: Tick, service: ServiceNo, client: ClientNo) -> bool {
        let beating = self.beating.get_mut((service, client));
        beating.map(|beating| (beating.last, beating.is_held) = (now, false)).is_some()
    }

    /// The instances that are silent at `now`, and for how long, after a look at `limits::SILENT_PER_POLL` at most. The caller carries out the
    /// outcomes before it calls again. `may_go` says whether an instance of a service may be removed now. If not, it is asked
    /// again later.
    pub(crate) fn poll(
        &mut self,
        now: Tick,
        registry: &Registry,
        mut may_go: impl FnMut(ServiceNo) -> bool,
    ) -> Vec<(ServiceNo, ClientNo, Millis, Silence)> {
        let mut silent = Vec::new();
        if self.overslept(now) {
            self.restart_timeouts(now);
        }
        self.looked = now;
        for _ in 0..limits::SILENT_PER_POLL {
            let Some(((service, client), mut beating)) = self.beating.pop_due(now) else { break };
            let publisher = published(registry, (service, client));
            let instance = &publisher.instances()[0];
            let last = beating.last.max(self.awake);
            let (unhealthy_after, removed_after) = patience(instance);
            let (member_silent, lease) = self.hold;
            let is_held = last <= member_silent
                && (unhealthy_after..lease).contains(&now.since(last))
                && instance.healthy
                && !instance.has_own_timeouts();
            let due = if is_held {
                if !std::mem::replace(&mut beating.is_held, true) {
                    silent.push((service, client, now.since(last), Silence::Held(lease - now.since(last))));
                }
                // Not later than the timeout of a heartbeat that arrives now.
                (last + lease).min(now + unhealthy_after)
            } else if now.since(last) >= removed_after {
                if may_go(service) {
                    self.counts.removed += 1;
                    silent.push((service, client, now.since(last), Silence::Removed));
                    continue;
                }
                now + limits::SELF_PRESERVATION_RETRY_MILLIS
            } else if instance.healthy && now.since(last) >= unhealthy_after {
                self.counts.unhealthy += 1;
                silent.push((service, client, now.since(last), Silence::Unhealthy));
                last + removed_after
            } else {
                deadline(instance, last)
            };
            self.beating.add((service, client), beating, due);
        }
        silent
    }

    /// Whether this node did not run when something was due. Then beats may have come that nobody read. A node that looks all
    /// the time, but does not keep up, did run.
    pub(crate) fn overslept(&self, now: Tick) -> bool {
        self.beating.next_due().is_some_and(|due| now.since(due.max(self.looked)) > limits::OVERSLEPT_MILLIS)
    }

    /// Panics when an instance is watched that is not published, or would be found silent too late.
    pub(crate) fn assert_invariants(&self, registry: &Registry) {
        for (key, due) in self.beating.all() {
            let last = self.beating.get(key).map_or(self.awake, |beating| beating.last.max(self.awake));
            let counts = deadline(&published(registry, key).instances()[0], last);
            // What was overdue at the last look is held back by self-preservation or a lease.
            assert!(due <= counts || counts <= self.looked, "looked at by {counts:?}, not {due:?}");
        }
        self.beating.assert_invariants();
    }
}

/// Who publishes an instance that beats, which is alone in its publication.
fn published(registry: &Registry, (service, client): BeatKey) -> SharedPublisher {
    registry.publisher(service, client).expect("an instance that beats is published")
}

/// How long an instance may be silent before it is unhealthy, and before it is removed. No instance is removed before
/// [`limits::LEAST_SILENCE_MILLIS`]. A timeout below a second was meant in seconds, or no client could keep it, so it counts
/// as that long too.
fn patience(instance: &Instance) -> (Millis, Millis) {
    let HeartBeat { timeout, delete_timeout, expires, .. } = instance.heart_beat();
    let least = limits::LEAST_SILENCE_MILLIS;
    match expires {
        true => (if timeout < 1_000 { least } else { timeout }, delete_timeout.max(least)),
        false => (Millis::MAX, Millis::MAX),
    }
}

/// When the silence of an instance that last beat at `last` counts.
fn deadline(instance: &Instance, last: Tick) -> Tick {
    let (unhealthy_after, removed_after) = patience(instance);
    last + if instance.healthy { unhealthy_after.min(removed_after) } else { removed_after }
}
