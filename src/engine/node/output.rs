//! The replies and outputs of a node.

use std::sync::Arc;

use compact_str::CompactString;
use roster_model::{
    ClientId, Command, CommittedKey, ConfigKey, HealthReport, InstanceHealth, Millis, NodeId,
    PublicationState, ServiceKey, Tick,
};
use roster_wire::peer::Message;

use crate::{
    distro::JournalBatch,
    health::ScheduledProbe,
    membership::Peer,
    node::ListSnapshot,
    push::{EncodeTask, LargeList, Push},
    registry::{ClientNo, ServiceNo, Subscription},
};

/// The answer to an input.
#[derive(Clone, Debug)]
#[expect(
    clippy::large_enum_variant,
    reason = "a reply is only returned, and a box would cost each poll an allocation"
)]
pub enum Reply {
    /// The write was not done, because its client may have left during a pause. Bring it again when
    /// the client has answered a detection request.
    Unverified(Box<super::Write>),
    /// The input was handled.
    Done,
    /// Whether there was anything to deregister.
    Deregistered(bool),
    /// The answer to a heartbeat.
    Beat(Beat),
    /// This node is being evacuated, so the client should repeat its request at another one.
    TryAnotherNode,
    /// The list of a service, to be encoded by [`Reader::list`](crate::node::Reader::list).
    Snapshot(ListSnapshot),
    /// The state of a publication. None if nothing is known of it.
    State(Option<Arc<PublicationState>>),
    /// Changes to write to the journal.
    JournalBatch(JournalBatch),
    /// The proposal to make. None if it would change nothing.
    Validated(Option<Box<Command>>),
    /// Persistent settings of services and instances that no longer exist, and the cursor for the
    /// next batch. That is None at the end.
    Expired(Vec<CommittedKey>, Option<ServiceNo>),
    /// Subscribers that have not acknowledged a change, each with the time since when a push is on
    /// its way to it. The last value is where to go on. None at the end.
    Unacked(Vec<(Arc<Subscription>, Option<Tick>)>, Option<ClientNo>),
    /// The time from the change to its ack. None if nothing waited for that ack.
    Acked(Option<Millis>),
}

/// A member as operators see it. Times are milliseconds ago.
#[derive(Clone, Debug, Default)]
pub struct MemberDetail {
    /// The member as all readers see it.
    pub peer: Peer,
    /// Whether a stream to it is open.
    pub linked: bool,
    /// When it was heard last.
    pub heard: Option<Millis>,
    /// How many publications it owns, as far as this node knows.
    pub owns: usize,
    /// How many changes wait to be sent to the member, or for its acknowledgement.
    pub behind: usize,
    /// When a digest of this node last matched at the member.
    pub verified: Option<Millis>,
    /// When a digest of the member last matched at this node.
    pub replicas_verified: Option<Millis>,
    /// For how long this node has missed the member. `None` while its messages arrive.
    pub silent_for: Option<Millis>,
    /// What the member reports of its health. `None` if it is silent, or sends no report.
    pub health: Option<HealthReport>,
    /// The main addresses of the third members that it does not hear.
    pub unreachable: Vec<CompactString>,
}

/// The answer to a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beat {
    /// The instance is not known. The client must register it again.
    Unknown,
    /// The instance is healthy. The next heartbeat is expected after `interval` milliseconds.
    #[expect(missing_docs, reason = "described above")]
    Alive { interval: Millis },
}

/// What the runtime must do for a node. Delivery may fail silently: the node repeats whatever is
/// not acknowledged.
#[derive(Clone, Debug)]
pub enum Output {
    /// Pass this to [`Reader::encode`](crate::node::Reader::encode) without the lock, and its
    /// result to the node.
    Encode(EncodeTask),
    /// Send this to a client.
    Push(Push),
    /// Readers may see a service differently. Only while somebody watches services.
    ServiceChanged(Arc<ServiceKey>),
    /// A config was changed or removed. Requests over HTTP may wait for that.
    ConfigChanged(ConfigKey),
    /// Tell the operator that this list is too long for some subscribers, or soon will be.
    LargeList(LargeList),
    /// Probe an instance, and report the result with [`Input::Probed`](crate::node::Input::Probed).
    Probe(Box<ScheduledProbe>),
    /// Probes of this node changed the health of an instance.
    HealthChanged(Box<InstanceHealth>),
    /// Send this message to a member.
    #[expect(missing_docs, reason = "described above")]
    Peer { to: NodeId, message: Message },
    /// Store a ceiling of the clock that is at least this, because the clock of another node is
    /// ahead.
    Ceiling(Millis),
    /// This node was paused for so long that clients may have left. Send a detection request on all
    /// connections, and report each answer with
    /// [`Input::DetectionAnswered`](crate::node::Input::DetectionAnswered).
    Resumed(Millis),
    /// This node begins to move its clients. Its serving policy says why.
    Evacuating,
    /// Make this connection try another node, unless its client could not get in again.
    Move(ClientId),
    /// The node serves clients from now on.
    Loaded,
    /// All members that can be reached know that this node leaves.
    Left,
}

impl From<EncodeTask> for Output {
    fn from(task: EncodeTask) -> Self {
        Self::Encode(task)
    }
}

impl From<Push> for Output {
    fn from(push: Push) -> Self {
        Self::Push(push)
    }
}

impl From<LargeList> for Output {
    fn from(list: LargeList) -> Self {
        Self::LargeList(list)
    }
}
