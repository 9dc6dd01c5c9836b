//! Unit tests of the push engine, with a registry but without a node.

mod encode;
mod large;
mod udp;

use roster_model::{
    Attributes, ClusterFilter, HybridClock, HybridTime, Instance, Published, ServiceKey,
};

use super::*;
use crate::{
    node::Output,
    registry::{RegistryLimits, Subscriber},
    test_support::{is_thorough, newest_publication},
};

const SETTINGS: PushSettings = PushSettings::DEFAULT;

impl Push {
    /// Panics unless it has a list.
    pub(crate) fn listed(&self) -> roster_wire::ServiceInfo<'_> {
        self.info().expect("a list")
    }
}

/// How a client answers a push.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    Success,
    Error,
}

/// An engine with its registry, checked after every step.
pub(super) struct Scene {
    registry: Registry,
    pub(super) engine: PushEngine,
    clock: SharedClock,
    pub(super) now: Tick,
    /// The warnings about large lists.
    pub(super) large: Vec<LargeList>,
    /// Whether the invariants are checked.
    is_checked: bool,
}

impl Scene {
    pub(super) fn new() -> Self {
        let clock = SharedClock::new(HybridClock::above(0, Tick(0)).into());
        clock.lock().raise_ceiling(u64::MAX / 2);
        Self {
            registry: Registry::new(RegistryLimits {
                empty_service_retention: 60_000,
                encodings: 64 << 20,
                client: 64 << 20,
                metadata: 64 << 10,
            }),
            engine: PushEngine::new(SETTINGS),
            clock,
            now: Tick(10_000),
            large: Vec::new(),
            is_checked: true,
        }
    }

    /// For tests with so much data that plain `cargo test` has no time to check the invariants.
    pub(super) fn for_much_data() -> Self {
        Self {
            is_checked: is_thorough(),
            ..Self::new()
        }
    }

    /// A service `s` with the subscriber `b`, who has acknowledged its first push; `a` is there to
    /// publish.
    pub(super) fn settled() -> Self {
        let mut scene = Self::new();
        scene.subscribe("b", "s", "");
        scene.connect("a");
        scene.acknowledge_all(1_000);
        scene
    }

    fn change<T>(&mut self, change: impl FnOnce(&mut Registry) -> T) -> T {
        let result = self.change_unchecked(change);
        self.assert_invariants();
        result
    }

    /// Skips the check of invariants, which is too slow with many clients.
    fn change_unchecked<T>(&mut self, change: impl FnOnce(&mut Registry) -> T) -> T {
        self.registry.advance(self.now, HybridTime::default());
        let result = change(&mut self.registry);
        for change in self.registry.take_changes().events {
            self.engine.handle_change(self.now, change, &self.registry);
        }
        result
    }

    pub(super) fn assert_invariants(&self) {
        if !self.is_checked {
            return;
        }

        self.registry.assert_invariants();
        self.engine.assert_invariants(&self.registry);
        let size = self.registry.size();
        assert!(
            self.engine.pending() <= size.subscribers + size.services,
            "marks are bounded"
        );
        assert!(
            self.engine.flights.len() <= size.subscribers,
            "pushes in flight are bounded"
        );
    }

    fn connect(&mut self, client: &str) {
        self.connect_as(client, "");
    }

    pub(super) fn connect_as(&mut self, client: &str, agent: &str) {
        let attributes = Attributes {
            agent: agent.into(),
            ..Attributes::default()
        };
        self.change(|registry| registry.connect(&client.into(), attributes));
    }

    pub(super) fn disconnect(&mut self, client: &str) {
        self.change(|registry| registry.disconnect(&client.into()));
    }

    pub(super) fn publish(&mut self, client: &str, service: &str, instances: Vec<Instance>) {
        self.connect(client);
        let publication = newest_publication(Published::Batch(instances.into()));
        self.change(|registry| registry.register(&client.into(), &key(service), publication))
            .expect("not rejected");
    }

    pub(super) fn register(&mut self, client: &str, service: &str, ports: &[u16]) {
        self.publish(
            client,
            service,
            ports
                .iter()
                .map(|port| instance(*port, "DEFAULT"))
                .collect(),
        );
    }

