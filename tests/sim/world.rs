//! A run: its hosts, network and clients, and the queue of events. It stops at the end of the plan,
//! or when a property is violated.

use std::{cell::RefCell, cmp::Reverse, collections::BinaryHeap, fmt::Display};

use roster_engine::{
    node::{Input, NodeError, Output, Reply},
    push::{Push, PushContent},
};
use roster_model::CommittedChange;

use crate::{
    client::Client,
    databases::Databases,
    deliberate_bug::{DeliberateBug, SentStates},
    event::{AtClient, AtHost, Event, List, MILLI, Micros, SECOND},
    exemption::{Exemption, ExemptionCounts},
    host::{DUTY_PERIOD, Host},
    network::Network,
    oracle::Oracle,
    origins::Origins,
    plan::{Deed, Plan},
    properties::{self, ClientActions, Properties},
    service_number,
};

/// The time between two checks of the properties.
const CHECK_PERIOD: Micros = SECOND;
/// How long a disk takes to store something.
const DISK_SYNC: Micros = SECOND / 100;

pub struct World {
    pub plan: Plan,
    pub now: Micros,
    queue: Queue,
    pub hosts: Vec<Host>,
    pub network: Network,
    pub clients: Vec<Client>,
    pub oracle: Oracle,
    pub actions: ClientActions,
    pub properties: Properties,
    pub databases: Databases,
    pub origins: Option<Origins>,
    /// What operators have set. Each process gets it at its start.
    pub committed: Vec<CommittedChange>,
    /// The events as text, if somebody wants to read them.
    pub trace: Option<Vec<String>>,
    pub failure: Option<String>,
    /// In a cell, because most checkers only read the world.
    pub exemptions: RefCell<ExemptionCounts>,
    /// An exemption that the checkers must not accept in this run.
    pub denied_exemption: Option<Exemption>,
    /// The deliberate bug of all nodes, if there is one.
    pub bug: Option<DeliberateBug>,
    /// The sent publications, for bugs that need them.
    pub sent_states: SentStates,
    outputs: Vec<Output>,
    last_number: u64,
}

/// Events by time, and then in the order in which they were added.
#[derive(Default)]
struct Queue {
    due: BinaryHeap<Reverse<(Micros, u64, usize)>>,
    events: Vec<Option<Event>>,
    free: Vec<usize>,
    said: u64,
}

impl Queue {
    fn add(&mut self, at: Micros, event: Event) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[slot] = Some(event);
        self.said += 1;
        self.due.push(Reverse((at, self.said, slot)));
    }

    fn next(&mut self, end: Micros) -> Option<(Micros, Event)> {
        let Reverse((at, _, slot)) = *self.due.peek()?;
        if at > end {
            return None;
        }
        self.due.pop();
        self.free.push(slot);
        self.events[slot].take().map(|event| (at, event))
    }
}

impl World {
    pub fn new(plan: &Plan) -> Self {
        let hosts = plan.skews.len();
        let clients = plan.clients.iter().enumerate();
        let mut world = Self {
            now: 0,
            queue: Queue::default(),
            hosts: Host::all(plan),
            network: Network::new(plan.seed, hosts, plan.wild),
            clients: clients
                .map(|(number, kind)| Client::new(plan.seed, number, *kind))
                .collect(),
            oracle: Oracle::new(hosts, plan.voters),
            actions: ClientActions::default(),
            properties: Properties::default(),
            databases: Databases::new(plan),
            origins: plan.origins.map(|how| Origins::new(plan, how)),
            committed: Vec::new(),
            trace: None,
            failure: None,
            exemptions: RefCell::default(),
            denied_exemption: None,
            bug: None,
            sent_states: SentStates::new(),
            outputs: Vec::new(),
            last_number: 0,
            plan: plan.clone(),
        };

        for host in 0..hosts {
            world.at(10_000 * (host as u64 + 1), Event::Start(host));
        }
        for (number, action) in plan.actions.iter().enumerate() {
            world.at(action.at, Event::Begin(number));
            if let Deed::Fault { lasts, .. } = action.deed {
                world.at(action.at + lasts, Event::End(number));
            }
        }
        world.at(plan.heal_at + 1, Event::Heal);
        world.at(CHECK_PERIOD, Event::Check);
        world.follow_origins();
        world
    }

    /// Records all events.
    pub fn traced(mut self) -> Self {
        self.trace = Some(Vec::new());
        self
    }

    /// Gives all nodes this bug.
    pub fn with_bug(mut self, bug: DeliberateBug) -> Self {
        self.bug = Some(bug);
        self
    }

    /// Runs until the end of the plan, or until the first failure.
    pub fn run(&mut self) {
        self.run_until(self.plan.ends_at);
    }

