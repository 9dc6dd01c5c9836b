//! A test cluster whose messages arrive without delay.

use std::collections::{BTreeMap, BTreeSet};

use roster_model::{
    Attributes, ClientId, Instance, NodeId, ProbeResult, PublicationState, Published, ServiceKey,
    Suffrage,
};
use roster_wire::peer::{JournalTime, Message};

use super::{invariants::InvariantChecker, *};
use crate::{
    membership::Cluster,
    push::Push,
    timeline::{NodeEvents, Timeline},
};

pub(super) const SETTINGS: NodeSettings = NodeSettings::DEFAULT;

/// The node lease of the clients in these tests, which name no SDK.
pub(super) const LEASE: Millis = SETTINGS.leases.node.of(roster_model::Sdk::Other);
pub(super) const EPOCH: Millis = 1_700_000_000_000;

/// Time passes in steps of this length.
const STEP: Millis = 10;

/// The entries of a journal, by record number.
type Entries = BTreeMap<u32, PublicationState>;

/// Why a node cannot connect to another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConnectError {
    /// The machine answers, but no node listens there.
    Refused,
    TimedOut,
}

/// The nodes of the cluster, and the streams that each has opened.
pub(super) struct Nodes {
    pub(super) nodes: Vec<Option<Node>>,
    pub(super) links: Vec<Vec<bool>>,
    /// The id of each node.
    ids: Vec<NodeId>,
    /// The member list of each node, without the node itself.
    lists: Vec<Vec<usize>>,
    pub(super) tick: Tick,
    /// The number of messages sent so far.
    pub(super) said: usize,
    pub(super) settings: NodeSettings,
    /// The journal that each node reads at its next start, with the time at which it was saved.
    pub(super) kept: Vec<(JournalTime, Vec<PublicationState>)>,
    /// The journal file of each running node.
    files: Vec<Entries>,
    /// Which messages are lost.
    pub(super) lost: fn(&Message) -> bool,
    /// The pairs of nodes that cannot reach each other in either direction.
    cuts: BTreeSet<(usize, usize)>,
    /// The probes that nodes have started: the time, the node and the port.
    pub(super) probes: Vec<(Tick, usize, u16)>,
    /// The clients that nodes have asked to move, and when.
    pub(super) moves: Vec<(Tick, ClientId)>,
    /// If set, pushes are acknowledged at once, and this has the client of each.
    pub(super) pushed: Option<Vec<ClientId>>,
    /// The results of probes of these ports. Probes of all other ports succeed.
    pub(super) broken: BTreeMap<u16, ProbeResult>,
    /// Whether to skip the check of invariants after each step, which is too slow with very many
    /// clients.
    pub(super) unchecked: bool,
    checker: InvariantChecker,
}

pub(super) fn address(index: usize) -> CompactString {
    compact_str::format_compact!("n{index}:8848")
}

/// The input that makes these nodes the members.
pub(super) fn member_list(voters: &[usize], non_voters: &[usize]) -> Input {
    let voters = voters
        .iter()
        .map(|index| (address(*index), Suffrage::Voter));
    let non_voters = non_voters
        .iter()
        .map(|index| (address(*index), Suffrage::NonVoter));
    Input::Membership {
        members: voters.chain(non_voters).collect(),
    }
}

pub(super) fn key(name: &str) -> ServiceKey {
    ServiceKey::new("", "", name).expect("legal")
}

pub(super) fn one(port: u16) -> Published {
    Published::One(Instance {
        ip: "10.0.0.1".into(),
        port,
        ..Instance::default()
    })
}

/// The answer of a subscriber to a push, over UDP or on its stream.
fn acknowledgement(push: &Push) -> Input {
    match push.client.udp_address() {
        Some(address) => Input::AckedByUdp {
            from: address.ip(),
            push: push.number,
        },
        None => Input::Acked {
            client: push.client.clone(),
            push: Some(push.number),
            success: true,
        },
    }
}

