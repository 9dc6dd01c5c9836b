//! The pushes that clients get.

use std::sync::Arc;

use compact_str::CompactString;

use crate::{
    model::{ClientId, ConfigKey, NamePattern, ServiceKey, WatchedName},
    wire::{EncodedList, ServiceInfo},
};

/// Number of a push. Acks contain it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PushNo(pub u64);

/// One list for one subscriber.
#[derive(Clone, Debug)]
pub struct Push {
    /// The subscriber.
    pub client: ClientId,
    /// The ack must contain it.
    pub number: PushNo,
    /// The push before this one in the same subscription. If it still waits, it need not be sent.
    pub supersedes: Option<PushNo>,
    /// The service.
    pub service: Arc<ServiceKey>,
    /// The clusters as the subscriber named them.
    pub clusters: CompactString,
    /// The list.
    pub list: EncodedList,
}

impl Push {
    /// The list as it is encoded for the subscriber.
    pub fn info(&self) -> ServiceInfo<'_> {
        ServiceInfo { service: &self.service, clusters: &self.clusters, list: &self.list }
    }
}

/// Tells one listener that a config changed. The client then reads it.
#[derive(Clone, Debug)]
pub struct ConfigPush {
    /// The listener.
    pub client: ClientId,
    /// The ack must contain it.
    pub number: PushNo,
    /// The push before this one for the same config. If it still waits, it need not be sent.
    pub supersedes: Option<PushNo>,
    /// The config.
    pub key: Arc<ConfigKey>,
    /// Its namespace, as the listener wrote it.
    pub namespace: CompactString,
}

/// A fuzzy watch notification.
#[derive(Clone, Debug)]
pub struct FuzzyPush {
    /// The client.
    pub client: ClientId,
    /// The ack must contain it.
    pub number: PushNo,
    /// What it tells.
    pub news: FuzzyUpdate,
}

/// The content of a fuzzy watch notification.
#[derive(Clone, Debug)]
pub enum FuzzyUpdate {
    /// These names exist. The client asked for all that match the pattern.
    Exist {
        /// The pattern.
        pattern: Arc<NamePattern>,
        /// Some of the names.
        names: Vec<WatchedName>,
        /// Whether the client has not heard of all names yet.
        initial: bool,
        /// Which message this is, and how many there are as far as known.
        batch: (usize, usize),
    },
    /// The client has heard of all names that match the pattern.
    Complete(Arc<NamePattern>),
    /// A name appeared or disappeared.
    Changed {
        /// The name.
        name: WatchedName,
        /// Whether it exists now.
        exists: bool,
    },
}
