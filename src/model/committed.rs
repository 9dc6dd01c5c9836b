//! The values in the Raft state machine, with their keys and changes.
//!
//! A new kind is a variant of [`CommittedValue`] and of [`CommittedKey`].
//! `engine/state_machine/apply.rs` says how proposals change it, and `engine/node/committed.rs`
//! what a change does to the node. `engine/state_machine/storage.rs` counts and limits its bytes.
//! The log, the disk and snapshots need no change.

// A new kind that a match here overlooked would not be charged to its namespace.
#![deny(clippy::wildcard_enum_match_arm)]

use bytes::Bytes;
use compact_str::CompactString;
use serde::{Deserialize, Serialize};

use crate::{
    Address, AppliedConfig, AuditRecord, ClusterMetadata, ClusterVersion, Config, ConfigKey,
    EvictedMember, FormerConfig, HostKey, HybridTime, Instance, Logouts, Maintenance, Millis,
    Namespace, Origin, Override, Permission, Requester, Revocation, RoleMember, ServiceKey,
    ServiceMetadata, Switch, TokenKeys, User,
};

/// A value in the Raft state machine.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the fields are named after their types")]
pub enum CommittedValue {
    /// What operators set on a service.
    Service {
        service: ServiceKey,
        ephemeral: bool,
        metadata: ServiceMetadata,
    },
    /// What operators set on a cluster of a service.
    Cluster {
        service: ServiceKey,
        cluster: CompactString,
        metadata: ClusterMetadata,
    },
    /// What operators set on an instance, persistent or not.
    Override {
        service: ServiceKey,
        address: Address,
        value: Override,
    },
    /// A persistent instance.
    Instance {
        service: ServiceKey,
        instance: Box<Instance>,
    },
    /// A namespace.
    Namespace(Namespace),
    /// A switch that an operator set.
    Switch(Switch),
    /// A user.
    User(User),
    /// A role of a user.
    RoleMember(RoleMember),
    /// What the users of a role may do.
    Permission(Permission),
    /// The keys that sign tokens.
    TokenKeys(TokenKeys),
    /// A config, or a gray release of it.
    Config(Box<Config>),
    /// A config as it was before a change.
    FormerConfig(Box<FormerConfig>),
    /// What the last apply wrote to a config.
    AppliedConfig(Box<AppliedConfig>),
    /// An instance that is about to stop. Lists do not show what was registered before `at`.
    Drained {
        service: ServiceKey,
        address: Address,
        at: HybridTime,
    },
    /// The cluster version, once it was raised.
    ClusterVersion(ClusterVersion),
    /// An origin of imported instances.
    Origin(Box<Origin>),
    /// The digest that a value had when it was last equal in Roster and in the source of a
    /// migration.
    Copied(Box<CommittedKey>, u64),
    /// When the last scheduled backup was complete, in milliseconds since 1970.
    LastBackup(Millis),
    /// Who made an accepted change.
    AuditRecord(Box<AuditRecord>),
    /// Up to this time, in milliseconds since 1970, audit records were dropped without a trace.
    AuditHorizon(Millis),
    /// The logouts of an external identity, by its name.
    ExternalLogouts(CompactString, Logouts),
    /// The non-voters that may join again after their eviction, the newest first.
    EvictedMembers(Vec<EvictedMember>),
    /// The revocation of an external identity.
    Revocation(Revocation),
    /// The maintenance of a host.
    Maintenance(Box<Maintenance>),
    /// The config versions of this namespace that ended before this revision belong to a deleted
    /// namespace with the same id. Only admins may read them.
    SealedHistory(CompactString, u64),
    /// Marks a permission that has outlived the deletion of its namespace, which was still in use.
    OrphanedPermission(Permission),
    /// After this revision, the config history has dropped no removal because it was full.
    HistoryHorizon(u64),
}