impl Nodes {
    pub(super) fn start(count: usize) -> Self {
        Self::start_with(count, SETTINGS)
    }

    pub(super) fn start_with(count: usize, settings: NodeSettings) -> Self {
        let mut nodes = Self {
            nodes: (0..count).map(|_| None).collect(),
            links: vec![vec![false; count]; count],
            ids: (1..=count as u128).map(NodeId).collect(),
            lists: (0..count)
                .map(|index| (0..count).filter(|other| *other != index).collect())
                .collect(),
            tick: Tick(0),
            said: 0,
            settings,
            kept: vec![Default::default(); count],
            files: vec![Entries::new(); count],
            lost: |_| false,
            cuts: BTreeSet::new(),
            probes: Vec::new(),
            moves: Vec::new(),
            pushed: None,
            broken: BTreeMap::new(),
            unchecked: false,
            checker: InvariantChecker::default(),
        };
        (0..count).for_each(|index| nodes.run(index));
        nodes.pass(3_000);
        nodes
    }

    pub(super) fn now(&self) -> Now {
        Now {
            tick: self.tick,
            wall: EPOCH + self.tick.0,
        }
    }

    pub(super) fn run(&mut self, index: usize) {
        let peers = self.lists[index].iter().copied().map(address).collect();
        let membership = Membership {
            this: self.ids[index],
            address: address(index),
            peers,
            joins: false,
        };
        let mut node = Node::new(self.settings, membership, self.now(), 0);
        node.handle(self.now(), Input::CeilingStored(EPOCH * 2))
            .expect("not rejected");
        let (at, states) = std::mem::take(&mut self.kept[index]);
        node.handle(self.now(), Input::Restore { at, states })
            .expect("not rejected");
        self.nodes[index] = Some(node);
        self.files[index].clear();
    }

    pub(super) fn index_of(&self, node: NodeId) -> usize {
        self.ids
            .iter()
            .position(|id| *id == node)
            .expect("one of them")
    }

    /// Deletes the journal of a node and gives it a new id, as after the loss of its disk.
    pub(super) fn wipe_disk(&mut self, index: usize) {
        self.kept[index] = Default::default();
        self.ids[index].0 += 1_000;
    }

    /// Gives a node a new list of other members. Its streams to and from former members end.
    pub(super) fn set_peers(&mut self, index: usize, others: &[usize]) {
        self.lists[index] = others.to_vec();
        if self.nodes[index].is_none() {
            return;
        }
        self.handle(index, member_list(others, &[]));
        for gone in (0..self.nodes.len()).filter(|other| !others.contains(other)) {
            self.links[index][gone] = false;
            if std::mem::take(&mut self.links[gone][index]) {
                self.handle(
                    gone,
                    Input::Unlinked {
                        address: address(index),
                        vacant: false,
                    },
                );
            }
        }
    }

    /// Makes these nodes the members of the cluster, and tells all other nodes that they are alone.
    pub(super) fn set_members(&mut self, members: &[usize]) {
        for index in 0..self.nodes.len() {
            let others: Vec<usize> = members
                .iter()
                .copied()
                .filter(|other| *other != index)
                .collect();
            self.set_peers(
                index,
                if members.contains(&index) {
                    &others
                } else {
                    &[]
                },
            );
        }
    }

    /// Cuts the network between two nodes, so that their attempts to connect fail.
    pub(super) fn cut(&mut self, one: usize, other: usize) {
        self.cuts.extend([(one, other), (other, one)]);
        for (from, to) in [(one, other), (other, one)] {
            self.links[from][to] = false;
            self.miss(from, to, ConnectError::TimedOut);
        }
    }

    pub(super) fn mend(&mut self) {
        self.cuts.clear();
    }

    /// Reports to a node that its attempt to connect to another one has failed.
    pub(super) fn miss(&mut self, from: usize, to: usize, error: ConnectError) {
        if self.nodes[from].is_some() {
            let (address, vacant) = (address(to), error == ConnectError::Refused);
            self.handle(from, Input::Unlinked { address, vacant });
        }
    }

