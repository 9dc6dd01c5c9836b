//! A machine with a node: its disk, its clock, the process, and the tasks of the runtime.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use bytes::Bytes;
use compact_str::CompactString;
use roster_engine::{
    health::SuspicionDetector,
    node::{Input, Membership, Node, NodeError, NodeSettings, Output, Reader, Reply},
    registry::ServiceView,
    timeline::NodeEvents,
};
use roster_model::{
    ClientId, ClusterVersion, CommittedChange, CommittedValue, Event, EventKind, HybridTime,
    Instance, Millis, NodeId, Now, PublicationState, ServiceKey, Tick, WatchedName,
};
use roster_wire::peer::{JournalTime, Phase};

use crate::{
    databases,
    deliberate_bug::DeliberateBug,
    event::{AtHost, MILLI, Micros, Request, SECOND},
    plan::Plan,
    service,
};

/// The true time at the start of the simulation.
const EPOCH: Millis = 1_700_000_000_000;
/// The same value as in `runtime`.
const CEILING_AHEAD: Millis = 10_000;
pub const DUTY_PERIOD: Micros = 5 * SECOND;
/// If a node is polled this often in one millisecond without an output, the run fails.
const RESTLESS: u32 = 1_000;

#[derive(Debug)]
pub struct Host {
    pub address: CompactString,
    pub disk: Disk,
    /// The difference between its wall clock and the true time.
    pub skew: i64,
    /// When the monotonic clock of the process started.
    ticks_from: Millis,
    /// Counts the processes of this host. Events for an earlier incarnation are ignored.
    pub incarnation: u32,
    pub process: Option<Process>,
    /// The number of faults that pause it.
    pub paused: u32,
    /// When its last pause began.
    pub paused_at: Micros,
    /// The number of faults that keep it down.
    pub down: u32,
    /// The number of faults that keep it out of the cluster, and whether it knows that it is not a
    /// member.
    pub away: u32,
    pub dismissed: bool,
    /// The last list of other members that it received, if any.
    pub members: Option<Vec<usize>>,
    /// When it got that list.
    pub members_at: Micros,
    /// When it last got members after it had none.
    pub alone_until: Micros,
    /// Events that wait until it continues.
    pub inbox: Vec<AtHost>,
    /// What the flight recorder has on disk.
    pub recorded: Vec<Event>,
    /// What it had on the disks that were emptied.
    pub wiped: Vec<NodeEvents>,
    /// Grows with each change of its registry.
    pub changes: usize,
}

#[derive(Debug)]
pub struct Disk {
    pub node: NodeId,
    pub ceiling: Millis,
    /// The stored publications, by the numbers that the node assigned.
    pub entries: BTreeMap<u32, PublicationState>,
    /// When they were stored.
    pub kept_at: JournalTime,
}

#[derive(Debug)]
pub struct Process {
    pub node: Node,
    pub detector: SuspicionDetector,
    /// When the dispatcher runs next.
    pub alarm: Option<Micros>,
    ceiling: Millis,
    /// Whether this process has stored publications.
    keeps: bool,
    pub sessions: BTreeMap<u64, Session>,
    /// Forwarded requests without a response, by number.
    pub forwarded: BTreeMap<u64, (usize, Request, Tick)>,
    pub stopping: bool,
    pub draining: bool,
    /// Whether it serves before it has loaded. This is a deliberate bug.
    hasty: bool,
    restless: (u64, u32),
}

#[derive(Clone, Debug)]
pub struct Session {
    pub client: usize,
    pub id: ClientId,
    /// When its last message arrives. Later messages must not arrive earlier.
    pub last_arrival: Micros,
    /// When the host last heard the client.
    pub last_message: Tick,
    /// The last pushed list of each service.
    pub sent: BTreeMap<u8, (Millis, Bytes)>,
    /// When the host continued after a long pause, if the client has answered no probe since.
    pub unanswered: Option<Tick>,
    /// Writes that wait for that answer.
    pub waiting: Vec<Request>,
    /// The services that the client knows.
    pub names: BTreeSet<WatchedName>,
}

impl Host {
    pub fn all(plan: &Plan) -> Vec<Self> {
        plan.skews
            .iter()
            .enumerate()
            .map(|(number, skew)| Self::new(number, *skew))
            .collect()
    }