    pub(super) fn subscribe(&mut self, client: &str, service: &str, clusters: &str) {
        self.connect(client);
        let subscriber = Subscriber {
            clusters: clusters.into(),
            filter: ClusterFilter::parse(clusters),
            attributes: None,
            compression: Default::default(),
        };
        self.change(|registry| registry.subscribe(&client.into(), &key(service), subscriber))
            .expect("not rejected");
    }

    pub(super) fn numbers(&self, client: &str, service: &str) -> (ServiceNo, ClientNo) {
        self.registry
            .numbers(&key(service), &client.into())
            .expect("both are there")
    }

    pub(super) fn unsubscribe(&mut self, client: &str, service: &str) {
        let (service, client) = self.numbers(client, service);
        self.change(|registry| registry.unsubscribe(service, client));
    }

    pub(super) fn poll(&mut self) -> Vec<Push> {
        self.tasks()
            .into_iter()
            .flat_map(|task| self.answer(task))
            .collect()
    }

    fn time(&self) -> Now {
        Now {
            tick: self.now,
            wall: 1_000_000 + self.now.0,
        }
    }

    /// Polls, and leaves the tasks unanswered.
    pub(super) fn tasks(&mut self) -> Vec<EncodeTask> {
        let mut left = Vec::new();
        self.engine
            .poll(self.time(), &self.registry, &self.clock, &mut left);
        left.into_iter()
            .map(|left| {
                if let Output::Encode(task) = left {
                    task
                } else {
                    unreachable!()
                }
            })
            .collect()
    }

    pub(super) fn answer(&mut self, task: EncodeTask) -> Vec<Push> {
        let (encoded, mut left) = (task.run(self.now, self.registry.views()), Vec::new());
        self.engine.encoded(
            self.time(),
            *encoded,
            &self.registry,
            &self.clock,
            &mut left,
        );
        if self.engine.encode_tasks == 0 {
            self.assert_invariants();
        }
        let mut pushes = Vec::new();
        for left in left {
            match left {
                Output::Push(push) => pushes.push(push),
                Output::LargeList(list) => self.large.push(list),
                _ => unreachable!("only a poll makes tasks"),
            }
        }
        pushes
    }

    /// Advances time by `millis`. Returns the pushes, each with the time since the call.
    pub(super) fn pass(&mut self, millis: Millis) -> Vec<(Millis, Push)> {
        let (start, end) = (self.now, self.now + millis);
        let mut left = Vec::new();
        while let Some(due) = self.engine.next_due().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            let at = self.now.since(start);
            left.extend(self.poll().into_iter().map(|push| (at, push)));
        }
        self.now = end;
        left
    }

    /// Advances time until exactly one push is sent. Returns how long that took, and the push.
    pub(super) fn next_push(&mut self) -> (Millis, Push) {
        let start = self.now;
        loop {
            self.now = self
                .now
                .max(self.engine.next_due().expect("something is to come"));
            let left = self.poll();
            if !left.is_empty() {
                return (self.now.since(start), only(left));
            }
        }
    }

    pub(super) fn ack(&mut self, client: &str, number: Option<PushNo>) -> Option<Millis> {
        self.receive(client, number, Answer::Success)
    }

    /// The client answers a push with an error.
    fn nack(&mut self, client: &str, number: Option<PushNo>) -> Option<Millis> {
        self.receive(client, number, Answer::Error)
    }

    fn receive(&mut self, client: &str, number: Option<PushNo>, answer: Answer) -> Option<Millis> {
        let client = self.registry.client_no(&client.into())?;
        let success = answer == Answer::Success;
        let taken = self.engine.acked(self.now, client, number, success);
        self.assert_invariants();
        taken
    }

    /// Advances time, and acknowledges each push at once.
    pub(super) fn acknowledge_all(&mut self, millis: Millis) -> Vec<Push> {
        let end = self.now + millis;
        let mut all = Vec::new();
        while let Some(due) = self.engine.next_due().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            for push in self.poll() {
                assert!(
                    self.ack(push.client.as_str(), Some(push.number)).is_some(),
                    "is waited for"
                );
                all.push(push);
            }
        }
        self.now = end;
        all
    }
}

pub(super) fn key(name: &str) -> ServiceKey {
    ServiceKey::new("", "", name).expect("legal")
}

