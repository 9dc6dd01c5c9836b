//! The tasks of a process beside its node: connections, requests, pushes, the disk, and the
//! shutdown.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use roster_engine::{
    health::SuspicionDetector,
    node::{Input, NodeError, Reply, WriteOperation},
    push::PushNo,
};
use roster_model::{Attributes, ClientId, CloseReason, Instance, MoveMethod, Published, Tick};

use crate::{
    SHARED_IP, client_ip,
    deliberate_bug::DeliberateBug,
    event::{Answer, AtClient, AtHost, List, MILLI, Micros, Request, SECOND},
    host::{DUTY_PERIOD, Session},
    properties, service,
    world::World,
};

/// A stopping process closes its connections in this number of steps.
const SLICES: u32 = 10;
/// All connections come through one proxy.
const PROXY_IP: &str = "10.0.2.1";

impl World {
    /// Handles an event at a host, or keeps it until the host's pause ends.
    pub fn at_host(&mut self, host: usize, mut what: AtHost) {
        if self.hosts[host].paused > 0 {
            if let AtHost::Arrive {
                from,
                stream,
                buffered,
                ..
            } = &mut what
            {
                *buffered |= self.network.link(*from, host).number == *stream;
            }
            self.hosts[host].inbox.push(what);
            return;
        }

        match what {
            // The timers and tasks of a process end with it.
            AtHost::Alarm { incarnation }
            | AtHost::Duty { incarnation }
            | AtHost::IdleScan { incarnation }
            | AtHost::CeilingStored { incarnation, .. }
            | AtHost::Terminate { incarnation }
            | AtHost::Drain { incarnation, .. }
            | AtHost::Members { incarnation }
            | AtHost::Probed { incarnation, .. }
            | AtHost::Encoded { incarnation, .. } => {
                if self.is_running(host, incarnation) {
                    self.run_task(host, what);
                }
            }

            // Streams between nodes
            AtHost::Dial { incarnation, to } => self.dial(host, incarnation, to),
            what @ AtHost::Dialled { .. } => self.dialled(host, &what),
            AtHost::Unlinked { incarnation, to } => self.unlinked(host, (incarnation, to), false),
            what @ AtHost::Arrive { .. } => self.arrive(host, what),

            // Connections of clients
            AtHost::Open { client, connection } => self.open(host, client, connection),
            AtHost::Close { connection, reason } => self.close(host, connection, reason),
            AtHost::Ask {
                connection,
                request,
            } => self.handle_request(host, connection, &request),
            AtHost::Ack {
                connection,
                push,
                success,
            } => self.receive_ack(host, connection, push, success),
            AtHost::DetectionAnswered { connection, sent } => {
                self.receive_detection_answer(host, connection, sent);
            }
            what => self.at_http(host, what),
        }
    }

    /// Whether the process with this number still runs at the host.
    pub fn is_running(&self, host: usize, incarnation: u32) -> bool {
        self.hosts[host].process.is_some() && self.hosts[host].incarnation == incarnation
    }

    /// Handles a timer, or the result of a task, of the running process.
    fn run_task(&mut self, host: usize, what: AtHost) {
        match what {
            AtHost::Alarm { .. } => self.alarm(host),
            AtHost::IdleScan { incarnation } => self.scan_idle(host, incarnation),
            AtHost::Duty { incarnation } => {
                self.hosts[host].raise_ceiling(self.now, 0);
                self.hosts[host].keep_entries(self.now);
                self.later_at_host(DUTY_PERIOD, host, AtHost::Duty { incarnation });
            }
            AtHost::CeilingStored { asked, .. } => {
                self.hosts[host].raise_ceiling(self.now, asked);
            }
            AtHost::Terminate { .. } => {
                self.feed(host, Input::Leave);
                self.drain_later(SECOND, host, 0);
            }
            AtHost::Drain { slice, .. } => self.drain(host, slice),
            AtHost::Members { .. } => self.receive_members(host),
            AtHost::Probed { probe, result, .. } => {
                self.feed(host, Input::Probed { probe, result });
            }
            AtHost::Encoded { input, .. } => {
                self.feed(host, *input);
            }
            other => unreachable!("{other:?} comes from outside the process"),
        }
    }

