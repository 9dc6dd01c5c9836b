//! Errors of the registry, with the messages of Nacos where it has any.

use compact_str::CompactString;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::{AccessError, ClientId, ClusterVersion, ConfigError, ServiceKey, StorageError, limits};

/// Why a change was rejected. It changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum RegistryError {
    /// The client is not connected (Nacos `ClientManager.checkClientIsLegal`). All nodes never
    /// agree on a change of a connected client, so this is never part of an
    /// [`Outcome`](crate::Outcome).
    #[serde(skip)]
    #[error("Client [{0}] connection already disconnect, can't register ephemeral instance.")]
    ClientGone(ClientId),
    /// The service has persistent instances, and a service has instances of one kind only.
    #[error(
        "Current service {} is persistent service, can't register ephemeral instance.",
        .0.grouped()
    )]
    IsPersistent(ServiceKey),
    /// The same for a batch of instances: Nacos has another message for it.
    #[error(
        "Current service {} is persistent service, can't batch register ephemeral instance.",
        .0.grouped()
    )]
    TakesNoBatch(ServiceKey),
    /// The service has ephemeral instances, and a service has instances of one kind only.
    #[error(
        "Current service {} is ephemeral service, can't register persistent instance.",
        .0.grouped()
    )]
    IsEphemeral(ServiceKey),
    /// A service with this name exists.
    #[error("specified service {} already exists!", .0.grouped())]
    ServiceExists(ServiceKey),
    /// No service with this name exists.
    #[error("service {} not found!", .0.grouped())]
    NoService(ServiceKey),
    /// A service with instances cannot be removed.
    #[error(
        "Service {} is not empty, can't be delete. Please unregister instance first",
        .0.grouped()
    )]
    NotEmpty(ServiceKey),
    /// The node already keeps as many bytes for this connection as it may.
    #[error(
        "one connection may have {0} bytes of instances, subscriptions and configs on this node, \
         and this would be more; deregister or unsubscribe something first, or use another \
         connection"
    )]
    NoRoom(usize),
    /// An instance would have more bytes of labels than it may.
    #[error(
        "an instance would have {0} bytes of labels that operators set, and may have {1}; remove \
         some labels first"
    )]
    LabelsTooLong(usize, usize),
    /// One change would set more bytes of labels than one entry of the log may have.
    #[error(
        "these are {0} bytes of labels over all instances, and one change may have {most}; name \
         fewer instances at a time",
        most = limits::LABELS_TOGETHER
    )]
    TooManyLabels(usize),
    /// A namespace with this id exists.
    #[error("namespaceId [{0}] already exist.")]
    NamespaceExists(CompactString),
    /// There are as many namespaces as there may be.
    #[error("there are {0} namespaces, which is the limit; delete an unused one")]
    TooManyNamespaces(usize),
    /// A change of users, roles or permissions is rejected.
    #[error(transparent)]
    Access(#[from] AccessError),
    /// A change of a config is rejected.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A value is too large, or there is no room for it.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The client, or all clients of the node, watch as many patterns for names as they may. Like
    /// the first one, this is never part of an outcome.
    #[serde(skip)]
    #[error("fuzzy watch pattern over limit")]
    TooManyPatterns,
    /// Not all members may understand this kind of change: it needs the first version, and the
    /// cluster has the second. Never part of an outcome.
    #[serde(skip)]
    #[error(
        "this needs cluster version {0}, and the cluster has version {1}; upgrade all members, \
         and run `roster cluster finish-upgrade`"
    )]
    NeedsUpgrade(ClusterVersion, ClusterVersion),
    /// The namespace would have more instances than its quota. Never part of an outcome.
    #[serde(skip)]
    #[error(
        "namespace {0} may have {1} instances; deregister some, or raise the setting \
         `instance_quota` of the nodes"
    )]
    InstanceQuota(CompactString, usize),
}

impl RegistryError {
    /// The code that Nacos clients know (`NacosException`).
    pub fn code(&self) -> i32 {
        match self {
            Self::ClientGone(_) => -401,
            Self::TooManyPatterns => 50310,
            _ => 400,
        }
    }
}
