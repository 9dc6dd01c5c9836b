//! How much work one hold of the node's lock is: with 100,000 instances, whatever happens to them.
//!
//! Steps are counted, not time, so the result is the same on every machine (`task::steps`).

use roster_model::{
    Attributes, ClientId, CloseReason, CommittedChange, CommittedValue, HybridTime, Instance,
    NamePattern, ProbeResult, Publication, PublicationId, PublicationState, Published, Requester,
    ServiceKey, limits,
};
use roster_wire::peer::{BucketContents, Heartbeat, JournalTime, MemberState, Message, Phase};

use super::*;
use crate::{
    acl::Visibility,
    distro::JournalBatch,
    node::tests::nodes::{EPOCH, SETTINGS, address},
    task::steps,
};

const INSTANCES: usize = 100_000;
const SERVICES: usize = 2_000;
/// A quarter of the instances are published one by one, the others in batches of this many.
const BATCH: usize = 100;
/// Persistent instances, which are checked.
const PERSISTENT: usize = 20_000;
/// The most steps that one hold may take. The largest is a message with 512 states of new clients.
/// Each takes about 50 steps, including the lookups of its client and its service. A hold that
/// scans all instances would take 100,000.
const MOST: u64 = 30_000;

/// A node with two other members, whose holds are counted.
struct Counted {
    node: Node,
    now: Now,
    /// The members that send heartbeats.
    alive: Vec<u128>,
    /// The phases of the test, each with the most steps that one hold of the lock took.
    most: Vec<(&'static str, u64)>,
}

fn incarnation(node: u128) -> Incarnation {
    Incarnation {
        node: NodeId(node),
        since: 1,
    }
}

fn service(number: usize) -> ServiceKey {
    ServiceKey::new("", "", &format!("s{}", number % SERVICES)).expect("legal")
}

fn instance(number: usize) -> Box<Instance> {
    let ip =
        compact_str::format_compact!("10.{}.{}.{}", number >> 16, number >> 8 & 255, number & 255);
    Box::new(Instance {
        ip,
        port: 80,
        ..Instance::default()
    })
}

fn by_address(number: usize) -> ClientId {
    ClientId::address(&instance(number).ip, 80)
}

fn by_connection(number: usize) -> ClientId {
    ClientId::from(format!("1_{}_80", instance(number).ip).as_str())
}

impl Counted {
    fn new(settings: NodeSettings, wall: Millis) -> Self {
        let now = Now {
            tick: Tick(1_000),
            wall,
        };
        let peers = vec![address(2), address(3)];
        let membership = Membership {
            this: NodeId(1),
            address: address(1),
            peers,
            joins: false,
        };
        let node = Node::new(settings, membership, now, 0);
        let mut counted = Self {
            node,
            now,
            alive: vec![2, 3],
            most: vec![("start", 0)],
        };
        counted.handle(Input::CeilingStored(EPOCH * 2));
        counted
    }

    fn link(&mut self) {
        for node in self.alive.clone() {
            self.handle(Input::Linked {
                address: address(node as usize),
                peer: incarnation(node),
            });
        }
    }

    /// Begins the next phase of the test.
    fn begin(&mut self, what: &'static str) {
        self.most.push((what, 0));
    }

    fn count(&mut self) {
        let (_, most) = self.most.last_mut().expect("something happens");
        *most = steps::take().max(*most);
    }

    fn handle(&mut self, input: Input) -> Reply {
        steps::take();
        let reply = self.node.handle(self.now, input).expect("not rejected");
        self.count();
        reply
    }

    fn hear(&mut self, node: u128, message: Message) {
        self.handle(Input::Peer {
            address: address(node as usize),
            from: incarnation(node),
            message,
        });
    }

