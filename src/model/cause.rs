//! Why something changed in the registry.

use std::net::IpAddr;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

use crate::{Millis, NodeId};

/// Why a connection was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray, Serialize, Deserialize)]
pub enum CloseReason {
    /// The transport ended without a word of the client: its process was killed or crashed, or the
    /// network failed.
    TransportBroke,
    /// The client closed the transport.
    TransportEnded,
    /// The client ended its stream. The transport may still be open.
    StreamEnded,
    /// The client did not respond to a probe.
    Silent,
    /// Too many messages wait for the client.
    TooSlow,
    /// The client did not set up the connection in time.
    NeverSetUp,
    /// The set-up was rejected.
    // The flight recorder and other nodes know it by this name.
    #[serde(rename = "Refused")]
    Rejected,
    /// The permissions of the user changed.
    PermissionsChanged,
    /// This node stops.
    ShuttingDown,
    /// Like `TransportBroke`, but the client is behind a proxy. Either of them may have died.
    ProxiedTransportBroke,
    /// The connections of several providers broke together behind one proxy.
    ProxyOutage,
    /// The client left after this node had asked it to connect to another one.
    Moved,
    /// The client left after its health checks had not arrived for a while.
    Stalled,
    /// The permissions of the user changed, but the client may still publish all its instances.
    Reauthorization,
    /// Its user or its address held more than its share of the node's memory.
    MemoryLimit,
}

impl CloseReason {
    /// The name of the reason in the API, in metrics and in logs.
    pub fn name(self) -> &'static str {
        match self {
            CloseReason::TransportBroke => "transport-broke",
            CloseReason::TransportEnded => "transport-ended",
            CloseReason::StreamEnded => "stream-ended",
            CloseReason::Silent => "silent",
            CloseReason::TooSlow => "too-slow",
            CloseReason::NeverSetUp => "never-set-up",
            CloseReason::Rejected => "rejected",
            CloseReason::PermissionsChanged => "permissions-changed",
            CloseReason::ShuttingDown => "shutting-down",
            CloseReason::ProxiedTransportBroke => "proxied-transport-broke",
            CloseReason::ProxyOutage => "proxy-outage",
            CloseReason::Moved => "moved",
            CloseReason::Stalled => "stalled",
            CloseReason::Reauthorization => "reauthorization",
            CloseReason::MemoryLimit => "memory-limit",
        }
    }

    /// Whether the instances get a lease although the client's death would look just the same. A
    /// client that the node has sent away, in contrast, was alive a moment ago.
    pub fn may_hide_death(self) -> bool {
        matches!(
            self,
            Self::ProxyOutage | Self::Silent | Self::Stalled | Self::StreamEnded
        )
    }

    /// Whether the client is probably alive and will register again. Its instances then get a
    /// lease.
    pub fn expects_reconnect(self) -> bool {
        match self {
            Self::Silent
            | Self::TooSlow
            | Self::ShuttingDown
            | Self::ProxyOutage
            | Self::Moved
            | Self::Stalled
            | Self::MemoryLimit
            | Self::Reauthorization => true,
            Self::TransportBroke
            | Self::ProxiedTransportBroke
            | Self::TransportEnded
            | Self::StreamEnded
            | Self::NeverSetUp
            | Self::Rejected
            | Self::PermissionsChanged => false,
        }
    }
}

/// Who sent a request over HTTP.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    /// The address that the request came from.
    pub address: IpAddr,
    /// None if nobody had to log in.
    pub user: Option<CompactString>,
}

/// Why something changed in the registry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// A client of this node asked for it.
    #[default]
    Client,
    /// Somebody asked this node for it over HTTP, perhaps for another program.
    Request(Box<Requester>),
    /// The connection of the client ended.
    Closed(CloseReason),
    /// The client sent a heartbeat.
    Heard,
    /// The client sent no heartbeat for this long.
    Silence(Millis),
    /// The node of the client was down or left, and the client did not come to another node during
    /// its lease.
    LeaseOver(NodeId),
    /// The client has reconnected, and its new registration has replaced this one.
    Replaced,
    /// The publication had a lease, and another program registered another service at its address.
    AddressReused,
    /// The node of the client does not know it any more.
    Unknown,
    /// Raft committed it, on request. The requester is known if a person or a tool asked over HTTP.
    Committed(Option<Box<Requester>>),
    /// The node of the client reported the change, with its cause if that is known.
    #[serde(rename = "Told")]
    Reported(NodeId, Option<Box<Cause>>),
    /// The client registered something else in its place.
    Instead,
    /// A starting node loaded existing data. Such changes are not recorded as events.
    Loaded,
    /// The origin of an imported instance said so, or has ended.
    Origin(Box<CompactString>),
    /// The connection of the client ended for this reason, and the lease that followed is over.
    ReconnectLeaseOver(CloseReason),
    /// The client is suspected, because it has not answered a detection request.
    Unanswered,
    /// The client is no longer suspected.
    Answered,
    /// The client is still suspected, but its instance is beyond the limit of what suspicion may
    /// make unhealthy.
    SuspicionLimit,
    /// The client had reconnected, and its new registration has ended too, for this cause. `None`
    /// if this node could not observe that end.
    SuccessorEnded(Option<Box<Cause>>),
}