    fn receive_ack(&mut self, host: usize, connection: u64, push: PushNo, success: bool) {
        let Some(session) = self.session(host, connection) else {
            return;
        };
        let ack = Input::Acked {
            client: session.id.clone(),
            push: Some(push),
            success,
        };
        self.feed(host, ack);
    }

    /// A client shows that it is still there, so the requests that waited for this are repeated.
    fn receive_detection_answer(&mut self, host: usize, connection: u64, sent: Tick) {
        let Some(session) = self.session(host, connection) else {
            return;
        };
        session.unanswered.take_if(|resumed| *resumed <= sent);
        let client = session.id.clone();
        let waiting = std::mem::take(&mut session.waiting);

        self.feed(host, Input::DetectionAnswered { client, sent });
        for request in &waiting {
            self.handle_request(host, connection, request);
        }
    }

    fn alarm(&mut self, host: usize) {
        let process = self.hosts[host].process.as_mut().expect("it runs");
        // An earlier alarm has replaced this one.
        if process.alarm.is_some_and(|alarm| alarm <= self.now) {
            process.alarm = None;
            self.dispatch(host);
        }
    }

    fn session(&mut self, host: usize, connection: u64) -> Option<&mut Session> {
        self.hosts[host]
            .process
            .as_mut()?
            .sessions
            .get_mut(&connection)
    }

    fn open(&mut self, host: usize, client: usize, connection: u64) {
        let after = self.clients[client].delay();
        if !self.hosts[host].serves() {
            self.later_at_client(after, client, AtClient::Rejected { connection });
            return;
        }

        let port = self.clients[client].next_port();
        let address: SocketAddr = format!("{PROXY_IP}:{port}").parse().expect("an address");
        let id = ClientId::connection(
            self.hosts[host].disk.node,
            connection as u32,
            self.hosts[host].now(self.now).wall,
            address,
        );
        let attributes: Attributes = self.clients[client]
            .kind
            .attributes()
            .on_host(&client_ip(client));
        self.feed(host, Input::Connect(id.clone(), attributes));

        let last_message = self.hosts[host].now(self.now).tick;
        let process = self.hosts[host].process.as_mut().expect("it serves");
        let incarnation = process.node.cluster().this;
        self.oracle.opened(id.clone(), client, (host, incarnation));
        let session = Session {
            client,
            id: id.clone(),
            last_arrival: self.now + after,
            last_message,
            sent: BTreeMap::new(),
            names: BTreeSet::new(),
            unanswered: None,
            waiting: Vec::new(),
        };
        process.sessions.insert(connection, session);

        self.fuzzy_watch(host, &id);
        self.later_at_client(after, client, AtClient::Opened { connection });
    }

    /// The host notices the end of a connection.
    fn close(&mut self, host: usize, connection: u64, reason: CloseReason) {
        let Some(process) = &mut self.hosts[host].process else {
            return;
        };
        let Some(session) = process.sessions.remove(&connection) else {
            return;
        };
        let pause = session.unanswered.and(Some(self.hosts[host].paused_at));
        self.oracle.closed(&session.id, reason, pause, self.now);
        properties::closing(self, host, connection, reason, &session);

        let tick = self.hosts[host].now(self.now).tick;
        if reason != CloseReason::TransportEnded
            && SuspicionDetector::was_just_heard(tick, session.last_message)
        {
            self.feed(host, Input::ClearSuspicion(session.id.clone()));
        }
        self.feed(host, Input::Disconnect(session.id, reason));
    }

    fn handle_request(&mut self, host: usize, connection: u64, request: &Request) {
        let tick = self.hosts[host].now(self.now).tick;
        let Some(session) = self.session(host, connection) else {
            return;
        };
        session.last_message = tick;
        let (client, id) = (session.client, session.id.clone());
        // A client that thaws may register before the next scan has seen that it is back.
        self.oracle.observe_answers(&id, true, self.now);
        let input = session_input(id.clone(), client, request);
        let answer = match self.feed(host, input) {
            Some(Ok(Reply::Unverified(_))) => {
                self.session(host, connection)
                    .into_iter()
                    .for_each(|session| session.waiting.push(request.clone()));
                return;
            }
            Some(Ok(reply)) => self.answer(host, request, reply),
            Some(Err(rejection)) => self.rejected(host, request, &rejection),
            None => return,
        };
        match &answer {
            Answer::Subscribed { list } => self.check_stamp(host, connection, list),
            Answer::Published { service, .. } => {
                self.oracle.registered(&id, *service);
                properties::written(self, host, &id, request);
            }
            _ => {}
        }
        self.tell(host, connection, |connection| AtClient::Answered {
            connection,
            answer,
        });
    }

