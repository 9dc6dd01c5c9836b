//! The inputs of a node.

use std::{collections::BTreeMap, net::IpAddr, ops::Range, sync::Arc};

use compact_str::CompactString;
use roster_model::{
    Attributes, ClientId, CloseReason, Command, CommittedChange, ConfigKey, HealthReport,
    HybridTime, Incarnation, Instance, Millis, NamePattern, NamespaceQuotas, ProbeResult,
    PublicationId, PublicationState, Recipient, ServiceKey, SteadyTime, Suffrage, Switch, Tick,
    WatchedName,
};
use roster_wire::{
    Compression, ListenContext,
    peer::{JournalTime, Message},
};

use crate::{
    acl::{AccessTarget, OperationId, Protected, Visibility, implied_by},
    health::ProbeId,
    node::{Poll, Write, WriteOperation},
    push::{EncodedPushes, PushNo},
    registry::{ClientNo, ServiceNo},
    serving::{ClientPort, PortState, RaftFacts},
};

/// One event: a request, or a change of a connection or of the cluster. Addresses of members are
/// main addresses.
#[derive(Clone, Debug)]
#[expect(
    missing_docs,
    reason = "a field has a comment if its name and type do not explain it"
)]
pub enum Input {
    /// A client connected.
    Connect(ClientId, Attributes),
    /// A connection without a Nacos client has begun a watch or an xDS stream. Its end is an
    /// [`Input::Disconnect`] too.
    Watching(ClientId),
    /// The result of [`Output::Encode`](crate::node::Output::Encode).
    Encoded(Box<EncodedPushes>),
    /// The connection of a client ended.
    Disconnect(ClientId, CloseReason),
    /// A client answered a detection request, see
    /// [`Output::Resumed`](crate::node::Output::Resumed).
    DetectionAnswered { client: ClientId, sent: Tick },
    /// A client has stopped answering, see [`SuspicionDetector`](crate::health::SuspicionDetector).
    Suspect(ClientId),
    /// A client is no longer suspected.
    ClearSuspicion(ClientId),
    /// A registration, heartbeat or deregistration.
    Write(Write),
    /// This node has received a heartbeat over HTTP, which was applied here or by the responsible
    /// node. Asks whether its sender should try another node.
    BeatServed {
        client: ClientId,
        service: ServiceKey,
    },
    /// A long poll for configs waits at this node. Asks whether its sender should try another node.
    /// `client` is a hash that is the same for all polls of that sender.
    LongPoll { client: u64 },
    /// A client deregisters an instance that its connection does not publish. It may be held from
    /// the connection before.
    DeregisterHeld {
        client: ClientId,
        service: ServiceKey,
        instance: Box<Instance>,
    },
    /// A client subscribes to a service, and asks for its list.
    Subscribe {
        client: ClientId,
        service: ServiceKey,
        clusters: CompactString,
        /// The application, if the client names it only here.
        app: CompactString,
        /// What the client accepts on its stream of pushes.
        compression: Compression,
    },
    /// A client that is reached over UDP asks for a list, and subscribes for some time. The client
    /// is added with its first poll, and removed with its last subscription if it publishes
    /// nothing.
    Poll(Poll),
    /// A client unsubscribes from a service, and asks for its list.
    Unsubscribe {
        client: ClientId,
        service: ServiceKey,
        clusters: CompactString,
    },
    /// A client listens to configs from now on.
    Listen {
        client: ClientId,
        recipient: Recipient,
        configs: Vec<ListenContext>,
    },
    /// A client does not listen to configs any more.
    Unlisten {
        client: ClientId,
        configs: Vec<ConfigKey>,
    },
    /// Starts a fuzzy watch. An `initial` request waits until the client has received all matching
    /// names.
    FuzzyWatch {
        client: ClientId,
        pattern: Arc<NamePattern>,
        visibility: Visibility,
        initial: bool,
    },
    /// A batch of names to send to the client of [`Input::FuzzyWatch`].
    FuzzySync {
        client: ClientId,
        pattern: Arc<NamePattern>,
        names: Vec<WatchedName>,
        last: bool,
    },
    /// Cancels a fuzzy watch.
    CancelFuzzyWatch {
        client: ClientId,
        pattern: Arc<NamePattern>,
    },
    /// The node is saturated, and requests wait up to so many milliseconds before they become
    /// inputs. 0 when that is over.
    QueueDelay(Millis),
    /// The quotas of namespaces. They replace the earlier ones.
    Quotas(Arc<NamespaceQuotas>),
    /// An operator sets a switch on this node alone.
    Switch(Switch),
    /// Validates a proposal, and generates the id of its instance if needed.
    Validate(Box<Command>),
    /// Changes that Raft committed, in their order.
    Committed(Vec<CommittedChange>),
    /// Finds expired metadata, in a batch of services after this one.
    FindExpired { after: Option<ServiceNo> },
    /// What the Raft group knows of this node from now on. The serving policy depends on it.
    Raft(RaftFacts),
    /// The state of a port from now on. Readiness depends on it.
    Port(ClientPort, PortState),
    /// Whether this node is a voter, and the other voters have a quorum without it. Until the first
    /// such input the node assumes so.
    QuorumWithoutThisNode(bool),
    /// Whether this node may connect to the other members. A starting node does that only when it
    /// has read them from its store, and `startup_sync_timeout` counts from then.
    Dialing(bool),
    /// A subscriber answered a push. Without a number it is the oldest that has no answer yet.
    Acked {
        client: ClientId,
        push: Option<PushNo>,
        success: bool,
    },
    /// An ack over UDP. It counts only if the push was sent to this address.
    AckedByUdp { from: IpAddr, push: PushNo },
    /// The result of a probe that this node scheduled.
    Probed { probe: ProbeId, result: ProbeResult },
    /// Asks which subscribers of a service have not acknowledged a revision later than `before`. It
    /// checks one batch, beginning behind the subscriber `after`.
    FindUnacked {
        service: ServiceKey,
        before: HybridTime,
        after: Option<ClientNo>,
    },
    /// A ceiling of the clock is on disk. Stamps may go up to it.
    CeilingStored(Millis),
    /// What this node reports of its health in its heartbeats from now on.
    Health(HealthReport),
    /// A stream to a member has opened. Messages go to the incarnation `peer` from now on.
    Linked {
        address: CompactString,
        peer: Incarnation,
    },
    /// The stream to a member ended, or could not be opened.
    Unlinked {
        address: CompactString,
        /// Whether the connection was refused, so nobody is there. A member that does not answer
        /// may be alive.
        vacant: bool,
    },
    /// A message from a member.
    Peer {
        address: CompactString,
        from: Incarnation,
        message: Message,
    },
    /// A part of a long message has arrived from a member. Its heartbeats wait behind that message.
    Receiving {
        address: CompactString,
        from: Incarnation,
    },
    /// Asks for the state of a publication, as other nodes get it.
    State(PublicationId),
    /// A write that another member forwards to this node, or that this node could not forward.
    Forwarded {
        /// From when the first node received it, which is its place in the order of writes, until
        /// its sender may try it elsewhere.
        valid: Range<SteadyTime>,
        write: Write,
    },
    /// The state after a write that this node forwarded.
    Learn(Arc<PublicationState>),
    /// A batch of publications from the journal. Comes before the inputs of clients and members.
    Restore {
        /// The time of the last write to the disk.
        at: JournalTime,
        /// As `JournalBatch` had them.
        states: Vec<PublicationState>,
    },
    /// Asks for the changes to the journal since the last call.
    ReadJournal {
        /// Whether the disk is empty: begins again with all publications.
        all: bool,
    },
    /// The members of the cluster changed: their main addresses, and whether they vote. This node
    /// may be among them.
    Membership {
        members: BTreeMap<CompactString, Suffrage>,
    },
    /// The node is about to stop. Other nodes take over its clients.
    Leave,
}

impl Protected for Input {
    fn target(&self) -> AccessTarget {
        match self {
            Self::Write(write) => write.service.target(),
            _ => AccessTarget::Server,
        }
    }

    fn implied_operation(&self) -> Option<OperationId> {
        let Self::Write(write) = self else {
            return None;
        };
        match &write.what {
            WriteOperation::Register(published) => implied_by(published.instances()),
            WriteOperation::RegisterBeating(instance) | WriteOperation::Beat(Some(instance)) => {
                implied_by(std::slice::from_ref(instance))
            }
            WriteOperation::Beat(None) | WriteOperation::Deregister => None,
        }
    }
}

impl Protected for Poll {
    fn target(&self) -> AccessTarget {
        self.service.target()
    }
}