    /// Polls until nothing is due. Living members acknowledge the messages that they get.
    fn poll(&mut self) {
        while self
            .node
            .next_deadline()
            .is_some_and(|due| due <= self.now.tick)
        {
            let mut out = Vec::new();
            steps::take();
            self.node.poll(self.now, &mut out);
            self.count();
            for output in out {
                match output {
                    Output::Peer {
                        to,
                        message: Message::Sync { number, .. },
                    } if self.alive.contains(&to.0) => {
                        self.hear(to.0, Message::SyncTaken { number });
                    }
                    Output::Encode(task) => {
                        drop(self.handle(self.node.reader.encode(self.now.tick, task)));
                    }
                    // All probes fail.
                    Output::Probe(check) => {
                        let result = ProbeResult::Failed {
                            certain: true,
                            reason: "connect: refused".into(),
                        };
                        self.handle(Input::Probed {
                            probe: check.id,
                            result,
                        });
                    }
                    _ => {}
                }
            }
        }
    }

    fn pass(&mut self, millis: Millis) {
        for _ in 0..millis / 500 {
            self.now = Now {
                tick: self.now.tick + 500,
                wall: self.now.wall + 500,
            };
            for node in self.alive.clone() {
                let (missed, lacks) = (Vec::new(), Vec::new());
                let (time, phase, receiver_state) =
                    (self.now.wall, Phase::Serving, MemberState::Up);
                self.hear(
                    node,
                    Message::Heartbeat(Heartbeat {
                        time,
                        steady: SteadyTime(0),
                        wall: time,
                        phase,
                        missed,
                        receiver_state,
                        lacks,
                        known: Vec::new(),
                        status_digest: 0,
                        stale_for: 0,
                        peer_count: 0,
                        registration_wait: 0,
                        health: None,
                    }),
                );
            }
            self.poll();
        }
    }

    fn copy(&mut self, owner: u128, clients: impl Iterator<Item = (ClientId, usize)>) {
        self.copy_to(
            owner,
            clients.map(|(client, number)| (client, service(number), number)),
        );
    }

    fn copy_to(
        &mut self,
        owner: u128,
        publications: impl Iterator<Item = (ClientId, ServiceKey, usize)>,
    ) {
        let time = HybridTime::at(self.now.wall);
        let state = |(client, service, number): (ClientId, ServiceKey, usize)| {
            let (beating, content) = (client.is_address(), Published::One(*instance(number)));
            Arc::new(PublicationState {
                id: PublicationId {
                    client,
                    service: Arc::new(service),
                },
                version: Version {
                    time: SteadyTime(time.0),
                    heard: time,
                    node: NodeId(owner),
                },
                owner: incarnation(owner),
                lease: None,
                attributes: Attributes::default(),
                publication: Some(Publication {
                    published: time,
                    rank: SteadyTime(0),
                    beating,
                    suspected_at: None,
                    content,
                }),
                ended: None,
                successor: None,
            })
        };
        let states = publications.map(state).collect();
        self.hear(owner, Message::Sync { number: 1, states });
    }

    /// Registers a quarter of the single instances by beats and one by connections here; the others
    /// come from members.
    fn fill(&mut self) {
        let quarter = INSTANCES / 16;
        for number in 0..quarter {
            let (client, instance) = (by_address(number), instance(number));
            self.handle(Input::write(
                client,
                service(number),
                WriteOperation::RegisterBeating(instance),
            ));
            self.publish(
                quarter + number,
                Published::One(*self::instance(quarter + number)),
            );
        }
        for first in (0..quarter).step_by(limits::SYNC_STATES) {
            let numbers = first..quarter.min(first + limits::SYNC_STATES);
            self.copy(
                2,
                numbers.clone().map(|n| (by_connection(2 * quarter + n), n)),
            );
            self.copy(3, numbers.map(|n| (by_address(3 * quarter + n), n)));
        }
        for first in (INSTANCES / 4..INSTANCES).step_by(BATCH) {
            self.publish(
                first,
                Published::Batch(
                    (first..first + BATCH)
                        .map(|number| *instance(number))
                        .collect(),
                ),
            );
        }
        self.poll();
        assert_eq!(self.node.stats().size.instances, INSTANCES);
    }