    pub fn rejected(&mut self, host: usize, request: &Request, rejection: &NodeError) -> Answer {
        self.note(|| format!("host {host} rejects {request:?}: {rejection}"));
        Answer::Failed
    }

    /// Sends a message to a client. It arrives after the earlier ones.
    fn tell(&mut self, host: usize, connection: u64, what: impl FnOnce(u64) -> AtClient) {
        let Some(client) = self.session(host, connection).map(|session| session.client) else {
            return;
        };
        let at = self.now + self.clients[client].delay();
        let Some(session) = self.session(host, connection) else {
            return;
        };
        session.last_arrival = session.last_arrival.max(at);
        let after = session.last_arrival - self.now;
        self.later_at_client(after, client, what(connection));
    }

    pub fn detect_all(&mut self, host: usize) {
        let sent = self.hosts[host].now(self.now).tick;
        let connections: Vec<u64> = self.hosts[host]
            .process
            .iter()
            .flat_map(|one| one.sessions.keys())
            .copied()
            .collect();
        for connection in connections {
            self.tell(host, connection, |connection| AtClient::Probed {
                connection,
                sent,
            });
        }
    }

    /// A node that is cut off moves a client.
    pub fn evacuate(&mut self, host: usize, id: &ClientId) {
        if self.bug == Some(DeliberateBug::KeepsItsClients) {
            return;
        }
        if !self.oracle.was_cut_off(host, self.now) {
            self.fail(
                "moves",
                format!("host {host} moves {id}, but is not cut off"),
            );
        }
        let process = self.hosts[host].process.as_ref().expect("it runs");
        let mut sessions = process.sessions.iter();
        let (&connection, session) = sessions.find(|(_, one)| one.id == *id).expect("connected");
        let client = session.client;

        let kind = self.clients[client].kind;
        if !kind.is_evacuated() {
            self.fail("moves", format!("host {host} moves {id} of {kind:?}"));
        }

        self.oracle.move_requests += 1;
        let facts = self.oracle.connections.get_mut(id);
        facts.expect("it was opened").is_evacuated = true;
        if kind.attributes().profile().moves_by == Some(MoveMethod::Close) {
            self.tell(host, connection, |connection| AtClient::Lost { connection });
            self.close(host, connection, CloseReason::Moved);
        } else {
            self.tell(host, connection, |connection| AtClient::Reset {
                connection,
            });
        }
    }

    pub fn push(&mut self, host: usize, client: &ClientId, push: PushNo, list: List) {
        if self.bug == Some(DeliberateBug::WithholdsEmptyLists)
            && self.oracle.was_cut_off(host, self.now)
            && list.hosts == "[]"
        {
            return;
        }

        let sessions = self.hosts[host]
            .process
            .iter()
            .flat_map(|process| &process.sessions);
        // The client may have closed the connection just now.
        let Some(connection) = sessions
            .into_iter()
            .find(|(_, one)| one.id == *client)
            .map(|(number, _)| *number)
        else {
            return;
        };
        self.check_stamp(host, connection, &list);
        self.tell(host, connection, |connection| AtClient::Pushed {
            connection,
            push,
            list,
        });
    }

    /// Checks a list that is sent: its timestamp is later than that of the last one, unless it is
    /// the same list.
    fn check_stamp(&mut self, host: usize, connection: u64, list: &List) {
        let Some(session) = self.session(host, connection) else {
            return;
        };
        let (before, client) = (
            session
                .sent
                .insert(list.service, (list.stamp, list.hosts.clone())),
            session.client,
        );
        let again = |(stamp, hosts): &(_, _)| *stamp == list.stamp && *hosts == list.hosts;
        let back = before.filter(|before| before.0 >= list.stamp && !again(before));
        if let Some((before, _)) = back {
            let what = format!(
                "host {host} sends client {client} a list stamped {} after {before}",
                list.stamp
            );
            self.fail("stamps", what);
        }
    }

