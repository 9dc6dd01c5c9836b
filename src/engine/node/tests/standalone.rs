//! Rules that need the registry and the push engine together: timestamps, restarts, bursts,
//! rejections and removed services.

use std::collections::VecDeque;

use roster_model::{
    Attributes, ClientId, CloseReason, Instance, MetadataOperation, Proposal, Published,
    ServiceKey, ServiceMetadata, Switch,
};
use roster_wire::EncodedList;

use super::{invariants::InvariantChecker, *};
use crate::{
    push::{Push, PushNo},
    test_support::{StandaloneMachine, few_or_all},
};

const SETTINGS: NodeSettings = NodeSettings::DEFAULT;

/// Nacos: every change waits for half a second.
const FIXED: NodeSettings = NodeSettings {
    push: PushSettings {
        window: 500,
        window_max: 500,
        ..SETTINGS.push
    },
    ..SETTINGS
};

const EPOCH: Millis = 1_700_000_000_000;

/// A node with its clocks, checked after every step.
struct Scene {
    node: Node,
    tick: Tick,
    wall: Millis,
    machine: StandaloneMachine,
    checker: InvariantChecker,
}

impl Scene {
    fn new(settings: NodeSettings) -> Self {
        Self::restarted(settings, 0, EPOCH)
    }

    /// A node that starts at the time `wall`, with the clock ceiling `stored` from its previous
    /// run. Its new ceiling is ten seconds ahead.
    fn restarted(settings: NodeSettings, stored: Millis, wall: Millis) -> Self {
        let mut scene = Self {
            node: Node::new(
                settings,
                Membership::alone(NodeId(1), "n1:8848"),
                Now {
                    tick: Tick(0),
                    wall,
                },
                stored,
            ),
            tick: Tick(0),
            wall,
            machine: StandaloneMachine::default(),
            checker: InvariantChecker::default(),
        };
        scene.handle(Input::CeilingStored(wall.max(stored) + 10_000));
        scene
    }

    fn now(&self) -> Now {
        Now {
            tick: self.tick,
            wall: self.wall,
        }
    }

    fn propose(&mut self, proposal: Proposal) {
        let (_, changes) = self.machine.propose(proposal);
        self.handle(Input::Committed(changes));
    }

    fn handle(&mut self, input: Input) -> Reply {
        let reply = self.node.handle(self.now(), input).expect("not rejected");
        self.checker.after_step(&self.node);
        reply
    }

    fn connect(&mut self, client: &str) {
        self.handle(Input::Connect(client.into(), Attributes::default()));
    }

    fn register(&mut self, client: &str, service: &str, ports: &[u16]) {
        self.connect(client);
        let content = Published::Batch(ports.iter().map(|port| instance(*port)).collect());
        self.handle(Input::write(
            client.into(),
            key(service),
            WriteOperation::Register(content),
        ));
    }

    fn view(&mut self, input: Input) -> (Millis, String) {
        let reply = self.handle(input);
        text(&self.node.listed(self.now(), reply))
    }

    fn subscribe(&mut self, client: &str, service: &str) -> (Millis, String) {
        self.connect(client);
        self.view(Input::Subscribe {
            client: client.into(),
            service: key(service),
            clusters: "".into(),
            app: "".into(),
            compression: Default::default(),
        })
    }

    fn unsubscribe(&mut self, client: &str, service: &str) -> (Millis, String) {
        self.view(Input::Unsubscribe {
            client: client.into(),
            service: key(service),
            clusters: "".into(),
        })
    }

    fn query(&mut self, service: &str) -> (Millis, String) {
        text(&self.node.seen(self.now(), &key(service)))
    }

    fn poll(&mut self) -> Vec<Push> {
        let mut outputs = Vec::new();
        self.node.poll_and_encode(self.now(), &mut outputs);
        self.checker.after_step(&self.node);
        let push = |output| {
            if let Output::Push(push) = output {
                Some(push)
            } else {
                None
            }
        };
        outputs.into_iter().filter_map(push).collect()
    }

