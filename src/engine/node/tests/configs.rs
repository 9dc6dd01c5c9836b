//! Clients that listen to configs are told of each change.

use std::collections::BTreeMap;

use proptest::prelude::*;
use roster_model::{
    Attributes, ChangedBy, ClientId, CloseReason, Config, ConfigKey, ConfigOperation, Proposal,
};
use roster_wire::ListenContext;

use super::*;
use crate::{
    push::{Push, PushContent},
    test_support::StandaloneMachine,
};

const CLIENTS: usize = 3;
const CONFIGS: usize = 3;

fn key(config: usize) -> ConfigKey {
    ConfigKey::new("", "", &format!("d{config}")).expect("legal")
}

fn client(number: usize) -> ClientId {
    format!("c{number}").as_str().into()
}

/// The config and the namespace in a push.
fn notified_config(push: &Push) -> (&ConfigKey, &str) {
    let PushContent::Config { key, namespace } = &push.content else {
        panic!("{push:?}")
    };
    (key, namespace)
}

/// The numbers of the client and the config of a push.
fn listener(push: &Push) -> (usize, usize) {
    let number = |name: &str| name[1..].parse().expect("a number");
    (
        number(push.client.as_str()),
        number(&notified_config(push).0.id),
    )
}

struct Scene {
    node: Node,
    now: Now,
    machine: StandaloneMachine,
    versions: usize,
}

impl Scene {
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
        Self {
            node,
            now,
            machine: StandaloneMachine::default(),
            versions: 0,
        }
    }

    fn handle(&mut self, input: Input) {
        self.node.handle(self.now, input).expect("not rejected");
        self.node.assert_invariants();
    }

    fn listen(&mut self, number: usize, config: usize) {
        self.handle(Input::Connect(client(number), Attributes::default()));
        self.handle(Input::Listen {
            client: client(number),
            recipient: Default::default(),
            configs: vec![ListenContext {
                key: key(config),
                namespace: "".into(),
                md5: "".into(),
            }],
        });
    }

    /// Sets another text.
    fn change(&mut self, config: usize) {
        self.versions += 1;
        let text = self.versions.to_string();
        let config = Config::new(key(config), &text, Default::default(), ChangedBy::default());
        self.commit(ConfigOperation::publish(config));
    }

    fn remove(&mut self, config: usize) {
        self.commit(ConfigOperation::remove(
            key(config),
            "",
            ChangedBy::default(),
        ));
    }

    fn commit(&mut self, operation: ConfigOperation) {
        let (_, changes) = self.machine.propose(Proposal::Config(operation));
        self.handle(Input::Committed(changes));
    }

    fn text(&self, config: usize) -> Option<String> {
        let configs = self
            .node
            .reader()
            .committed_configs()
            .expect("not recovering");
        configs
            .get(&key(config), "")
            .map(|config| config.content.text())
    }

    /// Lets time pass until the next deadline, and returns the pushes.
    fn poll(&mut self) -> Option<Vec<Push>> {
        let due = self.node.next_deadline()?;
        self.now.tick = self.now.tick.max(due);
        let mut outputs = Vec::new();
        self.node.poll(self.now, &mut outputs);
        self.node.assert_invariants();
        let push = |output| {
            if let Output::Push(push) = output {
                Some(push)
            } else {
                None
            }
        };
        Some(outputs.into_iter().filter_map(push).collect())
    }

    fn ack(&mut self, push: &Push) {
        self.handle(Input::Acked {
            client: push.client.clone(),
            push: Some(push.number),
            success: true,
        });
    }

    /// The client answers a push with an error.
    fn nack(&mut self, push: &Push) {
        self.handle(Input::Acked {
            client: push.client.clone(),
            push: Some(push.number),
            success: false,
        });
    }
}

#[test]
fn a_change_is_pushed_at_once_with_the_namespace_as_the_client_wrote_it() {
    let mut scene = Scene::new();
    scene.handle(Input::Connect(client(0), Attributes::default()));
    for (config, namespace) in [(0, ""), (1, "public")] {
        let configs = vec![ListenContext {
            key: key(config),
            namespace: namespace.into(),
            md5: "".into(),
        }];
        scene.handle(Input::Listen {
            client: client(0),
            recipient: Default::default(),
            configs,
        });
    }
    for (config, namespace) in [(0, ""), (1, "public")] {
        scene.change(config);
        let pushes = scene.poll().expect("due");
        assert_eq!(
            pushes.iter().map(notified_config).collect::<Vec<_>>(),
            [(&key(config), namespace)]
        );
        scene.ack(&pushes[0]);
    }
    scene.change(2);
    assert!(
        scene.poll().is_none_or(|pushes| pushes.is_empty()),
        "nobody listens"
    );
    scene.handle(Input::Unlisten {
        client: client(0),
        configs: vec![key(0)],
    });
    scene.change(0);
    assert!(
        scene.poll().is_none_or(|pushes| pushes.is_empty()),
        "nobody listens any more"
    );
    scene.handle(Input::Disconnect(client(0), CloseReason::TransportEnded));
    assert_eq!(scene.node.stats().size.listeners, 0);
}

