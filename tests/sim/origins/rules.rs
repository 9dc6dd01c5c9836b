//! The rules of imports and links, one at a time, on nodes without peers.

use std::{collections::BTreeMap, sync::Arc};

use roster_engine::{
    import::{ImportRules, ImportedService, Importer},
    node::{Input, Membership, Node, NodeSettings, WriteOperation},
    registry::{ServiceView, StateHash, WatchScope, Watcher, address},
};
use roster_engine_test_support::Watched;
use roster_model::{
    Attributes, ClientId, CloseReason, CommittedChange, CommittedKey, CommittedValue, HybridTime,
    Instance, Millis, NodeId, Now, Origin, PersistentOperation, Proposal, Published, ServiceKey,
    Tick,
};

use super::{HOLD, RULES, SERVICES, checks::query, key, linked, policy, put, stale};

const IP: &str = "127.0.3.1";

struct Site {
    node: Node,
    now: Now,
    rules: ImportRules,
    importers: BTreeMap<&'static str, Importer>,
    watched: Watched,
    /// The ports that callers got, after each change.
    lists: Vec<Vec<u16>>,
    writes: usize,
}

fn service() -> ServiceKey {
    key(SERVICES[1])
}

fn instance(port: u16) -> Instance {
    Instance {
        ip: IP.into(),
        port,
        ..Instance::default()
    }
}

fn everything() -> WatchScope {
    WatchScope::parse("*", "*", "*").expect("legal")
}

impl Site {
    fn new() -> Self {
        Self::with(NodeSettings::DEFAULT, RULES)
    }

    /// West is the first standby site, and south the second.
    fn with(settings: NodeSettings, rules: ImportRules) -> Self {
        let now = Now {
            tick: Tick(0),
            wall: 1_700_000_000_000,
        };
        let node = Node::new(
            settings,
            Membership::alone(NodeId(1), "10.0.0.1:8848"),
            now,
            0,
        );
        let watched = Watched::new(everything());
        let mut site = Self {
            node,
            now,
            rules,
            importers: BTreeMap::new(),
            watched,
            lists: Vec::new(),
            writes: 0,
        };
        site.feed(Input::CeilingStored(2 * now.wall));
        site.set(linked("west", 1, HOLD));
        site.set(linked("south", 2, HOLD));
        site
    }

    fn feed(&mut self, input: Input) {
        self.node.handle(self.now, input).expect("accepted");
        self.check();
    }

    fn check(&mut self) {
        self.node.assert_invariants();
        while self.watched.read(self.node.reader().views()) {}
        self.lists.push(self.ports());
        self.lists.dedup();
    }

    fn wait(&mut self, millis: Millis) {
        let end = self.now.tick + millis;
        loop {
            let due = self.node.next_deadline().filter(|due| *due <= end);
            let passes = due.unwrap_or(end).since(self.now.tick);
            self.now = Now {
                tick: self.now.tick + passes,
                wall: self.now.wall + passes,
            };
            if due.is_none() {
                return;
            }
            self.node.poll(self.now, &mut Vec::new());
            self.check();
        }
    }

    fn set(&mut self, origin: Origin) {
        self.feed(put(CommittedValue::Origin(Box::new(origin))));
        self.wait(0);
    }

    fn write(&mut self, port: u16, what: WriteOperation) {
        self.feed(Input::write(ClientId::address(IP, port), service(), what));
    }

    fn register(&mut self, port: u16) {
        self.write(
            port,
            WriteOperation::Register(Published::One(instance(port))),
        );
    }

    fn deregister(&mut self, port: u16) {
        self.write(port, WriteOperation::Deregister);
    }

    fn persist(&mut self, port: u16) {
        let instance = Box::new(instance(port));
        let register = PersistentOperation::Register {
            service: service(),
            instance: instance.clone(),
        };
        self.feed(Input::Validate(Box::new(
            Proposal::Instance(register).into(),
        )));
        self.feed(put(CommittedValue::Instance {
            service: service(),
            instance,
        }));
    }

    fn importer(&mut self, origin: &'static str) -> &mut Importer {
        self.importers
            .entry(origin)
            .or_insert_with(|| Importer::new(self.now.tick, origin, "us", self.rules))
    }