    /// Lets `millis` pass on both clocks, with every push acknowledged as it leaves.
    fn pass(&mut self, millis: Millis) -> Vec<Push> {
        let end = self.tick + millis;
        let mut all = Vec::new();
        while let Some(due) = self.node.next_deadline().filter(|due| *due <= end) {
            self.wall += due.since(self.tick);
            self.tick = self.tick.max(due);
            for push in self.poll() {
                self.ack(&push);
                all.push(push);
            }
        }
        self.wall += end.since(self.tick);
        self.tick = end;
        self.raise_ceiling();
        all
    }

    fn raise_ceiling(&mut self) {
        let time = self.node.time(self.now());
        self.handle(Input::CeilingStored(time + 10_000));
    }

    fn ack(&mut self, push: &Push) {
        self.handle(Input::Acked {
            client: push.client.clone(),
            push: Some(push.number),
            success: true,
        });
    }
}

fn key(name: &str) -> ServiceKey {
    ServiceKey::new("", "", name).expect("legal")
}

fn instance(port: u16) -> Instance {
    Instance {
        ip: "10.0.0.1".into(),
        port,
        ..Instance::default()
    }
}

/// The lists that one reader got, in order. Stamps never fall, and an equal stamp means equal
/// hosts.
#[derive(Default)]
struct ReaderHistory(Vec<(Millis, String)>);

impl ReaderHistory {
    fn take(&mut self, (stamp, hosts): (Millis, String)) {
        if let Some((last, shown)) = self.0.last() {
            assert!(
                stamp > *last || (stamp == *last && hosts == *shown),
                "{stamp} {hosts} after {last} {shown}"
            );
        }
        self.0.push((stamp, hosts));
    }
}

fn text(list: &EncodedList) -> (Millis, String) {
    (
        list.stamp,
        String::from_utf8(list.hosts.to_vec()).expect("JSON is UTF-8"),
    )
}

fn seen(push: &Push) -> (Millis, String) {
    text(push.listed().list)
}

#[test]
fn stamps_of_a_subscription_grow_over_answers_and_pushes() {
    let mut scene = Scene::new(SETTINGS);
    let mut stamps = Vec::new();
    for port in 1..20 {
        stamps.push(scene.subscribe("b", "s").0);
        scene.register("a", "s", &[port]);
        stamps.extend(scene.poll().iter().map(|push| push.listed().list.stamp));
        if port % 5 == 0 {
            stamps.extend(scene.pass(200).iter().map(|push| push.listed().list.stamp));
        }
    }
    assert!(
        stamps.len() > 25 && stamps.is_sorted_by(|a, b| a < b),
        "{stamps:?}"
    );
}

#[test]
fn a_reader_never_sees_an_older_stamp_nor_two_lists_under_one() {
    let mut scene = Scene::new(SETTINGS);
    let mut shown = ReaderHistory::default();
    // All in one millisecond, with the clock going back in between.
    for port in 1..50 {
        shown.take(scene.query("s"));
        shown.take(scene.subscribe("b", "s"));
        scene.register("a", "s", &[port]);
        scene.poll().iter().for_each(|push| shown.take(seen(push)));
        shown.take(scene.query("s"));
        scene.handle(Input::write(
            "a".into(),
            key("s"),
            WriteOperation::Deregister,
        ));
        shown.take(scene.query("s"));
        if port % 10 == 0 {
            scene.wall -= 1_000;
            scene.unsubscribe("b", "s");
        }
    }
}

#[test]
fn timestamps_keep_growing_after_a_service_was_forgotten() {
    let mut scene = Scene::new(SETTINGS);
    let mut shown = ReaderHistory::default();
    for port in 1..6 {
        scene.register("a", "s", &[port]);
        shown.take(scene.subscribe("b", "s"));
        scene.register("a", "s", &[port + 100]);
        shown.take(scene.query("s"));
        scene.handle(Input::Disconnect("a".into(), CloseReason::TransportEnded));
        scene.handle(Input::Disconnect("b".into(), CloseReason::TransportEnded));
        // The wall clock is set back while the service is forgotten.
        let wall = scene.wall;
        scene.pass(61_000);
        scene.wall = wall - 5_000;
        assert_eq!(scene.node.stats().size.services, 0);
        shown.take(scene.query("s"));
    }
    // A service that only had subscribers is forgotten at once.
    for _ in 0..5 {
        shown.take(scene.subscribe("b", "s"));
        shown.take(scene.subscribe("b", "s"));
        shown.take(scene.unsubscribe("b", "s"));
        shown.take(scene.query("s"));
    }
}

