//! What a client publishes for a service, as nodes send it to each other (Nacos `ClientSyncData`,
//! which has all of a client).

use std::{fmt, num::NonZeroU32, sync::Arc};

use crate::{
    Attributes, Cause, ClientId, HybridTime, Incarnation, Millis, NodeId, Published, ServiceKey,
    SteadyTime,
};

/// Says which state of a publication is newer, the same on all nodes. The owner makes it. A write
/// of the client counts more than a heartbeat, which says nothing new about the instances. Two
/// different states never have the same version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    /// When the client wrote it.
    pub time: SteadyTime,
    /// When the client was heard last before the version was made, or a little later if it is
    /// silent.
    pub heard: HybridTime,
    /// The node that made the version.
    pub node: NodeId,
}

impl Version {
    /// A placeholder that is older than all versions that a node makes. The first version of a new
    /// publication is derived from it.
    pub fn initial(node: NodeId) -> Self {
        Self {
            time: SteadyTime::default(),
            heard: HybridTime::default(),
            node,
        }
    }

    /// The next version after a write of the client. `time` and `heard` are the moment of the write
    /// on the steady and the hybrid clock.
    pub fn after_write(self, time: SteadyTime, heard: HybridTime, node: NodeId) -> Self {
        Self {
            time: time.max(self.time.next()),
            heard,
            node,
        }
    }

    /// The next version after a heartbeat of the client, or when `node` takes over the publication.
    /// The client counts as heard at `heard`. The write time stays, so any later write wins.
    pub fn after_heartbeat(self, heard: HybridTime, node: NodeId) -> Self {
        Self {
            heard,
            node,
            ..self
        }
    }

    /// The next version after the client's heartbeats timed out. It is only minimally newer, so a
    /// node that received a later heartbeat wins.
    pub fn after_timeout(self, node: NodeId) -> Self {
        Self {
            heard: self.heard.next(),
            node,
            ..self
        }
    }
}

/// Identifies a publication. Each is replicated on its own, so a change costs the same however much
/// the client publishes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PublicationId {
    /// The client.
    pub client: ClientId,
    /// The service.
    pub service: Arc<ServiceKey>,
}

impl fmt::Display for PublicationId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} for {}", self.client, self.service.grouped())
    }
}

/// A publication at one version.
#[derive(Clone, Debug, PartialEq)]
pub struct PublicationState {
    /// The client and the service.
    pub id: PublicationId,
    /// Says how new it is.
    pub version: Version,
    /// The node that may change it.
    pub owner: Incarnation,
    /// How long it stays without an owner. None if it has one.
    pub lease: Option<Millis>,
    /// How the client describes itself.
    pub attributes: Attributes,
    /// None if the client does not publish for the service any more.
    pub publication: Option<Publication>,
    /// Why the publication was removed, if the sender knows. For a publication with a lease: the
    /// cause with which it will end, unless its node was lost. For one whose heartbeats are
    /// missing: [`Cause::Silence`], with the time for which no owner has received any.
    pub ended: Option<Cause>,
    /// The client whose publication took over the addresses of this removed one. A message has its
    /// state before this one.
    pub successor: Option<ClientId>,
}

impl PublicationState {
    /// Whether this publication was removed because a successor or another program took over its
    /// addresses. The newer publication may have ended as well.
    pub fn is_replaced(&self) -> bool {
        self.ended.as_ref().is_some_and(Cause::is_replacement) || self.successor.is_some()
    }
}

/// When a client became suspected, in seconds of the hybrid clock. With this precision it needs no
/// more memory in a publication than a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SuspicionTime(pub NonZeroU32);

impl SuspicionTime {
    /// Converts milliseconds since 1970.
    pub fn at(millis: Millis) -> Self {
        let seconds = u32::try_from(millis / 1_000).unwrap_or(u32::MAX);
        Self(NonZeroU32::new(seconds).unwrap_or(NonZeroU32::MIN))
    }

    /// The time in milliseconds since 1970.
    pub fn millis(self) -> Millis {
        Millis::from(self.0.get()) * 1_000
    }
}

/// What a client publishes for one service.
#[derive(Clone, Debug, PartialEq)]
pub struct Publication {
    /// When it was published.
    pub published: HybridTime,
    /// If two clients publish the same address, lists show the higher rank. It is the time at which
    /// the client connected, or just above the publications that it had to outrank. A hidden
    /// registration keeps its place when its client moves. Only [`Publication::rerank`] changes it.
    pub rank: SteadyTime,
    /// Whether it expires without heartbeats.
    pub beating: bool,
    /// When the owner found that the client's connection does not answer. `None` while it answers.
    pub suspected_at: Option<SuspicionTime>,
    /// The instances.
    pub content: Published,
}

impl Publication {
    /// Changes the rank. Also advances `published`, because digests and the revisions of watches do
    /// not include the rank.
    pub fn rerank(&mut self, rank: SteadyTime) {
        self.rank = rank;
        self.published = self.published.next();
    }

    /// Whether this publication is a new registration of the same instances as in `before`, which
    /// the flight recorder shows as a restart. A [`Publication::rerank`] is no registration.
    pub fn is_restart_of(&self, before: &Self) -> bool {
        let is_rerank = self.rank != before.rank && self.published == before.published.next();
        self.published != before.published
            && !is_rerank
            && self.content.instances() == before.content.instances()
    }
}
