//! Random operation sequences against a model that knows only who published what, and the rules of
//! views one by one.

mod callers;
mod committed;
mod encodings;
mod health_status;
mod suspects;
mod views;
mod watch;

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use roster_model::{
    Attributes, ClusterFilter, CommittedChange, Instance, MetadataOperation, Proposal, Published,
    RegistryError, limits,
};

use super::*;
use crate::test_support::{StandaloneMachine, newest_publication};

const LIMITS: RegistryLimits = RegistryLimits {
    empty_service_retention: 60_000,
    encodings: 2_000,
    client: 64 << 20,
    metadata: 64 << 10,
};

pub(super) fn key(name: &str) -> ServiceKey {
    ServiceKey::new("", "", name).expect("legal")
}

pub(super) fn instance(port: u16) -> Instance {
    Instance {
        ip: "10.0.0.1".into(),
        port,
        ..Instance::default()
    }
}

pub(super) fn one(port: u16) -> Published {
    Published::One(instance(port))
}

/// A registry with its checks run after every step.
pub(super) struct Checked {
    pub(super) registry: Registry,
    pub(super) now: Tick,
    machine: StandaloneMachine,
}

impl Checked {
    pub(super) fn new() -> Self {
        Self {
            registry: Registry::new(LIMITS),
            now: Tick(0),
            machine: StandaloneMachine::default(),
        }
    }

    /// Runs an operation that may be rejected, and returns its changes.
    pub(super) fn attempt<T>(
        &mut self,
        change: impl FnOnce(&mut Registry) -> Result<T, RegistryError>,
    ) -> Result<Vec<Change>, RegistryError> {
        self.registry.advance(self.now, HybridTime::default());
        let before = self.registry.size();
        let result = change(&mut self.registry);
        let changes = self.registry.take_changes().events;
        self.registry.assert_invariants();
        let unchanged = changes.is_empty() && self.registry.size() == before;
        assert!(
            result.is_ok() || unchanged,
            "a rejected change changes nothing"
        );
        result.map(|_| changes)
    }

    /// Runs an operation that cannot be rejected, and returns its changes.
    pub(super) fn change<T>(&mut self, change: impl FnOnce(&mut Registry) -> T) -> Vec<Change> {
        self.attempt(|registry| Ok(change(registry)))
            .expect("never rejected")
    }

    /// Runs an operator's operation, which is committed at once, without Raft.
    pub(super) fn operate(
        &mut self,
        operation: MetadataOperation,
    ) -> Result<Vec<Change>, RegistryError> {
        self.propose(Proposal::Metadata(operation))
    }

    pub(super) fn propose(&mut self, proposal: Proposal) -> Result<Vec<Change>, RegistryError> {
        if !self.registry.validate(&proposal)? {
            return Ok(Vec::new());
        }
        let (_, changes) = self.machine.propose(proposal);
        Ok(self.agree(changes))
    }

    fn agree(&mut self, changes: Vec<CommittedChange>) -> Vec<Change> {
        changes
            .into_iter()
            .flat_map(|change| self.change(|registry| registry.apply_committed(change)))
            .collect()
    }

    /// Advances time, and removes what has expired.
    pub(super) fn pass(&mut self, millis: Millis) {
        self.now = self.now + millis;
        self.change(Registry::expire);
        let (keys, _) = self.registry.find_expired(self.now, None);
        let changes = self.machine.forget(keys);
        self.agree(changes);
    }

    pub(super) fn connect(&mut self, client: &str) {
        self.change(|registry| registry.connect(&client.into(), Attributes::default()));
    }

    pub(super) fn disconnect(&mut self, client: &str) {
        self.change(|registry| registry.disconnect(&client.into()));
    }

    pub(super) fn register(
        &mut self,
        client: &str,
        service: &str,
        content: Published,
    ) -> Vec<Change> {
        self.try_register(&client.into(), service, content)
            .expect("the client is there")
    }

    pub(super) fn try_register(
        &mut self,
        client: &ClientId,
        service: &str,
        content: Published,
    ) -> Result<Vec<Change>, RegistryError> {
        self.attempt(|registry| {
            registry.register(client, &key(service), newest_publication(content))
        })
    }

