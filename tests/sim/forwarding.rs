//! Requests of HTTP clients. The host forwards them to the responsible node. If that does not
//! answer in time, the host handles them itself.

use std::{ops::Range, sync::Arc};

use roster_engine::node::{Beat, Input, NodeError, Reply, Write, WriteOperation};
use roster_model::{ClientId, PublicationState, Published, SteadyTime, limits};

use crate::{
    client_ip,
    event::{Answer, AtClient, AtHost, Event, MILLI, Micros, Request, SECOND},
    properties, publication, service,
    serving::content,
    world::World,
};

/// How long a host waits for the responsible node.
const FORWARD_DEADLINE: Micros = 1_500_000;
const _: () = assert!(FORWARD_DEADLINE < 2 * SECOND);

impl World {
    pub fn at_http(&mut self, host: usize, what: AtHost) {
        let current = self.hosts[host]
            .process
            .as_ref()
            .map(|_| self.hosts[host].incarnation);
        match what {
            AtHost::Http {
                client,
                ticket,
                request,
            } => self.called(host, client, ticket, request),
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
                let (answer, state) =
                    answered.map_or((None, None), |(answer, state)| (Some(answer), state));
                if let Some(at) = self.network.once(self.now, host, from) {
                    let what = AtHost::ForwardAnswered {
                        incarnation,
                        ticket,
                        answer,
                        state,
                    };
                    self.at(at, Event::Host { host: from, what });
                }
            }
            AtHost::ForwardAnswered {
                incarnation,
                ticket,
                answer,
                state,
            } if current == Some(incarnation) => {
                self.forward_answered(host, ticket, answer, state);
            }
            AtHost::ForwardDeadline {
                incarnation,
                ticket,
            } if current == Some(incarnation) => {
                self.forward_answered(host, ticket, None, None);
            }
            _ => {}
        }
    }

    fn called(&mut self, host: usize, client: usize, ticket: u64, request: Request) {
        // The host was paused, and the client has closed the connection meanwhile.
        if !self.clients[client].awaits(ticket) {
            return;
        }
        if !self.hosts[host].serves() {
            self.give_back(client, ticket, None);
            return;
        }
        let cluster = self.hosts[host]
            .process
            .as_ref()
            .expect("it serves")
            .node
            .cluster()
            .clone();
        let target = cluster
            .forward_to(&address_id(client))
            .and_then(|id| cluster.peer(id));
        let target = target.and_then(|peer| {
            self.hosts
                .iter()
                .position(|other| other.address == peer.address)
        });
        let Some(target) = target else {
            let answer = self
                .perform(host, client, &request, None)
                .map(|(answer, _)| answer);
            self.finish(host, (client, ticket), &request, answer);
            return;
        };
        let (incarnation, here) = (self.hosts[host].incarnation, self.hosts[host].now(self.now));
        let process = self.hosts[host].process.as_mut().expect("it serves");
        process
            .forwarded
            .insert(ticket, (client, request.clone(), here.tick));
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
        self.later_at_host(
            FORWARD_DEADLINE,
            host,
            AtHost::ForwardDeadline {
                incarnation,
                ticket,
            },
        );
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
        let id = address_id(client);
        let (Request::Publish { service: of, .. }
        | Request::Withdraw { service: of, .. }
        | Request::Beat { service: of }) = request
        else {
            return None;
        };
        let state = Input::State(publication(&id, *of));
        let what = match request {
            Request::Publish {
                revision,
                ports,
                shared,
                ..
            } => {
                let Published::One(instance) = content(client, *revision, ports, *shared, false)
                else {
                    unreachable!("not a batch")
                };
                WriteOperation::RegisterBeating(Box::new(instance))
            }
            Request::Withdraw { .. } => WriteOperation::Deregister,
            Request::Beat { .. } => WriteOperation::Beat(None),
            Request::Subscribe { .. } | Request::Unsubscribe { .. } => return None,
        };
        let write = Write {
            client: id,
            service: service(*of),
            what,
            by: None,
        };
        let input = match valid {
            Some(valid) => Input::Forwarded { valid, write },
            None => Input::Write(write),
        };
        let answer = match (request, self.feed(host, input)?) {
            (_, Err(NodeError::Late)) => return None,
            (
                Request::Publish {
                    service, revision, ..
                },
                Ok(_),
            ) => {
                self.oracle.beaten(client, self.now);
                self.oracle
                    .writes
                    .insert((client, *revision), (host, self.now));
                Answer::Published {
                    service: *service,
                    revision: *revision,
                }
            }
            (Request::Withdraw { service, revision }, Ok(_)) => Answer::Withdrawn {
                service: *service,
                revision: *revision,
            },
            (Request::Beat { service }, Ok(Reply::Beat(met))) => {
                self.oracle.beaten(client, self.now);
                Answer::Beat {
                    service: *service,
                    known: met != Beat::Unknown,
                }
            }
            (_, Err(rejection)) => self.rejected(host, request, &rejection),
            (_, Ok(_)) => Answer::Failed,
        };
        let state = match self.feed(host, state) {
            Some(Ok(Reply::State(state))) => state,
            _ => None,
        };
        Some((answer, state))
    }

    fn give_back(&mut self, client: usize, ticket: u64, answer: Option<Answer>) {
        let after = self.clients[client].delay();
        self.later_at_client(after, client, AtClient::Returned { ticket, answer });
    }
}

/// The client id for the address of a program. Each program publishes one address.
pub fn address_id(client: usize) -> ClientId {
    ClientId::address(&client_ip(client), 80)
}