    /// Schedules the step `slice` of the shutdown of the current process.
    pub fn drain_later(&mut self, after: Micros, host: usize, slice: u32) {
        let incarnation = self.hosts[host].incarnation;
        self.later_at_host(after, host, AtHost::Drain { incarnation, slice });
    }

    /// Closes the connections in several steps, and then ends the process.
    fn drain(&mut self, host: usize, slice: u32) {
        let process = self.hosts[host].process.as_mut().expect("it runs");
        if slice == 0 {
            // Both the node and a timer start the shutdown. The first one counts.
            if process.draining {
                return;
            }
            process.draining = true;
        }

        let slices_left = SLICES - slice.min(SLICES - 1);
        let count = process.sessions.len().div_ceil(slices_left as usize);
        let leaving: Vec<u64> = process.sessions.keys().take(count).copied().collect();
        for connection in leaving {
            let process = self.hosts[host].process.as_mut().expect("it runs");
            let session = process.sessions.remove(&connection).expect("just listed");
            self.orphan(host, connection, &session);
            self.feed(
                host,
                Input::Disconnect(session.id, CloseReason::TransportEnded),
            );
            self.later_at_client(MILLI, session.client, AtClient::Lost { connection });
        }

        if slice < SLICES {
            self.drain_later(SECOND / u64::from(SLICES), host, slice + 1);
            return;
        }
        self.hosts[host].keep_entries(self.now);
        self.kill(host);
        self.observe();
    }
}

/// An instance of `client`. Its weight is the revision, so that readers can see it.
pub fn instance(client: usize, revision: u32, port: u16) -> Instance {
    Instance {
        ip: client_ip(client).into(),
        port,
        weight: revision.into(),
        ..Instance::default()
    }
}

/// The instances that `client` publishes. With `shared`, they have the address that several
/// clients publish.
pub fn instances(client: usize, revision: u32, ports: &[u16], shared: bool) -> Vec<Instance> {
    let at_port = |port: &u16| {
        let mut instance = instance(client, revision, *port);
        if shared {
            instance.ip = SHARED_IP.into();
        }
        instance
    };
    ports.iter().map(at_port).collect()
}

fn session_input(id: ClientId, client: usize, request: &Request) -> Input {
    match request {
        Request::Publish {
            service: to,
            revision,
            ports,
            shared,
            batch,
        } => {
            let mut instances = instances(client, *revision, ports, *shared);
            let content = if *batch {
                Published::Batch(instances.into())
            } else {
                Published::One(instances.remove(0))
            };
            Input::write(id, service(*to), WriteOperation::Register(content))
        }
        Request::Withdraw { service: of, .. } => {
            Input::write(id, service(*of), WriteOperation::Deregister)
        }
        Request::Subscribe { service: to } => Input::Subscribe {
            client: id,
            service: service(*to),
            clusters: "".into(),
            app: "".into(),
            compression: Default::default(),
        },
        Request::Unsubscribe { service: from } => Input::Unsubscribe {
            client: id,
            service: service(*from),
            clusters: "".into(),
        },
        Request::Beat { service: of } => Input::write(id, service(*of), WriteOperation::Beat(None)),
    }
}

impl World {
    /// The response to a request of a connected client.
    fn answer(&self, host: usize, request: &Request, reply: Reply) -> Answer {
        match *request {
            Request::Publish {
                service, revision, ..
            } => Answer::Published { service, revision },
            Request::Withdraw { service, revision } => Answer::Withdrawn { service, revision },
            Request::Subscribe { service } => {
                let Reply::Snapshot(snapshot) = reply else {
                    return Answer::Failed;
                };
                let now = self.hosts[host].now(self.now);
                let reader = self.hosts[host].reader().expect("it answered");
                let list = reader
                    .list(now.tick, &snapshot, usize::MAX)
                    .expect("a short list");
                Answer::Subscribed {
                    list: List {
                        service,
                        stamp: list.stamp,
                        hosts: list.hosts,
                    },
                }
            }
            Request::Unsubscribe { service } => Answer::Unsubscribed { service },
            Request::Beat { .. } => Answer::Failed,
        }
    }
}
