//! Random histories of one node. Readers never get an older list, and in the end every subscriber
//! has the list that a query returns. Subscribers behave like SDKs: they accept only a list with a
//! later timestamp, also after a reconnect, and they acknowledge late, reject, or never answer.

use std::collections::BTreeMap;

use proptest::prelude::*;
use roster_model::{
    Amended, Amendment, Attributes, ClientId, CloseReason, ClusterFilter, ClusterMetadata,
    Instance, MetadataOperation, PersistentOperation, ProbeResult, Proposal, Published, ServiceKey,
    ServiceMetadata,
};
use roster_wire::EncodedList;

use super::*;
use crate::{
    push::{Push, PushNo},
    registry::{NamePart, Selection, WatchScope},
    test_support::{StandaloneMachine, Watched},
};

const SETTINGS: NodeSettings = NodeSettings {
    // So few bytes that encodings are dropped, and so small a budget that windows grow.
    registry: RegistryLimits {
        empty_service_retention: 60_000,
        encodings: 3_000,
        client: 64 << 20,
        metadata: 64 << 10,
    },
    push: PushSettings {
        storm_bytes: 1_000,
        ..PushSettings::DEFAULT
    },
    ..NodeSettings::DEFAULT
};
/// The longest pause before a retry, an ack that never comes, and a window.
const LONGEST: Millis = 30_000 + 30_000 / 4 + 5_000 + 1_000;

const CLIENTS: u8 = 4;
const SERVICES: u8 = 3;
/// The client whose acks name no push, as those of the Node SDK; it answers everything, in order.
const NUMBERLESS: u8 = 3;
const FILTERS: [&str; 3] = ["", "c1", "c2,c1"];
/// Namespace and name that watchers ask for.
const SCOPES: [(&str, &str); 4] = [
    ("*", "*"),
    ("public", "s*"),
    ("public", "s1"),
    ("public", "s2*"),
];

#[derive(Clone, Debug)]
enum Step {
    Connect(u8),
    Disconnect(u8),
    /// Ports; odd ones are in cluster `c1`, those that divide by three are unhealthy.
    Register(u8, u8, Vec<u16>),
    Deregister(u8, u8),
    /// A registration by an HTTP client.
    Address(u8, bool),
    /// A heartbeat of that HTTP client, with or without the description of its instance.
    Beat(u8, bool),
    /// A persistent instance is registered or deregistered.
    Persistent(u8, u16, bool),
    /// An operation of an operator, chosen by number.
    Operate(u8, u8),
    /// Expired persistent data is removed.
    Forget,
    Subscribe(u8, u8, usize),
    Unsubscribe(u8, u8),
    Query(u8, usize, bool),
    /// A client acknowledges or rejects one of its unanswered pushes.
    Answer(u8, usize, Answer),
    /// A push is lost: never applied, never answered.
    Lose(u8),
    /// One of the watchers reads some of what is new. It may have lost its connection before.
    Watch(usize, bool),
    Poll,
    Pass(Millis),
    SetWallBack(Millis),
}

