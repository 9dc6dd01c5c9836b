//! The timers of heartbeats: when they expire, and how many one poll handles. `node/tests/beat.rs`
//! tests a whole node.

use roster_model::{ClientId, HybridTime, Published, ServiceKey};

use super::*;
use crate::{
    registry::{Change, RegistryLimits},
    test_support::newest_publication,
};

/// Heartbeat timers and their registry. The invariants are checked after each step.
struct Scene {
    registry: Registry,
    beats: Beats,
}

impl Scene {
    fn new() -> Self {
        let limits = RegistryLimits {
            empty_service_retention: 60_000,
            encodings: 0,
            client: 64 << 20,
            metadata: 64 << 10,
        };
        Self {
            registry: Registry::new(limits),
            beats: Beats::default(),
        }
    }

    /// Changes the registry. Checks no invariants, because they hold only after all outcomes of a
    /// poll are applied.
    fn change<T>(&mut self, change: impl FnOnce(&mut Registry) -> T) -> T {
        self.registry.advance(Tick(0), HybridTime::default());
        let result = change(&mut self.registry);
        for change in self.registry.take_changes().events {
            if let Change::ClientDeregistered { service, client } = change {
                self.beats.forget(service, client);
            }
        }
        result
    }

    /// Registers an instance at tick 0, with the timeouts `times` in its metadata, and starts its
    /// heartbeat timer.
    fn watch(&mut self, port: u16, times: &[(&str, &str)]) -> BeatKey {
        let (client, service) = (
            ClientId::address("10.0.0.1", port),
            ServiceKey::new("", "", "s").expect("legal"),
        );
        let metadata = times
            .iter()
            .map(|(key, value)| ((*key).into(), (*value).into()))
            .collect();
        let instance = Instance {
            ip: "10.0.0.1".into(),
            port,
            metadata,
            ..Instance::default()
        };
        let publication = newest_publication(Published::One(instance));
        let registered = self.change(|registry| registry.register(&client, &service, publication));
        let (service, client) = registered.expect("not rejected");
        self.beats.watch(Tick(0), service, client, &self.registry);
        self.beats.assert_invariants(&self.registry);
        (service, client)
    }

    /// Polls the timers, and applies the outcomes to the registry.
    fn poll(&mut self, now: u64) -> Vec<Silence> {
        let silent = self
            .beats
            .poll(Tick(now), &self.registry, Millis::MAX, |_, _| 0);
        for (service, client, _, outcome) in &silent {
            self.change(|registry| match outcome {
                Silence::Held(_) => {}
                Silence::Unhealthy => registry.set_healthy(*service, *client, false),
                Silence::Removed => {
                    assert!(registry.deregister(*service, *client), "it was published");
                }
            });
        }
        self.beats.assert_invariants(&self.registry);
        silent.into_iter().map(|(.., outcome)| outcome).collect()
    }
}

#[test]
fn a_lease_a_queue_and_earlier_silence_move_the_timeouts() {
    let calm = SilenceFacts {
        last: Tick(100_000),
        total_silence: 0,
        restart_window: 115_000,
        lease: None,
        queue_delay: 0,
    };
    let held = SilenceFacts {
        lease: Some(65_000),
        ..calm
    };
    let queued = SilenceFacts {
        queue_delay: 1_000,
        ..calm
    };
    let long_silence = SilenceFacts {
        total_silence: 135_000,
        ..held
    };

    for (facts, now, outcome, next_check) in [
        (calm, 114_999, None, Some(115_000)),
        (calm, 115_000, Some(Silence::Unhealthy), Some(130_000)),
        (calm, 130_000, Some(Silence::Removed), None),
        (held, 115_000, Some(Silence::Held(50_000)), Some(130_000)),
        (held, 160_000, Some(Silence::Held(5_000)), Some(165_000)),
        (held, 165_000, Some(Silence::Removed), None),
        (queued, 115_000, None, Some(117_000)),
        (queued, 117_000, Some(Silence::Unhealthy), Some(130_000)),
        (
            long_silence,
            100_000,
            Some(Silence::Unhealthy),
            Some(110_000),
        ),
    ] {
        let verdict = judge_silence(Tick(now), &Instance::default(), facts);
        let expected = (outcome, next_check.map(Tick));
        assert_eq!(
            (verdict.outcome, verdict.next_check),
            expected,
            "{facts:?} at {now}"
        );
    }
}

#[test]
fn heartbeat_timeouts_end_exactly_on_time() {
    let mut scene = Scene::new();
    scene.watch(80, &[]);
    assert_eq!(scene.beats.next_due(), Some(Tick(15_000)));
    assert_eq!(scene.poll(14_999), []);
    assert_eq!(scene.poll(15_000), [Silence::Unhealthy]);
    assert_eq!(scene.beats.next_due(), Some(Tick(30_000)));
    assert_eq!(scene.poll(29_999), []);
    assert_eq!(scene.poll(30_000), [Silence::Removed]);
    assert_eq!(scene.beats.next_due(), None);
    assert_eq!(
        scene.beats.counts(),
        HealthCounts {
            beating: 0,
            unhealthy: 1,
            removed: 1
        }
    );
}

