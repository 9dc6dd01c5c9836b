//! Streams between hosts: they are opened, carry messages, end, and are opened again.

use roster_engine::node::{Input, WriteOperation};
use roster_model::{ClientId, NodeId, ServiceKey};
use roster_wire::peer::Message;

use crate::{
    deliberate_bug::DeliberateBug,
    event::{AtHost, Event, MILLI, SECOND},
    network::{Fate, Stream},
    world::World,
};

impl World {
    /// A node sends a message to another one.
    pub fn send(&mut self, from: usize, to: NodeId, message: Message) {
        // Without a stream the message is lost, and the node knows that.
        let Some((to, incarnation)) = self.network.leads_to(from, to) else {
            return;
        };

        let message = match self.bug {
            Some(bug) => bug.carry(message, &mut self.sent_states),
            None => Some(message),
        };
        let Some(message) = message else { return };
        self.fake_sync_ack(from, to, &message);

        let process = self.hosts[from].process.as_ref().expect("it speaks");
        let sender = process.node.cluster().this;
        let stream = self.network.link(from, to).number;
        let arrival = |message| Event::Host {
            host: to,
            what: AtHost::Arrive {
                from,
                stream,
                incarnation,
                sender,
                message,
                buffered: false,
            },
        };

        match self.network.send(self.now, from, to) {
            Fate::Arrives(at) => self.at(at, arrival(message)),
            Fate::Twice(first, second) => {
                self.at(first, arrival(message.clone()));
                self.at(second, arrival(message));
            }
            Fate::Held => self.network.link_mut(from, to).held.push((sender, message)),
            Fate::Lost => self.note(|| format!("lost {from} to {to}")),
            Fate::Breaks => self.break_stream(from, to),
        }
    }

    /// A deliberate bug: the sender believes that its publications have arrived.
    fn fake_sync_ack(&mut self, from: usize, to: usize, message: &Message) {
        let (Some(DeliberateBug::LostDirtyFlag), Message::Sync { number, .. }) =
            (self.bug, message)
        else {
            return;
        };
        let Stream::Open { peer, .. } = self.network.link(from, to).stream else {
            return;
        };
        let (address, message) = (
            self.hosts[to].address.clone(),
            Message::SyncTaken { number: *number },
        );
        self.feed(
            from,
            Input::Peer {
                address,
                from: peer,
                message,
            },
        );
    }

    /// A deliberate bug: a node replaces its own publications by what another one knows about them.
    fn overwrite_native(&mut self, from: usize, to: usize) {
        if self.bug != Some(DeliberateBug::SnapshotOverNative) {
            return;
        }
        let Some(process) = self.hosts[to].process.as_ref() else {
            return;
        };
        let natives: Vec<ClientId> = process
            .sessions
            .values()
            .map(|session| session.id.clone())
            .collect();
        for id in natives {
            let snapshot = self.services_of(from, &id);
            let Some(snapshot) = snapshot else { continue };
            for service in self.services_of(to, &id).unwrap_or_default() {
                if !snapshot.contains(&service) {
                    self.feed(
                        to,
                        Input::write(id.clone(), service, WriteOperation::Deregister),
                    );
                }
            }
        }
    }

    /// The services for which a client publishes, as this host knows it.
    fn services_of(&mut self, host: usize, id: &ClientId) -> Option<Vec<ServiceKey>> {
        let now = self.hosts[host].now(self.now);
        let (detail, _) = self.hosts[host].reader()?.client(now, id).ok()??;
        Some(
            detail
                .publishes
                .into_iter()
                .map(|(service, _)| ServiceKey::clone(&service))
                .collect(),
        )
    }

    pub fn arrive(&mut self, host: usize, what: AtHost) {
        let AtHost::Arrive {
            from,
            stream,
            incarnation,
            sender,
            message,
            buffered,
        } = what
        else {
            return;
        };

        let link = self.network.link_mut(from, host);
        let current = link.number == stream;
        if current {
            link.in_flight = link.in_flight.saturating_sub(1);
        }
        // The messages of an earlier stream are lost. A wild network delivers them all the same.
        if self.hosts[host].incarnation != incarnation || !(current || buffered || self.plan.wild) {
            return;
        }

        let address = self.hosts[from].address.clone();
        self.feed(
            host,
            Input::Peer {
                address,
                from: sender,
                message,
            },
        );
    }

