//! HTTP clients. Each publishes one address and sends heartbeats for it, always to the same node or
//! to any.

use crate::{
    client::Client,
    event::{Answer, AtClient, AtHost, Micros, Request, SECOND, Timer},
    world::World,
};

const BEAT_PERIOD: Micros = 5 * SECOND;
/// How long a client waits for a response.
const RESPONSE_TIMEOUT: Micros = 4 * SECOND;

impl Client {
    /// Sends the next requests to this host, for as long as it answers.
    pub fn turn_to(&mut self, host: usize) {
        self.roams = false;
        self.server = host;
    }

    /// Whether the client still waits for the response to this request.
    pub fn awaits(&self, ticket: u64) -> bool {
        self.ticket == Some(ticket)
    }

    /// The next change that the node has not confirmed.
    fn next_change(&self) -> Option<Request> {
        let withdrawn = self.publishes.iter().find_map(|(service, one)| {
            let revision = one.leftover.filter(|_| one.wanted.is_none())?;
            Some(Request::Withdraw {
                service: *service,
                revision,
            })
        });
        let published = self.publishes.iter().find_map(|(service, one)| {
            let wanted = one.wanted.as_ref()?;
            let unconfirmed = one
                .confirmed
                .is_none_or(|(revision, _)| revision != wanted.revision);
            unconfirmed.then(|| wanted.publish(*service))
        });
        withdrawn.or(published)
    }

    /// The heartbeat for the service that has waited longest.
    fn next_beat(&self) -> Option<Request> {
        self.publishes
            .iter()
            .filter(|(_, one)| one.wanted.is_some())
            .min_by_key(|(_, one)| one.beaten)
            .map(|(service, _)| Request::Beat { service: *service })
    }
}

impl World {
    /// The timer of the client. It sends a request, unless an earlier one may still be answered.
    pub fn beat(&mut self, client: usize) {
        let beating = &self.clients[client];
        let request = beating.next_change().or_else(|| beating.next_beat());
        self.beating_asks_one(client, request);

        let beating = &self.clients[client];
        let wanted = beating
            .publishes
            .values()
            .filter(|one| one.wanted.is_some())
            .count()
            .max(1);
        let again = beating.timer(Timer::Beat);
        self.later_at_client(BEAT_PERIOD / wanted as u64, client, again);
    }

    pub fn beating_asks(&mut self, client: usize) {
        self.beating_asks_one(client, self.clients[client].next_change());
    }

    fn beating_asks_one(&mut self, client: usize, request: Option<Request>) {
        let hosts = self.hosts.len();
        let ticket = self.number();
        let asker = &mut self.clients[client];
        let Some(request) = request else {
            return;
        };
        // A client has one request in flight at a time.
        if !asker.alive || asker.ticket.is_some() {
            return;
        }
        asker.ticket = Some(ticket);

        if asker.roams {
            asker.server = asker.chance.index(hosts);
        }
        let server = asker.server;
        let host = if self.oracle.members[server] {
            server
        } else {
            self.server_behind(server)
        };
        let asker = &mut self.clients[client];
        asker.server = host;

        let after = asker.delay();
        let request = AtHost::Http {
            client,
            ticket,
            request,
        };
        self.later_at_host(after, host, request);
        let timeout = AtClient::Returned {
            ticket,
            answer: None,
        };
        self.later_at_client(RESPONSE_TIMEOUT, client, timeout);
    }

    pub fn returned(&mut self, client: usize, ticket: u64, answer: Option<&Answer>) {
        let (now, next) = (self.now, self.server_behind(self.clients[client].server));
        let caller = &mut self.clients[client];
        if caller.ticket != Some(ticket) {
            return;
        }
        caller.ticket = None;
        match answer {
            None => {
                caller.server = next;
                return;
            }
            Some(Answer::Published { service, revision }) => {
                if let Some(publishing) = caller.publishes.get_mut(service) {
                    publishing.confirmed = Some((*revision, now));
                    publishing.beaten = Some(now);
                }
            }
            Some(Answer::Withdrawn { service, revision }) => {
                if let Some(publishing) = caller.publishes.get_mut(service) {
                    publishing.confirmed = None;
                    publishing.withdrawn = Some(now);
                    publishing.leftover =
                        publishing.leftover.filter(|leftover| leftover > revision);
                }
            }
            Some(Answer::Beat { service, known }) => {
                if let Some(publishing) = caller.publishes.get_mut(service) {
                    publishing.beaten = Some(now);
                    publishing.confirmed = publishing.confirmed.filter(|_| *known);
                }
            }
            Some(Answer::Subscribed { .. } | Answer::Unsubscribed { .. } | Answer::Failed) => {
                return;
            }
        }
        self.beating_asks(client);
    }
}
