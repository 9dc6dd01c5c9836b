//! Drained instances and hosts in maintenance: who sees them, and who has acknowledged that they
//! are gone.

use roster_model::{
    Address, Attributes, ClientId, CloseReason, HostKey, Instance, Maintenance,
    MaintenanceOperation, MetadataOperation, PersistentOperation, Proposal, Published, Requester,
    ServiceKey,
};

use super::*;
use crate::{push::Push, task::steps, test_support::StandaloneMachine};

struct Scene {
    node: Node,
    now: Now,
    machine: StandaloneMachine,
}

fn orders() -> ServiceKey {
    ServiceKey::new("", "", "orders").expect("legal")
}

fn instance(port: u16) -> Instance {
    Instance {
        ip: "10.0.0.9".into(),
        port,
        ..Instance::default()
    }
}

fn address(port: u16) -> Address {
    crate::registry::address(&instance(port))
}

impl Scene {
    fn new() -> Self {
        let now = Now {
            tick: Tick(0),
            wall: 1_700_000_000_000,
        };
        let mut node = Node::new(
            NodeSettings::DEFAULT,
            Membership::alone(NodeId(1), "n1:8848"),
            now,
            0,
        );
        node.handle(now, Input::CeilingStored(now.wall * 2))
            .expect("never rejected");
        Self {
            node,
            now,
            machine: StandaloneMachine::default(),
        }
    }

    fn handle(&mut self, input: Input) -> Reply {
        let reply = self.node.handle(self.now, input).expect("not rejected");
        self.node.assert_invariants();
        reply
    }

    fn propose(&mut self, proposal: Proposal) {
        let (_, changes) = self.machine.propose(proposal);
        self.handle(Input::Committed(changes));
    }

    fn register(&mut self, client: &ClientId, port: u16) {
        self.handle(Input::Connect(client.clone(), Attributes::default()));
        let what = WriteOperation::Register(Published::One(instance(port)));
        self.handle(Input::write(client.clone(), orders(), what));
    }

    /// Drains an instance that was registered until now.
    fn drain(&mut self, port: u16) {
        self.pass(1);
        let at = Some(HybridTime::at(self.node.time(self.now)));
        let (service, address) = (orders(), address(port));
        self.propose(Proposal::Metadata(MetadataOperation::Drain {
            service,
            address,
            at,
        }));
        self.pass(1);
    }

    fn pass(&mut self, millis: Millis) {
        self.now = Now {
            tick: self.now.tick + millis,
            wall: self.now.wall + millis,
        };
    }

    /// The ports that clients see.
    fn shown(&self) -> Vec<u16> {
        let hosts = self.node.seen(self.now, &orders()).hosts;
        let hosts: Vec<serde_json::Value> = serde_json::from_slice(&hosts).expect("JSON");
        hosts
            .iter()
            .map(|host| host["port"].as_u64().expect("a port") as u16)
            .collect()
    }

    fn subscribe(&mut self, client: &str) {
        self.handle(Input::Connect(client.into(), Attributes::default()));
        self.handle(Input::Subscribe {
            client: client.into(),
            service: orders(),
            clusters: "".into(),
            app: "".into(),
            compression: Default::default(),
        });
    }

    /// The pushes of the next 300 milliseconds.
    fn pushes(&mut self) -> Vec<Push> {
        let mut outputs = Vec::new();
        for _ in 0..30 {
            self.pass(10);
            self.node.poll_and_encode(self.now, &mut outputs);
        }
        outputs
            .into_iter()
            .filter_map(|output| {
                if let Output::Push(push) = output {
                    Some(push)
                } else {
                    None
                }
            })
            .collect()
    }

    fn ack(&mut self, push: &Push) {
        self.handle(Input::Acked {
            client: push.client.clone(),
            push: Some(push.number),
            success: true,
        });
    }

    /// The clients that may still use a drained instance.
    fn unaware(&mut self, port: u16) -> Vec<String> {
        let (_, view) = self
            .node
            .reader()
            .service(&orders())
            .expect("certain")
            .expect("exists");
        let mark = match view.maintenance_at(&address(port)) {
            Some(mark) => mark.drain,
            None => view.drained(&address(port)).expect("drained"),
        };
        let before = mark.before;
        let reply = self.handle(Input::FindUnacked {
            service: orders(),
            before,
            after: None,
        });
        let Reply::Unacked(late, None) = reply else {
            panic!("one answer, not {reply:?}")
        };
        late.iter()
            .map(|(subscription, _)| subscription.client.id.to_string())
            .collect()
    }
}

