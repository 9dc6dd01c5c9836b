//! Drained instances: who sees them, and who has acknowledged that they are gone.

use roster_model::{
    Address, Attributes, ClientId, CloseReason, Instance, MetadataOperation, PersistentOperation,
    Proposal, Published, ServiceKey,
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
            .expect("never refused");
        Self {
            node,
            now,
            machine: StandaloneMachine::default(),
        }
    }

    fn handle(&mut self, input: Input) -> Reply {
        let reply = self.node.handle(self.now, input).expect("not refused");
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
        let before = view.drained(&address(port)).expect("drained").before;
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
        .expect("not refused");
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
            .expect("not refused");
        let at = Some(HybridTime::at(scene.now.wall + 1));
        let proposal = Proposal::Metadata(MetadataOperation::Drain {
            service: orders(),
            address: address(9),
            at,
        });
        let (_, changes) = scene.machine.propose(proposal.clone());
        steps::take();
        for input in [
            Input::Validate(Box::new(proposal)),
            Input::Committed(changes),
        ] {
            scene.node.handle(scene.now, input).expect("not refused");
        }
        steps::take()
    });
    assert!(large <= small, "{large} steps against {small}");
}
