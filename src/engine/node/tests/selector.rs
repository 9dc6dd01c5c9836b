//! Subscribers of a service with a selector get the instances with their own labels.

use roster_model::{
    Attributes, ClientId, CommittedChange, CommittedValue, Instance, Metadata, Published, Selector,
    ServiceKey, ServiceMetadata,
};

use super::*;
use crate::registry::Selection;

struct Scene {
    node: Node,
    now: Now,
}

fn service(name: &str) -> ServiceKey {
    ServiceKey::new("", "", name).expect("legal")
}

fn orders() -> ServiceKey {
    service("orders")
}

fn instance(port: u16, zone: &str) -> Instance {
    let metadata: Metadata = [("zone".into(), zone.into())].into_iter().collect();
    Instance {
        ip: "10.0.0.9".into(),
        port,
        metadata,
        ..Instance::default()
    }
}

impl Scene {
    /// Port 1 is in zone a, and port 2 in zone b.
    fn new() -> Self {
        let now = Now {
            tick: Tick(0),
            wall: 1_700_000_000_000,
        };
        let node = Node::new(
            NodeSettings::DEFAULT,
            Membership::alone(NodeId(1), "n1:8848"),
            now,
            0,
        );
        let mut scene = Self { node, now };
        let providers = Published::Batch([instance(1, "a"), instance(2, "b")].into());
        scene.publish("provider", &orders(), providers);
        let selector = Selector::Label {
            expression: None,
            labels: vec!["zone".into()],
        };
        let metadata = ServiceMetadata {
            selector,
            ..ServiceMetadata::default()
        };
        let set = CommittedValue::Service {
            service: orders(),
            ephemeral: true,
            metadata,
        };
        scene.handle(Input::Committed(vec![CommittedChange::Put(set)]));
        scene
    }

    fn handle(&mut self, input: Input) -> Reply {
        let reply = self.node.handle(self.now, input).expect("not rejected");
        self.node.assert_invariants();
        reply
    }

    fn publish(&mut self, client: &str, service: &ServiceKey, content: Published) {
        self.handle(Input::Connect(client.into(), Attributes::default()));
        self.handle(Input::write(
            client.into(),
            service.clone(),
            WriteOperation::Register(content),
        ));
    }

    fn subscribe(&mut self, client: &str) -> Vec<u16> {
        self.handle(Input::Connect(client.into(), Attributes::default()));
        let input = Input::Subscribe {
            client: client.into(),
            service: orders(),
            clusters: "".into(),
            app: "".into(),
            compression: Default::default(),
        };
        let reply = self.handle(input);
        ports(&self.node.listed(self.now, reply).hosts)
    }

    /// The last list that is pushed to a client until nothing is due. All pushes are acknowledged.
    fn pushed(&mut self, client: &str) -> Option<Vec<u16>> {
        let mut last = None;
        // Later the removal of empty services is due.
        while let Some(due) = self
            .node
            .next_deadline()
            .filter(|due| *due < self.now.tick + 10_000)
        {
            self.now.tick = self.now.tick.max(due);
            let mut outputs = Vec::new();
            self.node.poll_and_encode(self.now, &mut outputs);
            for output in outputs {
                let Output::Push(push) = output else { continue };
                if push.client.as_str() == client {
                    last = Some(ports(&push.listed().list.hosts));
                }
                self.handle(Input::Acked {
                    client: push.client,
                    push: Some(push.number),
                    success: true,
                });
            }
        }
        last
    }

    fn query(&self, consumer: &str) -> Vec<u16> {
        let reader = self.node.reader();
        let list = reader.snapshot(
            self.now,
            &orders(),
            Some(&consumer.into()),
            Selection::default(),
        );
        let list = list.and_then(|snapshot| reader.list(self.now.tick, &snapshot, usize::MAX));
        ports(&list.expect("short enough").hosts)
    }
}

fn ports(hosts: &[u8]) -> Vec<u16> {
    let hosts: Vec<serde_json::Value> = serde_json::from_slice(hosts).expect("JSON");
    hosts
        .iter()
        .map(|host| host["port"].as_u64().expect("a port") as u16)
        .collect()
}

#[test]
fn a_subscriber_gets_its_zone_as_soon_as_it_has_one() {
    let mut scene = Scene::new();
    assert_eq!(
        scene.subscribe("1_10.0.0.5_7"),
        [1, 2],
        "nothing says where it is"
    );
    scene.pushed("1_10.0.0.5_7");
    for (zone, expected) in [("a", vec![1]), ("b", vec![2]), ("c", vec![1, 2])] {
        scene.publish(
            "1_10.0.0.5_7",
            &service("shop"),
            Published::One(instance(3, zone)),
        );
        assert_eq!(
            scene.pushed("1_10.0.0.5_7"),
            Some(expected.clone()),
            "zone {zone}"
        );
        assert_eq!(
            (scene.query("1_10.0.0.5_7"), scene.subscribe("1_10.0.0.5_7")),
            (expected.clone(), expected)
        );
    }
    scene.publish(
        "1_10.0.0.5_7",
        &service("shop"),
        Published::One(instance(3, "a")),
    );
    scene.pushed("1_10.0.0.5_7");
    scene.handle(Input::write(
        "1_10.0.0.5_7".into(),
        service("shop"),
        WriteOperation::Deregister,
    ));
    assert_eq!(scene.pushed("1_10.0.0.5_7"), Some(vec![1, 2]));
}

#[test]
fn a_client_over_http_has_the_labels_of_the_instances_at_its_ip() {
    let mut scene = Scene::new();
    let own = Instance {
        ip: "10.0.0.5".into(),
        ..instance(80, "b")
    };
    let write = WriteOperation::RegisterBeating(Box::new(own));
    scene.handle(Input::write(
        ClientId::address("10.0.0.5", 80),
        service("shop"),
        write,
    ));
    assert_eq!(scene.query("10.0.0.5:0#true"), [2]);
    assert_eq!(scene.query("10.0.0.50:0#true"), [1, 2]);
}

#[test]
fn an_instance_in_another_namespace_gives_its_ip_no_labels() {
    let mut scene = Scene::new();
    let foreign = Instance {
        ip: "10.0.0.5".into(),
        ..instance(80, "b")
    };
    scene.handle(Input::write(
        ClientId::address("10.0.0.5", 80),
        ServiceKey::new("other", "", "shop").expect("legal"),
        WriteOperation::RegisterBeating(Box::new(foreign)),
    ));

    assert_eq!(scene.query("10.0.0.5:0#true"), [1, 2]);
    assert_eq!(scene.subscribe("1_10.0.0.5_7"), [1, 2]);
}

#[test]
fn without_a_healthy_instance_in_its_zone_a_subscriber_gets_all() {
    let mut scene = Scene::new();
    scene.publish(
        "1_10.0.0.5_7",
        &service("shop"),
        Published::One(instance(3, "a")),
    );
    assert_eq!(scene.subscribe("1_10.0.0.5_7"), [1]);
    let sick = Instance {
        healthy: false,
        ..instance(1, "a")
    };
    scene.publish(
        "provider",
        &orders(),
        Published::Batch([sick, instance(2, "b")].into()),
    );
    assert_eq!(scene.pushed("1_10.0.0.5_7"), Some(vec![1, 2]));
}