    pub fn dial(&mut self, host: usize, incarnation: u32, to: usize) {
        let is_free = matches!(self.network.link(host, to).stream, Stream::Closed);
        if !self.is_running(host, incarnation) || !self.hosts[host].knows(to) || !is_free {
            return;
        }

        let mut after = self.network.round_trip(host, to);
        self.network.link_mut(host, to).stream = Stream::Dialling;
        let stream = self.network.link(host, to).number;

        let target = &self.hosts[to];
        let mut outcome = None;
        let mut vacant = false;
        if self.network.is_cut(host, to) || target.paused > 0 {
            // Nothing answers, so the attempt times out.
            after = 3 * SECOND;
        } else if target.knows(host) {
            match &target.process {
                Some(process) => outcome = Some((target.incarnation, process.node.cluster().this)),
                None => vacant = true,
            }
        }

        let dialled = AtHost::Dialled {
            incarnation,
            to,
            stream,
            outcome,
            vacant,
        };
        self.later_at_host(after, host, dialled);
    }

    /// An attempt to connect that hung during a cut may succeed as soon as the path works.
    pub fn resume_dial(&mut self, host: usize, to: usize) {
        let hangs = matches!(self.network.link(host, to).stream, Stream::Dialling);
        if hangs && !self.network.is_cut(host, to) && self.network.chance().percent(70) {
            self.network.link_mut(host, to).close();
            self.later_at_host(
                MILLI,
                host,
                AtHost::Dial {
                    incarnation: self.hosts[host].incarnation,
                    to,
                },
            );
        }
    }

    pub fn dialled(&mut self, host: usize, what: &AtHost) {
        let &AtHost::Dialled {
            incarnation,
            to,
            stream,
            outcome,
            vacant,
        } = what
        else {
            return;
        };
        if self.hosts[host].incarnation != incarnation
            || self.network.link(host, to).number != stream
        {
            return;
        }

        // The peer may have ended, or removed this host, since it answered.
        let outcome = outcome.filter(|(incarnation, _)| {
            self.is_running(to, *incarnation) && self.hosts[to].knows(host)
        });
        let Some((peer_incarnation, peer)) = outcome else {
            self.unlinked(host, (incarnation, to), vacant);
            return;
        };

        let link = self.network.link_mut(host, to);
        link.stream = Stream::Open {
            peer,
            incarnation: peer_incarnation,
        };
        link.failures = 0;
        let address = self.hosts[to].address.clone();
        self.feed(host, Input::Linked { address, peer });
        self.overwrite_native(host, to);
        if self.network.is_cut(host, to) {
            self.watch(host, to);
        }
    }

    /// The host learns that it has no stream, and tries again after a pause.
    pub fn unlinked(&mut self, host: usize, (incarnation, to): (u32, usize), vacant: bool) {
        if self.hosts[host].incarnation != incarnation || self.hosts[host].process.is_none() {
            return;
        }
        let link = self.network.link_mut(host, to);
        link.close();
        if !self.hosts[host].knows(to) {
            return;
        }
        let pause = link.backoff();
        let address = self.hosts[to].address.clone();
        self.feed(host, Input::Unlinked { address, vacant });
        self.later_at_host(pause, host, AtHost::Dial { incarnation, to });
    }

    pub fn break_stream(&mut self, from: usize, to: usize) {
        if matches!(self.network.link(from, to).stream, Stream::Open { .. }) {
            self.network.link_mut(from, to).close();
            let incarnation = self.hosts[from].incarnation;
            self.later_at_host(MILLI, from, AtHost::Unlinked { incarnation, to });
        }
    }

    /// A host notices after a while if nothing arrives.
    pub fn watch(&mut self, from: usize, to: usize) {
        let link = self.network.link_mut(from, to);
        let (after, stream) = (link.detection(), link.number);
        self.at(self.now + after, Event::Detect { from, to, stream });
    }

    pub fn detect(&mut self, from: usize, to: usize, stream: u32) {
        let target = &self.hosts[to];
        // This is another process, which does not know the stream.
        let other = match self.network.link(from, to).stream {
            Stream::Open { incarnation, .. } => {
                target.process.is_none() || target.incarnation != incarnation
            }
            Stream::Closed | Stream::Dialling => false,
        };
        let dead = other || self.network.is_cut(from, to) || target.paused > 0;
        if dead && self.network.link(from, to).number == stream {
            if self.network.link(from, to).cuts == 0 && self.network.is_cut(from, to) {
                self.network.link_mut(from, to).abandoned_at = Some(self.now);
            }
            self.break_stream(from, to);
        }
    }

    /// Delivers the messages that waited for the path.
    pub fn release(&mut self, from: usize, to: usize) {
        let link = self.network.link_mut(from, to);
        let (stream, Stream::Open { incarnation, .. }) = (link.number, &link.stream) else {
            return;
        };
        let incarnation = *incarnation;
        for (sender, message) in std::mem::take(&mut link.held) {
            let at = self.network.link_mut(from, to).released(self.now);
            let what = AtHost::Arrive {
                from,
                stream,
                incarnation,
                sender,
                message,
                buffered: false,
            };
            self.at(at, Event::Host { host: to, what });
        }
    }
}