    /// Persistent instances come, and all of them turn out to be unhealthy.
    fn fill_with_persistent(&mut self) {
        let put = |number: usize| {
            let service =
                ServiceKey::new("", "kept", &format!("k{}", number % 100)).expect("legal");
            CommittedChange::Put(CommittedValue::Instance {
                service,
                instance: instance(number),
            })
        };
        for first in (0..PERSISTENT).step_by(limits::COMMITTED_AT_ONCE) {
            let some = first..PERSISTENT.min(first + limits::COMMITTED_AT_ONCE);
            self.handle(Input::Committed(some.map(put).collect()));
        }
        self.pass(20_000);
        let checks = self.node.stats().probes;
        assert_eq!(checks.instances, PERSISTENT);
        assert!(checks.unhealthy as usize > PERSISTENT / 4, "{checks:?}");
    }

    fn publish(&mut self, number: usize, content: Published) {
        let client = by_connection(number);
        self.handle(Input::Connect(client.clone(), Attributes::default()));
        self.handle(Input::write(
            client,
            service(number),
            WriteOperation::Register(content),
        ));
    }

    /// Reads all lists for operators, and the journal.
    fn list(&mut self) -> Vec<PublicationState> {
        let (mut all, mut kept) = (true, Vec::new());
        while let Reply::JournalBatch(some @ JournalBatch { more: true, .. }) =
            self.handle(Input::ReadJournal { all })
        {
            kept.extend(some.entries.into_iter().filter_map(|(_, state)| state));
            all = false;
        }
        kept
    }

    fn subscribe_many(&mut self) {
        for number in 0..5_000 {
            let client = ClientId::from(format!("reader-{number}").as_str());
            self.handle(Input::Connect(client.clone(), Attributes::default()));
            self.handle(Input::Subscribe {
                client,
                service: service(1),
                clusters: "".into(),
                app: "".into(),
                compression: Default::default(),
            });
        }
        self.poll();
        self.publish(INSTANCES + 1, Published::One(*instance(1)));
        // Nobody answers.
        self.pass(10_000);
    }

    /// Very many instances are deregistered over HTTP at once, and another one later.
    fn deregister_many(&mut self) {
        let again = |node: &mut Self, number| {
            let (client, service) = (
                by_address(number),
                ServiceKey::new("", "", "left").expect("legal"),
            );
            let what = WriteOperation::RegisterBeating(instance(number));
            node.handle(Input::write(client.clone(), service.clone(), what));
            let by = Requester {
                address: [10, 0, 0, 1].into(),
                user: None,
            };
            node.handle(Input::deregister(client, service, by));
        };
        (0..MOST as usize + 1).for_each(|number| again(self, number));
        self.now.tick = self.now.tick + 1_000;
        again(self, 0);
    }

    /// One client registers for very many services, and disconnects.
    fn come_and_go(&mut self) {
        let client = ClientId::from("many");
        self.handle(Input::Connect(client.clone(), Attributes::default()));
        for number in 0..5_000 {
            let service = ServiceKey::new("", "many", &format!("m{number}")).expect("legal");
            let client = client.clone();
            self.handle(Input::write(
                client,
                service,
                WriteOperation::Register(Published::One(*instance(number))),
            ));
        }
        self.poll();
        self.handle(Input::Disconnect(client, CloseReason::TransportEnded));
        self.poll();
    }

    /// Clients watch all names. Then a service appears, and all of them hear of it.
    fn fuzzy_watch(&mut self) {
        let pattern = Arc::new(NamePattern::new(
            roster_model::ResourceKind::Services,
            "public>>*>>*",
        ));
        for number in 0..5_000 {
            let client = ClientId::from(format!("names{number}").as_str());
            self.handle(Input::Connect(client.clone(), Attributes::default()));
            let (pattern, visibility, initial) = (pattern.clone(), Visibility::Everything, false);
            self.handle(Input::FuzzyWatch {
                client,
                pattern,
                visibility,
                initial,
            });
        }
        let what = WriteOperation::Register(Published::One(*instance(0)));
        let service = ServiceKey::new("", "", "new").expect("legal");
        self.handle(Input::write(ClientId::from("names0"), service, what));
        self.poll();
    }

    fn forget_names(&mut self) {
        for number in 0..5_000 {
            self.handle(Input::Disconnect(
                ClientId::from(format!("names{number}").as_str()),
                CloseReason::TransportEnded,
            ));
        }
        self.poll();
    }

