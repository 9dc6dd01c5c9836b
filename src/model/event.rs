//! The events that the flight recorder stores.
//!
//! Events are stored and sent in MessagePack (`wire/raft.rs` says what that means for changes of
//! these types).

use std::sync::Arc;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use crate::{
    Address, Cause, ClientId, HybridTime, Maintenance, Millis, NodeId, Override, Requester,
    ServiceKey,
};

/// One event.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// When the node that has the event noted it. Different events of one node have different
    /// times.
    pub at: HybridTime,
    /// How far that time was ahead of the clock of the node, in milliseconds. It is for some time
    /// after a restart.
    pub ahead: Millis,
    /// None if it is about nodes.
    #[serde(with = "shared")]
    pub service: Option<Arc<ServiceKey>>,
    /// The instance. None if it is about the whole service.
    pub address: Option<Address>,
    /// What happened.
    pub kind: EventKind,
}

/// What happened.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(
    missing_docs,
    reason = "a field has a comment if its name and type do not explain it"
)]
pub enum EventKind {
    /// A client registered an instance. `published` identifies the registration on all nodes.
    Registered {
        client: ClientId,
        agent: CompactString,
        published: HybridTime,
        cause: Cause,
    },
    /// A client registered an instance again, with something else.
    Changed {
        client: ClientId,
        published: HybridTime,
        changes: InstanceDiff,
        cause: Cause,
    },
    /// The heartbeats or answers of an instance's client are missing, or it sends them again.
    Health {
        client: ClientId,
        healthy: bool,
        cause: Cause,
    },
    /// A registration ended. `zone` is where the instance ran, or empty. `healthy` ignores probes.
    Ended {
        client: ClientId,
        published: HybridTime,
        cause: Cause,
        zone: CompactString,
        /// The application in the instance's metadata, or empty.
        #[serde(default, skip_serializing_if = "str::is_empty")]
        app: CompactString,
        /// The application that the client named, or empty.
        #[serde(default, skip_serializing_if = "str::is_empty")]
        client_app: CompactString,
        healthy: bool,
    },
    /// A health check found out that an instance works, or not.
    Checked {
        healthy: bool,
        reason: CompactString,
        since: HybridTime,
        by: NodeId,
    },
    /// Somebody set weight, `enabled` and metadata of an instance, or took that back. `changes` is
    /// what lists show differently.
    Set {
        value: Option<Override>,
        changes: InstanceDiff,
        by: Option<Requester>,
    },
    /// A registration got what was set on its address before. It may be of another process.
    Inherited(Override),
    /// Somebody drained an instance at this time, or took that back.
    Drained {
        at: Option<HybridTime>,
        by: Option<Requester>,
    },
    /// The maintenance of its host hides an instance from now on.
    Maintenance(Box<Maintenance>),
    /// Somebody ended the maintenance of an instance's host. None: its time was over.
    MaintenanceEnded(Option<Requester>),
    /// Lists of services show the service from now on, or not any more.
    Listed(bool),
    /// Somebody changed the settings of a service or of one of its clusters.
    Configured(Option<Requester>),
    /// This node pushed the list of this revision. It waits for acks until the next
    /// [`EventKind::Acknowledged`].
    Pushed { revision: HybridTime },
    /// All subscribers of the service at this node have acknowledged the list of this revision, or
    /// a later one.
    Acknowledged {
        revision: HybridTime,
        subscribers: u32,
        /// Further subscribers that left without an ack, or for which the list is too long.
        missed: u32,
    },
    /// Something happened to the member with this main address, as this node sees it.
    Member(CompactString, MemberEvent),
    /// The node serves clients from now on.
    Started,
    /// The node begins to stop.
    Stopping,
    /// This many events could not be kept.
    Lost(u64),
    /// The callers of the service get the instances of this site from now on. None: those of their
    /// own site.
    Failover(Option<CompactString>),
    /// An instance stays in the lists for up to `lease` milliseconds, although its client is not
    /// heard. `cause` is why it will end then.
    Held {
        client: ClientId,
        lease: Millis,
        cause: Cause,
    },
    /// Callers also get the instances of this standby site, because all local ones are held.
    StandbyAdded(CompactString),
}

