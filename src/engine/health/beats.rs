//! Heartbeat timeouts (Nacos `ClientBeatCheckTaskV2` with `UnhealthyInstanceChecker` and
//! `ExpiredInstanceChecker`).
//!
//! This module knows when each instance beat last. How long an instance may be silent is read from
//! the registry. An instance becomes unhealthy after its timeout and is removed after its delete
//! timeout: exactly then, where Nacos is up to 5 s late. If this node itself did not run for a
//! while, all silence begins anew. This module never changes the registry.

#[cfg(test)]
mod tests;

use roster_model::{HeartBeat, Instance, Millis, Tick, limits};

use crate::{
    registry::{ClientNo, Registry, ServiceNo, SharedPublisher},
    task::DelayedTasks,
};

/// What happens to a silent instance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Silence {
    /// It stays as it is for so many more milliseconds, because its heartbeat may be waiting for a
    /// silent member.
    Held(Millis),
    /// It is shown as unhealthy until it beats.
    Unhealthy,
    /// It is deregistered.
    Removed,
}

/// The gauges and counters of heartbeats, for metrics.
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
    /// All instances that must send heartbeats, each due no later than its timeout. A heartbeat
    /// only stores its time, and the poll reschedules the instance. That keeps heartbeats cheap.
    beating: DelayedTasks<BeatKey, BeatState>,
    /// When this node last resumed after a pause, returned from a cut, or joined others. All
    /// instances count as heard then.
    restarted: Tick,
    /// When [`Beats::poll`] last ran. Only the check of the invariants reads this.
    last_poll: Tick,
    /// When a member was last silent.
    member_silent_at: Tick,
    /// The lease of the instances that have not beaten since `member_silent_at`.
    hold_lease: Millis,
    /// How long a heartbeat that has arrived may wait until the node reads it.
    pub(crate) queue_delay: Millis,
    /// Counts the changes of the members.
    epoch: u32,
    counts: HealthCounts,
}

impl Beats {
    /// The current gauges and counters, for metrics.
    pub(crate) fn counts(&self) -> HealthCounts {
        HealthCounts {
            beating: self.beating.len(),
            ..self.counts
        }
    }

    /// When [`Beats::poll`] must next check an instance for a heartbeat timeout. `None` if no
    /// instance can time out.
    pub(crate) fn next_due(&self) -> Option<Tick> {
        self.beating
            .next_due()
            .filter(|due| *due < Tick(Millis::MAX))
    }

    /// Starts the heartbeat timeout of the instance that `client` publishes for `service`. Call it
    /// again when the instance becomes healthy, because a healthy instance has an earlier deadline.
    pub(crate) fn watch(
        &mut self,
        now: Tick,
        service: ServiceNo,
        client: ClientNo,
        registry: &Registry,
    ) {
        let key = (service, client);
        let due = deadline(&published(registry, key).instances()[0], now);
        let registered = self.beating.get(key).and_then(|beating| beating.registered);
        self.beating.add(
            key,
            BeatState {
                last: now,
                registered,
                is_held: false,
            },
            due,
        );
    }

    /// Records that the client has just registered this instance at this node, so that
    /// `may_be_stale` is false for it and its heartbeats no longer cause a new registration. Call
    /// it after `watch`.
    pub(crate) fn confirm(&mut self, service: ServiceNo, client: ClientNo) {
        if let Some(beating) = self.beating.get_mut((service, client)) {
            beating.registered = Some(self.epoch);
        }
    }

    /// Marks the content of all instances as possibly stale, so that each client registers again
    /// after its next heartbeat.
    ///
    /// This follows a change of the members: another node may have accepted a write that it could
    /// not forward.
    pub(crate) fn mark_all_stale(&mut self) {
        self.epoch = self.epoch.wrapping_add(1);
    }

    /// Restarts all timeouts from `now`, because this node could not receive heartbeats until then.
    pub(crate) fn restart_timeouts(&mut self, now: Tick) {
        self.restarted = now;
    }

    /// Records that a member is silent at `now`. Healthy instances with the default timeouts that
    /// have sent no heartbeat since then stay healthy until `lease` milliseconds after their last
    /// one.
    ///
    /// Java 1.4.8 sends each heartbeat to a random node, and waits 50 s for the answer before it
    /// tries another.
    pub(crate) fn hold(&mut self, now: Tick, lease: Millis) {
        self.member_silent_at = now;
        self.hold_lease = lease;
    }

    /// Lets [`Beats::poll`] check an instance no later than `at`.
    pub(crate) fn check_at(&mut self, at: Tick, key: BeatKey) {
        if let Some(&beating) = self.beating.get(key) {
            self.beating.add(key, beating, at);
        }
    }