    /// Does something with a service and a client, if the service is there.
    fn with<T>(
        &mut self,
        client: &str,
        service: &str,
        change: impl FnOnce(&mut Registry, ServiceNo, ClientNo) -> T,
    ) -> Result<Vec<Change>, RegistryError> {
        self.attempt(|registry| {
            let client = registry.connected(&client.into())?;
            Ok(registry
                .find(&key(service))
                .map(|service| change(registry, service, client)))
        })
    }

    fn deregister(&mut self, client: &str, service: &str) -> Result<Vec<Change>, RegistryError> {
        self.with(client, service, Registry::deregister)
    }

    fn set_healthy(
        &mut self,
        client: &str,
        service: &str,
        healthy: bool,
    ) -> Result<Vec<Change>, RegistryError> {
        self.with(client, service, |registry, service, client| {
            registry.set_healthy(service, client, healthy);
        })
    }

    fn subscribe(
        &mut self,
        client: &str,
        service: &str,
        clusters: &str,
    ) -> Result<Vec<Change>, RegistryError> {
        let filter = ClusterFilter::parse(clusters);
        let subscriber = Subscriber {
            clusters: clusters.into(),
            filter,
            attributes: None,
            compression: Default::default(),
        };
        self.attempt(|registry| registry.subscribe(&client.into(), &key(service), subscriber))
    }

    pub(super) fn hosts(&mut self, service: &str, selection: &Selection) -> String {
        let Some(number) = self.registry.find(&key(service)) else {
            return "[]".into();
        };
        let (service, view) = self.registry.shared(number);
        let encoded = self
            .registry
            .views
            .encoded(
                self.now,
                (&service, &view),
                selection,
                usize::MAX,
                Default::default(),
            )
            .expect("of any length");
        self.registry.assert_invariants();
        String::from_utf8(encoded.hosts.to_vec()).expect("JSON is UTF-8")
    }

    pub(super) fn ports(&mut self, service: &str, selection: &Selection) -> Vec<u64> {
        let hosts: serde_json::Value =
            serde_json::from_str(&self.hosts(service, selection)).expect("JSON");
        hosts
            .as_array()
            .expect("an array")
            .iter()
            .map(|host| host["port"].as_u64().expect("a port"))
            .collect()
    }
}

#[test]
fn a_second_registration_replaces_the_first_and_a_batch_too() {
    let mut registry = Checked::new();
    registry.connect("a");
    registry.register("a", "s", one(1));
    registry.register("a", "s", one(2));
    assert_eq!(registry.ports("s", &Selection::default()), [2]);
    registry.register(
        "a",
        "s",
        Published::Batch([instance(4), instance(3)].into()),
    );
    assert_eq!(registry.ports("s", &Selection::default()), [3, 4]);
    registry.register("a", "s", Published::Batch([].into()));
    assert_eq!(registry.ports("s", &Selection::default()), [0u64; 0]);
    assert_eq!(
        registry.registry.next_due(),
        None,
        "an empty batch owns the service"
    );
}

#[test]
fn the_same_content_again_is_no_change() {
    let mut registry = Checked::new();
    registry.connect("a");
    assert_eq!(registry.register("a", "s", one(1)).len(), 4);
    assert_eq!(registry.register("a", "s", one(1)), []);
}

