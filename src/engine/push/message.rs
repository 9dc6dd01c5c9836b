//! The pushes that clients get.

use std::sync::Arc;

use compact_str::CompactString;
use roster_model::{ClientId, ConfigKey, NamePattern, ServiceKey, WatchedName};
use roster_wire::{EncodedList, ServiceInfo};

/// Number of a push. Acks contain it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PushNo(pub u64);

/// One message that a client must acknowledge.
#[derive(Clone, Debug)]
pub struct Push {
    /// The recipient.
    pub client: ClientId,
    /// The ack must contain it.
    pub number: PushNo,
    /// The push before this one in the same subscription. If it still waits, it need not be sent.
    pub supersedes: Option<PushNo>,
    /// Whether the push before this one was rejected, or got no ack in time. Only for the log.
    pub is_retry: bool,
    /// The list or notification to send.
    pub content: PushContent,
}

/// The place of a push among those of its subscription. [`Push`] describes the fields.
pub(super) struct PushAttempt {
    pub(super) number: PushNo,
    pub(super) supersedes: Option<PushNo>,
    pub(super) is_retry: bool,
}

/// The payload of a push.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "described with the variants")]
pub enum PushContent {
    /// The list of a service. `clusters` is as the subscriber wrote it.
    List {
        service: Arc<ServiceKey>,
        clusters: CompactString,
        list: EncodedList,
    },
    /// A config changed, and the client shall read it. `namespace` is as the listener wrote it.
    Config {
        key: Arc<ConfigKey>,
        namespace: CompactString,
    },
    /// A fuzzy watch notification.
    Names(FuzzyUpdate),
}

/// About the bytes of one name in a push.
const NAME_BYTES: usize = 128;

impl Push {
    /// The instance list of this push, with its service and clusters, as the Nacos `ServiceInfo`
    /// that the subscriber gets. `None` for a config or fuzzy watch notification.
    pub fn info(&self) -> Option<ServiceInfo<'_>> {
        let PushContent::List {
            service,
            clusters,
            list,
        } = &self.content
        else {
            return None;
        };
        Some(ServiceInfo {
            service,
            clusters,
            list,
        })
    }

    /// The approximate size of the payload, for the budget of a backlog. A shared list counts in
    /// full.
    pub(super) fn bytes(&self) -> usize {
        match &self.content {
            PushContent::List { list, .. } => list.hosts.len(),
            PushContent::Config { key, .. } => key.id.len(),
            PushContent::Names(FuzzyUpdate::Exist { names, .. }) => NAME_BYTES * names.len(),
            PushContent::Names(_) => NAME_BYTES,
        }
    }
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