    /// One client of another member publishes for very many services.
    fn hear_of_many(&mut self) {
        let many = |number| ServiceKey::new("", "far", &format!("f{number}")).expect("legal");
        for first in (0..20_000).step_by(limits::SYNC_STATES) {
            let numbers = first..first + limits::SYNC_STATES;
            self.copy_to(
                3,
                numbers.map(|number| (ClientId::from("far"), many(number), number)),
            );
        }
        self.poll();
    }

    /// A member reports that all buckets differ, and that it has no publications itself.
    fn compare(&mut self) {
        let number = (1..100).rev();
        for number in number {
            self.hear(
                2,
                Message::Compared {
                    number,
                    differ: (0..=255).collect(),
                },
            );
        }
        self.poll();
        let buckets = (0..=255)
            .map(|bucket| BucketContents {
                bucket,
                states: Vec::new(),
            })
            .collect();
        self.hear(
            2,
            Message::Contents {
                at: HybridTime(u64::MAX),
                buckets,
            },
        );
        self.poll();
    }
}

/// Clients register, subscribe, watch and leave in large numbers.
fn busy_clients(node: &mut Counted) {
    node.begin("20,000 instances are deregistered over HTTP");
    node.deregister_many();

    node.begin("a service with 5,000 subscribers changes");
    node.subscribe_many();

    node.begin("a service appears that 5,000 clients watch");
    node.fuzzy_watch();

    node.begin("a client with 5,000 services goes");
    node.come_and_go();

    node.begin("a client of a member publishes for 20,000 services");
    node.hear_of_many();
    node.forget_names();
}

/// The faults that make a node compare, send or expire all of its publications.
fn failing_members(node: &mut Counted) {
    node.begin("a member finds everything different");
    node.compare();

    node.begin("the node stands still for ten minutes");
    node.now.tick = node.now.tick + 600_000;
    node.poll();

    node.begin("a member starts anew, and knows nothing");
    let peer = Incarnation {
        since: 2,
        ..incarnation(2)
    };
    node.handle(Input::Linked {
        address: address(2),
        peer,
    });
    node.pass(1_000);

    node.begin("all who beat are silent, and a member dies");
    node.alive = vec![3];
    node.pass(40_000);

    node.begin("other members");
    node.handle(nodes::member_list(&[3, 4], &[]));
    node.pass(1_000);
}

/// Starts a node from a journal, while the other members are dead.
fn restored(journal: &[PublicationState], wall: Millis) -> Counted {
    let mut node = Counted::new(SETTINGS, wall);
    node.begin("a node starts with what it kept");

    for batch in journal.chunks(limits::JOURNAL_BATCH) {
        let at = JournalTime {
            hybrid: EPOCH,
            ..JournalTime::default()
        };
        node.handle(Input::Restore {
            at,
            states: batch.to_vec(),
        });
    }

    for member in [2, 3] {
        node.handle(Input::Unlinked {
            address: address(member),
            vacant: true,
        });
    }
    node.alive.clear();
    node.pass(2_000);
    node
}

/// All phases share one node, because filling it takes long.
#[test]
#[ignore = "a minute; run by make verify-all"]
fn no_hold_of_the_lock_grows_with_the_registry() {
    let mut node = Counted::new(SETTINGS, EPOCH);
    node.link();
    node.pass(SETTINGS.startup_sync_timeout + 1_000);
    assert_eq!(node.node.cluster().phase, Phase::Serving);

    node.begin("100,000 instances come");
    node.fill();

    node.begin("nothing happens");
    node.pass(6_000);

    node.begin("20,000 persistent instances are checked");
    node.fill_with_persistent();

    node.begin("all is listed and kept");
    let journal = node.list();

    busy_clients(&mut node);
    failing_members(&mut node);

    let restarted = restored(&journal, node.now.wall);
    assert!(restarted.node.stats().size.instances > INSTANCES / 2);

    let phases = [node.most, restarted.most].concat();
    for (phase, steps) in &phases {
        eprintln!("{steps:>9} steps: {phase}");
    }
    assert!(
        phases.iter().all(|(_, steps)| *steps <= MOST),
        "one hold took too many steps"
    );
}
