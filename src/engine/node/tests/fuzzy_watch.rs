//! Clients that watch names know which services exist.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use proptest::prelude::*;
use roster_model::{
    Attributes, ClientId, CloseReason, CommittedChange, CommittedValue, Instance, NamePattern,
    Permission, Published, RegistryError, Resource, ResourceKind, RoleMember, ServiceKey, User,
    limits,
};

use super::{invariants::InvariantChecker, *};
use crate::{
    acl::{Account, Visibility},
    push::{FuzzyUpdate, Push, PushContent},
};

const CLIENTS: usize = 3;
const SERVICES: usize = 25;
const PATTERNS: [&str; 3] = [
    "public>>*>>*",
    "public>>DEFAULT_GROUP>>s1*",
    "public>>DEFAULT_GROUP>>s7",
];

fn client(number: usize) -> ClientId {
    format!("c{number}").as_str().into()
}

fn service(number: usize) -> ServiceKey {
    ServiceKey::new("", "", &format!("s{number}")).expect("legal")
}

fn pattern(number: usize) -> Arc<NamePattern> {
    Arc::new(NamePattern::new(ResourceKind::Services, PATTERNS[number]))
}

/// A client that watches names like the Java SDK. By pattern: the services that it knows.
type Seen = BTreeMap<Arc<NamePattern>, BTreeSet<WatchedName>>;

struct Scene {
    node: Node,
    now: Now,
    seen: BTreeMap<ClientId, Seen>,
    checker: InvariantChecker,
}

fn news(push: &Push) -> &FuzzyUpdate {
    let PushContent::Names(news) = &push.content else {
        panic!("{push:?}")
    };
    news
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
        let mut scene = Self {
            node,
            now,
            seen: BTreeMap::new(),
            checker: InvariantChecker::default(),
        };
        scene.handle(Input::Connect(client(CLIENTS), Attributes::default()));
        scene
    }

    fn handle(&mut self, input: Input) {
        self.node.handle(self.now, input).expect("not rejected");
        self.checker.after_step(&self.node);
    }

    fn publish(&mut self, number: usize) {
        let operation = WriteOperation::Register(Published::One(Instance::default()));
        self.handle(Input::write(client(CLIENTS), service(number), operation));
    }

    fn withdraw(&mut self, number: usize) {
        let operation = WriteOperation::Deregister;
        self.handle(Input::write(client(CLIENTS), service(number), operation));
    }

    /// The steps of `api/nacos/grpc/fuzzy_watch.rs`. `late` happens between the comparison and its
    /// result.
    fn watch(
        &mut self,
        number: usize,
        pattern: &Arc<NamePattern>,
        user: Option<&str>,
        late: impl FnOnce(&mut Self),
    ) {
        let (client, pattern) = (client(number), pattern.clone());
        self.handle(Input::Connect(client.clone(), Attributes::default()));
        let known = self
            .seen
            .entry(client.clone())
            .or_default()
            .entry(pattern.clone())
            .or_default()
            .clone();
        let (visibility, initial) = (
            user.map_or(Visibility::Everything, |user| {
                Visibility::User(Account::Local(user.into()))
            }),
            known.is_empty(),
        );
        self.handle(Input::FuzzyWatch {
            client: client.clone(),
            pattern: pattern.clone(),
            visibility,
            initial,
        });
        let all: BTreeSet<_> = self
            .node
            .reader()
            .complete()
            .expect("complete")
            .matching(&pattern)
            .collect();
        let gone = known
            .iter()
            .filter(|service| !all.contains(*service))
            .cloned();
        let services = all
            .iter()
            .filter(|service| !known.contains(*service))
            .cloned()
            .chain(gone)
            .collect();
        late(self);
        self.handle(Input::FuzzySync {
            client,
            pattern,
            names: services,
            last: true,
        });
    }

    fn disconnect(&mut self, number: usize) {
        self.handle(Input::Disconnect(
            client(number),
            CloseReason::TransportEnded,
        ));
        self.seen.remove(&client(number));
    }

    /// Lets time pass until the next deadline, and returns what clients are told.
    fn poll(&mut self) -> Option<Vec<Push>> {
        let due = self.node.next_deadline()?;
        self.now.tick = self.now.tick.max(due);
        let mut outputs = Vec::new();
        self.node.poll_and_encode(self.now, &mut outputs);
        self.checker.after_step(&self.node);
        let push = |output| {
            if let Output::Push(push) = output {
                Some(push)
            } else {
                None
            }
        };
        Some(outputs.into_iter().filter_map(push).collect())
    }

    /// The client learns from a push, and answers it.
    fn take(&mut self, push: &Push) {
        if let Some(seen) = self.seen.get_mut(&push.client) {
            match news(push) {
                FuzzyUpdate::Exist {
                    pattern,
                    names: services,
                    ..
                } => {
                    assert!(services.len() <= 10, "as many as in Nacos");
                    if let Some(seen) = seen.get_mut(pattern) {
                        seen.extend(services.iter().cloned());
                    }
                }
                FuzzyUpdate::Complete(_) => {}
                FuzzyUpdate::Changed {
                    name: service,
                    exists,
                } => {
                    for (_, seen) in seen
                        .iter_mut()
                        .filter(|(pattern, _)| pattern.matches(service))
                    {
                        if *exists {
                            seen.insert(service.clone())
                        } else {
                            seen.remove(service)
                        };
                    }
                }
            }
        }
        self.ack(push);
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

    /// Runs until nothing is due. Returns all messages that clients received.
    fn settle(&mut self) -> Vec<Push> {
        let mut all = Vec::new();
        while let Some(pushes) = self.poll() {
            pushes.iter().for_each(|push| self.take(push));
            all.extend(pushes);
        }
        all
    }
}