#[test]
fn heartbeat_timeouts_restart_after_a_pause_of_the_node() {
    let mut scene = Scene::new();
    scene.watch(80, &[]);
    // Due at 15 s; the node runs again after two minutes.
    scene.beats.restart_timeouts(Tick(135_000));
    assert_eq!(scene.poll(135_000), []);
    assert_eq!(scene.beats.next_due(), Some(Tick(150_000)));
    assert_eq!(scene.poll(150_000), [Silence::Unhealthy]);
    assert_eq!(scene.poll(165_000), [Silence::Removed]);
}

#[test]
fn a_heartbeat_moves_the_timer_only_when_the_timer_fires() {
    let mut scene = Scene::new();
    let (service, client) = scene.watch(80, &[]);
    for beat in [5_000, 10_000] {
        assert!(scene.beats.beat(Tick(beat), service, client));
        assert_eq!(scene.beats.next_due(), Some(Tick(15_000)));
    }
    assert_eq!(scene.poll(15_000), []);
    assert_eq!(scene.beats.next_due(), Some(Tick(25_000)));
    assert_eq!(scene.poll(25_000), [Silence::Unhealthy]);
}

#[test]
fn a_poll_after_both_timeouts_removes_the_instance_at_once() {
    let mut scene = Scene::new();
    scene.watch(80, &[("preserved.ip.delete.timeout", "15500")]);
    assert_eq!(scene.poll(15_900), [Silence::Removed]);
}

#[test]
fn an_instance_may_be_removed_before_it_would_be_unhealthy() {
    let mut scene = Scene::new();
    scene.watch(80, &[("preserved.ip.delete.timeout", "6000")]);
    assert_eq!(scene.beats.next_due(), Some(Tick(6_000)));
    assert_eq!(scene.poll(6_000), [Silence::Removed]);
}

#[test]
fn timeouts_given_in_seconds_by_mistake_are_raised_to_the_minimum() {
    let in_seconds = [
        ("preserved.heart.beat.interval", "3"),
        ("preserved.heart.beat.timeout", "6"),
        ("preserved.ip.delete.timeout", "9"),
    ];
    let mut scene = Scene::new();
    let (service, client) = scene.watch(80, &in_seconds);
    assert_eq!(scene.poll(4_999), []);
    assert!(scene.beats.beat(Tick(4_999), service, client));
    assert_eq!(scene.poll(5_000), []);
    assert_eq!(scene.poll(9_998), []);
    assert_eq!(scene.poll(9_999), [Silence::Removed]);
}

#[test]
fn an_instance_may_be_unhealthy_but_not_gone_before_five_seconds() {
    let mut scene = Scene::new();
    scene.watch(
        80,
        &[
            ("preserved.heart.beat.timeout", "2000"),
            ("preserved.ip.delete.timeout", "2000"),
        ],
    );
    assert_eq!(scene.poll(2_000), [Silence::Unhealthy]);
    assert_eq!(scene.poll(4_999), []);
    assert_eq!(scene.poll(5_000), [Silence::Removed]);
}

#[test]
fn timeouts_that_overflow_never_end() {
    let mut scene = Scene::new();
    let never = "99999999999999999999999";
    scene.watch(
        80,
        &[
            ("preserved.heart.beat.timeout", never),
            ("preserved.ip.delete.timeout", never),
        ],
    );
    assert_eq!(scene.poll(i64::MAX as u64 / 2), []);
}

#[test]
fn one_poll_handles_a_bounded_number_of_timeouts() {
    let mut scene = Scene::new();
    let all = limits::SILENT_PER_POLL as u16 + 10;
    for port in 0..all {
        scene.watch(port, &[]);
    }
    assert_eq!(scene.poll(15_000).len(), limits::SILENT_PER_POLL);
    assert_eq!(
        scene.beats.next_due(),
        Some(Tick(15_000)),
        "to be called again"
    );
    assert_eq!(scene.poll(15_000).len(), 10);
    assert_eq!(scene.beats.counts().beating, usize::from(all));
}

#[test]
fn a_removed_instance_loses_its_timer() {
    let mut scene = Scene::new();
    let (service, client) = scene.watch(80, &[]);
    scene.change(|registry| registry.disconnect(&ClientId::address("10.0.0.1", 80)));
    scene.beats.assert_invariants(&scene.registry);
    assert!(!scene.beats.beat(Tick(1), service, client));
    assert_eq!(
        (scene.beats.next_due(), scene.beats.counts().beating),
        (None, 0)
    );
}