pub(super) fn instance(port: u16, cluster: &str) -> Instance {
    Instance {
        ip: "10.0.0.1".into(),
        port,
        cluster: cluster.into(),
        ..Instance::default()
    }
}

pub(super) fn ports(push: &Push) -> Vec<u64> {
    let hosts: serde_json::Value = serde_json::from_slice(&push.listed().list.hosts).expect("JSON");
    hosts
        .as_array()
        .expect("an array")
        .iter()
        .map(|host| host["port"].as_u64().expect("a port"))
        .collect()
}

pub(super) fn only<T>(mut list: Vec<T>) -> T {
    assert_eq!(list.len(), 1, "exactly one");
    list.remove(0)
}

#[test]
fn the_first_change_of_a_quiet_service_leaves_at_once() {
    let mut scene = Scene::settled();
    scene.register("a", "s", &[1]);
    assert_eq!(scene.engine.next_due(), Some(scene.now));
    let push = only(scene.poll());
    assert_eq!((push.client.as_str(), ports(&push)), ("b", vec![1]));
}

#[test]
fn two_changes_of_a_quiet_service_in_one_moment_leave_at_once() {
    let mut scene = Scene::settled();
    scene.register("a", "s", &[1]);
    scene.register("c", "s", &[2]);
    assert_eq!(ports(&only(scene.poll())), [1, 2]);
}

#[test]
fn changes_inside_the_window_merge_into_one_push() {
    let mut scene = Scene::settled();
    scene.register("a", "s", &[1]);
    let first = only(scene.poll());
    scene.now = scene.now + 5;
    assert_eq!(
        scene.ack("b", Some(first.number)),
        Some(5),
        "how long the change took"
    );
    for (at, port) in [(10, 2), (45, 3), (90, 4)] {
        let gap = Tick(11_000 + at).since(scene.now);
        assert_eq!(scene.pass(gap).len(), 0);
        scene.register("a", "s", &[port]);
    }
    let (at, push) = only(scene.pass(1_000));
    assert_eq!(
        (90 + at, ports(&push)),
        (100, vec![4]),
        "a window after the push before"
    );
}

#[test]
fn a_saturated_node_merges_for_as_long_as_requests_wait() {
    for (delay, window) in [(20, 100), (600, 600), (9_000, SETTINGS.window_max)] {
        let mut scene = Scene::settled();
        scene.engine.queue_delay = delay;
        scene.register("a", "s", &[1]);
        let first = only(scene.poll());
        scene.ack("b", Some(first.number));
        scene.register("a", "s", &[2]);
        assert_eq!(only(scene.pass(2_000)).0, window);
    }
}

#[test]
fn one_push_is_in_flight_and_the_newest_state_waits_behind_it() {
    let mut scene = Scene::settled();
    scene.register("a", "s", &[1]);
    let first = only(scene.poll());
    for port in 2..6 {
        scene.register("a", "s", &[port]);
        assert_eq!(scene.pass(400).len(), 0, "one is in flight");
    }
    scene.ack("b", Some(first.number));
    assert_eq!(scene.engine.next_due(), Some(scene.now));
    let second = only(scene.poll());
    assert_eq!(ports(&second), [5], "what came between is never sent");
    assert_eq!(second.supersedes, Some(first.number));
    assert!(second.listed().list.stamp > first.listed().list.stamp);
    scene.ack("b", Some(second.number));
    assert_eq!(scene.pass(60_000).len(), 0);
    assert_eq!(scene.engine.next_due(), None);
}

#[test]
fn an_ack_without_a_number_is_for_the_oldest_push_in_flight() {
    let mut scene = Scene::new();
    for service in ["s", "t"] {
        scene.subscribe("b", service, "");
    }
    let pushes: Vec<Push> = scene
        .pass(1_000)
        .into_iter()
        .map(|(_, push)| push)
        .collect();
    assert_eq!(pushes.len(), 2);
    assert!(scene.ack("b", None).is_some());
    assert!(
        scene.ack("b", Some(pushes[0].number)).is_none(),
        "taken by the ack without a number"
    );
    assert!(scene.ack("b", Some(pushes[1].number)).is_some());
    assert!(scene.ack("b", None).is_none());
}