fn operation(service: ServiceKey, which: u8) -> MetadataOperation {
    let metadata = ServiceMetadata {
        protect_threshold: Some(0.5),
        ..ServiceMetadata::default()
    };
    let amendment = |weight, enabled| Amendment {
        weight,
        enabled,
        ..Amendment::default()
    };
    let one = |amendment| vec![(crate::registry::address(&instance(3)), amendment)];
    match which {
        0 | 1 => MetadataOperation::Create {
            service,
            ephemeral: which == 0,
            metadata,
        },
        2 => MetadataOperation::Update { service, metadata },
        3 => MetadataOperation::Protect {
            service,
            threshold: None,
        },
        4 => MetadataOperation::Remove { service },
        5 => {
            let (cluster, metadata) = ("c1".into(), ClusterMetadata::default());
            MetadataOperation::UpdateCluster {
                service,
                cluster,
                metadata,
            }
        }
        6 => {
            let amendments = one(amendment(Amended::Unchanged, Amended::Set(false)));
            MetadataOperation::Override {
                service,
                amendments,
            }
        }
        7 | 8 => {
            let (address, at) = (
                crate::registry::address(&instance(3)),
                (which == 7).then_some(HybridTime(u64::MAX / 2)),
            );
            MetadataOperation::Drain {
                service,
                address,
                at,
            }
        }
        _ => {
            let amendments = one(amendment(Amended::Set(3.0), Amended::Set(true)));
            MetadataOperation::Override {
                service,
                amendments,
            }
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    let (client, service, filter) = (0..CLIENTS, 0..SERVICES, 0..FILTERS.len());
    let both = (client.clone(), service.clone());
    let answer = prop_oneof![4 => Just(Answer::Ack), 1 => Just(Answer::Nack)];

    prop_oneof![
        3 => client.clone().prop_map(Step::Connect),
        1 => client.clone().prop_map(Step::Disconnect),
        8 => (both.clone(), prop::collection::vec(1u16..7, 0..4))
            .prop_map(|((c, s), ports)| Step::Register(c, s, ports)),
        2 => both.clone().prop_map(|(c, s)| Step::Deregister(c, s)),
        1 => (service.clone(), any::<bool>()).prop_map(|(s, there)| Step::Address(s, there)),
        2 => (service.clone(), any::<bool>()).prop_map(|(s, full)| Step::Beat(s, full)),
        2 => (service.clone(), 0u8..10).prop_map(|(s, which)| Step::Operate(s, which)),
        5 => (both.clone(), filter.clone())
            .prop_map(|((c, s), filter)| Step::Subscribe(c, s, filter)),
        1 => both.prop_map(|(c, s)| Step::Unsubscribe(c, s)),
        3 => (service.clone(), filter, any::<bool>())
            .prop_map(|(s, filter, healthy)| Step::Query(s, filter, healthy)),
        6 => (client.clone(), 0usize..4, answer)
            .prop_map(|(c, n, answer)| Step::Answer(c, n, answer)),
        1 => client.prop_map(Step::Lose),
        3 => (service, 1..4_u16, any::<bool>())
            .prop_map(|(service, port, there)| Step::Persistent(service, port, there)),
        6 => (0..SCOPES.len(), prop::bool::weighted(0.2))
            .prop_map(|(which, lost)| Step::Watch(which, lost)),
        1 => Just(Step::Forget),
        6 => Just(Step::Poll),
        4 => (0u64..250).prop_map(Step::Pass),
        1 => (0u64..70_000).prop_map(Step::Pass),
        1 => (0u64..5_000).prop_map(Step::SetWallBack),
    ]
}

/// A list as a reader gets it: its stamp, its hosts, and whether they are protected.
type ReadList = (Millis, String, bool);

#[derive(Default)]
struct Subscriber {
    /// What it applied, by service and filter, as the cache of an SDK: it outlives connections.
    held: BTreeMap<(u8, usize), ReadList>,
    /// Its subscriptions, each with the timestamp of the last list that was sent for it.
    wants: BTreeMap<u8, (usize, Millis)>,
    /// Pushes on their way or not answered yet, with the service and the filter.
    holds: Vec<(Push, u8, usize)>,
}

impl Subscriber {
    fn apply(&mut self, service: u8, filter: usize, shown: ReadList) {
        match self.held.get(&(service, filter)) {
            Some(held) if held.0 > shown.0 => {}
            Some(held) if held.0 == shown.0 => assert_eq!(*held, shown, "one stamp, one list"),
            _ => drop(self.held.insert((service, filter), shown)),
        }
    }

    /// Records a list that is sent to this subscriber. It must be newer than the previous one.
    fn sent(&mut self, service: u8, filter: usize, stamp: Millis) {
        if let Some((_, last)) = self.wants.insert(service, (filter, stamp)) {
            assert!(stamp > last, "{stamp} after {last}");
        }
    }
}

/// Which list of a service somebody reads.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct ListKey {
    service: u8,
    filter: usize,
    healthy_only: bool,
}

impl ListKey {
    /// The list that subscribers get. It includes the unhealthy instances.
    fn pushed(service: u8, filter: usize) -> Self {
        Self {
            service,
            filter,
            healthy_only: false,
        }
    }
}

/// How a subscriber answers a push.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    Ack,
    Nack,
}

/// What subscribers do with their pushes while time passes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subscribers {
    Acknowledge,
    StaySilent,
}

struct World {
    node: Node,
    machine: StandaloneMachine,
    now: Now,
    subscribers: BTreeMap<u8, Subscriber>,
    watchers: Vec<Watched>,
    /// The newest list anybody was shown, by service and selection.
    newest: BTreeMap<ListKey, ReadList>,
    /// The receiver of each push, by the number of the push.
    pushes: BTreeMap<PushNo, (u8, u8)>,
    /// All outputs so far.
    trace: String,
}