#[test]
fn watchers_are_notified_while_names_change_faster_than_all_patterns_are_compared() {
    let mut scene = Scene::new();
    for number in 0..limits::PUSHES_PER_POLL + 1 {
        let other = Arc::new(NamePattern::new(
            ResourceKind::Services,
            &format!("public>>g{number}>>*"),
        ));
        scene.watch(
            10 + number / limits::PATTERNS_PER_CLIENT,
            &other,
            None,
            |_| {},
        );
    }
    scene.watch(0, &pattern(0), None, |_| {});
    scene.settle();
    let is_notified = (0..SERVICES).any(|number| {
        scene.publish(number);
        !scene.poll().expect("due").is_empty()
    });
    assert!(is_notified);
}

#[test]
fn the_initial_sync_ends_after_all_services_are_acknowledged() {
    let mut scene = Scene::new();
    (0..SERVICES).for_each(|number| scene.publish(number));
    scene.watch(0, &pattern(0), None, |_| {});
    let mut pushes = scene.poll().expect("due");
    while pushes.is_empty() {
        pushes = scene.poll().expect("due");
    }
    let batches: Vec<_> = pushes
        .iter()
        .map(|push| match news(push) {
            FuzzyUpdate::Exist {
                names: services,
                initial: true,
                batch,
                ..
            } => (services.len(), *batch),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(batches, [(10, (1, 3)), (10, (2, 3)), (5, (3, 3))]);
    pushes[1..].iter().for_each(|push| scene.take(push));
    scene.nack(&pushes[0]);
    let rest = scene.settle();
    let kinds = rest.iter().map(|push| match news(push) {
        FuzzyUpdate::Exist {
            names: services, ..
        } => services.len(),
        FuzzyUpdate::Complete(_) => 0,
        FuzzyUpdate::Changed { .. } => panic!("nothing changed"),
    });
    assert_eq!(
        kinds.collect::<Vec<_>>(),
        [10, 0],
        "the rejected message again, and then the end"
    );
}

#[test]
fn a_service_that_disappears_while_a_client_asks_is_not_announced() {
    let mut scene = Scene::new();
    scene.publish(1);
    scene.publish(2);
    scene.watch(0, &pattern(0), None, |scene| scene.withdraw(1));
    scene.settle();
    assert_eq!(
        scene.seen[&client(0)][&pattern(0)],
        [service(2).into()].into()
    );
}

#[test]
fn retries_to_a_watcher_that_never_answers_are_limited() {
    let mut scene = Scene::new();
    (0..SERVICES).for_each(|number| scene.publish(number));
    scene.watch(0, &pattern(0), None, |_| {});
    let mut pushes = 0;
    while let Some(some) = scene.poll() {
        pushes += some.len();
        assert!(pushes < 50, "it ends");
    }
    assert!((6..50).contains(&pushes), "{pushes} pushes");
}

#[test]
fn nobody_hears_of_services_that_the_user_may_not_read() {
    let mut scene = Scene::new();
    let member = RoleMember {
        role: "r".into(),
        user: "ann".into(),
    };
    let resource: Resource = "public:DEFAULT_GROUP:naming/s1"
        .parse()
        .expect("a resource");
    let permission = Permission {
        role: "r".into(),
        resource,
        action: "r".parse().expect("an action"),
    };
    let user = User::new("ann", "x");
    let rules = [
        CommittedValue::User(user),
        CommittedValue::RoleMember(member),
        CommittedValue::Permission(permission),
    ];
    scene.handle(Input::Committed(rules.map(CommittedChange::Put).into()));
    scene.publish(3);
    // The client knows a name that its user may not read any more.
    scene
        .seen
        .entry(client(0))
        .or_default()
        .entry(pattern(0))
        .or_default()
        .insert(service(4).into());
    scene.watch(0, &pattern(0), Some("ann"), |_| {});
    (0..3).for_each(|number| scene.publish(number));
    let updates = scene.settle();
    assert_eq!(
        scene.seen[&client(0)][&pattern(0)],
        [service(1).into()].into()
    );
    scene.withdraw(2);
    assert!(
        scene.settle().is_empty() && updates.len() <= 3,
        "{updates:?}"
    );
}

#[test]
fn a_client_has_a_limit_of_its_own() {
    let mut scene = Scene::new();
    scene.handle(Input::Connect(client(0), Attributes::default()));
    scene.handle(Input::Connect(client(1), Attributes::default()));
    let watch = |scene: &mut Scene, number: usize, text: usize| {
        let pattern = Arc::new(NamePattern::new(
            ResourceKind::Services,
            &format!("public>>*>>{text}"),
        ));
        scene.node.handle(
            scene.now,
            Input::FuzzyWatch {
                client: client(number),
                pattern,
                visibility: Visibility::Everything,
                initial: true,
            },
        )
    };
    for text in 0..limits::PATTERNS_PER_CLIENT {
        watch(&mut scene, 0, text).expect("below the limit");
    }
    let rejected = watch(&mut scene, 0, 1_000).expect_err("above it");
    assert_eq!(
        rejected,
        NodeError::Registry(RegistryError::TooManyPatterns)
    );
    watch(&mut scene, 0, 0).expect("not a new one");
    watch(&mut scene, 1, 1_000).expect("another client");
}

#[test]
fn one_user_cannot_take_all_patterns() {
    let Scene { mut node, now, .. } = Scene::new();
    let mut watch = |user: &str, number: usize| {
        let (client, visibility) = (
            client(number / limits::PATTERNS_PER_CLIENT),
            Visibility::User(Account::Local(user.into())),
        );
        let pattern = Arc::new(NamePattern::new(
            ResourceKind::Services,
            &format!("public>>*>>{number}"),
        ));
        node.handle(now, Input::Connect(client.clone(), Attributes::default()))
            .expect("never rejected");
        node.handle(
            now,
            Input::FuzzyWatch {
                client,
                pattern,
                visibility,
                initial: true,
            },
        )
        .is_ok()
    };
    assert_eq!(
        (0..limits::PATTERNS)
            .filter(|number| watch("ann", *number))
            .count(),
        7_500
    );
    assert!(watch("bob", limits::PATTERNS));
}

#[derive(Clone, Debug)]
enum Step {
    Watch(usize, usize),
    Cancel(usize, usize),
    Publish(usize),
    Withdraw(usize),
    Disconnect(usize),
    /// Time passes. Clients answer pushes, or not.
    Pass(bool),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = prop_oneof![
        2 => (0..CLIENTS, 0..PATTERNS.len())
            .prop_map(|(client, pattern)| Step::Watch(client, pattern)),
        1 => (0..CLIENTS, 0..PATTERNS.len())
            .prop_map(|(client, pattern)| Step::Cancel(client, pattern)),
        3 => (0..SERVICES).prop_map(Step::Publish),
        3 => (0..SERVICES).prop_map(Step::Withdraw),
        1 => (0..CLIENTS).prop_map(Step::Disconnect),
        4 => any::<bool>().prop_map(Step::Pass),
    ];
    proptest::collection::vec(step, 1..80)
}

proptest! {
    #[test]
    fn watchers_know_in_the_end_which_services_exist(steps in steps()) {
        let mut scene = Scene::new();
        // After more failures in a row a client has to ask again.
        let mut rejections = 5;
        for step in steps {
            match step {
                Step::Watch(number, text) => scene.watch(number, &pattern(text), None, |_| {}),
                Step::Cancel(number, text) => {
                    scene.handle(Input::CancelFuzzyWatch {
                        client: client(number),
                        pattern: pattern(text),
                    });
                    scene
                        .seen
                        .entry(client(number))
                        .or_default()
                        .remove(&pattern(text));
                }
                Step::Publish(number) => scene.publish(number),
                Step::Withdraw(number) => scene.withdraw(number),
                Step::Disconnect(number) => scene.disconnect(number),
                Step::Pass(answers) => {
                    let answers = answers || rejections == 0;
                    let pushes = scene.poll().unwrap_or_default();
                    rejections -= usize::from(!answers && !pushes.is_empty());
                    pushes.iter().for_each(|push| {
                        if answers {
                            scene.take(push);
                        } else {
                            scene.nack(push);
                        }
                    });
                }
            }
        }
        scene.settle();
        for (client, seen) in &scene.seen {
            for (pattern, services) in seen {
                let all = scene
                    .node
                    .reader()
                    .complete()
                    .expect("complete")
                    .matching(pattern);
                let all: BTreeSet<WatchedName> = all.collect();
                prop_assert_eq!(services, &all, "{} of {}", client, &pattern.text);
            }
        }
    }
}
