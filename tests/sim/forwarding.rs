//! Requests of HTTP clients. The host forwards them to the responsible node. If that does not
//! answer in time, the host handles them itself.

use std::{ops::Range, sync::Arc};

use roster_engine::node::{Beat, Input, NodeError, Reply, Write, WriteOperation};
use roster_model::{ClientId, PublicationState, SteadyTime, limits};

use crate::{
    client_ip,
    event::{Answer, AtClient, AtHost, Event, MILLI, Micros, Request, SECOND},
    properties, publication, service,
    serving::instances,
    world::World,
};

/// How long a host waits for the responsible node.
const FORWARD_DEADLINE: Micros = 1_500_000;
const _: () = assert!(FORWARD_DEADLINE < 2 * SECOND);

impl World {
    pub fn at_http(&mut self, host: usize, what: AtHost) {
        match what {
            AtHost::Http {
                client,
                ticket,
                request,
            } => self.handle_http_request(host, client, ticket, request),
            AtHost::Forwarded {
                from,
                incarnation,
                ticket,
                client,
                request,
                valid,
            } => {
                let serves = self.hosts[host].serves() && self.hosts[host].knows(from);
                let answered = if serves {
                    self.perform(host, client, &request, Some(valid))
                } else {
                    None
                };
                let (answer, state) = answered.unzip();

                if let Some(at) = self.network.once(self.now, host, from) {
                    let what = AtHost::ForwardAnswered {
                        incarnation,
                        ticket,
                        answer,
                        state: state.flatten(),
                    };
                    self.at(at, Event::Host { host: from, what });
                }
            }
            AtHost::ForwardAnswered {
                incarnation,
                ticket,
                answer,
                state,
            } if self.is_running(host, incarnation) => {
                self.forward_answered(host, ticket, answer, state);
            }
            AtHost::ForwardDeadline {
                incarnation,
                ticket,
            } if self.is_running(host, incarnation) => {
                self.forward_answered(host, ticket, None, None);
            }
            _ => {}
        }
    }

    /// The other host that `host` takes for responsible for a client, if there is one.
    fn forward_target(&self, host: usize, client: usize) -> Option<usize> {
        let process = self.hosts[host].process.as_ref().expect("it serves");
        let cluster = process.node.cluster();
        let peer = cluster.peer(cluster.forward_to(&address_id(client))?)?;
        self.hosts
            .iter()
            .position(|other| other.address == peer.address)
    }

    fn handle_http_request(&mut self, host: usize, client: usize, ticket: u64, request: Request) {
        // The host was paused, and the client has closed the connection meanwhile.
        if !self.clients[client].awaits(ticket) {
            return;
        }
        if !self.hosts[host].serves() {
            self.give_back(client, ticket, None);
            return;
        }

        let Some(target) = self.forward_target(host, client) else {
            let answer = self
                .perform(host, client, &request, None)
                .map(|(answer, _)| answer);
            self.finish(host, (client, ticket), &request, answer);
            return;
        };

        // Keep the request, to handle it here if no answer comes.
        let incarnation = self.hosts[host].incarnation;
        let here = self.hosts[host].now(self.now);
        let process = self.hosts[host].process.as_mut().expect("it serves");
        process
            .forwarded
            .insert(ticket, (client, request.clone(), here.tick));

        // The request expires before the deadline, so that only one of the two hosts handles it.
        let received = process.node.steady_time(here.tick);
        let valid = received..received + FORWARD_DEADLINE / MILLI * 2 / 3;
        if let Some(at) = self.network.once(self.now, host, target) {
            let what = AtHost::Forwarded {
                from: host,
                incarnation,
                ticket,
                client,
                request,
                valid,
            };
            self.at(at, Event::Host { host: target, what });
        }
        let deadline = AtHost::ForwardDeadline {
            incarnation,
            ticket,
        };
        self.later_at_host(FORWARD_DEADLINE, host, deadline);
    }

