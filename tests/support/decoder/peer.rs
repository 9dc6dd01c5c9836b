//! Checks for any bytes on the stream from another node. Either they are rejected, or they encode
//! to the same bytes again. No message may bring the state of the node into contradictions.

use std::{cell::RefCell, sync::Arc};

use prost::Message as _;
use roster_engine::{
    node::{Input, Membership, Node, NodeSettings, Output, WriteOperation},
    registry::Selection,
};
use roster_model::{
    Address, Attributes, ClientId, HealthStatus, HybridTime, Incarnation, Instance, InstanceHealth,
    NodeId, Now, Publication, PublicationId, PublicationState, Published, ServiceKey, SteadyTime,
    Tick, Version,
};
use roster_wire::{
    peer::{
        Bucket, BucketContents, DIGEST_BUCKETS, Digest, Heartbeat, MemberGossip, MemberState,
        Message, Phase, decode, encode,
    },
    proto::{peer as proto, peer::Frame},
};

const EPOCH: u64 = 1_700_000_000_000;
/// The node is replaced after this number of messages, because what they add would fill the memory.
const MESSAGES_PER_NODE: usize = 20_000;

/// The run of a node. The tested node is number 1.
fn incarnation(node: u128) -> Incarnation {
    Incarnation {
        node: NodeId(node),
        since: 1,
    }
}

fn address(node: u128) -> String {
    format!("n{node}:8848")
}

fn id(client: ClientId) -> PublicationId {
    PublicationId {
        client,
        service: Arc::new(ServiceKey::new("", "", "orders").expect("legal")),
    }
}

/// What a check found out about a persistent instance.
fn status() -> InstanceHealth {
    let address = Address {
        ip: "10.0.0.1".into(),
        port: 80,
        cluster: "DEFAULT".into(),
    };
    let (reason, since) = ("connect: refused".into(), HybridTime::at(EPOCH));
    let status = HealthStatus {
        healthy: false,
        reason,
        since,
        by: NodeId(2),
    };
    InstanceHealth {
        publication: id(ClientId::persistent("10.0.0.1", 80)),
        address,
        status,
    }
}

/// One message of each type, as nodes write them.
pub fn samples() -> Vec<Vec<u8>> {
    let own = ClientId::address("10.0.0.1", 80);
    let theirs = ClientId::from("1700000000000_10.0.0.2_80");
    let version = sample_version(NodeId(3));
    let removal = PublicationState {
        publication: None,
        ..sample_state(own.clone(), incarnation(2))
    };
    let states = vec![
        Arc::new(sample_state(own.clone(), incarnation(2))),
        Arc::new(sample_state(theirs.clone(), incarnation(3))),
        Arc::new(removal),
    ];

    let messages = [
        sample_heartbeat(Phase::Serving, MemberState::Up),
        sample_heartbeat(Phase::Leaving, MemberState::Suspect),
        Message::Sync { number: 1, states },
        Message::SyncTaken { number: 1 },
        Message::Digest(Digest {
            number: 1,
            buckets: vec![Bucket::default(); DIGEST_BUCKETS].into(),
        }),
        Message::Compared {
            number: 1,
            differ: (0..=255).collect(),
        },
        Message::Contents {
            at: HybridTime(u64::MAX),
            buckets: vec![BucketContents {
                bucket: 146,
                states: vec![(id(theirs.clone()), version, 7)],
            }],
        },
        Message::Want {
            wanted: vec![(id(own), None), (id(theirs), Some(version))],
        },
        Message::LeaveTaken,
        Message::HealthStatuses(vec![status()]),
    ];
    messages
        .iter()
        .map(|message| encode(message).encode_to_vec())
        .collect()
}

fn sample_version(node: NodeId) -> Version {
    Version {
        time: SteadyTime(HybridTime::at(EPOCH).0),
        heard: HybridTime::at(EPOCH),
        node,
    }
}

/// The state of a client that has registered one instance at `owner`.
fn sample_state(client: ClientId, owner: Incarnation) -> PublicationState {
    let instance = Instance {
        ip: "10.0.0.1".into(),
        port: 80,
        ..Instance::default()
    };
    let publication = Publication {
        published: HybridTime::at(EPOCH),
        rank: SteadyTime(0),
        beating: client.is_address(),
        suspected_at: None,
        content: Published::One(instance),
    };

    PublicationState {
        id: id(client),
        version: sample_version(owner.node),
        owner,
        lease: None,
        attributes: Attributes::default(),
        publication: Some(publication),
        ended: None,
        successor: None,
    }
}

