//! A few nodes that hear each other at once, for tests.

use std::collections::{BTreeMap, BTreeSet};

use roster_model::{Attributes, ClientId, Instance, NodeId, ProbeResult, PublicationState, Published, ServiceKey};
use roster_wire::peer::{JournalTime, Message};

use super::*;
use crate::{
    membership::Cluster,
    timeline::{NodeEvents, Timeline},
};

pub(super) const SETTINGS: NodeSettings = NodeSettings::DEFAULT;

/// The node lease of the clients in these tests, which name no SDK.
pub(super) const LEASE: Millis = SETTINGS.leases.node.of(roster_model::Sdk::Other);
pub(super) const EPOCH: Millis = 1_700_000_000_000;

/// What is on disk, by number.
type Entries = BTreeMap<u32, PublicationState>;

/// Nodes that run, each with the streams it has opened.
pub(super) struct Nodes {
    pub(super) nodes: Vec<Option<Node>>,
    pub(super) links: Vec<Vec<bool>>,
    /// The nodes, by index.
    ids: Vec<NodeId>,
    /// The other members as each node was told.
    lists: Vec<Vec<usize>>,
    pub(super) tick: Tick,
    /// Messages so far.
    pub(super) said: usize,
    pub(super) settings: NodeSettings,
    /// What each node kept of its earlier life, and when.
    pub(super) kept: Vec<(JournalTime, Vec<PublicationState>)>,
    /// The file of entries of each node that runs.
    files: Vec<Entries>,
    /// Which messages are lost.
    pub(super) lost: fn(&Message) -> bool,
    /// Who does not reach whom, either way.
    cuts: BTreeSet<(usize, usize)>,
    /// The health checks that nodes gave out: when, which node, and the port.
    pub(super) probes: Vec<(Tick, usize, u16)>,
    /// What checks of these ports find. All others work.
    pub(super) broken: BTreeMap<u16, ProbeResult>,
    /// Whether nodes are not looked at after each step, for very many clients.
    pub(super) unchecked: bool,
}

pub(super) fn address(index: usize) -> CompactString {
    compact_str::format_compact!("n{index}:8848")
}

pub(super) fn key(name: &str) -> ServiceKey {
    ServiceKey::new("", "", name).expect("legal")
}

