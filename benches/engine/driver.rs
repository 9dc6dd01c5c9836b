//! Does for an engine what the runtime does, but with a simulated clock and without sockets.

use std::net::{Ipv4Addr, SocketAddr};

use roster_engine::{
    node::{Input, Membership, Node, NodeSettings, Output, Reply, WriteOperation},
    registry::Selection,
};
use roster_model::{
    Attributes, ClientId, Instance, Millis, NodeId, Now, Published, ServiceKey, Tick,
};
use roster_wire::{Compression, EncodedList};

pub const SETTINGS: NodeSettings = NodeSettings::DEFAULT;

/// The time of day at which each node starts.
const START: Now = Now {
    tick: Tick(0),
    wall: 1_800_000_000_000,
};

/// A node with its clock. All its clients use one service.
pub struct Driver {
    pub node: Node,
    address: &'static str,
    now: Now,
    service: ServiceKey,
    connections: u32,
    /// The weight of the last registration.
    weight: f64,
}

/// A client that is connected over gRPC.
pub struct Client {
    id: ClientId,
    ip: Ipv4Addr,
}

impl Driver {
    /// A node without peers.
    pub fn alone() -> Self {
        Self::new(NodeId(1), "10.0.0.1:8848", &[])
    }

    fn new(id: NodeId, address: &'static str, peers: &[&str]) -> Self {
        let membership = Membership {
            peers: peers.iter().map(|peer| (*peer).into()).collect(),
            ..Membership::alone(id, address)
        };
        let mut driver = Self {
            node: Node::new(SETTINGS, membership, START, 0),
            address,
            now: START,
            service: ServiceKey::new("public", "DEFAULT_GROUP", "orders").expect("legal names"),
            connections: 0,
            weight: 0.0,
        };

        // The hybrid clock stops at its ceiling, so put that out of reach.
        driver.handle(Input::CeilingStored(2 * START.wall));
        driver
    }

    /// Passes an input to the node, which must accept it.
    pub fn handle(&mut self, input: Input) -> Reply {
        self.node.handle(self.now, input).expect("a valid input")
    }

    /// Lets time pass, without polling.
    pub fn advance(&mut self, millis: Millis) {
        self.now.tick = self.now.tick + millis;
        self.now.wall += millis;
    }

    /// Polls until nothing is due. Encodes the lists, and acknowledges each push at once. Returns
    /// the messages for the other node, as its inputs.
    pub fn poll_until_idle(&mut self) -> Vec<Input> {
        let now = self.now;
        let mut outputs = Vec::new();
        let mut messages = Vec::new();

        while self.node.next_deadline().is_some_and(|due| due <= now.tick) {
            self.node.poll(now, &mut outputs);
            for output in outputs.drain(..) {
                match output {
                    Output::Encode(task) => {
                        self.handle(self.node.reader().encode(now.tick, task));
                    }
                    Output::Push(push) => {
                        self.handle(Input::Acked {
                            client: push.client,
                            push: Some(push.number),
                            success: true,
                        });
                    }
                    Output::Peer { message, .. } => messages.push(Input::Peer {
                        address: self.address.into(),
                        from: self.node.cluster().this,
                        message,
                    }),
                    _ => {}
                }
            }
        }
        messages
    }

    /// Connects a client with an IP address of its own.
    fn connect(&mut self) -> Client {
        self.connections += 1;
        let ip = Ipv4Addr::from(u32::from(Ipv4Addr::new(10, 1, 0, 0)) + self.connections);
        let node = self.node.cluster().this.node;
        let peer = SocketAddr::from((ip, 50_000));
        let id = ClientId::connection(node, self.connections, self.now.wall, peer);

        let attributes = Attributes::new("Nacos-Java-Client:v2.4.3", "shop");
        self.handle(Input::Connect(id.clone(), attributes));
        Client { id, ip }
    }

    /// Connects clients that register one instance each.
    pub fn add_providers(&mut self, count: usize) -> Vec<Client> {
        let mut providers = Vec::new();
        for _ in 0..count {
            let provider = self.connect();
            self.register(&provider);
            providers.push(provider);
        }
        providers
    }

    /// Connects clients that subscribe to the service.
    pub fn add_subscribers(&mut self, count: usize) {
        for _ in 0..count {
            let client = self.connect().id;
            self.handle(Input::Subscribe {
                client,
                service: self.service.clone(),
                clusters: "".into(),
                app: "".into(),
                compression: Compression::None,
            });
        }
    }

    /// The request with which a provider registers its instance. Each has a new weight, because
    /// the engine skips a registration that changes nothing.
    pub fn registration(&mut self, provider: &Client) -> Input {
        self.weight += 1.0;
        let instance = Instance {
            ip: provider.ip.to_string().into(),
            port: 8080,
            weight: self.weight,
            ..Instance::default()
        };

        let operation = WriteOperation::Register(Published::One(instance));
        Input::write(provider.id.clone(), self.service.clone(), operation)
    }

    /// Registers or changes the instance of a provider.
    pub fn register(&mut self, provider: &Client) {
        let registration = self.registration(provider);
        self.handle(registration);
    }

    /// Removes the instance of a provider. Panics if it has none.
    pub fn deregister(&mut self, provider: &Client) {
        let operation = WriteOperation::Deregister;
        let input = Input::write(provider.id.clone(), self.service.clone(), operation);

        let reply = self.handle(input);
        assert!(matches!(reply, Reply::Deregistered(true)), "{reply:?}");
    }

    /// The list of the service, as the answer to a query has it.
    pub fn query(&self) -> EncodedList {
        let reader = self.node.reader();
        reader
            .query(self.now, &self.service, Selection::default(), usize::MAX)
            .expect("the node serves")
    }
}

/// A cluster of two nodes. All clients connect to `owner`.
pub struct Pair {
    pub owner: Driver,
    pub replica: Driver,
}

impl Pair {
    /// Starts both nodes, and lets them load each other's data.
    pub fn start() -> Self {
        let (first, second) = ("10.0.0.1:8848", "10.0.0.2:8848");
        let mut owner = Driver::new(NodeId(1), first, &[second]);
        let mut replica = Driver::new(NodeId(2), second, &[first]);

        owner.handle(Input::Linked {
            address: second.into(),
            peer: replica.node.cluster().this,
        });
        replica.handle(Input::Linked {
            address: first.into(),
            peer: owner.node.cluster().this,
        });

        let mut pair = Self { owner, replica };
        for _ in 0..6 {
            pair.run_for(SETTINGS.member.heartbeat);
        }
        pair
    }

    /// Lets time pass, and then delivers messages until both nodes are idle.
    pub fn run_for(&mut self, millis: Millis) {
        self.owner.advance(millis);
        self.replica.advance(millis);

        loop {
            let from_owner = self.owner.poll_until_idle();
            let from_replica = self.replica.poll_until_idle();
            if from_owner.is_empty() && from_replica.is_empty() {
                return;
            }

            for message in from_owner {
                self.replica.handle(message);
            }
            for message in from_replica {
                self.owner.handle(message);
            }
        }
    }
}