    fn reconnect(&mut self, origin: &'static str) {
        let now = self.now.tick;
        self.importer(origin).reset(now);
    }

    fn hear(&mut self, origin: &'static str, ports: &[u16]) {
        self.hear_of(origin, ports.iter().copied().map(instance).collect());
    }

    fn hear_of(&mut self, origin: &'static str, instances: Vec<Instance>) {
        let (now, reader) = (self.now.tick, self.node.reader().clone());
        self.importer(origin).update(
            now,
            ImportedService {
                key: Arc::new(service()),
                instances,
                removed: None,
            },
        );
        for _ in 0..2 {
            while let Some(write) = self.importer(origin).next_write(reader.views()) {
                self.writes += 1;
                self.feed(write);
            }
            while self.importer(origin).confirm(now, reader.views()) {}
        }
    }

    fn view(&self) -> ServiceView {
        self.node
            .reader()
            .service(&service())
            .expect("recovered")
            .expect("it exists")
            .1
    }

    fn state(&self) -> Option<StateHash> {
        self.watched.state
    }

    fn ports(&self) -> Vec<u16> {
        query(self.node.reader(), self.now, &service())
            .iter()
            .map(|one| one.port)
            .collect()
    }

    /// Checks all lists that callers got since the last check.
    #[track_caller]
    fn got(&mut self, lists: &[&[u16]]) {
        assert_eq!(&self.lists[1..], lists);
        self.lists = vec![self.ports()];
    }
}

/// One instance here, two in the west, three in the south.
fn three_sites() -> Site {
    let mut site = Site::new();
    site.register(1);
    site.hear("south", &[21, 22, 23]);
    site.hear("west", &[11, 12]);
    site.got(&[&[1]]);
    site
}

impl Site {
    /// Registers an instance over a new connection.
    fn connect(&mut self, client: &str, port: u16) {
        self.feed(Input::Connect(client.into(), Attributes::default()));
        let operation = WriteOperation::Register(Published::One(instance(port)));
        self.feed(Input::write(client.into(), service(), operation));
    }
}

/// Like [`three_sites`], with two providers over gRPC here. The connections in `closed` have ended.
fn with_closed_connections(closed: &[&str], reason: CloseReason) -> Site {
    let mut site = three_sites();
    site.connect("a", 1);
    site.connect("b", 2);
    site.deregister(1);
    site.got(&[&[1, 2]]);
    for client in closed {
        site.feed(Input::Disconnect((*client).into(), reason));
    }
    site
}

#[test]
fn a_standby_site_is_added_when_all_local_instances_have_been_held_for_three_seconds() {
    let mut site = with_closed_connections(&["a", "b"], CloseReason::ProxyOutage);
    site.wait(2_999);
    site.got(&[]);
    site.wait(1);
    site.got(&[&[1, 2, 11, 12]]);
    site.wait(60_000);
    site.got(&[&[11, 12]]);
}

#[test]
fn an_added_standby_site_leaves_as_soon_as_one_provider_is_back() {
    let mut site = with_closed_connections(&["a", "b"], CloseReason::ProxyOutage);
    site.wait(4_000);
    site.connect("a again", 1);
    site.got(&[&[1, 2, 11, 12], &[1, 2]]);
}

#[test]
fn no_standby_site_is_added_while_a_local_provider_is_known_to_live() {
    let mut reconnected = with_closed_connections(&["a", "b"], CloseReason::ProxyOutage);
    reconnected.wait(2_000);
    reconnected.connect("a again", 1);

    let connected = with_closed_connections(&["a"], CloseReason::ProxyOutage);
    let moving = with_closed_connections(&["a", "b"], CloseReason::Moved);
    for mut site in [reconnected, connected, moving] {
        site.wait(20_000);
        site.got(&[]);
    }
}

#[test]
fn callers_return_when_their_site_was_back_for_the_whole_failback_delay() {
    let mut site = three_sites();
    for _ in 0..2 {
        site.deregister(1);
        site.register(1);
        site.wait(HOLD - 1);
    }
    site.got(&[&[11, 12]]);
    site.wait(1);
    site.got(&[&[1]]);
}