#[test]
fn a_restart_repeats_no_stamp_even_when_the_clock_was_set_back() {
    let mut scene = Scene::new(SETTINGS);
    scene.register("a", "s", &[1]);
    let mut last = 0;
    for port in 2..500 {
        scene.register("a", "s", &[port]);
        last = scene.query("s").0;
    }
    assert!(last > scene.wall, "stamps ran ahead of the clock");
    let mut again = Scene::restarted(SETTINGS, scene.wall + 10_000, scene.wall - 3_600_000);
    assert!(
        again.query("s").0 > last,
        "also for a service that is not there yet"
    );
    again.register("a", "s", &[1]);
    let first = again.subscribe("b", "s").0;
    assert!(first > last);
    assert!(
        again
            .pass(100)
            .iter()
            .all(|push| push.listed().list.stamp > first)
    );
}

#[test]
fn stamps_stop_at_the_ceiling_and_go_on_when_it_is_raised() {
    let mut scene = Scene::new(SETTINGS);
    scene.register("a", "s", &[1]);
    for port in 1..60 {
        scene.register("a", "s", &[port]);
        assert!(scene.query("s").0 <= scene.wall + 10_000);
    }
    for port in 0..11_000 {
        let content = Published::Batch([instance(port)].into());
        let register = Input::write("a".into(), key("s"), WriteOperation::Register(content));
        scene
            .node
            .handle(scene.now(), register)
            .expect("not rejected");
        scene.node.seen(scene.now(), &key("s"));
    }
    let highest = scene.query("s").0;
    assert_eq!(
        highest,
        scene.wall + 10_000,
        "a restart could repeat anything above"
    );
    scene.handle(Input::CeilingStored(scene.wall + 20_000));
    scene.register("a", "s", &[1]);
    assert_eq!(scene.query("s").0, highest + 1);
}

#[test]
fn rejected_inputs_change_nothing() {
    let mut scene = Scene::new(SETTINGS);
    scene.register("a", "s", &[1]);
    scene.subscribe("b", "s");
    scene.pass(1_000);
    let before = format!("{:?}", (scene.node.stats(), scene.node.next_deadline()));
    let (client, service): (ClientId, ServiceKey) = ("nobody".into(), key("s"));
    let rejected = [
        Input::write(
            client.clone(),
            key("new"),
            WriteOperation::Register(Published::One(instance(1))),
        ),
        Input::write(client.clone(), service.clone(), WriteOperation::Deregister),
        Input::Subscribe {
            client: client.clone(),
            service: key("new"),
            clusters: "".into(),
            app: "".into(),
            compression: Default::default(),
        },
        Input::Unsubscribe {
            client: client.clone(),
            service,
            clusters: "".into(),
        },
    ];
    for input in rejected {
        let rejection = scene
            .node
            .handle(scene.now(), input)
            .expect_err("nobody is there");
        assert_eq!(rejection.code(), -401);
    }
    let acked = scene.handle(Input::Acked {
        client,
        push: None,
        success: false,
    });
    assert!(matches!(acked, Reply::Acked(None)));
    assert_eq!(
        format!("{:?}", (scene.node.stats(), scene.node.next_deadline())),
        before
    );
}

