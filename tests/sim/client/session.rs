//! Clients with a connection. They publish and subscribe again after they reconnect.

use roster_engine::push::PushNo;
use roster_model::CloseReason;

use crate::{
    client::{Client, Content, Kind, Link, Route, held::Offer},
    event::{Answer, AtClient, AtHost, Event, List, MILLI, Micros, Request, SECOND, Timer},
    plan::Act,
    world::World,
};

impl Client {
    pub fn now_timer(&self, what: Timer) -> AtClient {
        self.timer(what)
    }

    /// How long the client waits for a host that does not answer: the idle time before a health
    /// check, and the attempts.
    pub fn silence_timeout(&mut self) -> Micros {
        match self.kind {
            Kind::Eager => self.chance.within(3 * SECOND, 4 * SECOND),
            Kind::Java => self.chance.within(12 * SECOND, 18 * SECOND),
            Kind::Go => self.chance.within(3 * SECOND, 9 * SECOND),
            Kind::Rust => self.chance.within(14 * SECOND, 20 * SECOND),
            _ => self.chance.within(8 * SECOND, 16 * SECOND),
        }
    }

    /// All requests that are missing to reach the wanted state.
    fn undone(&self) -> Vec<Request> {
        let mut undone = Vec::new();
        for (service, publishing) in &self.publishes {
            match &publishing.wanted {
                Some(content)
                    if publishing
                        .confirmed
                        .is_none_or(|(revision, _)| revision != content.revision) =>
                {
                    undone.push(content.publish(*service));
                }
                Some(_) => {}
                None => {
                    let withdraw = |revision| Request::Withdraw {
                        service: *service,
                        revision,
                    };
                    undone.extend(publishing.leftover.map(withdraw));
                }
            }
        }
        for (service, subscribing) in &self.subscribes {
            if subscribing.wanted != subscribing.confirmed.is_some() {
                let service = *service;
                let subscribe = Request::Subscribe { service };
                undone.push(if subscribing.wanted {
                    subscribe
                } else {
                    Request::Unsubscribe { service }
                });
            }
        }
        undone
    }

    /// Forgets what was acknowledged on the lost connection.
    fn unlink(&mut self) {
        self.link = Link::None;
        self.generation += 1;
        for publishing in self.publishes.values_mut() {
            publishing.confirmed = None;
            publishing.leftover = None;
        }
        for subscribing in self.subscribes.values_mut() {
            subscribing.confirmed = None;
        }
    }

    /// Changes what the client wants.
    fn want(&mut self, now: Micros, act: &Act) {
        match act {
            Act::Publish {
                service,
                ports,
                shared,
            } => {
                self.revision += 1;
                let revision = self.revision;
                let (ports, shared) = if self.kind.beats() {
                    (vec![80], false)
                } else {
                    (ports.clone(), *shared)
                };

                // A new revision at the same addresses continues the earlier one.
                let wanted = &mut self.publishes.entry(*service).or_default().wanted;
                let held_since = match wanted {
                    Some(before) if before.ports == ports && before.shared == shared => {
                        before.held_since
                    }
                    _ => revision,
                };
                *wanted = Some(Content {
                    revision,
                    held_since,
                    ports,
                    shared,
                });
            }
            Act::Withdraw { service } => {
                self.revision += 1;
                if let Some(publishing) = self.publishes.get_mut(service) {
                    publishing.wanted = None;
                    publishing.leftover = Some(self.revision);
                }
            }
            Act::Subscribe { service } => {
                let subscribing = self.subscribes.entry(*service).or_default();
                // A request to unsubscribe may be on its way, so an earlier confirmation does not
                // count.
                if !std::mem::replace(&mut subscribing.wanted, true) {
                    subscribing.confirmed = None;
                }
            }
            Act::Unsubscribe { service } => {
                if let Some(subscribing) = self.subscribes.get_mut(service) {
                    subscribing.wanted = false;
                }
            }
            Act::Mute(mute) => self.answers = (!mute).then(|| self.answers.unwrap_or(now)),
            Act::ConnectTwice => self.connects_twice = true,
            Act::Roam(roams) => self.roams = *roams,
            Act::Freeze(lasts) => self.frozen_until = now + lasts,
            Act::Quit | Act::Die | Act::Begin | Act::Blip | Act::Move | Act::KeepUpdating => {}
        }
    }
}

