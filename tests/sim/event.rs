//! All events of the simulation.

use std::{ops::Range, sync::Arc};

use bytes::Bytes;
use roster_engine::{health::ProbeId, node::Input, push::PushNo};
use roster_model::{
    CloseReason, Incarnation, Millis, ProbeResult, PublicationState, SteadyTime, Tick,
};
use roster_wire::peer::Message;

/// Simulated time since the start, in microseconds.
pub type Micros = u64;
pub const MILLI: Micros = 1_000;
pub const SECOND: Micros = 1_000_000;

#[derive(Clone, Debug)]
pub enum Event {
    /// An action of the plan starts or ends.
    Begin(usize),
    End(usize),
    /// All faults end.
    Heal,
    /// The properties are checked.
    Check,
    /// Origins change, and are followed.
    Origins,
    /// An event at a host. It waits while the host is paused.
    Host {
        host: usize,
        what: AtHost,
    },
    /// An event at a client.
    Client {
        client: usize,
        what: AtClient,
    },
    /// A check whether a stream still works.
    Detect {
        from: usize,
        to: usize,
        stream: u32,
    },
    /// A host starts, unless a fault prevents it.
    Start(usize),
}

#[derive(Clone, Debug)]
pub enum AtHost {
    Alarm {
        incarnation: u32,
    },
    Duty {
        incarnation: u32,
    },
    IdleScan {
        incarnation: u32,
    },
    /// The disk has a higher ceiling of the clock.
    CeilingStored {
        incarnation: u32,
        asked: u64,
    },
    /// Lists for pushes are encoded.
    Encoded {
        incarnation: u32,
        input: Box<Input>,
    },
    /// The process gets the signal to stop.
    Terminate {
        incarnation: u32,
    },
    Drain {
        incarnation: u32,
        slice: u32,
    },
    /// The host gets the list of members.
    Members {
        incarnation: u32,
    },
    /// The host connects to another one.
    Dial {
        incarnation: u32,
        to: usize,
    },
    Dialled {
        incarnation: u32,
        to: usize,
        stream: u32,
        outcome: Option<(u32, Incarnation)>,
        /// Whether the connection was refused because nobody listens.
        vacant: bool,
    },
    Unlinked {
        incarnation: u32,
        to: usize,
    },
    /// A message of another host arrives.
    Arrive {
        from: usize,
        stream: u32,
        incarnation: u32,
        sender: Incarnation,
        message: Message,
        /// Whether the kernel took it while the process was paused. Then it outlives its stream.
        buffered: bool,
    },
    /// The result of a health check arrives.
    Probed {
        incarnation: u32,
        probe: ProbeId,
        result: ProbeResult,
    },
    Open {
        client: usize,
        connection: u64,
    },
    Close {
        connection: u64,
        reason: CloseReason,
    },
    Ask {
        connection: u64,
        request: Request,
    },
    Ack {
        connection: u64,
        push: PushNo,
        success: bool,
    },
    DetectionAnswered {
        connection: u64,
        sent: Tick,
    },
    Http {
        client: usize,
        ticket: u64,
        request: Request,
    },
    /// Another host forwards a request of a client.
    Forwarded {
        from: usize,
        incarnation: u32,
        ticket: u64,
        client: usize,
        request: Request,
        valid: Range<SteadyTime>,
    },
    ForwardAnswered {
        incarnation: u32,
        ticket: u64,
        answer: Option<Answer>,
        state: Option<Arc<PublicationState>>,
    },
    ForwardDeadline {
        incarnation: u32,
        ticket: u64,
    },
}

#[derive(Clone, Debug)]
pub enum AtClient {
    Opened {
        connection: u64,
    },
    Rejected {
        connection: u64,
    },
    Lost {
        connection: u64,
    },
    /// A `ConnectResetRequest`.
    Reset {
        connection: u64,
    },
    Answered {
        connection: u64,
        answer: Answer,
    },
    Pushed {
        connection: u64,
        push: PushNo,
        list: List,
    },
    Probed {
        connection: u64,
        sent: Tick,
    },
    /// The response to an HTTP request. `None` if the server did not answer.
    Returned {
        ticket: u64,
        answer: Option<Answer>,
    },
    /// The application changes one of its instances.
    Update,
    Timer {
        generation: u32,
        what: Timer,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timer {
    Connect,
    Redo,
    /// Nothing was received on this connection for too long.
    GiveUp {
        connection: u64,
    },
    Beat,
}

/// The requests of clients, by service.
#[derive(Clone, Debug)]
pub enum Request {
    Publish {
        service: u8,
        revision: u32,
        ports: Vec<u16>,
        shared: bool,
        batch: bool,
    },
    Withdraw {
        service: u8,
        revision: u32,
    },
    Subscribe {
        service: u8,
    },
    Unsubscribe {
        service: u8,
    },
    Beat {
        service: u8,
    },
}

#[derive(Clone, Debug)]
pub enum Answer {
    Published { service: u8, revision: u32 },
    Withdrawn { service: u8, revision: u32 },
    Subscribed { list: List },
    Unsubscribed { service: u8 },
    Beat { service: u8, known: bool },
    Failed,
}

/// The instance list of a service, from any host.
#[derive(Clone, Debug)]
pub struct List {
    pub service: u8,
    pub stamp: Millis,
    pub hosts: Bytes,
}
