//! Clients that behave like their SDKs: how soon they notice a lost connection, when they
//! reconnect, and when they register again. The times were measured with the official SDKs.

mod beating;
mod held;
mod session;

use std::collections::BTreeMap;

pub use held::{Held, entries};
use roster_engine_test_support::Chance;
use roster_model::Attributes;

use crate::event::{MILLI, Micros, SECOND, Timer};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Java,
    Go,
    CSharp,
    Rust,
    Python,
    /// Over HTTP, with heartbeats.
    Node,
    /// The client of `roster chaos`. It leaves a node after one failed call, and registers again as
    /// soon as it is connected.
    Eager,
}

impl Kind {
    pub const SDKS: [Kind; 6] = [
        Kind::Java,
        Kind::Go,
        Kind::CSharp,
        Kind::Rust,
        Kind::Python,
        Kind::Node,
    ];

    pub fn attributes(self) -> Attributes {
        let agent = match self {
            Kind::Java => "Nacos-Java-Client:v2.5.1",
            Kind::Go => "Nacos-Go-Client:v2.3.5",
            Kind::CSharp => "Nacos-CSharp-Client:v1.3.10",
            Kind::Rust => "Nacos-Rust-Client:0.8.3",
            Kind::Python => "Nacos-Python-Client:v3.2.0",
            Kind::Node => "Nacos-Java-Client:v1.0.0",
            Kind::Eager => "",
        };
        Attributes {
            agent: agent.into(),
            ..Attributes::default()
        }
    }

    pub fn beats(self) -> bool {
        self == Kind::Node
    }

    /// Whether a node that is cut off sends this client away.
    pub fn is_evacuated(self) -> bool {
        self != Kind::Rust
    }

    /// The lease after the client lost its node. The simulation has its own values, to check those
    /// of the node.
    pub fn lease(self) -> Micros {
        match self {
            Kind::Java => 30 * SECOND,
            Kind::Go => 20 * SECOND,
            Kind::Rust => 40 * SECOND,
            Kind::Python => 55 * SECOND,
            Kind::CSharp | Kind::Node | Kind::Eager => 35 * SECOND,
        }
    }

    /// The lease after a running node or a proxy ended its connection.
    pub fn reconnect_lease(self) -> Micros {
        match self {
            Kind::Java | Kind::Go => 10 * SECOND,
            Kind::Rust => 25 * SECOND,
            Kind::Python => 40 * SECOND,
            Kind::CSharp | Kind::Node | Kind::Eager => 35 * SECOND,
        }
    }

    /// The time from the end of a connection to the next attempt.
    fn notices(self, chance: &mut Chance) -> Micros {
        match self {
            Kind::Java | Kind::Python | Kind::Node => chance.within(2 * MILLI, 20 * MILLI),
            Kind::Go => chance.within(100 * MILLI, 300 * MILLI),
            Kind::Eager => chance.within(MILLI, 800 * MILLI),
            // It notices with its next health check.
            Kind::CSharp => chance.within(100 * MILLI, 6 * SECOND),
            Kind::Rust => chance.within(2 * SECOND, 10 * SECOND),
        }
    }

    /// The pause between two checks for missing registrations.
    fn redo(self) -> Micros {
        match self {
            Kind::Go => SECOND,
            Kind::Python => 30 * SECOND,
            _ => 3 * SECOND,
        }
    }

    /// The time from a new connection to the first of these checks. They run all the time. Of the
    /// SDKs, only Go checks as soon as it is connected.
    fn first_redo(self, now: Micros, phase: Micros) -> Micros {
        match self {
            Kind::Go => 100 * MILLI,
            Kind::Eager => MILLI,
            _ => self.redo() - (now + phase) % self.redo(),
        }
    }
}

/// Where the next connection of a client leads.
#[derive(Clone, Copy, Debug)]
pub enum Route {
    /// The client knows all nodes.
    NextNode,
    /// A load balancer happens to choose the same node again, and after that another one.
    BackOnce,
    /// The client knows one node, or a load balancer hashes its address.
    SameNode,
}