    pub(super) fn cluster(&self, index: usize) -> &Cluster {
        self.nodes[index].as_ref().expect("runs").cluster()
    }

    pub(super) fn kill(&mut self, index: usize) {
        self.nodes[index] = None;
        for other in 0..self.nodes.len() {
            self.links[index][other] = false;
            if std::mem::take(&mut self.links[other][index]) {
                self.handle(
                    other,
                    Input::Unlinked {
                        address: address(index),
                        vacant: true,
                    },
                );
            }
        }
    }

    pub(super) fn handle(&mut self, index: usize, input: Input) -> Reply {
        let now = self.now();
        let node = self.nodes[index].as_mut().expect("runs");
        let reply = node.handle(now, input).expect("not rejected");
        if !self.unchecked {
            self.checker.after_step(node);
        }
        reply
    }

    pub(super) fn connect(&mut self) {
        let incarnations: Vec<_> = self
            .nodes
            .iter()
            .map(|node| node.as_ref().map(|node| node.cluster().this))
            .collect();
        for from in 0..incarnations.len() {
            for (to, incarnation) in incarnations.iter().enumerate() {
                let Some(peer) = *incarnation else { continue };
                let known = self.lists[from].contains(&to) && self.lists[to].contains(&from);
                let known = known && !self.cuts.contains(&(from, to));
                if known
                    && incarnations[from].is_some()
                    && !std::mem::replace(&mut self.links[from][to], true)
                {
                    self.handle(
                        from,
                        Input::Linked {
                            address: address(to),
                            peer,
                        },
                    );
                }
            }
        }
    }

    /// Advances time by `millis`. Messages are delivered at once.
    pub(super) fn pass(&mut self, millis: Millis) {
        let end = self.tick + millis;
        while self.tick < end {
            self.connect();
            for index in 0..self.nodes.len() {
                let mut polls = 0;
                while self.poll(index) {
                    polls += 1;
                    assert!(polls < 10_000, "a node that never comes to rest");
                }
            }

            // Skip the steps in which nothing is due.
            let deadlines = self.nodes.iter().flatten().filter_map(Node::next_deadline);
            let idle = deadlines.fold(end, Tick::min).since(self.tick);
            self.tick = self.tick + idle.next_multiple_of(STEP).max(STEP);
        }
    }

    /// Polls a node once, if something is due there.
    fn poll(&mut self, index: usize) -> bool {
        let now = self.now();
        let Some(node) = self.nodes[index].as_mut() else {
            return false;
        };
        if node.next_deadline().is_none_or(|due| due > now.tick) {
            return false;
        }
        let (mut out, from) = (Vec::new(), node.cluster().this);
        node.poll_and_encode(now, &mut out);
        if !self.unchecked {
            self.checker.after_step(node);
        }
        for output in out {
            if let Output::Probe(probe) = &output {
                self.probes.push((now.tick, index, probe.probe.port));
                let result = self
                    .broken
                    .get(&probe.probe.port)
                    .cloned()
                    .unwrap_or(ProbeResult::Passed);
                self.handle(
                    index,
                    Input::Probed {
                        probe: probe.id,
                        result,
                    },
                );
            }
            if let Output::Move(client) = &output {
                self.moves.push((now.tick, client.clone()));
            }
            if let Output::Push(push) = &output
                && let Some(pushed) = &mut self.pushed
            {
                pushed.push(push.client.clone());
                self.handle(index, acknowledgement(push));
            }
            let Output::Peer { to, message } = output else {
                continue;
            };
            let to = self.index_of(to);
            self.said += 1;
            if self.nodes[to].is_some()
                && !(self.lost)(&message)
                && !self.cuts.contains(&(index, to))
            {
                self.handle(
                    to,
                    Input::Peer {
                        address: address(index),
                        from,
                        message,
                    },
                );
            }
        }
        true
    }