    /// Runs until the time `end`, or until the first failure.
    pub fn run_until(&mut self, end: Micros) {
        while self.failure.is_none()
            && let Some((at, event)) = self.queue.next(end)
        {
            self.now = at;
            self.happen(event);
        }
    }

    fn happen(&mut self, event: Event) {
        match event {
            Event::Begin(action) => self.begin(action),
            Event::End(action) => self.end(action),
            Event::Heal => {
                self.note(|| "all faults end".to_owned());
                self.oracle.disturbed(self.now);
            }
            Event::Check => {
                Properties::check(self);
                self.at(self.now + CHECK_PERIOD, Event::Check);
            }
            Event::Host { host, what } => self.at_host(host, what),
            Event::Client { client, what } => self.at_client(client, what),
            Event::Detect { from, to, stream } => self.detect(from, to, stream),
            Event::Origins => self.follow_origins(),
            Event::Start(host) => self.start(host),
        }
    }

    pub fn at(&mut self, at: Micros, event: Event) {
        self.queue.add(at.max(self.now), event);
    }

    pub fn later_at_host(&mut self, after: Micros, host: usize, what: AtHost) {
        self.at(self.now + after, Event::Host { host, what });
    }

    pub fn later_at_client(&mut self, after: Micros, client: usize, what: AtClient) {
        self.at(self.now + after, Event::Client { client, what });
    }