#[test]
fn a_client_that_is_rejected_by_a_service_of_another_kind_leaves_nothing() {
    let mut scene = Scene::new(SETTINGS);
    let metadata = ServiceMetadata::default();
    let create = MetadataOperation::Create {
        service: key("s"),
        ephemeral: false,
        metadata,
    };
    scene.propose(Proposal::Metadata(create));
    let before = format!("{:?}", scene.node.stats());
    let (client, instance) = (ClientId::address("10.0.0.1", 80), Box::new(instance(80)));
    let full = Input::write(
        client.clone(),
        key("s"),
        WriteOperation::Beat(Some(instance.clone())),
    );
    for input in [
        full,
        Input::write(client, key("s"), WriteOperation::RegisterBeating(instance)),
    ] {
        let rejection = scene
            .node
            .handle(scene.now(), input)
            .expect_err("the service is persistent");
        assert_eq!(rejection.code(), 400);
    }
    assert_eq!(format!("{:?}", scene.node.stats()), before);
}

#[test]
fn clients_known_by_address_come_and_go_with_what_they_publish() {
    let mut scene = Scene::new(SETTINGS);
    let client = ClientId::address("10.0.0.1", 80);
    let register = |service| {
        Input::write(
            client.clone(),
            key(service),
            WriteOperation::Register(Published::One(instance(80))),
        )
    };
    let deregister =
        |service| Input::write(client.clone(), key(service), WriteOperation::Deregister);
    assert!(matches!(
        scene.handle(deregister("s")),
        Reply::Deregistered(false)
    ));
    assert_eq!(scene.node.stats().size, RegistrySize::default());
    scene.handle(register("s"));
    scene.handle(register("t"));
    assert_eq!(scene.node.stats().size.clients, 1);
    assert!(matches!(
        scene.handle(deregister("s")),
        Reply::Deregistered(true)
    ));
    assert!(matches!(
        scene.handle(deregister("s")),
        Reply::Deregistered(false)
    ));
    assert!(matches!(
        scene.handle(deregister("t")),
        Reply::Deregistered(true)
    ));
    assert_eq!(scene.node.stats().size.clients, 0);
}

/// The cost of a burst of registrations, and the delays until its first and last changes were
/// pushed.
#[derive(Debug, Default)]
struct Cost {
    bytes: usize,
    pushes: usize,
    first: Millis,
    last: Millis,
}

const STORM_CLIENTS: u64 = 1_000;
const STORM_SERVICES: u64 = 4;

/// A thousand clients register within `spread` into few services with `subscribers` each, who
/// acknowledge after 2 ms.
fn storm(settings: NodeSettings, spread: Millis, subscribers: u64) -> Cost {
    let mut scene = Scene::new(settings);
    for service in 0..STORM_SERVICES {
        for subscriber in 0..subscribers {
            scene.subscribe(&format!("b{subscriber}"), &format!("s{service}"));
        }
    }
    scene.pass(10_000);
    let (start, mut registered) = (scene.tick, 0);
    let mut acks: VecDeque<(Tick, ClientId, PushNo)> = VecDeque::new();
    let mut cost = Cost::default();
    while scene.tick.since(start) < spread + 5_000 {
        while registered < STORM_CLIENTS
            && registered * spread / STORM_CLIENTS <= scene.tick.since(start)
        {
            let (client, service) = (
                format!("a{registered}").as_str().into(),
                registered % STORM_SERVICES,
            );
            scene
                .node
                .handle(
                    scene.now(),
                    Input::Connect(ClientId::clone(&client), Attributes::default()),
                )
                .expect("connects");
            let content = Published::One(instance(registered as u16));
            let register = Input::write(
                client,
                key(&format!("s{service}")),
                WriteOperation::Register(content),
            );
            scene.node.handle(scene.now(), register).expect("registers");
            registered += 1;
        }
        while acks.front().is_some_and(|(at, ..)| *at <= scene.tick) {
            let (_, client, number) = acks.pop_front().expect("there");
            let ack = Input::Acked {
                client,
                push: Some(number),
                success: true,
            };
            scene.node.handle(scene.now(), ack).expect("never rejected");
        }
        let mut outputs = Vec::new();
        scene.node.poll_and_encode(scene.now(), &mut outputs);
        for output in outputs {
            let Output::Push(push) = output else {
                panic!("small lists")
            };
            if cost.bytes == 0 {
                cost.first = scene.tick.since(start);
            }
            cost.last = scene.tick.since(start).saturating_sub(spread);
            cost.bytes += push.listed().list.hosts.len();
            cost.pushes += 1;
            acks.push_back((scene.tick + 2, push.client, push.number));
        }
        scene.tick = scene.tick + 1;
        scene.wall += 1;
    }
    scene.node.assert_invariants();
    cost
}