/// The key of a [`CommittedValue`]. Keys of one kind and service sort next to each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum CommittedKey {
    /// What operators set on a service.
    Service(ServiceKey),
    /// What operators set on a cluster.
    Cluster(ServiceKey, CompactString),
    /// What operators set on an instance.
    Override(ServiceKey, Address),
    /// A persistent instance, by IP and port.
    Instance(ServiceKey, CompactString, u16),
    /// A namespace, by id.
    Namespace(CompactString),
    /// A switch, by name.
    Switch(CompactString),
    /// A user, by name.
    User(CompactString),
    /// A role of a user. The key says it all.
    RoleMember(RoleMember),
    /// A permission. The key says it all.
    Permission(Permission),
    /// The keys that sign tokens.
    TokenKeys,
    /// A config, or its gray release with this name.
    Config(ConfigKey, CompactString),
    /// A config as it was before the change with this revision.
    FormerConfig(ConfigKey, u64),
    /// What the last apply wrote to a config.
    AppliedConfig(ConfigKey),
    /// An instance that is about to stop.
    Drained(ServiceKey, Address),
    /// The cluster version.
    ClusterVersion,
    /// An origin, by name.
    Origin(CompactString),
    /// The digest of the copied value with this key.
    Copied(Box<CommittedKey>),
    /// The time of the last scheduled backup.
    LastBackup,
    /// An audit record, by its number.
    AuditRecord(u64),
    /// The time up to which audit records were dropped without a trace.
    AuditHorizon,
    /// The logouts of an external identity, by its name.
    ExternalLogouts(CompactString),
    /// The evicted non-voters.
    EvictedMembers,
    /// The revocation of an external identity, by its name.
    Revocation(CompactString),
    /// The maintenance of a host.
    Maintenance(HostKey),
    /// The end of the sealed config history of a namespace, by its id.
    SealedHistory(CompactString),
    /// The mark of a permission whose namespace was deleted.
    OrphanedPermission(Permission),
    /// The revision after which the config history has all removals.
    HistoryHorizon,
}

/// A change of the state machine.
#[derive(Clone, Debug, PartialEq)]
pub enum CommittedChange {
    /// This is new, or replaces the one with the same key.
    Put(CommittedValue),
    /// This was removed.
    Gone(CommittedKey),
    /// A change that a person or a tool asked for. The state does not keep the requester.
    Requested(Requester, Box<CommittedChange>),
}

impl CommittedChange {
    /// The service that the change belongs to, if any.
    pub fn service(&self) -> Option<&ServiceKey> {
        match self {
            Self::Put(value) => value.owner().service(),
            Self::Gone(key) => key.service(),
            Self::Requested(_, change) => change.service(),
        }
    }
}

/// What a value belongs to.
enum Owner<'a> {
    Service(&'a ServiceKey),
    Namespace(&'a str),
    Cluster,
}

impl<'a> Owner<'a> {
    fn service(self) -> Option<&'a ServiceKey> {
        match self {
            Self::Service(service) => Some(service),
            Self::Namespace(_) | Self::Cluster => None,
        }
    }

    fn namespace(self) -> Option<&'a str> {
        match self {
            Self::Service(service) => Some(&service.namespace),
            Self::Namespace(id) => Some(id),
            Self::Cluster => None,
        }
    }
}

impl CommittedKey {
    /// The service that it belongs to, if any.
    pub fn service(&self) -> Option<&ServiceKey> {
        self.owner().service()
    }

    /// The namespace that it belongs to, if any.
    pub fn namespace(&self) -> Option<&str> {
        self.owner().namespace()
    }

    fn owner(&self) -> Owner<'_> {
        match self {
            Self::Service(service)
            | Self::Cluster(service, _)
            | Self::Override(service, _)
            | Self::Drained(service, _)
            | Self::Instance(service, ..) => Owner::Service(service),
            Self::Namespace(id) | Self::SealedHistory(id) => Owner::Namespace(id),
            Self::Config(config, _)
            | Self::FormerConfig(config, _)
            | Self::AppliedConfig(config) => Owner::Namespace(&config.namespace),
            Self::Maintenance(host) => Owner::Namespace(&host.namespace),
            Self::Copied(key) => key.namespace().map_or(Owner::Cluster, Owner::Namespace),
            Self::Switch(..)
            | Self::User(..)
            | Self::RoleMember(..)
            | Self::Permission(..)
            | Self::TokenKeys
            | Self::ClusterVersion
            | Self::Origin(..)
            | Self::LastBackup
            | Self::AuditRecord(..)
            | Self::AuditHorizon
            | Self::ExternalLogouts(..)
            | Self::EvictedMembers
            | Self::Revocation(..)
            | Self::OrphanedPermission(..)
            | Self::HistoryHorizon => Owner::Cluster,
        }
    }
}

impl CommittedValue {
    /// Whether it is charged to the reserve for repairs instead of its namespace. Only an override
    /// and a config have that choice.
    pub fn is_in_reserve(&self) -> bool {
        matches!(self, Self::Override { value, .. } if value.in_reserve)
            || matches!(self, Self::Config(config) if config.in_reserve)
    }

    /// Changes that for an override or a config.
    pub fn set_in_reserve(&mut self, in_reserve: bool) {
        if let Self::Override { value, .. } = self {
            value.in_reserve = in_reserve;
        } else if let Self::Config(config) = self {
            config.in_reserve = in_reserve;
        }
    }