pub(super) fn one(port: u16) -> Published {
    Published::One(Instance { ip: "10.0.0.1".into(), port, ..Instance::default() })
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
            lists: (0..count).map(|index| (0..count).filter(|other| *other != index).collect()).collect(),
            tick: Tick(0),
            said: 0,
            settings,
            kept: vec![Default::default(); count],
            files: vec![Entries::new(); count],
            lost: |_| false,
            cuts: BTreeSet::new(),
            probes: Vec::new(),
            broken: BTreeMap::new(),
            unchecked: false,
        };
        (0..count).for_each(|index| nodes.run(index));
        nodes.pass(3_000);
        nodes
    }

    pub(super) fn now(&self) -> Now {
        Now { tick: self.tick, wall: EPOCH + self.tick.0 }
    }

    pub(super) fn run(&mut self, index: usize) {
        let peers = self.lists[index].iter().copied().map(address).collect();
        let membership = Membership { this: self.ids[index], address: address(index), peers, joins: false };
        let mut node = Node::new(self.settings, membership, self.now(), 0);
        node.handle(self.now(), Input::CeilingStored(EPOCH * 2)).expect("not refused");
        let (at, states) = std::mem::take(&mut self.kept[index]);
        node.handle(self.now(), Input::Restore { at, states }).expect("not refused");
        self.nodes[index] = Some(node);
        self.files[index].clear();
    }

    fn index_of(&self, node: NodeId) -> usize {
        self.ids.iter().position(|id| *id == node).expect("one of them")
    }

    /// Whatever the node with this index kept is gone, and which one it was.
    pub(super) fn empty(&mut self, index: usize) {
        self.kept[index] = Default::default();
        self.ids[index].0 += 1_000;
    }

    /// Tells a node that these are the other members; streams to and from those that are none any more end.
    pub(super) fn tell(&mut self, index: usize, others: &[usize]) {
        self.lists[index] = others.to_vec();
        let members: Vec<CompactString> = others.iter().copied().map(address).collect();
        if self.nodes[index].is_none() {
            return;
        }
        self.handle(index, Input::Membership { members });
        for gone in (0..self.nodes.len()).filter(|other| !others.contains(other)) {
            self.links[index][gone] = false;
            if std::mem::take(&mut self.links[gone][index]) {
                self.handle(gone, Input::Unlinked { address: address(index), vacant: false });
            }
        }
    }

    /// Tells all these nodes that they are the members, and all others that they are alone.
    pub(super) fn tell_all(&mut self, members: &[usize]) {
        for index in 0..self.nodes.len() {
            let others: Vec<usize> = members.iter().copied().filter(|other| *other != index).collect();
            self.tell(index, if members.contains(&index) { &others } else { &[] });
        }
    }

    /// From now on two nodes do not reach each other; what they try comes to nothing.
    pub(super) fn cut(&mut self, one: usize, other: usize) {
        self.cuts.extend([(one, other), (other, one)]);
        for (from, to) in [(one, other), (other, one)] {
            self.links[from][to] = false;
            self.miss(from, to, false);
        }
    }

    pub(super) fn mend(&mut self) {
        self.cuts.clear();
    }

    /// A node tries to reach another, and does not.
    pub(super) fn miss(&mut self, from: usize, to: usize, vacant: bool) {
        if self.nodes[from].is_some() {
            self.handle(from, Input::Unlinked { address: address(to), vacant });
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
                self.handle(other, Input::Unlinked { address: address(index), vacant: true });
            }
        }
    }

    pub(super) fn handle(&mut self, index: usize, input: Input) -> Reply {
        let now = self.now();
        let node = self.nodes[index].as_mut().expect("runs");
        let reply = node.handle(now, input).expect("not refused");
        if !self.unchecked {
            node.assert_invariants();
        }
        reply
    }

    pub(super) fn connect(&mut self) {
        let lives: Vec<_> = self.nodes.iter().map(|node| node.as_ref().map(|node| node.cluster().this)).collect();
        for from in 0..lives.len() {
            for (to, life) in lives.iter().enumerate() {
                let Some(peer) = *life else { continue };
                let known = self.lists[from].contains(&to) && self.lists[to].contains(&from);
                let known = known && !self.cuts.contains(&(from, to));
                if known && lives[from].is_some() && !std::mem::replace(&mut self.links[from][to], true) {
                    self.handle(from, Input::Linked { address: address(to), peer });
                }
            }
        }
    }

    /// Lets `millis` pass; whatever is said is heard at once.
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
            self.tick = self.tick + 10;
        }
    }

    /// Polls a node once, if something is due there.
    fn poll(&mut self, index: usize) -> bool {
        let now = self.now();
        let Some(node) = self.nodes[index].as_mut() else { return false };
        if node.next_deadline().is_none_or(|due| due > now.tick) {
            return false;
        }
        let (mut out, from) = (Vec::new(), node.cluster().this);
        node.poll_and_encode(now, &mut out);
        if !self.unchecked {
            node.assert_invariants();
        }
        for output in out {
            if let Output::Probe(probe) = &output {
                self.probes.push((now.tick, index, probe.probe.port));
                let result = self.broken.get(&probe.probe.port).cloned().unwrap_or(ProbeResult::Passed);
                self.handle(index, Input::Probed { probe: probe.id, result });
            }
            let Output::Peer { to, message } = output else { continue };
            let to = self.index_of(to);
            self.said += 1;
            if self.nodes[to].is_some() && !(self.lost)(&message) && !self.cuts.contains(&(index, to)) {
                self.handle(to, Input::Peer { address: address(index), from, message });
            }
        }
        true
    }

    pub(super) fn publish(&mut self, index: usize, client: &str, service: &str, port: u16) {
        self.handle(index, Input::Connect(client.into(), Attributes::default()));
        self.handle(index, Input::write(client.into(), key(service), WriteOperation::Register(one(port))));
    }

    pub(super) fn count(&mut self, index: usize, service: &str) -> usize {
        let now = self.now();
        self.nodes[index].as_ref().expect("runs").seen(now, &key(service)).count
    }

    /// What a node owns.
    pub(super) fn owned(&mut self, index: usize) -> Vec<PublicationState> {
        let this = self.cluster(index).this.node;
        let mut states = self.what_to_keep(index);
        states.retain(|state| state.owner.node == this);
        states
    }

    fn what_to_keep(&mut self, index: usize) -> Vec<PublicationState> {
        let changed = std::mem::take(&mut self.files[index]);
        let changed = self.write(index, false, changed);
        let all = self.write(index, true, BTreeMap::new());
        assert_eq!(changed, all, "changes come to the same as all there is");
        self.files[index] = all.clone();
        all.into_values().collect()
    }

    /// A file of entries with what the node with this index says.
    fn write(&mut self, index: usize, mut all: bool, mut file: Entries) -> Entries {
        loop {
            let Reply::JournalBatch(some) = self.handle(index, Input::ReadJournal { all }) else { panic!("entries") };
            for (number, state) in some.entries {
                file.remove(&number);
                file.extend(state.map(|state| (number, state)));
            }
            if !some.more {
                return file;
            }
            all = false;
        }
    }

    pub(super) fn keep(&mut self, index: usize) {
        self.kept[index] = (
            JournalTime {
                hybrid: self.now().wall,
                leases: self.tick.0,
                steady: self.nodes[index].as_ref().expect("runs").steady_time(self.tick),
            },
            self.what_to_keep(index),
        );
    }

    /// The story of what happened since the last call.
    pub(super) fn story(&mut self) -> Timeline {
        let witness = |node: &mut Node| {
            let (mut entries, mut events) = (Vec::new(), Vec::new());
            node.take_trace(&mut entries);
            entries.into_iter().for_each(|entry| entry.describe(|event| events.push(event)));
            NodeEvents { node: node.cluster().this.node, address: node.cluster().address.clone(), events }
        };
        Timeline::new(self.nodes.iter_mut().flatten().map(witness).collect(), [])
    }

    pub(super) fn stats(&self, index: usize) -> Stats {
        self.nodes[index].as_ref().expect("runs").stats()
    }

    /// A sum over all nodes that run.
    pub(super) fn sum(&self, of: fn(&DistroCounts) -> u64) -> u64 {
        self.nodes.iter().flatten().map(|node| of(&node.stats().distro)).sum()
    }

    /// Registers these ports by instances that beat, each at the node that is responsible for its client.
    pub(super) fn register_beating(&mut self, ports: std::ops::Range<u16>) {
        for port in ports {
            let client = ClientId::address("10.0.0.1", port);
            let node = self.nodes.iter().flatten().next().expect("runs").cluster().responsible(&client);
            let Published::One(instance) = one(port) else { panic!("one") };
            self.handle(
                self.index_of(node),
                Input::write(client, key("s"), WriteOperation::RegisterBeating(Box::new(instance))),
            );
        }
    }

    pub(super) fn counts(&mut self, service: &str) -> Vec<usize> {
        let running: Vec<usize> = (0..self.nodes.len()).filter(|index| self.nodes[*index].is_some()).collect();
        running.into_iter().map(|index| self.count(index, service)).collect()
    }
}