fn sample_heartbeat(phase: Phase, receiver_state: MemberState) -> Message {
    let third_node = MemberGossip {
        address: "n3:1".into(),
        incarnation: Some(incarnation(3)),
        is_relayed: true,
    };
    Message::Heartbeat(Heartbeat {
        time: EPOCH,
        steady: SteadyTime(0),
        wall: EPOCH,
        phase,
        missed: vec![NodeId(3)],
        receiver_state,
        lacks: vec!["n3:1".into()],
        known: vec![third_node],
        status_digest: 7,
        stale_for: 9,
        peer_count: 0,
        registration_wait: 0,
        health: None,
    })
}

/// A message with publications that are valid one by one, but may contradict each other.
pub fn contradictions(choices: &[u8]) -> Vec<u8> {
    let mut choices = Choices(choices.iter());
    let states = (0..=choices.up_to(3)).map(|_| choices.state()).collect();
    let sync = proto::Sync { number: 1, states };
    let frame = Frame {
        message: Some(proto::frame::Message::Sync(sync)),
    };
    frame.encode_to_vec()
}

/// Builds odd parts of a message. Each byte makes one choice, and missing bytes count as 0.
struct Choices<'a>(std::slice::Iter<'a, u8>);

impl Choices<'_> {
    fn up_to(&mut self, most: u8) -> u8 {
        self.0.next().unwrap_or(&0) % (most + 1)
    }

    fn pick<T: Copy>(&mut self, options: &[T]) -> T {
        options[usize::from(self.up_to(options.len() as u8 - 1))]
    }

    fn time(&mut self) -> u64 {
        self.pick(&[
            0,
            1,
            EPOCH << 20,
            (EPOCH + 100_000) << 20,
            u64::MAX >> 1,
            u64::MAX,
        ])
    }

    fn instance(&mut self) -> proto::Instance {
        let label = self.pick(&[
            Some(("preserved.heart.beat.timeout", "0")),
            Some(("preserved.ip.delete.timeout", "18446744073709551615")),
            Some(("enableClientBeat", "true")),
            None,
        ]);
        let label = label.map(|(key, value)| proto::Label {
            key: key.into(),
            value: value.into(),
        });
        proto::Instance {
            ip: "10.0.0.1".into(),
            port: 80,
            metadata: label.into_iter().collect(),
            ..Default::default()
        }
    }

    fn publication(&mut self) -> proto::Publication {
        let instances = (0..self.up_to(2)).map(|_| self.instance()).collect();
        let batch = self.pick(&[false, true]);
        proto::Publication {
            published: self.time(),
            rank: self.time(),
            beating: self.pick(&[false, true]),
            suspected_at: self.pick(&[0, 0, 1, u32::MAX]),
            content: Some(proto::Content { batch, instances }),
        }
    }

    fn node(&mut self) -> proto::Node {
        proto::Node {
            high: 0,
            low: self.up_to(4).into(),
        }
    }

    fn state(&mut self) -> proto::PublicationState {
        const CLIENTS: [&str; 6] = [
            "10.0.0.1:80#true",
            "10.0.0.2:80#true",
            "1_10.0.0.1_80",
            "own",
            "10.0.0.1:80#false",
            "#",
        ];

        let service = proto::Service {
            namespace: "".into(),
            group: "".into(),
            name: self.pick(&["a", "orders"]).into(),
        };
        let publication = self.publication();

        // The owner must have written the version. Other messages are rejected, so they are rare
        // here.
        let writer = self.node();
        let owner = if self.up_to(7) == 0 {
            self.node()
        } else {
            writer
        };

        proto::PublicationState {
            id: Some(proto::PublicationId {
                client: self.pick(&CLIENTS).into(),
                service: Some(service),
            }),
            version: Some(proto::Version {
                time: self.time(),
                node: Some(writer),
                heard: self.time(),
            }),
            owner: Some(proto::Incarnation {
                node: Some(owner),
                since: self.up_to(2).into(),
            }),
            lease: self.pick(&[None, Some(0), Some(u64::MAX)]),
            publication: (self.up_to(3) > 0).then_some(publication),
            ..Default::default()
        }
    }
}

/// Gives `bytes` to a node, and returns whether they are a valid message. All calls of a thread
/// share one node, which also tests sequences of messages.
pub fn receive(bytes: &[u8]) -> bool {
    thread_local! {
        static NODE: RefCell<RenewedNode> = RefCell::default();
    }
    NODE.with_borrow_mut(|node| node.receive(bytes))
}