#[test]
fn health_is_a_change_only_when_it_differs_and_hides_nobody() {
    let mut registry = Checked::new();
    registry.connect("old");
    registry.connect("new");
    registry.register("old", "s", one(1));
    registry.register(
        "new",
        "s",
        Published::One(Instance {
            weight: 2.0,
            ..instance(1)
        }),
    );
    assert_eq!(registry.set_healthy("old", "s", true), Ok(vec![]));
    let number = registry.registry.find(&key("s")).expect("registered");
    let changed = |registry: &Checked, client: &str| {
        let client = registry
            .registry
            .client_no(&client.into())
            .expect("connected");
        Ok(vec![
            Change::ClientChanged {
                service: number,
                client,
            },
            Change::ServiceChanged(number),
        ])
    };
    assert_eq!(
        registry.set_healthy("old", "s", false),
        changed(&registry, "old")
    );
    assert!(
        registry
            .hosts("s", &Selection::default())
            .contains(r#""weight":2.0"#),
        "the newer content still shows"
    );
    assert_eq!(
        registry.set_healthy("new", "s", false),
        changed(&registry, "new")
    );
    assert!(
        registry
            .hosts("s", &Selection::default())
            .contains(r#""healthy":false"#)
    );
    assert_eq!(
        registry.set_healthy("new", "t", false),
        Ok(vec![]),
        "a service it does not publish for"
    );
    assert!(registry.set_healthy("nobody", "s", false).is_err());
}

#[test]
fn the_newer_of_two_equal_addresses_hides_the_older() {
    let mut registry = Checked::new();
    registry.connect("old");
    registry.connect("new");
    let weighted = |weight| {
        Published::One(Instance {
            weight,
            ..instance(1)
        })
    };
    registry.register("new", "s", weighted(1.0));
    registry.register("old", "s", weighted(2.0));
    registry.register("new", "s", weighted(3.0));
    assert!(
        registry
            .hosts("s", &Selection::default())
            .contains(r#""weight":3.0"#)
    );
    assert_eq!(registry.ports("s", &Selection::default()), [1]);
    registry.disconnect("new");
    assert!(
        registry
            .hosts("s", &Selection::default())
            .contains(r#""weight":2.0"#),
        "the older shows again"
    );
}

#[test]
fn selection_follows_cluster_enabled_and_health() {
    let mut registry = Checked::new();
    registry.connect("a");
    let in_cluster = |port, cluster: &str| Instance {
        cluster: cluster.into(),
        ..instance(port)
    };
    let batch = [
        in_cluster(1, "c1"),
        in_cluster(2, "c2"),
        Instance {
            enabled: false,
            ..in_cluster(3, "c1")
        },
        Instance {
            healthy: false,
            ..in_cluster(4, "c2")
        },
        Instance {
            weight: 0.0,
            ..in_cluster(5, "c3")
        },
    ];
    registry.register("a", "s", Published::Batch(batch.into()));
    let in_clusters = |list| Selection {
        filter: ClusterFilter::parse(list),
        ..Selection::default()
    };
    let healthy = Selection {
        healthy_only: true,
        ..in_clusters("")
    };

    assert_eq!(registry.ports("s", &in_clusters("")), [1, 2, 4, 5]);
    assert_eq!(registry.ports("s", &healthy), [1, 2, 5]);
    assert_eq!(registry.ports("s", &in_clusters("c2,c1")), [1, 2, 4]);
    assert_eq!(registry.ports("s", &in_clusters("zz")), [0u64; 0]);
}

#[test]
fn protection_shows_all_as_healthy_from_the_threshold_on() {
    let mut registry = Checked::new();
    registry.connect("a");
    let unhealthy = |port| Instance {
        healthy: false,
        ..instance(port)
    };
    registry.register(
        "a",
        "s",
        Published::Batch([instance(1), unhealthy(2)].into()),
    );
    let protect = |threshold| MetadataOperation::Protect {
        service: key("s"),
        threshold,
    };
    let healthy = |registry: &mut Checked| {
        registry
            .hosts("s", &Selection::default())
            .matches(r#""healthy":true"#)
            .count()
    };
    assert_eq!(healthy(&mut registry), 1);
    registry.operate(protect(Some(0.4))).expect("applies");
    assert_eq!(healthy(&mut registry), 1);
    assert_eq!(
        registry.operate(protect(Some(0.5))).expect("applies").len(),
        1,
        "readers see another view"
    );
    assert_eq!(healthy(&mut registry), 2);
    registry.register(
        "a",
        "s",
        Published::Batch([unhealthy(1), unhealthy(2)].into()),
    );
    registry.operate(protect(Some(0.0))).expect("applies");
    assert_eq!(
        healthy(&mut registry),
        2,
        "a threshold of 0 protects when none is healthy"
    );
    registry.operate(protect(None)).expect("applies");
    assert_eq!(healthy(&mut registry), 0);
}

#[test]
fn a_service_without_publishers_leaves_the_lists_after_its_time() {
    let mut registry = Checked::new();
    registry.connect("a");
    registry.register("a", "s", one(1));
    registry.deregister("a", "s").expect("the client is there");
    registry.now = Tick(59_999);
    registry.change(Registry::expire);
    assert_eq!(
        registry.registry.views().names(&key(""), 1, 9),
        (1, vec!["s".into()])
    );
    registry.now = Tick(60_000);
    let changes = registry.change(Registry::expire);
    assert_eq!(changes.len(), 1, "forgotten: {changes:?}");
    assert_eq!(registry.registry.views().names(&key(""), 1, 9).0, 0);
}

#[test]
fn a_subscription_neither_lists_a_service_nor_is_lost_with_it() {
    let mut registry = Checked::new();
    for client in ["a", "b"] {
        registry.connect(client);
    }
    registry
        .subscribe("b", "s", "")
        .expect("the client is there");
    assert_eq!(registry.registry.views().names(&key(""), 1, 9).0, 0);
    registry.register("a", "s", one(1));
    registry.disconnect("a");
    registry.now = Tick(60_000);
    registry.change(Registry::expire);
    let number = registry.registry.find(&key("s")).expect("still wanted");
    assert_eq!(
        registry.registry.count_subscribers(Topic::Service(number)),
        1
    );
}

#[test]
fn a_large_client_is_removed_in_batches_and_is_not_found_meanwhile() {
    let mut registry = Checked::new();
    let many = 3 * limits::REMOVED_AT_ONCE;
    registry.connect("a");
    registry.connect("b");
    for number in 0..many {
        registry.register("a", &format!("s{number}"), one(1));
    }
    registry.disconnect("a");
    assert_eq!(
        registry.registry.size().instances,
        many,
        "this takes no time, whatever the client has"
    );
    assert!(registry.registry.client_no(&"a".into()).is_none());
    assert_eq!(
        registry.registry.next_due(),
        Some(Tick(0)),
        "they are removed at once, some at a time"
    );
    // The client may even reconnect before all its old data is removed.
    registry.connect("a");
    registry.register("a", "s0", one(2));
    while registry.registry.next_due() == Some(Tick(0)) {
        registry.change(Registry::expire);
    }
    assert_eq!(
        (
            registry.registry.size().instances,
            registry.registry.size().clients
        ),
        (1, 2)
    );
}

#[test]
fn timestamps_grow_only_when_the_view_changes() {
    let mut registry = Checked::new();
    registry.connect("a");
    registry.register("a", "s", one(1));
    let number = registry.registry.find(&key("s")).expect("there");
    let stamp = |registry: &mut Checked, above| {
        registry
            .registry
            .stamp(number, above, |floor| floor.max(1_000))
    };
    assert_eq!(stamp(&mut registry, None), 1_000);
    assert_eq!(
        stamp(&mut registry, None),
        1_000,
        "the same view may carry the same stamp"
    );
    registry.register("a", "s", one(2));
    assert_eq!(stamp(&mut registry, None), 1_001);
    assert_eq!(
        stamp(&mut registry, Some(1_001)),
        1_002,
        "a push is always newer than the one before"
    );
    assert_eq!(stamp(&mut registry, None), 1_002);
}

#[derive(Clone, Debug)]
enum Step {
    Connect(u8),
    Disconnect(u8),
    Register(u8, u8, Vec<u16>),
    Deregister(u8, u8),
    Subscribe(u8, u8),
    Unsubscribe(u8, u8),
    Read(u8, bool),
    Wait(u64),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let (client, service) = (0u8..4, 0u8..3);
    let step = prop_oneof![
        2 => client.clone().prop_map(Step::Connect),
        1 => client.clone().prop_map(Step::Disconnect),
        6 => (client.clone(), service.clone(), proptest::collection::vec(1u16..5, 0..4))
            .prop_map(|(client, service, ports)| Step::Register(client, service, ports)),
        2 => (client.clone(), service.clone())
            .prop_map(|(client, service)| Step::Deregister(client, service)),
        2 => (client.clone(), service.clone())
            .prop_map(|(client, service)| Step::Subscribe(client, service)),
        1 => (client, service.clone())
            .prop_map(|(client, service)| Step::Unsubscribe(client, service)),
        3 => (service, any::<bool>()).prop_map(|(service, healthy)| Step::Read(service, healthy)),
        1 => (0u64..70_000).prop_map(Step::Wait),
    ];
    proptest::collection::vec(step, 1..120)
}

/// What the registry should hold, kept as simply as can be.
#[derive(Default)]
struct Model {
    clients: BTreeMap<String, BTreeMap<String, Vec<u16>>>,
}

impl Model {
    fn ports(&self, service: &str) -> BTreeSet<u64> {
        self.clients
            .values()
            .filter_map(|published| published.get(service))
            .flatten()
            .map(|port| (*port).into())
            .collect()
    }

    /// Asserts that a read shows every acknowledged write.
    fn assert_read(&self, registry: &mut Checked, service: &str, selection: &Selection) {
        let ports: Vec<u64> = registry.ports(service, selection);

        assert!(ports.is_sorted(), "the order of hosts is fixed");
        assert_eq!(BTreeSet::from_iter(ports), self.ports(service));
    }
}

fn client_name(number: u8) -> String {
    format!("client-{number}")
}

fn service_name(number: u8) -> String {
    format!("service-{number}")
}

/// Applies a step to the registry and to the model, and asserts that their answers agree.
fn apply_to_both(registry: &mut Checked, model: &mut Model, step: Step) {
    match step {
        Step::Connect(client) => {
            registry.connect(&client_name(client));
            model.clients.entry(client_name(client)).or_default();
        }
        Step::Disconnect(client) => {
            registry.disconnect(&client_name(client));
            model.clients.remove(&client_name(client));
        }
        Step::Register(client, service, ports) => {
            let (client, service) = (client_name(client), service_name(service));
            let content = Published::Batch(ports.iter().copied().map(instance).collect());
            let result = registry.try_register(&client.as_str().into(), &service, content);
            assert_eq!(result.is_ok(), model.clients.contains_key(&client));

            if let Some(published) = model.clients.get_mut(&client) {
                published.insert(service, ports);
            }
        }
        Step::Deregister(client, service) => {
            let (client, service) = (client_name(client), service_name(service));
            let result = registry.deregister(&client, &service);
            assert_eq!(result.is_ok(), model.clients.contains_key(&client));

            if let Some(published) = model.clients.get_mut(&client) {
                published.remove(&service);
            }
        }
        Step::Subscribe(client, service) => {
            let client = client_name(client);
            let result = registry.subscribe(&client, &service_name(service), "");
            assert_eq!(result.is_ok(), model.clients.contains_key(&client));
        }
        Step::Unsubscribe(client, service) => {
            let client = client_name(client);
            let result = registry.with(&client, &service_name(service), Registry::unsubscribe);
            assert_eq!(result.is_ok(), model.clients.contains_key(&client));
        }
        Step::Read(service, healthy_only) => {
            let selection = Selection {
                healthy_only,
                ..Selection::default()
            };
            model.assert_read(registry, &service_name(service), &selection);
        }
        Step::Wait(millis) => {
            registry.now = registry.now + millis;
            registry.change(Registry::expire);
        }
    }
}

proptest! {
    #[test]
    fn agrees_with_a_simple_model(steps in steps()) {
        let mut registry = Checked::new();
        let mut model = Model::default();

        for step in steps {
            apply_to_both(&mut registry, &mut model, step);
        }

        for service in (0..3).map(service_name) {
            model.assert_read(&mut registry, &service, &Selection::default());
        }
    }
}

#[test]
fn the_memory_of_a_connection_is_limited() {
    let mut registry = Checked::new();
    registry.registry = Registry::new(RegistryLimits {
        client: 10_000,
        ..LIMITS
    });
    let client = "7_10.0.0.1_80";
    registry.connect(client);
    let content = |bytes: usize| {
        let metadata = [("k".into(), "v".repeat(bytes).into())]
            .into_iter()
            .collect();
        Published::One(Instance {
            metadata,
            ..instance(1)
        })
    };
    let register = |registry: &mut Checked, service, bytes| {
        registry.try_register(&client.into(), service, content(bytes))
    };
    let rejected = Err(RegistryError::NoRoom(10_000));
    register(&mut registry, "a", 8_000).expect("there is room");
    assert_eq!(register(&mut registry, "b", 8_000), rejected);
    assert_eq!(register(&mut registry, "a", 12_000), rejected);
    assert_eq!(
        registry.subscribe(client, "c", &"c".repeat(1_000)),
        rejected
    );
    register(&mut registry, "a", 10).expect("less is always taken");
    register(&mut registry, "b", 6_000).expect("there is room again");
    registry
        .subscribe(client, "c", &"c".repeat(1_000))
        .expect("there is room");
    let other = ClientId::address("10.0.0.1", 80);
    registry
        .try_register(&other, "d", content(12_000))
        .expect("one instance is not limited here");
}