impl Cause {
    /// The cause to record for a client's write: its origin for an imported instance, and
    /// [`Cause::Client`] otherwise.
    pub fn of_write(client: &super::ClientId) -> Self {
        client
            .origin()
            .map_or(Self::Client, |origin| Self::Origin(Box::new(origin.into())))
    }

    /// The cause for a client's earlier registrations, after its newest one has ended with `cause`.
    pub fn after_successor(cause: &Self) -> Self {
        match cause.original() {
            Self::Reported(..) | Self::Unknown | Self::Loaded | Self::SuccessorEnded(_) => {
                Self::SuccessorEnded(None)
            }
            known => Self::SuccessorEnded(Some(Box::new(known.clone()))),
        }
    }

    /// Whether a change with this cause came from another node, Raft or the disk, or is made by
    /// each node on its own. If so, this node must not version and replicate it as its own write.
    pub fn is_replicated(&self) -> bool {
        match self {
            Cause::Client
            | Cause::Request(_)
            | Cause::Closed(_)
            | Cause::Heard
            | Cause::Silence(_) => false,
            Cause::Instead | Cause::Origin(_) | Cause::Unanswered | Cause::Answered => false,
            Cause::LeaseOver(_)
            | Cause::ReconnectLeaseOver(_)
            | Cause::Replaced
            | Cause::SuccessorEnded(_)
            | Cause::AddressReused
            | Cause::Unknown
            | Cause::Committed(_)
            | Cause::Reported(..)
            | Cause::SuspicionLimit
            | Cause::Loaded => true,
        }
    }

    /// Whether a publication ended because its lease ran out, after it had lost its node or its
    /// connection.
    pub fn is_lease_over(&self) -> bool {
        matches!(self, Cause::LeaseOver(_) | Cause::ReconnectLeaseOver(_))
    }

    /// Whether a publication ended or became unhealthy because nobody heard its client in time, at
    /// this node or at the one that reported the change.
    pub fn is_timeout(&self) -> bool {
        let cause = self.original();
        cause.is_lease_over() || matches!(cause, Cause::Silence(_))
    }

    /// Whether a lease ended early because a newer client has its addresses. Unlike the mere end
    /// of a lease, this counts on all nodes.
    pub fn is_replacement(&self) -> bool {
        matches!(
            self,
            Cause::Replaced | Cause::SuccessorEnded(_) | Cause::AddressReused
        )
    }

    /// Whether the registration was left over from an earlier connection of a client that has
    /// reconnected, even if another node reported its end.
    pub fn is_of_predecessor(&self) -> bool {
        match self {
            Cause::Reported(_, Some(cause)) => cause.is_of_predecessor(),
            _ => matches!(self, Cause::Replaced | Cause::SuccessorEnded(_)),
        }
    }

    /// Who asked for the change over HTTP, if that is known, even if another node took the request.
    pub fn requester(&self) -> Option<&Requester> {
        match self.original() {
            Cause::Request(by) | Cause::Committed(Some(by)) => Some(by),
            _ => None,
        }
    }

    /// The machine-readable name of the cause, such as `no-heartbeat`.
    pub fn name(&self) -> &'static str {
        match self {
            Cause::Client => "client",
            Cause::Request(_) => "request",
            Cause::Closed(reason) | Cause::ReconnectLeaseOver(reason) => reason.name(),
            Cause::Heard => "heartbeat",
            Cause::Silence(_) => "no-heartbeat",
            Cause::Unanswered => "suspected",
            Cause::Answered => "suspicion-ended",
            Cause::SuspicionLimit => "suspicion-limit",
            Cause::LeaseOver(_) => "node-down",
            Cause::SuccessorEnded(Some(cause)) => cause.name(),
            Cause::Replaced | Cause::SuccessorEnded(None) => "replaced",
            Cause::AddressReused => "address-reused",
            Cause::Unknown => "unknown-to-its-node",
            Cause::Committed(_) => "committed",
            Cause::Reported(..) => "told-by-its-node",
            Cause::Instead => "registered-something-else",
            Cause::Loaded => "loaded",
            Cause::Origin(_) => "origin",
        }
    }

    /// All results of [`Self::name`], which the OpenAPI description lists.
    pub fn names() -> impl Iterator<Item = &'static str> {
        let names = [
            "client",
            "request",
            "heartbeat",
            "no-heartbeat",
            "suspected",
            "suspicion-ended",
            "suspicion-limit",
            "node-down",
            "replaced",
            "address-reused",
            "unknown-to-its-node",
            "committed",
            "told-by-its-node",
            "registered-something-else",
            "loaded",
            "origin",
        ];
        let close_reasons = CloseReason::VARIANTS.iter().map(|reason| reason.name());
        names.into_iter().chain(close_reasons)
    }

    /// What happened to the client: the cause at the node that reported the change, and at the
    /// client's newest connection.
    pub fn original(&self) -> &Cause {
        match self {
            Cause::Reported(_, Some(cause)) | Cause::SuccessorEnded(Some(cause)) => {
                cause.original()
            }
            _ => self,
        }
    }

    /// Unwraps a cause that another node reported. Returns the original cause, and the reporting
    /// node, which is `None` if the cause is local.
    pub fn origin(&self) -> (&Cause, Option<NodeId>) {
        match self {
            Cause::Reported(node, Some(cause)) => (cause.original(), Some(*node)),
            Cause::Reported(node, None) => (self, Some(*node)),
            _ => (self, None),
        }
    }
}