#[test]
fn a_drained_instance_is_shown_again_when_it_starts_again() {
    let connection = ClientId::from("1_10.0.0.9_7");
    for client in [&connection, &ClientId::address("10.0.0.9", 1)] {
        let mut scene = Scene::new();
        scene.register(client, 1);
        scene.register(&"other".into(), 2);
        scene.drain(1);
        assert_eq!(scene.shown(), [2], "{client}");
        // Over HTTP a client that starts again has the same id, and may not have deregistered its
        // instance.
        scene.register(client, 1);
        assert_eq!(scene.shown(), [1, 2], "{client}");
        scene.drain(1);
        scene.handle(Input::write(
            client.clone(),
            orders(),
            WriteOperation::Deregister,
        ));
        scene.register(client, 1);
        assert_eq!(scene.shown(), [1, 2], "{client}");
    }
}

#[test]
fn a_drained_persistent_instance_is_shown_again_when_it_is_registered_again() {
    let mut scene = Scene::new();
    let register = || {
        Proposal::Instance(PersistentOperation::Register {
            service: orders(),
            instance: Box::new(instance(1)),
        })
    };
    scene.propose(register());
    scene.drain(1);
    assert_eq!(scene.shown(), [0_u16; 0]);
    scene.propose(register());
    assert_eq!(scene.shown(), [1]);
    scene.drain(1);
    let (service, address) = (orders(), address(1));
    scene.propose(Proposal::Metadata(MetadataOperation::Drain {
        service,
        address,
        at: None,
    }));
    assert_eq!(scene.shown(), [1], "the drain was taken back");
}

#[test]
fn subscribers_are_unaware_until_they_acknowledge_a_list_without_the_instance() {
    let mut scene = Scene::new();
    scene.register(&"publisher".into(), 1);
    scene.subscribe("a");
    scene.subscribe("b");
    scene.pushes().iter().for_each(|push| scene.ack(push));
    scene.drain(1);
    assert_eq!(scene.unaware(1), ["a", "b"]);
    let pushes = scene.pushes();
    assert_eq!(pushes.len(), 2);
    assert_eq!(scene.unaware(1), ["a", "b"], "sent, but not acknowledged");
    scene.ack(&pushes[0]);
    assert_eq!(scene.unaware(1), [pushes[1].client.to_string()]);
    scene.handle(Input::Disconnect(
        pushes[1].client.clone(),
        CloseReason::TransportEnded,
    ));
    assert_eq!(scene.unaware(1), [""; 0]);
}

#[test]
fn the_drain_of_a_suspected_instance_needs_no_push_and_outlasts_the_suspicion() {
    let mut scene = Scene::new();
    scene.register(&"frozen".into(), 1);
    scene.register(&"living".into(), 2);
    scene.subscribe("a");
    scene.pushes().iter().for_each(|push| scene.ack(push));

    scene.handle(Input::Suspect("frozen".into()));
    let pushes = scene.pushes();
    assert_eq!(pushes.len(), 1);
    assert_eq!(pushes[0].info().expect("a list").list.count, 1);
    scene.ack(&pushes[0]);

    // The subscriber has acknowledged a list without the instance already.
    scene.drain(1);
    assert!(scene.pushes().is_empty());
    assert_eq!(scene.unaware(1), [""; 0]);

    scene.handle(Input::ClearSuspicion("frozen".into()));
    assert_eq!(scene.shown(), [2]);
}

#[test]
fn a_drain_expires_a_minute_after_its_instance_is_gone() {
    let mut scene = Scene::new();
    scene.register(&"publisher".into(), 1);
    scene.drain(1);
    let forgettable = |scene: &mut Scene| match scene.handle(Input::FindExpired { after: None }) {
        Reply::Expired(keys, _) => keys.len(),
        other => panic!("{other:?}"),
    };
    scene.pass(100_000);
    steps::take();
    scene
        .node
        .handle(scene.now, Input::FindExpired { after: None })
        .expect("not rejected");
    assert_eq!(
        steps::take(),
        1,
        "the service is looked at, but no override of a published instance"
    );
    assert_eq!(forgettable(&mut scene), 0, "the instance is there");
    scene.handle(Input::Disconnect(
        "publisher".into(),
        CloseReason::TransportEnded,
    ));
    scene.pass(59_000);
    assert_eq!(forgettable(&mut scene), 0);
    scene.pass(1_000);
    assert_eq!(forgettable(&mut scene), 1);
}