#[test]
fn a_standby_site_that_fails_or_is_unlinked_is_left_at_once() {
    let mut site = three_sites();
    site.deregister(1);
    site.hear("west", &[]);
    site.register(1);
    site.got(&[&[11, 12], &[12], &[21, 22, 23]]);
    site.set(Origin {
        settings: None,
        ..linked("south", 2, HOLD)
    });
    site.got(&[&[1]]);
}

#[test]
fn instances_that_cannot_be_called_do_not_count() {
    let one = instance(1);
    for useless in [
        Instance {
            healthy: false,
            ..one.clone()
        },
        Instance {
            enabled: false,
            ..one.clone()
        },
        Instance {
            weight: 0.0,
            ..one.clone()
        },
    ] {
        let mut site = three_sites();
        site.write(1, WriteOperation::Register(Published::One(useless)));
        site.got(&[&[11, 12]]);
    }
    let mut site = three_sites();
    site.feed(put(CommittedValue::Drained {
        service: service(),
        address: address(&one),
        at: HybridTime::at(site.now.wall + 1_000),
    }));
    site.got(&[&[11, 12]]);
}

#[test]
fn the_policy_and_the_priority_choose_the_sites() {
    let south: &[u16] = &[21, 22, 23];
    for (name, ports) in [
        ("failover:3", south),
        ("failover:9", south),
        ("failover:2", &[11, 12]),
        ("merge", &[1, 11, 12, 21, 22, 23]),
    ] {
        let mut site = three_sites();
        site.feed(policy(name));
        site.got(&[ports]);
    }
    let mut site = three_sites();
    site.feed(policy("local"));
    site.deregister(1);
    site.set(linked("south", 0, HOLD));
    site.feed(policy("failover"));
    site.got(&[&[], south]);
}

#[test]
fn a_stale_site_is_used_only_as_a_last_resort() {
    let mut site = three_sites();
    site.deregister(1);
    site.set(stale(linked("west", 1, HOLD)));
    site.got(&[&[11, 12], &[21, 22, 23]]);
    site.set(stale(linked("south", 2, HOLD)));
    site.register(1);
    site.feed(policy("failover:3"));
    site.got(&[&[11, 12], &[1]]);
}

#[test]
fn a_standby_site_that_replaces_its_instances_stays_in_use() {
    let mut site = three_sites();
    site.deregister(1);
    site.hear_of(
        "west",
        vec![
            Instance {
                enabled: false,
                ..instance(11)
            },
            Instance {
                enabled: false,
                ..instance(12)
            },
            instance(13),
        ],
    );
    site.hear("west", &[14]);
    site.got(&[&[11, 12], &[11, 12, 13], &[12, 13], &[13], &[13, 14], &[14]]);
}

#[test]
fn subscribers_and_watchers_hear_nothing_of_an_unused_standby_site() {
    let mut site = three_sites();
    let revision = site.view().revision;
    let mut watcher = Watcher::resume(
        everything(),
        site.state().expect("a state"),
        site.node.reader().views(),
    );
    site.hear("west", &[13]);
    assert_eq!(
        (
            site.view().revision,
            watcher.next(site.node.reader().views()).events.len()
        ),
        (revision, 0)
    );
    site.deregister(1);
    site.got(&[&[13]]);
}

#[test]
fn an_address_is_listed_once_and_the_nearest_registration_wins() {
    let mut site = Site::new();
    let weights = |site: &Site| {
        Vec::from_iter(
            query(site.node.reader(), site.now, &service())
                .iter()
                .map(|one| one.weight),
        )
    };
    site.register(1);
    for (origin, weight) in [(Origin::NACOS, 2.0), ("west", 3.0), ("south", 4.0)] {
        site.hear_of(
            origin,
            vec![Instance {
                weight,
                ..instance(1)
            }],
        );
    }
    site.feed(policy("merge"));
    assert_eq!(weights(&site), [1.0]);
    site.deregister(1);
    assert_eq!(weights(&site), [2.0]);
    site.feed(policy("failover"));
    site.hear(Origin::NACOS, &[]);
    assert_eq!(weights(&site), [3.0]);
    site.hear("west", &[]);
    assert_eq!(weights(&site), [4.0]);
    site.got(&[&[1]]);
}