#[test]
fn a_listener_that_never_acks_gets_six_attempts_and_then_the_next_change() {
    let mut scene = Scene::new();
    scene.listen(0, 0);
    for expected in [6, 1] {
        scene.change(0);
        assert_eq!(
            std::iter::from_fn(|| scene.poll())
                .flatten()
                .take(20)
                .count(),
            expected
        );
    }
}

#[test]
fn a_change_during_a_push_is_sent_however_often_the_client_has_rejected() {
    let mut scene = Scene::new();
    scene.listen(0, 0);
    scene.change(0);
    for _ in 0..10 {
        let push = std::iter::from_fn(|| scene.poll())
            .flatten()
            .next()
            .expect("the last change is pushed");
        scene.now.tick = scene.now.tick + 1_000;
        scene.change(0);
        assert!(
            scene.poll().expect("due").is_empty(),
            "it waits for the ack"
        );
        scene.nack(&push);
    }
}

#[derive(Clone, Debug)]
enum Step {
    Listen(usize, usize),
    Ignore(usize, usize),
    Change(usize),
    Remove(usize),
    Disconnect(usize),
    /// Time passes. Clients answer pushes, or not.
    Pass(bool),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        (0..CLIENTS, 0..CONFIGS).prop_map(|(client, config)| Step::Listen(client, config)),
        (0..CLIENTS, 0..CONFIGS).prop_map(|(client, config)| Step::Ignore(client, config)),
        prop_oneof![
            (0..CONFIGS).prop_map(Step::Change),
            (0..CONFIGS).prop_map(Step::Remove)
        ],
        (0..CLIENTS).prop_map(Step::Disconnect),
        any::<bool>().prop_map(Step::Pass),
    ];
    proptest::collection::vec(step, 1..60)
}

proptest! {
    /// Each client reads a config when it is told of a change, as the SDKs do. When nothing changes
    /// any more, all clients have the current text of whatever they listen to.
    #[test]
    fn listeners_have_the_newest_text_in_the_end(steps in steps()) {
        let mut scene = Scene::new();
        let mut seen: BTreeMap<(usize, usize), Option<String>> = BTreeMap::new();
        // The node gives up on a listener after six rejections in a row, whatever other listeners
        // answer.
        let mut rejections: BTreeMap<(usize, usize), usize> = BTreeMap::new();
        let read = |scene: &mut Scene, seen: &mut BTreeMap<_, _>, push: &Push| {
            let (number, config) = listener(push);
            if let Some(text) = seen.get_mut(&(number, config)) {
                *text = scene.text(config);
            }
        };
        for step in steps {
            match step {
                Step::Listen(number, config) => {
                    scene.listen(number, config);
                    seen.insert((number, config), scene.text(config));
                }
                Step::Ignore(number, config) => {
                    scene.handle(Input::Unlisten {
                        client: client(number),
                        configs: vec![key(config)],
                    });
                    seen.remove(&(number, config));
                }
                Step::Change(config) => scene.change(config),
                Step::Remove(config) => scene.remove(config),
                Step::Disconnect(number) => {
                    scene.handle(Input::Disconnect(
                        client(number),
                        CloseReason::TransportEnded,
                    ));
                    seen.retain(|(other, _), _| *other != number);
                }
                Step::Pass(answers) => {
                    for push in scene.poll().into_iter().flatten() {
                        let rejections = rejections.entry(listener(&push)).or_default();
                        let answers = answers || *rejections == 5;
                        *rejections = if answers { 0 } else { *rejections + 1 };
                        if answers {
                            read(&mut scene, &mut seen, &push);
                            scene.ack(&push);
                        } else {
                            scene.nack(&push);
                        }
                    }
                }
            }
        }
        while let Some(pushes) = scene.poll() {
            for push in pushes {
                read(&mut scene, &mut seen, &push);
                scene.ack(&push);
            }
        }
        for ((number, config), text) in &seen {
            prop_assert_eq!(
                text,
                &scene.text(*config),
                "client {} of config {}",
                number,
                config
            );
        }
    }
}