    fn new(number: usize, skew: i64) -> Self {
        Self {
            address: format!("10.0.0.{}:8848", number + 1).into(),
            disk: Disk::empty(number, 0),
            skew,
            ticks_from: 0,
            incarnation: 0,
            process: None,
            paused: 0,
            paused_at: 0,
            down: 0,
            away: 0,
            dismissed: false,
            members: None,
            members_at: 0,
            alone_until: 0,
            inbox: Vec::new(),
            recorded: Vec::new(),
            wiped: Vec::new(),
            changes: 0,
        }
    }

    pub fn witness(&self) -> NodeEvents {
        NodeEvents {
            node: self.disk.node,
            address: self.address.clone(),
            events: self.recorded.clone(),
        }
    }

    pub fn wipe(&mut self, number: usize) {
        self.wiped.push(self.witness());
        self.disk = Disk::empty(number, self.incarnation);
        self.recorded.clear();
    }

    pub fn now(&self, now: Micros) -> Now {
        let millis = now / MILLI;
        Now {
            tick: Tick(millis - self.ticks_from),
            wall: (EPOCH + millis).saturating_add_signed(self.skew),
        }
    }

    /// When the monotonic clock reaches `tick`.
    pub fn reaches(&self, tick: Tick) -> Micros {
        (tick.0 + self.ticks_from) * MILLI
    }

    /// Starts a process with the data on the disk.
    pub fn start(&mut self, now: Micros, peers: Vec<CompactString>, bug: Option<DeliberateBug>) {
        if bug == Some(DeliberateBug::ForgetsCeiling) {
            self.disk.ceiling = 0;
        }
        self.ticks_from = now / MILLI;

        let membership = Membership {
            this: self.disk.node,
            address: self.address.clone(),
            peers,
            joins: false,
        };
        let mut settings = NodeSettings {
            trace: true,
            ..NodeSettings::DEFAULT
        };
        if let Some(bug) = bug {
            bug.misconfigure(&mut settings);
        }
        let node = Node::new(settings, membership, self.now(now), self.disk.ceiling);
        let provider_suspect_timeout = match bug {
            Some(DeliberateBug::SuspectsEarly) => 3_000,
            Some(DeliberateBug::SuspectsLate) => 20_000,
            _ => SuspicionDetector::DEFAULT_TIMEOUT_MILLIS,
        };
        self.incarnation += 1;
        self.process = Some(Process {
            node,
            detector: SuspicionDetector::new(self.now(now).tick, provider_suspect_timeout),
            alarm: None,
            ceiling: self.disk.ceiling,
            keeps: false,
            sessions: BTreeMap::new(),
            forwarded: BTreeMap::new(),
            stopping: false,
            draining: false,
            hasty: bug == Some(DeliberateBug::AnswersWhileLoading),
            restless: (0, 0),
        });
        self.raise_ceiling(now, 0);

        let process = self.process.as_ref().expect("just started");
        let at = process.node.time(self.now(now));
        let kind = EventKind::Started;
        self.recorded.push(Event {
            at: HybridTime::at(at),
            ahead: 0,
            service: None,
            address: None,
            kind,
        });

        // Load what is on the disk: the persistent instances, and the journal.
        self.take(now, databases::registered());
        let version = CommittedValue::ClusterVersion(ClusterVersion::NEWEST);
        self.take(now, Input::Committed(vec![CommittedChange::Put(version)]));
        let input = Input::Restore {
            at: self.disk.kept_at,
            states: self.disk.entries.values().cloned().collect(),
        };
        if !self.disk.entries.is_empty() && !bug.is_some_and(|bug| bug.withholds(&input)) {
            self.take(now, input);
        }
    }

    /// The reader for queries. `None` if no process runs.
    pub fn reader(&self) -> Option<&Reader> {
        self.process
            .as_ref()
            .map(|process| &**process.node.reader())
    }

    /// Passes an input to the node. `None` if no process runs.
    pub fn take(&mut self, now: Micros, input: Input) -> Option<Result<Reply, NodeError>> {
        let at = self.now(now);
        let reply = self.process.as_mut()?.node.handle(at, input);
        self.record();
        Some(reply)
    }