    /// A unique number for a connection or a request.
    pub fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Adds an event to the trace.
    pub fn note(&mut self, text: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(format!(
                "{:>11.6} {}",
                self.now as f64 / SECOND as f64,
                text()
            ));
        }
    }

    /// Only the first failure counts, because it may have caused the others.
    pub fn fail(&mut self, property: &str, what: impl Display) {
        self.note(|| format!("FAILED {property}: {what}"));
        let at = self.now as f64 / SECOND as f64;
        self.failure
            .get_or_insert_with(|| format!("{property}, at {at:.3} s: {what}"));
    }

    pub fn start(&mut self, host: usize) {
        let started = &self.hosts[host];
        if started.process.is_some() || started.down > 0 || started.paused > 0 {
            return;
        }
        if !self.may_begin(host) {
            self.at(self.now + SECOND, Event::Start(host));
            return;
        }

        let members = self.members_at_start(host);
        let peers: Vec<_> = members
            .iter()
            .map(|other| self.hosts[*other].address.clone())
            .collect();
        let started = &mut self.hosts[host];
        started.start(self.now, peers, self.bug);
        if !self.committed.is_empty() {
            started.take(self.now, Input::Committed(self.committed.clone()));
        }
        let incarnation = started.incarnation;
        let entries = started.disk.entries.len();
        self.note(|| {
            format!("host {host} starts, incarnation {incarnation}, with {entries} entries")
        });
        self.oracle.started(host, self.now);

        // The new process has no streams, and dials all members.
        for to in (0..self.hosts.len()).filter(|to| *to != host) {
            self.network.link_mut(host, to).close();
        }
        if self.plan.voters < self.hosts.len() {
            // A real node reads who votes from its Raft store, before it dials.
            self.feed_members(host, &members);
        }
        for to in members {
            self.later_at_host(1_000, host, AtHost::Dial { incarnation, to });
        }

        self.schedule_members(host);
        self.later_at_host(DUTY_PERIOD, host, AtHost::Duty { incarnation });
        self.scan_idle(host, incarnation);
        self.arm(host);
        self.observe();
    }

    /// Passes an input to a node. `None` if no process runs.
    pub fn feed(&mut self, host: usize, input: Input) -> Option<Result<Reply, NodeError>> {
        if self.trace.is_some() {
            self.note(|| format!("host {host} < {input:?}"));
        }
        self.actions.observe(&input);
        if self.bug.is_some_and(|bug| bug.withholds(&input)) {
            return Some(Ok(Reply::Done));
        }
        for before in self.bug.map(|bug| bug.precedes(&input)).unwrap_or_default() {
            self.hosts[host].take(self.now, before);
        }
        let reply = self.step(host, |host, now| host.take(now, input))?;
        self.arm(host);
        Some(reply)
    }

    /// Runs a node for one step, and checks its lists if they changed.
    fn step<T>(&mut self, host: usize, step: impl FnOnce(&mut Host, Micros) -> T) -> T {
        let before = self.hosts[host].changes;
        let result = step(&mut self.hosts[host], self.now);
        if self.hosts[host].changes != before {
            properties::changed(self, host);
        }
        self.check_imports(host);
        result
    }

    /// Sets the next time at which the dispatcher runs.
    fn arm(&mut self, host: usize) {
        let now = self.now;
        let armed = &mut self.hosts[host];
        let Some(deadline) = armed
            .process
            .as_ref()
            .and_then(|process| process.node.next_deadline())
        else {
            return;
        };
        let at = armed.reaches(deadline).max(now);
        let incarnation = armed.incarnation;
        let Some(process) = &mut armed.process else {
            return;
        };
        if process.alarm.is_none_or(|alarm| at < alarm) {
            process.alarm = Some(at);
            self.at(
                at,
                Event::Host {
                    host,
                    what: AtHost::Alarm { incarnation },
                },
            );
        }
    }

    /// Polls a node until it has no more outputs, and handles them.
    pub fn dispatch(&mut self, host: usize) {
        loop {
            let mut outputs = std::mem::take(&mut self.outputs);
            self.step(host, |host, now| host.poll(now, &mut outputs));
            let silent = outputs.is_empty();
            for output in outputs.drain(..) {
                self.carry_out(host, output);
            }
            self.outputs = outputs;
            if silent {
                break;
            }
        }
        self.arm(host);
    }

    /// Does what a node asks for with one of its outputs.
    fn carry_out(&mut self, host: usize, output: Output) {
        if self.trace.is_some() {
            self.note(|| format!("host {host} > {output:?}"));
        }

        let incarnation = self.hosts[host].incarnation;
        match output {
            Output::Encode(task) => {
                let tick = self.hosts[host].now(self.now).tick;
                if let Some(reader) = self.hosts[host].reader() {
                    let encoded = reader.encode(tick, task);
                    self.return_encoded(host, encoded);
                }
            }
            Output::Push(push) => self.carry_out_push(host, push),
            Output::Peer { to, message } => self.send(host, to, message),
            Output::Ceiling(asked) => {
                let stored = AtHost::CeilingStored { incarnation, asked };
                self.later_at_host(DISK_SYNC, host, stored);
            }
            Output::Resumed(_) => self.detect_all(host),
            Output::Evacuating => {
                self.oracle.evacuators.insert(host);
            }
            Output::Move(client) => self.evacuate(host, &client),
            Output::Loaded => {
                self.hosts[host].keep_entries(self.now);
                self.observe();
            }
            Output::Left => {
                self.drain_later(0, host, 0);
            }
            Output::Probe(_) | Output::HealthChanged(_) => self.carry_out_probe(host, &output),
            Output::ServiceChanged(_) | Output::ConfigChanged(_) => {
                self.fail("outputs", "nobody watches or listens");
            }
            Output::LargeList(list) => self.fail("limits", format!("{list:?}")),
        }
    }

    /// Passes encoded lists back to their node. In every third run that takes as long as for a
    /// large service, so that results overtake each other.
    fn return_encoded(&mut self, host: usize, input: Input) {
        if self.plan.seed.is_multiple_of(3) {
            let encoded = AtHost::Encoded {
                incarnation: self.hosts[host].incarnation,
                input: Box::new(input),
            };
            self.later_at_host(self.now % 23 * MILLI, host, encoded);
        } else {
            self.feed(host, input);
        }
    }

    fn carry_out_push(&mut self, host: usize, push: Push) {
        match push.content {
            PushContent::List { service, list, .. } => {
                let list = List {
                    service: service_number(&service),
                    stamp: list.stamp,
                    hosts: list.hosts,
                };
                self.push(host, &push.client, push.number, list);
            }
            PushContent::Names(news) => self.tell_names(host, &push.client, push.number, &news),
            PushContent::Config { .. } => self.fail("outputs", "nobody listens"),
        }
    }

    /// Tells the oracle which hosts cannot work together.
    pub fn observe(&mut self) {
        let (hosts, network) = (&self.hosts, &self.network);
        let works = |host: usize| hosts[host].paused == 0 && hosts[host].serves();
        let strange = |a: usize, b: usize| a != b && !(hosts[a].knows(b) && hosts[b].knows(a));
        self.oracle.members = hosts.iter().map(|host| host.away == 0).collect();
        self.oracle.observe(self.now, |a, b| {
            let slow = network.link(a, b).slowed.max(network.link(b, a).slowed) > SECOND;
            !works(a) || !works(b) || strange(a, b) || (a != b && (network.is_cut(a, b) || slow))
        });
        self.oracle.observe_paths(self.now, |a, b| {
            !works(a) || strange(a, b) || (a != b && network.is_cut(a, b))
        });

        if network.has_cut() || hosts.iter().any(|host| host.away > 0) {
            self.oracle.last_partition = self.now;
        }
        if hosts.iter().any(|host| host.paused > 0) {
            self.oracle.last_pause = self.now;
        }
    }
}