    /// The key under which the state machine stores this value.
    pub fn key(&self) -> CommittedKey {
        match self {
            CommittedValue::Service { service, .. } => CommittedKey::Service(service.clone()),
            CommittedValue::Cluster {
                service, cluster, ..
            } => CommittedKey::Cluster(service.clone(), cluster.clone()),
            CommittedValue::Override {
                service, address, ..
            } => CommittedKey::Override(service.clone(), address.clone()),
            CommittedValue::Drained {
                service, address, ..
            } => CommittedKey::Drained(service.clone(), address.clone()),
            CommittedValue::Instance {
                service, instance, ..
            } => CommittedKey::Instance(service.clone(), instance.ip.clone(), instance.port),
            CommittedValue::Maintenance(maintenance) => {
                CommittedKey::Maintenance(maintenance.host.clone())
            }
            CommittedValue::Namespace(namespace) => CommittedKey::Namespace(namespace.id.clone()),
            CommittedValue::SealedHistory(id, _) => CommittedKey::SealedHistory(id.clone()),
            CommittedValue::Switch(switch) => CommittedKey::Switch(switch.name.clone()),
            CommittedValue::User(user) => CommittedKey::User(user.name.clone()),
            CommittedValue::RoleMember(member) => CommittedKey::RoleMember(member.clone()),
            CommittedValue::Permission(permission) => CommittedKey::Permission(permission.clone()),
            CommittedValue::OrphanedPermission(permission) => {
                CommittedKey::OrphanedPermission(permission.clone())
            }
            CommittedValue::TokenKeys(_) => CommittedKey::TokenKeys,
            CommittedValue::ClusterVersion(_) => CommittedKey::ClusterVersion,
            CommittedValue::LastBackup(_) => CommittedKey::LastBackup,
            CommittedValue::AuditRecord(record) => CommittedKey::AuditRecord(record.number),
            CommittedValue::AuditHorizon(_) => CommittedKey::AuditHorizon,
            CommittedValue::HistoryHorizon(_) => CommittedKey::HistoryHorizon,
            CommittedValue::EvictedMembers(_) => CommittedKey::EvictedMembers,
            CommittedValue::ExternalLogouts(name, _) => CommittedKey::ExternalLogouts(name.clone()),
            CommittedValue::Revocation(revocation) => {
                CommittedKey::Revocation(revocation.identity.clone())
            }
            CommittedValue::Origin(origin) => CommittedKey::Origin(origin.name.clone()),
            CommittedValue::Copied(key, _) => CommittedKey::Copied(key.clone()),
            CommittedValue::Config(config) => {
                CommittedKey::Config(config.key.clone(), config.audience.gray_name())
            }
            CommittedValue::FormerConfig(former) => {
                CommittedKey::FormerConfig(former.config.key.clone(), former.end.revision)
            }
            CommittedValue::AppliedConfig(applied) => {
                CommittedKey::AppliedConfig(applied.key.clone())
            }
        }
    }

    /// The namespace that this value belongs to, for the backup and restore of one namespace.
    /// `None` for values of the whole cluster, for former versions of configs, and for drains and
    /// maintenance, which a restore must not begin again. Also for what was last applied: a restore
    /// is an update, which the next apply must not undo.
    pub fn namespace(&self) -> Option<&str> {
        let is_drain = matches!(self, Self::Drained { .. });
        self.owner().namespace().filter(|_| !is_drain)
    }

    /// Like the owner of its key, except for what [`Self::namespace`] leaves out.
    fn owner(&self) -> Owner<'_> {
        match self {
            Self::Service { service, .. }
            | Self::Cluster { service, .. }
            | Self::Override { service, .. }
            | Self::Drained { service, .. }
            | Self::Instance { service, .. } => Owner::Service(service),
            Self::Namespace(namespace) => Owner::Namespace(&namespace.id),
            Self::Config(config) => Owner::Namespace(&config.key.namespace),
            Self::Switch(..)
            | Self::User(..)
            | Self::RoleMember(..)
            | Self::Permission(..)
            | Self::TokenKeys(..)
            | Self::FormerConfig(..)
            | Self::AppliedConfig(..)
            | Self::ClusterVersion(..)
            | Self::Origin(..)
            | Self::Copied(..)
            | Self::LastBackup(..)
            | Self::AuditRecord(..)
            | Self::AuditHorizon(..)
            | Self::ExternalLogouts(..)
            | Self::EvictedMembers(..)
            | Self::Revocation(..)
            | Self::Maintenance(..)
            | Self::SealedHistory(..)
            | Self::OrphanedPermission(..)
            | Self::HistoryHorizon(..) => Owner::Cluster,
        }
    }

    /// Makes the content of a config point into `encoded`, the encoding of this value, so that it
    /// is in memory only once. Other values are returned unchanged.
    pub fn sharing(mut self, encoded: &Bytes) -> Self {
        if let Self::Config(config) = &mut self {
            config.content.share(encoded);
        } else if let Self::FormerConfig(former) = &mut self {
            former.config.content.share(encoded);
        }
        self
    }
}