#[test]
fn a_burst_of_registrations_costs_no_more_than_with_a_fixed_push_window() {
    let bursts = [
        (0, 50),
        (50, 50),
        (200, 50),
        (1_000, 50),
        (5_000, 20),
        (20_000, 10),
    ];

    for &(spread, subscribers) in few_or_all(&bursts[2..3], &bursts) {
        let (ours, fixed) = (
            storm(SETTINGS, spread, subscribers),
            storm(FIXED, spread, subscribers),
        );
        let both = format!("{spread} ms, {subscribers} subscribers: {ours:?} against {fixed:?}");
        eprintln!("{both}");
        assert!(ours.bytes <= fixed.bytes, "{both}");
        // While a list is short many pushes of it cost less than one of a long list.
        assert!(
            ours.pushes <= fixed.pushes || ours.bytes * 10 <= fixed.bytes * 9,
            "{both}"
        );
        assert!(
            ours.first == 0 && ours.last <= SETTINGS.push.window_max,
            "{both}"
        );
    }
}

fn switch(name: &str, value: impl Into<serde_json::Value>) -> Switch {
    Switch {
        name: name.into(),
        value: value.into(),
    }
}

#[test]
fn switching_pushes_off_delays_them_but_not_queries() {
    let mut scene = Scene::new(SETTINGS);
    scene.subscribe("s", "a");
    scene.pass(1_000);
    scene.handle(Input::Switch(switch("pushEnabled", false)));
    scene.register("p", "a", &[1]);
    scene.register("p", "a", &[1, 2]);
    assert_eq!(scene.pass(30_000).len(), 0);
    let (_, shown) = scene.query("a");
    assert!(
        shown.contains("\"port\":1,") && shown.contains("\"port\":2,"),
        "{shown}"
    );
    scene.propose(Proposal::Switch(switch("pushEnabled", true)));
    let pushes = scene.pass(0);
    assert_eq!(pushes.len(), 1, "only the newest");
    assert_eq!(pushes[0].listed().list.hosts, shown.as_bytes());
}

#[test]
fn lists_say_how_long_they_may_be_used() {
    let mut scene = Scene::new(SETTINGS);
    scene.subscribe("s", "a");
    scene.pass(1_000);
    scene.propose(Proposal::Switch(switch("defaultPushCacheMillis", 20_000)));
    scene.register("p", "a", &[1]);
    let view = scene.node.seen(scene.now(), &key("a"));
    assert_eq!(
        (view.cache, scene.pass(1_000)[0].listed().list.cache),
        (20_000, 20_000)
    );
}

#[test]
fn the_last_change_of_a_client_is_reported_in_wall_clock_time() {
    let mut scene = Scene::new(SETTINGS);
    scene.register("a", "s", &[1]);
    let changed = scene.wall;
    scene.pass(5_000);
    let client = |id: &str| {
        scene
            .node
            .reader()
            .client(scene.now(), &id.into())
            .expect("complete")
    };
    let (detail, updated) = client("a").expect("it exists");
    assert_eq!((updated, detail.publishes.len()), (changed, 1));
    assert!(client("b").is_none());
}

#[test]
fn watchers_hear_of_a_service_that_lists_do_not_show_any_more() {
    let mut scene = Scene::new(SETTINGS);
    let _watches = scene.node.reader().watch_services();
    scene.register("p", "a", &[1]);
    scene.handle(Input::write(
        "p".into(),
        key("a"),
        WriteOperation::Deregister,
    ));
    let mut outputs = Vec::new();
    scene.node.poll_and_encode(scene.now(), &mut outputs);
    outputs.clear();
    scene.tick = scene.tick + SETTINGS.registry.empty_service_retention;
    scene.node.poll_and_encode(scene.now(), &mut outputs);
    assert!(
        matches!(&outputs[..], [Output::ServiceChanged(service)] if **service == key("a")),
        "{outputs:?}"
    );
}