#[test]
fn an_import_missing_after_a_reconnect_is_removed_only_by_a_list_after_the_hold_time() {
    let mut site = Site::new();
    site.hear(Origin::NACOS, &[1, 2]);
    site.reconnect(Origin::NACOS);
    site.hear(Origin::NACOS, &[]);
    site.wait(HOLD - 1);
    site.hear(Origin::NACOS, &[1]);
    site.wait(100 * HOLD);
    site.got(&[&[1], &[1, 2]]);
    site.hear(Origin::NACOS, &[1]);
    site.got(&[&[1]]);
    assert_eq!(site.writes, 3);
}

#[test]
fn a_dropped_instance_lingers() {
    let mut site = Site::with(
        NodeSettings::DEFAULT,
        ImportRules {
            linger: 3_000,
            ..RULES
        },
    );
    site.hear(Origin::KUBERNETES, &[1, 2]);
    site.wait(HOLD);
    site.hear(Origin::KUBERNETES, &[]);
    // Another change at its address does not shorten that.
    site.register(2);
    site.deregister(2);
    site.hear(Origin::KUBERNETES, &[]);
    site.wait(2_999);
    site.hear(Origin::KUBERNETES, &[1]);
    site.got(&[&[1], &[1, 2]]);
    site.wait(1);
    site.hear(Origin::KUBERNETES, &[1]);
    site.got(&[&[1]]);
}

#[test]
fn neither_large_instances_nor_new_connections_get_around_the_budget() {
    let mut site = Site::with(NodeSettings::DEFAULT, ImportRules { budget: 3, ..RULES });
    let large = Instance {
        metadata: instance(1).metadata.with("text", &"x".repeat(4_000)),
        ..instance(1)
    };
    site.hear_of(
        "west",
        [large].into_iter().chain((2..=5).map(instance)).collect(),
    );
    assert_eq!(
        (site.ports(), site.importer("west").counts().rejected),
        (vec![2, 3, 4], 2)
    );
    for round in 1..20 {
        site.reconnect("west");
        site.hear("west", &[10 * round, 10 * round + 1, 10 * round + 2]);
        assert!(site.view().instances <= 9);
    }
    for _ in 0..2 {
        site.wait(HOLD);
        site.hear("west", &[7, 8, 9]);
    }
    assert_eq!(site.ports(), [7, 8, 9]);
}

#[test]
fn imports_do_not_decide_whether_a_service_is_persistent() {
    let mut site = Site::new();
    site.hear("west", &[11]);
    let before = site.state();
    site.persist(1);
    assert!(!site.view().ephemeral);
    site.feed(Input::Committed(vec![CommittedChange::Gone(
        CommittedKey::Instance(service(), IP.into(), 1),
    )]));
    assert_eq!(
        site.state(),
        before,
        "a node that starts now has this state"
    );
    site.register(2);
    site.deregister(2);
    site.hear("west", &[]);
    site.persist(1);
    site.got(&[&[11], &[], &[1]]);

    // The policy was set while the service had only imports. A snapshot has it before the
    // instances.
    let mut restarted = Site::new();
    restarted.feed(policy("failover"));
    restarted.feed(put(CommittedValue::Instance {
        service: service(),
        instance: Box::new(instance(1)),
    }));
    restarted.persist(2);
}

#[test]
fn a_ring_of_three_sites_has_no_loops_and_no_ghosts() {
    let mut ring = [Site::new(), Site::new(), Site::new()];
    let settle = |ring: &mut [Site; 3]| {
        for turn in 0..9 {
            let watched = ring[(turn + 1) % 3]
                .view()
                .visible()
                .map(|(_, one)| one.into_owned())
                .collect();
            ring[turn % 3].hear_of("west", watched);
        }
        ring.each_ref().map(|site| (site.ports(), site.writes))
    };
    for (site, port) in ring.iter_mut().zip(1..) {
        site.register(port);
        site.feed(policy("merge"));
    }
    assert_eq!(
        settle(&mut ring),
        [(vec![1, 2], 1), (vec![2, 3], 1), (vec![1, 3], 1)]
    );
    ring[0].deregister(1);
    assert_eq!(
        settle(&mut ring),
        [(vec![2], 1), (vec![2, 3], 1), (vec![3], 2)]
    );
}