impl World {
    fn new() -> Self {
        let now = Now {
            tick: Tick(0),
            wall: 1_700_000_000_000,
        };
        let subscribers = (0..CLIENTS)
            .map(|client| (client, Subscriber::default()))
            .collect();
        let node = Node::new(
            SETTINGS,
            Membership::alone(NodeId(1), "n1:8848"),
            Now {
                tick: Tick(0),
                wall: 1_700_000_000_000,
            },
            0,
        );
        let mut world = Self {
            node,
            machine: StandaloneMachine::default(),
            now,
            subscribers,
            watchers: SCOPES
                .map(|(namespace, name)| Watched::new(scope(namespace, name)))
                .into(),
            newest: BTreeMap::new(),
            pushes: BTreeMap::new(),
            trace: String::new(),
        };
        world.handle(Input::CeilingStored(now.wall + 1_000_000_000));
        world
    }

    fn handle(&mut self, input: Input) -> Option<Reply> {
        let reply = self.node.handle(self.now, input);
        self.node.assert_invariants();
        self.trace += &format!("{reply:?}\n");
        reply.ok()
    }

    fn subscriber(&mut self, client: u8) -> &mut Subscriber {
        self.subscribers.get_mut(&client).expect("all are there")
    }

    /// Nobody may be shown a list that is older than one that somebody was shown.
    fn show(&mut self, which: ListKey, shown: &ReadList) {
        if let Some(newest) = self.newest.insert(which, shown.clone()) {
            assert!(
                shown.0 > newest.0 || *shown == newest,
                "{shown:?} after {newest:?}"
            );
        }
    }

    fn view(&mut self, which: ListKey, input: Input) -> Option<ReadList> {
        let reply = self.handle(input)?;
        let list = self.node.listed(self.now, reply);
        Some(self.shown(which, &list))
    }

    fn shown(&mut self, which: ListKey, list: &EncodedList) -> ReadList {
        let shown = (list.stamp, text(&list.hosts), list.protected);
        self.show(which, &shown);
        shown
    }

    fn query(&mut self, which: ListKey) -> ReadList {
        let selection = Selection {
            filter: ClusterFilter::parse(FILTERS[which.filter]),
            healthy_only: which.healthy_only,
            ..Selection::default()
        };
        let list = self
            .node
            .reader()
            .query(self.now, &key(which.service), selection, usize::MAX)
            .expect("never rejected");
        self.shown(which, &list)
    }

    fn poll(&mut self) {
        let mut outputs = Vec::new();
        self.node.poll_and_encode(self.now, &mut outputs);
        self.node.assert_invariants();
        for output in outputs {
            self.trace += &format!("{output:?}\n");
            match output {
                Output::Push(push) => self.pushed(push),
                Output::Probe(check) => {
                    let reason = "rejected".into();
                    let failed = ProbeResult::Failed {
                        certain: true,
                        reason,
                    };
                    let result = if check.probe.port == 3 {
                        failed
                    } else {
                        ProbeResult::Passed
                    };
                    self.handle(Input::Probed {
                        probe: check.id,
                        result,
                    });
                }
                Output::HealthChanged(health) => assert_eq!(health.address.port, 3),
                _ => panic!("small lists"),
            }
        }
    }

    fn pushed(&mut self, push: Push) {
        let client = (0..CLIENTS)
            .find(|client| id(*client) == push.client)
            .expect("one of ours");
        let service = (0..SERVICES)
            .find(|service| key(*service) == *push.listed().service)
            .expect("one of ours");
        let filter = FILTERS
            .iter()
            .position(|filter| *filter == push.listed().clusters)
            .expect("one of ours");
        self.show(ListKey::pushed(service, filter), &seen(&push));
        if let Some(before) = push.supersedes {
            assert_eq!(
                self.pushes.get(&before),
                Some(&(client, service)),
                "of the same subscription"
            );
        }
        assert_eq!(
            self.pushes.insert(push.number, (client, service)),
            None,
            "numbers are not used again"
        );
        let subscriber = self.subscriber(client);
        assert_eq!(
            subscriber.wants.get(&service).map(|wants| wants.0),
            Some(filter),
            "nobody is pushed what it does not want"
        );
        subscriber.sent(service, filter, push.listed().list.stamp);
        // A slow connection drops a push that a newer one has superseded.
        if client.is_multiple_of(2) {
            subscriber
                .holds
                .retain(|(held, ..)| Some(held.number) != push.supersedes);
        }
        subscriber.holds.push((push, service, filter));
    }