impl Content {
    pub fn publish(&self, service: u8) -> Request {
        let Self {
            revision,
            ports,
            shared,
            ..
        } = self.clone();
        let batch = ports.len() > 1;
        Request::Publish {
            service,
            revision,
            ports,
            shared,
            batch,
        }
    }
}

impl World {
    pub fn act(&mut self, client: usize, act: Act) {
        let now = self.now;
        let actor = &mut self.clients[client];
        // The client notices a lost connection late, and then repeats everything.
        let shows = if act == Act::Blip {
            60 * SECOND
        } else {
            5 * SECOND
        };
        actor.unsteady_until = actor.unsteady_until.max(now + shows);
        if !actor.alive && act != Act::Begin {
            return;
        }
        match act {
            Act::Begin if !actor.alive => {
                actor.alive = true;
                actor.fresh = true;
                actor.server = actor.chance.index(self.hosts.len());
                let first = actor.timer(if actor.kind.beats() {
                    Timer::Beat
                } else {
                    Timer::Connect
                });
                self.later_at_client(MILLI, client, first);
            }
            Act::Begin => {}
            Act::Quit | Act::Die => self.stop_client(client, act == Act::Quit),
            Act::Blip => self.blip(client),
            Act::Move => self.end_connection(client, CloseReason::Moved),
            Act::KeepUpdating => self.update(client),
            act => {
                actor.want(now, &act);
                if actor.kind.beats() {
                    self.beating_asks(client);
                } else {
                    self.ask_undone(client);
                }
            }
        }
    }

    /// Publishes a new revision of the same addresses, and plans the next one.
    fn update(&mut self, client: usize) {
        let actor = &mut self.clients[client];
        let service = actor.chance.below(self.plan.services.into()) as u8;
        let after = actor.chance.within(100 * MILLI, 1_500 * MILLI);
        if let Some(Content { ports, shared, .. }) = actor
            .publishes
            .get(&service)
            .and_then(|one| one.wanted.clone())
        {
            self.act(
                client,
                Act::Publish {
                    service,
                    ports,
                    shared,
                },
            );
        }
        if self.now + after < self.plan.heal_at {
            self.later_at_client(after, client, AtClient::Update);
        }
    }

    fn stop_client(&mut self, client: usize, orderly: bool) {
        let ended = &mut self.clients[client];
        ended.alive = false;
        let (connection, host) = (ended.connection(), ended.host());
        ended.unlink();
        ended.publishes.clear();
        ended.subscribes.clear();
        ended.ticket = None;
        if let Some((connection, host)) = connection.zip(host) {
            // Without a message, the host has to notice it with its probes.
            let silent = ended.chance.within(20 * SECOND, 25 * SECOND);
            let (after, reason) = if orderly {
                (ended.delay(), CloseReason::TransportEnded)
            } else {
                (silent, CloseReason::Silent)
            };
            self.later_at_host(after, host, AtHost::Close { connection, reason });
        }
    }

    /// A connection ends, and both sides are told.
    pub fn end_connection(&mut self, client: usize, reason: CloseReason) {
        let Link::Open {
            connection, host, ..
        } = self.clients[client].link
        else {
            return;
        };
        let after = 2 * MILLI + self.clients[client].delay();
        self.later_at_host(after, host, AtHost::Close { connection, reason });
        self.later_at_client(after, client, AtClient::Lost { connection });
    }

    /// A connection ends, and neither side is told.
    fn blip(&mut self, client: usize) {
        let cut = &mut self.clients[client];
        let Some((connection, host)) = cut.connection().zip(cut.host()) else {
            return;
        };
        let found = cut.chance.within(20 * SECOND, 25 * SECOND);
        self.later_at_host(
            found,
            host,
            AtHost::Close {
                connection,
                reason: CloseReason::Silent,
            },
        );
        let notices = self.clients[client].silence_timeout();
        self.later_at_client(notices, client, AtClient::Lost { connection });
    }