#[test]
fn late_foreign_and_repeated_acks_are_ignored() {
    let mut scene = Scene::settled();
    scene.connect("c");
    scene.register("a", "s", &[1]);
    let push = only(scene.poll());
    for number in [None, Some(push.number)] {
        assert_eq!(scene.nack("c", number), None, "somebody else's");
    }
    assert_eq!(
        scene.nack("b", Some(PushNo(push.number.0 + 1))),
        None,
        "never sent"
    );
    assert!(scene.ack("b", Some(push.number)).is_some());
    let counts = scene.engine.counts();
    assert_eq!(scene.nack("b", Some(push.number)), None, "answered already");
    assert_eq!(scene.engine.counts(), counts);
    scene.register("a", "s", &[2]);
    let (_, late) = only(scene.pass(5_000));
    let (_, again) = only(scene.pass(1_300));
    assert_eq!(scene.ack("b", Some(late.number)), None, "timed out before");
    assert_eq!(ports(&again), [2]);
    assert!(scene.ack("b", Some(again.number)).is_some());
}

#[test]
fn a_rejected_push_is_tried_again_after_growing_pauses_until_it_is_taken() {
    let mut scene = Scene::settled();
    scene.register("a", "s", &[1]);
    let mut push = only(scene.poll());
    for pause in [1_000, 2_000, 4_000, 8_000, 16_000, 30_000, 30_000] {
        assert_eq!(scene.nack("b", Some(push.number)), None);
        let stamp = push.listed().list.stamp;
        let (at, again) = scene.next_push();
        assert!((pause..=pause + pause / 4).contains(&at), "{at} of {pause}");
        assert!(again.listed().list.stamp > stamp && ports(&again) == [1]);
        push = again;
    }
    assert!(scene.ack("b", Some(push.number)).is_some());
    assert_eq!(scene.pass(60_000).len(), 0);
    assert_eq!(scene.engine.counts().rejected, 7);
}

#[test]
fn an_unanswered_push_is_resent_and_delays_a_newer_list_only_once() {
    let mut scene = Scene::settled();
    scene.register("a", "s", &[1]);
    let lost = only(scene.poll());
    let (at, again) = scene.next_push();
    assert!(
        (6_000..=6_250).contains(&at)
            && ports(&again) == [1]
            && again.listed().list.stamp > lost.listed().list.stamp,
        "{at}"
    );
    scene.register("a", "s", &[2]);
    let (at, news) = scene.next_push();
    assert_eq!(
        (at, ports(&news)),
        (5_000, vec![2]),
        "at its time-out, without a pause"
    );
    assert_eq!(scene.engine.counts().timed_out, 2);
}

#[test]
fn an_acknowledged_list_is_not_sent_again() {
    let mut scene = Scene::settled();
    scene.register("a", "s", &[1]);
    scene.acknowledge_all(1_000);
    let sent = scene.engine.counts().sent;
    scene.register("a", "s", &[1]);
    assert_eq!(
        scene.engine.next_due(),
        None,
        "a repeated registration is no change"
    );
    scene.register("c", "s", &[2]);
    scene.disconnect("c");
    assert_eq!(
        scene.acknowledge_all(10_000).len(),
        0,
        "there and gone again"
    );
    let counts = scene.engine.counts();
    assert_eq!((counts.sent, counts.unchanged), (sent, 1));
}

#[test]
fn after_a_failed_push_the_last_acknowledged_list_is_sent_again() {
    let mut scene = Scene::settled();
    scene.register("a", "s", &[1]);
    scene.acknowledge_all(1_000);
    scene.register("a", "s", &[2]);
    let lost = only(scene.poll());
    scene.register("a", "s", &[1]);
    scene.pass(1_000);
    assert_eq!(scene.nack("b", Some(lost.number)), None);
    assert_eq!(
        ports(&only(scene.acknowledge_all(2_000))),
        [1],
        "the rejected list may have been applied"
    );
}

#[test]
fn a_first_subscription_is_pushed_once_inside_the_window_and_a_second_never() {
    let mut scene = Scene::new();
    scene.subscribe("b", "s", "");
    let (at, push) = only(scene.pass(3_000));
    assert!(
        at <= SETTINGS.window && push.listed().list.hosts == "[]",
        "also for a service nobody publishes"
    );
    scene.ack("b", Some(push.number));
    scene.subscribe("b", "s", "c1");
    assert_eq!(scene.pass(10_000).len(), 0);
    scene.publish("a", "s", vec![instance(1, "c1"), instance(2, "c2")]);
    let push = only(scene.poll());
    assert_eq!(
        (push.listed().clusters, ports(&push)),
        ("c1", vec![1]),
        "by the filter it has now"
    );
}