    pub(super) fn publish(&mut self, index: usize, client: &str, service: &str, port: u16) {
        self.handle(index, Input::Connect(client.into(), Attributes::default()));
        self.handle(
            index,
            Input::write(
                client.into(),
                key(service),
                WriteOperation::Register(one(port)),
            ),
        );
    }

    pub(super) fn count(&mut self, index: usize, service: &str) -> usize {
        let now = self.now();
        self.nodes[index]
            .as_ref()
            .expect("runs")
            .seen(now, &key(service))
            .count
    }

    /// The states of the publications that a node owns.
    pub(super) fn owned(&mut self, index: usize) -> Vec<PublicationState> {
        let this = self.cluster(index).this.node;
        let mut states = self.journal_states(index);
        states.retain(|state| state.owner.node == this);
        states
    }

    fn journal_states(&mut self, index: usize) -> Vec<PublicationState> {
        let changed = std::mem::take(&mut self.files[index]);
        let changed = self.write(index, Input::ReadJournal { all: false }, changed);
        let all = self.write(index, Input::ReadJournal { all: true }, BTreeMap::new());
        assert_eq!(changed, all, "changes come to the same as all there is");
        self.files[index] = all.clone();
        all.into_values().collect()
    }

    /// Applies the journal batches of a node to `file`, and returns the result.
    fn write(&mut self, index: usize, mut read: Input, mut file: Entries) -> Entries {
        loop {
            let Reply::JournalBatch(some) = self.handle(index, read) else {
                panic!("entries")
            };
            for (number, state) in some.entries {
                file.remove(&number);
                file.extend(state.map(|state| (number, state)));
            }
            if !some.more {
                return file;
            }
            read = Input::ReadJournal { all: false };
        }
    }

    pub(super) fn save_journal(&mut self, index: usize) {
        self.kept[index] = (
            JournalTime {
                hybrid: self.now().wall,
                leases: self.tick.0,
                steady: self.nodes[index]
                    .as_ref()
                    .expect("runs")
                    .steady_time(self.tick),
            },
            self.journal_states(index),
        );
    }

    /// The timeline of the events since the last call.
    pub(super) fn story(&mut self) -> Timeline {
        let witness = |node: &mut Node| {
            let (mut entries, mut events) = (Vec::new(), Vec::new());
            node.take_trace(&mut entries);
            entries
                .into_iter()
                .for_each(|entry| entry.describe(|event| events.push(event)));
            NodeEvents {
                node: node.cluster().this.node,
                address: node.cluster().address.clone(),
                events,
            }
        };
        Timeline::new(self.nodes.iter_mut().flatten().map(witness).collect(), [])
    }

    pub(super) fn stats(&self, index: usize) -> Stats {
        self.nodes[index].as_ref().expect("runs").stats()
    }

    /// A sum over all nodes that run.
    pub(super) fn sum(&self, of: fn(&DistroCounts) -> u64) -> u64 {
        self.nodes
            .iter()
            .flatten()
            .map(|node| of(&node.stats().distro))
            .sum()
    }

    /// Registers an instance with heartbeats for each port, at the node that is responsible for its
    /// client.
    pub(super) fn register_beating(&mut self, ports: std::ops::Range<u16>) {
        for port in ports {
            let client = ClientId::address("10.0.0.1", port);
            let node = self
                .nodes
                .iter()
                .flatten()
                .next()
                .expect("runs")
                .cluster()
                .responsible(&client);
            let Published::One(instance) = one(port) else {
                panic!("one")
            };
            self.handle(
                self.index_of(node),
                Input::write(
                    client,
                    key("s"),
                    WriteOperation::RegisterBeating(Box::new(instance)),
                ),
            );
        }
    }

    pub(super) fn counts(&mut self, service: &str) -> Vec<usize> {
        let running: Vec<usize> = (0..self.nodes.len())
            .filter(|index| self.nodes[*index].is_some())
            .collect();
        running
            .into_iter()
            .map(|index| self.count(index, service))
            .collect()
    }
}