    pub fn at_client(&mut self, client: usize, what: AtClient) {
        // A frozen client takes lists at once, because checkers compare them with the present.
        let may_have_list = matches!(what, AtClient::Pushed { .. } | AtClient::Answered { .. });
        let frozen_until = self.clients[client].frozen_until;
        if self.now < frozen_until && !may_have_list {
            return self.at(frozen_until, Event::Client { client, what });
        }

        let is_current = |connection| self.clients[client].connection() == Some(connection);
        match what {
            AtClient::Opened { connection } if is_current(connection) => {
                self.opened(client, connection);
            }
            AtClient::Opened { .. } => {}
            AtClient::Update => self.update(client),
            AtClient::Rejected { connection } if is_current(connection) => {
                self.connection_refused(client);
            }
            AtClient::Lost { connection } if is_current(connection) => self.lost(client),
            AtClient::Reset { connection } if is_current(connection) => {
                self.end_connection(client, CloseReason::Moved);
            }
            AtClient::Answered { connection, answer } if is_current(connection) => {
                self.answered(client, answer);
            }
            AtClient::Pushed {
                connection,
                push,
                list,
            } if is_current(connection) => {
                self.pushed(client, push, &list);
            }
            AtClient::Probed { connection, sent } if is_current(connection) => {
                let Some(host) = self.clients[client].host() else {
                    return;
                };
                self.later_at_host(MILLI, host, AtHost::DetectionAnswered { connection, sent });
            }
            AtClient::Returned { ticket, answer } => self.returned(client, ticket, answer.as_ref()),
            AtClient::Timer {
                what: Timer::GiveUp { connection },
                ..
            } if is_current(connection) => {
                self.maybe_give_up(client, connection);
            }
            AtClient::Timer { generation, what }
                if generation == self.clients[client].generation =>
            {
                self.timer_fires(client, what);
            }
            _ => {}
        }
    }

    fn timer_fires(&mut self, client: usize, what: Timer) {
        match what {
            _ if !self.clients[client].alive => {}
            Timer::Connect => self.connect(client),
            Timer::Redo => {
                self.ask_undone(client);
                let (again, period) = (
                    self.clients[client].timer(Timer::Redo),
                    self.clients[client].kind.redo(),
                );
                self.later_at_client(period, client, again);
            }
            Timer::Beat => self.beat(client),
            Timer::GiveUp { .. } => {}
        }
    }

    fn connect(&mut self, client: usize) {
        let connection = self.number();
        let next = self.server_behind(self.clients[client].server);
        let connecting = &mut self.clients[client];
        let host = match connecting.route {
            Route::SameNode => connecting.server,
            Route::BackOnce if !connecting.fresh => {
                connecting.route = Route::NextNode;
                connecting.server
            }
            Route::BackOnce | Route::NextNode => next,
        };
        connecting.server = host;
        connecting.link = Link::Opening { connection, host };
        let (after, give_up) = (
            connecting.delay(),
            connecting.timer(Timer::GiveUp { connection }),
        );
        self.later_at_host(after, host, AtHost::Open { client, connection });
        self.later_at_client(3 * SECOND, client, give_up);
    }

    fn opened(&mut self, client: usize, connection: u64) {
        let since = self.now;
        let opened = &mut self.clients[client];
        let Link::Opening { host, .. } = opened.link else {
            return;
        };
        opened.link = Link::Open {
            connection,
            host,
            since,
        };
        opened.rejections = 0;
        let after = if std::mem::take(&mut opened.fresh) {
            MILLI
        } else {
            opened.kind.first_redo(since, opened.phase)
        };
        let redo = opened.timer(Timer::Redo);
        self.later_at_client(after, client, redo);
        if self.hosts[host].paused > 0 {
            let (after, give_up) = (
                self.clients[client].silence_timeout(),
                Timer::GiveUp { connection },
            );
            let what = self.clients[client].timer(give_up);
            self.later_at_client(after, client, what);
        }
    }

    fn connection_refused(&mut self, client: usize) {
        let rejected = &mut self.clients[client];
        rejected.unlink();
        rejected.rejections += 1;
        let after = (100 * MILLI * u64::from(rejected.rejections)).min(5 * SECOND);
        let after = after.max(rejected.reconnect_delay);
        let again = rejected.timer(Timer::Connect);
        self.later_at_client(after, client, again);
    }

    fn lost(&mut self, client: usize) {
        let loser = &mut self.clients[client];
        loser.unlink();
        let after = loser.kind.notices(&mut loser.chance);
        let again = loser.timer(Timer::Connect);
        self.later_at_client(after, client, again);
    }