    fn answer(&mut self, client: u8, which: usize, answer: Answer) {
        let subscriber = self.subscriber(client);
        if subscriber.holds.is_empty() {
            return;
        }
        let (which, taken) = if client == NUMBERLESS {
            (0, true)
        } else {
            (which % subscriber.holds.len(), answer == Answer::Ack)
        };
        let (push, service, filter) = subscriber.holds.remove(which);
        if taken {
            subscriber.apply(service, filter, seen(&push));
        }
        let number = (client != NUMBERLESS).then_some(push.number);
        self.handle(Input::Acked {
            client: push.client,
            push: number,
            success: taken,
        });
    }

    /// Advances time, and polls at each deadline.
    fn pass(&mut self, millis: Millis, subscribers: Subscribers) {
        let end = self.now.tick + millis;
        let mut polls = 0;
        while let Some(due) = self.node.next_deadline().filter(|due| *due <= end) {
            polls += 1;
            assert!(polls < 10_000, "a node that never comes to rest");
            self.advance(self.now.tick.max(due));
            self.poll();
            for client in (0..CLIENTS).filter(|_| subscribers == Subscribers::Acknowledge) {
                while !self.subscriber(client).holds.is_empty() {
                    self.answer(client, 0, Answer::Ack);
                }
            }
        }
        self.advance(end);
    }

    fn persistent(&mut self, service: ServiceKey, port: u16, there: bool) {
        self.propose(Proposal::Instance(if there {
            PersistentOperation::Register {
                service,
                instance: Box::new(instance(port)),
            }
        } else {
            PersistentOperation::Deregister {
                service,
                ip: "10.0.0.1".into(),
                port,
            }
        }));
    }

    /// Commits the proposal at once, without Raft.
    fn propose(&mut self, proposal: Proposal) {
        let judged = self
            .node
            .handle(self.now, Input::Validate(Box::new(proposal.into())));
        if let Ok(Reply::Validated(Some(proposal))) = judged {
            let (_, changes) = self.machine.propose(*proposal);
            self.handle(Input::Committed(changes));
        }
    }

    /// Removes expired persistent data.
    fn forget(&mut self) {
        let Some(Reply::Expired(keys, _)) = self.handle(Input::FindExpired { after: None }) else {
            unreachable!("asked for what may be forgotten")
        };
        let changes = self.machine.forget(keys);
        self.handle(Input::Committed(changes));
    }