#[test]
fn the_first_drain_of_a_large_service_takes_no_more_steps_than_that_of_a_small_one() {
    let [small, large] = [10, 40_000].map(|instances| {
        let mut scene = Scene::new();
        let what =
            WriteOperation::Register(Published::Batch((0..instances).map(instance).collect()));
        scene.handle(Input::Connect("a".into(), Attributes::default()));
        scene
            .node
            .handle(scene.now, Input::write("a".into(), orders(), what))
            .expect("not rejected");
        let at = Some(HybridTime::at(scene.now.wall + 1));
        let proposal = Proposal::Metadata(MetadataOperation::Drain {
            service: orders(),
            address: address(9),
            at,
        });
        let (_, changes) = scene.machine.propose(proposal.clone());
        steps::take();
        for input in [
            Input::Validate(Box::new(proposal.into())),
            Input::Committed(changes),
        ] {
            scene.node.handle(scene.now, input).expect("not rejected");
        }
        steps::take()
    });
    assert!(large <= small, "{large} steps against {small}");
}

/// The proposal that puts the host of [`instance`] into maintenance in a namespace.
fn maintenance(namespace: &str, until: Millis) -> Proposal {
    Proposal::Maintenance(MaintenanceOperation::Begin(Box::new(Maintenance {
        host: HostKey::new(namespace, "10.0.0.9"),
        reason: "new kernel".into(),
        by: Requester {
            address: [10, 0, 0, 2].into(),
            user: None,
        },
        since: 0,
        until,
        at: HybridTime::at(until),
    })))
}

fn end_of_maintenance() -> Proposal {
    let host = HostKey::new("public", "10.0.0.9");
    Proposal::Maintenance(MaintenanceOperation::End(host))
}

fn on_other_host(port: u16) -> Instance {
    Instance {
        ip: "10.0.0.90".into(),
        ..instance(port)
    }
}

impl Scene {
    /// Lets a new client publish instances, without checking the invariants.
    fn publish(&mut self, client: &str, instances: impl Iterator<Item = Instance>) {
        self.count_steps(Input::Connect(client.into(), Attributes::default()));
        self.republish(client, instances);
    }

    /// Replaces the instances of a connected client. Returns the steps that this took.
    fn republish(&mut self, client: &str, instances: impl Iterator<Item = Instance>) -> u64 {
        let what = WriteOperation::Register(Published::Batch(instances.collect()));
        self.count_steps(Input::write(client.into(), orders(), what))
    }

    /// Handles an input without checking the invariants. Returns the steps that this took.
    fn count_steps(&mut self, input: Input) -> u64 {
        steps::take();
        self.node.handle(self.now, input).expect("not rejected");
        steps::take()
    }
}

#[test]
fn a_maintenance_hides_all_registrations_of_its_host_in_its_namespace() {
    let mut scene = Scene::new();
    scene.publish("both", [instance(1), on_other_host(2)].into_iter());
    scene.propose(maintenance("dev", 1));
    assert_eq!(scene.shown().len(), 2);

    let state = scene.node.reader().views().state();
    scene.propose(maintenance("public", 1));
    assert_eq!(scene.shown(), [2]);
    assert_ne!(scene.node.reader().views().state(), state);
    scene.propose(maintenance("public", 2));
    scene.propose(end_of_maintenance());
    assert_eq!(
        scene.node.reader().views().state(),
        state,
        "as watchers need"
    );

    // The host reboots in an orderly way, and then has one more instance.
    scene.propose(maintenance("public", 3));
    let client = ClientId::from("provider");
    scene.register(&client, 3);
    scene.handle(Input::write(client, orders(), WriteOperation::Deregister));
    scene.register(&"restarted".into(), 3);
    scene.register(&"new".into(), 4);
    assert_eq!(scene.shown(), [2]);

    scene.drain(4);
    scene.propose(end_of_maintenance());
    let mut shown = scene.shown();
    shown.sort_unstable();
    assert_eq!(shown, [1, 2, 3], "a drain outlasts the maintenance");
}

#[test]
fn each_renewal_of_a_maintenance_needs_new_acknowledgements() {
    let mut scene = Scene::new();
    scene.register(&"publisher".into(), 1);
    scene.subscribe("a");
    scene.pushes().iter().for_each(|push| scene.ack(push));

    scene.propose(maintenance("public", 1));
    assert_eq!(scene.unaware(1), ["a"]);
    scene.pushes().iter().for_each(|push| scene.ack(push));
    assert_eq!(scene.unaware(1), [""; 0]);

    scene.publish("replacement", [on_other_host(2)].into_iter());
    assert_eq!(scene.unaware(1), [""; 0]);
    scene.propose(maintenance("public", 2));
    assert_eq!(scene.unaware(1), ["a"]);
}