    /// Has the flight recorder write what happened.
    fn record(&mut self) {
        let Some(process) = self
            .process
            .as_mut()
            .filter(|process| process.node.has_trace())
        else {
            return;
        };
        let mut entries = Vec::new();
        assert_eq!(process.node.take_trace(&mut entries), 0, "nothing is lost");
        self.changes += entries.len();
        entries
            .into_iter()
            .for_each(|entry| entry.describe(|event| self.recorded.push(event)));
    }

    pub fn poll(&mut self, now: Micros, outputs: &mut Vec<Output>) {
        let at = self.now(now);
        let Some(process) = &mut self.process else {
            return;
        };
        let before = outputs.len();
        process.node.poll(at, outputs);
        if before < outputs.len() || process.restless.0 != at.tick.0 {
            process.restless = (at.tick.0, 0);
        }
        process.restless.1 += 1;
        assert!(
            process.restless.1 < RESTLESS,
            "a node that never comes to rest"
        );
        self.record();
    }

    /// Whether it runs without other members.
    pub fn is_alone(&self) -> bool {
        self.process
            .as_ref()
            .is_some_and(|process| process.node.cluster().peers.is_empty())
    }

    pub fn serves(&self) -> bool {
        let is_open = |process: &Process| match process.node.cluster().phase {
            Phase::Serving => true,
            Phase::Loading => process.hasty,
            Phase::Leaving => false,
        };
        let serving = |process: &Process| !process.stopping && is_open(process);
        self.process.as_ref().is_some_and(serving)
    }

    /// Stores a clock ceiling above `asked`, and above all timestamps until it is stored again.
    pub fn raise_ceiling(&mut self, now: Micros, asked: Millis) {
        let at = self.now(now);
        let Some(process) = &mut self.process else {
            return;
        };
        process.ceiling = process
            .ceiling
            .max(process.node.time(at).max(asked) + CEILING_AHEAD);
        self.disk.ceiling = process.ceiling;
        let ceiling = process.ceiling;
        self.take(now, Input::CeilingStored(ceiling));
    }

    /// Stores the changed publications.
    pub fn keep_entries(&mut self, now: Micros) {
        let mut all = self.process.as_ref().is_some_and(|process| !process.keeps);
        while let Some(Ok(Reply::JournalBatch(some))) = self.take(now, Input::ReadJournal { all }) {
            if all {
                self.disk.entries.clear();
                self.process
                    .iter_mut()
                    .for_each(|process| process.keeps = true);
            }
            for (number, state) in some.entries {
                self.disk.entries.remove(&number);
                self.disk.entries.extend(state.map(|state| (number, state)));
            }
            self.disk.kept_at = some.at;
            if !some.more {
                return;
            }
            all = false;
        }
    }

    /// What the node has of a service, even while it loads and so answers no reader.
    pub fn service_view(&self, key: &ServiceKey) -> Option<ServiceView> {
        Some(self.reader()?.views().find(key)?.view())
    }

    /// The databases by port, and whether readers see them as healthy.
    pub fn databases(&self) -> Vec<(u16, bool)> {
        let Some(view) = self.service_view(&databases::service()) else {
            return Vec::new();
        };
        view.visible()
            .map(|(_, instance)| (instance.port, instance.healthy))
            .collect()
    }

    /// The instances of a service for readers, with their owners and revisions.
    pub fn view(&self, of: u8) -> Vec<Entry> {
        let Some(view) = self.service_view(&service(of)) else {
            return Vec::new();
        };
        let entry = |(client, instance): (&ClientId, Cow<'_, Instance>)| Entry {
            client: client.clone(),
            address: (instance.ip.clone(), instance.port),
            revision: instance.weight as u32,
            healthy: instance.healthy,
        };
        view.visible().map(entry).collect()
    }
}

#[derive(Clone, Debug, PartialEq, PartialOrd)]
pub struct Entry {
    pub address: (CompactString, u16),
    pub client: ClientId,
    pub revision: u32,
    pub healthy: bool,
}

impl Disk {
    fn empty(number: usize, incarnation: u32) -> Self {
        // The order of the node ids differs from the order of the hosts.
        let node = NodeId(
            (0x9E37_79B9_7F4A_7C15 * (1 + number as u128 + 100 * u128::from(incarnation)))
                .rotate_left(61),
        );
        Self {
            node,
            ceiling: 0,
            entries: BTreeMap::new(),
            kept_at: JournalTime::default(),
        }
    }
}