#[derive(Debug)]
pub struct Client {
    pub kind: Kind,
    pub number: usize,
    pub alive: bool,
    /// Until then, its actions and its messages wait.
    pub frozen_until: Micros,
    pub link: Link,
    pub route: Route,
    pub publishes: BTreeMap<u8, Publishing>,
    pub subscribes: BTreeMap<u8, Subscribing>,
    chance: Chance,
    /// Moves the times of its regular checks.
    pub phase: Micros,
    /// Whether it connects twice after its next lost connection, and registers on the first one.
    pub connects_twice: bool,
    /// The time that it loses at each address that does not answer.
    pub reconnect_delay: Micros,
    /// The generation of its timers. Older timers are ignored.
    generation: u32,
    revision: u32,
    /// The next server to connect to.
    server: usize,
    rejections: u32,
    /// Since when it acknowledges pushes, if it does.
    answers: Option<Micros>,
    roams: bool,
    /// The HTTP request without a response.
    ticket: Option<u64>,
    /// The port of its next connection.
    port: u16,
    /// Whether this program has never had a connection.
    fresh: bool,
    /// The last connection whose node died or left, and when.
    pub orphaned: Option<(u64, Micros)>,
    /// When its node last died or left while everything was registered.
    pub bereft_at: Option<Micros>,
    /// Until then, its own actions may cause changes.
    pub unsteady_until: Micros,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Link {
    None,
    Opening {
        connection: u64,
        host: usize,
    },
    Open {
        connection: u64,
        host: usize,
        since: Micros,
    },
}

/// What a client wants to publish for a service, and what nodes acknowledged.
#[derive(Clone, Debug, Default)]
pub struct Publishing {
    pub wanted: Option<Content>,
    /// The revision that was acknowledged on this connection, and when.
    pub confirmed: Option<(u32, Micros)>,
    /// The same for any connection, since the first acknowledgement.
    pub stood: Option<(u32, Micros)>,
    /// When the last connection first acknowledged it.
    pub answered: Option<Micros>,
    /// A revision that may be published although the client does not want it any more.
    pub leftover: Option<u32>,
    /// When a deregistration was last acknowledged.
    pub withdrawn: Option<Micros>,
    /// The first such time since `answered`. A second deregistration removes nothing.
    pub first_withdrawn: Option<Micros>,
    /// For HTTP clients: when a heartbeat last succeeded.
    pub beaten: Option<Micros>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Content {
    pub revision: u32,
    /// The revision since which the client has wanted these addresses without a break.
    pub held_since: u32,
    pub ports: Vec<u16>,
    pub shared: bool,
}

#[derive(Clone, Debug, Default)]
pub struct Subscribing {
    pub wanted: bool,
    /// Since when it is subscribed on this connection.
    pub confirmed: Option<Micros>,
    pub held: Option<Held>,
}

impl Client {
    pub fn new(seed: u64, number: usize, kind: Kind) -> Self {
        Self {
            kind,
            number,
            alive: false,
            frozen_until: 0,
            link: Link::None,
            route: Route::NextNode,
            publishes: BTreeMap::new(),
            subscribes: BTreeMap::new(),
            chance: Chance::new(seed, 5_000 + number as u64),
            phase: 1_700 * MILLI * number as u64,
            connects_twice: false,
            reconnect_delay: 0,
            generation: 0,
            revision: 0,
            server: 0,
            rejections: 0,
            answers: Some(0),
            roams: false,
            ticket: None,
            port: 40_000,
            fresh: true,
            orphaned: None,
            bereft_at: None,
            unsteady_until: 0,
        }
    }

    pub fn host(&self) -> Option<usize> {
        match self.link {
            Link::Open { host, .. } => Some(host),
            _ => None,
        }
    }

    pub fn connection(&self) -> Option<u64> {
        match self.link {
            Link::Open { connection, .. } | Link::Opening { connection, .. } => Some(connection),
            Link::None => None,
        }
    }

    /// Since when it acknowledges pushes, if it does.
    pub fn answering_since(&self) -> Option<Micros> {
        self.answers
    }

    /// Whether everything that it wants to publish was acknowledged on this connection.
    pub fn all_confirmed(&self) -> bool {
        let confirmed = |one: &Publishing| one.confirmed.map(|(revision, _)| revision);
        let wanted = |one: &Publishing| one.wanted.as_ref().map(|content| content.revision);
        self.publishes
            .values()
            .all(|one| wanted(one) == confirmed(one))
    }

    pub fn next_port(&mut self) -> u16 {
        self.port += 1;
        self.port
    }

    /// The delay of a message to or from this client.
    pub fn delay(&mut self) -> Micros {
        self.chance.within(200, 3 * MILLI)
    }

    fn timer(&self, what: Timer) -> crate::event::AtClient {
        crate::event::AtClient::Timer {
            generation: self.generation,
            what,
        }
    }
}

impl Content {
    /// The addresses in this content, if the client with this number publishes it.
    pub fn addresses(&self, client: usize) -> impl Iterator<Item = (String, u16)> + '_ {
        let ip = if self.shared {
            crate::SHARED_IP.to_owned()
        } else {
            crate::client_ip(client)
        };
        self.ports.iter().map(move |port| (ip.clone(), *port))
    }
}