    /// Whether another node may have accepted a newer registration of an instance, because the
    /// client has not registered here since the takeover or since [`Beats::mark_all_stale`]. False
    /// if no heartbeats are expected of it.
    pub(crate) fn may_be_stale(&self, service: ServiceNo, client: ClientNo) -> bool {
        self.beating
            .get((service, client))
            .is_some_and(|beating| beating.registered != Some(self.epoch))
    }

    /// The milliseconds since this node received the last heartbeat of an instance, as proof that
    /// its client is alive here. `None` if this node expects no heartbeats of it, if its timeout is
    /// over, or if the client has not registered here since a takeover.
    pub(crate) fn silence(&self, now: Tick, key: BeatKey, registry: &Registry) -> Option<Millis> {
        let silence = now.since(
            self.beating
                .get(key)
                .filter(|beating| beating.registered.is_some())?
                .last,
        );
        (silence < published(registry, key).instances()[0].heart_beat().timeout).then_some(silence)
    }

    /// Stops the heartbeat timeout of an instance, because it was removed, needs no more
    /// heartbeats, or has another owner now. Does not change the registry.
    pub(crate) fn forget(&mut self, service: ServiceNo, client: ClientNo) {
        self.beating.remove((service, client));
    }

    /// Stores the time of a heartbeat, without changing the health of the instance. Returns false,
    /// and does nothing, if this node expects no heartbeats of it.
    pub(crate) fn beat(&mut self, now: Tick, service: ServiceNo, client: ClientNo) -> bool {
        let Some(beating) = self.beating.get_mut((service, client)) else {
            return false;
        };
        beating.last = now;
        beating.is_held = false;
        true
    }

    /// Checks one batch of due instances. Returns those whose timeout has a consequence, each with
    /// its silence in milliseconds. The caller must apply the consequences before it calls again.
    ///
    /// `total_silence_of` returns for how long no owner has heard an instance. If a heartbeat is
    /// overdue, it is told when the silence began here. Restarts of the timeouts count only within
    /// the first `restart_window` milliseconds of that time.
    pub(crate) fn poll(
        &mut self,
        now: Tick,
        registry: &Registry,
        restart_window: Millis,
        mut total_silence_of: impl FnMut(BeatKey, Option<Tick>) -> Millis,
    ) -> Vec<(ServiceNo, ClientNo, Millis, Silence)> {
        self.last_poll = now;

        let mut silent = Vec::new();
        for _ in 0..limits::SILENT_PER_POLL {
            let Some(((service, client), mut beating)) = self.beating.pop_due(now) else {
                break;
            };
            let publisher = published(registry, (service, client));
            let instance = &publisher.instances()[0];
            // Silence counts only from when this node could receive heartbeats again.
            let last = beating.last.max(self.restarted);
            let is_overdue = now >= deadline(instance, beating.last);
            let may_wait = self.may_wait_at_silent_member(instance, last);
            let facts = SilenceFacts {
                last,
                total_silence: total_silence_of((service, client), is_overdue.then_some(last)),
                restart_window,
                lease: may_wait.then_some(self.hold_lease),
                queue_delay: self.queue_delay,
            };

            let verdict = judge_silence(now, instance, facts);
            if let Some(outcome) = verdict.outcome {
                let is_held = matches!(outcome, Silence::Held(_));
                // A hold is checked many times, but reported once.
                if !(is_held && beating.is_held) {
                    silent.push((service, client, verdict.silence, outcome));
                }
                match outcome {
                    Silence::Held(_) => beating.is_held = true,
                    Silence::Unhealthy => self.counts.unhealthy += 1,
                    Silence::Removed => self.counts.removed += 1,
                }
            }
            if let Some(next_check) = verdict.next_check {
                self.beating.add((service, client), beating, next_check);
            }
        }
        silent
    }

    /// Whether the heartbeat after `last` may be waiting at a silent member, so that the lease of
    /// [`Beats::hold`] applies to the instance.
    fn may_wait_at_silent_member(&self, instance: &Instance, last: Tick) -> bool {
        last <= self.member_silent_at && instance.healthy && !instance.has_own_timeouts()
    }

    /// Panics when an instance is watched that is not published, or would be found silent too late.
    pub(crate) fn assert_invariants(&self, registry: &Registry) {
        for (key, due) in self.beating.all() {
            let last = self
                .beating
                .get(key)
                .map_or(self.restarted, |beating| beating.last.max(self.restarted));
            let counts = deadline(&published(registry, key).instances()[0], last);
            // A timeout that had ended by the last poll may be due later, because a lease or the
            // node's queue delays it.
            assert!(
                due <= counts || counts <= self.last_poll,
                "the timer is due at {due:?}, after the timeout at {counts:?}"
            );
        }
        self.beating.assert_invariants();
    }
}