#[test]
fn a_maintenance_expires_only_through_the_log_and_not_if_it_was_extended() {
    let mut scene = Scene::new();
    scene.register(&"publisher".into(), 1);
    scene.propose(maintenance("public", 1_000));
    scene.propose(maintenance("public", 2_000));
    assert!(scene.machine.state.expired_maintenance(1_999).is_empty());

    let expired = scene.machine.state.expired_maintenance(2_000);
    scene.pushes();
    assert_eq!(
        scene.shown(),
        [0_u16; 0],
        "no node ends it by its own clock"
    );
    let changes = scene.machine.forget(expired);
    scene.handle(Input::Committed(changes));
    assert_eq!(scene.shown(), [1]);
}

#[test]
fn a_host_with_very_many_publications_is_swept_in_batches() {
    const PUBLICATIONS: u16 = 600;
    let mut scene = Scene::new();
    for port in 1..=PUBLICATIONS {
        scene.publish(&format!("client-{port}"), [instance(port)].into_iter());
    }

    scene.propose(maintenance("public", 1));
    assert!((1..usize::from(PUBLICATIONS)).contains(&scene.shown().len()));
    scene.pushes();
    assert_eq!(scene.shown(), [0_u16; 0]);

    // A maintenance that ends during its sweep leaves no instance hidden.
    scene.propose(maintenance("public", 2));
    scene.propose(end_of_maintenance());
    scene.pushes();
    scene.node.assert_invariants();
    assert_eq!(scene.shown().len(), usize::from(PUBLICATIONS));
}

#[test]
fn a_maintenance_takes_no_more_steps_if_other_hosts_have_many_instances() {
    let [few, many] = [1, 500].map(|others: u16| {
        let mut scene = Scene::new();
        for port in 1..=others {
            scene.publish(&format!("client-{port}"), [on_other_host(port)].into_iter());
        }
        scene.publish("publisher", [instance(1)].into_iter());

        let (_, changes) = scene.machine.propose(maintenance("public", 1));
        scene.count_steps(Input::Committed(changes))
    });
    assert!(many <= few, "{many} steps against {few}");
}

#[test]
fn a_batch_of_a_sweep_takes_no_more_steps_in_a_larger_publication() {
    let [small, large] = [300, 1_500].map(|instances: u16| {
        let mut scene = Scene::new();
        scene.publish("gateway", (1..=instances).map(instance));

        let (_, changes) = scene.machine.propose(maintenance("public", 1));
        let steps = scene.count_steps(Input::Committed(changes));
        scene.pushes();
        assert_eq!(scene.shown(), [0_u16; 0]);
        steps
    });
    // Hashes of addresses may collide, which adds a step.
    assert!(large <= small + 10, "{large} steps against {small}");
}

#[test]
fn a_sweep_misses_no_instance_of_a_publication_that_changes_meanwhile() {
    let replacements: [Vec<u16>; 6] = [
        (1..=400).collect(),
        (1..=400).rev().collect(),
        (1..=500).collect(),
        (2..=400).collect(),
        vec![400],
        vec![],
    ];
    for ports in replacements {
        for is_ending in [false, true] {
            let mut scene = Scene::new();
            scene.publish("gateway", (1..=400).map(instance));
            scene.publish("next", [instance(999)].into_iter());
            scene.propose(maintenance("public", 1));
            if is_ending {
                scene.pushes();
                scene.propose(end_of_maintenance());
            }
            assert!((1..400).contains(&scene.shown().len()), "it is under way");

            scene.republish("gateway", ports.iter().copied().map(instance));
            scene.pushes();

            scene.node.assert_invariants();
            let expected = if is_ending { ports.len() + 1 } else { 0 };
            assert_eq!(scene.shown().len(), expected);
        }
    }
}

#[test]
fn a_maintenance_adds_steps_only_for_the_changed_addresses_of_its_namespace() {
    let [without, elsewhere, here] = [None, Some("test"), Some("public")].map(|namespace| {
        let mut scene = Scene::new();
        scene.publish("gateway", (1..=20).map(on_other_host));
        if let Some(namespace) = namespace {
            scene.propose(maintenance(namespace, 1));
        }
        scene.republish("gateway", (1..=21).map(on_other_host))
    });
    assert_eq!(elsewhere, without);
    assert_eq!(here, without + 1);
}