    fn forward_answered(
        &mut self,
        host: usize,
        ticket: u64,
        answer: Option<Answer>,
        state: Option<Arc<PublicationState>>,
    ) {
        let process = self.hosts[host].process.as_mut().expect("it runs");
        let Some((client, request, began)) = process.forwarded.remove(&ticket) else {
            return;
        };
        let valid = process.node.steady_time(began)
            ..process
                .node
                .steady_time(began + limits::CLIENT_TIMEOUT_MILLIS);
        let is_lost =
            state.is_some_and(|state| matches!(self.feed(host, Input::Learn(state)), Some(Err(_))));
        let answer =
            match answer.filter(|_| !(is_lost && matches!(request, Request::Publish { .. }))) {
                Some(answer) => Some(answer),
                None => self
                    .perform(host, client, &request, Some(valid))
                    .map(|(answer, _)| answer),
            };
        self.finish(host, (client, ticket), &request, answer);
    }

    /// Sends the response to the client.
    fn finish(
        &mut self,
        host: usize,
        (client, ticket): (usize, u64),
        request: &Request,
        answer: Option<Answer>,
    ) {
        if let Some(Answer::Published { .. }) = answer {
            properties::written(self, host, &address_id(client), request);
        }
        if let Some(Answer::Beat {
            service: number,
            known: true,
        }) = answer
        {
            let served = Input::BeatServed {
                client: address_id(client),
                service: service(number),
            };
            if let Some(Ok(Reply::TryAnotherNode)) = self.feed(host, served) {
                self.oracle.move_requests += 1;
                return self.give_back(client, ticket, None);
            }
        }
        self.give_back(client, ticket, answer);
    }

    /// Handles a request, and returns the response. If it was forwarded, it is only `valid` for a
    /// while.
    fn perform(
        &mut self,
        host: usize,
        client: usize,
        request: &Request,
        valid: Option<Range<SteadyTime>>,
    ) -> Option<(Answer, Option<Arc<PublicationState>>)> {
        let (number, what) = write_operation(client, request)?;
        let write = Write {
            client: address_id(client),
            service: service(number),
            what,
            by: None,
        };
        let input = match valid {
            Some(valid) => Input::Forwarded { valid, write },
            None => Input::Write(write),
        };

        let answer = match self.feed(host, input)? {
            Ok(reply) => self.record_write(host, client, request, &reply),
            Err(NodeError::Late) => return None,
            Err(rejection) => self.rejected(host, request, &rejection),
        };

        // A host that has forwarded the request learns the new state from the answer.
        let id = publication(&address_id(client), number);
        let state = match self.feed(host, Input::State(id)) {
            Some(Ok(Reply::State(state))) => state,
            _ => None,
        };
        Some((answer, state))
    }

    /// Tells the oracle of a request that the node has accepted, and returns the response.
    fn record_write(
        &mut self,
        host: usize,
        client: usize,
        request: &Request,
        reply: &Reply,
    ) -> Answer {
        match *request {
            Request::Publish {
                service, revision, ..
            } => {
                self.oracle.beaten(client, service, self.now);
                self.oracle
                    .writes
                    .insert((client, revision), (host, self.now));
                Answer::Published { service, revision }
            }
            Request::Withdraw { service, revision } => Answer::Withdrawn { service, revision },
            Request::Beat { service } => {
                let Reply::Beat(beat) = reply else {
                    return Answer::Failed;
                };
                self.oracle.beaten(client, service, self.now);
                let known = *beat != Beat::Unknown;
                Answer::Beat { service, known }
            }
            Request::Subscribe { .. } | Request::Unsubscribe { .. } => Answer::Failed,
        }
    }

    fn give_back(&mut self, client: usize, ticket: u64, answer: Option<Answer>) {
        let after = self.clients[client].delay();
        self.later_at_client(after, client, AtClient::Returned { ticket, answer });
    }
}

/// The number of the service that a request writes to, and the operation. `None` for subscriptions.
fn write_operation(client: usize, request: &Request) -> Option<(u8, WriteOperation)> {
    match request {
        Request::Publish {
            service,
            revision,
            ports,
            shared,
            ..
        } => {
            let instance = instances(client, *revision, ports, *shared).remove(0);
            Some((
                *service,
                WriteOperation::RegisterBeating(Box::new(instance)),
            ))
        }
        Request::Withdraw { service, .. } => Some((*service, WriteOperation::Deregister)),
        Request::Beat { service } => Some((*service, WriteOperation::Beat(None))),
        Request::Subscribe { .. } | Request::Unsubscribe { .. } => None,
    }
}

/// The client id for the address of a program. Each program publishes one address.
pub fn address_id(client: usize) -> ClientId {
    ClientId::address(&client_ip(client), 80)
}
