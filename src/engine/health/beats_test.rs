//! When silence counts, what a beat costs, and how much is done at once. The life of an instance is in `engine/node/beat_test.rs`.

use roster_model::{ClientId, HybridTime, Publication, Published, ServiceKey};

use super::*;
use crate::registry::{Change, RegistryLimits};

/// Heart beats over a registry, with a checked step each.
struct Scene {
    registry: Registry,
    beats: Beats,
}

impl Scene {
    fn new() -> Self {
        let limits =
            RegistryLimits { empty_service_expiry: 60_000, encodings: 0, client: 64 << 20, metadata: 64 << 10 };
        Self { registry: Registry::new(limits), beats: Beats::default() }
    }

    /// Not checked yet: after a poll the books are right once all its outcomes are carried out.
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

    /// Publishes an instance with these times at tick 0 and expects beats of it.
    fn watch(&mut self, port: u16, times: &[(&str, &str)]) -> BeatKey {
        let (client, service) = (ClientId::address("10.0.0.1", port), ServiceKey::new("", "", "s").expect("legal"));
        let metadata = times.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect();
        let instance = Instance { ip: "10.0.0.1".into(), port, metadata, ..Instance::default() };
        let publication = Publication::newest(Published::One(instance));
        let registered = self.change(|registry| registry.register(&client, &service, publication));
        let (service, client) = registered.expect("not refused");
        self.beats.watch(Tick(0), service, client, &self.registry);
        self.beats.assert_invariants(&self.registry);
        (service, client)
    }

    /// Polls and does what the outcomes say.
    fn poll(&mut self, now: u64) -> Vec<Silence> {
        let silent = self.beats.poll(Tick(now), &self.registry, |_| true);
        for (service, client, _, outcome) in &silent {
            self.change(|registry| match outcome {
                Silence::Held(_) => {}
                Silence::Unhealthy => registry.set_healthy(*service, *client, false),
                Silence::Removed => assert!(registry.deregister(*service, *client), "it was published"),
            });
        }
        self.beats.assert_invariants(&self.registry);
        silent.into_iter().map(|(.., outcome)| outcome).collect()
    }
}

#[test]
fn silence_counts_on_time_and_not_before() {
    let mut scene = Scene::new();
    scene.watch(80, &[]);
    assert_eq!(scene.beats.next_due(), Some(Tick(15_000)));
    assert_eq!(scene.poll(14_999), []);
    assert_eq!(scene.poll(15_000), [Silence::Unhealthy]);
    assert_eq!(scene.beats.next_due(), Some(Tick(30_000)));
    assert_eq!(scene.poll(29_999), []);
    assert_eq!(scene.poll(30_000), [Silence::Removed]);
    assert_eq!(scene.beats.next_due(), None);
    assert_eq!(scene.beats.counts(), HealthCounts { beating: 0, unhealthy: 1, removed: 1 });
}

#[test]
fn after_a_pause_of_the_node_itself_silence_begins_anew() {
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
fn a_beat_leaves_the_due_time_and_is_found_when_it_comes() {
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
fn a_poll_that_is_late_for_both_removes_at_once() {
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
fn times_that_were_meant_in_seconds_do_no_harm() {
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
    scene.watch(80, &[("preserved.heart.beat.timeout", "2000"), ("preserved.ip.delete.timeout", "2000")]);
    assert_eq!(scene.poll(2_000), [Silence::Unhealthy]);
    assert_eq!(scene.poll(4_999), []);
    assert_eq!(scene.poll(5_000), [Silence::Removed]);
}

#[test]
fn times_beyond_the_end_of_time_never_come() {
    let mut scene = Scene::new();
    let never = "99999999999999999999999";
    scene.watch(80, &[("preserved.heart.beat.timeout", never), ("preserved.ip.delete.timeout", never)]);
    assert_eq!(scene.poll(i64::MAX as u64 / 2), []);
}

#[test]
fn one_poll_looks_at_a_bounded_number() {
    let mut scene = Scene::new();
    let all = limits::SILENT_PER_POLL as u16 + 10;
    for port in 0..all {
        scene.watch(port, &[]);
    }
    assert_eq!(scene.poll(15_000).len(), limits::SILENT_PER_POLL);
    assert_eq!(scene.beats.next_due(), Some(Tick(15_000)), "to be called again");
    assert_eq!(scene.poll(15_000).len(), 10);
    assert_eq!(scene.beats.counts().beating, usize::from(all));
}

#[test]
fn what_is_withdrawn_is_forgotten() {
    let mut scene = Scene::new();
    let (service, client) = scene.watch(80, &[]);
    scene.change(|registry| registry.disconnect(&ClientId::address("10.0.0.1", 80)));
    scene.beats.assert_invariants(&scene.registry);
    assert!(!scene.beats.beat(Tick(1), service, client));
    assert_eq!((scene.beats.next_due(), scene.beats.counts().beating), (None, 0));
}