/// A node that receives any bytes from two other nodes.
struct RenewedNode {
    node: Node,
    now: Now,
    heard: usize,
}

impl Default for RenewedNode {
    fn default() -> Self {
        let now = Now {
            tick: Tick(1_000),
            wall: EPOCH,
        };
        let peers = vec![address(2).into(), address(3).into()];
        let membership = Membership {
            this: NodeId(1),
            address: address(1).into(),
            peers,
            joins: false,
        };
        let mut renewed = Self {
            node: Node::new(NodeSettings::DEFAULT, membership, now, 0),
            now,
            heard: 0,
        };
        renewed.handle(Input::CeilingStored(EPOCH * 2));
        for node in [2, 3] {
            renewed.handle(Input::Linked {
                address: address(node).into(),
                peer: incarnation(node),
            });
        }
        renewed.handle(Input::Connect("own".into(), Attributes::default()));
        let service = ServiceKey::new("", "", "orders").expect("legal");
        let content = Published::One(Default::default());
        // A node that is loading takes only forwarded writes.
        let steady = renewed.node.steady_time(now.tick);
        renewed.handle(Input::Forwarded {
            valid: steady..steady + 1_000,
            write: roster_engine::node::Write {
                client: "own".into(),
                service,
                what: WriteOperation::Register(content),
                by: None,
            },
        });
        renewed
    }
}

impl RenewedNode {
    /// Receives `bytes`, and returns whether they are a valid message. The first byte chooses the
    /// sender and how much time has passed. The rest is the frame. Sometimes both other nodes die,
    /// and this node keeps what they sent.
    fn receive(&mut self, bytes: &[u8]) -> bool {
        let Some((&[said], frame)) = bytes.split_first_chunk() else {
            return false;
        };
        let Some(message) = read(frame) else {
            return false;
        };
        self.heard += 1;
        if self.heard.is_multiple_of(MESSAGES_PER_NODE) {
            *self = Self::default();
        }
        self.pass(u64::from(said >> 1 & 31) * 10);
        let node = 2 + u128::from(said & 1);
        self.handle(Input::Peer {
            address: address(node).into(),
            from: incarnation(node),
            message,
        });
        self.poll();
        if said >> 6 == 3 {
            self.lose_other_nodes();
        }
        true
    }

    fn pass(&mut self, millis: u64) {
        self.now = Now {
            tick: self.now.tick + millis,
            wall: self.now.wall + millis,
        };
    }

    fn poll(&mut self) {
        let mut said = Vec::new();
        self.node.poll(self.now, &mut said);
        self.node.assert_invariants();
        for output in said {
            if let Output::Peer { message, .. } = output {
                assert_eq!(
                    read(&encode(&message).encode_to_vec()),
                    Some(message),
                    "a message that other nodes can decode"
                );
            }
        }
    }

    /// The other nodes are down for so long that this node takes over their clients or removes
    /// them. Then they return.
    fn lose_other_nodes(&mut self) {
        for node in [2, 3] {
            self.handle(Input::Unlinked {
                address: address(node).into(),
                vacant: true,
            });
        }
        let end = self.now.tick + 300_000;
        while let Some(due) = self.node.next_deadline().filter(|due| *due < end) {
            self.pass(due.since(self.now.tick));
            self.poll();
        }
        let service = ServiceKey::new("", "", "orders").expect("legal");
        for client in ["10.0.0.1:80#true", "10.0.0.2:80#true"] {
            self.handle(Input::write(
                client.into(),
                service.clone(),
                WriteOperation::Beat(None),
            ));
        }
        self.node
            .reader()
            .query(self.now, &service, Selection::default(), usize::MAX)
            .expect("nothing to reject");
        self.handle(Input::ReadJournal { all: false });
        for node in [2, 3] {
            self.handle(Input::Linked {
                address: address(node).into(),
                peer: incarnation(node),
            });
        }
    }

    fn handle(&mut self, input: Input) {
        self.node
            .handle(self.now, input)
            .expect("nothing to reject");
        self.node.assert_invariants();
    }
}

/// Decodes a message, and checks that it encodes to the same bytes again.
fn read(bytes: &[u8]) -> Option<Message> {
    let message = decode(Frame::decode(bytes).ok()?).ok()?;
    assert_eq!(decode(encode(&message)).as_ref(), Ok(&message));
    Some(message)
}