    /// The host did not answer for too long. The client closes its end and connects to another
    /// host.
    fn maybe_give_up(&mut self, client: usize, connection: u64) {
        let (Link::Opening { host, .. } | Link::Open { host, .. }) = self.clients[client].link
        else {
            return;
        };
        let opening = matches!(self.clients[client].link, Link::Opening { .. });
        let knows = self.hosts[host]
            .process
            .as_ref()
            .is_some_and(|one| one.sessions.contains_key(&connection));
        let hangs =
            self.hosts[host].paused > 0 && self.now - self.hosts[host].paused_at >= 3 * SECOND;
        if knows && !hangs && !opening {
            return;
        }
        self.note(|| format!("client {client} gives up its connection to host {host}"));
        self.later_at_host(
            MILLI,
            host,
            AtHost::Close {
                connection,
                reason: CloseReason::TransportEnded,
            },
        );
        self.lost(client);
    }

    fn ask_undone(&mut self, client: usize) {
        let asker = &self.clients[client];
        let Link::Open {
            connection, host, ..
        } = asker.link
        else {
            return;
        };
        for (order, request) in asker.undone().into_iter().enumerate() {
            // The requests of one program arrive in order.
            let at = self.now + MILLI + order as u64;
            self.at(
                at,
                Event::Host {
                    host,
                    what: AtHost::Ask {
                        connection,
                        request,
                    },
                },
            );
        }
    }

    fn answered(&mut self, client: usize, answer: Answer) {
        let now = self.now;
        let caller = &mut self.clients[client];
        match answer {
            Answer::Published { service, revision } => {
                let mut has_reconnected = false;
                if let Some(publishing) = caller.publishes.get_mut(&service) {
                    if publishing.confirmed.is_none() {
                        has_reconnected = publishing.answered > publishing.withdrawn;
                        publishing.answered = Some(now);
                    }
                    publishing.confirmed = Some((revision, now));
                    if publishing.stood.is_none_or(|(stood, _)| stood != revision) {
                        publishing.stood = Some((revision, now));
                    }
                }
                if has_reconnected && std::mem::take(&mut caller.connects_twice) {
                    self.end_connection(client, CloseReason::StreamEnded);
                }
            }
            Answer::Withdrawn { service, revision } => {
                if let Some(publishing) = caller.publishes.get_mut(&service) {
                    publishing.confirmed = None;
                    publishing.withdrawn = Some(now);
                    if publishing.first_withdrawn <= publishing.answered {
                        publishing.first_withdrawn = Some(now);
                    }
                    publishing.leftover =
                        publishing.leftover.filter(|leftover| *leftover > revision);
                }
            }
            Answer::Subscribed { list } => {
                if let Some(subscribing) = caller.subscribes.get_mut(&list.service) {
                    subscribing.confirmed = Some(now);
                }
                self.offer(client, &list);
            }
            Answer::Unsubscribed { service } => {
                if caller
                    .subscribes
                    .get(&service)
                    .is_some_and(|subscribing| !subscribing.wanted)
                {
                    caller.subscribes.remove(&service);
                }
            }
            Answer::Beat { .. } | Answer::Failed => {}
        }
    }

    fn pushed(&mut self, client: usize, push: PushNo, list: &List) {
        self.offer(client, list);
        let caller = &mut self.clients[client];
        let Link::Open {
            connection, host, ..
        } = caller.link
        else {
            return;
        };
        if caller.answering_since().is_some() {
            let after = caller.delay() + caller.frozen_until.saturating_sub(self.now);
            self.later_at_host(
                after,
                host,
                AtHost::Ack {
                    connection,
                    push,
                    success: true,
                },
            );
        }
    }

    fn offer(&mut self, client: usize, list: &List) {
        let Some(host) = self.clients[client].host() else {
            return;
        };
        let Some(subscribing) = self.clients[client].subscribes.get_mut(&list.service) else {
            return;
        };
        let offer = subscribing.offer(host, list);
        match offer {
            Offer::Taken(before) => {
                crate::properties::taken(self, (client, host), list, before.as_ref());
            }
            Offer::Older(from, held) | Offer::Equal(from, held) => {
                let what = format!("client {client}, host {host}, service {}", list.service);
                let what = format!(
                    "{what}: a list stamped {} does not replace {held}",
                    list.stamp
                );
                crate::properties::dropped(self, (from, host), (held, list.stamp), what);
                let is_out_of_reach = !crate::properties::can_follow(self, held);
                let kept = self.clients[client]
                    .subscribes
                    .get_mut(&list.service)
                    .and_then(|one| one.held.as_mut());
                kept.expect("it ignored the list for this one")
                    .is_out_of_reach = is_out_of_reach;
            }
        }
    }
}