    fn advance(&mut self, to: Tick) {
        self.now.wall += to.since(self.now.tick);
        self.now.tick = to;
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Connect(client) => {
                drop(self.handle(Input::Connect(id(client), Attributes::default())));
            }
            Step::Disconnect(client) => {
                self.handle(Input::Disconnect(id(client), CloseReason::TransportEnded));
                let subscriber = self.subscriber(client);
                subscriber.wants.clear();
                subscriber.holds.clear();
            }
            Step::Register(client, service, ports) => {
                let content = Published::Batch(ports.into_iter().map(instance).collect());
                self.handle(Input::write(
                    id(client),
                    key(service),
                    WriteOperation::Register(content),
                ));
            }
            Step::Deregister(client, service) => {
                self.handle(Input::write(
                    id(client),
                    key(service),
                    WriteOperation::Deregister,
                ));
            }
            Step::Address(service, there) => {
                let (client, service) = (ClientId::address("10.0.0.2", 80), key(service));
                let content = Published::One(instance(80));
                self.handle(if there {
                    Input::write(client, service, WriteOperation::Register(content))
                } else {
                    Input::write(client, service, WriteOperation::Deregister)
                });
            }
            Step::Beat(service, full) => {
                let (client, service) = (ClientId::address("10.0.0.2", 80), key(service));
                let instance = full.then(|| Box::new(instance(80)));
                self.handle(Input::write(
                    client,
                    service,
                    WriteOperation::Beat(instance),
                ));
            }
            Step::Operate(service, which) => {
                self.propose(Proposal::Metadata(operation(key(service), which)));
            }
            Step::Subscribe(client, service, filter) => self.subscribe(client, service, filter),
            Step::Unsubscribe(client, service) => {
                let input = Input::Unsubscribe {
                    client: id(client),
                    service: key(service),
                    clusters: "".into(),
                };
                self.view(ListKey::pushed(service, 0), input);
                self.subscriber(client).wants.remove(&service);
            }
            Step::Query(service, filter, healthy_only) => {
                drop(self.query(ListKey {
                    service,
                    filter,
                    healthy_only,
                }));
            }
            Step::Answer(client, which, answer) => self.answer(client, which, answer),
            Step::Lose(client) if client != NUMBERLESS => drop(self.subscriber(client).holds.pop()),
            Step::Lose(_) => {}
            Step::Persistent(service, port, there) => self.persistent(key(service), port, there),
            Step::Forget => self.forget(),
            Step::Watch(which, lost) => {
                let views = self.node.reader().complete().expect("complete");
                if lost {
                    self.watchers[which].resume(views);
                }
                self.watchers[which].read(views);
            }
            Step::Poll => self.poll(),
            Step::Pass(millis) => self.pass(millis, Subscribers::StaySilent),
            Step::SetWallBack(millis) => self.now.wall -= millis,
        }
    }

    fn subscribe(&mut self, client: u8, service: u8, filter: usize) {
        let clusters = FILTERS[filter].into();
        let input = Input::Subscribe {
            client: id(client),
            service: key(service),
            clusters,
            app: "".into(),
            compression: Default::default(),
        };
        if let Some(shown) = self.view(ListKey::pushed(service, filter), input) {
            let subscriber = self.subscriber(client);
            subscriber.sent(service, filter, shown.0);
            subscriber.apply(service, filter, shown);
        }
    }

    /// From now on all subscribers answer. After the longest retry delay they must be up to date,
    /// with nothing due.
    fn come_to_rest(&mut self) {
        for client in 0..CLIENTS {
            while !self.subscriber(client).holds.is_empty() {
                self.answer(client, 0, Answer::Ack);
            }
        }
        self.pass(LONGEST, Subscribers::Acknowledge);
        assert_eq!(self.node.stats().pending_pushes, 0);
        for (watched, (_, name)) in self.watchers.iter_mut().zip(SCOPES) {
            let views = self.node.reader().complete().expect("complete");
            while watched.read(views) {}
            assert!(
                watched.state.is_some(),
                "a watcher knows the newest state in the end"
            );
            // A service that was removed remembers nothing when it is back.
            assert!(
                watched.resets == 0 || !name.contains('*'),
                "the history is long enough"
            );
        }
        for client in 0..CLIENTS {
            for (service, (filter, _)) in self.subscriber(client).wants.clone() {
                let (_, hosts, protected) = self.query(ListKey::pushed(service, filter));
                let held = self
                    .subscriber(client)
                    .held
                    .get(&(service, filter))
                    .expect("was answered");
                assert_eq!(
                    (&held.1, held.2),
                    (&hosts, protected),
                    "client {client} holds what a query shows"
                );
            }
        }
        let counts = self.node.stats().pushes;
        self.pass(
            SETTINGS.registry.empty_service_retention * 2,
            Subscribers::Acknowledge,
        );
        assert_eq!(
            self.node.stats().pushes,
            counts,
            "nothing is pushed without a change"
        );
        assert_eq!(self.node.push.next_due(), None, "and nothing waited for");
    }
}

fn scope(namespace: &str, name: &str) -> WatchScope {
    let [namespace, group, name] = [namespace, "DEFAULT_GROUP", name].map(NamePart::parse);
    WatchScope {
        namespace,
        group,
        name,
    }
}

fn id(client: u8) -> ClientId {
    format!("client-{client}").as_str().into()
}

fn key(service: u8) -> ServiceKey {
    ServiceKey::new("", "", &format!("s{service}")).expect("legal")
}

fn instance(port: u16) -> Instance {
    let cluster = if port % 2 == 1 { "c1" } else { "c2" };
    Instance {
        ip: "10.0.0.1".into(),
        port,
        cluster: cluster.into(),
        healthy: !port.is_multiple_of(3),
        ..Instance::default()
    }
}

fn text(hosts: &[u8]) -> String {
    String::from_utf8(hosts.to_vec()).expect("JSON is UTF-8")
}

fn seen(push: &Push) -> ReadList {
    (
        push.listed().list.stamp,
        text(&push.listed().list.hosts),
        push.listed().list.protected,
    )
}

fn run(steps: &[Step]) -> String {
    let mut world = World::new();
    for step in steps {
        world.step(step.clone());
    }
    world.come_to_rest();
    world.trace
}

proptest! {
    #[test]
    fn subscribers_end_with_what_a_query_shows_and_never_see_time_go_back(
        steps in prop::collection::vec(step(), 1..150),
    ) {
        run(&steps);
    }

    #[test]
    fn the_same_inputs_give_the_same_outputs(steps in prop::collection::vec(step(), 1..60)) {
        prop_assert_eq!(run(&steps), run(&steps));
    }
}
