//! Proposals to the Raft log, and their outcomes.
//!
//! A proposal contains all that is needed to apply it. It is never compared with ephemeral
//! instances, because nodes may know different ones for a while. The node that proposes checks
//! those first.

use std::fmt;

use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use crate::{
    AccessOperation, Address, Amendment, AuditedRequest, ClusterMetadata, ClusterVersion,
    CommittedKey, ConfigOperation, EvictionOperation, HybridTime, Instance, MaintenanceOperation,
    Millis, NamespaceOperation, OriginOperation, RegistryError, RolloutOperation, ServiceKey,
    ServiceMetadata, StorageLimits, Switch,
};

/// A change that is proposed to the Raft log. `roster_engine::description` says what each kind
/// changes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Proposal {
    /// Changes a persistent instance.
    Instance(PersistentOperation),
    /// Changes what operators set on a service.
    Metadata(MetadataOperation),
    /// Begins or ends the maintenance of a host.
    Maintenance(MaintenanceOperation),
    /// Changes a namespace.
    Namespace(NamespaceOperation),
    /// Sets a switch on all nodes.
    Switch(Switch),
    /// Removes settings that are not used any more.
    Forget(Vec<ExpiredValue>),
    /// Changes users, roles, permissions or token keys.
    Access(AccessOperation),
    /// Changes a config.
    Config(ConfigOperation),
    /// Adds the audit record for a change of the members, whose own log entries have no room for
    /// it.
    RecordMemberChange(Box<AuditedRequest>),
    /// Raises the cluster version, unless it is that high already.
    RaiseVersion(ClusterVersion),
    /// Changes the origins, or copies from one.
    Origin(OriginOperation),
    /// Records that a scheduled backup was complete at this time, in milliseconds since 1970.
    ConfirmBackup(Millis),
    /// Changes the record of evicted non-voters.
    Eviction(EvictionOperation),
    /// Changes all configs of a rollout.
    Rollout(Box<RolloutOperation>),
}

impl Proposal {
    /// The kind of the change, such as `config`. Logs have only this, because the proposal itself
    /// may contain secrets.
    pub fn kind(&self) -> &'static str {
        self.into()
    }
}

/// The content of a log entry: a change, who requested it, and the limits that apply to it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// The change.
    pub change: Proposal,
    /// The audit record to store if the change takes effect. It also names the requester in the
    /// history of a service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub audit: Option<Box<AuditedRequest>>,
    /// The change is rejected if it stores too large a value, or grows beyond these limits. The
    /// proposing node sets them when it validates the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<StorageLimits>,
    /// Whether an admin restores the value from a backup. The quotas of its namespace do not apply
    /// then, only the total.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restore: bool,
    /// Whether a user who may not read the secrets of health checks changes a persistent instance,
    /// or the settings of a service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_restricted: bool,
}

impl Command {
    /// A change with a record of `request` in the audit log of all nodes.
    pub fn audited(mut change: Proposal, mut request: AuditedRequest) -> Self {
        // Applications publish configs all the time, so these entries stay short. The state machine
        // takes the name from the change, and the config history has the attributes.
        if let Proposal::Config(operation) = &mut change {
            request.changeset_id = operation.changed_by_mut().changeset_id;
            request.namespace = None;
            request.target.clear();
            request.params.clear();
        }
        Self {
            audit: Some(Box::new(request.bounded())),
            ..change.into()
        }
    }
}

impl From<Proposal> for Command {
    fn from(change: Proposal) -> Self {
        Self {
            change,
            audit: None,
            limits: None,
            is_restore: false,
            is_restricted: false,
        }
    }
}

/// Changes a persistent instance (Nacos `PersistentClientOperationServiceImpl`).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are those of an instance")]
pub enum PersistentOperation {
    /// Adds this instance, or replaces the one with its IP and port. It must have its final id.
    Register {
        service: ServiceKey,
        instance: Box<Instance>,
    },
    /// Removes an instance, if it exists, and its override.
    Deregister {
        service: ServiceKey,
        ip: CompactString,
        port: u16,
    },
    /// Sets the health of an instance, if it exists.
    Health {
        service: ServiceKey,
        ip: CompactString,
        port: u16,
        healthy: bool,
    },
}

impl PersistentOperation {
    /// The service of the instance.
    pub fn service(&self) -> &ServiceKey {
        match self {
            Self::Register { service, .. }
            | Self::Deregister { service, .. }
            | Self::Health { service, .. } => service,
        }
    }
}

/// Changes what operators set on a service (Nacos `MetadataOperation`).
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are named after their types")]
pub enum MetadataOperation {
    /// Creates a service that nobody publishes yet.
    Create {
        service: ServiceKey,
        ephemeral: bool,
        metadata: ServiceMetadata,
    },
    /// Replaces the settings of a service, but not those of its clusters.
    Update {
        service: ServiceKey,
        metadata: ServiceMetadata,
    },
    /// Sets only the protection threshold. Creates the service, for ephemeral instances, if it does
    /// not exist.
    Protect {
        service: ServiceKey,
        threshold: Option<f64>,
    },
    /// Removes a service without instances, and all its settings.
    Remove { service: ServiceKey },
    /// Replaces the settings of a cluster. It need not have instances. Where the new settings say
    /// nothing about the timing of its health checks, the old timing stays.
    UpdateCluster {
        service: ServiceKey,
        cluster: CompactString,
        metadata: ClusterMetadata,
    },
    /// Replaces the health check of a cluster, which is all of these settings but the labels.
    HealthCheck {
        service: ServiceKey,
        cluster: CompactString,
        metadata: ClusterMetadata,
    },
    /// Changes the settings of instances. They are kept for a while for instances that do not exist
    /// yet. Does nothing if the service does not exist.
    Override {
        service: ServiceKey,
        amendments: Vec<(Address, Amendment)>,
    },
    /// Hides an instance that was registered before `at`, because it is about to stop. Without `at`
    /// it is shown again.
    Drain {
        service: ServiceKey,
        address: Address,
        at: Option<HybridTime>,
    },
}

impl MetadataOperation {
    /// The service that it changes.
    pub fn service(&self) -> &ServiceKey {
        match self {
            Self::Create { service, .. }
            | Self::Update { service, .. }
            | Self::Protect { service, .. }
            | Self::Remove { service }
            | Self::UpdateCluster { service, .. }
            | Self::HealthCheck { service, .. }
            | Self::Override { service, .. }
            | Self::Drain { service, .. } => service,
        }
    }
}

/// Settings that are not used any more. They stay if they were changed since they were proposed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ExpiredValue {
    /// Their key.
    pub key: CommittedKey,
    /// Their fingerprint when they were proposed.
    pub was: u64,
}

/// Identifies a proposal. A proposal that is repeated keeps its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProposalId {
    /// 128 random bits that the proposing node draws at its start.
    pub origin: u128,
    /// Grows with each proposal of the origin.
    pub number: u64,
    /// The lowest number of the origin that somebody waited for when this was made. Lower ones are
    /// never repeated.
    pub oldest: u64,
}

impl fmt::Display for ProposalId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:x}-{}", self.origin, self.number)
    }
}

/// The outcome of a proposal. It is the same on all nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The change is made.
    Done,
    /// There is no instance at the address any more. Says whether there was one.
    Deregistered(bool),
    /// The change is rejected. Nothing changed.
    // Backups of 1.0.0-rc.2 have this name.
    #[serde(rename = "Refused")]
    Rejected(RegistryError),
    /// The proposal is so old that nobody knows any more whether the change was already made. It is
    /// not made now.
    Late,
}