/// What a node knows about the missing heartbeats of an instance. Durations are in milliseconds.
#[derive(Clone, Copy, Debug)]
struct SilenceFacts {
    /// The last heartbeat, or the last restart of the timeouts if that is later.
    last: Tick,
    /// For how long no owner has heard the client.
    total_silence: Millis,
    /// For how much of that time restarts of the timeouts count.
    restart_window: Millis,
    /// The heartbeat lease, if the next heartbeat may be waiting at a silent member.
    lease: Option<Millis>,
    /// How long a heartbeat that has arrived may wait until the node reads it.
    queue_delay: Millis,
}

/// The result of [`judge_silence`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SilenceVerdict {
    /// The milliseconds of silence that count against the timeouts.
    silence: Millis,
    /// What happens to the instance now, if anything.
    outcome: Option<Silence>,
    /// When to judge the instance again. `None` if it is removed.
    next_check: Option<Tick>,
}

/// Decides what the silence of an instance means at `now`, and when that can change.
fn judge_silence(now: Tick, instance: &Instance, facts: SilenceFacts) -> SilenceVerdict {
    let SilenceFacts {
        last,
        total_silence,
        restart_window,
        ..
    } = facts;
    let (unhealthy_after, removed_after) = timeouts(instance);

    // A series of faults must not restart the timeouts and the lease for ever.
    let silence = now
        .since(last)
        .max(total_silence.saturating_sub(restart_window));
    let window_left = restart_window.saturating_sub(total_silence.saturating_sub(silence));
    let longest_lease = window_left.saturating_add(unhealthy_after);
    let lease = facts.lease.unwrap_or(0).min(longest_lease);
    // Silence from before `last` brings the deadlines forward.
    let earlier = |at: Tick| Tick(at.0.saturating_sub(silence - now.since(last)));

    // A heartbeat that is queued at this node waits twice: once for its connection, and once for
    // the request itself.
    let timeout = earlier(deadline(instance, last));
    let queued_until = timeout + 2 * facts.queue_delay;

    let (outcome, next_check) = if (unhealthy_after..lease).contains(&silence) {
        // The next check is not later than the timeout of a heartbeat that arrives now.
        let next_check = (last + lease).min(now + unhealthy_after);
        (Some(Silence::Held(lease - silence)), Some(next_check))
    } else if (timeout..queued_until).contains(&now) {
        // Wait for the queue, but again not beyond the timeout of a new heartbeat.
        let next_check = queued_until.min(now + unhealthy_after.min(removed_after));
        (None, Some(next_check))
    } else if silence >= removed_after {
        (Some(Silence::Removed), None)
    } else if instance.healthy && silence >= unhealthy_after {
        let removal = earlier(last + removed_after);
        (Some(Silence::Unhealthy), Some(removal))
    } else {
        // No timeout has passed, usually because a heartbeat came after the timer was set.
        (None, Some(timeout))
    };

    SilenceVerdict {
        silence,
        outcome,
        next_check,
    }
}

/// The publication of an instance that sends heartbeats. It has exactly one instance. Panics if the
/// registry lacks it.
fn published(registry: &Registry, (service, client): BeatKey) -> SharedPublisher {
    registry
        .publisher(service, client)
        .expect("an instance that beats is published")
}

/// The milliseconds of silence after which an instance is unhealthy, and after which it is removed.
/// Both are `Millis::MAX` if it never expires.
///
/// [`limits::LEAST_SILENCE_MILLIS`] is the minimum for a removal. It also replaces a health timeout
/// below one second, which was probably meant in seconds.
fn timeouts(instance: &Instance) -> (Millis, Millis) {
    let HeartBeat {
        timeout,
        delete_timeout,
        expires,
        ..
    } = instance.heart_beat();
    let least = limits::LEAST_SILENCE_MILLIS;
    if !expires {
        return (Millis::MAX, Millis::MAX);
    }
    let unhealthy_after = if timeout < 1_000 { least } else { timeout };
    (unhealthy_after, delete_timeout.max(least))
}

/// When an instance whose last heartbeat came at `last` becomes unhealthy or is removed, whichever
/// is next.
fn deadline(instance: &Instance, last: Tick) -> Tick {
    let (unhealthy_after, removed_after) = timeouts(instance);
    last + if instance.healthy {
        unhealthy_after.min(removed_after)
    } else {
        removed_after
    }
}