#[test]
fn a_new_filter_cancels_the_push_in_flight() {
    let mut scene = Scene::settled();
    scene.publish("a", "s", vec![instance(1, "c1")]);
    let old = only(scene.poll());
    scene.register("a", "s", &[2]);
    scene.pass(500);
    scene.subscribe("b", "s", "c1");
    assert_eq!(
        scene.ack("b", Some(old.number)),
        None,
        "it says nothing of the new filter"
    );
    assert_eq!(scene.pass(60_000).len(), 0, "the answer told the rest");
    scene.publish("a", "s", vec![instance(1, "c1")]);
    assert_eq!(
        ports(&only(scene.poll())),
        [1],
        "acknowledged under the old filter only"
    );
}

#[test]
fn nothing_is_left_of_a_subscription_that_ended() {
    type End = fn(&mut Scene);
    let ends: [End; 2] = [
        |scene| scene.unsubscribe("b", "s"),
        |scene| scene.disconnect("b"),
    ];
    let moments: [End; 4] = [
        |_| {},
        |scene| drop(scene.poll()),
        |scene| {
            let push = only(scene.poll());
            scene.nack("b", Some(push.number));
        },
        |scene| {
            scene.poll();
            scene.register("a", "s", &[2]);
            scene.pass(300);
        },
    ];
    for end in ends {
        for moment in moments {
            let mut scene = Scene::settled();
            scene.register("a", "s", &[1]);
            moment(&mut scene);
            end(&mut scene);
            assert_eq!(scene.pass(SETTINGS.window).len(), 0);
            assert_eq!(
                (scene.engine.next_due(), scene.engine.pending()),
                (None, 0),
                "nor is anything waited for"
            );
            scene.register("a", "s", &[9]);
            assert_eq!(scene.pass(60_000).len(), 0);
        }
    }
}

#[test]
fn a_poll_is_bounded_and_the_next_one_goes_on() {
    let mut scene = Scene::for_much_data();
    let many = limits::PUSHES_PER_POLL + 50;
    for n in 0..many {
        scene.connect(&format!("b{n}"));
        let subscriber = Subscriber {
            clusters: "".into(),
            filter: ClusterFilter::default(),
            attributes: None,
            compression: Default::default(),
        };
        let service = key(&format!("s{n}"));
        for service in [service, key("all")] {
            let client = format!("b{n}").as_str().into();
            let subscribed = scene.change_unchecked(|registry| {
                registry.subscribe(&client, &service, subscriber.clone())
            });
            subscribed.expect("not rejected");
        }
    }
    let due = scene.engine.next_due().expect("first subscriptions");
    scene.now = due;
    assert_eq!(scene.poll().len(), limits::PUSHES_PER_POLL);
    assert_eq!(scene.engine.next_due(), Some(due), "work remains");
    assert_eq!(scene.poll().len(), limits::PUSHES_PER_POLL);
    assert_eq!(scene.poll().len(), 2 * many - 2 * limits::PUSHES_PER_POLL);
    for ((client, number), _) in scene.engine.flights.all().collect::<Vec<_>>() {
        scene.engine.acked(scene.now, client, Some(number), true);
    }
    scene.register("a", "all", &[1]);
    let first = scene.poll().len();
    assert!(
        first <= limits::PUSHES_PER_POLL,
        "{first} pushes of one service"
    );
    assert_eq!(scene.engine.next_due(), Some(scene.now), "work remains");
    assert_eq!(first + scene.poll().len(), many, "each subscriber once");
}

#[test]
fn the_first_pushes_of_a_starting_client_leave_together() {
    let mut scene = Scene::new();
    let start = scene.now;
    for (millis, service) in [(0, "a"), (20, "b"), (50, "c"), (51, "d")] {
        scene.now = start + millis;
        scene.subscribe("client", service, "");
    }
    let mut pushes_at = |millis| {
        scene.now = start + millis;
        scene.poll().len()
    };
    assert_eq!([99, 100, 199, 200].map(&mut pushes_at), [0, 3, 0, 1]);
}