impl EventKind {
    /// All results of [`Self::name`], which the OpenAPI description lists.
    pub const NAMES: &[&str] = &[
        "registered",
        "changed",
        "healthy",
        "unhealthy",
        "ended",
        "held",
        "set",
        "reset",
        "inherited",
        "drained",
        "undrained",
        "maintenance",
        "maintenance-ended",
        "service-appeared",
        "service-disappeared",
        "service-configured",
        "pushed",
        "acknowledged",
        "node",
        "started",
        "stopping",
        "lost",
        "failover",
        "failback",
        "standby-added",
    ];

    /// The machine-readable name of the kind of event, such as `registered`.
    pub fn name(&self) -> &'static str {
        match self {
            EventKind::Registered { .. } => "registered",
            EventKind::Changed { .. } => "changed",
            EventKind::Health { healthy: true, .. } | EventKind::Checked { healthy: true, .. } => {
                "healthy"
            }
            EventKind::Health { .. } | EventKind::Checked { .. } => "unhealthy",
            EventKind::Ended { .. } => "ended",
            EventKind::Held { .. } => "held",
            EventKind::Set { value: Some(_), .. } => "set",
            EventKind::Set { value: None, .. } => "reset",
            EventKind::Inherited(_) => "inherited",
            EventKind::Drained { at: Some(_), .. } => "drained",
            EventKind::Drained { at: None, .. } => "undrained",
            EventKind::Maintenance(_) => "maintenance",
            EventKind::MaintenanceEnded(_) => "maintenance-ended",
            EventKind::Listed(true) => "service-appeared",
            EventKind::Listed(false) => "service-disappeared",
            EventKind::Configured(_) => "service-configured",
            EventKind::Pushed { .. } => "pushed",
            EventKind::Acknowledged { .. } => "acknowledged",
            EventKind::Member(..) => "node",
            EventKind::Started => "started",
            EventKind::Stopping => "stopping",
            EventKind::Lost(_) => "lost",
            EventKind::Failover(Some(_)) => "failover",
            EventKind::Failover(None) => "failback",
            EventKind::StandbyAdded(_) => "standby-added",
        }
    }

    /// Why a registration began, changed, was held or ended. `None` for all other events, including
    /// probe results and overrides.
    pub fn cause(&self) -> Option<&Cause> {
        match self {
            EventKind::Registered { cause, .. }
            | EventKind::Changed { cause, .. }
            | EventKind::Health { cause, .. }
            | EventKind::Held { cause, .. }
            | EventKind::Ended { cause, .. } => Some(cause),
            _ => None,
        }
    }

    /// The person or tool that asked for it, if there is one.
    pub fn requester(&self) -> Option<&Requester> {
        match self {
            EventKind::Set { by, .. }
            | EventKind::Drained { by, .. }
            | EventKind::MaintenanceEnded(by)
            | EventKind::Configured(by) => by.as_ref(),
            EventKind::Maintenance(maintenance) => Some(&maintenance.by),
            _ => self.cause()?.requester(),
        }
    }
}

/// How an instance differs from before.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct InstanceDiff {
    /// The weight before, and now.
    pub weight: Option<(f64, f64)>,
    /// Whether it is enabled now.
    pub enabled: Option<bool>,
    /// Keys of labels that were added, changed or removed.
    pub metadata: Vec<CompactString>,
}

/// What happened to another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberEvent {
    /// The member is unreachable from this node, or does not receive this node's messages.
    Suspect,
    /// A majority of the members cannot reach the member.
    Down,
    /// The member is reachable again.
    Up,
    /// It restarted, or another node has its address.
    Restarted,
    /// It joined the cluster.
    Joined,
    /// It was removed from the cluster.
    Removed,
}

mod shared {
    //! A service behind an `Arc` is encoded like the service.

    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::ServiceKey;

    pub(super) fn serialize<S: Serializer>(
        service: &Option<Arc<ServiceKey>>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        service.as_deref().serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<Arc<ServiceKey>>, D::Error> {
        Ok(Option::<ServiceKey>::deserialize(from)?.map(Arc::new))
    }
}
