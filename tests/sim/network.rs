//! The network: paths with delays and interruptions, and streams. It knows nothing about nodes.
//!
//! A stream delivers messages in order. While a path is cut, messages wait, as with TCP. When the
//! path works again they are delivered. If a host notices the cut first, the stream ends and they
//! are lost. A wild network also loses, repeats and reorders single messages. TCP never does this,
//! but nodes must tolerate it.

use roster_engine_test_support::Chance;
use roster_model::{Incarnation, NodeId};
use roster_wire::peer::Message;

use crate::event::{MILLI, Micros, SECOND};

/// The stream breaks if more messages than this are in transit.
pub const IN_FLIGHT: u32 = 64;
/// A wild network holds some messages back for up to this time.
pub const OVERTAKEN: Micros = 3 * SECOND;

#[derive(Debug)]
pub enum Stream {
    Closed,
    Dialling,
    Open { peer: Incarnation, incarnation: u32 },
}

/// One direction between two hosts, and the stream that the first one opened.
#[derive(Debug)]
pub struct Link {
    chance: Chance,
    base: Micros,
    /// The number of faults that cut this direction.
    pub cuts: u32,
    /// The delay that faults add.
    pub slowed: Micros,
    /// Number of the stream. Events for an earlier one are ignored.
    pub number: u32,
    pub stream: Stream,
    pub failures: u32,
    pub in_flight: u32,
    /// When the sender last gave up a stream that still delivered, because the way back was cut.
    pub abandoned_at: Option<Micros>,
    last_arrival: Micros,
    pub held: Vec<(Incarnation, Message)>,
}

#[derive(Debug)]
pub struct Network {
    hosts: usize,
    wild: bool,
    links: Vec<Link>,
    chance: Chance,
    /// How many messages were sent on streams.
    pub sent: u64,
}

/// What happens to a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Arrives(Micros),
    Twice(Micros, Micros),
    /// It waits until the path works again.
    Held,
    Lost,
    /// Too many messages are in transit.
    Breaks,
}

impl Network {
    pub fn new(seed: u64, hosts: usize, wild: bool) -> Self {
        let links = (0..hosts * hosts).map(|link| {
            let (a, b) = (link / hosts, link % hosts);
            // Both directions have the same delay.
            let mut pair = Chance::new(seed, 1_000 + (a.min(b) * hosts + a.max(b)) as u64);
            let far = pair.percent(10);
            let base = if far {
                pair.within(50 * MILLI, 300 * MILLI)
            } else {
                pair.within(100, 3 * MILLI)
            };
            let chance = Chance::new(seed, 2_000 + link as u64);
            Link {
                chance,
                base,
                cuts: 0,
                slowed: 0,
                number: 0,
                stream: Stream::Closed,
                failures: 0,
                in_flight: 0,
                abandoned_at: None,
                last_arrival: 0,
                held: Vec::new(),
            }
        });
        Self {
            hosts,
            wild,
            links: links.collect(),
            chance: Chance::new(seed, 3_000),
            sent: 0,
        }
    }

    /// Random numbers that belong to no link.
    pub fn chance(&mut self) -> &mut Chance {
        &mut self.chance
    }

    pub fn link(&self, from: usize, to: usize) -> &Link {
        &self.links[from * self.hosts + to]
    }

    pub fn link_mut(&mut self, from: usize, to: usize) -> &mut Link {
        &mut self.links[from * self.hosts + to]
    }

    pub fn is_cut(&self, a: usize, b: usize) -> bool {
        self.link(a, b).cuts > 0 || self.link(b, a).cuts > 0
    }

    /// Whether any path is cut.
    pub fn has_cut(&self) -> bool {
        self.links.iter().any(|link| link.cuts > 0)
    }

    /// Whether no message is lost, and all paths are as short as within one site.
    pub fn is_fast(&self) -> bool {
        !self.wild
            && self
                .links
                .iter()
                .all(|link| link.usual_delay() < 10 * MILLI)
    }

    /// The host and the stream number of the stream from `from` to this node.
    pub fn leads_to(&self, from: usize, node: NodeId) -> Option<(usize, u32)> {
        (0..self.hosts).find_map(|to| match self.link(from, to).stream {
            Stream::Open { peer, incarnation } if peer.node == node => Some((to, incarnation)),
            _ => None,
        })
    }

    /// Whether all members have streams to each other, and to nobody else.
    pub fn is_whole(&self, members: &[bool]) -> bool {
        let wanted = |index: usize| {
            let (from, to) = (index / self.hosts, index % self.hosts);
            from != to && members[from] && members[to]
        };
        self.links
            .iter()
            .enumerate()
            .all(|(index, link)| wanted(index) == link.is_open())
    }

    /// Decides what happens to a message on the stream between two hosts.
    pub fn send(&mut self, now: Micros, from: usize, to: usize) -> Fate {
        self.sent += 1;
        let wild = self.wild;
        let link = self.link_mut(from, to);
        if link.in_flight >= IN_FLIGHT {
            return Fate::Breaks;
        }
        if wild && link.chance.percent(3) {
            return Fate::Lost;
        }
        link.in_flight += 1;
        if link.cuts > 0 {
            return Fate::Held;
        }
        let at = link.arrival(now, wild);
        if wild && link.chance.percent(3) {
            link.in_flight += 1;
            return Fate::Twice(at, link.arrival(now, wild) + link.chance.below(SECOND));
        }
        Fate::Arrives(at)
    }

    /// When a message arrives that needs no order.
    pub fn once(&mut self, now: Micros, from: usize, to: usize) -> Option<Micros> {
        let link = self.link_mut(from, to);
        (link.cuts == 0).then(|| now + link.delay())
    }

    pub fn round_trip(&mut self, from: usize, to: usize) -> Micros {
        self.link_mut(from, to).delay() + self.link_mut(to, from).delay()
    }
}

impl Link {
    pub fn is_open(&self) -> bool {
        matches!(self.stream, Stream::Open { .. })
    }

    /// Most messages arrive within this time.
    pub fn usual_delay(&self) -> Micros {
        self.base * 3 / 2 + self.slowed
    }

    pub fn delay(&mut self) -> Micros {
        let spread = self.base / 2 + 100;
        // Seldom much longer, as after a lost packet.
        let rare = if self.chance.percent(1) {
            self.chance.below(200 * MILLI)
        } else {
            0
        };
        self.base + self.chance.below(spread) + rare + self.slowed
    }

    fn arrival(&mut self, now: Micros, wild: bool) -> Micros {
        if wild && self.chance.percent(5) {
            return now + self.delay() + self.chance.below(OVERTAKEN);
        }
        self.last_arrival = self.last_arrival.max(now + self.delay());
        self.last_arrival
    }

    /// When a delayed message arrives after the path works again.
    pub fn released(&mut self, now: Micros) -> Micros {
        self.last_arrival = self
            .last_arrival
            .max(now + self.chance.within(50 * MILLI, SECOND));
        self.last_arrival
    }

    /// How long a host needs to notice that a silent stream has ended.
    pub fn detection(&mut self) -> Micros {
        self.chance.within(3 * SECOND, 8 * SECOND)
    }

    /// The pause before the next attempt to connect.
    pub fn backoff(&mut self) -> Micros {
        let longest = ((100 * MILLI) << self.failures.min(5)).min(2 * SECOND);
        self.failures += 1;
        self.chance.within(longest / 2, longest)
    }

    /// Ends the stream. Waiting messages are lost.
    pub fn close(&mut self) {
        self.stream = Stream::Closed;
        self.number += 1;
        self.in_flight = 0;
        self.held.clear();
    }
}
